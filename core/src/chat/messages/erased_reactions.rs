//! The erasure of a message's reactions, including those that were taken back.
//!
//! Invariant: their number never keeps a message from being erased. They are hidden at once, and join the forest's
//! pending erasures as those have space.

use alloc::vec::Vec;

use crate::chat::tables::{
    self, AnnotationRow, Counters, EDITS, RoomId, Row as _, Table, TraceRow, slots_at,
};
use crate::chat::{Chat, Turn};
use crate::store::history::Key as HistoryKey;

/// At most this many entries wait for each erasure that can be pending, and one for this many rows of the table.
/// Further ones are only hidden.
const WAITING_PER_ERASURE: u32 = 16;
const ROWS_PER_WAITING: u32 = 4;

impl Chat {
    /// Replaces a reaction with its trace. `removal` is the position of the entry that takes it back, or zero.
    pub(super) fn end_reaction(&mut self, turn: Turn, slot: u32, removal: u64) {
        let row = *AnnotationRow::at(&self.forest, slot);
        self.annotations.remove(&mut self.forest, &mut self.quotas, slot);
        if turn.is_strict() {
            let trace =
                TraceRow::new(row.room.get() - 1, row.message.get(), [row.position(), removal], turn.op);
            self.annotations.put_trace(&mut self.forest, &mut self.quotas, slot, &trace);
        }
    }

    /// Drops a message's reactions. From release 3 on, it also erases their entries.
    pub(super) fn erase_reactions(&mut self, turn: Turn, id: RoomId, message: u64) {
        for slot in self.annotations.slots_of(id, message, (EDITS + 1, u32::MAX)).collect::<Vec<u32>>() {
            self.end_reaction(turn, slot, 0);
        }
        let most = (self.limits.erasures * WAITING_PER_ERASURE)
            .min(Table::Annotations.size(&self.forest) / ROWS_PER_WAITING);
        let (mut positions, mut hides_until) = (Vec::new(), self.room_row(id).head);
        for slot in slots_at(&self.annotations.traces.kept, id, message, message).collect::<Vec<u32>>() {
            let mut row = self.annotations.take_trace(&mut self.forest, &mut self.quotas, slot);
            positions.extend(row.positions());
            if self.annotations.traces.waiting.len() >= most as usize {
                row.entries = Default::default();
            }
            if row.entries[0] == 0 {
                // One row hides all entries that will not be erased.
                row.hides_until = core::mem::take(&mut hides_until).into();
            }
            row.op.set(0);
            self.annotations.put_trace(&mut self.forest, &mut self.quotas, slot, &row);
        }
        if !positions.is_empty() {
            positions.sort_unstable();
            self.dedup.erase_all(&mut self.forest, id, &positions);
            self.erase_waiting_reactions();
        }
    }

    /// Passes waiting entries to the forest. They leave half of its pending erasures to commands.
    pub(in crate::chat) fn erase_waiting_reactions(&mut self) {
        while let Some(&(id, seq, slot)) = self.annotations.traces.waiting.first()
            && self.forest.can_erase(1 + self.limits.erasures as usize / 2)
        {
            let key = HistoryKey { room: tables::number(&self.forest, id), seq };
            assert!(self.forest.erase(key), "the limit was checked");
            let mut row = self.annotations.take_trace(&mut self.forest, &mut self.quotas, slot);
            row.entries.iter_mut().filter(|entry| **entry == seq).for_each(|entry| entry.set(0));
            self.annotations.put_trace(&mut self.forest, &mut self.quotas, slot, &row);
            if self.forest.hurries() {
                self.hurry_wipes();
            }
        }
        self.forest.set_erasures_deferred(!self.annotations.traces.waiting.is_empty());
    }

    pub(super) fn hurry_wipes(&mut self) {
        let until = self.forest.hurry();
        Counters::at_mut(&mut self.forest, 0).hurry.set(until);
    }
}
