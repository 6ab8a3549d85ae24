//! One simulation run under all checkers, with panics caught.
//!
//! A failing seed is run a second time to collect its last events. Passing seeds therefore pay nothing for
//! that, and a failure that does not reproduce is reported as nondeterminism.
//!
//! Four checks are built into the simulator instead of reading observations:
//!
//! - The `panic` checker (I07, I11, I24, I31, I47, I68) reports a failed assertion, in `core` or in the simulator's own
//!   checks of replicas that exit, of age marks, of nonces and of plaintext writes.
//! - The `outsider` checker (I11, I25) reports an injected frame that had an effect.
//! - The `leak` checker (I21) reports a buffer that was not returned to its pool.
//! - The `determinism` checker (I27) reports two runs of one seed that differ.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::panic::{self, AssertUnwindSafe};
use std::time::Duration;

use io_sim::faults::Drawn;
use io_sim::faults::mix::Workload;
use io_sim::observe::history::clients::{ApplicationEvent, ClientEvent};
use io_sim::observe::history::{Observation, Violation};
use io_sim::observe::trace::Tell;
use io_sim::{Findings, Plan, Recipe, RunReport, Simulation, TENANT};
use tigerchat_core::wire::entry::Digest;
use tigerchat_core::wire::frame::Command;

use crate::attacks::Attacks;
use crate::boundaries::Boundaries;
use crate::checkers::replication::service::Back;
use crate::checkers::replication::storms::Effort;
use crate::checkers::replication::view_change::Changes;
use crate::checkers::{Judge, Setup};
use crate::cluster::{
    self,
    activity::{Activity, Count},
};
use crate::coverage::meetings::{self, Meetings};
use crate::coverage::{Coverage, name_of};
use crate::exceptions::Exceptions;
use crate::loss::Losses;
use crate::marks::Reached;
use crate::model_coverage::ModelCoverage;
use crate::situations::Situations;
use crate::stats::Stats;
use crate::stories::Stories;
use crate::swarm::{Failure, SeedResult};
use crate::tell::Event;
use crate::{encrypted, global, matrix};

/// The number of events printed with a failure.
const EVENTS: usize = 24;

/// A callback that receives every observation, in addition to the checkers.
type Listener<'a> = dyn FnMut(&Observation) + 'a;
/// Like [`Listener`], and also receives client events.
type Follower<'a> = dyn FnMut(Event<'_>) + 'a;

fn observations_to<'a>(listener: &'a mut Listener<'_>) -> impl FnMut(Event<'_>) + 'a {
    move |event| {
        if let Event::Observation(seen) = event {
            listener(seen);
        }
    }
}

/// How one run ended.
#[derive(Debug)]
struct Attempt {
    report: RunReport,
    findings: Findings,
    view_changes: Vec<Duration>,
    back: Option<Duration>,
    effort: Effort,
    meetings: Meetings,
    exceptions: Exceptions,
    model: ModelCoverage,
    activity: Activity,
    global: global::Totals,
    encrypted: encrypted::Totals,
    matrix: matrix::Totals,
    /// The number of log slots.
    slots: u64,
    verdict: Result<(), Violation>,
}

/// Runs a seed. It runs again if it fails, or if `twice` asks for a determinism check.
#[must_use]
pub fn run_seed(plan: &Plan, seed: u64, twice: bool) -> SeedResult {
    run_recipe(&Recipe::of(plan, seed), twice)
}

/// Like [`run_seed`], for a recipe.
#[must_use]
pub fn run_recipe(recipe: &Recipe, twice: bool) -> SeedResult {
    run_simulation(&recipe.clone().into(), twice)
}

/// Like [`run_seed`], for a run of any shape.
#[must_use]
pub fn run_simulation(run: &Simulation, twice: bool) -> SeedResult {
    cluster::named_for(run, run_and_repeat(run, twice))
}

