//! Commands that wait in no room's queue: reads, and the writes that add no entry to their room.
//!
//! Invariant: a read marker stays in the outbox's store until it is resolved, or a later one includes it.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;

use super::conditions::{self, Target};
use super::context::{Context, Purpose};
use super::failure::Failure;
use super::frames::{Common, Reply};
use super::json::{Json, quoted};
use super::output::{Notice, Output, QueuedWrite, Ticket};
use crate::errors::ErrorCode;
use crate::methods::Fact;
use crate::types::Instant;

/// The most calls that may wait for their outcome.
const CALLS_MAX: usize = 4096;

/// Whether a method without a key is harmless to repeat. A second `room_delete` could delete a new room of the same
/// name.
#[must_use]
pub fn is_repeatable(method: &str) -> bool {
    Fact::Repeatable.holds_for(method)
}

#[derive(Debug)]
struct Call {
    method: String,
    params: Json,
    target: Target,
    /// The key of a deletion, a report or a revocation, once a server that honors it has been sent it.
    key: Option<[u8; 16]>,
    /// An earlier attempt may have been executed.
    is_in_doubt: bool,
    /// `None` for a stored marker whose outcome the application no longer awaits.
    deadline: Option<Instant>,
    is_stored: bool,
    /// A marker's parameters with a fixed position. They replace `params` when the connection ends.
    fixed: Option<Json>,
    /// When it may be sent. `None` while it is in flight.
    send_at: Option<Instant>,
    failures: u32,
    /// The application handles temporary refusals.
    reports_refusals: bool,
}

impl Call {
    fn new(cx: &Context, method: &str, params: Json, target: Target) -> Self {
        let (method, send_at, deadline) =
            (method.into(), Some(cx.now), Some(cx.now.after(cx.config.call_timeout)));
        Self {
            method,
            params,
            target,
            key: None,
            is_in_doubt: false,
            deadline,
            is_stored: false,
            fixed: None,
            reports_refusals: false,
            send_at,
            failures: 0,
        }
    }

    fn answer(&mut self, cx: &mut Context, ticket: Ticket, result: Result<Json, Failure>) {
        if self.deadline.take().is_some() {
            cx.emit(Output::Answered(ticket, result));
        }
    }

    fn unstore(&mut self, cx: &mut Context, ticket: Ticket) {
        if core::mem::take(&mut self.is_stored) {
            cx.emit(Output::Remove(ticket));
        }
    }

