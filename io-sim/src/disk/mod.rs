//! A simulated disk with a page cache.
//!
//! Invariant: data covered by a completed flush survives any crash. A power cut keeps an arbitrary subset of
//! the other sectors, each in any of its versions. Reads see the cache. A process crash loses nothing in the
//! cache, but tears the writes that have not reached it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use tigerchat_core::io::{DiskError, DiskOp, Token};
use tigerchat_core::pool::{Draft, SharedBuffer};
use tigerchat_core::store::layout::SECTOR;
use tigerchat_core::types::Instant;

use crate::disk::sector::Sector;
use crate::faults::{DiskErrors, DiskSpeed};
use crate::world::random::Random;

mod corruption;
mod durable_view;
mod failed_flush;
mod load;
pub(crate) mod offline;
mod power_loss;
pub(crate) mod sector;
mod sector_map;
mod snapshot;
mod tearing;
mod write_overlap;
pub use corruption::Once;
pub use durable_view::Left;
use sector_map::{Cell, Cells};
pub use snapshot::Image;

/// Names one operation in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

/// A completed operation.
#[derive(Debug)]
pub struct Done {
    pub token: Token,
    pub result: Result<Option<SharedBuffer>, DiskError>,
}

/// The result of advancing an operation.
#[derive(Debug)]
pub enum Step {
    /// Call [`Disk::step`] again at this time.
    Wait(Instant),
    Done(Done),
}

/// One data file.
#[derive(Debug)]
pub struct Disk {
    cells: Cells,
    /// Sectors with versions that are not durable.
    dirty: BTreeSet<usize>,
    /// Sectors whose cached contents a failed flush left unwritten.
    unwritten: BTreeSet<usize>,
    in_flight: BTreeMap<Ticket, Work>,
    tickets: u64,
    /// Numbers writes as they reach the cache.
    writes: u64,
    speed: DiskSpeed,
    /// The factor by which all latencies are multiplied.
    pub slowness: u32,
    /// Writes fail with a full disk until this time.
    pub full_until: Instant,
    /// The first sector to which `full_until` applies.
    full_from: usize,
    /// No operation completes until this time.
    pub stalled_until: Instant,
    /// The chances that operations fail.
    pub faults: Option<DiskErrors>,
    /// Sectors that differ from their last write.
    damaged: BTreeMap<usize, Corruption>,
    unreadable: BTreeSet<usize>,
    /// One-time faults, by the first sector of the read.
    once: BTreeMap<usize, Once>,
    /// Offsets whose last read was misdirected.
    misdirected: BTreeSet<u64>,
    /// The number of faults that affected stored data.
    corruptions: u64,
    /// A read has failed or been misdirected since the process started, so its view of the disk may be wrong.
    had_bad_read: bool,
    /// A flush has failed since the process started.
    flush_failed: bool,
    /// The damaged sectors whose last write was lost.
    lost: BTreeSet<usize>,
    /// Sectors with a lost write that were rewritten but not flushed. A power cut restores the stale data.
    replaced: BTreeSet<usize>,
    /// Sectors written last, newest at the end.
    recent: VecDeque<usize>,
    pub counts: DiskCounts,
    random: Random,
}

/// The record of a sector's corruption.
#[derive(Clone, Copy, Debug)]
struct Corruption {
    /// The last write before the corruption. Only a durable later write ends it, since a power cut may undo
    /// others.
    write: u64,
    /// The stamp that the sector should have.
    held: Option<Held>,
    /// For a superblock copy: a process has opened the file since, so its next write there is a repair.
    met: bool,
}

/// Op, view and index of a sector.
type Held = (u64, u64, u32);

/// A disk's fault counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskCounts {
    /// Sectors corrupted. `repaired` counts those rewritten with their original data, and superblock copies
    /// rewritten after a start found them corrupt. Routine overwrites are not repairs.
    pub damaged: u64,
    pub repaired: u64,
    /// Operations that failed.
    pub errors: u64,
}

/// The number of sectors that count as recently written.
const RECENT: usize = 128;

#[derive(Debug)]
enum Work {
    Read {
        token: Token,
        offset: u64,
        into: Draft,
    },
    Write {
        token: Token,
        offset: u64,
        data: SharedBuffer,
        durable: bool,
    },
    Discard {
        token: Token,
        offset: u64,
        len: u64,
    },
    /// A flush that was submitted and has not begun yet.
    Sync {
        token: Token,
    },
    /// Covers all writes up to this number.
    Flush {
        token: Token,
        up_to: u64,
    },
}

