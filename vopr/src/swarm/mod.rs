//! The thread pool that runs a range of seeds.
//!
//! Invariant: the report depends only on which seeds ran. Threads take seeds in ascending order from one
//! counter, and results are sorted by seed.

#[doc(hidden)]
pub mod journal;
pub(crate) mod saved;
#[doc(hidden)]
pub mod seeds;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tigerchat_core::wire::entry::Digest;

use self::seeds::Part;
use crate::boundaries::Boundaries;
use crate::coverage::Coverage;
use crate::marks::Reached;
use crate::stats::Stats;
use crate::stories::Stories;

/// The result of one seed.
#[derive(Clone, Debug, Default)]
pub struct SeedResult {
    pub seed: u64,
    pub stats: Stats,
    pub coverage: Coverage,
    pub boundaries: Boundaries,
    pub marks: Reached,
    pub stories: Stories,
    /// How long each view change took, in virtual time.
    pub view_changes: Vec<Duration>,
    /// CPU time, where the OS reports it.
    pub cpu: Option<Duration>,
    /// The digest of all events, in order. `None` after a panic.
    pub digest: Option<Digest>,
    pub failure: Option<Failure>,
}

/// A violation found in one run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The checker's name, or a built-in check such as `panic` or `determinism`.
    pub checker: String,
    /// A one-sentence description.
    pub what: String,
    /// The last events before the failure.
    pub events: Vec<String>,
}

/// Which seeds to run, and when to stop.
#[derive(Clone, Debug)]
pub struct Orders {
    pub seeds: Range<u64>,
    pub jobs: usize,
    /// Start no seed after this.
    pub until: Option<Instant>,
    pub stop_at_first: bool,
}

/// The number of failures kept in full. The lowest seeds are kept.
pub const FAILURES_TOLD: usize = 100;
/// The number of failing seeds kept with only their checker's name.
pub const FAILURES_LISTED: usize = 10_000;

/// The combined results of a swarm.
#[derive(Clone, Debug, Default)]
pub struct Harvest {
    /// The statistics of each run, in seed order.
    pub runs: Vec<Stats>,
    /// The CPU time of each run, where the OS reports it.
    pub cpus: Vec<Option<Duration>>,
    /// How long each view change took, in virtual time.
    pub view_changes: Vec<Duration>,
    /// Each seed's event digest. `None` after a panic.
    pub digests: Vec<(u64, Option<Digest>)>,
    pub coverage: Coverage,
    pub boundaries: Boundaries,
    pub marks: Reached,
    pub stories: Stories,
    pub cpu: Option<Duration>,
    /// How many seeds failed.
    pub failed: u64,
    /// The failures of the lowest seeds, in full.
    pub failures: BTreeMap<u64, Failure>,
    /// The lowest failing seeds and their checkers.
    pub listed: BTreeMap<u64, String>,
}

/// Runs the seeds. Calls `progress` when each finishes, and at least every 100 ms.
pub fn run(
    orders: &Orders,
    one: &(dyn Fn(u64) -> SeedResult + Sync),
    progress: impl FnMut(&Harvest, Option<&SeedResult>),
) -> Harvest {
    let mut swarm = Swarm::new(orders.clone(), None);
    swarm.run(one, progress);
    swarm.finish()
}

/// A swarm whose results come from its own runs and from journals.
#[doc(hidden)]
#[derive(Debug)]
pub struct Swarm {
    orders: Orders,
    part: Option<Part>,
    harvest: Harvest,
    by_seed: BTreeMap<u64, Measured>,
}

/// What a harvest lists for each seed.
#[derive(Debug)]
struct Measured {
    stats: Stats,
    cpu: Option<Duration>,
    view_changes: Vec<Duration>,
    digest: Option<Digest>,
}

impl Swarm {
    #[must_use]
    pub fn new(orders: Orders, part: Option<Part>) -> Self {
        let harvest = Harvest { cpu: Some(Duration::ZERO), ..Harvest::default() };
        Self { orders, part, harvest, by_seed: BTreeMap::new() }
    }

