//! Rows in memory, with a hash index for lookups and a sorted index for scans.
//!
//! Invariant: no result depends on the hashes, on the capacity, or on the order in which keys were added.

mod hash_index;
mod sorted_index;
#[cfg(test)]
mod tests;

use alloc::vec::Vec;
use core::fmt;

use self::hash_index::{HashIndex, Probed};
use self::sorted_index::SortedIndex;
use super::filter;
use super::row::{Bytes, concat};
use crate::prefetch::prefetch;

const CAPACITY_MIN: usize = 16;
/// A table that is reset keeps at most this many times the capacity that it is expected to need.
const EXCESS_MAX: usize = 4;

/// It takes two cache lines.
#[repr(align(64))]
struct TableRow {
    key: Bytes,
    value: Bytes,
}

#[derive(Default)]
pub(crate) struct RowTable {
    /// In the order in which they were added. The indexes refer to positions in this list.
    rows: Vec<TableRow>,
    hashed: HashIndex,
    sorted: SortedIndex,
}

impl RowTable {
    /// Removes all rows, and prepares for `expected` new ones. The memory is reused if it is about the right size.
    pub(crate) fn reset(&mut self, expected: usize) {
        if self.hashed.capacity() > EXCESS_MAX * expected.max(CAPACITY_MIN) {
            *self = Self::default();
        } else if !self.is_empty() {
            self.rows.clear();
            self.hashed.clear();
            self.sorted.clear();
        }

        if self.hashed.capacity() < expected {
            self.grow_to(expected);
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// A key's value. `hash` is the key's [`filter::hash`], which a lookup computes once for all tables and runs.
    pub(super) fn find(&self, key: &[u8], hash: u64) -> Option<&[u8]> {
        self.row_of(key, hash).map(|row| &*self.rows[row as usize].value)
    }

    pub(super) fn prefetch_slot(&self, hash: u64) {
        self.hashed.prefetch(hash);
    }

    /// Prefetches the row that most likely has this hash. Returns whether there is one.
    pub(super) fn prefetch_row(&self, hash: u64) -> bool {
        let Probed::Found(row) = self.hashed.find(hash, |_| true) else { return false };
        prefetch(&self.rows[row as usize]);
        true
    }

    /// Sets a key's value to the concatenation of some parts, and returns the previous value.
    pub(super) fn insert(&mut self, key: &[u8], value: &[&[u8]]) -> Option<Bytes> {
        let hash = filter::hash(key);
        let value = concat(value);
        if let Some(row) = self.row_of(key, hash) {
            return Some(core::mem::replace(&mut self.rows[row as usize].value, value));
        }

        if self.len() == self.hashed.capacity() {
            self.grow_to(self.len() + 1);
        }

        let row = u32::try_from(self.len()).expect("a table has fewer than 2^32 rows");
        self.rows.push(TableRow { key: Bytes::from(key), value });
        self.hashed.add(hash, row);
        self.sorted.add(&self.rows, key, row);
        None
    }

    /// Removes the key that was added last, and returns its value.
    pub(super) fn remove_newest(&mut self, key: &[u8]) -> Bytes {
        self.sorted.remove(&self.rows, key);
        let newest = self.rows.pop().expect("the key was added");
        assert!(*newest.key == *key, "changes are undone in reverse order");

        self.hashed.remove_newest(filter::hash(key), self.rows.len() as u32);
        newest.value
    }

    /// The keys that have a prefix with their values, in ascending order from the key `from` on.
    pub(super) fn range<'a>(
        &'a self,
        prefix: &'a [u8],
        from: &[u8],
    ) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        let rows = self.sorted.ascending(&self.rows, from).map(|row| &self.rows[row]);
        rows.map(|row| (&*row.key, &*row.value)).take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// The highest key below `end`, after skipping this many.
    pub(super) fn key_before(&self, end: &[u8], skipped: usize) -> Option<&[u8]> {
        self.sorted.row_before(&self.rows, end, skipped).map(|row| &*self.rows[row].key)
    }

    fn key_of(&self, row: u32) -> &[u8] {
        &self.rows[row as usize].key
    }

    fn row_of(&self, key: &[u8], hash: u64) -> Option<u32> {
        match self.hashed.find(hash, |row| self.key_of(row) == key) {
            Probed::Found(row) => Some(row),
            Probed::Absent => None,
            Probed::Crowded => {
                let row = self.sorted.ascending(&self.rows, key).next()? as u32;
                (self.key_of(row) == key).then_some(row)
            }
        }
    }

    #[cold]
    fn grow_to(&mut self, rows: usize) {
        let capacity = rows.next_power_of_two().max(CAPACITY_MIN);
        self.rows.reserve_exact(capacity - self.rows.len());

        // The rows are added in their original order, on which `HashIndex::remove_newest` relies.
        self.hashed = HashIndex::with_capacity(capacity);
        for (number, row) in (0..).zip(&self.rows) {
            self.hashed.add(filter::hash(&row.key), number);
        }
    }

    #[cfg(test)]
    pub(crate) fn to_map(&self) -> super::Map {
        self.rows.iter().map(|row| (row.key.clone(), row.value.clone())).collect()
    }
}

impl fmt::Debug for RowTable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(self.range(&[], &[])).finish()
    }
}
