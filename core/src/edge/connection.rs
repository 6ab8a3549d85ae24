//! A client connection: its user, its subscriptions and its output buffering.
//!
//! Invariant: output to a client is ordered and never dropped. Messages that would exceed the send budget are
//! deferred: the subscription falls back to reading from history (H55).

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use super::EdgeLimits;
use super::auth::User;
use super::framing::{Encoding, Format};
use super::line::LineState;
use super::presence::PresenceCursor;
use super::rate::{Payer, Source};
use super::recovery::PositionCheck;
use super::shards::Floors;
use crate::io::{EdgeEffect, EdgeEffects, Transport};
use crate::pool::{Draft, Pool, SharedBuffer};
use crate::types::{ConnectionId, Instant, ShardId};

/// Size in bytes of the buffers that collect long replies to one client. A short reply takes a smaller buffer.
pub(super) const GATHER: usize = 4096;
/// Number of buffers queued on an undrained socket after which only full buffers are queued. This stops a
/// client that does not read from holding one buffer per short reply.
const HANDED: u32 = 8;

#[derive(Debug)]
pub(super) struct Connection {
    pub(super) transport: Transport,
    pub(super) encoding: Encoding,
    /// The commands of an HTTP request that are not answered yet.
    pub(super) replies_left: u16,
    pub(super) user: Option<User>,
    /// The user is one that the demo made up, so a login may replace it at any time.
    pub(super) is_guest: bool,
    /// The connection counts against the limits on unauthenticated connections.
    pub(super) awaits_login: bool,
    pub(super) source: Option<Source>,
    /// Commands whose outcome is not known yet.
    pub(super) in_flight: u32,
    /// How many of them open a room.
    pub(super) opening_rooms: u32,
    /// Reads in flight, other than those of subscriptions.
    pub(super) questions: u32,
    pub(super) subscriptions: Vec<Subscription>,
    pub(super) floors: Floors,
    pub(super) opened: Instant,
    pub(super) heard: Instant,
    pub(super) pinged: Instant,
    /// The ping interval. The client is told it when it connects, so a reload does not change it.
    pub(super) ping: Duration,
    /// The backlog above which the connection is closed. A reload never lowers it.
    pub(super) unread_max: usize,
    /// Bytes queued for the socket and not yet written.
    pub(super) queued: usize,
    /// Buffers queued since the socket was last fully drained.
    handed: u32,
    /// When the socket last accepted bytes. Meaningful while bytes are queued.
    pub(super) drained: Instant,
    /// The time of the timer for heartbeats and timeouts.
    pub(super) check_at: Option<Instant>,
    /// The connection is in the edge's list of busy connections.
    pub(super) is_busy: bool,
    pub(super) line: Option<Box<LineState>>,
    /// The socket is gone, and only queued lines remain. Output is discarded.
    pub(super) is_detached: bool,
    /// The connection needs attention at the end of the turn: it has buffered output or a subscription to
    /// advance.
    pub(super) touched: bool,
    gathering: Option<Draft>,
    /// `gathering` starts in the middle of a frame. It must be flushed this turn, or other bytes could be
    /// interleaved.
    is_cut: bool,
    /// Output was lost because the pool had no buffer.
    pub(super) broken: bool,
    /// The subscription to consider first for the next page, for round-robin fairness.
    pub(super) reads_next: usize,
    /// A subscription's presence cursor may be behind its room.
    pub(super) lags_presence: bool,
    /// Presence buffers queued since the socket last accepted bytes.
    pub(super) unread_batches: u8,
}

/// A client's cursor in a room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Subscription {
    /// Index of the room.
    pub(super) room: usize,
    pub(super) shard: ShardId,
    /// Position of the connection in the room's list of subscribers.
    pub(super) slot: usize,
    /// The next sequence to deliver.
    pub(super) next: u64,
    pub(super) state: SubscriptionState,
    /// A read of its next page is in flight.
    pub(super) asked: bool,
    pub(super) presence: PresenceCursor,
    /// The room's epoch, once it is open.
    pub(super) epoch: u64,
    /// The op of its last page, at which the shard allowed the user to read the room.
    pub(super) confirmed: u64,
    /// The parent of the only thread that it follows, or zero.
    pub(super) thread: u64,
    /// What must be checked before it opens.
    pub(super) check: Option<Box<PositionCheck>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SubscriptionState {
    /// Waiting for the first page, of at most `limit` messages. `id` is the command to answer. `epoch` is the
    /// room epoch that the client expects, or zero for any.
    Opening {
        id: u64,
        epoch: u64,
        limit: u32,
    },
    /// Reading from history until the cursor reaches the live stream.
    CatchingUp,
    Live,
}

impl Subscription {
    pub(super) fn wants_page(&self) -> bool {
        !self.asked && self.state != SubscriptionState::Live
    }

    /// Whether the `subscribe` command has been answered.
    pub(super) fn is_open(&self) -> bool {
        !matches!(self.state, SubscriptionState::Opening { .. })
    }
}

