//! `cargo xtask bugs`: checks that the simulator finds each planted bug in `vopr/bugs`.
//!
//! The patches become run-time switches in one build of a copy of the tracked files. With no switch on, that
//! build is the control: a seed that also fails there does not count.

mod builds;
mod cache;
mod switches;
mod table;
mod together;

use std::fmt;
use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::{Mutex, PoisonError, mpsc};
use std::thread;
use std::time::Instant;

use crate::repository::Outcome;
use crate::scratch_copy::build_folder;
use builds::Builds;
use cache::Cache;
use table::Table;

const HELP: &str = "\
cargo xtask bugs [--only NAME] [--seeds N] [--deep] [--unasserted | --tests] [--incremental] [--build | --list]

Checks that the simulator finds each planted bug in vopr/bugs. Prints the checker and seed that found each
one. Fails if a bug survives, or is found only by checkers that its `Expected:` header does not list.

The patches are compiled as run-time switches into one build of a copy of the tracked files. A patch that
changes more than function bodies gets its own build. A `Plan:` header selects the simulator plan (see
`vopr --help`). A `Deep:` header marks a bug that is rarely triggered; it runs only with --deep or --only.

Results are cached in the build directory while the patch and the sources are unchanged, so an interrupted
run resumes. The final table has a column for each mode that has run on the current sources.

  --only NAME   Only patches whose name contains NAME (repeatable)
  --seeds N     Seeds to try before a bug counts as a survivor [default: 2000; 20000 with --deep]
  --deep        Only the deep bugs, all in one swarm
  --unasserted  Compile out core's assertions, so that the checkers alone must find each bug
  --tests       Run the core tests of each bug's hazard (h14_…) and `Test:` header instead of the simulator
  --incremental Use the test profile, which builds sooner after an edit and runs more slowly
  --build       Only build the switches, to replay a seed with one
  --list        List the bugs and their hazards

See docs/internals/testing/planted-bugs.md.";

/// The command-line options.
#[derive(Debug, Default)]
struct Options {
    only: Vec<String>,
    seeds: u64,
    deep: bool,
    unasserted: bool,
    tests: bool,
    profile: Option<&'static str>,
    task: Task,
}

/// The `Test:` header of a bug that no test of core is known to detect.
const NO_TEST: &str = "none";

#[derive(Debug, Default, PartialEq, Eq)]
enum Task {
    #[default]
    Search,
    Build,
    List,
}

impl Options {
    fn asks_for(&self, bug: &Bug) -> bool {
        if self.tests {
            // The tests of `core` do not reach the crates for encryption and Matrix, which are in its folder.
            let is_in_core =
                ["+++ b/core/src/", "+++ b/core/crates/protocol/"].iter().any(|it| bug.diff.contains(it));
            return is_in_core && bug.test.as_deref() != Some(NO_TEST);
        }
        bug.deep.is_some() == self.deep || !self.only.is_empty()
    }
}

/// A patch and its headers.
#[derive(Debug)]
struct Bug {
    name: String,
    patch: PathBuf,
    /// The plan and the diff. Cached results depend only on this, so the other headers can be edited freely.
    diff: String,
    hazard: String,
    what: String,
    /// The checkers that are expected to detect it.
    expected: String,
    /// The simulator plan to run.
    plan: String,
    /// For a bug that a normal swarm may miss, how often it is triggered.
    deep: Option<String>,
    /// A core test that detects it, if no test of its hazard does.
    test: Option<String>,
}

impl Bug {
    /// The number of its switch. It depends only on the name, so a new bug changes no other bug's code.
    fn number(&self) -> u32 {
        let mut hasher = DefaultHasher::new();
        self.name.hash(&mut hasher);
        u32::try_from(hasher.finish() >> 33).expect("31 bits are left")
    }

    fn expects(&self, checker: &str) -> bool {
        // Cluster runs and encrypted runs report the common checkers with a prefix.
        let names =
            [checker, checker.trim_start_matches("cluster-"), checker.trim_start_matches("encrypted-")];
        self.expected.split(',').any(|expected| names.contains(&expected.trim()))
    }
}

