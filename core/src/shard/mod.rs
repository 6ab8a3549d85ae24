//! The description of a shard that storage, replication and edges share: members, quorums and limits.

pub mod limits;
pub mod membership;
pub mod quorum;
