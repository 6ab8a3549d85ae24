//! Incoming prepares, which extend a backup's log or fill a gap in any replica's log.
//!
//! Invariant: an entry is stored only if its parent is the head, or if the log already has its digest (H14).

use crate::io::Effects;
use crate::machine::Machine;
use crate::pool::SharedBuffer;
use crate::types::ReplicaId;
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::replica::{Ignored, Replica};
use crate::wire::entry::{ENTRY_HEADER, EntryHeader};
use crate::wire::flags::prepare::{ANSWER, OF_THE_VIEW};
use crate::wire::frame::Frame;

impl<M: Machine> Replica<M> {
    /// Handles an entry that the primary has prepared, or that a peer has sent for a repair.
    pub(in crate::vsr) fn on_prepare(&mut self, from: ReplicaId, frame: &Frame, effects: &mut Effects) {
        if !self.check_view(from, frame.header.view.get(), effects) {
            return;
        }

        let Some(entry) = &frame.payload else { return self.ignore(Ignored::Malformed) };
        let Some((header, _)) = EntryHeader::split(entry) else { return self.ignore(Ignored::Malformed) };
        // Entries from before a split have the lower number of its source.
        let ours = header.cluster.get() == self.config.cluster.0 && header.shard.get() <= self.config.shard.0;
        let is_of_view = header.op == frame.header.op && header.view.get() <= self.view;
        if !ours || !is_of_view || !header.leaves_room() {
            return self.ignore(Ignored::Malformed);
        }

        let flags = frame.header.flags.get();
        let is_answer = flags & ANSWER != 0;
        self.measures_mut().entries_repaired += u64::from(is_answer);
        self.note_primary(from, !is_answer, frame.header.commit.get());

        if header.op.get() <= self.journal.head {
            self.fill(header, entry.clone(), is_answer, effects);
        } else if flags & OF_THE_VIEW != 0 {
            self.accept(header, entry.clone(), effects);
        } else {
            // The sender is not normal in this view, so the view's log may not have this entry (H14).
            self.mark(Mark::PrepareOfAnotherLog);
            self.ignore(Ignored::Unlinked);
        }
        self.accept_early(effects);
    }

    /// Appends the buffered prepares that now follow the head.
    pub(in crate::vsr) fn accept_early(&mut self, effects: &mut Effects) {
        loop {
            let next = self.journal.head + 1;
            let Some(entry) = self.reorder_buffer.take(next) else { return };
            let Some((header, _)) = EntryHeader::split(&entry) else { return };
            self.accept(header, entry, effects);
            if self.journal.head < next {
                return;
            }
        }
    }

    /// Handles an entry of this view beyond the head: appends it if it is next, and otherwise buffers it.
    pub(in crate::vsr) fn accept(&mut self, header: EntryHeader, entry: SharedBuffer, effects: &mut Effects) {
        let op = header.op.get();
        let digest = header.digest();
        let head = self.journal.head;
        if !self.can_run(&header) {
            self.refuse_release(&header);
            return self.ignore(Ignored::NotNow);
        }

        if !self.is_backup() || self.sync.is_some() {
            return self.ignore(Ignored::NotNow);
        }
        if !self.journal.has_slot_for(op) {
            self.mark(Mark::PrepareWithoutRoom);
            return self.ignore(Ignored::NoRoom);
        }

        if op > head + 1 {
            self.repair.behind(op);
            if self.reorder_buffer.insert(op, entry) {
                self.mark(Mark::PrepareEarly);
            }
            return;
        }

        if self.journal.digest(head) != Some(header.parent) {
            self.mark(Mark::PrepareUnlinked);
            return self.ignore(Ignored::Unlinked);
        }
        let before = self.journal.header(head).expect("it has a digest");
        if !Self::follows_release(before, &header, &entry[ENTRY_HEADER..]) {
            return self.ignore(Ignored::Malformed);
        }
        if !self.can_write(op, entry.len()) {
            return self.ignore(Ignored::NoRoom);
        }

        self.journal.append(header, digest);
        self.clock.note(header.shard_time(), self.now.mono);
        self.journal.get_mut(op).expect("just appended").entry = Some(entry);
        self.write_entry(op, effects);
    }

    /// Handles an entry at or below the head: stores it if it is missing and its digest matches (H14).
    pub(in crate::vsr) fn fill(
        &mut self,
        header: EntryHeader,
        entry: SharedBuffer,
        is_answer: bool,
        effects: &mut Effects,
    ) {
        let op = header.op.get();
        let digest = header.digest();
        let wanted = op <= self.wanted_through();
        let Some(slot) = self.journal.get_mut(op).filter(|slot| slot.digest == Some(digest)) else {
            return self.ignore(Ignored::Unlinked);
        };
        slot.header = Some(header);

        if slot.durable == Some(digest) {
            // The primary resent an entry that we have, so our acknowledgement was lost.
            if !is_answer {
                self.acks.request();
                self.mark(Mark::PrepareAgain);
            }
            return self.ignore(Ignored::Duplicate);
        }

        if wanted && slot.entry.is_none() {
            slot.entry = Some(entry);
        }
        self.write_entry(op, effects);
    }
}
