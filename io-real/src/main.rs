//! The `tigerchat` binary: real sockets, real disks, and nothing that decides.
//!
//! `cli` parses arguments, `commands` carries them out, and `server` runs the event loop over `disk`, `net` (peers) and
//! `gateway` (clients).

#![allow(unreachable_pub, reason = "in a binary, `pub` marks what other modules may use")]

#[macro_use]
mod cli;
mod commands;
#[cfg(test)]
mod corpus;
mod crypto;
mod disk;
mod gateway;
mod net;
mod server;

use std::process::ExitCode;

use clap::Parser;
use tigerchat_core::shard::membership::Change;
use tigerchat_core::store::superblock::{FORMAT_VERSION, ROTATING_FORMAT_VERSION, SEALED_FORMAT_VERSION};
use tigerchat_core::types::{RELEASE, ReplicaId};

use crate::cli::{Cli, Command, RetentionCommand};
use crate::commands::backup::{
    self, SEALED_VERSION as SEALED_BACKUP_VERSION, VERSION as BACKUP_VERSION, restore,
};
use crate::commands::{admin, bench, dev, export, format, inspect, key, moved, sign, start, token, verify};

fn main() -> ExitCode {
    disk::ignore_file_size_signal();
    let result = match Cli::parse().command {
        Command::Dev(args) => dev::run(&args),
        Command::Format(args) => format::run(&args),
        Command::Start(args) => start::replica(&args),
        Command::Edge(args) => start::edge(args),
        Command::Members(args) => admin::members(&args),
        Command::Standby(args) => join(&args, |id, address| Change::Standby { id, address }),
        Command::Promote(args) => {
            admin::change(&args.shard, &Change::Promote { id: ReplicaId(args.replica) })
        }
        Command::Remove(args) => admin::change(&args.shard, &Change::Remove { id: ReplicaId(args.replica) }),
        Command::ReplaceReplica(args) => {
            let lost = ReplicaId(args.lost);
            join(&args.join, |id, address| Change::Replace { lost, id, address })
        }
        Command::TransferLeader(args) => admin::transfer_leader::run(&args),
        Command::Erase(args) => admin::erase::run(&args),
        Command::Retention(args) => match args.what {
            RetentionCommand::Set(args) => admin::retention::set(&args),
            RetentionCommand::Show(args) => admin::retention::show(&args),
        },
        Command::Inspect(args) => inspect::run(&args),
        Command::Key(args) => key::key(&args),
        Command::Moved(args) => moved::run(&args),
        Command::Export(args) => export::run(&args),
        Command::Sign(args) => sign::run(&args),
        Command::Verify(args) => return verify::run(&args),
        Command::Backup(args) => backup::run(&args),
        Command::Restore(args) => restore::run(&args),
        Command::Token(args) => token::run(&args),
        Command::Bench(args) => bench::run(&args),
        Command::Version => {
            println!(
                "tigerchat {}, release {RELEASE}, data file format {FORMAT_VERSION} (sealed {SEALED_FORMAT_VERSION}, while a key changes {ROTATING_FORMAT_VERSION}), \
                 backup {BACKUP_VERSION} (sealed {SEALED_BACKUP_VERSION})",
                env!("CARGO_PKG_VERSION")
            );
            Ok(())
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("tigerchat: {error}");
            ExitCode::FAILURE
        }
    }
}

fn join(args: &cli::Join, change: impl Fn(ReplicaId, Vec<u8>) -> Change) -> Result<(), String> {
    admin::change(&args.shard, &change(ReplicaId(args.replica), admin::address(args.address)?))
}
