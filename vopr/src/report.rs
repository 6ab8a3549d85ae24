//! The report of a swarm, as text or JSON.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::time::Duration;

use io_sim::Plan;
use serde::Serialize;

use crate::BUILD;
use crate::args::Args;
use crate::attacks::Attacks;
use crate::boundaries::Boundaries;
use crate::cluster::{self, activity::Clusters};
use crate::coverage::meetings::Meetings;
use crate::coverage::{self, Coverage};
use crate::distribution::Distribution;
use crate::exceptions::Exceptions;
use crate::marks::Reached;
use crate::situations::Situations;
use crate::stats::{Floors, Stats, Work};
use crate::stories::Stories;
use crate::swarm::{Failure, Harvest};
use crate::{encrypted, global, matrix};

/// The number of failures printed in full. The others are listed by seed.
const PRINTED_MAX: usize = 10;

/// The results of a swarm.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The commit and source digest that these seeds are valid for.
    pub build: &'static str,
    pub seeds: usize,
    pub start: u64,
    pub plan: String,
    pub failed: u64,
    pub failures: Vec<Told>,
    /// The activity minimums that the median seed missed.
    pub below: Vec<String>,
    pub work: Work,
    pub coverage: Coverage,
    pub boundaries: Boundaries,
    pub marks: Reached,
    pub stories: Stories,
    /// Coverage failures. Any entry fails the swarm.
    pub missed: Vec<String>,
    /// The time from the first replica leaving a view until the next view has a log, in virtual milliseconds.
    pub view_change_ms: Distribution,
    /// The time from healing to the first new commit, in virtual milliseconds.
    pub back_ms: Distribution,
    /// Frames per committed op, one value per seed.
    pub frames_of_an_op: Distribution,
    pub disk_of_an_op: Distribution,
    /// CPU time per seed, in milliseconds.
    pub cpu_ms: Distribution,
    pub cpu_ns_per_event: Distribution,
    pub virtual_seconds: u64,
    pub seconds: f64,
    pub seeds_per_second: f64,
    pub cpu_ms_per_seed: Option<f64>,
}

/// One failure.
#[derive(Clone, Debug, Serialize)]
pub struct Told {
    pub seed: u64,
    pub checker: String,
    pub what: String,
    pub events: Vec<String>,
    pub replay: String,
}

impl Report {
    #[expect(clippy::cast_precision_loss, reason = "rates for display; no seed depends on them")]
    #[must_use]
    pub fn new(args: &Args, harvest: &Harvest, floors: Floors, elapsed: Duration) -> Self {
        let seeds = harvest.runs.len();
        let work = Work::of(&harvest.runs);
        // The other kinds of run have minimums of their own.
        let own_runs = harvest.runs_of(&args.plan);
        let mut below = Work::of(&own_runs).significantly_below(floors, &own_runs);
        if [Plan::SWARM.name, cluster::PLAN].contains(&&*args.plan) {
            below.extend(harvest.coverage.clusters.below());
        }
        below.extend(harvest.coverage.global.below().chain(harvest.coverage.encrypted.below()));
        below.extend(harvest.coverage.matrix.below());
        let seconds = elapsed.as_secs_f64();
        let cpu = harvest.cpu.filter(|_| seeds > 0);
        // Other plans enable only some faults, so they cannot reach full coverage.
        let judged = args.plan == Plan::SWARM.name;
        Self {
            build: BUILD,
            seeds,
            start: args.seed.unwrap_or(args.start),
            plan: args.plan.clone(),
            failed: harvest.failed,
            failures: describe_failures(args, harvest),
            below,
            work,
            coverage: harvest.coverage.clone(),
            boundaries: harvest.boundaries.clone(),
            marks: harvest.marks.clone(),
            stories: harvest.stories.clone(),
            missed: if judged { missed(harvest, own_runs.len()) } else { Vec::new() },
            view_change_ms: Distribution::of(harvest.view_changes.iter().map(milliseconds)),
            back_ms: Distribution::of(
                harvest.runs.iter().filter_map(|run| run.back.as_ref()).map(milliseconds),
            ),
            frames_of_an_op: Distribution::of(harvest.runs.iter().map(|run| run.frames_of_an_op)),
            disk_of_an_op: Distribution::of(harvest.runs.iter().map(|run| run.disk_of_an_op)),
            cpu_ms: Distribution::of(harvest.costs().map(|(_, cpu)| milliseconds(&cpu))),
            cpu_ns_per_event: Distribution::of(harvest.costs().map(per_event)),
            virtual_seconds: harvest.runs.iter().map(|run| run.virtual_time.as_secs()).sum(),
            seconds,
            seeds_per_second: seeds as f64 / seconds.max(0.001),
            cpu_ms_per_seed: cpu.map(|cpu| cpu.as_secs_f64() * 1000.0 / seeds as f64),
        }
    }

