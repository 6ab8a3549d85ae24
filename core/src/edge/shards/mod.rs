//! The edge's shards: which one a room is on, and the state that the edge keeps for each while it needs it.
//!
//! Invariant: shards share no queue, table or request buffer, so one that is down or slow delays only its own rooms (I60).
//!
//! All code for one shard works on `Edge::shard`. [`Edge::on_shard`] makes a shard that one for the length of a call.
//! Between events it is the shard of the edge's configuration.

mod floors;
mod frames;
mod interest;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Bound;
use core::time::Duration;

pub(super) use self::floors::Floors;
use self::interest::Interest;
use super::feed::Feed;
use super::managed::{Inboxes, Support};
use super::presence::ShardPresence;
use super::reads::Reads;
use super::refusal::Refusal;
use super::session::Session;
use super::signals::ShardSignals;
use super::webhooks::ShardWebhooks;
use super::{Edge, EdgeConfig, EdgeTimeouts, EdgeTimer};
use crate::errors::ErrorCode;
use crate::io::{CloseCode, EdgeEffects};
use crate::pool::Pool;
use crate::replay::Windows;
use crate::shard::map::{FIRST_SHARD, ShardMap, shard_among};
use crate::shard::membership::{MEMBERS_MAX, Members};
use crate::types::{ConnectionId, Instant, Now, ShardId, TenantId};

/// A shard that nothing has needed for this long is closed, which frees the edge's session there.
const IDLE: Duration = Duration::from_secs(60);

/// The edge's state for one shard.
#[derive(Debug)]
pub(super) struct Upstream {
    pub(super) id: ShardId,
    /// Only the shard of the configuration stays in place while it is closed.
    is_open: bool,
    opened: Instant,
    used: Instant,
    /// The buffers of its requests and queries.
    pub(super) pool: Pool,
    pub(super) session: Session,
    pub(super) members: Option<Members>,
    pub(super) windows: Windows,
    pub(super) feed: Feed,
    pub(super) follow_at: Instant,
    pub(super) interest: Interest,
    pub(super) reads: Reads,
    pub(super) presence: ShardPresence,
    pub(super) support: Support,
    pub(super) inboxes: Inboxes,
    pub(super) signals: ShardSignals,
    pub(super) webhooks: ShardWebhooks,
}

impl Upstream {
    pub(super) fn new(config: &EdgeConfig, timeouts: EdgeTimeouts, pool: Pool, now: Instant) -> Box<Self> {
        Box::new(Self {
            id: config.shard,
            is_open: true,
            opened: now,
            used: now,
            pool,
            session: Session::new(config, timeouts),
            members: None,
            windows: Windows::new(if config.hears_once { 2 * MEMBERS_MAX } else { 0 }),
            feed: Feed::new(timeouts, now),
            follow_at: now,
            interest: Interest::default(),
            reads: Reads::default(),
            presence: ShardPresence::default(),
            support: Support::default(),
            inboxes: Inboxes::default(),
            signals: ShardSignals::default(),
            webhooks: ShardWebhooks::default(),
        })
    }

    pub(super) fn deadline(&self) -> (Instant, EdgeTimer) {
        let again = [self.session.deadline(), self.reads.deadline()].into_iter().flatten().min();
        let rest = [
            self.support.deadline(),
            self.inboxes.deadline(),
            self.signals.deadline(),
            self.webhooks.deadline(),
            self.interest.due,
        ];
        let rest = rest.into_iter().flatten().min().map(|at| (at, EdgeTimer::Ping));
        [again.map(|at| (at, EdgeTimer::Resend)), rest]
            .into_iter()
            .flatten()
            .fold((self.follow_at, EdgeTimer::Follow), Ord::min)
    }

    fn has_work(&self) -> bool {
        let has_requests = self.session.holds() != (0, 0) || !self.presence.unreported.is_empty();
        has_requests || self.reads.holds() > 0 || self.inboxes.has_users() || self.webhooks.has_hooks()
    }
}

