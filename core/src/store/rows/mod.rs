//! Rows on disk: values by byte keys, in two LSM trees that share the grid with history. One has the rows with users'
//! text, so that only this one is rewritten after an erasure. See `docs/internals/storage/rows.md`.
//!
//! Invariant: a row that has outlived its [`Life`] is invisible at once. It therefore makes no difference to any reader
//! whether a checkpoint has dropped it yet (I68).

mod filter;
mod misses;
mod reader;
mod row;
mod run;
mod table;
#[cfg(test)]
mod tests;
mod tree;
mod undo;
mod work;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Bound;

pub(crate) use self::filter::{hash as stored_hash, stemmed};
use self::misses::Misses;
pub(crate) use self::reader::{Missing, Source};
pub(crate) use self::row::{Bytes, Life, Owner, concat, pack, unpack};
use self::row::{CLASSES, KEY_MAX, OVERHEAD, VALUE_MAX};
use self::run::{Run, put_bytes};
pub(crate) use self::table::RowTable;
use self::tree::Tree;
use self::undo::{RowChange, RowUndo};
pub(super) use self::work::{Progress, Work};
use super::grid::GridShape;
use super::grid::block::{BLOCK_REF, BlockRef};
use crate::wire::codec::{Malformed, Reader};

const SECOND: u64 = 1_000_000_000;
const DAY: u64 = 86_400 * SECOND;

/// Keys that begin with this byte or a higher one are in the tree of texts.
pub(crate) const TEXT: u8 = 0x80;
/// The index of the tree that has all rows without text.
const PLAIN: usize = 0;
/// The index of the tree of texts.
const TEXTS: usize = 1;
/// A block is closed with less than this many bytes unused.
pub(super) const WASTE_MAX: u64 = (8 + OVERHEAD + KEY_MAX + VALUE_MAX) as u64;
/// The bytes of a row in a memtable, with its least share of both indexes.
const ROW_MEMORY: u64 = 160;
/// Maximum bytes of a note in the manifest.
const NOTE_MAX: usize = 300;
/// The key of a note that exists only while all rows are [pointers](Rows::put_pointer), so that entries need no fetch.
pub(crate) const ONLY_POINTERS: u8 = 9;

pub(crate) type Map = BTreeMap<Bytes, Bytes>;

fn tree_of(key: &[u8]) -> usize {
    usize::from(key[0] >= TEXT)
}

/// Whether a hold keeps the rows of a room's entry at `seq`.
fn is_held(holds: &[(u32, u64)], room: u32, seq: u64) -> bool {
    let Ok(at) = holds.binary_search_by_key(&room, |&(held_room, _)| held_room) else { return false };
    let (_, held_from) = holds[at];
    held_from <= seq
}

#[inline(never)]
pub(super) fn insert(map: &mut Map, key: &[u8], value: &[&[u8]]) -> Option<Bytes> {
    map.insert(concat(&[key]), concat(value))
}

#[inline(never)]
pub(super) fn find<'a>(map: &'a Map, key: &[u8]) -> Option<&'a [u8]> {
    map.get(key).map(|value| &**value)
}

/// The items of a map that have a prefix, from a key on.
#[inline(never)]
fn range<'a>(
    map: &'a Map,
    prefix: &'a [u8],
    from: &[u8],
) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
    let all = map.range::<[u8], _>((Bound::Included(from), Bound::Unbounded));
    all.map(|(key, value)| (&**key, &**value)).take_while(move |(key, _)| key.starts_with(prefix))
}

/// The rows that one interval has written.
#[derive(Debug, Default)]
struct Memtable {
    rows: RowTable,
    /// For each tree, the bytes that the rows will take in its blocks.
    bytes: [usize; 2],
    /// The number of rows of each class, until they are in a run.
    counts: [u32; CLASSES],
}

/// The state at the op of the latest checkpoint.
#[derive(Debug, Default)]
struct Frozen {
    is_enabled: bool,
    table: Memtable,
    /// For each tree, whether its newest run is a copy of `table`.
    has_run: [bool; 2],
    /// Encoded for the manifest.
    notes: Vec<u8>,
    clock: u64,
    holds: Vec<(u32, u64)>,
    drops_text: bool,
    /// The erasures up to this op have their tombstones in runs.
    covers: u64,
}

