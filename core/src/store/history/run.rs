//! Sorted runs of the LSM tree: messages ordered by room and sequence in immutable blocks, with an
//! index.
//!
//! Invariant: the index identifies exactly which block holds a message, so no read is wasted. It
//! has the first key of each block and each room's first sequence in the run.
//!
//! The index is stored in blocks and also kept in memory, where it takes 88 bytes per records block
//! and 12 per room, besides the sector maps. Layouts are in `docs/reference/grid-format.md`.

use alloc::vec::Vec;
use core::ops::Range;

use super::Key;
use super::extent::{self, Extent};
use super::record::{RECORD_HEAD, Record};
use super::rest::Rest;
use crate::prefetch::prefetch;
use crate::store::grid::block::{BLOCK_HEADER, BLOCK_REF, BlockRef, Kind};
use crate::store::grid::sector_map::SectorMap;
use crate::store::grid::writer::Writer;
use crate::store::grid::{GridFull, GridShape};
use crate::wire::codec::{Malformed, Reader};

/// The index entry of one records block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    pub reference: BlockRef,
    /// The key of the block's first message.
    pub first: Key,
    /// That message's time, in Unix nanoseconds.
    pub time: u64,
    pub records: u32,
}

/// Bytes of an encoded [`Entry`], without its sector map and its list of rooms.
pub const ENTRY: usize = BLOCK_REF + 4 + 8 + 8 + 4 + 4;
/// Bytes per room that starts in a block.
const START: usize = 4 + 8;
/// The entries on each side of a predicted block that are searched first.
const NEAR: usize = 2;

/// A reference to an index block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexRef {
    pub reference: BlockRef,
    /// The number of entries in the block.
    pub entries: u32,
}

/// A sorted run, represented by its in-memory index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Run {
    pub entries: Rest<Entry>,
    pub index: Vec<IndexRef>,
    /// The sector map of each entry.
    maps: Rest<SectorMap>,
    /// The encoded size of `maps`.
    map_bytes: usize,
    /// The run's rooms in ascending order. `firsts` has each room's first sequence.
    rooms: Rest<u32>,
    firsts: Rest<u64>,
    pub totals: Totals,
}

/// Statistics of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub records: u64,
    /// Bytes of the records.
    pub bytes: u64,
    pub last_time: u64,
    /// The number of the checkpoint whose cuts and erasures have been applied to the whole run.
    pub filtered: u64,
}

/// The position of `room` in strictly ascending `rooms`. Room numbers are dense, so interpolation lands on or near it.
fn find_room(rooms: &[u32], room: u32) -> Option<usize> {
    let above_first = u64::from(room.checked_sub(*rooms.first()?)?);
    let below_last = u64::from(rooms.last()?.checked_sub(room)?);
    let guess = (above_first * (rooms.len() as u64 - 1) / (above_first + below_last).max(1)) as usize;

    // Two rooms are at most as many positions apart as their numbers differ.
    let start = guess.saturating_sub(rooms[guess].saturating_sub(room) as usize);
    let end = guess.saturating_add(room.saturating_sub(rooms[guess]) as usize).min(rooms.len() - 1);
    rooms[start..=end].binary_search(&room).ok().map(|at| start + at)
}

impl Run {
    /// The room's first sequence in this run.
    #[must_use]
    pub fn first_of(&self, room: u32) -> Option<u64> {
        find_room(&self.rooms, room).map(|at| self.firsts[at])
    }

    /// The first key of each room in this run, in ascending order.
    pub(super) fn firsts(&self) -> impl Iterator<Item = Key> {
        self.rooms.iter().zip(self.firsts.iter()).map(|(room, seq)| Key { room: *room, seq: *seq })
    }

    /// The block that holds this key if the run does.
    #[must_use]
    pub fn find(&self, key: Key) -> Option<&Entry> {
        let at = self.entries.partition_point(|entry| entry.first <= key);
        self.entries.get(at.checked_sub(1)?)
    }

    /// The entries of the blocks that may hold keys in `from..=to`.
    #[must_use]
    pub fn between(&self, from: Key, to: Key) -> &[Entry] {
        self.entries.get(self.positions(from, to)).unwrap_or(&[])
    }

    fn positions(&self, from: Key, to: Key) -> Range<usize> {
        let start = self.entries.partition_point(|entry| entry.first <= from).saturating_sub(1);
        let end = self.entries.partition_point(|entry| entry.first <= to);
        start..end
    }

