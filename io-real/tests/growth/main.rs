//! A benchmark of how costs grow with history: three replicas and an edge as processes on loopback, with many rooms. At
//! certain message counts it takes a sample, then restarts a backup, then all replicas. At the end it measures several
//! fixed rates, and an operator's procedures under load.
//!
//! Before each sample (three times before the last), a new shard is measured too. A host's speed drifts, so only runs
//! within the same minute are comparable.
//!
//! `cargo test` runs the short form, which checks that everything works and ignores times. `cargo xtask growth` measures.

#![allow(
    unreachable_pub,
    dead_code,
    reason = "shares files with the tests of faults, and uses a part of them"
)]

#[path = "../faults/cluster.rs"]
mod cluster;
mod mix;
#[path = "../support/nodes.rs"]
mod nodes;
mod operations;
mod plot;
#[path = "../support/port.rs"]
mod port;
#[path = "../support/process.rs"]
mod process;
#[path = "../faults/proxy.rs"]
mod proxy;
mod rates;
mod rooms;
#[path = "../faults/traffic.rs"]
mod traffic;
#[path = "../support/websocket.rs"]
mod websocket;

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::{Map, Value, json};

use cluster::{Cluster, REPLICAS, SCRUB_CYCLE};
use traffic::Client;

const HELP: &str = "\
cargo xtask growth [--json] [--plot] [--create | --mix | --rates [--alone]] [--messages N] [--rooms N] [--window N]

  --messages  total messages [default: 20000000]; samples are taken at 1, 5, 10, 20 and 50 million and at the end
  --rooms     number of rooms [default: 100000]
  --window    messages in flight [default: 1024]
  --create    measure only pauses and memory while --rooms private rooms are created; prints JSON
  --mix       measure only a product's traffic, with members, threads, edits, reactions and erasures; prints JSON
  --rates     after publishing the messages, measure only the latency that checkpoints add at several rates
  --alone     with --rates, use one replica: no other competes for its CPU, and no quorum hides its pauses
  --json      print one JSON object
  --plot      after each sample, write docs/growth.json (the same object) and docs/growth.svg (charts)

Progress goes to standard error. The run needs about 320 bytes of disk in TMPDIR per message, for each replica and
for one backup, and frees them at the end. Files left by a killed run are removed first.";

/// The message counts at which samples are taken.
const SAMPLES: [u64; 5] = [1_000_000, 5_000_000, 10_000_000, 20_000_000, 50_000_000];
/// Messages per `bench` run. A sample describes the last run before it.
const PART: u64 = 1_000_000;
const PAGES: u64 = 1_000;
/// How many runs before the last sample alternate with a new shard. Other samples use one.
const PAIRS: u64 = 3;
/// The messages, runs and rate of the light load before each sample, which shows what a checkpoint adds to a commit on
/// a mostly idle machine. At twice this rate, a hypervisor was seen to pause its guest ten times a second.
const LIGHT_MESSAGES: u64 = 100_000;
const LIGHT_RUNS: u64 = 5;
const LIGHT_RATE: u64 = 500;
/// The pause before the light load, because a disk is slow for a while after the new shard's gigabytes are deleted.
const REST: Duration = Duration::from_secs(30);
/// The free disk space required per message and replica, in bytes.
const BYTES_EACH: u64 = 320;
/// The free disk space that `--create` requires per room and replica, in bytes.
const ROOM_BYTES: u64 = 2_000;
/// A replica that is not back after this long has failed, however large the shard.
const TIMEOUT: Duration = Duration::from_secs(900);

