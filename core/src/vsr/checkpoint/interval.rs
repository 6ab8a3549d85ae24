//! Intervals: where in the log checkpoints lie.
//!
//! An interval ends by ops or by bytes ([`Layout`]), whatever comes first. That follows from the checkpoint before and the
//! log, so it is the same for all replicas, and after each start (H39).
//!
//! The one law: **nobody acknowledges an op behind the second end after its checkpoint.** So when an op behind the end of
//! interval `k` is committed, checkpoint `k - 1` is durable on a quorum, and what it released is nobody's any more (I33).

use alloc::collections::VecDeque;

use crate::store::layout::Layout;
use crate::wire::entry::{Digest, EntryHeader};

/// Ops since the last end.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::vsr) struct Interval {
    now: Extent,
    /// Bytes of the last entry, and running means of the last 8 and the last 64; zero: there was none.
    last: u64,
    recent: u64,
    usual: u64,
}

/// Entries, and all their bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Extent {
    ops: u64,
    bytes: u64,
}

impl Interval {
    /// The next entry belongs to it; says whether it is the last one.
    pub(in crate::vsr) fn ends_with(&mut self, entry: &EntryHeader, layout: &Layout) -> bool {
        let size = u64::from(entry.size.get());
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

    /// Whether the last entry is larger by half than usual: requests have gathered, as they do when commits are late.
    pub(in crate::vsr) fn is_crowded(&self) -> bool {
        2 * self.last > 3 * self.usual
    }

    /// As much of `whole` as has passed of the interval: by ops or by bytes, whichever is further.
    pub(in crate::vsr) fn passed(&self, layout: &Layout, whole: u64) -> u64 {
        (whole * self.now.ops / layout.interval()).max(whole * self.now.bytes / layout.interval_bytes())
    }

    /// Ops until a point is reached, if entries go on like those of late: a hint. `point` says how far from the last end it
    /// lies, given the length of an interval.
    pub(in crate::vsr) fn ops_until(&self, layout: &Layout, point: impl Fn(u64) -> u64) -> u64 {
        let ops = point(layout.interval()).saturating_sub(self.now.ops);
        let bytes = point(layout.interval_bytes()).saturating_sub(self.now.bytes);
        ops.min(bytes.div_ceil(self.recent.max(1)))
    }
}

/// The ends in a log, as far as its headers are known behind the checkpoint.
#[derive(Debug, Default)]
pub(in crate::vsr) struct Ends {
    /// The last entry that was counted; its digest stands for all of the log below it.
    last: Option<(u64, Digest)>,
    interval: Interval,
    known: VecDeque<u64>,
}

impl Ends {
    pub(in crate::vsr) fn last(&self) -> Option<(u64, Digest)> {
        self.last
    }

    /// The log is another one, or begins anew behind this checkpoint.
    pub(in crate::vsr) fn begin(&mut self, checkpoint: u64, digest: Digest) {
        *self = Self { last: Some((checkpoint, digest)), ..Self::default() };
    }

    /// The entry behind the last one. Ends before `oldest` are forgotten.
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

    /// The second end after a checkpoint, if the log gets there.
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
    fn how_long_an_interval_will_be_is_known_soon_after_entries_have_grown() {
        let layout = Layout {
            wal_slots: 8192,
            slot_sectors: 32,
            block_sectors: 16,
            blocks_max: 1 << 16,
            grid_step: 64,
        };
        let mut interval = Interval::default();
        let mut entry = EntryHeader::read_from_bytes(&[0; ENTRY_HEADER]).expect("its size");
        let mut say = |interval: &mut Interval, size: u32, times: u32| {
            entry.size = size.into();
            for _ in 0..times {
                interval.ends_with(&entry, &layout);
            }
        };
        say(&mut interval, 500, 5_000);
        let left = |interval: &Interval| interval.ops_until(&layout, |whole| whole);
        assert_eq!(left(&interval), 2 * layout.interval() - 5_000, "it will end by its ops");
        let size = 100_000;
        say(&mut interval, size, 24);
        let (by_bytes, expected) = (layout.interval_bytes() / u64::from(size), 24 + left(&interval));
        assert!((by_bytes..by_bytes * 5 / 4).contains(&expected), "{expected}, not {by_bytes}");
    }
}