fn run_and_repeat(run: &Simulation, twice: bool) -> SeedResult {
    let before = cpu_time();
    let first = attempt(run, &mut |_| {}, None);
    let mut result = SeedResult { seed: run.recipe.seed, ..SeedResult::default() };
    let first = match first {
        Ok(first) => first,
        Err(panic) => {
            result.failure = Some(replay_failure(run, "panic", &panic));
            return result;
        }
    };
    fill(&mut result, &first);
    result.cpu = before.zip(cpu_time()).map(|(before, after)| after.saturating_sub(before));
    if let Err(violation) = &first.verdict {
        result.failure = Some(replay_failure(run, violation.checker, &violation.what));
    } else if twice {
        let again = attempt(run, &mut |_| {}, None).map(|again| again.report.digest);
        result.failure = differ(first.report.digest, &again);
    }
    result
}

/// A `determinism` failure, if the second run did not end with the digest of the first.
fn differ(first: Digest, again: &Result<Digest, String>) -> Option<Failure> {
    let what = format!("the first run ended with digest {first:?}, the second with {again:?}");
    let differ = *again != Ok(first);
    differ.then(|| Failure { checker: "determinism".into(), what, events: Vec::new() })
}

/// Runs a recipe once, passing observations to `listener` and trace events to `watch`. Also returns the event
/// digest, unless the run panicked.
#[must_use]
pub fn tell_recipe(
    recipe: &Recipe,
    listener: &mut Listener<'_>,
    watch: Option<Tell<'_>>,
) -> (SeedResult, Option<Digest>) {
    follow_recipe(recipe, &mut observations_to(listener), watch)
}

/// Like [`tell_recipe`], and also passes on client events.
#[must_use]
pub fn follow_recipe(
    recipe: &Recipe,
    follower: &mut Follower<'_>,
    watch: Option<Tell<'_>>,
) -> (SeedResult, Option<Digest>) {
    let result = follow_simulation(&recipe.clone().into(), follower, watch);
    let digest = result.digest;
    (result, digest)
}

/// Like [`follow_recipe`], for a run of any shape.
#[must_use]
pub fn follow_simulation(
    run: &Simulation,
    follower: &mut Follower<'_>,
    watch: Option<Tell<'_>>,
) -> SeedResult {
    let mut result = SeedResult { seed: run.recipe.seed, ..SeedResult::default() };
    let failure = |checker: &str, what| Failure { checker: checker.into(), what, events: Vec::new() };
    let attempt = match attempt(run, follower, watch) {
        Ok(attempt) => attempt,
        Err(panic) => {
            result.failure = Some(failure("panic", panic));
            return cluster::named_for(run, result);
        }
    };
    fill(&mut result, &attempt);
    result.failure = attempt.verdict.err().map(|violation| failure(violation.checker, violation.what));
    cluster::named_for(run, result)
}

pub(crate) fn setup_of(drawn: &Drawn) -> Setup {
    let shape = &drawn.shape;
    Setup {
        tenant: TENANT,
        room_messages: shape.room_messages,
        room_age_s: shape.room_age_s,
        rules_change: drawn.keeping.is_some(),
        small_grid: shape.spare_blocks > 0,
    }
}