/// For one room number, the last sequence of the latest room that had the number and has ended.
#[derive(Clone, Copy, Debug, Default)]
struct RoomEnd {
    now: u64,
    /// The value at the latest checkpoint.
    frozen: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Rows {
    /// Until it is set, the forest keeps the format and the reserve that it had without rows.
    pub(super) is_enabled: bool,
    /// The bytes that the current interval may write.
    pub(super) budget: u64,
    trees: [Tree; 2],
    active: Memtable,
    frozen: Frozen,
    /// What the entry that is being executed may read of earlier intervals.
    pub(crate) fetched: Option<RowTable>,
    pub(crate) misses: Misses,
    undo: RowUndo,
    /// A few small values that stay in memory, and are stored in the manifest.
    notes: Map,
    /// The note [`ONLY_POINTERS`] is known to be absent, which saves each write a lookup.
    requires_fetches: bool,
    /// Nanoseconds. It never goes back.
    clock: u64,
    /// Indexed by room number.
    ends: Vec<RoomEnd>,
    /// Rooms in ascending order, each with a sequence from which its entries keep their rows even if they are cut.
    holds: Vec<(u32, u64)>,
    /// The interval has removed text that must leave the disk.
    drops_text: bool,
    /// The op up to which the running sweep removes erased text.
    sweep_covers: u64,
    /// The op up to which erased text has left all runs, as far as this process knows.
    swept_through: u64,
    /// The last checkpoint had the space to merge.
    has_merged: bool,
}

impl Rows {
    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Whether the latest checkpoint has rows in its manifest.
    pub(super) fn is_recorded(&self) -> bool {
        self.frozen.is_enabled
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.active.rows.is_empty() && self.frozen.table.rows.is_empty() && self.runs().next().is_none()
    }

    /// The bytes that the current interval may write in all.
    pub(crate) fn budget(&self) -> u64 {
        self.budget
    }

    /// What is left of the budget. A row takes its key, its value and at most 30 bytes.
    pub(crate) fn bytes_left(&self) -> u64 {
        self.budget.saturating_sub(self.active.bytes.iter().sum::<usize>() as u64)
    }

    /// About how much memory the current interval's rows take.
    pub(crate) fn active_memory(&self) -> u64 {
        self.active.rows.len() as u64 * ROW_MEMORY
    }

    pub(super) fn frozen_bytes(&self) -> u64 {
        self.frozen.table.bytes.iter().sum::<usize>() as u64
    }

    /// Prefetches a key's slots in both memtables into the CPU cache, and returns its hash.
    pub(crate) fn prefetch_slots(&self, key: &[u8]) -> u64 {
        let hash = filter::hash(key);
        self.active.rows.prefetch_slot(hash);
        self.frozen.table.rows.prefetch_slot(hash);
        hash
    }

    /// Prefetches the row for a hash from [`Self::prefetch_slots`], if a memtable has it.
    pub(crate) fn prefetch_row(&self, hash: u64) {
        if !self.active.rows.prefetch_row(hash) {
            self.frozen.table.rows.prefetch_row(hash);
        }
    }

    /// Writes a row. The caller has checked [`Self::bytes_left`].
    pub(crate) fn put(&mut self, key: &[u8], life: Life, value: &[u8]) {
        self.require_fetches();
        self.write(key, &life.encode(), value);
    }

    /// Writes a tombstone, which counts toward the budget like a row.
    pub(crate) fn remove(&mut self, key: &[u8]) {
        self.require_fetches();
        self.write(key, &[], &[]);
    }

    /// Writes a *pointer*: a row without a value, which lives as long as an entry. No command may read a pointer.
    pub(crate) fn put_pointer(&mut self, key: &[u8], room: u32, seq: u64) {
        self.write(key, &Life::of(Owner::Entry(room, seq)).encode(), &[]);
    }

    /// Writes the note [`ONLY_POINTERS`].
    pub(crate) fn waive_fetches(&mut self) {
        assert!(self.is_empty(), "there is no row to fetch");
        self.requires_fetches = false;
        self.put_note(&[ONLY_POINTERS], &[]);
    }

    /// Removes the note [`ONLY_POINTERS`]. No command is taken back while that exists, so this needs no undo.
    fn require_fetches(&mut self) {
        if !core::mem::replace(&mut self.requires_fetches, true) {
            undo::replace(&mut self.notes, &[ONLY_POINTERS], None);
        }
    }

