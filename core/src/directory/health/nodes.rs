//! Whether a node is ready: all its replicas are caught-up voters, and no replacement of them is unfinished.
//!
//! Invariant: a node decides that from its own report and its copy of the directory. It never waits for another node to be
//! ready, so nodes that start together cannot wait for each other.

use alloc::format;
use alloc::string::String;

use super::Finding;
use super::shards::Shard;
use super::view::{NodeView, Presence, ReplicaState, ReplicaView, Surveyed};
use crate::directory::balancer::title;
use crate::directory::state::{Directory, NodeState, Placed, ShardEntry};
use crate::types::ReplicaId;

/// Why a node that is up is not ready, by its own report. The text is meant for that node's probe.
#[must_use]
pub fn unready(directory: &Directory, node: &Surveyed) -> Option<Finding> {
    let (name, view) = (&node.name, node.view()?);
    let of_edge = |cause, remedy: &str| Some(Finding::degraded(cause, view.refuses_clients()?, remedy));
    if view.is_stopping {
        return of_edge("node_stopping", &format!("start it again, and run `tigerctl wait {name}`"));
    }
    if view.is_retired {
        return of_edge("node_retiring", "stop it when it has left");
    }
    if let Some(fact) = node.facts().find(|fact| fact.makes_unready()) {
        return fact.finding(name);
    }
    if view.awaits_directory {
        return Some(Finding::degraded("setting_up", "the node waits for the directory", CHECK_LINKS));
    }
    if let Some(finding) =
        node.id.filter(|id| directory.is_standby(*id)).and_then(|_| super::regions::of_standby(directory))
    {
        return Some(finding);
    }
    of_replicas(directory, node, view).or_else(|| {
        if view.is_draining {
            of_edge(Finding::DRAINED, &format!("restart it, or run `tigerctl undrain {name}`"))
        } else {
            of_edge("edge_not_ready", CHECK_LINKS)
        }
    })
}

const CHECK_LINKS: &str = "check its links, and read its log";

fn wait_for(node: &str) -> String {
    format!("run `tigerctl wait {node}`, and read its log if that fails")
}

fn of_replicas(directory: &Directory, node: &Surveyed, view: &NodeView) -> Option<Finding> {
    if !directory.exists() {
        // A standby that an operator has added is as it should be.
        return view
            .replicas
            .iter()
            .find_map(|it| of_replica(node, it, it.successors.contains(&it.id), false));
    }
    // No client needs the copies of a split yet.
    let needed =
        directory.replicas_on(node.id?).filter(|(shard, _)| directory.shards.contains_key(&shard.id));
    let problems = needed.filter_map(|(shard, placed)| {
        let unopened = ReplicaView { shard: shard.id, ..ReplicaView::default() };
        let replica = view.replica(shard.id, placed.id).unwrap_or(&unopened);
        if shard.replica(placed.id).is_none()
            && !matches!(replica.state, ReplicaState::Failed | ReplicaState::Lost)
        {
            return Some((replica.state, super::regions::of_mirror(replica)?));
        }
        let problem =
            of_replica(node, replica, !replica.voters.contains(&placed.id), is_replacing(shard, placed));
        Some((replica.state, problem?))
    });
    // A failure comes first, because waiting does not cure it.
    problems.min_by_key(|(state, _)| *state != ReplicaState::Failed).map(|(_, problem)| problem)
}

/// Whether this replica takes the place of one that may still be a voter, and so raise the quorum.
fn is_replacing(shard: &ShardEntry, placed: &Placed) -> bool {
    let precedes = |old: &Placed| {
        old.id < placed.id && (Some(placed) == shard.replicas.last() || old.node == placed.node)
    };
    shard.replicas.iter().any(|old| old.is_leaving && precedes(old))
}

fn of_replica(
    node: &Surveyed,
    replica: &ReplicaView,
    is_joining: bool,
    is_replacing: bool,
) -> Option<Finding> {
    let (cause, state) = match replica.state {
        ReplicaState::Failed => ("replica_failed", "has failed"),
        ReplicaState::Lost => ("replica_lost", "is lost or has left, and its replacement is unfinished"),
        ReplicaState::Starting => ("replica_behind", "is starting, or is in a view change"),
        ReplicaState::Fetching => ("replica_behind", "is fetching its state"),
        ReplicaState::NoQuorum => ("replica_cut_off", "reaches no quorum"),
        ReplicaState::CatchingUp => ("replica_behind", "is catching up"),
        ReplicaState::CaughtUp if is_joining => ("replica_joining", "does not vote yet"),
        ReplicaState::CaughtUp if is_replacing => ("replica_joining", "replaces one that has not left yet"),
        ReplicaState::CaughtUp => return None,
    };
    let remedy = match replica.state {
        ReplicaState::Failed => "correct what its log reports, and the replica starts again".into(),
        ReplicaState::Lost => "`tigerctl rebalance` shows what that waits for".into(),
        ReplicaState::NoQuorum => "start its peers, or check its links and the keys that it knows".into(),
        _ => wait_for(&node.name),
    };
    let detail = if replica.detail.is_empty() { String::new() } else { format!(" ({})", replica.detail) };
    Some(Finding::degraded(
        cause,
        &format!("the replica of {} {state}{detail}", title(replica.shard)),
        &remedy,
    ))
}

