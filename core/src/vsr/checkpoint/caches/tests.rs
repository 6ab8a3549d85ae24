//! Tests of elastic caches that share a budget.

use proptest::prelude::*;

use super::elastic::frame_bytes;
use super::*;
use crate::store::grid::GridShape;
use crate::vsr::lifecycle::growth::MemoryClaims;
use crate::wire::entry::Digest;

const SHAPE: GridShape = GridShape { offset: 0, block_sectors: 1, blocks_max: 5_000, step: 1 };

fn reference(address: u64, version: u8) -> BlockRef {
    BlockRef { address, digest: Digest([version; 32]) }
}

fn sharing(blocks: u64) -> [ElasticCache; 2] {
    let budget = CacheBudget::new(blocks * frame_bytes(&SHAPE), u64::MAX, MemoryClaims::default());
    [(); 2].map(|()| ElasticCache::new(SHAPE, &budget))
}

/// Reads the first `blocks` blocks, and returns the number of misses.
fn read(cache: &mut ElasticCache, blocks: u64) -> u64 {
    let mut misses = 0;
    for address in 0..blocks {
        if cache.get(&reference(address, 0)).is_none() {
            cache.put(reference(address, 0), b"block");
            misses += 1;
        }
    }
    misses
}

proptest! {
    #[test]
    fn h40_caches_return_the_requested_block_or_nothing_and_keep_their_budget(
        steps in prop::collection::vec((0usize..2, 0u8..20, 0u8..2, 0u8..8), 0..300),
        blocks in 0u64..30,
    ) {
        let mut caches = sharing(blocks);
        for (which, address, version, action) in steps {
            let cache = &mut caches[which];
            let reference = reference(address.into(), version);
            let payload = [address, version];
            match action {
                0 => cache.invalidate(reference.address),
                1 => cache.maintain(&|other| other != reference.address),
                2..6 => {
                    cache.put(reference, &payload);
                    prop_assert_eq!(cache.peek(&reference).is_some(), cache.bytes() > 0);
                }
                _ => {}
            }

            prop_assert!(cache.get(&reference).is_none_or(|found| action > 1 && found == payload));
            prop_assert!(caches[0].bytes() + caches[1].bytes() <= blocks * frame_bytes(&SHAPE));
        }
    }
}

#[test]
fn one_cache_can_use_the_entire_budget_and_returns_it_when_dropped() {
    for mut cache in sharing(1_000) {
        assert_eq!([read(&mut cache, 1_000), read(&mut cache, 1_000)], [1_000, 0]);
    }
}

#[test]
fn memory_moves_from_an_idle_cache_and_a_scan_does_not_take_it_back() {
    let [mut large, mut small] = sharing(64);
    read(&mut large, 64);
    for _ in 0..30 {
        large.maintain(&|_| true);
        read(&mut small, 20);
    }

    for _ in 0..30 {
        read(&mut large, 200);
        small.maintain(&|_| true);
        assert_eq!(read(&mut small, 20), 0);
    }
}

#[test]
fn maintenance_reaches_every_released_block_in_bounded_steps() {
    let [mut cache, _] = sharing(2_000);
    read(&mut cache, 600);
    for left in [472, 344, 300] {
        cache.maintain(&|address| address & 1 == 0);
        assert_eq!(cache.bytes(), left * frame_bytes(&SHAPE));
    }
}

#[test]
fn an_eviction_passes_a_bounded_number_of_recent_blocks() {
    let [mut cache, _] = sharing(100);
    read(&mut cache, 101);

    let evicted = (0..=100).filter(|address| cache.peek(&reference(*address, 0)).is_none());
    assert!(evicted.eq([64]));
}
