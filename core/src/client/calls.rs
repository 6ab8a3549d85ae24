//! Commands that are not stored in the outbox: reads, and the writes that add no entry.

use alloc::collections::BTreeMap;
use alloc::string::String;

use super::conditions::{self, Target};
use super::context::{Context, Purpose};
use super::failure::Failure;
use super::frames::{Common, Reply};
use super::json::Json;
use super::output::{Output, Ticket};
use crate::errors::ErrorCode;
use crate::types::Instant;

/// The most calls that may wait for their outcome.
const CALLS_MAX: usize = 4096;

/// Whether a method without a key is harmless to repeat. A second `room_delete` could delete a new room of the same
/// name.
#[must_use]
pub fn is_repeatable(method: &str) -> bool {
    let reads = [
        "changes",
        "history",
        "members",
        "ping",
        "presence",
        "receipt",
        "room_info",
        "rooms",
        "status",
        "whoami",
    ];
    reads.contains(&method) || ["direct_open", "read", "revoke", "room_open"].contains(&method)
}

#[derive(Debug)]
struct Call {
    method: String,
    params: Json,
    target: Target,
    /// The key of a deletion or a revocation, once a server that honors it has been sent it.
    key: Option<[u8; 16]>,
    /// An earlier attempt may have been executed.
    is_in_doubt: bool,
    deadline: Instant,
    /// When it may be sent. `None` while it is in flight.
    send_at: Option<Instant>,
    failures: u32,
}

impl Call {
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
        } else if !cx.has_conditions && self.target.needs_feature(&self.method) {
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
        if self.key.is_none() && cx.has_conditions && ["room_delete", "revoke"].contains(&&*self.method) {
            self.key = Some(cx.new_key(false).0);
        }
        let key = self.key.filter(|_| !self.target.has_own_key());
        cx.send(
            Purpose::Call(ticket),
            &self.method,
            conditions::on_wire(&self.params, key, cx.has_conditions),
        );
    }

    fn note_epoch(&self, cx: &mut Context, reply: &Reply<'_>, result: &Common) {
        let Some(room) = self.target.room.as_ref().or(result.room.as_ref()) else { return };
        match (reply, result.epoch) {
            (Err(error), _) => cx.epochs.on_error(room, &self.target, error),
            (_, Some(_)) if self.method == "room_delete" => cx.epochs.forget(room, result.epoch),
            (_, Some(epoch)) => cx.epochs.learn(room, epoch),
            (_, None) => {}
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Calls(BTreeMap<Ticket, Call>);

impl Calls {
    pub(super) fn add(
        &mut self,
        cx: &Context,
        ticket: Ticket,
        method: &str,
        params: Json,
    ) -> Result<(), Failure> {
        if self.0.len() >= CALLS_MAX {
            return Err(Failure::QueueFull);
        }
        let deadline = cx.now.after(cx.config.call_timeout);
        let (mut target, is_write) = (Target::of(&params), ["read", "room_delete"].contains(&method));
        let params = if is_write { cx.epochs.bind(params, &mut target) } else { params };
        let (method, send_at) = (method.into(), Some(cx.now));
        let call =
            Call { method, params, target, key: None, is_in_doubt: false, deadline, send_at, failures: 0 };
        self.0.insert(ticket, call);
        Ok(())
    }

    pub(super) fn advance(&mut self, cx: &mut Context, is_connected: bool) {
        let mut in_flight = self.0.values().filter(|call| call.send_at.is_none()).count();
        self.0.retain(|ticket, call| {
            let is_due = is_connected && call.send_at.is_some_and(|at| at <= cx.now);
            let failure = if call.deadline <= cx.now {
                Failure::TimedOut
            } else if call.is_signal() && !is_connected {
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
            cx.emit(Output::Answered(*ticket, Err(failure)));
            false
        });
    }

    pub(super) fn deadline(&self, cx: &Context) -> Option<Instant> {
        self.0
            .values()
            .flat_map(|call| [call.send_at, Some(call.deadline)])
            .filter_map(|at| cx.future(at?))
            .min()
    }

    pub(super) fn on_reply(&mut self, cx: &mut Context, ticket: Ticket, reply: Reply<'_>, common: &Common) {
        let Some(call) = self.0.get_mut(&ticket) else { return };
        call.note_epoch(cx, &reply, common);
        let result = match reply {
            Ok(result) => Ok(result.into()),
            Err(error) if !error.temporary || call.is_signal() => {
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
        self.0.remove(&ticket);
        cx.emit(Output::Answered(ticket, result));
    }

    pub(super) fn on_disconnect(&mut self, cx: &mut Context) {
        self.0.retain(|ticket, call| {
            call.is_in_doubt |= call.send_at.replace(cx.now).is_none();
            let may_resend = !call.is_in_doubt || call.may_repeat();
            if !may_resend {
                cx.emit(Output::Answered(*ticket, Err(Failure::Disconnected)));
            }
            may_resend
        });
    }

    pub(super) fn fail_all(&mut self, cx: &mut Context, failure: &Failure) {
        for ticket in core::mem::take(&mut self.0).into_keys() {
            cx.emit(Output::Answered(ticket, Err(failure.clone())));
        }
    }
}
