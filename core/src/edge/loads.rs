//! Occupancy of an edge's queues and tables (I21), and its measurements.

use super::Edge;
use super::reads::READS_MAX;
use super::shards::Upstream;
use crate::errors::REGISTRY;
use crate::metrics::{Histogram, Load};

/// Number of entries that [`Edge::loads`] returns.
pub const LOADS: usize = 8;

/// Measurements since the edge started. Its logic never reads them.
#[derive(Debug)]
pub(super) struct Measures {
    pub(super) requests: Histogram,
    pub(super) refusals: [u64; REGISTRY.len()],
}

impl Default for Measures {
    fn default() -> Self {
        Self { requests: Histogram::default(), refusals: [0; REGISTRY.len()] }
    }
}

impl Edge {
    /// For each answered request to the shard, the time from its first command to the reply.
    #[must_use]
    pub fn request_latency(&self) -> &Histogram {
        &self.measures.requests
    }

    /// How often clients were sent each error, in the order of [`REGISTRY`].
    #[must_use]
    pub fn refusals(&self) -> &[u64; REGISTRY.len()] {
        &self.measures.refusals
    }

    /// Whether the edge has no unsent or unanswered requests for any shard.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.upstreams().all(|shard| shard.session.holds() == (0, 0))
    }

    /// Number of unanswered reads.
    #[must_use]
    pub fn questions(&self) -> usize {
        self.upstreams().map(|shard| shard.reads.holds()).sum()
    }

    /// The occupancy and limit of every queue and table that grows with input, in a fixed order. Per-connection
    /// entries report the fullest connection, and per-shard entries the fullest shard.
    #[must_use]
    pub fn loads(&self) -> [Load; LOADS] {
        let limits = &self.config.limits;
        let (mut in_flight, subscriptions, mut queued) = (0, self.rooms.most_subscriptions(), 0);
        for client in self.busy.list.iter().filter_map(|connection| self.connections.get(connection)) {
            in_flight = in_flight.max(client.in_flight as usize);
            queued = queued.max(client.queued);
        }
        let most = |holds: fn(&Upstream) -> usize| self.upstreams().map(holds).max().unwrap_or(0);
        let (held, sent) = (most(|shard| shard.session.holds().0), most(|shard| shard.session.holds().1));
        let (held_max, sent_max) = self.shard.session.limits();
        let (heard, senders) = (most(|shard| shard.windows.holds().0), self.shard.windows.holds().1);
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
