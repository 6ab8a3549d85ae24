//! What an edge reports: readiness, measurements, and the occupancy of its queues and tables (I21).

use alloc::vec::Vec;

use super::Edge;
use crate::clock::Standing;
use crate::edge::api::Method;
use crate::edge::config::{EdgeConfig, READS_MAX};
use crate::edge::connections::ConnectionInfo;
use crate::edge::env::{EdgeStats, TrueTime};
use crate::edge::upstream::Upstream;
use crate::edge::webhooks::WebhookStatus;
use crate::errors::REGISTRY;
use crate::metrics::{Histogram, Load};
use crate::types::{Address, ConnectionId, ShardId};
use crate::wire::shares::Share;

/// Number of entries that [`Edge::loads`] returns.
pub const LOADS: usize = 8;

impl Edge {
    /// The name of each method of the client protocol, with those of its members.
    pub fn methods() -> impl Iterator<Item = (&'static str, &'static [&'static str])> {
        Method::rows().map(|row| (row.name, row.members))
    }

    #[must_use]
    pub fn address(&self) -> Address {
        Address::Edge(self.env.config.edge)
    }

    #[must_use]
    pub fn config(&self) -> &EdgeConfig {
        &self.env.config
    }

    /// Each tenant's share of the connections, with [fair shares](Self::set_fair_shares).
    #[must_use]
    pub fn shares(&self) -> Vec<Share> {
        self.connections.shares(&self.env)
    }

    #[must_use]
    pub fn stats(&self) -> EdgeStats {
        EdgeStats {
            connections: self.connections.len() as u64,
            subscriptions: self.rooms.subscriptions(),
            requests_in_flight: self.shards.upstreams().map(|shard| shard.session.in_flight() as u64).sum(),
            ..self.env.stats
        }
    }

    /// How often a client has presented the id of a later fork. Any client can make one up, so this proves nothing.
    #[doc(hidden)]
    #[must_use]
    pub fn later_history_refusals(&self) -> u64 {
        self.env.later_history_refusals.load(core::sync::atomic::Ordering::Relaxed)
    }

    /// The read markers that were resolved from the counts of a page.
    #[doc(hidden)]
    #[must_use]
    pub fn marker_cache_hits(&self) -> u64 {
        self.env.marker_cache_hits
    }

    /// The read markers whose sequence was in no remembered page.
    #[doc(hidden)]
    #[must_use]
    pub fn marker_cache_misses(&self) -> u64 {
        self.env.marker_cache_misses
    }

    /// Readiness: the session is registered, the primary is reachable and has a quorum, the feed has
    /// started, the revocations are loaded, and the edge is not draining. With a directory, one shard
    /// that answers is enough.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        let serves = self.shards.can_serve(&self.env, self.has_been_ready);
        serves && !self.connections.is_draining() && !self.awaits_clock_check()
    }

    /// Whether the edge knows that its open shards have all features of release 3.
    #[must_use]
    pub fn has_all_features(&self) -> bool {
        self.shards.upstreams().all(|shard| shard.support.rules().guards)
    }

    /// Whether the edge knows that its open shards run the newest release. A new shard takes a moment to reach it, and a
    /// client keeps the features of its login.
    #[doc(hidden)]
    #[must_use]
    pub fn has_newest_features(&self) -> bool {
        self.shards.upstreams().all(|shard| shard.support.expected_rules().content)
    }

    /// The age in seconds of the oldest deletion of a user that this edge knows to be unfinished, or zero. A comparison
    /// after a fork counts as a deletion, because it finishes those that the fork has undone.
    #[must_use]
    pub fn deletion_age_s(&self) -> u64 {
        let age_s = self
            .deletions
            .oldest()
            .map_or(0, |time| self.env.now.wall.0.saturating_sub(time) / 1_000_000_000);
        age_s.max(self.comparisons.age(self.env.now.mono).as_secs())
    }

