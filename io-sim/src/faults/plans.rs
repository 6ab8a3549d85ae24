//! The named plans.

use super::Plan;
use crate::world::random::ALWAYS;

impl Plan {
    /// All faults. This is the plan that CI runs.
    pub const SWARM: Self = Self {
        name: "swarm",
        frames: 600_000,
        partitions: 500_000,
        links: 300_000,
        crashes: 850_000,
        aims: 700_000,
        power: 600_000,
        disks: 500_000,
        damage: 950_000,
        pauses: 250_000,
        outsider: 250_000,
        clocks: 300_000,
        connections: 500_000,
        depositions: 600_000,
        hand_overs: 450_000,
        hostile: 300_000,
        broken: 300_000,
        members: 250_000,
        releases: 300_000,
        reformats: 100_000,
        older: 100_000,
        drills: 80_000,
        long: false,
    };

    /// No faults.
    pub const CALM: Self = Self {
        name: "calm",
        frames: 0,
        partitions: 0,
        links: 0,
        crashes: 0,
        aims: 0,
        power: 0,
        disks: 0,
        damage: 0,
        pauses: 0,
        outsider: 0,
        clocks: 0,
        connections: 0,
        depositions: 0,
        hand_overs: 0,
        hostile: 0,
        broken: 0,
        members: 0,
        releases: 0,
        reformats: 0,
        older: 0,
        drills: 0,
        long: false,
    };

    /// Crashes and disks only: recovery, write-ahead log, checkpoints.
    pub const STORAGE: Self =
        Self { name: "storage", crashes: ALWAYS, power: ALWAYS, disks: ALWAYS, damage: ALWAYS, ..Self::CALM };

    /// Crashes, targeted faults and corruption in every run, with full healing: tests for loss and
    /// duplication.
    pub const SAFETY: Self = Self {
        name: "safety",
        crashes: ALWAYS,
        aims: ALWAYS,
        power: ALWAYS,
        damage: ALWAYS,
        broken: 0,
        drills: 0,
        ..Self::SWARM
    };

    /// Partitions and bad links in every run, and a minority stays broken: tests that the rest makes
    /// progress.
    pub const LIVENESS: Self = Self {
        name: "liveness",
        frames: ALWAYS,
        partitions: ALWAYS,
        depositions: ALWAYS,
        links: ALWAYS,
        pauses: ALWAYS,
        broken: ALWAYS,
        drills: 0,
        ..Self::SWARM
    };

    /// The network only: view changes and repair without restarts.
    pub const NETWORK: Self = Self {
        name: "network",
        frames: ALWAYS,
        partitions: ALWAYS,
        links: 700_000,
        pauses: 500_000,
        outsider: 500_000,
        depositions: ALWAYS,
        hand_overs: 300_000,
        ..Self::CALM
    };

    /// Edges crash, connections break, users misbehave.
    pub const EDGE: Self = Self {
        name: "edge",
        frames: 300_000,
        crashes: ALWAYS,
        connections: ALWAYS,
        hostile: 700_000,
        ..Self::CALM
    };

    /// Membership changes in every run, while primaries are isolated and disks are lost.
    pub const MEMBERS: Self = Self {
        name: "members",
        partitions: 700_000,
        crashes: 700_000,
        depositions: ALWAYS,
        members: ALWAYS,
        hostile: 0,
        drills: 0,
        ..Self::SWARM
    };

    /// Drills only, one per run.
    pub const DRILLS: Self = Self { name: "drills", drills: ALWAYS, ..Self::CALM };

    /// The faults of the swarm plan, while the log wraps dozens of times.
    pub const LONG: Self = Self { name: "long", long: true, drills: 0, ..Self::SWARM };

    /// One shard with global rooms and two peer regions. These are the faults within each region.
    pub const GLOBAL: Self =
        Self { name: "global", crashes: 800_000, power: 600_000, hand_overs: 200_000, ..Self::CALM };

    /// One cluster with an encrypted room and its devices.
    pub const ENCRYPTED: Self = Self { name: "encrypted", ..Self::GLOBAL };

    /// One cluster for the Matrix bridge, which `tigerchat-matrix-scenarios` runs as an application.
    pub const MATRIX: Self = Self { name: "matrix", ..Self::GLOBAL };

    /// One shard with applications on the Rust SDK.
    pub(crate) const VIEWS: Self = Self { name: "views", drills: 0, ..Self::SWARM };

    /// Replicas share a cache budget.
    pub(crate) const CACHES: Self = Self { name: "caches", drills: 0, ..Self::SWARM };

    /// The plans of runs with an [application](crate::application).
    pub const APPLICATIONS: [Self; 2] = [Self::ENCRYPTED, Self::MATRIX];

    /// The plans for one cluster.
    pub const ALL: [Self; 10] = [
        Self::SWARM,
        Self::SAFETY,
        Self::LIVENESS,
        Self::STORAGE,
        Self::LONG,
        Self::NETWORK,
        Self::MEMBERS,
        Self::EDGE,
        Self::DRILLS,
        Self::CALM,
    ];

    /// The plan of that name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .chain([Self::GLOBAL, Self::CACHES, Self::VIEWS, Self::LARGE_ROOM, Self::LARGE_CLUSTER])
            .chain(Self::APPLICATIONS)
            .find(|plan| plan.name == name)
    }
}