    /// Whether all checks passed, with enough activity and coverage.
    #[must_use]
    pub fn passed(&self) -> bool {
        self.failed == 0 && self.below.is_empty() && self.missed.is_empty()
    }

    #[must_use]
    pub fn to_json(&self) -> String {
        #[derive(Serialize)]
        struct Json<'a> {
            #[serde(flatten)]
            report: &'a Report,
            attacks: &'a Attacks,
            situations: &'a Situations,
            clusters: &'a Clusters,
            global: &'a global::Totals,
            encrypted: &'a encrypted::Totals,
            matrix: &'a matrix::Totals,
            meetings: &'a Meetings,
            exceptions: &'a Exceptions,
            failed_by_checker: BTreeMap<&'a str, Vec<u64>>,
        }
        let Coverage {
            attacks, situations, clusters, global, encrypted, matrix, meetings, exceptions, ..
        } = &self.coverage;
        let json = Json {
            report: self,
            attacks,
            situations,
            clusters,
            global,
            encrypted,
            matrix,
            meetings,
            exceptions,
            failed_by_checker: self.failed_by_checker(),
        };
        serde_json::to_string(&json).expect("a report always serializes")
    }
}

/// The failures of all coverage tables. Required shares are of the `ordinary` runs, which have one shard.
fn missed(harvest: &Harvest, ordinary: usize) -> Vec<String> {
    let seeds = harvest.runs.len();
    let mut missed = harvest.coverage.missing(seeds);
    missed.extend(harvest.coverage.attacks.missing().filter(|_| seeds >= coverage::JUDGED_FROM));
    missed.extend(harvest.coverage.situations.rare(ordinary));
    missed.extend(harvest.coverage.meetings.missing(seeds));
    missed.extend(harvest.coverage.model.missing(seeds));
    missed.extend(harvest.boundaries.missing(seeds));
    missed.extend(harvest.marks.missing(seeds));
    missed.extend(harvest.marks.rare(ordinary));
    missed.extend(harvest.stories.missing(seeds));
    missed
}

fn milliseconds(duration: &Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn per_event((run, cpu): (&Stats, Duration)) -> u64 {
    u64::try_from(cpu.as_nanos()).unwrap_or(u64::MAX) / run.events.max(1)
}

fn describe_failures(args: &Args, harvest: &Harvest) -> Vec<Told> {
    let describe = |seed: u64, checker: &String, failure: Option<&Failure>| Told {
        seed,
        checker: checker.clone(),
        what: failure.map(|failure| failure.what.clone()).unwrap_or_default(),
        events: failure.map(|failure| failure.events.clone()).unwrap_or_default(),
        replay: args.replay(seed),
    };
    harvest
        .listed
        .iter()
        .map(|(seed, checker)| describe(*seed, checker, harvest.failures.get(seed)))
        .collect()
}

/// The full report, with all tables.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_activity(f)?;
        self.write_tables(f)?;
        self.write_outcome(f)
    }
}

/// A report without its coverage tables and distributions.
struct Summary<'a>(&'a Report);

impl fmt::Display for Summary<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.write_activity(f)?;
        self.0.write_outcome(f)
    }
}

impl Report {
    /// The report as text, without its coverage tables and distributions.
    #[must_use]
    pub fn summary(&self) -> String {
        Summary(self).to_string()
    }