impl Disk {
    #[must_use]
    pub fn new(bytes: u64, speed: DiskSpeed, random: Random) -> Self {
        let sectors = usize::try_from(bytes).expect("simulated disks are small").div_ceil(SECTOR);
        Self {
            cells: Cells::blank(sectors),
            dirty: BTreeSet::new(),
            unwritten: BTreeSet::new(),
            in_flight: BTreeMap::new(),
            tickets: 0,
            writes: 0,
            speed,
            slowness: 1,
            full_until: Instant(0),
            full_from: 0,
            stalled_until: Instant(0),
            faults: None,
            damaged: BTreeMap::new(),
            unreadable: BTreeSet::new(),
            once: BTreeMap::new(),
            misdirected: BTreeSet::new(),
            corruptions: 0,
            had_bad_read: false,
            flush_failed: false,
            lost: BTreeSet::new(),
            replaced: BTreeSet::new(),
            recent: VecDeque::with_capacity(RECENT),
            counts: DiskCounts::default(),
            random,
        }
    }

    /// Stores bytes durably at the start of the file, as formatting does.
    pub fn format(&mut self, bytes: &[u8]) {
        for (at, bytes) in bytes.chunks(SECTOR).enumerate() {
            self.cells[at].durable = Some(Sector::of(bytes));
        }
    }

    /// Replaces the disk with a new one, formatted with these bytes. Its process must be down.
    pub fn replace(&mut self, bytes: &[u8]) {
        self.cells = Cells::blank(self.cells.len());
        (self.dirty, self.damaged, self.unreadable) = Default::default();
        (self.misdirected, self.lost, self.replaced, self.recent, self.unwritten) = Default::default();
        self.format(bytes);
    }

    /// The first bytes of the file, as a process reads them when it opens it.
    #[must_use]
    pub fn beginning(&self, bytes: usize) -> Vec<u8> {
        let mut read = vec![0; bytes];
        self.read(0, &mut read);
        read
    }

    /// Reads through the cache, without latency or faults.
    pub fn peek(&self, offset: u64, into: &mut [u8]) {
        self.read(offset, into);
    }

    /// Submits an operation. Call [`Disk::step`] with the ticket at the returned time.
    pub fn submit(&mut self, now: Instant, op: DiskOp) -> (Ticket, Instant) {
        self.assert_no_overlap(&op);
        let (work, takes) = match op {
            DiskOp::Read { token, offset, into } => {
                (Work::Read { token, offset, into }, self.random.duration(&self.speed.read.clone()))
            }
            DiskOp::Write { token, offset, data, durable } => (
                Work::Write { token, offset, data, durable },
                self.random.duration(&self.speed.write.clone()),
            ),
            DiskOp::Discard { token, offset, len } => {
                (Work::Discard { token, offset, len }, self.random.duration(&self.speed.write.clone()))
            }
            DiskOp::Sync { token } => (Work::Sync { token }, Duration::ZERO),
        };
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        self.in_flight.insert(ticket, work);
        (ticket, now.after(takes * self.slowness))
    }

