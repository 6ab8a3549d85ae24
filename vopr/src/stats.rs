//! Activity statistics of a run, their spread over a swarm, and the required minimums.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The activity of one run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stats {
    /// Client calls that were answered.
    pub operations: u64,
    pub crashes: u64,
    /// All injected faults: crashes, partitions, dropped frames, corrupted sectors and so on.
    pub faults: u64,
    pub view_changes: u64,
    /// Sectors that were corrupted.
    pub damaged: u64,
    /// Corrupted sectors that were repaired.
    pub repaired: u64,
    /// Disk operations that failed.
    pub disk_errors: u64,
    /// Simulator events processed.
    pub events: u64,
    pub virtual_time: Duration,
    /// The time to the first new commit, from healing or from the first waiting publish if that is later.
    pub back: Option<Duration>,
    /// Ops for which a checkpoint was made.
    pub checkpoints: u64,
    /// How often the log wrapped around to its first slot.
    pub wraps: u64,
    /// Frames per committed op.
    pub frames_of_an_op: u64,
    /// Disk operations per committed op.
    pub disk_of_an_op: u64,
}

/// The minimum activity of the median seed. A run that does little proves little.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Floors {
    pub operations: u64,
    pub faults: u64,
    pub crashes: u64,
    pub view_changes: u64,
    pub repaired: u64,
    pub checkpoints: u64,
    pub wraps: u64,
}

impl Floors {
    /// The minimums of the `swarm` plan.
    pub const SWARM: Self = Self {
        operations: 500,
        faults: 150,
        crashes: 2,
        view_changes: 2,
        repaired: 2,
        checkpoints: 2,
        wraps: 2,
    };

    /// The minimums of a plan: about a third of its median, for the kinds of activity that it is meant to
    /// test.
    #[must_use]
    pub fn of(plan: &str) -> Self {
        let calm = Self { operations: 500, ..Self::default() };
        match plan {
            "swarm" | "members" => Self::SWARM,
            "safety" => Self { crashes: 4, repaired: 3, ..Self::SWARM },
            "liveness" => Self { faults: 300, repaired: 0, ..Self::SWARM },
            "storage" => Self { faults: 50, view_changes: 0, repaired: 3, ..Self::SWARM },
            "long" => Self { crashes: 10, checkpoints: 48, wraps: 24, ..Self::SWARM },
            "network" => Self { faults: 200, ..calm },
            "drills" => Self { operations: 100, faults: 100, crashes: 1, ..Self::default() },
            "cluster" => Self { operations: 80, faults: 10, view_changes: 4, ..Self::default() },
            "global" | "encrypted" | "matrix" | "views" | "caches" => {
                Self { operations: 30, ..Self::default() }
            }
            "edge" => Self { faults: 80, crashes: 2, ..calm },
            sized if sized.contains(',') || sized.starts_with("large-") => {
                Self { operations: 80, ..Self::default() }
            }
            _ => calm,
        }
    }
}

/// The minimum, median and maximum of a value over the seeds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Spread {
    pub least: u64,
    pub median: u64,
    pub most: u64,
}

impl Spread {
    /// All zero if there are no values. The median of an even count is the lower of the two middle values.
    #[must_use]
    pub fn of(values: impl Iterator<Item = u64>) -> Self {
        let mut values: Vec<u64> = values.collect();
        values.sort_unstable();
        match values.as_slice() {
            [] => Self::default(),
            [least, ..] => {
                Self { least: *least, median: values[(values.len() - 1) / 2], most: values[values.len() - 1] }
            }
        }
    }
}

/// The activity of a swarm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Work {
    pub operations: Spread,
    pub faults: Spread,
    pub crashes: Spread,
    pub view_changes: Spread,
    pub damaged: Spread,
    pub repaired: Spread,
    pub disk_errors: Spread,
    pub checkpoints: Spread,
    pub wraps: Spread,
    pub events: Spread,
}

impl Work {
    #[must_use]
    pub fn of(runs: &[Stats]) -> Self {
        let spread = |number: fn(&Stats) -> u64| Spread::of(runs.iter().map(number));
        Self {
            operations: spread(|run| run.operations),
            faults: spread(|run| run.faults),
            crashes: spread(|run| run.crashes),
            view_changes: spread(|run| run.view_changes),
            damaged: spread(|run| run.damaged),
            repaired: spread(|run| run.repaired),
            disk_errors: spread(|run| run.disk_errors),
            checkpoints: spread(|run| run.checkpoints),
            wraps: spread(|run| run.wraps),
            events: spread(|run| run.events),
        }
    }

