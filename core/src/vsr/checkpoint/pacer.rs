//! The pace of a checkpoint's work: how much of it a turn may do. It changes nothing but time (I34).
//!
//! The one law: **an entry brings its own share of the work**: as much as it takes of seven eighths of the interval. So no
//! commit waits for much, and when the next checkpoint is due nothing is left for which all would wait.
//!
//! Entries grow when commits are late, and work would make them later still. So what has passed of the interval counts, never a
//! forecast of its length; and the share of a crowded entry is *put off* until usual ones come, each of which makes up for as much
//! as it brings (`docs/performance.md`, "Commits beside checkpoints").

use core::time::Duration;

use super::interval::Interval;
use crate::store::layout::Layout;
use crate::types::Instant;

/// Of an interval. The rest is for work beyond what was expected, for the superblock, and for what is done between checkpoints.
const EIGHTHS: u64 = 7;
/// At most this part of the work is put off, so that it still ends within the interval.
const PUT_OFF_SHARE: u64 = 16;
/// Shares are counted in so many parts of a block: that of a small entry is less than one.
const PARTS: u64 = 16;
/// A block that is read takes about half as long as one that is made.
const READ: u64 = PARTS / 2;
/// Nothing was executed for so long, and nothing is about to be: the work need not make room for it.
const QUIET: Duration = Duration::from_millis(20);
/// Nothing was executed for so long, whatever is about to be; or the work did nothing.
pub(in crate::vsr) const STILL: Duration = Duration::from_millis(250);

/// What a turn may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::vsr) enum Gait {
    /// Ops go on, and the work with them.
    Paced,
    /// Nothing else is to be done.
    Quiet,
    /// Commits wait for the work in any case.
    Awaited,
}

impl Gait {
    /// Steps in one turn that make a block or two: what the next event may have to wait for.
    pub(in crate::vsr) fn steps(self) -> u32 {
        match self {
            Self::Paced => 8,
            Self::Quiet => 2,
            Self::Awaited => 16,
        }
    }
}

/// Of the work of one checkpoint. Its *effort* is the blocks that it makes and those that it reads, in [`PARTS`]: a merge,
/// which does both, gets on more slowly than the rest, and is as much in the way.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::vsr) struct Pace {
    /// The effort that it is expected to take.
    expected: u64,
    /// What the entries so far have brought of that, and when the last of them was executed.
    earned: u64,
    earned_at: Instant,
    /// Of these parts, those that wait for a better moment.
    put_off: u64,
    /// What it has taken, and when the last of that.
    spent: u64,
    spent_at: Instant,
}

impl Pace {
    /// So many blocks are expected to be made, and to be read.
    pub(in crate::vsr) fn begin(made: u64, read: u64, now: Instant) -> Self {
        let expected = made * PARTS + read * READ;
        Self { expected, earned: 0, earned_at: now, put_off: 0, spent: 0, spent_at: now }
    }

    /// An entry was executed, and `interval` has counted it.
    pub(in crate::vsr) fn earn(&mut self, interval: &Interval, layout: &Layout, now: Instant) {
        let share = (interval.passed(layout, self.expected * 8) / EIGHTHS).saturating_sub(self.earned);
        self.put_off = if interval.is_crowded() {
            (self.put_off + share).min(self.expected / PUT_OFF_SHARE)
        } else {
            self.put_off.saturating_sub(share)
        };
        (self.earned, self.earned_at) = (self.earned + share, now);
    }

    /// So many blocks were made, and asked for.
    pub(in crate::vsr) fn spend(&mut self, made: u64, read: u64, now: Instant) {
        if made + read > 0 {
            (self.spent, self.spent_at) = (self.spent + made * PARTS + read * READ, now);
        }
    }

    /// As long as no other checkpoint is due. On a machine that is busy an op takes longer than a moment: while one is
    /// under way nothing is quiet.
    pub(in crate::vsr) fn gait(&self, is_op_under_way: bool, now: Instant) -> Gait {
        let quiet = if is_op_under_way { STILL } else { QUIET };
        if now.since(self.earned_at) >= quiet { Gait::Quiet } else { Gait::Paced }
    }