    /// Takes a result, unless its seed is not of this swarm or has one already.
    pub fn add(&mut self, result: &SeedResult) {
        let seed = result.seed;
        let is_own = self.orders.seeds.contains(&seed) && self.part.is_none_or(|part| part.has(seed));
        if is_own && !self.by_seed.contains_key(&seed) {
            self.record(result);
        }
    }

    fn record(&mut self, result: &SeedResult) {
        let &SeedResult { seed, stats, cpu, digest, .. } = result;
        self.by_seed.insert(seed, Measured { stats, cpu, view_changes: result.view_changes.clone(), digest });
        self.harvest.add(result);
    }

    /// The number of its seeds that have no result, or `None` if only time limits it.
    #[must_use]
    pub fn seeds_left(&self) -> Option<u64> {
        let Range { start, end } = self.orders.seeds;
        let own_below = |seed| self.part.map_or(seed, |part| part.seeds_below(seed));
        (end < u64::MAX).then(|| own_below(end) - own_below(start) - self.by_seed.len() as u64)
    }

    /// The lowest seed that has no result.
    #[must_use]
    pub fn first_seed_left(&self) -> Option<u64> {
        let is_own = |seed| self.part.is_none_or(|part| part.has(seed));
        self.orders.seeds.clone().find(|seed| is_own(*seed) && !self.by_seed.contains_key(seed))
    }

    /// Runs the seeds that have no result, like [`run`].
    pub fn run(
        &mut self,
        one: &(dyn Fn(u64) -> SeedResult + Sync),
        mut progress: impl FnMut(&Harvest, Option<&SeedResult>),
    ) {
        let orders = self.orders.clone();
        let part = self.part;
        let done: BTreeSet<u64> = self.by_seed.keys().copied().collect();
        let is_due = |seed: &u64| !done.contains(seed) && part.is_none_or(|part| part.has(*seed));

        let next = AtomicU64::new(orders.seeds.start);
        let enough = AtomicBool::new(orders.stop_at_first && self.harvest.failed > 0);
        let work = |finished: mpsc::SyncSender<SeedResult>| {
            for seed in std::iter::from_fn(|| take(&orders, &next, &enough)).filter(is_due) {
                let result = one(seed);
                if orders.stop_at_first && result.failure.is_some() {
                    enough.store(true, Ordering::Relaxed);
                }
                // The receiver lives as long as the scope.
                if finished.send(result).is_err() {
                    return;
                }
            }
        };

        let (finished, results) = mpsc::sync_channel(orders.jobs);
        thread::scope(|scope| {
            for finished in std::iter::repeat_n(finished, orders.jobs) {
                scope.spawn(move || work(finished));
            }
            loop {
                match results.recv_timeout(Duration::from_millis(100)) {
                    Ok(result) => {
                        self.record(&result);
                        progress(&self.harvest, Some(&result));
                    }
                    Err(mpsc::RecvTimeoutError::Timeout) => progress(&self.harvest, None),
                    Err(mpsc::RecvTimeoutError::Disconnected) => break,
                }
            }
        });
    }

    #[must_use]
    pub fn finish(self) -> Harvest {
        let mut harvest = self.harvest;
        for (seed, measured) in self.by_seed {
            harvest.digests.push((seed, measured.digest));
            harvest.runs.push(measured.stats);
            harvest.cpus.push(measured.cpu);
            harvest.view_changes.extend(measured.view_changes);
        }
        if self.orders.stop_at_first {
            harvest.keep_first();
        }
        harvest
    }
}

/// The next seed, or `None` if the swarm should stop.
fn take(orders: &Orders, next: &AtomicU64, enough: &AtomicBool) -> Option<u64> {
    if enough.load(Ordering::Relaxed) || orders.until.is_some_and(|until| Instant::now() >= until) {
        return None;
    }
    let seed = next.fetch_add(1, Ordering::Relaxed);
    orders.seeds.contains(&seed).then_some(seed)
}

impl Harvest {
    /// The runs whose CPU time is known, with that time.
    pub fn costs(&self) -> impl Iterator<Item = (&Stats, Duration)> {
        self.runs.iter().zip(&self.cpus).filter_map(|(run, cpu)| Some((run, (*cpu)?)))
    }

