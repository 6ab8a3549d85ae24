//! Sorted runs of rows in immutable blocks. The index, with a filter for each block, is also kept in memory.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::filter;
use super::row::{self, Body, Bytes, CLASSES, KEY_MAX, OVERHEAD, StoredRow, concat};
use crate::prefetch::prefetch;
use crate::store::grid::block::{self, BLOCK_HEADER, BLOCK_REF, Block, BlockRef, Kind};
use crate::store::grid::sector_map::{MapBuilder, SectorMap};
use crate::store::grid::writer::Writer;
use crate::store::grid::{GridFull, GridShape};
use crate::store::history::run::IndexRef;
use crate::wire::codec::{Malformed, Reader};

/// The offsets at the end of a block of short rows take about one in this many bytes.
const OFFSETS_SHARE: usize = 128;
/// The index of a run in a merge has space for one more entry in this many.
const SPARE_SHARE: usize = 16;

/// The index entry of one block.
#[derive(Clone, Debug)]
pub(super) struct IndexEntry {
    pub(super) reference: BlockRef,
    /// The block's lowest key.
    pub(super) first: Bytes,
    /// The block's highest key.
    pub(super) last: Bytes,
    pub(super) filter: Box<[u8]>,
    /// The number of the block's rows in each class.
    pub(super) counts: [u32; CLASSES],
    pub(super) map: SectorMap,
}

impl IndexEntry {
    fn size(&self) -> usize {
        BLOCK_REF
            + 4 * (3 + CLASSES)
            + self.first.len()
            + self.last.len()
            + self.filter.len()
            + self.map.size()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.reference.encode(out);
        put_bytes(&self.first, out);
        put_bytes(&self.last, out);
        put_bytes(&self.filter, out);
        let [counts @ .., last_count] = self.counts;
        counts.into_iter().for_each(|count| put_count(count as usize, out));
        self.map.encode_after(last_count, out);
    }

    fn decode(fields: &mut Reader<'_>, shape: &GridShape) -> Result<Self, Malformed> {
        let mut entry = Self {
            reference: BlockRef::decode(fields, shape)?,
            first: decode_key(fields)?,
            last: decode_key(fields)?,
            filter: fields.long()?.into(),
            counts: [fields.u32()?, fields.u32()?, fields.u32()?],
            map: SectorMap::default(),
        };
        entry.map = SectorMap::decode_after(&mut entry.counts[CLASSES - 1], fields, shape)?;
        Ok(entry)
    }

    /// Parses the entry's block, whose digest the caller has verified.
    pub(super) fn body<'a>(&self, shape: &GridShape, payload: &'a [u8]) -> Result<Body<'a>, Malformed> {
        // The offsets then load together with the header.
        prefetch(&payload[payload.len() - payload.len() / OFFSETS_SHARE..]);

        match block::parse_verified(shape, self.reference.address, payload)? {
            Block { kind: Kind::Pages, body, .. } => Body::parse(body),
            _ => Err(Malformed),
        }
    }
}

#[inline(never)]
pub(super) fn put_count(count: usize, out: &mut Vec<u8>) {
    out.extend_from_slice(&(count as u32).to_le_bytes());
}

#[inline(never)]
pub(super) fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_count(bytes.len(), out);
    out.extend_from_slice(bytes);
}

#[inline(never)]
fn decode_key(fields: &mut Reader<'_>) -> Result<Bytes, Malformed> {
    let key = fields.long()?;
    if key.len() <= KEY_MAX { Ok(concat(&[key])) } else { Err(Malformed) }
}

#[derive(Debug, Default)]
pub(crate) struct Run {
    pub(super) entries: Vec<IndexEntry>,
    pub(crate) index: Vec<IndexRef>,
    /// A merge has taken the rows before this key, and released the blocks that have no others.
    pub(super) from: Bytes,
    /// While this run is the output of a merge, the number of runs after it that are the inputs. Otherwise zero.
    pub(super) inputs: usize,
}

impl Run {
    /// The first block that has rows of this run from `key` on.
    pub(super) fn entry_from(&self, key: &[u8]) -> usize {
        let key = key.max(&self.from);
        row::count_before(&self.entries, |entry| &entry.last, |last| last < key)
    }

    /// The entries of the blocks that are not released.
    pub(super) fn live(&self) -> &[IndexEntry] {
        &self.entries[self.entry_from(&[])..]
    }

    /// The block whose range has this key.
    pub(super) fn entry_around(&self, key: &[u8]) -> Option<&IndexEntry> {
        let entry = self.entries.get(self.entry_from(key))?;
        (*entry.first <= *key && *self.from <= *key).then_some(entry)
    }