/// The directory's map, and every shard but the current one.
#[derive(Debug, Default)]
pub(super) struct Shards {
    /// `None` in a cluster without a directory.
    pub(super) map: Option<ShardMap>,
    others: BTreeMap<ShardId, Box<Upstream>>,
    /// The last session with each shard that was closed. It must not be adopted again.
    ended: BTreeMap<ShardId, u64>,
    /// The tenants whose revocations the edge follows.
    pub(super) served: BTreeSet<TenantId>,
    /// The shard that was last opened only to see whether any is reachable.
    probed: ShardId,
    pub(super) filters: bool,
}

impl Edge {
    /// Makes the edge serve the shards of a directory, or updates what it knows of them. Clients of a tenant that had
    /// other shards before are asked to reconnect in the next turn.
    pub fn set_shard_map(&mut self, now: Now, map: ShardMap) {
        self.now = now;
        let changes = |tenant| self.shards_of(tenant) != map.shards_of(tenant);
        let moved = self
            .connections
            .iter()
            .filter(|(_, client)| client.user.as_ref().is_some_and(|user| changes(user.tenant)));
        let is_rerouted = self
            .shards
            .map
            .as_ref()
            .is_none_or(|old| (&old.tenants, old.is_migrating) != (&map.tenants, map.is_migrating));
        let moved: Vec<ConnectionId> =
            moved.map(|(id, _)| *id).take(if is_rerouted { usize::MAX } else { 0 }).collect();
        let mut effects = core::mem::take(&mut self.deferred);
        for connection in moved {
            self.send_error(connection, 0, ErrorCode::GoingAway, &mut effects);
            self.close(connection, CloseCode::GOING_AWAY, &mut effects);
        }
        self.deferred = effects;
        let old = self.shards.map.replace(map);
        self.each_shard(|edge| {
            let (shard, map) = (&mut *edge.shard, edge.shards.map.as_ref().expect("just set"));
            if map.is_complete {
                shard.support.assume_rooms();
            }
            let replicas = map.replicas.get(&shard.id);
            if let Some(replicas) =
                replicas.filter(|_| replicas != old.as_ref().and_then(|old| old.replicas.get(&shard.id)))
            {
                shard.session.on_placement(replicas, now.mono);
                edge.leave_removed_replica();
            }
        });
        if is_rerouted {
            self.place_webhooks();
            self.open_needed_shards();
        }
    }

    /// The shards for which the edge has a session and a feed.
    pub fn open_shards(&self) -> impl Iterator<Item = ShardId> {
        self.upstreams().map(|shard| shard.id)
    }

    /// The open shards, in no particular order.
    pub(super) fn upstreams(&self) -> impl Iterator<Item = &Upstream> {
        core::iter::once(&self.shard)
            .chain(self.shards.others.values())
            .filter(|shard| shard.is_open)
            .map(|shard| &**shard)
    }

    pub(super) fn upstream(&self, id: ShardId) -> Option<&Upstream> {
        let shard = if self.shard.id == id { Some(&self.shard) } else { self.shards.others.get(&id) };
        shard.filter(|shard| shard.is_open).map(|shard| &**shard)
    }

    pub(super) fn shards_of(&self, tenant: TenantId) -> &[ShardId] {
        self.shards
            .map
            .as_ref()
            .map_or(core::slice::from_ref(&self.config.shard), |map| map.shards_of(tenant))
    }

    /// The shard of a room.
    pub(super) fn route(&self, tenant: TenantId, room: &str) -> Result<ShardId, ErrorCode> {
        let shards = Some(self.shards_of(tenant)).filter(|shards| !shards.is_empty());
        shards.map(|shards| shard_among(shards, room)).ok_or(ErrorCode::TenantUnplaced)
    }

    /// The shard that has a tenant's revocations.
    pub(super) fn home(&self, tenant: TenantId) -> Result<ShardId, ErrorCode> {
        self.shards_of(tenant).first().copied().ok_or(ErrorCode::TenantUnplaced)
    }