/// A measurement that follows the last sample.
struct End {
    name: &'static str,
    measure: fn(&mut Shard<'_>) -> Value,
}

/// Retention comes last, because it removes most of the history.
const ENDS: [End; 5] = [
    End { name: "rates", measure: rates::measure },
    End { name: "rebuild", measure: operations::rebuild },
    End { name: "backup", measure: operations::back_up },
    End { name: "erasure", measure: operations::erase },
    End { name: "retention", measure: operations::shrink },
];

struct Plan {
    full: bool,
    json: bool,
    only_rates: bool,
    only_mix: bool,
    only_rooms: bool,
    replicas: usize,
    /// Where figures and curves are written.
    plot: Option<PathBuf>,
    messages: u64,
    rooms: u64,
    window: u64,
}

fn parse(mut given: impl Iterator<Item = String>) -> Result<Option<Plan>, String> {
    let mut plan = Plan {
        full: false,
        json: false,
        only_rates: false,
        only_mix: false,
        only_rooms: false,
        replicas: REPLICAS,
        plot: None,
        messages: 4_000,
        rooms: 50,
        window: 256,
    };
    while let Some(argument) = given.next() {
        if argument == "--plot" {
            plan.plot = Some(given.next().ok_or("expected a folder after --plot")?.into());
            continue;
        }
        let mut number = |name: &str| {
            let number = given.next().and_then(|text| text.parse().ok()).filter(|number| *number > 0);
            number.ok_or(format!("expected a number above 0 after {name}"))
        };
        match argument.as_str() {
            "--full" => {
                plan = Plan { full: true, messages: 20_000_000, rooms: 100_000, window: 1024, ..plan }
            }
            "--rates" => plan.only_rates = true,
            "--create" => plan.only_rooms = true,
            "--mix" => plan.only_mix = true,
            "--alone" => plan.replicas = 1,
            "--json" => plan.json = true,
            "--messages" => plan.messages = number("--messages")?,
            "--rooms" => plan.rooms = number("--rooms")?,
            "--window" => plan.window = number("--window")?,
            "--help" | "-h" | "--list" => return Ok(None),
            other if plan.full => return Err(format!("unknown option {other}\n\n{HELP}")),
            _ => {}
        }
    }
    if plan.replicas < REPLICAS && !plan.only_rates {
        return Err("expected --rates with --alone: the other measurements need a backup replica".into());
    }
    Ok(Some(plan))
}

fn main() -> ExitCode {
    let plan = match parse(std::env::args().skip(1)) {
        Ok(Some(plan)) => plan,
        Ok(None) => {
            println!("{HELP}");
            return ExitCode::SUCCESS;
        }
        Err(why) => {
            eprintln!("growth: {why}");
            return ExitCode::from(2);
        }
    };
    if let Err(why) = prepare_disk(&plan) {
        eprintln!("growth: {why}");
        return ExitCode::from(2);
    }
    if plan.only_rooms || !plan.full {
        println!("{}", json!({"create": rooms::run(&plan)}));
    }
    if plan.only_rooms {
        return ExitCode::SUCCESS;
    }
    if plan.only_mix || !plan.full {
        println!("{}", json!({"mix": mix::run(&plan)}));
    }
    if plan.only_mix {
        return ExitCode::SUCCESS;
    }
    let mut shard = Shard::start(&plan, "growth");
    if plan.only_rates {
        shard.bench(&[("--messages", plan.messages), ("--windows", plan.window), ("--runs", 1)]);
        match rates::measure(&mut shard) {
            rows if plan.json => println!("{}", json!({"rates": rows})),
            rows => rates::print(&rows),
        }
        return ExitCode::SUCCESS;
    }
    let mut samples = Vec::new();
    // Skip a sample that is too close to the final one.
    let goals = SAMPLES.into_iter().filter(|goal| *goal + PAGES <= plan.messages).chain([plan.messages]);
    for goal in goals {
        samples.push(shard.grow_to(goal));
        print(&plan, samples.last().expect("just pushed"));
        save(&plan, &samples, &Map::new());
    }
    let mut ends = Map::new();
    for end in ENDS {
        ends.insert(end.name.into(), (end.measure)(&mut shard));
        save(&plan, &samples, &ends);
    }
    if plan.json {
        println!("{}", figures(&plan, &samples, &ends));
    } else {
        rates::print(&ends["rates"]);
        ENDS[1..].iter().for_each(|end| println!("{}", ends[end.name]));
    }
    if !plan.full {
        plot::assert_plotted(&plot::svg(&samples), samples.len());
        // An open loop that falls behind by more than its window must still finish.
        shard.bench(&[("--messages", 3_000), ("--rate", 1_000_000), ("--runs", 1)]);
        let alone = Plan { only_rates: true, replicas: 1, plot: None, ..plan };
        rates::print(&rates::measure(&mut Shard::start(&alone, "alone-growth")));
    }
    ExitCode::SUCCESS
}

/// `ends` holds the results so far of [`ENDS`].
fn figures(plan: &Plan, samples: &[Value], ends: &Map<String, Value>) -> Value {
    let mut figures =
        json!({"messages": plan.messages, "rooms": plan.rooms, "window": plan.window, "looks": samples});
    for end in ENDS {
        figures[end.name] = json!(ends.get(end.name));
    }
    figures
}

/// Writes the results so far, because a run takes hours and may be interrupted.
fn save(plan: &Plan, samples: &[Value], ends: &Map<String, Value>) {
    let Some(folder) = &plan.plot else { return };
    let text = serde_json::to_string_pretty(&figures(plan, samples, ends)).expect("values are JSON");
    std::fs::write(folder.join("growth.json"), text + "\n").unwrap();
    std::fs::write(folder.join("growth.svg"), plot::svg(samples)).unwrap();
}

/// Removes what earlier runs left behind, and checks that the disk is large enough.
fn prepare_disk(plan: &Plan) -> Result<(), String> {
    let folder = std::env::temp_dir();
    for entry in std::fs::read_dir(&folder).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let process = name.strip_prefix("tigerchat-faults-").and_then(|rest| rest.strip_suffix("-growth"));
        let process = process.and_then(|rest| rest.split('-').next());
        let is_left = process.is_some_and(|id| !Path::new("/proc").join(id).exists());
        if is_left && std::fs::remove_dir_all(entry.path()).is_ok() {
            eprintln!("removed {}, which an earlier run left", entry.path().display());
        }
    }
    let disk = rustix::fs::statvfs(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    let messages = plan.messages
        + if plan.only_mix {
            plan.messages / 4
        } else if plan.full {
            rates::messages(plan)
        } else {
            0
        };
    let free = disk.f_bavail * disk.f_frsize;
    let per_replica = if plan.only_rooms { plan.rooms * ROOM_BYTES } else { messages * BYTES_EACH };
    let takes_backup = !(plan.only_rooms || plan.only_mix || plan.only_rates);
    let copies = plan.replicas as u64 + u64::from(takes_backup);
    let needed = per_replica * copies;
    if free < needed {
        let mib = |bytes: u64| bytes >> 20;
        let why = format!(
            "expected {} MiB free, found {}: set TMPDIR, or lower --messages",
            mib(needed),
            mib(free)
        );
        return Err(format!("{}: {why}", folder.display()));
    }
    Ok(())
}

fn print(plan: &Plan, sample: &Value) {
    if plan.json {
        return;
    }
    if sample["first"] == json!(true) {
        println!(
            "   messages    acks/s   p50 ms   p99 ms p99.9 ms  max ms  bytes each  memory MiB (peak)  cold page p50 / p99 ms  \
             restart ms  all ms"
        );
    }
    let ms = |name: &str| sample[name].as_f64().unwrap_or(0.0) / 1e6;
    println!(
        "{:>11} {:>9} {:>8.1} {:>8.1} {:>8.1} {:>7.0} {:>11.1} {:>11} {:>6} {:>12.2} / {:<9.2} {:>10} {:>7}",
        sample["messages"].as_u64().unwrap_or(0),
        sample["acks_per_second"].as_f64().unwrap_or(0.0).round(),
        ms("p50_ns"),
        ms("p99_ns"),
        ms("p999_ns"),
        ms("max_ns"),
        sample["bytes_each"].as_f64().unwrap_or(0.0),
        sample["memory_mib"].as_u64().unwrap_or(0),
        sample["memory_most_mib"].as_u64().unwrap_or(0),
        ms("page_p50_ns"),
        ms("page_p99_ns"),
        sample["restart_backup_ms"].as_u64().unwrap_or(0),
        sample["restart_all_ms"].as_u64().unwrap_or(0),
    );
    let of = |name: &str| {
        let ms = |quantile: &str| sample[name][quantile].as_f64().unwrap_or(0.0) / 1e6;
        format!(
            "{:.1} / {:.1} / {:.1} ms ({})",
            ms("p50_ns"),
            ms("p99_ns"),
            ms("p999_ns"),
            sample[name]["count"]
        )
    };
    let (baseline, share) = (sample["new_shard_acks_per_second"].as_f64(), sample["of_new_shard"].as_f64());
    let (baseline, share) = (baseline.expect("a rate"), share.expect("a share"));
    println!(
        "            a new shard does {baseline:.0} per second; this one {:+.0} %",
        100.0 * (share - 1.0)
    );
    for (when, during, between) in [
        ("", "beside_checkpoints", "between_checkpoints"),
        (&format!(" at {LIGHT_RATE} a second"), "calm_beside_checkpoints", "calm_between_checkpoints"),
    ] {
        println!(
            "            p50 / p99 / p99.9{when}: during checkpoints {}, between them {}",
            of(during),
            of(between)
        );
    }
}

/// The cluster, and the number of messages published to it.
struct Shard<'a> {
    plan: &'a Plan,
    cluster: Cluster,
    messages: u64,
    /// The disk space of a file before the first message.
    empty: u64,
}

