//! The checkpoint pacer: how much checkpoint work a turn may do. It affects only timing (I34).
//!
//! Invariant: each entry pays for its share of the work, in proportion to its share of 7/8 of the interval.
//! No commit then waits long, and no work is left when the next checkpoint is due.
//!
//! Entries grow when commits are slow, and more work would slow them further. The pacer therefore uses the
//! elapsed part of the interval, never a forecast of its length. It also defers the share of an unusually
//! large (*crowded*) entry. Each later entry of normal size repays as much as its own share. See
//! `docs/internals/storage/checkpoints.md`.

use core::time::Duration;

use super::interval::Interval;
use crate::store::layout::Layout;
use crate::types::Instant;

/// Eighths of an interval in which the work should finish. The rest is for unexpected work, the superblock,
/// and maintenance between checkpoints.
const EIGHTHS: u64 = 7;
/// At most 1/16 of the work is deferred, so that it still finishes within the interval.
const DEFERRED_SHARE: u64 = 16;
/// Units of effort per block. A small entry's share is less than one block.
const PARTS: u64 = 16;
/// Effort of reading a block: about half that of building one.
const READ: u64 = PARTS / 2;
/// After this long without execution, and with no op pending, the work no longer yields to commits.
const QUIET: Duration = Duration::from_millis(20);
/// The same with an op pending. Also the time without progress after which the work counts as stalled.
pub(in crate::vsr) const STALL_TIMEOUT: Duration = Duration::from_millis(250);

/// How fast the work may run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::vsr) enum Speed {
    /// Ops are executing, and the work keeps pace with them.
    Paced,
    /// The replica is otherwise idle.
    Quiet,
    /// Commits are waiting for the work.
    Awaited,
}

impl Speed {
    /// Maximum steps per turn, each building a block or two. This bounds the delay of the next event.
    pub(in crate::vsr) fn steps(self) -> u32 {
        match self {
            Self::Paced => 8,
            Self::Quiet => 2,
            Self::Awaited => 16,
        }
    }
}

/// The progress of one checkpoint. Its *effort* counts blocks built and blocks read, in [`PARTS`].
/// Compaction does both, so it advances more slowly than other work and causes the same delay.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::vsr) struct Pace {
    /// The expected total effort.
    expected: u64,
    /// The effort that executed entries have paid for, and when the last one was executed.
    credit: u64,
    credited_at: Instant,
    /// The part of `credit` that is deferred.
    deferred: u64,
    /// The effort spent, and when it last rose.
    spent: u64,
    spent_at: Instant,
}

impl Pace {
    /// Starts a checkpoint that is expected to build `made` blocks and read `read`.
    pub(in crate::vsr) fn begin(made: u64, read: u64, now: Instant) -> Self {
        let expected = made * PARTS + read * READ;
        Self { expected, credit: 0, credited_at: now, deferred: 0, spent: 0, spent_at: now }
    }

    /// Credits an executed entry, which `interval` has already counted.
    pub(in crate::vsr) fn add_credit(&mut self, interval: &Interval, layout: &Layout, now: Instant) {
        let share = (interval.passed(layout, self.expected * 8) / EIGHTHS).saturating_sub(self.credit);
        self.deferred = if interval.is_crowded() {
            (self.deferred + share).min(self.expected / DEFERRED_SHARE)
        } else {
            self.deferred.saturating_sub(share)
        };
        (self.credit, self.credited_at) = (self.credit + share, now);
    }

    /// Records blocks built and reads started.
    pub(in crate::vsr) fn spend(&mut self, made: u64, read: u64, now: Instant) {
        if made + read > 0 {
            (self.spent, self.spent_at) = (self.spent + made * PARTS + read * READ, now);
        }
    }

    /// The speed while no other checkpoint is due. An op can take long on a busy machine, so the idle
    /// threshold is higher while one is pending.
    pub(in crate::vsr) fn speed(&self, is_op_in_flight: bool, now: Instant) -> Speed {
        let quiet = if is_op_in_flight { STALL_TIMEOUT } else { QUIET };
        if now.since(self.credited_at) >= quiet { Speed::Quiet } else { Speed::Paced }
    }

