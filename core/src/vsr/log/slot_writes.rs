//! The writes of entries to their slots on disk.
//!
//! Invariant: a slot has at most one write in flight, and holds no durable entry until that write has succeeded.

use crate::io::{DiskOp, Effects};
use crate::machine::Machine;
use crate::store::layout::SECTOR;
use crate::store::sector::{self, Stamp, Zone, sectors_for};
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::disk_token::Waits;
use crate::vsr::maintenance::key_rotation::{Part, may_write};
use crate::vsr::replica::Replica;

impl<M: Machine> Replica<M> {
    /// Whether old data must leave the disk so soon that a write cannot leave the rest of its slot to the scrubber.
    fn pads_unread_slots(&self) -> bool {
        self.machine.forest().hurries() || self.machine.forest().is_purging()
    }

    /// Whether a write buffer is free for an entry of this size. Without one the log accepts no entry:
    /// unwritten entries could otherwise hold every buffer and deadlock.
    pub(super) fn can_write(&self, op: u64, bytes: usize) -> bool {
        // This is a copy, so `begin` only computes the size.
        let mut traces = self.journal.at(self.journal.slot_of(op)).traces;
        let is_expedited = self.pads_unread_slots();
        self.pool.free(traces.begin(op, sectors_for(bytes), is_expedited) * SECTOR) > 0
    }

    /// Writes a cached entry to its slot, unless it is durable or the slot is being written. Without a
    /// buffer, the next turn retries.
    pub(in crate::vsr) fn write_entry(&mut self, op: u64, effects: &mut Effects) {
        let slot_number = self.journal.slot_of(op);
        let place = self.config.place(Zone::Wal).under(self.sealing.as_deref());
        let offset = self.config.layout.slot_offset(slot_number);
        let witness = self.writes.durable_op();
        let is_expedited = self.pads_unread_slots();

        let Some(slot) = self.journal.get_mut(op) else { return };
        let Some(entry) = &slot.entry else { return };
        let Some(digest) = slot.digest else { return };
        let Some(header) = slot.header else { return };
        if slot.writing.is_some() || slot.durable == Some(digest) {
            return;
        }

        let size = slot.traces.begin(op, sectors_for(entry.len()), is_expedited) * SECTOR;
        let is_free = |_: &_| may_write(&mut self.rotation, Part::Slot(slot_number));
        let Some(mut image) = self.pool.draft(size).filter(is_free) else {
            self.writes.defer();
            return;
        };

        image.resize_to_overwrite(size);
        let stamp = Stamp { op, view: header.view.get(), witness, index: 0 };
        sector::seal(place, offset, stamp, entry, image.bytes_mut());

        // The write may be torn, so the slot's previous entry no longer counts as durable.
        slot.durable = None;
        slot.writing = Some(digest);
        let token = Waits::SlotWritten { slot: slot_number }.token();
        Self::submit(effects, DiskOp::Write { token, offset, data: image.seal(), durable: true });
    }

    /// Retries entries that were not written because the slot or the pool was busy, or the write failed.
    pub(in crate::vsr) fn write_pending_entries(&mut self, effects: &mut Effects) {
        if self.writes.take_pending() {
            for op in self.first_to_write()..=self.journal.head {
                self.write_entry(op, effects);
            }
        }
    }

    /// Records the result of a slot's write, and evicts the cached entry unless it is needed soon.
    pub(in crate::vsr) fn on_slot_written(&mut self, slot_number: u32, written: bool) {
        let commit_min = self.commit_min();
        let keep = self.cache_window();
        let base = self.journal.base;
        let slot = self.journal.at_mut(slot_number);
        slot.traces.written(written);
        let content = slot.writing.take();
        let overtaken = content != slot.digest;

        if slot.op <= base && slot.op + keep <= commit_min {
            // A checkpoint covers this entry, so it is not written again even if this write failed.
            slot.entry = None;
        }

        if !written {
            // Retry later: the disk may keep failing for a long time.
            self.writes.refuse();
            return self.mark(Mark::WriteRefused);
        }

        slot.durable = content;
        slot.faulty = false;
        if overtaken {
            // The slot was assigned another entry during the write.
            self.writes.defer();
            self.mark(Mark::WriteOvertaken);
        } else if slot.op + keep <= commit_min || slot.op > commit_min + keep {
            slot.entry = None;
        }
    }
}
