//! The arguments of `tigerctl reconcile`.

use std::path::PathBuf;

use clap::Args;

#[derive(Debug, Default, Args)]
pub(crate) struct Reconcile {
    /// Save the lost entries in this file.
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    #[command(flatten)]
    pub choices: Choices,
}

#[derive(Debug, Default, Args)]
pub(crate) struct Choices {
    /// Print the plan, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// Give up the step with this id in the plan, or with `waiting` all that wait for a global room's peer.
    #[arg(long, value_name = "ID")]
    pub skip: Vec<String>,
}
