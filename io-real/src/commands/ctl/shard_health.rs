//! What the nodes' reports mean in a cluster with a directory: its health, and whether one node has caught up or is drained.

use std::collections::BTreeMap;

use tigerchat_core::directory::{
    Condition, Directory, NodeState, Observed, Placed, ReplicaReport, ShardEntry,
};
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_core::types::ShardId;

use super::fleet::Seen;
use super::health::{Health, State, all_silent, serves};
use super::shards::{NO_COORDINATOR, reported};

pub fn assess(directory: &Directory, nodes: &[Seen]) -> Health {
    let observed = reported(directory, nodes);
    let mut by_urgency: Vec<&Seen> = nodes.iter().collect();
    by_urgency.sort_by_key(|node| node.status.is_some());
    let mut problems: Vec<String> = all_silent(nodes).into_iter().collect();
    let leaderless = directory.shards.values().filter(|shard| observed.leader(shard).is_none());
    let (mut in_use, mut others) = (Vec::new(), Vec::new());
    for shard in leaderless {
        let is_used = directory.tenants_on(shard.id).next().is_some();
        if is_used { &mut in_use } else { &mut others }.push(without_leader(directory, &observed, shard));
    }
    let is_serving = in_use.is_empty() && nodes.iter().any(serves);
    problems.extend(in_use.into_iter().chain(others));
    problems.extend(by_urgency.into_iter().filter_map(|node| problem(directory, node)));
    problems.extend(directory.shards.values().filter_map(|shard| weakened(directory, &observed, shard)));
    problems.extend(
        (!directory.is_complete).then(|| "the directory is being set up: run `tigerctl wait`".into()),
    );
    let (state, summary) = match problems.first() {
        None if is_serving => {
            let hosts = directory.nodes.values().filter(|node| node.state != NodeState::Removed).count();
            let shards = directory.data_shards().count();
            (
                State::Healthy,
                format!("healthy: {shards} shards on {hosts} nodes have a leader and all their replicas"),
            )
        }
        None => (State::Unavailable, "unavailable: no edge serves clients".into()),
        Some(first) if is_serving => (State::Degraded, format!("degraded: {first}")),
        Some(first) => (State::Unavailable, format!("unavailable: {first}")),
    };
    Health { state, summary, problems }
}

fn without_leader(directory: &Directory, observed: &Observed, shard: &ShardEntry) -> String {
    let down = shard.replicas.iter().filter(|placed| observed.live(placed.node).is_none());
    let down: Vec<&str> = down.map(|placed| directory.nodes[&placed.node].name.as_str()).collect();
    let what = if shard.id == DIRECTORY {
        NO_COORDINATOR.into()
    } else {
        format!("shard {} has no leader", shard.id.0)
    };
    if down.is_empty() {
        format!("{what}. If that lasts, see `tigerctl shards` and the nodes' logs")
    } else {
        format!("{what}. Start {}", down.join(" and "))
    }
}

fn problem(directory: &Directory, node: &Seen) -> Option<String> {
    let (name, entry) = (&node.name, directory.node_named(&node.name));
    if node.replica_id.is_some() && entry.is_none() {
        return Some(format!("node {name} is not in the directory: run `tigerctl node add {name}`"));
    }
    if entry.is_some_and(|entry| entry.state == NodeState::Retiring) {
        return Some(format!("node {name} is being removed: `tigerctl node remove {name}` waits for that"));
    }
    let Some(status) = &node.status else {
        return Some(match (node.error.as_ref().filter(|_| node.is_rejected), entry) {
            (Some(cause), _) => format!("node {name} cannot be asked: {cause}"),
            (None, Some(_)) => {
                format!("node {name} is down: start it, or run `tigerctl node remove {name}` if it is lost")
            }
            (None, None) => format!("node {name} is down: start it"),
        });
    };
    Some(if status.stopping {
        format!("node {name} is stopping: start it again, and run `tigerctl wait {name}`")
    } else if node.report.is_none() {
        format!("node {name} runs a release without many shards: upgrade it")
    } else if status.draining {
        format!("node {name} is drained: restart it, or run `tigerctl undrain {name}`")
    } else if status.edge.as_ref().is_some_and(|edge| !edge.ready) {
        format!("the edge of node {name} is not ready: check its links, and read its log")
    } else {
        format!("node {name} refuses operator actions: {}", status.audit_problem.as_ref()?)
    })
}

/// Whether a replica is a voter that is up and has caught up.
pub fn counts(observed: &Observed, shard: ShardId, placed: &Placed, leader: &ReplicaReport) -> bool {
    observed.replica(shard, placed).is_some_and(|report| report.condition == Condition::Serving)
        && leader.voters.contains(&placed.id)
        && leader.caught_up.contains(&placed.id)
}

/// A shard that can spare fewer replicas than it should. A move that adds a replica before it removes one is no problem.
fn weakened(directory: &Directory, observed: &Observed, shard: &ShardEntry) -> Option<String> {
    let (_, leader) = observed.leader(shard)?;
    let (good, bad): (Vec<&Placed>, Vec<_>) =
        shard.replicas.iter().partition(|it| counts(observed, shard.id, it, leader));
    let wanted = shard.staying().count();
    let node = &directory.nodes[&bad.first().filter(|_| good.len() < wanted)?.node].name;
    Some(format!(
        "shard {} has {} of {wanted} replicas, without the one on node {node}: see `tigerctl rebalance`",
        shard.id.0,
        good.len()
    ))
}

/// Why a node has not caught up. `targets` gets each leader's commit from when the node's replica first takes part.
pub fn not_caught_up(
    directory: &Directory,
    name: &str,
    nodes: &[Seen],
    targets: &mut BTreeMap<ShardId, u64>,
) -> Option<String> {
    let Some(node) = nodes.iter().find(|node| node.name == name) else {
        return Some(format!("node {name} was removed"));
    };
    let Some(status) = node.status.as_ref().filter(|status| !status.stopping) else {
        targets.clear();
        return Some(format!(
            "waiting for node {name} to start ({})",
            node.error.as_deref().unwrap_or("it is stopping")
        ));
    };
    let (observed, entry) = (reported(directory, nodes), directory.node_named(name));
    if node.replica_id.is_some() && entry.is_none() {
        return problem(directory, node);
    }
    let hosted = entry.into_iter().flat_map(|entry| directory.replicas_on(entry.id));
    for (shard, placed) in hosted.filter(|(_, placed)| !placed.is_leaving) {
        let number = shard.id.0;
        let Some((_, leader)) = observed.leader(shard) else {
            return Some(format!("shard {number} has no leader"));
        };
        let report = observed.replica(shard.id, placed).filter(|it| it.view == leader.view);
        let Some(report) = report.filter(|_| counts(&observed, shard.id, placed, leader)) else {
            return Some(format!("node {name} has not caught up with shard {number}"));
        };
        let missing = targets.entry(shard.id).or_insert(leader.commit).saturating_sub(report.commit);
        if missing > 0 {
            return Some(format!("node {name} is {missing} ops behind on shard {number}"));
        }
    }
    let is_unready = !status.draining && status.edge.as_ref().is_some_and(|edge| !edge.ready);
    is_unready.then(|| format!("the edge of node {name} is not ready"))
}

/// For a draining node: whether a leadership is still to move off it, and whether it leads any shard.
pub fn leaderships(directory: &Directory, name: &str, nodes: &[Seen]) -> (bool, bool) {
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
