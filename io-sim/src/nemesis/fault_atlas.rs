//! The fault atlas: which replicas' disks may be corrupted, and where.
//!
//! Invariant: the protocol can repair all corruption of a run. The victims, which may lose parts of their log
//! and grid, are chosen in advance: fewer than a replication quorum, and few enough that the others can
//! complete a view change.
//!
//! | zone | replicas | limit at any one time |
//! |---|---|---|
//! | superblock | all | one copy of each pair, while the other durably holds the last write |
//! | log | victims | unlimited, except for lost writes |
//! | log, lost write | victims | only in an otherwise intact log, of an entry that two whole ones witness |
//! | log, zeros over an entry | victims | as for a lost write |
//! | grid | victims | unlimited |
//!
//! A lost write without a witness is indistinguishable from one that was never made. A misdirected write is a
//! lost write at its target and corruption where it landed, so it must be allowed in both places.

use std::ops::Range;
use std::time::Duration;

use tigerchat_core::shard::quorum::Quorums;
use tigerchat_core::store::layout::{
    Layout, SECTOR, SUPERBLOCK_COPIES, SUPERBLOCK_COPY_SECTORS, SUPERBLOCK_ZONE,
};
use tigerchat_core::store::sealing::Sealing;
use tigerchat_core::store::sector::{Found, Place, Stamp, Zone, open};
use tigerchat_core::store::slot::{SlotFound, examine};
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::types::{ClusterId, Instant, ShardId};

use crate::disk::{Disk, Once};
use crate::faults::Damage;
use crate::nemesis::Trouble;
use crate::observe::tally::Tally;
use crate::world::random::{Ppm, Random};
use crate::world::{CLUSTER, SHARD, World};

/// A kind of disk corruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Harm {
    /// Bits of one copy of the superblock flip.
    Superblock,
    /// Bits of a recently written log sector flip.
    RecentEntry,
    /// Bits anywhere in the log flip.
    Entry,
    /// Bits of a block of the grid flip.
    Block,
    /// A write to the log, reported as durable, never happened.
    LostWrite,
    /// A lost write of one copy of the superblock.
    LostCopy,
    /// A lost write of a grid block.
    LostBlock,
    /// A write landed at the wrong offset and overwrote what was there.
    Misdirected,
    /// A sector can't be read until it is written again.
    Unreadable,
}

impl Harm {
    pub const ALL: [Self; 9] = [
        Self::Superblock,
        Self::RecentEntry,
        Self::Entry,
        Self::Block,
        Self::LostWrite,
        Self::LostCopy,
        Self::LostBlock,
        Self::Misdirected,
        Self::Unreadable,
    ];

    /// Whether this may hit any replica's disk, not only a victim's.
    fn hits_any_replica(self) -> bool {
        matches!(self, Self::Superblock | Self::LostCopy)
    }
}

impl Damage {
    /// The largest number of victims that leaves enough copies and enough voters.
    #[must_use]
    pub fn victims_max(quorums: &Quorums) -> u8 {
        // One copy of a committed entry must survive, and a replica that is unsure of its log does not vote.
        (quorums.replication - 1).min(quorums.tolerated())
    }
}

/// Only a `no_progress` timeout below this is short enough to provoke.
const SHORT: Duration = Duration::from_millis(300);
/// Log sectors that count as recently written. Older ones may be under a checkpoint and need no repair.
const NEWEST: usize = 16;
/// The share of corruptions that coincide with a crash and restart.
const FOUND_AT_ONCE: Ppm = 650_000;
/// Extra time that shared storage stays full: too short for abdication, long enough for users to see errors.
const SHARED: Duration = Duration::from_secs(1);

/// The first sector of a log slot, as stored on disk.
struct Slot {
    number: u32,
    stamp: Stamp,
    /// Only a whole entry is a witness. A torn one was never written.
    is_whole: bool,
}

