//! The `vopr` command.
#![forbid(unsafe_code)]

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{CommandFactory, Parser};
use io_sim::observe::history::clients::ClientEvent;
use io_sim::{Recipe, Simulation};
use tigerchat_core::wire::entry::Digest;
use vopr::args::Args;
use vopr::junit;
use vopr::progress::Progress;
use vopr::report::Report;
use vopr::run::{asked_for, catch_panics, follow_scenario, follow_simulation, run_simulation};
use vopr::shrink::{Limits, judge_simulation, shrink_simulation};
use vopr::stats::Floors;
use vopr::swarm::journal::{Header, Journal, JournalError};
use vopr::swarm::seeds::{self, Part};
use vopr::swarm::{Failure, Harvest, Orders, SeedResult, Swarm};
use vopr::tell::Event;
use vopr::trace::{Heading, Recorder};

/// Runs make many small allocations and access tens of megabytes at random. mimalloc is fast at the former
/// and uses huge pages.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

// Options are added here, because a new field would break code that builds the public `Args`.
#[derive(Parser)]
#[command(name = "vopr")]
struct Cli {
    #[command(flatten)]
    args: Args,

    /// Also print the coverage tables and distributions
    #[arg(long, conflicts_with_all = ["json", "digests", "shrink"])]
    tables: bool,

    /// With --seed, print what a large run has counted instead of its events
    #[arg(long, conflicts_with_all = ["seeds", "json", "digests", "shrink"])]
    counts: bool,

    /// Record each seed's result in this file, and skip the seeds that it has, so that a stopped swarm resumes
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seed", "scenario"])]
    journal: Option<PathBuf>,

    /// Run only one machine's share of the seeds, such as 2/4
    #[arg(long, value_name = "I/N", conflicts_with_all = ["seed", "scenario"])]
    part: Option<Part>,

    /// Report on the seeds from these journals, and run nothing. Fails if a seed is in none
    #[arg(long, value_name = "FILE", num_args = 1.., conflicts_with_all = ["seed", "scenario", "journal", "part", "minutes"])]
    merge: Vec<PathBuf>,
}

