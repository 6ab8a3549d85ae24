//! The layout of a data file. All sizes are chosen at `format` and stored in the superblock.

use super::grid::GridShape;

/// Bytes of a sector, the unit of disk IO: a payload and a trailer.
pub const SECTOR: usize = 4096;
/// Bytes of a sector's trailer: tag, salt, stamp.
pub const TRAILER: usize = 64;
/// Bytes of a sector that carry payload.
pub const PAYLOAD: usize = SECTOR - TRAILER;

/// Sectors of one superblock copy.
pub const SUPERBLOCK_COPY_SECTORS: usize = 2;
/// Copies of the superblock.
pub const SUPERBLOCK_COPIES: usize = 4;
/// Bytes of the superblock zone, at offset 0.
pub const SUPERBLOCK_ZONE: usize = SUPERBLOCK_COPIES * SUPERBLOCK_COPY_SECTORS * SECTOR;

/// The maximum bytes of entries per interval. It bounds the log that a replica replays at startup,
/// which is up to two intervals.
const INTERVAL_BYTES: u64 = 32 << 20;

/// Maximum sectors per slot (4 MiB).
const SLOT_SECTORS_MAX: u32 = 1024;

/// Sizes of one data file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    /// The number of entries in the write-ahead log. It is even: the log holds two intervals,
    /// because blocks are freed two intervals later (`docs/internals/storage/grid.md`).
    pub wal_slots: u32,
    /// Sectors of one slot; the largest entry has `slot_sectors * PAYLOAD` bytes.
    pub slot_sectors: u32,
    /// Sectors per grid block. At most `slot_sectors`, so that a block fits in any buffer that
    /// holds an entry.
    pub block_sectors: u32,
    /// Maximum number of blocks in the grid.
    pub blocks_max: u32,
    /// Blocks by which the file grows at a time.
    pub grid_step: u32,
}

impl Layout {
    /// Whether a data file can have these sizes.
    #[must_use]
    pub fn is_sane(&self) -> bool {
        self.wal_slots >= 2
            && self.wal_slots.is_multiple_of(2)
            && (1..=SLOT_SECTORS_MAX).contains(&self.slot_sectors)
            && (1..=self.slot_sectors).contains(&self.block_sectors)
            && self.grid().is_sane()
    }

    /// Maximum size of an entry, including its header, in bytes.
    #[must_use]
    pub fn entry_max(&self) -> usize {
        self.slot_sectors as usize * PAYLOAD
    }

    /// File offset of a log slot, in bytes.
    #[must_use]
    pub fn slot_offset(&self, slot: u32) -> u64 {
        SUPERBLOCK_ZONE as u64 + u64::from(slot) * u64::from(self.slot_sectors) * SECTOR as u64
    }

    /// Maximum ops between checkpoints. It is half the log, so the other half is available while a
    /// checkpoint is written.
    #[must_use]
    pub fn interval(&self) -> u64 {
        u64::from(self.wal_slots / 2)
    }

    /// The bytes of entries that end an interval, however few ops it has. A limit on ops alone
    /// would make startup slow with large entries, or checkpoints frequent with small ones.
    #[must_use]
    pub fn interval_bytes(&self) -> u64 {
        (self.interval() * self.entry_max() as u64 / 2).min(INTERVAL_BYTES)
    }

    /// The shape of the grid, which follows the log.
    #[must_use]
    pub fn grid(&self) -> GridShape {
        GridShape {
            offset: self.hot_size(),
            block_sectors: self.block_sectors,
            blocks_max: u64::from(self.blocks_max),
            step: self.grid_step,
        }
    }

    /// Bytes of the superblock zone and the log, which are zero-filled at `format` and overwritten
    /// in place. The grid starts here.
    #[must_use]
    pub fn hot_size(&self) -> u64 {
        self.slot_offset(self.wal_slots)
    }

    /// Maximum size of the file, in bytes.
    #[must_use]
    pub fn file_size_max(&self) -> u64 {
        self.grid().file_size(u64::from(self.blocks_max))
    }
}
