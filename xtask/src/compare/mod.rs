//! `cargo xtask compare`: TigerChat, NATS, Redis and PostgreSQL under the same loads.
//! `docs/internals/testing/benchmarks.md` has the method.

mod application;
pub(crate) mod counts;
mod crowd;
mod driver;
mod nats;
mod pairs;
mod plot;
mod postgres;
mod redis;
mod report;
mod rereads;
mod rows;
mod servers;
mod shards;
mod tigerchat;
mod tools;
mod workloads;

use std::error::Error;
use std::ops::RangeInclusive;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};

use crate::repository::{Outcome, cargo, verdict};
use application::Workload;
use rows::{Load, Measured, ROWS, Row, System};
use tools::Program;
use workloads::Cluster;

const HELP: &str = "\
cargo xtask compare [OPTIONS]

Runs TigerChat, NATS and Redis with three replicas each under the same loads, and prints the medians.

  --binary FILE     The TigerChat binary [default: the static build of this checkout]
  --rounds N        Rounds, in each of which every system runs once [default: 3]
  --seconds S       The measured time of each load [default: 3]
  --rows A,B        Only these of 1, 64, 1024, connections, latency, fan-out, memory, cpu, chat-1000 and
                    chat-5000. The last two also exist with -cpu and -disk
  --set NAME=VALUE  A setting for TigerChat's nodes, as for `serve --set`. Repeatable
  --json FILE       Write the figures of all rounds
  --plot FILE       Write the medians as an SVG image
  --against FILE    Instead, pair TigerChat with this other build of it
  --shards A,B      Instead, measure only TigerChat with these numbers of shards, up to 16: throughput,
                    idle CPU, and failover after a node is killed
  --crowd USERS     Instead, have this many users enter one room, read and react, once. Fails if they get too many pushes
  --subscribe HOW   The crowd's subscriptions: timeline, or plain for no options and no limit on pushes [default: timeline]
  --workload NAME   Instead, run this workload of `tigerchat bench`: peak, which is compared with PostgreSQL, or app
  --rooms A,B       Its numbers of private rooms [default: as many as fit the cache, and ten times as many]
  --filler MIB      As for `tigerchat bench`";

#[derive(Default)]
struct Options {
    binary: Option<PathBuf>,
    against: Option<PathBuf>,
    rounds: usize,
    time: Duration,
    rows: Vec<&'static Row>,
    settings: Vec<String>,
    json: Option<PathBuf>,
    plot: Option<PathBuf>,
    shards: Vec<u32>,
    crowd: Option<usize>,
    is_plain: bool,
    workload: Option<Workload>,
    rooms: Vec<u32>,
    filler: Option<u32>,
}

impl Options {
    fn parse(arguments: &[String]) -> Outcome<Self> {
        let mut options =
            Self { rounds: 3, time: Duration::from_secs(3), rows: ROWS.iter().collect(), ..Self::default() };
        for pair in arguments.chunks(2) {
            let flag = pair[0].as_str();
            let value = pair.get(1).ok_or_else(|| format!("{flag} needs a value\n\n{HELP}"));
            let number = |text: &str, range: RangeInclusive<u32>| {
                let number = text.parse().ok().filter(|number| range.contains(number));
                number.ok_or_else(|| {
                    format!("{flag}: expected {} to {}, found {text}", range.start(), range.end())
                })
            };
            let row = |key: &str| {
                ROWS.iter().find(|row| row.key == key).ok_or_else(|| format!("unknown row {key}\n\n{HELP}"))
            };
            match flag {
                "--binary" => options.binary = Some(value?.into()),
                "--against" => options.against = Some(value?.into()),
                "--rounds" => options.rounds = number(value?, 1..=99)? as usize,
                "--seconds" => {
                    let text = value?;
                    let seconds = text.parse().ok().filter(|seconds| (0.1..=60.0).contains(seconds));
                    let seconds =
                        seconds.ok_or_else(|| format!("{flag}: expected 0.1 to 60, found {text}"))?;
                    options.time = Duration::from_secs_f64(seconds);
                }
                "--rows" => {
                    let chosen = value?.split(',').map(row).collect::<Result<Vec<_>, _>>()?;
                    options.rows.retain(|row| chosen.iter().any(|chosen| chosen.key == row.key));
                }
                "--set" => options.settings.push(value?.clone()),
                "--json" => options.json = Some(value?.into()),
                "--plot" => options.plot = Some(value?.into()),
                "--shards" => {
                    options.shards =
                        value?.split(',').map(|text| number(text, 1..=16)).collect::<Result<_, _>>()?;
                }
                "--crowd" => options.crowd = Some(number(value?, 1..=100_000)? as usize),
                "--subscribe" => options.is_plain = crowd::is_plain(value?)?,
                "--workload" => options.workload = Some(Workload::parse(value?)?),
                "--rooms" => {
                    let rooms = value?.split(',').map(|text| number(text, 100..=1_000_000));
                    options.rooms = rooms.collect::<Result<_, _>>()?;
                }
                "--filler" => options.filler = Some(number(value?, 0..=10_000)?),
                _ => return Err(format!("unknown option {flag}\n\n{HELP}").into()),
            }
        }
        if !options.shards.is_empty() && (options.plot.is_some() || options.rows.len() < ROWS.len()) {
            return Err("--shards takes neither --rows nor --plot".into());
        }
        if options.against.is_some() && (options.plot.is_some() || !options.shards.is_empty()) {
            return Err("--against takes neither --shards nor --plot".into());
        }
        let suits_crowd = |flag: &String| {
            ["--crowd", "--subscribe", "--binary", "--set", "--json"].contains(&flag.as_str())
        };
        if options.crowd.is_some() && !arguments.iter().step_by(2).all(suits_crowd) {
            return Err("--crowd takes only --subscribe, --binary, --set and --json".into());
        }
        options.check_workload()?;
        Ok(options)
    }