    /// The parts of blocks that may hold keys in `from..=to`.
    pub(super) fn extents(&self, from: Key, to: Key) -> impl Iterator<Item = Extent> {
        self.positions(from, to).map(move |at| self.extent(at, from, to))
    }

    /// The part with the keys in `from..=to` of the block that holds `key`.
    pub(super) fn extent_around(&self, key: Key, from: Key, to: Key) -> Option<Extent> {
        let at = self.entries_through(key).checked_sub(1)?;
        Some(self.extent(at, from, to))
    }

    /// The number of blocks that start at or before `key`.
    ///
    /// Most steps of a binary search miss the CPU cache, one after another. If the rooms have similar sizes, the room's
    /// position among them predicts the block, and the entries around that block can be loaded together.
    fn entries_through(&self, key: Key) -> usize {
        let entries = &self.entries[..];
        let has_begun = |entry: &Entry| entry.first <= key;
        let room_at = find_room(&self.rooms, key.room).unwrap_or(0);
        let guess = (room_at as u64 * entries.len() as u64 / self.rooms.len().max(1) as u64) as usize;

        let near = guess.saturating_sub(NEAR)..entries.len().min(guess + NEAR + 1);
        prefetch(&entries[near.clone()]);
        prefetch(self.maps.get(near.clone()).unwrap_or_default());

        let at = near.start + entries[near.clone()].partition_point(has_begun);
        if at > near.start && at < near.end { at } else { entries.partition_point(has_begun) }
    }

    fn extent(&self, at: usize, from: Key, to: Key) -> Extent {
        let bytes = self.maps.get(at).and_then(|map| extent::locate(map, from, to));
        Extent { reference: self.entries[at].reference, bytes }
    }

    fn push(&mut self, entry: Entry, map: SectorMap) {
        self.map_bytes += map.size();
        self.entries.push(entry);
        self.maps.push(map);
    }

    /// The last block that starts before `until` and no later than `time` in `from`'s room, but
    /// never one before the block that holds `from`.
    pub(super) fn find_since(&self, from: Key, time: u64, until: Key) -> Option<&Entry> {
        let is_before = |entry: &Entry| {
            let sooner = entry.first.room < from.room || entry.first.room == from.room && entry.time <= time;
            sooner && entry.first < until
        };
        let at = self.entries.partition_point(is_before);
        let last = at.checked_sub(1).and_then(|at| self.entries.get(at));
        last.into_iter().chain(self.find(from)).max_by_key(|entry| entry.first)
    }