    pub(super) fn references(&self) -> impl Iterator<Item = &BlockRef> {
        let index_blocks = self.index.iter().map(|index| &index.reference);
        index_blocks.chain(self.live().iter().map(|entry| &entry.reference))
    }

    /// Drops the rows before a key, or all of them.
    pub(super) fn trim(&mut self, until: Option<&Bytes>, writer: &mut Writer) {
        let end = until.map_or(self.entries.len(), |key| self.entry_from(key));
        let start = self.entry_from(&[]);
        for entry in &mut self.entries[start..end] {
            writer.release(&entry.reference);
            // The index of a merge's input is never written again.
            entry.filter = Box::default();
            entry.map = SectorMap::default();
        }
        if let Some(key) = until.filter(|key| **key > self.from) {
            self.from = concat(&[key]);
        }

        // An index block is immutable, so its entries stay until all their blocks are released.
        let mut dropped = 0;
        while let Some(index) = self.index.first().filter(|index| dropped + index.entries as usize <= end) {
            dropped += index.entries as usize;
            writer.release(&self.index.remove(0).reference);
        }
        self.entries.drain(..dropped);
        self.entries.shrink_to(self.entries.len() + self.entries.len() / SPARE_SHARE);
    }

    /// Loads the next index block, which has this many entries.
    pub(crate) fn extend(&mut self, shape: &GridShape, body: &[u8], entries: u32) -> Result<(), Malformed> {
        let mut fields = Reader::new(body);
        for _ in 0..entries {
            let entry = IndexEntry::decode(&mut fields, shape)?;
            let overlaps = self.entries.last().is_some_and(|previous| previous.last >= entry.first);
            if entry.first > entry.last || overlaps {
                return Err(Malformed);
            }
            self.entries.push(entry);
        }
        fields.finish()
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_bytes(&self.from, out);
        put_count(self.inputs, out);
        put_count(self.index.len(), out);
        for index in &self.index {
            index.reference.encode(out);
            put_count(index.entries as usize, out);
        }
    }

    pub(super) fn decode(fields: &mut Reader<'_>, shape: &GridShape) -> Result<Self, Malformed> {
        let mut run = Self { from: decode_key(fields)?, inputs: fields.u32()? as usize, ..Self::default() };
        for _ in 0..fields.u32()? {
            run.index.push(IndexRef { reference: BlockRef::decode(fields, shape)?, entries: fields.u32()? });
        }
        Ok(run)
    }
}

/// The blocks that one checkpoint adds to a run. The run's last index block is rewritten, so that index blocks fill up.
#[derive(Debug, Default)]
pub(super) struct Builder {
    entries: Vec<IndexEntry>,
    index: Vec<IndexRef>,
    /// How many of `entries` are in index blocks.
    indexed: usize,
    /// The encoded rows of the open block.
    rows: Vec<u8>,
    /// The hashes of the open block's keys.
    hashes: Vec<u64>,
    /// The number of the open block's rows in each class.
    counts: [u32; CLASSES],
    /// The offset of the last row in `rows`.
    last_offset: usize,
}

impl Builder {
    /// A builder that continues `run`, beginning with the entries of its last index block.
    pub(super) fn after(run: &Run) -> Self {
        let open = run.index.last().map_or(0, |index| index.entries as usize);
        Self { entries: run.entries[run.entries.len() - open..].to_vec(), ..Self::default() }
    }

    /// Whether no block is open.
    pub(super) fn is_at_boundary(&self) -> bool {
        self.rows.is_empty()
    }

    /// Appends the next row to the open block. Returns false if it does not fit.
    pub(super) fn push(&mut self, key: &[u8], value: &[u8], shape: &GridShape) -> bool {
        // Each row, and so each hash, stands for one more byte of offsets.
        let used = 8 + self.rows.len() + self.hashes.len();
        if used + OVERHEAD + key.len() + value.len() > shape.body_max() {
            return false;
        }

        self.last_offset = self.rows.len();
        row::put_row(key, value, &mut self.rows);
        self.hashes.push(filter::hash(key));
        self.counts[row::class_of(value)] += 1;
        true
    }

