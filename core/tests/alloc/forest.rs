//! Checks that ops on a warm forest (messages, slots, cuts, erasures) do not allocate, even while the previous
//! interval's checkpoint is being written and pages must be copied on write.

use tigerchat_core::store::forest::{Forest, ForestShape, Standing};
use tigerchat_core::store::grid::GridShape;
use tigerchat_core::store::history::Key;
use tigerchat_core::store::history::record::{Record, State};
use tigerchat_core::store::pages::TableShape;
use tigerchat_core::wire::entry::Digest;

use crate::ALLOCATIONS;

const ROOMS: u32 = 16;

#[test]
fn an_op_on_a_warm_forest_allocates_nothing() {
    let mut forest = Forest::new(ForestShape {
        grid: GridShape { offset: 0, block_sectors: 2, blocks_max: 5000, step: 8 },
        rooms: ROOMS,
        fan_out: 4,
        record_max: 2000,
        page_bytes: 500,
        tables: vec![TableShape { slot_bytes: 100, slots: 200 }],
        erasures_max: 100,
        erasures_per_work: 16,
        erasure_bytes: 200,
        under_way: 8,
        interval_records: 400,
        interval_bytes: 400 * 200,
        interval_bytes_max: 400 * 200,
    });
    let (mut allocations, mut published) = (0, 0u64);
    for interval in 0..40 {
        for op in 0..400u64 {
            let before = ALLOCATIONS.get();
            published += 1;
            let (room, seq) = ((published % u64::from(ROOMS)) as u32, published / u64::from(ROOMS) + 1);
            let (chain, state) = (Digest::ZERO, State::Whole);
            let (meta, content) = (&[1; 40][..], &[2; 80][..]);
            let (seq, time, parent) = (seq - u64::from(room == 0), published, 0);
            forest.append(&Record { room, seq, time, parent, chain, state, meta, content });
            forest.slot_mut(0, (published * 7 % 200) as u32)[0] = published as u8;
            assert_eq!(forest.slot(0, (published * 7 % 200) as u32)[0], published as u8);
            if op.is_multiple_of(50) {
                forest.cut(room, seq.saturating_sub(20).max(1));
                forest.erase(Key { room, seq });
            }
            // Warm after two rounds of the two memtables.
            allocations += if interval < 4 { 0 } else { ALLOCATIONS.get() - before };
            if op > 200 {
                work(&mut forest);
            }
        }
        while !forest.is_complete() {
            work(&mut forest);
        }
        forest.freeze(published, &[]);
        forest.begin();
    }
    assert_eq!(allocations, 0);
}

/// Runs one step of checkpoint work. Compaction reads its blocks from the map here.
fn work(forest: &mut Forest) {
    thread_local! {
        static BLOCKS: std::cell::RefCell<std::collections::BTreeMap<u64, Vec<u8>>> =
            const { std::cell::RefCell::new(std::collections::BTreeMap::new()) };
    }
    BLOCKS.with_borrow_mut(|blocks| {
        if forest.advance(1) == Ok(Standing::Reads) {
            let wanted: Vec<_> = forest.wanted().copied().collect();
            wanted
                .iter()
                .for_each(|block| forest.give(block, &blocks[&block.address]).expect("it is one of ours"));
        }
        while let Some((reference, payload)) = forest.writer().next_write() {
            blocks.insert(reference.address, payload.to_vec());
            forest.writer().written(reference.address);
        }
    });
}
