//! The build in which each patch is a switch (selected by `BUG=name`), and the search for a bug with it. A
//! patch that cannot be a switch gets its own build.
//!
//! Invariant: a patch becomes a switch completely or not at all, so a switch behaves like the patch alone.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use serde_json::Value;

use super::switches::{Combined, Source};
use super::{Bug, Finding, Options};
use crate::cargo_output;
use crate::repository::{self, Outcome};
use crate::scratch_copy::ScratchCopy;

/// The module that selects the active switches. Each crate with switches gets a copy.
const PLANTED: &str = "planted.rs";
/// The crates with switches besides those under `core`. The second compiles the sources of the third.
const OTHER_CRATES: [&str; 3] = ["io-sim", "io-sim/crates/sdk", "sdk/rust"];
/// The CPU time limit for the tests of one hazard, in case a bug makes one loop forever.
const TESTS_SECONDS: u32 = 300;
/// How many seeds may fail with other checkers before the search for an expected one ends. Which checker reports a
/// seed first changes with every change to the simulator.
const UNEXPECTED_MAX: usize = 20;

/// The builds that contain the planted bugs.
#[derive(Debug)]
pub(super) struct Builds<'a> {
    root: &'a Path,
    options: &'a Options,
    /// The number of parallel runs or tests.
    jobs: usize,
    copy: ScratchCopy,
    sources: BTreeMap<String, Source>,
    /// The bugs that are not switches, by name.
    others: BTreeMap<String, NoSwitch>,
    programs: Vec<PathBuf>,
    /// The copy in which those bugs are built, one at a time.
    single_copy: Mutex<ScratchCopy>,
}

#[derive(Debug)]
enum NoSwitch {
    /// The patch needs its own build, for this reason.
    Alone(String),
    /// The patch no longer applies.
    Broken(String),
}

impl<'a> Builds<'a> {
    /// Plants all bugs, not only the selected ones, so that every invocation reuses the same build.
    pub(super) fn new(root: &'a Path, bugs: &[Bug], options: &'a Options, jobs: usize) -> Outcome<Self> {
        let copy =
            ScratchCopy::new(root, if options.unasserted { "bugs/unasserted" } else { "bugs/asserted" })?;
        let single_copy = Mutex::new(ScratchCopy::new(root, "bugs/alone")?);
        let (sources, others) = (BTreeMap::new(), BTreeMap::new());
        let mut builds =
            Self { root, options, jobs, copy, sources, others, programs: Vec::new(), single_copy };
        for bug in bugs {
            if let Err(why) = builds.plant(bug.number(), bug)? {
                builds.others.insert(bug.name.clone(), why);
            }
        }
        builds.build(bugs)?;
        for (name, why) in &builds.others {
            match why {
                NoSwitch::Alone(why) => eprintln!("{name} needs its own build: {why}"),
                NoSwitch::Broken(_) => eprintln!("{name} does not apply"),
            }
        }
        Ok(builds)
    }

    /// Turns a patch into a switch.
    fn plant(&mut self, number: u32, bug: &Bug) -> Outcome<Result<(), NoSwitch>> {
        let patch = fs::read_to_string(&bug.patch)?;
        let paths: Vec<&str> = patch.lines().filter_map(|line| line.strip_prefix("+++ b/")).collect();
        let scratch = self.copy.tree.with_file_name("patched");
        for path in &paths {
            let to = scratch.join(path);
            fs::create_dir_all(to.parent().ok_or("a file has no parent folder")?)?;
            let Ok(text) = fs::read(self.root.join(path)) else {
                return Ok(Err(NoSwitch::Alone(format!("it creates {path}, or that file is missing"))));
            };
            fs::write(to, text)?;
        }
        if let Err(why) = apply(&bug.patch, &scratch)? {
            return Ok(Err(NoSwitch::Broken(why)));
        }
        for path in paths {
            if !has_switches(path) {
                self.forget(number);
                return Ok(Err(NoSwitch::Alone(format!("it changes {path}, whose crate has no switches"))));
            }
            if !self.sources.contains_key(path) {
                let source = Source::parse(self.text(self.root, path)?)?;
                self.sources.insert(path.to_owned(), source);
            }
            let patched = self.text(&scratch, path)?;
            let source = self.sources.get_mut(path).ok_or("the source was inserted above")?;
            if let Err(why) = source.add(number, &patched) {
                self.forget(number);
                return Ok(Err(NoSwitch::Alone(why.to_string())));
            }
        }
        Ok(Ok(()))
    }

