//! The shards that the edge has open. It opens one when something needs it, and closes it after a minute without use.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::sync::atomic::Ordering;
use core::time::Duration;

use litemap::LiteMap;

use super::api::{Refusal, Since};
use super::cursors::PositionCheck;
use super::env::{EdgeTimer, Env};
use super::fanout::{Inboxes, Rooms, ShardPresence, ShardSignals};
use super::upstream::{Purpose, Session, Upstream};
use super::webhooks::ShardWebhooks;
use crate::edge::api::Forks;
use crate::errors::ErrorCode;
use crate::order::Collect as _;
use crate::shard::map::SYSTEM;
use crate::types::{ClusterId, ConnectionId, Instant, ShardId, TenantId};
use crate::wire::filter::FilterKey;

/// A shard that nothing has needed for this long is closed, which frees the edge's session there.
const IDLE: Duration = Duration::from_secs(60);

/// Each component's state for one shard.
#[derive(Debug)]
pub(crate) struct Shard {
    pub(crate) upstream: Upstream,
    pub(crate) presence: ShardPresence,
    pub(crate) inboxes: Inboxes,
    pub(crate) signals: ShardSignals,
    pub(crate) webhooks: ShardWebhooks,
    /// Only the shard of the configuration is kept while it is closed.
    is_open: bool,
}

impl Shard {
    fn new(upstream: Upstream) -> Self {
        let (presence, inboxes, signals, webhooks) = Default::default();
        Self { upstream, presence, inboxes, signals, webhooks, is_open: true }
    }

    pub(crate) fn deadline(&self) -> (Instant, EdgeTimer) {
        let others = [self.inboxes.deadline(), self.signals.deadline(), self.webhooks.deadline()];
        others.into_iter().flatten().map(|at| (at, EdgeTimer::Ping)).fold(self.upstream.deadline(), Ord::min)
    }

    fn has_work(&self) -> bool {
        let has_requests = self.upstream.session.holds() != (0, 0) || self.presence.has_reports();
        has_requests
            || !self.upstream.parked.is_empty()
            || self.upstream.reads.holds() > 0
            || self.inboxes.has_users()
            || self.webhooks.has_hooks()
    }
}

#[derive(Debug)]
pub(crate) struct Shards {
    /// The shard of the configuration. It is the only one in a cluster without a directory.
    configured: Box<Shard>,
    others: LiteMap<ShardId, Box<Shard>>,
    /// The last session with each shard that was closed. It must not be adopted again.
    ended: LiteMap<ShardId, u64>,
    /// The tenants whose revocations the edge follows.
    served: BTreeSet<TenantId>,
    /// The shard that was last opened only to see whether any is reachable.
    probed: ShardId,
    filters: bool,
}

impl Shards {
    pub(crate) fn new(env: &Env) -> Self {
        let upstream = Upstream::new(env, env.config.shard, &env.config.replicas, env.pool.clone());
        let (others, ended, served, probed) = Default::default();
        Self { configured: Shard::new(upstream).into(), others, ended, served, probed, filters: false }
    }

    /// The link to the shard of the configuration, even if it is closed.
    pub(crate) fn configured(&self) -> &Upstream {
        &self.configured.upstream
    }

    /// A shard that is open, or that of the configuration.
    pub(crate) fn get_mut(&mut self, id: ShardId) -> &mut Shard {
        if self.configured.upstream.id == id {
            return &mut self.configured;
        }
        self.others.get_mut(&id).expect("shards close only between events")
    }

    /// The link to a shard, if it is open.
    pub(crate) fn upstream(&self, id: ShardId) -> Option<&Upstream> {
        let shard =
            if self.configured.upstream.id == id { &self.configured } else { self.others.get(&id)? };
        shard.is_open.then_some(&shard.upstream)
    }

    /// The open shards, that of the configuration first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Shard> {
        let all = core::iter::once(&self.configured).chain(self.others.values());
        all.map(|shard| &**shard).filter(|shard| shard.is_open)
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Shard> {
        let all =
            core::iter::once(&mut self.configured).chain(self.others.iter_mut().map(|(_, shard)| shard));
        all.map(|shard| &mut **shard).filter(|shard| shard.is_open)
    }

    pub(crate) fn upstreams(&self) -> impl Iterator<Item = &Upstream> {
        self.iter().map(|shard| &shard.upstream)
    }

    /// The open shard with the lowest number above `after`.
    pub(crate) fn next(&self, after: Option<ShardId>) -> Option<ShardId> {
        let configured =
            Some(self.configured.upstream.id).filter(|id| self.configured.is_open && Some(*id) > after);
        let index = self.others.as_slice().partition_point(|(id, _)| Some(*id) <= after);
        let other = self.others.get_indexed(index);
        other.map(|(id, _)| *id).into_iter().chain(configured).min()
    }

