//! The free set: the grid's block allocator.
//!
//! Invariant: a block referenced by the newest durable checkpoint is never allocated. A block
//! released during checkpoint work is still referenced by the previous checkpoint. It becomes free
//! when the next work begins, which happens only after the checkpoint that dropped it is durable on
//! a quorum. See `docs/internals/storage/grid.md`.
//!
//! The lowest free address is allocated first, so addresses depend only on the order of allocations
//! and releases.

use alloc::vec;
use alloc::vec::Vec;

use super::GridFull;
use crate::wire::codec::{Malformed, Reader};

#[derive(Clone, Debug)]
pub struct FreeSet {
    /// One bit per block, set if it is not free. Address `a` is bit `a - 1`.
    used: Vec<u64>,
    /// The used blocks that become free when the next checkpoint work begins.
    released: Vec<u64>,
    blocks_max: u64,
    used_count: u64,
    released_count: u64,
    /// No word before this one has a free block.
    hint: usize,
    /// One past the last nonzero word of `used`. Scans stop here, because a grid may be thousands
    /// of times larger than its used part.
    end: usize,
}

const WORD: u64 = 64;

impl FreeSet {
    /// Creates a set in which all blocks are free.
    #[must_use]
    pub fn new(blocks_max: u64) -> Self {
        let words = usize::try_from(blocks_max.div_ceil(WORD)).expect("shapes are sane");
        let (used, released) = (vec![0; words], vec![0; words]);
        Self { used, released, blocks_max, used_count: 0, released_count: 0, hint: 0, end: 0 }
    }

