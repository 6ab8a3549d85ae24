//! Room that history no longer needs goes back to the file system.
//!
//! Free blocks are used again from the lowest on. Where a shard becomes smaller, by retention or because its tables were
//! emptied, those behind them lie free for long. They are *discarded*, some at a time: they read as zeros from then on, and
//! take room again when somebody writes there. Free blocks are no part of a checkpoint, so each replica does so by itself.
//!
//! The one law is that of [`super::wipe`]: **only while nobody can be about to use them**, between two checkpoints, one
//! operation at a time. It counts as a repair, so neither a checkpoint nor a transfer begins before it has ended.

use alloc::vec::Vec;

use crate::io::{DiskOp, Effects};
use crate::machine::Machine;
use crate::store::grid::GridShape;
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::disk_token::Waits;
use crate::vsr::replica::Replica;

/// Blocks are discarded in chunks: so many are a step by which the file grows. A hole for each block would cost the file system
/// more than it is worth.
const CHUNKS_OF_STEP: u64 = 64;
/// This part of what is in use stays with the file though it is free, and a step of it at the least: the next merges take it.
const KEPT_SHARE: u64 = 4;
/// Chunks that are looked at in one turn.
const LOOKED_MAX: u32 = 4096;

/// Goes through the grid again and again, at most once for each checkpoint.
#[derive(Debug, Default)]
pub(in crate::vsr) struct Discarding {
    /// Of each chunk whether it was discarded, and nobody wrote there since. Those behind the last one were not.
    chunks: Vec<bool>,
    /// The chunk that is looked at next, and the free blocks that were passed before it.
    next: u64,
    passed: u64,
    /// The number of the checkpoint at which the end was reached.
    ended: Option<u64>,
}

impl Discarding {
    /// Whether nothing is left of what lay in a block.
    pub(in crate::vsr) fn has(&self, grid: &GridShape, address: u64) -> bool {
        self.chunks.get(chunk_of(grid, address)).is_some_and(|discarded| *discarded)
    }

    /// A block is about to be written.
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
    /// Whether free blocks stay free for now: no checkpoint is being made, none is about to be, and none is taken over.
    pub(in crate::vsr) fn is_between_checkpoints(&self) -> bool {
        let is_made = self.machine.forest().is_complete() && !self.is_checkpointing();
        is_made && !self.checkpoint_is_next() && self.sync.is_none() && !self.state_lost
    }

    /// With each round of pings, and as one ends: discards the next chunk, if there is one.
    pub(in crate::vsr) fn discard_next(&mut self, effects: &mut Effects) {
        let is_due = self.checkpointing.discarding.ended != Some(self.machine.forest().number());
        // Whoever seals the file anew reads and writes all of it.
        let is_free = self.is_between_checkpoints() && !self.blocks.is_repairing() && self.rotation.is_none();
        if !is_due || !is_free {
            return;
        }
        let Some(chunk) = self.idle_chunk() else { return };
        let grid = self.config.layout.grid();
        let (first, end) = blocks_of(&grid, chunk);
        let (offset, len) = (grid.offset_of(first), (end + 1 - first) * grid.block_bytes() as u64);
        let token = Waits::ChunkDiscarded { chunk: u32::try_from(chunk).expect("fewer than blocks") }.token();
        // A transfer that comes back for one of them has to look again.
        (first..=end).for_each(|address| self.blocks.held.lost(address));
        Self::submit(effects, DiskOp::Discard { token, offset, len });
        self.blocks.repairs += 1;
    }

    /// The next chunk of which all blocks are free, beyond those that are kept; none if there is none, or it has to be looked
    /// for again.
    fn idle_chunk(&mut self) -> Option<u64> {
        let (forest, grid) = (self.machine.forest(), self.config.layout.grid());
        let free = forest.free_set();
        let kept = (free.used() / KEPT_SHARE).max(u64::from(grid.step));
        // Once: it is looked for in all that a grid may ever have. (Found by `cargo xtask growth`: turns of seconds.)
        let high_water = forest.high_water();
        let discarding = &mut self.checkpointing.discarding;
        for _ in 0..LOOKED_MAX {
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

    /// What could not be discarded is tried again behind the next checkpoint: not every file system can.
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

    /// With steps as in production, and as in small files.
    #[test]
    fn each_block_is_of_one_chunk_and_lies_where_that_is_discarded() {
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

    /// What is taken for gone is neither wiped nor written over.
    #[test]
    fn h41_where_somebody_wrote_again_something_is_left() {
        let grid = GridShape { offset: 0, block_sectors: 1, blocks_max: 102, step: 256 };
        let mut discarding = Discarding { chunks: alloc::vec![false, true, true], ..Discarding::default() };
        let has = |discarding: &Discarding| [4, 5, 8, 9, 13].map(|address| discarding.has(&grid, address));
        assert_eq!(has(&discarding), [false, true, true, true, false]);
        discarding.taken(&grid, 6);
        discarding.taken(&grid, 13);
        assert_eq!(has(&discarding), [false, false, false, true, false]);
    }
}
