//! What the nodes' reports mean: whether the cluster is healthy, and whether one node has caught up.

use serde::Serialize;
use tigerchat_core::directory::Directory;

use super::fleet::{Seen, primary};
use super::shard_health;
use crate::server::control::protocol::ReplicaStatus;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    Healthy,
    /// It serves clients, but something needs attention.
    Degraded,
    Unavailable,
}

#[derive(Debug, Serialize)]
pub struct Health {
    pub state: State,
    /// The state and, unless it is healthy, the first problem.
    pub summary: String,
    /// The most urgent first, each with what to do.
    pub problems: Vec<String>,
}

pub fn serves(node: &Seen) -> bool {
    node.status.as_ref().is_some_and(|it| !it.is_leaving() && it.edge.as_ref().is_some_and(|edge| edge.ready))
}

pub fn of_cluster(directory: &Directory, nodes: &[Seen]) -> Health {
    if directory.exists() { shard_health::assess(directory, nodes) } else { assess(nodes) }
}

fn assess(nodes: &[Seen]) -> Health {
    let leader = primary(nodes);
    let mut by_urgency: Vec<&Seen> = nodes.iter().collect();
    by_urgency.sort_by_key(|node| node.status.is_some());
    let shard = leader.map(|(_, replica)| replica);
    let mut problems: Vec<String> = by_urgency.into_iter().filter_map(|node| problem(node, shard)).collect();
    let Some((leader, shard)) = leader else {
        problems.insert(0, without_primary(nodes));
        return Health {
            state: State::Unavailable,
            summary: format!("unavailable: {}", problems[0]),
            problems,
        };
    };
    let members = shard.voters.iter().chain(&shard.standbys);
    problems.extend(members.filter(|id| nodes.iter().all(|node| node.replica_id != Some(**id))).map(|id| {
        format!(
            "replica {id} belongs to no configured node: add its node to this configuration, repeat an interrupted \
             `tigerctl replace`, or run `tigerctl remove --replica {id}`"
        )
    }));
    let (state, summary) = match problems.first() {
        None => {
            let (voters, spare) = (shard.voters.len(), shard.voters.len().saturating_sub(shard.quorum));
            (
                State::Healthy,
                format!("healthy: node {} leads, and {spare} of {voters} voters may fail", leader.name),
            )
        }
        Some(first) if nodes.iter().any(serves) => (State::Degraded, format!("degraded: {first}")),
        Some(first) => (State::Unavailable, format!("unavailable: no edge serves clients; {first}")),
    };
    Health { state, summary, problems }
}

/// The cause, if no node answers.
pub fn all_silent(nodes: &[Seen]) -> Option<String> {
    let cause = match nodes.iter().find(|node| node.is_rejected).and_then(|node| node.error.as_ref()) {
        Some(cause) => format!("no node answers this operator: {cause}"),
        None => "no node answers: start the nodes, or check the route to their peer ports".into(),
    };
    nodes.iter().all(|node| node.status.is_none()).then_some(cause)
}

fn without_primary(nodes: &[Seen]) -> String {
    let down = nodes.iter().filter(|node| node.replica_id.is_some() && node.status.is_none());
    let down: Vec<&str> = down.map(|node| node.name.as_str()).collect();
    match all_silent(nodes) {
        Some(cause) => cause,
        _ if down.is_empty() => {
            "no replica leads: if that lasts, check the network between the nodes, and their logs".into()
        }
        _ => format!(
            "no replica leads: start {}; if the disks of a majority are lost, restore a backup",
            down.join(" and ")
        ),
    }
}

fn problem(node: &Seen, shard: Option<&ReplicaStatus>) -> Option<String> {
    let (name, cause) = (&node.name, node.error.as_deref().unwrap_or_default());
    let is_outside = |id: &u16| shard.is_some_and(|it| !it.voters.contains(id) && !it.standbys.contains(id));
    if let Some(id) = node.replica_id.filter(is_outside) {
        return Some(if shard.is_some_and(|shard| id > shard.highest) {
            format!("node {name} has not joined the shard: run `tigerctl standby --replica {id}`")
        } else {
            format!("node {name} was removed from the shard: delete it from the configurations")
        });
    }
    let Some(status) = &node.status else {
        let can_be_replaced =
            node.replica_id.zip(shard).is_some_and(|(id, shard)| shard.voters.contains(&id));
        return Some(if node.is_rejected {
            format!("node {name} cannot be asked: {cause}")
        } else if can_be_replaced {
            format!("node {name} is down: start it, or run `tigerctl replace {name}` if its disk is lost")
        } else {
            format!("node {name} is down: start it")
        });
    };
    Some(if status.stopping {
        format!("node {name} is stopping: start it again, and run `tigerctl wait {name}`")
    } else if let Some(state) = status.replica.as_ref().and_then(|replica| behind(replica, shard?)) {
        format!("node {name} {state}: run `tigerctl wait {name}`, and read its log if that fails")
    } else if status.draining {
        format!("node {name} is drained: restart it, or run `tigerctl undrain {name}`")
    } else if shard.is_some() && status.edge.as_ref().is_some_and(|edge| !edge.ready) {
        format!("the edge of node {name} has no session with the shard: check its links, and read its log")
    } else {
        format!("node {name} refuses operator actions: {}", status.audit_problem.as_ref()?)
    })
}

