//! Scrubbing: all blocks of the checkpoint, all entries of the log and the copies of the superblock are read again and
//! again, so that what rots is repaired before a second copy has rotted too (H30, H34).
//!
//! The one law: **what is repaired is still referred to**: between the read and the peer's answer a merge may have given
//! the address to another block. An address is given away only as a work begins, and only if it was released before: so that
//! is when names that are of no use any more are dropped, and the others stay right however many checkpoints go by.
//!
//! One block at a time, in order of their addresses; every fourth time a slot of the log instead, and after all slots the
//! superblock. All of it comes by in [`crate::vsr::replica::Timeouts::scrub_cycle`]: the more there is, the sooner the next is
//! read. Of the log a start looks only at what is newer than the checkpoint, so this is where the rest of it is verified:
//! at once after a start, because a slot of which nothing is known is written whole, however little goes into it.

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

/// Names of blocks are looked up so many at a time, or that part of all, if it is more: looking up goes through all
/// references, so a cycle does it so often at most, however large the grid is.
const AHEAD: u64 = 64;
const LOOKUPS: u64 = 64;
/// Of so many times one is for the log.
const SHARE: u32 = 4;
/// However little there is to read, the next is read after so long; and after so long however much: 64 MiB a second, in
/// blocks of 64 KiB.
const PACE: [Duration; 2] = [Duration::from_millis(1), Duration::from_secs(1)];
/// The next slot, as long as the log was not read since the process began.
const FIRST: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(in crate::vsr) struct Scrub {
    /// The next ones, the next of all last. Those that were not released are referred to.
    ahead: Vec<BlockRef>,
    /// All before this address were read in this cycle.
    next: u64,
    reading: Option<BlockRef>,
    /// It was released, and its address may be another block's by now.
    is_gone: bool,
    /// How often it was time.
    times: u32,
    /// The slot that is looked at next.
    slot: u32,
    /// What the slot that is being read is to hold.
    reading_slot: Option<Expected>,
    /// This slot was not what it must be when it was read: once more, before that is believed.
    doubted: Option<u32>,
    /// Copies of the superblock that are being read, how many of either pair are rotten, and which superblock it was then.
    reading_copies: usize,
    rotten_copies: [u32; 2],
    sequence: u64,
    counts: Scrubbed,
}

/// What a slot of the log is to hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    Entry(Digest),
    /// An entry that nobody needs any more, or a blank slot, of which a start looked at the beginning alone.
    Anything,
}

/// What scrubbing did since the process began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Scrubbed {
    pub blocks: u64,
    /// Entries of the log that were read and are whole.
    pub entries: u64,
    /// Times that the names of the next ones were looked up.
    pub lookups: u64,
    /// Times that all blocks were read.
    pub cycles: u64,
    /// Times that all of the log and the superblock were.
    pub logs: u64,
    /// Blocks, entries and copies of the superblock that were not what they must be, whoever wanted to read them.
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
            doubted: None,
            reading_copies: 0,
            rotten_copies: [0; 2],
            sequence: 0,
            counts: Scrubbed::default(),
        }
    }
}

impl Scrub {
    /// Another forest took the place of the one whose blocks these are.
    pub(in crate::vsr) fn forget(&mut self) {
        (self.next, self.reading) = (1, None);
        self.ahead.clear();
    }

    /// The work of a checkpoint is about to begin: what was released before is free then.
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

    pub(in crate::vsr) fn found_rotten(&mut self, what: Mark) {
        self.mark(what);
        self.scrub.counts.rotten += 1;
    }

    /// Begins, or goes on when it is time.
    pub(in crate::vsr) fn set_scrub_timer(&mut self) {
        let blocks = self.machine.forest().free_set().used();
        let mut pace = pace(self.timeouts.scrub_cycle, blocks, self.config.layout.wal_slots);
        if self.scrub.counts.logs == 0 {
            pace = pace.min(FIRST);
        }
        self.timers.set(Timer::Scrub, self.in_a(pace));
    }

