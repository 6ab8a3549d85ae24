//! The orders that recover the directory or a shard, and the wait for their new groups.

use std::collections::BTreeMap;
use std::time::Duration;

use data_encoding::BASE64;
use serde_json::Value;
use tigerchat_core::directory::DirectoryLog;
use tigerchat_core::directory::commands::recover::{
    Candidate, Location, NewGroup, RecoveryPlan, RecoveryTask,
};
use tigerchat_core::directory::commands::region::plan_directory_fork;
use tigerchat_core::directory::commands::{Survey, title};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_core::types::{ClusterId, ShardId};
use tigerchat_core::wire::entry::Digest;
use tigerchat_node::audit::statement::Action;
use tigerchat_node::backup::restore::Backup;
use tigerchat_node::control::protocol::Request;
use tigerchat_node::recovery::order::Order;
use tigerchat_runtime::clock::system_time;
use tigerchat_runtime::crypto::entropy;
use tigerchat_runtime::error::Failure;

use crate::backup::upload;
use crate::ctl::backup::fetch_survivor;
use crate::ctl::fleet::{Fleet, FleetError, survey_of};
use crate::ctl::shards::reported;
use crate::ctl::terminal::Progress;
use crate::scratch::temporary_folder;

/// Bytes of the directory's log in one request.
const PIECE: usize = 256 * 1024;

pub(super) fn new_id() -> ClusterId {
    ClusterId(u128::from_le_bytes(entropy()))
}

pub(super) fn unix_seconds() -> u64 {
    system_time().as_secs()
}

fn impossible(cause: String) -> FleetError {
    FleetError::Refused(ErrorCode::RecoveryImpossible, cause)
}

pub(super) fn carry_out(
    fleet: &mut Fleet,
    survey: &Survey,
    plan: &RecoveryPlan,
    mut backups: BTreeMap<ShardId, Backup>,
    timeout: Duration,
) -> Result<(), Failure> {
    for (task, group) in plan.tasks() {
        let order = Order::new(&group.plan, group.nodes.clone(), group.generation);
        match task {
            RecoveryTask::Upload => deliver(fleet, group, &mut backups)?,
            RecoveryTask::OrderDirectory => order_directory(fleet, &order, &plan.log)?,
            RecoveryTask::OrderShard => _ = fleet.change(&Action::Recover { order, directory: None })?,
            RecoveryTask::OrderSingleShard => order_single_shard(fleet, survey, &order)?,
            RecoveryTask::Await if group.shard() == DIRECTORY => wait_for_directory(fleet, group, timeout)?,
            RecoveryTask::Await => wait(fleet, group, timeout)?,
            RecoveryTask::Report => report(group),
        }
    }
    Ok(())
}

/// Sends a shard's source to the first node of its new group, which makes a data file of it.
fn deliver(
    fleet: &mut Fleet,
    group: &NewGroup,
    backups: &mut BTreeMap<ShardId, Backup>,
) -> Result<(), Failure> {
    let Candidate { location, of, survivor } = group.source.as_ref().expect("an upload has a source");
    let Location::Remote { node, file } = location else {
        return send_backup(fleet, group, backups.get_mut(of).expect("it was verified"));
    };

    let folder = temporary_folder(fleet.config.values.folder())?;
    let mut backup = fetch_survivor(fleet, node, *of, file, folder.path())?;
    let tip = backup.verify()?;
    if (tip.view, tip.head) != (survivor.view, survivor.head) {
        let cause = format!(
            "{file} on node {node} is still being written, so nothing was changed: repeat the command"
        );
        return Err(impossible(cause).into());
    }
    send_backup(fleet, group, &mut backup)
}

fn send_backup(fleet: &mut Fleet, group: &NewGroup, backup: &mut Backup) -> Result<(), Failure> {
    backup.set_shard(group.shard());
    let mut progress = Progress::new();
    for remote in fleet.remotes.iter_mut().filter(|remote| remote.name == group.nodes[0]) {
        upload::send(remote, backup, &mut |text| progress.show(text))?;
    }
    Ok(())
}

/// Gives the directory a new group in this node's region.
pub(in crate::ctl) fn recover_directory(fleet: &mut Fleet, node: &str) -> Result<(), FleetError> {
    let nodes = fleet.survey();
    let log = fleet.log().clone();
    let directory = log.directory();
    let recovery =
        plan_directory_fork(directory, &reported(directory, &nodes), node, new_id(), unix_seconds())?;
    order_directory(fleet, &Order::of(&recovery, directory), &log)
}

