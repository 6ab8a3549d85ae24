//! The arguments of `tigerctl region`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::placement::{Listing, Timeout};

#[derive(Debug, Subcommand)]
pub(crate) enum RegionCommand {
    /// Makes the nodes that `tigerchat init --add --region` created a standby, and waits until they have every shard.
    ///
    /// A cluster with one shard first gets a directory, which cannot be undone.
    Add(Region),
    /// Shows how far each shard is copied. The exit code is 1 unless all mirrors are caught up.
    Status(Listing),
    /// Makes the standby the active region, and the active one the standby. Nothing is lost.
    Switch(Region),
    /// Makes the standby the active region after the loss of the other. What has not been copied is lost.
    Promote(Promote),
    /// Makes a region that was lost the standby. It saves the lost entries, and repeats what took access away or protected data.
    Rejoin(Rejoin),
    /// Removes the standby region and its nodes permanently. They may be down, and their files stay.
    Remove(Region),
}

#[derive(Debug, Args)]
pub(crate) struct Region {
    /// The region's name.
    #[arg(value_parser = super::node::region)]
    pub name: String,
    #[command(flatten)]
    pub wait: Timeout,
}

#[derive(Debug, Args)]
pub(crate) struct Promote {
    #[command(flatten)]
    pub region: Region,
    /// Go ahead. Without it, the command only shows what would be kept.
    #[arg(long)]
    pub accept_loss: bool,
    /// Go ahead even if some shards have no usable mirror. Those need `tigerctl recover` afterwards.
    #[arg(long)]
    pub partial: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Rejoin {
    #[command(flatten)]
    pub region: Region,
    /// The file for the lost entries. The default is `lost-REGION-TIME.jsonl`.
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    #[command(flatten)]
    pub choices: super::reconcile::Choices,
    /// Go ahead even if no majority of a shard's old files can be read, so that some lost entries may be missed.
    #[arg(long)]
    pub partial: bool,
}
