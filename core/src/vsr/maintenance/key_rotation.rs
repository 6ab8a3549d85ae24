//! Another node key for the data file of a replica that runs: what lies under the key before is sealed anew, a little at a
//! time, and then that key goes (`docs/storage.md`, "Rotation").
//!
//! The one law: **what is written is what was read, in the same place, and nobody wrote there in between.** A sector is the
//! old one or the new one, whatever a crash tears, and both open. So nothing of this is ordered against the log, a
//! checkpoint or a transfer: it does not matter what a part of the file holds, nor whether anybody needs it.
//!
//! ```text
//!            ┌────────────── the next part ──────────────┐
//!  Waiting ──┴─▶ Reading ─ under the key before ─▶ Writing ┴─ all were looked at ─▶ Flushing ─ none was ─▶ Naming ─▶ gone
//!     ▲                                                                                │
//!     └────────────────────────────────── some were ───────────────────────────────────┘
//! ```
//!
//! The key before goes when a whole look found nothing under it, and a flush has ended since: as on a stopped replica. A look
//! takes three quarters of [`crate::vsr::replica::Timeouts::scrub_cycle`] at most. Where it begins is drawn: replicas that were
//! started together do not write the same block at the same time, and who is stopped often comes by everywhere all the same.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::ops::Range;

use rand_chacha::rand_core::Rng;

use super::scrub::pace_of;
use crate::io::{DiskOp, Effects};
use crate::machine::Machine;
use crate::pool::SharedBuffer;
use crate::store::layout::{Layout, SECTOR};
use crate::store::sealing::{Alone, Envelope, Sealer, Sealing};
use crate::store::sector::{self, Place, Resealed, Zone};
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::disk_token::Waits;
use crate::vsr::replica::{Replica, Timer};

/// Sectors that are looked at together: what a turn may be held up for.
const CHUNK: u32 = 16;

/// A part of the file that others write as one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::vsr) enum Part {
    Slot(u32),
    Block(u32),
}

/// See the module. There is one as long as the superblock names two keys.
#[derive(Debug)]
pub(in crate::vsr) struct Rotation {
    layout: Layout,
    stage: Stage,
    /// The parts of this look, slots and then blocks. It begins with the first of them that was drawn, and goes round.
    parts: u64,
    first: u64,
    looked: u64,
    /// Of the next part so many sectors were looked at.
    sectors: u32,
    /// This look does not show that nothing is left.
    found: bool,
    /// Sectors that were sealed anew since the process began.
    anew: u64,
    /// Writes of others that are on their way to the disk.
    writes: Vec<Part>,
    image: Vec<u8>,
    payload: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Waiting,
    /// `again`: what it found the first time was not to be believed at once. `overtaken`: somebody writes there.
    Reading {
        again: bool,
        overtaken: bool,
    },
    /// `through`: then nothing is left there under the key before.
    Writing {
        through: bool,
    },
    Flushing,
    /// Waits until the superblock names one key.
    Naming,
}

impl Rotation {
    /// Of a file with two keys.
    pub(in crate::vsr) fn of(sealing: &Sealer, layout: Layout) -> Option<Self> {
        sealing.as_ref()?.before()?;
        Some(Self::new(layout))
    }

    fn new(layout: Layout) -> Self {
        Self {
            layout,
            stage: Stage::Waiting,
            parts: 0,
            first: 0,
            looked: 0,
            sectors: 0,
            found: false,
            anew: 0,
            writes: Vec::new(),
            image: Vec::new(),
            payload: Vec::new(),
        }
    }

    fn part(&self) -> Part {
        let at = (self.first + self.looked) % self.parts.max(1);
        let number = u32::try_from(at).expect("there are less than 2^32 slots and blocks");
        match number.checked_sub(self.layout.wal_slots) {
            None => Part::Slot(number),
            Some(block) => Part::Block(block + 1),
        }
    }

    /// What is looked at next: offset and sectors.
    fn next(&self) -> (u64, u32) {
        let layout = &self.layout;
        let (from, sectors) = match self.part() {
            Part::Slot(slot) => (layout.slot_offset(slot), layout.slot_sectors),
            Part::Block(address) => (layout.grid().offset_of(address.into()), layout.block_sectors),
        };
        (from + u64::from(self.sectors) * SECTOR as u64, (sectors - self.sectors).min(CHUNK))
    }

    /// What was looked at is done. Says whether that was all.
    fn go_on(&mut self) -> bool {
        let (_, looked) = self.next();
        self.sectors += looked;
        let all = match self.part() {
            Part::Slot(_) => self.layout.slot_sectors,
            Part::Block(_) => self.layout.block_sectors,
        };
        if self.sectors == all {
            (self.looked, self.sectors) = (self.looked + 1, 0);
        }
        self.looked == self.parts
    }

