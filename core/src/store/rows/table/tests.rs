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
        let mut table = RowTable::with_capacity(capacity);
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
        prop_assert!(table.is_empty() && table.leaves.is_empty());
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
