//! Crash recovery: rebuilding the log from the data file at startup.
//!
//! Recovery reads the checkpoint, then the first sector of every slot, then the rest of the slots that are
//! newer than the checkpoint. Blank slots are read in full only where that can matter (`blank_slots`).
//! Older entries are checked only when a peer asks for them, so startup reads only part of a large log. A
//! blank slot may be nacked, so it must look blank in two reads: a misdirected read (H29) is detected by
//! the address that each sector's trailer covers, and blank sectors have no trailer.
//!
//! Recovery then flushes, because what it read may not be durable yet, makes a new incarnation durable, and
//! decides. There is no recovery protocol among peers that could block a cluster after a total power loss
//! (H22): `view`, `log_view` and every acknowledged entry are durable.
//!
//! Slots ([`crate::store::slot`]) are classified as follows. `C` is the checkpoint, and `H` is the head at
//! the time when `log_view` started on this replica.
//!
//! | slot holds | condition | result |
//! |---|---|---|
//! | the start of an entry with op <= C | | old: the checkpoint covers it |
//! | an entry with C < op <= H | its digest is in the superblock's suffix, or linked from there | clean |
//! | an entry with op > H | its view is `log_view` and it links to the previous entry | clean |
//! | any other entry | | truncated by a view change; never restored (H25) |
//! | nothing, a torn write or another entry | op known; a witness saw it durable | faulty: lost write (H32) |
//! | the same | op known; no witness | dirty: fetched from a peer |
//! | corrupt data | op known from the suffix or a link | faulty: fetched, never nacked (H27) |
//! | corrupt data | it may be the op after the head | uncertain head: `RecoveringHead` (H24) |
//! | anything | a witness saw an op beyond the head | the same |
//! | all or part of an entry of a view after `log_view` | | a newer log was being installed; ours ends here |
//!
//! A witness is the superblock, or an entry that certainly belongs to our log. Each records how far the log
//! was durable here when it was written (`docs/internals/decisions/0006-witnesses.md`).

mod blank_slots;

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;

use core::ops::RangeInclusive;
use rand_chacha::rand_core::Rng;

use self::blank_slots::BlankSlots;
use super::bootstrap::BootstrapPoll;
use crate::io::{DiskOp, Effect, Effects, Fatal};
use crate::machine::Machine;
use crate::pool::{Pool, SharedBuffer};
use crate::shard::PIPELINE_MAX;
use crate::shard::membership::DiskId;
use crate::shard::release::{Releases, WrongRelease};
use crate::store::forest::Opening;
use crate::store::grid::block::BlockRef;
use crate::store::home::Home;
use crate::store::layout::{Layout, SECTOR};
use crate::store::sealing;
use crate::store::sector::{self, Found, Place, Zone, is_zero, sectors_for};
use crate::store::slot::{self, SlotFound};
use crate::store::superblock::{Birth, OpenError, Superblock};
use crate::types::Now;
use crate::vsr::checkpoint::superblock_writer::Writer;
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::disk_token::Waits;
use crate::vsr::log::journal::{Journal, SlotState, Traces};
use crate::vsr::replica::{ProtocolTimeouts, Replica, StartOptions, Status, Timer};
use crate::wire::entry::{Digest, EntryHeader};

/// Maximum number of concurrent reads.
const IN_FLIGHT: u32 = 8;

#[derive(Debug)]
pub(in crate::vsr) struct Recovery {
    stage: Stage,
    /// The identity of the data file, recorded with the new incarnation.
    file_identity: Option<Home>,
    submitted: u32,
    in_flight: u32,
    /// The checkpoint being opened. `None` if there is none or it is corrupt.
    opening: Option<Opening>,
    /// Checkpoint blocks being read, in the order in which they are needed.
    blocks: VecDeque<Awaited>,
    found: Vec<SlotFound>,
    /// Slots that must be read beyond their first sector.
    full_reads: Vec<u32>,
    blank: BlankSlots,
    /// The data that may remain in each slot.
    traces: Vec<Traces>,
    /// Set when all reads are done and bootstrap is not yet complete.
    pub(in crate::vsr) bootstrap_poll: Option<BootstrapPoll>,
}

