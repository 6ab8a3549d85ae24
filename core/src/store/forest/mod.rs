//! The state stored in the grid (history, the rows, the tables and the free set), and the
//! checkpoints that persist each interval's changes.
//!
//! Invariant: checkpoint `k` depends only on checkpoint `k - 1` and the ops in between. IO timing,
//! cache contents and restarts do not affect it, so every replica writes the same blocks at the
//! same addresses (I34).
//!
//! ```text
//!            op C(k-1)                op C(k)                   op C(k+1)
//!  ops ─────────┼── interval k ──────────┼── interval k+1 ─────────┼──
//!               messages go to `active`  freeze(k): `active` becomes `frozen`, changed pages are captured
//!                                        └▶ begin(k) once op C(k)+1 is committed ─▶ work of k ─▶ named by the superblock
//!                                           run, merges, pages, manifest, free set, root        before freeze(k+1)
//! ```
//!
//! Nothing here blocks or calls back. [`Forest::advance`] creates blocks until it needs a read or
//! has too many writes in flight. The caller polls for IO to start and reports its completion. See
//! `docs/internals/storage/checkpoints.md`.

mod backlog;
mod erasure;
mod eviction;
mod growth;
mod manifest;
mod opening;
mod pending;
mod purge;
mod space;
pub mod tail;
mod undo;
mod work;

use alloc::collections::BinaryHeap;
use alloc::vec::Vec;

use self::growth::Growth;
use self::pending::Erasures;
use self::purge::Purge;
use self::undo::{ForestChange, UndoLog};
use self::work::{SWEPT, Work};
use super::grid::GridShape;
use super::grid::block::BlockRef;
use super::grid::free_set::FreeSet;
use super::grid::sector_map::SectorMap;
use super::grid::writer::Writer;
use super::history::job::Job;
use super::history::memtable::Memtable;
use super::history::reader::View;
use super::history::record::Record;
use super::history::tree::Tree;
use super::pages::{Packing, PageLog, Pages, TableShape};
use super::rows::Rows;
use crate::prefetch::prefetch;

pub use self::opening::Opening;
pub use self::space::Admits;
pub use self::work::Standing;
pub use super::history::job::WorkError;

/// Sizes of a forest, chosen at `format`. They are equal on all replicas of a shard, with the
/// exception noted on [`GridShape`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForestShape {
    pub grid: GridShape,
    /// Maximum number of rooms. They are numbered from 0.
    pub rooms: u32,
    /// The number of runs in a level that are merged into one run of the next.
    pub fan_out: u32,
    /// Maximum size of a record, in bytes.
    pub record_max: u32,
    /// Size of a table page, in bytes.
    pub page_bytes: u32,
    /// The caller's tables.
    pub tables: Vec<TableShape>,
    /// Maximum number of pending erasures. From release 3 on, this and the next limit grow with the grid.
    pub erasures_max: u32,
    /// Maximum number of erasures that one checkpoint handles directly. Zero leaves them all to
    /// compaction.
    pub erasures_per_work: u32,
    /// Maximum size of the record that announces an erasure, in bytes.
    pub erasure_bytes: u32,
    /// Maximum number of block writes in flight.
    pub under_way: u32,
    /// Expected records and bytes per interval. Each of the two memtables preallocates this much,
    /// and grows if an interval adds more.
    pub interval_records: u32,
    pub interval_bytes: u32,
    /// Maximum bytes of records that one interval can add. [`Forest::is_full`] reserves grid space
    /// for this much.
    pub interval_bytes_max: u64,
}

/// Maximum number of blocks that one step creates: two records blocks and two index blocks, for an
/// erasure.
const STEP_BLOCKS: usize = 4;
/// Space is scarce when less than one in this many blocks is free beyond the reserve.
const SCARCE_SHARE: u64 = 16;
/// The forest's own table, which holds each room's first retained sequence.
const CUTS: usize = 0;