impl Cli {
    fn text_of(&self, report: &Report) -> String {
        if self.tables { report.to_string() } else { report.summary() }
    }
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let args = &cli.args;
    if let Err(problem) = Simulation::named(&args.plan, 0) {
        Cli::command().error(clap::error::ErrorKind::InvalidValue, problem).exit();
    }
    if let Some(file) = &args.junit
        && let Err(error) = std::fs::write(file, "")
    {
        // Fail now rather than after hours of simulation.
        let problem = format!("--junit {}: cannot write the report: {error}", file.display());
        Cli::command().error(clap::error::ErrorKind::Io, problem).exit();
    }
    catch_panics();
    tigerchat_core::checksum::use_cheap_one_for_simulation();
    if run(&cli) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs a scenario, a seed or a swarm of a plan.
fn run(cli: &Cli) -> bool {
    let (args, twice) = (&cli.args, cli.args.check_determinism);
    let of = |seed| seeds::simulation(&args.plan, seed).expect("the plan was checked");
    match (&args.scenario, args.seed) {
        (Some(file), _) => from_file(cli, file),
        (None, Some(seed)) => one(cli, &of(seed)),
        (None, None) if args.shrink || args.trace.is_some() => {
            let problem = "--trace and --shrink need a single run: pass --seed S or --scenario FILE";
            Cli::command().error(clap::error::ErrorKind::MissingRequiredArgument, problem).exit()
        }
        (None, None) => many(cli, &|seed| run_simulation(&of(seed), twice)),
    }
}

/// Runs a swarm and prints its report.
fn many(cli: &Cli, one: &(dyn Fn(u64) -> SeedResult + Sync)) -> bool {
    let args = &cli.args;
    let orders = orders(args);
    let mut swarm = Swarm::new(orders.clone(), cli.part);
    let header = Header::new(&args.plan, args.check_determinism);
    for path in &cli.merge {
        or_exit(path, Journal::read(path, &header, |result| swarm.add(&result)));
    }

    let began = Instant::now();
    let ran = if cli.merge.is_empty() { run_swarm(cli, &orders, &mut swarm, one) } else { 0 };
    let left = swarm.seeds_left().unwrap_or(0);
    if left > 0
        && !cli.merge.is_empty()
        && let Some(seed) = swarm.first_seed_left()
    {
        eprintln!("the first seed that the journals lack is {seed}");
    }
    let harvest = swarm.finish();

    let mut report = Report::new(args, &harvest, Floors::of(&args.plan), began.elapsed());
    report.seeds_per_second = f64::from(ran) / report.seconds.max(0.001);
    if left > 0 && !cli.merge.is_empty() {
        report.missed.push(format!("the journals lack {left} of the {} seeds", left + report.seeds as u64));
    } else if left > 0 && cli.journal.is_some() {
        eprintln!("{left} seeds are left; the same command resumes");
    }

    print(&match (args.digests, args.json) {
        (true, _) => digests(&harvest),
        (_, true) => format!("{}\n", report.to_json()),
        _ => cli.text_of(&report),
    });
    write_junit(args, &report) && report.passed()
}

/// Runs the seeds that the `--journal` lacks, and returns their number.
fn run_swarm(cli: &Cli, orders: &Orders, swarm: &mut Swarm, one: &(dyn Fn(u64) -> SeedResult + Sync)) -> u32 {
    let header = Header::new(&cli.args.plan, cli.args.check_determinism);
    let path = cli.journal.as_deref();
    let mut journal =
        path.map(|path| or_exit(path, Journal::open(path, &header, |result| swarm.add(&result))));

    let mut progress = Progress::of_seeds(orders, swarm.seeds_left());
    let mut ran = 0;
    swarm.run(one, |harvest, result| {
        progress.update(harvest, result);
        let Some(result) = result else { return };
        ran += 1;
        if let Some((journal, path)) = journal.as_mut().zip(path) {
            or_exit(path, journal.append(result));
        }
    });
    progress.finish();
    ran
}

fn or_exit<T>(journal: &Path, result: Result<T, JournalError>) -> T {
    result.unwrap_or_else(|error| {
        Cli::command().error(clap::error::ErrorKind::Io, format!("{}: {error}", journal.display())).exit()
    })
}

/// One line per seed.
fn digests(harvest: &Harvest) -> String {
    let digest =
        |digest: &Option<_>| digest.map_or_else(|| "panic".to_owned(), |digest: Digest| digest.to_string());
    harvest.digests.iter().map(|(seed, one)| format!("{seed} {}\n", digest(one))).collect()
}

fn orders(args: &Args) -> Orders {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    Orders {
        seeds: args.seed.map_or_else(|| args.range(), |seed| seed..seed.saturating_add(1)),
        jobs: args.jobs.map_or(cores, usize::from),
        until: args.minutes.map(|minutes| Instant::now() + Duration::from_secs(60 * minutes)),
        stop_at_first: args.stop_at_first,
    }
}

/// Runs or shrinks one recipe. Prints every event, unless `--json` or `--trace` is given.
fn one(cli: &Cli, run: &Simulation) -> bool {
    let args = &cli.args;
    if args.shrink {
        return shrink_to_file(args, run);
    }
    let (began, seed, (drawn, cluster)) = (Instant::now(), run.recipe.seed, run.configure());
    let (replicas, edges) = match &cluster {
        Some(setup) => (setup.size().0.into(), setup.edge_nodes()),
        None => (drawn.replicas(), usize::from(drawn.shape.edges)),
    };
    let recorder = args.trace.is_some().then(|| Recorder::new(replicas, edges));
    let prints_events = !args.json && recorder.is_none() && !cli.counts;
    if prints_events {
        print(&format!("{drawn:#?}\n\n"));
        cluster.iter().for_each(|setup| print(&format!("{setup:#?}\n\n")));
    }
    let mut listener = |event: Event<'_>| {
        if prints_events {
            print(&format!("{}\n", event.describe()));
        } else if let (true, Event::Client(_, ClientEvent::Traffic(table))) = (cli.counts, event) {
            print(&format!("{table}\n\n"));
        }
        if let Some(recorder) = &recorder {
            recorder.record(event);
        }
    };
    let mut result = follow_simulation(run, &mut listener, recorder.as_ref().map(Recorder::watch));
    let (title, command) = (title_of(args, seed), args.replay(seed));
    let heading =
        Heading { title: &title, command: &command, replicas, edges, failure: result.failure.as_ref() };
    let drawn = write_trace(args, recorder.as_ref(), &heading);
    if args.check_determinism && result.failure.is_none() {
        result.failure = run_simulation(run, true).failure;
    }
    let mut harvest = Harvest {
        runs: vec![result.stats],
        cpus: vec![result.cpu],
        view_changes: result.view_changes,
        coverage: result.coverage,
        boundaries: result.boundaries,
        marks: result.marks,
        stories: result.stories,
        ..Harvest::default()
    };
    if let Some(failure) = result.failure {
        harvest.failed = 1;
        harvest.listed.insert(seed, failure.checker.clone());
        harvest.failures.insert(seed, failure);
    }
    let report = Report::new(args, &harvest, Floors::default(), began.elapsed());
    if args.json {
        print(&format!("{}\n", report.to_json()));
    } else {
        let digest = result.digest.map_or_else(String::new, |digest| format!("event digest: {digest}\n"));
        print(&format!("\n{}{digest}", cli.text_of(&report)));
    }
    write_junit(args, &report) && drawn && report.passed()
}

