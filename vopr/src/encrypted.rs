//! The runs with an encrypted room that a swarm has, and the required minimums. Their checkers are in the scenarios' crate.

use io_sim::Plan;

use crate::run::run_seed;
use crate::swarm::SeedResult;
use crate::totals::{self, Counted};

/// [`add_to`] adds a run to one seed in this many.
const SHARE: u64 = 20;
pub(crate) const PREFIX: &str = "encrypted-";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Encrypted;

impl Counted for Encrypted {
    const PLAN: &str = Plan::ENCRYPTED.name;
    const ROWS: &[(&str, u64)] = &[
        ("drafts", 2_500),
        ("retries with a key", 100),
        ("texts read", 8_000),
        ("deliveries that were required", 3_000),
        ("unreadable entries", 100),
        ("removals", 50),
        ("links", 20),
        ("revocations", 10),
        ("archives", 40),
        ("histories from a backup", 10),
        ("histories from a link", 5),
        ("rejoins", 100),
        ("hostile entries", 100),
        ("messages of impostors", 3),
        ("ignored handshakes", 100),
        ("crashes of devices", 200),
        ("damaged stores", 40),
        ("older stores", 20),
        ("answers", 100),
        ("restores of the cluster", 1),
    ];
}

pub(crate) type Totals = totals::Totals<Encrypted>;

/// For released programs: adds such a run to some seeds, as their second one.
#[doc(hidden)]
#[must_use]
pub fn add_to(mut ordinary: SeedResult, twice: bool) -> SeedResult {
    if ordinary.seed % SHARE == 11 {
        let run = run_seed(&Plan::ENCRYPTED, ordinary.seed, twice);
        ordinary.coverage.encrypted.merge(&run.coverage.encrypted);
        ordinary.failure = ordinary.failure.or(run.failure);
    }
    ordinary
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_seeds_also_have_a_reproducible_run_with_an_encrypted_room() {
        let runs = [10, 11].map(|seed| add_to(SeedResult { seed, ..SeedResult::default() }, true));
        assert_eq!(runs.each_ref().map(|run| run.coverage.encrypted.runs), [0, 1]);
        assert_eq!(runs[1].failure, None);
        assert!(runs[1].coverage.encrypted.sums["deliveries that were required"] > 0);
    }

    #[test]
    fn an_option_of_the_plan_puts_back_older_stores() {
        let run = io_sim::Simulation::named("encrypted,older=device", 1).unwrap();
        let result = crate::run::follow_simulation(&run, &mut |_| {}, None);
        assert!(result.coverage.encrypted.sums["older stores"] > 0);
    }
}