impl ForestShape {
    /// Whether a forest can be built with this shape.
    #[must_use]
    pub fn is_sane(&self) -> bool {
        let body = if self.grid.is_sane() { self.grid.body_max() } else { return false };
        let slots = self.tables.iter().map(|table| table.slot_bytes).chain([8]);
        (1..=1 << 24).contains(&self.rooms)
            && (2..=64).contains(&self.fan_out)
            // This keeps blocks at least two thirds full.
            && self.record_max as usize <= body / 3
            && self.tables.len() <= 64
            && self.tables.iter().all(|table| table.slot_bytes > 0 && table.slots <= 1 << 28)
            && slots.max().is_some_and(|slot| slot <= self.page_bytes)
            && self.page_bytes as usize <= body / 2
            && self.erasures_max <= 1 << 16
            && self.under_way as usize >= STEP_BLOCKS
    }

    fn all_tables(&self) -> Vec<TableShape> {
        let cuts = TableShape { slot_bytes: 8, slots: self.rooms };
        [cuts].into_iter().chain(self.tables.iter().copied()).collect()
    }
}

/// The identity of a checkpoint, as stored in the superblock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// Checkpoints are numbered from 1.
    pub number: u64,
    /// The last op that the checkpoint includes.
    pub op: u64,
    pub root: BlockRef,
}

/// History, tables and free set, together with the checkpoint in progress.
#[derive(Debug)]
pub struct Forest {
    shape: ForestShape,
    writer: Writer,
    tree: Tree,
    pub(crate) rows: Rows,
    /// Whether the shard's release has sector maps. The caller also sets this after opening a forest.
    pub(crate) allows_sector_maps: bool,
    /// Messages of the current interval. `frozen` has those of the previous one.
    active: Memtable,
    frozen: Memtable,
    pages: Pages,
    log: PageLog,
    growth: Growth,
    cuts: Cuts,
    erasures: Erasures,
    purge: Purge,
    undo: UndoLog,
    /// Number and op of the most recently frozen checkpoint.
    number: u64,
    op: u64,
    /// The caller's data for the manifest, as of that op.
    tail: Vec<u8>,
    /// The manifest, free set and root blocks of the last checkpoint.
    trailer: Vec<BlockRef>,
    newest: Option<Checkpoint>,
    /// A checkpoint is frozen and its work has not begun.
    due: bool,
    work: Option<Work>,
    /// The address from which the wipe continues, or zero if no wipe is in progress.
    wipe: u64,
    /// Something was erased after the wipe began, so another must follow.
    wipe_again: bool,
    /// See [`Self::generation`].
    generation: u64,
    /// The highest address ever used.
    high_water: u64,
    /// What the current interval may add.
    admits: Admits,
    /// See [`Self::erasures_seen`].
    erasures_seen: u64,
    /// Checkpoints up to this number wipe in large steps. `is_expedited` is set if the current one does.
    expedited_until: u64,
    is_expedited: bool,
    /// See [`Self::erased_through`].
    erased_through: u64,
    /// The op up to which the current wipe removes erased content, if the wipe began in this
    /// process.
    wipe_covers: u64,
    cleared: u64,
}

/// Retention's cuts.
#[derive(Debug)]
struct Cuts {
    /// Each room's first retained sequence, as of the last freeze. It ends with the last room that was cut.
    first: Vec<u64>,
    /// Rooms cut since the last freeze.
    moved: Vec<u32>,
}

impl Cuts {
    fn first_of(&self, room: u32) -> u64 {
        self.first.get(room as usize).copied().unwrap_or(1)
    }

    fn set_first(&mut self, room: u32, first: u64) {
        if first != self.first_of(room) {
            self.first.resize(self.first.len().max(room as usize + 1), 1);
            self.first[room as usize] = first;
        }
    }
}

impl Forest {
    /// Whether a wipe is in progress or scheduled.
    #[must_use]
    pub fn is_wiping(&self) -> bool {
        self.wipe != 0 || self.wipe_again
    }

    /// Creates an empty forest.
    ///
    /// # Panics
    /// If the shape is not [sane](ForestShape::is_sane). Callers validate shapes when they read
    /// them.
    #[must_use]
    pub fn new(shape: ForestShape) -> Self {
        Self::with_packing(shape, Packing::NONE)
    }