/// The outcome of the search for one bug.
#[derive(Debug)]
enum Finding {
    Found {
        seed: u64,
        checker: String,
    },
    /// The tests that failed.
    Tested(Vec<String>),
    Survived,
    /// The patch does not apply or build, or the search itself failed.
    Broken(String),
}

pub(crate) fn run(arguments: impl Iterator<Item = String>) -> ExitCode {
    match parse(arguments).and_then(|options| options.map_or(Ok(true), |options| search_all(&options))) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("bugs: {error}");
            ExitCode::from(2)
        }
    }
}

fn parse(mut arguments: impl Iterator<Item = String>) -> Outcome<Option<Options>> {
    let mut options = Options::default();
    let mut seeds = None;
    while let Some(argument) = arguments.next() {
        let mut value = || arguments.next().ok_or(format!("{argument} needs a value"));
        match argument.as_str() {
            "--only" => options.only.push(value()?),
            "--seeds" => seeds = Some(value()?.parse()?),
            "--deep" => options.deep = true,
            "--unasserted" => options.unasserted = true,
            "--tests" => options.tests = true,
            "--incremental" => options.profile = Some("test"),
            "--build" => options.task = Task::Build,
            "--list" => options.task = Task::List,
            "--help" | "-h" => {
                println!("{HELP}");
                return Ok(None);
            }
            other => return Err(format!("unknown argument {other}; see --help").into()),
        }
    }
    if options.tests && options.unasserted {
        return Err("--tests and --unasserted exclude each other: tests rely on assertions".into());
    }
    options.seeds = seeds.unwrap_or(if options.deep { 20_000 } else { 2_000 });
    Ok(Some(options))
}

fn search_all(options: &Options) -> Outcome<bool> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().ok_or("cannot find the workspace root")?;
    let bugs = read_bugs(&root.join("vopr/bugs"))?;
    let asked =
        |bug: &&Bug| options.only.is_empty() || options.only.iter().any(|only| bug.name.contains(only));
    if options.task == Task::Build {
        Builds::new(root, &bugs, options, 1)?.replay_hint().iter().for_each(|how| println!("{how}"));
        return Ok(true);
    }
    if options.task == Task::List {
        for bug in bugs.iter().filter(asked) {
            let deep = if bug.deep.is_some() { " (deep)" } else { "" };
            println!("{:<34} {:<10} {}{deep}", bug.name, bug.hazard, bug.what);
        }
        return Ok(true);
    }
    let (searched, others): (Vec<&Bug>, Vec<&Bug>) =
        bugs.iter().filter(asked).partition(|bug| options.asks_for(bug));
    if options.deep && options.only.is_empty() && searched.is_empty() {
        println!("no planted bug is marked as deep");
        return Ok(true);
    }

    let mut report = Report::new(root, options)?;
    println!("{:<34} {:<10} {:>6}  {:<16} {:>7}", "bug", "hazard", "seed", "found by", "seconds");
    let mut unknown = Vec::new();
    for bug in &searched {
        // Which finding counts depends on `Expected:`, which the cache does not cover.
        let is_valid =
            |finding: &Finding| !matches!(finding, Finding::Found { checker, .. } if !bug.expects(checker));
        match report.cache.get(bug, options.seeds).filter(|finding| !options.tests && is_valid(finding)) {
            Some(finding) => report.add(bug, &finding, 0)?,
            None => unknown.push(*bug),
        }
    }
    let mut replay_hint = None;
    if !unknown.is_empty() {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let at_a_time = if options.deep { 1 } else { cores.min(unknown.len()) };
        let builds = Builds::new(root, &bugs, options, cores / at_a_time)?;
        if options.deep && !options.tests {
            let numbered = unknown.into_iter().map(|bug| (bug.number(), bug));
            together::search(&builds, numbered.collect(), &mut report)?;
        } else {
            search_each(&builds, unknown, at_a_time, &mut report)?;
        }
        replay_hint = builds.replay_hint();
    }
    for (bug, why) in others.iter().filter_map(|bug| Some((bug, bug.deep.as_ref()?))) {
        println!("{:<34} {:<10}      -  skipped (deep): {why}", bug.name, bug.hazard);
    }
    for bug in others.iter().filter(|_| options.tests) {
        println!(
            "{:<34} {:<10}      -  skipped (no test of core; only the simulator covers it)",
            bug.name, bug.hazard
        );
    }
    println!("\n{}", report.table.markdown(&searched));
    replay_hint.iter().for_each(|how| println!("{how}"));
    Ok(report.all_found && !searched.is_empty())
}

