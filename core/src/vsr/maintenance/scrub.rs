//! Scrubbing: all checkpoint blocks, log entries and superblock copies are read periodically, so that
//! corruption is repaired before a second replica's copy is corrupt too (H30, H34).
//!
//! Invariant: only a block that is still referenced is repaired. Between the read and the peer's answer,
//! compaction may have reused the address. Addresses are reused only when checkpoint work begins, and only
//! if they were released earlier. Stale references are dropped at that moment, so the rest stay valid
//! across any number of checkpoints.
//!
//! The scrubber reads one block at a time in address order. Every fourth read is a log slot, and the
//! superblock follows the last slot. The pace adapts so that a cycle fits in
//! [`crate::vsr::replica::Timeouts::scrub_cycle`]. Recovery reads only the slots newer than the checkpoint,
//! so the scrubber verifies the rest of the log right after startup: until a slot has been read, erasing
//! its old data takes a write of the full slot.

use alloc::vec::Vec;
use core::time::Duration;

use crate::io::{DiskOp, Effects};
use crate::machine::Machine;
use crate::pool::SharedBuffer;
use crate::store::grid::block::BlockRef;
use crate::store::grid::free_set::FreeSet;
use crate::store::layout::{SECTOR, SUPERBLOCK_COPIES};
use crate::store::slot::{self, SlotFound};
use crate::store::superblock::Superblock;
use crate::vsr::checkpoint::block_io::Purpose;
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::disk_token::Waits;
use crate::vsr::log::journal::SlotState;
use crate::vsr::replica::{Replica, Status, Timer};
use crate::wire::entry::Digest;

/// References are looked up in batches of `AHEAD`, or of `1 / LOOKUPS` of all blocks if that is more. Each
/// lookup scans all references, so this bounds the scans per cycle for any grid size.
const AHEAD: u64 = 64;
const LOOKUPS: u64 = 64;
/// One read in this many goes to the log.
const SHARE: u32 = 4;
/// Minimum and maximum time between reads. The minimum allows 64 MiB/s with blocks of 64 KiB.
const PACE: [Duration; 2] = [Duration::from_millis(1), Duration::from_secs(1)];
/// Maximum time between slot reads during the first pass over the log.
const FIRST: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(in crate::vsr) struct Scrub {
    /// The upcoming blocks, in reverse order. Each reference is valid unless its block was released.
    ahead: Vec<BlockRef>,
    /// All blocks below this address were read in this cycle.
    next: u64,
    reading: Option<BlockRef>,
    /// The block being read was released, and its address may have been reused.
    is_gone: bool,
    /// Timer ticks, modulo [`SHARE`].
    times: u32,
    /// The next slot to read.
    slot: u32,
    /// The expected contents of the slot being read.
    reading_slot: Option<Expected>,
    /// A slot that failed verification once. It is read again before it counts as corrupt.
    suspect: Option<u32>,
    /// Superblock copies being read, corrupt copies in each pair, and the superblock's sequence at the
    /// start.
    reading_copies: usize,
    corrupt_copies: [u32; 2],
    sequence: u64,
    counts: Scrubbed,
}

/// The expected contents of a log slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    Entry(Digest),
    /// An obsolete entry or a blank slot, of which recovery read only the start.
    Anything,
}

/// Scrubbing counters since the process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Scrubbed {
    pub blocks: u64,
    /// Log entries that were read and found intact.
    pub entries: u64,
    /// Batches of block references that were looked up.
    pub lookups: u64,
    /// Completed passes over all blocks.
    pub cycles: u64,
    /// Completed passes over the log and the superblock.
    pub logs: u64,
    /// Corrupt blocks, entries and superblock copies that the scrubber or another read found.
    pub rotten: u64,
}

impl Scrub {
    pub(in crate::vsr) fn new() -> Self {
        Self {
            ahead: Vec::new(),
            next: 1,
            reading: None,
            is_gone: false,
            times: 0,
            slot: 0,
            reading_slot: None,
            suspect: None,
            reading_copies: 0,
            corrupt_copies: [0; 2],
            sequence: 0,
            counts: Scrubbed::default(),
        }
    }
}

