//! The admission of commands to a session's requests: at once within the budget, and in turns beyond it.
//!
//! Invariant: no client's command passes the backlog, and none is admitted while twice the budget is unanswered (I115).
//!
//! The edge's own commands, such as presence reports, go straight into a request and keep their order among themselves.

use alloc::vec::Vec;

use super::Session;
use super::backlog::Ticket;
use crate::edge::upstream::{Waiter, Waiting};
use crate::pool::Pool;
use crate::types::{ConnectionId, Instant, TenantId};
use crate::wire::entry::REQUEST_HEADER;
use crate::wire::rooms::Guarded;

/// A connection's first turn may exceed the budget up to this multiple, so that a light sender waits for no reply.
const FIRST_TURN_MULTIPLE: usize = 2;
/// A budget of up to this many commands is not split into two requests, because each request costs signatures.
const UNSPLIT_COMMANDS: usize = 128;
/// A request of this many commands does not wait for a single request in flight.
const SECOND_REQUEST_COMMANDS: usize = 16;

/// What a request takes from the budget.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Charge {
    /// The number of its commands that are from clients.
    pub(super) commands: usize,
    /// It was filled while a connection waited for its first turn.
    is_urgent: bool,
}

/// A step of clients' commands through an edge's session with a shard, for the simulator's checker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AdmissionEvent {
    /// The edge has opened the shard. Its budget never exceeds this number.
    Opened(usize),
    /// The session has accepted a command.
    Arrived(TenantId, ConnectionId),
    /// The connection's oldest waiting command was put into a request.
    Admitted(ConnectionId),
    /// A request with this many clients' commands was answered or dropped.
    Ended(usize),
    /// All waiting commands were refused.
    Refused,
    /// The connection's waiting commands were dropped, because its token was revoked.
    Revoked(ConnectionId),
    /// The connection's oldest waiting command was refused at its turn, because its user was revoked.
    Skipped(ConnectionId),
}

impl Session {
    /// Caps the budget, and starts to record events.
    pub(crate) fn trace_admission(&mut self, budget_max: usize) {
        assert_eq!(self.admitted, 0, "a trace starts before the first command");
        self.budget.cap(budget_max);
        self.trace = Some(alloc::vec![AdmissionEvent::Opened(budget_max)]);
    }

    pub(crate) fn take_trace(&mut self) -> Vec<AdmissionEvent> {
        self.trace.as_mut().map(core::mem::take).unwrap_or_default()
    }

    fn record(&mut self, event: AdmissionEvent) {
        if let Some(trace) = &mut self.trace {
            trace.push(event);
        }
    }

    /// Queues a command. Returns false if there is no space for it.
    pub(crate) fn push(&mut self, command: &Guarded<'_>, waiter: Waiter, now: Instant, pool: &Pool) -> bool {
        // Each write to a draft costs an atomic operation, and a command has a dozen fields.
        self.encoded.clear();
        if command.encode(&mut self.encoded).is_err() {
            return false;
        }

        // A command that fits in no request would block the backlog.
        let takes_turns = matches!(waiter.what, Waiting::Reply(_) | Waiting::Join)
            && REQUEST_HEADER + self.encoded.len() <= self.request_max;
        let Some(budget) = self.budget.commands().filter(|_| takes_turns) else {
            return self.append(waiter, now, pool);
        };

        let tenant = command.command.action.subject().tenant;
        let is_admitted = self.backlog.is_empty() && self.admitted < budget && self.append(waiter, now, pool);
        if !is_admitted && !self.backlog.push(tenant, &self.encoded, Ticket { waiter, since: now }) {
            return false;
        }

        self.record(AdmissionEvent::Arrived(tenant, waiter.connection));
        if is_admitted {
            self.count_admitted(waiter.connection, false);
        }
        true
    }

    /// Moves commands from the backlog into requests, as far as the budget allows.
    pub(super) fn admit_backlog(&mut self, now: Instant, pool: &Pool) {
        let Some(budget) = self.budget.commands() else { return };
        loop {
            let is_urgent = self.backlog.has_new_connection();
            let limit = if is_urgent { FIRST_TURN_MULTIPLE * budget } else { budget };
            if self.admitted >= limit {
                return;
            }

            let Some(Ticket { waiter, since }) = self.backlog.peek(&mut self.encoded) else { return };
            if self.revoked.refuses(&self.encoded, since) {
                self.backlog.pop();
                self.revoked.refused.push(waiter);
                self.record(AdmissionEvent::Skipped(waiter.connection));
                continue;
            }

            // A command that has timed out must not make the others in its request time out.
            let since = if waiter.what == Waiting::Nobody { now } else { since };
            if !self.append(waiter, since, pool) {
                return;
            }

            self.backlog.pop();
            self.count_admitted(waiter.connection, is_urgent);
        }
    }