/// A block of the checkpoint.
#[derive(Debug)]
struct Awaited {
    reference: BlockRef,
    payload: Option<Vec<u8>>,
    /// It is being read for the second time.
    again: bool,
}

/// [`slot::examine`], or [`slot::look_at_first`].
type Classifier = fn(Place<'_>, &Layout, u64, &[u8], &mut Vec<u8>) -> SlotFound;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Checkpoint,
    /// Reading the first sector of each slot.
    Slots,
    /// Reading selected slots in full.
    FullReads,
    /// Reading the first sector of blank slots a second time.
    Blanks,
    Flush,
    Done,
}

impl Recovery {
    /// Whether all operations of the stage have been submitted.
    fn is_submitted(&self) -> bool {
        match self.stage {
            Stage::Checkpoint => self.opening.as_ref().is_none_or(|opening| opening.wanted().is_empty()),
            Stage::Done => false,
            _ => self.submitted as usize == self.steps(),
        }
    }

    /// How many reads, or flushes, the stage consists of.
    fn steps(&self) -> usize {
        match self.stage {
            Stage::Slots => self.found.len(),
            Stage::FullReads => self.full_reads.len(),
            Stage::Blanks => self.blank.slots.len(),
            Stage::Flush => 1,
            Stage::Checkpoint | Stage::Done => 0,
        }
    }
}

/// The recovered log. It depends only on the slots and the superblock.
#[derive(Debug)]
struct Reopened {
    journal: Journal,
    /// The slot of the op after the head is corrupt.
    next_is_damaged: bool,
    /// A witness saw more than the log that was found.
    seen_past_head: bool,
    /// Beyond this op, the log of a newer view was being installed.
    ours_through: u64,
}

impl Reopened {
    /// Applies the table in the module documentation.
    fn decide(superblock: &Superblock, found: &[SlotFound]) -> Self {
        let journal = Journal::new(superblock.config.layout, &superblock.checkpoint.header);
        let (next_is_damaged, seen_past_head, ours_through) = (false, false, u64::MAX);
        let mut reopened = Self { journal, next_is_damaged, seen_past_head, ours_through };
        let mut durable: Vec<Option<EntryHeader>> = vec![None; found.len()];
        for (number, found) in (0_u32..).zip(found) {
            let slot = reopened.journal.at_mut(number);
            match found {
                SlotFound::Entry { header, .. } => {
                    slot.durable = Some(header.digest());
                    durable[number as usize] = Some(*header);
                }
                SlotFound::Faulty(_) => slot.faulty = true,
                SlotFound::Blank | SlotFound::Torn { .. } => {}
            }
        }
        if superblock.suffix_head() > reopened.journal.base {
            reopened.journal.install(&superblock.suffix, reopened.journal.base);
        }
        let at = |journal: &Journal, op: u64| {
            durable[journal.slot_of(op) as usize].filter(|header| header.op.get() == op)
        };
        if superblock.members.is_mirror {
            // It has only committed entries, and has promised none to anyone.
            reopened.extend_up(&at, None);
            return reopened;
        }
        reopened.next_is_damaged = !reopened.extend_up(&at, Some(superblock.log_view));
        reopened.extend_down(&at);
        reopened.seen_past_head = !reopened.find_lost_writes(superblock, found);
        reopened
    }

    /// Whether it is known where the log ends.
    fn is_certain(&self) -> bool {
        !self.next_is_damaged && !self.seen_past_head
    }