/// Corrupts a disk if the atlas allows it now. Returns whether it did.
pub fn harm(
    disk: &mut Disk,
    sealing: Option<&dyn Sealing>,
    layout: &Layout,
    harm: Harm,
    random: &mut Random,
) -> bool {
    harm_in(disk, log_place(CLUSTER, SHARD, sealing), layout, harm, random)
}

/// What opens the sectors of a shard's log.
fn log_place(cluster: ClusterId, shard: ShardId, sealing: Option<&dyn Sealing>) -> Place<'_> {
    Place { cluster, shard, zone: Zone::Wal, sealing }
}

fn harm_in(disk: &mut Disk, place: Place<'_>, layout: &Layout, harm: Harm, random: &mut Random) -> bool {
    let log = log_of(layout);
    let may_corrupt_log = !disk.has_lost_write(log.clone());
    match harm {
        Harm::Superblock => {
            let Some(copy) = spare_copy(disk, random) else { return false };
            let sector = copy.start + random.index(SUPERBLOCK_COPY_SECTORS);
            disk.rot(sector, random.u64())
        }
        Harm::RecentEntry => {
            let recent = disk.recent(log);
            let newest = &recent[recent.len().saturating_sub(NEWEST)..];
            let Some(sector) = pick(newest, random) else { return false };
            may_corrupt_log && disk.rot(sector, random.u64())
        }
        Harm::Entry => {
            let Some(sector) = pick(&disk.written(log), random) else { return false };
            may_corrupt_log && disk.rot(sector, random.u64())
        }
        Harm::Block => {
            let Some(block) = some_block(disk, layout, random) else { return false };
            disk.rot(block.start + random.index(block.len()), random.u64())
        }
        Harm::LostWrite => {
            witnessed(disk, place, layout, random).is_some_and(|lost| disk.lose_write(lost.sectors))
        }
        Harm::LostCopy => spare_copy(disk, random).is_some_and(|copy| disk.lose_write(copy)),
        Harm::LostBlock => some_block(disk, layout, random).is_some_and(|block| disk.lose_write(block)),
        Harm::Misdirected => misdirect_write(disk, place, layout, random) == Misdirection::Done,
        Harm::Unreadable => {
            let Some(sector) = pick(&disk.written(log.start..grid_of(layout).end), random) else {
                return false;
            };
            may_corrupt_log && disk.make_unreadable(sector)
        }
    }
}

fn pick(among: &[usize], random: &mut Random) -> Option<usize> {
    (!among.is_empty()).then(|| *random.pick(among))
}

/// The sectors of the log.
fn log_of(layout: &Layout) -> Range<usize> {
    let end = usize::try_from(layout.hot_size()).expect("small") / SECTOR;
    SUPERBLOCK_ZONE / SECTOR..end
}

/// The sectors of the grid.
fn grid_of(layout: &Layout) -> Range<usize> {
    log_of(layout).end..usize::try_from(layout.file_size_max()).expect("small") / SECTOR
}

/// All sectors of a block that was ever written.
fn some_block(disk: &Disk, layout: &Layout, random: &mut Random) -> Option<Range<usize>> {
    let (grid, sectors) = (grid_of(layout), layout.block_sectors as usize);
    let some = pick(&disk.written(grid.clone()), random)?;
    let first = some - (some - grid.start) % sectors;
    Some(first..first + sectors)
}

/// All sectors of a slot.
fn slot_of(layout: &Layout, slot: u32) -> Range<usize> {
    let first = usize::try_from(layout.slot_offset(slot)).expect("small") / SECTOR;
    first..first + layout.slot_sectors as usize
}

/// A superblock copy that may be corrupted, because the other copy of its pair is valid, current and durable.
/// A copy that a crash has torn or could still tear counts as corrupt, and so does a valid but older one.
fn spare_copy(disk: &Disk, random: &mut Random) -> Option<Range<usize>> {
    let copy = random.index(SUPERBLOCK_COPIES);
    let sectors = |copy: usize| copy * SUPERBLOCK_COPY_SECTORS..(copy + 1) * SUPERBLOCK_COPY_SECTORS;
    let other = copy ^ 1;
    let durable: Option<Vec<[u8; SECTOR]>> = sectors(other).map(|sector| disk.durable(sector)).collect();
    let intact = durable.is_some_and(|durable| Superblock::read_copy(other, &durable.concat()).is_ok());
    // A write over a lost write does not count until it is durable.
    let is_newest = !disk.has_lost_write(sectors(other)) && !disk.is_being_written(sectors(other));
    (intact && is_newest).then(|| sectors(copy))
}

