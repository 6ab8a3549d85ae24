//! Signals: small events such as typing, which reach a room's live subscribers and never enter the log.
//!
//! Invariant: a signal is delivered at most once, and is dropped wherever a short queue is full. An edge delivers
//! it only after its feed has reached the last op that the sender's edge knew of, so a user who was removed before that op
//! does not receive it (H56).

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt::Debug;
use core::time::Duration;

use litemap::LiteMap;
use rand_chacha::rand_core::Rng as _;
use serde_json::value::RawValue;

use super::Fanout;
use crate::edge::api::{Push, Refusal, check_portable};
use crate::edge::auth::User;
use crate::edge::codec::{Format, documents};
use crate::edge::config::GATHER;
use crate::edge::connections::{Buckets, Rate, share};
use crate::edge::cursors::SubscriptionState;
use crate::edge::env::Env;
use crate::edge::upstream::Upstream;
use crate::errors::ErrorCode;
use crate::io::Transport;
use crate::pool::SharedBuffer;
use crate::types::{ConnectionId, Instant, Now, ShardId, TenantId};
use crate::wire::codec::Reader;
use crate::wire::global::Entry;
use crate::wire::rooms::{Membership, Role};
use crate::wire::signal::{BATCH_MAX, BatchHead, Signal};

/// Maximum bytes of a signal's body.
const BODY_MAX: usize = 1024;
/// The default number of signals per second of one user. Twice as many may come at once.
pub const SIGNALS_PER_SECOND: u32 = 10;
/// The shortest time between two sends to the other edges.
const PACE: Duration = Duration::from_millis(10);
/// Maximum batches of one send.
const OUTGOING_MAX: usize = 8;
/// Maximum batches that await delivery.
const ARRIVED_MAX: usize = 256;
/// How long a batch may wait for the feed.
const FEED_WAIT: Duration = Duration::from_secs(1);
/// Maximum bytes of pushes to one room in one turn or pass.
const ROOM_TURN_MAX: usize = 4 * GATHER;
/// Buffers that a socket has not touched, from which its client gets no signals.
const UNREAD_MAX: u8 = 4;

/// An external bus between edges, such as Redis, which the IO layer supplies. No method may block.
pub trait Bus: Debug + Send + Sync {
    /// Offers a batch of signals for all edges. If it returns false, the edge sends them through the replicas.
    fn send_signals(&self, batch: &[u8]) -> bool;

    /// The next batch from any edge, this one included. It is polled at the end of every turn.
    fn receive_signals(&self) -> Option<Vec<u8>>;

    /// Reports whether the edge is ready at the end of every turn, so that the bus can leave events to another edge.
    fn set_edge_ready(&self, _is_ready: bool) {}

    /// Whether this edge should pass committed events to [`Self::send_event`].
    fn wants_events(&self) -> bool;

    /// Takes a committed event as JSON, for outside consumers.
    fn send_event(&self, tenant: TenantId, room: &str, json: &[u8]);
}

#[derive(Debug)]
pub(crate) struct Signals {
    bus: Option<Arc<dyn Bus>>,
    rate: Option<Rate>,
    /// Allocated by the first signal.
    buckets: Buckets,
    seed: Option<u64>,
    /// A reusable encoding buffer.
    scratch: Vec<u8>,
}

/// The signals for the rooms of one shard.
#[derive(Debug, Default)]
pub(crate) struct ShardSignals {
    /// The encoded signals of each batch for the other edges.
    outgoing: Vec<Vec<u8>>,
    next_send: Instant,
    /// The encoded signals of this turn's commands, for this edge's own subscribers.
    own: Vec<u8>,
    arrived: Vec<Arrived>,
}

#[derive(Debug)]
struct Arrived {
    op: u64,
    at: Instant,
    signals: Vec<u8>,
}

/// Signals that the subscribers of one room get in one buffer.
#[derive(Debug, Default)]
pub(super) struct QueuedSignals {
    bytes: Vec<u8>,
    count: usize,
    /// When the first was added.
    since: Option<Instant>,
    /// By the format and the number of signals. `None` if the pool had no buffer.
    encoded: LiteMap<(Format, usize), Option<SharedBuffer>>,
}

impl QueuedSignals {
    fn extend(&mut self, signals: &[Signal<'_>], now: Instant) {
        self.since.get_or_insert(now);
        for signal in signals {
            if self.bytes.len() < ROOM_TURN_MAX {
                signal.encode(&mut self.bytes).expect("a Vec is never full");
                self.count += 1;
            }
        }
    }
}

impl Default for Signals {
    fn default() -> Self {
        let rate = Rate::new(SIGNALS_PER_SECOND, 2 * SIGNALS_PER_SECOND);
        Self { bus: None, rate, buckets: Buckets::default(), seed: None, scratch: Vec::new() }
    }
}

impl Signals {
    pub(crate) fn set_bus(&mut self, bus: Option<Arc<dyn Bus>>) {
        self.bus = bus;
    }

