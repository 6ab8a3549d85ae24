//! The page log, which tracks the block that holds the newest copy of each table page.
//!
//! Invariant: blocks are listed in the order they were written, and the newest copy of a page wins.
//! A checkpoint therefore needs no page table: it lists its blocks, and each block lists its pages.
//!
//! When the blocks have space for more than twice the live pages, plus some slack, the block with
//! the fewest live pages is emptied. Those pages are rewritten together with the dirty ones.

use alloc::vec::Vec;

use super::Pages;
use crate::store::grid::block::{BLOCK_REF, BlockRef, Kind};
use crate::store::grid::writer::Writer;
use crate::store::grid::{GridFull, GridShape};
use crate::wire::codec::{Malformed, Reader};

/// The block number of a page that was never written and is still all zeros.
const NEVER: u64 = 0;
/// It is added to the block number of a page that the current checkpoint has yet to write again.
const OUTDATED: u64 = 1 << 63;
/// The number of new blocks for which stored copies are read at once.
const BLOCKS_AHEAD: usize = 2;

/// The pages that share an allocation in [`BlockNumbers`].
const CHUNK_PAGES: usize = 256;

/// The number of the block that holds each page's newest copy. Most pages of a large shard are never written.
#[derive(Debug, Default)]
struct BlockNumbers(Vec<Vec<u64>>);

impl BlockNumbers {
    /// The block of a page's live copy.
    fn get(&self, page: u32) -> u64 {
        Some(self.flagged(page)).filter(|number| number & OUTDATED == 0).unwrap_or(NEVER)
    }

    fn flagged(&self, page: u32) -> u64 {
        let chunk = self.0.get(page as usize / CHUNK_PAGES);
        chunk.and_then(|chunk| chunk.get(page as usize % CHUNK_PAGES)).copied().unwrap_or(NEVER)
    }

    fn set(&mut self, page: u32, number: u64) {
        let at = page as usize / CHUNK_PAGES;
        self.0.resize_with(self.0.len().max(at + 1), Vec::new);
        self.0[at].resize(CHUNK_PAGES, NEVER);
        self.0[at][page as usize % CHUNK_PAGES] = number;
    }
}

/// The blocks that hold table pages, oldest first.
#[derive(Debug)]
pub struct PageLog {
    /// Pages per block.
    capacity: usize,
    /// Sorted by block number, a counter that is local to this process.
    blocks: Vec<PageBlock>,
    next_number: u64,
    block_of_page: BlockNumbers,
    /// The number of pages that have a live copy in a block.
    copies: usize,
    /// The pages to write for the current checkpoint. `done` counts those already in blocks.
    list: Vec<u32>,
    done: usize,
    drops_old_copies: bool,
    /// The previous copies of the next pages to write, for their evicted rows.
    carried: Vec<CarriedPage>,
}

#[derive(Debug)]
struct CarriedPage {
    page: u32,
    bytes: Vec<u8>,
}

#[derive(Clone, Debug)]
struct PageBlock {
    number: u64,
    reference: BlockRef,
    pages: Vec<u32>,
    /// How many of `pages` are the newest copy.
    live: usize,
}

/// Extra blocks tolerated before emptying starts, so that a small state is not rewritten
/// repeatedly.
const SLACK: usize = 4;

impl PageLog {
    /// The number of pages that fit in a block of this shape.
    #[must_use]
    pub fn capacity(shape: &GridShape, page_bytes: usize) -> usize {
        (shape.body_max() - 4) / (page_bytes + 4)
    }

    /// Creates an empty page log.
    ///
    /// # Panics
    /// If a page does not fit in a block. Callers validate shapes when they read them.
    #[must_use]
    pub fn new(shape: &GridShape, pages: &Pages) -> Self {
        let capacity = Self::capacity(shape, pages.page_bytes());
        assert!(capacity > 0, "a block holds a page");
        Self {
            capacity,
            blocks: Vec::new(),
            next_number: NEVER + 1,
            block_of_page: BlockNumbers::default(),
            copies: 0,
            list: Vec::with_capacity(pages.len()),
            done: 0,
            drops_old_copies: false,
            carried: Vec::new(),
        }
    }

    /// Ends an interval: selects the pages to write for its checkpoint and captures them.
    pub fn freeze(&mut self, pages: &mut Pages) {
        assert!(self.is_done(), "the previous checkpoint is complete");
        self.done = 0;
        pages.take_dirty(&mut self.list);
        for at in 0..self.list.len() {
            self.forget(self.list[at]);
        }
        if core::mem::take(&mut self.drops_old_copies) {
            for at in 0..self.blocks.len() {
                if self.blocks[at].live < self.blocks[at].pages.len() {
                    self.empty(at);
                }
            }
        }
        // The dirty pages add blocks, so older blocks may have to be emptied.
        self.empty_excess_blocks();
        self.list.iter().for_each(|page| pages.capture(*page));
    }