/// An entry whose write may be lost.
struct Witnessed {
    sectors: Range<usize>,
    /// Slots with earlier entries, none of which witnesses it.
    older: Vec<u32>,
}

/// The entries in a disk's log, or `None` if the log is corrupt.
fn entries(disk: &Disk, place: Place<'_>, layout: &Layout) -> Option<Vec<Slot>> {
    if log_of(layout).any(|sector| disk.is_damaged(sector)) {
        return None;
    }

    let (mut payload, mut bytes) = (Vec::new(), vec![0; layout.slot_sectors as usize * SECTOR]);
    let slots = (0..layout.wal_slots).filter_map(|number| {
        let offset = layout.slot_offset(number);
        disk.read_durable(slot_of(layout, number).start, &mut bytes);
        let is_whole =
            matches!(examine(place, layout, offset, &bytes, &mut payload), SlotFound::Entry { .. });
        payload.clear();
        match open(place, offset, &bytes[..SECTOR], &mut payload) {
            Found::Valid(stamp) => Some(Slot { number, stamp, is_whole }),
            Found::Blank | Found::Corrupt => None,
        }
    });
    Some(slots.collect())
}

/// Entries whose write may be lost, because two later entries witness each.
fn all_witnessed<'a>(slots: &'a [Slot], layout: &Layout) -> Vec<&'a Slot> {
    let newest = slots.iter().map(|slot| slot.stamp.op).max().unwrap_or(0);
    let is_witnessed = |slot: &&Slot| {
        let witnesses = slots.iter().filter(|other| {
            other.is_whole && other.stamp.view == slot.stamp.view && other.stamp.witness >= slot.stamp.op
        });
        slot.stamp.op + u64::from(layout.wal_slots) / 2 > newest && witnesses.count() >= 2
    };
    slots.iter().filter(is_witnessed).collect()
}

/// A durable entry that two later ones witness.
fn witnessed(disk: &Disk, place: Place<'_>, layout: &Layout, random: &mut Random) -> Option<Witnessed> {
    let slots = entries(disk, place, layout)?;
    let witnessed = all_witnessed(&slots, layout);
    if witnessed.is_empty() {
        return None;
    }
    // Prefer the newest entry, which the fewest replicas have.
    let last = witnessed.iter().max_by_key(|slot| slot.stamp.op).filter(|_| random.chance(500_000));
    let lost = *last.unwrap_or_else(|| random.pick(&witnessed));
    let older = slots.iter().filter(|slot| slot.stamp.op < lost.stamp.op).map(|slot| slot.number).collect();
    Some(Witnessed { sectors: slot_of(layout, lost.number), older })
}

/// The result of an attempt to misdirect a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Misdirection {
    Done,
    Impossible,
    /// It was left out, because it would have blanked a log slot that has no witnesses.
    Unwitnessed,
}

/// Whether the entry in this slot may be lost.
fn has_witnesses(disk: &Disk, place: Place<'_>, layout: &Layout, sectors: &Range<usize>) -> bool {
    let slots = entries(disk, place, layout).unwrap_or_default();
    all_witnessed(&slots, layout).iter().any(|slot| slot_of(layout, slot.number) == *sectors)
}

