//! A client connection: its user, its subscriptions and its output buffering.
//!
//! Invariant: output to a client is ordered and never dropped. Messages that would exceed the send budget are
//! deferred: the subscription falls back to reading from history (H55).

use alloc::boxed::Box;
use core::net::IpAddr;
use core::time::Duration;

use super::lines::LineState;
use super::rate::{Payer, Source, address_of};
use crate::edge::api::Floors;
use crate::edge::auth::User;
use crate::edge::codec::{Encoding, Format};
use crate::edge::config::{EdgeLimits, GATHER};
use crate::edge::cursors::{Cursors, Subscription};
use crate::edge::env::Env;
use crate::errors::ErrorCode;
use crate::io::{CloseCode, EdgeEffect, EdgeEffects, Transport};
use crate::pool::{Draft, Pool, SharedBuffer};
use crate::types::{ConnectionId, Instant, TenantId};

/// Number of buffers queued on an undrained socket after which only full buffers are queued. This stops a
/// client that does not read from holding one buffer per short reply.
const HANDED: u32 = 8;

#[derive(Debug)]
pub(crate) struct Connection {
    pub(super) id: ConnectionId,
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
    pub(super) reads: u32,
    pub(crate) cursors: Cursors,
    pub(crate) floors: Floors,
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
    /// Buffers of presence and signals queued since the socket last accepted bytes.
    pub(super) unread_batches: u8,
}

/// An open client connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConnectionInfo<'a> {
    pub id: ConnectionId,
    pub transport: Transport,
    /// Absent until the client has authenticated.
    pub user: Option<(TenantId, &'a str)>,
    /// An IPv4 address, or the first 64 bits of an IPv6 address.
    pub address: Option<IpAddr>,
    pub age: Duration,
    pub subscriptions: usize,
    /// Bytes that wait for the socket.
    pub queued: usize,
}

impl Connection {
    pub(crate) fn new(id: ConnectionId, transport: Transport, limits: &EdgeLimits, now: Instant) -> Self {
        Self {
            id,
            transport,
            encoding: Encoding::Json,
            replies_left: 1,
            user: None,
            is_guest: false,
            awaits_login: false,
            source: None,
            in_flight: 0,
            opening_rooms: 0,
            reads: 0,
            cursors: Cursors::default(),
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
            unread_batches: 0,
        }
    }

    pub(crate) fn payer(&self) -> Payer {
        let user = self.user.as_ref();
        let tenant = user.map(|user| u64::from(user.tenant.0));
        // A server token sends the commands of many users.
        let user = user.filter(|user| !user.is_admin).map(|user| user.bucket);
        Payer { user, tenant, source: self.source }
    }

    /// Whether the shard's next replies answer all pending commands, in order.
    pub(super) fn has_only_writes_pending(&self) -> bool {
        self.opening_rooms == 0
            && self.reads == 0
            && self.cursors.subscriptions.iter().all(Subscription::is_open)
    }

    pub(crate) fn is_answered(&self) -> bool {
        self.in_flight == 0 && self.has_only_writes_pending()
    }

    pub(crate) fn detach(&mut self) {
        (self.is_detached, self.gathering, self.queued, self.handed) = (true, None, 0, 0);
    }