    /// Bytes that the index takes in memory.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.entries.len() * size_of::<Entry>()
            + self.rooms.len() * START
            + self.index.len() * size_of::<IndexRef>()
            + self.maps.len() * size_of::<SectorMap>()
            + self.map_bytes
    }

    /// Encoded size of the index, in bytes.
    #[must_use]
    pub fn index_bytes(&self) -> usize {
        self.entries.len() * ENTRY + self.rooms.len() * START + self.map_bytes
    }

    /// All blocks of the run.
    pub fn references(&self) -> impl Iterator<Item = &BlockRef> {
        let index = self.index.iter().map(|index| &index.reference);
        index.chain(self.entries.iter().map(|entry| &entry.reference))
    }

    /// Drops the index blocks whose entries all precede entry `consumed`, passing each to `gone`.
    /// Returns the number of entries dropped.
    pub(super) fn prune(&mut self, consumed: usize, mut gone: impl FnMut(&BlockRef)) -> usize {
        let mut entries = 0;
        let mut blocks = 0;
        for index in &self.index {
            if entries + index.entries as usize > consumed {
                break;
            }
            entries += index.entries as usize;
            blocks += 1;
            gone(&index.reference);
        }
        self.index.drain(..blocks);
        self.entries.forget(entries);
        self.map_bytes -= self.maps[..entries].iter().map(SectorMap::size).sum::<usize>();
        self.maps.forget(entries);
        if entries > 0 {
            let first = self.entries.first().map_or(Key::END, |entry| entry.first);
            let rooms = self.rooms.partition_point(|room| *room < first.room);
            self.rooms.forget(rooms);
            self.firsts.forget(rooms);
            self.begin_with_first_entry();
        }
        entries
    }

    /// Records the first entry's key as the start of its room, since a partly consumed run may
    /// start mid-room.
    fn begin_with_first_entry(&mut self) {
        let Some(Entry { first, .. }) = self.entries.first() else { return };
        if self.rooms.first() == Some(&first.room) {
            self.firsts[0] = first.seq;
        } else {
            self.rooms.replace(0..0, [first.room]);
            self.firsts.replace(0..0, [first.seq]);
        }
    }

    /// Loads an index block that has `entries` entries. Blocks must be loaded in order. Fails if
    /// keys or rooms do not ascend.
    pub fn extend(&mut self, shape: &GridShape, body: &[u8], entries: u32) -> Result<(), Malformed> {
        let mut fields = Reader::new(body);
        for _ in 0..entries {
            let reference = BlockRef::decode(&mut fields, shape)?;
            let first = Key { room: fields.u32()?, seq: fields.u64()? };
            let time = fields.u64()?;
            let mut records = fields.u32()?;
            let map = SectorMap::decode_after(&mut records, &mut fields, shape)?;
            let starts = fields.u32()?;
            if self.entries.last().is_some_and(|last| last.first >= first) || records == 0 {
                return Err(Malformed);
            }
            self.push(Entry { reference, first, time, records }, map);
            for _ in 0..starts {
                let start = Key { room: fields.u32()?, seq: fields.u64()? };
                if start < first || self.rooms.last().is_some_and(|last| *last >= start.room) {
                    return Err(Malformed);
                }
                self.rooms.push(start.room);
                self.firsts.push(start.seq);
            }
        }
        self.begin_with_first_entry();
        fields.finish()
    }

    /// Appends entries in the format of an index block. The run's last entry ends before `until`.
    fn encode_entries(&self, entries: Range<usize>, until: Key, out: &mut Vec<u8>) {
        for at in entries {
            let entry = &self.entries[at];
            let starts = self.starts_in(at, until);
            entry.reference.encode(out);
            out.extend_from_slice(&entry.first.room.to_le_bytes());
            out.extend_from_slice(&entry.first.seq.to_le_bytes());
            out.extend_from_slice(&entry.time.to_le_bytes());
            self.maps[at].encode_after(entry.records, out);
            out.extend_from_slice(&(starts.len() as u32).to_le_bytes());
            for at in starts {
                out.extend_from_slice(&self.rooms[at].to_le_bytes());
                out.extend_from_slice(&self.firsts[at].to_le_bytes());
            }
        }
    }

    /// The range of `rooms` that start in the block of entry `at`.
    fn starts_in(&self, at: usize, until: Key) -> Range<usize> {
        let end = self.entries.get(at + 1).map_or(until, |next| next.first);
        self.starts(self.entries[at].first)..self.starts(end)
    }

    /// Replaces the records block `old` with `bodies`, one or two blocks with the same messages,
    /// and rewrites the index block that references it. Creates at most four blocks.
    ///
    /// `size` is the size of the old block's records, in bytes. Returns false if `old` is not in
    /// this run.
    pub fn replace(
        &mut self,
        old: &BlockRef,
        size: usize,
        bodies: &[Vec<u8>],
        writer: &mut Writer,
    ) -> Result<bool, GridFull> {
        let Some(first) = Records::new(&bodies[0]).next().map(|record| record.key()) else {
            return Ok(false);
        };
        let at = self.entries.partition_point(|entry| entry.first < first);
        if self.entries.get(at).is_none_or(|entry| entry.reference != *old) {
            return Ok(false);
        }
        let (mut group, mut start) = (0, 0);
        while start + self.index[group].entries as usize <= at {
            start += self.index[group].entries as usize;
            group += 1;
        }
        let mut entries = Vec::new();
        for body in bodies {
            let reference = writer.make(Kind::Records, |out| out.extend_from_slice(body))?;
            let records = Records::new(body).count() as u32;
            let first = Records::new(body).next().expect("no body is empty");
            entries.push(Entry { reference, first: first.key(), time: first.time, records });
            self.totals.bytes += body.len() as u64;
        }
        self.totals.bytes -= size as u64;
        writer.release(old);
        writer.release(&self.index[group].reference);
        let end = start + self.index[group].entries as usize + bodies.len() - 1;
        self.entries.replace(at..at + 1, entries);

        let maps: Vec<SectorMap> = bodies.iter().map(|body| extent::map_of(body, writer)).collect();
        self.map_bytes += maps.iter().map(SectorMap::size).sum::<usize>();
        self.map_bytes -= self.maps[at].size();
        self.maps.replace(at..at + 1, maps);

        let mut index = Vec::new();
        while start < end {
            let mut sizes = (start..end)
                .map(|at| ENTRY + self.maps[at].size() + START * self.starts_in(at, Key::END).len());
            let mut room = writer.shape.body_max();
            let fits = sizes.by_ref().take_while(|size| {
                room.checked_sub(*size).is_some_and(|left| {
                    room = left;
                    true
                })
            });
            let next = start + fits.count();
            let reference =
                writer.make(Kind::Index, |out| self.encode_entries(start..next, Key::END, out))?;
            index.push(IndexRef { reference, entries: (next - start) as u32 });
            start = next;
        }
        self.index.splice(group..=group, index);
        Ok(true)
    }

    /// The number of rooms that start before `key`.
    fn starts(&self, key: Key) -> usize {
        let at = self.rooms.partition_point(|room| *room < key.room);
        at + usize::from(self.rooms.get(at) == Some(&key.room) && self.firsts[at] < key.seq)
    }

    /// Encodes the run for the manifest. Its index must already be in blocks.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let Totals { records, bytes, last_time, filtered } = self.totals;
        for number in [records, bytes, last_time, filtered] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out.extend_from_slice(&(self.index.len() as u32).to_le_bytes());
        for index in &self.index {
            index.reference.encode(out);
            out.extend_from_slice(&index.entries.to_le_bytes());
        }
    }

    /// Decodes a run from the manifest. Its entries must then be [loaded](Self::extend) from its
    /// index blocks.
    pub fn decode(fields: &mut Reader<'_>, shape: &GridShape) -> Result<Self, Malformed> {
        let (records, bytes) = (fields.u64()?, fields.u64()?);
        let (last_time, filtered) = (fields.u64()?, fields.u64()?);
        let mut run = Self { totals: Totals { records, bytes, last_time, filtered }, ..Self::default() };
        for _ in 0..fields.u32()? {
            let (reference, entries) = (BlockRef::decode(fields, shape)?, fields.u32()?);
            if entries == 0 || entries as usize > shape.body_max() / ENTRY {
                return Err(Malformed);
            }
            run.index.push(IndexRef { reference, entries });
        }
        Ok(run)
    }
}

