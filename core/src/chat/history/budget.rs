//! Limits on the blocks that one answer reads.

use alloc::vec::Vec;
use core::ops::Range;

use crate::chat::Chat;
use crate::chat::ids::{Position, RoomId};
use crate::machine::Unanswered;
use crate::store::grid::block::BlockRef;
use crate::store::history::Key;
use crate::store::history::extent::Extent;
use crate::store::history::reader::Blocks;
use crate::store::rows::Source;

/// Maximum number of blocks read for one answer, because all of them must be in memory at once. An answer that
/// needs another block ends early with `more`. The edits of a page have their own limit.
pub(crate) const BLOCKS_MAX: u32 = 24;

/// Ends a read early instead of failing it, if the block that it lacks is beyond its budget.
pub(crate) fn or_partial(read: Result<(), Unanswered>, is_exhausted: bool) -> Result<(), Unanswered> {
    if is_exhausted && matches!(read, Err(Unanswered::Needs(_))) { Ok(()) } else { read }
}

/// A block source with a budget of reads.
pub(crate) struct ReadBudget<'a> {
    blocks: &'a mut dyn Blocks,
    left: u32,
    /// Blocks announced as needed so far, including the one that is missing.
    expected: u32,
    /// A block was requested after the budget ran out.
    pub(crate) is_exhausted: bool,
}

impl<'a> ReadBudget<'a> {
    pub(crate) fn new(blocks: &'a mut dyn Blocks, left: u32) -> Self {
        Self { blocks, left, expected: 0, is_exhausted: false }
    }

    /// Counts a read. `None` if it is beyond the budget.
    fn spend(&mut self) -> Option<()> {
        self.is_exhausted = self.left == 0;
        self.left = self.left.checked_sub(1)?;
        Some(())
    }

    /// Counts an announced block. Returns whether the budget will allow its read.
    fn count_expected(&mut self) -> bool {
        let is_allowed = !self.is_exhausted && self.expected <= self.left;
        self.expected += u32::from(is_allowed);
        is_allowed
    }
}

impl Blocks for ReadBudget<'_> {
    fn get(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        self.spend()?;
        self.blocks.get(reference)
    }

    fn get_part(&mut self, reference: &BlockRef, bytes: Range<usize>) -> Option<&[u8]> {
        self.spend()?;
        self.blocks.get_part(reference, bytes)
    }

    fn offset_before(&self, reference: &BlockRef, key: Key) -> usize {
        self.blocks.offset_before(reference, key)
    }

    fn expect(&mut self, reference: &BlockRef) {
        if self.count_expected() {
            self.blocks.expect(reference);
        }
    }

    fn expect_part(&mut self, reference: &BlockRef, bytes: Range<usize>) {
        if self.count_expected() {
            self.blocks.expect_part(reference, bytes);
        }
    }
}

/// A block source with a budget of distinct blocks.
pub(crate) struct BlockBudget<'a> {
    blocks: &'a mut dyn Blocks,
    seen: Vec<BlockRef>,
    pub(crate) most: usize,
    /// Unread blocks announced so far as needed later.
    expected: usize,
    /// A block was requested after the budget ran out.
    pub(crate) is_exhausted: bool,
}

impl<'a> BlockBudget<'a> {
    pub(crate) fn new(blocks: &'a mut dyn Blocks, most: u32) -> Self {
        Self { blocks, seen: Vec::new(), most: most as usize, expected: 0, is_exhausted: false }
    }

    pub(crate) fn left(&self) -> usize {
        self.most - self.seen.len()
    }

    /// Reads rows, whose blocks do not count.
    pub(crate) fn rows<T>(&mut self, read: impl FnOnce(&mut Source<'_>) -> T) -> Result<T, Unanswered> {
        let mut source = Source::new(self.blocks);
        let result = read(&mut source);
        Ok(source.check().map(|()| result)?)
    }

    /// Counts a read. `None` if it is beyond the budget.
    fn spend(&mut self, reference: &BlockRef) -> Option<()> {
        let is_known = self.seen.contains(reference);
        self.is_exhausted = !is_known && self.seen.len() >= self.most;
        if self.is_exhausted {
            return None;
        }

        if !is_known {
            self.seen.push(*reference);
        }
        Some(())
    }

    /// Counts an announced block. Returns whether the budget will allow its read.
    fn count_expected(&mut self, reference: &BlockRef) -> bool {
        if self.seen.contains(reference) {
            return true;
        }

        let is_allowed = !self.is_exhausted && self.seen.len() + self.expected < self.most;
        self.expected += usize::from(is_allowed);
        is_allowed
    }
}

impl Blocks for BlockBudget<'_> {
    fn get(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        self.spend(reference)?;
        self.blocks.get(reference)
    }

    fn get_part(&mut self, reference: &BlockRef, bytes: Range<usize>) -> Option<&[u8]> {
        self.spend(reference)?;
        self.blocks.get_part(reference, bytes)
    }

    fn offset_before(&self, reference: &BlockRef, key: Key) -> usize {
        self.blocks.offset_before(reference, key)
    }

    fn expect(&mut self, reference: &BlockRef) {
        if self.count_expected(reference) {
            self.blocks.expect(reference);
        }
    }

    fn expect_part(&mut self, reference: &BlockRef, bytes: Range<usize>) {
        if self.count_expected(reference) {
            self.blocks.expect_part(reference, bytes);
        }
    }
}

/// The parts of blocks that reads would need.
#[derive(Default)]
pub(crate) struct Needed {
    extents: Vec<Extent>,
    /// The number of distinct blocks.
    pub(crate) blocks: usize,
}

impl Blocks for Needed {
    fn get(&mut self, _: &BlockRef) -> Option<&[u8]> {
        None
    }

    fn expect(&mut self, reference: &BlockRef) {
        self.push(Extent { reference: *reference, bytes: None });
    }

    fn expect_part(&mut self, reference: &BlockRef, bytes: Range<usize>) {
        self.push(Extent { reference: *reference, bytes: Some(bytes) });
    }
}

impl Needed {
    fn push(&mut self, extent: Extent) {
        self.blocks += usize::from(self.extents.iter().all(|other| other.reference != extent.reference));
        self.extents.push(extent);
    }

    pub(crate) fn add(&mut self, chat: &Chat, id: RoomId, Position(position): Position) {
        super::ascending(chat, id, position, position, 1).expect(&chat.forest.view(), self);
    }

    /// Lets the source fetch the blocks together.
    pub(crate) fn announce(&self, blocks: &mut dyn Blocks) {
        self.extents.iter().for_each(|extent| extent.announce(blocks));
    }
}