    /// The statistics of the runs that `plan` has not given to another plan.
    pub(crate) fn runs_of(&self, plan: &str) -> Vec<Stats> {
        let is_own =
            |at: usize| self.digests.get(at).is_none_or(|(seed, _)| seeds::plan_of(plan, *seed) == plan);
        (0..self.runs.len()).filter(|at| is_own(*at)).map(|at| self.runs[at]).collect()
    }

    fn add(&mut self, result: &SeedResult) {
        self.coverage.merge(&result.coverage);
        self.boundaries.merge(&result.boundaries);
        self.marks.merge(&result.marks);
        self.stories.merge(&result.stories);
        self.cpu = self.cpu.zip(result.cpu).map(|(sum, more)| sum + more);
        let Some(failure) = &result.failure else { return };
        self.failed += 1;
        self.failures.insert(result.seed, failure.clone());
        self.listed.insert(result.seed, failure.checker.clone());
        // Keep the lowest seeds, so that the report does not depend on completion order.
        if self.failures.len() > FAILURES_TOLD {
            self.failures.pop_last();
        }
        if self.listed.len() > FAILURES_LISTED {
            self.listed.pop_last();
        }
    }

    /// Keeps only the lowest failure. Seeds start in order, so it is the same with any number of threads.
    fn keep_first(&mut self) {
        let first = self.failures.pop_first();
        self.failed = u64::from(first.is_some());
        self.listed = first.iter().map(|(seed, failure)| (*seed, failure.checker.clone())).collect();
        self.failures = first.into_iter().collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn orders(seeds: Range<u64>, jobs: usize) -> Orders {
        Orders { seeds, jobs, until: None, stop_at_first: false }
    }

    /// A fake run: multiples of 7 fail, and higher seeds finish sooner.
    fn sevens(seed: u64) -> SeedResult {
        thread::sleep(Duration::from_micros(200_u64.saturating_sub(seed * 2)));
        let failure = Failure { checker: "sevens".into(), what: format!("{seed} fails"), events: Vec::new() };
        let stats = Stats { operations: seed, ..Stats::default() };
        let failure = seed.is_multiple_of(7).then_some(failure);
        let view_changes = vec![Duration::from_millis(seed)];
        SeedResult { seed, stats, failure, view_changes, ..SeedResult::default() }
    }

    #[test]
    fn results_are_in_the_order_of_their_seeds_on_any_number_of_threads() {
        let alone = run(&orders(10..60, 1), &sevens, |_, _| {});
        let together = run(&orders(10..60, 8), &sevens, |_, _| {});
        assert_eq!(alone.runs, together.runs);
        assert_eq!(alone.failures, together.failures);
        assert_eq!(alone.view_changes, together.view_changes);
        assert_eq!(alone.runs.len(), 50);
        assert_eq!(alone.listed.into_keys().collect::<Vec<_>>(), [14, 21, 28, 35, 42, 49, 56]);
    }

    #[test]
    fn a_swarm_continues_after_a_failure_unless_set_to_stop() {
        let mut orders = orders(1..500, 4);
        assert_eq!(run(&orders, &sevens, |_, _| {}).failed, 71);
        orders.stop_at_first = true;
        let stopped = run(&orders, &sevens, |_, _| {});
        assert_eq!(stopped.failures.into_keys().collect::<Vec<_>>(), [7]);
        assert!(stopped.runs.len() < 100, "{} seeds ran", stopped.runs.len());
    }

    #[test]
    fn no_seed_begins_after_the_time_is_up() {
        let mut orders = orders(0..u64::MAX, 2);
        orders.until = Some(Instant::now() + Duration::from_millis(30));
        let harvest = run(&orders, &sevens, |_, _| {});
        assert!(!harvest.runs.is_empty());
    }

    #[test]
    fn the_lowest_seeds_are_kept_among_many_failures() {
        let all = |seed| SeedResult { seed: seed * 7, ..sevens(seed * 7) };
        let harvest = run(&orders(0..300, 3), &all, |_, _| {});
        assert_eq!(harvest.failed, 300);
        assert_eq!(harvest.failures.len(), FAILURES_TOLD);
        assert_eq!(harvest.failures.into_keys().next_back(), Some(99 * 7));
    }
}