/// Why a node is not ready, by all reports: [`unready`], and what the node cannot know itself.
pub(super) fn problem(directory: &Directory, shards: &[Shard<'_>], node: &Surveyed) -> Option<Finding> {
    let name = &node.name;
    if let Some(outsider) = outsider(directory, shards, node) {
        return Some(outsider);
    }
    let refuses = matches!(node.presence, Presence::Refuses(_));
    if !refuses && node.id.is_some_and(|id| directory.is_lost(id)) {
        return super::regions::of_standby(directory);
    }
    match &node.presence {
        Presence::Unasked => return None,
        Presence::Down => return Some(down(directory, shards, node)),
        Presence::Refuses(cause) => {
            return Some(Finding::degraded("node_refuses", &format!("node {name} cannot be asked"), cause));
        }
        Presence::Up(_) => {}
    }
    let own = unready(directory, node);
    let is_caught_up = own.as_ref().is_none_or(|own| own.cause == Finding::DRAINED);
    if let Some(shard) = shards.iter().find(|shard| is_caught_up && shard.misses(node)) {
        let text = format!("node {name} has not caught up with a leader of {}", title(shard.id));
        return Some(Finding::degraded("replica_behind", &text, &wait_for(name)));
    }
    let own = own?;
    let text = match own.text.strip_prefix("the node ") {
        Some(predicate) => format!("node {name} {predicate}"),
        None if node.facts().any(|fact| fact.finding(name).as_ref() == Some(&own)) => return Some(own),
        None => format!("node {name} is not ready, because {}", own.text),
    };
    Some(Finding { text, ..own })
}

/// A configured node that is not part of the cluster.
fn outsider(directory: &Directory, shards: &[Shard<'_>], node: &Surveyed) -> Option<Finding> {
    let (name, id) = (&node.name, ReplicaId(node.id?.0));
    let (state, remedy) = if directory.exists() {
        let is_unlisted = directory.node_named(name).is_none();
        is_unlisted.then(|| ("is not in the directory", format!("run `tigerctl node add {name}`")))?
    } else {
        match shards.first()?.leader?.1 {
            leader if leader.voters.contains(&id) || leader.standbys.contains(&id) => return None,
            leader if id > leader.highest => {
                ("has not joined the shard", format!("run `tigerctl standby --replica {}`", id.0))
            }
            _ => ("was removed from the shard", "delete it from the configurations".into()),
        }
    };
    Some(Finding::degraded("node_outside", &format!("node {name} {state}"), &remedy))
}

fn down(directory: &Directory, shards: &[Shard<'_>], node: &Surveyed) -> Finding {
    let name = &node.name;
    let votes = |id| shards[0].leader.is_some_and(|(_, leader)| leader.voters.contains(&ReplicaId(id)));
    // Both commands need the quorums.
    let remedy = match node.id.filter(|_| shards.iter().all(Shard::has_quorum)) {
        Some(_) if directory.exists() => {
            format!(
                "start it, with an empty data folder if its disk is lost, or run `tigerctl node remove {name}`"
            )
        }
        Some(id) if votes(id.0) => format!("start it, or run `tigerctl replace {name}` if its disk is lost"),
        _ => "start it".into(),
    };
    Finding::degraded("node_down", &format!("node {name} is down"), &remedy)
}

pub(super) fn retirement(directory: &Directory, shards: &[Shard<'_>], node: &Surveyed) -> Option<Finding> {
    let name = &directory.node_named(&node.name).filter(|entry| entry.state == NodeState::Retiring)?.name;
    let remedy = if shards.iter().all(Shard::has_quorum) {
        format!("`tigerctl node remove {name}` waits for that")
    } else {
        "that continues when its shards have a quorum".into()
    };
    Some(Finding::degraded("node_retiring", &format!("node {name} is being removed"), &remedy))
}
