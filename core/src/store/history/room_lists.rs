//! The ends of each room's list in a memtable.
//!
//! The first rooms have an array. Any other room takes one bit unless it has messages, so that a shard can have millions.

use alloc::vec;
use alloc::vec::Vec;

use hashbrown::HashTable;

use crate::prefetch::prefetch;

/// The null place.
pub(super) const NONE: u32 = u32::MAX;

/// Entries of the array per cache line. With more active rooms than cache lines, clearing the whole
/// array is faster than clearing each.
const ROOMS_PER_CACHE_LINE: usize = 8;

/// The places of a room's first and last message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct ListEnds {
    pub(super) first: u32,
    pub(super) last: u32,
}

pub(super) const EMPTY: ListEnds = ListEnds { first: NONE, last: NONE };

struct HashedList {
    room: u32,
    ends: ListEnds,
}

pub(super) struct RoomLists {
    dense: Vec<ListEnds>,
    /// The rooms of `dense` that have had a list since the last clear.
    active: Vec<u32>,
    /// The lists of the other rooms. Never iterated.
    hashed: HashTable<HashedList>,
    /// A bit for each room number that is in `hashed`.
    bits: Vec<u64>,
}

impl RoomLists {
    pub(super) fn new(dense_rooms: u32) -> Self {
        Self {
            dense: vec![EMPTY; dense_rooms as usize],
            active: Vec::with_capacity(dense_rooms as usize),
            hashed: HashTable::new(),
            bits: Vec::new(),
        }
    }

    pub(super) fn dense(&self) -> &[ListEnds] {
        &self.dense
    }

    #[inline]
    pub(super) fn get(&self, room: u32) -> ListEnds {
        self.dense.get(room as usize).copied().unwrap_or_else(|| self.get_hashed(room))
    }

    #[inline(never)]
    fn get_hashed(&self, room: u32) -> ListEnds {
        self.hashed.find(hash(room), |list| list.room == room).map_or(EMPTY, |list| list.ends)
    }

    #[inline]
    pub(super) fn set(&mut self, room: u32, ends: ListEnds) {
        let Some(known) = self.dense.get_mut(room as usize) else { return self.set_hashed(room, ends) };
        if core::mem::replace(known, ends) == EMPTY {
            self.active.push(room);
        }
    }

    #[inline(never)]
    fn set_hashed(&mut self, room: u32, ends: ListEnds) {
        let entry = self.hashed.entry(hash(room), |list| list.room == room, |list| hash(list.room));
        entry.insert(HashedList { room, ends });

        let word = room as usize / 64;
        self.bits.resize(self.bits.len().max(word + 1), 0);
        self.bits[word] |= 1 << (room % 64);
    }

    pub(super) fn prefetch(&self, room: u32) {
        self.dense.get(room as usize).into_iter().for_each(prefetch);
    }

    /// The next room that may have a list, or `None` if no later one has.
    #[inline]
    pub(super) fn after(&self, room: u32) -> Option<u32> {
        let next = room + 1;
        if (next as usize) < self.dense.len() {
            return Some(next);
        }

        let rest = self.bits.get(next as usize / 64)? >> (next % 64);
        Some(if rest == 0 { (next + 1).next_multiple_of(64) } else { next + rest.trailing_zeros() })
    }

    pub(super) fn clear(&mut self) {
        if self.active.len() > self.dense.len() / ROOMS_PER_CACHE_LINE {
            self.dense.fill(EMPTY);
        } else {
            self.active.iter().for_each(|room| self.dense[*room as usize] = EMPTY);
        }

        self.active.clear();
        self.hashed.clear();
        self.bits.clear();
    }
}

/// Needs no seed, because the log assigns room numbers.
fn hash(room: u32) -> u64 {
    let word = u64::from(room).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    word ^ word >> 32
}