fn title_of(args: &Args, seed: u64) -> String {
    let file = args.scenario.as_deref().and_then(Path::file_name);
    file.map_or_else(|| format!("seed {seed}"), |name| name.to_string_lossy().into_owned())
}

/// Writes the `--trace` file, if requested. Returns false if that fails.
fn write_trace(args: &Args, recorder: Option<&Recorder>, heading: &Heading<'_>) -> bool {
    let (Some(file), Some(recorder)) = (&args.trace, recorder) else { return true };
    let written = std::fs::write(file, recorder.page(heading));
    match &written {
        Ok(()) => eprintln!("wrote {} (open it in a browser)", file.display()),
        Err(error) => eprintln!("--trace {}: cannot write the trace: {error}", file.display()),
    }
    written.is_ok()
}

/// Shrinks a failing run and writes its recipe. Returns false if the run passes or the write fails.
fn shrink_to_file(args: &Args, run: &Simulation) -> bool {
    let (began, mut last) = (Instant::now(), Instant::now());
    let mut progress = |runs: u32, best: &Simulation, broken: &vopr::shrink::Broken| {
        if last.elapsed() >= Duration::from_secs(2) {
            last = Instant::now();
            let (drawn, troubles, sights) = (best.configure().0, broken.troubles.len(), broken.sights);
            let (replicas, users, calls) = (drawn.replicas(), drawn.work.users, drawn.work.operations);
            let (most, seconds) = (Limits::USUAL.runs, began.elapsed().as_secs());
            eprintln!(
                "run {runs} of at most {most}, {seconds} s: {replicas} replicas, {users} users, {calls} calls, {} knobs \
                 off, {troubles} faults, {sights} trace events",
                best.recipe.off.len()
            );
        }
    };
    let Some((smallest, shrunk)) =
        shrink_simulation(run, Limits::USUAL, &mut judge_simulation, &mut progress)
    else {
        eprintln!("{} passes in this build: nothing to shrink", args.replay(run.recipe.seed));
        return false;
    };
    let file = args.out.clone().unwrap_or_else(|| format!("seed-{}.txt", run.recipe.seed).into());
    let text = shrunk.file_of(&smallest, &args.replay(run.recipe.seed));
    if let Err(error) = std::fs::write(&file, &text) {
        eprintln!("{}: cannot write the recipe: {error}", file.display());
        print(&text);
        return false;
    }
    let end = if shrunk.finished { "search complete" } else { "limit reached; it may shrink further" };
    print(&format!(
        "{text}\n{} runs in {} s ({end}): trace events {} -> {}, faults {} -> {}\nwrote {}\n  replay: cargo run -p \
         vopr -- --scenario {}\n",
        shrunk.runs,
        began.elapsed().as_secs(),
        shrunk.before.sights,
        shrunk.after.sights,
        shrunk.before.troubles.len(),
        shrunk.after.troubles.len(),
        file.display(),
        file.display()
    ));
    true
}

