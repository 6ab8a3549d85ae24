//! The fault atlas: which replicas' disks may be damaged where.
//!
//! The one law: **the damage of one world can always be repaired by the protocol.** So it is decided beforehand
//! which replicas may lose parts of their log and of their grid (fewer than a replication quorum, and few
//! enough that the others can elect), and how much of a superblock may be damaged at a time:
//!
//! | zone | whose | how much at a time |
//! |---|---|---|
//! | superblock | anybody's | one copy of each pair, while the other holds what was written last, durably |
//! | log | the victims' | anything; |
//! | | | a lost write only while nothing else of the log is damaged, and only of an entry that two later ones witness |
//! | grid | the victims' | anything |
//!
//! A write that was lost and that nothing witnesses can't be told from one that was never made, by anybody. One that went
//! astray is lost where it belongs, and damage where it landed: it must be allowed in both places.

use std::ops::Range;
use std::time::Duration;

use tigerchat_core::shard::quorum::Quorums;
use tigerchat_core::store::layout::{
    Layout, SECTOR, SUPERBLOCK_COPIES, SUPERBLOCK_COPY_SECTORS, SUPERBLOCK_ZONE,
};
use tigerchat_core::store::sealing::Sealing;
use tigerchat_core::store::sector::{Found, Place, Stamp, Zone, open};
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::types::Instant;

use crate::disk::{Disk, Once};
use crate::faults::{Damage, Drawn};
use crate::nemesis::Trouble;
use crate::world::random::{Ppm, Random};
use crate::world::{CLUSTER, SHARD, World};

/// What a disk does to what it holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Harm {
    /// Bits of one copy of the superblock flip.
    Superblock,
    /// Bits of something that was written lately to the log flip.
    RecentEntry,
    /// Bits anywhere in the log flip.
    Entry,
    /// Bits of a block of the grid flip.
    Block,
    /// A write to the log, reported as durable, never happened.
    LostWrite,
    /// The same of one copy of the superblock.
    LostCopy,
    /// The same of a block of the grid.
    LostBlock,
    /// A write went to another place, and not to its own: what was there is gone.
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

    /// What may befall anybody's disk; the others only victims'.
    fn hits_anybody(self) -> bool {
        matches!(self, Self::Superblock | Self::LostCopy)
    }
}

impl Damage {
    /// At most this many victims leave enough copies and enough voters.
    #[must_use]
    pub fn victims_max(quorums: &Quorums) -> u8 {
        // One copy of a committed entry stays; and whoever is uncertain of its log does not vote.
        (quorums.replication - 1).min(quorums.tolerated())
    }
}

/// A patience without progress that is short enough to be tried.
const SHORT: Duration = Duration::from_millis(300);
/// So many sectors of the log count as written lately: what a checkpoint has needs no repair.
const NEWEST: usize = 16;
/// How often a disk does its harm as its process ends and comes back.
const FOUND_AT_ONCE: Ppm = 650_000;
/// How much longer a storage that all share is full: not until a primary gives up, but until users are told.
const SHARED: Duration = Duration::from_secs(1);

/// Whether a replica's disk may be lost as a whole, and no other one: where disks are damaged, that of a victim.
pub(crate) fn may_be_lost(drawn: &Drawn, place: usize) -> bool {
    let is_victim = |damage: &Damage| damage.victims.iter().any(|victim| usize::from(*victim) == place);
    Damage::victims_max(&drawn.shape.quorums()) > 0 && drawn.damage.as_ref().is_none_or(is_victim)
}

/// A first sector of a slot, as it is on disk.
struct Slot {
    number: u32,
    stamp: Stamp,
}

