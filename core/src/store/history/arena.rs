//! The memtable's allocator. Messages arrive in time order but are read in room order, so it stores
//! them roughly sorted by room.
//!
//! Invariant: placement affects only performance.
//!
//! Neighboring rooms share a *partition*, which fills one *chunk* after another. A scan in room
//! order then stays within one partition for a while, and that fits in the CPU cache. In a single
//! append-only buffer, each message would be on a different memory page.
//!
//! ```text
//!  rooms        0 .. 1,503   1,504 .. 3,167   ...        boundaries balance the last interval's load
//!  partitions       A              B          ...
//!  bytes        │ B │ A │ C │ A │ B │ ...                chunks, in the order in which they were needed
//! ```

use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use crate::prefetch::prefetch;

/// More partitions would speed up scans, but each is one more memory page that appends touch.
const PARTITIONS: usize = 64;
/// Maximum number of room groups. Partition boundaries fall between groups.
const GROUPS: u32 = 8192;
/// Chunks per partition in a full interval, enough that the half-empty last one wastes little.
const CHUNKS: usize = 16;
/// Minimum chunk size in bytes, so that the small configurations of the simulator use chunks too.
const CHUNK_MIN: usize = 2048;
/// An allocation larger than one part in this many of a chunk is placed on its own. This bounds the
/// waste per chunk.
const LARGE: usize = 8;

/// A bump allocator partitioned by room.
#[derive(Debug)]
pub(super) struct Arena {
    /// Never truncated, so that reused bytes need no zeroing.
    bytes: Vec<u8>,
    /// Bytes allocated so far.
    taken: usize,
    chunk: usize,
    /// A room's group is `room >> shift`.
    shift: u32,
    groups: Vec<Group>,
    /// The unused range of each partition's last chunk.
    left: Vec<Range<usize>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Group {
    partition: u8,
    /// Allocations for this group since the last clear.
    pieces: u32,
}

impl Arena {
    /// Creates an arena that holds `bytes` bytes before it must grow.
    pub(super) fn new(rooms: u32, bytes: usize) -> Self {
        let shift = rooms.div_ceil(GROUPS).next_power_of_two().ilog2();
        let chunk = (bytes / (PARTITIONS * CHUNKS)).next_power_of_two().max(CHUNK_MIN);
        let mut arena = Self {
            bytes: Vec::with_capacity(bytes + bytes.div_ceil(LARGE - 1) + PARTITIONS * chunk),
            taken: 0,
            chunk,
            shift,
            groups: vec![Group::default(); rooms.div_ceil(1 << shift) as usize],
            left: vec![0..0; PARTITIONS],
        };
        arena.clear();
        arena
    }

    /// Allows room numbers below `rooms`. If the groups become larger, the partitions are out of balance for a while.
    pub(super) fn grow(&mut self, rooms: u32) {
        self.shift = rooms.div_ceil(GROUPS).next_power_of_two().ilog2();
        self.groups.resize(rooms.div_ceil(1 << self.shift) as usize, Group::default());
    }

    /// Frees everything and rebalances the partitions by the last interval's load.
    pub(super) fn clear(&mut self) {
        self.taken = 0;
        self.left.fill(0..0);
        // Add one to each weight, or all idle rooms would fall into one partition.
        let weight = |group: &Group| u64::from(group.pieces) + 1;
        let (all, mut before) = (self.groups.iter().map(weight).sum::<u64>(), 0);
        for group in &mut self.groups {
            let partition = (before * PARTITIONS as u64 / all) as u8;
            before += weight(group);
            *group = Group { partition, pieces: 0 };
        }
    }

    /// Allocates `len` bytes for `room` and returns their offset. They are not zeroed.
    pub(super) fn take(&mut self, room: u32, len: usize) -> usize {
        if len > self.chunk / LARGE {
            return self.take_at_end(len);
        }
        let group = &mut self.groups[(room >> self.shift) as usize];
        group.pieces += 1;
        let partition = usize::from(group.partition);
        if self.left[partition].len() < len {
            self.left[partition] = self.take_at_end(self.chunk)..self.taken;
        }
        let left = &mut self.left[partition];
        left.start += len;
        left.start - len
    }