    /// Advances an operation. Returns `None` if its process has ended.
    pub fn step(&mut self, now: Instant, ticket: Ticket) -> Option<Step> {
        if now < self.stalled_until {
            return self.in_flight.contains_key(&ticket).then_some(Step::Wait(self.stalled_until));
        }
        let step = match self.in_flight.remove(&ticket)? {
            Work::Read { token, offset, mut into } => {
                let len = into.bytes_mut().len();
                let from = self.misdirected_read(offset, len).unwrap_or(offset);
                self.read(from, into.bytes_mut());
                let once = self.once.remove(&sector_at(offset));
                if once == Some(Once::Astray) {
                    into.bytes_mut().fill(0);
                }
                let refused = self.fails(|faults| faults.read) || self.cannot_read(offset, len);
                let refused = refused || once == Some(Once::Refused);
                self.counts.errors += u64::from(refused);
                self.had_bad_read |= refused || from != offset || once.is_some();
                let result = if refused { Err(DiskError::Read) } else { Ok(Some(into.seal())) };
                Step::Done(Done { token, result })
            }
            Work::Write { token, offset, data, durable } => {
                if let Some(error) = self.refuses_write(now, sector_at(offset)) {
                    self.counts.errors += 1;
                    self.corruptions += 1;
                    let pattern = self.random.u64();
                    self.write(offset, &data, |sector| pattern >> (sector % 64) & 1 == 1);
                    return Some(Step::Done(Done { token, result: Err(error) }));
                }
                self.write(offset, &data, |_| true);
                if durable {
                    self.flush(now, ticket, token)
                } else {
                    Step::Done(Done { token, result: Ok(None) })
                }
            }
            Work::Discard { token, offset, len } => {
                if self.fails(|faults| faults.write) {
                    self.counts.errors += 1;
                    return Some(Step::Done(Done { token, result: Err(DiskError::Write) }));
                }
                self.discard(offset, len);
                Step::Done(Done { token, result: Ok(None) })
            }
            Work::Sync { token } => self.flush(now, ticket, token),
            Work::Flush { token, up_to } if self.fails(|faults| faults.flush) => {
                self.counts.errors += 1;
                self.flush_failed = true;
                self.corruptions += 1;
                self.fail_flush(up_to);
                Step::Done(Done { token, result: Err(DiskError::Fsync) })
            }
            Work::Flush { token, up_to } => {
                self.settle(up_to);
                Step::Done(Done { token, result: Ok(None) })
            }
        };
        Some(step)
    }

    /// Handles the end of the process: each write in flight reaches the cache fully, partly or not at all.
    pub fn process_ended(&mut self) {
        (self.had_bad_read, self.flush_failed) = (false, false);
        for work in std::mem::take(&mut self.in_flight).into_values() {
            let Work::Write { offset, data, .. } = work else { continue };
            let (mode, pattern) = (self.random.below(3), self.random.u64());
            self.write(offset, &data, |sector| match mode {
                0 => false,
                1 => true,
                _ => pattern >> (sector % 64) & 1 == 1,
            });
        }
    }

    fn flush(&mut self, now: Instant, ticket: Ticket, token: Token) -> Step {
        self.in_flight.insert(ticket, Work::Flush { token, up_to: self.writes });
        let takes = self.random.duration(&self.speed.flush.clone()) * self.slowness;
        Step::Wait(now.after(takes))
    }

    fn settle(&mut self, up_to: u64) {
        let Self { cells, damaged, counts, dirty, replaced, .. } = self;
        // Rebuilding the set is cheaper than removing its items one by one.
        let is_left = |at: &usize| {
            let cell = &mut cells[*at];
            let covered = cell.cached.iter().take_while(|(write, _)| *write <= up_to).count();
            if let Some((write, sector)) = cell.cached.drain(..covered).next_back() {
                cell.unwritten = None;
                cell.before = cell.durable.replace(sector);
                replaced.remove(at);
                counts.repaired += u64::from(clear_corruption(damaged, *at, write, cell.durable.as_ref()));
            }
            !cell.cached.is_empty()
        };
        *dirty = std::mem::take(dirty).into_iter().filter(is_left).collect();
    }

    /// Writes the sectors of `data` whose index satisfies `reaches`.
    fn write(&mut self, offset: u64, data: &[u8], reaches: impl Fn(usize) -> bool) {
        self.writes += 1;
        let first = sector_at(offset);
        for (index, bytes) in data.chunks(SECTOR).enumerate().filter(|(index, _)| reaches(*index)) {
            let (at, sector) = (first + index, Sector::of(bytes));
            let is_old = self.cells[at].cached.is_empty() && self.has_lost_write(at..=at);
            if (is_old || self.lost.contains(&at)) && self.cells[at].is_shown_as(&sector) {
                // The stale data under a lost write is being re-encrypted. The write is still lost.
                let held = self.damaged.get(&at).and_then(|corruption| corruption.held);
                self.damaged.insert(at, Corruption { write: self.writes, held, met: false });
                self.lost.insert(at);
            } else if self.lost.remove(&at) {
                self.replaced.insert(at);
            }
            self.cells[at].cached.push((self.writes, sector));
            self.dirty.insert(at);
            self.unreadable.remove(&at);
            if self.recent.len() == RECENT {
                self.recent.pop_front();
            }
            self.recent.push_back(at);
        }
    }

