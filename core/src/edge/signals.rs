//! Signals: small events such as typing, which reach a room's live subscribers and never enter the log.
//!
//! Invariant: a signal is delivered at most once, and is dropped wherever it would have to queue. An edge delivers
//! it only after its feed has reached the last op that the sender's edge knew of, so a user who was removed before that op
//! does not receive it (H56).

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt::Debug;
use core::time::Duration;

use rand_chacha::rand_core::Rng;
use serde_json::value::RawValue;

use super::auth::{Right, User};
use super::command::body::check_portable;
use super::connection::{GATHER, SubscriptionState, share};
use super::rate::{Buckets, Rate};
use super::refusal::Refusal;
use super::{Edge, text};
use crate::errors::ErrorCode;
use crate::io::{EdgeEffect, EdgeEffects, Transport};
use crate::types::{ConnectionId, Instant, TenantId};
use crate::wire::chat::RoomEvent;
use crate::wire::codec::Reader;
use crate::wire::frame::{Command, Frame};
use crate::wire::rooms::Role;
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
/// Maximum bytes of pushes to one room in one turn.
const ROOM_TURN_MAX: usize = 4 * GATHER;
/// Buffers that a socket has not touched, from which its client gets no signals.
const UNREAD_MAX: u8 = 4;

/// An external bus between edges, such as Redis, which the IO layer supplies. No method may block.
pub trait Bus: Debug + Send + Sync {
    /// Offers a batch of signals for all edges. If it returns false, the edge sends them through the replicas.
    fn send_signals(&self, batch: &[u8]) -> bool;

    /// The next batch from any edge, this one included. It is polled at the end of every turn.
    fn receive_signals(&self) -> Option<Vec<u8>>;

    /// Reports [`Edge::is_ready`] at the end of every turn, so that the bus can leave events to another edge.
    fn set_edge_ready(&self, _is_ready: bool) {}

    /// Whether this edge should pass committed events to [`Self::send_event`].
    fn wants_events(&self) -> bool;

    /// Takes a committed event as JSON, for outside consumers.
    fn send_event(&self, tenant: TenantId, room: &str, json: &[u8]);
}

#[derive(Debug)]
pub(super) struct Signals {
    bus: Option<Arc<dyn Bus>>,
    rate: Option<Rate>,
    /// Allocated by the first signal.
    buckets: Buckets,
    seed: Option<u64>,
}

/// The signals for the rooms of one shard.
#[derive(Debug, Default)]
pub(super) struct ShardSignals {
    /// The encoded signals of each batch for the other edges.
    outgoing: Vec<Vec<u8>>,
    next_send: Instant,
    /// The encoded signals of this turn's commands, for this edge's own subscribers.
    own: Vec<u8>,
    arrived: Vec<Arrived>,
    /// The highest op in a reply of the shard, which may be ahead of the feed.
    pub(super) acknowledged: u64,
}

#[derive(Debug)]
struct Arrived {
    op: u64,
    at: Instant,
    signals: Vec<u8>,
}

impl Default for Signals {
    fn default() -> Self {
        Self {
            bus: None,
            rate: Rate::new(SIGNALS_PER_SECOND, 2 * SIGNALS_PER_SECOND),
            buckets: Buckets::default(),
            seed: None,
        }
    }
}

impl ShardSignals {
    pub(super) fn deadline(&self) -> Option<Instant> {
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
}

impl Edge {
    /// Sets or removes the external bus. Signals that come through the replicas are accepted either way.
    pub fn set_bus(&mut self, bus: Option<Arc<dyn Bus>>) {
        self.signals.bus = bus;
    }

    /// Replaces the limit on each user's signals. `None` means no limit.
    pub fn set_signal_rate(&mut self, rate: Option<Rate>) {
        self.signals.rate = rate;
    }

    /// Whether a user may send signals to a room over this connection.
    fn may_signal(&self, connection: ConnectionId, user: &User, room: &str) -> Result<(), Refusal> {
        user.require(room, Right::Write)?;
        // The shard has confirmed the access of an open subscription.
        let at = self.subscribed_room(connection, room).ok_or(ErrorCode::NotSubscribed)?;
        let is_open =
            self.connections[&connection].subscriptions.iter().any(|one| one.room == at && one.is_open());
        match self.shard.inboxes.state(user, room).filter(|_| !user.is_admin) {
            _ if !is_open => Err(ErrorCode::NotSubscribed.into()),
            Some(state) if state.role == Role::Reader => Err(ErrorCode::Forbidden.into()),
            Some(state) if state.muted_until > self.now.wall.0 => Err(ErrorCode::Muted.into()),
            _ => Ok(()),
        }
    }