    fn check_workload(&self) -> Outcome<()> {
        let has_other_mode = self.against.is_some() || !self.shards.is_empty();
        let problem = match self.workload {
            _ if self.is_plain && self.crowd.is_none() => "--subscribe needs --crowd",
            None if !self.rooms.is_empty() || self.filler.is_some() => "--rooms and --filler need --workload",
            Some(_) if has_other_mode || self.plot.is_some() || self.rows.len() < ROWS.len() => {
                "--workload takes none of --against, --shards, --rows and --plot"
            }
            Some(_) if self.time.subsec_nanos() > 0 => "--workload needs whole --seconds",
            _ => return Ok(()),
        };
        Err(problem.into())
    }
}

pub(crate) fn run(arguments: &[String]) -> Outcome<bool> {
    if arguments.iter().any(|argument| argument == "--help" || argument == "-h") {
        println!("{HELP}");
        return Ok(true);
    }
    let options = Options::parse(arguments)?;
    // A workload's load comes from other programs.
    let is_light = options.workload.is_some() || options.crowd.is_some_and(|size| size <= crowd::SMALL);
    if cfg!(debug_assertions) && !is_light {
        return Err(run_optimized(arguments));
    }
    let ours = tools::tigerchat(options.binary.as_deref())?;
    servers::prepare_process()?;
    let (rounds, seconds) = (options.rounds, options.time.as_secs_f64());
    let cores = std::thread::available_parallelism()?;
    let method =
        format!("three replicas and the clients on {cores} cores, medians of {rounds} x {seconds} s");
    let mut json =
        json!({"tigerchat": ours.version, "settings": options.settings, "cores": cores, "seconds": seconds});
    let mut has_passed = true;
    if let Some(size) = options.crowd {
        println!("TigerChat {}: three replicas and {size} users on {cores} cores.\n", ours.version);
        let report = crowd::run(&ours.path, size, &options)?;
        has_passed = options.is_plain || verdict("crowd", &report.problems);
        json["crowd"] = report.phases.into();
    } else if let Some(workload) = options.workload {
        let report = application::run(&ours, workload, &options)?;
        println!("TigerChat {}: {method}.\n{}", ours.version, report.tables()?);
        json["workload"] = report.json();
    } else if let Some(other) = &options.against {
        let (table, pairs) = pairs::run([&ours, &tools::tigerchat(Some(other))?], &options)?;
        println!("TigerChat {}: {method}.\n\n{table}", ours.version);
        json["pairs"] = pairs;
    } else if options.shards.is_empty() {
        let (nats, redis) = (tools::nats()?, tools::redis()?);
        let rows = compare(&options, &ours, &nats, &redis)?;
        let caption = format!(
            "TigerChat {}, NATS {} and Redis {}: {method}.",
            ours.version, nats.version, redis.version
        );
        println!("{caption}\n\n{}", report::table(&rows));
        write(options.plot.as_ref(), &plot::svg(&rows, &caption))?;
        (json["nats"], json["redis"]) = (Value::from(nats.version), Value::from(redis.version));
        json["rows"] = report::json(&rows);
    } else {
        let (table, shards) = shards::run(&ours.path, &options)?;
        println!("TigerChat {}: {method}.\n\n{table}", ours.version);
        json["shards"] = shards;
    }
    write(options.json.as_ref(), &format!("{json:#}\n"))?;
    Ok(has_passed)
}

/// Replaces this process with an optimized build of itself, since it is the load generator. Returns only on failure.
fn run_optimized(arguments: &[String]) -> Box<dyn Error> {
    let mut run = cargo();
    run.args(["run", "--quiet", "--profile", "test", "--package", "xtask"]);
    for setting in ["opt-level=3", "debug-assertions=false", "overflow-checks=false"] {
        run.arg("--config").arg(format!("profile.test.package.xtask.{setting}"));
    }
    // Paths among the arguments are relative to the caller's folder.
    run.current_dir(".").args(["--", "compare"]).args(arguments).exec().into()
}

