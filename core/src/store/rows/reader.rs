//! Lookups and scans of rows.
//!
//! A read that lacks a block finds nothing, and the [`Source`] remembers that. Its caller continues, so that one pass names
//! all blocks that can be fetched together, and discards the result at the end.

use alloc::vec::Vec;
use core::cmp::Ordering;
use core::ops::Range;

use super::misses::ScannedRange;
use super::row::{self, Body, Bytes, Life, Owner, StoredRow, concat};
use super::run::{Cursor, IndexEntry, Run, is_past};
use super::{RowTable, SECOND, filter, is_held, tree_of};
use crate::store::forest::Forest;
use crate::store::grid::block::BlockRef;
use crate::store::grid::sector_map::SectorMap;
use crate::store::history::reader::Blocks;
use crate::store::layout::PAYLOAD;

/// Among fetched rows, a key that begins with this records a call of [`Source::cover`].
const COVERED: u8 = 0xff;
/// The rows in memory that a descending scan takes at once.
const WINDOW: usize = 128;
/// A descending scan gives up after this many blocks without a living row.
const DEAD_BLOCKS_MAX: usize = 32;
/// The most bytes of a block that are read without the rest. Only a whole block allows a binary search.
const PART_MAX: usize = 4 * PAYLOAD;
/// The runs whose filters a lookup loads into the CPU cache together.
const FILTERS_AHEAD: usize = 4;

/// Why a read has no result yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Missing {
    Block(BlockRef),
    Malformed,
}

/// Takes a row's key after the prefix, and its value. Returns whether it wants more.
type Sink<'a> = dyn FnMut(&[u8], &[u8]) -> bool + 'a;

/// Finds the range of a block's payload that a read needs.
type Locate<'a> = dyn Fn(&SectorMap) -> Option<Range<usize>> + 'a;

/// Where the rows of earlier intervals come from.
pub(crate) struct Source<'a> {
    blocks: Option<&'a mut dyn Blocks>,
    /// Receives all that is read, for the execution of an entry.
    fetched: Option<&'a mut RowTable>,
    missing: Option<Missing>,
    /// Whether a read of rows that were not fetched counts as a [miss](super::misses).
    counts_misses: bool,
}

impl<'a> Source<'a> {
    /// For execution: only the rows that were fetched for the entry, so the result cannot depend on a cache.
    pub(crate) fn fetched() -> Self {
        Self { blocks: None, fetched: None, missing: None, counts_misses: true }
    }

    /// For a read during execution that is correct even if it lacks the rows of earlier intervals. It is never a miss.
    pub(crate) fn partial() -> Self {
        Self { counts_misses: false, ..Self::fetched() }
    }

    /// For queries: reads any row from `blocks`.
    pub(crate) fn new(blocks: &'a mut dyn Blocks) -> Self {
        Self { blocks: Some(blocks), ..Self::partial() }
    }

    /// Before execution: reads from `blocks`, and copies what it reads of earlier intervals to `into`.
    pub(crate) fn fetching(blocks: &'a mut dyn Blocks, into: &'a mut RowTable) -> Self {
        Self { fetched: Some(into), ..Self::new(blocks) }
    }

    /// Whether all results so far are valid.
    pub(crate) fn check(&self) -> Result<(), Missing> {
        self.missing.map_or(Ok(()), Err)
    }

    /// The table that receives what is read. After a block was missing, the caller acts on a wrong result, and may read rows
    /// that a replica with a warmer cache does not read. Such rows must not count as fetched.
    fn receiver(&mut self) -> Option<&mut RowTable> {
        if self.missing.is_none() { self.fetched.as_deref_mut() } else { None }
    }

    /// The value of a living row. `None` means that there is none only if [`Self::check`] passes and no miss is counted.
    pub(crate) fn get(&mut self, forest: &Forest, key: &[u8]) -> Option<Bytes> {
        let fetched =
            if self.blocks.is_some() { self.fetched.as_deref() } else { forest.rows.fetched.as_ref() };
        let hash = filter::hash(key);
        let found = forest.rows.active.rows.find(key, hash).or_else(|| fetched?.find(key, hash));
        if self.counts_misses {
            forest.rows.check_lookup(key, found.is_some());
        }
        if let Some(value) = found {
            return alive(forest, value).map(|value| concat(&[value]));
        }

        // Execution has no blocks, and must not see the frozen table either.
        self.blocks.as_ref()?;
        let value = self.stored(forest, key, hash)?;
        if let Some(fetched) = self.receiver() {
            fetched.insert(key, &[&value]);
        }
        alive(forest, &value).map(|value| concat(&[value]))
    }