    /// One message for each minimum that the median seed missed.
    #[must_use]
    pub fn below(&self, floors: Floors) -> Vec<String> {
        self.minimums(floors).iter().filter_map(Minimum::missed).collect()
    }

    /// Like [`Self::below`], but without the misses that chance can explain. `runs` are those of `self`.
    #[must_use]
    pub fn significantly_below(&self, floors: Floors, runs: &[Stats]) -> Vec<String> {
        let is_significant = |minimum: &&Minimum| {
            let below = runs.iter().filter(|run| (minimum.of_run)(run) < minimum.floor).count();
            runs.len() >= MEDIAN_DECIDES_FROM || below > most_below_by_chance(runs.len())
        };
        self.minimums(floors).iter().filter(is_significant).filter_map(Minimum::missed).collect()
    }

    fn minimums(&self, floors: Floors) -> [Minimum; 7] {
        let minimum = |name, spread: Spread, floor, of_run: fn(&Stats) -> u64| Minimum {
            name,
            median: spread.median,
            floor,
            of_run,
        };
        [
            minimum("operations", self.operations, floors.operations, |run| run.operations),
            minimum("faults", self.faults, floors.faults, |run| run.faults),
            minimum("crashes", self.crashes, floors.crashes, |run| run.crashes),
            minimum("view changes", self.view_changes, floors.view_changes, |run| run.view_changes),
            minimum("repaired sectors", self.repaired, floors.repaired, |run| run.repaired),
            minimum("checkpoints", self.checkpoints, floors.checkpoints, |run| run.checkpoints),
            minimum("log wraps", self.wraps, floors.wraps, |run| run.wraps),
        ]
    }
}

/// From this many seeds on, a median below its minimum always fails the swarm.
const MEDIAN_DECIDES_FROM: usize = 1_000;

/// A sign test. If the true median meets a minimum, more of `runs` than this miss it in fewer than 4 of a
/// million swarms (Hoeffding's bound at 2.5 times the square root).
fn most_below_by_chance(runs: usize) -> usize {
    (runs + (25 * runs).isqrt()).div_ceil(2)
}

/// One kind of activity: what the median seed did, and what it must do.
struct Minimum {
    name: &'static str,
    median: u64,
    floor: u64,
    of_run: fn(&Stats) -> u64,
}

impl Minimum {
    fn missed(&self) -> Option<String> {
        let Self { name, median, floor, .. } = self;
        (median < floor).then(|| format!("the median seed has {median} {name}, expected at least {floor}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spread_is_minimum_median_and_maximum() {
        assert_eq!(Spread::of([5, 1, 9].into_iter()), Spread { least: 1, median: 5, most: 9 });
        assert_eq!(Spread::of([4, 1, 9, 5].into_iter()), Spread { least: 1, median: 4, most: 9 });
        assert_eq!(Spread::of(std::iter::empty()), Spread::default());
    }

    #[test]
    fn a_swarm_with_too_little_activity_lists_the_missed_minimums() {
        let enough = Stats {
            operations: 500,
            faults: 150,
            crashes: 2,
            view_changes: 2,
            repaired: 2,
            checkpoints: 2,
            wraps: 2,
            ..Stats::default()
        };
        assert_eq!(Work::of(&[enough]).below(Floors::SWARM), [""; 0]);
        let idle = Stats { operations: 499, crashes: 1, ..enough };
        let problems = Work::of(&[idle, idle, enough]).below(Floors::SWARM);
        let expected = [
            "the median seed has 499 operations, expected at least 500",
            "the median seed has 1 crashes, expected at least 2",
        ];
        assert_eq!(problems, expected);
    }

    #[test]
    fn a_small_swarm_fails_only_if_chance_cannot_explain_its_median() {
        let fails = |idle: usize, seeds: usize| {
            let mut runs = vec![Stats { crashes: 2, ..Stats::default() }; seeds];
            runs[..idle].fill(Stats::default());
            let floors = Floors { crashes: 2, ..Floors::default() };
            !Work::of(&runs).significantly_below(floors, &runs).is_empty()
        };
        assert!(!fails(20, 20));
        assert_eq!([fails(75, 100), fails(76, 100)], [false, true]);
        assert_eq!([fails(500, 999), fails(499, 1_000), fails(500, 1_000)], [false, false, true]);
    }

    #[test]
    fn every_plan_has_floors_and_only_calm_does_without_faults() {
        for plan in io_sim::Plan::ALL {
            let floors = Floors::of(plan.name);
            assert!(floors.operations >= if plan.name == "drills" { 100 } else { 500 }, "{}", plan.name);
            assert_eq!(floors.faults == 0, plan.name == "calm", "{}", plan.name);
        }
    }
}
