//! The table against a B-tree.

use alloc::vec::Vec;

use proptest::prelude::*;

use super::{Probed, RowTable};
use crate::store::rows::{Bytes, Map, concat, filter, find, insert, range};

/// Keys that are shorter and longer than a head, share it, or differ only in trailing zeros.
fn keys() -> impl Strategy<Value = Bytes> {
    (0..4_usize, prop::collection::vec(0..3_u8, 0..6))
        .prop_map(|(shared, rest)| concat(&[&[1; 39][..shared * 13], &rest]))
}

fn assert_same_reads(table: &RowTable, model: &Map, key: &[u8], skipped: usize) {
    assert_eq!(table.find(key, filter::hash(key)), find(model, key));

    let prefix = &key[..key.len() / 2];
    assert!(table.range(prefix, key).eq(range(model, prefix, key)));

    let before = model.range(..concat(&[key])).nth_back(skipped);
    assert_eq!(table.key_before(key, skipped), before.map(|(key, _)| &**key));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn a_table_matches_a_map(
        capacity in 0..40_usize,
        steps in prop::collection::vec((keys(), 0..100_u8), 0..1_000),
    ) {
        let mut table = RowTable::default();
        table.reset(capacity);
        let mut model = Map::new();
        let mut added = Vec::new();

        for (key, number) in steps {
            assert_same_reads(&table, &model, &key, number.into());
            let old = insert(&mut model, &key, &[&[number]]);
            prop_assert_eq!(&table.insert(&key, &[&[number]]), &old);
            added.extend(old.is_none().then_some(key));

            if number < 10 && let Some(key) = added.pop() {
                prop_assert_eq!(Some(table.remove_newest(&key)), model.remove(&key));
            }
        }

        while let Some(key) = added.pop() {
            assert_same_reads(&table, &model, &key, 0);
            prop_assert_eq!(Some(table.remove_newest(&key)), model.remove(&key));
            assert_same_reads(&table, &model, &key, 0);
        }
        prop_assert!(table.is_empty() && table.range(&[], &[]).next().is_none());
    }
}

#[test]
fn keys_with_colliding_hashes_are_found_in_the_sorted_index() {
    let colliding = (0..u32::MAX).map(u32::to_le_bytes).filter(|key| filter::hash(key) as u8 == u8::MAX);
    let keys: Vec<_> = colliding.take(100).collect();
    let mut table = RowTable::default();
    for key in &keys {
        assert_eq!(table.insert(key, &[b"old"]), None);
    }
    assert!(matches!(table.hashed.find(filter::hash(&keys[99]), |row| row == 99), Probed::Crowded));

    for key in keys.iter().rev() {
        assert_eq!(table.insert(key, &[key]).as_deref(), Some(&b"old"[..]));
        assert_eq!(table.find(key, filter::hash(key)), Some(&key[..]));
        table.remove_newest(key);
        assert_eq!(table.find(key, filter::hash(key)), None);
    }
}

/// The key of a membership. Consecutive numbers are far apart in the order of keys.
fn member_key(number: u32) -> Bytes {
    let user = alloc::format!("00000000-0000-4000-8000-{:012}", number * 7_919 % 10_000);
    concat(&[&[1, 0, 0, 0, 1], user.as_bytes(), &[0; 13]])
}

#[test]
fn names_that_begin_alike_are_sorted_without_allocations_or_visits_to_rows() {
    let mut table = RowTable::default();
    for key in (0..10_000).map(member_key) {
        assert!(!key.spilled());
        table.insert(&key, &[]);
    }

    assert!(table.range(&[], &[]).eq(range(&table.to_map(), &[], &[])));
    // Only the first and the last leaf have no shared prefix.
    assert!(table.sorted.equal_heads() < 256);
}

#[test]
fn a_table_that_is_reset_has_only_the_later_rows() {
    let mut table = RowTable::default();
    for numbers in [0..500, 250..750, 0..2_000, 5..10] {
        table.reset(numbers.len());
        assert!(table.hashed.capacity() <= 4 * numbers.len().max(16));

        let mut model = Map::new();
        for key in numbers.map(member_key) {
            assert_eq!(table.insert(&key, &[]), insert(&mut model, &key, &[]));
        }
        (0..2_000).step_by(50).for_each(|number| assert_same_reads(&table, &model, &member_key(number), 3));
    }
}
