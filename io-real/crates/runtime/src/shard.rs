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

#[cfg(test)]
pub(crate) mod fixture {
    use tigerchat_core::chat::Limits;
    use tigerchat_core::store::layout::Layout;
    use tigerchat_core::store::superblock::ShardConfig;
    use tigerchat_core::types::{ClusterId, ReplicaId};

    pub(crate) fn test_config(cluster: ClusterId, replica: ReplicaId) -> ShardConfig {
        let layout = Layout {
            wal_slots: 256,
            slot_sectors: 16,
            block_sectors: 16,
            blocks_max: 1 << 16,
            grid_step: 64,
        };
        let (shard, limits) = (crate::shard::SHARD, Limits::dev());
        ShardConfig { cluster, shard, replica, pipeline: 8, sessions: 64, window: 8, layout, limits }
    }
}
