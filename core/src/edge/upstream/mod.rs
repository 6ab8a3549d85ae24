//! The edge's link to one shard: its session for writes, its reads, and its feed of committed ops.
//!
//! Invariant: shards share no queue, table or request buffer, so one that is down or slow delays only its own rooms (I60).

mod feed;
mod interest;
mod parents;
mod pending;
mod reads;
mod rest;
mod session;
mod support;

use core::time::Duration;

use rand_chacha::rand_core::Rng as _;

use self::feed::{Feed, FeedStep};
pub(crate) use self::interest::Interest;
use self::parents::Parked;
pub(crate) use self::pending::{
    Held, KeySearch, NOBODY, Purpose, Signatures, Step, Waiter, Waiting, WebhookRead,
};
use self::reads::Reads;
pub(crate) use self::reads::{Answer, NewRead, Question, Read};
use self::rest::Rest;
pub use self::session::AdmissionEvent;
pub(crate) use self::session::{Answered, Session};
use self::support::Support;
use super::env::{EdgeTimer, Env};
use crate::io::EdgeEffect;
use crate::pool::{Pool, SharedBuffer};
use crate::replay::Windows;
use crate::shard::map::ShardMap;
use crate::shard::membership::{MEMBERS_MAX, Members};
use crate::types::{Address, Instant, ReplicaId, ShardId};
use crate::wire::codec::Reader;
use crate::wire::flags::audience::HAS_SUBSCRIBERS;
use crate::wire::flags::follow;
use crate::wire::flags::pong_client::NORMAL;
use crate::wire::flags::relay::PASSED_ON;
use crate::wire::frame::{Command, Frame};
use crate::wire::rooms::Guarded;

#[derive(Debug)]
pub(crate) struct Upstream {
    pub(crate) id: ShardId,
    pub(crate) session: Session,
    pub(crate) feed: Feed,
    pub(crate) interest: Interest,
    pub(crate) reads: Reads,
    pub(crate) parked: Parked,
    pub(crate) support: Support,
    /// The buffers of its requests and queries.
    pool: Pool,
    members: Option<Members>,
    windows: Windows,
    follow_at: Instant,
    rest: Rest,
    /// The highest op in a reply, which may be ahead of the feed.
    acknowledged: u64,
    opened: Instant,
    used: Instant,
}

/// What a replica's frame means for the rest of the edge.
pub(crate) enum Received {
    Nothing,
    Reply(Answered),
    /// The shard has no session for this edge.
    Refused,
    Events,
    /// The feed has skipped the ops after this one.
    Jump(u64),
    Answer,
    Signals,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FollowReason {
    NewStream,
    Update,
    /// A renewal that may wait for those of other shards.
    Routine,
}

impl Upstream {
    pub(crate) fn new(env: &Env, id: ShardId, replicas: &[ReplicaId], pool: Pool) -> Self {
        let now = env.now.mono;
        Self {
            id,
            session: Session::new(env, id, replicas),
            feed: Feed::new(env.timeouts, now),
            interest: Interest::default(),
            reads: Reads::default(),
            parked: Parked::default(),
            support: Support::default(),
            pool,
            members: None,
            windows: Windows::new(if env.config.hears_once { 2 * MEMBERS_MAX } else { 0 }),
            follow_at: now,
            rest: Rest::default(),
            acknowledged: 0,
            opened: now,
            used: now,
        }
    }

    /// The link to a shard that is opened after the start. `last_session` may still exist there.
    pub(crate) fn on_demand(env: &Env, id: ShardId, last_session: u64) -> Self {
        let replicas =
            env.routing.map().and_then(|map| map.replicas.get(&id)).unwrap_or(&env.config.replicas);
        let mut upstream = Self::new(env, id, replicas, Pool::lazy(&env.config.limits.shard_classes()));
        upstream.session.resume_after(last_session);
        upstream.feed.follow_first_to_answer(replicas[0]);
        if let Some(map) = env.routing.map() {
            upstream.support.assume(map);
            upstream.session.set_regions(map, env.now.mono);
        }
        upstream
    }

    pub(crate) fn age(&self, now: Instant) -> Duration {
        now.since(self.opened)
    }

    pub(crate) fn unused_for(&self, now: Instant) -> Duration {
        now.since(self.used)
    }

    pub(crate) fn mark_used(&mut self, now: Instant) {
        self.used = now;
    }

    pub(crate) fn members(&self) -> Option<&Members> {
        self.members.as_ref()
    }

    /// The number of senders in the replay filter, and its limit.
    pub(crate) fn senders(&self) -> (usize, usize) {
        self.windows.holds()
    }

    pub(crate) fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    pub(crate) fn acknowledge(&mut self, op: u64) {
        self.acknowledged = self.acknowledged.max(op);
    }