    fn write(&mut self, key: &[u8], life: &[u8], value: &[u8]) {
        let size = life.len() + value.len();
        assert!(key.len() <= KEY_MAX && size <= VALUE_MAX, "rows are small");

        let Memtable { rows, bytes, counts } = &mut self.active;
        bytes[tree_of(key)] += OVERHEAD + key.len() + size;
        counts[row::class_of(life)] += 1;
        let old = rows.insert(key, &[life, value]);
        if let Some(old) = &old {
            bytes[tree_of(key)] -= OVERHEAD + key.len() + old.len();
            counts[row::class_of(old)] -= 1;
        }
        debug_assert!(
            (bytes[PLAIN] + bytes[TEXTS]) as u64 <= self.budget,
            "the reserve covers the interval's rows"
        );

        if self.undo.is_on {
            self.undo.changes.push(RowChange::Row { key: concat(&[key]), old });
        }
    }

    /// Requests a sweep that drops every older version of the texts that were removed so far.
    pub(crate) fn drop_removed_text(&mut self) {
        self.drops_text = true;
    }

    pub(crate) fn clock(&self) -> u64 {
        self.clock
    }

    pub(crate) fn advance_clock(&mut self, clock: u64) {
        self.clock = self.clock.max(clock);
    }

    /// Ends the lives of a room's rows. The end is not stored, so the caller repeats the call after it opens a forest.
    pub(crate) fn end_room(&mut self, room: u32, last: u64) {
        self.ends.resize(self.ends.len().max(room as usize + 1), RoomEnd::default());
        let old = core::mem::replace(&mut self.ends[room as usize].now, last);
        if self.undo.is_on {
            self.undo.changes.push(RowChange::End { room, old });
        }
    }

    /// Replaces the holds: rooms in ascending order, each with the first sequence whose rows outlive a cut. A new hold
    /// must not begin before its room's cut. Holds are not stored, so the caller sets them after it opens a forest.
    pub(crate) fn hold(&mut self, holds: Vec<(u32, u64)>) {
        self.holds = holds;
    }

    pub(crate) fn note(&self, key: &[u8]) -> Option<&[u8]> {
        find(&self.notes, key)
    }

    pub(crate) fn notes<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        range(&self.notes, prefix, prefix)
    }

    pub(crate) fn note_count(&self) -> usize {
        self.notes.len()
    }

    /// The caller keeps the number of notes within [`notes_max`].
    pub(crate) fn put_note(&mut self, key: &[u8], value: &[u8]) {
        assert!(8 + key.len() + value.len() <= NOTE_MAX, "notes are small");
        self.set_note(key, Some(value));
    }

    pub(crate) fn remove_note(&mut self, key: &[u8]) {
        self.set_note(key, None);
    }

    fn set_note(&mut self, key: &[u8], value: Option<&[u8]>) {
        let old = undo::replace(&mut self.notes, key, value);
        if self.undo.is_on {
            self.undo.changes.push(RowChange::Note { key: concat(&[key]), old });
        }
    }

    /// The stored rows of a class, including dead ones that no merge has dropped yet.
    pub(crate) fn count(&self, class: u8) -> u64 {
        let stored = self.runs().flat_map(Run::live).map(|entry| entry.counts);
        stored
            .chain([self.active.counts, self.frozen.table.counts])
            .map(|counts| u64::from(counts[usize::from(class)]))
            .sum()
    }

    /// Ends the interval. History has completed the erasures up to the op `through`. Returns the op up to which both
    /// history and the rows have completed them.
    pub(super) fn freeze(&mut self, has_cuts: bool, through: u64) -> u64 {
        let (needs_sweep, is_sweeping) = self.text_sweep();
        if !needs_sweep && !is_sweeping {
            self.swept_through = through;
        }

        for tree in &mut self.trees {
            tree.is_stale |= has_cuts;
        }
        // Rows also expire without a cut, so a sweep may find dead rows each day.
        self.trees[PLAIN].is_stale |= self.clock / DAY != self.frozen.clock / DAY;

        self.ends.iter_mut().for_each(|end| end.frozen = end.now);

        let mut notes = core::mem::take(&mut self.frozen.notes);
        notes.clear();
        self.encode_notes(&mut notes);

        // Growing a large table pauses the shard, so the next interval begins with the capacity that this one needed.
        let mut next = Memtable { rows: core::mem::take(&mut self.frozen.table.rows), ..Memtable::default() };
        next.rows.reset(self.active.rows.len());
        self.frozen = Frozen {
            is_enabled: self.is_enabled,
            table: core::mem::replace(&mut self.active, next),
            has_run: [false; 2],
            notes,
            clock: self.clock,
            holds: self.holds.clone(),
            drops_text: core::mem::take(&mut self.drops_text),
            covers: through,
        };

        self.swept_through.min(through)
    }