    /// Whether another block may be made or asked for.
    pub(in crate::vsr) fn allows(&self, gait: Gait) -> bool {
        gait != Gait::Paced || self.spent + self.put_off <= self.earned
    }

    pub(in crate::vsr) fn stands_still(&self, now: Instant) -> bool {
        now.since(self.spent_at) > STILL
    }

    /// As much of `whole` as is done of the work, or put off: no entry is to wait for what waits for entries (`room.rs`).
    pub(in crate::vsr) fn done(&self, whole: u64) -> u64 {
        whole * (self.spent + self.put_off).min(self.expected) / self.expected.max(1)
    }

    /// The effort that it is expected to take, in blocks that are made.
    #[cfg(test)]
    pub(in crate::vsr) fn expected(&self) -> u64 {
        self.expected / PARTS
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
        let (mut pace, mut interval) = (Pace::begin(EXPECTED, 0, now), Interval::default());
        let mut entry = EntryHeader::read_from_bytes(&[0; ENTRY_HEADER]).expect("its size");
        pace.spend(1, 0, now);
        let share = |size: u32| {
            entry.size = size.into();
            assert!(!interval.ends_with(&entry, &LAYOUT));
            pace.earn(&interval, &LAYOUT, now);
            let before = pace.spent;
            while pace.allows(Gait::Paced) {
                pace.spend(1, 0, now);
            }
            assert!(pace.done(EXPECTED) >= (pace.earned / PARTS).min(EXPECTED), "nothing is held back");
            (pace.spent - before) / PARTS
        };
        entries.iter().flat_map(|(many, size)| core::iter::repeat_n(*size, *many)).map(share).collect()
    }

    #[test]
    fn the_work_is_spread_evenly_by_ops_or_by_bytes() {
        assert_eq!(shares(&[(3_584, 500)]), [1; 3_584]);
        assert_eq!(shares(&[(448, 64 << 10)]), [8; 448]);
    }

    #[test]
    fn two_blocks_that_are_read_count_as_one_that_is_made() {
        let now = Instant::default();
        let done = |made, read| {
            let mut pace = Pace::begin(60, 80, now);
            pace.spend(made, read, now);
            pace.done(100)
        };
        assert_eq!([done(60, 0), done(0, 80), done(10, 2), done(60, 80)], [60, 40, 11, 100]);
    }

    /// Commits were late, and requests have gathered.
    #[test]
    fn the_shares_of_crowded_entries_are_made_up_for_by_those_that_follow() {
        let shares = shares(&[(500, 3_000), (20, 100_000), (100, 3_000)]);
        assert_eq!(shares, [&[1; 500][..], &[0; 20], &[2; 20], &[1; 80]].concat());
    }

    #[test]
    fn an_entry_is_crowded_if_it_is_larger_by_half_than_usual() {
        let last = |size| shares(&[(100, 4_000), (1, size)])[100];
        assert_eq!([last(6_000), last(6_100)], [1, 0]);
    }

    /// Each entry is crowded here, by those before it.
    #[test]
    fn no_more_than_a_sixteenth_is_put_off() {
        let growing: Vec<_> = (0..300).map(|nth| (1, (100.0 * 1.02_f64.powi(nth)) as u32)).collect();
        let shares = shares(&[&[(100, 60)], &growing[..]].concat());
        assert_eq!(shares, [&[1; 100][..], &[0; EXPECTED as usize / 16], &[1; 76]].concat());
    }

    #[test]
    fn when_a_quiet_shard_becomes_busy_the_work_ends_in_time_and_no_entry_brings_more_than_its_share() {
        let shares = shares(&[(1_024, 512), (440, 64 << 10)]);
        assert_eq!((shares.iter().sum::<u64>(), shares.iter().max()), (EXPECTED, Some(&8)));
    }
}
