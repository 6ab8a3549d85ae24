//! What an operator learns by asking every node for its status.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use crate::directory::health::UPDATE_KEYS;
use crate::directory::{Directory, NodeReport, Observed, Refusal, ReplicaReport, Sighting, quorum_answers};
use crate::errors::ErrorCode;
use crate::order::Collect as _;
use crate::types::ShardId;

/// The members of a cluster's only shard, as one replica knows them.
#[derive(Clone, Debug, Default)]
pub struct KnownMembers {
    pub voters: Vec<u16>,
    /// The standbys that replace a voter.
    pub successors: Vec<u16>,
    pub highest: u16,
}

#[derive(Clone, Debug, Default)]
pub struct NodeAnswer {
    pub name: String,
    /// Its replica id according to the configuration. An edge-only node has none.
    pub replica_id: Option<u16>,
    /// It runs, but does not accept the operator's key, or has a key that the operator lacks. It may still serve clients.
    pub has_other_keys: bool,
    /// Whether it has answered. The fields below are empty otherwise.
    pub is_up: bool,
    /// The product version.
    pub version: String,
    pub report: Option<NodeReport>,
    pub members: Option<KnownMembers>,
    /// Its edge should serve, and is not ready.
    pub lacks_session: bool,
}

impl NodeAnswer {
    /// Why a command cannot ask this node although it runs, and the remedy.
    #[must_use]
    pub fn key_mismatch(&self) -> Option<String> {
        self.has_other_keys.then(|| {
            format!(
                "node {} runs, but it and this operator know different keys: use the operator's current folder, or \
                 {UPDATE_KEYS}, or stop it",
                self.name
            )
        })
    }
}

#[derive(Clone, Debug, Default)]
pub struct Survey {
    pub nodes: Vec<NodeAnswer>,
}

impl Survey {
    #[must_use]
    pub fn observed(&self, directory: &Directory) -> Observed {
        let sighting = |node: &NodeAnswer| {
            let id = directory.node_named(&node.name)?.id;
            let report = node.report.clone()?;
            Some((id, Sighting { silent: Duration::ZERO, up_for: Some(Duration::MAX), report }))
        };
        Observed { nodes: self.nodes.iter().filter_map(sighting).collect_map(), barred: Vec::new() }
    }

    #[must_use]
    pub fn is_up(&self, name: &str) -> bool {
        self.nodes.iter().any(|node| node.name == name && node.is_up)
    }

    /// Call it before a recovery. A node that cannot be asked looks lost, although it may have the best copy, or be part of
    /// a quorum that serves.
    pub fn require_known_keys(&self) -> Result<(), Refusal> {
        let mut hosts = self.nodes.iter().filter(|node| node.replica_id.is_some());
        match hosts.find_map(NodeAnswer::key_mismatch) {
            Some(mismatch) => Err(Refusal::new(ErrorCode::RecoveryImpossible, mismatch)),
            None => Ok(()),
        }
    }

    /// The nodes that answer and can have replicas.
    pub(super) fn hosts(&self) -> impl Iterator<Item = &NodeAnswer> {
        self.nodes.iter().filter(|node| node.replica_id.is_some() && node.is_up)
    }

    /// The reports of a shard's current replicas.
    pub(super) fn reports(&self, directory: &Directory, shard: ShardId) -> Vec<&ReplicaReport> {
        let entry = directory.shards.get(&shard);
        let all = self.nodes.iter().flat_map(|node| &node.report).flat_map(|report| &report.replicas);
        all.filter(|it| it.shard == shard && entry.is_none_or(|entry| entry.replica(it.id).is_some()))
            .collect()
    }

    pub(super) fn can_elect(&self, directory: &Directory, shard: ShardId) -> bool {
        match directory.shards.get(&shard) {
            Some(entry) => directory.can_elect(&self.observed(directory), entry),
            None => quorum_answers(self.reports(directory, shard).into_iter()),
        }
    }
}