    /// Whether another block may be built or read.
    pub(in crate::vsr) fn allows(&self, speed: Speed) -> bool {
        speed != Speed::Paced || self.spent + self.deferred <= self.credit
    }

    pub(in crate::vsr) fn is_stalled(&self, now: Instant) -> bool {
        now.since(self.spent_at) > STALL_TIMEOUT
    }

    /// `total` times the fraction of the work that is done or deferred. Deferred work waits for entries, so
    /// backpressure must not make entries wait for it.
    pub(in crate::vsr) fn done(&self, total: u64) -> u64 {
        total * (self.spent + self.deferred).min(self.expected) / self.expected.max(1)
    }

    /// The expected effort, in blocks built.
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

    /// Intervals of 4,096 ops or 32 MiB, as in production. In small files no entry outweighs two ops.
    const LAYOUT: Layout =
        Layout { wal_slots: 8192, slot_sectors: 32, block_sectors: 16, blocks_max: 1 << 16, grid_step: 64 };
    /// One block per op, or per 8 KiB.
    const EXPECTED: u64 = 3_584;

    /// The blocks of work that each entry pays for, given runs of `(count, size)`.
    fn shares(entries: &[(usize, u32)]) -> Vec<u64> {
        let now = Instant::default();
        let (mut pace, mut interval) = (Pace::begin(EXPECTED, 0, now), Interval::default());
        let mut entry = EntryHeader::read_from_bytes(&[0; ENTRY_HEADER]).expect("its size");
        pace.spend(1, 0, now);
        let share = |size: u32| {
            entry.size = size.into();
            assert!(!interval.ends_with(&entry, &LAYOUT));
            pace.add_credit(&interval, &LAYOUT, now);
            let before = pace.spent;
            while pace.allows(Speed::Paced) {
                pace.spend(1, 0, now);
            }
            assert!(pace.done(EXPECTED) >= (pace.credit / PARTS).min(EXPECTED), "nothing is held back");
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
    fn two_block_reads_count_as_one_block_write() {
        let now = Instant::default();
        let done = |made, read| {
            let mut pace = Pace::begin(60, 80, now);
            pace.spend(made, read, now);
            pace.done(100)
        };
        assert_eq!([done(60, 0), done(0, 80), done(10, 2), done(60, 80)], [60, 40, 11, 100]);
    }

    /// Slow commits have produced large batches.
    #[test]
    fn work_deferred_by_crowded_entries_moves_to_later_ones() {
        let shares = shares(&[(500, 3_000), (20, 100_000), (100, 3_000)]);
        assert_eq!(shares, [&[1; 500][..], &[0; 20], &[2; 20], &[1; 80]].concat());
    }

    #[test]
    fn an_entry_is_crowded_at_one_and_a_half_times_the_usual_size() {
        let last = |size| shares(&[(100, 4_000), (1, size)])[100];
        assert_eq!([last(6_000), last(6_100)], [1, 0]);
    }

    /// Entry sizes keep growing, so every entry counts as crowded.
    #[test]
    fn at_most_a_sixteenth_of_the_work_is_deferred() {
        let growing: Vec<_> = (0..300).map(|nth| (1, (100.0 * 1.02_f64.powi(nth)) as u32)).collect();
        let shares = shares(&[&[(100, 60)], &growing[..]].concat());
        assert_eq!(shares, [&[1; 100][..], &[0; EXPECTED as usize / 16], &[1; 76]].concat());
    }

    #[test]
    fn work_stays_paced_and_ends_in_time_when_a_quiet_shard_becomes_busy() {
        let shares = shares(&[(1_024, 512), (440, 64 << 10)]);
        assert_eq!((shares.iter().sum::<u64>(), shares.iter().max()), (EXPECTED, Some(&8)));
    }
}
