//! What every component of an edge is given. It holds no state of a connection, a room or a shard.

mod clock;
mod routing;
mod slicing;

use alloc::vec::Vec;
use core::sync::atomic::AtomicU64;
use core::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng as _;

pub(crate) use self::clock::TrueTime;
use self::routing::Routing;
use self::slicing::Slicing;
pub use self::slicing::TracedSlice;
use super::codec::Encoder;
use super::config::{Attachments, EdgeConfig, EdgeTimeouts, GATHER, GlobalPolicy, Regions};
use crate::errors::REGISTRY;
use crate::io::EdgeEffects;
use crate::metrics::Histogram;
use crate::pool::Pool;
use crate::shard::lineage::Lineage;
use crate::types::{Address, ClusterId, Instant, Now, TenantId};
use crate::wire::stores::Origin;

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

#[derive(Debug)]
pub(crate) struct Env {
    pub(crate) now: Now,
    pub(crate) config: EdgeConfig,
    pub(crate) timeouts: EdgeTimeouts,
    pub(crate) routing: Routing,
    pub(crate) regions: Option<Regions>,
    pub(crate) global_policies: Vec<GlobalPolicy>,
    /// The tenants whose reports quote the reported body.
    pub(crate) quoting_tenants: Vec<TenantId>,
    pub(crate) attachments: Option<Attachments>,
    /// The replicas on this edge's node, whose feeds need no network.
    pub(crate) local_replicas: Vec<Address>,
    pub(crate) pool: Pool,
    /// Something could not get a buffer during this turn.
    pub(crate) is_short: bool,
    pub(crate) encoder: Encoder,
    pub(crate) random: ChaCha8Rng,
    /// Those of the current call. Between turns, it keeps the effects of calls that have nowhere to put them.
    pub(crate) effects: EdgeEffects,
    /// Measurements, which the edge's logic never reads.
    pub(crate) stats: EdgeStats,
    pub(crate) request_latency: Histogram,
    pub(crate) refusals: [u64; REGISTRY.len()],
    /// Refusals of the id of a later fork. They are counted through a shared reference.
    pub(crate) later_history_refusals: AtomicU64,
    /// Markers with a sequence for which a page or the feed has given counts, and the others.
    pub(crate) marker_cache_hits: u64,
    pub(crate) marker_cache_misses: u64,
    /// The most rooms whose pages a connection remembers.
    pub(crate) counted_rooms_max: usize,
    /// In a simulation that traces the admission of commands, the largest budget of a session.
    pub(crate) traced_budget: Option<usize>,
    pub(crate) slicing: Slicing,
    lineage: Lineage,
    aligns_ticks: bool,
}

impl Env {
    pub(crate) fn new(
        config: EdgeConfig,
        timeouts: EdgeTimeouts,
        pool: Pool,
        seed: [u8; 32],
        now: Now,
    ) -> Self {
        Self {
            now,
            routing: Routing::new(config.shard),
            local_replicas: Vec::new(),
            regions: None,
            global_policies: Vec::new(),
            quoting_tenants: Vec::new(),
            attachments: None,
            encoder: Encoder::new(config.cluster),
            config,
            timeouts,
            pool,
            is_short: false,
            random: ChaCha8Rng::from_seed(seed),
            effects: EdgeEffects::new(),
            stats: EdgeStats::default(),
            request_latency: Histogram::default(),
            refusals: [0; REGISTRY.len()],
            later_history_refusals: AtomicU64::new(0),
            marker_cache_hits: 0,
            marker_cache_misses: 0,
            counted_rooms_max: 4,
            traced_budget: None,
            slicing: Slicing::default(),
            lineage: Lineage::default(),
            aligns_ticks: false,
        }
    }

    #[cfg(test)]
    pub(crate) fn for_tests(limits: super::config::EdgeLimits) -> Self {
        let (cluster, edge, tokens) = Default::default();
        let (shard, replicas) = (crate::shard::map::FIRST_SHARD, alloc::vec![Default::default()]);
        let config =
            EdgeConfig { cluster, edge, shard, replicas, tokens, demo: true, limits, hears_once: false };
        let pool = Pool::lazy(&limits.pool_classes(4));
        Self::new(config, EdgeTimeouts::default(), pool, [0; 32], Now::default())
    }

    /// The id that clients see. Frames between nodes keep that of the configuration.
    pub(crate) fn cluster(&self) -> ClusterId {
        self.lineage.cluster(self.config.cluster)
    }

    /// Tells this cluster's uploads from those of the cluster whose backup it was restored from.
    pub(crate) fn origin(&self) -> u16 {
        Origin::of(self.config.cluster).0
    }

    pub(crate) fn lineage(&self) -> &Lineage {
        &self.lineage
    }

    pub(crate) fn set_lineage(&mut self, lineage: Lineage) {
        self.lineage = lineage;
        self.encoder = Encoder::new(self.cluster());
    }

    pub(crate) fn align_ticks(&mut self) {
        self.aligns_ticks = true;
    }

    pub(crate) fn next_tick(&self, period: Duration) -> Instant {
        if self.aligns_ticks { self.now.mono.next_multiple(period) } else { self.now.mono.after(period) }
    }

    /// When a timer continues with its next slice. That is never in the current turn.
    pub(crate) fn next_slice(&self) -> Instant {
        self.now.mono.after(self.slicing.pause.max(Duration::from_nanos(1)))
    }

    pub(crate) fn unix_ms(&self) -> u64 {
        self.now.wall.0 / 1_000_000
    }

    /// Whether the pool is too low to encode a page for a client, which takes up to four times the page's size.
    pub(crate) fn is_short_for(&mut self, page: usize) -> bool {
        let is_short = !self.pool.has_plenty(GATHER, 4 * page / GATHER + 1);
        self.is_short |= is_short;
        is_short
    }
}