    /// Whether the tree of texts needs another sweep, and whether it is in one.
    pub(super) fn text_sweep(&self) -> (bool, bool) {
        let tree = &self.trees[TEXTS];
        (tree.is_stale && !tree.runs.is_empty(), tree.is_sweeping)
    }

    /// Whether further checkpoints may free blocks. This is only a hint.
    pub(super) fn frees(&self) -> bool {
        self.has_merged && self.trees.iter().any(|tree| tree.is_sweeping || tree.is_stale)
    }

    fn runs(&self) -> impl Iterator<Item = &Run> {
        self.trees[PLAIN].runs.iter().chain(&self.trees[TEXTS].runs)
    }

    /// The runs of a key's tree that a reader needs besides the frozen table, newest first.
    fn runs_below_frozen(&self, key: &[u8]) -> &[Run] {
        let tree = tree_of(key);
        &self.trees[tree].runs[usize::from(self.frozen.has_run[tree])..]
    }

    /// All runs, in the order in which their indexes are read.
    pub(super) fn runs_mut(&mut self) -> impl Iterator<Item = &mut Run> {
        self.trees.iter_mut().flat_map(|tree| &mut tree.runs)
    }

    pub(super) fn references(&self) -> impl Iterator<Item = &BlockRef> {
        self.runs().flat_map(Run::references)
    }

    /// Bytes that the indexes and filters take in memory.
    pub(super) fn index_memory(&self) -> usize {
        self.runs()
            .flat_map(|run| &run.entries)
            .map(|entry| size_of_val(entry) + entry.filter.len() + entry.map.size())
            .sum()
    }

    /// An upper bound of the rows' bytes in the next manifest, without the references of new blocks.
    pub(super) fn encoded_max(&self, shape: &GridShape) -> u64 {
        let run_bytes = |index_blocks: usize| 2 * (12 + KEY_MAX) + index_blocks * (BLOCK_REF + 4);
        let existing_runs: usize = self.runs().map(|run| run_bytes(run.index.len())).sum();
        let new_runs = self.trees.len() * run_bytes(0);
        (existing_runs + new_runs + notes_max(shape) * NOTE_MAX) as u64
    }

    pub(crate) fn encode_notes(&self, out: &mut Vec<u8>) {
        for (key, value) in self.notes(&[]) {
            put_bytes(key, out);
            put_bytes(value, out);
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.frozen.clock.to_le_bytes());
        put_bytes(&self.frozen.notes, out);
        self.trees.iter().for_each(|tree| tree.encode(out));
    }

    /// Decodes the rows of a manifest. The indexes of their runs are loaded next.
    pub(super) fn decode(fields: &mut Reader<'_>, shape: &GridShape) -> Result<Self, Malformed> {
        let clock = fields.u64()?;
        let frozen = Frozen { is_enabled: true, clock, ..Frozen::default() };
        let mut rows = Self { is_enabled: true, has_merged: true, clock, frozen, ..Self::default() };

        let mut notes = Reader::new(fields.long()?);
        while !notes.is_empty() {
            let key = notes.long()?;
            let value = notes.long()?;
            if 8 + key.len() + value.len() > NOTE_MAX || rows.notes.len() == notes_max(shape) {
                return Err(Malformed);
            }
            rows.put_note(key, value);
        }

        for tree in &mut rows.trees {
            *tree = Tree::decode(fields, shape)?;
        }
        Ok(rows)
    }
}

/// Maximum number of notes.
pub(crate) fn notes_max(shape: &GridShape) -> usize {
    (shape.blocks_max / 64).clamp(16, 4096) as usize
}
