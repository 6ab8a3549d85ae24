//! The workloads and the operations of a run with a directory. A seed draws them independently.

use std::collections::BTreeSet;
use std::fmt;

use crate::world::random::{Ppm, Random};

/// Clients that a run has in addition to its residents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Workload {
    /// The users of a run with one shard. They keep one floor and send no cluster id, so their shard never forks.
    Users,
    /// The clients of the reference model.
    Model,
    /// Applications that use the Rust SDK's session and views.
    Views,
    /// The devices of an encrypted room.
    Devices,
    /// The Matrix bridge and its homeserver.
    Bridge,
    /// Global rooms, with their relays and two peer regions.
    Relays,
}

/// Something that an operator does to the cluster under its users.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    Split,
    Upgrade,
    /// Nodes start without their volumes, and get them back.
    Remount,
    Recovery,
    Switch,
    Promotion,
    Restore,
    /// A backup is restored as a second cluster, which runs beside the first.
    Copy,
}

impl Workload {
    pub const ALL: [Self; 6] =
        [Self::Users, Self::Model, Self::Views, Self::Devices, Self::Bridge, Self::Relays];

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Users => "users",
            Self::Model => "model",
            Self::Views => "views",
            Self::Devices => "devices",
            Self::Bridge => "bridge",
            Self::Relays => "relays",
        }
    }

    fn share(self) -> Ppm {
        match self {
            Self::Users => 300_000,
            Self::Model => 600_000,
            Self::Views => 250_000,
            Self::Devices | Self::Bridge | Self::Relays => 150_000,
        }
    }
}

impl Operation {
    pub const ALL: [Self; 8] = [
        Self::Split,
        Self::Upgrade,
        Self::Remount,
        Self::Recovery,
        Self::Switch,
        Self::Promotion,
        Self::Restore,
        Self::Copy,
    ];

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Split => "split",
            Self::Upgrade => "upgrade",
            Self::Remount => "remount",
            Self::Recovery => "recovery",
            Self::Switch => "switch",
            Self::Promotion => "promotion",
            Self::Restore => "restore",
            Self::Copy => "copy",
        }
    }

    fn share(self) -> Ppm {
        match self {
            Self::Split => 300_000,
            Self::Upgrade | Self::Recovery => 200_000,
            Self::Restore => 120_000,
            Self::Remount | Self::Switch | Self::Promotion | Self::Copy => 80_000,
        }
    }
}

/// The name of a mix that has nothing else.
const RESIDENTS: &str = "residents";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mix {
    pub workloads: BTreeSet<Workload>,
    pub operations: BTreeSet<Operation>,
}

impl Mix {
    pub(super) fn sample(seed: u64) -> Self {
        let mut random = Random::new(seed, "mix", 0);
        let workloads = Workload::ALL.into_iter().filter(|it| random.chance(it.share())).collect();
        let operations = Operation::ALL.into_iter().filter(|it| random.chance(it.share())).collect();
        let mut mix = Self { workloads, operations };
        if mix.forks() {
            mix.workloads.remove(&Workload::Users);
        }
        mix
    }

    /// Reads names such as `model+split`.
    pub(super) fn parse(names: &str) -> Result<Self, String> {
        let mut mix = Self::default();
        for name in names.split('+').filter(|name| *name != RESIDENTS) {
            let workload = Workload::ALL.into_iter().find(|it| it.name() == name);
            let operation = Operation::ALL.into_iter().find(|it| it.name() == name);
            if workload.is_none() && operation.is_none() {
                let all = Self { workloads: Workload::ALL.into(), operations: Operation::ALL.into() };
                return Err(format!("unknown workload or operation {name:?}; expected some of {all}"));
            }

            mix.workloads.extend(workload);
            mix.operations.extend(operation);
        }

        if mix.forks() && mix.has(Workload::Users) {
            return Err("users cannot follow a recovery, a promotion or a restore; use model instead".into());
        }
        Ok(mix)
    }

    /// Whether an operation can take back acknowledged entries.
    pub(crate) fn forks(&self) -> bool {
        [Operation::Recovery, Operation::Promotion, Operation::Restore].into_iter().any(|it| self.does(it))
    }

    #[must_use]
    pub fn has(&self, workload: Workload) -> bool {
        self.workloads.contains(&workload)
    }

    #[must_use]
    pub fn does(&self, operation: Operation) -> bool {
        self.operations.contains(&operation)
    }
}

impl fmt::Display for Mix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let workloads = self.workloads.iter().map(|it| it.name());
        let operations = self.operations.iter().map(|it| it.name());
        let names = Vec::from_iter(workloads.chain(operations)).join("+");
        f.write_str(if names.is_empty() { RESIDENTS } else { &names })
    }
}
