//! The grid: numbered, fixed-size, immutable blocks. A block is never overwritten while a
//! checkpoint needs it.
//!
//! Invariant: a block either matches its digest or counts as missing. Every reference holds both
//! the address and the payload's digest; an address alone identifies nothing. See
//! `docs/internals/storage/grid.md`.

pub mod block;
pub mod cache;
pub mod free_set;
pub(crate) mod sector_map;
pub mod writer;

use super::layout::{PAYLOAD, SECTOR};

/// The position and geometry of the grid in a data file. Chosen at `format` and, except for
/// `offset`, equal on all replicas of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GridShape {
    /// File offset of the first block, in bytes. A multiple of the sector size.
    pub offset: u64,
    /// Sectors per block.
    pub block_sectors: u32,
    /// Maximum number of blocks. Addresses are `1..=blocks_max`.
    pub blocks_max: u64,
    /// Blocks by which a file grows at a time.
    pub step: u32,
}

/// Maximum sectors per block (4 MiB).
const BLOCK_SECTORS_MAX: u32 = 1024;
/// Maximum blocks per grid. The free set then takes 2 x 32 MiB of memory.
const BLOCKS_MAX: u64 = 1 << 28;

impl GridShape {
    /// Whether a grid can have this shape.
    #[must_use]
    pub fn is_sane(&self) -> bool {
        self.offset.is_multiple_of(SECTOR as u64)
            && self.offset <= u64::MAX / 4
            && (1..=BLOCK_SECTORS_MAX).contains(&self.block_sectors)
            && (1..=BLOCKS_MAX).contains(&self.blocks_max)
            && self.step > 0
    }

    /// Bytes of a block on disk.
    #[must_use]
    pub fn block_bytes(&self) -> usize {
        self.block_sectors as usize * SECTOR
    }

    /// Maximum size of a block's payload, including its header, in bytes.
    #[must_use]
    pub fn payload_max(&self) -> usize {
        self.block_sectors as usize * PAYLOAD
    }

    /// Maximum size of a block's body, in bytes.
    #[must_use]
    pub fn body_max(&self) -> usize {
        self.payload_max() - block::BLOCK_HEADER
    }

    /// Whether `address` is within the grid.
    #[must_use]
    pub fn holds(&self, address: u64) -> bool {
        (1..=self.blocks_max).contains(&address)
    }

    /// Offset of a block in the file.
    #[must_use]
    pub fn offset_of(&self, address: u64) -> u64 {
        debug_assert!(self.holds(address));
        self.offset + (address - 1) * self.block_bytes() as u64
    }

    /// The last block that starts within a file of `file_size` bytes, or zero if none does.
    #[must_use]
    pub fn last_in(&self, file_size: u64) -> u64 {
        file_size.saturating_sub(self.offset).div_ceil(self.block_bytes() as u64).min(self.blocks_max)
    }

    /// The file size, in bytes, that holds all blocks up to `address`. Files grow in whole steps.
    #[must_use]
    pub fn file_size(&self, address: u64) -> u64 {
        let blocks = address.next_multiple_of(u64::from(self.step)).min(self.blocks_max);
        self.offset + blocks * self.block_bytes() as u64
    }
}

/// No block is free. All replicas reach this state together, unlike a full disk, which is local to
/// one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GridFull;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_grow_in_steps_and_blocks_follow_each_other() {
        let shape = GridShape { offset: 8192, block_sectors: 2, blocks_max: 21, step: 8 };
        assert!(shape.is_sane());
        assert_eq!(shape.offset_of(1), 8192);
        assert_eq!(shape.offset_of(3), 8192 + 2 * 8192);
        assert_eq!(shape.file_size(0), 8192);
        assert_eq!(shape.file_size(1), 8192 + 8 * 8192);
        assert_eq!(shape.file_size(8), 8192 + 8 * 8192);
        assert_eq!(shape.file_size(9), 8192 + 16 * 8192);
        assert_eq!(shape.file_size(21), 8192 + 21 * 8192, "no further than the grid");
        assert!(!shape.holds(0) && shape.holds(21) && !shape.holds(22));
        for invalid in [
            GridShape { offset: 1, ..shape },
            GridShape { block_sectors: 0, ..shape },
            GridShape { blocks_max: 0, ..shape },
            GridShape { step: 0, ..shape },
        ] {
            assert!(!invalid.is_sane(), "{invalid:?}");
        }
    }
}
