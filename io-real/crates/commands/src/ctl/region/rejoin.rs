//! `tigerctl region rejoin`.
//!
//! Invariant: the old region's files change only after their lost entries are durable in the operator's file, and every
//! lost change has been dealt with. Otherwise their nodes set them aside. So a command that fails can be repeated.

use tigerchat_core::directory::{Directory, NodeId};
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_core::types::ShardId;
use tigerchat_node::audit::statement::Action;
use tigerchat_node::control::protocol::Request;
use tigerchat_node::recovery::order::Assessed;
use tigerchat_runtime::clock::system_time;
use tigerchat_runtime::error::Failure;

use super::{invalid, not_ready};
use crate::cli;
use crate::cli::region::Rejoin;
use crate::ctl::fleet::{Fleet, FleetError};
use crate::ctl::reconcile::{OldFile, Procedure};
use crate::ctl::shards::reported;

pub(super) fn run(
    fleet: &mut Fleet,
    cluster: &cli::Shard,
    args: &Rejoin,
    is_confirmed: bool,
) -> Result<(), Failure> {
    let name = &args.region.name;
    super::require_standby(fleet, Some(name))?;
    if super::active(fleet) == name {
        return Err(invalid(format!("{name} is the active region")).into());
    }
    if fleet.directory().standby().is_some_and(|it| it.lost.is_some()) {
        let up = await_stop(fleet, args)?;
        await_leaders(fleet, args)?;
        let directory = fleet.directory().clone();
        let mut files = Vec::new();
        for shard in old_shards(fleet, &up)? {
            files.extend(old_files(fleet, &directory, &up, shard, args.partial)?);
        }

        let default = || format!("lost-{name}-{}.jsonl", system_time().as_secs()).into();
        let path = args.out.clone().unwrap_or_else(default);
        Procedure { cluster, choices: &args.choices, out: Some(&path), is_confirmed, is_rejoin: true }
            .run(fleet, files)?;
        if args.choices.dry_run {
            return Ok(());
        }

        // The question and the steps may have taken long.
        await_leaders(fleet, args)?;
        fleet.change(&Action::RegionRejoin { region: name.clone() })?;
    }

    super::settle(fleet, &args.region)?;
    println!("{name} is the standby of {}, and has every shard", super::active(fleet));
    Ok(())
}

/// Refuses the removal of a lost region that can rejoin, because no command reads its files afterwards.
pub(super) fn check_removal(fleet: &mut Fleet, name: &str) -> Result<(), FleetError> {
    let mut nodes = fleet.survey();
    nodes.retain(|node| node.replica_id.is_some_and(|id| fleet.directory().is_lost(NodeId(id))));
    let up = nodes.iter().filter(|node| node.report.is_some()).count();
    let is_standby = fleet.directory().standby().is_some_and(|it| it.name == name);

    if is_standby && 2 * up > nodes.len() {
        return Err(not_ready(format!(
            "{name} may have the only copy of lost messages, erasures and bans: run `tigerctl region rejoin {name}` \
             first, or stop its nodes to give those up"
        )));
    }
    Ok(())
}

/// Waits until most of the region's nodes are up, and those have stopped their replicas. Returns their names.
fn await_stop(fleet: &mut Fleet, args: &Rejoin) -> Result<Vec<String>, FleetError> {
    let (version, mut up) = (fleet.directory().version, Vec::new());
    fleet.poll(*args.region.wait.timeout, &mut |fleet| {
        let mut nodes = fleet.survey();
        nodes.retain(|node| node.replica_id.is_some_and(|id| fleet.directory().is_lost(NodeId(id))));
        up = nodes.iter().filter(|node| node.report.is_some()).map(|node| node.name.clone()).collect();
        let running = nodes.iter().find(|node| {
            node.report.as_ref().is_some_and(|it| it.version < version || !it.replicas.is_empty())
        });
        Ok(match running {
            Some(node) => Some(format!(
                "node {} has not learned of the promotion: it must reach the active region",
                node.name
            )),
            None => (2 * up.len() <= nodes.len()).then(|| {
                format!(
                    "{} of the {} nodes of {} answer: start them",
                    up.len(),
                    nodes.len(),
                    args.region.name
                )
            }),
        })
    })?;
    Ok(up)
}

/// Waits until each shard whose old files are to be cut back has a leader. Otherwise those files may be its only copy.
fn await_leaders(fleet: &mut Fleet, args: &Rejoin) -> Result<(), FleetError> {
    fleet.poll(*args.region.wait.timeout, &mut |fleet| {
        let nodes = fleet.survey();
        let directory = fleet.directory();
        let observed = reported(directory, &nodes);

        let mut cut = directory.data_shards().filter(|it| directory.mirror_terms(it.id).cuts_on_rejoin());
        Ok(cut.find(|it| observed.leader(it).is_none()).map(|shard| {
            format!(
                "shard {} has no leader, so its old files may be the only copy: start its nodes or recover it",
                shard.id.0
            )
        }))
    })?;
    Ok(())
}

/// The directory's shards, and then those that only the old region knows.
fn old_shards(fleet: &mut Fleet, up: &[String]) -> Result<Vec<ShardId>, FleetError> {
    let mut shards = Vec::from_iter(fleet.directory().data_shards().map(|it| it.id));
    for remote in fleet.remotes.iter_mut().filter(|it| up.contains(&it.name)) {
        let stored: Vec<u32> =
            remote.ask(&Request::StoredShards).map_err(|error| FleetError::call(remote, error))?;
        for shard in stored.into_iter().map(ShardId) {
            shards.extend((shard != DIRECTORY && !shards.contains(&shard)).then_some(shard));
        }
    }
    Ok(shards)
}

/// The files that the old region has of a shard that has forked.
fn old_files(
    fleet: &mut Fleet,
    directory: &Directory,
    up: &[String],
    shard: ShardId,
    is_partial: bool,
) -> Result<Vec<OldFile>, FleetError> {
    let mut found = Vec::new();
    if directory.promoted_at(shard).is_none() {
        return Ok(found);
    }

    for remote in fleet.remotes.iter_mut().filter(|it| up.contains(&it.name)) {
        let files: Vec<Assessed> = remote
            .ask(&Request::Survivors { shard: shard.0 })
            .map_err(|error| FleetError::call(remote, error))?;
        let current = files.iter().filter(|it| !it.is_uploaded && !it.file.ends_with("abandoned"));
        for it in current.clone().filter(|_| !directory.shards.contains_key(&shard)) {
            println!(
                "shard {} was added during the cut, and is lost: afterwards, delete {} on node {}",
                shard.0, it.file, remote.name
            );
        }
        found.extend(current.filter_map(|it| {
            Some(OldFile {
                node: remote.name.clone(),
                file: it.file.clone(),
                shard,
                survivor: it.survivor().ok()?,
            })
        }));
    }

    let all = directory.mirrors_of(shard).len();
    if 2 * found.len() <= all && directory.shards.contains_key(&shard) && !is_partial {
        let cause = format!(
            "{} of the {all} old files of shard {} can be read, so lost erasures and bans could be missed",
            found.len(),
            shard.0
        );
        return Err(not_ready(format!("{cause}: start the other nodes, or give --partial")));
    }
    Ok(found)
}