impl Scrub {
    /// Drops all references, because the forest was replaced.
    pub(in crate::vsr) fn forget(&mut self) {
        (self.next, self.reading) = (1, None);
        self.ahead.clear();
    }

    /// Drops references to released blocks, which the checkpoint that is about to start may reuse.
    pub(in crate::vsr) fn work_begins(&mut self, free: &FreeSet) {
        self.ahead.retain(|reference| free.is_referenced(reference.address));
        self.is_gone |= self.reading.is_some_and(|reference| !free.is_referenced(reference.address));
    }
}

impl<M: Machine> Replica<M> {
    #[must_use]
    pub fn scrubbed(&self) -> Scrubbed {
        self.scrub.counts
    }

    pub(in crate::vsr) fn note_corruption(&mut self, what: Mark) {
        self.mark(what);
        self.scrub.counts.rotten += 1;
    }

    /// Schedules the next read.
    pub(in crate::vsr) fn set_scrub_timer(&mut self) {
        let blocks = self.machine.forest().free_set().used();
        let mut pace = pace(self.timeouts.scrub_cycle, blocks, self.config.layout.wal_slots);
        if self.scrub.counts.logs == 0 {
            pace = pace.min(FIRST);
        }
        self.timers.set(Timer::Scrub, self.deadline_in(pace));
    }

    /// Starts the next read, unless the last one is still pending.
    pub(in crate::vsr) fn on_scrub_timer(&mut self, effects: &mut Effects) {
        self.set_scrub_timer();
        // Pause while the state is lost or the head is uncertain.
        if self.state_lost || self.status == Status::RecoveringHead || self.scrub.reading.is_some() {
            return;
        }
        self.scrub.times = (self.scrub.times + 1) % SHARE;
        if self.scrub.times == 0 || self.scrub.counts.logs == 0 {
            return self.scrub_log(effects);
        }
        let Some(reference) = self.next_to_scrub() else { return };
        self.fetch(reference, Purpose::Work, effects);
        if self.blocks.is_fetched(&reference) {
            (self.scrub.reading, self.scrub.is_gone) = (Some(reference), false);
        } else {
            // No capacity for the fetch. Retry at the next timer.
            self.scrub.next = reference.address;
            self.scrub.ahead.push(reference);
        }
    }

    /// Whether the read of this block also checks its padding. A shard's only copy is not rewritten in place.
    pub(in crate::vsr) fn scrubs_padding_of(&self, reference: &BlockRef) -> bool {
        self.scrub.reading == Some(*reference) && !self.is_alone()
    }

    fn next_to_scrub(&mut self) -> Option<BlockRef> {
        let forest = self.machine.forest();
        let free = forest.free_set();
        if self.scrub.ahead.is_empty() {
            forest.references_from(self.scrub.next, ahead(free.used()), &mut self.scrub.ahead);
            self.scrub.ahead.reverse();
            self.scrub.counts.lookups += 1;
            if self.scrub.ahead.is_empty() {
                self.scrub.counts.cycles += u64::from(self.scrub.next > 1);
                self.scrub.next = 1;
            }
        }
        while let Some(reference) = self.scrub.ahead.pop() {
            self.scrub.next = reference.address + 1;
            // A block that is still being written cannot be read yet.
            if free.is_referenced(reference.address) && forest.under_way(&reference).is_none() {
                return Some(reference);
            }
        }
        None
    }

    /// Scrubs the next slot. An executed entry of our log is read if it is clean and repaired if it is
    /// faulty. Any other slot is read only if its contents are unknown.
    fn scrub_log(&mut self, effects: &mut Effects) {
        if self.scrub.reading_slot.is_some() || self.scrub.reading_copies > 0 {
            return;
        }
        let (low, done) = (self.journal.low, self.commit_min());
        for number in self.scrub.slot..self.config.layout.wal_slots {
            let slot = self.journal.at(number);
            if slot.writing.is_some() {
                continue;
            }
            let is_unknown = slot.traces.is_unknown();
            let of_our_log = slot.digest.filter(|_| slot.header.is_some() && (low..=done).contains(&slot.op));
            let (op, state) = (slot.op, slot.state());
            self.scrub.slot = number + 1;
            match (of_our_log, state) {
                (Some(digest), SlotState::Clean) => {
                    return self.read_to_scrub(number, Expected::Entry(digest), effects);
                }
                (Some(_), SlotState::Faulty) => return self.repair_corrupt_entry(op, effects),
                (None, _) if is_unknown => return self.read_to_scrub(number, Expected::Anything, effects),
                _ => {}
            }
        }
        self.scrub.slot = 0;
        self.scrub.counts.logs += 1;
        self.read_superblock_to_scrub(effects);
    }