/// Writes the `--junit` file, if requested. Returns false if that fails.
fn write_junit(args: &Args, report: &Report) -> bool {
    let Some(file) = &args.junit else { return true };
    let written = std::fs::write(file, junit::document(report));
    if let Err(error) = &written {
        eprintln!("--junit {}: cannot write the report: {error}", file.display());
    }
    written.is_ok()
}

/// Runs a scenario script, or a recipe written by `--shrink`.
fn from_file(cli: &Cli, file: &Path) -> bool {
    let args = &cli.args;
    let refuse = |why: String| -> ! {
        let problem = format!("{}: {why}", file.display());
        Cli::command().error(clap::error::ErrorKind::InvalidValue, problem).exit()
    };
    let text = std::fs::read_to_string(file).unwrap_or_else(|error| refuse(error.to_string()));
    let text = text.trim_start_matches('\u{feff}');
    if Recipe::is_recipe(text) {
        return one(cli, &Simulation::parse(text).unwrap_or_else(|why| refuse(why)));
    }
    if args.shrink {
        refuse("--shrink needs a seed or a recipe, but this file is a script".to_owned());
    }
    scripted(args, text).unwrap_or_else(|why| refuse(why))
}

/// Runs a script and prints the actual transcript. Passes if that equals the file and no checker fails.
fn scripted(args: &Args, text: &str) -> Result<bool, String> {
    let (replicas, edges) = (asked_for(text, "replicas=", 3), asked_for(text, "edges=", 1));
    let recorder = args.trace.is_some().then(|| Recorder::new(replicas, edges));
    let mut listener = |event: Event<'_>| {
        if let Some(recorder) = &recorder {
            recorder.record(event);
        }
    };
    let played = follow_scenario(text, &mut listener, recorder.as_ref().map(Recorder::watch))?;
    let failure = played.verdict.as_ref().err().map(|violation| Failure {
        checker: violation.checker.into(),
        what: violation.what.clone(),
        events: Vec::new(),
    });
    let (title, command) = (title_of(args, 0), args.replay(0));
    let heading = Heading { title: &title, command: &command, replicas, edges, failure: failure.as_ref() };
    let drawn = write_trace(args, recorder.as_ref(), &heading);
    print(&played.transcript);
    if let Err(violation) = &played.verdict {
        print(&format!("\nFAILED: {}: {}\n", violation.checker, violation.what));
    }
    let differs =
        text.lines().zip(played.transcript.lines()).position(|(expected, actual)| expected != actual);
    let same = text == played.transcript;
    if !same {
        let line = differs.unwrap_or(text.lines().count().min(played.transcript.lines().count())) + 1;
        print(&format!("\nFAILED: the transcript differs from the file at line {line}\n"));
    }
    Ok(same && drawn && played.verdict.is_ok())
}

/// Writes to standard output. A closed pipe (`| head`) is not a failure.
fn print(text: &str) {
    let _ = std::io::stdout().lock().write_all(text.as_bytes());
}
