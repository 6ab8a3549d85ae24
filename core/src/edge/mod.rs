//! The edge gateway: clients on one side, the shard on the other, nothing but soft state between.
//!
//! The one law: **a client hears of what is committed and of nothing else, each message of a room once and in
//! order** (H51 to H55). A subscription is a cursor: a live event is delivered when it is the next one, and
//! otherwise the cursor reads on from history until it meets the live stream.
//!
//! Rooms of this house: `session` (requests to the shard), `feed` (the committed stream), `reads` (questions to the
//! shard), `rooms` (subscriptions, fan-out, presence), `serve` (what clients ask), `command` (their bytes),
//! `text` (ours), `connection`, `auth`, `timeouts`.

mod auth;
mod body;
mod command;
mod connection;
mod erase;
mod feed;
pub mod loads;
mod page;
mod reads;
mod rooms;
mod serve;
mod session;
mod text;
mod timeouts;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use self::connection::Connection;
use self::feed::{Feed, Step};
use self::reads::Reads;
use self::rooms::Rooms;
use self::session::{Answered, Session};
pub use self::timeouts::EdgeTimeouts;
use crate::errors::ErrorCode;
use crate::io::{CloseCode, EdgeEffect, EdgeEffects, EdgeEvent, Transport};
use crate::pool::{Class, Pool, SharedBuffer};
use crate::replay::Windows;
use crate::shard::membership::{MEMBERS_MAX, Members};
use crate::types::{Address, ClusterId, ConnectionId, EdgeId, Instant, Now, ReplicaId, ShardId, TenantId};
use crate::wire::codec::Reader;
use crate::wire::flags::pong_client::NORMAL;
use crate::wire::flags::relay::PASSED_ON;
use crate::wire::frame::{Command, Frame};

/// Content type of a body that came as JSON.
pub(crate) use crate::wire::chat::JSON;
/// Content type of a body that came as a line.
const PLAIN: &str = "text/plain";

/// Everything an edge is told at its start.
#[derive(Clone, Debug)]
pub struct EdgeConfig {
    pub cluster: ClusterId,
    /// Fresh for each process start.
    pub edge: EdgeId,
    pub shard: ShardId,
    /// How many replicas the shard has: `Address::Replica { shard, replica: 0.. }`.
    pub replicas: Vec<ReplicaId>,
    /// Who may come in: static tokens, compared in constant time.
    pub tokens: Vec<TokenEntry>,
    /// `dev`: a token `demo:NAME` is let in as NAME, and a line client without a login as a guest.
    pub demo: bool,
    pub limits: EdgeLimits,
    /// What a replica says again means nothing: `StartOptions::hears_once` of replicas.
    pub hears_once: bool,
}

/// A static token of a user.
#[derive(Clone)]
pub struct TokenEntry {
    pub tenant: TenantId,
    pub user: String,
    /// SHA-256 of the token: the token itself is never kept.
    pub digest: [u8; 32],
}

impl core::fmt::Debug for TokenEntry {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "TokenEntry({})", self.user)
    }
}

/// What one edge holds at most.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EdgeLimits {
    pub connections: u32,
    /// Bytes of one client frame or line.
    pub frame: u32,
    pub body: u32,
    /// Commands in flight of one connection.
    pub inflight: u32,
    /// Questions to the shard (history, presence, what is to be erased) of one connection at a time.
    pub questions: u32,
    /// Subscriptions of one connection.
    pub subscriptions: u32,
    /// Bytes that wait for one connection's socket before its rooms fall back to lagging.
    pub send_queue: u32,
    /// Bytes of one request to the shard (the shard's entry size less headers).
    pub request: u32,
    /// Requests in flight to the shard: the session's window.
    pub window: u8,
    pub ping: Duration,
}

impl EdgeLimits {
    /// Bytes that may wait for one connection's socket before it is closed: pages that were asked for before its queue
    /// was full have room, a client that asks and never reads has not.
    #[must_use]
    pub fn unread(&self) -> usize {
        16 * self.send_queue as usize
    }

    /// For a shard whose largest entry has `entry_max` bytes and whose sessions have that window.
    #[must_use]
    pub fn for_shard(entry_max: usize, window: u8) -> Self {
        let request = u32::try_from(entry_max - crate::wire::entry::ENTRY_HEADER).unwrap_or(u32::MAX);
        Self {
            connections: 10_000,
            frame: 64 * 1024,
            body: 16 * 1024,
            inflight: 1024,
            questions: 16,
            subscriptions: 200,
            send_queue: 256 * 1024,
            request,
            window,
            ping: Duration::from_secs(25),
        }
    }