/// A run under construction, either within one checkpoint or over many as the output of a
/// compaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Builder {
    pub run: Run,
    /// The open block: space for its header, then records. Empty until the first record.
    payload: Vec<u8>,
    first: Key,
    time: u64,
    records: u32,
    /// Room of the last record.
    room: Option<u32>,
    /// The number of trailing entries that are not yet in a full index block, and their encoded
    /// size.
    open: usize,
    open_bytes: usize,
    /// The last index block holds open entries, and will be replaced by one that holds more.
    written: bool,
    /// Some open entries are in no index block yet.
    dirty: bool,
}

impl Builder {
    /// Wraps a run whose entries are not loaded yet. Call [`Self::resume`] before appending.
    #[must_use]
    pub fn unread(run: Run) -> Self {
        Self { run, ..Self::default() }
    }

    /// Continues building a run that was loaded from a checkpoint.
    #[must_use]
    pub fn resume(run: Run) -> Self {
        let open = run.index.last().map_or(0, |index| index.entries as usize);
        let written = open > 0;
        let mut tail = Vec::new();
        run.encode_entries(run.entries.len() - open..run.entries.len(), Key::END, &mut tail);
        let room = run.rooms.last().copied();
        Self { run, open, open_bytes: tail.len(), written, room, ..Self::default() }
    }

    /// Whether a record fits in the open block.
    #[must_use]
    pub fn fits(&self, record: &Record<'_>, shape: &GridShape) -> bool {
        self.payload.len().max(BLOCK_HEADER) + record.size() <= shape.payload_max()
    }

    /// Whether the open block is empty.
    #[must_use]
    pub fn is_at_boundary(&self) -> bool {
        self.records == 0
    }

    /// Appends the next record to the open block. Returns false if it does not fit.
    #[must_use]
    pub fn append(&mut self, record: &Record<'_>, shape: &GridShape) -> bool {
        let fits = self.fits(record, shape);
        if fits {
            self.push(record);
        }
        fits
    }

