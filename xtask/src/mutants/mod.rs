//! `cargo xtask mutants`: mutation testing of replication and storage (the paths in `build::FOLDERS`).
//!
//! The mutants of a run are in one build and switched by an environment variable. One build per mutant would
//! take days.

mod build;
mod reach;
mod results;
mod runner;
mod sites;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use self::build::{Build, Mutant};
use self::results::{Entry, Results};
use self::runner::{Runner, Verdict};
use crate::repository::{Outcome, root};
use crate::scratch_copy::build_folder;

const HELP: &str = "\
cargo xtask mutants [--dir DIR]... [--sample N] [--seed S] [--only TEXT] [--seeds N] [--jobs N] [--minutes N]
                    [--quick] [--missed] [--list] [--json]

Runs mutation tests on replication and storage. The selected mutants are compiled into one build of a copy of
the tracked files. Each runs against the core tests that reach it and, if those pass, against the simulator.
Prints every survivor, and fails if fewer than 95 % are caught. Timeouts count as neither caught nor survived.

Verdicts are cached in mutants.json in the build directory while the binaries are unchanged, so an
interrupted run resumes. The equivalent mutants listed in vopr/mutants.txt are skipped.

  --dir DIR     Mutate this folder or file, e.g. core/src/store (repeatable) [default: core/src/vsr]
  --sample N    Test a sample of N mutants [default: all]
  --seed S      Seed for the sample [default: 0]
  --only TEXT   Only mutants whose name (file function: change) contains TEXT
  --seeds N     Simulator seeds per mutant [default: 300]
  --jobs N      Mutants to test in parallel [default: one per core]
  --minutes N   Start no new mutant after N minutes of testing
  --quick       Skip the simulator and tests that take a second or more; a full run retests the survivors
  --missed      Only mutants that survived last time
  --list        List the mutants, each with its number in the build
  --json        Print the results as JSON

See docs/internals/testing/mutation.md.";

/// The minimum percentage of mutants that must be caught.
const FLOOR: usize = 95;
/// The test duration limit for `--quick`. The few longer tests take most of the time.
const QUICK: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct Options {
    dirs: Vec<String>,
    sample: Option<usize>,
    seed: u64,
    only: Vec<String>,
    seeds: u64,
    jobs: usize,
    minutes: Option<u64>,
    quick: bool,
    missed: bool,
    list: bool,
    json: bool,
}

pub(crate) fn run(arguments: impl Iterator<Item = String>) -> ExitCode {
    match parse(arguments).and_then(|options| options.map_or(Ok(true), |options| test_mutants(&options))) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("mutants: {error}");
            ExitCode::from(2)
        }
    }
}

fn parse(mut arguments: impl Iterator<Item = String>) -> Outcome<Option<Options>> {
    let jobs = std::thread::available_parallelism().map_or(1, usize::from);
    let mut options = Options {
        dirs: Vec::new(),
        sample: None,
        seed: 0,
        only: Vec::new(),
        seeds: 300,
        jobs,
        minutes: None,
        quick: false,
        missed: false,
        list: false,
        json: false,
    };
    while let Some(argument) = arguments.next() {
        let mut value = || arguments.next().ok_or(format!("{argument} needs a value"));
        match argument.as_str() {
            "--sample" => options.sample = Some(value()?.parse()?),
            "--seed" => options.seed = value()?.parse()?,
            "--only" => options.only.push(value()?),
            "--seeds" => options.seeds = value()?.parse()?,
            "--jobs" => options.jobs = value()?.parse::<usize>()?.clamp(1, 64),
            "--minutes" => options.minutes = Some(value()?.parse()?),
            "--dir" => {
                let dir = value()?;
                if !build::FOLDERS.iter().any(|folder| build::is_below(&dir, folder)) {
                    return Err(
                        format!("--dir {dir}: expected a path in {}", build::FOLDERS.join(", ")).into()
                    );
                }
                options.dirs.push(dir);
            }
            "--quick" => options.quick = true,
            "--missed" => options.missed = true,
            "--list" => options.list = true,
            "--json" => options.json = true,
            "--help" | "-h" => {
                println!("{HELP}");
                return Ok(None);
            }
            other => return Err(format!("unknown argument {other}; see --help").into()),
        }
    }
    if options.quick {
        options.seeds = 0;
    }
    if options.dirs.is_empty() {
        options.dirs.push(build::FOLDERS[0].to_owned());
    }
    Ok(Some(options))
}

