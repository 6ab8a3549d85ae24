//! `tigerchat bench`: publishes and subscribes over WebSockets ([`load`]), reads history ([`pages`]), or acts as an
//! application ([`workloads`]).
//!
//! The client is minimal, so that the server is what is measured. Latency runs from writing a publish to reading its
//! acknowledgement. The same run measures the disk: the second fastest of three concurrent 4 KiB flushes, which is what
//! a quorum of three replicas waits for.

mod client;
mod encoding;
mod flush;
mod load;
mod pages;
mod schedule;
mod socket;
mod workloads;

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use serde_json::{Value, json};
use tigerchat_commands::cli::{Bench, Encoding};
use tigerchat_commands::dev::{Dev, temporary_folder};
use tigerchat_core::shard::map::shard_among;
use tigerchat_core::types::ShardId;
use tigerchat_core::vsr::replica::Stages;
use tigerchat_runtime::crypto::entropy;
use tigerchat_runtime::disk::Mode;
use tigerchat_runtime::error::{Failure, cannot};
use tigerchat_runtime::net::endpoint::Endpoint;
use tigerchat_runtime::net::sockets::client_capacity;
use tigerchat_runtime::work::{process_cpu_time, thread_cpu_time};

use client::{Client, ClientError};
use encoding::{ROOM, ROOM_OPEN};
use load::Run;
use socket::Edge;
use tigerchat_core::order;

#[derive(Debug, thiserror::Error)]
enum BenchError {
    #[error("expected windows of 1 to 1024 and 1 to 60 seconds")]
    WindowOrTime,
    #[error("expected 1 to {ROOMS_MAX} rooms and at most {ASKED_MAX} messages")]
    RoomsOrMessages,
    #[error("expected at least as many --rooms as --shards, because a room is on one shard")]
    TooFewRooms,
    #[error("the leaders were not balanced after {} s", BALANCING_MAX.as_secs())]
    Unbalanced,
    #[error("expected --token-file with the token to use")]
    NoToken,
    #[error("--admin {0}: expected the metrics of a node of this release, found none")]
    NoCpuTime(Endpoint),
    #[error("{edge}: {source}")]
    Resolve { edge: Endpoint, source: std::io::Error },
}

/// A timed run also ends after this many messages.
const MESSAGES_MAX: u64 = 5_000_000;
/// The limit of `--messages`.
const ASKED_MAX: u64 = 100_000_000;
const ROOMS_MAX: u32 = 1_000_000;
/// How long to wait for the balancer of a new cluster, and how often to look.
const BALANCING_MAX: Duration = Duration::from_secs(120);
const BALANCING_POLL: Duration = Duration::from_millis(100);
/// Files that the process needs besides its connections.
const FILES_RESERVED: u64 = 128;

pub(crate) fn run(args: &Bench) -> Result<(), Failure> {
    if args.windows.iter().any(|window| !(1..=1024).contains(window)) || !(1..=60).contains(&args.seconds) {
        return Err(BenchError::WindowOrTime.into());
    }
    if !(1..=ROOMS_MAX).contains(&args.rooms) || args.messages.is_some_and(|many| many > ASKED_MAX) {
        return Err(BenchError::RoomsOrMessages.into());
    }
    if args.shards.is_some_and(|shards| shards > args.rooms) {
        return Err(BenchError::TooFewRooms.into());
    }
    if let Some(workload) = args.workload {
        return workloads::run(args, workload);
    }
    if args.pages > 0 {
        let Target { edges, token, .. } = target(args, Path::new(""))?;
        return pages::run(args, &edges[0], &token);
    }
    // With `--dev`, both ends of a connection are in this process.
    client_capacity(
        FILES_RESERVED + u64::from(args.connections + args.subscribers) * (1 + u64::from(args.dev)),
    )?;
    let folder = temporary_folder()?;
    let flush = flush::measure(folder.path())?;
    let Target { edges, token, dev } = target(args, folder.path())?;
    let edge = &edges[0];
    if !args.json {
        println!(
            "flush (second fastest of three concurrent 4 KiB flushes): p50 {} us, p99 {} us",
            flush.0 / 1000,
            flush.1 / 1000
        );
        println!(
            "window   acks/s      p50 us     p99 us   p99.9 us     max us   (median of {} runs)",
            args.runs.max(1)
        );
    }
    let windows = if args.rate.is_some() { &[load::OPEN_WINDOW][..] } else { &args.windows };
    for window in windows {
        let before = Counted::now(edge.address, dev.as_ref());
        let mut runs = (0..args.runs.max(1))
            .map(|_| load::run(args, &edges, &token, &open_rooms(args, edge, &token)?, *window))
            .collect::<Result<Vec<_>, _>>()?;
        order::sort_by(&mut runs, |a, b| a.rate().total_cmp(&b.rate()));
        show(&runs, flush, args);
        show_stages(&before, &Counted::now(edge.address, dev.as_ref()), args.json);
    }
    if let Some(dev) = dev {
        dev.stop();
    }
    Ok(())
}

