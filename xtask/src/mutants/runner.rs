//! The runner that tests one mutant: first with the core tests, then with the simulator. It runs only the
//! tests and seeds that reach the mutant's site.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::{self, File};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::build::{Build, Mutant, Program};
use super::reach::Reach;
use crate::repository::Outcome;

/// The maximum number of seeds per `vopr` process, which bounds the cost of a hang.
const ROUND: u64 = 30;
/// The timeout as a multiple of the CPU time without a mutant. CPU time does not depend on machine load.
const TIMEOUT_FACTOR: u32 = 10;
const TIMEOUT_MIN: Duration = Duration::from_secs(10);
/// The CPU time limit without a mutant.
const BASELINE_TIMEOUT: Duration = Duration::from_secs(300);
/// A blocked process uses no CPU time, so it is killed after being idle for this multiple of its timeout.
const IDLE_FACTOR: u32 = 10;
/// Limits on memory (in kB) and output (in blocks) that only a mutant can reach.
const MEMORY: u64 = 6_000_000;
const OUTPUT: u64 = 100_000;
/// The signals for exceeding the CPU time limit: SIGKILL and SIGXCPU.
const OUT_OF_TIME: [i32; 2] = [9, 24];

/// The outcome for a mutant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Caught by this test, or by this seed and checker.
    Caught(String),
    /// This test or range of seeds timed out.
    TimedOut(String),
    /// Not caught. The text says how many tests and seeds reached it.
    Survived(String),
}

/// A verdict and the executable that produced it.
#[derive(Debug)]
pub(crate) struct Tested<'a> {
    pub(crate) verdict: Verdict,
    pub(crate) program: Option<&'a Program>,
}

/// The baseline of every test and seed, measured without a mutant.
#[derive(Debug)]
pub(crate) struct Runner<'a> {
    build: &'a Build,
    tests: Vec<Test<'a>>,
    runs: Vec<SeedRun>,
}

/// A test of core.
#[derive(Debug)]
struct Test<'a> {
    program: &'a Program,
    name: String,
    /// CPU time without a mutant.
    took: Duration,
    reach: Reach,
    /// The number of mutants caught. Tests that catch the most per unit of time run first.
    caught: AtomicU32,
}

/// One simulator seed.
#[derive(Debug)]
struct SeedRun {
    seed: u64,
    took: Duration,
    reach: Reach,
    /// Whether it fails without a mutant, in which case it is skipped.
    unsound: bool,
}

/// The mutant to run. Without one, the process records the sites that it reaches and its CPU time.
#[derive(Clone, Copy, Debug)]
enum Choice<'a> {
    None { reach: &'a Path, times: &'a Path },
    Mutant(u32),
}

/// How a process exited.
#[derive(Debug)]
struct Ended {
    /// `None` if it timed out.
    success: Option<bool>,
    output: Vec<u8>,
}

impl<'a> Runner<'a> {
    /// Measures the baseline, reusing results in `kept` for unchanged executables. `folders` holds one
    /// scratch folder per parallel job.
    pub(crate) fn new(build: &'a Build, seeds: u64, folders: &[PathBuf], kept: &mut Value) -> Outcome<Self> {
        let mut runner = Self { build, tests: Vec::new(), runs: Vec::new() };
        for program in &build.tests {
            let tests = match from_cache(&kept[&program.digest], |value| Test::from_cache(program, value)) {
                Some(tests) => tests,
                None => runner.measure_tests(program, folders)?,
            };
            kept[&program.digest] = tests.iter().map(Test::to_json).collect();
            runner.tests.extend(tests);
        }
        let known = from_cache(&kept[&build.swarm.digest], SeedRun::from_cache).unwrap_or_default();
        runner.runs = known;
        let unknown: Vec<u64> = (u64::try_from(runner.runs.len())?..seeds).collect();
        let runs = in_parallel(folders, &unknown, |seed, scratch| runner.measure_seed(*seed, scratch))?;
        runner.runs.extend(runs);
        kept[&build.swarm.digest] = runner.runs.iter().map(SeedRun::to_json).collect();
        runner.runs.truncate(usize::try_from(seeds)?);
        let unsound: Vec<u64> = runner.runs.iter().filter(|run| run.unsound).map(|run| run.seed).collect();
        if !unsound.is_empty() {
            eprintln!("skipping seeds that fail without a mutant: {unsound:?}");
        }
        Ok(runner)
    }

    /// Drops all seeds, and the tests that take `longest` or more. Survivors are then only candidates.
    pub(crate) fn keep_quick_tests(&mut self, longest: Duration) {
        self.tests.retain(|test| test.took < longest);
        self.runs.clear();
    }

