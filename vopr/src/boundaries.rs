//! Crash point coverage: which fault was injected at which point of the protocol.

use std::collections::BTreeMap;
use std::fmt;

use io_sim::nemesis::crash_points::{Pair, Point, Side, Strike, pairs};
use serde::{Serialize, Serializer};
use tigerchat_core::wire::frame::Command;

use crate::swarm::saved::{Counts, counted};

/// The number of injections for each combination of point, side and fault.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Boundaries {
    struck: BTreeMap<Pair, u64>,
}

/// The swarm size from which an uncovered combination is a failure.
pub const JUDGED_FROM: usize = 1_000;

/// Points that few runs reach. They are required only from [`SELDOM_JUDGED_FROM`] seeds on.
pub const SELDOM_PASSED: &[Point] = &[
    Point::Send(Command::RequestHeaders),
    Point::Receive(Command::RequestHeaders),
    Point::Send(Command::Headers),
    Point::Receive(Command::Headers),
    Point::Send(Command::Eviction),
    Point::Receive(Command::Eviction),
    Point::Receive(Command::Reconfigure),
    Point::Send(Command::Members),
    Point::Receive(Command::Members),
    Point::Send(Command::HandOver),
    Point::Receive(Command::HandOver),
];
pub const SELDOM_JUDGED_FROM: usize = 10_000;

impl Boundaries {
    #[must_use]
    pub fn new(struck: BTreeMap<Pair, u64>) -> Self {
        Self { struck }
    }

    pub fn merge(&mut self, other: &Self) {
        for (pair, count) in &other.struck {
            *self.struck.entry(*pair).or_default() += count;
        }
    }

    /// The uncovered combinations that a swarm of `seeds` seeds must cover.
    #[must_use]
    pub fn missing(&self, seeds: usize) -> Vec<String> {
        let judged = |(point, ..): &Pair| {
            seeds >= if SELDOM_PASSED.contains(point) { SELDOM_JUDGED_FROM } else { JUDGED_FROM }
        };
        let all = pairs().into_iter().filter(judged);
        let missing = all.filter(|pair| !self.struck.contains_key(pair));
        missing
            .map(|(point, side, strike)| format!("no {strike:?} {side:?} {point}").to_lowercase())
            .collect()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.struck.is_empty()
    }

    fn count(&self, point: Point, side: Side, strike: Strike) -> u64 {
        self.struck.get(&(point, side, strike)).copied().unwrap_or(0)
    }
}

impl Serialize for Boundaries {
    /// A map from each combination's description to its count.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let text = self.struck.iter().map(|((point, side, strike), count)| {
            (format!("{strike:?} {side:?} {point}").to_lowercase(), count)
        });
        serializer.collect_map(text)
    }
}

impl fmt::Display for Boundaries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<28}", "crash point")?;
        for side in ["before", "after"] {
            write!(f, "{:>14}{:>10}{:>10}", format!("{side}: crash"), "power", "isolated")?;
        }
        writeln!(f)?;
        let mut points: Vec<Point> = pairs().into_iter().map(|(point, ..)| point).collect();
        points.dedup();
        for point in points {
            write!(f, "{:<28}", point.to_string())?;
            for side in [Side::Before, Side::After] {
                for (strike, width) in Strike::ALL.into_iter().zip([14, 10, 10]) {
                    match self.count(point, side, strike) {
                        0 => write!(f, "{:>width$}", "-")?,
                        count => write!(f, "{count:>width$}")?,
                    }
                }
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

impl Counts for Boundaries {
    fn to_counts(&self) -> Vec<u64> {
        pairs().into_iter().map(|(point, side, strike)| self.count(point, side, strike)).collect()
    }

    fn from_counts(counts: &[u64]) -> Self {
        Self::new(counted(pairs(), counts).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pair_that_never_happened_is_missing() {
        let all: BTreeMap<Pair, u64> = pairs().into_iter().map(|pair| (pair, 1)).collect();
        let mut lacking = all.clone();
        lacking.remove(&(Point::Lead, Side::Before, Strike::PowerCut));
        let mut boundaries = Boundaries::new(lacking);
        assert_eq!(boundaries.missing(JUDGED_FROM), ["no powercut before lead a view"]);
        boundaries.merge(&Boundaries::new(all));
        assert_eq!(boundaries.missing(JUDGED_FROM), [""; 0]);
        let text = boundaries.to_string();
        assert!(text.contains("lead a view                              2         1         2"), "{text}");
    }

    #[test]
    fn rare_crash_points_are_required_only_in_larger_swarms() {
        let rare = |pair: &Pair| SELDOM_PASSED.contains(&pair.0);
        let most = pairs().into_iter().filter(|pair| !rare(pair)).map(|pair| (pair, 1));
        let lacking = Boundaries::new(most.collect());
        assert_eq!(lacking.missing(SELDOM_JUDGED_FROM - 1), [""; 0]);
        assert_eq!(lacking.missing(SELDOM_JUDGED_FROM).len(), 6 * SELDOM_PASSED.len());
        assert_eq!(Boundaries::default().missing(JUDGED_FROM - 1), [""; 0]);
    }
}
