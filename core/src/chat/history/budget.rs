//! Limits on the blocks that one answer reads.

use alloc::vec::Vec;

use crate::chat::Chat;
use crate::chat::ids::{Position, RoomId};
use crate::machine::Unanswered;
use crate::store::grid::block::BlockRef;
use crate::store::history::Key;
use crate::store::history::reader::Blocks;
use crate::store::rows::Source;

/// Maximum number of blocks read for one answer, because all of them must be in memory at once. An answer that
/// needs another block ends early with `more`.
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
}

impl Blocks for ReadBudget<'_> {
    fn get(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        self.is_exhausted = self.left == 0;
        self.left = self.left.checked_sub(1)?;
        self.blocks.get(reference)
    }

    fn offset_before(&self, reference: &BlockRef, key: Key) -> usize {
        self.blocks.offset_before(reference, key)
    }

    fn expect(&mut self, reference: &BlockRef) {
        if !self.is_exhausted && self.expected <= self.left {
            self.expected += 1;
            self.blocks.expect(reference);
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
}

impl Blocks for BlockBudget<'_> {
    fn get(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        let is_known = self.seen.contains(reference);
        self.is_exhausted = !is_known && self.seen.len() >= self.most;
        if self.is_exhausted {
            return None;
        }

        if !is_known {
            self.seen.push(*reference);
        }

        self.blocks.get(reference)
    }

    fn offset_before(&self, reference: &BlockRef, key: Key) -> usize {
        self.blocks.offset_before(reference, key)
    }

    fn expect(&mut self, reference: &BlockRef) {
        let is_known = self.seen.contains(reference);
        if is_known || !self.is_exhausted && self.seen.len() + self.expected < self.most {
            self.expected += usize::from(!is_known);
            self.blocks.expect(reference);
        }
    }
}

/// The distinct blocks that reads would need.
#[derive(Default)]
pub(crate) struct Needed(pub(crate) Vec<BlockRef>);

impl Blocks for Needed {
    fn get(&mut self, _: &BlockRef) -> Option<&[u8]> {
        None
    }

    fn expect(&mut self, reference: &BlockRef) {
        if !self.0.contains(reference) {
            self.0.push(*reference);
        }
    }
}

impl Needed {
    pub(crate) fn add(&mut self, chat: &Chat, id: RoomId, Position(position): Position) {
        super::ascending(chat, id, position, position, 1).expect(&chat.forest.view(), self);
    }

    /// Lets the source fetch the blocks together.
    pub(crate) fn announce(&self, blocks: &mut dyn Blocks) {
        self.0.iter().for_each(|reference| blocks.expect(reference));
    }
}
