//! The sorted index of a [`RowTable`](super::RowTable): a list of leaves, each with a range of keys.
//!
//! A visit to a row misses the CPU cache, so a leaf has the *head* of each key. The head begins after the prefix that the
//! leaf's keys share, because the names of a tenant's users often begin alike.

use alloc::vec::Vec;

use super::TableRow;
use crate::prefetch::prefetch;
use crate::store::rows::row::{Bytes, count_before};

/// A leaf is split when it reaches this length.
const LEAF_MAX: usize = 128;
/// Moving a leaf's heads visits all its rows, so it waits until they can move by this many bytes.
const MOVE_MIN: usize = 4;
/// An ascending scan prefetches the row that is this far ahead.
const SCAN_AHEAD: usize = 4;

/// Twelve bytes of a key, padded with zeros, followed by the number of its row.
#[derive(Clone, Copy)]
struct LeafItem(u128);

impl LeafItem {
    /// `rest` is the key from the start of its head on.
    fn new(rest: &[u8], row: u32) -> Self {
        let bytes = rest.first_chunk().copied().unwrap_or_else(|| {
            let mut padded = [0; 16];
            padded[..rest.len()].copy_from_slice(rest);
            padded
        });
        Self((u128::from_be_bytes(bytes) & !u128::from(u32::MAX)) | u128::from(row))
    }

    /// Within a leaf, keys with different heads are in the order of their heads.
    fn head(self) -> u128 {
        self.0 >> u32::BITS
    }

    fn row(self) -> usize {
        self.0 as u32 as usize
    }
}

struct Leaf {
    /// The start of the leaf's range, which ends at the start of the next leaf. It is empty in the first leaf.
    start: Bytes,
    /// All possible keys of the range are equal before this offset.
    head_offset: usize,
    items: Vec<LeafItem>,
}

impl Leaf {
    fn new(start: Bytes, head_offset: usize) -> Self {
        Self { start, head_offset, items: Vec::with_capacity(LEAF_MAX) }
    }

    /// Moves the heads past the prefix that the keys share, now that the range ends at `end`.
    fn narrow(&mut self, rows: &[TableRow], end: &[u8]) {
        let shared = self.start.iter().zip(end).take_while(|(one, other)| one == other).count();
        if shared < self.head_offset + MOVE_MIN {
            return;
        }

        self.head_offset = shared;
        for item in &mut self.items {
            *item = LeafItem::new(&rows[item.row()].key[shared..], item.row() as u32);
        }
    }
}

#[derive(Default)]
struct LeafPosition {
    leaf: usize,
    /// This may be the leaf's length.
    item: usize,
}

/// Its methods take the table's rows, and refer to a row by its position among them.
#[derive(Default)]
pub(super) struct SortedIndex {
    /// A leaf stays when it becomes empty, so that no range ever widens beyond its shared prefix.
    leaves: Vec<Leaf>,
}

impl SortedIndex {
    /// Keeps the memory of the first leaf, whose heads never move.
    pub(super) fn clear(&mut self) {
        self.leaves.truncate(1);
        if let Some(leaf) = self.leaves.first_mut() {
            leaf.items.clear();
        }
    }

    pub(super) fn add(&mut self, rows: &[TableRow], key: &[u8], row: u32) {
        if self.leaves.is_empty() {
            self.leaves.push(Leaf::new(Bytes::new(), 0));
        }

        let at = self.locate(rows, key);
        let leaf = &mut self.leaves[at.leaf];
        leaf.items.insert(at.item, LeafItem::new(&key[leaf.head_offset..], row));
        if leaf.items.len() == LEAF_MAX {
            self.split(rows, at.leaf);
        }
    }

    /// Removes a key that the index has.
    pub(super) fn remove(&mut self, rows: &[TableRow], key: &[u8]) {
        let at = self.locate(rows, key);
        self.leaves[at.leaf].items.remove(at.item);
    }

    /// The rows in ascending order, from the key `from` on.
    pub(super) fn ascending<'a>(&'a self, rows: &'a [TableRow], from: &[u8]) -> AscendingRows<'a> {
        let at = self.locate(rows, from);
        let mut leaves = &self.leaves[at.leaf..];
        let items = leaves.split_off_first().map_or(&[][..], |leaf| &leaf.items[at.item..]);
        AscendingRows { rows, items, leaves }
    }

    /// The row with the highest key below `end`, after skipping this many.
    pub(super) fn row_before(&self, rows: &[TableRow], end: &[u8], skipped: usize) -> Option<usize> {
        let at = self.locate(rows, end);
        let last = &self.leaves.get(at.leaf)?.items[..at.item];
        let earlier = self.leaves[..at.leaf].iter().flat_map(|leaf| &leaf.items);
        earlier.chain(last).nth_back(skipped).map(|item| item.row())
    }

    /// The position that a key has, or would have.
    #[inline(never)]
    fn locate(&self, rows: &[TableRow], key: &[u8]) -> LeafPosition {
        let Some((_, later)) = self.leaves.split_first() else { return LeafPosition::default() };
        let leaf = count_before(later, |leaf| &leaf.start, |start| start <= key);
        let Leaf { head_offset, items, .. } = &self.leaves[leaf];
        prefetch(items.as_slice());

        let head = LeafItem::new(&key[*head_offset..], 0).head();
        let item = items.partition_point(|item| {
            if item.head() == head { *rows[item.row()].key < *key } else { item.head() < head }
        });
        LeafPosition { leaf, item }
    }

    fn split(&mut self, rows: &[TableRow], at: usize) {
        let lower = &mut self.leaves[at];
        let moved = &lower.items[LEAF_MAX / 2..];
        let mut upper = Leaf::new(rows[moved[0].row()].key.clone(), lower.head_offset);
        upper.items.extend_from_slice(moved);
        lower.items.truncate(LEAF_MAX / 2);

        lower.narrow(rows, &upper.start);
        if let Some(next) = self.leaves.get(at + 1) {
            upper.narrow(rows, &next.start);
        }
        self.leaves.insert(at + 1, upper);
    }

    /// The number of keys that only a visit to the row can distinguish from the key before.
    #[cfg(test)]
    pub(super) fn equal_heads(&self) -> usize {
        let pairs = self.leaves.iter().flat_map(|leaf| leaf.items.windows(2));
        pairs.filter(|pair| pair[0].head() == pair[1].head()).count()
    }
}

pub(super) struct AscendingRows<'a> {
    rows: &'a [TableRow],
    /// The rest of the current leaf.
    items: &'a [LeafItem],
    /// The leaves after the current one.
    leaves: &'a [Leaf],
}

impl Iterator for AscendingRows<'_> {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        while self.items.is_empty() {
            self.items = &self.leaves.split_off_first()?.items;
        }

        if let Some(ahead) = self.items.get(SCAN_AHEAD) {
            prefetch(&self.rows[ahead.row()]);
        }
        self.items.split_off_first().map(|item| item.row())
    }
}