    /// The number under which clients give their floor for a shard. Without a directory, the only shard is the first.
    pub(super) fn floor_name(&self, shard: ShardId) -> ShardId {
        if self.shards.map.is_some() { shard } else { FIRST_SHARD }
    }

    /// Runs `work` with `id` as the current shard, which is opened if it is not.
    pub(super) fn on_shard<T>(&mut self, id: ShardId, work: impl FnOnce(&mut Self) -> T) -> T {
        let before = self.enter(id);
        self.shard.used = self.now.mono;
        let result = work(self);
        self.switch(before);
        result
    }

    /// Runs `work` with `id` as the current shard, if that is open. It does not count as a use of the shard.
    pub(super) fn if_open(&mut self, id: ShardId, work: impl FnOnce(&mut Self)) -> bool {
        let is_open = self.upstream(id).is_some();
        if is_open {
            let before = self.switch(id);
            work(self);
            self.switch(before);
        }
        is_open
    }

    /// Runs `work` with each open shard as the current one, in the order of their numbers.
    pub(super) fn each_shard(&mut self, mut work: impl FnMut(&mut Self)) {
        let (before, mut after) = (self.shard.id, Bound::Unbounded);
        while let Some(id) = self.next_shard(after) {
            self.switch(id);
            if self.shard.is_open {
                work(self);
            }
            after = Bound::Excluded(id);
        }
        self.switch(before);
    }

    /// Runs `work` with each of a tenant's shards as the current one.
    pub(super) fn each_shard_of(&mut self, tenant: TenantId, mut work: impl FnMut(&mut Self)) {
        for at in 0..self.shards_of(tenant).len() {
            self.on_shard(self.shards_of(tenant)[at], &mut work);
        }
    }

    fn next_shard(&self, after: Bound<ShardId>) -> Option<ShardId> {
        let current =
            Some(self.shard.id).filter(|id| !matches!(after, Bound::Excluded(after) if *id <= after));
        self.shards
            .others
            .range((after, Bound::Unbounded))
            .next()
            .map(|(id, _)| *id)
            .into_iter()
            .chain(current)
            .min()
    }

    /// Makes a known shard the current one, and returns the previous.
    fn switch(&mut self, id: ShardId) -> ShardId {
        let before = self.shard.id;
        if id != before {
            let next = self.shards.others.remove(&id).expect("shards close only between events");
            self.shards.others.insert(before, core::mem::replace(&mut self.shard, next));
        }
        before
    }

    fn enter(&mut self, id: ShardId) -> ShardId {
        if self.upstream(id).is_some() {
            return self.switch(id);
        }
        let upstream = self.new_upstream(id);
        if id == self.shard.id {
            self.shard = upstream;
        } else {
            self.shards.others.insert(id, upstream);
        }
        let before = self.switch(id);
        self.update_interest();
        before
    }

    fn new_upstream(&mut self, id: ShardId) -> Box<Upstream> {
        let replicas =
            self.shards.map.as_ref().and_then(|map| map.replicas.get(&id)).unwrap_or(&self.config.replicas);
        let EdgeConfig { cluster, edge, demo, limits, hears_once, .. } = self.config;
        let config = EdgeConfig {
            cluster,
            edge,
            shard: id,
            replicas: replicas.clone(),
            tokens: Vec::new(),
            demo,
            limits,
            hears_once,
        };
        let mut shard =
            Upstream::new(&config, self.timeouts, Pool::lazy(&limits.shard_classes()), self.now.mono);
        shard.session.resume_after(self.shards.ended.remove(&id).unwrap_or(0));
        shard.feed.follow_first_to_answer(config.replicas[0]);
        // A shard gets tenants only once it runs release 2.
        if self.shards.map.is_some() {
            shard.support.assume_rooms();
        }
        shard
    }

