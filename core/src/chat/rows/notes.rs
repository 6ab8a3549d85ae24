//! The values of the notes that record a task's progress or a split.

use super::packed::packed;
use crate::chat::ids::{Position, RoomId};
use crate::types::{ShardId, TenantId};

packed! {
    /// The erasure of a message's parts. The key of the next row to remove follows.
    pub(crate) struct ErasingNote {
        /// The op that erased the message.
        op: u64,
        /// The room's cut at that op.
        cut: Position,
        /// The next entry to search for reactions from before release 3.
        next: Position,
        /// The entry before which that search ends.
        end: Position,
    }

    /// The search for a large room's lowest read marker. The name of the last user seen follows.
    pub(crate) struct TrimmingNote {
        /// A marker has moved during the search, so another search must follow.
        repeats: bool,
        lowest: Position,
    }

    /// The removal of what a split has given away. The key of the next row follows.
    pub(crate) struct SheddingNote {
        next: RoomId,
        /// This is the split's new shard.
        is_new: bool,
    }

    /// The backfill of the author index.
    pub(crate) struct IndexingNote {
        /// The first slot that is not completely indexed.
        room: RoomId,
        /// The next entry to read in that slot.
        next: Position,
        /// From this slot on, all entries were indexed when they were added.
        end: RoomId,
    }

    /// The stored form of a [`Fence`](crate::chat::state::Fence).
    pub(crate) struct FenceNote {
        phase: u64,
        to: ShardId,
        op: u64,
        tenant: TenantId,
        first_bucket: u16,
        last_bucket: u16,
        shed_at: u64,
    }

    /// The log that the state belongs to.
    pub(crate) struct HistoryNote {
        id: u64,
        /// The timestamp at which the state learned of its last restore or fork, or zero.
        forked_at: u64,
        /// The timestamp until which global rooms were waiting because of an earlier one.
        waited_until: u64,
    }

    /// A note that is a single sum.
    pub(super) struct SumNote {
        sum: u64,
    }
}