    /// Seals anew what was read, as far as it is under the key before: the first sectors of which that is so, one after the
    /// other. Says which, and whether all that was read is under the newest key now.
    fn reseal(&mut self, place: Place<'_>, offset: u64) -> (Range<usize>, bool) {
        let (mut anew, mut all) = (0..0, !self.image.is_empty());
        let sectors = self.image.chunks_exact_mut(SECTOR).enumerate();
        for ((number, sector), at) in sectors.zip((offset..).step_by(SECTOR)) {
            match sector::reseal(place, at, sector, &mut self.payload) {
                Resealed::Anew if anew.is_empty() => anew = number..number + 1,
                Resealed::Anew => anew.end = number + 1,
                found => {
                    all &= found == Resealed::Whole;
                    if !anew.is_empty() {
                        // What lies behind it is looked at once this is written.
                        return (anew, false);
                    }
                }
            }
        }
        (anew, all)
    }
}

/// Whether somebody else may write to a part of the file now, which is told when that has ended. What was read there is of no
/// use then.
pub(in crate::vsr) fn may_write(rotation: &mut Option<Rotation>, part: Part) -> bool {
    let Some(rotation) = rotation else { return true };
    if rotation.parts > 0 && rotation.part() == part {
        match &mut rotation.stage {
            Stage::Writing { .. } => return false,
            Stage::Reading { overtaken, .. } => *overtaken = true,
            Stage::Waiting | Stage::Flushing | Stage::Naming => {}
        }
    }
    rotation.writes.push(part);
    true
}

/// For operators: how far it is.
impl fmt::Display for Rotation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = self.looked * 100 / self.parts.max(1);
        write!(f, "{percent} % looked at, {} sectors sealed anew", self.anew)
    }
}

impl<M: Machine> Replica<M> {
    /// The change of the data file's key under way, in words.
    #[must_use]
    pub fn rotation(&self) -> Option<impl fmt::Display> {
        self.rotation.as_ref()
    }

    /// Something has ended, however it did: perhaps somebody's write to a part of the file.
    pub(in crate::vsr) fn write_ended(&mut self, waits: Waits) {
        let part = match waits {
            Waits::SlotWritten { slot } => Part::Slot(slot),
            Waits::BlockWritten { address }
            | Waits::BlockRepaired { address }
            | Waits::BlockWiped { address }
            | Waits::BlockTransferred { address } => Part::Block(address),
            _ => return,
        };
        if let Some(rotation) = &mut self.rotation
            && let Some(at) = rotation.writes.iter().position(|write| *write == part)
        {
            rotation.writes.swap_remove(at);
        }
    }

    /// Begins a look at all of the file.
    pub(in crate::vsr) fn look_for_old_key(&mut self) {
        let blocks = self.last_block();
        let Some(rotation) = &mut self.rotation else { return };
        rotation.parts = u64::from(rotation.layout.wal_slots) + blocks;
        rotation.first = self.random.next_u64() % rotation.parts;
        (rotation.looked, rotation.sectors, rotation.found) = (0, 0, false);
        rotation.stage = Stage::Waiting;
        self.set_rotation_timer();
    }

    /// A peer's state took the place of ours: this file may reach further than what was to be looked at.
    pub(in crate::vsr) fn look_again_for_old_key(&mut self) {
        if let Some(rotation) = &mut self.rotation {
            rotation.found = true;
        }
    }

    fn set_rotation_timer(&mut self) {
        let Some(rotation) = &self.rotation else { return };
        let Layout { wal_slots, slot_sectors, block_sectors, .. } = rotation.layout;
        let slots = u64::from(wal_slots);
        let chunks = |sectors: u32| u64::from(sectors.div_ceil(CHUNK));
        let looks = slots * chunks(slot_sectors) + (rotation.parts - slots) * chunks(block_sectors);
        self.timers.set(Timer::Rotation, self.in_a(pace_of(self.timeouts.scrub_cycle, looks)));
    }

    /// The next part, unless the last one is still awaited, or somebody writes there. Whose state is lost or being replaced
    /// does not know how far its file reaches.
    pub(in crate::vsr) fn on_rotation_timer(&mut self, effects: &mut Effects) {
        self.set_rotation_timer();
        let Some(rotation) = &self.rotation else { return };
        let is_busy = rotation.writes.contains(&rotation.part());
        if rotation.stage == Stage::Waiting && !is_busy && !self.state_lost && self.sync.is_none() {
            self.read_to_reseal(false, effects);
        }
    }

    fn read_to_reseal(&mut self, again: bool, effects: &mut Effects) {
        let Some(rotation) = &mut self.rotation else { return };
        rotation.stage = Stage::Waiting;
        let (offset, sectors) = rotation.next();
        // No buffer for it: the next time.
        let Some(mut into) = self.pool.draft(sectors as usize * SECTOR) else { return };
        into.resize_to_overwrite(sectors as usize * SECTOR);
        rotation.stage = Stage::Reading { again, overtaken: false };
        Self::submit(effects, DiskOp::Read { token: Waits::ToReseal.token(), offset, into });
    }