    /// Marks entries that were once durable and are now absent as faulty, not merely missing (H32).
    /// Witnesses are the superblock and every entry that certainly belongs to our log: linked to it, or
    /// created in `log_view`. Returns false if a witness saw more than the recovered log.
    fn find_lost_writes(&mut self, superblock: &Superblock, found: &[SlotFound]) -> bool {
        let suffix_head = superblock.suffix_head();
        let journal = &mut self.journal;
        let mut seen = superblock.witness;
        for found in found {
            let SlotFound::Entry { header, witness } = found else { continue };
            let op = header.op.get();
            let linked = journal.digest(op) == Some(header.digest());
            let ours = op > suffix_head.max(journal.base) && header.view.get() == superblock.log_view;
            if linked || ours {
                seen = seen.max(*witness);
            }
        }
        // All or part of an entry from a later view means that the process stopped while installing that
        // view's log. A quorum had chosen that log, so the entries that it overwrote, and all later ones,
        // were never committed. They are not lost writes and do not make the head uncertain. Otherwise a
        // power loss could leave two of three replicas waiting for each other forever.
        let written = found.iter().filter_map(|found| match found {
            SlotFound::Entry { header, .. } => Some((header.op.get(), header.view.get())),
            SlotFound::Torn { op, view } => Some((*op, *view)),
            SlotFound::Blank | SlotFound::Faulty(_) => None,
        });
        let later = written.filter(|(op, view)| *op > journal.base && *view > superblock.log_view);
        // Likewise, our log does not continue from a checkpoint that was transferred from a later view.
        let is_of_later_view = superblock.checkpoint.header.view.get() > superblock.log_view;
        let given_up = if is_of_later_view { Some(journal.base + 1) } else { later.map(|(op, _)| op).min() };
        self.ours_through = given_up.map_or(u64::MAX, |op| op - 1);
        seen = seen.min(self.ours_through);
        for op in journal.base + 1..=seen.min(journal.head) {
            let slot = journal.place_mut(op);
            slot.faulty |= slot.digest.is_none() || slot.durable != slot.digest;
        }
        // Also mark slots beyond an uncertain head, so that they are not nacked once the primary names
        // their ops.
        for op in journal.head + 1..=seen.min(journal.base + journal.slots()) {
            let number = journal.slot_of(op);
            let here = &found[number as usize];
            // An entry of another view was truncated earlier. The lost write should have replaced it.
            let kept = matches!(here, SlotFound::Entry { header, .. }
                if header.op.get() == op && header.view.get() == superblock.log_view);
            journal.at_mut(number).faulty |= !kept;
        }
        seen <= journal.head
    }

    /// Appends the entries of `log_view` above the suffix. Returns false if the next slot is corrupt, which
    /// leaves the head uncertain.
    fn extend_up(
        &mut self,
        at: &dyn Fn(&Journal, u64) -> Option<EntryHeader>,
        log_view: Option<u64>,
    ) -> bool {
        let journal = &mut self.journal;
        loop {
            let next = journal.head + 1;
            if !journal.has_place(next) {
                return true;
            }
            let head_digest = journal.digest(journal.head);
            let linked = at(journal, next).filter(|entry| {
                log_view.is_none_or(|view| entry.view == view) && Some(entry.parent) == head_digest
            });
            if let Some(entry) = linked {
                journal.append(entry, entry.digest());
                continue;
            }
            let faulty = journal.at(journal.slot_of(next)).faulty;
            return !faulty;
        }
    }

    /// Links entries below the linked part, as far as the chain reaches.
    fn extend_down(&mut self, at: &dyn Fn(&Journal, u64) -> Option<EntryHeader>) {
        while self.journal.low > self.journal.base + 1 {
            let below = self.journal.low - 1;
            let Some(header) = at(&self.journal, below) else { return };
            if !self.journal.extend_down(header) {
                return;
            }
        }
    }
}

/// The bytes that a slot's entry occupies, if it has one. Recovery does not read beyond them.
fn extent_of(found: &SlotFound) -> Option<usize> {
    match found {
        SlotFound::Entry { header, .. } => Some(sectors_for(header.size.get() as usize) * SECTOR),
        SlotFound::Blank | SlotFound::Torn { .. } | SlotFound::Faulty(_) => None,
    }
}

impl<M: Machine> Replica<M> {
    /// Opens a replica from the bytes of its superblock zone. The rest of the file is read through effects.
    ///
    /// # Errors
    /// The superblock is invalid, this binary cannot run the file's release, the file key does not match,
    /// or the file is a copy.
    pub fn open(
        superblock_zone: &[u8],
        machine: M,
        pool: Pool,
        start: StartOptions,
        now: Now,
        effects: &mut Effects,
    ) -> Result<Self, OpenError> {
        Self::open_with(superblock_zone, machine, pool, start, ProtocolTimeouts::default(), now, effects)
    }

