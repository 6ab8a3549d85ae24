//! `tigerctl backup`: one data file or, with a directory, one replica of each shard and then the directory.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::ShardId;

use super::fleet::{Fleet, FleetError, primary};
use super::shard_health::counts;
use super::shards::reported;
use super::terminal::Progress;
use crate::cli::ctl;
use crate::cli::stdout::printable;
use crate::server::audit::statement::Action;
use crate::server::control::client::{Remote, each};
use crate::server::control::protocol::{BackedUp, Request};

/// How long to wait for a shard's leader.
const LEADER_WITHIN: Duration = Duration::from_secs(10);

pub fn run(fleet: &mut Fleet, args: &ctl::Backup) -> Result<(), FleetError> {
    let now =
        || humantime::format_rfc3339_seconds(SystemTime::now()).to_string().replace(':', "-").to_lowercase();
    let (name, mut node) = (args.name.clone().unwrap_or_else(now), args.node.clone());
    node.iter().try_for_each(|node| fleet.node(node).map(drop))?;
    if fleet.directory().exists() {
        return whole_cluster(fleet, &name, args);
    }
    if node.is_none() {
        fleet.wait_until(LEADER_WITHIN, |nodes| {
            node = primary(nodes).map(|(leader, _)| leader.name.clone());
            node.is_none().then(|| "no replica leads: name a node to back up its data file".into())
        })?;
    }
    let (node, mut progress) = (node.expect("it was awaited"), Progress::new());
    let done: Value =
        fleet.act(&node, Action::Backup { name }, move |_| progress.show("copying the data file"))?;
    if args.json {
        println!("{done}");
    } else {
        println!("node {node} wrote {}, signed with its key: copy it off that machine", folder(&done));
    }
    Ok(())
}

fn folder(done: &Value) -> String {
    printable(done["folder"].as_str().unwrap_or_default())
}

fn whole_cluster(fleet: &mut Fleet, name: &str, args: &ctl::Backup) -> Result<(), FleetError> {
    let plan = choose(fleet, args.node.as_deref())?;
    // Otherwise a backup that was interrupted could be completed with shards of another day.
    let request = Request::BackedUp { name: name.into() };
    let is_taken =
        each(&mut fleet.remotes, |it| it.ask::<BackedUp>(&request).is_ok_and(|found| !found.is_empty()));
    if let Some((remote, _)) = fleet.remotes.iter().zip(is_taken).find(|(_, is_taken)| *is_taken) {
        let cause = format!(
            "node {} has a backup named {name}, and backup never overwrites: choose another name",
            remote.name
        );
        return Err(FleetError::Refused(ErrorCode::CannotCreate, cause));
    }
    let progress = Mutex::new(Progress::new());
    let copy = |remote: &mut Remote, shard: ShardId| {
        let show = |_| {
            progress
                .lock()
                .expect("nothing panics with the lock")
                .show(&format!("copying shard {}", shard.0));
        };
        let done = remote.act_on::<Value>(Some(shard), Action::Backup { name: name.into() }, show);
        let mut done = done.map_err(|error| FleetError::call(remote, error))?;
        (done["shard"], done["node"]) = (json!(shard.0), json!(remote.name));
        Ok(done)
    };
    let results = each(&mut fleet.remotes, |remote| {
        let ours: Vec<ShardId> =
            plan.iter().filter(|(_, node)| **node == remote.name).map(|(shard, _)| *shard).collect();
        ours.into_iter().map(|shard| copy(remote, shard)).collect::<Result<Vec<Value>, FleetError>>()
    });
    drop(progress);
    let mut shards: Vec<Value> = results.into_iter().collect::<Result<Vec<_>, _>>()?.concat();
    shards.sort_by_key(|done| done["shard"].as_u64());
    let node = args.node.as_ref().or(plan.values().next()).expect("shard 1 cannot be removed");
    let mut done: Value = fleet.act(node, Action::BackupDirectory { name: name.into() }, drop)?;
    if args.json {
        (done["node"], done["shards"]) = (json!(node), shards.into());
        println!("{done}");
        return Ok(());
    }
    for shard in &shards {
        println!("node {} wrote {}", shard["node"].as_str().unwrap_or_default(), folder(shard));
    }
    println!(
        "node {node} wrote the directory to {}, and signed the whole backup with its key",
        folder(&done)
    );
    println!("each shard is consistent by itself, as of its own moment");
    println!("copy the folder {name} of each of these nodes into one, and keep their master keys");
    Ok(())
}

/// The node for each shard: `preferred` if its replica has caught up, and otherwise the leader's, which spreads the work.
fn choose(fleet: &mut Fleet, preferred: Option<&str>) -> Result<BTreeMap<ShardId, String>, FleetError> {
    let mut plan = BTreeMap::new();
    fleet.poll(LEADER_WITHIN, &mut |fleet| {
        let (nodes, directory) = (fleet.survey(), fleet.directory());
        let (observed, preferred) =
            (reported(directory, &nodes), preferred.and_then(|name| directory.node_named(name)));
        plan.clear();
        for shard in directory.data_shards() {
            let Some((leads, leader)) = observed.leader(shard) else {
                return Ok(Some(format!(
                    "shard {} has no leader, so no replica is known to be up to date",
                    shard.id.0
                )));
            };
            let mut fit = shard.staying().filter(|placed| counts(&observed, shard.id, placed, leader));
            let node = fit
                .find(|placed| preferred.is_some_and(|it| it.id == placed.node))
                .map_or(leads, |it| it.node);
            plan.insert(shard.id, directory.nodes[&node].name.clone());
        }
        Ok(None)
    })?;
    Ok(plan)
}