    /// The parameters of a `read` with a fixed position, so that a late attempt marks nothing that arrived since.
    fn as_marker(&self, cx: &Context, is_offline: bool) -> Option<Json> {
        let room = self.target.room.as_ref().filter(|_| self.method == "read")?;
        if self.target.seq.is_some() {
            return Some(self.params.clone());
        }
        // No member has entry 1 as an unread message, because joining is an entry.
        let seq = cx.heads.get(room).filter(|head| *head > 0).or(is_offline.then_some(1))?;
        let epoch = self.target.epoch.map(|epoch| format!(r#","epoch":"{epoch}""#)).unwrap_or_default();
        let thread = self.target.thread.map(|thread| format!(r#","thread":"{thread}""#)).unwrap_or_default();
        let params =
            Json::from_text(format!(r#"{{"room":{},"seq":"{seq}"{epoch}{thread}}}"#, quoted(room))).ok()?;
        let mut target = Target::of(&params);
        let mut params = cx.epochs.bind(params, &mut target);
        cx.histories.bind("read", &mut params, &mut target);
        Some(params)
    }

    /// A late signal would be wrong, so it never waits.
    fn is_signal(&self) -> bool {
        self.method == "signal"
    }

    fn may_repeat(&self) -> bool {
        self.key.is_some() || is_repeatable(&self.method)
    }

    /// Why this connection cannot take the call.
    fn obstacle(&self, cx: &Context) -> Option<Failure> {
        if self.is_in_doubt && !cx.has_conditions && !is_repeatable(&self.method) {
            Some(Failure::Disconnected)
        } else if cx.lacks_feature(&self.method, &self.target) {
            Some(ErrorCode::Unsupported.into())
        } else {
            (!cx.fits(&self.method, self.params.as_str())).then(|| ErrorCode::FrameTooLarge.into())
        }
    }

    fn send(&mut self, cx: &mut Context, ticket: Ticket) {
        self.send_at = None;
        if !self.params.as_str().starts_with('{') {
            return cx.send(Purpose::Call(ticket), &self.method, &self.params);
        }

        if self.method == "read" {
            // `self.target` can be that of the fixed parameters.
            let mut target = Target::of(&self.params);
            cx.histories.bind_late("read", &mut self.params, &mut target);
        }

        // A queued method is a call only if it has the application's own key.
        let has = |fact: Fact| fact.holds_for(&self.method);
        let takes_key = has(Fact::Keyed) && !has(Fact::Queued) && (cx.has_conditions || !has(Fact::LateKey));
        if self.key.is_none() && takes_key {
            self.key = Some(cx.new_key(false).0);
        }
        let key = self.key.filter(|_| !self.target.has_own_key());
        cx.send(
            Purpose::Call(ticket),
            &self.method,
            conditions::on_wire(&self.params, key, cx.has_conditions),
        );
    }

    fn note_room(&self, cx: &mut Context, reply: &Reply<'_>, result: &Common) {
        let Some(room) = self.target.room.as_ref().or(result.room.as_ref()) else { return };
        result.head.inspect(|head| cx.heads.set(room, *head));
        if let Some(thread) = self.target.thread.filter(|_| self.method == "read" && reply.is_ok()) {
            cx.notify(Notice::ThreadRead { room: room.clone(), thread });
        }

        match (reply, result.epoch) {
            (Err(error), _) => cx.epochs.on_error(room, &self.target, error),
            (_, Some(_)) if self.method == "room_delete" => cx.epochs.forget(room, result.epoch),
            _ if Fact::ForeignReply.holds_for(&self.method) => {}
            (_, Some(epoch)) => cx.epochs.learn(room, epoch),
            (_, None) => {}
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Calls(BTreeMap<Ticket, Call>);

impl Calls {
    /// `is_offline` means that the session has lost its connection.
    pub(super) fn add(
        &mut self,
        cx: &mut Context,
        ticket: Ticket,
        method: &str,
        params: Json,
        is_offline: bool,
    ) -> Result<(), Failure> {
        if self.0.len() >= CALLS_MAX {
            return Err(Failure::QueueFull);
        }
        let mut target = Target::of(&params);
        let is_write = Fact::Conditional.holds_for(method) && !Fact::Queued.holds_for(method);
        let mut params = if is_write { cx.epochs.bind(params, &mut target) } else { params };
        if is_write {
            cx.histories.bind(method, &mut params, &mut target);
        }

        let mut call = Call::new(cx, method, params, target);
        if let Some(params) = call.as_marker(cx, is_offline) {
            if is_offline {
                call.params = params.clone();
            }
            (call.target, call.fixed, call.is_stored) = (Target::of(&params), Some(params.clone()), true);
            cx.emit(Output::Save(QueuedWrite { ticket, method: method.into(), params, key: None }));
            self.supersede(cx, &call.target);
        }
        self.0.insert(ticket, call);
        Ok(())
    }

    /// Turns the markers that a new one includes into plain calls, so that reading offline does not fill the store.
    fn supersede(&mut self, cx: &mut Context, new: &Target) {
        for (ticket, call) in &mut self.0 {
            let old = &call.target;
            if old.room == new.room
                && old.thread == new.thread
                && old.bound_epoch() == new.bound_epoch()
                && old.cluster == new.cluster
                && old.position() <= new.position()
            {
                call.unstore(cx, *ticket);
            }
        }
    }

    pub(super) fn report_refusals(&mut self, ticket: Ticket) {
        if let Some(call) = self.0.get_mut(&ticket) {
            call.reports_refusals = true;
        }
    }

    /// Takes over a marker from the store.
    pub(super) fn restore(&mut self, cx: &Context, marker: QueuedWrite, target: Target) {
        let call = Call::new(cx, &marker.method, marker.params, target);
        self.0.insert(marker.ticket, Call { deadline: None, is_stored: true, ..call });
    }

    /// Forgets a marker that was taken over from the store, and leaves it there.
    pub(super) fn disown(&mut self, ticket: Ticket) {
        self.0.remove(&ticket);
    }

    pub(super) fn advance(&mut self, cx: &mut Context, is_connected: bool) {
        let mut in_flight = self.0.values().filter(|call| call.send_at.is_none()).count();
        self.0.retain(|ticket, call| {
            let is_due = is_connected && call.send_at.is_some_and(|at| at <= cx.now);
            if call.deadline.is_some_and(|at| at <= cx.now) {
                call.answer(cx, *ticket, Err(Failure::TimedOut));
            }
            if call.deadline.is_none() && !call.is_stored {
                return false;
            }
            let failure = if call.is_signal() && !is_connected {
                Failure::Disconnected
            } else if let Some(obstacle) = call.obstacle(cx).filter(|_| is_due) {
                obstacle
            } else {
                if is_due
                    && (call.is_signal() || (in_flight < cx.limits.questions.max(1) && cx.has_capacity()))
                {
                    call.send(cx, *ticket);
                    in_flight += 1;
                }
                return true;
            };
            call.unstore(cx, *ticket);
            call.answer(cx, *ticket, Err(failure));
            false
        });
    }

    pub(super) fn deadline(&self, cx: &Context) -> Option<Instant> {
        self.0.values().flat_map(|call| [call.send_at, call.deadline]).filter_map(|at| cx.future(at?)).min()
    }

    pub(super) fn on_reply(&mut self, cx: &mut Context, ticket: Ticket, reply: Reply<'_>, common: &Common) {
        let Some(call) = self.0.get_mut(&ticket) else { return };
        call.note_room(cx, &reply, common);
        let result = match reply {
            Ok(result) => Ok(result.into()),
            Err(error) if !error.temporary || call.is_signal() || call.reports_refusals => {
                Err(Failure::of(error, call.is_in_doubt && call.key.is_some()))
            }
            Err(error) if error.leaves_doubt() && !call.may_repeat() => Err(Failure::of(error, true)),
            Err(error) => {
                call.is_in_doubt |= error.leaves_doubt();
                call.send_at = Some(cx.retry_at(&error, call.failures));
                call.failures += 1;
                return;
            }
        };
        call.unstore(cx, ticket);
        call.answer(cx, ticket, result);
        self.0.remove(&ticket);
    }

    pub(super) fn on_disconnect(&mut self, cx: &mut Context) {
        self.0.retain(|ticket, call| {
            call.is_in_doubt |= call.send_at.replace(cx.now).is_none();
            if let Some(fixed) = call.fixed.take() {
                call.params = fixed;
            }
            let may_resend = !call.is_in_doubt || call.may_repeat();
            if !may_resend {
                call.answer(cx, *ticket, Err(Failure::Disconnected));
            }
            may_resend
        });
    }

    pub(super) fn fail_all(&mut self, cx: &mut Context, failure: &Failure) {
        for (ticket, mut call) in core::mem::take(&mut self.0) {
            call.answer(cx, ticket, Err(failure.clone()));
        }
    }
}
