//! The plans `encrypted` and `matrix`, and the faults that put back an older store of an application.

use std::collections::BTreeSet;
use std::time::Duration;

use super::mix::{Mix, Operation, Workload};
use super::simulation::Topology;
use super::{Drawn, Plan, Shape, Work};
use crate::Simulation;
use crate::world::random::{Ppm, Random};

/// The share of these plans' seeds whose cluster is restored. That takes a directory, which makes a run cost more.
const WITH_RESTORE: Ppm = 100_000;
const COSTLY_PARTS: [&str; 5] =
    ["directory.restarts", "directory.rest", "directory.outage", "directory.faults", "directory.rivals"];
/// About the time that an application's actions take.
const FAULT_TIME: Duration = Duration::from_secs(5);

/// A store that goes back in time. `older=NAMES` enables these faults in every seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum OlderStore {
    /// The bridge's database.
    Bridge,
    Homeserver,
    /// Half of the seeds have it without the option.
    Device,
    /// After a fork, clients return to nodes that still serve the old history.
    Cluster,
}

impl OlderStore {
    const ALL: [Self; 4] = [Self::Bridge, Self::Homeserver, Self::Device, Self::Cluster];

    fn name(self) -> &'static str {
        match self {
            Self::Bridge => "bridge",
            Self::Homeserver => "homeserver",
            Self::Device => "device",
            Self::Cluster => "cluster",
        }
    }

    /// Reads names such as `bridge+homeserver`.
    pub(super) fn parse(names: &str) -> Result<BTreeSet<Self>, String> {
        let find = |name| {
            let store = Self::ALL.into_iter().find(|it| it.name() == name);
            store.ok_or_else(|| {
                format!("unknown store {name:?}; expected some of {}", Self::ALL.map(Self::name).join("+"))
            })
        };
        names.split('+').map(find).collect()
    }

    /// What follows a plan's name to enable these faults.
    pub(super) fn option(stores: &BTreeSet<Self>) -> String {
        let names = Vec::from_iter(stores.iter().map(|it| it.name())).join("+");
        if names.is_empty() { names } else { format!(",older={names}") }
    }
}

fn workload_of(plan: &Plan) -> Option<Workload> {
    let plans = [(Plan::ENCRYPTED, Workload::Devices), (Plan::MATRIX, Workload::Bridge)];
    plans.into_iter().find(|it| it.0 == *plan).map(|it| it.1)
}

impl Simulation {
    /// Whether the run's mix, or the plan of an application, asks for this workload.
    #[doc(hidden)]
    #[must_use]
    pub fn has_workload(&self, workload: Workload) -> bool {
        match self.topology {
            Some(_) => self.configure().1.is_some_and(|setup| setup.mix.has(workload)),
            None => workload_of(&self.recipe.plan) == Some(workload),
        }
    }

    /// The smallest cluster that can be restored, for some seeds of an application's plan.
    pub(super) fn topology_for_restore(&self) -> Option<Topology> {
        let workload = workload_of(&self.recipe.plan)?;
        let mix = Mix { workloads: [workload].into(), operations: [Operation::Restore].into() };
        let without = COSTLY_PARTS.into();
        let topology =
            Topology { nodes: Some(3), shards: Some(1), mix: Some(mix), without, ..Topology::default() };
        Random::new(self.recipe.seed, "application's restore", 0).chance(WITH_RESTORE).then_some(topology)
    }
}

/// Fits a seed's configuration to a run with only an application, which chooses its rooms' retention. Only the faults that
/// the plan names stay.
pub(crate) fn fit(mut drawn: Drawn) -> Drawn {
    drawn.shape = Shape {
        replicas: 3,
        replication_quorum: 2,
        edges: drawn.shape.edges.min(2),
        wal_slots: 64,
        sessions: 8,
        session_lease: Duration::from_secs(2),
        scrub_cycle: Duration::from_secs(120),
        spare_blocks: 0,
        room_messages: 0,
        room_age_s: 0,
        keys: 1_024,
        names: true,
        sealed: false,
        ..drawn.shape
    };
    drawn.work = Work { users: 0, rooms: 0, operations: 0, line: false, ..drawn.work };
    drawn.faulty_for = FAULT_TIME;
    drawn.crashes.iter_mut().for_each(|it| it.every *= 3);
    drawn.timing.latecomer = false;
    drawn.timing.wraps = 0;
    Drawn {
        erasures: None,
        keeping: None,
        ambushes: None,
        echoes: None,
        heirs: None,
        branches: 0,
        slow_readers: 0,
        ..drawn
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_stores_are_part_of_a_recipe() {
        for name in ["matrix,older=bridge+homeserver", "cluster,with=devices,older=device+cluster"] {
            let simulation = Simulation::named(name, 7).unwrap();
            assert_eq!(simulation.older.len(), 2);
            assert_eq!(Simulation::parse(&simulation.to_string()), Ok(simulation));
        }
        assert!(Simulation::named("matrix,older=disk", 7).unwrap_err().contains("unknown store"));
    }
}