impl Connection {
    pub(super) fn new(transport: Transport, limits: &EdgeLimits, now: Instant) -> Self {
        Self {
            transport,
            encoding: Encoding::Json,
            replies_left: 1,
            user: None,
            is_guest: false,
            awaits_login: false,
            source: None,
            in_flight: 0,
            opening_rooms: 0,
            questions: 0,
            subscriptions: Vec::new(),
            floors: Floors::default(),
            opened: now,
            heard: now,
            pinged: now,
            ping: limits.ping,
            unread_max: limits.unread(),
            queued: 0,
            handed: 0,
            drained: now,
            check_at: None,
            is_busy: false,
            line: (transport == Transport::Line).then(Box::default),
            is_detached: false,
            touched: false,
            gathering: None,
            is_cut: false,
            broken: false,
            reads_next: 0,
            lags_presence: false,
            unread_batches: 0,
        }
    }

    pub(super) fn format(&self) -> Format {
        Format { transport: self.transport, encoding: self.encoding }
    }

    pub(super) fn payer(&self) -> Payer {
        let user = self.user.as_ref();
        let tenant = user.map(|user| u64::from(user.tenant.0));
        // A server token sends the commands of many users.
        Payer {
            user: user.filter(|user| !user.is_admin).map(|user| user.bucket),
            tenant,
            source: self.source,
        }
    }

    /// Whether messages are shown with their time.
    pub(super) fn is_timed(&self) -> bool {
        self.line.as_ref().is_some_and(|line| line.is_timed)
    }

    /// Whether the shard's next replies answer all pending commands, in order.
    pub(super) fn has_only_writes_pending(&self) -> bool {
        self.opening_rooms == 0 && self.questions == 0 && self.subscriptions.iter().all(Subscription::is_open)
    }

    pub(super) fn is_answered(&self) -> bool {
        self.in_flight == 0 && self.has_only_writes_pending()
    }

    pub(super) fn detach(&mut self) {
        (self.is_detached, self.gathering, self.queued, self.handed) = (true, None, 0, 0);
    }

    /// Buffers output for this client alone, until the turn ends or a shared buffer must follow it.
    pub(super) fn say(&mut self, me: ConnectionId, mut bytes: &[u8], pool: &Pool, effects: &mut EdgeEffects) {
        let all = bytes.len();
        while !bytes.is_empty() && !self.broken && !self.is_detached {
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

    /// Takes a buffer. A client with little queued may take any free buffer; others only while the pool has
    /// plenty.
    fn draft(&self, size: usize, pool: &Pool) -> Option<Draft> {
        let plenty = pool.draft_of_plenty(size);
        if plenty.is_some() || self.queued >= GATHER {
            return plenty;
        }
        pool.draft(size).or_else(|| pool.draft(GATHER)).or_else(|| pool.draft(1))
    }

    /// Queues a buffer that is shared with other clients.
    pub(super) fn share(&mut self, me: ConnectionId, message: &SharedBuffer, effects: &mut EdgeEffects) {
        if self.is_detached {
            return;
        }
        self.hand_over(me, effects);
        self.queued += message.len();
        self.handed = self.handed.saturating_add(1);
        effects.push(EdgeEffect::Client { to: me, bytes: message.clone() });
    }

    /// Whether small pushes should be copied rather than shared: a client that does not read would pin a buffer
    /// for each.
    pub(super) fn is_behind(&self) -> bool {
        self.handed >= HANDED
    }

    /// Queues the buffered output at the end of a turn. For a client that is behind, it waits until the buffer
    /// is full or the socket has drained.
    pub(super) fn flush(&mut self, me: ConnectionId, effects: &mut EdgeEffects) {
        let is_full = self.gathering.as_ref().is_some_and(|draft| draft.remaining() == 0);
        if is_full || self.is_cut || !self.is_behind() {
            self.hand_over(me, effects);
        }
    }

    /// Queues the buffered output unconditionally.
    pub(super) fn hand_over(&mut self, me: ConnectionId, effects: &mut EdgeEffects) {
        self.is_cut = false;
        if let Some(draft) = self.gathering.take() {
            self.queued += draft.len();
            self.handed = self.handed.saturating_add(1);
            effects.push(EdgeEffect::Client { to: me, bytes: draft.seal() });
        }
    }

    /// Records that the socket accepted `bytes` bytes.
    pub(super) fn drained(&mut self, bytes: usize, now: Instant) {
        self.queued = self.queued.saturating_sub(bytes);
        (self.drained, self.unread_batches) = (now, 0);
        if self.queued == 0 {
            self.handed = 0;
        }
    }

    /// The subscription on a shard whose next page should be requested.
    pub(super) fn next_to_read(&self, shard: ShardId) -> Option<usize> {
        let wants = |one: &Subscription| one.shard == shard && one.wants_page();
        let later = self.subscriptions.iter().skip(self.reads_next).position(wants);
        let later = later.map(|index| self.reads_next + index);
        later.or_else(|| self.subscriptions.iter().position(wants))
    }

    pub(super) fn subscription(&mut self, room: usize) -> Option<&mut Subscription> {
        self.subscriptions.iter_mut().find(|subscription| subscription.room == room)
    }
}

/// Copies bytes into a buffer for several clients. Returns `None` while buffers are scarce.
pub(super) fn share(bytes: &[u8], pool: &Pool) -> Option<SharedBuffer> {
    let mut draft = pool.draft_of_plenty(bytes.len())?;
    draft.extend(bytes).expect("measured");
    Some(draft.seal())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pool::Class;

    /// The IO layer may insert WebSocket pongs between the output of two turns, so no frame may span turns.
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