    fn forget(&mut self, number: u32) {
        self.sources.values_mut().for_each(|source| source.forget(number));
    }

    /// A file's text, with core's assertions weakened under `--unasserted`.
    fn text(&self, tree: &Path, path: &str) -> Outcome<String> {
        let text = fs::read_to_string(tree.join(path))?;
        Ok(if self.options.unasserted && is_core(path) { weakened(&text) } else { text })
    }

    /// Builds the switches. Drops those that fail to compile and tries again.
    fn build(&mut self, bugs: &[Bug]) -> Outcome<()> {
        let written = |path: &str| {
            within_crate(path).is_some_and(|file| file == PLANTED || self.root.join(path).is_file())
        };
        self.copy.renew_except(self.root, &written)?;
        let paths = repository::files(self.root)?;
        for path in paths.iter().filter(|path| has_switches(path)) {
            if !self.sources.contains_key(path) {
                let text = self.text(self.root, path)?;
                self.copy.write(path, with_switches(path, text).as_bytes())?;
            }
        }

        for _ in 0..=bugs.len() {
            for crate_root in paths.iter().filter(|path| is_crate_root(path)) {
                self.copy.write(&crate_root.replace("lib.rs", PLANTED), self.planted(bugs).as_bytes())?;
            }
            let mut files: BTreeMap<&str, Combined> = BTreeMap::new();
            for (path, source) in &self.sources {
                let combined = source.combined();
                self.copy.write(path, with_switches(path, combined.text.clone()).as_bytes())?;
                files.insert(path, combined);
            }
            let built = cargo(&self.copy, self.options).output()?;
            if built.status.success() {
                self.programs = keep(&self.copy, &built.stdout, "switches", self.options)?;
                return Ok(());
            }
            let refused = cargo_output::error_sites(&built.stdout, |file, byte| {
                let file = file.replace("io-sim/crates/sdk/src/sdk/", "sdk/rust/src/");
                Some(files.get(file.as_str())?.bugs_at(byte).to_vec()).filter(|bugs| !bugs.is_empty())
            });
            if refused.is_empty() {
                let why = [cargo_output::errors(&built.stdout).as_bytes(), &built.stderr].concat();
                return Err(format!(
                    "the tree does not build without a bug:\n{}",
                    String::from_utf8_lossy(&why)
                )
                .into());
            }
            for number in refused.concat() {
                self.forget(number);
                let why = "it does not compile as a switch".to_owned();
                let bug = bugs.iter().find(|bug| bug.number() == number).ok_or("a switch has no bug")?;
                self.others.insert(bug.name.clone(), NoSwitch::Alone(why));
            }
        }
        Err("the build still fails after dropping switches".into())
    }

    /// The module that selects the active switch. It omits bugs that are not switches, which would silently
    /// do nothing.
    fn planted(&self, bugs: &[Bug]) -> String {
        let names = bugs.iter().map(|bug| (bug.number(), bug.name.as_str()));
        let switches: Vec<(u32, &str)> = names.filter(|(_, name)| !self.others.contains_key(*name)).collect();
        format!("{}\nstatic SWITCHES: &[(u32, &str)] = &{switches:?};\n", include_str!("planted.rs"))
    }

    /// A hint on how to replay a run with one bug.
    pub(super) fn replay_hint(&self) -> Option<String> {
        let swarm = self.programs.first().filter(|_| !self.options.tests)?;
        Some(format!("to print the events of a run: BUG=NAME {} --seed N", swarm.display()))
    }

    pub(super) fn search(&self, bug: &Bug) -> Outcome<Finding> {
        match self.others.get(&bug.name) {
            None => self.search_with(&self.programs, Some(&bug.name), bug),
            Some(NoSwitch::Broken(why)) => Ok(Finding::Broken(why.clone())),
            Some(NoSwitch::Alone(_)) => self.search_alone(bug),
        }
    }

