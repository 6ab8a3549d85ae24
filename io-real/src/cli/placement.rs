//! The arguments of the `tigerctl` commands for a cluster with many shards.

use clap::{Args, Subcommand, value_parser};
use humantime::Duration;

#[derive(Debug, Args)]
pub struct Listing {
    /// Print one JSON object.
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Args)]
pub struct Timeout {
    /// Stop waiting after this time. A change that was accepted continues.
    #[arg(long, value_name = "TIME", default_value = "10m")]
    pub timeout: Duration,
}

#[derive(Debug, Subcommand)]
pub enum ShardCommand {
    /// Adds empty shards, and waits until they serve.
    ///
    /// A cluster with one shard first gets a directory, which cannot be undone. Its data stays in shard 1.
    Add(ShardAdd),
    /// Removes a shard that has no tenant, and deletes its data files.
    Remove(ShardRemove),
}

#[derive(Debug, Args)]
pub struct ShardAdd {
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
pub struct ShardRemove {
    /// The shard's number.
    pub shard: u32,
}

#[derive(Debug, Subcommand)]
pub enum TenantCommand {
    /// Gives a tenant its shards, and waits until they serve it. A tenant's shards never change.
    Create(TenantCreate),
    /// Lists the tenants with their shards and bucket ranges.
    List(TenantList),
}

#[derive(Debug, Args)]
pub struct TenantCreate {
    /// The tenant's name under `[tenants]`.
    pub name: String,
    /// The number of its shards, 1 to 16. It gets those with the fewest tenants.
    #[arg(long, value_name = "NUMBER", value_parser = value_parser!(u32).range(1..=16))]
    pub shards: u32,
    /// Take shards that have no tenant, and keep others off them.
    #[arg(long)]
    pub dedicated: bool,
    /// The tenant's id [default: its id under `[tenants]`].
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    pub id: Option<u32>,
    #[command(flatten)]
    pub wait: Timeout,
}

#[derive(Debug, Args)]
pub struct TenantList {
    /// Print one JSON object per line.
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// Adds a node that `tigerchat init --add` created, and waits until it is up. The balancer then fills it.
    ///
    /// The other nodes learn its address and key from the directory. For a node that is listed, the command updates its
    /// zone, address and keys, and cancels a removal that is in progress.
    Add(NodeChange),
    /// Moves all replicas and clients off a node, and then stops trusting its keys. The node may be down.
    Remove(NodeChange),
}

#[derive(Debug, Args)]
pub struct NodeChange {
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
pub struct Rebalance {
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