    /// The pool that an edge with these limits needs. `frames` buffers of each class are for frames from the shard and
    /// to it that the network holds. Short replies take the smallest, of which each client can have one; pages are gathered
    /// in those of
    /// 4 KiB. The sizes lie close together, so that what a client does not read keeps little more memory than it has bytes.
    #[must_use]
    pub fn pool_classes(&self, frames: usize) -> Vec<Class> {
        let requests = 4 * usize::from(self.window) + 8;
        let request = self.request as usize + crate::wire::entry::ENTRY_HEADER;
        let slot = request.next_multiple_of(4096);
        let mut classes = alloc::vec![
            Class { size: 512, count: 16 * 1024 + frames },
            Class { size: 1024, count: 4096 + frames },
            Class { size: 2048, count: 2048 + frames },
            Class { size: connection::GATHER, count: 4096 + frames },
            Class { size: 8 * 1024, count: 512 + frames },
            Class { size: 20 * 1024, count: 256 + frames },
        ];
        classes.retain(|class| class.size < slot);
        classes.push(Class { size: slot, count: requests + 64 + frames });
        classes
    }
}

/// Why an edge wants to be woken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EdgeTimer {
    /// Requests, registrations and reads that were not answered.
    Resend,
    /// The following, and with it the session's lease.
    Follow,
    /// Clients that have been silent.
    Ping,
}

/// What an edge has done, for metrics and benchmarks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EdgeStats {
    pub connections: u64,
    pub subscriptions: u64,
    pub requests_in_flight: u64,
    /// Commands answered, and the nanoseconds from their arrival to their reply, summed over requests.
    pub commands: u64,
    pub requests: u64,
    pub request_nanos: u64,
    /// Messages handed to subscribers.
    pub deliveries: u64,
    /// Frames of replicas or clients that were dropped without effect.
    pub ignored: u64,
    /// Subscriptions that fell back to reading from history.
    pub lagged: u64,
}

/// See the module.
#[derive(Debug)]
pub struct Edge {
    config: EdgeConfig,
    timeouts: EdgeTimeouts,
    pool: Pool,
    random: ChaCha8Rng,
    now: Now,
    connections: BTreeMap<ConnectionId, Connection>,
    rooms: Rooms,
    session: Session,
    members: Option<Members>,
    feed: Feed,
    reads: Reads,
    windows: Windows,
    follow_at: Instant,
    ping_at: Instant,
    /// Connections to look after when the turn ends.
    touched: Vec<ConnectionId>,
    /// Buffers that are reused.
    scratch: Vec<u8>,
    shared: Vec<u8>,
    guests: u64,
    /// Something waits for buffers that others keep.
    is_short: bool,
    /// Who came or went, unknown to the shard: reports that found no room.
    unreported: BTreeSet<(TenantId, String, String)>,
    /// Since when somebody who is here is not shown, because the shard tracks as many as it may.
    unseen_since: Option<Instant>,
    stats: EdgeStats,
}

const PING_EVERY: Duration = Duration::from_secs(1);

impl Edge {
    /// An edge with the default timeouts.
    #[must_use]
    pub fn new(config: EdgeConfig, pool: Pool, seed: [u8; 32], now: Now) -> Self {
        Self::with_timeouts(config, EdgeTimeouts::default(), pool, seed, now)
    }

    /// An edge with the given timeouts.
    #[must_use]
    pub fn with_timeouts(
        config: EdgeConfig,
        timeouts: EdgeTimeouts,
        pool: Pool,
        seed: [u8; 32],
        now: Now,
    ) -> Self {
        Self {
            session: Session::new(&config, timeouts),
            windows: Windows::new(if config.hears_once { 2 * MEMBERS_MAX } else { 0 }),
            members: None,
            config,
            timeouts,
            pool,
            random: ChaCha8Rng::from_seed(seed),
            now,
            connections: BTreeMap::new(),
            rooms: Rooms::default(),
            feed: Feed::new(timeouts, now.mono),
            reads: Reads::default(),
            follow_at: now.mono,
            ping_at: now.mono,
            touched: Vec::new(),
            scratch: Vec::new(),
            shared: Vec::new(),
            guests: 0,
            is_short: false,
            unreported: BTreeSet::new(),
            unseen_since: None,
            stats: EdgeStats::default(),
        }
    }

    /// Replaces the static tokens. Clients that have already authenticated stay connected, even if their
    /// token is no longer listed.
    pub fn set_tokens(&mut self, tokens: Vec<TokenEntry>) {
        self.config.tokens = tokens;
    }

