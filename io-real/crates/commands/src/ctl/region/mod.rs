//! `tigerctl region`. Each command makes one change of the directory, and waits while the coordinator carries it out.

mod promote;
mod rejoin;
mod status;

use std::process::ExitCode;
use std::thread::sleep;
use std::time::Instant;

use tigerchat_core::directory::Directory;
use tigerchat_core::directory::commands::region::{self, SwitchRetry};
use tigerchat_core::errors::ErrorCode;
use tigerchat_node::audit::statement::Action;
use tigerchat_node::config::nodes::Node;
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::net::error::LinkError;

pub(super) use self::status::{summary, to_json};
use super::fleet::{Fleet, FleetError, Seen, survey_of};
use super::health::{of_cluster, warn_of_differences};
use super::shards::reported;
use super::{placement, roster};
use crate::cli;
use crate::cli::region::{Region, RegionCommand};

/// Nodes in one action, whose size is limited. The first must have one for each replica of a shard.
const NODES_AT_ONCE: usize = 7;

pub(super) fn run(
    fleet: &mut Fleet,
    shard: &cli::Shard,
    command: &RegionCommand,
    is_confirmed: bool,
) -> Result<ExitCode, Failure> {
    match command {
        RegionCommand::Add(args) => add(fleet, shard, args, is_confirmed)?,
        RegionCommand::Status(args) => return Ok(status::run(fleet, args.json)?),
        RegionCommand::Switch(args) => {
            require_standby(fleet, Some(&args.name))?;
            warn_of_differences(fleet);
            begin_switch(fleet, args)?;
            settle(fleet, args)?;
            println!("{} is the active region", args.name);
        }
        RegionCommand::Promote(args) => {
            promote::run(fleet, args).inspect_err(|_| super::reconcile::advise(fleet))?;
            super::reconcile::after_fork(fleet, shard, is_confirmed);
        }
        RegionCommand::Rejoin(args) => rejoin::run(fleet, shard, args, is_confirmed)?,
        RegionCommand::Remove(Region { name, .. }) => remove(fleet, name)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn remove(fleet: &mut Fleet, name: &str) -> Result<(), FleetError> {
    fleet.require_directory()?;
    let seen = fleet.survey();
    region::rejoin::check_removal(fleet.directory(), &survey_of(&seen), name)?;

    // A mirror that was ahead of a recovery may be the only record of an erasure. Only a rejoin reads a lost region.
    for node in seen.iter().filter(|it| it.status.is_some() || it.has_other_keys) {
        let directory = fleet.directory();
        let has_mirrors = directory.node_named(&node.name).is_some_and(|it| {
            directory.is_standby(it.id)
                && !directory.is_lost(it.id)
                && directory.region_of(it.id) == Some(name)
        });
        if has_mirrors {
            super::reconcile::require_settled(fleet, &node.name)?;
        }
    }

    let directory = fleet.directory();
    let is_mirror_host =
        |node: &Seen| directory.node_named(&node.name).is_some_and(|it| directory.is_standby(it.id));
    let may_be_promoted = directory.standby().is_some_and(|it| it.lost.is_none())
        && seen.iter().filter(|node| is_mirror_host(node)).all(|node| node.status.is_none());

    if !fleet.change(&Action::RegionRemove { region: name.into() })? {
        println!("the cluster has no standby region");
    } else if may_be_promoted {
        println!(
            "the region {name} is removed, but none of its nodes has answered. Keep their data until you know that nobody \
             has promoted it. Then stop them and delete their data, which erasures no longer reach"
        );
    } else {
        println!(
            "the region {name} is removed: stop its nodes, and delete their data, which erasures no longer reach"
        );
    }
    Ok(())
}

/// The active region's name. Until there is a second, only the configuration has it.
pub(super) fn active(fleet: &Fleet) -> &str {
    let first =
        fleet.config.nodes.iter().filter(|node| node.replica.is_some()).min_by_key(|node| node.replica);
    fleet.directory().active_region().unwrap_or(first.unwrap_or(&fleet.config.node).region())
}

fn invalid(cause: String) -> FleetError {
    FleetError::Refused(ErrorCode::PlacementInvalid, cause)
}

fn not_ready(cause: String) -> FleetError {
    FleetError::Refused(ErrorCode::RegionNotReady, cause)
}

/// Checks that there are two regions, and that one has this name.
fn require_standby(fleet: &mut Fleet, name: Option<&str>) -> Result<(), FleetError> {
    if let Err(silent @ FleetError::Refused(ErrorCode::PeerUnreachable, _)) = fleet.require_directory() {
        return Err(silent);
    }
    Ok(region::require_standby(fleet.directory(), name)?)
}

fn add(fleet: &mut Fleet, shard: &cli::Shard, args: &Region, is_confirmed: bool) -> Result<(), Failure> {
    let (name, active) = (&args.name, active(fleet).to_owned());
    let ours = fleet.config.nodes.iter().filter(|node| node.region() == name && node.address.is_some());
    let (hosts, edges): (Vec<Node>, Vec<Node>) = ours.cloned().partition(|node| node.replica.is_some());
    if *name == active {
        return Err(
            invalid(format!("{name} is the active region: `tigerctl node add` adds a node to it")).into()
        );
    }
    if hosts.is_empty() {
        return Err(invalid(format!(
            "this configuration has no node in {name}: run `tigerchat init DIR --add --region {name}`"
        ))
        .into());
    }
    placement::create_directory(fleet, shard, *args.wait.timeout, is_confirmed)?;
    roster::require_extended(fleet)?;
    for some in hosts.chunks(NODES_AT_ONCE) {
        fleet.change(&Action::RegionAdd {
            region: name.clone(),
            active: active.clone(),
            nodes: some.iter().map(roster::addition).collect(),
        })?;
    }
    edges.iter().try_for_each(|edge| roster::set(fleet, edge))?;
    settle(fleet, args)?;
    println!("{name} is the standby of {active}, and has every shard");
    warn_of_differences(fleet);
    Ok(())
}

fn begin_switch(fleet: &mut Fleet, args: &Region) -> Result<(), FleetError> {
    let action = Action::RegionSwitch { region: args.name.clone() };
    let retry = SwitchRetry::new(fleet.directory(), *args.wait.timeout);
    let start = Instant::now();

    loop {
        let outcome = fleet.change(&action);
        if let Err(FleetError::Call { source: LinkError::Refused(message), .. }) = &outcome
            && let Some(pause) = retry.pause_after(message, start.elapsed())
        {
            sleep(pause);
        } else {
            return outcome.map(drop);
        }
    }
}

/// Waits until every shard has its voters in the active region, and its mirrors in the other.
fn settle(fleet: &mut Fleet, args: &Region) -> Result<(), FleetError> {
    let wanted = active(fleet).to_owned();
    let mut look = |fleet: &mut Fleet| {
        let nodes = fleet.survey();
        if active(fleet) != wanted {
            return Err(not_ready(format!("another command has made {} the active region", active(fleet))));
        }
        Ok(obstacle(fleet.directory(), &nodes))
    };
    fleet.poll(*args.wait.timeout, &mut look).map(drop)
}

/// What is unfinished.
fn obstacle(directory: &Directory, nodes: &[Seen]) -> Option<String> {
    // The verdict has the progress of a state transfer.
    let transfer = || {
        let problems = of_cluster(directory, nodes).problems;
        problems.into_iter().map(|it| it.text).find(|text| text.contains(": block "))
    };
    region::obstacle(directory, &reported(directory, nodes), &transfer)
}
