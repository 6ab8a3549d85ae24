//! Which runs use idle mode, commit notices, batching, purges and a preferred feed, as servers do.

use std::time::Duration;

use tigerchat_core::edge::Edge;
use tigerchat_core::types::ReplicaId;
use tigerchat_core::vsr::replica::ProtocolTimeouts;

use crate::faults::Drawn;
use crate::world::random::{Ppm, Random};

/// The share of runs that use them.
const AS_SERVERS: Ppm = 500_000;
/// Idle periods in milliseconds. With the short ones, a shard idles between its faults.
const PERIODS: [u64; 4] = [25, 60, 500, 500];
/// In milliseconds. The longer one defers acknowledgements on slow simulated networks too.
const SPARE_ACKS: [u64; 2] = [1, 5];
/// The share of those runs with an early purge.
const PURGES: Ppm = 600_000;
/// The time in which every simulated shard can complete its purges. Shorter settings put purges among the faults.
pub(crate) const PURGE_BOUND: Duration = Duration::from_secs(15);
const PURGE_TIMES: [Duration; 3] = [Duration::from_millis(300), Duration::from_secs(2), PURGE_BOUND];
/// The share of cluster runs with early purges. With this setting, the last purge falls into the run's quiet phase.
const CLUSTER_PURGES: Ppm = 400_000;
const CLUSTER_PURGE_TIME: Duration = Duration::from_secs(9);

/// The default has none of them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Pacing {
    pub(crate) timeouts: ProtocolTimeouts,
}

impl Pacing {
    /// Drills and scenarios have the default.
    pub(crate) fn sample(drawn: &Drawn, seed: u64) -> Self {
        let (mut random, mut timeouts) = (Random::new(seed, "pacing", 0), ProtocolTimeouts::recommended());
        if drawn.drill.is_some() || drawn.work.users == 0 || !random.chance(AS_SERVERS) {
            return Self::default();
        }
        timeouts.idle_heartbeat = Duration::from_millis(*random.pick(&PERIODS));
        if random.chance(PURGES) {
            timeouts.purge = *random.pick(&PURGE_TIMES);
        }
        timeouts.spare_ack = Duration::from_millis(*random.pick(&SPARE_ACKS));
        Self { timeouts }
    }

    pub(crate) fn of_servers() -> Self {
        Self { timeouts: ProtocolTimeouts::recommended() }
    }

    pub(crate) fn of_cluster(seed: u64) -> Self {
        let mut timeouts = ProtocolTimeouts::recommended();
        if Random::new(seed, "pacing", 1).chance(CLUSTER_PURGES) {
            timeouts.purge = CLUSTER_PURGE_TIME;
        }
        Self { timeouts }
    }

    pub(crate) fn idles(self) -> bool {
        !self.timeouts.idle_heartbeat.is_zero()
    }

    /// Sets up the edge with this number as if it shared a node with a replica.
    pub(crate) fn apply(self, edge: &mut Edge, number: usize) {
        if self.idles() {
            let replicas = &edge.config().replicas;
            let local: ReplicaId = replicas[(number + 1) % replicas.len()];
            edge.align_ticks();
            edge.prefer_replica(local);
        }
    }
}
