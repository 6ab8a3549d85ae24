//! The session: its inputs, and their dispatch to the connection, the outbox, the calls and the subscriptions.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::calls::Calls;
use super::conditions::Target;
use super::config::Config;
use super::connection::{Connection, End};
use super::context::{Context, Purpose};
use super::cursor::{Resumption, SubscribeOptions};
use super::failure::{Failure, ServerError};
use super::frames::{self, Common, Frame, Garbled, Identity, Push, Reply};
use super::json::{Json, Text};
use super::outbox::{Outbox, is_keyed};
use super::output::{Cause, Notice, Output, QueuedWrite, Ticket};
use super::subscription::Subscriptions;
use crate::errors::ErrorCode;
use crate::methods::Fact;
use crate::types::{Instant, TenantId};

impl From<Garbled> for End {
    fn from(_: Garbled) -> Self {
        Cause::Protocol.into()
    }
}

/// One user's client, across any number of connections.
///
/// A driver passes in any number of inputs, calls [`Self::advance`], carries out everything that [`Self::poll`]
/// returns, and waits for the next input or for [`Self::deadline`].
#[derive(Debug)]
pub struct Session {
    cx: Context,
    connection: Connection,
    outbox: Outbox,
    calls: Calls,
    subscriptions: Subscriptions,
    last_ticket: u64,
}

impl Session {
    /// Creates a session that first sends the `saved` writes of an earlier one. Keys derive from `seed`, so no two
    /// sessions may have the same.
    pub fn new(
        config: Config,
        seed: [u8; 32],
        now: Instant,
        mut saved: Vec<QueuedWrite>,
    ) -> Result<Self, Failure> {
        saved.sort_unstable_by_key(|write| write.ticket);
        let last_ticket = saved.last().map_or(0, |write| write.ticket.0);
        let (mut outbox, mut calls) = (Outbox::default(), Calls::default());
        let mut cx = Context::new(config, seed, now);
        for write in saved {
            let target = Target::of(&write.params);
            if write.method == "read" {
                calls.restore(&cx, write, target);
            } else {
                outbox.add(now, write, target)?;
            }
        }
        let connection = Connection::new(&mut cx);
        Ok(Self { cx, connection, outbox, calls, subscriptions: Subscriptions::default(), last_ticket })
    }

    fn next_ticket(&mut self) -> Result<Ticket, Failure> {
        if self.connection.is_closed() {
            return Err(Failure::Closed);
        }
        self.last_ticket += 1;
        Ok(Ticket(self.last_ticket))
    }

    /// Adds a write to the outbox. [`Output::Written`] reports its outcome. The method must be [`is_keyed`].
    pub fn write(&mut self, method: &str, params: Json) -> Result<Ticket, Failure> {
        let ticket = self.next_ticket()?;
        if self.outbox.len() >= self.cx.config.outbox_max {
            return Err(Failure::QueueFull);
        }
        let mut target = Target::of(&params);
        // The writes that follow a creation are meant for the new room.
        target
            .room
            .iter()
            .filter(|_| method == "room_create")
            .for_each(|room| self.cx.epochs.forget(room, None));
        let mut params = self.cx.epochs.bind(params, &mut target);
        self.cx.histories.bind(method, &mut params, &mut target);
        let write = QueuedWrite { ticket, method: method.into(), params, key: None };
        self.outbox.add(self.cx.now, write.clone(), target)?;
        self.cx.emit(Output::Save(write));
        Ok(ticket)
    }

    /// Notes that the application shows entries of a room that an earlier run has read under this cluster id.
    #[doc(hidden)]
    pub fn note_shown(&mut self, room: &str, cluster: &str) {
        self.cx.histories.note_shown(room, cluster);
    }

    /// Fails a write with [`Failure::Cancelled`], unless it may have been committed. Returns whether it did.
    pub fn cancel(&mut self, ticket: Ticket) -> bool {
        self.outbox.cancel(&mut self.cx, ticket)
    }

