//! The replies that wait while the edge reads their parents, and the writes behind them.
//!
//! Invariant: a connection's writes reach the session in the order in which they were submitted. The shard decides on
//! each of them, also if the connection has closed meanwhile, unless a revocation closed it.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use super::{Answer, NewRead, Purpose, Question, Upstream, Waiter};
use crate::edge::env::Env;
use crate::errors::ErrorCode;
use crate::types::{ConnectionId, Instant};
use crate::wire::chat::{Command, KIND_MESSAGE, Publish, Query};
use crate::wire::codec::Reader;
use crate::wire::rooms::{Action, Finding, Guard, Guarded};

/// Maximum bytes that wait: those of all connections, and those of one.
const BYTES_MAX: usize = 8 << 20;
const OWN_BYTES_MAX: usize = 1 << 20;
/// The writes of one connection whose parents are read at the same time.
const READ_AHEAD: usize = 16;
/// Maximum reads in flight, which leaves slots to other commands.
const READS_MAX: usize = 256;

const NOT_FOUND: Finding = Finding::Parent { epoch: 0, is_message: false };

#[derive(Debug, Default)]
pub(crate) struct Parked {
    queues: BTreeMap<ConnectionId, Queue>,
    bytes: usize,
    reads: usize,
    last_number: u64,
}

#[derive(Debug, Default)]
struct Queue {
    writes: VecDeque<Write>,
    bytes: usize,
}

#[derive(Debug)]
struct Write {
    number: u64,
    encoded: Vec<u8>,
    waiter: Waiter,
    since: Instant,
    state: State,
    /// Its parent was not found. An earlier write may add it, so it is read again when those are answered.
    is_second_read: bool,
    /// A parent after this op is past a fork, and may be another message than the one that the client has seen.
    kept_op: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Unread,
    Reading,
    Ready(Option<Finding>),
}

impl Write {
    fn command(&self) -> Guarded<'_> {
        Guarded::decode(&mut Reader::new(&self.encoded)).expect("this edge encoded it")
    }
}

fn as_reply<'a>(command: &'a Guarded<'a>) -> Option<&'a Publish<'a>> {
    match &command.command.action {
        Action::Plain(Command::Publish(reply)) if reply.parent > 0 => Some(reply),
        _ => None,
    }
}

fn retracted(seq: u64) -> Finding {
    Finding::Refusal(ErrorCode::PositionRetracted, seq)
}

