//! Sorting outside the path of a message, with one copy of the algorithm.
//!
//! The standard sort adds about 5 KB to the binary for each type and comparison. So does `collect` into an ordered map
//! or set, because it sorts. The sorts of this module are stable, and they allocate.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::cmp::Ordering;

use litemap::LiteMap;

/// Like `collect`, but inserts one item at a time. Of the values for one key, the last stays.
pub trait Collect: Iterator + Sized {
    fn collect_set(self) -> BTreeSet<Self::Item>
    where
        Self::Item: Ord,
    {
        let mut set = BTreeSet::new();
        set.extend(self);
        set
    }

    fn collect_map<K: Ord, V>(self) -> BTreeMap<K, V>
    where
        Self: Iterator<Item = (K, V)>,
    {
        let mut map = BTreeMap::new();
        map.extend(self);
        map
    }

    fn collect_lite_map<K: Ord, V>(self) -> LiteMap<K, V>
    where
        Self: Iterator<Item = (K, V)>,
    {
        // The `extend` of this map sorts too.
        let mut map = LiteMap::new();
        for (key, value) in self {
            map.insert(key, value);
        }
        map
    }
}

impl<I: Iterator> Collect for I {}

pub fn sort<T: Ord>(items: &mut [T]) {
    sort_by(items, T::cmp);
}

pub fn sort_by_key<T, K: Ord>(items: &mut [T], key: impl Fn(&T) -> K) {
    sort_by(items, |a, b| key(a).cmp(&key(b)));
}

/// Computes the key of each item only once.
pub(crate) fn sort_by_cached_key<T, K: Ord>(items: &mut [T], key: impl Fn(&T) -> K) {
    let keys: Vec<K> = items.iter().map(key).collect();
    permute(items, sorted_places(keys.len(), &|a, b| keys[a].cmp(&keys[b])));
}

pub fn sort_by<T>(items: &mut [T], order: impl Fn(&T, &T) -> Ordering) {
    let sources = sorted_places(items.len(), &|a, b| order(&items[a], &items[b]));
    permute(items, sources);
}

/// Moves the item at `sources[index]` to `index`, for each index.
fn permute<T>(items: &mut [T], mut sources: Vec<usize>) {
    // Each cycle of the permutation is followed once.
    for first in 0..items.len() {
        let mut at = first;
        while sources[at] != first {
            let source = core::mem::replace(&mut sources[at], at);
            if source == at {
                break;
            }
            items.swap(at, source);
            at = source;
        }
        sources[at] = at;
    }
}

fn sorted_places(len: usize, order: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut places: Vec<usize> = (0..len).collect();
    places.sort_by(|a, b| order(*a, *b));
    places
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_sorts_like_the_standard_library() {
        for number in 0..4_u32.pow(6) {
            let mut ours: Vec<_> = (0..6).map(|at| (number >> (2 * at) & 3, at)).collect();
            let mut cached = ours.clone();
            let mut theirs = ours.clone();

            sort_by_cached_key(&mut cached, |it| it.0);
            sort_by_key(&mut ours, |it| it.0);
            theirs.sort_by_key(|it| it.0);
            assert_eq!(ours, theirs);
            assert_eq!(cached, theirs);
        }
    }

    #[test]
    fn it_collects_like_the_standard_library() {
        let pairs = [(2, 'a'), (1, 'b'), (2, 'c'), (0, 'd'), (1, 'b')];
        let map = BTreeMap::from(pairs);

        assert_eq!(pairs.into_iter().collect_set(), BTreeSet::from(pairs));
        assert_eq!(pairs.into_iter().collect_map(), map);
        assert!(pairs.into_iter().collect_lite_map().iter().eq(&map));
    }
}
