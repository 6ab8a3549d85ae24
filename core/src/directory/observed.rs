//! What nodes report about themselves and their replicas, and the coordinator's view of all reports.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::codec::{Field, fields, variants};
use super::state::{NodeId, Placed};
use crate::order::Collect as _;
use crate::shard::map::DIRECTORY;
use crate::types::{ReplicaId, ShardId, TenantId};
use crate::wire::codec::Malformed;

/// A node counts as down after this long without a heartbeat.
pub(super) const SILENT: Duration = Duration::from_millis(1_500);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Condition {
    /// It is being opened, waits for its peers, or is catching up.
    #[default]
    Starting,
    /// It takes part in a view, and has its state.
    Serving,
    /// It has stopped or does not respond. Its node tries to start it again.
    Failed,
    /// It can never serve again under its id, for example because its data file was lost.
    Lost,
}
variants!(Condition: 1 => Starting {}, 2 => Serving {}, 3 => Failed {}, 4 => Lost {});

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaReport {
    pub shard: ShardId,
    pub id: ReplicaId,
    pub condition: Condition,
    /// For how long it has been failing, over all restarts.
    pub failed_for: Duration,
    pub view: u64,
    pub commit: u64,
    /// For how long it has been the primary, if it is and reaches a quorum.
    pub leads_for: Option<Duration>,
    /// The config number, and what that configuration says.
    pub config: u32,
    pub highest: ReplicaId,
    pub voters: Vec<ReplicaId>,
    pub standbys: Vec<ReplicaId>,
    /// The voters that it takes both to commit and to choose a primary.
    pub quorum: u8,
    /// On the primary, the members that are alive and caught up.
    pub caught_up: Vec<ReplicaId>,
    /// Commands per second, averaged over about ten seconds.
    pub load: u32,
    /// The version of the directory whose bucket ranges are all in the shard's log. Zero while it accepts any room.
    pub ranges_through: u64,
    /// While the directory is being set up: tenants that have rooms here, but no range. During a split: its progress.
    pub strays: Vec<TenantId>,
}
fields!(ReplicaReport:
    shard, id, condition, failed_for, view, commit, leads_for, config, highest, voters, standbys, quorum, caught_up,
    load, ranges_through, strays
);

impl ReplicaReport {
    /// Whether a replica is not in the shard, and can never join it.
    #[must_use]
    pub fn excludes(&self, id: ReplicaId) -> bool {
        id <= self.highest && !self.voters.contains(&id) && !self.standbys.contains(&id)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeReport {
    /// Its version of the directory.
    pub version: u64,
    pub is_draining: bool,
    pub clients: u64,
    /// The memory that its replicas may take together.
    pub memory_mib: u64,
    pub replicas: Vec<ReplicaReport>,
}
fields!(NodeReport: version, is_draining, clients, memory_mib, replicas);

impl NodeReport {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.to_bytes()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        Self::from_bytes(bytes)
    }
}

/// A node's last report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sighting {
    /// Its age, or for a node that has sent none, how long it has been waited for.
    pub silent: Duration,
    /// For how long the node has been up without interruption. `None` if it is down.
    pub up_for: Option<Duration>,
    pub report: NodeReport,
}
fields!(Sighting: silent, up_for, report);

/// The state of the cluster as one node sees it. Only the nodes with a replica of the directory get all reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observed {
    pub nodes: BTreeMap<NodeId, Sighting>,
    /// Leader transfers that were ordered recently, and are not to be repeated yet. With the complement of a shard's number, an
    /// entry says that the node's disk has no space for a file of that shard.
    pub barred: Vec<(ShardId, NodeId)>,
}

/// The entry of [`Observed::barred`] for a file that does not fit. That of the directory is small, and stands for any.
pub(super) fn unfit(shard: ShardId, node: NodeId) -> (ShardId, NodeId) {
    (ShardId(!shard.0), node)
}

impl Observed {
    pub(super) fn has_space(&self, shard: ShardId, node: NodeId) -> bool {
        !self.barred.contains(&unfit(shard, node))
    }

    /// Whether a node's disk is nearly full.
    pub(super) fn is_short(&self, node: NodeId) -> bool {
        !self.has_space(DIRECTORY, node)
    }

    /// The sighting of a node that is up.
    #[must_use]
    pub fn live(&self, node: NodeId) -> Option<&Sighting> {
        self.nodes.get(&node).filter(|sighting| sighting.up_for.is_some())
    }

    /// The report of a replica whose node is up.
    #[must_use]
    pub fn replica(&self, shard: ShardId, placed: &Placed) -> Option<&ReplicaReport> {
        self.live(placed.node)?
            .report
            .replicas
            .iter()
            .find(|report| (report.shard, report.id) == (shard, placed.id))
    }

    /// A shard's primary and its node. Of several, it is the one with the newest view.
    #[must_use]
    pub fn leader(&self, shard: &super::ShardEntry) -> Option<(NodeId, &ReplicaReport)> {
        let reports =
            shard.replicas.iter().filter_map(|placed| Some((placed.node, self.replica(shard.id, placed)?)));
        reports.filter(|(_, report)| report.leads_for.is_some()).max_by_key(|(_, report)| report.view)
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        (self.nodes.clone().into_iter().collect::<Vec<_>>(), self.barred.clone()).to_bytes()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let (nodes, barred): (Vec<(NodeId, Sighting)>, _) = Field::from_bytes(bytes)?;
        Ok(Self { nodes: nodes.into_iter().collect_map(), barred })
    }
}