    /// Like [`Self::open`], with the given protocol timeouts in place of the defaults.
    pub fn open_with(
        superblock_zone: &[u8],
        machine: M,
        pool: Pool,
        start: StartOptions,
        protocol_timeouts: ProtocolTimeouts,
        now: Now,
        effects: &mut Effects,
    ) -> Result<Self, OpenError> {
        let superblock = Superblock::open(superblock_zone)?;
        let Releases { oldest, newest, .. } = start.binary;
        // The state has the checkpoint's release, and the superblock's newest entry may have a later one.
        let wrong = [superblock.checkpoint.header.release.get(), superblock.release()]
            .into_iter()
            .find(|needed| !start.binary.runs(*needed));
        if let Some(needed) = wrong {
            return Err(OpenError::Release(WrongRelease { needed, oldest, newest }));
        }
        let sealing = start.sealing.as_deref();
        sealing::must_fit(superblock.envelope.as_ref(), sealing).map_err(OpenError::Key)?;
        // Reject a copied file before reading anything else from it (H23).
        let home = start.home;
        if superblock.home.zip(home).is_some_and(|(noted, here)| !noted.is(&here)) {
            return Err(OpenError::Copied);
        }
        let config = &superblock.config;
        let valid = (1..=PIPELINE_MAX).contains(&usize::from(config.pipeline))
            && config.layout.wal_slots >= 2 * u32::from(config.pipeline)
            && config.layout.is_sane();
        if !valid {
            return Err(OpenError::Damaged);
        }
        let slots = config.layout.wal_slots as usize;
        let first_pair = superblock.weaker_pair(superblock_zone);
        let superblock = Writer::new(superblock, first_pair);
        let mut replica = Self::new(superblock, machine, pool, start);
        (replica.protocol_timeouts, replica.now) = (protocol_timeouts, now);
        let durable = replica.superblock.durable();
        let checkpoint = durable.checkpoint.checkpoint().filter(|_| !durable.transferring);
        let shape = replica.machine.forest().shape().clone();
        let opening = checkpoint.map(|checkpoint| {
            Opening::with_packing(shape, checkpoint, replica.machine.forest().pages().packing())
        });
        let mut stage = Stage::Checkpoint;
        if opening.is_none() {
            replica.load_own_checkpoint(None);
            stage = Stage::Slots;
        }
        let (blocks, found, whole) = (VecDeque::new(), vec![SlotFound::Blank; slots], Vec::new());
        let traces = vec![Traces::unknown(replica.config.layout.slot_sectors); slots];
        let (submitted, in_flight, bootstrap_poll) = (0, 0, None);
        replica.recovery = Some(Box::new(Recovery {
            stage,
            file_identity: home,
            submitted,
            in_flight,
            opening,
            blocks,
            found,
            full_reads: whole,
            blank: BlankSlots::default(),
            traces,
            bootstrap_poll,
        }));
        replica.view_change.never_vote_in(replica.view);
        replica.timers.set(Timer::Ping, replica.deadline_in(replica.timeouts.ping));
        replica.recovery_turn(effects);
        Ok(replica)
    }

    /// Submits the next reads of the stage.
    pub(in crate::vsr) fn recovery_turn(&mut self, effects: &mut Effects) {
        match self.recovery.as_ref().map(|recovery| &recovery.stage) {
            Some(Stage::Checkpoint) => return self.opening_turn(effects),
            // The superblock is not written earlier, even if the checkpoint changed the members: see
            // `next_stage`.
            Some(Stage::Done) => self.superblock.pump(&self.pool, effects),
            _ => {}
        }
        let slot_bytes = self.config.layout.slot_sectors as usize * SECTOR;
        while let Some(recovery) = &mut self.recovery
            && recovery.in_flight < IN_FLIGHT
        {
            let number = recovery.submitted;
            let count = recovery.steps();
            if number as usize == count {
                return;
            }
            if recovery.stage == Stage::Flush {
                (recovery.submitted, recovery.in_flight) = (1, 1);
                return Self::submit(effects, DiskOp::Sync { token: Waits::Synced.token() });
            }
            let (slot, bytes) = match recovery.stage {
                Stage::Slots => (number, SECTOR),
                Stage::Blanks => (recovery.blank.slots[number as usize], SECTOR),
                _ => {
                    let slot = recovery.full_reads[number as usize];
                    (slot, extent_of(&recovery.found[slot as usize]).unwrap_or(slot_bytes))
                }
            };
            let Some(mut into) = self.pool.draft(bytes) else { return };
            into.resize_to_overwrite(bytes);
            recovery.submitted += 1;
            recovery.in_flight += 1;
            let (token, offset) =
                (Waits::SlotRecovered { slot }.token(), self.config.layout.slot_offset(slot));
            Self::submit(effects, DiskOp::Read { token, offset, into });
        }
    }