    fn write_activity(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} seeds starting at {}, plan {}, build {}",
            self.seeds, self.start, self.plan, self.build
        )?;
        writeln!(f, "\nper seed              min      median         max")?;
        let rows = [
            ("operations", self.work.operations),
            ("faults", self.work.faults),
            ("crashes", self.work.crashes),
            ("view changes", self.work.view_changes),
            ("damaged sectors", self.work.damaged),
            ("repaired sectors", self.work.repaired),
            ("failed disk ops", self.work.disk_errors),
            ("checkpoints", self.work.checkpoints),
            ("log wraps", self.work.wraps),
            ("events", self.work.events),
        ];
        for (name, spread) in rows {
            writeln!(f, "{name:<13}{:>12}{:>12}{:>12}", spread.least, spread.median, spread.most)?;
        }
        if self.coverage.clusters.runs() > 0 {
            writeln!(f, "\n{}", self.coverage.clusters.summary())?;
        }
        Ok(())
    }

    fn write_tables(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.coverage.is_empty() {
            write!(f, "\n{}", self.coverage)?;
        }
        if !self.boundaries.is_empty() {
            write!(f, "\n{}", self.boundaries)?;
        }
        write!(f, "\n{}", self.view_change_ms.told("view changes, virtual ms"))?;
        write!(f, "\n{}", self.back_ms.told("from healing to the first new commit, virtual ms"))?;
        write!(f, "\n{}", self.frames_of_an_op.told("frames per committed op"))?;
        write!(f, "\n{}", self.disk_of_an_op.told("disk operations per committed op"))?;
        write!(f, "\n{}", self.cpu_ms.told("CPU per seed, ms"))?;
        write!(f, "\n{}", self.cpu_ns_per_event.told("CPU per event, ns"))?;
        if !self.marks.is_empty() {
            write!(f, "\n{}", self.marks)?;
        }
        if !self.coverage.situations.is_empty() {
            write!(f, "\n{}", self.coverage.situations)?;
        }
        if self.coverage.clusters.runs() > 0 {
            write!(f, "\n{}", self.coverage.clusters)?;
        }
        if self.coverage.encrypted.runs > 0 {
            write!(f, "\n{}", self.coverage.encrypted)?;
        }
        if self.coverage.matrix.runs > 0 {
            write!(f, "\n{}", self.coverage.matrix)?;
        }
        if self.coverage.global.runs > 0 {
            write!(f, "\n{}", self.coverage.global)?;
        }
        if !self.stories.is_empty() {
            write!(f, "\n{}", self.stories)?;
        }
        write!(f, "\n{}", self.coverage.meetings)?;
        if !self.coverage.exceptions.is_empty() {
            write!(f, "\n{}", self.coverage.exceptions)?;
        }
        Ok(())
    }

    /// The cost, the failures and the verdict. They come last, where a reader of a terminal looks first.
    fn write_outcome(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cpu = self.cpu_ms_per_seed.map_or(String::new(), |ms| format!(", {ms:.1} ms of CPU each"));
        let minutes = self.virtual_seconds / 60;
        writeln!(
            f,
            "\n{:.1} s, {:.1} seeds/s{cpu}, {minutes} virtual minutes",
            self.seconds, self.seeds_per_second
        )?;
        for failure in self.failures.iter().take(PRINTED_MAX) {
            write!(f, "{failure}")?;
        }
        if self.failed > 1 {
            self.write_checkers(f)?;
        }
        for problem in &self.below {
            writeln!(f, "TOO LITTLE ACTIVITY: {problem}")?;
        }
        for cell in &self.missed {
            writeln!(f, "NOT COVERED: {cell}")?;
        }
        match self.failed {
            0 if self.passed() => writeln!(f, "all checks passed"),
            0 => Ok(()),
            failed => writeln!(f, "FAILED: {failed} of {} seeds: {}", self.seeds, self.failed_seeds()),
        }
    }

    fn failed_by_checker(&self) -> BTreeMap<&str, Vec<u64>> {
        let mut groups: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
        for failure in &self.failures {
            groups.entry(&failure.checker).or_default().push(failure.seed);
        }
        groups
    }

    /// One line for each checker that failed, the most frequent first.
    fn write_checkers(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut groups = Vec::from_iter(self.failed_by_checker());
        groups.sort_by_key(|(_, seeds)| std::cmp::Reverse(seeds.len()));

        for (checker, seeds) in groups {
            let first = Vec::from_iter(seeds.iter().take(PRINTED_MAX).map(u64::to_string)).join(", ");
            let more = if seeds.len() > PRINTED_MAX { ", ..." } else { "" };
            writeln!(f, "{checker} failed in {} of {} seeds: {first}{more}", seeds.len(), self.seeds)?;
        }
        Ok(())
    }

    /// The failing seeds with their checkers. `.ci/nightly` parses this list from the report's last line.
    fn failed_seeds(&self) -> String {
        let mut list = String::new();
        for failure in self.failures.iter().take(PRINTED_MAX * PRINTED_MAX) {
            let comma = if list.is_empty() { "" } else { ", " };
            // Writing to a string can't fail.
            let _ = write!(list, "{comma}{} ({})", failure.seed, failure.checker);
        }
        if self.failures.len() > PRINTED_MAX * PRINTED_MAX {
            list.push_str(", ...");
        }
        list
    }
}

