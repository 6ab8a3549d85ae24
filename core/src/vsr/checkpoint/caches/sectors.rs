//! The cache of single sectors, from which queries read parts of blocks.
//!
//! Invariant: a sector is found only with the address and the digest of its block (H40).

use alloc::vec::Vec;
use core::ops::Range;

use super::budget::CacheBudget;
use super::elastic::ElasticCache;
use crate::store::grid::GridShape;
use crate::store::grid::block::BlockRef;
use crate::store::grid::cache::Cache;
use crate::store::grid::sector_map::{MAPPED_SECTORS_MAX, sectors_of};
use crate::store::layout::PAYLOAD;
use crate::vsr::checkpoint::sector_reads::{QuerySectors, SectorRef};

/// The distance between the keys of two neighboring blocks.
const STRIDE: u64 = MAPPED_SECTORS_MAX as u64;

#[derive(Debug)]
pub(in crate::vsr) struct SectorCache {
    elastic: ElasticCache,
    reserve: Cache,
    /// The last part that was read from more than one sector.
    joined: Vec<u8>,
}

/// Both caches hold a sector as if it were a small block.
fn key_of(sector: &SectorRef) -> BlockRef {
    let address = sector.block.address * STRIDE + sector.index as u64;
    BlockRef { address, digest: sector.block.digest }
}

impl SectorCache {
    /// A cache whose reserve has `reserved` sectors.
    pub(super) fn new(grid: GridShape, reserved: usize, budget: &CacheBudget) -> Self {
        Self {
            elastic: ElasticCache::new(GridShape { block_sectors: 1, ..grid }, budget),
            reserve: Cache::new(reserved, PAYLOAD),
            joined: Vec::new(),
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.elastic.bytes()
    }

    pub(super) fn hits(&self) -> u64 {
        self.elastic.hits + self.reserve.hits_and_misses().0
    }

    /// Inserts the verified payload of a sector.
    pub(in crate::vsr) fn put(&mut self, sector: &SectorRef, payload: &[u8]) {
        if !self.elastic.put(key_of(sector), payload) {
            self.reserve.put(key_of(sector), payload);
        }
    }

    pub(in crate::vsr) fn get(&mut self, sector: &SectorRef) -> Option<&[u8]> {
        let key = key_of(sector);
        self.elastic.get(&key).or_else(|| self.reserve.get(&key))
    }

    /// A range of a block's payload, from cached sectors and the query's own. The query then wants any others.
    pub(in crate::vsr) fn get_part<'a>(
        &'a mut self,
        block: BlockRef,
        bytes: Range<usize>,
        query: &'a mut QuerySectors,
    ) -> Option<&'a [u8]> {
        let within = |index: usize| {
            let start = index * PAYLOAD;
            bytes.start.saturating_sub(start)..PAYLOAD.min(bytes.end - start)
        };

        let indexes = sectors_of(&bytes);
        if indexes.len() == 1 {
            let sector = SectorRef { block, index: indexes.start };
            let payload = self.get(&sector).or_else(|| query.get_or_want(&sector))?;
            return Some(&payload[within(sector.index)]);
        }

        let mut joined = core::mem::take(&mut self.joined);
        joined.clear();
        for sector in indexes.map(|index| SectorRef { block, index }) {
            if let Some(payload) = self.get(&sector).or_else(|| query.get_or_want(&sector)) {
                joined.extend_from_slice(&payload[within(sector.index)]);
            }
        }
        self.joined = joined;
        (self.joined.len() == bytes.len()).then_some(&self.joined)
    }

    /// Returns the memory of a block's sectors to the budget.
    pub(super) fn invalidate(&mut self, address: u64) {
        (0..STRIDE).for_each(|index| self.elastic.invalidate(address * STRIDE + index));
    }

    /// See [`ElasticCache::maintain`]. It covers as many bytes as in a cache of whole blocks.
    pub(super) fn maintain(&mut self, is_referenced: &dyn Fn(u64) -> bool) {
        self.elastic.maintain_scaled(STRIDE as usize, &|key| is_referenced(key / STRIDE));
    }
}
