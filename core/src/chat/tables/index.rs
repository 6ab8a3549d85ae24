//! A hash index from keys to table slots, and a slot allocator.
//!
//! Invariant: an insertion rehashes at most one of [`PARTS`] parts, and nothing within the first capacity.
//! Removal leaves no tombstones. Nothing visible to clients or stored in a checkpoint depends on an entry's
//! cell, so replicas may use different hash seeds (H39).

use alloc::vec;
use alloc::vec::Vec;

use crate::prefetch::prefetch;

/// The slots beyond the first capacity are divided into this many tables, which grow one at a time.
const PARTS: usize = 256;

/// A hash table of slots. The keys live in the table that owns it.
pub(crate) struct Index {
    /// The slots below `first_slots`. It is at most half full.
    first: Cells,
    first_slots: u32,
    /// The other slots, by the highest bits of their hash. Empty until there is one.
    parts: Vec<Cells>,
}

impl Index {
    /// An index for slots below `u32::MAX`. Those below `capacity` need no further allocation.
    pub(crate) fn new(capacity: u32) -> Self {
        Self { first: Cells::new(capacity as usize * 2), first_slots: capacity, parts: Vec::new() }
    }

    /// The slot with this hash for which `is` holds.
    pub(crate) fn find(&self, hash: u32, is: impl Fn(u32) -> bool) -> Option<u32> {
        self.first.find(hash, &is).or_else(|| self.find_in_part(hash, &is))
    }

    fn find_in_part(&self, hash: u32, is: &dyn Fn(u32) -> bool) -> Option<u32> {
        self.parts.get(part_of(hash))?.find(hash, is)
    }

    pub(crate) fn prefetch(&self, hash: u32) {
        self.first.prefetch(hash);
        if let Some(part) = self.parts.get(part_of(hash)) {
            part.prefetch(hash);
        }
    }

    /// The slot that most likely has this hash. Does not compare keys.
    pub(crate) fn guess(&self, hash: u32) -> Option<u32> {
        self.find(hash, |_| true)
    }

    /// Adds a slot. The caller guarantees that the key and the slot are absent.
    pub(crate) fn insert(&mut self, hash: u32, slot: u32) {
        let cells = if slot < self.first_slots { &mut self.first } else { self.part_with_space(hash) };
        cells.insert(hash, slot);
    }

    /// The part for a hash, which doubles first if it is three quarters full.
    #[inline(never)]
    fn part_with_space(&mut self, hash: u32) -> &mut Cells {
        self.parts.resize_with(PARTS, || Cells::new(0));
        let part = &mut self.parts[part_of(hash)];

        if 4 * part.used >= 3 * part.cells.len() {
            let old = core::mem::replace(part, Cells::new(2 * part.cells.len()));
            for (hash, slot) in old.cells.into_iter().filter(|cell| *cell != 0).map(split) {
                part.insert(hash, slot);
            }
        }
        part
    }

    /// Removes a slot.
    ///
    /// # Panics
    /// If the slot is not in the index, which is a bug in the caller.
    pub(crate) fn remove(&mut self, hash: u32, slot: u32) {
        let cells = if slot < self.first_slots { &mut self.first } else { &mut self.parts[part_of(hash)] };
        cells.remove(hash, slot);
    }
}

fn part_of(hash: u32) -> usize {
    (hash >> (u32::BITS - PARTS.ilog2())) as usize
}

/// A hash table with linear probing and a fixed size.
struct Cells {
    /// `hash << 32 | slot + 1`; zero: empty.
    cells: Vec<u64>,
    mask: usize,
    used: usize,
}

impl Cells {
    fn new(at_least: usize) -> Self {
        let cells = at_least.next_power_of_two().max(8);
        Self { cells: vec![0; cells], mask: cells - 1, used: 0 }
    }

    fn find(&self, hash: u32, is: impl Fn(u32) -> bool) -> Option<u32> {
        let mut at = hash as usize & self.mask;
        while self.cells[at] != 0 {
            let (found, slot) = split(self.cells[at]);
            if found == hash && is(slot) {
                return Some(slot);
            }
            at = (at + 1) & self.mask;
        }
        None
    }

    /// Prefetches this hash's home cell and the next one, which shows whether probing continues.
    fn prefetch(&self, hash: u32) {
        let home = hash as usize & self.mask;
        prefetch(&self.cells[home..=(home + 1).min(self.mask)]);
    }

    fn insert(&mut self, hash: u32, slot: u32) {
        let mut at = hash as usize & self.mask;
        while self.cells[at] != 0 {
            at = (at + 1) & self.mask;
        }
        self.cells[at] = u64::from(hash) << 32 | u64::from(slot + 1);
        self.used += 1;
    }

    fn remove(&mut self, hash: u32, slot: u32) {
        let mut hole = hash as usize & self.mask;
        while split(self.cells[hole]) != (hash, slot) {
            assert!(self.cells[hole] != 0, "a slot is removed from the index that holds it");
            hole = (hole + 1) & self.mask;
        }

        // Backward-shift deletion: move later entries into the hole, but never before their home cell.
        let mut at = (hole + 1) & self.mask;
        while self.cells[at] != 0 {
            let home = split(self.cells[at]).0 as usize & self.mask;
            if at.wrapping_sub(home) & self.mask >= at.wrapping_sub(hole) & self.mask {
                self.cells[hole] = self.cells[at];
                hole = at;
            }
            at = (at + 1) & self.mask;
        }

        self.cells[hole] = 0;
        self.used -= 1;
    }
}

fn split(cell: u64) -> (u32, u32) {
    ((cell >> 32) as u32, (cell as u32).wrapping_sub(1))
}

