//! The first placement of a new cluster: the balancer's steps are applied to the plan, before any file exists.

use alloc::vec::Vec;
use core::time::Duration;

use super::forecast;
use crate::directory::observed::{Condition, Observed, ReplicaReport};
use crate::directory::state::{Change, Directory, NewShard, NodeId};
use crate::shard::map::FIRST_SHARD;
use crate::types::ReplicaId;

/// The limit on steps times nodes times shards. This runs on the event loop of a primary, which must not stall.
const WORK_MAX: usize = 1 << 17;

/// Rearranges `shards`, which are to be added to `directory`. The first shard runs already, and `first_leader` leads it.
pub(in crate::directory) fn balance_new(
    mut directory: Directory,
    mut observed: Observed,
    first_leader: NodeId,
    shards: &mut [NewShard],
) {
    directory
        .apply(&Change::AddShards { shards: shards.into() })
        .expect("they were placed in this directory");
    for shard in directory.data_shards() {
        let is_running = shard.id == FIRST_SHARD;
        let leads = |node| !is_running || node == first_leader;
        let Some(leader) = shard.replicas.iter().find(|placed| leads(placed.node)) else { continue };
        let Some(sighting) = observed.nodes.get_mut(&leader.node) else { continue };

        let voters: Vec<ReplicaId> = shard.replicas.iter().map(|placed| placed.id).collect();
        sighting.report.replicas.push(ReplicaReport {
            shard: shard.id,
            id: leader.id,
            condition: Condition::Serving,
            leads_for: Some(Duration::ZERO),
            highest: shard.highest,
            // The balancer counts a shard whose backups are behind, but does not move it.
            caught_up: if is_running { Vec::new() } else { voters.clone() },
            voters,
            ..ReplicaReport::default()
        });
    }

    let most = WORK_MAX / (directory.nodes.len() * directory.shards.len());
    let (_, directory, observed) = forecast(&directory, &observed, most);

    for shard in shards {
        let entry = &directory.shards[&shard.id];
        let mut nodes: Vec<NodeId> = entry.staying().map(|placed| placed.node).collect();
        assert!(nodes.len() == shard.replicas.len(), "a move keeps the number of replicas");

        // Replica 0 leads the first view.
        let leader = observed.leader(entry).map(|(node, _)| node);
        let at = nodes.iter().position(|node| Some(*node) == leader).unwrap_or(0);
        nodes.swap(0, at);
        shard.replicas = (0..).map(ReplicaId).zip(nodes).collect();
    }
}
