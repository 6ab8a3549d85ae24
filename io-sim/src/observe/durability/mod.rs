//! Durability evidence, read from the disks: which replicas hold a committed entry, whether a frame claims
//! more than its sender's disk would keep in a power cut, and whether a checkpoint is complete when the
//! superblock names it.
//!
//! Invariant: durability is read from disks, never from a replica's memory. Sectors are inspected only when a
//! replica makes a new claim about them. The checkers judge the results.

mod claims;

use std::cell::OnceCell;
use std::collections::BTreeMap;

use tigerchat_core::io::DiskOp;
use tigerchat_core::machine::Machine as _;
use tigerchat_core::store::layout::{SECTOR, SUPERBLOCK_COPIES, SUPERBLOCK_COPY_SECTORS, SUPERBLOCK_ZONE};
use tigerchat_core::store::sector::{self, Zone, sectors_for};
use tigerchat_core::store::slot::{self, SlotFound};
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::vsr::replica::ReplicaInfo;
use tigerchat_core::wire::entry::EntryHeader;

use self::claims::Claims;
use crate::disk::{Disk, Left};
use crate::observe::histories::History;
use crate::observe::history::What;
use crate::world::network::Place;
use crate::world::{SHARD, World};

/// What replicas have claimed so far, by place.
#[derive(Debug, Default)]
pub(crate) struct Evidence {
    /// What each replica has claimed since it started.
    claims: Vec<Claims>,
    /// By view, the highest op that each replica has acknowledged. That binds it across restarts.
    bound: Vec<BTreeMap<u64, u64>>,
    /// The view in which each acknowledged entry was created, by op. Op and view identify an entry.
    bound_to: Vec<BTreeMap<u64, u64>>,
    /// What each replica is excused for missing.
    held: Vec<Excuse>,
    /// The number of the last checkpoint that each disk's superblock named.
    named: Vec<u64>,
    /// Each replica's checkpoint, and the highest op that it acknowledged on top of it.
    dependencies: Vec<(u64, u64)>,
}

/// An entry in the log of a disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Trace {
    op: u64,
    view: u64,
    sectors: usize,
}

impl Trace {
    fn of(header: &EntryHeader) -> Self {
        let sectors = sectors_for(header.size.get() as usize);
        Self { op: header.op.get(), view: header.view.get(), sectors }
    }
}

/// What a replica held at its disk's last fault. It is excused for missing that, but nothing later.
#[derive(Clone, Copy, Debug, Default)]
struct Excuse {
    /// The highest op that was ever in its log, or under its checkpoint.
    head: u64,
    /// The disk's fault count at the last check, and the head at the time of the last fault.
    faults: u64,
    at_last: u64,
}

impl Excuse {
    /// Updates after a turn. A fault since the previous turn may have destroyed anything held before it.
    fn update(&mut self, faults: u64, head: u64, state_lost: bool) {
        (self.at_last, self.faults) = (self.may_miss(faults), faults);
        self.head = self.head.max(head);
        if state_lost {
            // The corruption may predate the checkpoint that it invalidates.
            self.at_last = self.head;
        }
    }

    /// Up to which op entries may be missing.
    fn may_miss(&self, faults: u64) -> u64 {
        if faults > self.faults { self.head } else { self.at_last }
    }
}

/// The op of a disk's durable checkpoint, cached while several entries are checked.
type Covered = OnceCell<u64>;

impl Evidence {
    /// The highest op that a replica has ever had.
    pub(crate) fn highest_op(&self, place: Place) -> u64 {
        self.held[place].head
    }

    /// Records the head of a restored file, whose log can be corrupted before its replica has opened it.
    pub(crate) fn record_restored_head(&mut self, place: Place, head: u64) {
        self.held[place].head = self.held[place].head.max(head);
    }

    pub(crate) fn add_place(&mut self) {
        self.claims.push(Claims::default());
        self.bound.push(BTreeMap::new());
        self.bound_to.push(BTreeMap::new());
        self.held.push(Excuse::default());
        self.named.push(0);
        self.dependencies.push((0, 0));
    }
}