    /// A key's value before this interval, which is empty if it had none. `None` if a block is missing.
    fn stored(&mut self, forest: &Forest, key: &[u8], hash: u64) -> Option<Bytes> {
        if let Some(value) = forest.rows.frozen.table.rows.find(key, hash) {
            return Some(concat(&[value]));
        }

        let stem_hash = filter::stem(key).map(filter::hash);
        let passes =
            |bits: &[u8]| filter::passes(bits, hash) || stem_hash.is_some_and(|it| filter::passes(bits, it));

        for runs in forest.rows.runs_below_frozen(key).chunks(FILTERS_AHEAD) {
            let mut entries = [None; FILTERS_AHEAD];
            for (entry, run) in entries.iter_mut().zip(runs) {
                *entry = run.entry_around(key).inspect(|entry| filter::prefetch_probes(&entry.filter, hash));
            }

            for entry in entries.iter().flatten().filter(|entry| passes(&entry.filter)) {
                let mut found = None;
                self.with_body(
                    forest,
                    entry,
                    &|map| map.locate(key, &|other| other.cmp(key)),
                    &mut |body| {
                        let offset = body.partition_point(&|other| other < key);
                        let row = row::first_row(&body.rows[offset..]);
                        found = row.filter(|row| row.key == key).map(|row| concat(&[row.value]));
                    },
                )?;
                if found.is_some() {
                    return found;
                }
            }
        }
        Some(Bytes::new())
    }