    /// Replaces the limits without closing any connection.
    ///
    /// - `request` and `window` are ignored: they belong to the session with the shard and size the pool.
    /// - `ping` applies to new connections. An open one keeps the interval that its client was given.
    /// - A lower `send_queue` throttles open connections at once, but does not lower the backlog at which
    ///   they are closed ([`EdgeLimits::unread`]).
    /// - The other limits apply to the next connection or command. Use that already exceeds one is left
    ///   alone, so [`Self::loads`] can report more than the limit for a while.
    pub fn set_limits(&mut self, limits: EdgeLimits) {
        let EdgeLimits { request, window, .. } = self.config.limits;
        self.config.limits = EdgeLimits { request, window, ..limits };
        for client in self.connections.values_mut() {
            client.unread_max = client.unread_max.max(limits.unread());
        }
    }

    /// One event. Effects are appended.
    pub fn on_event(&mut self, now: Now, event: EdgeEvent<'_>, effects: &mut EdgeEffects) {
        self.now = now;
        match event {
            EdgeEvent::Opened { connection, transport, token } => {
                self.opened(connection, transport, token, effects);
            }
            EdgeEvent::Frame { connection, bytes } => self.on_bytes(connection, bytes, effects),
            EdgeEvent::TooLarge { connection } => self.overrun(connection, effects),
            EdgeEvent::Drained { connection, bytes } => self.drained(connection, bytes),
            EdgeEvent::Closed { connection } => self.closed(connection),
            EdgeEvent::Received { from, frame } => self.on_frame(from, &frame, effects),
            EdgeEvent::PeerReset(address) => {
                if address == self.session.address(self.feed.replica) {
                    self.feed.move_on(self.session.next_replica(self.feed.replica), now.mono);
                    self.follow_at = now.mono;
                }
                self.session.on_peer_reset(address, now.mono, effects);
            }
            EdgeEvent::Elapsed => self.on_timers(effects),
        }
    }

    /// All events of a turn were seen: requests and replies that waited for company leave now.
    pub fn turn_ended(&mut self, now: Now, effects: &mut EdgeEffects) {
        self.now = now;
        if self.feed.follow_due {
            self.follow(effects);
        }
        self.session.turn_ended(now.mono, &self.pool, effects);
        self.read_on_those_who_wait(effects);
        let mut touched = core::mem::take(&mut self.touched);
        for connection in touched.drain(..) {
            self.read_on(connection, effects);
            let Some(client) = self.connections.get_mut(&connection) else { continue };
            client.flush(connection, effects);
            client.touched = false;
            if client.broken || client.queued > client.unread_max {
                self.close(connection, CloseCode::SLOW_CONSUMER, effects);
            }
        }
        // Keeps its capacity for the next turn, and what was touched while it was worked through.
        touched.append(&mut self.touched);
        self.touched = touched;
        if core::mem::take(&mut self.is_short) {
            self.make_room(effects);
        }
    }

    /// Of those who have read nothing for a while, the one that keeps most is let go, so that others are served.
    fn make_room(&mut self, effects: &mut EdgeEffects) {
        let now = self.now.mono;
        let stuck = self.connections.iter().filter(|(_, client)| {
            client.queued > 0 && now.since(client.drained) >= self.timeouts.client_stuck_under_pressure
        });
        if let Some((connection, _)) = stuck.max_by_key(|(_, client)| client.queued) {
            self.close(*connection, CloseCode::SLOW_CONSUMER, effects);
        }
    }

    #[must_use]
    pub fn deadline(&self) -> Option<(Instant, EdgeTimer)> {
        let again = [self.session.deadline(), self.reads.deadline()].into_iter().flatten().min();
        let again = again.map(|at| (at, EdgeTimer::Resend));
        [again, Some((self.follow_at, EdgeTimer::Follow)), Some((self.ping_at, EdgeTimer::Ping))]
            .into_iter()
            .flatten()
            .min()
    }

    #[must_use]
    pub fn address(&self) -> Address {
        Address::Edge(self.config.edge)
    }

    #[must_use]
    pub fn config(&self) -> &EdgeConfig {
        &self.config
    }

    #[must_use]
    pub fn stats(&self) -> EdgeStats {
        let subscriptions = self.connections.values().map(|client| client.subscriptions.len() as u64).sum();
        EdgeStats {
            connections: self.connections.len() as u64,
            subscriptions,
            requests_in_flight: self.session.in_flight() as u64,
            ..self.stats
        }
    }

