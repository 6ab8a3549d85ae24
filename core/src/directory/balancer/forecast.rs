//! The steps that the balancer would take if each succeeded and nothing else happened.

use alloc::vec::Vec;
use core::time::Duration;

use super::{Action, Balancer, Step, plan};
use crate::directory::observed::{Condition, Observed, ReplicaReport};
use crate::directory::state::{Change, Directory, NodeId, ShardEntry};
use crate::types::{ReplicaId, ShardId};

/// Up to `most` steps, as if the balancer were not paused. Also returns the state after them.
#[must_use]
pub fn forecast(directory: &Directory, observed: &Observed, most: usize) -> (Vec<Step>, Directory, Observed) {
    let (mut directory, mut observed, mut steps) = (directory.clone(), observed.clone(), Vec::new());
    directory.settings.is_paused = false;
    observed.barred.clear();
    observed.nodes.values_mut().for_each(|node| node.up_for = node.up_for.map(|_| Duration::MAX));
    while steps.len() < most {
        let balancer = Balancer { directory: &directory, observed: &observed, waits: Vec::new() };
        let ends = |it: &&ShardEntry| {
            it.is_moving() && balancer.stalled(it).is_none() && balancer.cancel_move(it).is_none()
        };
        let moving: Vec<ShardId> = directory.shards.values().filter(ends).map(|shard| shard.id).collect();
        moving.into_iter().for_each(|shard| end_move(&mut directory, &mut observed, shard));

        // A node's removal waits until the node has applied all changes.
        observed.nodes.values_mut().for_each(|node| node.report.version = directory.version);
        let Some(step) = plan(&directory, &observed).next else { break };
        match &step.action {
            Action::Change(change) => directory.apply(change).expect("the balancer makes valid changes"),
            Action::Transfer(transfers) => {
                transfers
                    .iter()
                    .for_each(|it| lead(&directory, &mut observed, it.shard, (it.to, it.replica)));
            }
        }
        steps.push(step);
    }
    (steps, directory, observed)
}

/// Assumes that a shard with a leader completes its moves.
fn end_move(directory: &mut Directory, observed: &mut Observed, id: ShardId) {
    let shard = directory.shards[&id].clone();
    let Some((_, leader)) = observed.leader(&shard) else { return };
    let is_new = |replica: &ReplicaId| !leader.voters.contains(replica);
    let serves = |placed: &&crate::directory::Placed| {
        observed.live(placed.node).is_some() && (is_new(&placed.id) || leader.caught_up.contains(&placed.id))
    };
    let serving: Vec<_> = shard.staying().filter(serves).copied().collect();
    let Some(next) = serving.iter().find(|placed| placed.id == leader.id).or(serving.first()) else { return };
    let (voters, caught_up) =
        (shard.staying().map(|it| it.id).collect(), serving.iter().map(|it| it.id).collect());
    let model =
        ReplicaReport { highest: shard.highest, voters, standbys: Vec::new(), caught_up, ..leader.clone() };
    for placed in &shard.replicas {
        let Some(node) = observed.nodes.get_mut(&placed.node) else { continue };
        if placed.is_leaving || serving.contains(placed) {
            node.report.replicas.retain(|report| (report.shard, report.id) != (id, placed.id));
        }
        if serving.contains(placed) {
            let leads_for = model.leads_for.filter(|_| placed == next);
            node.report.replicas.push(ReplicaReport {
                id: placed.id,
                condition: Condition::Serving,
                leads_for,
                ..model.clone()
            });
        }
    }
    for placed in shard.replicas.iter().filter(|placed| placed.is_leaving) {
        directory.apply(&Change::Drop { shard: id, replica: placed.id }).expect("it is leaving");
    }
}

fn lead(directory: &Directory, observed: &mut Observed, shard: ShardId, (node, id): (NodeId, ReplicaId)) {
    let Some(leader) = observed.leader(&directory.shards[&shard]).map(|(_, report)| report.clone()) else {
        return;
    };
    for (at, sighting) in &mut observed.nodes {
        let reports = &mut sighting.report.replicas;
        reports.iter_mut().filter(|report| report.shard == shard).for_each(|report| report.leads_for = None);
        if *at == node {
            reports.retain(|report| (report.shard, report.id) != (shard, id));
            reports.push(ReplicaReport {
                id,
                view: leader.view + 1,
                leads_for: Some(Duration::ZERO),
                ..leader.clone()
            });
        }
    }
}
