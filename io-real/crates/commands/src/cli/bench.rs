//! The arguments of `tigerchat bench`.

use std::path::PathBuf;

use clap::builder::ArgPredicate;
use clap::{Args, ValueEnum};
use tigerchat_runtime::net::endpoint::Endpoint;

/// The limit for publishers, and for subscribers.
const CONNECTIONS_MAX: i64 = 10_000;
const WORKLOADS: &str = "Options of peak and app";

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Encoding {
    Json,
    Protobuf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    /// The highest rates of history pages, inboxes, read markers and publishes.
    Peak,
    /// The latencies of connected users who send, type and read, at a --rate of 500.
    App,
}

#[derive(Debug, Args)]
pub struct Bench {
    /// An application's traffic in private rooms, with 20000 --rooms and 16 --connections by default. It needs a server token.
    #[arg(value_enum, conflicts_with_all = ["chat", "windows", "subscribers", "encoding", "messages", "pages", "checkpoints"])]
    pub workload: Option<Workload>,
    /// Start a development cluster in a temporary folder, and measure that.
    #[arg(long)]
    pub dev: bool,
    /// The number of shards of that cluster, up to 16. Give --rooms too, because a room is on one shard.
    #[arg(long, value_name = "NUMBER", conflicts_with = "edge", value_parser = clap::value_parser!(u32).range(1..=16))]
    pub shards: Option<u32>,
    /// Addresses of running edges. The connections are spread over them.
    #[arg(long, value_delimiter = ',', conflicts_with = "dev", required_unless_present = "dev")]
    pub edge: Vec<Endpoint>,
    /// Connect to the edges with TLS.
    #[arg(long, conflicts_with = "dev")]
    pub tls: bool,
    /// Trust the certificate authorities in this PEM file in place of the system's.
    #[arg(long, value_name = "FILE", requires = "tls")]
    pub ca_file: Option<PathBuf>,
    /// The admin addresses of all nodes, to report their CPU time for a message (not needed with --dev).
    #[arg(long, value_delimiter = ',', requires = "edge")]
    pub admin: Vec<Endpoint>,
    /// Chat traffic: 500 rooms with one publisher and three subscribers each, as the defaults of --rooms, --connections and --subscribers, at a --rate of 1000.
    #[arg(long, conflicts_with_all = ["windows", "pages"])]
    pub chat: bool,
    /// A file with the token to use (not needed with --dev).
    #[arg(long)]
    pub token_file: Option<PathBuf>,
    /// The numbers of messages in flight to measure, on each connection.
    #[arg(long, value_delimiter = ',', default_value = "1,64,1024", value_parser = clap::value_parser!(u32).range(1..))]
    pub windows: Vec<u32>,
    /// Send this many messages per second without waiting for replies (open loop). Latency counts from the due time.
    #[arg(long, conflicts_with = "windows", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    #[arg(default_value_if("chat", "true", "1000"))]
    pub rate: Option<u32>,
    /// Publish on this many connections. They share --rate.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=CONNECTIONS_MAX))]
    #[arg(default_value_if("chat", "true", "500"))]
    #[arg(default_value_if("workload", ArgPredicate::IsPresent, "16"))]
    pub connections: u32,
    /// Spread this many subscribers over the rooms, and measure deliveries too. A message is then in flight until all
    /// subscribers of its room have it.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(..=CONNECTIONS_MAX))]
    #[arg(default_value_if("chat", "true", "1500"))]
    pub subscribers: u32,
    /// The encoding of commands and events.
    #[arg(long, value_enum, default_value_t = Encoding::Json)]
    pub encoding: Encoding,
    /// The duration of each run, in seconds.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    pub seconds: u64,
    /// Runs per window; the median is shown.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub runs: u32,
    /// The size of a message's body, in bytes.
    #[arg(long, default_value_t = 100)]
    pub size: usize,
    /// Spread messages evenly over this many rooms, named bench-0 and so on. With 1, each run uses a new room.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    #[arg(default_value_if("chat", "true", "500"))]
    #[arg(default_value_if("workload", ArgPredicate::IsPresent, "20000"))]
    pub rooms: u32,
    /// End each run after this many messages instead of after --seconds.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub messages: Option<u64>,
    /// Instead of publishing, read this many pages of 50 messages, one at a time, at random positions of the rooms.
    #[arg(long, default_value_t = 0, requires = "edge", conflicts_with_all = ["connections", "subscribers", "encoding"])]
    pub pages: u32,
    /// The replicas' `start --tell-checkpoints` files, to report latencies during and between checkpoints separately.
    #[arg(long, value_delimiter = ',', requires = "edge")]
    pub checkpoints: Vec<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
    /// The users who share the rooms, a multiple of 5 [default: as many as --rooms, and for app at most 3000].
    #[arg(long, requires = "workload", help_heading = WORKLOADS)]
    pub users: Option<u32>,
    /// The messages that each private room gets before the measurements.
    #[arg(long, value_name = "MESSAGES", default_value_t = 25, requires = "workload", help_heading = WORKLOADS)]
    pub history: u32,
    /// Then write this much to other rooms, so that the history is on disk. Give 70 for each of the tenant's shards.
    #[arg(long, value_name = "MIB", default_value_t = 70, requires = "workload", help_heading = WORKLOADS)]
    pub filler: u32,
    /// Confirm that the cluster of --edge may be put under full load.
    #[arg(long, requires = "workload", help_heading = WORKLOADS)]
    pub yes: bool,
    /// Allow sending the server token to another host without TLS.
    #[arg(long, conflicts_with = "tls", requires = "workload", help_heading = WORKLOADS)]
    pub plaintext: bool,
    /// Do not delete the workload's rooms at the end.
    #[arg(long, conflicts_with = "dev", requires = "workload", help_heading = WORKLOADS)]
    pub keep: bool,
    /// Only delete the rooms that an earlier workload with this prefix and the same --rooms has left.
    #[arg(long, value_name = "PREFIX", conflicts_with_all = ["dev", "keep"], requires = "workload", help_heading = WORKLOADS)]
    pub clean: Option<String>,
}
