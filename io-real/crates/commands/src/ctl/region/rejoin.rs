//! `tigerctl region rejoin`.
//!
//! Invariant: the old region's files change only after their lost entries are durable in the operator's file, and every
//! lost change has been dealt with. Otherwise their nodes set them aside. So a command that fails can be repeated.

use tigerchat_core::directory::Directory;
use tigerchat_core::directory::commands::region::rejoin;
use tigerchat_core::fork::reconcile::OldFile;
use tigerchat_core::types::ShardId;
use tigerchat_node::audit::statement::Action;
use tigerchat_node::control::protocol::Request;
use tigerchat_node::recovery::order::Assessed;
use tigerchat_runtime::clock::system_time;
use tigerchat_runtime::error::Failure;

use crate::cli;
use crate::cli::region::Rejoin;
use crate::ctl::fleet::{Fleet, FleetError, survey_of};
use crate::ctl::reconcile::Procedure;
use crate::ctl::recover::orders;
use crate::ctl::shards::reported;

pub(super) fn run(
    fleet: &mut Fleet,
    cluster: &cli::Shard,
    args: &Rejoin,
    is_confirmed: bool,
) -> Result<(), Failure> {
    let name = &args.region.name;
    super::require_standby(fleet, Some(name))?;
    if rejoin::is_due(fleet.directory(), name).map_err(FleetError::from)? {
        let up = await_stop(fleet, args)?;
        await_leaders(fleet, args)?;
        let directory = fleet.directory().clone();
        let mut files = Vec::new();
        for shard in rejoin::shards_to_read(&directory, &stored_shards(fleet, &up)?) {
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

/// Waits until most of the region's nodes are up, and those have stopped their replicas. Returns their names.
fn await_stop(fleet: &mut Fleet, args: &Rejoin) -> Result<Vec<String>, FleetError> {
    let version = fleet.directory().version;
    let mut up = Vec::new();
    fleet.poll(*args.region.wait.timeout, &mut |fleet| {
        let survey = survey_of(&fleet.survey());
        for node in rejoin::unaware_nodes(fleet.directory(), &survey, version) {
            orders::repeat_if_refused(fleet, &node.name, args.choices.dry_run)?;
        }

        match rejoin::stopped_nodes(fleet.directory(), &survey, &args.region.name, version) {
            Ok(names) => up = names,
            Err(obstacle) => return Ok(Some(obstacle)),
        }
        Ok(None)
    })?;
    Ok(up)
}

/// Waits until each shard whose old files are to be cut back has a leader. Otherwise those files may be its only copy.
fn await_leaders(fleet: &mut Fleet, args: &Rejoin) -> Result<(), FleetError> {
    fleet.poll(*args.region.wait.timeout, &mut |fleet| {
        let nodes = fleet.survey();
        let directory = fleet.directory();
        Ok(rejoin::require_leaders(directory, &reported(directory, &nodes)).err())
    })?;
    Ok(())
}

/// The shards of the files on these nodes.
fn stored_shards(fleet: &mut Fleet, up: &[String]) -> Result<Vec<ShardId>, FleetError> {
    let mut shards = Vec::new();
    for remote in fleet.remotes.iter_mut().filter(|it| up.contains(&it.name)) {
        let stored: Vec<u32> =
            remote.ask(&Request::StoredShards).map_err(|error| FleetError::call(remote, error))?;
        shards.extend(stored.into_iter().map(ShardId));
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
    for remote in fleet.remotes.iter_mut().filter(|it| up.contains(&it.name)) {
        let files: Vec<Assessed> = remote
            .ask(&Request::Survivors { shard: shard.0 })
            .map_err(|error| FleetError::call(remote, error))?;
        let current = files.iter().filter(|it| !it.is_uploaded && !it.file.ends_with("abandoned"));
        for it in current.clone().filter(|_| rejoin::is_lost_shard(directory, shard)) {
            println!(
                "shard {} was added during the cut, and is lost: afterwards, delete {} on node {}",
                shard.0, it.file, remote.name
            );
        }
        found.extend(current.filter_map(|it| {
            Some(OldFile {
                node: remote.name.clone(),
                name: it.file.clone(),
                shard,
                survivor: it.survivor().ok()?,
                is_set_aside: false,
            })
        }));
    }

    rejoin::require_old_files(directory, shard, found.len(), is_partial)?;
    Ok(found)
}