fn write(file: Option<&PathBuf>, text: &str) -> Outcome<()> {
    let Some(file) = file else { return Ok(()) };
    std::fs::write(file, text).map_err(|error| format!("cannot write {}: {error}", file.display()).into())
}

/// In each round every system runs alone on a fresh cluster, and a different system goes first.
fn compare(options: &Options, ours: &Program, nats: &Program, redis: &Program) -> Outcome<Vec<Measured>> {
    let mut rows: Vec<_> =
        options.rows.iter().map(|row| Measured { row, rounds: Default::default() }).collect();
    for round in 0..options.rounds {
        for system in System::ALL.into_iter().cycle().skip(round).take(System::ALL.len()) {
            let cluster: Box<dyn Cluster> = match system {
                System::TigerChat => {
                    Box::new(tigerchat::TigerChat::start(&ours.path, None, &options.settings)?)
                }
                System::Nats => Box::new(nats::Nats::start(&nats.path)?),
                System::RedisDurable => Box::new(redis::Redis::start(&redis.path, true)?),
                System::RedisNoFlush => Box::new(redis::Redis::start(&redis.path, false)?),
            };
            cluster.servers().let_disk_settle()?;
            let mut last = None;
            // The idle rows come last in the table, but need the fresh cluster.
            let (first, then): (Vec<_>, Vec<_>) = rows.iter_mut().partition(|it| it.row.is_idle());
            for measured in first.into_iter().chain(then) {
                let figure =
                    measure(&*cluster, system.name(), (measured.row, round), options.time, &mut last)?;
                measured.rounds[system as usize].push(figure);
            }
        }
    }
    Ok(rows)
}

/// Runs a row's load, and shows the figure. `last` keeps the latest figures, because a load may give several rows.
fn measure(
    cluster: &dyn Cluster,
    name: &str,
    (row, round): (&Row, usize),
    time: Duration,
    last: &mut Option<(Load, Vec<f64>)>,
) -> Outcome<f64> {
    let (what, room) =
        (format!("round {}, {name}, {}", round + 1, row.title), format!("{}-{round}", row.key));
    let run = || {
        Ok(match row.load {
            Load::Publish { connections, in_flight } => {
                let rooms = workloads::rooms(&room, 1, false);
                vec![workloads::throughput(
                    cluster,
                    &[cluster.leader()?],
                    connections,
                    in_flight,
                    &rooms,
                    time,
                )?]
            }
            Load::Latency { seating, rate } => workloads::latency(cluster, &room, seating, rate, time)?,
            Load::FanOut { subscribers } => vec![workloads::fan_out(cluster, &room, subscribers, time)?],
            Load::Idle => workloads::idle(cluster, time)?,
        })
    };
    let figures: Outcome<_> = last.take().filter(|it| it.0 == row.load).map_or_else(run, |it| Ok(it.1));
    let figures = figures.map_err(|error| explain(&what, &*error, cluster.servers()))?;
    let figure = last.insert((row.load, figures)).1[row.figure];
    eprintln!("{what}: {}", report::figure(figure));
    Ok(figure)
}

/// Adds the servers' logs to an error, unless it is a consequence of Ctrl-C, which the servers receive too.
fn explain(what: &str, error: &dyn Error, servers: &servers::Servers) -> Box<dyn Error> {
    servers::check_interrupt().err().unwrap_or_else(|| format!("{what}: {error}{}", servers.logs()).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options, String> {
        let arguments: Vec<String> = line.split(' ').map(String::from).collect();
        Options::parse(&arguments).map_err(|error| error.to_string().lines().next().unwrap().to_owned())
    }

    #[test]
    fn options_are_checked_before_anything_starts() {
        let options = parse("--rows cpu,64,cpu --rounds 5").unwrap();
        assert_eq!(
            (options.rows.iter().map(|row| row.key).collect(), options.rounds),
            (vec!["64", "cpu"], 5)
        );
        assert_eq!(parse("--shards 1,4,16").unwrap().shards, [1, 4, 16]);
        for (line, error) in [
            ("--rows 65", "unknown row 65"),
            ("--rounds 0", "--rounds: expected 1 to 99, found 0"),
            ("--shards 1,17", "--shards: expected 1 to 16, found 17"),
            ("--shards 4 --plot a.svg", "--shards takes neither --rows nor --plot"),
            ("--against old --shards 4", "--against takes neither --shards nor --plot"),
            ("--seconds NaN", "--seconds: expected 0.1 to 60, found NaN"),
            ("--workload hall", "--workload: expected peak or app, found hall"),
            ("--workload peak --seconds 0.5", "--workload needs whole --seconds"),
            ("--rooms 100", "--rooms and --filler need --workload"),
            ("--crowd 9 --rounds 2", "--crowd takes only --subscribe, --binary, --set and --json"),
            ("--json", "--json needs a value"),
            ("--fast", "unknown option --fast"),
        ] {
            assert_eq!(parse(line).err().as_deref(), Some(error));
        }
    }
}
