//! The edge: a gateway between clients and the shards that holds only soft state.
//!
//! Invariant: a client receives only committed messages, each once and in room order (H51 to H55). A
//! subscription is a cursor. A live event is delivered if it is the cursor's next one; otherwise the cursor
//! reads from history until it reaches the live stream.
//!
//! | modules | job |
//! |---|---|
//! | `shards` | routing, the state for each shard, and the filter of its feed |
//! | `session`, `reads`, `feed` | the shard side: write requests, read queries, the stream of committed ops |
//! | `rooms`, `bursts` | subscriptions and fan-out |
//! | `recovery` | forks of recovered shards, and the check of positions from before them |
//! | `presence` | rosters, presence pushes, reports to the shard |
//! | `managed` | private rooms, members, edits, reactions and the inbox |
//! | `signals` | events that bypass the log, and the external bus |
//! | `serve`, `page`, `erase` | handling of client commands |
//! | `command` | parsing of JSON commands |
//! | `text`, `refusal`, `framing` | replies and errors as JSON, and their other encodings |
//! | `webhooks` | delivery of entries to a tenant's backend |
//! | `line` | the line protocol |
//! | `admission`, `auth`, `rate`, `drain` | new connections, tokens, rate limits, shutdown |
//! | `control` | an operator's listing and closing of connections |
//! | `connection`, `connection_map`, `liveness`, `timers` | per-client state and buffering, heartbeats and timeouts |
//! | `limits`, `timeouts`, `loads` | settings, queue occupancy |

mod admission;
mod auth;
mod bursts;
mod clock;
mod command;
mod connection;
mod connection_map;
mod control;
mod drain;
mod erase;
mod feed;
mod framing;
mod limits;
mod line;
mod liveness;
pub mod loads;
mod managed;
mod page;
mod presence;
mod rate;
mod reads;
mod recovery;
mod refusal;
mod rooms;
mod serve;
mod session;
mod shards;
mod signals;
mod text;
mod timeouts;
mod timers;
mod webhooks;

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

use self::admission::Admission;
use self::auth::{Auth, TokenIndex};
pub use self::auth::{Cap, Claims, InvalidCap, TOKEN_LIFETIME_MAX, TokenError, TokenRules, TokenVerifier};
use self::connection::Connection;
pub use self::connection_map::ConnectionMap;
pub use self::control::ConnectionInfo;
use self::drain::Drain;
pub use self::framing::{Encoding, Record};
pub use self::limits::EdgeLimits;
use self::liveness::Busy;
pub use self::presence::PRESENCE_COUNTS_ABOVE;
use self::presence::{Batches, Presence};
use self::rate::RateLimiter;
pub use self::rate::{Rate, RateLimits};
use self::refusal::Refusal;
use self::rooms::Rooms;
use self::shards::{Shards, Upstream};
use self::signals::Signals;
pub use self::signals::{Bus, SIGNALS_PER_SECOND};
pub use self::timeouts::EdgeTimeouts;
use self::timers::Timers;
use self::webhooks::Webhooks;
pub use self::webhooks::{Delivery, DeliveryOutcome, WEBHOOK_EVENTS, Webhook, WebhookStatus};
use crate::clock::ClockState;
use crate::io::{CloseCode, EdgeEffect, EdgeEffects, EdgeEvent, Transport};
use crate::pool::Pool;
use crate::shard::lineage::Lineage;
use crate::shard::membership::Members;
use crate::types::{Address, ClusterId, ConnectionId, EdgeId, Instant, Now, ReplicaId, ShardId, TenantId};

/// Content type of a body published as JSON.
pub(crate) use crate::wire::chat::JSON;
/// Content type of a body published through the line protocol.
const PLAIN: &str = "text/plain";

/// An edge's startup configuration.
#[derive(Clone, Debug)]
pub struct EdgeConfig {
    pub cluster: ClusterId,
    /// Must be new for each process start.
    pub edge: EdgeId,
    pub shard: ShardId,
    /// The shard's replicas at startup.
    pub replicas: Vec<ReplicaId>,
    /// The static tokens that clients may authenticate with.
    pub tokens: Vec<TokenEntry>,
    /// Demo mode (`dev`): the token `demo:NAME` authenticates as NAME, `demo-server:NAME` is a server token, and
    /// a line client without a login is a guest.
    pub demo: bool,
    pub limits: EdgeLimits,
    /// Ignore replayed frames from replicas, as `StartOptions::hears_once` does for a replica.
    pub hears_once: bool,
}