    /// Reads ahead in the checkpoint.
    fn opening_turn(&mut self, effects: &mut Effects) {
        let Some(mut recovery) = self.recovery.take() else { return };
        while recovery.in_flight < IN_FLIGHT
            && let Some(opening) = &recovery.opening
            && let Some(reference) = opening.wanted().get(recovery.blocks.len()).copied()
            && self.read_block(&reference, |address| Waits::BlockRecovered { address }, effects)
        {
            recovery.blocks.push_back(Awaited { reference, payload: None, again: false });
            recovery.in_flight += 1;
        }
        self.recovery = Some(recovery);
    }

    /// Handles the read of a checkpoint block. A failed or misdirected read is retried once. If that fails
    /// too, the state is lost.
    fn take_recovered(
        &mut self,
        recovery: &mut Recovery,
        address: u32,
        read: Option<&SharedBuffer>,
        effects: &mut Effects,
    ) {
        let waits = |one: &&mut Awaited| one.payload.is_none() && one.reference.address == u64::from(address);
        let Some(awaited) = recovery.blocks.iter_mut().find(waits) else { return };
        awaited.payload = self.open_block(&awaited.reference, read);
        let mut whole = awaited.payload.is_some();
        if !whole && !awaited.again {
            awaited.again =
                self.read_block(&awaited.reference, |address| Waits::BlockRecovered { address }, effects);
            if awaited.again {
                recovery.in_flight += 1;
                return;
            }
        }
        while let Some(Awaited { payload: Some(payload), .. }) = recovery.blocks.front()
            && whole
            && let Some(opening) = &mut recovery.opening
        {
            whole = opening.give(payload).is_ok();
            let given = recovery.blocks.pop_front().and_then(|one| one.payload);
            given.into_iter().for_each(|payload| self.blocks.recycle(payload));
        }
        if !whole {
            // Later blocks are useless without this one.
            recovery.opening = None;
            recovery.blocks.clear();
        }
    }

    pub(in crate::vsr) fn on_recovered(
        &mut self,
        waits: Waits,
        read: Option<SharedBuffer>,
        effects: &mut Effects,
    ) {
        let Some(mut recovery) = self.recovery.take() else { return };
        recovery.in_flight -= 1;
        match waits {
            Waits::BlockRecovered { address } => {
                self.take_recovered(&mut recovery, address, read.as_ref(), effects);
            }
            Waits::SlotRecovered { slot } if matches!(recovery.stage, Stage::Slots | Stage::Blanks) => {
                let found = self.classify_slot(slot, read.as_deref(), slot::look_at_first);
                if read.is_none() || self.needs_full_read(&found) {
                    recovery.full_reads.push(slot);
                }
                recovery.found[slot as usize] = found;
            }
            Waits::SlotRecovered { slot } => {
                let mut found = self.classify_slot(slot, read.as_deref(), slot::examine);
                let before = recovery.found[slot as usize];
                // Only the entry's extent was read, and it does not match the first sector.
                let is_other = extent_of(&before).is_some() && !matches!(found, SlotFound::Entry { .. });
                if read.is_none() || is_other || found == SlotFound::Blank && before != SlotFound::Blank {
                    // The read failed, or one of the two reads was misdirected. Read the full slot once
                    // more. If it is blank then, its contents are unknown.
                    found = SlotFound::Faulty(None);
                    if before != found {
                        recovery.full_reads.push(slot);
                    }
                }
                recovery.traces[slot as usize] = match found {
                    SlotFound::Faulty(_) => Traces::unknown(self.config.layout.slot_sectors),
                    _ => self.traces_of(slot, read.as_deref(), &found),
                };
                recovery.found[slot as usize] = found;
            }
            _ => {}
        }
        if recovery.in_flight == 0 {
            while recovery.is_submitted() {
                self.next_stage(&mut recovery);
            }
            if self.state_lost && self.is_alone() {
                return effects.push(Effect::Stop(Fatal::CheckpointLost));
            }
        }
        self.recovery = Some(recovery);
    }

