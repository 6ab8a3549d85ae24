//! Read queries to the shard: history pages and presence. Any replica may answer, but never from state older
//! than the client's floor.
//!
//! Invariant: a read is retried until it is answered or fails with an error, and only one answer is used.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use rand_chacha::rand_core::Rng;

use super::Edge;
use super::connection::GATHER;
use crate::errors::ErrorCode;
use crate::io::{EdgeEffect, EdgeEffects};
use crate::pool::SharedBuffer;
use crate::types::{ConnectionId, Instant, ReplicaId};
use crate::wire::chat::{AnswerHead, Key, Query};
use crate::wire::codec::Reader;
use crate::wire::flags::query::LINEARIZABLE;
use crate::wire::frame::{Command, Frame};

/// Maximum bytes of an encoded query.
const QUERY: usize = 256;
/// Maximum reads in flight.
pub(super) const READS_MAX: usize = 1024;
/// Read slots reserved for subscriptions, so that history requests cannot starve subscribers that are catching
/// up.
const FOR_SUBSCRIPTIONS: usize = 256;

/// What an answer is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// A subscription's next page, or its first.
    Subscription {
        room: usize,
    },
    History {
        id: u64,
        /// The thread's parent, or zero for the whole room.
        thread: u64,
    },
    Presence {
        id: u64,
    },
    /// Looks up the author of a message to be erased.
    Erase {
        id: u64,
        seq: u64,
        key: Key,
    },
}

#[derive(Debug)]
struct Read {
    nonce: u128,
    connection: ConnectionId,
    purpose: Purpose,
    floor: u64,
    /// The answer must include everything committed when the read started, not only the replica's local state.
    linearizable: bool,
    query: SharedBuffer,
    replica: ReplicaId,
    asked: Instant,
    /// When to retry.
    again: Instant,
    /// The next backoff if the replica turns out to be behind.
    patience: Duration,
    since: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Reads {
    list: Vec<Read>,
    /// No read needs a retry before this time.
    due: Instant,
    /// Connections whose subscriptions are waiting for a read slot, served in FIFO order.
    waiting: VecDeque<ConnectionId>,
}

impl Reads {
    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.list.is_empty()).then_some(self.due)
    }

    fn push(&mut self, read: Read) {
        self.due = if self.list.is_empty() { read.again } else { self.due.min(read.again) };
        self.list.push(read);
    }

    pub(super) fn holds(&self) -> usize {
        self.list.len()
    }

    /// Whether there is a slot for a read that is not a subscription's.
    pub(super) fn has_space(&self) -> bool {
        self.list.len() < READS_MAX - FOR_SUBSCRIPTIONS
    }

    pub(super) fn forget(&mut self, connection: ConnectionId) {
        self.list.retain(|read| read.connection != connection);
    }

    pub(super) fn forget_room(&mut self, connection: ConnectionId, room: usize) {
        self.list
            .retain(|read| (read.connection, read.purpose) != (connection, Purpose::Subscription { room }));
    }
}

impl Edge {
    /// Starts a read. Fails with `Overloaded` if there is no free slot or buffer.
    pub(super) fn ask(
        &mut self,
        connection: ConnectionId,
        purpose: Purpose,
        query: &Query<'_>,
        (floor, linearizable): (u64, bool),
        effects: &mut EdgeEffects,
    ) -> Result<(), ErrorCode> {
        if self.reads.list.len() >= READS_MAX {
            return Err(ErrorCode::Overloaded);
        }
        let mut draft = self.pool.draft(QUERY).ok_or(ErrorCode::Overloaded)?;
        // Only the room name can make a query too long.
        query.encode(&mut draft).map_err(|_| ErrorCode::RoomNameInvalid)?;
        let now = self.now.mono;
        let read = Read {
            nonce: u128::from(self.random.next_u64()) << 64 | u128::from(self.random.next_u64()),
            connection,
            purpose,
            floor,
            linearizable,
            query: draft.seal(),
            replica: if linearizable { self.session.primary } else { self.feed.replica },
            asked: now,
            again: now.after(self.timeouts.read_retry),
            patience: self.timeouts.read_behind,
            since: now,
        };
        effects.push(self.question(&read));
        self.reads.push(read);
        Ok(())
    }

    fn end_read(&mut self, at: usize) -> Read {
        let read = self.reads.list.swap_remove(at);
        if let Some(client) = self.connections.get_mut(&read.connection)
            && !matches!(read.purpose, Purpose::Subscription { .. })
        {
            client.questions -= 1;
        }
        read
    }

    /// Gives free read slots to the connections that are waiting for one.
    pub(super) fn resume_waiting_reads(&mut self, effects: &mut EdgeEffects) {
        while self.reads.list.len() < READS_MAX
            && let Some(connection) = self.reads.waiting.pop_front()
        {
            let Some(client) = self.connections.get_mut(&connection) else { continue };
            client.waits = false;
            if !self.read_on(connection, effects) {
                return;
            }
        }
    }

    /// Queues a connection whose subscription could not get a read slot.
    pub(super) fn wait_to_read(&mut self, connection: ConnectionId) {
        if let Some(client) = self.connections.get_mut(&connection)
            && !core::mem::replace(&mut client.waits, true)
        {
            self.reads.waiting.push_back(connection);
        }
        // Closed connections are removed lazily, in amortized constant time.
        if self.reads.waiting.len() > 2 * self.connections.len() {
            self.reads.waiting.retain(|connection| self.connections.contains_key(connection));
        }
    }