    /// Measures the baseline of each test in a binary, one process per test.
    fn measure_tests(&self, program: &'a Program, folders: &[PathBuf]) -> Outcome<Vec<Test<'a>>> {
        let (listed, ..) = self.measure(&program.path, &["--list"], &folders[0])?;
        let listed = String::from_utf8(listed.output)?;
        let names: Vec<&str> = listed.lines().filter_map(|line| line.strip_suffix(": test")).collect();
        let tests = in_parallel(folders, &names, |name, scratch| {
            let (ended, took, reach) = self.measure(&program.path, &[name, "--exact"], scratch)?;
            if ended.success != Some(true) {
                return Err(format!("{} {name} fails without a mutant", program.name).into());
            }
            Ok(Test { program, name: (*name).to_owned(), took, reach, caught: AtomicU32::new(0) })
        })?;
        eprintln!("without a mutant: {} tests of {}", tests.len(), program.name);
        Ok(tests)
    }

    fn measure_seed(&self, seed: u64, scratch: &Path) -> Outcome<SeedRun> {
        let start = seed.to_string();
        let arguments = swarm_arguments(&start, "1", false);
        let (ended, took, reach) = self.measure(&self.build.swarm.path, &arguments, scratch)?;
        let unsound = ended.success.is_none() || !failures(seed, &ended.output).is_empty();
        Ok(SeedRun { seed, took, reach, unsound })
    }

    /// Runs an executable without a mutant. Returns its outcome, CPU time and reached sites.
    fn measure(
        &self,
        program: &Path,
        arguments: &[&str],
        scratch: &Path,
    ) -> Outcome<(Ended, Duration, Reach)> {
        let (reach, times) = (scratch.join("reach"), scratch.join("times"));
        fs::write(&reach, "")?;
        let choice = Choice::None { reach: &reach, times: &times };
        let ended = self.run(program, arguments, choice, BASELINE_TIMEOUT, scratch)?;
        let took =
            time_of_children(&fs::read_to_string(&times)?).ok_or("cannot parse the output of `times`")?;
        Ok((ended, took, Reach::of_file(&fs::read(&reach)?)))
    }

    /// Initializes the catch counts from earlier results. `by` has one test name per caught mutant.
    pub(crate) fn has_caught(&self, by: &[&str]) {
        for test in &self.tests {
            let caught = by.iter().filter(|by| **by == test.to_string()).count();
            test.caught.store(u32::try_from(caught).unwrap_or(u32::MAX), Ordering::Relaxed);
        }
    }

    /// Tests a mutant. Skips the executables whose digests are in `passed`, which missed it last time.
    pub(crate) fn test_mutant(
        &self,
        mutant: &Mutant,
        passed: &BTreeSet<String>,
        scratch: &Path,
    ) -> Outcome<Tested<'a>> {
        let reaching = || self.tests.iter().filter(|test| test.reach.has(mutant.point));
        let mut tests: Vec<&Test<'_>> =
            reaching().filter(|test| !passed.contains(&test.program.digest)).collect();
        tests.sort_by_cached_key(|test| test.took / (1 + test.caught.load(Ordering::Relaxed)));
        for test in tests {
            let timeout = TIMEOUT_MIN.max(test.took * TIMEOUT_FACTOR);
            let (arguments, choice) = ([test.name.as_str(), "--exact"], Choice::Mutant(mutant.number));
            let ended = self.run(&test.program.path, &arguments, choice, timeout, scratch)?;
            let verdict = match ended.success {
                Some(true) => continue,
                Some(false) => {
                    test.caught.fetch_add(1, Ordering::Relaxed);
                    Verdict::Caught(test.to_string())
                }
                None => Verdict::TimedOut(test.to_string()),
            };
            return Ok(Tested { verdict, program: Some(test.program) });
        }
        let runs: Vec<&SeedRun> =
            self.runs.iter().filter(|run| !run.unsound && run.reach.has(mutant.point)).collect();
        if !passed.contains(&self.build.swarm.digest)
            && let Some(verdict) = self.swarm(mutant, &runs, scratch)?
        {
            return Ok(Tested { verdict, program: Some(&self.build.swarm) });
        }
        let verdict = Verdict::Survived(match (reaching().count(), runs.len()) {
            (0, 0) => "not reached".to_owned(),
            (tests, runs) => format!("reached by {tests} tests and {runs} seeds"),
        });
        Ok(Tested { verdict, program: None })
    }