    /// Whether a shard refused this edge because it has reached its edge limit.
    #[must_use]
    pub fn is_refused(&self) -> bool {
        self.shards.upstreams().any(|shard| shard.session.is_refused())
    }

    /// Whether clients must wait, because the time that they would be sent may be about to change.
    pub(super) fn awaits_clock_check(&self) -> bool {
        self.clock.is_some_and(|clock| clock.standing == Standing::Checking)
    }

    pub(super) fn true_time(&self) -> TrueTime {
        TrueTime::new(self.clock, self.env.unix_ms(), || self.is_ready())
    }

    /// Whether [`Self::begin_drain`] was called and no connection is left.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.connections.is_draining() && self.connections.is_empty()
    }

    /// The shards for which the edge has a session and a feed.
    pub fn open_shards(&self) -> impl Iterator<Item = ShardId> {
        self.shards.upstreams().map(|shard| shard.id)
    }

    /// The open connections whose id is `first` or higher, in the order of their ids.
    pub fn connections_from(&self, first: ConnectionId) -> impl Iterator<Item = ConnectionInfo<'_>> {
        self.connections.iter_from(first).map(|(_, client)| client.info(self.env.now.mono))
    }

    /// The state of each webhook, over all shards of its tenant.
    pub fn webhook_status(&self) -> impl Iterator<Item = WebhookStatus<'_>> {
        let status =
            |it| WebhookStatus::of(it, self.shards.iter().map(|shard| &shard.webhooks), self.env.now);
        self.webhooks.configured().iter().zip(self.webhooks.pauses(self.env.now.mono)).map(status)
    }

    /// For each answered request to the shard, the time from its first command to the reply.
    #[must_use]
    pub fn request_latency(&self) -> &Histogram {
        &self.env.request_latency
    }

    /// How often clients were sent each error, in the order of [`REGISTRY`].
    #[must_use]
    pub fn refusals(&self) -> &[u64; REGISTRY.len()] {
        &self.env.refusals
    }

    /// Whether the edge has no unsent or unanswered requests for any shard, and no typed lines that wait for their turn.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.shards.upstreams().all(|shard| shard.session.holds() == (0, 0) && shard.parked.is_empty())
            && !self.connections.has_waiting_lines()
    }

    /// Number of unanswered reads.
    #[must_use]
    pub fn questions(&self) -> usize {
        self.shards.upstreams().map(|shard| shard.reads.holds()).sum()
    }

    /// The occupancy and limit of every queue and table that grows with input, in a fixed order. Per-connection
    /// entries report the fullest connection, and per-shard entries the fullest shard.
    #[must_use]
    pub fn loads(&self) -> [Load; LOADS] {
        let limits = &self.env.config.limits;
        let (mut in_flight, subscriptions, mut queued) = (0, self.rooms.most_subscriptions(), 0);
        for client in self.connections.busy() {
            in_flight = in_flight.max(client.in_flight() as usize);
            queued = queued.max(client.queued());
        }
        let most = |holds: fn(&Upstream) -> usize| self.shards.upstreams().map(holds).max().unwrap_or(0);
        let (held, sent) = (most(|shard| shard.session.holds().0), most(|shard| shard.session.holds().1));
        let (held_max, sent_max) = self.shards.configured().session.limits();
        let (heard, senders) = (most(|shard| shard.senders().0), self.shards.configured().senders().1);
        let load = |what, holds, limit| Load { what, holds, limit };
        [
            load("connections", self.connections.len(), limits.connections as usize),
            load("commands in flight of a connection", in_flight, limits.inflight as usize),
            load("subscriptions of a connection", subscriptions, limits.subscriptions as usize),
            load("bytes that wait for a connection", queued, limits.unread()),
            load("requests that are not answered", held, held_max),
            load("requests in flight to the shard", sent, sent_max),
            load("questions to the shard", most(|shard| shard.reads.holds()), READS_MAX),
            load("replicas whose frames count once", heard, senders),
        ]
    }
}