    fn question(&self, read: &Read) -> EdgeEffect {
        let mut frame = self.session.frame(Command::Query);
        frame.header.set_question_id(read.nonce);
        frame.header.op = read.floor.into();
        frame.header.flags = if read.linearizable { LINEARIZABLE } else { 0 }.into();
        frame.payload = Some(read.query.clone());
        if read.linearizable {
            return self.session.to_primary(frame);
        }
        EdgeEffect::Send { to: self.session.address(read.replica), frame }
    }

    /// Retries unanswered reads, at another replica where possible, and fails those that have timed out.
    pub(super) fn ask_again(&mut self, effects: &mut EdgeEffects) {
        let now = self.now.mono;
        let mut at = 0;
        while at < self.reads.list.len() {
            let read = &mut self.reads.list[at];
            if now.since(read.since) >= self.timeouts.read {
                let read = self.end_read(at);
                self.gave_up(read.connection, read.purpose, effects);
                continue;
            }
            if read.again <= now {
                if read.linearizable {
                    read.replica = self.session.primary;
                    if now.since(read.asked) >= self.timeouts.read_retry {
                        self.session.begin_search(now);
                    }
                } else if now.since(read.asked) >= self.timeouts.read_retry {
                    read.replica = self.session.next_replica(read.replica);
                }
                (read.asked, read.again) = (now, now.after(self.timeouts.read_retry));
                let question = self.question(&self.reads.list[at]);
                effects.push(question);
            }
            at += 1;
        }
        self.reads.due = self.reads.list.iter().map(|read| read.again).min().unwrap_or_default();
    }

    fn gave_up(&mut self, connection: ConnectionId, purpose: Purpose, effects: &mut EdgeEffects) {
        match purpose {
            Purpose::History { id, .. } | Purpose::Presence { id } | Purpose::Erase { id, .. } => {
                self.send_error(connection, id, ErrorCode::Behind, effects);
                self.close_if_http(connection, effects);
            }
            Purpose::Subscription { room } => self.subscription_unanswered(connection, room, effects),
        }
    }

    /// Whether the pool is too low to encode a page for a client, which takes up to four times the page's size.
    fn is_short_for(&mut self, page: usize) -> bool {
        let is_short = !self.pool.has_plenty(GATHER, 4 * page / GATHER + 1);
        self.is_short |= is_short;
        is_short
    }

    /// Whether a client already holds buffers or has another read in flight.
    fn has_fair_share(&self, connection: ConnectionId) -> bool {
        let questions = self.reads.list.iter().filter(|read| read.connection == connection).count();
        questions > 1 || self.connections.get(&connection).is_some_and(|client| client.queued > 0)
    }

    /// Drops an answer because buffers are scarce and this client already has its share. Its subscriptions
    /// resume when it drains its output or its other read completes.
    fn shed_answer(&mut self, connection: ConnectionId, purpose: Purpose, effects: &mut EdgeEffects) {
        match purpose {
            Purpose::History { id, .. } | Purpose::Presence { id } | Purpose::Erase { id, .. } => {
                self.send_error(connection, id, ErrorCode::Overloaded, effects);
                self.close_if_http(connection, effects);
            }
            Purpose::Subscription { room } => {
                let client = self.connections.get_mut(&connection);
                if let Some(subscription) = client.and_then(|client| client.subscription(room)) {
                    subscription.asked = false;
                }
            }
        }
    }

    pub(super) fn on_answer(&mut self, frame: &Frame, effects: &mut EdgeEffects) {
        let nonce = frame.header.question_id();
        let now = self.now.mono;
        let Some(at) = self.reads.list.iter().position(|read| read.nonce == nonce) else {
            self.stats.ignored += 1;
            return;
        };
        let mut reader = Reader::new(frame.body());
        let Ok(head) = AnswerHead::decode(&mut reader) else {
            self.stats.ignored += 1;
            return;
        };
        let is_short = self.is_short_for(frame.body().len());
        if is_short && self.has_fair_share(self.reads.list[at].connection) {
            let Read { connection, purpose, .. } = self.end_read(at);
            return self.shed_answer(connection, purpose, effects);
        }
        let is_behind =
            head.error == Some(ErrorCode::Behind) || frame.header.commit.get() < self.reads.list[at].floor;
        if is_behind || is_short {
            let read = &mut self.reads.list[at];
            let soon = now.after(read.patience);
            (read.again, read.patience) = (soon, (read.patience * 2).min(self.timeouts.read_retry));
            self.reads.due = self.reads.due.min(soon);
            return;
        }
        let Read { connection, purpose, query, .. } = self.end_read(at);
        let commit = frame.header.commit.get();
        if let Some(client) = self.connections.get_mut(&connection) {
            client.floor = client.floor.max(commit);
        }
        match purpose {
            Purpose::History { id, thread } => {
                self.history_page(connection, (id, thread), &head, reader, effects);
            }
            Purpose::Presence { id } => self.present(connection, id, &head, reader, effects),
            Purpose::Erase { id, seq, key } => {
                self.erase_what_was_read(connection, (id, seq, key), &query, &head, reader, effects);
            }
            Purpose::Subscription { room } => {
                self.subscription_page(connection, room, &head, commit, reader, effects);
            }
        }
    }
}
