//! The choice of the nodes with which a process compares its time.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::Agent;
use crate::clock::NodeClock;
use crate::directory::state::{NodeId, NodeState};
use crate::order::Collect as _;
use crate::shard::map::{FIRST_SHARD, NODES};
use crate::types::{Address, ReplicaId};
use crate::wire::frame::Frame;

/// Only the nodes with the lowest ids are asked, so that the traffic is linear in the cluster's size.
const REFERENCES_MAX: usize = 9;

impl Agent {
    /// The sealed questions that `clock` has for other nodes now. Call it on every turn.
    pub fn compare_clocks(&self, clock: &mut NodeClock) -> Vec<Frame> {
        if !clock.take_due_comparison(self.directory().exists().then_some(self.now)) {
            return Vec::new();
        }
        let directory = self.directory();
        let nodes: BTreeSet<NodeId> = if directory.is_complete {
            // A region must keep a majority of its references when the other is lost.
            directory
                .nodes
                .values()
                .filter(|it| {
                    it.state != NodeState::Removed && directory.is_standby(it.id) == self.is_standby()
                })
                .map(|it| it.id)
                .collect_set()
        } else {
            self.config.nodes.iter().map(|it| it.id).collect_set()
        };
        let references: Vec<_> = nodes.iter().take(REFERENCES_MAX).map(|id| ReplicaId(id.0)).collect();
        // A frame between agents announces a directory. Without one, a node has the address of its only replica.
        let shard = if directory.exists() || self.config.shards.is_some() { NODES } else { FIRST_SHARD };
        let address = |id: NodeId| Address::Replica { shard, replica: ReplicaId(id.0) };
        clock.compare(
            (self.config.cluster, shard),
            self.node().map_or(self.config.address, address),
            &references,
        )
    }
}
