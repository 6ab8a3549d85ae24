//! Tests of a data file's sizes: each at its minimum, at its maximum and just beyond.

use tigerchat_core::store::grid::GridShape;
use tigerchat_core::store::layout::{Layout, PAYLOAD, SECTOR, SUPERBLOCK_ZONE};

#[test]
fn data_file_sizes_are_accepted_only_within_their_bounds() {
    let mut valid = 0;
    for wal_slots in 0..6 {
        for slot_sectors in [0, 1, 2, 1024, 1025] {
            for block_sectors in [0, 1, 2, 3, 1024, 1025] {
                for blocks_max in [0, 1, 1 << 28, (1 << 28) + 1] {
                    for grid_step in 0..3 {
                        let layout = Layout { wal_slots, slot_sectors, block_sectors, blocks_max, grid_step };
                        let is_log = [2, 4].contains(&wal_slots) && [1, 2, 1024].contains(&slot_sectors);
                        let is_block = block_sectors != 0 && block_sectors <= slot_sectors;
                        let is_grid = [1, 1 << 28].contains(&blocks_max) && grid_step != 0;
                        assert_eq!(layout.is_sane(), is_log && is_block && is_grid, "{layout:?}");
                        valid += u32::from(layout.is_sane());
                    }
                }
            }
        }
    }
    assert_eq!(valid, 2 * (1 + 2 + 4) * 2 * 2, "blocks of up to 1, 2 and 1024 sectors");
}

#[test]
fn a_grid_shape_is_accepted_only_within_its_bounds() {
    let shape = GridShape { offset: 0, block_sectors: 1, blocks_max: 1, step: 1 };
    assert!(shape.is_sane());
    let (sector, quarter) = (SECTOR as u64, 1 << 62);
    for (offset, is_valid) in
        [(sector, true), (sector + 1, false), (1, false), (quarter - sector, true), (quarter, false)]
    {
        assert_eq!(GridShape { offset, ..shape }.is_sane(), is_valid, "offset {offset}");
    }
    for (block_sectors, is_valid) in [(0, false), (1024, true), (1025, false)] {
        assert_eq!(GridShape { block_sectors, ..shape }.is_sane(), is_valid, "{block_sectors} sectors");
    }
    for (blocks_max, is_valid) in [(0, false), (1 << 28, true), ((1 << 28) + 1, false)] {
        assert_eq!(GridShape { blocks_max, ..shape }.is_sane(), is_valid, "{blocks_max} blocks");
    }
    assert!(!GridShape { step: 0, ..shape }.is_sane());
}

/// Superblock, slots, blocks: each begins where the one before ends.
#[test]
fn the_zones_of_a_data_file_are_contiguous() {
    let layout = Layout { wal_slots: 6, slot_sectors: 3, block_sectors: 2, blocks_max: 21, grid_step: 8 };
    let mut at = SUPERBLOCK_ZONE as u64;
    for slot in 0..6 {
        assert_eq!(layout.slot_offset(slot), at);
        at += 3 * SECTOR as u64;
    }
    assert_eq!(layout.hot_size(), at);
    let grid = layout.grid();
    for block in 1..=21 {
        assert_eq!(grid.offset_of(block), at);
        at += 2 * SECTOR as u64;
    }
    assert_eq!(layout.file_size_max(), at);
    assert_eq!((layout.interval(), layout.entry_max()), (3, 3 * PAYLOAD));
    assert_eq!((grid.payload_max(), grid.body_max()), (2 * PAYLOAD, 2 * PAYLOAD - 32));
}
