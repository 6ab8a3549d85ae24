//! The arguments of `tigerctl attachments`.

use clap::{Args, Subcommand};
use tigerchat_core::types::ClusterId;
use tigerchat_runtime::input::parse::parse_cluster;

#[derive(Debug, Subcommand)]
pub(crate) enum AttachmentsCommand {
    /// Compares the store with the shards, and lists the missing and the unknown objects. Exits with 1 if there are any.
    Check(Check),
    /// Makes a restored cluster the owner of its files, so that it removes those that are erased or expire.
    ///
    /// The previous owner can no longer remove them. Do not run it in a copy that shares the store of a running cluster.
    TakeOver(TakeOver),
    /// Records an edge's store as the cluster's, after the files were copied there.
    Adopt(Adopt),
}

#[derive(Debug, Args)]
pub(crate) struct Check {
    /// The edge whose store is listed [default: the first that has the cluster's store].
    #[arg(long)]
    pub node: Option<String>,
    /// Remove the objects that this cluster owns and no shard knows. A message that has returned from another region gets its files back.
    #[arg(long)]
    pub remove_unknown: bool,
    /// Count the undecided objects of global rooms as unknown too, although another region may still serve them.
    #[arg(long)]
    pub global: bool,
    /// Print one JSON object.
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct TakeOver {
    /// Also take over this cluster's uploads. It is needed if the backup had none of them.
    #[arg(long, value_name = "CLUSTER ID", value_parser = parse_cluster)]
    pub from: Option<ClusterId>,
}

#[derive(Debug, Args)]
pub(crate) struct Adopt {
    /// An edge that has the new store in its configuration.
    pub node: String,
    /// Adopt a store that lacks the files of some messages.
    #[arg(long)]
    pub accept_missing: bool,
}