impl Run {
    /// Acknowledgements per second.
    fn rate(&self) -> f64 {
        self.latencies.len() as f64 / self.seconds
    }
}

struct Target {
    edges: Vec<Edge>,
    token: String,
    dev: Option<Dev>,
}

/// The edges to measure: those named, or one of our own.
fn target(args: &Bench, folder: &Path) -> Result<Target, Failure> {
    if !args.dev {
        let tls = args.tls.then(|| socket::tls_config(args.ca_file.as_deref())).transpose()?;
        let mut edges = Vec::new();
        for endpoint in &args.edge {
            edges.push(Edge { endpoint: endpoint.clone(), address: resolve(endpoint)?, tls: tls.clone() });
        }

        let path = args.token_file.as_ref().ok_or(BenchError::NoToken)?;
        let token = std::fs::read_to_string(path).map_err(cannot("read", path))?;
        return Ok(Target { edges, token: token.trim().into(), dev: None });
    }
    let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let dev = Dev::start(
        &folder.join("cluster"),
        any,
        any,
        Mode::Auto,
        args.shards,
        (&Default::default(), &Default::default()),
    )?;
    // Leader transfers would disturb the first runs.
    let began = Instant::now();
    while !dev.is_balanced() {
        if began.elapsed() > BALANCING_MAX {
            return Err(BenchError::Unbalanced.into());
        }
        std::thread::sleep(BALANCING_POLL);
    }

    let edge = Edge { endpoint: Endpoint::Socket(dev.ws), address: dev.ws, tls: None };
    let token = if args.workload.is_some() { "demo-server:bench" } else { "demo:bench" };
    Ok(Target { edges: vec![edge], token: token.into(), dev: Some(dev) })
}

fn resolve(edge: &Endpoint) -> Result<SocketAddr, BenchError> {
    Ok(edge.resolve().map_err(|source| BenchError::Resolve { edge: edge.clone(), source })?[0])
}

/// The CPU time of the servers so far, or zero if they are not known. Call it on the thread of the load.
fn server_cpu_seconds(args: &Bench) -> Result<f64, BenchError> {
    if args.dev {
        return Ok(process_cpu_time().saturating_sub(thread_cpu_time()).as_secs_f64());
    }
    let of_node = |admin| {
        let found =
            metrics(resolve(admin)?).into_iter().find(|(name, _)| name == "tigerchat_cpu_seconds_total");
        found.map(|(_, seconds)| seconds).ok_or_else(|| BenchError::NoCpuTime(admin.clone()))
    };
    args.admin.iter().map(of_node).sum()
}

fn show(runs: &[Run], flush: (u64, u64), args: &Bench) {
    let median = &runs[runs.len() / 2];
    let at = |quantile| median.latencies.value_at_quantile(quantile);
    let delivery_rate = median.deliveries.len() as f64 / median.seconds;
    if args.json {
        let encoding = if args.encoding == Encoding::Json { "json" } else { "protobuf" };
        let rates: Vec<f64> = runs.iter().map(Run::rate).collect();
        let mut between = median.latencies.clone();
        between.subtract(&median.during_checkpoint).expect("they are part of all");
        println!(
            "{}",
            json!({"window": median.window, "acks_per_second": median.rate(), "runs": rates, "p50_ns": at(0.5),
                "p99_ns": at(0.99), "p999_ns": at(0.999), "max_ns": median.latencies.max(),
                "flush_p50_ns": flush.0, "flush_p99_ns": flush.1,
                "beside_checkpoints": distribution(&median.during_checkpoint), "between_checkpoints": distribution(&between),
                "connections": args.connections, "subscribers": args.subscribers, "encoding": encoding,
                "acks": median.latencies.len(), "deliveries_per_second": delivery_rate,
                "deliveries": distribution(&median.deliveries),
                "last_deliveries": distribution(&median.last_deliveries), "server_cpu_us": median.server_cpu_us})
        );
        return;
    }
    println!("{:>6} {:>8.0} {}", median.window, median.rate(), columns(&median.latencies));
    if args.subscribers > 0 {
        println!(
            "{delivery_rate:>15.0} {}   (deliveries/s, and from publish to delivery)",
            columns(&median.deliveries)
        );
        println!("{:>15} {}   (from publish to the last subscriber)", "", columns(&median.last_deliveries));
    }
    if let Some(micros) = median.server_cpu_us {
        println!("       {micros:.0} us of the servers' CPU time for each message");
    }
}

fn columns(latencies: &Histogram<u64>) -> String {
    let at = |quantile| latencies.value_at_quantile(quantile) / 1000;
    format!("{:>11} {:>10} {:>10} {:>10}", at(0.5), at(0.99), at(0.999), latencies.max() / 1000)
}

fn distribution(latencies: &Histogram<u64>) -> Value {
    let at = |quantile| latencies.value_at_quantile(quantile);
    json!({"count": latencies.len(), "p50_ns": at(0.5), "p99_ns": at(0.99), "p999_ns": at(0.999),
        "max_ns": latencies.max()})
}