    /// Counts the command that was just appended against the budget.
    fn count_admitted(&mut self, connection: ConnectionId, is_urgent: bool) {
        let filling = self.filling.as_mut().expect("it has the command");
        filling.charge.commands += 1;
        filling.charge.is_urgent |= is_urgent;

        self.admitted += 1;
        self.record(AdmissionEvent::Admitted(connection));
    }

    /// Returns the commands of an answered or dropped request to the budget.
    pub(super) fn release(&mut self, commands: usize) {
        if commands > 0 {
            self.admitted -= commands;
            self.record(AdmissionEvent::Ended(commands));
        }
    }

    /// Empties the backlog, and appends its waiters to `refused`.
    pub(super) fn refuse_backlog(&mut self, refused: &mut Vec<Waiter>) {
        while let Some(ticket) = self.backlog.pop() {
            refused.push(ticket.waiter);
        }
        self.record(AdmissionEvent::Refused);
    }

    /// Drops a closed connection's commands that are not yet in a request.
    pub(crate) fn drop_backlog_of(&mut self, connection: ConnectionId) {
        if self.backlog.remove(connection) {
            self.record(AdmissionEvent::Revoked(connection));
        }
    }

    /// The most clients' commands in a request. With two requests, the shard executes one while it flushes the other.
    ///
    /// The two must be equal. A smaller one would wait for the reply to the first, and the budget would stop growing.
    pub(super) fn charge_max(&self) -> usize {
        match self.budget.commands() {
            None => usize::MAX,
            Some(..=UNSPLIT_COMMANDS) => UNSPLIT_COMMANDS,
            Some(budget) => budget.div_ceil(2),
        }
    }

    /// Whether the request being filled follows the only one in flight at once. A request waits for one entry and commits
    /// in the next, so with a single request in flight the edge would miss every other entry.
    pub(super) fn is_second_due(&self) -> bool {
        let commands = self.filling.as_ref().map_or(0, |filling| filling.waiters.len());
        self.sent.len() == 1 && self.backlog.is_empty() && commands >= SECOND_REQUEST_COMMANDS
    }

    /// Whether the request being filled leaves however small it is, because the budget keeps it from growing.
    pub(super) fn is_filling_due(&self) -> bool {
        let Some(filling) = self.filling.as_ref().filter(|_| !self.backlog.is_empty()) else { return false };
        let is_large = |charge: Charge| self.budget.commands().is_some_and(|it| charge.commands >= it / 2);

        // One small request at a time, or many light senders would cause a request in each turn.
        is_large(filling.charge)
            || (filling.charge.is_urgent
                && self.sent.iter().all(|request| !request.charge.is_urgent || is_large(request.charge)))
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::super::budget::{Budget, Load};
    use super::*;
    use crate::edge::config::EdgeLimits;
    use crate::edge::env::Env;
    use crate::io::EdgeEffects;
    use crate::wire::chat::Command;

    #[test]
    fn enough_commands_leave_as_a_second_request_but_not_as_a_third() {
        let env = Env::for_tests(EdgeLimits::for_shard(4096, 4));
        let mut session = Session::new(&env, env.config.shard, &env.config.replicas);
        session.session = 1;
        session.timeouts.batch = Duration::from_millis(10);

        let open = Command::RoomOpen { tenant: TenantId(1), room: "general", user: "ada" }.into();
        let waiter = Waiter { connection: ConnectionId(1), id: 1, what: Waiting::Join };
        let in_flight = [1, SECOND_REQUEST_COMMANDS - 1, 1, SECOND_REQUEST_COMMANDS].map(|commands| {
            for _ in 0..commands {
                assert!(session.push(&open, waiter, env.now.mono, &env.pool));
            }
            session.turn_ended(env.now.mono, &env.pool, &mut EdgeEffects::new());
            session.in_flight()
        });
        assert_eq!(in_flight, [1, 1, 2, 2]);
    }

    #[test]
    fn a_heavy_sender_has_the_whole_budget_in_flight() {
        let env = Env::for_tests(EdgeLimits::for_shard(128 * 1024, 4));
        let open = Command::RoomOpen { tenant: TenantId(1), room: "general", user: "ada" }.into();
        let waiter = Waiter { connection: ConnectionId(1), id: 1, what: Waiting::Join };

        for budget in [64, 128, 129, 200, 253, 256, 401] {
            let mut session = Session::new(&env, env.config.shard, &env.config.replicas);
            session.session = 1;
            session.timeouts.batch = Duration::from_millis(10);
            session.budget = Budget::new(Duration::from_secs(1));
            session.budget.on_reply(Load::steady(1), Duration::from_millis(1), env.now.mono);
            session.budget.cap(budget);

            // The first turn of a connection may exceed the budget, so it is left out.
            for _ in 0..1_000 {
                assert!(session.push(&open, waiter, env.now.mono, &env.pool));
            }
            session.backlog.pop();
            session.turn_ended(env.now.mono, &env.pool, &mut EdgeEffects::new());

            let in_flight: usize = session.sent.iter().map(|request| request.charge.commands).sum();
            assert_eq!(in_flight, budget);
        }
    }
}