    pub(in crate::vsr) fn on_read_to_reseal(&mut self, read: Option<SharedBuffer>, effects: &mut Effects) {
        let Some(rotation) = &mut self.rotation else { return };
        let Stage::Reading { again, overtaken } = rotation.stage else { return };
        rotation.stage = Stage::Waiting;
        if overtaken {
            return self.mark(Mark::ResealOvertaken);
        }
        let (offset, _) = rotation.next();
        rotation.image.clear();
        rotation.image.extend_from_slice(read.as_deref().unwrap_or_default());
        drop(read);
        let zone = if offset < rotation.layout.hot_size() { Zone::Wal } else { Zone::Grid };
        let (anew, all) = rotation.reseal(self.config.place(zone).under(self.sealing.as_deref()), offset);
        if anew.is_empty() && (all || again) {
            return self.looked_at(effects);
        }
        if anew.is_empty() {
            // A read may be refused or go astray: what is under no key, or is not there, is believed the second time.
            return self.read_to_reseal(true, effects);
        }
        let Some(mut data) = self.pool.draft(anew.len() * SECTOR) else { return };
        let at = offset + (anew.start * SECTOR) as u64;
        data.extend(&rotation.image[anew.start * SECTOR..anew.end * SECTOR]).expect("as large as asked for");
        (rotation.found, rotation.anew) = (true, rotation.anew + anew.len() as u64);
        rotation.stage = Stage::Writing { through: all };
        let token = Waits::Resealed.token();
        Self::submit(effects, DiskOp::Write { token, offset: at, data: data.seal(), durable: false });
    }

    /// What the disk refused is read again when it is time.
    pub(in crate::vsr) fn on_resealed(&mut self, written: bool, effects: &mut Effects) {
        let Some(rotation) = &mut self.rotation else { return };
        let Stage::Writing { through } = rotation.stage else { return };
        rotation.stage = Stage::Waiting;
        // An entry may have waited for its slot.
        self.writes.defer();
        match (written, through) {
            (true, true) => self.looked_at(effects),
            (true, false) => self.read_to_reseal(false, effects),
            (false, _) => {}
        }
    }

    fn looked_at(&mut self, effects: &mut Effects) {
        let Some(rotation) = &mut self.rotation else { return };
        if rotation.go_on() {
            rotation.stage = Stage::Flushing;
            Self::submit(effects, DiskOp::Sync { token: Waits::ResealedFlushed.token() });
        }
    }

    /// What this look found under the newest key is durable under it.
    pub(in crate::vsr) fn on_resealed_flushed(&mut self) {
        let Some(rotation) = self.rotation.as_mut().filter(|rotation| rotation.stage == Stage::Flushing)
        else {
            return;
        };
        if rotation.found || self.state_lost || self.sync.is_some() {
            return self.look_for_old_key();
        }
        rotation.stage = Stage::Naming;
        self.superblock.change(|superblock| {
            superblock.envelope = superblock.envelope.map(|envelope| Envelope { before: None, ..envelope });
        });
    }

    /// The superblock is durable: if it names one key, the one before it is forgotten here too.
    pub(in crate::vsr) fn rotation_settled(&mut self) {
        let names_one = self.superblock.durable().envelope.is_some_and(|envelope| envelope.before.is_none());
        if names_one && self.rotation.take().is_some() {
            self.mark(Mark::KeyGone);
            self.timers.clear(Timer::Rotation);
            self.sealing = self.sealing.take().map(|sealing| Arc::new(Alone(sealing)) as Arc<dyn Sealing>);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rotation() -> Rotation {
        let layout =
            Layout { wal_slots: 3, slot_sectors: 32, block_sectors: 20, blocks_max: 64, grid_step: 8 };
        Rotation { parts: 5, first: 2, ..Rotation::new(layout) }
    }

    /// Slots and blocks of more sectors than are looked at together, as in production.
    #[test]
    fn h41_a_look_comes_by_each_sector_once() {
        let mut rotation = rotation();
        let mut seen = Vec::new();
        loop {
            let (offset, sectors) = rotation.next();
            assert!((1..=CHUNK).contains(&sectors));
            let first = offset / SECTOR as u64;
            seen.extend(first..first + u64::from(sectors));
            if rotation.go_on() {
                break;
            }
        }
        seen.sort_unstable();
        let (slots, blocks) = (rotation.layout.slot_offset(0), rotation.layout.grid().offset_of(1));
        let all = |from: u64, many: u64| from / SECTOR as u64..from / SECTOR as u64 + many;
        assert_eq!(seen, all(slots, 3 * 32).chain(all(blocks, 2 * 20)).collect::<Vec<_>>());
    }

    #[test]
    fn h41_nobody_writes_where_it_writes_and_it_reads_nowhere_where_somebody_writes() {
        let mut rotation = Some(rotation());
        assert!(may_write(&mut rotation, Part::Slot(2)));
        let looks = rotation.as_mut().unwrap();
        assert_eq!((looks.part(), &looks.writes[..]), (Part::Slot(2), &[Part::Slot(2)][..]));
        looks.stage = Stage::Writing { through: true };
        assert!(!may_write(&mut rotation, Part::Slot(2)) && may_write(&mut rotation, Part::Slot(1)));
        rotation.as_mut().unwrap().stage = Stage::Reading { again: false, overtaken: false };
        assert!(may_write(&mut rotation, Part::Slot(1)) && may_write(&mut rotation, Part::Slot(2)));
        assert_eq!(rotation.unwrap().stage, Stage::Reading { again: false, overtaken: true });
    }
}