    pub(crate) fn set_rate(&mut self, rate: Option<Rate>) {
        self.rate = rate;
    }

    /// Queues a user's signal for its shard, unless it exceeds a limit.
    pub(crate) fn accept(
        &mut self,
        env: &mut Env,
        shard: &mut ShardSignals,
        user: &User,
        (room, body): (&str, &str),
    ) -> Result<(), Refusal> {
        if body.len() > BODY_MAX {
            return Err(ErrorCode::SignalTooLarge.into());
        }
        self.buckets.configure(self.rate, *self.seed.get_or_insert_with(|| env.random.next_u64()));
        let wait = self.buckets.wait(Some(user.bucket), env.now.mono);
        if !wait.is_zero() {
            return Err(Refusal::rate_limited(wait));
        }
        self.buckets.take(Some(user.bucket), env.now.mono);
        self.scratch.clear();
        let signal = Signal { tenant: user.tenant, room, user: &user.name, body: body.as_bytes() };
        signal.encode(&mut self.scratch).expect("a Vec is never full");
        shard.queue(&self.scratch, BATCH_MAX.min(env.config.limits.request as usize));
        Ok(())
    }

    /// Sends a shard's queued signals to the other edges, if the pace allows.
    pub(crate) fn send(&mut self, env: &mut Env, shard: &mut ShardSignals, upstream: &Upstream) {
        if shard.deadline().is_none_or(|at| at > env.now.mono) {
            return;
        }
        shard.next_send = env.now.mono.after(PACE);
        let (batch, op) = (&mut self.scratch, upstream.feed.cursor().max(upstream.acknowledged()));
        for signals in core::mem::take(&mut shard.outgoing) {
            batch.clear();
            BatchHead { origin: env.config.edge, op }.encode(batch).expect("a Vec is never full");
            batch.extend_from_slice(&signals);
            if !self.bus.as_ref().is_some_and(|bus| bus.send_signals(batch)) {
                let Some(batch) = share(batch, &env.pool) else { return };
                upstream.send_signals(env, batch);
            }
        }
    }

    /// The batches that have come over the external bus. Each has the signals of one shard.
    pub(crate) fn poll_bus(&self, env: &Env, is_ready: impl FnOnce() -> bool) -> Vec<(ShardId, Vec<u8>)> {
        let Some(bus) = &self.bus else { return Vec::new() };
        bus.set_edge_ready(is_ready());
        let with_shard = |batch: Vec<u8>| {
            let first = Signal::decode(&mut Reader::new(batch.get(BatchHead::SIZE..).unwrap_or_default()));
            let shard = first.ok().and_then(|signal| env.routing.route(signal.tenant, signal.room).ok());
            (shard.unwrap_or(env.config.shard), batch)
        };
        core::iter::from_fn(|| bus.receive_signals()).take(ARRIVED_MAX).map(with_shard).collect()
    }

    /// Whether the bus wants every event of every shard.
    pub(crate) fn copies_events(&self) -> bool {
        self.bus.as_ref().is_some_and(|bus| bus.wants_events())
    }

    /// Passes the entries among an op's events to the external bus, if it wants them.
    pub(crate) fn copy_events(&mut self, shard: ShardId, events: &[u8]) {
        let Some(bus) = self.bus.as_ref().filter(|bus| bus.wants_events()) else { return };
        let (mut reader, out) = (Reader::new(events), &mut self.scratch);
        while !reader.is_empty() {
            // An event of another kind is skipped whole.
            let (event, Ok(_)) = (Entry::decode(&mut reader.clone()), reader.long()) else { return };
            let Ok(message) = event else { continue };
            out.clear();
            documents::bus_event(out, shard, &message);
            bus.send_event(message.tenant, message.room, out);
        }
    }
}

impl ShardSignals {
    pub(crate) fn deadline(&self) -> Option<Instant> {
        (!self.outgoing.is_empty()).then_some(self.next_send)
    }

    fn queue(&mut self, encoded: &[u8], batch_max: usize) {
        if self.own.len() < OUTGOING_MAX * BATCH_MAX {
            self.own.extend_from_slice(encoded);
        }
        let fits = |used: usize| BatchHead::SIZE + used + encoded.len() <= batch_max;
        if let Some(batch) = self.outgoing.last_mut().filter(|batch| fits(batch.len())) {
            batch.extend_from_slice(encoded);
        } else if self.outgoing.len() < OUTGOING_MAX && fits(0) {
            self.outgoing.push(encoded.to_vec());
        }
    }