    /// Gives up a saved write or marker of another user, and leaves it in the store. A write ends with
    /// [`Failure::UserChanged`]. To keep it from being sent, call this between the input that makes
    /// [`Self::is_connected`] true and the next [`Self::advance`].
    pub fn disown(&mut self, ticket: Ticket) {
        self.outbox.disown(&mut self.cx, ticket);
        self.calls.disown(ticket);
    }

    /// Issues no ticket up to this one, for a store that holds more than the session was given.
    pub fn skip_tickets(&mut self, last: Ticket) {
        self.last_ticket = self.last_ticket.max(last.0);
    }

    /// A room's unresolved writes, in order.
    pub fn writes(&self, room: &str) -> impl Iterator<Item = &QueuedWrite> {
        self.outbox.writes(room)
    }

    /// The user's name, once an edge has accepted a token.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        self.connection.user.as_deref()
    }

    /// The user's tenant, if it is configured or [checked](Config::checks_tenant).
    #[must_use]
    pub fn tenant(&self) -> Option<TenantId> {
        self.connection.tenant
    }

    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.connection.is_ready()
    }

    /// Calls a method that is not [`is_keyed`] or has its own key, and retries it where that is harmless.
    /// [`Output::Answered`] reports its outcome. A `read` is also saved, and is still sent after a timeout or a restart.
    pub fn call(&mut self, now: Instant, method: &str, params: Json) -> Result<Ticket, Failure> {
        let is_name =
            !method.is_empty() && method.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
        if !is_name || ["id", "as"].contains(&method) {
            return Err(ErrorCode::UnknownMethod.into());
        }
        if (is_keyed(method) && !Target::of(&params).has_own_key()) || Fact::Reserved.holds_for(method) {
            return Err(Failure::Invalid("the client sends this method itself"));
        }
        let ticket = self.next_ticket()?;
        self.cx.now = now;
        let is_offline = self.user().is_some() && !self.connection.is_ready();
        self.calls.add(&mut self.cx, ticket, method, params, is_offline).map(|()| ticket)
    }

    /// Makes a temporary refusal the outcome of this call.
    #[doc(hidden)]
    pub fn report_refusals(&mut self, ticket: Ticket) {
        self.calls.report_refusals(ticket);
    }

    /// Follows a room. [`Output::Room`] reports what arrives. Any number of subscriptions can share a room.
    pub fn subscribe(&mut self, room: &str, options: SubscribeOptions) -> Result<Ticket, Failure> {
        let ticket = self.next_ticket()?;
        self.subscriptions.add(ticket, room, options);
        Ok(ticket)
    }

    pub fn unsubscribe(&mut self, ticket: Ticket) {
        self.subscriptions.remove(ticket);
    }

    /// Leaves a room while the application is behind, or resumes it from the same position.
    pub fn set_paused(&mut self, ticket: Ticket, is_paused: bool) {
        self.subscriptions.set_paused(ticket, is_paused);
    }

    /// Lets a subscription run until the connection is next lost, and then holds it until the next call. The
    /// application can thus measure a gap before the edge replays it.
    pub fn run_until_disconnect(&mut self, ticket: Ticket) {
        if let Some(cursor) = self.subscriptions.cursor(ticket) {
            cursor.resumption = Resumption::OnRequest;
        }
    }

    /// Changes [`SubscribeOptions::background`].
    pub fn set_background(&mut self, ticket: Ticket, is_background: bool) {
        if let Some(cursor) = self.subscriptions.cursor(ticket) {
            cursor.options.background = is_background;
        }
    }

    /// Logs in again with this token. It takes a new connection, because an edge refuses the `refresh` of another
    /// user, and the session would then continue as the first. An unanswered [`Output::NeedToken`] needs no answer.
    pub fn set_token(&mut self, now: Instant, token: String) {
        self.cx.now = now;
        self.connection.set_token(token);
        self.check(Err(End::Move(Cause::Transport("the token was replaced".into()), Duration::ZERO)));
    }

    /// Ends the session. Unresolved writes stay in the store.
    pub fn close(&mut self) {
        self.check(Err(End::Stop(Failure::Closed)));
    }

    /// Like [`Self::close`], with [`Failure::LoggedOut`].
    pub fn log_out(&mut self) {
        self.check(Err(End::Stop(Failure::LoggedOut)));
    }

    /// Answers [`Output::NeedToken`], with a token or with the reason why there is none.
    pub fn on_token(&mut self, now: Instant, token: Result<String, String>) {
        self.cx.now = now;
        let result = self.connection.on_token(&mut self.cx, token);
        self.check(result);
    }

    /// Reports that the WebSocket of [`Output::Dial`] is open.
    pub fn on_open(&mut self, now: Instant) {
        self.cx.now = now;
        self.connection.on_open(&mut self.cx);
    }

    /// Reports that the connection has ended, or could not be opened.
    pub fn on_close(&mut self, now: Instant, cause: Cause) {
        self.cx.now = now;
        if self.connection.has_transport() {
            let end = if let Cause::CloseCode(code) = cause {
                self.connection.on_close_code(code)
            } else {
                cause.into()
            };
            self.check(Err(end));
        }
    }

    /// Handles the payload of a text frame.
    pub fn on_frame(&mut self, now: Instant, frame: &[u8]) {
        self.cx.now = now;
        if self.connection.is_open() {
            self.connection.on_frame(now);
            let result = self.dispatch(frame);
            self.check(result);
        }
    }

    /// Does everything that the inputs and the time have made due.
    pub fn advance(&mut self, now: Instant) {
        self.cx.now = now;
        let result = self.connection.advance(&mut self.cx);
        self.check(result);
        let is_connected = self.connection.is_ready();
        self.subscriptions.advance(&mut self.cx, is_connected);
        self.calls.advance(&mut self.cx, is_connected);
        if is_connected {
            self.outbox.advance(&mut self.cx);
        }
    }

    /// Takes the next output.
    pub fn poll(&mut self) -> Option<Output> {
        self.cx.outputs.pop_front()
    }

    /// Takes the notices since the last call. It needs [`Config::takes_notices`].
    pub fn take_notices(&mut self) -> Vec<Notice> {
        core::mem::take(&mut self.cx.notices)
    }

    /// When [`Self::advance`] is needed again without any input.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        let cx = &self.cx;
        let connection = Some(self.connection.deadline(cx)).filter(|at| at.0 < u64::MAX);
        let all =
            [connection, self.outbox.deadline(cx), self.calls.deadline(cx), self.subscriptions.deadline(cx)];
        all.into_iter().flatten().min()
    }

    /// Ends the connection if a step asks for that.
    fn check(&mut self, step: Result<(), End>) {
        let (Err(end), false) = (step, self.connection.is_closed()) else { return };
        let failure = if let End::Stop(failure) = &end { Some(failure.clone()) } else { None };
        self.connection.end(&mut self.cx, end);
        self.outbox.on_disconnect(self.cx.now);
        self.calls.on_disconnect(&mut self.cx);
        self.subscriptions.on_disconnect();
        if let Some(failure) = failure {
            self.outbox.abandon(&mut self.cx);
            self.calls.fail_all(&mut self.cx, &failure);
            self.subscriptions.fail_all(&mut self.cx, &failure);
        }
    }

    fn dispatch(&mut self, bytes: &[u8]) -> Result<(), End> {
        match Frame::parse(bytes)? {
            Frame { id: Some(id), reply, .. } => self.on_reply(id, reply.ok_or(Garbled)?),
            Frame { push: Some(push), .. } => self.on_push(push),
            Frame { reply: Some(Err(error)), .. } => Err(self.connection.on_notice(error)),
            Frame { .. } => {
                self.cx.emit(Output::Send("{}".into()));
                Ok(())
            }
        }
    }

    fn on_reply(&mut self, id: u64, reply: Reply<'_>) -> Result<(), End> {
        let cx = &mut self.cx;
        let Some((purpose, _)) = cx.in_flight.remove(&id) else { return Ok(()) };
        let common: Common = reply.as_ref().map_or(Ok(Common::default()), |result| frames::parse(result))?;
        common.ops.iter().chain([&common]).for_each(|at| cx.raise_floor(at.shard, at.op));
        if let (Purpose::Write(room, _) | Purpose::Room(room), Some(epoch)) = (&purpose, common.epoch) {
            cx.epochs.learn(room, epoch);
            common.head.inspect(|head| cx.heads.set(room, *head));
        }
        let is_for_shard =
            !matches!(purpose, Purpose::Connect | Purpose::Identify | Purpose::Refresh | Purpose::Ping);
        let verdict = if is_for_shard { self.connection.on_reply(cx, reply.as_ref().err()) } else { Ok(()) };
        match (purpose, reply) {
            (Purpose::Connect, Ok(result)) => self.connection.on_welcome(cx, frames::parse(result)?)?,
            (Purpose::Connect, Err(error)) => {
                if error.kind() != Some(ErrorCode::ClusterReplaced) || cx.cluster.current().is_none() {
                    return Err(self.connection.on_refused(cx, error));
                }
                if !cx.cluster.on_replaced(&error, &mut cx.floors) {
                    self.subscriptions.on_restored();
                }
                (cx.commit_ms, cx.epochs, cx.heads) = Default::default();
                self.outbox.end_searches();
                return Err(error.into());
            }
            (Purpose::Identify, reply) => {
                let Identity { tenant } = frames::parse(reply?)?;
                self.connection.on_identified(cx, tenant.map(TenantId))?;
            }
            (Purpose::Refresh, reply) => self.connection.on_refreshed(cx, reply.map(|_| common.expires_at)),
            (Purpose::Ping, _) => {}
            (Purpose::Write(room, ticket), reply) => self.outbox.on_reply(cx, (&room, ticket), reply)?,
            (Purpose::Call(ticket), reply) => self.calls.on_reply(cx, ticket, reply, &common),
            (Purpose::Room(room), reply) => self.subscriptions.on_reply(cx, &room, reply)?,
        }

        if core::mem::take(&mut cx.doubts_edge_clock) {
            return Err(ServerError::from(ErrorCode::KeyTooOld).into());
        }
        verdict
    }

    fn on_push(&mut self, mut push: Push<'_>) -> Result<(), End> {
        let cx = &mut self.cx;
        if let Some(notice) = &push.going_away {
            return Err(Connection::on_going_away(cx, notice));
        }
        if push.blocks_changed.is_some() {
            cx.notify(Notice::BlocksChanged);
            // Pages now depend on blocks, of which the features of this connection say nothing.
            if !cx.has_people {
                return Err(Cause::Transport("the server has been upgraded".into()).into());
            }
        }
        let Some(Text(room)) = push.room.take() else { return Ok(()) };
        if let Some(state) = push.room_changed {
            let Common { removed, hidden, head, .. } = frames::parse(state)?;
            match head {
                Some(head) => cx.heads.set(&room, head),
                None => cx.heads.remove(&room),
            }
            if removed && !hidden {
                cx.notify(Notice::Removed(String::from(&*room)));
            }

            let state = (!removed).then(|| frames::parse(state)).transpose()?;
            self.connection.report(cx, Output::Inbox(room.into_owned(), state));
            return Ok(());
        }
        if let Some(marker) = push.thread_read {
            cx.notify(Notice::ThreadRead { room: String::from(&*room), thread: marker.thread });
        }
        if let Some(entry) = &push.event {
            cx.raise_floor(entry.shard, entry.op);
            cx.saw_commit(entry.time);
            cx.heads.raise(&room, entry.seq);
        }
        if let Some(live) = &push.live {
            cx.raise_floor(live.shard, live.op);
        }
        if let Some(summary) = &push.summary {
            cx.raise_floor(summary.shard, summary.op);
        }
        self.subscriptions.on_push(cx, &room, push);
        Ok(())
    }
}
