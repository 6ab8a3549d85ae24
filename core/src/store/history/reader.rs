//! Reads of a room's history, from the memtables and the runs.
//!
//! Invariant: a page has no gaps. It yields consecutive messages between the room's first and last
//! sequence, or reports the block it needs. A page stores only its position and looks up the next
//! message each time it resumes, so compaction between two reads does not affect it.
//!
//! A page's messages are contiguous in each run that it crosses, so per run it reads at most one
//! block more than they fill.

use core::cmp::Reverse;
use core::ops::Range;

use smallvec::SmallVec;

use super::Key;
use super::extent::Extent;
use super::memtable::Memtable;
use super::record::{Record, State};
use super::run::Records;
use super::tree::{Segments, Tree};
use crate::prefetch::prefetch;
use crate::store::grid::GridShape;
use crate::store::grid::block::{self, Block, BlockRef, Kind};
use crate::store::grid::cache::Cache;
use crate::store::layout::PAYLOAD;
use crate::wire::codec::Malformed;
use crate::wire::entry::Digest;

/// A source of verified blocks.
pub trait Blocks {
    /// The payload with this address and digest, if it is available.
    fn get(&mut self, reference: &BlockRef) -> Option<&[u8]>;

    /// The offset, in the body of a records block, of a record before which all keys are less than
    /// the given key. A source without an index of the block returns zero.
    fn offset_before(&self, _: &BlockRef, _: Key) -> usize {
        0
    }

    /// A hint from a read that is missing a block: it will need this one too, unless it ends early.
    /// This lets the source fetch them together.
    fn expect(&mut self, _: &BlockRef) {}

    /// A range of the payload, if that range is available. A source may have it without the rest of the block.
    fn get_part(&mut self, reference: &BlockRef, bytes: Range<usize>) -> Option<&[u8]> {
        Some(self.get(reference)?.get(bytes).unwrap_or_default())
    }

    /// Like [`Self::expect`], for a range of the payload.
    fn expect_part(&mut self, reference: &BlockRef, _: Range<usize>) {
        self.expect(reference);
    }
}

impl Blocks for Cache {
    fn get(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        Self::get(self, reference)
    }
}

/// A source with no blocks, for in-memory histories and for tests of reads that must wait.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoBlocks;

impl Blocks for NoBlocks {
    fn get(&mut self, _: &BlockRef) -> Option<&[u8]> {
        None
    }
}

/// A read-only view of all history.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    pub shape: &'a GridShape,
    pub tree: &'a Tree,
    /// The memtables, newest last.
    pub memory: [&'a Memtable; 2],
    /// Erased messages whose content may still be stored and must be hidden. Each slice is sorted.
    pub erased: [&'a [Key]; 2],
}

/// How a read ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The page is complete, or the sink asked to stop.
    Done,
    /// This block is needed.
    Needs(BlockRef),
}

impl<'a> View<'a> {
    fn in_memory(&self, key: Key) -> Option<Record<'a>> {
        self.memory.iter().rev().find_map(|table| table.get(key))
    }

    fn hides(&self, record: &Record<'_>) -> bool {
        record.state == State::Whole
            && self.erased.iter().any(|keys| keys.binary_search(&record.key()).is_ok())
    }
}

fn records<'a>(shape: &GridShape, reference: &BlockRef, payload: &'a [u8]) -> Result<Records<'a>, Malformed> {
    match block::parse_verified(shape, reference.address, payload)? {
        Block { kind: Kind::Records, body, .. } => Ok(Records::new(body)),
        _ => Err(Malformed),
    }
}

/// The records of an extent, beginning at or before `from`. `None` if they are not available.
fn records_in<'a>(
    shape: &GridShape,
    extent: &Extent,
    from: Key,
    blocks: &'a mut dyn Blocks,
) -> Result<Option<Records<'a>>, Malformed> {
    let Extent { reference, bytes } = extent;
    if let Some(bytes) = bytes {
        let Some(part) = blocks.get_part(reference, bytes.clone()) else { return Ok(None) };
        // Each record's header locates the next, so the search for `from` would wait for one cache miss after another.
        prefetch(&part[..part.len().min(PAYLOAD)]);
        return Ok(Some(Records::new(part)));
    }

    let offset = blocks.offset_before(reference, from);
    blocks.get(reference).map(|payload| records(shape, reference, payload)?.skip_bytes(offset)).transpose()
}

