//! The runs with the Matrix bridge that a swarm has, and the required minimums. Their checkers are in the scenarios' crate.

use io_sim::Plan;

use crate::run::run_seed;
use crate::swarm::SeedResult;
use crate::totals::{self, Counted};

/// [`add_to`] adds a run to one seed in this many.
const SHARE: u64 = 20;
pub(crate) const PREFIX: &str = "matrix-";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Matrix;

impl Counted for Matrix {
    const PLAN: &str = Plan::MATRIX.name;
    const ROWS: &[(&str, u64)] = &[
        ("drafts", 2_500),
        ("texts that had to reach Matrix", 500),
        ("texts that had to reach TigerChat", 300),
        ("files that had to reach Matrix", 40),
        ("files that have reached TigerChat", 15),
        ("texts that had to stay", 150),
        ("erasures that had to arrive", 100),
        ("messages compared", 800),
        ("entries sent after a removal", 100),
        ("refused events", 20),
        ("commands refused at a quota", 50),
        ("redactions refused", 1),
        ("redactions after an erasure", 100),
        ("redactions after a breach", 5),
        ("removals after expiry", 1),
        ("changes to existing rooms", 30),
        ("requests to a silent server", 10),
        ("late events", 50),
        ("events lost from transactions", 20),
        ("gaps in the timeline", 5),
        ("responses lost", 300),
        ("rate limits", 300),
        ("crashes of the bridge", 200),
        ("crashes of the homeserver", 80),
        ("unlinked or deleted rooms", 5),
        ("upgraded rooms", 1),
        ("restores of the cluster", 1),
        ("restores of the homeserver", 2),
        ("older databases", 2),
        ("lost databases", 1),
    ];
}

pub(crate) type Totals = totals::Totals<Matrix>;

/// For released programs: adds such a run to some seeds, as their second one.
#[doc(hidden)]
#[must_use]
pub fn add_to(mut ordinary: SeedResult, twice: bool) -> SeedResult {
    if ordinary.seed % SHARE == 17 {
        let run = run_seed(&Plan::MATRIX, ordinary.seed, twice);
        ordinary.coverage.matrix.merge(&run.coverage.matrix);
        ordinary.failure = ordinary.failure.or(run.failure);
    }
    ordinary
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_seeds_also_have_a_reproducible_run_with_the_bridge() {
        let runs = [16, 17].map(|seed| add_to(SeedResult { seed, ..SeedResult::default() }, true));
        assert_eq!(runs.each_ref().map(|run| run.coverage.matrix.runs), [0, 1]);
        assert_eq!(runs[1].failure, None);
        assert!(runs[1].coverage.matrix.sums["drafts"] > 0);
    }

    #[test]
    fn the_bridge_recovers_from_the_older_stores_that_an_option_puts_back() {
        let run = io_sim::Simulation::named("matrix,older=bridge+homeserver", 3).unwrap();
        let result = crate::run::follow_simulation(&run, &mut |_| {}, None);
        assert_eq!(result.coverage.matrix.sums["older stores"], 2);
        assert_eq!(result.failure, None);
    }
}
