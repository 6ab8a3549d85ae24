//! Online rotation of the file key: sectors under the old key are re-encrypted gradually, and then that key
//! is removed (`docs/internals/storage/encryption.md`).
//!
//! Invariant: rotation writes back the data that it read, to the same place, with no other write in
//! between. After a crash each sector has the old or the new encryption, and both can be decrypted.
//! Rotation therefore needs no ordering against the log, checkpoints or state transfer, and ignores what a
//! sector holds.
//!
//! ```text
//!            ┌─────────── next part ───────────┐
//!  Waiting ──┴─▶ Reading ─ old key ─▶ Writing ─┴─ pass complete ─▶ Flushing ─ none found ─▶ Naming ─▶ done
//!     ▲                                                               │
//!     └────────────────── the pass found old sectors ─────────────────┘
//! ```
//!
//! The old key is removed after a full pass finds nothing under it and a flush follows, as in offline
//! rotation. A pass takes at most 3/4 of [`crate::vsr::replica::Timeouts::scrub_cycle`]. It starts at a
//! random part, so that replicas started together do not write the same block at once, and one that
//! restarts often still covers the file.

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

/// Sectors processed at a time. This bounds the delay of a turn.
const CHUNK: u32 = 16;

/// A part of the file that other code writes as a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::vsr) enum Part {
    Slot(u32),
    Block(u32),
}

/// A key rotation in progress. It exists while the superblock holds two keys.
#[derive(Debug)]
pub(in crate::vsr) struct Rotation {
    layout: Layout,
    stage: Stage,
    /// Number of parts in this pass: slots, then blocks. The pass starts at `first` and wraps around.
    parts: u64,
    first: u64,
    scanned: u64,
    /// Sectors already processed in the current part.
    sectors: u32,
    /// This pass cannot prove that no old sector remains, so another is needed.
    found: bool,
    /// Sectors re-encrypted since the process started.
    rewritten: u64,
    /// Other writes in flight.
    writes: Vec<Part>,
    image: Vec<u8>,
    payload: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Waiting,
    /// `again`: this read confirms a doubtful first one. `overtaken`: another write to the part has
    /// started.
    Reading {
        again: bool,
        overtaken: bool,
    },
    /// `through`: after this write, the chunk has no sector under the old key.
    Writing {
        through: bool,
    },
    Flushing,
    /// Waiting until the superblock holds only the new key.
    Naming,
}

impl Rotation {
    /// Starts a rotation if the file has two keys.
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
            scanned: 0,
            sectors: 0,
            found: false,
            rewritten: 0,
            writes: Vec::new(),
            image: Vec::new(),
            payload: Vec::new(),
        }
    }

    fn part(&self) -> Part {
        let at = (self.first + self.scanned) % self.parts.max(1);
        let number = u32::try_from(at).expect("there are less than 2^32 slots and blocks");
        match number.checked_sub(self.layout.wal_slots) {
            None => Part::Slot(number),
            Some(block) => Part::Block(block + 1),
        }
    }

    /// The next chunk: its byte offset and number of sectors.
    fn next(&self) -> (u64, u32) {
        let layout = &self.layout;
        let (from, sectors) = match self.part() {
            Part::Slot(slot) => (layout.slot_offset(slot), layout.slot_sectors),
            Part::Block(address) => (layout.grid().offset_of(address.into()), layout.block_sectors),
        };
        (from + u64::from(self.sectors) * SECTOR as u64, (sectors - self.sectors).min(CHUNK))
    }

    /// Moves past the current chunk. Returns whether the pass is complete.
    fn advance(&mut self) -> bool {
        let (_, scanned) = self.next();
        self.sectors += scanned;
        let all = match self.part() {
            Part::Slot(_) => self.layout.slot_sectors,
            Part::Block(_) => self.layout.block_sectors,
        };
        if self.sectors == all {
            (self.scanned, self.sectors) = (self.scanned + 1, 0);
        }
        self.scanned == self.parts
    }

    /// Re-encrypts the first contiguous run of old-key sectors in the chunk. Returns their range, and
    /// whether the entire chunk is now under the new key.
    fn reseal(&mut self, place: Place<'_>, offset: u64) -> (Range<usize>, bool) {
        let (mut rewritten, mut all) = (0..0, !self.image.is_empty());
        let sectors = self.image.as_chunks_mut::<SECTOR>().0.iter_mut().enumerate();
        for ((number, sector), at) in sectors.zip((offset..).step_by(SECTOR)) {
            match sector::reseal(place, at, sector, &mut self.payload) {
                Resealed::Anew if rewritten.is_empty() => rewritten = number..number + 1,
                Resealed::Anew => rewritten.end = number + 1,
                found => {
                    all &= found == Resealed::Whole;
                    if !rewritten.is_empty() {
                        // The rest is examined after this write.
                        return (rewritten, false);
                    }
                }
            }
        }
        (rewritten, all)
    }
}

/// Whether other code may write to a part now. If so, a concurrent rotation read of that part is
/// invalidated, and the write's completion must be reported to `write_ended`.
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