    /// Opens a shard if it is closed, and counts that as a use.
    pub(crate) fn open(&mut self, env: &Env, rooms: &Rooms, id: ShardId) -> &mut Shard {
        if self.upstream(id).is_none() {
            self.add(env, rooms, id);
        }
        let shard = self.get_mut(id);
        shard.upstream.mark_used(env.now.mono);
        shard
    }

    #[cold]
    fn add(&mut self, env: &Env, rooms: &Rooms, id: ShardId) {
        // A new shard has inherited the sessions of its source.
        let last =
            self.ended.remove(&id).unwrap_or(env.routing.splits().origin(id).map_or(0, |_| Session::UNKNOWN));
        let shard = Shard::new(Upstream::on_demand(env, id, last)).into();
        if id == env.config.shard {
            self.configured = shard;
        } else {
            self.others.insert(id, shard);
        }
        self.update_filter(env, rooms, id);
    }

    pub(crate) fn filter_feeds(&mut self) {
        self.filters = true;
    }

    /// Gives a shard's feed the keys that the components need, once the shard supports a filter.
    pub(crate) fn update_filter(&mut self, env: &Env, rooms: &Rooms, id: ShardId) {
        let (filters, Shard { upstream, inboxes, webhooks, .. }) = (self.filters, self.get_mut(id));
        if filters && upstream.support.has_rooms() {
            let senders =
                webhooks.sending_tenants().flat_map(|tenant| [tenant, SYSTEM].map(FilterKey::tenant));
            // Until it has seen a member, the edge loads nobody's memberships.
            let members = (!upstream.support.has_members()).then_some(FilterKey::MEMBERS);
            let keys = rooms.keys(id).chain(inboxes.keys()).chain(senders).chain(members);
            upstream.interest.update(keys, env.now.mono);
        }
    }

    /// Keeps the shard with a tenant's revocations open.
    pub(crate) fn serve(&mut self, tenant: TenantId) {
        self.served.insert(tenant);
    }

    pub(crate) fn served(&self) -> &BTreeSet<TenantId> {
        &self.served
    }

    /// Whether one of a tenant's shards is known, or else likely, to execute no guards.
    pub(crate) fn has_lenient_shard(&self, env: &Env, tenant: TenantId) -> bool {
        let is_lenient = |id: &ShardId| match self.upstream(*id).map(|shard| &shard.support) {
            Some(support) if support.is_loaded() => !support.rules().guards,
            _ => env.routing.map().is_some_and(|map| !map.is_extended),
        };
        env.routing.shards_of(tenant).iter().any(is_lenient)
    }

    /// Whether one of a tenant's shards is known to run a release before 4.
    pub(crate) fn has_shard_before_release_4(&self, env: &Env, tenant: TenantId) -> bool {
        let mut open = env.routing.shards_of(tenant).iter().filter_map(|id| self.upstream(*id));
        open.any(|shard| shard.support.is_loaded() && !shard.support.rules().content)
    }

    /// Drops the reads that match, on every shard.
    pub(crate) fn forget_reads(&mut self, matches: &dyn Fn(Option<ConnectionId>, Purpose) -> bool) {
        self.iter_mut().for_each(|shard| shard.upstream.reads.forget(matches));
    }

    /// Whether the edge can serve: it reaches some shard, and has had time to load the revocations.
    pub(crate) fn can_serve(&self, env: &Env, has_been_ready: bool) -> bool {
        let now = env.now.mono;
        let Some(map) = env.routing.map() else {
            return self.configured().session.reaches_primary(now) && self.configured().support.is_loaded();
        };
        let is_loading =
            |shard: &Upstream| !shard.support.is_loaded() && shard.age(now) < env.timeouts.not_ready;
        let mut homes =
            self.served.iter().filter_map(|tenant| self.upstream(env.routing.home(*tenant).ok()?));
        (map.is_complete || map.is_migrating)
            && self.upstreams().any(|shard| shard.session.reaches_primary(now))
            && (has_been_ready || !homes.any(is_loading))
    }

    /// Opens, or keeps open, the shards that are needed without a command.
    pub(crate) fn open_needed(&mut self, env: &Env, rooms: &Rooms, needs_all: bool) {
        let Some(map) = env.routing.map() else { return };
        let mut needed = self.served.iter().filter_map(|tenant| env.routing.home(*tenant).ok()).collect_set();
        let with_tenants = map.tenants.values().flat_map(|tenant| &tenant.shards).copied().collect_set();
        let (now, silent) = (env.now.mono, env.timeouts.primary_silent);
        let answering =
            self.upstreams().find(|shard| shard.session.has_answered(now, silent) || shard.age(now) < silent);
        // Readiness needs one shard that answers.
        if let Some(shard) = answering {
            needed.insert(shard.id);
        } else if let Some(&next) = with_tenants.iter().find(|id| **id > self.probed).or(with_tenants.first())
        {
            self.probed = next;
            needed.insert(next);
        }
        if needs_all {
            needed.extend(with_tenants);
        }
        for id in needed {
            self.open(env, rooms, id);
        }
    }