/// Harms a disk, if the atlas allows it now. Says whether it did.
pub fn harm(
    disk: &mut Disk,
    sealing: Option<&dyn Sealing>,
    layout: &Layout,
    harm: Harm,
    random: &mut Random,
) -> bool {
    let log = log_of(layout);
    let may_harm_log = !disk.has_lost_write(log.clone());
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
            may_harm_log && disk.rot(sector, random.u64())
        }
        Harm::Entry => {
            let Some(sector) = pick(&disk.written(log), random) else { return false };
            may_harm_log && disk.rot(sector, random.u64())
        }
        Harm::Block => {
            let Some(block) = some_block(disk, layout, random) else { return false };
            disk.rot(block.start + random.index(block.len()), random.u64())
        }
        Harm::LostWrite => {
            witnessed(disk, sealing, layout, random).is_some_and(|lost| disk.lose_write(lost.sectors))
        }
        Harm::LostCopy => spare_copy(disk, random).is_some_and(|copy| disk.lose_write(copy)),
        Harm::LostBlock => some_block(disk, layout, random).is_some_and(|block| disk.lose_write(block)),
        Harm::Misdirected => send_astray(disk, sealing, layout, random),
        Harm::Unreadable => {
            let Some(sector) = pick(&disk.written(log.start..grid_of(layout).end), random) else {
                return false;
            };
            may_harm_log && disk.make_unreadable(sector)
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

/// One copy of a pair of which the other is whole, and surely on the disk: what a crash tore, or may tear yet, counts as
/// damage too. (Seed 4014766 broke the last copy: one of either pair had rotted, and the other two had been torn.) So does
/// an older version, however whole.
fn spare_copy(disk: &Disk, random: &mut Random) -> Option<Range<usize>> {
    let copy = random.index(SUPERBLOCK_COPIES);
    let sectors = |copy: usize| copy * SUPERBLOCK_COPY_SECTORS..(copy + 1) * SUPERBLOCK_COPY_SECTORS;
    let other = copy ^ 1;
    let durable: Option<Vec<[u8; SECTOR]>> = sectors(other).map(|sector| disk.durable(sector)).collect();
    let whole = durable.is_some_and(|durable| Superblock::read_copy(other, &durable.concat()).is_ok());
    // What is written over a lost one is not there yet. (Seed 15000152 lost three copies of a superblock that way.)
    let is_newest = !disk.has_lost_write(sectors(other)) && !disk.is_being_written(sectors(other));
    (whole && is_newest).then(|| sectors(copy))
}

/// An entry whose write may be taken back.
struct Witnessed {
    sectors: Range<usize>,
    /// Slots with entries before it: none of them witnesses it.
    older: Vec<u32>,
}

/// The entries in the log of a disk; `None`: it is damaged.
fn entries(disk: &Disk, sealing: Option<&dyn Sealing>, layout: &Layout) -> Option<Vec<Slot>> {
    if log_of(layout).any(|sector| disk.is_damaged(sector)) {
        return None;
    }
    let place = Place { cluster: CLUSTER, shard: SHARD, zone: Zone::Wal, sealing };
    let mut payload = Vec::new();
    let slots = (0..layout.wal_slots).filter_map(|number| {
        let offset = layout.slot_offset(number);
        let bytes = disk.durable(slot_of(layout, number).start)?;
        payload.clear();
        match open(place, offset, &bytes, &mut payload) {
            Found::Valid(stamp) => Some(Slot { number, stamp }),
            Found::Blank | Found::Corrupt => None,
        }
    });
    Some(slots.collect())
}

/// Entries whose write may be taken back: two later ones witness each.
fn all_witnessed<'a>(slots: &'a [Slot], layout: &Layout) -> Vec<&'a Slot> {
    let newest = slots.iter().map(|slot| slot.stamp.op).max().unwrap_or(0);
    let is_witnessed = |slot: &&Slot| {
        let witnesses = slots
            .iter()
            .filter(|other| other.stamp.view == slot.stamp.view && other.stamp.witness >= slot.stamp.op);
        slot.stamp.op + u64::from(layout.wal_slots) / 2 > newest && witnesses.count() >= 2
    };
    slots.iter().filter(is_witnessed).collect()
}

/// A durable entry that two later ones witness.
fn witnessed(
    disk: &Disk,
    sealing: Option<&dyn Sealing>,
    layout: &Layout,
    random: &mut Random,
) -> Option<Witnessed> {
    let slots = entries(disk, sealing, layout)?;
    let witnessed = all_witnessed(&slots, layout);
    if witnessed.is_empty() {
        return None;
    }
    // What was written last is known to fewest.
    let last = witnessed.iter().max_by_key(|slot| slot.stamp.op).filter(|_| random.chance(500_000));
    let lost = *last.unwrap_or_else(|| random.pick(&witnessed));
    let older = slots.iter().filter(|slot| slot.stamp.op < lost.stamp.op).map(|slot| slot.number).collect();
    Some(Witnessed { sectors: slot_of(layout, lost.number), older })
}

