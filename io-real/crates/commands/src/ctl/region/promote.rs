//! `tigerctl region promote`: recovers the directory in the surviving region, whose coordinator then forks every shard.
//!
//! Invariant: nothing changes before every check has passed and the loss is accepted.

use tigerchat_core::directory::{Directory, NodeState, ShardCopy};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_node::audit::statement::Action;

use super::{not_ready, region_of};
use crate::cli::region::Promote;
use crate::ctl::fleet::{Fleet, FleetError, Seen};
use crate::ctl::recover::{describe, orders, title};
use crate::ctl::shards::reported;

pub(super) fn run(fleet: &mut Fleet, args: &Promote) -> Result<(), FleetError> {
    let name = args.region.name.as_str();
    super::require_standby(fleet, Some(name))?;
    let nodes = fleet.survey();
    let directory = fleet.directory().clone();
    let is_here = |node| directory.region_of(node) == Some(name);
    let is_settled =
        directory.shards.values().all(|it| is_here(it.replicas[0].node) && !directory.is_handing_over(it.id));
    match (directory.standby().is_some_and(|it| it.lost.is_some()), directory.active_region() == Some(name)) {
        (true, false) => {
            return Err(not_ready(format!(
                "a promotion has given up {name}: run `tigerctl region rejoin {name}`, or if the other region is lost, \
                 `tigerctl recover --reclaim {name}`"
            )));
        }
        (false, true) if is_settled => {
            println!("{name} is the active region already");
            return Ok(());
        }
        (false, _) => check(fleet, &nodes, args)?,
        (true, true) if args.partial => {}
        (true, true) => require_quorums(&directory, &nodes)?,
    }
    // Each look at a node that is gone would wait for its timeout.
    fleet.remotes.retain(|it| region_of(&directory, &it.name) == Some(name));
    if !is_here(directory.shards[&DIRECTORY].replicas[0].node) {
        let is_fit = |node: &&Seen| {
            node.report.is_some()
                && directory
                    .node_named(&node.name)
                    .is_some_and(|it| is_here(it.id) && it.state == NodeState::Active)
        };
        orders::recover_directory(
            fleet,
            &nodes.iter().find(is_fit).ok_or_else(|| not_ready(format!("no node of {name} answers")))?.name,
        )?;
    }
    fleet.change(&Action::RegionPromote { region: name.into() })?;
    if args.partial {
        println!("{name} is the active region: `tigerctl region status` shows the shards that are not ready");
        return Ok(());
    }
    super::settle(fleet, &args.region)?;
    for shard in fleet.directory().data_shards() {
        if let Some((op, _)) = fleet.directory().promoted_at(shard.id) {
            println!("shard {} has forked at op {op}", shard.id.0);
        }
    }
    let old = fleet.directory().standby().map_or("", |it| &it.name);
    println!("{name} is the active region. When {old} is back, run `tigerctl region rejoin {old}`");
    Ok(())
}

/// Checks that a promotion can continue. Its groups begin with one voter, which may have acknowledged writes alone.
fn require_quorums(directory: &Directory, nodes: &[Seen]) -> Result<(), FleetError> {
    let observed = reported(directory, nodes);
    for shard in directory.shards.values().filter(|it| !directory.is_displaced(it)) {
        let first = shard.replicas[0].node;
        if observed.live(first).is_none() && !directory.can_elect(&observed, shard) {
            return Err(not_ready(format!(
                "{} has no quorum without node {}: start that node, or if it is lost run `tigerctl recover`",
                title(shard.id),
                directory.nodes[&first].name
            )));
        }
    }
    Ok(())
}

/// Prints what would be kept.
fn check(fleet: &Fleet, nodes: &[Seen], args: &Promote) -> Result<(), FleetError> {
    let (name, directory) = (args.region.name.as_str(), fleet.directory());
    if let Some(node) = nodes
        .iter()
        .find(|it| it.status.is_some() && region_of(directory, &it.name).is_some_and(|it| it != name))
    {
        let cause = format!(
            "node {} of the other region answers: stop it, or run `tigerctl region switch {name}`, which loses nothing",
            node.name
        );
        return Err(FleetError::Refused(ErrorCode::RegionAnswers, cause));
    }
    let (observed, mut unusable) = (reported(directory, nodes), 0);
    for shard in directory.data_shards() {
        let (id, is_here) = (shard.id.0, directory.region_of(shard.replicas[0].node) == Some(name));
        let mut all = shard.replicas.iter().chain(directory.mirrors_of(shard.id));
        let leads = all.any(|it| observed.replica(shard.id, it).is_some_and(|it| it.leads_for.is_some()));
        match ShardCopy::of(directory, &observed, shard).furthest() {
            _ if leads => println!("shard {id}: runs in {name} already"),
            Ok((placed, it)) => describe(
                fleet,
                shard.id,
                &format!("the mirror on node {}", directory.nodes[&placed.node].name),
                it.op,
                it.time,
            ),
            Err(cause) => {
                println!(
                    "shard {id}: cannot be promoted, because {}",
                    if is_here { "its members here have no leader" } else { cause }
                );
                unusable += 1;
            }
        }
    }
    println!(
        "Anything acknowledged after that is lost: messages, and also erasures, bans and revocations. If the other region still runs \
         out of reach, it acknowledges writes until it meets this one, and those are lost too: keep clients away from it."
    );
    if unusable > 0 && !args.partial {
        return Err(not_ready(format!(
            "{unusable} of the shards cannot be promoted: start the nodes of {name}, or give --partial"
        )));
    }
    args.accept_loss.then_some(()).ok_or_else(|| {
        FleetError::Refused(ErrorCode::NotConfirmed, "nothing was changed: give --accept-loss".into())
    })
}
