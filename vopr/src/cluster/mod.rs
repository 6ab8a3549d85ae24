//! One cluster run under its checkers, alone or in addition to a seed's ordinary run.

pub(crate) mod activity;

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::panic::AssertUnwindSafe;

use io_sim::cluster::record::Record;
use io_sim::cluster::{Setup, Totals};
use tigerchat_core::types::Instant;

use self::activity::{Activity, Count};
use crate::checkers::cluster::Suite;
use crate::run::{EVENTS, blame, catch, cpu_time, differ};
use crate::stats::Stats;
use crate::swarm::{Failure, SeedResult};

/// The name of the plan that has only cluster runs.
pub const PLAN: &str = "cluster";
/// In the `swarm` plan, one seed in this many also has a cluster run.
const SHARE: u64 = 5;
/// The name of every check that fails in a cluster run begins with this.
const PREFIX: &str = "cluster-";

/// Whether a failure with this checker's name comes from a cluster run.
pub(crate) fn is_checker(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// Adds the cluster run that the seed has in the `swarm` plan, if any. The ordinary run's digest, statistics and failure stay.
#[must_use]
pub fn add_to(mut ordinary: SeedResult, twice: bool) -> SeedResult {
    if ordinary.seed.is_multiple_of(SHARE) {
        let cluster = run_seed(ordinary.seed, twice);
        ordinary.coverage.merge(&cluster.coverage);
        ordinary.failure = ordinary.failure.or(cluster.failure);
    }
    ordinary
}

/// Runs a seed's cluster. It runs again if it fails, or if `twice` asks for a determinism check.
#[must_use]
pub fn run_seed(seed: u64, twice: bool) -> SeedResult {
    let mut result = attempt(seed, &mut |_, _| {});
    let failure = match (&result.failure, result.digest) {
        (Some(failure), _) => Some(with_events(seed, failure)),
        (None, Some(first)) if twice => {
            differ(first, &attempt(seed, &mut |_, _| {}).digest.ok_or_else(|| "a panic".into()))
        }
        (None, _) => None,
    };
    result.failure = failure.map(|failure| {
        let checker = if is_checker(&failure.checker) {
            failure.checker
        } else {
            format!("{PREFIX}{}", failure.checker)
        };
        Failure { checker, ..failure }
    });
    result
}

/// Runs a seed's cluster once, and passes its configuration and each record to `print`.
pub fn print_seed(seed: u64, print: &mut dyn FnMut(&str)) {
    print(&format!("{:#?}\n", Setup::draw(seed)));
    attempt(seed, &mut |at, record| print(&describe(at, record)));
}

fn describe(at: Instant, record: &Record) -> String {
    format!("{:>12.6} s  {record}", at.since(Instant(0)).as_secs_f64())
}

/// Runs the seed again to collect the records before its failure.
fn with_events(seed: u64, failure: &Failure) -> Failure {
    let mut last = VecDeque::new();
    let again = attempt(seed, &mut |at, record| {
        last.push_back(describe(at, record));
        last.drain(..last.len().saturating_sub(EVENTS));
    });
    let again = again.failure.map_or("no failure".into(), |again| again.what);
    let (checker, what) = blame(&failure.checker, &failure.what, &again);
    Failure { checker, what, events: last.into() }
}

fn attempt(seed: u64, listener: &mut dyn FnMut(Instant, &Record)) -> SeedResult {
    let (before, mut result) = (cpu_time(), SeedResult { seed, ..SeedResult::default() });
    let (mut suite, mut activity, mut violation) = (Suite::new(), Activity::default(), None);
    let mut recorder = |at, record: &Record| {
        listener(at, record);
        activity.observe(record);
        violation = suite.check(at, record).err();
        if violation.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    // After a panic, only counters are read.
    let totals = catch(AssertUnwindSafe(|| io_sim::cluster::run(seed, &mut recorder)));
    let failure = |checker: &str, what| Failure { checker: checker.into(), what, events: Vec::new() };
    result.cpu = before.zip(cpu_time()).map(|(before, after)| after.saturating_sub(before));
    result.failure = match totals {
        Ok(totals) => {
            (result.stats, result.digest) = (stats(&activity, &totals), Some(totals.digest));
            violation.map(|violation| failure(violation.checker, violation.what))
        }
        Err(panic) => Some(failure("panic", panic)),
    };
    result.coverage.clusters = activity.into_table();
    result
}

fn stats(activity: &Activity, totals: &Totals) -> Stats {
    Stats {
        operations: activity.count(Count::Acknowledged),
        crashes: activity.count(Count::Crashes),
        faults: activity.count(Count::Faults) + totals.frame_faults,
        view_changes: activity.count(Count::ViewChanges),
        events: totals.events,
        virtual_time: totals.virtual_time,
        ..Stats::default()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clap::Parser as _;

    use super::*;
    use crate::args::Args;
    use crate::report::Report;
    use crate::stats::Floors;
    use crate::swarm::Harvest;

    #[test]
    fn h60_every_fifth_seed_also_has_a_reproducible_cluster_run() {
        let runs = [4, 5].map(|seed| add_to(SeedResult { seed, ..SeedResult::default() }, true));
        assert_eq!(runs.each_ref().map(|run| run.coverage.clusters.runs()), [0, 1]);
        assert_eq!((&runs[1].failure, runs[1].digest, runs[1].stats), (&None, None, Stats::default()));
    }

    #[test]
    fn a_failure_in_a_swarm_replays_with_the_cluster_plan() {
        let harvest =
            Harvest { failed: 1, listed: [(5, "cluster-moves".into())].into(), ..Harvest::default() };
        let report = Report::new(&Args::parse_from(["vopr"]), &harvest, Floors::default(), Duration::ZERO);
        let text = report.summary();
        assert!(
            text.contains("replay: cargo run -p vopr -- --seed 5 --plan cluster\n")
                && !text.contains("--shrink"),
            "{text}"
        );
    }
}
