//! A recovery as the operator signs it, and the survivors that it is planned from.

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use tigerchat_core::directory::{Directory, Recovery};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::order::Collect as _;
use tigerchat_core::shard::lineage::{Fork, ForkPlan, LogTail, Survivor};
use tigerchat_core::types::{ReplicaId, ShardId};
use tigerchat_runtime::input::parse::{parse_cluster, parse_hex};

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
    /// The plan's tail in hexadecimal digits. It is empty while a node may run version 0.1.2.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub tail: String,
}

fn invalid() -> Refusal {
    Refusal::new(ErrorCode::RecoveryImpossible, "the plan names an unknown node or an invalid id")
}

fn encode_tail(tail: &LogTail) -> String {
    if tail.is_empty() { String::new() } else { HEXLOWER.encode(tail.0.map(u64::to_le_bytes).as_flattened()) }
}

fn decode_tail(text: &str) -> Option<LogTail> {
    if text.is_empty() {
        return Some(LogTail::default());
    }
    let bytes: [u8; size_of::<LogTail>()] = parse_hex(text)?;
    let (numbers, _) = bytes.as_chunks();
    Some(LogTail(std::array::from_fn(|at| u64::from_le_bytes(numbers[at]))))
}

impl Order {
    pub fn new(plan: &ForkPlan, nodes: Vec<String>, generation: u64) -> Self {
        let (Fork { shard, op, id, .. }, source) = (plan.fork, plan.source.map(|id| id.0));
        Self {
            shard: shard.0,
            id: id.to_string(),
            op,
            source,
            first: plan.first.0,
            nodes,
            generation,
            tail: encode_tail(&plan.tail),
        }
    }

    pub fn of(recovery: &Recovery, directory: &Directory) -> Self {
        let names = recovery.nodes.iter().map(|node| directory.nodes[node].name.clone());
        Self::new(&recovery.plan, names.collect(), recovery.generation)
    }

    pub fn plan(&self) -> Result<ForkPlan, Refusal> {
        let fork = Fork::new(ShardId(self.shard), self.op, parse_cluster(&self.id).map_err(|_| invalid())?);
        let mut plan =
            ForkPlan::from_parts(fork, self.source.map(ReplicaId), ReplicaId(self.first), self.nodes.len())
                .ok_or_else(invalid)?;
        plan.tail = decode_tail(&self.tail).ok_or_else(invalid)?;
        Ok(plan)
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
    /// Version 0.1.2 sends none.
    #[serde(default)]
    tail: String,
}

impl Assessed {
    pub fn new(file: String, is_uploaded: bool, result: Result<Survivor, String>) -> Self {
        let numbers =
            |it: Survivor| ([it.replica.0, it.highest.0], [it.view, it.head, it.time, it.committed]);
        let tail = result.as_ref().map(|it| encode_tail(&it.tail)).unwrap_or_default();
        Self { file, is_uploaded, result: result.map(numbers), tail }
    }

    pub fn survivor(&self) -> Result<Survivor, String> {
        let ((ids, numbers), mut it) = (self.result.clone()?, Survivor::default());
        ([it.replica, it.highest], [it.view, it.head, it.time, it.committed]) = (ids.map(ReplicaId), numbers);
        it.tail = decode_tail(&self.tail).unwrap_or_default();
        Ok(it)
    }
}