/// A fast seeded hash for [`Index`]. With seed 0 it is part of the replicated rules, so it must not change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hash(u64);

const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;

impl Hash {
    pub(crate) fn new(seed: u64) -> Self {
        Self(fold(seed ^ 0x2545_f491_4f6c_dd1d))
    }

    pub(crate) fn number(self, number: u64) -> Self {
        Self(fold(self.0.rotate_left(23) ^ number))
    }

    pub(crate) fn bytes(self, bytes: &[u8]) -> Self {
        let (words, rest) = bytes.as_chunks::<8>();
        let hash = words.iter().fold(self, |hash, word| hash.number(u64::from_le_bytes(*word)));
        // Assembled in a register: loading a word that was just stored bytewise stalls the CPU.
        let last = rest.iter().rfold(0, |word, byte| word << 8 | u64::from(*byte));
        hash.number(last).number(bytes.len() as u64)
    }

    pub(crate) fn finish(self) -> u32 {
        (fold(self.0) >> 32) as u32
    }
}

fn fold(word: u64) -> u64 {
    let wide = u128::from(word ^ FACTOR) * u128::from(FACTOR);
    wide as u64 ^ (wide >> 64) as u64
}

/// The occupied slots of a table. Allocation always takes the lowest free slot, so slot numbers depend only on
/// the log and can be stored in checkpoints.
pub(crate) struct Slots {
    words: Vec<u64>,
    capacity: u32,
    taken: u32,
    /// No word before this one has a free slot.
    hint: usize,
}

impl Slots {
    pub(crate) fn new(capacity: u32) -> Self {
        Self { words: vec![0; (capacity as usize).div_ceil(64)], capacity, taken: 0, hint: 0 }
    }

    pub(crate) fn grow(&mut self, capacity: u32) {
        self.words.resize((capacity as usize).div_ceil(64), 0);
        self.capacity = capacity;
    }

    pub(crate) fn taken(&self) -> u32 {
        self.taken
    }

    pub(crate) fn is_full(&self) -> bool {
        self.taken == self.capacity
    }

    pub(crate) fn is_taken(&self, slot: u32) -> bool {
        self.words.get(slot as usize / 64).is_some_and(|word| word >> (slot % 64) & 1 == 1)
    }

    /// Takes the lowest free slot.
    ///
    /// # Panics
    /// If no slot is free, which is a bug in the caller.
    pub(crate) fn take(&mut self) -> u32 {
        assert!(!self.is_full(), "a slot is taken from a table that is not full");
        while self.words[self.hint] == u64::MAX {
            self.hint += 1;
        }
        let slot = self.hint as u32 * 64 + self.words[self.hint].trailing_ones();
        self.mark(slot);
        slot
    }

    /// Takes the given slot. Returns false if it is out of range or occupied.
    pub(crate) fn take_at(&mut self, slot: u32) -> bool {
        let free = slot < self.capacity && !self.is_taken(slot);
        if free {
            self.mark(slot);
        }
        free
    }

    pub(crate) fn release(&mut self, slot: u32) {
        let word = slot as usize / 64;
        self.words[word] &= !(1 << (slot % 64));
        self.taken -= 1;
        self.hint = self.hint.min(word);
    }

    /// Taken slots in ascending order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = u32> + '_ {
        self.words.iter().enumerate().flat_map(|(at, word)| {
            let mut left = *word;
            core::iter::from_fn(move || {
                let bit = left.trailing_zeros();
                (left != 0).then(|| {
                    left &= left - 1;
                    at as u32 * 64 + bit
                })
            })
        })
    }

    fn mark(&mut self, slot: u32) {
        self.words[slot as usize / 64] |= 1 << (slot % 64);
        self.taken += 1;
    }
}

/// Writes an entry into its slot. A checkpoint may leave out free slots below it.
pub(super) fn put_at<T: Copy>(table: &mut Vec<T>, slot: u32, entry: T) {
    while table.len() <= slot as usize {
        table.push(entry);
    }
    table[slot as usize] = entry;
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::{BTreeMap, BTreeSet};
    use proptest::prelude::*;

    proptest! {
            /// Uses few hash values, so that every removal is inside a probe cluster, including one that wraps
            /// around.
            #[test]
            fn an_index_finds_exactly_its_entries(steps in prop::collection::vec((0u32..16, any::<bool>()), 1..200), capacity in 0u32..=16) {
                let mut index = Index::new(capacity);
                let mut model = BTreeMap::new();
                for (key, put) in steps {
                    let hash = [0u32, 1, 30, 31][key as usize % 4];
                    match (put, model.contains_key(&key)) {
                        (true, false) => { index.insert(hash, key); model.insert(key, hash); }
                        (false, true) => { index.remove(hash, key); model.remove(&key); }
                        _ => {}
                    }
                    for key in 0..16u32 {
                        let hash = [0u32, 1, 30, 31][key as usize % 4];
                        prop_assert_eq!(index.find(hash, |slot| slot == key).is_some(), model.contains_key(&key));
                    }
                }
            }

            #[test]
            fn the_lowest_free_slot_is_taken(releases in prop::collection::vec(0u32..130, 0..300)) {
    let mut slots = Slots::new(130);
    let mut model = BTreeSet::new();
                for slot in releases {
                    if model.remove(&slot) {
                        slots.release(slot);
                    } else {
                        let lowest = (0..).find(|slot| !model.contains(slot)).unwrap();
                        prop_assert_eq!(slots.take(), lowest);
                        model.insert(lowest);
                    }
                    prop_assert!(slots.iter().eq(model.iter().copied()));
                    prop_assert_eq!(slots.taken() as usize, model.len());
                }
            }
        }
}