    pub(crate) fn with_packing(shape: ForestShape, packing: Packing) -> Self {
        assert!(shape.is_sane(), "the caller validates the shape: {shape:?}");
        let pages = Pages::with_packing(shape.page_bytes as usize, &shape.all_tables(), packing);
        let free = FreeSet::new(shape.grid.blocks_max);
        let (records, bytes) = (shape.interval_records as usize, shape.interval_bytes as usize);
        let memtable = || Memtable::with_dense_rooms(shape.rooms, packing.dense_rooms, records, bytes);
        let mut forest = Self {
            writer: Writer::new(shape.grid, free, shape.under_way as usize),
            tree: Tree::default(),
            rows: Rows::default(),
            allows_sector_maps: false,
            active: memtable(),
            frozen: memtable(),
            log: PageLog::new(&shape.grid, &pages),
            pages,
            growth: Growth::default(),
            cuts: Cuts {
                first: Vec::with_capacity(shape.rooms as usize),
                moved: Vec::with_capacity(shape.rooms as usize),
            },
            erasures: Erasures::default(),
            purge: Purge::default(),
            undo: UndoLog::default(),
            number: 0,
            op: 0,
            tail: Vec::new(),
            trailer: Vec::new(),
            newest: None,
            due: false,
            work: None,
            wipe: 0,
            wipe_again: false,
            generation: 0,
            high_water: 0,
            admits: Admits::Anything,
            erasures_seen: 0,
            expedited_until: 0,
            is_expedited: false,
            erased_through: 0,
            wipe_covers: 0,
            cleared: 0,
            shape,
        };
        forest.begin_growth();
        forest
    }

    /// The sizes chosen at `format`, from which a checkpoint is opened. See [`Self::grow`] for later ones.
    #[must_use]
    pub fn shape(&self) -> &ForestShape {
        &self.shape
    }

    /// Appends the next message of its room. The record must not exceed
    /// [`ForestShape::record_max`].
    pub fn append(&mut self, record: &Record<'_>) {
        debug_assert!(record.size() <= self.shape.record_max as usize);
        self.active.append(record);
        self.undo.record(ForestChange::Append { room: record.room });
    }

    /// Prefetches the room's cut and memtable slot before an append.
    pub fn prefetch_room(&self, room: u32) {
        prefetch(self.pages.slot(CUTS, room));
        self.active.prefetch_room(room);
    }

    /// Prefetches the room's cut, and its list ends in both memtables.
    pub(crate) fn prefetch_for_read(&self, room: u32) {
        prefetch(self.pages.slot(CUTS, room));
        self.view().memory.iter().for_each(|table| table.prefetch_ends(room));
    }

    /// Prefetches the room's newest message. Call it some time after [`Self::prefetch_room`].
    pub fn prefetch_newest(&self, room: u32) {
        self.active.prefetch_newest(room);
    }

    /// A slot of one of the caller's tables.
    #[must_use]
    pub fn slot(&self, table: usize, slot: u32) -> &[u8] {
        self.pages.slot(table + 1, slot)
    }

    /// Fills `out` with the start of a slot. A table that may be packed is read with this, and not with [`Self::slot`].
    #[inline]
    pub(crate) fn read_slot(&self, table: usize, slot: u32, out: &mut [u8]) {
        self.pages.read(table + 1, slot, out);
    }

    /// The bytes before the first zero of a packed slot, but at most 255. `None` if the slot is not packed.
    pub(crate) fn packed_start(&self, table: usize, slot: u32) -> Option<&[u8]> {
        self.pages.packed_start(table + 1, slot)
    }

    /// Prefetches the first `len` bytes of a slot, which may be packed.
    pub(crate) fn prefetch_slot(&self, table: usize, slot: u32, len: usize) {
        self.pages.prefetch(table + 1, slot, len);
    }

    /// The memory of a table's packed rows, in bytes.
    pub(crate) fn packed_memory(&self, table: usize) -> usize {
        self.pages.packed_memory(table + 1)
    }

    /// All bytes of one of the caller's tables. Its slots must be exactly one page each.
    #[must_use]
    pub fn table(&self, table: usize) -> &[u8] {
        self.pages.table(table + 1)
    }

    /// The slots of a table that may be nonzero, in ascending order.
    pub fn used_slots(&self, table: usize) -> impl Iterator<Item = u32> {
        self.pages.used_slots(table + 1)
    }