    fn take_at_end(&mut self, len: usize) -> usize {
        self.taken += len;
        if self.bytes.len() < self.taken {
            self.bytes.resize(self.taken, 0);
        }
        self.taken - len
    }

    /// All bytes from `start` on.
    pub(super) fn at(&self, start: usize) -> &[u8] {
        &self.bytes[start..]
    }

    pub(super) fn at_mut(&mut self, start: usize) -> &mut [u8] {
        &mut self.bytes[start..]
    }

    /// Prefetches the likely location of this room's next allocation.
    pub(super) fn prefetch_next(&self, room: u32, len: usize) {
        let partition = self.groups[(room >> self.shift) as usize].partition;
        self.prefetch(self.left[usize::from(partition)].start, len);
    }

    /// Prefetches up to `len` bytes at `start`.
    pub(super) fn prefetch(&self, start: usize, len: usize) {
        self.bytes.get(start..).inspect(|bytes| prefetch(&bytes[..bytes.len().min(len)]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeSet;
    use proptest::prelude::*;

    /// Chunks of 4,096 bytes.
    const BYTES: usize = 4 << 20;

    /// Allocates for each room in turn, 32 times. Returns the chunks that each room used.
    fn chunks_of(arena: &mut Arena, rooms: &[u32]) -> Vec<BTreeSet<usize>> {
        let mut chunks = vec![BTreeSet::new(); rooms.len()];
        for _ in 0..32 {
            for (room, chunks) in rooms.iter().zip(&mut chunks) {
                chunks.insert(arena.take(*room, 512) / 4096);
            }
        }
        chunks
    }

    #[test]
    fn neighbours_share_their_chunks_and_others_do_not() {
        let chunks = chunks_of(&mut Arena::new(64_000, BYTES), &[0, 999, 1_000, 63_999]);
        assert_eq!(chunks[0], chunks[1]);
        assert!(chunks[1].is_disjoint(&chunks[2]) && chunks[2].is_disjoint(&chunks[3]));
        assert_eq!(chunks.iter().map(BTreeSet::len).collect::<Vec<_>>(), [8, 8, 4, 4]);
    }

    #[test]
    fn partitions_rebalance_by_the_last_interval() {
        let (mut arena, rooms) = (Arena::new(640, BYTES), [0, 1]);
        let mut are_apart = |rooms: &[u32]| {
            let chunks = chunks_of(&mut arena, rooms);
            arena.clear();
            chunks[0].is_disjoint(&chunks[1])
        };
        assert_eq!([are_apart(&rooms), are_apart(&rooms), are_apart(&[600, 601])], [false, true, false]);
        assert!(!are_apart(&rooms), "only the last interval counts");
    }

    proptest! {
        #[test]
        fn allocations_keep_their_bytes_and_fit_the_reservation(
            rooms in 1u32..100_000,
            pieces in prop::collection::vec((any::<u32>(), prop_oneof![4 => 1usize..260, 1 => 1usize..600]), 1..4_000),
        ) {
            let mut arena = Arena::new(rooms, pieces.iter().map(|(_, len)| len).sum());
            let set_aside = arena.bytes.capacity();
            for round in 0..2 {
                let fill = |nth: usize| (nth + round) as u8;
                let mut starts = Vec::new();
                for (nth, (room, len)) in pieces.iter().enumerate() {
                    starts.push(arena.take(room % rooms, *len));
                    arena.at_mut(starts[nth])[..*len].fill(fill(nth));
                }
                for (nth, (_, len)) in pieces.iter().enumerate() {
                    prop_assert!(arena.at(starts[nth])[..*len].iter().all(|byte| *byte == fill(nth)));
                }
                prop_assert_eq!(arena.bytes.capacity(), set_aside);
                arena.clear();
            }
        }
    }
}