fn test_mutants(options: &Options) -> Outcome<bool> {
    let root = root();
    let equivalent = results::read_equivalents(&root.join("vopr/mutants.txt"))?;
    if options.list {
        for mutant in choose(options, build::list(&root)?, &equivalent, None) {
            println!("{}:{}: {} (MUTANT={})", mutant.file, mutant.mutation.line, mutant.name, mutant.number);
        }
        return Ok(true);
    }

    let kept = build_folder(&root).join("mutants.json");
    let missed = options.missed.then(|| Results::load(&kept, BTreeSet::new()).missed());
    let build = Build::new(&root, &|mutants| choose(options, mutants, &equivalent, missed.as_ref()))?;

    let results = Results::load(&kept, build.programs().map(|program| program.digest.clone()).collect());
    let folder = build_folder(&root).join("mutants/scratch");
    let began = Instant::now();
    let results = Mutex::new(results);
    test_all(&build, options, &results, &folder)?;
    let results = results.into_inner().map_err(|_| "a worker panicked")?;
    let known =
        equivalent.keys().filter(|name| build.mutants.iter().any(|mutant| mutant.name == **name)).count();
    let report = results.report(options.seeds, &build, known, began.elapsed());
    for name in equivalent.keys().filter(|name| !build.mutants.iter().any(|mutant| mutant.name == **name)) {
        eprintln!("vopr/mutants.txt lists an unknown mutant: {name}");
    }
    if options.json {
        println!("{}", report.to_json());
    } else {
        print!("{report}");
    }
    Ok(report.ended() > 0 && report.caught() * 100 >= FLOOR * report.ended())
}

/// Selects the mutants to test. A sample depends only on their names, not on line numbers.
fn choose(
    options: &Options,
    mut mutants: Vec<Mutant>,
    equivalent: &BTreeMap<String, String>,
    missed: Option<&BTreeSet<String>>,
) -> Vec<Mutant> {
    mutants.retain(|mutant| {
        !mutant.mutation.idle
            && options.dirs.iter().any(|dir| build::is_below(&mutant.file, dir))
            && !equivalent.contains_key(&mutant.name)
            && (options.only.is_empty() || options.only.iter().any(|only| mutant.name.contains(only)))
            && missed.is_none_or(|missed| missed.contains(&mutant.name))
    });
    if let Some(sample) = options.sample {
        mutants.sort_by_cached_key(|mutant| sample_key(options.seed, mutant));
        mutants.truncate(sample);
    }
    mutants.sort_by_key(|mutant| mutant.number);
    mutants
}

fn sample_key(seed: u64, mutant: &Mutant) -> impl Ord + use<> {
    Sha256::digest(format!("{seed} {}", mutant.name))
}

