//! Fixtures for the unit tests of the store.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::grid::writer::Writer;
use super::layout::Layout;
use super::superblock::ShardConfig;
use crate::shard::limits::Limits;
use crate::types::{ClusterId, ReplicaId, ShardId};

/// Block payloads by address.
pub(super) type Disk = BTreeMap<u64, Vec<u8>>;

/// Completes all pending writes.
pub(super) fn drain(writer: &mut Writer, disk: &mut Disk) {
    while let Some((reference, payload)) = writer.next_write() {
        let (address, payload) = (reference.address, payload.to_vec());
        disk.insert(address, payload);
        writer.written(address);
    }
}

/// The configuration of a small data file.
pub(super) fn config() -> ShardConfig {
    let layout = Layout { wal_slots: 8, slot_sectors: 2, block_sectors: 2, blocks_max: 64, grid_step: 8 };
    ShardConfig {
        cluster: ClusterId(1),
        shard: ShardId(2),
        replica: ReplicaId(1),
        pipeline: 4,
        sessions: 4,
        window: 4,
        layout,
        limits: Limits::tiny(),
    }
}
