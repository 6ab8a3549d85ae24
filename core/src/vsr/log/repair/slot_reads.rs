//! The reads of entries from their slots on disk, for execution or for a peer.
//!
//! Invariant: an entry that was read is used only if it has the digest that the log expects.

use super::{READS, SlotRead};
use crate::io::{DiskOp, Effect, Effects, Fatal};
use crate::machine::Machine;
use crate::pool::SharedBuffer;
use crate::store::layout::SECTOR;
use crate::store::sector::{Zone, sectors_for};
use crate::store::slot::{self, SlotFound};
use crate::types::ReplicaId;
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::disk_token::Waits;
use crate::vsr::log::journal::{Slot, SlotState};
use crate::vsr::replica::{Ignored, Replica};
use crate::wire::entry::EntryHeader;

impl<M: Machine> Replica<M> {
    /// Reads the next entry to execute and up to a pipeline after it. After a restart all entries come from
    /// disk.
    pub(in crate::vsr) fn read_for_commit(&mut self, op: u64, effects: &mut Effects) {
        for op in op..=op + u64::from(self.config.pipeline) {
            self.read_committed(op, effects);
        }
    }

    /// Reads one more entry after one was executed. Returns whether committed entries are being read.
    pub(in crate::vsr) fn read_ahead(&mut self, executed: u64, effects: &mut Effects) -> bool {
        self.read_committed(executed + u64::from(self.config.pipeline), effects);
        self.repair.reads.iter().any(|read| read.op > executed && read.op <= self.commit_max)
    }

    /// Starts reading a committed entry that is on disk but not cached.
    fn read_committed(&mut self, op: u64, effects: &mut Effects) {
        if op <= self.commit_max.min(self.journal.head) {
            self.read_own(op, effects);
        }
    }

    /// Starts reading an entry that is on disk but not cached.
    pub(in crate::vsr) fn read_own(&mut self, op: u64, effects: &mut Effects) {
        let is_only_on_disk = |slot: &Slot| slot.entry.is_none() && slot.state() == SlotState::Clean;
        if self.journal.get(op).is_some_and(is_only_on_disk) {
            self.read_slot(op, None, effects);
        }
    }

    /// Starts reading the entry at `op`, or joins the read in flight. The entry is then sent to `peer`, if there is one.
    pub(super) fn read_slot(&mut self, op: u64, peer: Option<ReplicaId>, effects: &mut Effects) {
        let slot = self.journal.slot_of(op);
        if let Some(read) = self.repair.reads.iter_mut().find(|read| read.slot == slot && read.op == op) {
            read.peers.extend(peer.filter(|peer| !read.peers.contains(peer)));
            return;
        }

        if !self.repair.can_read(peer) || self.repair.reads.iter().any(|read| read.slot == slot) {
            return self.ignore(Ignored::NoRoom);
        }
        self.read_entry(SlotRead { slot, op, peers: peer.into_iter().collect(), is_retry: false }, effects);
    }

    fn read_entry(&mut self, read: SlotRead, effects: &mut Effects) {
        debug_assert!(self.repair.reads.len() < READS, "the pool is sized for this many reads");
        let SlotRead { slot, op, .. } = read;

        // Read only the sectors that the entry occupies.
        let size = self.journal.header(op).map(|header| sectors_for(header.size.get() as usize));
        let all = self.config.layout.slot_sectors as usize;
        let bytes = size.unwrap_or(all).min(all) * SECTOR;

        let Some(mut into) = self.pool.draft(bytes) else { return self.ignore(Ignored::NoRoom) };
        into.resize_to_overwrite(bytes);
        self.repair.reads.push(read);
        let offset = self.config.layout.slot_offset(slot);
        Self::submit(effects, DiskOp::Read { token: Waits::SlotRead { slot }.token(), offset, into });
    }

    pub(in crate::vsr) fn on_slot_read(
        &mut self,
        slot: u32,
        bytes: Option<SharedBuffer>,
        effects: &mut Effects,
    ) {
        let Some(at) = self.repair.reads.iter().position(|one| one.slot == slot) else { return };
        let read = self.repair.reads.swap_remove(at);
        let found = bytes.and_then(|bytes| self.unseal_entry(slot, &bytes));

        let Some(slot) = self.journal.get_mut(read.op) else { return };
        if found.is_none_or(|header| Some(header.digest()) != slot.digest) {
            return self.on_bad_read(read, effects);
        }

        let copy = self.pool.draft(self.scratch.entry.len()).and_then(|mut draft| {
            draft.extend(&self.scratch.entry).ok()?;
            Some(draft.seal())
        });
        // The read is repeated if the entry is still needed.
        let Some(entry) = copy else { return self.ignore(Ignored::NoRoom) };

        let SlotRead { op, peers, .. } = read;
        slot.entry = Some(entry);
        for peer in peers {
            if let Some(frame) = self.prepare_frame(op, true) {
                self.send(peer, frame, effects);
            }
        }

        // A long log does not fit in memory. An entry that is executed much later is read again then.
        let soon = self.commit_min() + self.cache_window();
        if op <= self.commit_min() || op > soon {
            self.journal.get_mut(op).expect("found above").entry = None;
        }
    }

    /// Handles a bad read of a durable entry. Unless the slot is being overwritten, the entry is repaired
    /// from a peer. A replica without peers first reads it again, because a read may fail or be
    /// misdirected.
    fn on_bad_read(&mut self, read: SlotRead, effects: &mut Effects) {
        let op = read.op;
        let is_alone = self.is_alone();
        let slot = self.journal.get_mut(op).filter(|slot| slot.writing.is_none());
        let Some(slot) = slot else { return self.ignore(Ignored::Mismatch) };
        if is_alone && !read.is_retry {
            return self.read_entry(SlotRead { is_retry: true, ..read }, effects);
        }

        slot.durable = None;
        slot.faulty = true;
        self.mark(Mark::EntryRotten);
        self.repair_corrupt_entry(op, effects);
        if is_alone && op > self.commit_min() {
            effects.push(Effect::Stop(Fatal::LogLost));
        }
        self.ignore(Ignored::Mismatch);
    }

    /// Decodes a slot's entry into the scratch buffer.
    fn unseal_entry(&mut self, slot: u32, bytes: &[u8]) -> Option<EntryHeader> {
        let layout = &self.config.layout;
        let place = self.config.place(Zone::Wal).under(self.sealing.as_deref());
        match slot::examine(place, layout, layout.slot_offset(slot), bytes, &mut self.scratch.entry) {
            SlotFound::Entry { header, .. } => Some(header),
            _ => None,
        }
    }
}