    pub(crate) fn set_has_subscribers(&mut self, has_subscribers: bool) {
        // The replica learns of a change from the next renewal.
        if core::mem::replace(&mut self.feed.has_subscribers, has_subscribers) != has_subscribers {
            self.rest = Rest::default();
        }
    }

    pub(crate) fn deadline(&self) -> (Instant, EdgeTimer) {
        let resend = [self.session.deadline(), self.reads.deadline()].into_iter().flatten().min();
        let other = [self.support.deadline(), self.interest.due].into_iter().flatten().min();
        let timers = [resend.map(|at| (at, EdgeTimer::Resend)), other.map(|at| (at, EdgeTimer::Ping))];
        timers.into_iter().flatten().fold((self.follow_at, EdgeTimer::Follow), Ord::min)
    }

    /// Queues a command. Returns false if the queue or the pool is full.
    pub(crate) fn submit(&mut self, env: &Env, command: &Guarded<'_>, waiter: Waiter) -> bool {
        self.session.push(command, waiter, env.now.mono, &self.pool)
    }

    pub(crate) fn send_requests(&mut self, env: &mut Env) {
        if !self.parked.is_empty() {
            self.advance_parked(env);
        }
        self.session.turn_ended(env.now.mono, &self.pool, &mut env.effects);
    }

    pub(crate) fn send_signals(&self, env: &mut Env, batch: SharedBuffer) {
        let frame = Frame { payload: Some(batch), ..self.session.frame(Command::Signal) };
        env.effects.push(EdgeEffect::Send { to: self.session.address(self.feed.replica), frame });
    }

    pub(crate) fn on_timer(&mut self, env: &mut Env, timer: EdgeTimer) {
        let now = env.now.mono;
        match timer {
            EdgeTimer::Resend => self.session.on_deadline(now, &self.pool, &mut env.effects),
            EdgeTimer::Follow => self.on_renewal_timer(env),
            EdgeTimer::Ping if self.interest.due.is_some_and(|at| at <= now) => self.follow_if_due(env),
            EdgeTimer::Ping => {}
        }
    }

    pub(crate) fn on_peer_reset(&mut self, env: &mut Env, replica: ReplicaId) {
        let now = env.now.mono;
        if replica == self.feed.replica {
            self.feed.switch_to(self.session.next_replica(replica), now);
            self.follow_at = now;
        }
        self.session.on_peer_reset(replica, now, &mut env.effects);
    }

    /// Adopts what the directory's map says about this shard, where that differs from the `old` map.
    pub(crate) fn on_map(&mut self, env: &Env, old: Option<&ShardMap>) {
        let Some(map) = env.routing.map() else { return };
        if map.is_complete {
            self.support.assume(map);
        }
        self.session.set_regions(map, env.now.mono);
        let known = old.and_then(|old| old.replicas.get(&self.id));
        if let Some(replicas) = map.replicas.get(&self.id).filter(|replicas| Some(*replicas) != known) {
            self.session.on_placement(replicas, env.now.mono);
            self.leave_removed_replica(env);
        }
    }

    pub(crate) fn on_frame(&mut self, env: &mut Env, from: Address, frame: &Frame) -> Received {
        let (header, now) = (&frame.header, env.now.mono);
        let is_ours = header.cluster.get() == env.config.cluster.0
            && header.from() == Some(from)
            && header.to() == Some(Address::Edge(env.config.edge));
        if !is_ours
            || self.is_from_before_fork(env, from, header.history_bits())
            || !self.is_new(env, from, frame)
        {
            env.stats.ignored += 1;
            return Received::Nothing;
        }
        match header.command() {
            Command::Reply => return Received::Reply(self.session.on_reply(frame, now)),
            Command::PongClient => {
                self.session.on_pong(frame, now, &self.pool, &mut env.effects);
                self.note_rest_offer(from, header);
                self.on_position(env, from, frame);
            }
            Command::Eviction if self.session.on_eviction(frame, now) => return Received::Refused,
            Command::Eviction => {}
            Command::Committed => return self.on_committed(env, frame),
            Command::Answer => return Received::Answer,
            // A replica that the edge no longer follows may still send a copy.
            Command::Signal if header.follow_id() == self.feed.nonce => return Received::Signals,
            Command::Members => self.on_members(env, frame),
            _ => env.stats.ignored += 1,
        }
        Received::Nothing
    }

    /// Whether a sender may belong to a group that the shard had before a fork. The members of a lost region keep their ids
    /// as mirrors, so only the history tells whether they have learned of it.
    fn is_from_before_fork(&self, env: &Env, from: Address, history: u32) -> bool {
        let session = &self.session;
        env.lineage().forks().iter().rfind(|fork| fork.shard == self.id).is_some_and(|fork| {
            session.copies().all(|replica| session.address(replica) != from)
                || (!session.mirrors.is_empty() && history != fork.history().bits())
        })
    }