    /// Writes zeros, which become durable with the next flush.
    fn discard(&mut self, offset: u64, len: u64) {
        let len = usize::try_from(len).expect("simulated disks are small");
        self.write(offset, &vec![0; len], |_| true);
    }

    fn read(&self, offset: u64, into: &mut [u8]) {
        let first = sector_at(offset);
        for (at, bytes) in (first..).zip(into.chunks_mut(SECTOR)) {
            match self.cells[at].shown() {
                Some(sector) => sector.read(bytes),
                None => bytes.fill(0),
            }
        }
    }
}

/// Synchronous access, for offline tools.
impl Disk {
    #[must_use]
    pub fn bytes(&self) -> u64 {
        (self.cells.len() * SECTOR) as u64
    }

    /// The offset after the last sector ever written.
    #[must_use]
    pub fn reach(&self) -> u64 {
        (self.cells.reach() * SECTOR) as u64
    }

    /// Reads at once.
    ///
    /// # Errors
    /// [`DiskError::Read`] if any of the sectors is unreadable.
    pub fn read_now(&self, offset: u64, into: &mut [u8]) -> Result<(), DiskError> {
        if self.cannot_read(offset, into.len()) {
            return Err(DiskError::Read);
        }
        self.read(offset, into);
        Ok(())
    }

    pub fn write_now(&mut self, offset: u64, sectors: &[u8]) {
        self.write(offset, sectors, |_| true);
    }

    pub fn flush_now(&mut self) {
        self.settle(self.writes);
    }
}

/// Fault injection and inspection. [`crate::nemesis::fault_atlas`] decides what is allowed.
impl Disk {
    fn fails(&mut self, which: impl Fn(&DiskErrors) -> u32) -> bool {
        let Some(chance) = self.faults.as_ref().map(which) else { return false };
        self.random.chance(chance)
    }

    /// Rejects all writes until `until`.
    pub fn fill(&mut self, until: Instant) {
        (self.full_until, self.full_from) = (until, 0);
    }

    /// Rejects growth until `until`. The first `fixed` bytes, and all up to the last written sector, stay
    /// writable.
    pub fn fill_behind(&mut self, until: Instant, fixed: u64) {
        (self.full_until, self.full_from) = (until, self.cells.reach().max(sector_at(fixed)));
    }

    fn refuses_write(&mut self, now: Instant, sector: usize) -> Option<DiskError> {
        if now < self.full_until && sector >= self.full_from {
            return Some(DiskError::Full);
        }
        self.fails(|faults| faults.write).then_some(DiskError::Write)
    }

    fn cannot_read(&self, offset: u64, len: usize) -> bool {
        let first = sector_at(offset);
        self.unreadable.range(first..first + len.div_ceil(SECTOR)).next().is_some()
    }

    /// The offset at which a misdirected read lands. The next read of the same offset is correct, because two
    /// blank reads in a row are indistinguishable from a blank sector.
    fn misdirected_read(&mut self, offset: u64, len: usize) -> Option<u64> {
        if !self.fails(|faults| faults.misdirected_read) || !self.misdirected.insert(offset) {
            self.misdirected.remove(&offset);
            return None;
        }
        self.counts.errors += 1;
        let last = self.cells.len() - len.div_ceil(SECTOR);
        let misdirected = offset + (self.random.within(1..=8) * len as u64);
        Some(misdirected).filter(|misdirected| sector_at(*misdirected) <= last)
    }

    /// Whether a sector differs from its last write.
    #[must_use]
    pub fn is_damaged(&self, sector: usize) -> bool {
        self.damaged.contains_key(&sector)
    }

    pub(crate) fn has_damage(&self) -> bool {
        !self.damaged.is_empty() || !self.unreadable.is_empty()
    }