    /// Handles the command `signal`. Its reply says only that the signal was accepted.
    pub(super) fn signal(
        &mut self,
        connection: ConnectionId,
        id: u64,
        user: &User,
        (room, body): (&str, &str),
        effects: &mut EdgeEffects,
    ) -> Result<(), Refusal> {
        self.may_signal(connection, user, room)?;
        if body.len() > BODY_MAX {
            return Err(ErrorCode::SignalTooLarge.into());
        }
        let (signals, now) = (&mut self.signals, self.now.mono);
        signals.buckets.configure(signals.rate, *signals.seed.get_or_insert_with(|| self.random.next_u64()));
        let wait = signals.buckets.wait(Some(user.bucket), now);
        if !wait.is_zero() {
            return Err(Refusal::rate_limited(wait));
        }
        signals.buckets.take(Some(user.bucket), now);
        self.scratch.clear();
        let signal = Signal { tenant: user.tenant, room, user: &user.name, body: body.as_bytes() };
        signal.encode(&mut self.scratch).expect("a Vec is never full");
        self.shard.signals.queue(&self.scratch, BATCH_MAX.min(self.config.limits.request as usize));
        let write = |out: &mut Vec<u8>, _| {
            out.push(b'{');
            text::id(out, id);
            text::text(out, "\"signal\":{}}");
        };
        self.frame_for(connection, write, effects);
        Ok(())
    }

    /// Handles a batch from a replica. One that the edge no longer follows may still send a copy.
    pub(super) fn on_signals(&mut self, frame: &Frame) {
        if frame.header.follow_id() == self.shard.feed.nonce {
            self.accept_batch(frame.body());
        } else {
            self.stats.ignored += 1;
        }
    }

    fn accept_batch(&mut self, batch: &[u8]) {
        let mut reader = Reader::new(batch);
        let has_space = batch.len() <= BATCH_MAX && self.shard.signals.arrived.len() < ARRIVED_MAX;
        match BatchHead::decode(&mut reader) {
            Ok(head) if head.origin == self.config.edge => {}
            Ok(BatchHead { op, .. }) if has_space => {
                self.shard.signals.arrived.push(Arrived {
                    op,
                    at: self.now.mono,
                    signals: reader.rest().to_vec(),
                });
            }
            _ => self.stats.ignored += 1,
        }
    }

    /// Sends the queued signals to the other edges, if the pace allows.
    pub(super) fn send_signals(&mut self, effects: &mut EdgeEffects) {
        if self.shard.signals.deadline().is_none_or(|at| at > self.now.mono) {
            return;
        }
        self.shard.signals.next_send = self.now.mono.after(PACE);
        for signals in core::mem::take(&mut self.shard.signals.outgoing) {
            let (batch, head) = (
                &mut self.scratch,
                BatchHead {
                    origin: self.config.edge,
                    op: self.shard.feed.cursor.max(self.shard.signals.acknowledged),
                },
            );
            batch.clear();
            head.encode(batch).expect("a Vec is never full");
            batch.extend_from_slice(&signals);
            if self.signals.bus.as_ref().is_some_and(|bus| bus.send_signals(batch)) {
                continue;
            }
            let Some(mut draft) = self.pool.draft_of_plenty(batch.len()) else { return };
            draft.extend(batch).expect("measured");
            let frame = Frame { payload: Some(draft.seal()), ..self.shard.session.frame(Command::Signal) };
            effects.push(EdgeEffect::Send { to: self.shard.session.address(self.shard.feed.replica), frame });
        }
    }

    /// Takes the batches that have come over the external bus. Each has the signals of one shard.
    pub(super) fn poll_bus(&mut self) {
        let Some(bus) = self.signals.bus.clone() else { return };
        bus.set_edge_ready(self.is_ready());
        for batch in core::iter::from_fn(|| bus.receive_signals()).take(ARRIVED_MAX) {
            let first = Signal::decode(&mut Reader::new(batch.get(BatchHead::SIZE..).unwrap_or_default()));
            let shard = first.ok().and_then(|signal| self.route(signal.tenant, signal.room).ok());
            self.if_open(shard.unwrap_or(self.shard.id), |edge| edge.accept_batch(&batch));
        }
    }

    /// Whether the bus wants every event of every shard.
    pub(super) fn copies_events(&self) -> bool {
        self.signals.bus.as_ref().is_some_and(|bus| bus.wants_events())
    }