    fn search_alone(&self, bug: &Bug) -> Outcome<Finding> {
        // A poisoned lock is harmless, because the copy is renewed first.
        let single_copy = self.single_copy.lock().unwrap_or_else(PoisonError::into_inner);
        single_copy.renew(self.root)?;
        if let Err(why) = apply(&bug.patch, &single_copy.tree)? {
            return Ok(Finding::Broken(why));
        }
        if self.options.unasserted {
            for path in repository::files(self.root)?.iter().filter(|path| is_core(path)) {
                single_copy.write(path, self.text(&single_copy.tree, path)?.as_bytes())?;
            }
        }
        let built = cargo(&single_copy, self.options).output()?;
        if !built.status.success() {
            return Ok(Finding::Broken(cargo_output::errors(&built.stdout)));
        }
        let programs = keep(&single_copy, &built.stdout, "alone", self.options)?;
        self.search_with(&programs, None, bug)
    }

    fn search_with(&self, programs: &[PathBuf], switch: Option<&str>, bug: &Bug) -> Outcome<Finding> {
        if self.options.tests {
            return self.test(programs, switch, bug);
        }
        let ([buggy], [sound]) = (programs, &self.programs[..]) else {
            return Err("vopr was not built".into());
        };
        let (jobs, seeds) = (self.jobs.to_string(), self.options.seeds);
        let (mut start, mut unexpected) = (0, Vec::new());
        while start < seeds && unexpected.len() < UNEXPECTED_MAX {
            let (from, many) = (start.to_string(), (seeds - start).to_string());
            let mut arguments = vec![
                "--plan",
                &bug.plan,
                "--stop-at-first",
                "--json",
                "--jobs",
                &jobs,
                "--start",
                &from,
                "--seeds",
                &many,
            ];
            // This doubles the cost, so only a bug that needs it gets it.
            let twice = bug.expects("determinism").then_some("--check-determinism");
            arguments.extend(twice);
            let Some((seed, checker)) = first_failure(buggy, switch, &arguments)? else { break };
            let failing = seed.to_string();
            let mut control = vec!["--plan", &bug.plan, "--json", "--start", &failing, "--seeds", "1"];
            control.extend(twice);
            if first_failure(sound, None, &control)?.is_some() {
                eprintln!("{}: seed {seed} also fails without this bug; ignored", bug.name);
            } else if bug.expects(&checker) {
                return Ok(Finding::Found { seed, checker });
            } else {
                unexpected.push(Finding::Found { seed, checker });
            }
            start = seed + 1;
        }
        Ok(unexpected.into_iter().next().unwrap_or(Finding::Survived))
    }

