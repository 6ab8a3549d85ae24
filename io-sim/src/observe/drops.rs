//! Whether a shard has had a leader between the drop of a replica and the deletion of its file.

use std::collections::BTreeMap;

use tigerchat_core::directory::{NodeId, NodeState, Notice};
use tigerchat_core::types::{ReplicaId, ShardId};

use crate::observe::record::Record;
use crate::world::World;
use crate::world::network::Place;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct File {
    host: Place,
    shard: ShardId,
    replica: ReplicaId,
}

/// For each file whose drop its node has stored, whether the shard has had a leader since.
#[derive(Default)]
pub(crate) struct Drops(BTreeMap<File, bool>);

impl Drops {
    pub(crate) fn observe_notice(&mut self, notice: &Notice) {
        let Notice::Report(report) = notice else { return };

        for (file, has_had_leader) in &mut self.0 {
            *has_had_leader |= file.shard == report.shard && report.leads_for.is_some();
        }
    }
}

impl World<'_> {
    /// Call it when a node stores its log.
    pub(crate) fn observe_drops(&mut self, host: Place) {
        let dropped = self.agent(host).expect("it runs").log().dropped().to_vec();

        for (node, (shard, replica)) in dropped {
            if usize::from(node.0) == host && self.file_on(host, (shard, replica)).is_some() {
                let has_leader = self.is_leader_reported(shard);
                *self.cluster.seen.drops.0.entry(File { host, shard, replica }).or_default() |= has_leader;
            }
        }
    }

    pub(crate) fn observe_deletion(&mut self, host: Place, shard: ShardId, replica: ReplicaId) {
        let has_had_leader = self.cluster.seen.drops.0.remove(&File { host, shard, replica });

        let node = NodeId(host as u16);
        let directory = self.agent(host).expect("it runs").directory();
        let is_active = directory.nodes.get(&node).is_some_and(|it| it.state == NodeState::Active);
        let must_wait = is_active || directory.is_upgraded();
        let has_rooms = directory.data_shards().any(|it| it.id == shard);
        if has_had_leader == Some(false) && must_wait && has_rooms {
            self.record(Record::DeletedWithoutLeader { node, shard });
        }
    }

    fn is_leader_reported(&self, shard: ShardId) -> bool {
        let agents = self.cluster.machines.iter().filter_map(|machine| machine.agent.as_ref());
        let mut reports = agents.flat_map(|agent| agent.report().replicas);
        reports.any(|report| report.shard == shard && report.leads_for.is_some())
    }
}