fn with_finding(command: Guarded<'_>, finding: Finding) -> Guarded<'_> {
    Guarded { guard: Some(Guard { finding, ..command.guard.unwrap_or_default() }), ..command }
}

impl Parked {
    pub(crate) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Takes the answer to the read of a parent. Without one, the read is repeated.
    pub(crate) fn on_answer(&mut self, connection: ConnectionId, number: u64, answer: Option<Answer<'_>>) {
        self.reads -= 1;
        let Some(queue) = self.queues.get_mut(&connection) else { return };
        let Some(write) = queue.writes.iter_mut().find(|write| write.number == number) else { return };
        write.state = match answer.map(|answer| answer.entries().next()) {
            None => State::Unread,
            // The shard refuses it, because only the shard knows whether an earlier attempt was stored.
            Some(Some(it)) if write.kept_op.is_some_and(|kept| it.op > kept) => {
                State::Ready(Some(retracted(it.seq)))
            }
            Some(Some(it)) => {
                State::Ready(Some(Finding::Parent { epoch: it.epoch, is_message: it.kind == KIND_MESSAGE }))
            }
            Some(None) if core::mem::replace(&mut write.is_second_read, true) => {
                State::Ready(Some(NOT_FOUND))
            }
            Some(None) => State::Unread,
        };
    }

    /// Drops all writes of each connection whose oldest has waited too long, and returns their waiters.
    pub(crate) fn drop_overdue(&mut self, env: &Env) -> Vec<Waiter> {
        let mut waiters = Vec::new();
        self.queues.retain(|_, queue| {
            let is_late = env.now.mono.since(queue.writes[0].since) >= env.timeouts.request;
            if is_late {
                self.bytes -= queue.bytes;
                waiters.extend(queue.writes.iter().map(|write| write.waiter));
            }
            !is_late
        });
        waiters
    }
}

impl Upstream {
    /// Queues a client's command, behind that client's replies.
    pub(crate) fn submit_in_order(
        &mut self,
        env: &Env,
        command: &Guarded<'_>,
        waiter: Waiter,
        kept_op: Option<u64>,
    ) -> Result<(), ErrorCode> {
        let needs_parent = as_reply(command).is_some() && !self.support.is_lenient();
        if needs_parent || self.parked.queues.contains_key(&waiter.connection) {
            return self.park(env, command, waiter, needs_parent, kept_op);
        }
        if self.submit(env, command, waiter) { Ok(()) } else { Err(ErrorCode::Overloaded) }
    }

    /// Drops a revoked connection's writes that are not yet in a request. They could otherwise commit after the deletion
    /// of their user. Parked writes go too, so that none commits without those before it.
    pub(crate) fn drop_waiting_writes(&mut self, connection: ConnectionId) {
        self.session.drop_backlog_of(connection);
        if let Some(queue) = self.parked.queues.remove(&connection) {
            self.parked.bytes -= queue.bytes;
        }
    }

    fn park(
        &mut self,
        env: &Env,
        command: &Guarded<'_>,
        waiter: Waiter,
        needs_parent: bool,
        kept_op: Option<u64>,
    ) -> Result<(), ErrorCode> {
        let largest = if kept_op.is_some() { retracted(0) } else { NOT_FOUND };
        if needs_parent && !self.session.can_hold(&with_finding(*command, largest)) {
            return Err(ErrorCode::BodyTooLarge);
        }
        let (parked, size) = (&mut self.parked, command.size());
        let own = parked.queues.get(&waiter.connection).map_or(0, |queue| queue.bytes);
        if parked.bytes >= BYTES_MAX || own >= OWN_BYTES_MAX {
            return Err(ErrorCode::Overloaded);
        }
        let mut encoded = Vec::with_capacity(size);
        command.encode(&mut encoded).map_err(|_| ErrorCode::BodyTooLarge)?;
        let queue = parked.queues.entry(waiter.connection).or_default();
        (parked.bytes, queue.bytes) = (parked.bytes + size, own + size);
        parked.last_number += 1;
        let (number, since) = (parked.last_number, env.now.mono);
        let state = if needs_parent { State::Unread } else { State::Ready(None) };
        queue.writes.push_back(Write {
            number,
            encoded,
            waiter,
            since,
            state,
            is_second_read: false,
            kept_op,
        });
        Ok(())
    }

    /// Starts the reads that are due, and passes the writes that are ready to the session.
    pub(super) fn advance_parked(&mut self, env: &mut Env) {
        let mut queues = core::mem::take(&mut self.parked.queues);
        queues.retain(|connection, queue| {
            while let Some(write) = queue.writes.front()
                && self.release(env, write)
            {
                queue.bytes -= write.encoded.len();
                self.parked.bytes -= write.encoded.len();
                queue.writes.pop_front();
            }
            for (at, write) in queue.writes.iter_mut().enumerate().take(READ_AHEAD) {
                let is_due = write.state == State::Unread
                    && self.support.rules().guards
                    && self.parked.reads < READS_MAX;
                if is_due && (!write.is_second_read || (at == 0 && !self.session.has_write_of(*connection))) {
                    self.read_parent(env, write);
                }
            }
            !queue.writes.is_empty()
        });
        self.parked.queues = queues;
    }

    /// Passes a write to the session. Returns false if it has to wait.
    fn release(&mut self, env: &Env, write: &Write) -> bool {
        let command = match write.state {
            State::Ready(Some(finding)) => with_finding(write.command(), finding),
            State::Ready(None) => write.command(),
            _ if self.support.is_lenient() => write.command(),
            _ => return false,
        };
        self.submit(env, &command, write.waiter)
    }

    /// The edge reads for itself. The shard checks the user's rights before it reveals what was found.
    fn read_parent(&mut self, env: &mut Env, write: &mut Write) {
        let command = write.command();
        let &Publish { tenant, room, parent, .. } = as_reply(&command).expect("only replies are unread");
        let purpose = Purpose::Parent { connection: write.waiter.connection, number: write.number };
        let question = Question::Chat(Query::History { tenant, room, from: parent, limit: 1 });
        if self
            .ask(env, NewRead { linearizable: true, ..NewRead::new(purpose, question, 0).trusted() })
            .is_ok()
        {
            write.state = State::Reading;
            self.parked.reads += 1;
        }
    }
}