    /// A subset of `bugs` that share a plan and can be active in one process.
    pub(super) fn together<'b>(&self, bugs: &[(u32, &'b Bug)]) -> Vec<(u32, &'b Bug)> {
        let mut group: Vec<(u32, &Bug)> = Vec::new();
        for (number, bug) in bugs.iter().filter(|(_, bug)| !self.others.contains_key(&bug.name)) {
            let excluded = |source: &Source| group.iter().any(|(other, _)| source.excludes(*number, *other));
            let is_elsewhere = group.first().is_some_and(|(_, first)| first.plan != bug.plan);
            if !is_elsewhere && !self.sources.values().any(excluded) {
                group.push((*number, bug));
            }
        }
        group
    }

    /// Runs seeds of a plan with some switches on. Returns the failing seeds with their checkers.
    pub(super) fn swarm(
        &self,
        plan: &str,
        switches: &[&str],
        start: u64,
        seeds: u64,
    ) -> Outcome<Vec<(u64, String)>> {
        let [swarm] = &self.programs[..] else { return Err("vopr was not built".into()) };
        let (jobs, start, seeds) = (self.jobs.to_string(), start.to_string(), seeds.to_string());
        let arguments = ["--plan", plan, "--json", "--jobs", &jobs, "--start", &start, "--seeds", &seeds];
        let all = switches.join(",");
        failures(swarm, Some(all.as_str()).filter(|all| !all.is_empty()), &arguments)
    }

    /// Runs the core tests of the bug's hazard, and the one that it names. Tests that also fail without the bug do not count.
    fn test(&self, programs: &[PathBuf], switch: Option<&str>, bug: &Bug) -> Outcome<Finding> {
        let hazard = format!("{}_", bug.hazard.to_lowercase());
        let filters = Vec::from_iter([hazard.as_str()].into_iter().chain(bug.test.as_deref()));

        let mut all = Vec::new();
        for (program, sound) in programs.iter().zip(&self.programs) {
            let ended = self.run(program, switch, &filters)?;
            let failed = failed_tests(&ended.0);
            if failed.is_empty() && !ended.1 {
                return Ok(Finding::Broken(format!(
                    "a test binary exited without a result, or exceeded {TESTS_SECONDS} s of CPU time:\n{}",
                    ended.0
                )));
            }
            if failed.is_empty() {
                continue;
            }
            let again: Vec<&str> = failed.iter().map(String::as_str).chain(["--exact"]).collect();
            let unsound = failed_tests(&self.run(sound, None, &again)?.0);
            for test in &unsound {
                eprintln!("{}: {test} also fails without this bug; ignored", bug.name);
            }
            all.extend(failed.into_iter().filter(|test| !unsound.contains(test)));
        }
        Ok(if all.is_empty() { Finding::Survived } else { Finding::Tested(all) })
    }

    /// Runs a test binary. Returns its output and whether it passed.
    fn run(&self, program: &Path, switch: Option<&str>, arguments: &[&str]) -> Outcome<(String, bool)> {
        let mut command = choose(Path::new("sh"), switch);
        command.args(["-c", &format!("ulimit -t {TESTS_SECONDS} && exec \"$0\" \"$@\"")]).arg(program);
        command.args(arguments).current_dir(self.copy.tree.join("core"));
        command.env("RUST_TEST_THREADS", self.jobs.to_string());
        // Fix the proptest seed and persist no failures, or one bug's failing case would be replayed for the
        // next.
        command.env("PROPTEST_RNG_SEED", "1").env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1");
        let ended = command.output()?;
        Ok((String::from_utf8_lossy(&ended.stdout).into(), ended.status.success()))
    }
}

/// For a source file of a crate with switches, its path from that crate's `src`.
fn within_crate(path: &str) -> Option<&str> {
    let (package, file) = path.split_once("/src/")?;
    let has_switches =
        package == "core" || package.starts_with("core/crates/") || OTHER_CRATES.contains(&package);
    (has_switches && file.ends_with(".rs")).then_some(file)
}

fn has_switches(path: &str) -> bool {
    within_crate(path).is_some()
}

fn is_core(path: &str) -> bool {
    has_switches(path) && path.starts_with("core/")
}

fn is_crate_root(path: &str) -> bool {
    within_crate(path) == Some("lib.rs")
}

/// Adds the switch module to the crate root.
fn with_switches(path: &str, text: String) -> String {
    if is_crate_root(path) { text + "\npub mod planted;\n" } else { text }
}

/// Applies a patch to a copy. The inner error is git's message.
fn apply(patch: &Path, tree: &Path) -> Outcome<Result<(), String>> {
    // The copy may be inside the repository. Without the ceiling, git would resolve paths against that.
    let applied = Command::new("git")
        .args(["apply", "-C1"])
        .arg(patch)
        .current_dir(tree)
        .env("GIT_CEILING_DIRECTORIES", tree.parent().ok_or("the copy has no parent folder")?)
        .output()?;
    let stderr = String::from_utf8_lossy(&applied.stderr).into();
    Ok(if applied.status.success() { Ok(()) } else { Err(stderr) })
}

/// The command that builds `vopr`, or the core tests under `--tests`.
fn cargo(copy: &ScratchCopy, options: &Options) -> Command {
    let mut cargo = copy.cargo();
    if options.tests {
        // Skip the examples: cargo would list them as executables too, and each takes a minute.
        cargo.args(["test", "--no-run", "--package", "tigerchat-core", "--lib", "--tests"]);
        cargo.args(["--package", "tigerchat-protocol"]);
    } else {
        cargo.args(["build", "--package", "vopr"]);
    }
    if options.unasserted {
        for name in ["core", "protocol", "e2ee-core", "matrix-core", "relay-core"] {
            cargo.args(["--config", &format!("profile.dev.package.tigerchat-{name}.debug-assertions=false")]);
        }
    }
    cargo.args(options.profile.iter().flat_map(|profile| ["--profile", profile]));
    cargo.args(["--quiet", "--message-format", "json"]);
    cargo
}