/// A static token of a user.
#[derive(Clone)]
pub struct TokenEntry {
    pub tenant: TenantId,
    pub user: String,
    /// SHA-256 of the token. The token itself is never stored.
    pub digest: [u8; 32],
}

impl core::fmt::Debug for TokenEntry {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "TokenEntry({})", self.user)
    }
}

/// The reason for an edge's next deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EdgeTimer {
    /// Resend unanswered requests, registrations and reads.
    Resend,
    /// Renew the feed subscription and the session's lease.
    Follow,
    /// Ping silent clients, resume delayed lines, and close clients that timed out or are being drained.
    Ping,
}

/// An edge's gauges and counters, for metrics and benchmarks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EdgeStats {
    pub connections: u64,
    pub subscriptions: u64,
    pub requests_in_flight: u64,
    /// Commands answered. `request_nanos` sums, over all `requests`, the nanoseconds from arrival to reply.
    pub commands: u64,
    pub requests: u64,
    pub request_nanos: u64,
    /// Messages delivered to subscribers.
    pub deliveries: u64,
    /// Frames from replicas or clients that were dropped without effect.
    pub ignored: u64,
    /// Subscriptions that fell back to reading from history.
    pub lagged: u64,
}

/// The edge state machine. See the [module documentation](self).
#[derive(Debug)]
pub struct Edge {
    config: EdgeConfig,
    lineage: Lineage,
    /// The id that clients see. Frames between nodes keep that of the configuration.
    cluster: ClusterId,
    timeouts: EdgeTimeouts,
    pool: Pool,
    random: ChaCha8Rng,
    now: Now,
    /// What the node knows about `now`.
    clock: Option<ClockState>,
    connections: ConnectionMap<Connection>,
    rooms: Rooms,
    /// The shard that is being worked on. See [`shards`].
    shard: Box<Upstream>,
    shards: Shards,
    has_been_ready: bool,
    /// Effects of calls between turns.
    deferred: EdgeEffects,
    sweep_at: Instant,
    aligns_ticks: bool,
    /// Timers for heartbeats and timeouts.
    checks: Timers,
    /// Timers of line connections that wait.
    wakeups: Timers,
    busy: Busy,
    token_index: TokenIndex,
    auth: Auth,
    signals: Signals,
    admission: Admission,
    rates: RateLimiter,
    drain: Option<Drain>,
    presence: Presence,
    managed: managed::State,
    webhooks: Webhooks,
    /// Connections that need attention at the end of the turn.
    touched: Vec<ConnectionId>,
    /// Reusable encoding buffers.
    scratch: Vec<u8>,
    shared: Vec<u8>,
    guests: u64,
    /// Something could not get a buffer during this turn.
    is_short: bool,
    stats: EdgeStats,
    measures: loads::Measures,
}

