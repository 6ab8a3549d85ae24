//! Where the cluster's replicas and leaders are, as this node knows it: its gauges, and the JSON for the console.

use std::sync::Arc;

use serde_json::Value;
use tigerchat_core::directory::{
    Condition, Directory, MirrorReport, NodeEntry, NodeId, NodeReport, NodeState, Observed, Placed,
    ShardCopy, ShardEntry, balancer,
};
use tigerchat_core::shard::map::{DIRECTORY, FIRST_SHARD};
use tigerchat_runtime::object;

use super::snapshot::Snapshot;

/// A copy of the agent's state.
#[derive(Debug)]
pub struct Placement {
    /// `None` on a node that only has an edge.
    pub node: Option<NodeId>,
    pub directory: Arc<Directory>,
    /// Empty unless this node has a replica of the directory.
    pub observed: Observed,
    pub report: NodeReport,
    pub coordinates: bool,
    /// Steps of the balancer that this process has taken.
    pub steps: u64,
    pub loops: usize,
}

impl Placement {
    pub fn collect(&self, out: &mut Snapshot) {
        let Self { directory, report, .. } = self;
        let mut add = |name, help, value: usize| out.add(name, help, &[], value as u64);
        let of_data = || report.replicas.iter().filter(|replica| replica.shard != DIRECTORY);
        let failed =
            report.replicas.iter().filter(|it| matches!(it.condition, Condition::Failed | Condition::Lost));
        add(
            "directory_shards",
            "Shards in the directory, without its own group.",
            directory.data_shards().count(),
        );
        add("node_replicas", "Replicas on this node, without the directory's.", of_data().count());
        add(
            "node_leaders",
            "Those of them that lead their shard.",
            of_data().filter(|it| it.leads_for.is_some()).count(),
        );
        add(
            "node_replicas_failed",
            "Replicas on this node that have stopped or do not respond.",
            failed.count(),
        );
        add("node_loops", "Event loops that run replicas, the main one included.", self.loops);
        out.add(
            "directory_version",
            "This node's version of the directory; 0 without one.",
            &[],
            directory.version,
        );
        out.add("directory_is_coordinator", "1 if this node runs the balancer.", &[], self.coordinates);
        out.add("balancer_steps_total", "Steps that this node took as the coordinator.", &[], self.steps);
        for shard in directory.shards.keys().chain((!directory.exists()).then_some(&FIRST_SHARD)) {
            out.add("shard_exists", "1 for each shard of the cluster.", &[("shard", &shard.0)], true);
        }
        self.collect_mirrors(out);
    }

    fn collect_mirrors(&self, out: &mut Snapshot) {
        for (shard, lag) in
            self.report.replicas.iter().filter_map(|it| Some((it.shard.0, MirrorReport::of(it)?.lag?)))
        {
            out.add(
                "mirror_lag_seconds",
                "This node's mirror has all that was committed this long ago.",
                &[("shard", &shard)],
                lag,
            );
        }
        let mut behind = 0;
        for shard in self.directory.data_shards().filter(|_| self.coordinates) {
            let Some(copy) = self.copy_of(shard) else { break };
            behind += copy.wanted.saturating_sub(copy.current) as u64;
            let help = "Committed ops that no majority of the mirrors is known to have.";
            out.add("standby_lag_ops", help, &[("shard", &shard.id.0)], copy.commit - copy.copied);
        }
        out.add(
            "standby_mirrors_behind",
            "Mirrors that are missing, out of contact or over 5 s behind.",
            &[],
            behind,
        );
    }

    fn copy_of(&self, shard: &ShardEntry) -> Option<ShardCopy> {
        (self.directory.standby().is_some() && self.observes() && shard.id != DIRECTORY)
            .then(|| ShardCopy::of(&self.directory, &self.observed, shard))
    }

    /// Whether this node gets the reports of all nodes.
    pub(crate) fn observes(&self) -> bool {
        !self.observed.nodes.is_empty()
    }

    /// `null` without a directory. What this node cannot observe is `null` too.
    pub(crate) fn to_json(&self) -> Value {
        let directory = &*self.directory;
        if !directory.exists() {
            return Value::Null;
        }
        let listed = directory.nodes.values().filter(|node| node.state != NodeState::Removed);
        let tenants = directory.tenants.iter().map(|tenant| {
            let shards: Vec<u32> = tenant.shards.iter().map(|shard| shard.0).collect();
            object!({"id": tenant.id.0, "name": tenant.name, "shards": shards, "dedicated": tenant.is_dedicated, "ready": tenant.is_ready})
        });
        let plan = self.observes().then(|| balancer::plan(directory, &self.observed));
        object!({
            "version": directory.version,
            "node": self.node.map(|node| node.0),
            "coordinates": self.coordinates,
            "observes": self.observes(),
            "paused": directory.settings.is_paused,
            "preferred_zone": directory.settings.preferred_zone,
            "nodes": listed.map(|node| self.node_json(node)).collect::<Value>(),
            "shards": directory.shards.values().map(|shard| self.shard_json(shard)).collect::<Value>(),
            "tenants": tenants.collect::<Value>(),
            "plan": plan.map(|plan| object!({"next": plan.next.map(|step| step.reason), "waits": plan.waits})),
        })
    }

    fn node_json(&self, node: &NodeEntry) -> Value {
        let live = self.observed.live(node.id).map(|sighting| &sighting.report);
        object!({
            "id": node.id.0,
            "name": node.name,
            "zone": node.zone,
            "state": if node.state == NodeState::Active { "active" } else { "retiring" },
            "up": self.observes().then_some(live.is_some()),
            "draining": live.map(|report| report.is_draining),
            "clients": live.map(|report| report.clients),
        })
    }

    fn shard_json(&self, shard: &ShardEntry) -> Value {
        let report = |placed: &Placed| match self.node {
            Some(own) if own == placed.node => {
                self.report.replicas.iter().find(|it| (it.shard, it.id) == (shard.id, placed.id))
            }
            _ => self.observed.replica(shard.id, placed),
        };
        let replicas = shard.replicas.iter().map(|placed| {
            let condition = report(placed).map(|report| match report.condition {
                Condition::Starting => "starting",
                Condition::Serving => "serving",
                Condition::Failed => "failed",
                Condition::Lost => "lost",
            });
            object!({"id": placed.id.0, "node": placed.node.0, "leaving": placed.is_leaving, "condition": condition})
        });
        let reports = shard.replicas.iter().filter_map(|placed| Some((placed.node, report(placed)?)));
        let leader = reports.filter(|(_, it)| it.leads_for.is_some()).max_by_key(|(_, it)| it.view);
        object!({
            "id": shard.id.0,
            "leader": leader.map(|(node, _)| node.0),
            "load": leader.map(|(_, report)| report.load),
            "replicas": replicas.collect::<Value>(),
            "standby": self.copy_of(shard).map(|it| object!({"current": it.current, "wanted": it.wanted, "lag_seconds": it.lag.map(|lag| lag.as_secs_f64())})),
        })
    }
}