    /// Passes an entry's block to `read`, or only the part that `locate` finds. If that is missing or malformed,
    /// records that and returns `None`.
    fn with_body(
        &mut self,
        forest: &Forest,
        entry: &IndexEntry,
        locate: &Locate<'_>,
        read: &mut dyn FnMut(Body<'_>),
    ) -> Option<()> {
        let blocks = self.blocks.as_mut()?;
        let body = blocks.get(&entry.reference).map(|payload| entry.body(&forest.shape().grid, payload));
        let why = match body {
            Some(Ok(body)) => {
                read(body);
                return Some(());
            }
            Some(Err(_)) => Missing::Malformed,
            None => Missing::Block(entry.reference),
        };

        // Execution fetches whole blocks, because each miss delays the shard.
        let reads_parts = self.fetched.is_none() && why != Missing::Malformed;
        match locate(&entry.map).filter(|bytes| reads_parts && bytes.len() <= PART_MAX) {
            Some(bytes) => {
                if let Some(rows) = blocks.get_part(&entry.reference, bytes.clone()) {
                    read(Body::of_part(rows));
                    return Some(());
                }
                blocks.expect_part(&entry.reference, bytes);
            }
            None => blocks.expect(&entry.reference),
        }
        self.missing.get_or_insert(why);
        None
    }

    /// Passes the rows with a prefix to `sink` in key order, beginning at the key that is `prefix` followed by `from`.
    pub(crate) fn scan(&mut self, forest: &Forest, prefix: &[u8], from: &[u8], sink: &mut Sink<'_>) {
        let mut end = Bytes::new();
        self.scan_until(forest, prefix, from, None, &mut |key, value| {
            let wants_more = sink(key, value);
            if !wants_more {
                end = concat(&[key, &[0]]);
            }
            wants_more
        });

        let scanned = ScannedRange { prefix, from, end: &end };
        if self.counts_misses {
            forest.rows.check_scan(&scanned);
        } else if let Some(fetched) = self.receiver() {
            scanned.record(fetched);
        }
    }

    /// Like [`Self::scan`], for a query that knows the key before which it ends, and so reads fewer sectors.
    pub(crate) fn scan_range(
        &mut self,
        forest: &Forest,
        prefix: &[u8],
        keys: Range<&[u8]>,
        sink: &mut Sink<'_>,
    ) {
        debug_assert!(
            !self.counts_misses && self.fetched.is_none(),
            "the range is not recorded for execution"
        );
        self.scan_until(forest, prefix, keys.start, Some(&concat(&[prefix, keys.end])), sink);
    }

    /// Passes the rows with a prefix to `sink` in descending order, from the row before `before`. It reads upward, in
    /// windows of about a block, and gives up after [`DEAD_BLOCKS_MAX`] blocks without a living row.
    pub(crate) fn scan_back(&mut self, forest: &Forest, prefix: &[u8], before: &[u8], sink: &mut Sink<'_>) {
        let rows = &forest.rows;
        let mut end = concat(&[prefix, before]);
        let mut dead_blocks = 0;
        if self.counts_misses {
            rows.check_scan(&ScannedRange { prefix, from: &[], end: before });
        }

        while end.len() > prefix.len() && dead_blocks < DEAD_BLOCKS_MAX && self.missing.is_none() {
            // The window has at most one block of each run, and about `WINDOW` rows of each table in memory.
            let runs = rows.trees[tree_of(prefix)].runs.iter().map(Run::live);
            let last_blocks =
                runs.filter_map(|run| run[..run.partition_point(|entry| entry.first < end)].last());
            let block_start = last_blocks.map(|entry| &*entry.first).fold(prefix, Ord::max);
            let table_starts =
                [&rows.active.rows, &rows.frozen.table.rows].map(|table| table.key_before(&end, WINDOW));
            let start = table_starts.into_iter().flatten().fold(block_start, Ord::max);

            let mut found = Vec::new();
            self.scan_until(forest, prefix, &start[prefix.len()..], Some(&end), &mut |key, value| {
                found.push((concat(&[key]), concat(&[value])));
                true
            });
            if !found.iter().rev().all(|(key, value)| sink(key, value)) {
                return;
            }

            if found.is_empty() && start == block_start {
                dead_blocks += 1;
            }
            end = concat(&[start]);
        }
    }

    /// Scans in key order, and stops before `end`. Unlike `from`, `end` includes the prefix.
    fn scan_until(
        &mut self,
        forest: &Forest,
        prefix: &[u8],
        from: &[u8],
        end: Option<&[u8]>,
        sink: &mut Sink<'_>,
    ) {
        let rows = &forest.rows;
        let from = concat(&[prefix, from]);

        // For execution, the fetched rows replace both the frozen table and the runs.
        let older = match self.blocks {
            Some(_) => &rows.frozen.table.rows,
            None => rows.fetched.as_ref().unwrap_or(&rows.active.rows),
        };
        let runs: &[Run] = if self.blocks.is_some() { rows.runs_below_frozen(prefix) } else { &[] };
        let mut maps = [&rows.active.rows, older].map(|map| map.range(prefix, &from).peekable());
        let mut cursors: Vec<Cursor> = runs.iter().map(|run| Cursor::new(run, &from)).collect();

        while self.refill(forest, runs, &mut cursors, prefix, &from, end) {
            // Of equal keys, `min_by_key` returns the first, which is the newest version.
            let heads =
                maps.iter_mut().filter_map(|map| map.peek().map(|&(key, value)| StoredRow { key, value }));
            let lowest = heads.chain(cursors.iter().filter_map(Cursor::row)).min_by_key(|row| row.key);
            let Some(row) = lowest.filter(|row| end.is_none_or(|end| row.key < end)) else {
                return;
            };

            if let Some(rest) = row.key.strip_prefix(prefix)
                && let Some(value) = alive(forest, row.value)
            {
                if let Some(fetched) = self.receiver() {
                    fetched.insert(row.key, &[row.value]);
                }
                if !sink(rest, value) {
                    return;
                }
            }

            let key = concat(&[row.key]);
            cursors.iter_mut().for_each(|cursor| cursor.skip(&key));
            for map in &mut maps {
                map.next_if(|(other, _)| **other == *key);
            }
        }
    }

    /// Loads the blocks that the cursors have reached. Returns false if one is missing.
    fn refill(
        &mut self,
        forest: &Forest,
        runs: &[Run],
        cursors: &mut [Cursor],
        prefix: &[u8],
        from: &[u8],
        end: Option<&[u8]>,
    ) -> bool {
        let is_beyond = |key: &[u8]| is_past(key, prefix) || end.is_some_and(|end| key >= end);
        let compare_to_last = |key: &[u8]| if is_beyond(key) { Ordering::Greater } else { Ordering::Less };
        let locate = |map: &SectorMap| map.locate(from, &compare_to_last);

        let mut is_complete = true;
        for (cursor, run) in cursors.iter_mut().zip(runs) {
            let is_within = |entry: &&IndexEntry| !is_beyond(&entry.first);
            let Some(entry) = cursor.wants(run) else { continue };
            if !is_within(&entry) {
                cursor.entry = run.entries.len();
                continue;
            }

            let loaded =
                self.with_body(forest, entry, &locate, &mut |body| cursor.load(run, body, prefix, from));
            if loaded.is_none() {
                // The scan is repeated from its start, so it reads ahead as far as it has come.
                let ahead = run.entries[cursor.entry..].iter().take(cursor.entry - run.entry_from(from));
                for entry in ahead.take_while(is_within) {
                    self.with_body(forest, entry, &locate, &mut |_| {});
                }
                is_complete = false;
            }
        }
        is_complete
    }

    /// Fetches up to `limit` rows of a range, unless the entry has them already.
    pub(crate) fn cover(&mut self, forest: &Forest, prefix: &[u8], from: &[u8], mut limit: usize) {
        // The order in which commands are fetched depends on the cache, so a lower limit must not stand for a higher one.
        let mark = concat(&[&[COVERED], &limit.to_be_bytes(), prefix, from]);
        if self.fetched.as_ref().is_some_and(|fetched| fetched.find(&mark, filter::hash(&mark)).is_none()) {
            self.scan(forest, prefix, from, &mut |_, _| {
                limit -= 1;
                limit > 0
            });
            if let Some(fetched) = self.receiver() {
                fetched.insert(&mark, &[]);
            }
        }
    }
}

/// A stored value without its [`Life`]. `None` if the row is dead.
fn alive<'a>(forest: &Forest, mut value: &'a [u8]) -> Option<&'a [u8]> {
    let Life { owner, until_s, .. } = Life::decode(&mut value);
    let has_owner = match owner {
        Owner::Nothing => false,
        Owner::Entry(room, seq) => {
            (room < forest.rooms() && forest.first(room) <= seq) || is_held(&forest.rows.holds, room, seq)
        }
        Owner::Room(room, base) => forest.rows.ends.get(room as usize).is_none_or(|end| end.now <= base),
    };
    (has_owner || forest.rows.clock / SECOND < until_s).then_some(value)
}