    /// Sends and delivers the signals of a turn. Those of one room share one buffer for each encoding.
    pub(super) fn exchange_signals(&mut self, effects: &mut EdgeEffects) {
        self.send_signals(effects);
        let copies_events = self.copies_events();
        self.shard.interest.pass_all(copies_events);
        let (now, cursor) = (self.now.mono, self.shard.feed.cursor);
        let own = core::mem::take(&mut self.shard.signals.own);
        if !own.is_empty() && self.shard.signals.arrived.len() <= ARRIVED_MAX {
            self.shard.signals.arrived.push(Arrived {
                op: self.shard.signals.acknowledged,
                at: now,
                signals: own,
            });
        }
        self.shard.signals.arrived.retain(|batch| now.since(batch.at) < FEED_WAIT);
        let ready = self.shard.signals.arrived.extract_if(.., |batch| batch.op <= cursor);
        let ready: Vec<Vec<u8>> = ready.map(|batch| batch.signals).collect();
        if !self.shard.signals.arrived.is_empty() {
            self.shard.interest.nudge();
        }
        let mut by_room = BTreeMap::<usize, Vec<Signal<'_>>>::new();
        for signals in &ready {
            let mut reader = Reader::new(signals);
            while let Ok(signal) = Signal::decode(&mut reader) {
                let at = self.room_here(signal.tenant, signal.room).filter(|_| has_portable_body(&signal));
                at.into_iter().for_each(|at| by_room.entry(at).or_default().push(signal));
            }
        }
        for (at, signals) in by_room {
            self.push_signals(at, &signals, effects);
        }
    }

    fn push_signals(&mut self, at: usize, signals: &[Signal<'_>], effects: &mut EdgeEffects) {
        let Some(room) = self.rooms.get(at) else { return };
        let (mut encoded, budget) = (BTreeMap::new(), self.config.limits.send_queue as usize / 2);
        for connection in &room.subscribers {
            let Some(client) = self.connections.get_mut(connection) else { continue };
            let is_live = client.subscription(at).is_some_and(|one| one.state == SubscriptionState::Live);
            let keeps_up = client.queued < budget && client.unread_batches < UNREAD_MAX;
            if !is_live || !keeps_up || client.transport != Transport::WebSocket {
                continue;
            }
            let format = client.format();
            let encode = || {
                let mut frames = Vec::new();
                for signal in signals {
                    let push = format.frame(&mut self.shared, self.cluster, |out| write_push(out, signal));
                    if frames.len() + push.len() > ROOM_TURN_MAX {
                        break;
                    }
                    frames.extend_from_slice(push);
                }
                self.pool.has_plenty(frames.len(), 1).then(|| share(&frames, &self.pool)).flatten()
            };
            if let Some(bytes) = encoded.entry(format).or_insert_with(encode) {
                client.unread_batches += 1;
                self.busy.note(*connection, client, self.now.mono);
                client.share(*connection, bytes, effects);
            }
        }
    }

    /// Passes the entries among an op's events to the external bus, if it wants them.
    pub(super) fn copy_events(&mut self, events: &[u8]) {
        let Some(bus) = self.signals.bus.as_ref().filter(|bus| bus.wants_events()) else { return };
        let (mut reader, out) = (Reader::new(events), &mut self.shared);
        while !reader.is_empty() {
            // An event of another kind is skipped whole.
            let (event, Ok(_)) = (RoomEvent::decode(&mut reader.clone()), reader.long()) else { return };
            let Ok(RoomEvent::Message(message)) = event else { continue };
            out.clear();
            text::text(out, "{\"tenant\":");
            text::number(out, u64::from(message.tenant.0));
            text::text(out, ",\"room\":");
            text::string(out, message.room);
            text::text(out, ",\"event\":");
            text::event(out, self.shard.id, &message);
            out.push(b'}');
            bus.send_event(message.tenant, message.room, out);
        }
    }
}

/// The body is checked again, because others may write to an external bus.
fn has_portable_body(signal: &Signal<'_>) -> bool {
    serde_json::from_slice::<&RawValue>(signal.body).is_ok_and(|body| check_portable(body.get()).is_ok())
}

fn write_push(out: &mut Vec<u8>, signal: &Signal<'_>) {
    text::text(out, "{\"push\":{\"room\":");
    text::string(out, signal.room);
    text::text(out, ",\"signal\":{\"user\":");
    text::string(out, signal.user);
    text::text(out, ",\"body\":");
    out.extend_from_slice(signal.body.trim_ascii());
    text::text(out, "}}}");
}