    pub(crate) fn accept_batch(&mut self, env: &mut Env, batch: &[u8]) {
        let mut reader = Reader::new(batch);
        let has_space = batch.len() <= BATCH_MAX && self.arrived.len() < ARRIVED_MAX;
        match BatchHead::decode(&mut reader) {
            Ok(head) if head.origin == env.config.edge => {}
            Ok(BatchHead { op, .. }) if has_space => {
                self.arrived.push(Arrived { op, at: env.now.mono, signals: reader.rest().to_vec() });
            }
            _ => env.stats.ignored += 1,
        }
    }

    /// The batches, this edge's own among them, whose op the feed has reached.
    pub(crate) fn take_ready(&mut self, upstream: &mut Upstream, now: Instant) -> Vec<Vec<u8>> {
        let own = core::mem::take(&mut self.own);
        if !own.is_empty() && self.arrived.len() <= ARRIVED_MAX {
            self.arrived.push(Arrived { op: upstream.acknowledged(), at: now, signals: own });
        }
        self.arrived.retain(|batch| now.since(batch.at) < FEED_WAIT);
        let ready = self.arrived.extract_if(.., |batch| batch.op <= upstream.feed.cursor());
        let ready = ready.map(|batch| batch.signals).collect();
        if !self.arrived.is_empty() {
            upstream.interest.nudge();
        }
        ready
    }
}

/// A room's own rules for a signal of a user who may read it.
pub(crate) fn may_signal(state: &Membership, now: Now) -> Result<(), ErrorCode> {
    match state.role {
        Role::Banned => Err(ErrorCode::Banned),
        Role::Reader => Err(ErrorCode::Forbidden),
        _ if state.muted_until > now.wall.0 => Err(ErrorCode::Muted),
        _ => Ok(()),
    }
}

impl Fanout<'_> {
    /// Delivers the signals of a turn. Those of one room share one buffer for each encoding.
    pub(crate) fn deliver_signals(&mut self, batches: &[Vec<u8>]) {
        let mut by_room = BTreeMap::<usize, Vec<Signal<'_>>>::new();
        for signals in batches {
            let mut reader = Reader::new(signals);
            while let Ok(signal) = Signal::decode(&mut reader) {
                let at = self.rooms.find_on(self.upstream.id, signal.tenant, signal.room);
                let at = at.filter(|_| has_portable_body(&signal));
                at.into_iter().for_each(|at| by_room.entry(at).or_default().push(signal));
            }
        }
        for (at, signals) in by_room {
            let now = self.env.now.mono;
            if self.is_sliced(at) {
                self.open_batch(at).signals.extend(&signals, now);
            } else {
                let mut queued = QueuedSignals::default();
                queued.extend(&signals, now);
                self.visit_all(at, |fanout, to| fanout.push_signals(at, to, &mut queued));
            }
        }
    }

    pub(super) fn push_signals(&mut self, at: usize, to: &[ConnectionId], signals: &mut QueuedSignals) {
        let QueuedSignals { bytes: signals, count, since: Some(since), encoded } = signals else { return };
        for connection in to {
            let Some(mut client) = self.connections.get_mut(connection) else { continue };
            // A later subscriber may be in a new room of the same name.
            let subscription = client.subscription(at).filter(|one| one.live_since <= *since);
            let is_live = subscription.is_some_and(|one| one.state == SubscriptionState::Live);
            let keeps_up = client.takes_batch(self.env, UNREAD_MAX);
            if !is_live || !keeps_up || client.transport() != Transport::WebSocket {
                continue;
            }

            let cursor = client.subscription(at).and_then(|one| one.summary.as_mut());
            let count = cursor.map_or(*count, |cursor| cursor.signals.take(*count, self.env.now.mono));
            if count == 0 {
                continue;
            }

            let format = client.format();
            let encode = || {
                let mut frames = Vec::new();
                let mut reader = Reader::new(signals);
                for _ in 0..count {
                    let Signal { room, user, body, .. } =
                        Signal::decode(&mut reader).expect("this edge encoded it");
                    let push = self.env.encoder.push(format, room, Push::Signal { user, body });
                    if frames.len() + push.len() > ROOM_TURN_MAX {
                        break;
                    }
                    frames.extend_from_slice(push);
                }
                self.env.pool.has_plenty(frames.len(), 1).then(|| share(&frames, &self.env.pool)).flatten()
            };
            if let Some(bytes) = encoded.entry((format, count)).or_insert_with(encode) {
                client.share_batch(self.env, bytes);
            }
        }
    }
}

/// The body is checked again, because others may write to an external bus.
fn has_portable_body(signal: &Signal<'_>) -> bool {
    serde_json::from_slice::<&RawValue>(signal.body).is_ok_and(|body| check_portable(body.get()).is_ok())
}
