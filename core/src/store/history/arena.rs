//! The bytes of a memtable: they come in order of time and are read in order of rooms, so they are put down roughly sorted.
//!
//! The one law: **nothing follows from where they lie but time.** Neighbouring rooms share a *partition*, and a partition
//! fills one *chunk* after the other. Whoever reads room after room stays within one partition for a while, which a cache
//! holds; in one long row each message would be on another page of memory (`docs/performance.md`, "Cheaper checkpoints").
//!
//! ```text
//!  rooms        0 .. 1,503   1,504 .. 3,167   ...        borders: so that each would have got as much the last time
//!  partitions       A              B          ...
//!  bytes        │ B │ A │ C │ A │ B │ ...                chunks, in the order in which they were needed
//! ```

use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use crate::prefetch::prefetch;

/// More would be read faster, and each be another page for whoever appends.
const PARTITIONS: usize = 64;
/// Borders lie between groups of rooms, of which there are so many at most.
const GROUPS: u32 = 8192;
/// Chunks that each partition fills in a full interval, so that the last, which is half empty, hardly counts.
const CHUNKS: usize = 16;
/// Bytes of a chunk at least, so that short messages of small files, and so of simulated worlds, lie in chunks too.
const CHUNK_LEAST: usize = 2048;
/// What is larger than this part of a chunk lies by itself: so no more than that of a chunk is left unused.
const LARGE: usize = 8;

/// See the module.
#[derive(Debug)]
pub(super) struct Arena {
    /// Never shortened: what was used before need not be zeroed again.
    bytes: Vec<u8>,
    /// So many of them are given away.
    taken: usize,
    chunk: usize,
    /// A room's group is its number without so many bits.
    shift: u32,
    groups: Vec<Group>,
    /// Of the last chunk of each partition.
    left: Vec<Range<usize>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Group {
    partition: u8,
    /// Pieces that were taken for it.
    pieces: u32,
}

impl Arena {
    /// With room for so many bytes before it has to allocate.
    pub(super) fn new(rooms: u32, bytes: usize) -> Self {
        let shift = rooms.div_ceil(GROUPS).next_power_of_two().ilog2();
        let chunk = (bytes / (PARTITIONS * CHUNKS)).next_power_of_two().max(CHUNK_LEAST);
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

    /// Forgets all, and draws the borders anew.
    pub(super) fn clear(&mut self) {
        self.taken = 0;
        self.left.fill(0..0);
        // Each counts once more, or rooms that were silent would all be in one partition.
        let weight = |group: &Group| u64::from(group.pieces) + 1;
        let (all, mut before) = (self.groups.iter().map(weight).sum::<u64>(), 0);
        for group in &mut self.groups {
            let partition = (before * PARTITIONS as u64 / all) as u8;
            before += weight(group);
            *group = Group { partition, pieces: 0 };
        }
    }

    /// Where a piece of so many bytes for this room begins. What it holds is left from before.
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

    /// All bytes from the beginning of a piece on.
    pub(super) fn at(&self, start: usize) -> &[u8] {
        &self.bytes[start..]
    }

    pub(super) fn at_mut(&mut self, start: usize) -> &mut [u8] {
        &mut self.bytes[start..]
    }

    /// Where the next piece of this room will lie, as a rule.
    pub(super) fn prefetch_next(&self, room: u32, len: usize) {
        let partition = self.groups[(room >> self.shift) as usize].partition;
        self.prefetch(self.left[usize::from(partition)].start, len);
    }

    /// So many bytes, as far as there are any.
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

    /// Takes a piece for each of these rooms in turn, 32 times; says for each the chunks in which its pieces lie.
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
    fn borders_move_to_where_people_spoke_the_last_time() {
        let (mut arena, rooms) = (Arena::new(640, BYTES), [0, 1]);
        let mut are_apart = |rooms: &[u32]| {
            let chunks = chunks_of(&mut arena, rooms);
            arena.clear();
            chunks[0].is_disjoint(&chunks[1])
        };
        assert_eq!([are_apart(&rooms), are_apart(&rooms), are_apart(&[600, 601])], [false, true, false]);
        assert!(!are_apart(&rooms), "what was before the last time counts no more");
    }

    proptest! {
        #[test]
        fn pieces_keep_their_bytes_and_fit_into_what_was_set_aside(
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