/// Misdirects a write from a random zone into the log or the grid.
fn misdirect_write(disk: &mut Disk, place: Place<'_>, layout: &Layout, random: &mut Random) -> Misdirection {
    let slots = || (0..layout.wal_slots).collect::<Vec<u32>>();
    let (from, over) = match random.below(3) {
        0 => (spare_copy(disk, random), slots()),
        1 => (some_block(disk, layout, random), slots()),
        _ => witnessed(disk, place, layout, random)
            .map_or((None, Vec::new()), |entry| (Some(entry.sectors), entry.older)),
    };
    let Some(from) = from else { return Misdirection::Impossible };
    let to = if over.is_empty() || disk.has_lost_write(log_of(layout)) || random.chance(500_000) {
        some_block(disk, layout, random)
    } else {
        Some(slot_of(layout, *random.pick(&over)))
    };

    let Some(to) = to.filter(|to| to.start != from.start) else { return Misdirection::Impossible };

    // A discarded block holds zeros, which make a slot look as if its write was lost.
    let is_blank = |at: usize| grid_of(layout).contains(&at) && disk.durable(at) == Some([0; SECTOR]);
    let blanks_slot = log_of(layout).contains(&to.start) && from.clone().any(is_blank);
    if blanks_slot && !has_witnesses(disk, place, layout, &to) {
        return Misdirection::Unwitnessed;
    }

    // An entry may be longer than a block, and then overwrites the next one too.
    if !disk.misdirect(from, to.start) {
        return Misdirection::Impossible;
    }
    if blanks_slot {
        disk.count_as_lost(to.start);
    }
    Misdirection::Done
}

