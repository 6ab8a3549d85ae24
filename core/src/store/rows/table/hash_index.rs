//! The hash index of a [`RowTable`](super::RowTable), with linear probing.
//!
//! The hash has no secret, so users can choose names that collide. Probing is therefore bounded: a row that finds no free
//! slot is left out, and the table finds it by binary search.

use alloc::vec;
use alloc::vec::Vec;

use crate::prefetch::prefetch;

const PROBES_MAX: usize = 16;
const SLOTS_PER_ROW: usize = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
struct Slot {
    /// The upper half of the key's hash.
    tag: u32,
    row: u32,
}

const FREE: Slot = Slot { tag: u32::MAX, row: u32::MAX };

pub(super) enum Probed {
    Found(u32),
    Absent,
    /// Other rows have all slots of this hash, so the row may have been left out.
    Crowded,
}

#[derive(Default)]
pub(super) struct HashIndex {
    slots: Vec<Slot>,
}

fn tag_of(hash: u64) -> u32 {
    (hash >> 32) as u32
}

impl HashIndex {
    pub(super) fn with_capacity(rows: usize) -> Self {
        assert!(rows.is_power_of_two(), "a mask selects the slot");
        Self { slots: vec![FREE; rows * SLOTS_PER_ROW] }
    }

    pub(super) fn capacity(&self) -> usize {
        self.slots.len() / SLOTS_PER_ROW
    }

    pub(super) fn clear(&mut self) {
        self.slots.fill(FREE);
    }

    /// The positions of the slots that a hash may use. The index must have a capacity.
    fn probes(&self, hash: u64) -> impl Iterator<Item = usize> + use<> {
        let mask = self.slots.len() - 1;
        (0..PROBES_MAX).map(move |step| (hash as usize).wrapping_add(step) & mask)
    }

    pub(super) fn prefetch(&self, hash: u64) {
        if let Some(mask) = self.slots.len().checked_sub(1) {
            prefetch(&self.slots[hash as usize & mask]);
        }
    }

    pub(super) fn find(&self, hash: u64, has_key: impl Fn(u32) -> bool) -> Probed {
        if self.slots.is_empty() {
            return Probed::Absent;
        }

        for at in self.probes(hash) {
            let slot = self.slots[at];
            if slot == FREE {
                return Probed::Absent;
            }
            if slot.tag == tag_of(hash) && has_key(slot.row) {
                return Probed::Found(slot.row);
            }
        }
        Probed::Crowded
    }

    pub(super) fn add(&mut self, hash: u64, row: u32) {
        if let Some(at) = self.probes(hash).find(|at| self.slots[*at] == FREE) {
            self.slots[at] = Slot { tag: tag_of(hash), row };
        }
    }

    /// Removes the row that was added last. Freeing another row's slot would hide the rows that have probed past it.
    pub(super) fn remove_newest(&mut self, hash: u64, row: u32) {
        if let Some(at) = self.probes(hash).find(|at| self.slots[*at].row == row) {
            self.slots[at] = FREE;
        }
    }
}