    /// The number of blocks that are not free, including released ones.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.used_count
    }

    /// The number of blocks that become free when the next checkpoint work begins.
    #[must_use]
    pub fn released(&self) -> u64 {
        self.released_count
    }

    /// The number of blocks that can be allocated now.
    #[must_use]
    pub fn free(&self) -> u64 {
        self.blocks_max - self.used_count
    }

    /// Whether a block is allocated and not released.
    #[must_use]
    pub fn is_referenced(&self, address: u64) -> bool {
        let (word, bit) = place(address);
        (1..=self.blocks_max).contains(&address) && self.used[word] & !self.released[word] & bit != 0
    }

    /// Whether a block can be allocated now.
    #[must_use]
    pub fn is_free(&self, address: u64) -> bool {
        let (word, bit) = place(address);
        (1..=self.blocks_max).contains(&address) && self.used[word] & bit == 0
    }

    /// The highest address in use, or zero if there is none.
    #[must_use]
    pub fn highest(&self) -> u64 {
        self.used[..self.end]
            .last()
            .map_or(0, |word| self.end as u64 * WORD - u64::from(word.leading_zeros()))
    }

    /// The number of blocks with addresses in `from + 1..=to` that are not free.
    #[must_use]
    pub fn used_among(&self, from: u64, to: u64) -> u64 {
        let mut at = from;
        let mut count = 0;
        while at < to {
            let (word, bit) = place(at + 1);
            let left = (WORD - at % WORD).min(to - at);
            // `left` bits, starting at `bit`.
            let mask = if left == WORD { u64::MAX } else { ((1 << left) - 1) * bit };
            count += u64::from((self.used[word] & mask).count_ones());
            at += left;
        }
        count
    }

    /// Allocates the lowest free block and returns its address.
    pub fn take(&mut self) -> Result<u64, GridFull> {
        if self.free() == 0 {
            return Err(GridFull);
        }
        while self.used[self.hint] == u64::MAX {
            self.hint += 1;
        }
        let bit = u64::from(self.used[self.hint].trailing_ones());
        self.used[self.hint] |= 1 << bit;
        self.used_count += 1;
        self.end = self.end.max(self.hint + 1);
        Ok(self.hint as u64 * WORD + bit + 1)
    }

    /// Allocates a specific block. Returns false if it is already in use or outside the grid.
    pub fn take_at(&mut self, address: u64) -> bool {
        if !(1..=self.blocks_max).contains(&address) {
            return false;
        }
        let (word, bit) = place(address);
        let free = self.used[word] & bit == 0;
        self.used[word] |= bit;
        self.used_count += u64::from(free);
        self.end = self.end.max(word + 1);
        free
    }

    /// Releases a block that the checkpoint in progress no longer references.
    ///
    /// # Panics
    /// If the block is free or already released. Such a bug would lose data.
    pub fn release(&mut self, address: u64) {
        assert!(self.is_referenced(address), "block {address} is released while it is referenced");
        let (word, bit) = place(address);
        self.released[word] |= bit;
        self.released_count += 1;
    }

    /// Frees the released blocks, at the start of the next checkpoint work.
    pub fn begin(&mut self) {
        if self.released_count > 0 {
            for (used, released) in self.used[..self.end].iter_mut().zip(&mut self.released) {
                *used &= !*released;
                *released = 0;
            }
            self.end = end_of(&self.used[..self.end]);
        }
        self.used_count -= self.released_count;
        self.released_count = 0;
        self.hint = 0;
    }

    /// Appends the bitmap of referenced blocks, up to its last nonzero word. It is run-length
    /// encoded: three u32 counts (all-zero words, all-one words, mixed words), then the mixed
    /// words, repeatedly.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let word = |at: usize| self.used[at] & !self.released[at];
        let end = (0..self.end).rposition(|at| word(at) != 0).map_or(0, |last| last + 1);
        let count =
            |from: usize, is: &dyn Fn(u64) -> bool| (from..end).take_while(|at| is(word(*at))).count();
        let mut at = 0;
        while at < end {
            let zeros = count(at, &|word| word == 0);
            let ones = count(at + zeros, &|word| word == u64::MAX);
            let others = count(at + zeros + ones, &|word| word != 0 && word != u64::MAX);
            for number in [zeros, ones, others] {
                let number = u32::try_from(number).expect("a grid has fewer than 2^38 blocks");
                out.extend_from_slice(&number.to_le_bytes());
            }
            at += zeros + ones;
            (at..at + others).for_each(|at| out.extend_from_slice(&word(at).to_le_bytes()));
            at += others;
        }
    }

    /// An upper bound of the encoded size, in bytes. Each run costs 12 bytes and covers at least
    /// one word.
    #[must_use]
    pub fn encoded_max(blocks_max: u64) -> u64 {
        blocks_max.div_ceil(WORD) * 20
    }

    pub fn decode(bytes: &[u8], blocks_max: u64) -> Result<Self, Malformed> {
        let mut set = Self::new(blocks_max);
        let mut fields = Reader::new(bytes);
        let mut at = 0;
        while !fields.is_empty() {
            let (zeros, ones, others) =
                (fields.u32()? as usize, fields.u32()? as usize, fields.u32()? as usize);
            let end = at + zeros + ones + others;
            if zeros + ones + others == 0 || end > set.used.len() {
                return Err(Malformed);
            }
            set.used[at + zeros..at + zeros + ones].fill(u64::MAX);
            for word in &mut set.used[at + zeros + ones..end] {
                *word = fields.u64()?;
            }
            at = end;
        }
        let beyond = set.used.len() as u64 * WORD - blocks_max;
        if set.used.last().is_some_and(|last| beyond > 0 && last >> (WORD - beyond) != 0) {
            return Err(Malformed);
        }
        set.end = end_of(&set.used[..at]);
        set.used_count = set.used[..set.end].iter().map(|word| u64::from(word.count_ones())).sum();
        Ok(set)
    }

    /// The addresses of all referenced blocks, in ascending order.
    pub fn referenced(&self) -> impl Iterator<Item = u64> + '_ {
        (1..=self.highest()).filter(|address| self.is_referenced(*address))
    }
}

fn end_of(words: &[u64]) -> usize {
    words.iter().rposition(|word| *word != 0).map_or(0, |last| last + 1)
}

