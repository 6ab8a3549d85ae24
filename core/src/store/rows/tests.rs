//! The rows against a map, through checkpoints, merges and restarts.

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;

use proptest::prelude::*;

use super::{Life, Missing, Owner, RowTable, SECOND, Source, TEXT, filter};
use crate::chat::tests::disk::Disk;
use crate::store::forest::{Forest, ForestShape};
use crate::store::grid::GridShape;
use crate::store::history::reader::{Blocks as _, NoBlocks};

const FOR_EVER: Life = Life { owner: Owner::Nothing, until_s: u64::MAX, class: 0 };

fn forest(blocks_max: u64) -> Forest {
    let mut forest = Forest::new(ForestShape {
        grid: GridShape { offset: 0, block_sectors: 1, blocks_max, step: 1 },
        rooms: 1,
        fan_out: 2,
        record_max: 100,
        page_bytes: 64,
        tables: Vec::new(),
        erasures_max: 4,
        erasures_per_work: 4,
        erasure_bytes: 100,
        under_way: 4,
        interval_records: 1,
        interval_bytes: 100_000,
        interval_bytes_max: 100,
    });
    forest.enable_rows();
    forest
}

fn checkpoint(forest: &mut Forest, disk: &mut Disk) {
    forest.freeze(forest.number() + 1, &[]);
    disk.complete(forest);
}

/// Some keys are long, so that an index has several blocks.
fn key(number: u16) -> Vec<u8> {
    let tag = if number % 4 == 3 { TEXT } else { 1 + (number % 2) as u8 };
    [&[tag][..], &number.to_be_bytes(), &vec![7; usize::from(number % 3) * 130]].concat()
}

fn scan(forest: &Forest, disk: &mut Disk, from: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut source = Source::new(disk);
    let mut found = Vec::new();
    source.scan(forest, &from[..1], &from[1..], &mut |rest, value| {
        found.push(([&from[..1], rest].concat(), value.to_vec()));
        true
    });
    assert_eq!(source.check(), Ok(()));
    found
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn rows_match_a_map_and_checkpoints_do_not_depend_on_restarts(
        intervals in prop::collection::vec((0..9_u32, prop::collection::vec((0..2_000_u16, 0..8_u8), 256)), 1..40),
    ) {
        let mut one = forest(4096);
        let mut disk = Disk::default();
        let mut twin = forest(4096);
        let mut twin_disk = Disk::default();
        let mut model: BTreeMap<Vec<u8>, (u64, Vec<u8>)> = BTreeMap::new();

        for (now, (size, writes)) in (1..).zip(intervals) {
            for forest in [&mut one, &mut twin] {
                forest.rows.advance_clock(now * SECOND);
                forest.rows.end_room(0, now / 8);
                if size == 2 {
                    forest.rows.drop_removed_text();
                }
            }
            model.retain(|_, (end, _)| *end > now);

            for &(number, what) in &writes[..1 << size] {
                let key = key(number);
                let value = vec![now as u8; usize::from(what) * 20];
                let expected = model.remove(&key).map(|(_, value)| value);
                prop_assert_eq!(Source::new(&mut disk).get(&one, &key).map(|it| it.to_vec()), expected);
                let (life, end) = match what {
                    1 => (Life { until_s: now + 3, ..FOR_EVER }, now + 3),
                    2 => (Life::of(Owner::Room(0, now / 8)), now / 8 * 8 + 8),
                    _ => (FOR_EVER, u64::MAX),
                };
                for forest in [&mut one, &mut twin] {
                    if what == 0 { forest.rows.remove(&key) } else { forest.rows.put(&key, life, &value) }
                }
                model.extend((what > 0).then_some((key, (end, value))));
                disk.work(&mut one, 1);
            }

            let from = key(writes[0].0);
            let expected = model.range(from.clone()..vec![from[0] + 1]).map(|(key, it)| (key.clone(), it.1.clone()));
            let expected: Vec<_> = expected.collect();
            prop_assert!(scan(&one, &mut disk, &from) == expected && scan(&twin, &mut twin_disk, &from) == expected);

            let prefix = &from[..1];
            let mut back = Vec::new();
            Source::new(&mut disk).scan_back(&one, prefix, &from[1..], &mut |key, _| {
                back.push([prefix, key].concat());
                true
            });
            prop_assert!(model.range(prefix.to_vec()..from.clone()).map(|it| it.0).rev().eq(&back));

            disk.complete(&mut one);
            prop_assert_eq!(one.newest(), twin.newest());
            one.freeze(now, &[]);
            one.begin();
            checkpoint(&mut twin, &mut twin_disk);
            twin = twin_disk.open(twin.shape().clone(), twin.newest().unwrap());
        }
    }
}

#[test]
fn overwrites_take_bounded_space_in_few_runs() {
    let mut forest = forest(4096);
    let mut disk = Disk::default();
    for round in 0..600_u32 {
        for number in round * 50..(round + 1) * 50 {
            forest.rows.put(&(number * 7 % 4_000).to_be_bytes(), FOR_EVER, &[0; 81]);
        }
        checkpoint(&mut forest, &mut disk);
        // One copy of all rows takes 100 blocks.
        assert!(forest.rows.references().count() < 270 && forest.rows.runs().count() <= 14, "{round}");
    }
}