    /// Runs the seeds, consecutive ones in one process, until one fails.
    fn swarm(&self, mutant: &Mutant, runs: &[&SeedRun], scratch: &Path) -> Outcome<Option<Verdict>> {
        for round in rounds(runs, |run| run.seed) {
            let took: Duration = round.iter().map(|run| run.took).sum();
            let (start, many) = (round[0].seed, round.len().to_string());
            let start_text = start.to_string();
            let arguments = swarm_arguments(&start_text, &many, true);
            let choice = Choice::Mutant(mutant.number);
            let timeout = TIMEOUT_MIN.max(took * TIMEOUT_FACTOR);
            let ended = self.run(&self.build.swarm.path, &arguments, choice, timeout, scratch)?;
            if ended.success.is_none() {
                return Ok(Some(Verdict::TimedOut(format!("seeds from {start}"))));
            }
            if let Some((seed, checker)) = failures(start, &ended.output).into_iter().next() {
                return Ok(Some(Verdict::Caught(format!("seed {seed}, {checker}"))));
            }
        }
        Ok(None)
    }

    fn run(
        &self,
        program: &Path,
        arguments: &[&str],
        choice: Choice<'_>,
        timeout: Duration,
        scratch: &Path,
    ) -> Outcome<Ended> {
        let out: PathBuf = scratch.join("output");
        // The kernel enforces these limits, even if this process dies.
        let limits =
            format!("ulimit -v {MEMORY} && ulimit -f {OUTPUT} && ulimit -t {} && ", timeout.as_secs().max(1));
        let script = match choice {
            Choice::None { .. } => "{ \"$0\" \"$@\"; code=$?; times > \"$MUTANT_TIMES\"; exit $code; }",
            Choice::Mutant(_) => "exec \"$0\" \"$@\"",
        };
        let mut command = Command::new("sh");
        command.args(["-c", &format!("{limits}{script}")]).arg(program).args(arguments);
        command.current_dir(&self.build.folder).env("RUST_TEST_THREADS", "1");
        // Fix the proptest seed and persist no failures, or one mutant's failing case would be replayed for
        // the next.
        command.env("PROPTEST_RNG_SEED", "1").env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1");
        match choice {
            Choice::None { reach, times } => {
                command.env_remove("MUTANT").env("MUTANT_REACH", reach).env("MUTANT_TIMES", times)
            }
            Choice::Mutant(number) => command.env("MUTANT", number.to_string()).env_remove("MUTANT_REACH"),
        };
        command.stdin(Stdio::null()).stdout(File::create(&out)?).stderr(Stdio::null());
        let success = watch(command.spawn()?, timeout * IDLE_FACTOR)?;
        Ok(Ended { success, output: fs::read(&out)? })
    }
}

/// Maps `one` over `all`, with one thread per scratch folder. The results keep their order.
fn in_parallel<T: Sync, R: Send>(
    folders: &[PathBuf],
    all: &[T],
    one: impl Fn(&T, &Path) -> Outcome<R> + Sync,
) -> Outcome<Vec<R>> {
    let next = AtomicUsize::new(0);
    let work = |folder: &Path| -> Result<Vec<(usize, R)>, String> {
        let mut done = Vec::new();
        loop {
            let at = next.fetch_add(1, Ordering::Relaxed);
            let Some(item) = all.get(at) else { return Ok(done) };
            done.push((at, one(item, folder).map_err(|error| error.to_string())?));
        }
    };
    let mut done = std::thread::scope(|scope| {
        let work = &work;
        let workers: Vec<_> = folders.iter().map(|folder| scope.spawn(move || work(folder))).collect();
        let ended =
            workers.into_iter().map(|worker| worker.join().map_err(|_| "a worker panicked".to_owned())?);
        ended.collect::<Result<Vec<_>, _>>()
    })?;
    let mut done: Vec<(usize, R)> = done.drain(..).flatten().collect();
    done.sort_by_key(|(at, _)| *at);
    Ok(done.into_iter().map(|(_, result)| result).collect())
}

/// Waits for a process and returns whether it succeeded. `None` if it ran out of CPU time or was idle for
/// `idle`.
fn watch(mut child: Child, idle: Duration) -> Outcome<Option<bool>> {
    let (mut before, mut moved) = (None, Instant::now());
    let mut pause = Duration::from_millis(2);
    loop {
        if let Some(status) = child.try_wait()? {
            let late = status.signal().is_some_and(|signal| OUT_OF_TIME.contains(&signal));
            return Ok((!late).then_some(status.success()));
        }
        // On a loaded machine a process may progress slowly, so any CPU use resets the idle timer.
        let now = ticks_of(child.id());
        if now != before {
            (before, moved) = (now, Instant::now());
        }
        if moved.elapsed() > idle {
            child.kill()?;
            child.wait()?;
            return Ok(None);
        }
        std::thread::sleep(pause);
        pause = (pause * 2).min(Duration::from_millis(50));
    }
}