    /// Has the next checkpoint release every block with an outdated copy of a page.
    pub(crate) fn drop_old_copies(&mut self) {
        self.drops_old_copies = true;
    }

    /// Lists the live pages of a block for rewriting.
    fn empty(&mut self, at: usize) {
        let number = self.blocks[at].number;
        let emptied = core::mem::take(&mut self.blocks[at].pages);
        for page in &emptied {
            if self.block_of_page.get(*page) == number {
                self.forget(*page);
                self.list.push(*page);
            }
        }
        self.blocks[at].pages = emptied;
    }

    /// Empties the blocks beyond the limit: those with the fewest live pages, and among equals the oldest.
    fn empty_excess_blocks(&mut self) {
        let limit = 2 * (self.copies + self.list.len()).div_ceil(self.capacity) + SLACK;
        let mut kept = self.blocks.iter().filter(|block| block.live > 0).count();

        // Emptying a block changes no other, so one pass for each count finds them in order.
        for live in 1..=self.capacity {
            for at in 0..self.blocks.len() {
                if kept + self.list.len().div_ceil(self.capacity) <= limit {
                    return;
                }
                if self.blocks[at].live == live {
                    self.empty(at);
                    kept -= 1;
                }
            }
        }
    }

    /// Marks the page's stored copy as dead, because a newer one replaces it.
    fn forget(&mut self, page: u32) {
        let number = self.block_of_page.get(page);
        if number != NEVER {
            self.block_of_page.set(page, number | OUTDATED);
            let at = self.blocks.partition_point(|block| block.number < number);
            self.blocks[at].live -= 1;
            self.copies -= 1;
        }
    }