    /// Checks that a tenant has shards and, for a signed token, that its revocations are loaded.
    pub(super) fn check_tenant(&mut self, tenant: TenantId, is_signed: bool) -> Result<(), Refusal> {
        let home = self.home(tenant)?;
        if !is_signed {
            return Ok(());
        }
        self.shards.served.insert(tenant);
        let cause = "the edge has not loaded the tenant's revocations yet";
        if self.on_shard(home, |edge| edge.knows_shard()) {
            Ok(())
        } else {
            Err(Refusal::because(ErrorCode::Behind, cause))
        }
    }

    /// Whether an edge with a directory can serve: it reaches some shard, and has had time to load the revocations.
    pub(super) fn serves_some_shard(&self, map: &ShardMap) -> bool {
        let now = self.now.mono;
        let is_loading = |shard: &Upstream| {
            !shard.support.is_loaded() && now.since(shard.opened) < self.timeouts.not_ready
        };
        let mut homes =
            self.shards.served.iter().filter_map(|tenant| self.upstream(self.home(*tenant).ok()?));
        (map.is_complete || map.is_migrating)
            && self.upstreams().any(|shard| shard.session.hears_primary(now))
            && (self.has_been_ready || !homes.any(is_loading))
    }

    /// Opens, or keeps open, the shards that are needed without a command.
    pub(super) fn open_needed_shards(&mut self) {
        let Some(map) = &self.shards.map else { return };
        let mut needed: BTreeSet<ShardId> =
            self.shards.served.iter().filter_map(|tenant| self.home(*tenant).ok()).collect();
        let with_tenants: BTreeSet<ShardId> =
            map.tenants.values().flat_map(|tenant| &tenant.shards).copied().collect();
        let (now, silent) = (self.now.mono, self.timeouts.primary_silent);
        let answering = self
            .upstreams()
            .find(|shard| shard.session.has_answered(now, silent) || now.since(shard.opened) < silent);
        // Readiness needs one shard that answers.
        if let Some(shard) = answering {
            needed.insert(shard.id);
        } else if let Some(&next) =
            with_tenants.iter().find(|id| **id > self.shards.probed).or(with_tenants.first())
        {
            self.shards.probed = next;
            needed.insert(next);
        }
        if self.copies_events() {
            needed.extend(with_tenants);
        }
        needed.into_iter().for_each(|id| self.on_shard(id, |_| {}));
    }

    /// Closes the shards that nothing has needed for a while. The shard of the configuration must be the current one.
    pub(super) fn close_idle_shards(&mut self) {
        let now = self.now.mono;
        let is_idle = |shard: &&Upstream| self.shards.map.is_some() && now.since(shard.used) >= IDLE;
        for id in self.upstreams().filter(is_idle).map(|shard| shard.id).collect::<Vec<_>>() {
            if self.upstream(id).is_some_and(Upstream::has_work)
                || self.rooms.iter_mut().any(|(_, room)| room.shard == id)
            {
                self.on_shard(id, |_| {});
                continue;
            }
            self.close_shard(id);
        }
    }

    fn close_shard(&mut self, id: ShardId) {
        let session = self.shards.others.remove(&id).as_ref().unwrap_or(&self.shard).session.last();
        self.shards.ended.insert(id, session);
        self.shard.is_open &= self.shard.id != id;
    }

    /// Starts over with a shard that has forked. No connection may be using it.
    pub(super) fn forget_shard(&mut self, id: ShardId) {
        let preferred = self.upstream(id).map(|shard| shard.feed.preferred);
        if preferred.is_some() {
            self.close_shard(id);
        }
        if let Some(last @ 1..) = self.shards.ended.get_mut(&id) {
            *last = Session::UNKNOWN;
        }
        if let Some(preferred) = preferred {
            self.on_shard(id, |edge| edge.shard.feed.preferred = preferred);
        }
    }

    /// Sends the effects of calls that had nowhere to put them.
    pub(super) fn flush_deferred(&mut self, effects: &mut EdgeEffects) {
        effects.append(&mut self.deferred);
    }
}