impl World<'_> {
    /// Whether the atlas allows any corruption of the logs and checkpoints on this place's machine.
    pub(crate) fn is_victim(&self, place: usize) -> bool {
        self.drawn
            .damage
            .iter()
            .flat_map(|damage| &damage.victims)
            .any(|victim| usize::from(*victim) == self.host_of(place))
    }

    /// Whether this replica may be the one to lose its entire disk. In runs with corruption it must be a victim.
    pub(crate) fn may_be_lost(&self, place: usize) -> bool {
        Damage::victims_max(&self.drawn.shape.quorums()) > 0
            && (self.drawn.damage.is_none() || self.is_victim(place))
    }

    pub(crate) fn some_damage(&mut self) {
        let Some(knobs) = self.drawn.damage.clone() else { return };
        self.schedule_fault(knobs.every, Trouble::Damage);
        let place = match knobs.victims.len() {
            0 => self.random.index(self.nodes()),
            victims => usize::from(knobs.victims[self.random.index(victims)]),
        };
        if !knobs.victims.is_empty() && self.drawn.somebody_falls() && self.random.chance(FOUND_AT_ONCE) {
            // A running replica rereads little of its data, whereas a restart finds and repairs the
            // corruption.
            return self.crash_and_restart_now(place, false);
        }
        let place = self.some_place_on(place);
        self.damage(place);
    }

    /// Corrupts a disk once, in one of the ways that this run enables.
    pub(crate) fn damage(&mut self, place: usize) {
        let Some(knobs) = self.drawn.damage.clone() else { return };
        let kind = *self.random.pick(&knobs.kinds);
        let victim = self.is_victim(place);
        self.damage_by(place, if victim || kind.hits_any_replica() { kind } else { Harm::Superblock });
    }

    fn damage_by(&mut self, place: usize, kind: Harm) {
        if self.may_lack_voters(place) && !kind.hits_any_replica() {
            return self.tally(Tally::Excused("single-copy"));
        }
        let (layout, shard) = (self.layout(), self.shard_at(place));
        let sealing = self.processes[place].sealing.clone();
        let sealing = sealing.as_deref().map(|sealing| sealing as &dyn Sealing);
        let log = log_place(self.config.cluster, shard, sealing);
        let Some(disk) = &mut self.processes[place].disk else { return };

        if kind != Harm::Misdirected {
            harm_in(disk, log, &layout, kind, &mut self.random);
        } else if misdirect_write(disk, log, &layout, &mut self.random) == Misdirection::Unwitnessed {
            self.tally(Tally::Excused("zeros-without-witness"));
        }
    }

    /// Corrupts a victim's newest log writes: flips bits, or loses a write if this run enables that.
    pub(crate) fn damage_newest(&mut self, place: usize) {
        let Some(knobs) = &self.drawn.damage else { return };
        let victim = self.is_victim(place);
        let may_be_lost = knobs.kinds.contains(&Harm::LostWrite);
        if victim {
            let is_lost = may_be_lost && self.random.chance(200_000);
            self.damage_by(place, if is_lost { Harm::LostWrite } else { Harm::RecentEntry });
        }
    }

    /// Loses the write of one entry, if later entries witness it.
    pub(crate) fn lose_entry(&mut self, place: usize, op: u64) {
        let layout = self.layout();
        let process = &mut self.processes[place];
        let sealing = process.sealing.clone();
        let sealing = sealing.as_deref().map(|sealing| sealing as &dyn Sealing);
        let Some(disk) = &mut process.disk else { return };
        let slots = entries(disk, log_place(self.config.cluster, process.shard, sealing), &layout)
            .unwrap_or_default();
        let lost = all_witnessed(&slots, &layout).into_iter().find(|slot| slot.stamp.op == op);
        if let Some(lost) = lost {
            disk.lose_write(slot_of(&layout, lost.number));
        }
    }

    /// Makes the next read of each entry after `op` fail once.
    pub(crate) fn fail_behind(&mut self, place: usize, op: u64, how: Once) {
        let layout = self.layout();
        let Some(disk) = &mut self.processes[place].disk else { return };
        for op in op + 1..=op + u64::from(layout.wal_slots) / 2 {
            let slot = u32::try_from(op % u64::from(layout.wal_slots)).expect("few slots");
            disk.fail_once(slot_of(&layout, slot).start, how);
        }
    }

    /// Flips bits in the entry of an op.
    pub(crate) fn corrupt_entry(&mut self, place: usize, op: u64) {
        let slot = u32::try_from(op % u64::from(self.layout().wal_slots)).expect("few slots");
        let sector = slot_of(&self.layout(), slot).start;
        let pattern = self.random.u64();
        if let Some(disk) = &mut self.processes[place].disk {
            disk.rot(sector, pattern);
        }
    }

    /// Flips bits in every second written sector of the grid.
    pub(crate) fn corrupt_state(&mut self, place: usize) {
        let grid = grid_of(&self.layout());
        let Some(disk) = &mut self.processes[place].disk else { return };
        for sector in disk.written(grid).into_iter().step_by(2) {
            disk.rot(sector, self.random.u64());
        }
    }

    /// Fills a disk for a while. It rejects either all writes or those that would grow the file.
    pub(crate) fn some_full_disk(&mut self) {
        let Some(knobs) = self.drawn.full_disk.clone() else { return };
        self.schedule_fault(knobs.every, Trouble::FullDisk);
        let place = self.random.index(self.nodes());
        let until = self.now.after(self.random.duration(&knobs.lasting));
        if !self.random.chance(knobs.shared) {
            return self.fill_disk(place, until, knobs.has_its_place);
        }
        for place in 0..self.nodes() {
            self.fill_disk(place, until.after(SHARED), false);
        }
    }

    fn fill_disk(&mut self, host: usize, until: Instant, has_its_place: bool) {
        for place in self.disks_with(host) {
            if has_its_place {
                self.stop_growth(place, until);
            } else if let Some(disk) = &mut self.processes[place].disk {
                disk.fill(until);
            }
        }
    }

    /// Stops a replica's file from growing until `until`. The log and the allocated grid remain writable.
    pub(crate) fn stop_growth(&mut self, place: usize, until: Instant) {
        let fixed = self.layout().hot_size();
        if let Some(disk) = &mut self.processes[place].disk {
            disk.fill_behind(until, fixed);
        }
    }

    /// Stalls one disk, or all but the primary's.
    pub(crate) fn some_stall(&mut self) {
        let Some(knobs) = self.drawn.stalls.clone() else { return };
        self.schedule_fault(knobs.every, Trouble::Stall);
        let (no_progress, unfit) = (self.drawn.shape.no_progress, self.drawn.shape.unfit);
        let lasting = self.random.duration(&knobs.lasting);
        let place = self.victim(knobs.at_primary);
        let leads = self.primary_of(self.shard_at(place)) == Some(place);
        if leads && no_progress < SHORT && self.random.chance(knobs.others) {
            // While all peers respond, a primary tolerates a missing quorum four times as long.
            let others = self.peers_of(&[place]).into_iter();
            return others.for_each(|other| self.stall(other, no_progress * 4 + lasting));
        }
        let longer = leads && self.random.chance(knobs.unborne);
        // A disk counts as slow only after a delay.
        self.stall(place, if longer { unfit + Duration::from_millis(150) + lasting } else { lasting });
    }

    pub(crate) fn stall(&mut self, place: usize, lasting: Duration) {
        let until = self.now.after(lasting);
        if let Some(disk) = &mut self.processes[place].disk {
            disk.stalled_until = until;
        }
    }

    /// Stops new faults on a disk. Existing corruption stays, and a stall runs its course.
    pub(crate) fn stop_disk_faults(&mut self, place: usize) {
        if let Some(disk) = &mut self.processes[place].disk {
            disk.slowness = 1;
            disk.fill(disk.full_until.min(self.now));
            disk.faults = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use tigerchat_core::shard::membership::Members;

    use super::*;
    use crate::faults::Plan;
    use crate::world::setup::shard_config;

    /// A disk on which everything was written twice, the second time with sequence 2.
    fn disk(layout: &Layout, config: &tigerchat_core::vsr::replica::ShardConfig) -> Disk {
        let mut disk = Disk::new(layout.file_size_max(), Plan::CALM.draw(0).disk, Random::new(1, "disk", 0));
        let mut superblock = Superblock::format(config.clone(), Members::first(3, 2).expect("safe"));
        for sequence in [1, 2] {
            superblock.sequence = sequence;
            disk.write_now(0, &superblock.zone());
            let blocks = vec![u8::try_from(sequence).expect("small"); 16 * SECTOR];
            disk.write_now(layout.hot_size(), &blocks);
            disk.flush_now();
        }
        disk
    }

    #[test]
    fn h32_of_each_pair_of_copies_one_is_always_the_newest_superblock() {
        let config = shard_config(&Plan::CALM.draw(0).shape);
        let (layout, copy_bytes) = (config.layout, SUPERBLOCK_COPY_SECTORS * SECTOR);
        let mut lost = 0;
        for seed in 0..50 {
            let (mut disk, mut random) = (disk(&layout, &config), Random::new(seed, "harm", 0));
            for _ in 0..20 {
                let kind = *random.pick(&[Harm::Superblock, Harm::LostCopy, Harm::LostCopy]);
                harm(&mut disk, None, &layout, kind, &mut random);
                let zone = disk.beginning(SUPERBLOCK_ZONE);
                let newest = |copy: usize| {
                    let read = Superblock::read_copy(copy, &zone[copy * copy_bytes..(copy + 1) * copy_bytes]);
                    read.is_ok_and(|copy| copy.sequence == 2)
                };
                assert!((newest(0) || newest(1)) && (newest(2) || newest(3)), "seed {seed}");
                assert_eq!(Superblock::open(&zone).map(|superblock| superblock.sequence), Ok(2));
            }
            let sectors = |copy: usize| copy * SUPERBLOCK_COPY_SECTORS..(copy + 1) * SUPERBLOCK_COPY_SECTORS;
            lost = lost.max((0..4).filter(|copy| disk.has_lost_write(sectors(*copy))).count());
        }
        assert_eq!(lost, 2, "as many as may be");
    }

    #[test]
    fn h29_a_misdirected_write_counts_as_missing_at_its_target() {
        let config = shard_config(&Plan::CALM.draw(0).shape);
        let misdirected = (0..50).filter(|seed| {
            let (mut disk, mut random) = (disk(&config.layout, &config), Random::new(*seed, "harm", 0));
            let misdirected = harm(&mut disk, None, &config.layout, Harm::Misdirected, &mut random);
            assert_eq!(misdirected, disk.has_lost_write(..));
            misdirected
        });
        assert!(misdirected.count() > 10);
    }
}