    /// Whether the disk was never corrupted and its reads are reliable, both now and since its process
    /// started. A read that was misdirected just before healing must not be blamed on the replica.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        let reads =
            self.faults.as_ref().is_none_or(|faults| faults.read == 0 && faults.misdirected_read == 0);
        reads && !self.had_bad_read && self.counts.damaged == 0
    }

    pub(crate) fn had_bad_read(&self) -> bool {
        self.had_bad_read
    }

    /// Whether a flush has failed since its process began.
    #[must_use]
    pub fn flush_failed(&self) -> bool {
        self.flush_failed
    }

    /// Every version of every sector, durable or cached.
    pub fn versions(&self) -> impl Iterator<Item = [u8; SECTOR]> {
        self.versions_from(0).map(|(_, sector)| sector.to_bytes())
    }

    /// Like [`Self::versions`], from this byte offset on, and with each sector's number.
    pub(crate) fn versions_from(&self, offset: u64) -> impl Iterator<Item = (usize, &Sector)> {
        self.cells.touched().enumerate().skip(sector_at(offset)).flat_map(|(at, cell)| {
            let cached = cell.cached.iter().map(|(_, sector)| sector);
            cell.durable.iter().chain(cached).map(move |sector| (at, sector))
        })
    }

    /// Sectors of a range that were ever written.
    #[must_use]
    pub fn written(&self, range: Range<usize>) -> Vec<usize> {
        (range.start..range.end.min(self.cells.reach())).filter(|at| self.cells[*at].is_written()).collect()
    }

    /// The recently written sectors of a range.
    #[must_use]
    pub fn recent(&self, range: Range<usize>) -> Vec<usize> {
        self.recent.iter().copied().filter(|at| range.contains(at)).collect()
    }
}

/// Clears any corruption that precedes a durable write. Returns whether the write was a repair.
fn clear_corruption(
    damaged: &mut BTreeMap<usize, Corruption>,
    at: usize,
    write: u64,
    now: Option<&Sector>,
) -> bool {
    let Some(corruption) = damaged.get(&at).copied().filter(|corruption| write > corruption.write) else {
        return false;
    };
    damaged.remove(&at);
    corruption.met || corruption.held.is_some() && corruption.held == now.map(Sector::stamp)
}

fn sector_at(offset: u64) -> usize {
    assert!(offset.is_multiple_of(SECTOR as u64), "disk operations are sector aligned");
    usize::try_from(offset).expect("simulated disks are small") / SECTOR
}

#[cfg(test)]
pub(crate) mod tests {
    use tigerchat_core::pool::{Class, Pool};

    use super::*;

    const LATER: Instant = Instant(u64::MAX / 2);

    pub(crate) struct Bench {
        pub(crate) disk: Disk,
        pool: Pool,
    }

    impl Bench {
        pub(crate) fn new(seed: u64) -> Self {
            let us = Duration::from_micros;
            let speed = DiskSpeed { read: us(1)..=us(2), write: us(1)..=us(9), flush: us(50)..=us(90) };
            let disk = Disk::new(16 * SECTOR as u64, speed, Random::new(seed, "disk", 0));
            Self { disk, pool: Pool::new(&[Class { size: 4 * SECTOR, count: 4 }]) }
        }

        pub(crate) fn submit(&mut self, sectors: usize, fill: u8, durable: bool) -> Ticket {
            let mut data = self.pool.draft(sectors * SECTOR).unwrap();
            data.resize(sectors * SECTOR);
            data.bytes_mut().fill(fill);
            let op = DiskOp::Write { token: Token(1), offset: 0, data: data.seal(), durable };
            self.disk.submit(Instant(0), op).0
        }

        /// Writes an entry of two sectors that holds only its stamps.
        fn enter(&mut self, op: u64, durable: bool) -> Ticket {
            let mut data = self.pool.draft(2 * SECTOR).unwrap();
            data.resize(2 * SECTOR);
            for (index, sector) in (0_u32..).zip(data.bytes_mut().as_chunks_mut::<SECTOR>().0) {
                sector.fill(0);
                sector[SECTOR - 32..SECTOR - 24].copy_from_slice(&op.to_le_bytes());
                sector[SECTOR - 16..SECTOR - 12].copy_from_slice(&index.to_le_bytes());
            }
            let op = DiskOp::Write { token: Token(1), offset: 0, data: data.seal(), durable };
            self.disk.submit(Instant(0), op).0
        }

        fn leaves(&self, op: u64) -> Left {
            self.disk.leaves(0, 2, (op, 0))
        }

        pub(crate) fn finish(&mut self, ticket: Ticket) {
            while let Some(Step::Wait(_)) = self.disk.step(LATER, ticket) {}
        }

        pub(crate) fn read(&mut self, sectors: usize) -> Vec<u8> {
            let bytes = self.disk.beginning(sectors * SECTOR);
            bytes.chunks(SECTOR).map(|sector| sector[0]).collect()
        }
    }

