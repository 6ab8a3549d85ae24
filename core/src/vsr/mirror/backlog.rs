//! The entries that have reached a mirror, and wait for their place in its log.
//!
//! They are copies, because there may be more than the pool has buffers. During a state transfer these are the entries after
//! its checkpoint, which the source's log may have dropped by the time that the transfer ends.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

/// The bytes of one checkpoint interval.
const BYTES_MAX: usize = 32 << 20;
/// As many of the smallest entries.
const ENTRIES_MAX: u64 = 1 << 18;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// From the op `first` on. One that has not arrived is empty.
    entries: VecDeque<Vec<u8>>,
    first: u64,
    /// How many have no gap before them.
    complete: usize,
    bytes: usize,
}

impl Backlog {
    pub(super) fn start_at(&mut self, op: u64) {
        let passed = op.checked_sub(core::mem::replace(&mut self.first, op)).unwrap_or(u64::MAX);
        let passed = passed.min(self.entries.len() as u64) as usize;
        self.bytes -= self.entries.drain(..passed).map(|entry| entry.len()).sum::<usize>();
        self.complete = self.complete.saturating_sub(passed);
        self.count();
    }

    pub(super) fn insert(&mut self, op: u64, entry: &[u8]) {
        if let Some(at) = op.checked_sub(self.first).filter(|at| *at < ENTRIES_MAX).map(|at| at as usize) {
            self.entries.resize(self.entries.len().max(at + 1), Vec::new());
            self.bytes += entry.len();
            self.bytes -= core::mem::replace(&mut self.entries[at], entry.to_vec()).len();
            self.count();
        }
    }

    fn count(&mut self) {
        self.complete += self.entries.range(self.complete..).take_while(|entry| !entry.is_empty()).count();
    }

    /// Drops what follows a gap, so that there is space for the stream that fills it.
    pub(super) fn cut(&mut self) {
        self.bytes -= self.entries.drain(self.complete..).map(|entry| entry.len()).sum::<usize>();
    }

    pub(super) fn front(&self) -> Option<&[u8]> {
        self.entries.front().filter(|_| self.complete > 0).map(Vec::as_slice)
    }

    /// The first op that has not arrived.
    pub(super) fn next(&self) -> u64 {
        self.first + self.complete as u64
    }

    pub(super) fn space(&self) -> u64 {
        BYTES_MAX.saturating_sub(self.bytes) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_orders_entries_and_counts_their_bytes_once() {
        let mut backlog = Backlog::default();
        backlog.start_at(5);
        [4, 6, 6, 9, u64::MAX].into_iter().for_each(|op| backlog.insert(op, &[op as u8]));
        assert_eq!((backlog.front(), backlog.next(), backlog.bytes), (None, 5, 2));
        backlog.start_at(6);
        assert_eq!((backlog.front(), backlog.next()), (Some(&[6][..]), 7));
        backlog.cut();
        assert_eq!((backlog.next(), backlog.bytes), (7, 1));
        backlog.start_at(2);
        assert_eq!((backlog.front(), backlog.next(), backlog.bytes), (None, 2, 0));
    }
}