    /// Buffers output for this client alone, until the turn ends or a shared buffer must follow it.
    pub(super) fn write(&mut self, mut bytes: &[u8], pool: &Pool, effects: &mut EdgeEffects) {
        let all = bytes.len();
        while !bytes.is_empty() && !self.broken && !self.is_detached {
            let is_full = self.gathering.as_ref().is_some_and(|draft| draft.remaining() == 0);
            if is_full {
                self.queue_buffered(effects);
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

    /// Whether small pushes should be copied rather than shared: a client that does not read would pin a buffer
    /// for each.
    pub(super) fn is_behind(&self) -> bool {
        self.handed >= HANDED
    }

    /// Queues the buffered output at the end of a turn. For a client that is behind, it waits until the buffer
    /// is full or the socket has drained.
    pub(crate) fn flush(&mut self, effects: &mut EdgeEffects) {
        let is_full = self.gathering.as_ref().is_some_and(|draft| draft.remaining() == 0);
        if is_full || self.is_cut || !self.is_behind() {
            self.queue_buffered(effects);
        }
    }

    /// Queues the buffered output unconditionally.
    pub(super) fn queue_buffered(&mut self, effects: &mut EdgeEffects) {
        self.is_cut = false;
        if let Some(draft) = self.gathering.take() {
            self.queued += draft.len();
            self.handed = self.handed.saturating_add(1);
            effects.push(EdgeEffect::Client { to: self.id, bytes: draft.seal() });
        }
    }

    /// Records that the socket accepted `bytes` bytes.
    pub(crate) fn drained(&mut self, bytes: usize, now: Instant) {
        self.queued = self.queued.saturating_sub(bytes);
        (self.drained, self.unread_batches) = (now, 0);
        if self.queued == 0 {
            self.handed = 0;
        }
    }

    pub(crate) fn subscription(&mut self, room: usize) -> Option<&mut Subscription> {
        self.cursors.subscriptions.iter_mut().find(|subscription| subscription.room == room)
    }

    /// Queues a buffer that is shared with other clients.
    pub(super) fn queue_shared(&mut self, bytes: &SharedBuffer, effects: &mut EdgeEffects) {
        if self.is_detached {
            return;
        }
        self.queue_buffered(effects);
        self.queued += bytes.len();
        self.handed = self.handed.saturating_add(1);
        effects.push(EdgeEffect::Client { to: self.id, bytes: bytes.clone() });
    }

    pub(crate) fn format(&self) -> Format {
        let is_timed = self.line.as_ref().is_some_and(|line| line.is_timed);
        Format { transport: self.transport, encoding: self.encoding, is_timed }
    }

    pub(crate) fn transport(&self) -> Transport {
        self.transport
    }

    pub(crate) fn user(&self) -> Option<&User> {
        self.user.as_ref()
    }

    /// Whether `connect` may set or replace the user.
    pub(crate) fn may_log_in(&self, is_demo: bool) -> bool {
        let is_demo_line = is_demo && self.transport == Transport::Line;
        self.user.is_none() || self.is_guest || (is_demo_line && self.cursors.subscriptions.is_empty())
    }

    pub(crate) fn queued(&self) -> usize {
        self.queued
    }

    /// Whether the client can take a batch of presence or signals, of which it may have `unread_max` waiting.
    pub(crate) fn takes_batch(&self, env: &Env, unread_max: u8) -> bool {
        self.queued < env.config.limits.send_queue as usize / 2 && self.unread_batches < unread_max
    }

    pub(crate) fn in_flight(&self) -> u32 {
        self.in_flight
    }

    pub(crate) fn is_opening_room(&self) -> bool {
        self.opening_rooms > 0
    }

    pub(crate) fn end_write(&mut self, opens_room: bool) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.opening_rooms = self.opening_rooms.saturating_sub(u32::from(opens_room));
    }

    /// Whether the client may start another read.
    pub(crate) fn check_read(&self, limits: &EdgeLimits) -> Result<(), ErrorCode> {
        if self.queued >= limits.send_queue as usize {
            // The client requests faster than it reads.
            return Err(ErrorCode::Overloaded);
        }
        if self.reads >= limits.questions { Err(ErrorCode::TooManyInFlight) } else { Ok(()) }
    }

    pub(crate) fn begin_read(&mut self) {
        self.reads += 1;
    }

    pub(crate) fn end_read(&mut self) {
        self.reads -= 1;
    }

    pub(crate) fn is_reading(&self) -> bool {
        self.reads > 0
    }

    /// Whether the client already holds buffers or has more than one read in flight.
    pub(crate) fn has_fair_share(&self) -> bool {
        let pages = self.cursors.subscriptions.iter().filter(|one| one.asked).count();
        self.reads as usize + pages > 1 || self.queued > 0
    }

    /// Whether this is an HTTP request that ends now: with its last reply, or because its token is refused.
    pub(crate) fn is_finished(&self, why: CloseCode) -> bool {
        self.transport == Transport::Http && (self.replies_left == 0 || why == CloseCode::UNAUTHENTICATED)
    }

    pub(crate) fn info(&self, now: Instant) -> ConnectionInfo<'_> {
        ConnectionInfo {
            id: self.id,
            transport: self.transport,
            user: self.user().map(|user| (user.tenant, &*user.name)),
            address: self.source.map(address_of),
            age: now.since(self.opened),
            subscriptions: self.cursors.subscriptions.len(),
            queued: self.queued,
        }
    }
}

/// Copies bytes into a buffer for several clients. Returns `None` while buffers are scarce.
pub(crate) fn share(bytes: &[u8], pool: &Pool) -> Option<SharedBuffer> {
    let mut draft = pool.draft_of_plenty(bytes.len())?;
    draft.extend(bytes).expect("measured");
    Some(draft.seal())
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::pool::Class;

    /// The IO layer may insert WebSocket pongs between the output of two turns, so no frame may span turns.
    #[test]
    fn a_frame_is_never_split_across_turns() {
        let pool = Pool::new(&[Class { size: GATHER, count: 100 }]);
        let limits = EdgeLimits::for_shard(4096, 1);
        let mut client = Connection::new(ConnectionId(1), Transport::WebSocket, &limits, Instant(0));
        let (mut written, mut left) = (0, Vec::new());
        let mut held = 0;
        for size in [100, 9_000, 40_000, 30, 5_000, 200, GATHER, 7] {
            let mut effects = EdgeEffects::new();
            client.write(&alloc::vec![b'x'; size], &pool, &mut effects);
            client.flush(&mut effects);
            written += size;
            left.push(written);
            let handed = client.queued;
            assert!(handed == 0 || left.contains(&handed), "{handed} of {left:?}");
            held += usize::from(handed < written);
        }
        assert!(held > 0, "short frames are batched");
    }
}
