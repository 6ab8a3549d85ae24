//! The forks of a cluster's shards, and the cluster id that clients see because of them.
//!
//! Invariant: under one such id, a position of a room has one chain value. A fork may reuse ops and sequence numbers, so
//! each fork changes the id.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::types::{ClusterId, ShardId};

/// A point from which a shard's log continues in a new replication group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fork {
    pub shard: ShardId,
    /// The last op that is certainly the same before and after the fork. Some later ones may have been kept too.
    pub op: u64,
    /// The cluster id that clients see from this fork on. It is random.
    pub id: ClusterId,
}

impl Fork {
    #[must_use]
    pub fn new(shard: ShardId, op: u64, id: ClusterId) -> Self {
        Self { shard, op, id }
    }
}

/// All forks of a cluster, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage(Vec<Fork>);

impl FromIterator<Fork> for Lineage {
    fn from_iter<I: IntoIterator<Item = Fork>>(forks: I) -> Self {
        Self(forks.into_iter().collect())
    }
}

impl Lineage {
    #[must_use]
    pub fn forks(&self) -> &[Fork] {
        &self.0
    }

    /// The id that clients see of the cluster `base`.
    #[must_use]
    pub fn cluster(&self, base: ClusterId) -> ClusterId {
        self.0.last().map_or(base, |fork| fork.id)
    }

    /// The lowest fork op of each shard that has forked since clients saw the id `seen`. `None` if they never did.
    #[must_use]
    pub fn since(&self, base: ClusterId, seen: ClusterId) -> Option<BTreeMap<ShardId, u64>> {
        let known = if seen == base { 0 } else { self.0.iter().position(|fork| fork.id == seen)? + 1 };
        let mut ops = BTreeMap::new();
        for fork in &self.0[known..] {
            let op = ops.entry(fork.shard).or_insert(fork.op);
            *op = fork.op.min(*op);
        }
        Some(ops)
    }
}
