//! The line protocol: a connection's lines are queued and executed in order.
//!
//! Invariant: answers have no ids, so they come in the order of their lines. A line runs when all earlier ones
//! are answered. Only a publish may run behind unanswered writes, because the shard answers those in order.
//! A line that exceeds a rate or a queue waits, and the IO layer stops reading meanwhile.

use alloc::sync::Arc;

use super::Edge;
use crate::edge::api::{
    Command, Method, Notice, Output, Refusal, ReplyTo, Request, Served, Since, SubscribeOptions,
};
use crate::edge::auth::User;
use crate::edge::codec::line::{self, LineCommand};
use crate::edge::connections::{Connection, LineState};
use crate::edge::cursors::{Subscription, SubscriptionState};
use crate::edge::fanout::NewSubscription;
use crate::edge::upstream::Waiting;
use crate::errors::ErrorCode;
use crate::io::CloseCode;
use crate::types::{ConnectionId, ShardId};

/// Stands in the queue for a line that was too long. Empty lines are heartbeats, and are never queued.
const TOO_LONG: &[u8] = b"";

impl Edge {
    /// Whether the IO layer should read more from this connection. It is false while a line client has sent
    /// much that is not executed yet.
    #[must_use]
    pub fn accepts_input(&self, connection: ConnectionId) -> bool {
        let line = self.connections.get(&connection).and_then(Connection::line);
        line.is_none_or(|line| !line.input.wants_pause())
    }

    /// Reports that a line client has closed its sending half. The edge answers all of its lines, and then
    /// closes the connection.
    pub fn input_ended(&mut self, connection: ConnectionId) {
        self.connections.input_ended(&self.env, connection);
    }

    /// Handles one line, or `None` for one that was too long to read.
    pub(super) fn on_line(&mut self, connection: ConnectionId, bytes: Option<&[u8]>) {
        let bytes = bytes.filter(|bytes| bytes.len() <= self.env.config.limits.frame as usize);
        let cleaned = bytes.map(line::clean);
        let Some(state) = self.connections.line_state(connection) else { return };
        if cleaned.as_ref().is_some_and(|line| line.is_empty()) {
            return;
        }
        state.cancel_greeting();
        let line = cleaned.as_deref().unwrap_or(TOO_LONG);
        if state.input.is_full() {
            // Skipping a line could send later ones to the wrong room.
            return self.close_with(connection, ErrorCode::TooManyInFlight, CloseCode::PROTOCOL);
        }
        if (!state.input.is_empty() || !self.try_line(connection, line))
            && let Some(state) = self.connections.line_state(connection)
        {
            state.input.push(line);
        }
    }

    /// Executes as many of a connection's queued lines as possible, and closes it if they were its last.
    pub(super) fn run_lines(&mut self, connection: ConnectionId) {
        let now = self.env.now.mono;
        let Some(state) = self.connections.line_state(connection) else { return };
        let mut input = core::mem::take(&mut state.input);
        if state.take_greeting(now) {
            self.notice(connection, Notice::Welcome { must_log_in: true });
        }
        while input.front().is_some_and(|line| self.try_line(connection, line)) {
            input.pop();
        }
        let Some(state) = self.connections.line_state(connection) else { return };
        state.input = input;
        if state.is_finished() && self.may_end(connection) {
            self.close(connection, CloseCode::DONE);
        }
    }

    /// Executes or refuses a line. Returns false, without any effect, if it has to wait.
    fn try_line(&mut self, connection: ConnectionId, line: &[u8]) -> bool {
        let now = self.env.now.mono;
        let Some(client) = self.connections.get(&connection) else { return false };
        if !client.takes_line() {
            return false;
        }
        let (payer, is_first) = (client.payer(), client.in_flight() == 0);
        let has_space = client.queued() < self.env.config.limits.send_queue as usize;
        let room = self.current_room(connection);
        let command = match line {
            TOO_LONG => Err(ErrorCode::FrameTooLarge.into()),
            _ => line::parse(line, room.as_deref()).map_err(|refusal| match refusal.error {
                ErrorCode::NotSubscribed if client.user().is_none() => Refusal::because(
                    refusal.error,
                    "you have not logged in: type login TOKEN before you join a room",
                ),
                _ => refusal,
            }),
        };
        let is_free = match command {
            Ok(LineCommand::Common(Command { method: Method::Publish, .. })) => false,
            _ if !is_first || !has_space => return false,
            Ok(LineCommand::Exit) if !self.may_end(connection) => return false,
            Ok(LineCommand::Exit | LineCommand::Common(Command { method: Method::Ping, .. })) => true,
            _ => false,
        };
        if !is_free && let Some(wait) = self.rates.command_wait(payer, now) {
            self.connections.wake_after(&self.env, connection, wait);
            return false;
        }
        match command.and_then(|command| self.serve_line(connection, command)) {
            Ok(()) => self.connections.line_state(connection).into_iter().for_each(LineState::end_overload),
            Err(refusal) if !is_first || self.connections.waits_out(&self.env, connection, refusal) => {
                return false;
            }
            Err(refusal) => {
                let state = self.connections.line_state(connection);
                if let Some(state) = state.filter(|_| line::is_join_attempt(line)) {
                    state.room = None;
                }
                self.connections.refuse(&mut self.env, connection, 0, refusal);
            }
        }
        if !is_free {
            self.rates.charge_command(payer, now);
        }
        true
    }

