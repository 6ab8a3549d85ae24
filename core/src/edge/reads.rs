//! Questions to the shard: pages of history and who is present, asked of any replica, never below the floor.
//!
//! The one law: **a question is asked until it is answered or given up with an error**; an answer counts once.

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

/// Bytes of the longest question.
const QUERY: usize = 256;
/// Questions under way.
pub(super) const READS_MAX: usize = 1024;
/// So many of them are for subscriptions alone: whoever asks for pages takes none from those who wait for what is new.
const FOR_SUBSCRIPTIONS: usize = 256;

/// What an answer is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// A subscription's next page, or its first.
    Subscription {
        room: usize,
    },
    History {
        id: u32,
        /// The parent, of a page of a thread.
        thread: u64,
    },
    Presence {
        id: u32,
    },
    /// Who wrote the message that is to be erased.
    Erase {
        id: u32,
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
    /// Not just from what a replica has, but from what is committed anywhere as it is asked.
    linearizable: bool,
    query: SharedBuffer,
    replica: ReplicaId,
    asked: Instant,
    /// When to ask again.
    again: Instant,
    /// How long a replica that is behind is given to catch up, the next time.
    patience: Duration,
    since: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Reads {
    list: Vec<Read>,
    /// Nothing has to be asked again before.
    due: Instant,
    /// Who has subscriptions whose next page found no room; served in this order as questions end.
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

    /// Whether a client may ask one more question, beside its subscriptions.
    pub(super) fn admit(&self, connection: ConnectionId, limit: u32) -> Result<(), ErrorCode> {
        let is_its_own = |read: &&Read| {
            read.connection == connection && !matches!(read.purpose, Purpose::Subscription { .. })
        };
        if self.list.iter().filter(is_its_own).count() >= limit as usize {
            return Err(ErrorCode::TooManyInFlight);
        }
        if self.list.len() >= READS_MAX - FOR_SUBSCRIPTIONS { Err(ErrorCode::Overloaded) } else { Ok(()) }
    }

    pub(super) fn forget(&mut self, connection: ConnectionId) {
        self.list.retain(|read| read.connection != connection);
        self.waiting.retain(|waits| *waits != connection);
    }

    pub(super) fn forget_room(&mut self, connection: ConnectionId, room: usize) {
        self.list
            .retain(|read| (read.connection, read.purpose) != (connection, Purpose::Subscription { room }));
    }
}

impl Edge {
    /// Asks, if there is room for another question.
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
        // Nothing but a name can be too long.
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

    /// Questions have ended: those who found no room for theirs ask now.
    pub(super) fn read_on_those_who_wait(&mut self, effects: &mut EdgeEffects) {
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

    /// A subscription's next page found no room.
    pub(super) fn wait_to_read(&mut self, connection: ConnectionId) {
        if let Some(client) = self.connections.get_mut(&connection)
            && !core::mem::replace(&mut client.waits, true)
        {
            self.reads.waiting.push_back(connection);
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

    /// Asks another replica what was not answered, and gives up what has waited for too long.
    pub(super) fn ask_again(&mut self, effects: &mut EdgeEffects) {
        let now = self.now.mono;
        let mut at = 0;
        while at < self.reads.list.len() {
            let read = &mut self.reads.list[at];
            if now.since(read.since) >= self.timeouts.read {
                let read = self.reads.list.swap_remove(at);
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
                self.say_error(connection, id, ErrorCode::Behind, 0, effects);
                self.close_if_http(connection, effects);
            }
            Purpose::Subscription { room } => self.subscription_unanswered(connection, room, effects),
        }
    }

    /// Whether there are too few buffers for what clients read of a page: up to four times as many bytes as it has.
    fn is_short_for(&mut self, page: usize) -> bool {
        let is_short = !self.pool.has_plenty(GATHER, 4 * page / GATHER + 1);
        self.is_short |= is_short;
        is_short
    }

    /// Whether a client keeps buffers, or has another question under way.
    fn has_its_part(&self, connection: ConnectionId) -> bool {
        let questions = self.reads.list.iter().filter(|read| read.connection == connection).count();
        questions > 1 || self.connections.get(&connection).is_some_and(|client| client.queued > 0)
    }

    /// Buffers are short, and whoever asked has its part: others come first. Its subscriptions go on when it has read what
    /// it was told, or its other question ends.
    fn not_read(&mut self, connection: ConnectionId, purpose: Purpose, effects: &mut EdgeEffects) {
        match purpose {
            Purpose::History { id, .. } | Purpose::Presence { id } | Purpose::Erase { id, .. } => {
                self.say_error(connection, id, ErrorCode::Overloaded, 0, effects);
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
        if is_short && self.has_its_part(self.reads.list[at].connection) {
            let Read { connection, purpose, .. } = self.reads.list.swap_remove(at);
            return self.not_read(connection, purpose, effects);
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
        let Read { connection, purpose, query, .. } = self.reads.list.swap_remove(at);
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
