//! When each room was last cut, so that a sweep of attachments can skip the others.
//!
//! Invariant: it is only a hint, and not part of the state. It may name a room that was not cut, but never misses one.

use crate::chat::ids::RoomId;

use alloc::vec;
use alloc::vec::Vec;

/// Beyond this many rooms, several share a cell.
const CELLS_MAX: u32 = 16_384;

pub(crate) struct RecentCuts {
    ops: Vec<u64>,
    /// The cuts after this op are known.
    known_after: u64,
}

impl RecentCuts {
    pub(crate) fn new(rooms: u32) -> Self {
        Self { ops: vec![0; rooms.clamp(1, CELLS_MAX) as usize], known_after: u64::MAX }
    }

    pub(crate) fn begin_op(&mut self, op: u64) {
        self.known_after = self.known_after.min(op.saturating_sub(1));
    }

    pub(crate) fn note_cut(&mut self, id: RoomId, op: u64) {
        let cell = id.index() % self.ops.len();
        self.ops[cell] = op;
    }

    pub(crate) fn may_be_after(&self, id: RoomId, op: u64) -> bool {
        op < self.known_after || op < self.ops[id.index() % self.ops.len()]
    }
}
