//! The directory of a cluster with many shards: its nodes, tenants and shards, and where their replicas should be.
//!
//! Invariant: the directory is the result of one committed log of [`Change`]s, and every node acts on a prefix of that
//! log. Acting on an old prefix can delay a change, but cannot undo one.
//!
//! | module | job |
//! |---|---|
//! | `state`, `log`, `codec` | the directory, its changes and their bytes |
//! | `upgraded` | the part of the directory that version 0.1.2 does not know |
//! | `roster` | edges, operators, tenants' public keys, and former keys |
//! | `observed` | what nodes report about their replicas |
//! | `requests` | an operator's requests, as changes |
//! | `continuity`, `recovery` | which shards have begun, and new groups for those without a quorum |
//! | `recovery_planner` | all orders of one `tigerctl recover`, in any state of the regions |
//! | `commands` | the decisions of `tigerctl`'s long commands |
//! | `lost` | where two histories have parted |
//! | `regions` | the standby region and its mirrors |
//! | `splits` | the move of rooms to a new shard |
//! | [`balancer`] | the next step from the wanted and the observed state |
//! | [`health`] | the verdict on the cluster, also on one without a directory |
//! | `steward`, `moves` | beside each replica: membership, bucket ranges and the directory's log |
//! | [`agent`] | in each process: heartbeats, the cached log, hosting, and the coordinator |
//!
//! `docs/internals/directory.md` has the protocol.

pub mod agent;
pub mod balancer;
mod codec;
#[doc(hidden)]
pub mod commands;
mod continuity;
pub mod health;
mod log;
mod lost;
mod moves;
mod observed;
mod recovery;
mod recovery_planner;
mod regions;
mod requests;
mod retirement;
mod roster;
mod splits;
mod state;
mod steward;
#[cfg(test)]
pub(crate) mod testing;
mod unlisted;
mod upgraded;

pub use self::log::DirectoryLog;
pub use self::observed::{Condition, NodeReport, Observed, ReplicaReport, Sighting};
pub use self::recovery::{Recovery, quorum_answers};
#[doc(hidden)]
pub use self::recovery_planner::{ForkSource, RecoveryOrders, RecoveryPlanner};
pub use self::regions::{MirrorReport, RegionChange, RegionRequest, ShardCopy, Standby};
pub use self::requests::{Founding, Refusal, Request};
pub use self::roster::{KnownKey, PeerEntry, Roster, TenantKeys};
pub use self::splits::{OpenSplit, SplitChange, SplitPart, SplitStage};
pub use self::state::{
    Change, Directory, NewShard, NodeEntry, NodeId, NodeState, Placed, Settings, ShardEntry, Sizes,
    TenantEntry,
};
pub(crate) use self::steward::Steward;
pub use self::steward::{Notice, Order};