/// Searches for `at_a_time` bugs in parallel, and reports each as it finishes.
fn search_each(
    builds: &Builds<'_>,
    bugs: Vec<&Bug>,
    at_a_time: usize,
    report: &mut Report<'_>,
) -> Outcome<()> {
    let bugs = Mutex::new(bugs.into_iter());
    let next = || bugs.lock().unwrap_or_else(PoisonError::into_inner).next();
    thread::scope(|scope| {
        let (sender, receiver) = mpsc::channel();
        for _ in 0..at_a_time {
            let sender = sender.clone();
            scope.spawn(move || {
                while let Some(bug) = next() {
                    let began = Instant::now();
                    // An error for one bug must not stop the others.
                    let finding =
                        builds.search(bug).unwrap_or_else(|error| Finding::Broken(error.to_string()));
                    if sender.send((bug, finding, began.elapsed().as_secs())).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        receiver.into_iter().try_for_each(|(bug, finding, seconds)| report.add(bug, &finding, seconds))
    })
}

/// Prints and caches results.
#[derive(Debug)]
struct Report<'a> {
    options: &'a Options,
    cache: Cache,
    table: Table,
    all_found: bool,
}

impl<'a> Report<'a> {
    fn new(root: &Path, options: &'a Options) -> Outcome<Self> {
        let folder = build_folder(root);
        let name = if options.unasserted { "bugs/unasserted.json" } else { "bugs/bugs.json" };
        let mut swarm =
            contents(root, &["core/crates", "core/src", "io-sim/crates", "io-sim/src", "vopr/src"])?;
        swarm.extend(fs::read(root.join("Cargo.lock"))?);
        let cache = Cache::open(folder.join(name), &swarm);
        let table = Table::open(folder.join("bugs.json"), root, options)?;
        Ok(Self { options, cache, table, all_found: true })
    }

    fn add(&mut self, bug: &Bug, finding: &Finding, seconds: u64) -> Outcome<()> {
        let seeds = self.options.seeds;
        if !self.options.tests {
            self.cache.keep(bug, seeds, finding)?;
        }
        self.table.add(bug, seeds, finding)?;
        println!(
            "{:<34} {:<10} {finding}  {seconds:>7}{}",
            bug.name,
            bug.hazard,
            unexpected_checker(bug, finding)
        );
        self.all_found &= is_as_expected(bug, finding);
        Ok(())
    }
}

fn is_as_expected(bug: &Bug, finding: &Finding) -> bool {
    match finding {
        Finding::Found { checker, .. } => bug.expects(checker),
        Finding::Tested(_) => true,
        Finding::Survived | Finding::Broken(_) => false,
    }
}

fn unexpected_checker(bug: &Bug, finding: &Finding) -> String {
    match finding {
        Finding::Found { checker, .. } if !bug.expects(checker) => {
            format!("  UNEXPECTED CHECKER (expected: {})", bug.expected)
        }
        Finding::Tested(tests) => tests.iter().map(|test| format!("\n    {test}")).collect(),
        Finding::Broken(why) => format!("\n    {}", why.trim_end().replace('\n', "\n    ")),
        _ => String::new(),
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Found { seed, checker } => write!(f, "{seed:>6}  {checker:<16}"),
            Self::Tested(tests) => write!(f, "{:>6}  {:<16}", "-", format!("{} tests", tests.len())),
            Self::Survived => write!(f, "{:>6}  {:<16}", "-", "SURVIVED"),
            Self::Broken(_) => write!(f, "{:>6}  {:<16}", "-", "BROKEN PATCH"),
        }
    }
}

/// Reads the patches. Each has `Hazard:`, `Bug:` and `Expected:` headers, and optionally `Plan:`, `Deep:` and `Test:`.
fn read_bugs(folder: &Path) -> Outcome<Vec<Bug>> {
    let mut bugs = Vec::new();
    for entry in fs::read_dir(folder)? {
        let patch = entry?.path();
        if patch.extension().is_none_or(|extension| extension != "patch") {
            continue;
        }
        let text = fs::read_to_string(&patch)?;
        let field = |name: &str| {
            let value = text.lines().find_map(|line| line.strip_prefix(name));
            value
                .map(|value| value.trim().to_owned())
                .ok_or(format!("{} has no `{name}` header", patch.display()))
        };
        let (hazard, what, expected) = (field("Hazard:")?, field("Bug:")?, field("Expected:")?);
        let plan = field("Plan:").unwrap_or_else(|_| "swarm".into());
        let deep = field("Deep:").ok();
        let test = field("Test:").ok();
        let name = patch.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let diff = &text[text.find("diff --git").ok_or(format!("{} has no diff", patch.display()))?..];
        let diff = format!("{plan}\n{diff}");
        bugs.push(Bug { name, patch, diff, hazard, what, expected, plan, deep, test });
    }
    bugs.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(bugs)
}

/// The concatenated Rust files of some folders, in path order.
fn contents(root: &Path, folders: &[&str]) -> Outcome<Vec<u8>> {
    let mut files = Vec::new();
    for folder in folders {
        files.extend(sources(&root.join(folder))?);
    }
    files.sort();
    Ok(files.iter().map(fs::read).collect::<Result<Vec<_>, _>>()?.concat())
}

/// The Rust files below a folder.
fn sources(folder: &Path) -> Outcome<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(sources(&path)?);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A minimal bug for the cache tests.
    pub(super) fn bug(name: &str, diff: &str) -> Bug {
        let (name, diff, hazard) = (name.into(), diff.into(), "H04".into());
        Bug {
            name,
            patch: PathBuf::new(),
            diff,
            hazard,
            what: String::new(),
            expected: String::new(),
            plan: "swarm".into(),
            deep: None,
            test: None,
        }
    }

    #[test]
    fn every_planted_bug_has_a_description() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../vopr/bugs");
        let bugs = read_bugs(&folder).unwrap();
        assert!(bugs.iter().all(|bug| bug.hazard.starts_with('H') && bug.what.ends_with('.')));
    }

    #[test]
    fn no_two_planted_bugs_share_a_switch() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../vopr/bugs");
        let bugs = read_bugs(&folder).unwrap();
        let numbers: std::collections::BTreeSet<u32> = bugs.iter().map(Bug::number).collect();
        assert_eq!(numbers.len(), bugs.len());
    }

    #[test]
    fn a_bug_counts_as_found_only_by_an_expected_checker() {
        let bug = Bug { expected: "liveness, view_change".into(), ..bug("stall", "") };
        let by = |checker: &str| is_as_expected(&bug, &Finding::Found { seed: 1, checker: checker.into() });
        assert!(by("liveness") && by("view_change"));
        assert!(by("cluster-liveness") && !by("cluster-view"));
        assert!(by("encrypted-liveness"));
        assert!(!by("view") && !by("panic") && !is_as_expected(&bug, &Finding::Survived));
    }

    #[test]
    fn deep_bugs_get_more_seeds() {
        let seeds = |arguments: &[&str]| {
            let options = parse(arguments.iter().map(|argument| (*argument).to_owned())).unwrap().unwrap();
            (options.deep, options.seeds)
        };
        assert_eq!(seeds(&[]), (false, 2_000));
        assert_eq!(seeds(&["--deep"]), (true, 20_000));
        assert_eq!(seeds(&["--deep", "--seeds", "5"]), (true, 5));
    }

    #[test]
    fn tests_with_assertions_compiled_out_are_refused() {
        let both = ["--tests", "--unasserted"].map(str::to_owned);
        assert!(parse(both.into_iter()).unwrap_err().to_string().contains("exclude"));
    }

    #[test]
    fn an_unknown_argument_is_refused() {
        let unknown = parse(["--sedes".to_owned()].into_iter()).unwrap_err();
        assert!(unknown.to_string().contains("unknown argument --sedes"));
        assert!(parse(["--seeds".to_owned()].into_iter()).is_err());
    }
}