    #[test]
    fn cached_writes_are_readable_and_survive_a_process_exit() {
        let mut bench = Bench::new(1);
        let ticket = bench.submit(4, 7, false);
        bench.finish(ticket);
        assert_eq!(bench.read(4), [7; 4]);
        bench.disk.process_ended();
        assert_eq!(bench.read(4), [7; 4]);
    }

    #[test]
    fn a_lost_repair_can_be_repaired_again() {
        let mut bench = Bench::new(1);
        for loses in [false, true] {
            let ticket = bench.enter(7, true);
            bench.finish(ticket);
            assert_eq!(bench.leaves(7), Left::Whole);
            assert!(if loses { bench.disk.lose_write(0..2) } else { bench.disk.rot(0, 5) });
            assert_eq!(bench.leaves(7), Left::Harmed);
        }
        let ticket = bench.enter(7, true);
        bench.finish(ticket);
        assert_eq!(bench.leaves(7), Left::Whole);
    }

    #[test]
    fn a_full_disk_rejects_all_writes_or_only_growth() {
        let mut bench = Bench::new(1);
        let mut takes = |fill: &dyn Fn(&mut Disk)| {
            fill(&mut bench.disk);
            let ticket = bench.submit(1, 7, false);
            let Some(Step::Done(done)) = bench.disk.step(Instant(5), ticket) else { panic!("it is done") };
            done.result.is_ok()
        };
        assert!(!takes(&|disk| disk.fill(Instant(9))));
        assert!(takes(&|disk| disk.fill_behind(Instant(9), SECTOR as u64)));
        assert!(takes(&|disk| disk.fill(Instant(5))), "there is room again");
        bench.disk.fill_behind(Instant(9), 0);
        assert!(bench.disk.refuses_write(Instant(5), 1).is_some(), "it was never written there");
    }

    #[test]
    fn h04_flushed_writes_survive_every_power_cut() {
        for seed in 0..50 {
            let mut bench = Bench::new(seed);
            let ticket = bench.submit(4, 7, true);
            bench.finish(ticket);
            bench.disk.power_lost();
            assert_eq!(bench.read(4), [7; 4]);
        }
    }

    #[test]
    fn a_power_cut_keeps_any_subset_of_unflushed_writes() {
        let mut seen = BTreeSet::new();
        for seed in 0..400 {
            let mut bench = Bench::new(seed);
            let durable = bench.submit(3, 1, true);
            bench.finish(durable);
            // Written, and its flush has begun but not ended.
            let ticket = bench.submit(3, 2, true);
            assert!(matches!(bench.disk.step(Instant(0), ticket), Some(Step::Wait(_))));
            bench.disk.power_lost();
            assert!(bench.disk.step(LATER, ticket).is_none(), "nobody waits for it any more");
            seen.insert(bench.read(3));
            assert!(bench.pool.is_full());
        }
        assert_eq!(seen.len(), 8, "all subsets of three sectors: {seen:?}");
    }

    #[test]
    fn a_power_cut_may_keep_only_the_last_write() {
        let kept = (0..200).filter(|seed| {
            let mut bench = Bench::new(*seed);
            let pool = bench.pool.clone();
            for at in 0..8 {
                let mut data = pool.draft(SECTOR).unwrap();
                data.resize(SECTOR);
                data.bytes_mut().fill(1);
                let offset = at * SECTOR as u64;
                let op = DiskOp::Write { token: Token(1), offset, data: data.seal(), durable: false };
                let ticket = bench.disk.submit(Instant(0), op).0;
                bench.finish(ticket);
            }
            bench.disk.power_lost();
            bench.read(8) == [0, 0, 0, 0, 0, 0, 0, 1]
        });
        assert!(kept.count() > 2, "a flush that is left out is seen");
    }

    #[test]
    fn an_exit_during_a_write_tears_it() {
        let mut seen = BTreeSet::new();
        for seed in 0..200 {
            let mut bench = Bench::new(seed);
            bench.submit(3, 2, true);
            bench.disk.process_ended();
            seen.insert(bench.read(3));
        }
        assert_eq!(seen.len(), 8, "{seen:?}");
    }

    #[test]
    fn a_flush_covers_only_earlier_writes() {
        let mut survived = BTreeSet::new();
        for seed in 0..50 {
            let mut bench = Bench::new(seed);
            let early = bench.submit(1, 1, true);
            assert!(matches!(bench.disk.step(Instant(0), early), Some(Step::Wait(_))));
            let late = bench.submit(1, 2, false);
            bench.finish(late);
            bench.finish(early);
            bench.disk.power_lost();
            survived.extend(bench.read(1));
        }
        assert_eq!(survived, BTreeSet::from([1, 2]), "the early write is safe, the late one is not");
    }