    /// Like [`Self::append`], but copies the record's existing encoding.
    #[must_use]
    pub fn copy(&mut self, record: &Record<'_>, encoded: &[u8], shape: &GridShape) -> bool {
        debug_assert_eq!(record.size(), encoded.len());
        let fits = self.fits(record, shape);
        if fits {
            self.count(record);
            self.payload.extend_from_slice(encoded);
        }
        fits
    }

    /// Appends the next record, which must [fit](Self::fits).
    pub fn push(&mut self, record: &Record<'_>) {
        self.count(record);
        record.encode(&mut self.payload);
    }

    fn count(&mut self, record: &Record<'_>) {
        if self.records == 0 {
            self.payload.resize(BLOCK_HEADER, 0);
            (self.first, self.time) = (record.key(), record.time);
        }
        if self.room != Some(record.room) {
            self.run.rooms.push(record.room);
            self.run.firsts.push(record.seq);
            self.room = Some(record.room);
        }
        self.records += 1;
        let totals = &mut self.run.totals;
        totals.records += 1;
        totals.bytes += record.size() as u64;
        totals.last_time = totals.last_time.max(record.time);
    }

    /// Queues the open block, and an index block if that is full: at most two blocks.
    pub fn close_block(&mut self, writer: &mut Writer) -> Result<(), GridFull> {
        if self.records == 0 {
            return Ok(());
        }
        let starts = self.run.rooms.len() - self.run.starts(self.first);
        let map = extent::map_of(&self.payload[BLOCK_HEADER..], writer);
        let size = ENTRY + map.size() + START * starts;
        if self.open_bytes + size > writer.shape.body_max() {
            self.write_index(writer)?;
            (self.open, self.open_bytes, self.written) = (0, 0, false);
        }
        let reference = writer.make_of(Kind::Records, &mut self.payload)?;
        let Self { first, time, records, .. } = *self;
        self.run.push(Entry { reference, first, time, records }, map);
        self.open += 1;
        self.open_bytes += size;
        self.dirty = true;
        (self.first, self.time, self.records) = (Key::MIN, 0, 0);
        Ok(())
    }

    /// Queues the open block and the end of the index, as a checkpoint requires: at most three
    /// blocks.
    pub fn close(&mut self, writer: &mut Writer) -> Result<(), GridFull> {
        self.close_block(writer)?;
        self.write_index(writer)
    }

    fn write_index(&mut self, writer: &mut Writer) -> Result<(), GridFull> {
        if !self.dirty {
            return Ok(());
        }
        if self.written {
            let old = self.run.index.pop().expect("the end of the index was written");
            writer.release(&old.reference);
        }
        let from = self.run.entries.len() - self.open;
        let until = if self.records == 0 { Key::END } else { self.first };
        let reference = writer
            .make(Kind::Index, |out| self.run.encode_entries(from..self.run.entries.len(), until, out))?;
        self.run.index.push(IndexRef { reference, entries: self.open as u32 });
        (self.dirty, self.written) = (false, true);
        Ok(())
    }
}

/// An iterator over the records in a block body. It stops at the first malformed record.
#[derive(Clone, Debug)]
pub struct Records<'a> {
    fields: Reader<'a>,
}

impl<'a> Records<'a> {
    #[must_use]
    pub fn new(body: &'a [u8]) -> Self {
        Self { fields: Reader::new(body) }
    }

    /// Skips `bytes` bytes, which must end at the start of a record.
    pub(super) fn skip_bytes(mut self, bytes: usize) -> Result<Self, Malformed> {
        self.fields.take(bytes)?;
        Ok(self)
    }

