//! Rows in memory, with a hash index for lookups and a sorted index for scans.
//!
//! Invariant: no result depends on the hashes, on the capacity, or on the order in which keys were added.

mod hash_index;
#[cfg(test)]
mod tests;

use alloc::vec::Vec;
use core::fmt;

use self::hash_index::{HashIndex, Probed};
use super::filter;
use super::row::{Bytes, concat};

/// A leaf of the sorted index is split when it reaches this length.
const LEAF_MAX: usize = 64;
const CAPACITY_MIN: usize = 16;

/// The first bytes of a key, padded with zeros. Keys with different heads are in the order of their heads.
type Head = [u8; 16];

fn head_of(key: &[u8]) -> Head {
    key.first_chunk().copied().unwrap_or_else(|| {
        let mut head = Head::default();
        head[..key.len()].copy_from_slice(key);
        head
    })
}

struct TableRow {
    key: Bytes,
    value: Bytes,
}

/// A row in the sorted index. Its head decides most comparisons without a visit to the row.
#[derive(Clone, Copy)]
struct LeafItem {
    head: Head,
    row: u32,
}

#[derive(Default)]
struct LeafPosition {
    leaf: usize,
    /// In the last leaf, this may be the leaf's length.
    item: usize,
}

#[derive(Default)]
pub(crate) struct RowTable {
    /// In the order in which they were added. The indexes refer to positions in this list.
    rows: Vec<TableRow>,
    hashed: HashIndex,
    /// The sorted index. No leaf is empty.
    leaves: Vec<Vec<LeafItem>>,
}

impl RowTable {
    pub(super) fn with_capacity(rows: usize) -> Self {
        let mut table = Self::default();
        if rows > 0 {
            table.grow_to(rows);
        }
        table
    }

    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// A key's value. `hash` is the key's [`filter::hash`], which a lookup computes once for all tables and runs.
    pub(super) fn find(&self, key: &[u8], hash: u64) -> Option<&[u8]> {
        self.row_of(key, hash).map(|row| &*self.rows[row as usize].value)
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
        self.rows.push(TableRow { key: Bytes::from_slice(key), value });
        self.hashed.add(hash, row);
        self.add_to_leaf(key, row);
        None
    }

    /// Removes the key that was added last, and returns its value.
    pub(super) fn remove_newest(&mut self, key: &[u8]) -> Bytes {
        let at = self.locate(key);
        let newest = self.rows.pop().expect("the key was added");
        assert!(*newest.key == *key, "changes are undone in reverse order");

        let item = self.leaves[at.leaf].remove(at.item);
        if self.leaves[at.leaf].is_empty() {
            self.leaves.remove(at.leaf);
        }

        self.hashed.remove_newest(filter::hash(key), item.row);
        newest.value
    }

    /// The keys that have a prefix with their values, in ascending order from the key `from` on.
    pub(super) fn range<'a>(
        &'a self,
        prefix: &'a [u8],
        from: &[u8],
    ) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        let at = self.locate(from);
        let mut leaves = self.leaves[at.leaf..].iter();
        let first = leaves.next().map_or(&[][..], |leaf| &leaf[at.item..]);

        let rows = first.iter().chain(leaves.flatten()).map(|item| &self.rows[item.row as usize]);
        rows.map(|row| (&*row.key, &*row.value)).take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// The highest key below `end`, after skipping this many.
    pub(super) fn key_before(&self, end: &[u8], skipped: usize) -> Option<&[u8]> {
        let at = self.locate(end);
        let last = &self.leaves.get(at.leaf)?[..at.item];
        let item = self.leaves[..at.leaf].iter().flatten().chain(last).nth_back(skipped)?;
        Some(self.key_of(item.row))
    }

    fn key_of(&self, row: u32) -> &[u8] {
        &self.rows[row as usize].key
    }

    fn row_of(&self, key: &[u8], hash: u64) -> Option<u32> {
        match self.hashed.find(hash, |row| self.key_of(row) == key) {
            Probed::Found(row) => Some(row),
            Probed::Absent => None,
            Probed::Crowded => {
                let at = self.locate(key);
                let row = self.leaves[at.leaf].get(at.item)?.row;
                (self.key_of(row) == key).then_some(row)
            }
        }
    }

    /// The position that a key has in the sorted index, or would have.
    #[inline(never)]
    fn locate(&self, key: &[u8]) -> LeafPosition {
        let Some((_, earlier)) = self.leaves.split_last() else { return LeafPosition::default() };
        let head = u128::from_be_bytes(head_of(key));
        let is_before = |item: &LeafItem| {
            let other = u128::from_be_bytes(item.head);
            if other == head { self.key_of(item.row) < key } else { other < head }
        };

        let leaf = earlier.partition_point(|leaf| leaf.last().is_some_and(is_before));
        LeafPosition { leaf, item: self.leaves[leaf].partition_point(is_before) }
    }

    fn add_to_leaf(&mut self, key: &[u8], row: u32) {
        let at = self.locate(key);
        if self.leaves.is_empty() {
            self.leaves.push(Vec::with_capacity(LEAF_MAX));
        }

        let leaf = &mut self.leaves[at.leaf];
        leaf.insert(at.item, LeafItem { head: head_of(key), row });
        if leaf.len() == LEAF_MAX {
            let upper = leaf.split_off(LEAF_MAX / 2);
            self.leaves.insert(at.leaf + 1, upper);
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