/// Opens the rooms to publish in: a new room for each run, or with `--rooms` the same ones every time.
fn open_rooms(args: &Bench, edge: &Edge, token: &str) -> Result<Vec<String>, ClientError> {
    let rooms: Vec<String> = match args.rooms {
        1 => vec![format!("bench-{:08x}", u32::from_le_bytes(entropy()))],
        many => spread_rooms(many, args.shards.unwrap_or(1)),
    };
    let mut client = Client::connect(edge, token, args.encoding)?;
    // Opening a room that exists already succeeds.
    for some in rooms.chunks(256) {
        client.ask(ROOM_OPEN, ROOM, &some.iter().map(String::as_str).collect::<Vec<_>>())?;
    }
    Ok(rooms)
}

/// The first names from `bench-0` on that give each of a tenant's `shards` the same number of rooms, or one more.
fn spread_rooms(rooms: u32, shards: u32) -> Vec<String> {
    let ids: Vec<ShardId> = (0..shards).map(ShardId).collect();
    let mut left: Vec<u32> = (0..shards).map(|at| rooms / shards + u32::from(at < rooms % shards)).collect();
    let is_wanted = |name: &String| {
        let left = &mut left[shard_among(&ids, name).0 as usize];
        std::mem::replace(left, left.saturating_sub(1)) > 0
    };
    (0_u64..).map(|number| format!("bench-{number}")).filter(is_wanted).take(rooms as usize).collect()
}

/// Picks rooms uniformly, in an order that a cache cannot predict.
struct Spread(u64);

impl Spread {
    fn next(&mut self, below: usize) -> usize {
        // The step of SplitMix64.
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        let wide = u128::from(mixed) * below as u128;
        usize::try_from(wide >> 64).expect("below a usize")
    }
}

/// A node's counters, as `/metrics` shows them.
fn metrics(edge: SocketAddr) -> Vec<(String, f64)> {
    let Ok(mut stream) = TcpStream::connect(edge) else { return Vec::new() };
    let request = format!("GET /metrics HTTP/1.1\r\nHost: {edge}\r\nConnection: close\r\n\r\n");
    let mut answer = String::new();
    if stream.write_all(request.as_bytes()).is_err() || stream.read_to_string(&mut answer).is_err() {
        return Vec::new();
    }
    let rows = answer.lines().filter_map(|line| line.split_once(' '));
    rows.filter_map(|(name, value)| Some((name.to_string(), value.parse().ok()?))).collect()
}

/// A snapshot of the counters of the edge and the replicas.
struct Counted {
    edge: Vec<(String, f64)>,
    replicas: Option<Stages>,
}

impl Counted {
    fn now(edge: SocketAddr, dev: Option<&Dev>) -> Self {
        // The edge refreshes them twice a second.
        std::thread::sleep(Duration::from_millis(600));
        Self { edge: metrics(edge), replicas: dev.map(Dev::stages) }
    }

    fn edge(&self, name: &str) -> u64 {
        self.edge.iter().find(|(of, _)| of == name).map_or(0, |(_, value)| *value as u64)
    }
}

/// Prints the mean time of a request per stage, in microseconds. `edge in to edge out` runs from a request's first
/// command to its reply. What batch wait, quorum and commit leave of it is spent in the edge, in the sockets between
/// edge and primary, and waiting for a CPU.
fn show_stages(before: &Counted, after: &Counted, json: bool) {
    let grown = |name: &str| after.edge(name).saturating_sub(before.edge(name));
    let requests = grown("tigerchat_edge_requests_total").max(1);
    let commands = grown("tigerchat_edge_commands_total");
    let total = grown("tigerchat_edge_request_nanoseconds_total") / requests / 1000;
    let stages = before.replicas.zip(after.replicas).map(|(before, after)| {
        let entries = (after.entries - before.entries).max(1);
        let wait = (after.batch_wait - before.batch_wait) / (after.requests - before.requests).max(1) / 1000;
        let quorum = (after.quorum - before.quorum) / entries / 1000;
        (entries, wait, quorum, (after.commit - before.commit) / entries / 1000)
    });
    if json {
        let stages = stages.map(|(entries, wait, quorum, commit)| {
            json!({"entries": entries, "batch_wait_us": wait, "quorum_us": quorum, "commit_us": commit})
        });
        println!(
            "{}",
            json!({"commands": commands, "requests": requests, "edge_us": total, "stages": stages})
        );
        return;
    }
    // The client port of `serve` has no metrics.
    if after.edge.is_empty() {
        return;
    }
    print!("       {commands} commands in {requests} requests; us: edge in to edge out {total}");
    if let Some((entries, wait, quorum, commit)) = stages {
        let rest = total.saturating_sub(wait + quorum + commit);
        print!(
            " = batch wait {wait} + primary to quorum {quorum} + commit {commit} + edge and sockets {rest}; {entries} entries"
        );
    }
    println!();
}