    fn next_stage(&mut self, recovery: &mut Recovery) {
        recovery.submitted = 0;
        recovery.stage = match recovery.stage {
            Stage::Checkpoint => {
                self.load_own_checkpoint(recovery.opening.take());
                Stage::Slots
            }
            Stage::Slots => {
                recovery.blank = BlankSlots::among(&recovery.found);
                Stage::FullReads
            }
            Stage::FullReads => {
                recovery.full_reads.clear();
                recovery.after_slot_reads(self.superblock.durable())
            }
            Stage::Blanks => recovery.after_slot_reads(self.superblock.durable()),
            Stage::Flush => {
                // Write the superblock only after the flush. Its newest pair of copies may have been only
                // in the page cache, and the first write would then overwrite the only durable pair.
                let home = recovery.file_identity;
                let disk = self.members.is_unknown().then(|| DiskId::MIN | self.random.next_u64());
                self.superblock.change(|superblock| {
                    superblock.incarnation += 1;
                    superblock.home = home.or(superblock.home);
                    superblock.disk = superblock.disk.or(disk);
                });
                Stage::Done
            }
            Stage::Done => Stage::Done,
        };
    }

    /// Loads the superblock's checkpoint. If that fails, the replica keeps its log and waits for a state
    /// transfer.
    fn load_own_checkpoint(&mut self, opening: Option<Opening>) {
        let durable = self.superblock.durable();
        let checkpoint = durable.checkpoint;
        let opened = opening
            .and_then(Opening::done)
            .is_some_and(|forest| self.load_forest(forest).is_ok_and(|header| header == checkpoint.header));
        // The state at op 0 has no blocks, so it cannot be lost, and no peer could send it.
        let is_first = checkpoint.number == 0;
        self.state_lost = !opened && !is_first;
        if self.state_lost {
            self.mark(Mark::RecoverStateLost);
        }
        self.adopt(checkpoint.header);
    }

    /// Determines which sectors of a slot may hold data.
    pub(in crate::vsr) fn traces_of(&self, slot: u32, read: Option<&[u8]>, found: &SlotFound) -> Traces {
        let all = self.config.layout.slot_sectors;
        if read.is_some_and(|bytes| bytes.len() < all as usize * SECTOR) {
            return Traces::unknown(all);
        }
        let place = self.config.place(Zone::Wal).under(self.sealing.as_deref());
        let offset = self.config.layout.slot_offset(slot);
        let mut payload = Vec::new();
        // The padding after an entry is zeros, encoded like any other sector.
        let mut is_empty = |number: usize, sector: &[u8]| {
            payload.clear();
            let at = offset + (number * SECTOR) as u64;
            let mut opened = || sector::open(place, at, sector, &mut payload) != Found::Corrupt;
            is_zero(sector) || (opened() && is_zero(&payload))
        };
        let sectors = read.map(|bytes| bytes.chunks(SECTOR).enumerate().collect::<Vec<_>>());
        let from_the_end = sectors.unwrap_or_default().into_iter().rev();
        let blank = from_the_end.take_while(|(number, sector)| is_empty(*number, sector)).count() as u32;
        let op = match found {
            SlotFound::Entry { header, .. } => header.op.get(),
            _ => 0,
        };
        // Data beyond the entry may belong to an older op.
        let whole = match found {
            SlotFound::Entry { header, .. } => sectors_for(header.size.get() as usize) as u32,
            _ => 0,
        };
        let sectors = all - blank.min(all);
        Traces::seen(sectors, if sectors > whole { 0 } else { op })
    }