impl<'a> Shard<'a> {
    fn start(plan: &'a Plan, name: &str) -> Self {
        let size = if plan.full { "standard" } else { "dev" };
        let cluster = Cluster::start(name, plan.replicas, false, size, SCRUB_CYCLE);
        std::fs::write(cluster.folder.join("token"), &cluster.token).unwrap();
        let empty = allocated(&cluster.file(0));
        // The shard is serving once a client is answered.
        drop(Client::connect(cluster.edges[0], &cluster.token));
        Self { plan, cluster, messages: 0, empty }
    }

    /// Runs `bench`, and returns its JSON output.
    fn bench(&self, options: &[(&str, u64)]) -> Value {
        let mut command = Command::new(env!("CARGO_BIN_EXE_tigerchat"));
        command.args(["bench", "--json", "--edge", &self.cluster.edges[0].to_string(), "--token-file"]);
        command.arg(self.cluster.folder.join("token")).args(["--rooms", &self.plan.rooms.to_string()]);
        for replica in self.cluster.alive() {
            command.arg("--checkpoints").arg(self.cluster.checkpoints_of(replica));
        }
        for (option, value) in options {
            command.args([*option, &value.to_string()]);
        }
        let output = command.output().unwrap();
        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "bench: {printed}{}", self.cluster.log_tails());
        let text = String::from_utf8(output.stdout).unwrap();
        serde_json::from_str(text.lines().next().unwrap_or_default()).unwrap()
    }

    /// Publishes until there are `goal` messages. Returns the last run's results, with the lowest rate and highest latency
    /// of all runs, and the median rates of the runs that were paired with a new shard.
    fn publish_until(&mut self, goal: u64) -> Value {
        let (mut least, mut most, mut pairs) = (f64::MAX, 0, Vec::new());
        let is_last = goal + LIGHT_MESSAGES >= self.plan.messages;
        let paired = if is_last { PAIRS * PART } else { PART };
        loop {
            let more = PART.min(goal - self.messages);
            let mut ran = self.bench(&[("--messages", more), ("--windows", self.plan.window), ("--runs", 1)]);
            self.messages += more;
            let rate = ran["acks_per_second"].as_f64().unwrap_or(0.0);
            (least, most) = (least.min(rate), most.max(ran["max_ns"].as_u64().unwrap_or(0)));
            if goal - self.messages < paired {
                pairs.push((rate, self.baseline()));
            }
            if self.messages == goal {
                (ran["acks_least"], ran["max_ns"]) = (json!(least), json!(most));
                ran["acks_per_second"] = median(pairs.iter().map(|(here, _)| *here)).into();
                ran["baseline"] = median(pairs.iter().map(|(_, baseline)| *baseline)).into();
                ran["of_baseline"] = median(pairs.iter().map(|(here, baseline)| here / baseline)).into();
                return ran;
            }
            eprintln!("{} of {} messages, {rate:.0} a second", self.messages, self.plan.messages);
        }
    }

    fn grow_to(&mut self, goal: u64) -> Value {
        let first = self.messages == 0;
        let more = goal - self.messages;
        let few =
            if self.plan.full { LIGHT_MESSAGES.min(more / 2) } else { more / 5 } / LIGHT_RUNS * LIGHT_RUNS;
        let ran = self.publish_until(goal - few);
        let light_load = self.light_load(few);
        let pages = self.bench(&[("--pages", if self.plan.full { PAGES } else { 20 })]);
        assert!(pages["messages"].as_u64().unwrap() > 0, "pages are empty: {pages}");
        let memory: Vec<(u64, u64)> = self
            .cluster
            .alive()
            .iter()
            .map(|one| resident_mib(self.cluster.running(*one).as_raw_nonzero()))
            .collect();
        let file = allocated(&self.cluster.file(0));
        let restarts = (self.restart_backup(), self.restart_all());
        json!({
            "first": first, "messages": goal, "acks_per_second": ran["acks_per_second"], "p50_ns": ran["p50_ns"],
            "p99_ns": ran["p99_ns"], "p999_ns": ran["p999_ns"], "max_ns": ran["max_ns"],
            "acks_per_second_at_least": ran["acks_least"], "beside_checkpoints": ran["beside_checkpoints"],
            "between_checkpoints": ran["between_checkpoints"],
            "new_shard_acks_per_second": ran["baseline"], "of_new_shard": ran["of_baseline"],
            "calm_beside_checkpoints": light_load.0, "calm_between_checkpoints": light_load.1,
            "restart_backup_ms": restarts.0, "restart_all_ms": restarts.1,
            "file_bytes": file, "bytes_each": (file - self.empty) as f64 / goal as f64,
            "memory_mib": memory.iter().map(|(now, _)| now).max(),
            "memory_most_mib": memory.iter().map(|(_, most)| most).max(),
            "page_p50_ns": pages["p50_ns"], "page_p99_ns": pages["p99_ns"], "page_max_ns": pages["max_ns"],
        })
    }

    /// Publishes at a low rate. Returns the median latencies during and between checkpoints over several runs.
    fn light_load(&mut self, messages: u64) -> (Value, Value) {
        if self.plan.full {
            sleep(REST);
        }
        let each = messages / LIGHT_RUNS;
        let runs: Vec<Value> = (0..LIGHT_RUNS)
            .map(|_| self.bench(&[("--messages", each), ("--rate", LIGHT_RATE), ("--runs", 1)]))
            .collect();
        self.messages += each * LIGHT_RUNS;
        rates::medians(&runs)
    }

    /// The messages per second of a new shard, measured while this one is idle.
    fn baseline(&self) -> f64 {
        let other = Shard::start(self.plan, "new-growth");
        let messages = if self.plan.full { PART - LIGHT_MESSAGES } else { self.plan.messages / 4 };
        let ran = other.bench(&[("--messages", messages), ("--windows", self.plan.window), ("--runs", 1)]);
        ran["acks_per_second"].as_f64().expect("a rate")
    }

    fn primary(&self) -> usize {
        let status = self.cluster.status();
        status.members.iter().find(|member| member.role == "primary").expect("somebody leads").id
    }

    fn a_backup(&self) -> usize {
        let primary = self.primary();
        self.cluster.alive().into_iter().find(|one| *one != primary).expect("three replicas")
    }

    /// Waits until this replica, heard after `since`, has acknowledged everything that is committed now.
    fn wait_for(&self, replica: usize, since: Instant) {
        let began = Instant::now();
        let goal = self.cluster.status().committed;
        loop {
            let status = self.cluster.status();
            let member =
                status.members.iter().find(|member| member.id == replica && member.last_seen > since);
            if member.is_some_and(|member| member.role != "standby" && member.acknowledged >= goal) {
                return;
            }
            assert!(began.elapsed() < TIMEOUT, "replica {replica} is not back: {status:?}");
            sleep(Duration::from_millis(10));
        }
    }

    /// Kills and restarts a backup. Returns the ms until it has caught up.
    fn restart_backup(&mut self) -> u64 {
        let backup = self.a_backup();
        self.cluster.kill(backup);
        let began = Instant::now();
        self.cluster.start_replica(backup);
        self.wait_for(backup, began);
        millis(began)
    }

    /// Kills and restarts all replicas. Returns the ms until a command is acknowledged.
    fn restart_all(&mut self) -> u64 {
        (0..REPLICAS).for_each(|replica| self.cluster.kill(replica));
        let began = Instant::now();
        (0..REPLICAS).for_each(|replica| self.cluster.start_replica(replica));
        let mut client = Client::connect(self.cluster.edges[0], &self.cluster.token);
        client.send(&json!({"id": 2, "room_open": {"room": "bench-0"}}));
        client.wait_for("room_open");
        let took = millis(began);
        self.wait_for(self.a_backup(), began);
        took
    }
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    f64::midpoint(values[(values.len() - 1) / 2], values[values.len() / 2])
}

fn millis(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_millis()).unwrap()
}

/// Bytes that a file takes on its disk.
fn allocated(file: &Path) -> u64 {
    std::fs::metadata(file).unwrap().blocks() * 512
}

/// A process's current and peak resident memory, in MiB.
fn resident_mib(id: impl std::fmt::Display) -> (u64, u64) {
    let status = std::fs::read_to_string(format!("/proc/{id}/status")).unwrap();
    let of = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        line.split_whitespace().next().unwrap().parse::<u64>().unwrap() / 1024
    };
    (of("VmRSS:"), of("VmHWM:"))
}