/// One run under all checkers. The error is a panic message.
fn attempt(
    run: &Simulation,
    follower: &mut Follower<'_>,
    watch: Option<Tell<'_>>,
) -> Result<Attempt, String> {
    let (drawn, _) = run.configure();
    let (setup, slots) = (setup_of(&drawn), drawn.shape.wal_slots.into());
    // A run that panicked has left its own.
    Exceptions::take_noted();

    // After a panic, only the follower's records are read, and they cannot be left inconsistent.
    catch(AssertUnwindSafe(|| {
        let (judge, follower) = (Judge::new(setup), RefCell::new(follower));
        let (mut changes, mut back, mut effort) = (Changes::default(), Back::default(), Effort::default());
        let (mut losses, mut model) = (Losses::default(), ModelCoverage::default());
        let mut tracker = meetings::Tracker::default();
        let mut observer = |seen: &Observation| {
            follower.borrow_mut()(Event::Observation(seen));
            losses.observe(seen);
            changes.observe(seen);
            back.observe(seen);
            effort.observe(seen);
            judge.observe(seen)
        };
        let (mut activity, mut global) = (Activity::default(), global::Activity::default());
        let (mut encrypted, mut matrix) = (encrypted::Totals::default(), matrix::Totals::default());
        let mut clients = |at, event: &ClientEvent| {
            match event {
                ClientEvent::Tally(tally) => tracker.observe(*tally),
                ClientEvent::Cluster(_, record) => activity.observe(record),
                ClientEvent::Global(region, event) => global.observe(*region, event),
                ClientEvent::Application(ApplicationEvent::Counted(Workload::Bridge, counts)) => {
                    (matrix.runs, matrix.sums) = (1, counts.clone());
                }
                ClientEvent::Application(ApplicationEvent::Counted(_, counts)) => {
                    (encrypted.runs, encrypted.sums) = (1, counts.clone());
                }
                _ => {}
            }
            follower.borrow_mut()(Event::Client(at, event));
            model.observe(event);
            judge.observe_client(event)
        };
        let bridge = tigerchat_matrix_scenarios::workload(run);
        let (report, findings) = run.run_with(bridge, &mut observer, Some(&mut clients), watch);
        let verdict = judge.finish(report.end.as_ref());
        let verdict = verdict.and_then(|()| simulator_checks(&report));
        let verdict = verdict.map_err(|violation| losses.explain(violation, &findings.lost_ops));
        Attempt {
            report,
            findings,
            view_changes: changes.took,
            back: back.took,
            effort,
            meetings: tracker.meetings,
            exceptions: Exceptions::take_noted(),
            model,
            activity,
            global: global.totals,
            encrypted,
            matrix,
            slots,
            verdict,
        }
    }))
}

/// The result of a scenario script.
#[derive(Debug)]
pub struct Played {
    /// The script with its actual output.
    pub transcript: String,
    /// The first violation, if any.
    pub verdict: Result<(), Violation>,
}

/// Runs a scenario script under all checkers. The error is an invalid line of the script or a panic message.
pub fn play_scenario(
    text: &str,
    listener: &mut Listener<'_>,
    watch: Option<Tell<'_>>,
) -> Result<Played, String> {
    follow_scenario(text, &mut observations_to(listener), watch)
}

/// Like [`play_scenario`], and also passes on client events.
pub fn follow_scenario(
    text: &str,
    follower: &mut Follower<'_>,
    watch: Option<Tell<'_>>,
) -> Result<Played, String> {
    let setup =
        Setup { tenant: TENANT, room_messages: 0, room_age_s: 0, rules_change: false, small_grid: false };
    catch(AssertUnwindSafe(|| {
        let (judge, follower) = (Judge::new(setup), RefCell::new(follower));
        // A script may stop at any point, so the final checks do not apply.
        let mut observer = |seen: &Observation| {
            follower.borrow_mut()(Event::Observation(seen));
            let _ = judge.observe(seen);
        };
        let mut clients = |at, event: &ClientEvent| {
            follower.borrow_mut()(Event::Client(at, event));
            let _ = judge.observe_client(event);
        };
        let transcript = io_sim::scenario::play_with_clients(text, &mut observer, &mut clients, watch)?;
        Ok(Played { transcript, verdict: judge.verdict() })
    }))?
}

/// Reads a count such as `replicas=N` from a script, or returns `otherwise`. `io-sim` parses the rest.
#[must_use]
pub fn asked_for(text: &str, what: &str, otherwise: usize) -> usize {
    let count = text.split_whitespace().find_map(|word| word.strip_prefix(what));
    count.and_then(|count| count.parse().ok()).unwrap_or(otherwise)
}

