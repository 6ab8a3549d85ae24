//! The line protocol: a connection's lines are queued and executed in order.
//!
//! Invariant: answers have no ids, so they come in the order of their lines. A line runs when all earlier ones
//! are answered. Only a publish may run behind unanswered writes, because the shard answers those in order.
//! A line that exceeds a rate or a queue waits, and the IO layer stops reading meanwhile.

mod commands;
pub(super) mod output;
pub(super) mod parse;
mod queue;

use alloc::sync::Arc;
use core::time::Duration;

use self::parse::LineCommand;
use self::queue::LineQueue;
use super::Edge;
use super::auth::User;
use super::command::{Method, RoomMethod};
use super::connection::SubscriptionState;
use super::refusal::Refusal;
use crate::errors::ErrorCode;
use crate::io::{CloseCode, EdgeEffects};
use crate::types::{ConnectionId, Instant};

/// Bytes of queued lines at which the IO layer should stop reading.
const QUEUE_PAUSE: usize = 16 * 1024;
/// Bytes of queued lines at which the connection is closed, because the IO layer has not stopped.
const QUEUE_MAX: usize = 1024 * 1024;
/// Stands in the queue for a line that was too long. Empty lines are heartbeats, and are never queued.
const TOO_LONG: &[u8] = b"";
/// Silence after which a client that must log in is greeted. A script that logs in at once gets only answers.
const GREETING_DELAY: Duration = Duration::from_millis(250);
/// Interval at which a line is tried again while it waits for something that does not notify it.
const POLL: Duration = Duration::from_millis(5);
/// Longest time for which the end of a connection waits for the echo of its messages.
const ECHO_WAIT: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct LineState {
    pub(super) input: LineQueue,
    /// The room of the last `join`. It is the current room only while the connection is subscribed to it.
    pub(super) room: Option<Arc<str>>,
    pub(super) is_timed: bool,
    pub(super) wake_at: Option<Instant>,
    /// The client has closed its sending half.
    has_ended: bool,
    greet_at: Option<Instant>,
    /// Since when every attempt has found the edge overloaded.
    overloaded_since: Option<Instant>,
    /// Since when only the echo of its messages has delayed the close.
    closing_since: Option<Instant>,
}

impl Edge {
    /// Whether the IO layer should read more from this connection. It is false while a line client has sent
    /// much that is not executed yet.
    #[must_use]
    pub fn accepts_input(&self, connection: ConnectionId) -> bool {
        let line = self.connections.get(&connection).and_then(|client| client.line.as_ref());
        line.is_none_or(|line| line.input.size() < QUEUE_PAUSE)
    }

    /// Reports that a line client has closed its sending half. The edge answers all of its lines, and then
    /// closes the connection.
    pub fn input_ended(&mut self, connection: ConnectionId) {
        if let Some(line) = self.line_state(connection) {
            line.has_ended = true;
            self.wake_after(connection, Duration::ZERO);
        }
    }

    pub(super) fn line_state(&mut self, connection: ConnectionId) -> Option<&mut LineState> {
        self.connections.get_mut(&connection)?.line.as_deref_mut()
    }

    fn current_room(&self, connection: ConnectionId) -> Option<Arc<str>> {
        let room = self.connections.get(&connection)?.line.as_ref()?.room.as_ref()?;
        self.subscribed_room(connection, room).map(|_| room.clone())
    }

    pub(super) fn line_opened(&mut self, connection: ConnectionId, effects: &mut EdgeEffects) {
        let Some(client) = self.connections.get_mut(&connection) else { return };
        if self.config.demo {
            self.guests += 1;
            client.user = User::demo(&alloc::format!("guest{}", self.guests)).ok();
            client.is_guest = true;
            self.notice(connection, "* welcome; type help", effects);
        } else if let (None, Some(line)) = (&client.user, &mut client.line) {
            line.greet_at = Some(self.now.mono.after(GREETING_DELAY));
            self.wake_after(connection, GREETING_DELAY);
        }
    }

    /// Handles one line, or `None` for one that was too long to read.
    pub(super) fn on_line(
        &mut self,
        connection: ConnectionId,
        bytes: Option<&[u8]>,
        effects: &mut EdgeEffects,
    ) {
        let bytes = bytes.filter(|bytes| bytes.len() <= self.config.limits.frame as usize);
        let cleaned = bytes.map(parse::clean);
        let Some(state) = self.line_state(connection) else { return };
        if cleaned.as_ref().is_some_and(|line| line.is_empty()) {
            return;
        }
        state.greet_at = None;
        let line = cleaned.as_deref().unwrap_or(TOO_LONG);
        if state.input.size() >= QUEUE_MAX {
            // Skipping a line could send later ones to the wrong room.
            self.send_error(connection, 0, ErrorCode::TooManyInFlight, effects);
            return self.close(connection, CloseCode::PROTOCOL, effects);
        }
        if (!state.input.is_empty() || !self.try_line(connection, line, effects))
            && let Some(state) = self.line_state(connection)
        {
            state.input.push(line);
        }
    }