fn place(address: u64) -> (usize, u64) {
    (
        usize::try_from(address.wrapping_sub(1) / WORD).unwrap_or(usize::MAX),
        1 << (address.wrapping_sub(1) % WORD),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeSet;
    use proptest::prelude::*;

    #[derive(Clone, Copy, Debug)]
    enum Step {
        Take,
        Release(usize),
        Begin,
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let step = prop_oneof![
            4 => Just(Step::Take),
            3 => any::<usize>().prop_map(Step::Release),
            1 => Just(Step::Begin),
        ];
        prop::collection::vec(step, 0..400)
    }

    proptest! {
        #[test]
        fn used_blocks_are_counted_in_any_range(
            used in prop::collection::btree_set(1u64..=300, 0..200),
            (from, to) in (0u64..=300, 0u64..=300),
        ) {
            let mut set = FreeSet::new(300);
            used.iter().for_each(|block| assert!(set.take_at(*block)));
            let expected = used.iter().filter(|block| (from + 1..=to).contains(*block)).count() as u64;
            prop_assert_eq!(set.used_among(from, to), expected);
        }
    }

    proptest! {
        /// The model is two sets: the referenced blocks and those released in this interval.
        #[test]
        fn the_lowest_free_block_is_allocated_and_a_released_one_waits_for_the_next_checkpoint(steps in steps()) {
            let mut set = FreeSet::new(150);
            let (mut used, mut released) = (BTreeSet::new(), BTreeSet::new());
            for step in steps {
                match step {
                    Step::Take => {
                        let lowest = (1..=150).find(|block| !used.contains(block) && !released.contains(block));
                        prop_assert_eq!(set.take().ok(), lowest);
                        used.extend(lowest);
                    }
                    Step::Release(nth) if !used.is_empty() => {
                        let block = *used.iter().nth(nth % used.len()).unwrap();
                        set.release(block);
                        used.remove(&block);
                        released.insert(block);
                    }
                    Step::Release(_) => {}
                    Step::Begin => {
                        set.begin();
                        released.clear();
                    }
                }
                prop_assert!(set.referenced().eq(used.iter().copied()));
                prop_assert_eq!(set.free(), 150 - (used.len() + released.len()) as u64);
                prop_assert_eq!(set.highest(), used.iter().chain(&released).max().copied().unwrap_or(0));
                let mut bytes = Vec::new();
                set.encode(&mut bytes);
                prop_assert!(bytes.len() as u64 <= FreeSet::encoded_max(150));
                let decoded = FreeSet::decode(&bytes, 150).unwrap();
                prop_assert!(decoded.referenced().eq(used.iter().copied()));
                prop_assert_eq!(decoded.used(), used.len() as u64);
            }
        }

        #[test]
        fn decoding_a_free_set_from_arbitrary_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..80)) {
            if let Ok(set) = FreeSet::decode(&bytes, 150) {
                prop_assert!(set.highest() <= 150);
                prop_assert_eq!(set.referenced().count() as u64, set.used());
            }
        }
    }

    #[test]
    fn long_runs_encode_compactly() {
        let mut set = FreeSet::new(1 << 20);
        for _ in 0..500_000 {
            set.take().unwrap();
        }
        let mut bytes = Vec::new();
        set.encode(&mut bytes);
        assert_eq!(bytes.len(), 12 + 8, "7,812 words of ones and one that is not full");
        assert!(FreeSet::decode(&bytes, 1 << 20).unwrap().referenced().eq(1..=500_000));
        assert!(FreeSet::decode(&bytes, 1000).is_err());
        assert!(set.take_at(600_000) && !set.take_at(600_000) && !set.take_at(0) && !set.take_at(1 << 21));
    }

    #[test]
    #[should_panic(expected = "is released while it is referenced")]
    fn a_block_is_released_once() {
        let mut set = FreeSet::new(10);
        let block = set.take().unwrap();
        set.release(block);
        set.release(block);
    }
}
