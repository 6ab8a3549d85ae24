//! Drill coverage: how often each drill ran and completed. A drill that always stalls tests nothing.

use std::collections::BTreeMap;
use std::fmt;

use io_sim::drills;
use serde::Serialize;

use crate::swarm::saved::{Counts, padded};

/// The swarm size from which a drill that never completed is a failure. Few runs have a drill.
pub const JUDGED_FROM: usize = 10_000;

/// Counts by drill name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Stories {
    played: BTreeMap<&'static str, Played>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Played {
    pub worlds: u64,
    pub to_the_end: u64,
}

impl Stories {
    /// The counts of one run, from its drill's name and whether the drill completed.
    #[must_use]
    pub fn of_one(case: Option<(&'static str, bool)>) -> Self {
        let played = |(name, whole)| (name, Played { worlds: 1, to_the_end: u64::from(whole) });
        Self { played: case.into_iter().map(played).collect() }
    }

    pub fn merge(&mut self, other: &Self) {
        for (name, more) in &other.played {
            let known = self.played.entry(name).or_default();
            known.worlds += more.worlds;
            known.to_the_end += more.to_the_end;
        }
    }

    /// One message for each drill that never completed, if a swarm of `seeds` seeds requires that.
    #[must_use]
    pub fn missing(&self, seeds: usize) -> Vec<String> {
        if seeds < JUDGED_FROM {
            return Vec::new();
        }
        let is_missing = |name: &&str| self.played.get(name).is_none_or(|played| played.to_the_end == 0);
        drills::names().filter(is_missing).map(|name| format!("the drill {name} never completed")).collect()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.played.is_empty()
    }
}

impl fmt::Display for Stories {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<34}{:>8}{:>12}", "drill", "runs", "completed")?;
        for (name, Played { worlds, to_the_end }) in &self.played {
            writeln!(f, "{name:<34}{worlds:>8}{to_the_end:>12}")?;
        }
        Ok(())
    }
}

impl Counts for Stories {
    fn to_counts(&self) -> Vec<u64> {
        let played = drills::names().map(|name| self.played.get(name).copied().unwrap_or_default());
        played.flat_map(|played| [played.worlds, played.to_the_end]).collect()
    }

    fn from_counts(counts: &[u64]) -> Self {
        let played = counts.chunks(2).map(padded).map(|[worlds, to_the_end]| Played { worlds, to_the_end });
        Self { played: drills::names().zip(played).filter(|(_, played)| played.worlds > 0).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drill_that_never_completes_is_missing_in_a_large_swarm() {
        let mut stories = Stories::default();
        drills::names().for_each(|name| stories.merge(&Stories::of_one(Some((name, true)))));
        assert_eq!(stories.missing(JUDGED_FROM), [""; 0]);
        let first = drills::names().next().expect("there are some");
        let mut lacking = stories.clone();
        lacking.played.insert(first, Played { worlds: 9, to_the_end: 0 });
        assert_eq!(lacking.missing(JUDGED_FROM), [format!("the drill {first} never completed")]);
        assert_eq!(lacking.missing(JUDGED_FROM - 1), [""; 0]);
        lacking.merge(&stories);
        assert_eq!(lacking.missing(JUDGED_FROM), [""; 0]);
        assert!(lacking.to_string().contains(&format!("{first:<34}      10           1")));
        assert_eq!(Stories::of_one(None), Stories::default());
    }
}