    /// Executes as many of a connection's queued lines as possible, and closes it if they were its last.
    pub(super) fn run_lines(&mut self, connection: ConnectionId, effects: &mut EdgeEffects) {
        let now = self.now.mono;
        let Some(state) = self.line_state(connection) else { return };
        let mut input = core::mem::take(&mut state.input);
        if state.greet_at.take_if(|at| *at <= now).is_some() {
            self.notice(connection, "* welcome; type login TOKEN, or help", effects);
        }
        while input.front().is_some_and(|line| self.try_line(connection, line, effects)) {
            input.pop();
        }
        let Some(state) = self.line_state(connection) else { return };
        let is_finished = state.has_ended && input.is_empty();
        state.input = input;
        if is_finished && self.may_end(connection) {
            self.close(connection, CloseCode::DONE, effects);
        }
    }

    /// Executes or refuses a line. Returns false, without any effect, if it has to wait.
    fn try_line(&mut self, connection: ConnectionId, line: &[u8], effects: &mut EdgeEffects) -> bool {
        let now = self.now.mono;
        let Some(client) = self.connections.get(&connection) else { return false };
        if !client.has_only_writes_pending() || client.queued >= client.unread_max / 2 {
            return false;
        }
        let (payer, is_first) = (client.payer(), client.in_flight == 0);
        let has_space = client.queued < self.config.limits.send_queue as usize;
        let room = self.current_room(connection);
        let command = match line {
            TOO_LONG => Err(ErrorCode::FrameTooLarge.into()),
            _ => parse::parse(line, room.as_deref()),
        };
        let is_free = match command {
            Ok(LineCommand::Common(Method::InRoom(_, RoomMethod::Publish(_)))) => false,
            _ if !is_first || !has_space => return false,
            Ok(LineCommand::Exit) if !self.may_end(connection) => return false,
            Ok(LineCommand::Exit | LineCommand::Common(Method::Ping)) => true,
            _ => false,
        };
        if !is_free && let Some(wait) = self.rates.command_wait(payer, now) {
            self.wake_after(connection, wait);
            return false;
        }
        match command.and_then(|command| self.serve_line(connection, command, effects)) {
            Ok(()) => self.line_state(connection).into_iter().for_each(|state| state.overloaded_since = None),
            Err(refusal) if !is_first || self.waits_out(connection, refusal) => return false,
            Err(refusal) => {
                if let Some(state) = self.line_state(connection).filter(|_| parse::is_join_attempt(line)) {
                    state.room = None;
                }
                self.send_error(connection, 0, refusal, effects);
            }
        }
        if !is_free {
            self.rates.charge_command(payer, now);
        }
        true
    }

    /// Whether a line is tried again instead of being refused: the edge is overloaded, and not for long yet.
    fn waits_out(&mut self, connection: ConnectionId, refusal: Refusal) -> bool {
        let (now, timeout) = (self.now.mono, self.timeouts.request);
        let state = self.line_state(connection).filter(|_| refusal.error == ErrorCode::Overloaded);
        let waits =
            state.is_some_and(|state| now.since(*state.overloaded_since.get_or_insert(now)) < timeout);
        if waits {
            self.wake_after(connection, POLL);
        }
        waits
    }

    /// Whether a client has all its answers and, unless the feed is late, the messages that preceded them.
    fn may_end(&mut self, connection: ConnectionId) -> bool {
        let now = self.now.mono;
        let Some(client) = self.connections.get(&connection).filter(|client| client.is_answered()) else {
            return false;
        };
        let is_fed = |shard| self.upstream(shard).is_some_and(|it| it.feed.cursor >= client.floors.of(shard));
        let late = client
            .subscriptions
            .iter()
            .find(|one| !is_fed(one.shard) || one.state != SubscriptionState::Live);
        let late = late.map(|one| one.shard);
        late.into_iter().for_each(|shard| self.on_shard(shard, |edge| edge.shard.interest.nudge()));
        let Some(state) = self.line_state(connection) else { return false };
        let may_end = late.is_none() || now.since(*state.closing_since.get_or_insert(now)) >= ECHO_WAIT;
        if !may_end {
            self.wake_after(connection, POLL);
        }
        may_end
    }

    fn wake_after(&mut self, connection: ConnectionId, wait: Duration) {
        if let Some(line) = self.connections.get_mut(&connection).and_then(|client| client.line.as_mut()) {
            self.wakeups.set(connection, &mut line.wake_at, Some(self.now.mono.after(wait)));
        }
    }

    /// Marks the connections whose wait has ended. Their lines run at the end of the turn.
    pub(super) fn wake_lines(&mut self) {
        while let Some(connection) = self.wakeups.pop(self.now.mono) {
            self.touch(connection);
        }
    }
}
