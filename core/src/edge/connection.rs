//! A client's connection: who it is, what it has asked for, what waits for its socket.
//!
//! The one law: **what is said to a client is said in order and never dropped**; what would not fit the budget is
//! not said yet (its rooms fall back to reading from history, H55).

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::EdgeLimits;
use super::auth::User;
use crate::io::{EdgeEffect, EdgeEffects, Transport};
use crate::pool::{Draft, Pool, SharedBuffer};
use crate::types::{ConnectionId, Instant};

/// Bytes of the buffers in which long private replies are gathered; a short one takes a small buffer.
pub(super) const GATHER: usize = 4096;
/// Buffers handed to a socket that has not taken all of them, before the next ones have to be full: who does not read
/// keeps few buffers for many short replies.
const HANDED: u32 = 8;

#[derive(Debug)]
pub(super) struct Connection {
    pub(super) transport: Transport,
    pub(super) user: Option<User>,
    /// Commands whose outcome is not known yet.
    pub(super) in_flight: u32,
    pub(super) subscriptions: Vec<Subscription>,
    /// The highest op whose effects this client has seen: no read goes below (I15).
    pub(super) floor: u64,
    pub(super) opened: Instant,
    pub(super) heard: Instant,
    pub(super) pinged: Instant,
    /// The ping interval. The client is told it when it connects, so a reload does not change it.
    pub(super) ping: Duration,
    /// The backlog above which the connection is closed. A reload never lowers it.
    pub(super) unread_max: usize,
    /// Bytes handed to the socket that it has not taken yet.
    pub(super) queued: usize,
    /// Buffers that were handed to it since it had last taken everything.
    handed: u32,
    /// When the socket last took something, while it has something to take.
    pub(super) drained: Instant,
    /// The line protocol's room.
    pub(super) room: Option<String>,
    /// Rooms that it joins, in order, until they are open.
    pub(super) joining: VecDeque<String>,
    /// It has something in `gathering`, or a subscription to look after.
    pub(super) touched: bool,
    gathering: Option<Draft>,
    /// It begins in the middle of what is one thing to the client: the rest must not wait, or something else gets in between.
    is_cut: bool,
    /// The pool had no room for what had to be said.
    pub(super) broken: bool,
    /// The subscription that is looked at first when the next page is asked for: each has its turn.
    pub(super) reads_next: usize,
    /// It is among those whose next page found no room at the shard.
    pub(super) waits: bool,
}

/// A client's place in a room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Subscription {
    /// Index of the room.
    pub(super) room: usize,
    /// The sequence that comes next.
    pub(super) next: u64,
    pub(super) state: SubscriptionState,
    /// Its next page is under way.
    pub(super) asked: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SubscriptionState {
    /// The first page is to come, of at most `limit` messages; `id` is the command to answer.
    /// `epoch` is the room's incarnation that the client expects; zero: any.
    Opening {
        id: u32,
        epoch: u64,
        limit: u32,
    },
    /// Reading from history until it meets the live stream.
    CatchingUp,
    Live,
}

impl Connection {
    pub(super) fn new(transport: Transport, limits: &EdgeLimits, now: Instant) -> Self {
        Self {
            transport,
            user: None,
            in_flight: 0,
            subscriptions: Vec::new(),
            floor: 0,
            opened: now,
            heard: now,
            pinged: now,
            ping: limits.ping,
            unread_max: limits.unread(),
            queued: 0,
            handed: 0,
            drained: now,
            room: None,
            joining: VecDeque::new(),
            touched: false,
            gathering: None,
            is_cut: false,
            broken: false,
            reads_next: 0,
            waits: false,
        }
    }

    /// Says something to this client alone. Gathered until the turn ends or something shared must follow it.
    pub(super) fn say(&mut self, me: ConnectionId, mut bytes: &[u8], pool: &Pool, effects: &mut EdgeEffects) {
        let all = bytes.len();
        while !bytes.is_empty() && !self.broken {
            let is_full = self.gathering.as_ref().is_some_and(|draft| draft.remaining() == 0);
            if is_full {
                self.hand_over(me, effects);
                self.is_cut = bytes.len() < all;
            }
            if self.gathering.is_none() {
                let is_short = !is_full && self.handed < HANDED;
                self.gathering = self.draft(if is_short { bytes.len().min(GATHER) } else { GATHER }, pool);
            }
            let Some(draft) = &mut self.gathering else {
                self.broken = true;
                return;
            };
            let (now, later) = bytes.split_at(bytes.len().min(draft.remaining()));
            draft.extend(now).expect("measured");
            bytes = later;
        }
    }