    /// Whether a slot with this first sector must be read in full: it holds an entry above the checkpoint,
    /// or a torn write. Blank slots are decided later, by [`Recovery::after_slot_reads`].
    fn needs_full_read(&self, first: &SlotFound) -> bool {
        match first {
            SlotFound::Entry { header, .. } => header.op.get() > self.commit_min(),
            SlotFound::Torn { .. } => true,
            SlotFound::Blank | SlotFound::Faulty(_) => false,
        }
    }

    pub(in crate::vsr) fn classify_slot(
        &mut self,
        slot: u32,
        read: Option<&[u8]>,
        classifier: Classifier,
    ) -> SlotFound {
        let Some(bytes) = read else { return SlotFound::Faulty(None) };
        let layout = &self.config.layout;
        let place = self.config.place(Zone::Wal).under(self.sealing.as_deref());
        let found = classifier(place, layout, layout.slot_offset(slot), bytes, &mut self.scratch.entry);
        match found {
            SlotFound::Entry { header, .. }
                if header.op.get() % u64::from(layout.wal_slots) != u64::from(slot) =>
            {
                SlotFound::Faulty(None)
            }
            found => found,
        }
    }

    /// Whether the disk is recovered but this joining replica does not know the membership yet.
    pub(in crate::vsr) fn waits_for_members(&self) -> bool {
        let read = self.recovery.as_ref().is_some_and(|recovery| recovery.stage == Stage::Done);
        read && self.superblock.is_settled() && self.members.is_unknown() && !self.is_mirror()
    }

    /// Completes recovery once all reads are done and the new incarnation is durable.
    pub(in crate::vsr) fn finish_recovery(&mut self, effects: &mut Effects) {
        let ready = self.recovery.as_ref().is_some_and(|recovery| recovery.stage == Stage::Done);
        if !ready || !self.superblock.is_settled() || self.waits_for_members() {
            return;
        }
        if self.superblock.durable().has_vote_of_another_disk() {
            return self.stop_as_reformatted(effects);
        }
        if self.superblock.durable().birth != Birth::Born {
            return self.poll_bootstrap(effects);
        }
        let Recovery { found, traces, bootstrap_poll, .. } = *self.recovery.take().expect("ready");
        let fresh = bootstrap_poll.is_some_and(|roll| roll.all_peers_were_ready()) || self.incarnation() == 1;
        let (certain, ours_through) = self.rebuild_log(&found);
        for (slot, traces) in (0..).zip(traces) {
            self.journal.at_mut(slot).traces = traces;
        }
        // A newer binary may have acknowledged this entry, so it cannot be ignored.
        if let Some(head) = self.journal.header(self.journal.head).filter(|head| !self.can_run(head)) {
            let head = *head;
            return self.require_release_of(&head);
        }
        self.commit_max = self.superblock.durable().commit.max(self.commit_min()).min(self.journal.head);
        self.writes.reset(self.journal.base);
        // Also with an uncertain head, since such a replica rejoins without calling `begin`.
        self.set_scrub_timer();
        if !fresh && !self.is_mirror() {
            self.begin_rollback_check(ours_through);
        }
        self.start_rotation_pass();
        if self.superblock.durable().checkpoint.number > 0 {
            self.begin_wiping();
        }
        if self.is_mirror() {
            return self.begin_mirroring(effects);
        }
        if !certain {
            self.enter(Status::RecoveringHead);
            if self.is_only_voter() {
                return effects.push(Effect::Stop(Fatal::LogLost));
            }
            // No primary tells a removed replica where its log ends.
            if self.members.get(self.me).is_none() {
                return self.begin_removal_announcements();
            }
            self.request_rollback_check(effects);
            return self.request_start_view(effects);
        }
        self.begin(fresh, effects);
    }

    /// Builds the journal from the slots. Returns whether the head is certain, and the last op whose slot
    /// may belong to our log.
    fn rebuild_log(&mut self, found: &[SlotFound]) -> (bool, u64) {
        let superblock = self.superblock.durable();
        let suffix_head = superblock.suffix_head();
        let reopened = Reopened::decide(superblock, found);
        let certain = reopened.is_certain();
        let Reopened { journal, next_is_damaged, seen_past_head, ours_through } = reopened;
        self.journal = journal;
        self.mark_rows(found, suffix_head);
        if next_is_damaged {
            self.mark(Mark::RecoverCorruptNext);
        }
        if seen_past_head {
            self.mark(Mark::RecoverWitnessPastHead);
        }
        (certain, ours_through)
    }

