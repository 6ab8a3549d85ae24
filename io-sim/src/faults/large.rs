//! The large runs: a room with 200 edges, and a cluster of 100 nodes. Each edge has one user, and all share one room.
//!
//! They have the timers of production, so that their [traffic](crate::run::traffic) is that of real nodes.

use std::ops::RangeInclusive;
use std::time::Duration;

use tigerchat_core::vsr::edges::limit::USUAL_EDGES;
use tigerchat_core::vsr::replica::Timeouts;

use super::cluster::{NodeSetup, Setup};
use super::mix::{Mix, Workload};
use super::simulation::Topology;
use super::{Drawn, Plan, Shape, Work};
use crate::world::random::ALWAYS;

/// No other run has this many edges.
const EDGES_MIN: u8 = 20;
/// The most edges of an ordinary run with one shard.
const ORDINARY_EDGES: u64 = 3;
const ROOM_EDGES: u8 = 200;
pub(super) const NODES: RangeInclusive<u8> = EDGES_MIN..=100;
pub(super) const SHARDS: RangeInclusive<u8> = 2..=200;
/// The limit on edges that the room's operator asks for, and with which the cluster is formatted.
pub(crate) const RAISED_LIMIT: u16 = 256;
/// The size of the presence table.
pub(crate) const PRESENT: u32 = 1_024;
/// The sectors of production's smallest entries and blocks. Smaller ones allow neither the raised limit, nor the
/// directory's entry for so many shards.
const SECTORS: u32 = 16;
const FAULT_TIME: Duration = Duration::from_secs(6);

impl Plan {
    pub(crate) const LARGE_ROOM: Self = Self {
        name: "large-room",
        frames: ALWAYS,
        partitions: ALWAYS,
        crashes: ALWAYS,
        power: ALWAYS,
        pauses: 500_000,
        connections: 500_000,
        hand_overs: 500_000,
        ..Self::CALM
    };

    pub(crate) const LARGE_CLUSTER: Self = Self { name: "large-cluster", ..Self::LARGE_ROOM };
}

impl Drawn {
    /// Whether this is a run of `large-room` or `large-cluster`. A scenario has no users.
    pub(crate) fn is_large(&self) -> bool {
        self.shape.edges >= EDGES_MIN && self.work.users > 0
    }

    /// The factor by which an op may cost more frames than in an ordinary run, because it is sent to every edge.
    pub(crate) fn size_factor(&self) -> u64 {
        if self.is_large() { u64::from(self.shape.edges) / ORDINARY_EDGES } else { 1 }
    }
}

pub(super) fn fit_room(mut drawn: Drawn) -> Drawn {
    drawn.shape = Shape { replicas: 3, replication_quorum: 2, edges: ROOM_EDGES, ..drawn.shape };
    drawn.faulty_for = FAULT_TIME;
    fit(&mut drawn, USUAL_EDGES);
    drawn
}

/// Gives each edge a user, and the shards the timers of production and this limit on edges.
pub(super) fn fit(drawn: &mut Drawn, sessions: u16) {
    let Timeouts { ping, session_lease, no_progress, unfit, .. } = Timeouts::default();
    drawn.shape = Shape {
        sessions,
        ping,
        session_lease,
        no_progress,
        unfit,
        scrub_cycle: Duration::from_secs(120),
        pipeline: 8,
        window: 8,
        wal_slots: 64,
        slot_sectors: SECTORS,
        block_sectors: SECTORS,
        spare_blocks: 0,
        room_messages: 0,
        room_age_s: 0,
        keys: 2_048,
        ..drawn.shape
    };

    let users = drawn.shape.edges;
    let operations = 4 * u32::from(users);
    let think = drawn.faulty_for / 6;
    drawn.work = Work { users, rooms: 1, operations, think, burst: 1, line: false, ..drawn.work };

    // These were sampled for another shape.
    drawn.heirs = None;
    drawn.apart = None;
    drawn.keeping = None;
    drawn.erasures = None;
}

pub(super) fn topology() -> Topology {
    Topology {
        nodes: Some(*NODES.end()),
        shards: Some(*SHARDS.end()),
        mix: Some(Mix { workloads: [Workload::Users].into(), operations: [].into() }),
        ..Topology::default()
    }
}

impl Setup {
    /// Starts all nodes at once, each with an edge, and spreads a tenant over all shards.
    pub(super) fn fit_to_large_cluster(&mut self) {
        let nodes = self.standby().start;
        for (at, node) in self.nodes[..nodes].iter_mut().enumerate() {
            *node = NodeSetup { zone: ["a", "b", "c"][at % 3], has_edge: true, is_late: false };
        }

        self.has_edge_node = false;
        self.created = [(self.size().1.into(), false), (1, false)];
        self.later_phase = None;
        self.chunk = 4_096;
    }
}