fn test_all(build: &Build, options: &Options, results: &Mutex<Results>, folder: &Path) -> Outcome<()> {
    let waiting: Vec<&Mutant> = {
        let results = results.lock().map_err(|_| "a worker panicked")?;
        let mut waiting: Vec<&Mutant> = build
            .selected
            .iter()
            .filter(|mutant| results.get(&mutant.name, options.seeds).is_none())
            .collect();
        // Test in sample order, so that an interrupted run still has an unbiased sample.
        waiting.sort_by_cached_key(|mutant| sample_key(options.seed, mutant));
        waiting
    };
    if waiting.is_empty() {
        return Ok(());
    }
    let folders: Vec<PathBuf> = (0..options.jobs).map(|worker| folder.join(worker.to_string())).collect();
    folders.iter().try_for_each(fs::create_dir_all)?;
    let runner = baseline(build, options, &folders)?;
    runner.has_caught(&results.lock().map_err(|_| "a worker panicked")?.caught_by());
    let limit = options.minutes.map_or(Duration::MAX, |minutes| Duration::from_secs(60 * minutes));
    let (next, done) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let all = Instant::now();
    let work = |scratch: &Path| -> Result<(), String> {
        while let Some(mutant) = waiting.get(next.fetch_add(1, Ordering::Relaxed)) {
            if all.elapsed() >= limit {
                break;
            }
            let began = Instant::now();
            let passed = {
                let results = results.lock().map_err(|_| "a worker panicked")?;
                results.passed(&mutant.name, options.seeds)
            };
            let tested = runner.test_mutant(mutant, &passed, scratch).map_err(|error| error.to_string())?;
            let count = done.fetch_add(1, Ordering::Relaxed) + 1;
            let text = match &tested.verdict {
                Verdict::Caught(by) => format!("caught by {by}"),
                Verdict::TimedOut(what) => format!("timed out in {what}"),
                Verdict::Survived(reason) => format!("SURVIVED, {reason}"),
            };
            let (took, left) = (began.elapsed().as_secs(), waiting.len() - count);
            let minutes = all.elapsed().as_secs() * u64::try_from(left).unwrap_or(u64::MAX)
                / (60 * u64::try_from(count).unwrap_or(1));
            let of = waiting.len();
            eprintln!("{count}/{of}, about {minutes} min left: {took} s  {}  {text}", mutant.name);
            let entry = Entry::new(mutant, &tested, build, options.seeds, began.elapsed());
            let mut results = results.lock().map_err(|_| "a worker panicked")?;
            results.keep(entry).map_err(|error| error.to_string())?;
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let work = &work;
        let workers: Vec<_> = folders.iter().map(|scratch| scope.spawn(move || work(scratch))).collect();
        workers
            .into_iter()
            .try_for_each(|worker| worker.join().map_err(|_| "a worker panicked".to_owned())?)
    })
    .map_err(Into::into)
}

/// Builds the baseline, reusing cached measurements for unchanged executables.
fn baseline<'a>(build: &'a Build, options: &Options, folders: &[PathBuf]) -> Outcome<Runner<'a>> {
    let path = build_folder(&root()).join("mutants/reach.json");
    let kept: Option<Value> = fs::read(&path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
    let mut kept = kept.filter(Value::is_object).unwrap_or_else(|| json!({}));
    if let Some(kept) = kept.as_object_mut() {
        kept.retain(|digest, _| build.programs().any(|program| program.digest == *digest));
    }
    let mut runner = Runner::new(build, options.seeds, folders, &mut kept)?;
    crate::scratch_copy::write_atomically(&path, &kept.to_string())?;
    if options.quick {
        runner.keep_quick_tests(QUICK);
    }
    Ok(runner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replication_has_many_mutants_and_each_has_a_name_of_its_own() {
        let mutants = build::list(&root()).unwrap();
        assert!(mutants.len() > 1000);
        let names: BTreeSet<_> = mutants.iter().map(|mutant| &mutant.name).collect();
        assert_eq!(names.len(), mutants.len());
    }

    #[test]
    fn a_folder_has_the_mutants_below_it() {
        let drawn = |dir: &str| {
            let options = parse(["--dir", dir].map(str::to_owned).into_iter()).unwrap().unwrap();
            choose(&options, build::list(&root()).unwrap(), &BTreeMap::new(), None)
        };
        let store = drawn("core/src/store");
        assert!(store.len() > 500, "{}", store.len());
        assert!(store.iter().all(|mutant| mutant.name.starts_with("store/")));
        let grid = drawn("core/src/store/grid");
        assert!(
            !grid.is_empty() && grid.iter().all(|mutant| mutant.file.starts_with("core/src/store/grid/"))
        );
        assert!(parse(["--dir", "core/src/chat"].map(str::to_owned).into_iter()).is_err());
    }

    #[test]
    fn sampling_is_repeatable() {
        let options =
            parse(["--sample", "20", "--seed", "3"].map(str::to_owned).into_iter()).unwrap().unwrap();
        let draw = || {
            let drawn = choose(&options, build::list(&root()).unwrap(), &BTreeMap::new(), None);
            drawn.into_iter().map(|mutant| mutant.name).collect::<Vec<_>>()
        };
        assert_eq!((draw().len(), draw()), (20, draw()));
    }

    #[test]
    fn each_mutant_that_is_excused_has_a_reason_and_exists() {
        let excused = results::read_equivalents(&root().join("vopr/mutants.txt")).unwrap();
        let mutants = build::list(&root()).unwrap();
        for (name, reason) in excused {
            assert!(!reason.is_empty(), "{name}");
            assert!(mutants.iter().any(|mutant| mutant.name == name), "there is no mutant {name}");
        }
    }
}