    fn read_superblock_to_scrub(&mut self, effects: &mut Effects) {
        self.scrub.sequence = self.superblock.durable().sequence;
        self.scrub.corrupt_copies = [0; 2];
        for copy in 0..SUPERBLOCK_COPIES {
            let Some(mut into) = self.pool.draft(Superblock::COPY) else { return };
            into.resize_to_overwrite(Superblock::COPY);
            let token = Waits::SuperblockScrubbed { copy: u32::try_from(copy).expect("0 to 3") }.token();
            Self::submit(effects, DiskOp::Read { token, offset: Superblock::copy_offset(copy), into });
            self.scrub.reading_copies += 1;
        }
    }

    /// If a copy is corrupt, rewrites all copies. The worse pair goes first, so that the better one stays
    /// intact.
    pub(in crate::vsr) fn on_superblock_scrubbed(&mut self, copy: u32, read: Option<&SharedBuffer>) {
        self.scrub.reading_copies -= 1;
        let is_same = self.scrub.sequence == self.superblock.durable().sequence;
        if is_same && !self.superblock.holds(copy as usize, read.map(|message| &message[..])) {
            self.note_corruption(Mark::SuperblockRotten);
            self.scrub.corrupt_copies[copy as usize / 2] += 1;
        }
        let [first, second] = self.scrub.corrupt_copies;
        if self.scrub.reading_copies == 0 && first + second > 0 {
            self.superblock.renew(second > first);
        }
    }

    fn read_to_scrub(&mut self, slot: u32, expected: Expected, effects: &mut Effects) {
        let bytes = self.config.layout.slot_sectors as usize * SECTOR;
        let Some(mut into) = self.pool.draft(bytes) else {
            // Without a buffer, retry at the next timer.
            self.scrub.slot = slot;
            return;
        };
        into.resize_to_overwrite(bytes);
        let (token, offset) = (Waits::SlotScrubbed { slot }.token(), self.config.layout.slot_offset(slot));
        Self::submit(effects, DiskOp::Read { token, offset, into });
        self.scrub.reading_slot = Some(expected);
    }

    pub(in crate::vsr) fn on_slot_scrubbed(
        &mut self,
        number: u32,
        read: Option<&SharedBuffer>,
        effects: &mut Effects,
    ) {
        let Some(expected) = self.scrub.reading_slot.take() else { return };
        let is_second = self.scrub.suspect.take() == Some(number);
        let slot = self.journal.at(number);
        let overtaken = match expected {
            Expected::Entry(digest) => slot.durable != Some(digest),
            Expected::Anything => !slot.traces.is_unknown(),
        };
        let starts_blank = slot.traces.starts_blank();
        if slot.writing.is_some() || overtaken {
            return self.mark(Mark::ScrubOvertaken);
        }
        let bytes = read.map(|message| &message[..]);
        let found = self.classify_slot(number, bytes, slot::examine);
        let is_here = match (&found, expected) {
            (SlotFound::Entry { header, .. }, Expected::Entry(digest)) => header.digest() == digest,
            // An intact entry proves by its sectors' addresses that the read was not misdirected.
            (SlotFound::Entry { .. }, Expected::Anything) => true,
            // The read agrees with recovery's two reads of the first sector.
            (SlotFound::Blank | SlotFound::Torn { .. }, Expected::Anything) if starts_blank => {
                self.journal.at_mut(number).traces = self.traces_of(number, bytes, &found);
                return;
            }
            // The contents are not needed.
            (_, Expected::Anything) => return,
            _ => false,
        };
        if is_here {
            self.scrub.counts.entries += 1;
            // A write since startup has recorded exact traces. Otherwise take them from this read.
            if self.journal.at(number).traces.op == 0 {
                self.journal.at_mut(number).traces = self.traces_of(number, bytes, &found);
            }
            return;
        }
        if !is_second {
            // A read may fail or be misdirected.
            self.scrub.suspect = Some(number);
            return self.read_to_scrub(number, expected, effects);
        }
        self.note_corruption(Mark::EntryRotten);
        let slot = self.journal.at_mut(number);
        (slot.durable, slot.faulty) = (None, true);
        let op = slot.op;
        self.repair_corrupt_entry(op, effects);
    }

