//! The blocks that a query or a prefetch can use at once.

use alloc::vec::Vec;
use core::ops::Range;

use super::caches::Caches;
use super::sector_reads::QuerySectors;
use crate::store::forest::Forest;
use crate::store::grid::block::BlockRef;
use crate::store::history::Key;
use crate::store::history::reader::Blocks;

/// Maximum number of blocks that one reader waits for.
const WANTED_MAX: usize = 24;

/// A reader's own blocks, those being written and the cached blocks. It collects the others that are needed.
pub(in crate::vsr) struct Found<'a> {
    pub(in crate::vsr) own: &'a [(BlockRef, Vec<u8>)],
    pub(in crate::vsr) forest: Option<&'a Forest>,
    pub(in crate::vsr) caches: &'a mut Caches,
    pub(in crate::vsr) wants: &'a mut Vec<BlockRef>,
    /// `None` for a reader that fetches only whole blocks.
    pub(in crate::vsr) sectors: Option<&'a mut QuerySectors>,
}

impl Found<'_> {
    /// Whether a part of this block comes from single sectors, and not from the whole block.
    fn uses_sectors(&mut self, reference: &BlockRef) -> bool {
        self.sectors.as_ref().is_some_and(|sectors| !sectors.damaged.contains(reference))
            && self.get(reference).is_none()
    }

    /// Makes sure that a reader which has stopped at this block waits for something.
    pub(in crate::vsr) fn stopped_at(&mut self, reference: &BlockRef) {
        if self.sectors.as_ref().is_none_or(|sectors| sectors.wants.is_empty()) {
            self.expect(reference);
        }
    }
}

impl Blocks for Found<'_> {
    fn get(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        let own = || self.own.iter().find(|(one, _)| one == reference).map(|(_, payload)| &payload[..]);
        self.caches.get_in_place(reference).or_else(own).or_else(|| self.forest?.under_way(reference))
    }

    fn get_part(&mut self, reference: &BlockRef, bytes: Range<usize>) -> Option<&[u8]> {
        if self.uses_sectors(reference) {
            self.caches.sectors.get_part(*reference, bytes, self.sectors.as_deref_mut()?)
        } else {
            Some(self.get(reference)?.get(bytes).unwrap_or_default())
        }
    }

    fn expect_part(&mut self, reference: &BlockRef, bytes: Range<usize>) {
        if self.uses_sectors(reference) {
            // This notes the missing sectors as wanted.
            self.get_part(reference, bytes);
        } else {
            self.expect(reference);
        }
    }

    fn offset_before(&self, reference: &BlockRef, key: Key) -> usize {
        self.caches.offset_before(reference, key)
    }

    fn expect(&mut self, reference: &BlockRef) {
        if self.wants.len() < WANTED_MAX && !self.wants.contains(reference) && self.get(reference).is_none() {
            self.wants.push(*reference);
        }
    }
}