fn simulator_checks(report: &RunReport) -> Result<(), Violation> {
    if let Some(harm) = &report.harm {
        return Err(Violation { checker: "outsider", what: harm.clone() });
    }
    match &report.leak {
        Some(leak) => Err(Violation { checker: "leak", what: leak.clone() }),
        None => Ok(()),
    }
}

/// Runs the recipe again to collect the events before its failure.
fn replay_failure(run: &Simulation, checker: &str, what: &str) -> Failure {
    let mut last: VecDeque<String> = VecDeque::with_capacity(EVENTS + 1);
    let mut remember = |event: Event<'_>| {
        if matches!(event, Event::Client(_, ClientEvent::Tally(_))) {
            return;
        }
        last.push_back(event.describe());
        if last.len() > EVENTS {
            last.pop_front();
        }
    };
    let again = attempt(run, &mut remember, None);
    let what_again = match again {
        Err(panic) => panic,
        Ok(again) => again.verdict.err().map_or("no failure".into(), |violation| violation.what),
    };
    let events = last.into();
    let (checker, what) = blame(checker, what, &what_again);
    Failure { checker, what, events }
}

/// The checker and message to report. A failure that does not recur with the same message is attributed to
/// nondeterminism.
fn blame(checker: &str, what: &str, again: &str) -> (String, String) {
    if again == what {
        return (checker.into(), what.into());
    }
    ("determinism".into(), format!("two runs of one seed differ: {what}; then: {again}"))
}

/// Copies a run's statistics and coverage into `result`, whatever its verdict.
fn fill(result: &mut SeedResult, attempt: &Attempt) {
    result.stats = stats(attempt);
    result.coverage = coverage(&attempt.report);
    result.coverage.attacks = Attacks::of_run(&attempt.report.frames);
    result.coverage.situations = Situations::of_run(attempt.findings.situations.iter().copied());
    result.coverage.meetings.clone_from(&attempt.meetings);
    result.coverage.exceptions.clone_from(&attempt.exceptions);
    result.coverage.model.clone_from(&attempt.model);
    result.coverage.clusters = attempt.activity.table();
    result.coverage.global.clone_from(&attempt.global);
    result.coverage.encrypted.clone_from(&attempt.encrypted);
    result.coverage.matrix.clone_from(&attempt.matrix);
    result.boundaries = Boundaries::new(attempt.report.struck.clone());
    result.marks = Reached::by_one(attempt.report.marks);
    result.stories = Stories::of_one(attempt.report.story);
    result.view_changes.clone_from(&attempt.view_changes);
    result.digest = Some(attempt.report.digest);
}

fn stats(attempt: &Attempt) -> Stats {
    let Attempt { report, back, effort, slots, .. } = attempt;
    Stats {
        operations: report.operations + attempt.activity.count(Count::Acknowledged),
        crashes: report.crashes,
        faults: faults(report),
        view_changes: report.view_changes.max(attempt.activity.count(Count::ViewChanges)),
        damaged: report.disks.damaged,
        repaired: report.disks.repaired,
        disk_errors: report.disks.errors,
        events: report.events,
        virtual_time: report.virtual_time,
        back: *back,
        checkpoints: effort.checkpoints.len() as u64,
        wraps: effort.ops / slots,
        frames_of_an_op: effort.of_an_op(effort.frames),
        disk_of_an_op: effort.of_an_op(effort.disk),
    }
}

/// The total of random faults, crash points, frame faults, corrupted sectors and disk errors.
fn faults(report: &RunReport) -> u64 {
    // The first column counts all frames sent, which are not faults.
    let harmed = |command| report.frames.of(command)[1..].iter().sum::<u64>();
    let frames: u64 = Command::ALL.into_iter().map(harmed).sum();
    let struck: u64 = report.struck.values().sum();
    report.troubles + struck + frames + report.disks.damaged + report.disks.errors
}

