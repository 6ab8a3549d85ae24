//! The runs with a directory that a swarm has.

pub(crate) mod activity;

use io_sim::{Plan, Simulation};

use crate::run::{follow_simulation, run_simulation};
use crate::swarm::SeedResult;

/// The name of the plan that has only cluster runs.
pub const PLAN: &str = io_sim::faults::simulation::CLUSTER_PLAN;
/// [`add_to`] adds a run to one seed in this many.
const SHARE: u64 = 5;
/// The name of every check that fails in a cluster run begins with this.
const PREFIX: &str = "cluster-";

/// For released programs: adds such a run to some seeds, as their second one.
#[doc(hidden)]
#[must_use]
pub fn add_to(mut ordinary: SeedResult, twice: bool) -> SeedResult {
    if ordinary.seed.is_multiple_of(SHARE) {
        let cluster = run_seed(ordinary.seed, twice);
        ordinary.coverage.clusters.merge(&cluster.coverage.clusters);
        ordinary.coverage.model.merge(&cluster.coverage.model);
        ordinary.failure = ordinary.failure.or(cluster.failure);
    }
    ordinary
}

/// Runs a seed's cluster. It runs again if it fails, or if `twice` asks for a determinism check.
#[must_use]
pub fn run_seed(seed: u64, twice: bool) -> SeedResult {
    run_simulation(&Simulation::cluster(seed), twice)
}

/// Marks the failure of a run with a directory, global rooms or an application, as such.
pub(crate) fn named_for(run: &Simulation, mut result: SeedResult) -> SeedResult {
    let prefix = match run.topology {
        Some(_) => PREFIX,
        None if run.recipe.plan == Plan::GLOBAL => crate::global::PREFIX,
        None if run.recipe.plan == Plan::ENCRYPTED => crate::encrypted::PREFIX,
        None if run.recipe.plan == Plan::MATRIX => crate::matrix::PREFIX,
        None => return result,
    };
    if let Some(failure) = result.failure.as_mut().filter(|it| !it.checker.starts_with(prefix)) {
        failure.checker.insert_str(0, prefix);
    }
    result
}

/// Runs a seed's cluster once, and passes its configuration and each record to `print`.
pub fn print_seed(seed: u64, print: &mut dyn FnMut(&str)) {
    let run = Simulation::cluster(seed);
    print(&format!("{:#?}\n", run.configure()));
    let _ = follow_simulation(&run, &mut |event| print(&event.describe()), None);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stats::Stats;

    #[test]
    fn h60_every_fifth_seed_also_has_a_reproducible_cluster_run() {
        let runs = [4, 5].map(|seed| add_to(SeedResult { seed, ..SeedResult::default() }, true));
        assert_eq!(runs.each_ref().map(|run| run.coverage.clusters.runs()), [0, 1]);
        assert_eq!((&runs[1].failure, runs[1].digest, runs[1].stats), (&None, None, Stats::default()));
    }
}