/// The CPU time of a process in clock ticks, where the OS reports it.
fn ticks_of(process: u32) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    // The command name may contain spaces and parentheses.
    let mut fields = stat[stat.rfind(')')? + 1..].split_whitespace().skip(11);
    Some(fields.next()?.parse::<u64>().ok()? + fields.next()?.parse::<u64>().ok()?)
}

/// Parses the output of the shell's `times`. Its second line has the children's user and system time, like
/// `0m1.25s`.
fn time_of_children(output: &str) -> Option<Duration> {
    let mut sum = Duration::ZERO;
    for time in output.lines().nth(1)?.split_whitespace() {
        let (minutes, seconds) = time.strip_suffix('s')?.split_once('m')?;
        let seconds: f64 = seconds.parse().ok()?;
        sum += Duration::from_secs(60 * minutes.parse::<u64>().ok()?)
            + Duration::try_from_secs_f64(seconds).ok()?;
    }
    Some(sum)
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Splits a sorted list into runs of consecutive numbers, of at most [`ROUND`] items each.
fn rounds<T>(all: &[T], number: impl Fn(&T) -> u64) -> Vec<&[T]> {
    let together = |one: &T, next: &T| number(one) + 1 == number(next);
    let most = usize::try_from(ROUND).unwrap_or(usize::MAX);
    all.chunk_by(together).flat_map(|part| part.chunks(most)).collect()
}

fn swarm_arguments<'t>(start: &'t str, many: &'t str, first: bool) -> Vec<&'t str> {
    let mut arguments = vec!["--json", "--jobs", "1", "--start", start, "--seeds", many];
    if first {
        arguments.push("--stop-at-first");
    }
    arguments
}

/// The failing seeds and their checkers, from `vopr`'s JSON report.
fn failures(start: u64, output: &[u8]) -> Vec<(u64, String)> {
    let Ok(report) = serde_json::from_slice::<Value>(output) else {
        return vec![(start, "vopr produced no report".to_owned())];
    };
    let failures = report["failures"].as_array().map_or(&[][..], Vec::as_slice);
    let text = |failure: &Value| Some((failure["seed"].as_u64()?, failure["checker"].as_str()?.to_owned()));
    failures.iter().filter_map(text).collect()
}

/// Parses a cached list. `None` if any item is invalid.
fn from_cache<T>(kept: &Value, one: impl Fn(&Value) -> Option<T>) -> Option<Vec<T>> {
    kept.as_array()?.iter().map(one).collect()
}

impl fmt::Display for Test<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.program.name, self.name)
    }
}

impl<'a> Test<'a> {
    fn to_json(&self) -> Value {
        json!({ "name": self.name, "took": millis(self.took), "reach": self.reach.to_json() })
    }

    fn from_cache(program: &'a Program, value: &Value) -> Option<Self> {
        let took = Duration::from_millis(value["took"].as_u64()?);
        let (name, reach) = (value["name"].as_str()?.to_owned(), Reach::from_json(&value["reach"])?);
        Some(Self { program, name, took, reach, caught: AtomicU32::new(0) })
    }
}

impl SeedRun {
    fn to_json(&self) -> Value {
        let (took, reach) = (millis(self.took), self.reach.to_json());
        json!({ "seed": self.seed, "took": took, "reach": reach, "unsound": self.unsound })
    }

    fn from_cache(value: &Value) -> Option<Self> {
        Some(Self {
            seed: value["seed"].as_u64()?,
            took: Duration::from_millis(value["took"].as_u64()?),
            reach: Reach::from_json(&value["reach"])?,
            unsound: value["unsound"].as_bool()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_seeds_run_in_one_batch() {
        let seeds: Vec<u64> = (0..40).chain([50, 51, 60]).collect();
        let parts: Vec<(u64, usize)> =
            rounds(&seeds, |seed| *seed).iter().map(|part| (part[0], part.len())).collect();
        assert_eq!(parts, [(0, 30), (30, 10), (50, 2), (60, 1)]);
    }

    #[test]
    fn cpu_time_is_that_of_the_child_processes() {
        let output = "0m0.010000s 0m0.000000s\n1m2.250000s 0m0.500000s\n";
        assert_eq!(time_of_children(output), Some(Duration::from_millis(62_750)));
        assert_eq!(time_of_children("0m0.01s 0m0.00s"), None);
    }

    #[test]
    fn a_swarm_without_a_report_has_failed() {
        let output = br#"{"failures":[{"seed":7,"checker":"order"}]}"#;
        assert_eq!(failures(5, output), [(7, "order".to_owned())]);
        assert_eq!(failures(5, br#"{"failures":[]}"#), []);
        assert_eq!(failures(5, b"")[0].0, 5);
    }
}
