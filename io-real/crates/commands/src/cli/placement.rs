//! The arguments of the `tigerctl` commands for a cluster with many shards.

use std::path::PathBuf;

use clap::{Args, Subcommand, value_parser};
use humantime::Duration;

#[derive(Debug, Args)]
pub(crate) struct Listing {
    /// Print one JSON object.
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Timeout {
    /// Stop waiting after this time. A change that was accepted continues.
    #[arg(long, value_name = "TIME", default_value = "10m")]
    pub timeout: Duration,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ShardCommand {
    /// Adds empty shards, and waits until they serve.
    ///
    /// A cluster with one shard first gets a directory, which cannot be undone. Its data stays in shard 1. On a terminal, the
    /// command asks before that.
    Add(ShardAdd),
    /// Removes a shard that has no tenant, and deletes its data files.
    Remove(ShardRemove),
}

#[derive(Debug, Args)]
pub(crate) struct ShardAdd {
    /// How many to add.
    #[arg(long, value_name = "NUMBER", default_value_t = 1, value_parser = value_parser!(u32).range(1..=256))]
    pub count: u32,
    /// Add as many as it takes to have this many, so that running the command again adds none.
    #[arg(long, value_name = "NUMBER", conflicts_with = "count", value_parser = value_parser!(u32).range(1..))]
    pub total: Option<u32>,
    #[command(flatten)]
    pub wait: Timeout,
}

#[derive(Debug, Args)]
pub(crate) struct ShardRemove {
    /// The shard's number.
    pub shard: u32,
}

#[derive(Debug, Subcommand)]
pub(crate) enum TenantCommand {
    /// Adds a tenant, and waits until all edges serve it.
    ///
    /// It takes the id and the public keys from `[tenants.NAME]` in this configuration. Without that table and --id, it
    /// chooses an id, makes a signing key beside the configuration, and adds the table.
    Create(TenantCreate),
    /// Gives all edges the name, public keys and quotas of `[tenants.NAME]` in this configuration.
    ///
    /// Keys that the table no longer has are withdrawn, after a question.
    Update(TenantUpdate),
    /// Moves some of a tenant's rooms to a new shard while they are in use, and waits until each file has only its own.
    ///
    /// The new shard begins as a copy of the old one's whole file. A cluster with one shard first gets a directory, which
    /// cannot be undone.
    Split(TenantSplit),
    /// Lists the tenants with their shards and bucket ranges.
    List(TenantList),
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("part").required(true))]
pub(crate) struct TenantSplit {
    /// The tenant's name or id.
    pub name: String,
    /// Move half of the tenant's buckets on this shard.
    #[arg(long, value_name = "NUMBER", group = "part")]
    pub shard: Option<u32>,
    /// Move all of them.
    #[arg(long, conflicts_with_all = ["room", "cancel"])]
    pub all: bool,
    /// Move the bucket of this room, which has one in 4,096 of the tenant's rooms.
    #[arg(long, value_name = "NAME", group = "part")]
    pub room: Option<String>,
    /// Keep other tenants off its shards from now on. It must share none after the split.
    #[arg(long, conflicts_with = "cancel")]
    pub dedicated: bool,
    /// Call off the tenant's split, if its rooms have not moved yet.
    #[arg(long, group = "part")]
    pub cancel: bool,
    #[command(flatten)]
    pub wait: Timeout,
}

#[derive(Debug, Args)]
pub(crate) struct TenantCreate {
    /// The tenant's name.
    pub name: String,
    /// The number of its shards, 1 to 256. It gets those with the fewest tenants [default: all shared shards, up to 16].
    #[arg(long, value_name = "NUMBER", value_parser = value_parser!(u32).range(1..=256))]
    pub shards: Option<u32>,
    /// Take shards that have no tenant, and keep others off them.
    #[arg(long, requires = "shards")]
    pub dedicated: bool,
    /// The tenant's id [default: its id under `[tenants]`, or the next].
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    pub id: Option<u32>,
    #[command(flatten)]
    pub wait: Timeout,
}

#[derive(Debug, Args)]
pub(crate) struct TenantUpdate {
    /// The tenant's name under `[tenants]`.
    pub name: String,
    #[command(flatten)]
    pub wait: Timeout,
}

#[derive(Debug, Args)]
pub(crate) struct TenantList {
    /// Print one JSON object per line.
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// Adds a node that `tigerchat init --add` created, and waits until it is up. The balancer then fills it.
    ///
    /// The other nodes learn its address and key from the directory. For a node that is listed, the command updates its
    /// zone, address and keys, and cancels a removal that is in progress. It also adds or updates an edge or an
    /// operator of this configuration.
    Add(NodeChange),
    /// Moves all replicas and clients off a node, and then stops trusting its keys. The node may be down.
    ///
    /// An edge-only node or an operator loses its keys at once.
    Remove(NodeChange),
    /// Gives a running node or edge, or this operator, a new key, and withdraws the old one.
    ///
    /// The node makes the key itself, and reloads its configuration.
    RotateKey(RotateKey),
}

#[derive(Debug, Args)]
pub(crate) struct RotateKey {
    /// The node's name.
    pub node: String,
    /// For a node that cannot write its key file: use this key, or create it, and wait until you have installed it.
    #[arg(long, value_name = "FILE")]
    pub to: Option<PathBuf>,
    /// Return while both keys are trusted. The same command without this flag finishes.
    #[arg(long, requires = "to")]
    pub no_wait: bool,
    /// Continue although the standby region lacks the new key or has not rejoined, despite `node.refuse_unsafe`. That region trusts only the old key.
    #[arg(long)]
    pub without_standby: bool,
    #[command(flatten)]
    pub wait: Timeout,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Prints the tenants, nodes, edges and operators as tables of a configuration file, and the former keys.
    Show,
    /// Puts the edges, operators and tenants of this configuration into the directory, unless they are there.
    ///
    /// The nodes' files then no longer need them, and deleting one from the files no longer revokes it.
    Import,
}

#[derive(Debug, Args)]
pub(crate) struct NodeChange {
    /// The node's name under `[nodes]`.
    pub node: String,
    /// Return as soon as the directory has accepted the change.
    #[arg(long, conflicts_with = "timeout")]
    pub no_wait: bool,
    /// Stop waiting after this time. The change itself continues.
    #[arg(long, value_name = "TIME", default_value = "1h")]
    pub timeout: Duration,
}

#[derive(Debug, Args)]
pub(crate) struct Rebalance {
    /// Start no further steps, not even repairs. Moves that have begun are finished.
    #[arg(long, conflicts_with = "resume")]
    pub pause: bool,
    /// End a pause.
    #[arg(long)]
    pub resume: bool,
    /// Keep the leaders in this zone while it has replicas that can lead. An empty name clears it.
    #[arg(long, value_name = "ZONE")]
    pub prefer_zone: Option<String>,
    /// Replace the replicas of a node that has been down for this long, at least 2s. It is 10m at first.
    #[arg(long, value_name = "TIME")]
    pub replace_after: Option<Duration>,
    /// The wait after each step, at least 500ms. It is 1s at first.
    #[arg(long, value_name = "TIME")]
    pub step_pause: Option<Duration>,
    /// Wait until the balancer has nothing left to do.
    #[arg(long)]
    pub wait: bool,
    /// Stop waiting after this time.
    #[arg(long, value_name = "TIME", default_value = "1h", requires = "wait")]
    pub timeout: Duration,
    /// Print one JSON object.
    #[arg(long)]
    pub json: bool,
}