    /// Finishes the current block once it has arrived, from disk or a peer, or is lost.
    pub(in crate::vsr) fn scrub_turn(&mut self, effects: &mut Effects) {
        let Some(reference) = self.scrub.reading else { return };
        if self.blocks.is_loaded(&reference) {
            self.scrub.counts.blocks += 1;
            let is_released = !self.machine.forest().free_set().is_referenced(reference.address);
            if !self.scrub.is_gone && !is_released && !self.state_lost {
                let payload = self.take_loaded(&reference, effects);
                payload.into_iter().for_each(|payload| self.blocks.recycle(payload));
            } else {
                self.mark(Mark::ScrubOvertaken);
            }
            self.scrub.reading = None;
        } else if !self.blocks.is_fetched(&reference) || self.blocks.is_lost(&reference) {
            self.scrub.reading = None;
        }
    }
}

/// The lookup batch size for a grid with this many blocks in use.
fn ahead(blocks: u64) -> usize {
    usize::try_from(blocks.div_ceil(LOOKUPS).max(AHEAD)).unwrap_or(usize::MAX)
}

/// The time between reads that covers blocks and log in 3/4 of a cycle. The slack is for blocks created in
/// the meantime, and for ticks that find a read still pending.
fn pace(cycle: Duration, blocks: u64, slots: u32) -> Duration {
    let share = u64::from(SHARE);
    // The superblock takes one tick, and so does the end of each list.
    let reads = ((blocks + 1) * share / (share - 1)).max((u64::from(slots) + 2) * share);
    pace_of(cycle, reads)
}

/// The time between `reads` reads (at least one) that fill 3/4 of a cycle, within [`PACE`].
pub(in crate::vsr) fn pace_of(cycle: Duration, reads: u64) -> Duration {
    let reads = u32::try_from(reads).unwrap_or(u32::MAX);
    (cycle / reads * 3 / 4).clamp(PACE[0], PACE[1])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The address in a reference of the old state may have been reused. A repair would overwrite the new
    /// block.
    #[test]
    fn h34_discarding_the_state_drops_the_scrubbers_block_references() {
        let reference = BlockRef { address: 7, digest: Digest([1; 32]) };
        let mut scrub =
            Scrub { ahead: alloc::vec![reference], next: 7, reading: Some(reference), ..Scrub::new() };
        scrub.forget();
        assert_eq!((scrub.ahead.len(), scrub.next, scrub.reading), (0, 1, None));
    }

    /// Each lookup scans all references, so the cost of a cycle must grow only linearly with the blocks.
    #[test]
    fn h30_reference_lookups_per_cycle_do_not_grow_with_the_blocks() {
        for blocks in [0_u64, 5, 64, 4_000, 5_000, 80_000, 4_000_000, 30_000_000] {
            assert!(blocks.div_ceil(ahead(blocks) as u64) <= LOOKUPS, "{blocks}");
        }
    }

    #[test]
    fn h30_a_cycle_reads_everything_at_any_ratio_of_blocks_to_slots() {
        let day = Duration::from_secs(86_400);
        for (blocks, slots) in [(0, 64), (80_000, 1_024), (2_000, 1_024), (30_000_000, 1_024), (5, 100_000)] {
            let pace = pace(day, blocks, slots);
            assert!(
                pace.as_secs_f64() * (blocks as f64 * 4.0 / 3.0) < 86_400.0,
                "{blocks} {slots}: {pace:?}"
            );
            assert!(pace.as_secs_f64() * (f64::from(slots) * 4.0) < 86_400.0, "{blocks} {slots}: {pace:?}");
        }
        assert_eq!(pace(day, 0, 64), PACE[1]);
        assert_eq!(pace(Duration::ZERO, u64::from(u32::MAX), 64), PACE[0]);
    }
}
