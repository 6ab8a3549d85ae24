//! `tigerchat-relay`: see `docs/operating/relay.md`.

mod check;
mod config;
mod demo;
mod detach;
mod direction;
mod init;
mod login;
mod monitoring;
mod run;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

/// Carries TigerChat's global rooms between clusters
#[derive(Debug, Parser)]
#[command(version)]
enum Command {
    /// Creates a relay's configuration and key. Never overwrites
    Init(init::Arguments),
    /// Validates the configuration, and logs in at every address
    Check {
        #[command(flatten)]
        file: File,
        /// Validate only the files
        #[arg(long)]
        offline: bool,
    },
    /// Carries entries until it is stopped. SIGHUP reloads the configuration
    Run(File),
    /// Removes a dead region from all global rooms, permanently. This region becomes the home of its rooms
    Detach {
        region: String,
        #[command(flatten)]
        file: File,
        /// Do it. Without this, the rooms are only counted
        #[arg(long)]
        yes: bool,
        /// Do it even if the region still answers, and has entries that this region lacks
        #[arg(long, requires = "yes")]
        accept_loss: bool,
    },
    /// Runs two regions and a relay on loopback, with a page that can cut their link
    Demo(demo::Arguments),
}

#[derive(Debug, clap::Args)]
struct File {
    /// The configuration file
    #[arg(long, value_name = "FILE", default_value = config::FILE_NAME)]
    config: PathBuf,
}

fn main() -> ExitCode {
    let command = Command::parse();
    tigerchat_service::process::run("tigerchat-relay", async {
        match command {
            Command::Init(arguments) => init::run(&arguments),
            Command::Check { file, offline } => check::run(&file.config, offline).await,
            Command::Run(file) => run::run(&file.config).await,
            Command::Detach { region, file, yes, accept_loss } => {
                detach::run(&file.config, &region, yes, accept_loss).await
            }
            Command::Demo(arguments) => demo::run(&arguments).await,
        }
    })
}