/// Progress, for operators.
impl fmt::Display for Rotation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = self.scanned * 100 / self.parts.max(1);
        write!(f, "{percent} % scanned, {} sectors re-encrypted", self.rewritten)
    }
}

impl<M: Machine> Replica<M> {
    /// Describes the rotation of the file key in progress, if any.
    #[must_use]
    pub fn rotation(&self) -> Option<impl fmt::Display> {
        self.rotation.as_ref()
    }

    /// Records the end of a disk operation, successful or not, in case it wrote to a part.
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

    /// Starts a pass over the file.
    pub(in crate::vsr) fn start_rotation_pass(&mut self) {
        let blocks = self.last_block();
        let Some(rotation) = &mut self.rotation else { return };
        rotation.parts = u64::from(rotation.layout.wal_slots) + blocks;
        rotation.first = self.random.next_u64() % rotation.parts;
        (rotation.scanned, rotation.sectors, rotation.found) = (0, 0, false);
        rotation.stage = Stage::Waiting;
        self.set_rotation_timer();
    }

    /// Forces another pass after a state transfer, which may have extended the file.
    pub(in crate::vsr) fn repeat_rotation_pass(&mut self) {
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
        self.timers.set(Timer::Rotation, self.deadline_in(pace_of(self.timeouts.scrub_cycle, looks)));
    }

    /// Reads the next chunk, unless one is in progress or its part is being written. Pauses while the state
    /// is lost or being replaced, because the file's extent is then unknown.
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
        // Without a buffer, retry at the next timer.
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
        let (rewritten, all) =
            rotation.reseal(self.config.place(zone).under(self.sealing.as_deref()), offset);
        if rewritten.is_empty() && (all || again) {
            return self.finish_chunk(effects);
        }
        if rewritten.is_empty() {
            // A read may fail or be misdirected, so unreadable or absent sectors are read a second time.
            return self.read_to_reseal(true, effects);
        }
        let Some(mut data) = self.pool.draft(rewritten.len() * SECTOR) else { return };
        let at = offset + (rewritten.start * SECTOR) as u64;
        data.extend(&rotation.image[rewritten.start * SECTOR..rewritten.end * SECTOR])
            .expect("as large as asked for");
        (rotation.found, rotation.rewritten) = (true, rotation.rewritten + rewritten.len() as u64);
        rotation.stage = Stage::Writing { through: all };
        let token = Waits::Resealed.token();
        Self::submit(effects, DiskOp::Write { token, offset: at, data: data.seal(), durable: false });
    }

    /// After a failed write, the chunk is read again at the next timer.
    pub(in crate::vsr) fn on_resealed(&mut self, written: bool, effects: &mut Effects) {
        let Some(rotation) = &mut self.rotation else { return };
        let Stage::Writing { through } = rotation.stage else { return };
        rotation.stage = Stage::Waiting;
        // An entry may have waited for its slot.
        self.writes.defer();
        match (written, through) {
            (true, true) => self.finish_chunk(effects),
            (true, false) => self.read_to_reseal(false, effects),
            (false, _) => {}
        }
    }

    fn finish_chunk(&mut self, effects: &mut Effects) {
        let Some(rotation) = &mut self.rotation else { return };
        if rotation.advance() {
            rotation.stage = Stage::Flushing;
            Self::submit(effects, DiskOp::Sync { token: Waits::ResealedFlushed.token() });
        }
    }

    /// Ends a pass. The sectors that it saw under the new key are now durable.
    pub(in crate::vsr) fn on_resealed_flushed(&mut self) {
        let Some(rotation) = self.rotation.as_mut().filter(|rotation| rotation.stage == Stage::Flushing)
        else {
            return;
        };
        if rotation.found || self.state_lost || self.sync.is_some() {
            return self.start_rotation_pass();
        }
        rotation.stage = Stage::Naming;
        self.superblock.change(|superblock| {
            superblock.envelope = superblock.envelope.map(|envelope| Envelope { before: None, ..envelope });
        });
    }

    /// Drops the old key from memory once the durable superblock no longer holds it.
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

    /// Slots and blocks are larger than a chunk, as in production.
    #[test]
    fn h41_a_rotation_pass_visits_each_sector_once() {
        let mut rotation = rotation();
        let mut seen = Vec::new();
        loop {
            let (offset, sectors) = rotation.next();
            assert!((1..=CHUNK).contains(&sectors));
            let first = offset / SECTOR as u64;
            seen.extend(first..first + u64::from(sectors));
            if rotation.advance() {
                break;
            }
        }
        seen.sort_unstable();
        let (slots, blocks) = (rotation.layout.slot_offset(0), rotation.layout.grid().offset_of(1));
        let all = |from: u64, many: u64| from / SECTOR as u64..from / SECTOR as u64 + many;
        assert_eq!(seen, all(slots, 3 * 32).chain(all(blocks, 2 * 20)).collect::<Vec<_>>());
    }

    #[test]
    fn h41_rotation_and_other_writes_exclude_each_other() {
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
