//! Checkpoint intervals: the ops at which checkpoints are taken.
//!
//! An interval ends after a number of ops or of bytes ([`Layout`]), whichever comes first. That depends
//! only on the previous checkpoint and the log, so it is the same on all replicas and after every restart
//! (H39).
//!
//! A short command can write many rows, which stay in memory until a checkpoint has them. While the rows outgrow the
//! interval's bytes, the primary gives its entries a *weight*, which counts as further bytes.
//!
//! Invariant: no replica acknowledges an op beyond the second interval end after its checkpoint. So once an
//! op after interval `k` is committed, checkpoint `k - 1` is durable on a quorum, and the blocks that it
//! released can be reused (I33).

use alloc::collections::VecDeque;

use crate::shard::PIPELINE_MAX;
use crate::store::layout::Layout;
use crate::wire::entry::{Digest, EntryHeader};

/// The bytes that one unit of weight stands for. The highest weight is a 32nd of an interval.
fn weight_bytes(layout: &Layout) -> u64 {
    layout.interval_bytes().div_ceil(32 * 256)
}

/// The progress of the current interval.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::vsr) struct Interval {
    now: Extent,
    /// Size of the last entry, and running means over 8 and 64 entries, in bytes. Zero before the first.
    last: u64,
    recent: u64,
    usual: u64,
}

/// A number of entries and their total size.
#[derive(Clone, Copy, Debug, Default)]
struct Extent {
    ops: u64,
    bytes: u64,
}

impl Interval {
    /// Counts the next entry. Returns whether it ends the interval.
    pub(in crate::vsr) fn ends_with(&mut self, entry: &EntryHeader, layout: &Layout) -> bool {
        let size = u64::from(entry.size.get()) + u64::from(entry.weight()) * weight_bytes(layout);
        let mean = |mean: u64, of: u64| if mean == 0 { size } else { ((of - 1) * mean + size).div_ceil(of) };
        (self.last, self.recent, self.usual) = (size, mean(self.recent, 8), mean(self.usual, 64));
        self.now.ops += 1;
        self.now.bytes += size;
        let ends = self.now.ops >= layout.interval() || self.now.bytes >= layout.interval_bytes();
        if ends {
            self.now = Extent::default();
        }
        ends
    }

    /// The weight for a new entry, if the interval's rows take this much memory. The entries in flight have not been
    /// counted yet, so each makes up for only its share of the excess.
    pub(in crate::vsr) fn next_weight(&self, row_memory: u64, layout: &Layout) -> u8 {
        let share = row_memory.saturating_sub(self.now.bytes) / PIPELINE_MAX as u64;
        u8::try_from(share / weight_bytes(layout)).unwrap_or(u8::MAX)
    }

    /// Whether the last entry is over 1.5 times the usual size. Requests pile up like that when commits are
    /// slow.
    pub(in crate::vsr) fn is_crowded(&self) -> bool {
        2 * self.last > 3 * self.usual
    }

    /// `total` times the elapsed fraction of the interval, by ops or by bytes, whichever is larger.
    pub(in crate::vsr) fn passed(&self, layout: &Layout, total: u64) -> u64 {
        (total * self.now.ops / layout.interval()).max(total * self.now.bytes / layout.interval_bytes())
    }

    /// Estimates the number of ops until a point is reached, from recent entry sizes. `point` maps the
    /// length of an interval to the point's distance from the last interval end.
    pub(in crate::vsr) fn ops_until(&self, layout: &Layout, point: impl Fn(u64) -> u64) -> u64 {
        let ops = point(layout.interval()).saturating_sub(self.now.ops);
        let bytes = point(layout.interval_bytes()).saturating_sub(self.now.bytes);
        ops.min(bytes.div_ceil(self.recent.max(1)))
    }
}

/// The interval ends in the known part of the log after the checkpoint.
#[derive(Debug, Default)]
pub(in crate::vsr) struct Ends {
    /// The last entry counted. Its digest identifies the log up to there.
    last: Option<(u64, Digest)>,
    interval: Interval,
    known: VecDeque<u64>,
}

impl Ends {
    pub(in crate::vsr) fn last(&self) -> Option<(u64, Digest)> {
        self.last
    }

    /// Restarts counting from a checkpoint.
    pub(in crate::vsr) fn begin(&mut self, checkpoint: u64, digest: Digest) {
        *self = Self { last: Some((checkpoint, digest)), ..Self::default() };
    }

    /// Counts the next entry, and forgets ends before `oldest`.
    pub(in crate::vsr) fn count(
        &mut self,
        entry: &EntryHeader,
        digest: Digest,
        layout: &Layout,
        oldest: u64,
    ) {
        let op = entry.op.get();
        self.last = Some((op, digest));
        if self.interval.ends_with(entry, layout) {
            self.known.push_back(op);
            while self.known.front().is_some_and(|end| *end < oldest) {
                self.known.pop_front();
            }
        }
    }

    /// The second interval end after a checkpoint, if the log reaches it.
    pub(in crate::vsr) fn second_after(&self, checkpoint: u64) -> Option<u64> {
        self.known.iter().copied().filter(|end| *end > checkpoint).nth(1)
    }
}

#[cfg(test)]
mod tests {
    use zerocopy::FromBytes;

    use super::*;
    use crate::wire::entry::ENTRY_HEADER;

    #[test]
    fn the_interval_estimate_adapts_quickly_to_larger_entries() {
        let layout = Layout {
            wal_slots: 8192,
            slot_sectors: 32,
            block_sectors: 16,
            blocks_max: 1 << 16,
            grid_step: 64,
        };
        let mut interval = Interval::default();
        let mut entry = EntryHeader::read_from_bytes(&[0; ENTRY_HEADER]).expect("its size");
        let mut append = |interval: &mut Interval, size: u32, times: u32| {
            entry.size = size.into();
            for _ in 0..times {
                interval.ends_with(&entry, &layout);
            }
        };
        append(&mut interval, 500, 5_000);
        let left = |interval: &Interval| interval.ops_until(&layout, |total| total);
        assert_eq!(left(&interval), 2 * layout.interval() - 5_000, "it will end by its ops");
        let size = 100_000;
        append(&mut interval, size, 24);
        let (by_bytes, expected) = (layout.interval_bytes() / u64::from(size), 24 + left(&interval));
        assert!((by_bytes..by_bytes * 5 / 4).contains(&expected), "{expected}, not {by_bytes}");
    }
}
