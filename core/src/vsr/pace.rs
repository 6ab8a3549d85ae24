//! The pace of a checkpoint's work: how much of it a turn may do. It changes nothing but time (I34).
//!
//! The one law: **an entry brings its own share of the work, and no more**: as much as it takes of seven eighths of the
//! interval. So no commit waits for much, and when the next checkpoint is due nothing is left for which all would wait.
//!
//! What has passed of the interval counts, never a forecast of its length. Entries grow when commits are late; work that
//! hurried because of that would make them later still (`docs/performance.md`, "Commits beside checkpoints").

use core::time::Duration;

use super::interval::Interval;
use crate::store::layout::Layout;
use crate::types::Instant;

/// Of an interval. The rest is for work beyond what was expected, for the superblock, and for what is done between checkpoints.
const EIGHTHS: u64 = 7;
/// Nothing was executed for so long, and nothing is about to be: the work need not make room for it.
const QUIET: Duration = Duration::from_millis(20);
/// Nothing was executed for so long, whatever is about to be; or the work did nothing.
pub(super) const STILL: Duration = Duration::from_millis(250);

/// What a turn may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Gait {
    /// Ops go on, and the work with them.
    Paced,
    /// Nothing else is to be done.
    Quiet,
    /// Commits wait for the work in any case.
    Awaited,
}

impl Gait {
    /// Steps in one turn that make a block or two: what the next event may have to wait for.
    pub(super) fn steps(self) -> u32 {
        match self {
            Self::Paced => 8,
            Self::Quiet => 2,
            Self::Awaited => 16,
        }
    }
}

/// Of the work of one checkpoint. Its *effort* is the blocks that it makes and those that it reads: a merge, which does both,
/// gets on half as fast as the rest, and is no more in the way.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace {
    /// The effort that it is expected to take.
    pub(super) expected: u64,
    /// What the entries so far have brought of that, and when the last of them was executed.
    earned: u64,
    earned_at: Instant,
    /// What it has taken, and when the last of that.
    spent: u64,
    spent_at: Instant,
}

impl Pace {
    pub(super) fn begin(expected: u64, now: Instant) -> Self {
        Self { expected, earned: 0, earned_at: now, spent: 0, spent_at: now }
    }

    /// An entry was executed, and `interval` has counted it.
    pub(super) fn earn(&mut self, interval: &Interval, layout: &Layout, now: Instant) {
        (self.earned, self.earned_at) = (interval.passed(layout, self.expected * 8) / EIGHTHS, now);
    }

    /// So many blocks were made or asked for.
    pub(super) fn spend(&mut self, blocks: u64, now: Instant) {
        if blocks > 0 {
            (self.spent, self.spent_at) = (self.spent + blocks, now);
        }
    }

    /// As long as no other checkpoint is due. On a machine that is busy an op takes longer than a moment: while one is
    /// under way nothing is quiet.
    pub(super) fn gait(&self, is_op_under_way: bool, now: Instant) -> Gait {
        let quiet = if is_op_under_way { STILL } else { QUIET };
        if now.since(self.earned_at) >= quiet { Gait::Quiet } else { Gait::Paced }
    }

    /// Whether another block may be made or asked for.
    pub(super) fn allows(&self, gait: Gait) -> bool {
        gait != Gait::Paced || self.spent <= self.earned
    }

    pub(super) fn stands_still(&self, now: Instant) -> bool {
        now.since(self.spent_at) > STILL
    }

    /// As much of `whole` as is done of the work.
    pub(super) fn done(&self, whole: u64) -> u64 {
        whole * self.spent.min(self.expected) / self.expected.max(1)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use zerocopy::FromBytes;

    use super::*;
    use crate::wire::entry::{ENTRY_HEADER, EntryHeader};

    /// 4,096 ops or 32 MiB, as in production: in small files no entry takes more of an interval than two ops do.
    const LAYOUT: Layout =
        Layout { wal_slots: 8192, slot_sectors: 32, block_sectors: 16, blocks_max: 1 << 16, grid_step: 64 };
    /// A block for each op, or for 8 KiB.
    const EXPECTED: u64 = 3_584;

    /// The blocks that each of so many entries of so many bytes brings.
    fn shares(entries: &[(usize, u32)]) -> Vec<u64> {
        let now = Instant::default();
        let (mut pace, mut interval) = (Pace::begin(EXPECTED, now), Interval::default());
        let mut entry = EntryHeader::read_from_bytes(&[0; ENTRY_HEADER]).expect("its size");
        pace.spend(1, now);
        let share = |size: u32| {
            entry.size = size.into();
            assert!(!interval.ends_with(&entry, &LAYOUT));
            pace.earn(&interval, &LAYOUT, now);
            let before = pace.spent;
            while pace.allows(Gait::Paced) {
                pace.spend(1, now);
            }
            pace.spent - before
        };
        entries.iter().flat_map(|(many, size)| core::iter::repeat_n(*size, *many)).map(share).collect()
    }

    #[test]
    fn the_work_is_spread_evenly_by_ops_or_by_bytes() {
        assert_eq!(shares(&[(3_584, 500)]), [1; 3_584]);
        assert_eq!(shares(&[(448, 64 << 10)]), [8; 448]);
    }

    /// Commits were late, and requests have gathered.
    #[test]
    fn a_few_large_entries_do_not_make_the_work_hurry() {
        assert_eq!(shares(&[(500, 3_000), (20, 100_000), (100, 3_000)]), [1; 620]);
    }

    #[test]
    fn when_a_quiet_shard_becomes_busy_the_work_ends_in_time_and_no_entry_brings_more_than_its_share() {
        let shares = shares(&[(1_024, 512), (440, 64 << 10)]);
        assert_eq!((shares.iter().sum::<u64>(), shares.iter().max()), (EXPECTED, Some(&8)));
    }
}