fn coverage(report: &RunReport) -> Coverage {
    let mut coverage = Coverage::default();
    for command in Command::ALL {
        let fates = report.frames.of(command);
        if fates.iter().any(|count| *count > 0) {
            coverage.add(&name_of(command), fates);
        }
    }
    coverage
}

thread_local! {
    /// The message of this thread's last caught panic.
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
    static CATCHING: RefCell<bool> = const { RefCell::new(false) };
}

/// Installs a panic hook so that panics inside a run are reported as failures instead of being printed. Call
/// it once, before the first seed.
pub fn catch_panics() {
    let usual = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if !CATCHING.with_borrow(|catching| *catching) {
            return usual(info);
        }
        let payload = info.payload();
        let text = payload.downcast_ref::<&str>().map(|text| (*text).to_owned());
        let text = text.or_else(|| payload.downcast_ref::<String>().cloned()).unwrap_or_default();
        let place = info.location().map(|place| format!(" ({}:{})", place.file(), place.line()));
        PANIC.set(Some(format!("{text}{}", place.unwrap_or_default())));
    }));
}

fn catch<T>(run: impl FnOnce() -> T + panic::UnwindSafe) -> Result<T, String> {
    CATCHING.set(true);
    let result = panic::catch_unwind(run);
    CATCHING.set(false);
    result.map_err(|_| PANIC.take().unwrap_or_else(|| "a panic without a message".into()))
}

/// This thread's CPU time so far, where the OS reports it.
fn cpu_time() -> Option<Duration> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    text.split(' ').next()?.parse().ok().map(Duration::from_nanos)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    /// Scripts provoke rejections on purpose, and no checker may mistake those for violations.
    #[test]
    fn no_scenario_violates_an_invariant() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios");
        for file in fs::read_dir(folder).unwrap() {
            let file = file.unwrap().path();
            let text = fs::read_to_string(&file).unwrap();
            let played = play_scenario(&text, &mut |_| {}, None).unwrap();
            assert_eq!(played.verdict, Ok(()), "{}", file.display());
        }
    }

    #[test]
    fn a_leaked_buffer_is_found() {
        assert_eq!(simulator_checks(&RunReport::default()), Ok(()));
        let report = RunReport { leak: Some("replica 1 kept two".into()), ..RunReport::default() };
        let violation = Violation { checker: "leak", what: "replica 1 kept two".into() };
        assert_eq!(simulator_checks(&report), Err(violation));
    }

    #[test]
    fn an_effect_of_an_injected_frame_is_found() {
        let report = RunReport { harm: Some("a ping moved replica 1".into()), ..RunReport::default() };
        let violation = Violation { checker: "outsider", what: "a ping moved replica 1".into() };
        assert_eq!(simulator_checks(&report), Err(violation));
    }

    #[test]
    fn h60_two_runs_of_one_seed_that_differ_are_found() {
        let (one, other) = (Digest([1; 32]), Digest([2; 32]));
        assert_eq!(differ(one, &Ok(one)), None);
        for again in [Ok(other), Err("a panic".to_owned())] {
            let failure = differ(one, &again).expect("they differ");
            assert_eq!(failure.checker, "determinism");
            assert!(
                failure.what.starts_with("the first run ended with digest 0101010101010101"),
                "{}",
                failure.what
            );
        }
    }

    #[test]
    fn h60_an_unreproducible_failure_is_reported_as_nondeterminism() {
        assert_eq!(blame("view", "it went back", "it went back").0, "view");
        let (checker, what) = blame("view", "it went back", "no failure");
        assert_eq!(checker, "determinism");
        assert_eq!(what, "two runs of one seed differ: it went back; then: no failure");
    }

    #[test]
    fn a_panic_is_caught_with_its_message_and_its_place() {
        catch_panics();
        let text = catch(|| panic!("op {} on head {}", 7, 5)).unwrap_err();
        assert!(text.starts_with("op 7 on head 5 (vopr/src/run.rs:"), "{text}");
        assert_eq!(catch(|| 3), Ok(3));
    }
}
