//! `tigerchat-matrix`: see `docs/operating/matrix.md`.

mod check;
mod commands;
mod config;
mod control;
mod database;
mod homeserver;
mod init;
mod login;
mod monitoring;
mod run;
mod service;
mod transactions;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use tigerchat_matrix_core::Failure;
use tigerchat_service::{Error, Result};

/// Bridges TigerChat's rooms to Matrix
#[derive(Debug, Parser)]
#[command(version)]
enum Command {
    /// Creates a bridge's configuration, its secrets and the homeserver's registration file. Never overwrites
    Init(init::Arguments),
    /// Checks the configuration, the cluster and the homeserver, and says how to correct what is wrong
    Check {
        #[command(flatten)]
        file: File,
        /// Validate only the files
        #[arg(long)]
        offline: bool,
    },
    /// Bridges the linked rooms until it is stopped. SIGHUP reloads the configuration
    Run(File),
    /// Links a room to Matrix, from now on. The bridge must be running
    Link {
        #[command(flatten)]
        arguments: commands::LinkArguments,
        #[command(flatten)]
        file: File,
    },
    /// Lists the links, with their lag and errors
    Status {
        #[command(flatten)]
        file: File,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Settles a gap, in which erasures may have expired before the bridge could read them
    Settle {
        room: String,
        /// What becomes of all messages in Matrix that had expired here by the gap's end
        #[arg(long, value_name = "ACTION")]
        expired: commands::OnExpiry,
        #[command(flatten)]
        file: File,
    },
    /// Ends a room's link. Matrix users lose the Matrix room of a private room
    Unlink {
        room: String,
        /// End the link even if Matrix refuses redactions that are due. Their text stays there
        #[arg(long)]
        abandon_redactions: bool,
        #[command(flatten)]
        file: File,
    },
}

#[derive(Debug, clap::Args)]
struct File {
    /// The configuration file [default: $TIGERCHAT_MATRIX_CONFIG, ./config.toml or bridge/config.toml]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

impl File {
    fn path(self) -> Result<PathBuf> {
        config::locate(self.config)
    }
}

fn error(failure: Failure) -> Error {
    Error::new(failure.code, failure.name, failure.message)
}

fn main() -> ExitCode {
    let command = Command::parse();
    tigerchat_service::process::run("tigerchat-matrix", async {
        match command {
            Command::Init(arguments) => init::run(&arguments),
            Command::Check { file, offline } => check::run(&file.path()?, offline).await,
            Command::Run(file) => run::run(&file.path()?).await,
            Command::Link { arguments, file } => commands::link(&file.path()?, arguments).await,
            Command::Status { file, json } => commands::status(&file.path()?, json).await,
            Command::Settle { room, expired, file } => commands::settle(&file.path()?, room, expired).await,
            Command::Unlink { room, abandon_redactions, file } => {
                commands::unlink(&file.path()?, room, abandon_redactions).await
            }
        }
    })
}

#[test]
fn the_manual_lists_every_error() {
    let page = include_str!("../../../docs/reference/matrix.md");
    for code in tigerchat_matrix_core::Code::ALL {
        let Failure { code, name, .. } = code.failure("");
        assert!(page.contains(&format!("| {code} | `{name}` |")), "{name}");
    }
}