    /// A slot of one of the caller's tables, for writing. Marks its page dirty.
    pub fn slot_mut(&mut self, table: usize, slot: u32) -> &mut [u8] {
        self.logged_slot(table + 1, slot)
    }

    /// The room's first retained sequence.
    #[must_use]
    pub fn first(&self, room: u32) -> u64 {
        let slot = self.pages.slot(CUTS, room);
        u64::from_le_bytes(slot.try_into().expect("a cut has 8 bytes")).max(1)
    }

    /// Applies retention: drops the room's messages before `first`, keeping the last of them as an
    /// anchor for the hash chain. A cut never moves back. `first` must not exceed the room's next
    /// sequence.
    pub fn cut(&mut self, room: u32, first: u64) {
        let before = self.first(room);
        if first > before {
            self.logged_slot(CUTS, room).copy_from_slice(&first.to_le_bytes());
            if before == self.cuts.first_of(room) {
                self.cuts.moved.push(room);
                self.note_removal();
            }
        }
    }

    /// Makes the next checkpoints wipe in large steps, and returns the number of the last one that
    /// does. The caller stores that number in its state and [restores](Self::hurry_until) it after
    /// opening a forest.
    pub fn hurry(&mut self) -> u64 {
        self.expedited_until = self.number + erasure::EXPEDITED_CHECKPOINTS;
        self.expedited_until
    }

    /// Whether an urgent erasure is speeding up wipes.
    #[must_use]
    pub fn hurries(&self) -> bool {
        self.expedited_until > 0 && self.number <= self.expedited_until
    }

    pub fn hurry_until(&mut self, checkpoint: u64) {
        self.expedited_until = checkpoint;
    }

    /// The op up to which erased content is in no block of the grid, as of the newest checkpoint.
    /// Zero until this process has run a complete wipe, because the disk's earlier contents are
    /// unknown.
    #[must_use]
    pub fn cleared(&self) -> u64 {
        self.cleared
    }

    /// The op up to which erased content is in no block that is in use or released from now on. It
    /// may remain in blocks that were already free when the last checkpoint work began. Zero until
    /// such work has begun.
    #[must_use]
    pub fn erased_through(&self) -> u64 {
        self.erased_through
    }

    /// A counter of the erasures executed in this process. Caches of message content must be
    /// dropped when it changes.
    #[must_use]
    pub fn erasures_seen(&self) -> u64 {
        self.erasures_seen
    }

    /// Each room's first sequence on disk, or `u64::MAX` if it has none.
    #[must_use]
    pub fn oldest(&self) -> Vec<u64> {
        self.tree.oldest(self.rooms())
    }

    /// An upper bound of the records on disk that retention has not cut. Some count twice during a
    /// compaction.
    #[must_use]
    pub fn alive_at_most(&self) -> u64 {
        self.tree.records().saturating_sub(self.tree.dead)
    }

    /// Whether the current interval has added this record, so that every replica has it in memory.
    pub(crate) fn is_in_interval(&self, room: u32, seq: u64) -> bool {
        self.active.first(room).is_some_and(|first| first <= seq)
    }