    /// Whether the session is registered, its primary is heard and the feed runs: what a readiness probe asks.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.session.hears_primary(self.now.mono) && self.feed.cursor > 0
    }

    /// Whether the shard serves as many edges as it may, without this one.
    #[must_use]
    pub fn is_refused(&self) -> bool {
        self.session.is_refused()
    }

    /// The op that registered its session; zero while it has none.
    #[must_use]
    pub fn session(&self) -> u64 {
        self.session.session
    }

    /// The view and the primary as last heard.
    #[must_use]
    pub fn leader(&self) -> (u64, ReplicaId) {
        (self.session.view, self.session.primary)
    }

    /// The edge is about to stop: every client is told, and let go.
    pub fn shutdown(&mut self, now: Now, effects: &mut EdgeEffects) {
        self.now = now;
        let connections: Vec<ConnectionId> = self.connections.keys().copied().collect();
        for connection in connections {
            self.frame_for(
                connection,
                |out, transport| match transport {
                    Transport::Line => text::text(out, "* the edge is about to stop"),
                    _ => text::text(
                        out,
                        "{\"push\":{\"going_away\":{\"code\":3000,\"delay_ms\":100,\"jitter_ms\":1000}}}",
                    ),
                },
                effects,
            );
            self.close(connection, CloseCode::GOING_AWAY, effects);
        }
    }

    fn on_frame(&mut self, from: Address, frame: &Frame, effects: &mut EdgeEffects) {
        let header = &frame.header;
        let ours = header.cluster.get() == self.config.cluster.0
            && header.from() == Some(from)
            && header.to() == Some(self.address())
            && matches!(from, Address::Replica { shard, .. } if shard == self.config.shard);
        if !ours || !self.counts(from, frame) {
            self.stats.ignored += 1;
            return;
        }
        match header.command() {
            Command::Reply => match self.session.on_reply(frame, self.now.mono) {
                Answered::Nothing => self.stats.ignored += 1,
                Answered::Registered { refused } => {
                    for waiter in refused {
                        self.give_up(waiter, ErrorCode::Overloaded, effects);
                    }
                    self.report_presence();
                }
                Answered::Reply { waiters, since } => self.answered(frame, waiters, since, effects),
            },
            Command::PongClient => {
                self.session.on_pong_client(frame, self.now.mono, &self.pool, effects);
                self.on_position(from, frame);
            }
            Command::Eviction => {
                if self.session.on_eviction(frame, self.now.mono) {
                    self.send_all_away(effects);
                }
            }
            Command::Committed => match self.feed.on_committed(frame, self.now.mono) {
                Step::Take => self.on_events(frame.body(), header.op.get(), effects),
                Step::Reset => self.feed_was_reset(),
                Step::Gap => self.feed.follow_due = true,
                Step::Old => {}
            },
            Command::Answer => self.on_answer(frame, effects),
            Command::Members => self.on_members(frame),
            _ => self.stats.ignored += 1,
        }
    }

    /// A replica says how far it is. What the primary says through a backup is not for that one.
    fn on_position(&mut self, from: Address, pong: &Frame) {
        let header = &pong.header;
        let is_its_own = header.flags.get() & (PASSED_ON | NORMAL) == NORMAL;
        if let Address::Replica { replica, .. } = from
            && let Some(asked) = header.ping_time()
            && is_its_own
        {
            self.feed.on_pong(replica, header.commit.get(), asked, self.now.mono);
        }
    }

    /// Whether a frame is said for the first time, by the process of its sender that is there.
    fn counts(&mut self, from: Address, frame: &Frame) -> bool {
        let (header, now, session) = (&frame.header, self.now.mono, &self.session);
        let keeps = |other| session.replicas.iter().any(|replica| session.address(*replica) == other);
        let asked = || header.ping_time().unwrap_or_default();
        self.windows.hear(from, header, now, keeps)
            || (header.command() == Command::PongClient && self.windows.answers(from, header, asked(), now))
    }

    /// The shard has no room for this edge: its clients are served by others.
    fn send_all_away(&mut self, effects: &mut EdgeEffects) {
        let connections: Vec<ConnectionId> = self.connections.keys().copied().collect();
        for connection in connections {
            self.say_error(connection, 0, ErrorCode::TooManyEdges, 0, effects);
            self.close(connection, CloseCode::GOING_AWAY, effects);
        }
        // Nobody is here, and nobody waits for what was not answered: it is asked for again elsewhere, with the same keys.
        self.unreported.clear();
        self.session.forget_requests();
    }

    fn on_members(&mut self, frame: &Frame) {
        let Ok(members) = Members::decode(&mut Reader::new(frame.body())) else {
            self.stats.ignored += 1;
            return;
        };
        self.session.on_members(&members, self.now.mono);
        if self.members.as_ref().is_none_or(|known| known.number < members.number) {
            self.members = Some(members);
        }
    }

    /// The shard's members, once there are others than it was started with.
    #[must_use]
    pub fn members(&self) -> Option<&Members> {
        self.members.as_ref()
    }

    fn on_timers(&mut self, effects: &mut EdgeEffects) {
        let now = self.now.mono;
        while let Some((_, timer)) = self.deadline().filter(|(at, _)| *at <= now) {
            match timer {
                EdgeTimer::Resend => {
                    self.session.on_deadline(now, &self.pool, effects);
                    self.ask_again(effects);
                }
                EdgeTimer::Follow => {
                    self.feed.look_around(self.session.next_replica(self.feed.replica), now);
                    if !self.feed.follow_due {
                        self.say_follow(effects);
                    }
                    self.session.renew(now, effects);
                    self.follow_at = now.after(self.timeouts.follow_renew);
                }
                EdgeTimer::Ping => {
                    let shortest_ping = self.look_after_clients(effects);
                    self.ping_at = now.after(PING_EVERY.min(shortest_ping));
                }
            }
        }
    }

    /// Begins another following.
    fn follow(&mut self, effects: &mut EdgeEffects) {
        let nonce = u128::from(self.random.next_u64()) + 1;
        self.feed.followed(nonce, self.now.mono);
        self.say_follow(effects);
    }

    fn say_follow(&self, effects: &mut EdgeEffects) {
        let mut frame = self.session.frame(Command::Follow);
        frame.header.op = self.feed.wanted().into();
        frame.header.set_follow_id(self.feed.nonce);
        effects.push(EdgeEffect::Send { to: self.session.address(self.feed.replica), frame });
    }

    fn touch(&mut self, connection: ConnectionId) {
        if let Some(client) = self.connections.get_mut(&connection)
            && !client.touched
        {
            client.touched = true;
            self.touched.push(connection);
        }
    }

    /// Writes one frame to one client.
    fn frame_for(
        &mut self,
        connection: ConnectionId,
        write: impl FnOnce(&mut Vec<u8>, Transport),
        effects: &mut EdgeEffects,
    ) {
        self.touch(connection);
        let Some(client) = self.connections.get_mut(&connection) else { return };
        text::begin(&mut self.scratch);
        write(&mut self.scratch, client.transport);
        let bytes = text::end(&mut self.scratch, client.transport);
        client.say(connection, bytes, &self.pool, effects);
    }

    /// Says to one client what many are told: encoded once for each encoding, and copied only for who does not read.
    fn frame_for_many(
        &mut self,
        connection: ConnectionId,
        encoded: &mut Encoded,
        write: impl Fn(&mut Vec<u8>, Transport),
        effects: &mut EdgeEffects,
    ) {
        let Some(client) = self.connections.get_mut(&connection) else { return };
        let transport = client.transport;
        let slot = &mut encoded[usize::from(transport == Transport::Line)];
        if slot.is_none() {
            *slot = encode(&mut self.shared, transport, &self.pool, |out| write(out, transport));
        }
        match slot {
            Some(bytes) if !client.is_behind() => client.share(connection, bytes, effects),
            _ => self.frame_for(connection, write, effects),
        }
    }

    fn say_error(
        &mut self,
        to: ConnectionId,
        id: u32,
        error: ErrorCode,
        seq: u64,
        effects: &mut EdgeEffects,
    ) {
        self.frame_for(to, |out, transport| text::error(out, transport, id, error, seq), effects);
    }

    /// Lets a client go; everything said to it goes out first.
    fn close(&mut self, connection: ConnectionId, why: CloseCode, effects: &mut EdgeEffects) {
        if let Some(client) = self.connections.get_mut(&connection) {
            client.hand_over(connection, effects);
            // Of what was to be said something is missing.
            let why = if client.broken { CloseCode::SLOW_CONSUMER } else { why };
            effects.push(EdgeEffect::Close { to: connection, why });
            self.closed(connection);
        }
    }
}

/// What many are told: as JSON in a WebSocket frame, and as a line.
type Encoded = [Option<SharedBuffer>; 2];

/// Encodes what many are told; none while buffers are short.
fn encode(
    scratch: &mut Vec<u8>,
    transport: Transport,
    pool: &Pool,
    write: impl FnOnce(&mut Vec<u8>),
) -> Option<SharedBuffer> {
    text::begin(scratch);
    write(scratch);
    let bytes = text::end(scratch, transport);
    let mut draft = pool.draft_of_plenty(bytes.len())?;
    draft.extend(bytes).expect("measured");
    Some(draft.seal())
}