impl World<'_> {
    /// Records a replica's head after its turn. For a lost disk, only the earlier head counts.
    pub(crate) fn record_head(&mut self, place: Place) {
        let Some(ReplicaInfo { op, state_lost, .. }) = self.view_of(place) else { return };
        // A standby that an agent has formatted again may take part.
        let counts = !self.lost.contains(place) || self.has_agents();
        if let Some(disk) = self.processes[place].disk.as_ref().filter(|_| counts) {
            self.evidence.held[place].update(disk.wrongs(), op, state_lost);
        }
    }

    /// After a replica's turn, reports which disks hold each newly executed op.
    pub(crate) fn report_executed(&mut self, place: Place) {
        let shard = self.shard_at(place);
        let history = self.history_at(place);
        let known = self.histories.executed(history).len() as u64;
        let Some(replica) = self.replica(place) else { return };
        let newest = replica.observe().commit;
        if newest <= known {
            return;
        }
        let new = (known + 1..=newest)
            .map(|op| Some(Trace::of(&replica.committed(op).filter(|(it, _)| it.shard == shard.0)?.0)));
        let new: Vec<_> = new.collect();
        // A later history begins with a checkpoint, whose ops are counted already.
        self.group_mut(shard).executed +=
            if history.number == 0 { new.len() } else { new.iter().flatten().count() };
        self.histories.extend(history, new);
        // A durable entry may be overwritten later. So at each wrap, check the entire log again, and the op
        // before it, which only checkpoints hold.
        let slots = u64::from(self.layout().wal_slots);
        let again = newest / slots > known / slots;
        let first = if again { newest.saturating_sub(slots + 1) } else { known };
        let covered = vec![Covered::new(); self.processes.len()];
        (first + 1..=newest).for_each(|op| self.report_holders(history, op, newest, &covered));
    }

    /// Whether a history has executed this entry, and no other in its place.
    pub(crate) fn has_executed(&self, history: History, header: &EntryHeader) -> bool {
        let executed = self.histories.executed(history).get(header.op.get() as usize - 1);
        executed.is_some_and(|trace| trace.is_none_or(|it| it.view == header.view.get()))
    }

    /// The first op that a history has executed with an entry from a view after this one.
    pub(crate) fn first_op_after_view(&self, history: History, view: u64) -> Option<u64> {
        self.histories.executed(history).iter().flatten().find(|it| it.view > view).map(|it| it.op)
    }

    /// The number of ops that some replica of the first shard has executed.
    pub(crate) fn executed(&self) -> usize {
        self.groups[&SHARD].executed
    }

    /// The executed ops that no disk holds intact. After healing, only the healed replicas count.
    pub(crate) fn lost_ops(&self) -> Vec<u64> {
        let covered = vec![Covered::new(); self.processes.len()];
        let history = self.histories.current(SHARD);
        let is_held = |trace: &Trace| {
            let mut places =
                self.replicas_in(history).filter(|place| !self.healed || self.core.contains(place));
            places.any(|place| self.left_of(place, trace, &covered[place]) == Left::Whole)
        };
        self.histories
            .executed(history)
            .iter()
            .flatten()
            .filter(|trace| !is_held(trace))
            .map(|trace| trace.op)
            .collect()
    }

    /// The last op up to which a disk's log has every executed entry after `op`.
    pub(super) fn intact_through(&self, place: Place, op: u64) -> u64 {
        // A member that stops while it joins a view has acknowledged none of that log's newer entries, and drops them.
        let superblock = self.processes[place].disk.as_ref().and_then(durable_superblock);
        let log_view = superblock.filter(|it| !it.members.is_mirror()).map_or(u64::MAX, |it| it.log_view);

        let covered = Covered::new();
        let is_intact = |trace: &&Option<Trace>| {
            trace.is_some_and(|it| it.view <= log_view && self.left_of(place, &it, &covered) == Left::Whole)
        };
        let later = self.histories.executed(self.history_at(place)).iter().skip(op as usize);
        op + later.take_while(is_intact).count() as u64
    }

    fn report_holders(&mut self, history: History, op: u64, newest: u64, covered: &[Covered]) {
        let at = usize::try_from(op - 1).expect("few ops");
        let Some(trace) = self.histories.executed(history)[at] else { return };
        let (mut whole, mut harmed) = (Vec::new(), Vec::new());
        for place in self.replicas_in(history) {
            match self.left_of(place, &trace, &covered[place]) {
                Left::Whole => whole.push(self.id_at(place)),
                Left::Harmed => harmed.push(self.id_at(place)),
                Left::Nothing => {}
            }
        }

        // A primary that has not heard of a fork, or of its shard's removal, can still count an abandoned file's acknowledgement.
        for &place in &self.groups[&history.shard].abandoned {
            let id = self.id_at(place);
            let is_counted = whole.contains(&id) || harmed.contains(&id);
            let disk = self.processes[place].disk.as_ref().expect("replicas have disks");
            if !is_counted
                && self.history_at(place) == history
                && self.left_on(disk, place, &trace, &covered[place]) == Left::Whole
            {
                harmed.push(id);
            }
        }

        self.observe_in(history, What::OnDisks { op, newest, whole, harmed });
    }

    /// What a power cut would leave of an entry on a replica's disk, in its log or under its checkpoint.
    fn left_of(&self, place: Place, trace: &Trace, covered: &Covered) -> Left {
        let is_gone = self.lost.has_no_disk(place);
        let disk = self.processes[place].disk.as_ref().filter(|_| !is_gone);
        match disk.map_or(Left::Nothing, |disk| self.left_on(disk, place, trace, covered)) {
            Left::Whole => Left::Whole,
            // The entry is newer than the disk's last fault, so no corruption excuses it, even in its sector.
            _ if trace.op > self.may_miss(place) => Left::Nothing,
            _ => Left::Harmed,
        }
    }

    fn left_on(&self, disk: &Disk, place: Place, trace: &Trace, covered: &Covered) -> Left {
        let layout = self.layout();
        let slot = u32::try_from(trace.op % u64::from(layout.wal_slots)).expect("few slots");
        let first = usize::try_from(layout.slot_offset(slot)).expect("small") / SECTOR;
        let left = disk.leaves(first, trace.sectors, (trace.op, trace.view));
        // A replica overwrites only what it knows to be under its checkpoint, so read the superblock only
        // then. Corruption in such a slot is harmless, such as one that was corrupt before a state transfer.
        let may_hold = left != Left::Whole && self.watches[place].checkpoint() >= trace.op;
        if may_hold && *covered.get_or_init(|| covered_by(disk)) >= trace.op { Left::Whole } else { left }
    }

    /// The highest op that may be missing from a disk because of its faults or its loss.
    fn may_miss(&self, place: Place) -> u64 {
        let held = &self.evidence.held[place];
        match &self.processes[place].disk {
            _ if self.lost.contains(place) => held.head,
            Some(disk) if self.is_victim(place) => held.may_miss(disk.wrongs()),
            _ => 0,
        }
    }

    /// The entries above a healed replica's checkpoint that are not intact on its own disk.
    pub(crate) fn entries_missing(&self, place: Place, above: u64, up_to: u64) -> Vec<u64> {
        let covered = Covered::from(0);
        let traces = self.histories.executed(self.history_at(place)).iter().flatten();
        let traces = traces.filter(|trace| (above + 1..=up_to).contains(&trace.op));
        let is_left = |trace: &Trace| self.left_of(place, trace, &covered) == Left::Whole;
        let missing = traces.filter(|trace| !is_left(trace) && !self.has_entry(place, trace));
        missing.map(|trace| trace.op).collect()
    }

    /// Whether an entry can be read from durable data, regardless of injected faults. An entry that was
    /// rewritten after a read error survives the loss of that rewrite.
    fn has_entry(&self, place: Place, trace: &Trace) -> bool {
        let read = |disk: &Disk, first: usize, into: &mut [u8]| disk.read_durable(first, into);
        let found = self.entry_on(place, trace.op, read);
        found.is_some_and(|header| (header.op.get(), header.view.get()) == (trace.op, trace.view))
    }

    /// The entry in an op's log slot, if it is valid.
    fn entry_on(&self, place: Place, op: u64, read: impl Fn(&Disk, usize, &mut [u8])) -> Option<EntryHeader> {
        let (process, layout) = (&self.processes[place], self.layout());
        let disk = process.disk.as_ref()?;
        let slot = u32::try_from(op % u64::from(layout.wal_slots)).expect("few slots");
        let offset = layout.slot_offset(slot);
        let mut bytes = vec![0; layout.slot_sectors as usize * SECTOR];
        disk.read_now(offset, &mut bytes).ok()?;
        read(disk, usize::try_from(offset).expect("small") / SECTOR, &mut bytes);
        let log = sector::Place {
            cluster: self.config.cluster,
            shard: process.shard,
            zone: Zone::Wal,
            sealing: process.sealing(),
        };
        match slot::examine(log, &layout, offset, &bytes, &mut Vec::new()) {
            SlotFound::Entry { header, .. } => Some(header),
            _ => None,
        }
    }

    /// When a superblock that names a new checkpoint is submitted, reports how many of that checkpoint's
    /// sectors are not durable. From now on, a power cut may keep the superblock and lose them.
    pub(crate) fn report_missing_blocks(&mut self, place: Place, op: &DiskOp) {
        let DiskOp::Write { offset, data, .. } = op else { return };
        let Some(replica) = self.replica(place).filter(|_| *offset < SUPERBLOCK_ZONE as u64) else { return };
        let (named, forest) = (self.evidence.named[place], replica.machine().forest());
        let transferring = replica.observe().transferring;
        if !transferring && forest.newest().is_none_or(|newest| newest.number <= named) {
            return;
        }
        let copy = usize::try_from(*offset).expect("checked above") / Superblock::COPY;
        let Ok(superblock) = Superblock::read_copy(copy, data) else { return };
        let number = superblock.checkpoint.number;
        if superblock.transferring || number <= named {
            return;
        }
        let Some(disk) = &self.processes[place].disk else { return };
        let grid = self.layout().grid();
        let first = usize::try_from(grid.offset).expect("small") / SECTOR;
        let block_of = |sector: usize| (sector - first) as u64 / u64::from(grid.block_sectors) + 1;
        // During a state transfer every block counts, because nothing else is written.
        let is_named = |sector: &usize| transferring || forest.free_set().is_referenced(block_of(*sector));
        let volatile = disk.volatile(first..usize::MAX).into_iter().filter(is_named).count();
        self.evidence.named[place] = number;
        self.observe_at(
            place,
            What::Named { replica: self.id_at(place), op: superblock.checkpoint.op(), volatile },
        );
    }
}

