//! What links and data files both know about shards.

use tigerchat_core::types::{Address, ReplicaId, ShardId};

/// The allowed sizes of entries and blocks. The smallest holds three of the largest messages.
pub const UNITS_KIB: [usize; 4] = [64, 128, 256, 512];
/// The shard that every cluster has, and the only one without a directory.
pub const SHARD: ShardId = ShardId(1);
/// The largest payload that any shard sends, in bytes.
pub const PAYLOAD_MAX: usize = UNITS_KIB[UNITS_KIB.len() - 1] * 1024;

pub fn replica_address(replica: u16) -> Address {
    Address::Replica { shard: SHARD, replica: ReplicaId(replica) }
}
