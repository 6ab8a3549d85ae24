//! The reorder buffer, for prepares that arrive ahead of their predecessors.
//!
//! Invariant: when the buffer is full, it keeps the lowest ops. A lagging replica receives new entries all
//! the time, and repair responses arrive in any order. If far-ahead entries kept their place, each repair
//! request would gain only an entry or two and the replica might never catch up.

use zerocopy::FromBytes;

use crate::io::Effects;
use crate::machine::Machine;
use crate::pool::SharedBuffer;
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::replica::Replica;
use crate::wire::entry::{ENTRY_HEADER, EntryHeader};

impl<M: Machine> Replica<M> {
    /// Buffers a prepare that arrived out of order.
    pub(in crate::vsr) fn keep_early(&mut self, op: u64, entry: SharedBuffer) {
        if self.early.iter().any(|early| early[..ENTRY_HEADER] == entry[..ENTRY_HEADER]) {
            return;
        }
        if self.early.len() >= usize::from(self.config.pipeline) {
            let last = (0..self.early.len()).max_by_key(|at| op_of(&self.early[*at]));
            let Some(last) = last.filter(|at| op_of(&self.early[*at]) > op) else { return };
            self.early.swap_remove(last);
        }
        self.early.push(entry);
        self.mark(Mark::PrepareEarly);
    }

    /// Appends the buffered prepares that now follow the head.
    pub(in crate::vsr) fn accept_early(&mut self, effects: &mut Effects) {
        loop {
            let next = self.journal.head + 1;
            self.early.retain(|entry| op_of(entry) >= next);
            let Some(at) = self.early.iter().position(|entry| op_of(entry) == next) else { return };
            let entry = self.early.swap_remove(at);
            let Some((header, _)) = EntryHeader::split(&entry) else { return };
            self.accept(header, entry, effects);
            if self.journal.head < next {
                return;
            }
        }
    }
}

/// The op of a validated entry.
fn op_of(entry: &SharedBuffer) -> u64 {
    EntryHeader::read_from_prefix(entry).map_or(0, |(header, _)| header.op.get())
}