    #[test]
    fn only_data_that_survives_every_power_cut_is_durable() {
        let mut bench = Bench::new(1);
        let ticket = bench.enter(5, true);
        assert_eq!(
            (bench.leaves(5), bench.disk.volatile(1..16).len()),
            (Left::Nothing, 1),
            "not even cached"
        );
        assert!(matches!(bench.disk.step(Instant(0), ticket), Some(Step::Wait(_))));
        assert_eq!((bench.leaves(5), bench.disk.volatile(0..16).len()), (Left::Nothing, 2), "not flushed");
        bench.finish(ticket);
        assert_eq!((bench.leaves(5), bench.disk.volatile(0..16).len()), (Left::Whole, 0));
        let again = bench.enter(5, false);
        bench.finish(again);
        assert_eq!(
            (bench.leaves(5), bench.disk.volatile(0..16).len()),
            (Left::Whole, 0),
            "the same once more"
        );
        let other = bench.enter(9, true);
        assert!(matches!(bench.disk.step(Instant(0), other), Some(Step::Wait(_))));
        assert_eq!((bench.leaves(5), bench.leaves(9)), (Left::Nothing, Left::Nothing), "one or the other");
        bench.finish(other);
        assert_eq!((bench.leaves(5), bench.leaves(9)), (Left::Nothing, Left::Whole));
        bench.disk.rot(1, 0x301);
        assert_eq!(bench.leaves(9), Left::Harmed);
    }

    #[test]
    fn a_disk_that_stalls_completes_nothing_and_then_everything() {
        let mut bench = Bench::new(4);
        let over = Instant(7_000_000);
        bench.disk.stalled_until = over;
        let tickets = [bench.submit(1, 2, true), bench.submit(1, 2, false)];
        for ticket in tickets {
            assert!(
                matches!(bench.disk.step(Instant(6_999_999), ticket), Some(Step::Wait(at)) if at == over)
            );
        }
        assert_eq!(bench.read(1), [0]);
        for ticket in tickets {
            assert!(bench.disk.step(over, ticket).is_some());
            bench.finish(ticket);
        }
        assert_eq!(bench.read(1), [2]);
        let ticket = bench.submit(1, 3, true);
        bench.disk.stalled_until = LATER;
        bench.disk.process_ended();
        assert!(bench.disk.step(Instant(0), ticket).is_none(), "nobody waits for it any more");
    }

    #[test]
    fn only_a_rewrite_of_the_same_data_counts_as_a_repair() {
        let mut bench = Bench::new(6);
        for (op, repaired) in [(1, 1), (2, 1)] {
            let ticket = bench.enter(1, true);
            bench.finish(ticket);
            assert!(bench.disk.rot(0, 0x301));
            let ticket = bench.enter(op, true);
            bench.finish(ticket);
            assert!(!bench.disk.is_damaged(0));
            assert_eq!(bench.disk.counts.repaired, repaired);
        }
    }

    #[test]
    fn h29_a_misdirected_write_misses_its_target() {
        let mut bench = Bench::new(5);
        for fill in [1, 2] {
            let ticket = bench.submit(2, fill, true);
            bench.finish(ticket);
        }
        assert!(bench.disk.misdirect(0..2, 3));
        assert_eq!(bench.read(5), [1, 1, 0, 2, 2]);
        assert!([0, 1, 3, 4].iter().all(|sector| bench.disk.is_damaged(*sector)));
        assert!(bench.disk.has_lost_write(0..2) && !bench.disk.has_lost_write(2..16));
        assert!(!bench.disk.misdirect(0..2, 15), "nothing is written past the end");
    }

    #[test]
    fn cached_writes_of_an_exited_process_need_a_new_flush() {
        let mut bench = Bench::new(3);
        let ticket = bench.submit(2, 9, false);
        bench.finish(ticket);
        bench.disk.process_ended();
        let (sync, _) = bench.disk.submit(Instant(0), DiskOp::Sync { token: Token(2) });
        bench.finish(sync);
        bench.disk.power_lost();
        assert_eq!(bench.read(2), [9; 2]);
    }
}