/// A resumable scan over a room's messages, in either direction.
#[derive(Clone, Debug)]
pub struct Page {
    room: u32,
    /// The next sequence to yield.
    next: u64,
    first: u64,
    last: u64,
    direction: Direction,
    left: u32,
    /// The number of blocks examined so far.
    pub blocks: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Toward newer messages.
    Up,
    /// Toward older messages.
    Down,
}

impl Page {
    /// Creates a scan of up to `limit` messages starting at `from`, restricted to the sequences
    /// `first..=last`.
    #[must_use]
    pub fn new(room: u32, from: u64, direction: Direction, limit: u32, first: u64, last: u64) -> Self {
        let next = match direction {
            Direction::Up => from.max(first),
            Direction::Down => from.min(last),
        };
        Self { room, next, first, last, direction, left: limit, blocks: 0 }
    }

    /// The sequence at which the next page starts, or `None` at the end of history.
    #[must_use]
    pub fn next(&self) -> Option<u64> {
        (self.first..=self.last).contains(&self.next).then_some(self.next)
    }

    /// Yields messages to `sink` until the page is complete, `sink` returns false or a block is
    /// unavailable. Fails with [`Malformed`] if a block contradicts the index.
    pub fn go_on(
        &mut self,
        view: &View<'_>,
        blocks: &mut dyn Blocks,
        sink: &mut dyn FnMut(&Record<'_>) -> bool,
    ) -> Result<Ended, Malformed> {
        let mut segments = Segments::new();
        loop {
            let Some(seq) = self.next().filter(|_| self.left > 0) else { return Ok(Ended::Done) };
            let key = Key { room: self.room, seq };
            if let Some(record) = view.in_memory(key) {
                if !self.show(view, &record, sink) {
                    return Ok(Ended::Done);
                }
                continue;
            }

            // One search of the runs serves all blocks of the page.
            if segments.is_empty() {
                segments = view.tree.segments_between(self.room, self.lowest_wanted(), self.highest_wanted());
            }
            let begun = segments.iter().filter(|segment| segment.first <= seq);
            let segment = begun.min_by_key(|segment| Reverse(segment.first)).ok_or(Malformed)?;

            let from = Key { seq: segment.first.max(self.lowest_wanted()), ..key };
            let to = Key { seq: self.highest_wanted(), ..key };
            let extent = segment.run.extent_around(key, from, to).ok_or(Malformed)?;
            let Some(records) = records_in(view.shape, &extent, from, blocks)? else {
                self.expect(view, blocks);
                return Ok(Ended::Needs(extent.reference));
            };

            self.blocks += 1;
            if !self.take(view, records.skip_before(from)?, sink)? {
                return Ok(Ended::Done);
            }
        }
    }

    /// The lowest sequence that the rest of an incomplete page can have.
    fn lowest_wanted(&self) -> u64 {
        match self.direction {
            Direction::Up => self.next,
            Direction::Down => self.next.saturating_sub(u64::from(self.left) - 1).max(self.first),
        }
    }

    /// The highest sequence that the rest of an incomplete page can have.
    fn highest_wanted(&self) -> u64 {
        match self.direction {
            Direction::Up => self.next.saturating_add(u64::from(self.left) - 1).min(self.last),
            Direction::Down => self.next,
        }
    }

    /// Passes the blocks that hold the rest of the page to [`Blocks::expect`], in the order they
    /// are needed.
    pub fn expect(&self, view: &View<'_>, blocks: &mut dyn Blocks) {
        if self.next().is_none() || self.left == 0 {
            return;
        }
        let low = self.lowest_wanted();
        let high = self.highest_wanted();

        // Messages in a memtable are read from there, even if the newest run has them too.
        let in_memory = view.memory.iter().find_map(|table| table.first(self.room));
        let high = in_memory.map_or(high, |first| high.min(first - 1));
        let mut holders = view.tree.extents(self.room, low, high);
        if self.direction == Direction::Down {
            holders.reverse();
        }
        holders.iter().for_each(|extent| extent.announce(blocks));
    }

    /// Yields the page's messages in `records`, which begin with the lowest. Returns whether
    /// the sink wants more. Fails if the block lacks the next message.
    fn take(
        &mut self,
        view: &View<'_>,
        records: Records<'_>,
        sink: &mut dyn FnMut(&Record<'_>) -> bool,
    ) -> Result<bool, Malformed> {
        let (room, next) = (self.room, self.next);
        let of_room = records.take_while(|record| record.room == room);
        let mut found = false;
        match self.direction {
            Direction::Up => {
                for record in of_room {
                    if record.seq != self.next || self.left == 0 || self.next > self.last {
                        break;
                    }
                    found = true;
                    if !self.show(view, &record, sink) {
                        return Ok(false);
                    }
                }
            }
            Direction::Down => {
                let up_to: SmallVec<Record<'_>, 4> =
                    of_room.take_while(|record| record.seq <= next).collect();
                for record in up_to.iter().rev() {
                    if record.seq != self.next || self.left == 0 || self.next < self.first {
                        break;
                    }
                    found = true;
                    if !self.show(view, record, sink) {
                        return Ok(false);
                    }
                }
            }
        }
        if found { Ok(true) } else { Err(Malformed) }
    }

    /// Yields a message, without its content if it was erased.
    fn show(
        &mut self,
        view: &View<'_>,
        record: &Record<'_>,
        sink: &mut dyn FnMut(&Record<'_>) -> bool,
    ) -> bool {
        let more = if view.hides(record) {
            let digest = Digest::of(record.content);
            sink(&record.to_erased(&digest))
        } else {
            sink(record)
        };
        self.next = match self.direction {
            Direction::Up => self.next + 1,
            Direction::Down => self.next - 1,
        };
        self.left -= 1;
        more
    }
}

/// A resumable search for a room's first message at or after a given time.
#[derive(Clone, Copy, Debug)]
pub struct Seek {
    room: u32,
    time: u64,
    last: u64,
    /// Sequences below this are known to be too old or are not retained.
    from: u64,
}

/// The result of a [`Seek`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sought {
    /// The first sequence at or after the time, or `last + 1` if there is none yet.
    Seq(u64),
    /// This block is needed. A seek needs one block, or up to three while the room is being
    /// compacted.
    Needs(BlockRef),
}

impl Seek {
    /// Creates a search for `time`, in Unix nanoseconds, among the sequences `first..=last`.
    #[must_use]
    pub fn new(room: u32, time: u64, first: u64, last: u64) -> Self {
        Self { room, time, last, from: first }
    }

    pub fn look(&mut self, view: &View<'_>, blocks: &mut dyn Blocks) -> Result<Sought, Malformed> {
        let clamp = |seq: u64| Ok(Sought::Seq(seq.min(self.last + 1)));
        loop {
            let from = Key { room: self.room, seq: self.from };
            let Some(entry) = view.tree.find_since(from, self.time) else { break };
            if entry.first == from && entry.time >= self.time {
                return clamp(self.from);
            }
            let Some(payload) = blocks.get(&entry.reference) else {
                return Ok(Sought::Needs(entry.reference));
            };
            let of_room = records(view.shape, &entry.reference, payload)?;
            let mut of_room = of_room.filter(|record| record.key() >= from && record.room == self.room);
            // Find the first match in this block, or else continue after the block's last record of
            // the room.
            let found = of_room.by_ref().find(|record| record.time >= self.time);
            if let Some(found) = found {
                return clamp(found.seq);
            }
            let of_room = records(view.shape, &entry.reference, payload)?;
            let last =
                of_room.filter(|record| record.room == self.room).last().map_or(0, |record| record.seq);
            if last < self.from {
                break;
            }
            self.from = last + 1;
        }
        let found = view.memory.iter().find_map(|table| table.first_since(self.room, self.time));
        clamp(found.unwrap_or(self.last + 1).max(self.from))
    }
}