/// The superblock that would survive a power cut in the worst case, which loses all copies being replaced.
/// Two matching copies suffice, because a replica makes no claim before all copies match.
fn durable_superblock(disk: &Disk) -> Option<Superblock> {
    let mut image = vec![0; Superblock::COPY];
    let mut newest: Option<Superblock> = None;
    for copy in 0..SUPERBLOCK_COPIES {
        disk.read_durable(copy * SUPERBLOCK_COPY_SECTORS, &mut image);
        let Ok(read) = Superblock::read_copy(copy, &image) else { continue };
        match &newest {
            Some(before) if before.sequence == read.sequence => return newest,
            Some(before) if before.sequence > read.sequence => {}
            _ => newest = Some(read),
        }
    }
    newest
}

/// The op of the checkpoint that would survive a power cut, or 0.
fn covered_by(disk: &Disk) -> u64 {
    let superblock = durable_superblock(disk).filter(|superblock| !superblock.transferring);
    superblock.map_or(0, |superblock| superblock.checkpoint.op())
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;
    use std::time::Duration;

    use tigerchat_core::types::Instant;

    use super::*;
    use crate::faults::{Damage, Drawn};
    use crate::observe::history::Observation;
    use crate::{Plan, Recipe};

    /// Applies `harm` to the disk of replica 2 of three and crashes it permanently. The others continue.
    fn run_after_fault(harm: fn(&mut World<'_>)) {
        let is_fit = |drawn: &Drawn| drawn.replicas() == 3 && drawn.shape.quorums().replication == 2;
        let mut drawn = (0..).map(|seed| Plan::CALM.draw(seed)).find(is_fit).expect("there are many");
        let every = Duration::from_secs(1);
        drawn.damage = Some(Damage { every, victims: vec![2], at_crash: 0, kinds: Vec::new() });
        let mut observer = |_: &Observation| ControlFlow::Continue(());
        let mut world = World::new(drawn, 1, &mut observer);
        world.begin_users();
        // The users must still have most of their work before them.
        let held = (1..1_000).find_map(|ms| {
            world.run_until(Instant(ms * 1_000_000));
            world.view_of(2).map(|view| view.op).filter(|op| *op >= 15)
        });
        let held = held.expect("the shard commits");
        harm(&mut world);
        world.crash(2, true);
        world.run_until(Instant(1_500_000_000));
        let executed = world.histories.executed(History::FIRST).iter().flatten();
        let (before, later): (Vec<&Trace>, Vec<&Trace>) = executed.partition(|trace| trace.op <= held);
        let left = |trace: &&Trace| world.left_of(2, trace, &Covered::new());
        assert!(before.len() > 5 && before.iter().all(|trace| left(trace) != Left::Nothing));
        assert!(later.len() > 5, "{} entries, and then {}", before.len(), later.len());
        assert!(later.iter().all(|trace| left(trace) == Left::Nothing));
        world.close();
    }

    /// Five replicas with a quorum of three. Replica 2 created entry 7 as the primary of view 2.
    #[test]
    fn a_checkpointed_entry_may_be_corrupt_in_the_log() {
        let is_fit = |drawn: &Drawn| drawn.replicas() == 3 && !drawn.shape.sealed;
        let drawn = (0..).map(|seed| Plan::CALM.draw(seed)).find(is_fit).expect("there are many");
        let mut observer = |_: &Observation| ControlFlow::Continue(());
        let mut world = World::new(drawn, 1, &mut observer);
        world.begin_users();
        while world.view_of(0).is_none_or(|view| view.checkpoint == 0) {
            world.run_until(Instant(world.now.0 + 10_000_000));
        }
        let op = world.view_of(0).expect("it is up").checkpoint;
        let trace = *world
            .histories
            .executed(History::FIRST)
            .iter()
            .flatten()
            .find(|trace| trace.op == op)
            .expect("executed");
        let layout = world.layout();
        let slot = u32::try_from(op % u64::from(layout.wal_slots)).unwrap();
        let first = usize::try_from(layout.slot_offset(slot)).unwrap() / SECTOR;
        assert!(world.processes[0].disk.as_mut().unwrap().rot(first, 5));
        assert_eq!(world.left_of(0, &trace, &Covered::new()), Left::Whole);
        world.close();
    }

    #[test]
    fn a_disk_fault_does_not_excuse_later_entries() {
        run_after_fault(|world| {
            let (layout, disk) =
                (world.layout(), world.processes[2].disk.as_mut().expect("replicas have disks"));
            let first = usize::try_from(layout.slot_offset(1)).expect("small") / SECTOR;
            assert!(disk.rot(first, 0x301));
        });
    }

    #[test]
    fn a_lost_disk_does_not_count_for_later_entries() {
        run_after_fault(|world| {
            assert!(!world.lost.contains(2));
            world.lost.lose(2);
        });
    }

    /// A checker finds nothing if its observations are never made.
    #[test]
    fn every_run_checks_durability_and_some_audit_disks() {
        let is_scrubbed = |recipe: &Recipe| {
            let drawn = recipe.drawn();
            drawn.shape.scrub_cycle <= crate::observe::disk_audit::CYCLE_MOST && drawn.drill.is_none()
        };
        let recipes = (0..1_000).map(|seed| Recipe::of(&Plan::SWARM, seed)).filter(is_scrubbed);
        // Only new claims are reported, so a run that stays in its first view has none.
        let (mut audited, mut claimed) = (0, 0);
        for recipe in recipes.take(8) {
            let mut asked = [0; 2];
            let mut observer = |seen: &Observation| {
                match seen.what {
                    What::OnDisks { .. } => asked[0] += 1,
                    What::Claimed { .. } => claimed += 1,
                    What::Named { .. } => asked[1] += 1,
                    What::Audited { .. } => audited += 1,
                    _ => {}
                }
                ControlFlow::Continue(())
            };
            crate::run_recipe(&recipe, &mut observer, None);
            assert!(asked.iter().all(|times| *times > 0), "seed {}: {asked:?}", recipe.seed);
        }
        assert!(audited > 0 && claimed > 0, "{audited} {claimed}");
    }
}