    /// Skips the records before `key` without decoding them.
    pub(super) fn skip_before(mut self, key: Key) -> Result<Self, Malformed> {
        while let Some(size) = Record::size_if_before(self.fields.rest(), key) {
            self.fields.take(size)?;
        }
        Ok(self)
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Record<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        (self.fields.rest().len() >= RECORD_HEAD).then(|| Record::decode(&mut self.fields).ok()).flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::super::record::State;
    use super::*;
    use crate::store::grid::block;
    use crate::store::grid::free_set::FreeSet;
    use crate::store::testing::{Disk, drain};
    use crate::wire::entry::Digest;
    use alloc::vec;
    use proptest::prelude::*;

    const SHAPE: GridShape = GridShape { offset: 0, block_sectors: 2, blocks_max: 500, step: 1 };

    fn read_back(run: &Run, disk: &Disk) -> Run {
        let mut bytes = Vec::new();
        run.encode(&mut bytes);
        let mut fields = Reader::new(&bytes);
        let mut again = Run::decode(&mut fields, &SHAPE).unwrap();
        fields.finish().unwrap();
        for index in again.index.clone() {
            let payload = &disk[&index.reference.address];
            let block = block::check(&SHAPE, &index.reference, payload).unwrap();
            again.extend(&SHAPE, block.body, index.entries).unwrap();
        }
        again
    }

    proptest! {
        #[test]
        fn interpolation_finds_the_same_rooms_as_a_binary_search(rooms in prop::collection::btree_set(0u32..200, 0..100)) {
            let rooms = Vec::from_iter(rooms);
            for room in (0..=200).chain([u32::MAX]) {
                prop_assert_eq!(find_room(&rooms, room), rooms.binary_search(&room).ok());
            }
        }

        /// A run built over several checkpoints, and reloaded from each, behaves like one built at
        /// once.
        #[test]
        fn a_run_round_trips_and_finds_every_message(
            sizes in prop::collection::vec((0u32..3, 0usize..1500, any::<bool>()), 1..80),
        ) {
            let (mut writer, mut disk) = (Writer::new(SHAPE, FreeSet::new(500), 8), Disk::new());
            let mut builder = Builder::default();
            let mut keys = Vec::new();
            let (mut room, mut seq) = (0, 0);
            for (time, (skip, size, is_end)) in sizes.iter().enumerate() {
                (room, seq) = if *skip > 0 { (room + skip, 5) } else { (room, seq + 1) };
                let content = vec![7; *size];
                writer.maps_sectors = size % 3 > 0;
                let record = Record {
                    room, seq, time: time as u64, parent: 0, chain: Digest::ZERO, state: State::Whole,
                    meta: &[], content: &content,
                };
                if !builder.fits(&record, &SHAPE) {
                    builder.close_block(&mut writer).unwrap();
                }
                builder.push(&record);
                keys.push(record.key());
                if *is_end {
                    builder.close(&mut writer).unwrap();
                    drain(&mut writer, &mut disk);
                    let resumed = Builder::resume(read_back(&builder.run, &disk));
                    prop_assert_eq!(&resumed.run, &builder.run);
                    prop_assert_eq!((resumed.open, resumed.open_bytes), (builder.open, builder.open_bytes));
                    builder = resumed;
                    writer.begin(1);
                }
                drain(&mut writer, &mut disk);
            }
            builder.close(&mut writer).unwrap();
            drain(&mut writer, &mut disk);
            let run = read_back(&builder.run, &disk);
            prop_assert_eq!(run.totals.records as usize, keys.len());
            let mut found = Vec::new();
            for entry in run.entries.iter() {
                let block = block::check(&SHAPE, &entry.reference, &disk[&entry.reference.address]).unwrap();
                let records: Vec<_> = Records::new(block.body).map(|record| record.key()).collect();
                prop_assert_eq!(records.len(), entry.records as usize);
                for key in &records {
                    prop_assert_eq!(&run.entries[run.entries_through(*key) - 1], entry);
                    prop_assert_eq!(run.find(*key).map(|found| found.first), Some(entry.first));
                    if let Some(bytes) = run.extent_around(*key, *key, *key).unwrap().bytes {
                        let part = &disk[&entry.reference.address][bytes];
                        prop_assert!(Records::new(part).any(|record| record.key() == *key));
                    }
                }
                found.extend(records);
            }
            prop_assert_eq!(&found, &keys);
            for room in 0..room + 2 {
                let first = keys.iter().find(|key| key.room == room).map(|key| key.seq);
                prop_assert_eq!(run.first_of(room), first);
            }
            // The run references exactly the allocated blocks, so none has leaked.
            let mut addresses: Vec<_> = run.references().map(|reference| reference.address).collect();
            addresses.sort_unstable();
            prop_assert!(writer.free.referenced().eq(addresses));
        }

        #[test]
        fn decoding_an_index_from_arbitrary_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..300), entries in 0u32..4) {
            let mut run = Run::default();
            let _ = run.extend(&SHAPE, &bytes, entries);
            let _ = Run::decode(&mut Reader::new(&bytes), &SHAPE);
            Records::new(&bytes).for_each(drop);
        }
    }
}
