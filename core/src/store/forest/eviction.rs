//! The [evicted rows](crate::store::pages::eviction) of the caller's tables, and their way back from the blocks.

use super::Forest;
use crate::store::history::reader::Blocks;
use crate::store::pages::eviction::{Residency, TableSlot};
use crate::store::rows::Missing;

/// The forest's own table comes before the caller's tables.
fn callers_slot(table: usize, slot: u32) -> TableSlot {
    TableSlot { table: table + 1, slot }
}

impl Forest {
    pub(crate) fn residency(&self) -> &Residency {
        &self.pages.residency
    }

    pub(crate) fn residency_mut(&mut self) -> &mut Residency {
        &mut self.pages.residency
    }

    /// Replaces a row with a stub, if a block has the row. Returns whether it did.
    pub(crate) fn evict_slot(&mut self, table: usize, slot: u32, stub: &[u8]) -> bool {
        self.pages.evict(callers_slot(table, slot), stub)
    }

    pub(crate) fn is_evicted(&self, table: usize, slot: u32) -> bool {
        self.pages.is_evicted(callers_slot(table, slot))
    }

    /// Counts as a read of a row.
    pub(crate) fn require_slot(&self, table: usize, slot: u32) {
        self.pages.require(callers_slot(table, slot));
    }

    /// Like [`Self::read_slot`], but an evicted row reads as its stub.
    #[inline]
    pub(crate) fn read_slot_or_stub(&self, table: usize, slot: u32, out: &mut [u8]) {
        self.pages.read_or_stub(callers_slot(table, slot), out);
    }

    /// Loads the rows that the last trial lacked, as far as their blocks are available. It announces the other blocks.
    #[cold]
    pub(crate) fn load_absent_rows(&mut self, blocks: &mut dyn Blocks) -> Result<(), Missing> {
        let mut result = Ok(());
        let mut nth = 0;
        while let Some(row) = self.pages.residency.absent_row(nth) {
            nth += 1;
            if !self.pages.is_evicted(row) {
                continue;
            }

            let page = self.pages.page_number_of(row);
            let reference = *self.log.stored_in(page);
            if let Some(payload) = blocks.get(&reference) {
                let stored = self.log.stored_copy(page, payload, &self.pages);
                self.pages.reload(row, stored.ok_or(Missing::Malformed)?);
            } else {
                blocks.expect(&reference);
                result = result.and(Err(Missing::Block(reference)));
            }
        }
        result
    }
}