    /// Queues the open block, and an index block if that is full.
    pub(super) fn close_block(&mut self, writer: &mut Writer) -> Result<(), GridFull> {
        let key_at = |at: usize| row::first_row(self.rows.get(at..)?).map(|row| concat(&[row.key]));
        let Some(first) = key_at(0) else { return Ok(()) };
        let Some(last) = key_at(self.last_offset) else { return Ok(()) };

        let reference = writer.make(Kind::Pages, |out| Body::encode(&self.rows, out))?;
        if writer.maps_sectors {
            // Releases that know no sector maps know no stems either.
            self.hash_stems();
        }
        let filter = filter::build(&self.hashes);
        let counts = core::mem::take(&mut self.counts);
        let map = if writer.maps_sectors { self.sector_map() } else { SectorMap::default() };
        let entry = IndexEntry { reference, first, last, filter, counts, map };

        let index_bytes: usize = self.entries[self.indexed..].iter().map(IndexEntry::size).sum();
        if index_bytes + entry.size() > writer.shape.body_max() {
            self.close_index(writer)?;
        }
        self.entries.push(entry);

        self.rows.clear();
        self.hashes.clear();
        Ok(())
    }

    /// Replaces the hashes of the keys that have a stem with one hash for each stem.
    fn hash_stems(&mut self) {
        let mut rest = &self.rows[..];
        for hash in &mut self.hashes {
            let row = row::first_row(rest).expect("each hash has a row");
            *hash = filter::stem(row.key).map_or(*hash, filter::hash);
            rest = &rest[row.encoded_size()..];
        }
        self.hashes.dedup();
    }

    /// The sector map of the open block.
    fn sector_map(&self) -> SectorMap {
        let start = BLOCK_HEADER + Body::ROWS_OFFSET;
        let mut map = MapBuilder::new(start..start + self.rows.len());
        let mut rest = &self.rows[..];
        while let Some(row) = row::first_row(rest) {
            map.push(row.key, row.encoded_size());
            rest = &rest[row.encoded_size()..];
        }
        map.finish()
    }

    /// Queues all that is open: at most three blocks.
    pub(super) fn close(&mut self, writer: &mut Writer) -> Result<(), GridFull> {
        self.close_block(writer)?;
        self.close_index(writer)
    }

    fn close_index(&mut self, writer: &mut Writer) -> Result<(), GridFull> {
        let open = &self.entries[self.indexed..];
        if !open.is_empty() {
            let reference = writer.make(Kind::Index, |out| open.iter().for_each(|it| it.encode(out)))?;
            self.index.push(IndexRef { reference, entries: open.len() as u32 });
            self.indexed = self.entries.len();
        }
        Ok(())
    }

    /// Adds the blocks, which are now written, to the run that they follow.
    pub(super) fn install(mut self, run: &mut Run, writer: &mut Writer) {
        if let Some(replaced) = run.index.pop() {
            writer.release(&replaced.reference);
            run.entries.truncate(run.entries.len() - replaced.entries as usize);
        }

        if run.entries.capacity() < run.entries.len() + self.entries.len() {
            run.entries.reserve_exact(self.entries.len() + run.entries.len() / SPARE_SHARE);
        }
        run.entries.append(&mut self.entries);
        run.index.append(&mut self.index);
    }
}

/// A position in a run, with a copy of the rows that follow in its block.
#[derive(Debug, Default)]
pub(super) struct Cursor {
    /// The index entry of the next block.
    pub(super) entry: usize,
    rows: Vec<u8>,
    at: usize,
}

impl Cursor {
    pub(super) fn new(run: &Run, from: &[u8]) -> Self {
        Self { entry: run.entry_from(from), ..Self::default() }
    }

    pub(super) fn row(&self) -> Option<StoredRow<'_>> {
        row::first_row(&self.rows[self.at..])
    }

    /// Moves past the current row if it has this key.
    pub(super) fn skip(&mut self, key: &[u8]) {
        self.at += self.row().filter(|row| row.key == key).map_or(0, StoredRow::encoded_size);
    }

    /// The block that must be loaded before the next row is known.
    pub(super) fn wants<'a>(&self, run: &'a Run) -> Option<&'a IndexEntry> {
        run.entries.get(self.entry).filter(|_| self.row().is_none())
    }

    /// Takes the next block's rows from the key `from` on, as far as they have the prefix.
    pub(super) fn load(&mut self, run: &Run, body: Body<'_>, prefix: &[u8], from: &[u8]) {
        let from = from.max(&run.from);
        let start = body.partition_point(&|key| key < from);
        let end = body.partition_point_from(start, &|key| !is_past(key, prefix));

        self.rows.clear();
        self.rows.extend_from_slice(&body.rows[start..end]);
        self.entry += 1;
        self.at = 0;
    }
}

/// Whether a key follows all keys with a prefix.
pub(super) fn is_past(key: &[u8], prefix: &[u8]) -> bool {
    key[..key.len().min(prefix.len())] > *prefix
}
