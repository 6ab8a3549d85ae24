//! What `tigerctl recover`, `region` and `tenant split` conclude, each with the facts that the run knows without them.

use tigerchat_core::types::{ReplicaId, ShardId, TenantId};

/// Where a copy of a shard is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    Replica(ReplicaId),
    Backup,
}

/// A copy that a fork could use, within the operator's reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UsableCopy {
    pub holder: Holder,
    /// The number of its history.
    pub history: usize,
    /// The view and the op of its last entry.
    pub view: u64,
    pub head: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Conclusion {
    /// A plan gives a shard a new group.
    Lost {
        shard: ShardId,
        /// A primary and a majority of its voters have run within reach during the whole watch.
        has_served: bool,
        /// The command has no `--shard`, or names this one.
        is_wanted: bool,
    },
    /// A plan continues a shard from one of its copies.
    Continues {
        shard: ShardId,
        source: Holder,
        copies: Vec<UsableCopy>,
    },
    /// The command has found no copy of the shard itself.
    NoCopy {
        shard: ShardId,
        copies: Vec<UsableCopy>,
    },
    RestartsEmpty {
        shard: ShardId,
        is_ordered: bool,
    },
    /// A plan gives up the promoted region.
    Reclaims {
        is_ordered: bool,
    },
    /// The group with the ids from `first` on is reported as recovered.
    Recovered {
        shard: ShardId,
        first: ReplicaId,
        nodes_up: usize,
    },
    /// A split's command has returned. `after` was the highest shard when it began.
    SplitEnded {
        tenant: TenantId,
        after: ShardId,
        has_moved: bool,
    },
    /// A command of `region` reports that it is complete.
    RegionReady {
        shard: ShardId,
        members: usize,
        /// The members that are in the active region, and vote unless their node is down.
        arrived: usize,
        /// The running mirrors that have a log. `None` if it should have no mirrors.
        seeded: Option<usize>,
    },
    /// The operator has given a command that must be refused.
    Mistaken {
        command: &'static str,
        refusal: Option<String>,
    },
}