#[test]
fn rows_fill_a_grid_without_failing_a_checkpoint_and_give_it_back() {
    let mut forest = forest(1000);
    let mut disk = Disk::default();
    let mut number = 0_u32;
    while !forest.is_full() {
        while forest.rows.bytes_left() > 600 {
            number += 1;
            forest.rows.put(&key((number * 7919) as u16), Life::of(Owner::Room(0, 0)), &[0; 200]);
        }
        checkpoint(&mut forest, &mut disk);
    }
    assert!(forest.rows.references().count() > 500);
    forest.rows.end_room(0, 1);
    forest.cut(0, 2);
    (0..200).for_each(|_| checkpoint(&mut forest, &mut disk));
    assert!(!forest.is_full() && forest.rows.is_empty());
}

#[test]
fn removed_text_leaves_all_runs_before_it_counts_as_erased() {
    let mut forest = forest(4096);
    let mut disk = Disk::default();
    (0..2_000_u16)
        .for_each(|number| forest.rows.put(&[TEXT, (number >> 8) as u8, number as u8], FOR_EVER, &[0; 50]));
    forest.rows.put(&[TEXT, 9], FOR_EVER, b"secret");
    checkpoint(&mut forest, &mut disk);
    forest.rows.remove(&[TEXT, 9]);
    forest.rows.drop_removed_text();
    while forest.erased_through() < 2 {
        assert!(forest.number() < 20);
        checkpoint(&mut forest, &mut disk);
    }
    assert!(forest.references().all(|it| !disk.get(it).unwrap().windows(6).any(|text| text == b"secret")));
    assert_eq!(scan(&forest, &mut disk, &[TEXT]).len(), 2_000);
}

/// No sweep follows, and thus no later wipe that could confirm the erasure.
#[test]
fn an_empty_tree_of_texts_does_not_delay_an_erasure() {
    let mut forest = forest(4096);
    let mut disk = Disk::default();
    forest.rows.drop_removed_text();
    checkpoint(&mut forest, &mut disk);

    checkpoint(&mut forest, &mut disk);
    assert_eq!(forest.erased_through(), 1);
}

#[test]
fn execution_sees_what_was_fetched_and_nothing_that_is_only_cached() {
    let mut forest = forest(4096);
    let mut disk = Disk::default();
    let mut fetched = RowTable::default();
    [b"a", b"b"].into_iter().for_each(|key| forest.rows.put(key, FOR_EVER, key));
    (0..2).for_each(|_| checkpoint(&mut forest, &mut disk));
    let mut none = NoBlocks;
    let mut source = Source::fetching(&mut none, &mut fetched);
    assert!(source.get(&forest, b"a").is_none() && matches!(source.check(), Err(Missing::Block(_))));
    Source::fetching(&mut disk, &mut fetched).get(&forest, b"a");
    forest.rows.fetched = Some(fetched);
    forest.rows.misses.is_new = Some(|_, _| false);
    assert_eq!(Source::fetched().get(&forest, b"a").as_deref(), Some(&b"a"[..]));
    assert_eq!(forest.rows.misses.count(), 0);
    assert_eq!(Source::fetched().get(&forest, b"b"), None);
    assert_eq!(forest.rows.misses.count(), 1);
}

#[test]
fn a_filter_passes_about_one_absent_key_in_a_hundred() {
    let hash = |number: u64| filter::hash(&[&[4, 0, 0, 0, 1][..], &number.to_be_bytes()].concat());
    let built = filter::build(&(0..2_000).map(hash).collect::<Vec<_>>());
    assert!((0..2_000).all(|number| filter::passes(&built, hash(number))));
    assert!((2_000..102_000).filter(|number| filter::passes(&built, hash(*number))).count() < 1_200);
}

#[test]
fn keys_with_a_stem_are_found_in_filters_with_and_without_stems() {
    let mut shape = forest(4096).shape().clone();
    shape.grid.block_sectors = 2;
    let mut forest = Forest::new(shape);
    forest.enable_rows();
    let mut disk = Disk::default();
    let key = |piece: u8| [super::stemmed::ROOM_TEXT, 7, piece];

    for pieces in [0..8, 8..16, 16..16] {
        pieces.for_each(|piece| forest.rows.put(&key(piece), FOR_EVER, &[piece]));
        checkpoint(&mut forest, &mut disk);
        forest.allows_sector_maps = true;
    }

    assert!(forest.rows.runs().map(|run| run.entries[0].filter.len()).eq([2, 10]));
    for piece in 0..=16 {
        let found = Source::new(&mut disk).get(&forest, &key(piece));
        assert_eq!(found.map(|value| value[0]), (piece < 16).then_some(piece));
    }
}

#[test]
fn a_scan_reads_no_block_of_the_run_that_is_still_in_memory() {
    let mut forest = forest(4096);
    forest.rows.put(b"ab", FOR_EVER, b"value");
    checkpoint(&mut forest, &mut Disk::default());

    assert_eq!(forest.rows.runs().count(), 1);
    assert_eq!(scan(&forest, &mut Disk::default(), b"a"), [(b"ab".to_vec(), b"value".to_vec())]);
}

#[test]
fn a_descending_scan_passes_any_number_of_tombstones_in_memory() {
    let mut forest = forest(4096);
    forest.rows.put(b"a\0\0", FOR_EVER, b"value");
    for number in 1..=4_400_u16 {
        forest.rows.remove(&[&b"a"[..], &number.to_be_bytes()].concat());
    }

    let mut found = Vec::new();
    Source::new(&mut Disk::default()).scan_back(&forest, b"a", &[0xff], &mut |key, _| {
        found.push(key.to_vec());
        true
    });
    assert_eq!(found, [[0, 0]]);
}
