//! Answers to a peer's requests for headers and entries.

use zerocopy::IntoBytes;

use super::BUDGET;
use crate::io::Effects;
use crate::machine::Machine;
use crate::shard::SUFFIX_MAX;
use crate::types::ReplicaId;
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::log::journal::SlotState;
use crate::vsr::replica::{Ignored, Replica, Status};
use crate::wire::entry::ENTRY_HEADER;
use crate::wire::frame::{Command, Frame};

impl<M: Machine> Replica<M> {
    /// Sends the requested headers in descending order. Without any, sends a pong, which shows the range of our log.
    pub(in crate::vsr) fn on_request_headers(
        &mut self,
        from: ReplicaId,
        frame: &Frame,
        effects: &mut Effects,
    ) {
        let highest = frame.header.op.get();
        let lowest = frame.header.lowest_wanted_op();

        let Some(mut draft) = self.pool.draft(SUFFIX_MAX * ENTRY_HEADER) else {
            return self.ignore(Ignored::NoRoom);
        };
        for op in (lowest..=highest).rev().take(SUFFIX_MAX) {
            let Some(header) = self.journal.header(op) else { break };
            draft.extend(header.as_bytes()).expect("bounded by the suffix");
        }
        if draft.is_empty() {
            return self.send_pong(from, 0, effects);
        }

        let mut frame = self.frame(Command::Headers);
        frame.header.op = highest.into();
        frame.payload = Some(draft.seal());
        self.send(from, frame, effects);
    }

    /// Serves the entry with the given digest, in any view. Without a digest, serves the next entries of
    /// our log to a replica in our view; all logs of a view are prefixes of its primary's.
    pub(in crate::vsr) fn on_request_prepare(
        &mut self,
        from: ReplicaId,
        frame: &Frame,
        effects: &mut Effects,
    ) {
        let header = &frame.header;
        let op = header.op.get();
        if header.entry_digest() != 0 {
            let same = self.journal.digest(op).is_some_and(|digest| digest.half() == header.entry_digest());
            if !same || !self.serve_entry(from, op, effects) {
                self.send_pong(from, 0, effects);
            }
            return;
        }

        if header.view.get() != self.view || self.status != Status::Normal {
            return self.ignore(Ignored::NotNow);
        }
        for op in (op..=self.journal.head).take(usize::from(header.flags.get()).min(BUDGET)) {
            if !self.serve_entry(from, op, effects) {
                return self.send_pong(from, 0, effects);
            }
        }
    }

    /// Whether an entry can be sent to a mirror now, and leave a member its share of the reads.
    pub(in crate::vsr) fn can_spare_read(&self, op: u64) -> bool {
        self.repair.reads.len() < BUDGET || self.journal.get(op).is_some_and(|slot| slot.entry.is_some())
    }

    /// Sends an entry, reading it first if need be; false when it is not here.
    pub(in crate::vsr) fn serve_entry(&mut self, to: ReplicaId, op: u64, effects: &mut Effects) -> bool {
        if self.journal.header(op).is_none() {
            return false;
        }
        if let Some(frame) = self.prepare_frame(op, true) {
            self.send(to, frame, effects);
            return true;
        }

        if self.journal.get(op).is_none_or(|slot| slot.state() != SlotState::Clean) {
            return false;
        }
        self.mark(Mark::EntryServed);
        self.read_slot(op, Some(to), effects);
        true
    }
}