    /// Sets the coverage marks for the rows of the module's table that applied.
    fn mark_rows(&mut self, found: &[SlotFound], suffix_head: u64) {
        for (number, found) in (0_u32..).zip(found) {
            let slot = self.journal.at(number);
            let (op, state) = (slot.op, slot.state());
            let row = match (found, state) {
                (SlotFound::Entry { header, .. }, _) if header.op.get() <= self.journal.base => {
                    Some(Mark::RecoverOld)
                }
                _ if op <= self.journal.base && slot.digest.is_some() => None,
                (_, SlotState::Clean) if op > suffix_head => Some(Mark::RecoverAbove),
                (_, SlotState::Clean) => Some(Mark::RecoverLinked),
                (SlotFound::Faulty(_), SlotState::Faulty) if slot.digest.is_some() => {
                    Some(Mark::RecoverFaulty)
                }
                (_, SlotState::Faulty) if slot.digest.is_some() => Some(Mark::RecoverLostWrite),
                (SlotFound::Entry { .. }, SlotState::Reserved) => Some(Mark::RecoverTruncated),
                (_, SlotState::Dirty) => Some(Mark::RecoverDirty),
                _ => None,
            };
            row.into_iter().for_each(|row| self.mark(row));
        }
    }

    /// Rejoins in the role that the superblock gives. A former primary does not resume its view (H05),
    /// unless no other replica, not even a standby, can hold entries that it sent but did not write.
    pub(in crate::vsr) fn begin(&mut self, fresh: bool, effects: &mut Effects) {
        if self.members.get(self.me).is_none() {
            return self.begin_removal_announcements();
        }
        // With a restored log, it would prepare entries before it has seen any peer finish bootstrap.
        let first_start = fresh && self.members.number == 0 && self.journal.head == 0;
        let was_primary = self.primary_of(self.view) == self.me;
        let alone = self.is_alone();
        if self.view == self.log_view && (!was_primary || alone || first_start) {
            self.enter(Status::Normal);
            if was_primary {
                self.become_primary(effects);
            } else {
                self.mark(Mark::RecoverAsBackup);
                self.become_backup();
            }
        } else {
            let between = self.view != self.log_view;
            self.mark(if between { Mark::RecoverBetweenViews } else { Mark::RecoverWasPrimary });
            self.enter(Status::ViewChange);
            self.ask_view_change(self.view + 1, effects);
            self.request_start_view(effects);
        }
        // Learn the peers' positions and clocks as early as possible.
        self.on_ping_timer(effects);
    }

    /// Offline: executes the log up to `op` or its head, even where entries are not known to be committed.
    pub(crate) fn execute_to(&mut self, op: u64) -> Effects {
        let mut effects = Effects::new();
        self.enter_offline();
        self.suspend_checkpoints();
        self.commit_max = self.commit_max.max(op).min(self.journal.head);
        self.turn_ended(self.now, &mut effects);
        effects
    }

    /// Offline: the entries above `base`, ascending, and whether each is intact on this disk.
    pub(crate) fn log_above(&self, base: u64) -> impl Iterator<Item = (EntryHeader, Digest, bool)> + '_ {
        (base + 1..=self.journal.head).filter_map(|op| {
            let slot = self.journal.get(op)?;
            Some((slot.header?, slot.digest?, slot.state() == SlotState::Clean))
        })
    }

    /// Offline: the ops in `ops` whose entries this disk cannot supply. Each comes with its expected
    /// digest, if known, and whether the disk corrupted or lost it.
    pub(crate) fn missing_entries(
        &self,
        ops: RangeInclusive<u64>,
    ) -> impl Iterator<Item = (u64, Option<Digest>, bool)> + '_ {
        ops.filter_map(|op| {
            let slot = self.journal.at(self.journal.slot_of(op));
            let digest = slot.digest.filter(|_| slot.op == op);
            let is_here = digest.is_some() && slot.state() == SlotState::Clean;
            (!is_here).then_some((op, digest, slot.faulty))
        })
    }
}

#[cfg(test)]
mod tests;