/// The executables of a build. `vopr` is copied to its own name, because the next build overwrites it.
fn keep(copy: &ScratchCopy, built: &[u8], name: &str, options: &Options) -> Outcome<Vec<PathBuf>> {
    let programs = cargo_output::programs(built).into_iter().map(|(_, path)| path);
    if options.tests {
        return Ok(programs.collect());
    }
    let kept = copy.target.join(format!("vopr-{name}{}", std::env::consts::EXE_SUFFIX));
    for program in programs {
        fs::copy(program, &kept)?;
    }
    Ok(vec![kept])
}

/// A command that runs `program` with the given switches on, or none.
fn choose(program: &Path, switch: Option<&str>) -> Command {
    let mut command = Command::new(program);
    command.env_remove("BUG").envs(switch.map(|name| ("BUG", name)));
    command
}

/// Runs a swarm and returns the lowest failing seed with its checker.
fn first_failure(swarm: &Path, switch: Option<&str>, arguments: &[&str]) -> Outcome<Option<(u64, String)>> {
    Ok(failures(swarm, switch, arguments)?.into_iter().next())
}

/// Runs a swarm and returns the failing seeds in ascending order, with their checkers.
fn failures(swarm: &Path, switch: Option<&str>, arguments: &[&str]) -> Outcome<Vec<(u64, String)>> {
    let ended = choose(swarm, switch).args(arguments).output()?;
    let report: Value = serde_json::from_slice(&ended.stdout).map_err(|error| {
        let stderr = String::from_utf8_lossy(&ended.stderr);
        format!("vopr exited without a report ({}, {error}): {stderr}", ended.status)
    })?;
    let failures = report["failures"].as_array().ok_or("the report has no `failures` field")?;
    let parse = |failure: &Value| Some((failure["seed"].as_u64()?, failure["checker"].as_str()?.to_owned()));
    let parsed: Option<Vec<_>> = failures.iter().map(parse).collect();
    Ok(parsed.ok_or("a failure in the report lacks its seed or checker")?)
}

/// Replaces every `assert` macro with its `debug_assert` form.
fn weakened(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find("assert") {
        let (before, found) = rest.split_at(at);
        let is_macro = ["assert!(", "assert_eq!(", "assert_ne!("].iter().any(|name| found.starts_with(name));
        let inside_a_name = before.ends_with(|last: char| last == '_' || last.is_alphanumeric());
        out.push_str(before);
        out.push_str(if is_macro && !inside_a_name { "debug_assert" } else { "assert" });
        rest = &found["assert".len()..];
    }
    out + rest
}

/// The names of the failed tests in a test binary's output.
fn failed_tests(output: &str) -> Vec<String> {
    let name = |line: &str| Some(line.strip_prefix("test ")?.strip_suffix(" ... FAILED")?.to_owned());
    output.lines().filter_map(name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assertions_are_weakened_once_and_nothing_else_is() {
        let text = "assert!(a); debug_assert!(b); x::assert_eq!(c, d); const _: () = assert!(e); // asserted";
        let weaker = "debug_assert!(a); debug_assert!(b); x::debug_assert_eq!(c, d); const _: () = debug_assert!(e); // asserted";
        assert_eq!(weakened(text), weaker);
        assert_eq!(weakened(weaker), weaker);
    }

    #[test]
    fn every_crate_under_core_takes_switches() {
        assert!(is_core("core/src/io.rs") && is_core("core/crates/protocol/src/client/outbox.rs"));
        assert!(has_switches("sdk/rust/src/client.rs") && !is_core("sdk/rust/src/client.rs"));
        assert!(!is_core("core/tests/main.rs") && !is_core("io-sim/crates/model/src/lib.rs"));
        assert!(with_switches("core/crates/matrix/src/lib.rs", String::new()).contains("mod planted"));
        assert_eq!(with_switches("core/src/io.rs", String::new()), "");
    }

    #[test]
    fn failed_tests_are_named() {
        let output = "test h04_x ... FAILED\ntest h04_y ... ok\ntest result: FAILED. 1 passed";
        assert_eq!(failed_tests(output), ["h04_x"]);
    }
}