    fn on_committed(&mut self, env: &Env, frame: &Frame) -> Received {
        let (header, cursor) = (&frame.header, self.feed.cursor);
        let (is_current, version) = (header.follow_id() == self.feed.nonce, header.filter_version());
        if is_current && !self.interest.accepts(version) {
            self.feed.follow_due |= header.op.get() > cursor;
            return Received::Nothing;
        }
        let step = self.feed.on_committed(frame, env.now.mono);
        if is_current {
            self.interest.confirm(version, self.feed.last_seen());
        }
        self.feed.follow_due |= step == FeedStep::Gap;
        match step {
            FeedStep::Take => Received::Events,
            FeedStep::Reset => Received::Jump(cursor),
            FeedStep::Gap | FeedStep::Old => Received::Nothing,
        }
    }

    /// Passes a replica's own commit position to the feed. A pong relayed from the primary does not describe
    /// its sender.
    fn on_position(&mut self, env: &Env, from: Address, pong: &Frame) {
        let header = &pong.header;
        let is_its_own = header.flags.get() & (PASSED_ON | NORMAL) == NORMAL;
        if let Address::Replica { replica, .. } = from
            && let Some(asked) = header.ping_time()
            && is_its_own
        {
            let is_near = |id| {
                self.session.mirrors.contains(&id) == env.routing.map().is_some_and(|map| map.is_standby)
            };
            let has_regions = !self.session.mirrors.is_empty();
            if has_regions && !is_near(replica) && !self.session.replicas.contains(&replica) {
                return;
            }
            self.feed.spans_regions = has_regions;
            let is_better = env.local_replicas.contains(&from)
                || (has_regions && is_near(replica) && !self.feed.has_preferred(is_near, env.now.mono));
            if is_better && self.feed.preferred.is_none_or(|(it, _)| it != replica) {
                self.feed.prefer(replica, env.now.mono);
            }
            self.feed.on_pong(replica, header.commit.get(), asked, env.now.mono);
        }
    }

    /// The replay filter: whether a frame is new and comes from the sender's current incarnation.
    fn is_new(&mut self, env: &Env, from: Address, frame: &Frame) -> bool {
        let (header, now, session) = (&frame.header, env.now.mono, &self.session);
        let keeps = |other| session.copies().any(|replica| session.address(replica) == other);
        let asked = || header.ping_time().unwrap_or_default();
        self.windows.admit(from, header, now, keeps)
            || (header.command() == Command::PongClient && self.windows.answers(from, header, asked(), now))
    }

    fn on_members(&mut self, env: &mut Env, frame: &Frame) {
        let Ok(members) = Members::decode(&mut Reader::new(frame.body())) else {
            env.stats.ignored += 1;
            return;
        };
        self.session.on_members(&members, env.now.mono);
        self.leave_removed_replica(env);
        if self.members.as_ref().is_none_or(|known| known.number < members.number) {
            self.members = Some(members);
        }
    }

    /// Moves the feed away from a replica that has left its shard. Its node stays up, so no link reports that.
    fn leave_removed_replica(&mut self, env: &Env) {
        if env.routing.map().is_some() && self.session.copies().all(|id| id != self.feed.replica) {
            self.feed.follow_first_to_answer(self.session.primary);
            self.feed.switch_to(self.session.primary, env.now.mono);
            self.follow_at = env.now.mono;
        }
    }

    /// Sends a new follow request with a fresh nonce if one is needed, or else a changed filter.
    pub(crate) fn follow_if_due(&mut self, env: &mut Env) {
        if self.feed.follow_due {
            let nonce = u128::from(env.random.next_u64()) + 1;
            self.feed.followed(nonce, env.now.mono);
            self.send_follow(env, FollowReason::NewStream);
        } else if self.interest.due.is_some_and(|at| at <= env.now.mono) {
            self.send_follow(env, FollowReason::Update);
        }
    }

    fn send_follow(&mut self, env: &mut Env, reason: FollowReason) {
        let is_new = reason == FollowReason::NewStream;
        let mut frame = self.session.frame(Command::Follow);
        frame.header.op = self.feed.wanted().into();
        frame.header.set_follow_id(self.feed.nonce);
        frame.header.flags = if self.feed.has_subscribers { HAS_SUBSCRIBERS } else { 0 }.into();
        frame.payload = self.interest.payload(is_new, self.session.request_max, &self.pool, env.now.mono);
        frame.header.set_filter_version(if frame.payload.is_some() { self.interest.version } else { 0 });

        // A subscriber may be waiting for a changed filter.
        if reason == FollowReason::Routine && frame.payload.is_none() {
            frame.header.flags |= follow::ROUTINE;
        }
        env.effects.push(EdgeEffect::Send { to: self.session.address(self.feed.replica), frame });
    }
}
