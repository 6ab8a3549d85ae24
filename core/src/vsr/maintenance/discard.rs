//! Discarding: returning the space of free blocks to the file system.
//!
//! Free blocks are reused lowest first. When a shard shrinks, through retention or because its tables were
//! emptied, the higher blocks stay free for a long time. They are *discarded* in chunks: they then read as
//! zeros, and take space again only when written. Free blocks are not part of a checkpoint, so each replica
//! does this on its own.
//!
//! Invariant, as in [`super::wipe`]: blocks are discarded only while nothing can allocate them: between
//! checkpoints, one operation at a time. A discard counts as a repair, so checkpoints and state transfers
//! wait for it.

use alloc::vec::Vec;

use crate::io::{DiskOp, Effects};
use crate::machine::Machine;
use crate::store::grid::GridShape;
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::disk_token::Waits;
use crate::vsr::replica::Replica;

/// Number of chunks in one growth step of the file. A hole per block would cost the file system too much.
const CHUNKS_OF_STEP: u64 = 64;
/// Free blocks equal to 1/4 of those in use, and at least one growth step, are kept for upcoming
/// compactions.
const KEPT_SHARE: u64 = 4;
/// Maximum number of chunks examined per turn.
const EXAMINED_MAX: u32 = 4096;

/// A repeated scan of the grid, at most once per checkpoint.
#[derive(Debug, Default)]
pub(in crate::vsr) struct Discarding {
    /// For each chunk, whether it was discarded and not written since. Chunks beyond the end were not.
    chunks: Vec<bool>,
    /// The next chunk to examine, and the number of free blocks before it.
    next: u64,
    passed: u64,
    /// The number of the checkpoint at which the last scan finished.
    ended: Option<u64>,
}

impl Discarding {
    /// Whether a block is discarded.
    pub(in crate::vsr) fn has(&self, grid: &GridShape, address: u64) -> bool {
        self.chunks.get(chunk_of(grid, address)).is_some_and(|discarded| *discarded)
    }

    /// Records that a block is about to be written.
    pub(in crate::vsr) fn taken(&mut self, grid: &GridShape, address: u64) {
        if let Some(discarded) = self.chunks.get_mut(chunk_of(grid, address)) {
            *discarded = false;
        }
    }
}

fn chunk_blocks(grid: &GridShape) -> u64 {
    (u64::from(grid.step) / CHUNKS_OF_STEP).max(1)
}

fn chunk_of(grid: &GridShape, address: u64) -> usize {
    usize::try_from((address - 1) / chunk_blocks(grid)).expect("a grid has fewer blocks")
}

/// The first block of a chunk, and the last.
fn blocks_of(grid: &GridShape, chunk: u64) -> (u64, u64) {
    let blocks = chunk_blocks(grid);
    (chunk * blocks + 1, ((chunk + 1) * blocks).min(grid.blocks_max))
}

impl<M: Machine> Replica<M> {
    /// Whether free blocks stay free for now: no checkpoint is running or about to start, and no state
    /// transfer.
    pub(in crate::vsr) fn is_between_checkpoints(&self) -> bool {
        let is_made = self.machine.forest().is_complete() && !self.is_checkpointing();
        is_made && !self.checkpoint_is_next() && self.sync.is_none() && !self.state_lost
    }

    /// Discards the next chunk, if any. Runs with each round of pings and after each discard.
    pub(in crate::vsr) fn discard_next(&mut self, effects: &mut Effects) {
        let is_due = self.checkpointing.discarding.ended != Some(self.machine.forest().number());
        // Key rotation reads and rewrites the entire file.
        let is_free = self.is_between_checkpoints() && !self.blocks.is_repairing() && self.rotation.is_none();
        if !is_due || !is_free {
            return;
        }
        let Some(chunk) = self.idle_chunk() else { return };
        let grid = self.config.layout.grid();
        let (first, end) = blocks_of(&grid, chunk);
        let (offset, len) = (grid.offset_of(first), (end + 1 - first) * grid.block_bytes() as u64);
        let token = Waits::ChunkDiscarded { chunk: u32::try_from(chunk).expect("fewer than blocks") }.token();
        // A later state transfer must not assume that these blocks are still here.
        (first..=end).for_each(|address| self.blocks.verified.lost(address));
        Self::submit(effects, DiskOp::Discard { token, offset, len });
        self.blocks.repairs += 1;
    }

    /// The next entirely free chunk beyond the reserve. `None` if there is none, or the scan continues
    /// later.
    fn idle_chunk(&mut self) -> Option<u64> {
        let (forest, grid) = (self.machine.forest(), self.config.layout.grid());
        let free = forest.free_set();
        let kept = (free.used() / KEPT_SHARE).max(u64::from(grid.step));
        // Outside the loop: computing it scans the grid's maximum size, and turns would take seconds.
        let high_water = forest.high_water();
        let discarding = &mut self.checkpointing.discarding;
        for _ in 0..EXAMINED_MAX {
            let chunk = discarding.next;
            let (first, to) = blocks_of(&grid, chunk);
            let from = first - 1;
            if from >= high_water {
                (discarding.next, discarding.passed, discarding.ended) = (0, 0, Some(forest.number()));
                return None;
            }
            let used = free.used_among(from, to);
            let is_idle = used == 0 && discarding.passed >= kept && !discarding.has(&grid, first);
            discarding.next += 1;
            discarding.passed += to - from - used;
            if is_idle {
                return Some(chunk);
            }
        }
        None
    }

    /// Not every file system supports discards. After a failure, the next attempt follows the next
    /// checkpoint.
    pub(in crate::vsr) fn on_discarded(&mut self, chunk: u32, done: bool, effects: &mut Effects) {
        self.blocks.repairs -= 1;
        let discarding = &mut self.checkpointing.discarding;
        if !done {
            discarding.ended = Some(self.machine.forest().number());
            return;
        }
        let chunk = chunk as usize;
        if discarding.chunks.len() <= chunk {
            discarding.chunks.resize(chunk + 1, false);
        }
        discarding.chunks[chunk] = true;
        self.mark(Mark::RoomDiscarded);
        self.discard_next(effects);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With the growth steps of production and of small files.
    #[test]
    fn each_block_is_within_the_discard_range_of_one_chunk() {
        for (step, blocks) in [(16, 1), (64, 1), (256, 4)] {
            let grid = GridShape { offset: 0, block_sectors: 1, blocks_max: 102, step };
            let mut next = 1;
            for chunk in 0..102_u64.div_ceil(blocks) {
                let (first, last) = blocks_of(&grid, chunk);
                assert_eq!((first, last), (next, (next + blocks - 1).min(102)));
                assert!((first..=last).all(|address| chunk_of(&grid, address) as u64 == chunk));
                next = last + 1;
            }
            assert_eq!(next, 103, "there are no others");
        }
    }

    /// A block that counts as discarded is skipped by wipes, so a write must clear that state.
    #[test]
    fn h41_a_write_clears_the_discarded_state() {
        let grid = GridShape { offset: 0, block_sectors: 1, blocks_max: 102, step: 256 };
        let mut discarding = Discarding { chunks: alloc::vec![false, true, true], ..Discarding::default() };
        let has = |discarding: &Discarding| [4, 5, 8, 9, 13].map(|address| discarding.has(&grid, address));
        assert_eq!(has(&discarding), [false, true, true, true, false]);
        discarding.taken(&grid, 6);
        discarding.taken(&grid, 13);
        assert_eq!(has(&discarding), [false, false, false, true, false]);
    }
}