/// What keeps a replica from counting, as a predicate.
fn behind(replica: &ReplicaStatus, shard: &ReplicaStatus) -> Option<String> {
    Some(if let Some(transfer) = &replica.transfer {
        format!("is fetching its state ({transfer})")
    } else if !replica.in_service || replica.view != shard.view {
        "has not joined the current view".into()
    } else if !replica.is_caught_up() {
        format!("is {} ops behind", replica.lag)
    } else if shard.successors.contains(&replica.id) {
        "does not vote yet".into()
    } else {
        return None;
    })
}

/// Why a node has not caught up. `target` is set to the primary's commit when the node first takes part, so that a node
/// under load does not chase a moving one.
pub fn not_caught_up(name: &str, nodes: &[Seen], target: &mut Option<u64>) -> Option<String> {
    let node = nodes.iter().find(|node| node.name == name).expect("the name was checked");
    let Some(status) = node.status.as_ref().filter(|status| !status.stopping) else {
        *target = None;
        return Some(format!(
            "waiting for node {name} to start ({})",
            node.error.as_deref().unwrap_or("it is stopping")
        ));
    };
    let Some((_, shard)) = primary(nodes) else { return Some("no replica leads".into()) };
    if let Some(replica) = &status.replica {
        if let Some(state) = behind(replica, shard) {
            return Some(format!("node {name} {state}"));
        }
        let missing = target.get_or_insert(shard.commit).saturating_sub(replica.commit);
        if missing > 0 {
            return Some(format!("node {name} is {missing} ops behind"));
        }
    }
    let lacks_session = !status.draining && status.edge.as_ref().is_some_and(|edge| !edge.ready);
    lacks_session.then(|| format!("the edge of node {name} has no session with the shard"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::control::protocol::{EdgeStatus, NodeStatus};

    fn cluster() -> Vec<Seen> {
        let node = |(id, name): (u16, &str)| {
            let (voters, is_primary) = (vec![0, 1, 2], id == 0);
            let base =
                ReplicaStatus { in_service: true, commit: 50, highest: 2, quorum: 2, ..Default::default() };
            let replica = Some(ReplicaStatus { id, is_primary, voters, ..base });
            let edge = Some(EdgeStatus { ready: true, ..EdgeStatus::default() });
            let status = Some(NodeStatus { replica, edge, ..NodeStatus::default() });
            Seen { name: name.into(), replica_id: Some(id), status, ..Seen::default() }
        };
        (0..).zip(["a", "b", "c"]).map(node).collect()
    }

    fn replica(node: &mut Seen) -> &mut ReplicaStatus {
        node.status.as_mut().unwrap().replica.as_mut().unwrap()
    }

    #[test]
    fn the_summary_names_the_most_urgent_problem_and_its_remedy() {
        let mut nodes = cluster();
        assert_eq!(assess(&nodes).summary, "healthy: node a leads, and 1 of 3 voters may fail");
        nodes[1].status.as_mut().unwrap().draining = true;
        assert!(assess(&nodes).summary.ends_with("`tigerctl undrain b`"));
        nodes[2].status = None;
        assert!(assess(&nodes).summary.starts_with("degraded: node c is down"));
        nodes[1].status = None;
        replica(&mut nodes[0]).in_service = false;
        assert!(assess(&nodes).summary.starts_with("unavailable: no replica leads: start b and c"));
    }

    #[test]
    fn a_node_has_caught_up_when_it_reaches_the_commit_from_when_it_joined() {
        let (mut nodes, mut target) = (cluster(), None);
        replica(&mut nodes[1]).commit = 40;
        assert_eq!(not_caught_up("b", &nodes, &mut target).unwrap(), "node b is 10 ops behind");
        (replica(&mut nodes[0]).commit, replica(&mut nodes[1]).commit) = (60, 50);
        assert_eq!(not_caught_up("b", &nodes, &mut target), None);
        nodes[1].status.as_mut().unwrap().stopping = true;
        assert!(not_caught_up("b", &nodes, &mut target).is_some());
    }
}