    /// Closes the shards that nothing has needed for a while.
    pub(crate) fn close_idle(&mut self, env: &Env, rooms: &Rooms) {
        let is_idle = |it: &&Upstream| env.routing.map().is_some() && it.unused_for(env.now.mono) >= IDLE;
        for id in self.upstreams().filter(is_idle).map(|shard| shard.id).collect::<Vec<_>>() {
            if self.get_mut(id).has_work() || rooms.keys(id).next().is_some() {
                self.open(env, rooms, id);
            } else {
                self.close(id);
            }
        }
    }

    fn close(&mut self, id: ShardId) {
        let session = self.others.remove(&id).as_ref().unwrap_or(&self.configured).upstream.session.last();
        self.ended.insert(id, session);
        self.configured.is_open &= self.configured.upstream.id != id;
    }

    /// Starts over with a shard that has forked. No connection may be using it.
    pub(crate) fn forget(&mut self, env: &Env, rooms: &Rooms, id: ShardId) {
        let feed = self.upstream(id).map(|shard| shard.feed.clone());
        if feed.is_some() {
            self.close(id);
        }
        if let Some(last @ 1..) = self.ended.get_mut(&id) {
            *last = Session::UNKNOWN;
        }
        if let Some(feed) = feed {
            self.open(env, rooms, id).upstream.feed.inherit(&feed);
        }
    }

    /// The forks since a client saw the id `seen`, or `None` if that is another cluster's.
    pub(crate) fn forks_since(
        &self,
        env: &Env,
        tenant: TenantId,
        seen: ClusterId,
    ) -> Result<Option<Forks>, Refusal> {
        if let Some(forks) = env.lineage().since(env.config.cluster, seen) {
            return Ok(Some(forks));
        }

        let rank = env.routing.map().map(|map| map.fork_rank).unwrap_or_default();
        if rank.precedes(env.config.cluster, seen) {
            let cause = "the edge has yet to learn of the recovery or promotion with this cluster id";
            env.later_history_refusals.fetch_add(1, Ordering::Relaxed);
            return Err(Refusal::because(ErrorCode::Behind, cause));
        }

        // A fork has no rank if version 0.1.2 has made it, or if the cluster has no directory.
        let is_silent =
            |shard: &Upstream| !shard.session.has_answered(env.now.mono, env.timeouts.primary_silent);
        if env.routing.shards_of(tenant).iter().filter_map(|id| self.upstream(*id)).any(is_silent) {
            let cause = "the edge does not know this cluster id, and cannot reach a shard";
            return Err(Refusal::because(ErrorCode::Behind, cause));
        }
        Ok(None)
    }

    /// The check that a position in one of a shard's rooms needs, if any.
    pub(crate) fn position_check(
        &self,
        env: &Env,
        (tenant, shard): (TenantId, ShardId),
        since: &Since,
    ) -> Result<Option<Box<PositionCheck>>, Refusal> {
        let Since::Position { seq, origin: Some(origin), .. } = since else { return Ok(None) };
        let seen = origin.cluster.unwrap_or(env.cluster());
        let forks = self.forks_since(env, tenant, seen)?.ok_or(ErrorCode::ClusterReplaced)?;
        Ok(PositionCheck::new(*seq, origin.chain, earliest_fork(env, shard, seen, &forks)))
    }

    /// The last op that a shard has certainly kept of the history with the id `seen`, or `None` if it has kept all.
    /// Nothing is certain about the history of another cluster.
    pub(crate) fn kept_op(
        &self,
        env: &Env,
        tenant: TenantId,
        shard: ShardId,
        seen: ClusterId,
    ) -> Result<Option<u64>, Refusal> {
        let forks = self.forks_since(env, tenant, seen)?;
        Ok(forks.map_or(Some(0), |forks| earliest_fork(env, shard, seen, &forks)))
    }
}

/// The lowest op at which a shard has forked since the id `seen`, also as part of a shard from which it was split.
fn earliest_fork(env: &Env, shard: ShardId, seen: ClusterId, forks: &Forks) -> Option<u64> {
    let inherited =
        env.routing.splits().ancestry(shard).filter_map(|split| env.lineage().before_split(seen, split));
    inherited.chain(forks.get(&shard).copied()).min()
}
