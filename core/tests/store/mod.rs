//! Boundary tests of the data file: valid sizes, rejected bytes and torn copies.
//!
//! Each test restates its rule independently and covers all cases around the boundary, so that neither a
//! stricter nor a laxer rule passes. `forest` tests the parts together, and `storage` tests them with replicas.

mod blocks;
mod key_rotation;
mod records;
mod restored;
mod sizes;
mod slots;
mod superblocks;

use tigerchat_core::shard::limits::Limits;
use tigerchat_core::store::layout::Layout;
use tigerchat_core::store::superblock::ShardConfig;
use tigerchat_core::types::{ClusterId, ReplicaId, ShardId};

fn config(layout: Layout) -> ShardConfig {
    ShardConfig {
        cluster: ClusterId(1),
        shard: ShardId(2),
        replica: ReplicaId(0),
        pipeline: 4,
        sessions: 4,
        window: 4,
        layout,
        limits: Limits::tiny(),
    }
}