impl fmt::Display for Told {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f)?;
        if !self.events.is_empty() {
            writeln!(f, "last events of seed {}:", self.seed)?;
        }
        for event in &self.events {
            writeln!(f, "    {event}")?;
        }
        writeln!(f, "seed {} failed {}: {}", self.seed, self.checker, self.what)?;
        writeln!(f, "  build:  {BUILD}")?;
        writeln!(f, "  replay: {}", self.replay)?;

        writeln!(f, "  trace:  {} --trace seed-{}.html", self.replay, self.seed)?;
        writeln!(f, "  shrink: {} --shrink\n", self.replay)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use io_sim::observe::situations::Situation;
    use tigerchat_core::vsr::diagnostics::marks::{Mark, Marks};
    use tigerchat_core::wire::frame::Command;

    use super::*;
    use crate::marks;

    fn report(failing: &[u64], stats: Stats) -> Report {
        let args = Args::parse_from(["vopr", "--start", "4"]);
        let mut harvest = Harvest { runs: vec![stats; 100], cpu: None, ..Harvest::default() };
        for seed in failing {
            let (checker, what) = ("agreement".to_owned(), "two logs".to_owned());
            let events = vec!["1.5 s  replica 1 crashed".to_owned()];
            harvest.failures.insert(*seed, Failure { checker: checker.clone(), what, events });
            harvest.listed.insert(*seed, checker);
            harvest.failed += 1;
        }
        Report::new(&args, &harvest, Floors::SWARM, Duration::from_secs(2))
    }

    const BUSY: Stats = Stats {
        operations: 600,
        crashes: 3,
        faults: 300,
        view_changes: 4,
        damaged: 4,
        repaired: 3,
        disk_errors: 5,
        events: 9,
        virtual_time: Duration::from_secs(30),
        back: Some(Duration::from_millis(40)),
        checkpoints: 30,
        wraps: 9,
        frames_of_an_op: 40,
        disk_of_an_op: 20,
    };

    #[test]
    fn a_failure_is_printed_with_its_events_and_replay_command() {
        let report = report(&[17], BUSY);
        let text = report.to_string();
        assert!(
            text.contains("    1.5 s  replica 1 crashed\nseed 17 failed agreement: two logs\n"),
            "{text}"
        );
        assert!(text.contains(&format!("  build:  {BUILD}\n")), "{text}");
        assert!(BUILD.contains("sources "), "{BUILD}");
        assert!(text.contains("  replay: cargo run -p vopr -- --seed 17\n"), "{text}");
        assert!(text.contains("  trace:  cargo run -p vopr -- --seed 17 --trace seed-17.html\n"), "{text}");
        assert!(text.contains("  shrink: cargo run -p vopr -- --seed 17 --shrink\n"), "{text}");
        assert!(text.ends_with("FAILED: 1 of 100 seeds: 17 (agreement)\n"), "{text}");
        assert!(!report.passed());
    }

    #[test]
    fn failures_are_grouped_by_checker() {
        let mut report = report(&[17, 18, 19], BUSY);
        report.failures[1].checker = "access".into();
        let groups = "agreement failed in 2 of 100 seeds: 17, 19\naccess failed in 1 of 100 seeds: 18\n";
        assert!(report.summary().contains(groups), "{report}");
    }

    #[test]
    fn a_summary_is_short_and_ends_with_the_violation() {
        let passing = report(&[], BUSY).summary();
        assert!(passing.lines().count() <= 20 && passing.ends_with("all checks passed\n"), "{passing}");
        let failing = report(&[17], BUSY);
        for text in [failing.summary(), failing.to_string()] {
            assert_eq!(text.lines().rev().nth(6), Some("seed 17 failed agreement: two logs"), "{text}");
        }
    }

    #[test]
    fn a_swarm_with_too_little_activity_fails_with_the_reason() {
        let report = report(&[], Stats { view_changes: 1, ..BUSY });
        assert!(!report.passed());
        assert!(
            report
                .to_string()
                .contains("TOO LITTLE ACTIVITY: the median seed has 1 view changes, expected at least 2")
        );
    }

    #[test]
    fn distributions_are_in_the_text_and_the_json() {
        let args = Args::parse_from(["vopr"]);
        let harvest = Harvest {
            runs: vec![BUSY; 2],
            cpus: vec![Some(Duration::from_millis(18)), None],
            view_changes: [150, 160, 900].map(Duration::from_millis).to_vec(),
            ..Harvest::default()
        };
        let report = Report::new(&args, &harvest, Floors::SWARM, Duration::from_secs(2));
        let json: serde_json::Value = serde_json::from_str(&report.to_json()).unwrap();
        assert_eq!(json["view_change_ms"]["median"], 160);
        assert_eq!(json["back_ms"]["median"], 40);
        assert_eq!(json["cpu_ms"]["most"], 18);
        assert_eq!(json["cpu_ns_per_event"]["median"], 2_000_000, "nine events");
        assert!(report.to_string().contains("view changes, virtual ms: 3 values, median 160, p90 900"));
    }

    #[test]
    fn a_cell_that_was_never_met_fails_a_swarm_and_is_named() {
        let args = Args::parse_from(["vopr"]);
        let swarm = |seeds: usize, change: Change| {
            let mut harvest = Harvest { runs: vec![BUSY; seeds], ..everything() };
            change(&mut harvest);
            Report::new(&args, &harvest, Floors::SWARM, Duration::from_secs(2))
        };
        assert!(swarm(1_000, |_| {}).passed());
        let lacks: [(Change, &str); 4] = [
            (
                |harvest| harvest.coverage.attacks = Attacks::default(),
                "NOT COVERED: the attack replay was never",
            ),
            (|harvest| harvest.coverage = Coverage::default(), "NOT COVERED: ping was never sent\n"),
            (|harvest| harvest.boundaries = Boundaries::default(), "NOT COVERED: no crash before"),
            (|harvest| harvest.marks = Reached::default(), "NOT COVERED: never reached: recovery: a slot"),
        ];
        for (change, sentence) in lacks {
            let lacking = swarm(1_000, change);
            assert!(!lacking.passed());
            assert!(lacking.to_string().contains(sentence), "{lacking}");
            assert!(swarm(999, change).passed());
        }
    }

    type Change = fn(&mut Harvest);

    /// A result with full coverage.
    fn everything() -> Harvest {
        let mut harvest = Harvest::default();
        let never = |command: &Command| coverage::NEVER_SENT.iter().any(|(never, _)| never == command);
        for command in Command::ALL.into_iter().filter(|command| !never(command)) {
            harvest.coverage.add(&coverage::name_of(command), [1; coverage::FATES.len()]);
        }
        harvest.coverage.attacks = Attacks::each_once();
        harvest.coverage.meetings = Meetings::complete();
        harvest.coverage.model = crate::model_coverage::ModelCoverage::complete();
        let all = Situations::of_run(Situation::ALL.iter().copied());
        (0..1_000).for_each(|_| harvest.coverage.situations.merge(&all));
        harvest.boundaries = Boundaries::new(
            io_sim::nemesis::crash_points::pairs().into_iter().map(|pair| (pair, 1)).collect(),
        );
        let unreachable = |mark: &Mark| marks::UNREACHABLE.iter().any(|(unreachable, _)| unreachable == mark);
        let mut reached = Marks::default();
        Mark::ALL.iter().filter(|mark| !unreachable(mark)).for_each(|mark| reached.set(*mark));
        let one = Reached::by_one(reached);
        (0..1_000).for_each(|_| harvest.marks.merge(&one));
        harvest
    }

    #[test]
    fn a_swarm_without_failures_passes_as_text_and_as_json() {
        let report = report(&[], BUSY);
        assert!(report.passed());
        assert!(report.to_string().ends_with("all checks passed\n"));
        let json: serde_json::Value = serde_json::from_str(&report.to_json()).unwrap();
        assert_eq!(json["work"]["operations"]["median"], 600);
        assert_eq!(json["failed"], 0);
        assert_eq!(json["attacks"], serde_json::json!({}));
    }
}
