//! A backup that stays in the nodes' backup folders, under their own keys.

use std::time::SystemTime;

use serde_json::{Map, Value, json};
use tigerchat_core::errors::ErrorCode;
use tigerchat_node::audit::statement::Action;
use tigerchat_node::control::client::each;
use tigerchat_node::control::protocol::{BackedUp, Request};

use super::sources::{Outcome, copy_all};
use super::{print_json, text};
use crate::cli::ctl;
use crate::ctl::fleet::{Fleet, FleetError};

pub(super) fn run(fleet: &mut Fleet, args: &ctl::Backup) -> Result<Outcome, FleetError> {
    let now =
        || humantime::format_rfc3339_seconds(SystemTime::now()).to_string().replace(':', "-").to_lowercase();
    let name = args.name.clone().unwrap_or_else(now);
    require_unused(fleet, &name)?;
    let outcome = copy_all(fleet, args.node.as_deref(), &|remote, shard, show| {
        let doing =
            shard.map_or("copying the data file".into(), |shard| format!("copying shard {}", shard.0));
        let done = remote.act_on::<Map<_, _>>(shard, Action::Backup { name: name.clone() }, |_| show(&doing));
        Ok(done.map_err(|error| FleetError::call(remote, error))?.into())
    })?;
    let first = outcome.taken.values().next().expect("or it has failed");
    let node = args.node.clone().unwrap_or_else(|| text(first, "node"));
    if !fleet.directory().exists() {
        if args.json {
            println!("{}", json!({"folder": first["folder"], "sums_sha256": first["sums_sha256"]}));
        } else {
            println!(
                "node {node} wrote {}, signed with its key: copy it off that machine",
                text(first, "folder")
            );
        }
        return Ok(outcome);
    }
    let without = outcome.missing.keys().map(|shard| shard.0).collect();
    let mut done: Value = fleet.act(&node, Action::BackupDirectory { name: name.clone(), without }, drop)?;
    if args.json {
        done["node"] = json!(node);
        print_json(done, &outcome);
        return Ok(outcome);
    }
    for shard in outcome.taken.values() {
        println!("node {} wrote {}", text(shard, "node"), text(shard, "folder"));
    }
    println!(
        "node {node} wrote the directory to {}, and signed the whole backup with its key",
        text(&done, "folder")
    );
    println!("each shard is consistent by itself, as of its own moment");
    println!("copy the folder {name} of each of these nodes into one, and keep their master keys");
    Ok(outcome)
}

/// Otherwise a backup that was interrupted could be completed with shards of another day.
fn require_unused(fleet: &mut Fleet, name: &str) -> Result<(), FleetError> {
    let request = Request::BackedUp { name: name.into() };
    let is_taken =
        each(&mut fleet.remotes, |it| it.ask::<BackedUp>(&request).is_ok_and(|found| !found.is_empty()));
    let Some((remote, _)) = fleet.remotes.iter().zip(is_taken).find(|(_, is_taken)| *is_taken) else {
        return Ok(());
    };
    let cause = format!(
        "node {} has a backup named {name}, and backup never overwrites: choose another name",
        remote.name
    );
    Err(FleetError::Refused(ErrorCode::CannotCreate, cause))
}
