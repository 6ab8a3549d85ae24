//! The blocks that a query or a prefetch can use at once.

use alloc::vec::Vec;

use super::caches::Caches;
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
}

impl Blocks for Found<'_> {
    fn get(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        let own = || self.own.iter().find(|(one, _)| one == reference).map(|(_, payload)| &payload[..]);
        self.caches.get_in_place(reference).or_else(own).or_else(|| self.forest?.under_way(reference))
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
