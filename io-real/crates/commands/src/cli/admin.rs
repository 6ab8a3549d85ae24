//! The arguments of the commands on a running shard, which `tigerchat` and `tigerctl` share.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use tigerchat_node::retention::{Age, Count};
use tigerchat_runtime::input::parse::At;
use tigerchat_runtime::net::endpoint::Endpoint;

/// A running shard.
#[derive(Debug, Args)]
pub(crate) struct Shard {
    /// The operator's configuration, as `init` wrote it. Replaces --cluster and --replicas.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["cluster", "replicas"])]
    pub config: Option<PathBuf>,
    /// The cluster id, as `format` printed it.
    #[arg(long, required_unless_present = "config")]
    pub cluster: Option<String>,
    /// Loopback addresses of replicas, in order or with ids: 0=127.0.0.1:7001,3=127.0.0.1:7004. Others are discovered.
    #[arg(long, value_delimiter = ',', required_unless_present = "config")]
    pub replicas: Vec<At>,
}

/// One of a cluster's shards.
#[derive(Debug, Args)]
pub(crate) struct Which {
    /// The shard's number, in a cluster with many. 0 is the directory.
    #[arg(long = "shard", value_name = "NUMBER", default_value_t = 1)]
    pub number: u32,
}

#[derive(Debug, Args)]
pub(crate) struct Members {
    #[command(flatten)]
    pub shard: Shard,
    #[command(flatten)]
    pub which: Which,
    /// Print one JSON object.
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Join {
    #[command(flatten)]
    pub shard: Shard,
    /// The id of the new replica, as its file was formatted.
    #[arg(long)]
    pub replica: u16,
    /// The new replica's address [default with --config: its address under `nodes`].
    #[arg(long, required_unless_present = "config")]
    pub address: Option<Endpoint>,
}

#[derive(Debug, Args)]
pub(crate) struct One {
    #[command(flatten)]
    pub shard: Shard,
    /// The replica's id.
    #[arg(long)]
    pub replica: u16,
}

#[derive(Debug, Args)]
pub(crate) struct Replace {
    /// The id of the replica whose disk is lost.
    #[arg(long)]
    pub lost: u16,
    #[command(flatten)]
    pub join: Join,
}

#[derive(Debug, Args)]
pub(crate) struct TransferLeader {
    #[command(flatten)]
    pub shard: Shard,
    #[command(flatten)]
    pub which: Which,
    /// The voter that should lead [default: the backup with the most of the log].
    #[arg(long, value_name = "REPLICA")]
    pub to: Option<u16>,
    /// Print one JSON object.
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Erase {
    #[command(flatten)]
    pub shard: Shard,
    /// The room's name.
    #[arg(long)]
    pub room: String,
    /// The room's tenant: its id or, with --config, its name.
    #[arg(long, default_value = "1")]
    pub tenant: String,
    /// The message's sequence number.
    #[arg(long, required_unless_present = "from", conflicts_with = "from")]
    pub seq: Option<u64>,
    /// The first sequence number of a range to erase.
    #[arg(long, requires = "to")]
    pub from: Option<u64>,
    /// The last sequence number of the range, which holds at most 256. Only messages are erased.
    #[arg(long, requires = "from")]
    pub to: Option<u64>,
    /// Overwrite the message on every replica's disk and wait for confirmation.
    #[arg(long)]
    pub now: bool,
    /// How long --now waits for the peers of a global room.
    #[arg(long, value_name = "TIME", default_value = "30s")]
    pub peer_timeout: humantime::Duration,
    /// Do not wait for those peers.
    #[arg(long, requires = "now")]
    pub this_region: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Retention {
    #[command(subcommand)]
    pub what: RetentionCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum RetentionCommand {
    /// Sets the retention of a room or, without --room, a tenant's default. An omitted rule stays unchanged.
    ///
    /// Expired messages are no longer served, and compaction removes them from disk (docs/operating/retention.md). They
    /// do not come back if the rule is relaxed later. For each rule separately, the room overrides the tenant, and the
    /// tenant overrides the value given to `format`.
    Set(RetentionSet),
    /// Shows the rules of a room, its tenant and `format`, the rules in force, and where history begins.
    Show(RetentionOf),
}

/// The room or tenant that rules apply to.
#[derive(Debug, Args)]
pub(crate) struct RetentionOf {
    #[command(flatten)]
    pub shard: Shard,
    /// The room's name. Without it, the tenant's default.
    #[arg(long)]
    pub room: Option<String>,
    /// The tenant: its id or, with --config, its name.
    #[arg(long, default_value = "1")]
    pub tenant: String,
    /// Print one JSON object.
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct RetentionSet {
    #[command(flatten)]
    pub of: RetentionOf,
    /// How many of the newest messages to keep: a number, `forever`, or `default` to inherit the rule.
    #[arg(long, value_name = "NUMBER")]
    pub messages: Option<Count>,
    /// The maximum age of messages: 30s, 15m, 12h, 90d, 8w, `forever`, or `default` to inherit the rule.
    #[arg(long, value_name = "AGE")]
    pub age: Option<Age>,
}

#[derive(Debug, Args)]
pub(crate) struct Capacity {
    #[command(flatten)]
    pub shard: Shard,
    #[command(flatten)]
    pub which: Which,
    /// The new maximum of rooms.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    pub rooms: Option<u32>,
    /// The new maximum of memberships, bans and mutes, in all rooms together. From release 3 on they have none.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    pub members: Option<u32>,
    /// The new number of idempotency keys to remember.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    pub keys: Option<u32>,
    /// The new maximum of threads that have replies. From release 3 on they have none.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    pub threads: Option<u32>,
    /// The new maximum of presence entries.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    pub present: Option<u32>,
    /// The new maximum of edits and reactions. From release 3 on they have none.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    pub annotations: Option<u32>,
    /// The new maximum of users and tenants with revoked tokens.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    pub revocations: Option<u32>,
    /// The new maximum of edges and operator commands that use the shard at once: up to 256, or 1024 with blocks of 128 KiB.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..))]
    pub edges: Option<u16>,
    /// Print one JSON object.
    #[arg(long)]
    pub json: bool,
}