/// Repeats the order of a promotion to a lost node that cannot learn of it from the promoted nodes.
pub(in crate::ctl) fn repeat_if_refused(
    fleet: &mut Fleet,
    node: &str,
    is_dry_run: bool,
) -> Result<(), FleetError> {
    let remote = fleet.remotes.iter_mut().find(|remote| remote.name == node);
    let Some(old) = remote.and_then(|remote| remote.directory(&DirectoryLog::default()).ok()) else {
        return Ok(());
    };

    let log = fleet.log().clone();
    match log.directory().recovery_refused_by(old.directory()) {
        Some(_) if is_dry_run => {
            let cause = format!(
                "node {node} has removed the active region, and still serves: only a rejoin without --dry-run stops it. \
                 That asks before it changes any file"
            );
            Err(FleetError::Refused(ErrorCode::RegionNotReady, cause))
        }
        Some(recovery) => send_order(fleet, node, &Order::of(recovery, log.directory()), &log),
        None => Ok(()),
    }
}

fn order_directory(fleet: &mut Fleet, order: &Order, log: &DirectoryLog) -> Result<(), FleetError> {
    let node = &order.nodes[0];
    send_order(fleet, node, order, log)?;

    // A survey would not ask this node for its directory if ours counts its region as lost.
    fleet.follow(node);
    Ok(())
}

fn send_order(fleet: &mut Fleet, node: &str, order: &Order, log: &DirectoryLog) -> Result<(), FleetError> {
    for remote in fleet.remotes.iter_mut().filter(|remote| remote.name == node) {
        for (at, piece) in log.bytes().chunks(PIECE).enumerate() {
            let request = Request::OfferDirectory { offset: at * PIECE, piece: BASE64.encode(piece) };
            remote.ask::<Value>(&request).map_err(|error| FleetError::call(remote, error))?;
        }
    }
    let directory = Some(Digest::of(log.bytes()).to_string());
    fleet.act::<bool>(node, Action::Recover { order: order.clone(), directory }, drop)?;
    Ok(())
}

fn order_single_shard(fleet: &mut Fleet, survey: &Survey, order: &Order) -> Result<(), FleetError> {
    let first = &order.nodes[0];
    let action = Action::Recover { order: order.clone(), directory: None };
    fleet.act::<bool>(first, action.clone(), drop)?;
    for node in survey.nodes.iter().filter(|node| node.name != *first && node.is_up) {
        // A node that misses this learns it from the source.
        let _ = fleet.act::<bool>(&node.name, action.clone(), drop);
    }
    if fleet.config.assign(&order.replica_ids()).is_ok() {
        // Only `init --add` relies on this copy.
        let _ = fleet.config.write_assigned();
    }
    Ok(())
}

pub(super) fn wait(fleet: &mut Fleet, group: &NewGroup, timeout: Duration) -> Result<(), FleetError> {
    let mut look = |fleet: &mut Fleet| {
        let survey = survey_of(&fleet.survey());
        Ok(group.obstacle(fleet.directory(), &survey))
    };
    fleet.poll(timeout, &mut look).map(drop)
}

/// Like [`wait`], but it fails as soon as the group's first node answers without the order.
fn wait_for_directory(fleet: &mut Fleet, group: &NewGroup, timeout: Duration) -> Result<(), FleetError> {
    let node = &group.nodes[0];
    let mut look = |fleet: &mut Fleet| {
        let survey = survey_of(&fleet.survey());
        let obstacle = group.obstacle(fleet.directory(), &survey);
        if obstacle.is_none() || !survey.is_up(node) {
            return Ok(obstacle);
        }

        let remote = fleet.remotes.iter_mut().find(|remote| remote.name == *node);
        let log = remote.and_then(|remote| remote.directory(&DirectoryLog::default()).ok());
        if log.is_some_and(|log| group.has_lost_order(log.directory())) {
            return Err(impossible(format!(
                "node {node} has restarted before it stored the order: repeat the command"
            )));
        }
        Ok(obstacle)
    };
    fleet.poll(timeout, &mut look).map(drop)
}

fn report(group: &NewGroup) {
    let name = title(group.shard());
    if group.down.is_empty() {
        println!("{name} is recovered");
    } else {
        println!(
            "{name} is recovered, with {} of {} copies until {} are started or replaced",
            group.copies(),
            group.nodes.len(),
            group.down.join(", ")
        );
    }
}
