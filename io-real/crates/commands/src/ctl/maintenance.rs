//! `tigerctl drain`, `undrain` and `wait`.

use std::time::Duration;

use tigerchat_core::directory::{Condition, Directory, Placed};
use tigerchat_node::audit::statement::Action;
use tigerchat_runtime::stdout::printable;

use super::fleet::{Fleet, FleetError, Seen, primary};
use super::health::{not_caught_up, of_cluster};
use super::shards::reported;
use crate::cli::ctl;

/// How long a drain may take beyond `--over`.
const DRAIN_GRACE: Duration = Duration::from_secs(30);

pub(crate) fn drain(fleet: &mut Fleet, args: &ctl::Drain) -> Result<(), FleetError> {
    let (name, over_ms) = (&args.node, args.over.as_millis() as u64);
    fleet.act::<()>(name, Action::Drain { over_ms, force: args.force }, drop)?;
    let mut still_leads = false;
    let took = fleet.poll(*args.over + DRAIN_GRACE, &mut |fleet| {
        let (nodes, directory) = (fleet.survey(), fleet.directory());
        let status = nodes.iter().find(|node| node.name == *name).and_then(|node| node.status.as_ref());
        let Some(status) = status.filter(|status| status.draining) else {
            return Ok(Some(format!("node {name} has stopped, or was undrained")));
        };
        let clients = status.edge.as_ref().map_or(0, |edge| edge.connections);
        let is_moving;
        (is_moving, still_leads) =
            if directory.exists() { leaderships(directory, name, &nodes) } else { leadership(name, &nodes) };
        Ok(if clients > 0 {
            Some(format!("node {name} has {clients} clients left"))
        } else {
            // The node has found a successor, unless it was forced. A survey in the middle of the view change shows none.
            (is_moving || (still_leads && !args.force))
                .then(|| format!("leadership is moving off node {name}"))
        })
    })?;
    let leads = if still_leads { "still leads, because no other voter can" } else { "does not lead" };
    println!("node {name} is drained after {:.1} s: it has no clients, and {leads}", took.as_secs_f64());
    Ok(())
}

/// For a draining node: whether a leadership is still to move off it, and whether it leads any shard.
fn leaderships(directory: &Directory, name: &str, nodes: &[Seen]) -> (bool, bool) {
    let Some(me) = directory.node_named(name).map(|entry| entry.id) else { return (false, false) };
    let (observed, mut is_moving, mut leads) = (reported(directory, nodes), false, false);
    for (shard, _) in directory.replicas_on(me) {
        let leader = observed.leader(shard);
        let stays = |placed: &&Placed| {
            observed.live(placed.node).is_some_and(|it| !it.report.is_draining)
                && observed.replica(shard.id, placed).is_some_and(|it| it.condition == Condition::Serving)
        };
        // A forced drain may have no voter to transfer to.
        let can_move =
            shard.staying().filter(stays).any(|it| leader.is_none_or(|(_, led)| led.voters.contains(&it.id)));
        is_moving |= can_move && leader.is_none_or(|(node, _)| node == me);
        leads |= leader.is_some_and(|(node, _)| node == me);
    }
    (is_moving, leads)
}

/// Whether the leadership of a single shard is still to move off a draining node, and whether that node leads.
fn leadership(name: &str, nodes: &[Seen]) -> (bool, bool) {
    let has_moved = primary(nodes).is_some_and(|(leader, _)| leader.name != name);
    // A forced drain may have no voter to transfer to.
    let can_take_over = |other: &Seen| {
        let stays = other.status.as_ref().is_some_and(|status| !status.is_leaving());
        stays && other.replica().is_some_and(|it| it.is_caught_up() && it.voters.contains(&it.id))
    };
    let leads = |node: &Seen| node.name == name && node.replica().is_some_and(|replica| replica.is_primary);
    (!has_moved && nodes.iter().any(can_take_over), !has_moved && nodes.iter().any(leads))
}

pub(crate) fn undrain(fleet: &mut Fleet, name: &str) -> Result<(), FleetError> {
    fleet.act::<()>(name, Action::Undrain, drop)?;
    println!("node {name} accepts clients and may lead");
    Ok(())
}

pub(crate) fn wait(fleet: &mut Fleet, node: Option<&str>, timeout: Duration) -> Result<(), FleetError> {
    let Some(name) = node else {
        let mut remaining = None;
        fleet.poll(timeout, &mut |fleet| {
            let nodes = fleet.survey();
            let verdict = of_cluster(fleet.directory(), &nodes);
            remaining = verdict.problems.first().map(ToString::to_string);
            Ok(verdict.obstacle_to_restart().map(|it| format!("{}: {it}", it.state.name())))
        })?;
        match remaining {
            Some(problem) => println!("all nodes are ready, but {}", printable(&problem)),
            None => println!("the cluster is healthy"),
        }
        return Ok(());
    };
    fleet.node(name)?;
    let took = fleet.poll(timeout, &mut |fleet| {
        let nodes = fleet.survey();
        Ok(not_caught_up(fleet.directory(), name, &nodes))
    })?;
    println!("node {name} has caught up after {:.1} s", took.as_secs_f64());
    Ok(())
}
