//! Situation coverage: how many seeds reached each [`Situation`]. A fault sequence that no longer completes tests
//! nothing, and no checker would notice.

use std::collections::BTreeMap;
use std::fmt;

use io_sim::observe::situations::Situation;
use serde::{Serialize, Serializer};

use crate::coverage::{JUDGED_FROM, snake};
use crate::swarm::saved::{Counts, counted};

/// The percentage of seeds that must reach each situation.
const PERCENT_MIN: usize = 5;

/// The number of seeds that reached each situation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Situations(BTreeMap<Situation, usize>);

impl Situations {
    pub(crate) fn of_run(reached: impl Iterator<Item = Situation>) -> Self {
        Self(reached.map(|situation| (situation, 1)).collect())
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        other.0.iter().for_each(|(situation, more)| *self.0.entry(*situation).or_default() += more);
    }

    /// One sentence for each situation that too few of `seeds` seeds reached, if that many can be judged.
    pub(crate) fn rare(&self, seeds: usize) -> impl Iterator<Item = String> {
        let wanted = if seeds >= JUDGED_FROM { seeds * PERCENT_MIN / 100 } else { 0 };
        let rare = self.counts().filter(move |(_, reached)| *reached < wanted);
        rare.map(move |(name, reached)| {
            format!("reached by {reached} seeds, not {wanted} of {seeds}: {name}")
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn counts(&self) -> impl Iterator<Item = (String, usize)> {
        Situation::ALL.iter().map(|one| (snake(&format!("{one:?}")), self.0.get(one).copied().unwrap_or(0)))
    }
}

impl Serialize for Situations {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.counts())
    }
}

impl fmt::Display for Situations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:>7}  situations reached", "seeds")?;
        self.counts().try_for_each(|(name, seeds)| writeln!(f, "{seeds:>7}  {name}"))
    }
}

impl Counts for Situations {
    fn to_counts(&self) -> Vec<u64> {
        self.counts().map(|(_, seeds)| seeds as u64).collect()
    }

    fn from_counts(counts: &[u64]) -> Self {
        Self(
            counted(Situation::ALL.iter(), counts)
                .map(|(situation, seeds)| (*situation, seeds as usize))
                .collect(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rare_situation_fails_only_a_swarm_that_is_large_enough() {
        let mut swarm = Situations::default();
        (0..49).for_each(|_| swarm.merge(&Situations::of_run(Situation::ALL.iter().copied())));
        swarm.merge(&Situations::of_run(Situation::ALL[1..].iter().copied()));
        assert_eq!(swarm.rare(JUDGED_FROM - 1).count(), 0);
        let rare: Vec<String> = swarm.rare(1_000).collect();
        assert_eq!(rare, ["reached by 49 seeds, not 50 of 1000: read_at_deposed_primary"]);
    }
}
