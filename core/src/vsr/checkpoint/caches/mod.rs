//! A replica's block caches.
//!
//! Blocks of history, blocks of rows and the single sectors that queries read are cached apart, so that reading
//! history does not delay execution. Each has an elastic cache, which draws on the node's budget, and a small fixed
//! reserve, which fills only when the budget has nothing left.
//!
//! Invariant: only queries and execution insert blocks. Scrubbing, compaction and peers evict nothing.

mod budget;
mod elastic;
mod sectors;
#[cfg(test)]
mod tests;

pub use self::budget::CacheBudget;
use self::elastic::ElasticCache;
use self::sectors::SectorCache;
use crate::machine::Machine;
use crate::store::grid::block::{self, BlockRef};
use crate::store::grid::cache::Cache;
use crate::store::history::Key;
use crate::store::layout::Layout;
use crate::vsr::replica::Replica;

/// Maximum number of blocks in a replica's reserves. They count among its own memory, and not in the [`CacheBudget`].
pub const CACHED_MAX: usize = 256;
/// The reserve for rows takes one in this many blocks of the grid.
const ROWS_SHARE: usize = 256;

/// The state of a replica's block caches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CacheUsage {
    /// What this replica has of the node's budget.
    pub bytes: u64,
    /// The node's budget at present.
    pub limit_bytes: u64,
    /// Lookups that found their block.
    pub hits: u64,
    /// Blocks and parts of blocks that were fetched for queries and execution.
    pub misses: u64,
}

#[derive(Debug)]
pub(in crate::vsr) struct Caches {
    budget: CacheBudget,
    history: ElasticCache,
    rows: ElasticCache,
    history_reserve: Cache,
    rows_reserve: Cache,
    pub(super) sectors: SectorCache,
    pub(super) misses: u64,
}

impl Caches {
    pub(super) fn new(layout: &Layout, budget: CacheBudget) -> Self {
        let grid = layout.grid();
        let blocks = (layout.blocks_max as usize / 16).clamp(8, CACHED_MAX / 4);
        let rows = (layout.blocks_max as usize / ROWS_SHARE).min(CACHED_MAX / 2);
        Self {
            history: ElasticCache::new(grid, &budget),
            rows: ElasticCache::new(grid, &budget),
            history_reserve: Cache::new(blocks, grid.payload_max()),
            rows_reserve: Cache::new(rows, grid.payload_max()),
            sectors: SectorCache::new(grid, blocks * grid.block_sectors as usize, &budget),
            misses: 0,
            budget,
        }
    }

    /// Inserts a verified payload.
    pub(super) fn put(&mut self, reference: BlockRef, payload: &[u8]) {
        self.misses += 1;

        let has_rows = block::has_rows(payload);
        let elastic = if has_rows { &mut self.rows } else { &mut self.history };
        let reserve = if has_rows { &mut self.rows_reserve } else { &mut self.history_reserve };
        if !elastic.put(reference, payload) {
            reserve.put(reference, payload);
        }
    }

    /// A block for a reader to use in place. The reserve of history is left out: its blocks are evicted so soon that a
    /// query takes copies of them.
    pub(super) fn get_in_place(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        self.rows
            .get(reference)
            .or_else(|| self.history.get(reference))
            .or_else(|| self.rows_reserve.get(reference))
    }

    /// A block from any cache. It does not count as used in an elastic cache.
    pub(super) fn get_to_copy(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        let elastic = self.history.peek(reference).or_else(|| self.rows.peek(reference));
        elastic.or_else(|| self.history_reserve.get(reference)).or_else(|| self.rows_reserve.get(reference))
    }

    /// Where in a block of history the search for `key` can start.
    pub(super) fn offset_before(&self, reference: &BlockRef, key: Key) -> usize {
        self.history.offset_before(reference, key)
    }

    /// Returns the memory of a block that is being overwritten to the budget.
    pub(super) fn invalidate(&mut self, address: u64) {
        self.history.invalidate(address);
        self.rows.invalidate(address);
        self.sectors.invalidate(address);
    }
}

impl<M: Machine> Replica<M> {
    /// Lets this replica cache blocks within `budget`. Its caches start empty.
    pub fn cache_within(&mut self, budget: CacheBudget) {
        self.blocks.caches = Caches::new(&self.config.layout, budget);
    }

    /// The state of the block caches, for metrics.
    #[must_use]
    pub fn cache_usage(&self) -> CacheUsage {
        let Caches { budget, history, rows, history_reserve, rows_reserve, sectors, misses } =
            &self.blocks.caches;
        let reserve_hits = history_reserve.hits_and_misses().0 + rows_reserve.hits_and_misses().0;
        CacheUsage {
            bytes: history.bytes() + rows.bytes() + sectors.bytes(),
            limit_bytes: budget.limit(),
            hits: history.hits + rows.hits + sectors.hits() + reserve_hits,
            misses: *misses,
        }
    }

    /// Runs with each round of pings.
    pub(in crate::vsr) fn maintain_caches(&mut self) {
        let free_set = self.machine.forest().free_set();
        let is_referenced = |address| free_set.is_referenced(address);
        self.blocks.caches.history.maintain(&is_referenced);
        self.blocks.caches.rows.maintain(&is_referenced);
        self.blocks.caches.sectors.maintain(&is_referenced);
    }
}