/// Interval of the search for stuck clients and overdue commands.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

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
            shard: Upstream::new(&config, timeouts, pool.clone(), now.mono),
            shards: Shards::default(),
            has_been_ready: false,
            deferred: EdgeEffects::new(),
            token_index: TokenIndex::new(&config.tokens),
            lineage: Lineage::default(),
            cluster: config.cluster,
            config,
            timeouts,
            pool,
            random: ChaCha8Rng::from_seed(seed),
            now,
            clock: None,
            connections: ConnectionMap::default(),
            rooms: Rooms::default(),
            sweep_at: now.mono,
            aligns_ticks: false,
            checks: Timers::default(),
            wakeups: Timers::default(),
            busy: Busy::default(),
            auth: Auth::default(),
            signals: Signals::default(),
            admission: Admission::default(),
            rates: RateLimiter::default(),
            drain: None,
            presence: Presence::default(),
            managed: managed::State::default(),
            webhooks: Webhooks::default(),
            touched: Vec::new(),
            scratch: Vec::new(),
            shared: Vec::new(),
            guests: 0,
            is_short: false,
            stats: EdgeStats::default(),
            measures: loads::Measures::default(),
        }
    }

    /// Replaces the static tokens. Clients that have already authenticated stay connected, even if their
    /// token is no longer listed.
    pub fn set_tokens(&mut self, tokens: Vec<TokenEntry>) {
        self.token_index = TokenIndex::new(&tokens);
        self.config.tokens = tokens;
    }

    /// Replaces the limits without closing any connection.
    ///
    /// - `request` and `window` are ignored: they belong to the session with the shard and size the pool.
    /// - The pool does not grow with a higher `connections`.
    /// - `ping` applies to new connections. An open one keeps the interval that its client was given.
    /// - A lower `send_queue` throttles open connections at once, but does not lower the backlog at which
    ///   they are closed ([`EdgeLimits::unread`]).
    /// - The other limits apply to the next connection or command. Use that already exceeds one is left
    ///   alone, so [`Self::loads`] can report more than the limit for a while.
    pub fn set_limits(&mut self, limits: EdgeLimits) {
        let EdgeLimits { request, window, .. } = self.config.limits;
        self.config.limits = EdgeLimits { request, window, ..limits };
        self.connections.for_each_mut(|_, client| client.unread_max = client.unread_max.max(limits.unread()));
    }

    /// Moves periodic work to multiples of its period on the clock. The pings of all shards, and of the node's idle
    /// replicas, then leave in one turn, with one wake-up and one signature.
    pub fn align_ticks(&mut self) {
        self.aligns_ticks = true;
    }

    /// Takes the feed of the configured shard from this replica whenever it keeps up. A feed from the same process needs
    /// no network.
    pub fn prefer_replica(&mut self, replica: ReplicaId) {
        self.shard.feed.preferred = Some((replica, self.now.mono));
    }

    /// Handles one event and appends its effects.
    pub fn on_event(&mut self, now: Now, event: EdgeEvent<'_>, effects: &mut EdgeEffects) {
        self.now = now;
        self.flush_deferred(effects);
        self.expire_tokens(effects);
        match event {
            EdgeEvent::Opened { connection, transport, token } => {
                self.opened(connection, transport, token, effects);
            }
            EdgeEvent::Frame { connection, bytes } => self.on_input(connection, Some(bytes), effects),
            EdgeEvent::TooLarge { connection } => self.on_input(connection, None, effects),
            EdgeEvent::Drained { connection, bytes } => self.drained(connection, bytes),
            EdgeEvent::Closed { connection } => self.closed(connection),
            EdgeEvent::Received { from, frame } => self.on_frame(from, &frame, effects),
            EdgeEvent::PeerReset(address) => self.on_peer_reset(address, effects),
            EdgeEvent::Elapsed => self.on_timers(effects),
        }
    }

    /// Ends a turn: sends the requests and replies that were batched during it. Call after the turn's last
    /// event.
    pub fn turn_ended(&mut self, now: Now, effects: &mut EdgeEffects) {
        self.now = now;
        self.flush_deferred(effects);
        self.expire_tokens(effects);
        self.each_shard(|edge| edge.follow_if_due(effects));
        self.admission.arriving.clear();
        self.push_changed_rooms(effects);
        self.each_shard(|edge| edge.push_inboxes(effects));
        for at in 0..self.touched.len() {
            self.run_lines(self.touched[at], effects);
        }
        self.has_been_ready = self.has_been_ready || self.is_ready();
        self.poll_bus();
        self.each_shard(|edge| edge.end_shard_turn(effects));
        let mut touched = core::mem::take(&mut self.touched);
        let mut batches = Batches::default();
        for connection in touched.drain(..) {
            if let Some(client) = self.connections.get_mut(&connection) {
                client.touched = false;
            }
            self.resume_presence(connection, &mut batches, effects);
            self.read_on(connection, effects);
            let Some(client) = self.connections.get_mut(&connection) else { continue };
            client.flush(connection, effects);
            if client.broken || client.queued > client.unread_max {
                self.close(connection, CloseCode::SLOW_CONSUMER, effects);
            } else if client.encoding.is_stream() && client.subscriptions.is_empty() {
                self.close(connection, CloseCode::DONE, effects);
            }
        }
        // Keep the allocation for the next turn, and any connections touched during the loop.
        touched.append(&mut self.touched);
        self.touched = touched;
        if core::mem::take(&mut self.is_short) {
            self.make_room(effects);
        }
    }

    #[must_use]
    pub fn deadline(&self) -> Option<(Instant, EdgeTimer)> {
        let drain = self.drain.as_ref().map(|drain| drain.next_step);
        let clients = [
            self.checks.deadline(),
            self.wakeups.deadline(),
            drain,
            self.auth.holders.deadline(self.now),
            self.managed.deadline(),
        ];
        let clients = clients.into_iter().flatten().fold(self.sweep_at, Instant::min);
        let clients = if self.deferred.is_empty() { clients } else { self.now.mono };
        Some(self.upstreams().map(Upstream::deadline).fold((clients, EdgeTimer::Ping), Ord::min))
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
        EdgeStats {
            connections: self.connections.len() as u64,
            subscriptions: self.rooms.subscriptions,
            requests_in_flight: self.upstreams().map(|shard| shard.session.in_flight() as u64).sum(),
            ..self.stats
        }
    }

    /// Readiness: the session is registered, the primary is reachable and has a quorum, the feed has
    /// started, the revocations are loaded, and the edge is not draining. With a directory, one shard
    /// that answers is enough.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        let serves = match &self.shards.map {
            Some(map) => self.serves_some_shard(map),
            None => self.shard.session.hears_primary(self.now.mono) && self.knows_shard(),
        };
        serves && self.drain.is_none() && !self.awaits_clock_check()
    }

    /// Whether a shard refused this edge because it has reached its edge limit.
    #[must_use]
    pub fn is_refused(&self) -> bool {
        self.upstreams().any(|shard| shard.session.is_refused())
    }

    /// The op that registered the edge's session with the shard of its configuration, or zero if it has none.
    #[must_use]
    pub fn session(&self) -> u64 {
        self.shard.session.session
    }

    /// That shard's last known view and primary.
    #[must_use]
    pub fn leader(&self) -> (u64, ReplicaId) {
        (self.shard.session.view, self.shard.session.primary)
    }

    /// The shard's membership, once it has changed from the one that the edge started with.
    #[must_use]
    pub fn members(&self) -> Option<&Members> {
        self.shard.members.as_ref()
    }

    fn on_timers(&mut self, effects: &mut EdgeEffects) {
        let now = self.now.mono;
        while let Some(due @ (_, timer)) = self.deadline().filter(|(at, _)| *at <= now) {
            match timer {
                EdgeTimer::Resend | EdgeTimer::Follow => {
                    let shard = self.upstreams().find(|shard| shard.deadline() == due).map(|shard| shard.id);
                    self.if_open(shard.expect("only shards have these"), |edge| {
                        edge.on_shard_timer(timer, effects);
                    });
                }
                EdgeTimer::Ping => {
                    if self.sweep_at <= now {
                        self.sweep(effects);
                    }
                    self.expire_tokens(effects);
                    self.check_clients(effects);
                    self.each_shard(|edge| edge.send_signals(effects));
                    self.wake_lines();
                    self.drain_step(effects);
                    self.end_overdue_gathers(effects);
                    self.each_shard(|edge| edge.on_shard_timer(timer, effects));
                }
            }
        }
    }

    fn next_tick(&self, period: Duration) -> Instant {
        if self.aligns_ticks { self.now.mono.next_multiple(period) } else { self.now.mono.after(period) }
    }

    fn sweep(&mut self, effects: &mut EdgeEffects) {
        self.sweep_at = self.next_tick(SWEEP_EVERY);
        self.each_shard(|edge| edge.sweep_shard(effects));
        self.open_needed_shards();
        self.close_idle_shards();
        self.sweep_busy(effects);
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
        self.busy.note(connection, client, self.now.mono);
        let bytes =
            client.format().frame(&mut self.scratch, self.cluster, |out| write(out, client.transport));
        client.say(connection, bytes, &self.pool, effects);
    }

    fn send_error(
        &mut self,
        to: ConnectionId,
        id: u64,
        error: impl Into<Refusal>,
        effects: &mut EdgeEffects,
    ) {
        let refusal = error.into();
        self.measures.refusals[refusal.error.index()] += 1;
        self.frame_for(to, |out, transport| refusal.write(out, transport, id), effects);
    }

    /// Closes a connection after queueing its buffered output.
    fn close(&mut self, connection: ConnectionId, why: CloseCode, effects: &mut EdgeEffects) {
        if let Some(client) = self.connections.get_mut(&connection) {
            client.hand_over(connection, effects);
            // A broken connection has lost some of its output.
            let why = if client.broken { CloseCode::SLOW_CONSUMER } else { why };
            if !client.is_detached {
                effects.push(EdgeEffect::Close { to: connection, why });
            }
            self.remove_connection(connection);
        }
    }
}
