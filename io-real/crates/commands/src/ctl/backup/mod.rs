//! `tigerctl backup`: one replica of each shard, and then the directory if there is one.
//!
//! Invariant: a shard that cannot be copied does not stop the others. The command then names it, and fails.

mod fetch;
mod on_nodes;
mod sources;

use serde_json::{Value, json};
use tigerchat_core::errors::ErrorCode;
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::stdout::printable;

pub(super) use self::fetch::fetch_survivor;
use self::sources::Outcome;
use super::fleet::{Fleet, FleetError};
use crate::cli::ctl;

pub(crate) fn run(fleet: &mut Fleet, args: &ctl::Backup) -> Result<(), Failure> {
    args.node.iter().try_for_each(|node| fleet.node(node).map(drop))?;
    let outcome = match &args.to {
        Some(folder) => fetch::run(fleet, folder, args)?,
        None => on_nodes::run(fleet, args)?,
    };
    for (shard, done) in outcome.taken.iter().filter(|(_, done)| done["current"] == false) {
        let end = match done["last_entry"].as_str() {
            Some(time) => format!("op {}, of {time}", done["head"]),
            None => "that replica's last entry".into(),
        };
        eprintln!(
            "warning: shard {}: no leader confirms that the replica on node {} is up to date. Anything acknowledged after {end} is missing",
            shard.0,
            text(done, "node")
        );
    }
    if !args.json {
        println!(
            "a backup has no attachments: their files are only in the store (docs/operating/attachments.md)"
        );
    }
    if outcome.missing.is_empty() {
        return Ok(());
    }
    let cause = format!("the backup is kept, but lacks {}", outcome.causes());
    Err(FleetError::Refused(ErrorCode::BackupIncomplete, cause).into())
}

fn text(done: &Value, member: &str) -> String {
    printable(done[member].as_str().unwrap_or_default())
}

fn print_json(mut done: Value, outcome: &Outcome) {
    done["shards"] = outcome.taken.values().cloned().collect();
    done["missing"] =
        outcome.missing.iter().map(|(shard, cause)| json!({"shard": shard.0, "cause": cause})).collect();
    println!("{done}");
}