    /// The next block, unless the last one is still awaited.
    pub(in crate::vsr) fn on_scrub_timer(&mut self, effects: &mut Effects) {
        self.set_scrub_timer();
        // Of a log whose head is uncertain not much is known: later.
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
            // No room for it: the next time.
            self.scrub.next = reference.address;
            self.scrub.ahead.push(reference);
        }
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
            // What is on its way to the disk has nothing to be read yet.
            if free.is_referenced(reference.address) && forest.under_way(&reference).is_none() {
                return Some(reference);
            }
        }
        None
    }

    /// The next slot whose entry is of our log: it is read if it is whole here, as far as is known; asked for if it is not.
    /// Or one of which nothing is known.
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
                (Some(_), SlotState::Faulty) => return self.mend_entry(op, effects),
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
        self.scrub.rotten_copies = [0; 2];
        for copy in 0..SUPERBLOCK_COPIES {
            let Some(mut into) = self.pool.draft(Superblock::COPY) else { return };
            into.resize_to_overwrite(Superblock::COPY);
            let token = Waits::SuperblockScrubbed { copy: u32::try_from(copy).expect("0 to 3") }.token();
            Self::submit(effects, DiskOp::Read { token, offset: Superblock::copy_offset(copy), into });
            self.scrub.reading_copies += 1;
        }
    }

    /// A copy that is not what it is to be is written anew, and with it all of them: the worse pair first, so that the
    /// other one is there meanwhile.
    pub(in crate::vsr) fn on_superblock_scrubbed(&mut self, copy: u32, read: Option<&SharedBuffer>) {
        self.scrub.reading_copies -= 1;
        let is_same = self.scrub.sequence == self.superblock.durable().sequence;
        if is_same && !self.superblock.holds(copy as usize, read.map(|message| &message[..])) {
            self.found_rotten(Mark::SuperblockRotten);
            self.scrub.rotten_copies[copy as usize / 2] += 1;
        }
        let [first, second] = self.scrub.rotten_copies;
        if self.scrub.reading_copies == 0 && first + second > 0 {
            self.superblock.renew(second > first);
        }
    }

    fn read_to_scrub(&mut self, slot: u32, expected: Expected, effects: &mut Effects) {
        let bytes = self.config.layout.slot_sectors as usize * SECTOR;
        let Some(mut into) = self.pool.draft(bytes) else {
            // No buffer for it: the next time.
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
        let is_second = self.scrub.doubted.take() == Some(number);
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
        let found = self.look_at(number, bytes, slot::examine);
        let is_here = match (&found, expected) {
            (SlotFound::Entry { header, .. }, Expected::Entry(digest)) => header.digest() == digest,
            // A whole entry says by the address in its seals that the read did not go astray.
            (SlotFound::Entry { .. }, Expected::Anything) => true,
            // The read agrees with recovery's two reads of the first sector.
            (SlotFound::Blank | SlotFound::Torn { .. }, Expected::Anything) if starts_blank => {
                self.journal.at_mut(number).traces = self.traces_of(number, bytes, &found);
                return;
            }
            // Nobody needs it.
            (_, Expected::Anything) => return,
            _ => false,
        };
        if is_here {
            self.scrub.counts.entries += 1;
            // Who wrote the slot since it began knows better; a start did not look.
            if self.journal.at(number).traces.op == 0 {
                self.journal.at_mut(number).traces = self.traces_of(number, bytes, &found);
            }
            return;
        }
        if !is_second {
            // A read may be refused or go astray.
            self.scrub.doubted = Some(number);
            return self.read_to_scrub(number, expected, effects);
        }
        self.found_rotten(Mark::EntryRotten);
        let slot = self.journal.at_mut(number);
        (slot.durable, slot.faulty) = (None, true);
        let op = slot.op;
        self.mend_entry(op, effects);
    }

    /// The block came, from whom ever, or nobody has it.
    pub(in crate::vsr) fn scrub_turn(&mut self, effects: &mut Effects) {
        let Some(reference) = self.scrub.reading else { return };
        if self.blocks.is_here(&reference) {
            self.scrub.counts.blocks += 1;
            let is_released = !self.machine.forest().free_set().is_referenced(reference.address);
            if !self.scrub.is_gone && !is_released && !self.state_lost {
                let payload = self.take_here(&reference, effects);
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

/// Names to look up at a time, of so many blocks.
fn ahead(blocks: u64) -> usize {
    usize::try_from(blocks.div_ceil(LOOKUPS).max(AHEAD)).unwrap_or(usize::MAX)
}

/// The time between two looks, so that blocks and log are all read within a cycle, with a quarter of it to spare: what is
/// made meanwhile is read too, and some looks come while the last one is still awaited.
fn pace(cycle: Duration, blocks: u64, slots: u32) -> Duration {
    let share = u64::from(SHARE);
    // The superblock is one look, and so is the end of each list.
    let looks = ((blocks + 1) * share / (share - 1)).max((u64::from(slots) + 2) * share);
    pace_of(cycle, looks)
}

/// The time between so many looks, of which there is at least one.
pub(in crate::vsr) fn pace_of(cycle: Duration, looks: u64) -> Duration {
    let looks = u32::try_from(looks).unwrap_or(u32::MAX);
    (cycle / looks * 3 / 4).clamp(PACE[0], PACE[1])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A name of the state before may be that of another block by now: what came for it would be written over that.
    #[test]
    fn h34_with_its_state_a_replica_forgets_the_names_of_its_blocks() {
        let reference = BlockRef { address: 7, digest: Digest([1; 32]) };
        let mut scrub =
            Scrub { ahead: alloc::vec![reference], next: 7, reading: Some(reference), ..Scrub::new() };
        scrub.forget();
        assert_eq!((scrub.ahead.len(), scrub.next, scrub.reading), (0, 1, None));
    }

    /// Each lookup goes through all references: twice as many blocks may cost twice as much, and no more.
    #[test]
    fn h30_a_cycle_looks_up_names_as_often_however_many_blocks_there_are() {
        for blocks in [0_u64, 5, 64, 4_000, 5_000, 80_000, 4_000_000, 30_000_000] {
            assert!(blocks.div_ceil(ahead(blocks) as u64) <= LOOKUPS, "{blocks}");
        }
    }

    #[test]
    fn h30_all_is_read_within_a_cycle_whatever_there_is_more_of() {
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
