//! The counts of the runs with global rooms, devices or the bridge, and their minimums.

use std::collections::BTreeMap;
use std::fmt;

use serde::ser::{Serialize, Serializer};

use crate::swarm::saved::{Counts, counted};

/// From this many runs on, a missed minimum fails the swarm.
pub(crate) const JUDGED_FROM: u64 = 100;

pub(crate) trait Counted {
    const PLAN: &str;
    /// Each count with its minimum in 100 runs.
    const ROWS: &[(&str, u64)];
}

/// The sums over the runs of a swarm.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals<P> {
    pub(crate) runs: u64,
    pub(crate) sums: BTreeMap<&'static str, u64>,
    pub(crate) plan: P,
}

impl<P: Counted> Totals<P> {
    pub(crate) fn add(&mut self, row: &'static str, count: u64) {
        *self.sums.entry(row).or_default() += count;
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.runs += other.runs;
        other.sums.iter().for_each(|(row, count)| self.add(row, *count));
    }

    /// Each row with its sum and its minimum.
    fn rows(&self) -> impl Iterator<Item = (&'static str, u64, u64)> {
        P::ROWS
            .iter()
            .map(|(name, least)| (*name, self.sums.get(name).copied().unwrap_or(0), least * self.runs / 100))
    }

    /// One message for each minimum that the runs missed.
    pub(crate) fn below(&self) -> impl Iterator<Item = String> {
        let missed = self.rows().filter(|(_, sum, least)| self.runs >= JUDGED_FROM && sum < least);
        missed.map(|(name, sum, least)| {
            format!("{} {} runs had {sum} {name}, expected at least {least}", self.runs, P::PLAN)
        })
    }
}

impl<P: Counted> fmt::Display for Totals<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<40}{:>9}", format!("in {} {} runs", self.runs, P::PLAN), "total")?;
        self.rows().try_for_each(|(name, sum, _)| writeln!(f, "{name:<40}{sum:>9}"))
    }
}

impl<P: Counted> Serialize for Totals<P> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let rows = self.rows().map(|(name, sum, _)| (name.replace(' ', "_"), sum));
        serializer.collect_map([("runs".into(), self.runs)].into_iter().chain(rows))
    }
}

impl<P: Counted + Default> Counts for Totals<P> {
    fn to_counts(&self) -> Vec<u64> {
        [self.runs].into_iter().chain(self.rows().map(|(_, sum, _)| sum)).collect()
    }

    fn from_counts(counts: &[u64]) -> Self {
        let Some((&runs, sums)) = counts.split_first() else { return Self::default() };
        let names = P::ROWS.iter().map(|(name, _)| *name);
        Self { runs, sums: counted(names, sums).collect(), plan: P::default() }
    }
}
