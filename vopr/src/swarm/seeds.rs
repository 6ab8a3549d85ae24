//! Which run a seed has, and which machine runs it.

use std::str::FromStr;

use io_sim::{Plan, Simulation};

use crate::cluster;

/// The `swarm` plan repeats its kinds of run after this many seeds.
const CYCLE: u64 = 40;

/// The name of the plan that describes a seed's one run. Only `swarm` gives some of its seeds to other plans.
pub(crate) fn plan_of(plan: &str, seed: u64) -> &str {
    match seed % CYCLE {
        _ if plan != Plan::SWARM.name => plan,
        step if step.is_multiple_of(5) => cluster::PLAN,
        1 => Plan::GLOBAL.name,
        11 => Plan::ENCRYPTED.name,
        17 => Plan::MATRIX.name,
        _ => plan,
    }
}

/// The run that `--plan` and `--seed` name.
///
/// # Errors
/// A message that says what is wrong with the plan's name.
pub fn simulation(plan: &str, seed: u64) -> Result<Simulation, String> {
    Simulation::named(plan_of(plan, seed), seed)
}

/// One machine's share of a swarm, written as `2/4`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// From 1.
    number: u16,
    count: u16,
}

impl Part {
    /// Parts take whole cycles in turn, so that each has as many of the costly runs.
    #[must_use]
    pub fn has(self, seed: u64) -> bool {
        seed / CYCLE % u64::from(self.count) + 1 == u64::from(self.number)
    }

    /// How many of its seeds are lower than `end`.
    pub(super) fn seeds_below(self, end: u64) -> u64 {
        let round = CYCLE * u64::from(self.count);
        let first = CYCLE * u64::from(self.number - 1);
        end / round * CYCLE + (end % round).saturating_sub(first).min(CYCLE)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("expected a part and the number of parts, such as 1/4 to 4/4")]
pub struct InvalidPart;

impl FromStr for Part {
    type Err = InvalidPart;

    fn from_str(text: &str) -> Result<Self, InvalidPart> {
        let (number, count) = text.split_once('/').ok_or(InvalidPart)?;
        match (number.parse(), count.parse()) {
            (Ok(number @ 1..), Ok(count)) if number <= count => Ok(Self { number, count }),
            _ => Err(InvalidPart),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_divide_the_seeds_and_the_cluster_runs_evenly() {
        let parts = ["1/5", "2/5", "3/5", "4/5", "5/5"].map(|text| text.parse::<Part>().unwrap());
        for seed in 0..1_000 {
            assert_eq!(parts.iter().filter(|part| part.has(seed)).count(), 1);
            assert_eq!(
                parts[1].seeds_below(seed + 1) - parts[1].seeds_below(seed),
                u64::from(parts[1].has(seed))
            );
        }

        let clusters = (0..1_000).filter(|seed| plan_of("swarm", *seed) == cluster::PLAN);
        assert_eq!(parts.map(|part| clusters.clone().filter(|seed| part.has(*seed)).count()), [40; 5]);
    }

    #[test]
    fn an_impossible_part_is_refused() {
        for text in ["0/4", "5/4", "1/0", "2", "a/b"] {
            assert!(text.parse::<Part>().is_err(), "{text}");
        }
    }
}
