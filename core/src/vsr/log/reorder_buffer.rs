//! A backup's buffer for prepares that arrived before their predecessors.
//!
//! Invariant: when the buffer is full, it keeps the lowest ops. A lagging backup receives new entries all the
//! time, while those that it requested arrive in whatever order its peers' disks read them. If entries far
//! ahead kept their places, each repair request would yield only one or two usable entries, and the backup
//! could fall further behind.

use alloc::vec::Vec;

use zerocopy::FromBytes;

use super::repair::BUDGET;
use crate::pool::SharedBuffer;
use crate::wire::entry::{ENTRY_HEADER, EntryHeader};

/// Out-of-order prepares, each already validated by the caller.
#[derive(Debug)]
pub(in crate::vsr) struct ReorderBuffer {
    entries: Vec<SharedBuffer>,
    capacity: usize,
}

impl ReorderBuffer {
    pub(in crate::vsr) fn new(pipeline: usize) -> Self {
        let capacity = Self::capacity(pipeline);
        Self { entries: Vec::with_capacity(capacity), capacity }
    }

    /// The buffer holds a pipeline, or all the answers to a repair request. One dropped answer delays repair
    /// until its timeout, so that a backup can stay behind a busy primary forever.
    pub(in crate::vsr) fn capacity(pipeline: usize) -> usize {
        pipeline.max(BUDGET)
    }

    /// Keeps the entry of `op`. Returns false if it is a duplicate, or the buffer is full and holds no higher
    /// op.
    pub(in crate::vsr) fn insert(&mut self, op: u64, entry: SharedBuffer) -> bool {
        if self.entries.iter().any(|kept| kept[..ENTRY_HEADER] == entry[..ENTRY_HEADER]) {
            return false;
        }

        if self.entries.len() >= self.capacity {
            let last = (0..self.entries.len()).max_by_key(|at| op_of(&self.entries[*at]));
            let Some(last) = last.filter(|at| op_of(&self.entries[*at]) > op) else { return false };
            self.entries.swap_remove(last);
        }

        self.entries.push(entry);
        true
    }

    /// Takes the entry of `op`, if it is here, and drops all entries below it.
    pub(in crate::vsr) fn take(&mut self, op: u64) -> Option<SharedBuffer> {
        self.entries.retain(|entry| op_of(entry) >= op);
        let at = self.entries.iter().position(|entry| op_of(entry) == op)?;
        Some(self.entries.swap_remove(at))
    }

    pub(in crate::vsr) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(in crate::vsr) fn clear(&mut self) {
        self.entries.clear();
    }
}

/// The op of a validated entry.
fn op_of(entry: &SharedBuffer) -> u64 {
    EntryHeader::read_from_prefix(entry).map_or(0, |(header, _)| header.op.get())
}
