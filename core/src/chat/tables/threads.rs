//! The layout of the [legacy](crate::chat::legacy) table of threads.

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::QuotaUsage;
use crate::chat::ids::RoomId;
use crate::store::forest::Forest;

/// The row of a thread that has replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct ThreadRow {
    pub(crate) room: U32,
    pub(crate) parent: U64,
    /// Offset in the lane: the n-th reply is record `base + n`.
    pub(crate) base: U64,
    /// Total number of replies, including those that retention removed.
    pub(crate) count: U64,
    /// Room sequence of the last reply.
    pub(crate) last: U64,
    /// A reply's number and room sequence. Once retention removes that reply, the lane is cut just after it.
    pub(crate) mark: U64,
    pub(crate) mark_seq: U64,
}

impl ThreadRow {
    /// Counts the thread in or out of its tenant's usage, unless its room was deleted.
    pub(crate) fn count_usage(&self, forest: &Forest, usage: &mut QuotaUsage, change: i32) {
        let room = RoomId(self.room.get());
        if self.last.get() > super::base(forest, room) {
            usage.add_threads(super::room(forest, room).tenant, room, change);
        }
    }

    /// Whether this row is valid for a room with this head.
    pub(crate) fn is_possible(&self, head: u64) -> bool {
        let parent = self.parent.get();
        let last = self.last.get();
        let count = self.count.get();
        let ends = self.base.get().checked_add(count).is_some_and(|end| end < u64::MAX / 2);

        ends && (1..last).contains(&parent)
            && last <= head
            && (1..=last - parent).contains(&count)
            && (1..=count).contains(&self.mark.get())
            && (parent + 1..=last).contains(&self.mark_seq.get())
    }
}