    /// Whether a client has all its answers and, unless the feed is late, the messages that preceded them.
    fn may_end(&mut self, connection: ConnectionId) -> bool {
        let Some(client) = self.connections.get(&connection).filter(|client| client.is_answered()) else {
            return false;
        };
        let is_fed =
            |shard| self.shards.upstream(shard).is_some_and(|it| it.feed.cursor() >= client.floors.of(shard));
        let is_late = |one: &&Subscription| !is_fed(one.shard) || one.state != SubscriptionState::Live;
        let Some(late) = client.cursors.subscriptions.iter().find(is_late) else { return true };
        self.open(late.shard).upstream.interest.nudge();
        !self.connections.waits_for_echo(&self.env, connection)
    }

    fn current_room(&self, connection: ConnectionId) -> Option<Arc<str>> {
        let client = self.connections.get(&connection)?;
        client.line()?.room.clone().filter(|room| self.rooms.subscription(client, room).is_some())
    }

    fn serve_line(&mut self, connection: ConnectionId, command: LineCommand<'_>) -> Served {
        match command {
            LineCommand::Common(command) => self.serve(connection, 0, command)?,
            LineCommand::Join { room, leaves } => self.join(connection, room, leaves)?,
            LineCommand::Name(name) => {
                if !self.env.config.demo {
                    return Err(Refusal::because(ErrorCode::Forbidden, "your token decides your name"));
                }
                let user =
                    User::demo(name).map_err(|cause| Refusal::because(ErrorCode::UserNameInvalid, cause))?;
                self.log_in(ReplyTo { connection, id: 0, method: Method::Connect }, &user)?;
            }
            LineCommand::Timestamps(is_on) => {
                if let Some(line) = self.connections.line_state(connection) {
                    line.is_timed = is_on;
                }
                self.notice(connection, Notice::Timestamps(is_on));
            }
            LineCommand::Floor => {
                self.connections.user(connection)?;
                let floors = &self.connections[&connection].floors.clone();
                self.notice(connection, Notice::Floors { floors, first: self.env.config.shard });
            }
            LineCommand::Help => self.notice(connection, Notice::Help { is_demo: self.env.config.demo }),
            LineCommand::Exit => {
                self.notice(connection, Notice::Bye);
                self.close(connection, CloseCode::DONE);
            }
        }
        Ok(())
    }

    /// Opens the room. The subscription follows when the shard has answered.
    fn join(&mut self, connection: ConnectionId, room: &str, leaves: bool) -> Served {
        let subscribe = Request::Subscribe { since: Since::Now, options: SubscribeOptions::default() };
        let (user, shard) = self.admit(connection, &mut Command::new(Method::Subscribe, room, subscribe))?;
        let previous = self.current_room(connection).filter(|previous| leaves && **previous != *room);
        let is_joined = self.rooms.subscription(&self.connections[&connection], room).is_some();
        let to = ReplyTo { connection, id: 0, method: Method::RoomOpen };
        match self.admit(connection, &mut Command::new(to.method, room, Request::RoomOpen)) {
            _ if is_joined => {}
            Ok(_) => self.call(shard, to, &user, room).open_room(Waiting::Join)?,
            // A reader may join a room that exists.
            Err(_) => self.finish_join(shard, connection, room),
        }
        if let Some(previous) = previous {
            self.serve(connection, 0, Command::new(Method::Unsubscribe, &previous, Request::Unsubscribe))?;
        }
        if let Some(line) = self.connections.line_state(connection) {
            line.room = Some(room.into());
        }
        if is_joined {
            self.notice(connection, Notice::Joined(room));
        }
        Ok(())
    }

    pub(super) fn finish_join(&mut self, shard: ShardId, connection: ConnectionId, room: &str) {
        let to = ReplyTo { connection, id: 0, method: Method::Subscribe };
        let served = self.fanout(shard).subscribe(to, room, NewSubscription::from_now());
        self.conclude(connection, 0, served);
    }

    fn notice(&mut self, connection: ConnectionId, notice: Notice<'_>) {
        self.connections.send(&mut self.env, connection, &Output::Notice(notice));
    }
}