    /// The first buffers of a client are there for it as long as there are any; more only while there are plenty.
    fn draft(&self, size: usize, pool: &Pool) -> Option<Draft> {
        let plenty = pool.draft_of_plenty(size);
        if plenty.is_some() || self.queued >= GATHER {
            return plenty;
        }
        pool.draft(size).or_else(|| pool.draft(GATHER)).or_else(|| pool.draft(1))
    }

    /// Says something that others are told too.
    pub(super) fn share(&mut self, me: ConnectionId, message: &SharedBuffer, effects: &mut EdgeEffects) {
        self.hand_over(me, effects);
        self.queued += message.len();
        self.handed = self.handed.saturating_add(1);
        effects.push(EdgeEffect::Client { to: me, bytes: message.clone() });
    }

    /// Whether small news are better copied than shared: a client that does not read would keep a buffer for each.
    pub(super) fn is_behind(&self) -> bool {
        self.handed >= HANDED
    }

    /// The turn ends: hands over what was gathered, unless that has to wait until the buffer is full or the socket has taken
    /// all there was.
    pub(super) fn flush(&mut self, me: ConnectionId, effects: &mut EdgeEffects) {
        let is_full = self.gathering.as_ref().is_some_and(|draft| draft.remaining() == 0);
        if is_full || self.is_cut || !self.is_behind() {
            self.hand_over(me, effects);
        }
    }

    /// Hands over what was gathered.
    pub(super) fn hand_over(&mut self, me: ConnectionId, effects: &mut EdgeEffects) {
        self.is_cut = false;
        if let Some(draft) = self.gathering.take() {
            self.queued += draft.len();
            self.handed = self.handed.saturating_add(1);
            effects.push(EdgeEffect::Client { to: me, bytes: draft.seal() });
        }
    }

    /// The socket took so much.
    pub(super) fn drained(&mut self, bytes: usize, now: Instant) {
        self.queued = self.queued.saturating_sub(bytes);
        self.drained = now;
        if self.queued == 0 {
            self.handed = 0;
        }
    }

    /// The subscription whose next page is to be asked for.
    pub(super) fn next_to_read(&self) -> Option<usize> {
        let wants = |one: &Subscription| !one.asked && one.state != SubscriptionState::Live;
        let later = self.subscriptions.iter().skip(self.reads_next).position(wants);
        let later = later.map(|index| self.reads_next + index);
        later.or_else(|| self.subscriptions.iter().position(wants))
    }

    pub(super) fn subscription(&mut self, room: usize) -> Option<&mut Subscription> {
        self.subscriptions.iter_mut().find(|subscription| subscription.room == room)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pool::Class;

    /// The socket's side puts pongs between what it was handed in one turn and in the next.
    #[test]
    fn what_has_begun_to_leave_leaves_as_a_whole_however_much_waits() {
        let pool = Pool::new(&[Class { size: GATHER, count: 100 }]);
        let mut client = Connection::new(Transport::WebSocket, &EdgeLimits::for_shard(4096, 1), Instant(0));
        let (me, mut said, mut left) = (ConnectionId(1), 0, Vec::new());
        let mut held = 0;
        for size in [100, 9_000, 40_000, 30, 5_000, 200, GATHER, 7] {
            let mut effects = EdgeEffects::new();
            client.say(me, &alloc::vec![b'x'; size], &pool, &mut effects);
            client.flush(me, &mut effects);
            said += size;
            left.push(said);
            let handed = client.queued;
            assert!(handed == 0 || left.contains(&handed), "{handed} of {left:?}");
            held += usize::from(handed < said);
        }
        assert!(held > 0, "short ones wait for company");
    }
}