/// A write lands where it does not belong. Each zone has its turn, and so has each place that it may land in.
fn send_astray(disk: &mut Disk, sealing: Option<&dyn Sealing>, layout: &Layout, random: &mut Random) -> bool {
    let slots = || (0..layout.wal_slots).collect::<Vec<u32>>();
    let (from, over) = match random.below(3) {
        0 => (spare_copy(disk, random), slots()),
        1 => (some_block(disk, layout, random), slots()),
        _ => witnessed(disk, sealing, layout, random)
            .map_or((None, Vec::new()), |entry| (Some(entry.sectors), entry.older)),
    };
    let Some(from) = from else { return false };
    let to = if over.is_empty() || disk.has_lost_write(log_of(layout)) || random.chance(500_000) {
        some_block(disk, layout, random)
    } else {
        Some(slot_of(layout, *random.pick(&over)))
    };
    // An entry may be longer than a block, and goes over the next one too.
    to.is_some_and(|to| from.start != to.start && disk.misdirect(from, to.start))
}

impl World<'_> {
    pub(crate) fn some_damage(&mut self) {
        let Some(knobs) = self.drawn.damage.clone() else { return };
        self.trouble_after(knobs.every, Trouble::Damage);
        let place = match knobs.victims.len() {
            0 => self.random.index(self.replicas()),
            victims => usize::from(knobs.victims[self.random.index(victims)]),
        };
        if !knobs.victims.is_empty() && self.drawn.somebody_falls() && self.random.chance(FOUND_AT_ONCE) {
            // Who runs on reads little of what it has: a start finds what is wrong, and repairs it.
            return self.fall_and_rise(place, false);
        }
        self.damage(place);
    }

    /// Harms a disk once, in one of the ways that were drawn.
    pub(crate) fn damage(&mut self, place: usize) {
        let Some(knobs) = self.drawn.damage.clone() else { return };
        let kind = *self.random.pick(&knobs.kinds);
        let victim = knobs.victims.iter().any(|victim| usize::from(*victim) == place);
        self.damage_by(place, if victim || kind.hits_anybody() { kind } else { Harm::Superblock });
    }

    fn damage_by(&mut self, place: usize, kind: Harm) {
        let layout = self.layout();
        let sealing = self.processes[place].sealing.clone();
        let sealing = sealing.as_deref().map(|sealing| sealing as &dyn Sealing);
        if let Some(disk) = &mut self.processes[place].disk {
            harm(disk, sealing, &layout, kind, &mut self.random);
        }
    }

    /// Harms what a victim wrote last: it rots, or was never written, if that was drawn.
    pub(crate) fn damage_newest(&mut self, place: usize) {
        let Some(knobs) = &self.drawn.damage else { return };
        let victim = knobs.victims.iter().any(|victim| usize::from(*victim) == place);
        let may_be_lost = knobs.kinds.contains(&Harm::LostWrite);
        if victim {
            let is_lost = may_be_lost && self.random.chance(200_000);
            self.damage_by(place, if is_lost { Harm::LostWrite } else { Harm::RecentEntry });
        }
    }

    /// A disk lost the write of one entry, if others witness that it was there.
    pub(crate) fn lose_entry(&mut self, place: usize, op: u64) {
        let layout = self.layout();
        let process = &mut self.processes[place];
        let sealing = process.sealing.clone();
        let sealing = sealing.as_deref().map(|sealing| sealing as &dyn Sealing);
        let Some(disk) = &mut process.disk else { return };
        let slots = entries(disk, sealing, &layout).unwrap_or_default();
        let lost = all_witnessed(&slots, &layout).into_iter().find(|slot| slot.stamp.op == op);
        if let Some(lost) = lost {
            disk.lose_write(slot_of(&layout, lost.number));
        }
    }

    /// The next reads of the entries behind an op fail, each once.
    pub(crate) fn fail_behind(&mut self, place: usize, op: u64, how: Once) {
        let layout = self.layout();
        let Some(disk) = &mut self.processes[place].disk else { return };
        for op in op + 1..=op + u64::from(layout.wal_slots) / 2 {
            let slot = u32::try_from(op % u64::from(layout.wal_slots)).expect("few slots");
            disk.fail_once(slot_of(&layout, slot).start, how);
        }
    }

    /// The entry of an op rots where it lies.
    pub(crate) fn rot_entry(&mut self, place: usize, op: u64) {
        let slot = u32::try_from(op % u64::from(self.layout().wal_slots)).expect("few slots");
        let sector = slot_of(&self.layout(), slot).start;
        let pattern = self.random.u64();
        if let Some(disk) = &mut self.processes[place].disk {
            disk.rot(sector, pattern);
        }
    }

    /// Every other sector of the grid rots.
    pub(crate) fn rot_state(&mut self, place: usize) {
        let grid = grid_of(&self.layout());
        let Some(disk) = &mut self.processes[place].disk else { return };
        for sector in disk.written(grid).into_iter().step_by(2) {
            disk.rot(sector, self.random.u64());
        }
    }

    /// A disk that is full, for a while, refuses every write, or those that would make the file grow.
    pub(crate) fn some_full_disk(&mut self) {
        let Some(knobs) = self.drawn.full_disk.clone() else { return };
        self.trouble_after(knobs.every, Trouble::FullDisk);
        let place = self.random.index(self.replicas());
        let until = self.now.after(self.random.duration(&knobs.lasting));
        if !self.random.chance(knobs.shared) {
            return self.fill_disk(place, until, knobs.has_its_place);
        }
        for place in 0..self.replicas() {
            self.fill_disk(place, until.after(SHARED), false);
        }
    }

    fn fill_disk(&mut self, place: usize, until: Instant, has_its_place: bool) {
        if has_its_place {
            self.stop_growth(place, until);
        } else if let Some(disk) = &mut self.processes[place].disk {
            disk.fill(until);
        }
    }

    /// The file of a replica grows no more until then; the log and what it has of its grid can be written.
    pub(crate) fn stop_growth(&mut self, place: usize, until: Instant) {
        let fixed = self.layout().hot_size();
        if let Some(disk) = &mut self.processes[place].disk {
            disk.fill_behind(until, fixed);
        }
    }

    /// A disk completes nothing for a while, or all of them but the primary's.
    pub(crate) fn some_stall(&mut self) {
        let Some(knobs) = self.drawn.stalls.clone() else { return };
        self.trouble_after(knobs.every, Trouble::Stall);
        let (no_progress, unfit) = (self.drawn.shape.no_progress, self.drawn.shape.unfit);
        let lasting = self.random.duration(&knobs.lasting);
        let place = self.victim(knobs.at_primary);
        let leads = self.primary() == Some(place);
        if leads && no_progress < SHORT && self.random.chance(knobs.others) {
            // What finds no quorum is borne four times as long while everybody answers.
            let others = (0..self.replicas()).filter(|other| *other != place);
            return others.for_each(|other| self.stall(other, no_progress * 4 + lasting));
        }
        let longer = leads && self.random.chance(knobs.unborne);
        // It is slow only after a while.
        self.stall(place, if longer { unfit + Duration::from_millis(150) + lasting } else { lasting });
    }

    pub(crate) fn stall(&mut self, place: usize, lasting: Duration) {
        let until = self.now.after(lasting);
        if let Some(disk) = &mut self.processes[place].disk {
            disk.stalled_until = until;
        }
    }

    /// Disks stop failing; what they did stays done, and a stall ends in its time.
    pub(crate) fn calm_disk(&mut self, place: usize) {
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
    fn h29_what_went_astray_is_missing_where_it_belongs() {
        let config = shard_config(&Plan::CALM.draw(0).shape);
        let went = (0..50).filter(|seed| {
            let (mut disk, mut random) = (disk(&config.layout, &config), Random::new(*seed, "harm", 0));
            let went = harm(&mut disk, None, &config.layout, Harm::Misdirected, &mut random);
            assert_eq!(went, disk.has_lost_write(..));
            went
        });
        assert!(went.count() > 10);
    }
}