    /// Whether all pages of the current checkpoint are in blocks.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.done == self.list.len()
    }

    /// The number of blocks still to create.
    #[must_use]
    pub fn left(&self) -> usize {
        (self.list.len() - self.done).div_ceil(self.capacity)
    }

    /// The block that last stored a page. It stays in use until a later block has the page.
    fn block_with(&self, page: u32) -> &PageBlock {
        let number = self.block_of_page.flagged(page) & !OUTDATED;
        let at = self.blocks.binary_search_by_key(&number, |block| block.number);
        &self.blocks[at.expect("a page with evicted rows is in a block")]
    }

    pub(crate) fn stored_in(&self, page: u32) -> &BlockRef {
        &self.block_with(page).reference
    }

    /// A page's bytes in the payload of [its block](Self::stored_in), which ends with the pages.
    pub(crate) fn stored_copy<'a>(&self, page: u32, payload: &'a [u8], pages: &Pages) -> Option<&'a [u8]> {
        let from_end = self.block_with(page).pages.iter().rev().position(|other| *other == page)?;
        payload.rchunks_exact(pages.page_bytes()).nth(from_end)
    }

    fn carried_copy(&self, page: u32) -> &[u8] {
        self.carried.iter().find(|copy| copy.page == page).map_or(&[], |copy| &copy.bytes)
    }

    /// The pages of the next blocks whose stored copies have yet to be [given](Self::give).
    fn incomplete_pages(&self, pages: &Pages, blocks: usize) -> Vec<u32> {
        let next = self.list[self.done..].iter().copied().take(blocks * self.capacity);
        next.filter(|page| pages.needs_stored_copy(*page) && self.carried_copy(*page).is_empty()).collect()
    }

    /// Whether the next block has all its rows.
    pub(crate) fn can_advance(&self, pages: &Pages) -> bool {
        self.incomplete_pages(pages, 1).is_empty()
    }

    /// The blocks with the evicted rows of the next pages.
    pub(crate) fn wanted(&self, pages: &Pages) -> Vec<&BlockRef> {
        let mut wanted = Vec::new();
        for page in self.incomplete_pages(pages, BLOCKS_AHEAD) {
            if !wanted.contains(&self.stored_in(page)) {
                wanted.push(self.stored_in(page));
            }
        }
        wanted
    }

    /// An estimate of the blocks that the remaining pages will want.
    pub(crate) fn reads_expected(&self, pages: &Pages) -> usize {
        let incomplete = self.incomplete_pages(pages, self.left());
        incomplete.chunk_by(|one, next| self.stored_in(*one) == self.stored_in(*next)).count()
    }

    /// Supplies a [wanted](Self::wanted) block.
    pub(crate) fn give(
        &mut self,
        reference: &BlockRef,
        payload: &[u8],
        pages: &Pages,
    ) -> Result<(), Malformed> {
        for page in self.incomplete_pages(pages, BLOCKS_AHEAD) {
            if self.stored_in(page) == reference {
                let bytes = self.stored_copy(page, payload, pages).ok_or(Malformed)?.to_vec();
                self.carried.push(CarriedPage { page, bytes });
            }
        }
        Ok(())
    }

    /// Creates the next block. Fails if the grid is full.
    pub fn advance(&mut self, pages: &mut Pages, writer: &mut Writer) -> Result<(), GridFull> {
        let end = (self.done + self.capacity).min(self.list.len());
        let part = &self.list[self.done..end];
        let reference = writer.make(Kind::Pages, |out| {
            out.extend_from_slice(&(part.len() as u32).to_le_bytes());
            part.iter().for_each(|page| out.extend_from_slice(&page.to_le_bytes()));
            part.iter().for_each(|page| pages.write(*page, self.carried_copy(*page), out));
        })?;
        self.carried.retain(|copy| !part.contains(&copy.page));

        let number = self.next_number;
        self.next_number += 1;
        part.iter().for_each(|page| self.block_of_page.set(*page, number));
        self.copies += part.len();
        self.blocks.push(PageBlock { number, reference, pages: part.to_vec(), live: part.len() });
        self.done = end;
        Ok(())
    }

    /// Releases the blocks that have no live pages, at the end of checkpoint work.
    pub fn install(&mut self, writer: &mut Writer) {
        self.blocks.retain(|block| {
            if block.live == 0 {
                writer.release(&block.reference);
            }
            block.live > 0
        });
    }

    #[must_use]
    pub fn blocks(&self) -> usize {
        self.blocks.len()
    }

    /// All page blocks, oldest first.
    pub fn references(&self) -> impl Iterator<Item = &BlockRef> {
        self.blocks.iter().map(|block| &block.reference)
    }

    /// Encodes the list of blocks for the manifest.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&(self.blocks.len() as u32).to_le_bytes());
        self.blocks.iter().for_each(|block| block.reference.encode(out));
    }

    /// Decodes the list of blocks in a manifest. [Load](Self::load) each of them in this order.
    pub fn decode(fields: &mut Reader<'_>, shape: &GridShape) -> Result<Vec<BlockRef>, Malformed> {
        let blocks = fields.u32()? as usize;
        if blocks > fields.rest().len() / BLOCK_REF {
            return Err(Malformed);
        }
        (0..blocks).map(|_| BlockRef::decode(fields, shape)).collect()
    }

    /// Loads a page block of a checkpoint into `pages`.
    pub fn load(&mut self, reference: BlockRef, body: &[u8], pages: &mut Pages) -> Result<(), Malformed> {
        let mut fields = Reader::new(body);
        let count = fields.u32()? as usize;
        if count == 0 || count > self.capacity {
            return Err(Malformed);
        }
        let mut held = Vec::with_capacity(count);
        for _ in 0..count {
            held.push(fields.u32()?);
        }
        let known = |page: &u32| (*page as usize) < pages.len();
        if !held.iter().all(known) || fields.rest().len() != count * pages.page_bytes() {
            return Err(Malformed);
        }
        let number = self.next_number;
        self.next_number += 1;
        for page in &held {
            // A page listed twice in one block would be marked dead twice.
            if self.block_of_page.get(*page) == number {
                return Err(Malformed);
            }
            self.forget(*page);
            self.block_of_page.set(*page, number);
            self.copies += 1;
            pages.load(*page, fields.take(pages.page_bytes())?);
        }
        self.blocks.push(PageBlock { number, reference, pages: held, live: count });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Packing, TableShape};
    use super::*;
    use crate::store::grid::block;
    use crate::store::grid::free_set::FreeSet;
    use crate::store::testing::{Disk, drain};
    use crate::wire::entry::Digest;
    use proptest::prelude::*;

    const SHAPE: GridShape = GridShape { offset: 0, block_sectors: 1, blocks_max: 200, step: 1 };
    const TABLES: [TableShape; 2] =
        [TableShape { slot_bytes: 40, slots: 300 }, TableShape { slot_bytes: 300, slots: 20 }];
    /// Seven slots or one to a page, ten pages to a block.
    const PAGE: usize = 380;

    fn read_back(log: &PageLog, disk: &Disk) -> (Pages, PageLog) {
        let mut pages = Pages::new(PAGE, &TABLES);
        let mut again = PageLog::new(&SHAPE, &pages);
        for reference in log.references() {
            let block = block::check(&SHAPE, reference, &disk[&reference.address]).unwrap();
            again.load(*reference, block.body, &mut pages).unwrap();
        }
        (pages, again)
    }

    proptest! {
        /// Changes made while a checkpoint is written do not appear in it.
        #[test]
        fn a_checkpoint_has_the_pages_as_they_were_at_its_op(
            steps in prop::collection::vec((0usize..2, any::<u32>(), any::<u8>(), 0u8..12), 1..600),
            plain_pages in 0u32..30,
        ) {
            let mut pages = Pages::with_packing(PAGE, &TABLES, Packing { tables: 1, plain_pages, ..Packing::NONE });
            let mut log = PageLog::new(&SHAPE, &pages);
            let (mut writer, mut disk) = (Writer::new(SHAPE, FreeSet::new(200), 3), Disk::new());
            let mut frozen = pages.bytes().to_vec();
            let mut is_settled = true;
            for (table, slot, value, what) in steps {
                let slot = slot % TABLES[table].slots;
                match what {
                    0 if is_settled => {
                        frozen = pages.bytes().to_vec();
                        log.freeze(&mut pages);
                        writer.begin(1);
                        is_settled = false;
                    }
                    1..4 if !log.is_done() => log.advance(&mut pages, &mut writer).unwrap(),
                    _ => pages.slot_mut(table, slot).fill(value),
                }
                drain(&mut writer, &mut disk);
                if !is_settled && log.is_done() {
                    is_settled = true;
                    log.install(&mut writer);
                    prop_assert_eq!(pages.saved(), 0);
                    let (read, again) = read_back(&log, &disk);
                    prop_assert!(read.bytes() == frozen);
                    let live = |log: &PageLog| log.blocks.iter().map(|block| block.live).collect::<Vec<_>>();
                    prop_assert_eq!(live(&log), live(&again));
                    let mut named: Vec<_> = log.references().map(|reference| reference.address).collect();
                    named.sort_unstable();
                    prop_assert!(writer.free.referenced().eq(named));
                    // At most twice what the pages need, plus slack.
                    let copies = log.block_of_page.0.iter().flatten().filter(|number| **number != NEVER).count();
                    prop_assert!(log.blocks() <= 2 * copies.div_ceil(log.capacity) + SLACK + 1);
                }
            }
        }

        #[test]
        fn decoding_a_page_block_from_arbitrary_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..900), count in 0u32..4) {
            let mut bytes = bytes;
            if bytes.len() > 4 {
                bytes[..4].copy_from_slice(&count.to_le_bytes());
                bytes.truncate(4 + count as usize * (PAGE + 4));
            }
            let mut pages = Pages::new(PAGE, &TABLES);
            let mut log = PageLog::new(&SHAPE, &pages);
            let reference = BlockRef { address: 1, digest: Digest::ZERO };
            let _ = log.load(reference, &bytes, &mut pages);
            let _ = PageLog::decode(&mut Reader::new(&bytes), &SHAPE);
        }
    }

    #[test]
    fn checkpoint_cost_is_proportional_to_the_changes() {
        let mut pages = Pages::new(PAGE, &TABLES);
        let mut log = PageLog::new(&SHAPE, &pages);
        let (mut writer, mut disk) = (Writer::new(SHAPE, FreeSet::new(200), 3), Disk::new());
        let mut checkpoint = |pages: &mut Pages, log: &mut PageLog| {
            let before = writer.counts().blocks[5];
            log.freeze(pages);
            writer.begin(1);
            while !log.is_done() {
                log.advance(pages, &mut writer).unwrap();
                drain(&mut writer, &mut disk);
            }
            log.install(&mut writer);
            writer.counts().blocks[5] - before
        };
        (0..300).for_each(|slot| pages.slot_mut(0, slot)[0] = 1);
        assert_eq!(checkpoint(&mut pages, &mut log), 4, "34 pages, ten to a block");
        assert_eq!(checkpoint(&mut pages, &mut log), 0, "nothing changed");
        pages.slot_mut(0, 0)[0] = 2;
        pages.slot_mut(1, 19)[0] = 2;
        assert_eq!(checkpoint(&mut pages, &mut log), 1, "two pages of two tables in one block");
        let (read, _) = read_back(&log, &disk);
        assert!(read.used_slots(0).eq(0..300) && read.used_slots(1).eq(19..20), "the others are in no block");
    }
}
