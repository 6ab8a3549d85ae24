//! A recovery as the operator signs it, and the survivors that it is planned from.

use serde::{Deserialize, Serialize};
use tigerchat_core::directory::{Directory, Recovery};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::order::Collect as _;
use tigerchat_core::shard::lineage::{Fork, ForkPlan, Survivor};
use tigerchat_core::types::{ReplicaId, ShardId};
use tigerchat_runtime::input::parse::parse_cluster;

use crate::config::replica_ids::ReplicaIds;
use crate::control::protocol::Refusal;

/// A [`Recovery`], with its nodes by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Order {
    pub shard: u32,
    pub id: String,
    pub op: u64,
    pub source: Option<u16>,
    pub first: u16,
    pub nodes: Vec<String>,
    pub generation: u64,
}

fn invalid() -> Refusal {
    Refusal::new(ErrorCode::RecoveryImpossible, "the plan names an unknown node or an invalid id")
}

impl Order {
    pub fn new(plan: &ForkPlan, nodes: Vec<String>, generation: u64) -> Self {
        let (Fork { shard, op, id, .. }, source) = (plan.fork, plan.source.map(|id| id.0));
        Self { shard: shard.0, id: id.to_string(), op, source, first: plan.first.0, nodes, generation }
    }

    pub fn plan(&self) -> Result<ForkPlan, Refusal> {
        let fork = Fork::new(ShardId(self.shard), self.op, parse_cluster(&self.id).map_err(|_| invalid())?);
        ForkPlan::from_parts(fork, self.source.map(ReplicaId), ReplicaId(self.first), self.nodes.len())
            .ok_or_else(invalid)
    }

    pub(crate) fn recovery(&self, directory: &Directory) -> Result<Recovery, Refusal> {
        let nodes = self.nodes.iter().map(|name| Some(directory.node_named(name)?.id));
        Ok(Recovery::new(self.plan()?, nodes.collect::<Option<_>>().ok_or_else(invalid)?, self.generation))
    }

    pub fn replica_ids(&self) -> ReplicaIds {
        self.nodes.iter().cloned().zip(self.first..=u16::MAX).collect_map()
    }
}

/// One data file of a shard on a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Assessed {
    pub file: String,
    /// It was made from a backup.
    pub is_uploaded: bool,
    /// The numbers of a [`Survivor`], or why the file cannot be forked.
    result: Result<([u16; 2], [u64; 4]), String>,
}

impl Assessed {
    pub fn new(file: String, is_uploaded: bool, result: Result<Survivor, String>) -> Self {
        let numbers =
            |it: Survivor| ([it.replica.0, it.highest.0], [it.view, it.head, it.time, it.committed]);
        Self { file, is_uploaded, result: result.map(numbers) }
    }

    pub fn survivor(&self) -> Result<Survivor, String> {
        let ((ids, numbers), mut it) = (self.result.clone()?, Survivor::default());
        ([it.replica, it.highest], [it.view, it.head, it.time, it.committed]) = (ids.map(ReplicaId), numbers);
        Ok(it)
    }
}
