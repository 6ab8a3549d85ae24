//! The arguments of `tigerctl recover`.

use std::path::PathBuf;

use clap::Args;
use humantime::Duration;
use tigerchat_node::backup::trust::BackupKeys;

#[derive(Debug, Args)]
pub(crate) struct Recover {
    /// Recover only this shard. 0 is the directory [default: every shard without a quorum].
    #[arg(long, value_name = "N")]
    pub shard: Vec<u32>,
    /// A backup of this cluster, for the shards of which it has more than any survivor: a folder, or `s3://BUCKET/PREFIX`.
    #[arg(long, value_name = "DIR")]
    pub from: Option<PathBuf>,
    /// Restart this shard without any data, because no copy of it is left. It is refused if one is found.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub empty: Vec<u32>,
    /// Make this region the active one again, because the region that was promoted over it is lost.
    #[arg(long, value_name = "REGION")]
    pub reclaim: Option<String>,
    /// Accept the running cluster although clients know a later history, which is lost. The cluster keeps all its data.
    #[arg(long, conflicts_with_all = ["shard", "from", "empty", "reclaim"])]
    pub accept_older: bool,
    #[command(flatten)]
    pub keys: BackupKeys,
    /// Print what would be recovered and what may be lost, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// Stop waiting for the new replicas after this time. The recovery itself continues.
    #[arg(long, value_name = "TIME", default_value = "1h")]
    pub timeout: Duration,
}
