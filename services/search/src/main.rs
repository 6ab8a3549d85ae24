//! `tigerchat-search`: see `docs/operating/search.md`.

mod add;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod allocator;
mod api;
mod check;
mod cluster;
mod config;
mod follow;
mod index;
mod init;
mod monitoring;
mod run;
mod tenant;
mod text;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

/// Searches the messages of TigerChat's rooms
#[derive(Debug, Parser)]
#[command(version)]
enum Command {
    /// Creates the configuration, and a key for each tenant. Never overwrites
    Init(init::Arguments),
    /// Adds a tenant to the configuration. A running service notices it without a signal
    Add(add::Arguments),
    /// Validates the configuration, and logs in at every address
    Check {
        #[command(flatten)]
        file: File,
        /// Validate only the files
        #[arg(long)]
        offline: bool,
    },
    /// Indexes messages and answers searches until it is stopped. SIGHUP reloads the configuration
    Run(File),
}

#[derive(Debug, clap::Args)]
struct File {
    /// The configuration file
    #[arg(long, value_name = "FILE", default_value = config::FILE_NAME)]
    config: PathBuf,
}

fn main() -> ExitCode {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    allocator::release_large_buffers();

    let command = Command::parse();
    tigerchat_service::process::run("tigerchat-search", async {
        match command {
            Command::Init(arguments) => init::run(&arguments),
            Command::Add(arguments) => add::run(&arguments).await,
            Command::Check { file, offline } => check::run(&file.config, offline).await,
            Command::Run(file) => run::run(&file.config).await,
        }
    })
}