    /// A read view of history. Bound a [page](super::history::reader::Page) by [`Self::first`] and
    /// the room's head.
    #[must_use]
    pub fn view(&self) -> View<'_> {
        View {
            shape: &self.shape.grid,
            tree: &self.tree,
            memory: [&self.frozen, &self.active],
            erased: [&self.erasures.pending, &self.erasures.fresh],
        }
    }

    /// Ends the interval at `op`. This fixes the checkpoint's contents, which are written while
    /// later ops execute. `tail` is stored in the manifest.
    ///
    /// # Panics
    /// If the previous checkpoint is incomplete (wait for [`Standing::Complete`]), or if `op` is
    /// not beyond it.
    pub fn freeze(&mut self, op: u64, tail: &[u8]) {
        assert!(self.is_complete(), "one checkpoint at a time");
        assert!(op > self.op, "checkpoint ops increase");
        let before = self.op;
        (self.number, self.op, self.due) = (self.number + 1, op, true);
        self.is_expedited = self.number <= self.expedited_until;
        self.tail.clear();
        self.tail.extend_from_slice(tail);
        self.frozen.clear();
        core::mem::swap(&mut self.active, &mut self.frozen);
        let (has_cuts, through) = (!self.cuts.moved.is_empty(), self.apply_erasures(before));
        self.list_expired();
        self.apply_cuts();
        self.erased_through = self.erased_through.max(self.rows.freeze(has_cuts, through));
        self.wipe_covers = if self.wipe == 0 { self.erased_through } else { self.wipe_covers };
        self.freeze_purge();
        self.log.freeze(&mut self.pages);
        self.freeze_growth();
    }

    fn apply_cuts(&mut self) {
        let moved = core::mem::take(&mut self.cuts.moved);
        for room in moved.iter().copied() {
            let (before, first) = (self.cuts.first_of(room), self.first(room));
            self.cuts.set_first(room, first);
            // The message before the cut stays as the anchor and replaces the previous anchor.
            let dead = first.max(2) - before.max(2);
            // Saturate: cuts are bounded only by the totals in a manifest, which may hold any
            // value.
            self.tree.dead = self.tree.dead.saturating_add(dead);
            self.tree.cut = self.number;
        }
        self.cuts.moved = moved;
        self.cuts.moved.clear();
    }

    /// Begins the work of the frozen checkpoint. Call this once a later op is committed: the
    /// previous checkpoint is then durable on a quorum, so the blocks it released may be
    /// overwritten.
    ///
    /// # Panics
    /// If no checkpoint is due.
    pub fn begin(&mut self) {
        assert!(self.due && self.work.is_none(), "a checkpoint is due");
        self.due = false;
        self.writer.begin(self.number);
        self.begin_wipe();
        let (free, added) = (self.writer.free.free(), self.frozen.bytes() as u64);
        let (kept, wanted) = (self.blocks_kept(added), self.blocks_wanted(added));
        self.admits = self.admitted(free, kept, wanted);
        self.allow_growth(free.saturating_sub(wanted));
        let is_scarce = free < wanted + self.shape.grid.blocks_max / SCARCE_SHARE;
        // The reserve has no space for new maps. Those of all blocks take far less than the share beyond it.
        self.writer.maps_sectors =
            self.allows_sector_maps && !is_scarce && SectorMap::suits(&self.shape.grid);
        let swept = SWEPT * (1 + self.frozen.bytes() / self.shape.grid.body_max());
        let expedited = self.tree.plan(self.number, self.shape.fan_out as usize, is_scarce, swept);
        self.allow_rows();
        let rows =
            self.rows.plan(&self.shape.grid, is_scarce, self.is_expedited || self.purge.awaits_sweep());
        self.work = Some(Work::new(&self.tree, rows, expedited, kept, kept + self.run_admitted()));
    }

    /// Abandons the work that has just [begun](Self::begin), for offline readers that cannot write.
    /// The decisions made at its start (whether the grid [is full](Self::is_full), which erasures
    /// count) still apply to the next interval.
    pub fn leave_work(&mut self) {
        self.work = None;
    }

    /// The number of the most recently frozen checkpoint, complete or not.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Whether no checkpoint is due or in progress.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        !self.due && self.work.is_none()
    }

    /// Whether a checkpoint is frozen and its work has not [begun](Self::begin).
    #[must_use]
    pub fn is_due(&self) -> bool {
        self.due
    }

    /// The last checkpoint whose blocks are all written. The superblock may reference it once they
    /// are durable.
    #[must_use]
    pub fn newest(&self) -> Option<Checkpoint> {
        self.newest
    }

    /// The caller's data in the manifest, as passed to [`Self::freeze`].
    #[must_use]
    pub fn tail(&self) -> &[u8] {
        &self.tail
    }

    /// The queue of block writes.
    pub fn writer(&mut self) -> &mut Writer {
        &mut self.writer
    }

    /// The payload of a block whose write has not completed.
    #[must_use]
    pub fn under_way(&self, reference: &BlockRef) -> Option<&[u8]> {
        self.writer.get(reference)
    }

    /// The highest address ever used. It can exceed the highest in use, and the blocks in between
    /// may hold old copies of messages.
    #[must_use]
    pub fn high_water(&self) -> u64 {
        self.high_water.max(self.writer.free.highest())
    }

    #[must_use]
    pub fn free_set(&self) -> &FreeSet {
        &self.writer.free
    }

    #[must_use]
    pub fn tree(&self) -> &Tree {
        &self.tree
    }

    #[must_use]
    pub fn pages(&self) -> &Pages {
        &self.pages
    }

    /// Every block that the newest checkpoint references, once each, for scrubbing, state transfer
    /// and checks. Must not be called while checkpoint work is in progress.
    pub fn references(&self) -> impl Iterator<Item = &BlockRef> {
        debug_assert!(self.work.is_none(), "the newest checkpoint is complete");
        self.all_references()
    }

    fn all_references(&self) -> impl Iterator<Item = &BlockRef> {
        let tables = self.log.references().chain(self.rows.references());
        self.trailer.iter().chain(self.tree.references()).chain(tables)
    }

    /// Replaces the contents of `into` with the `limit` lowest references at or above address
    /// `from`, among those that readers or the next checkpoint may need. The scrubber may call this
    /// at any time. A reference stays valid until its block is [released](FreeSet::is_referenced).
    pub fn references_from(&self, from: u64, limit: usize, into: &mut Vec<BlockRef>) {
        into.clear();
        into.reserve(limit + 1);
        let mut lowest = BinaryHeap::from(core::mem::take(into));
        for reference in self.all_references().filter(|reference| reference.address >= from) {
            if lowest.len() < limit || lowest.peek().is_some_and(|highest| *reference < *highest) {
                lowest.push(*reference);
            }
            if lowest.len() > limit {
                lowest.pop();
            }
        }
        *into = lowest.into_sorted_vec();
    }

    /// A counter that increases whenever blocks stop being referenced.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// An estimate of the blocks that the work just [begun](Self::begin) will create, for pacing.
    #[must_use]
    pub fn work_expected(&self) -> u64 {
        let body = self.shape.grid.body_max();
        let merged: usize = self.quotas().map(|(_, quota)| quota).sum();
        let blocks = (self.frozen.bytes().div_ceil(body) + merged + self.log.left()) as u64
            + self.rows.frozen_bytes().div_ceil(body as u64)
            + self.row_merges_expected();
        // With many rooms there is about one index block per twenty records blocks. An erasure
        // rewrites one of each.
        let erased = 2 * self.erasures_expected();
        blocks + blocks / 16 + erased + self.wipe_expected() + (self.tail.len() / body) as u64 + 8
    }

    /// An estimate of the blocks that the work just begun will read.
    #[must_use]
    pub fn reads_expected(&self) -> u64 {
        self.quotas().map(|(job, quota)| job.reads(quota) as u64).sum::<u64>()
            + self.erasures_expected()
            + self.log.reads_expected(&self.pages) as u64
            + self.row_merges_expected()
    }

    fn row_merges_expected(&self) -> u64 {
        self.work.as_ref().map_or(0, |work| work.rows.merge_blocks())
    }

    /// The compaction jobs, each with the number of blocks that it is expected to consume.
    fn quotas(&self) -> impl Iterator<Item = (&Job, usize)> {
        let added = self.frozen.bytes().div_ceil(self.shape.grid.body_max());
        let expedited = self.work.as_ref().and_then(|work| work.expedited);
        let jobs =
            self.tree.levels.iter().enumerate().filter_map(|(at, level)| Some((at, level.job.as_ref()?)));
        jobs.map(move |(at, job)| (job, self.quota(job, expedited == Some(at), added)))
    }

    /// What the current interval may add, given the space guaranteed to its checkpoint. This
    /// depends only on the log, so the state machine can refuse commands by it (H35).
    #[must_use]
    pub fn admits(&self) -> Admits {
        self.admits
    }

    /// Whether new messages must be refused for lack of space.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.admits != Admits::Anything
    }

    /// Memory used by the run indexes, in bytes.
    #[must_use]
    pub fn index_memory(&self) -> usize {
        self.tree.runs().map(super::history::run::Run::memory).sum::<usize>() + self.rows.index_memory()
    }
}
