//! The block cache: bounded and set-associative, with CLOCK eviction in each set.
//!
//! Invariant: a lookup by address and digest returns exactly that block or nothing, so a reused
//! address never yields its previous contents (H40). Only verified payloads are inserted.
//!
//! The cache affects only read latency. No block, address or ordering depends on it.

use alloc::vec::Vec;

use super::block::BlockRef;

/// Frames per set.
const WAYS: usize = 8;

/// A cache of verified block payloads.
#[derive(Debug)]
pub struct Cache {
    frames: Vec<Frame>,
    /// Each set's clock hand: the next frame to consider for eviction.
    hands: Vec<u8>,
    /// Maximum payload size, in bytes. A frame allocates its buffer on first use.
    payload_max: usize,
    hits: u64,
    misses: u64,
}

#[derive(Debug)]
struct Frame {
    /// `None`: the frame is empty.
    holds: Option<BlockRef>,
    payload: Vec<u8>,
    /// Used since the clock hand last passed.
    recent: bool,
}

impl Cache {
    /// Creates a cache of at least `blocks` blocks (and at least one set) for payloads of up to
    /// `payload_max` bytes.
    #[must_use]
    pub fn new(blocks: usize, payload_max: usize) -> Self {
        let sets = blocks.div_ceil(WAYS).max(1);
        let frame = || Frame { holds: None, payload: Vec::new(), recent: false };
        Self {
            frames: (0..sets * WAYS).map(|_| frame()).collect(),
            hands: (0..sets).map(|_| 0).collect(),
            payload_max,
            hits: 0,
            misses: 0,
        }
    }

    /// The numbers of hits and misses so far.
    #[must_use]
    pub fn hits_and_misses(&self) -> (u64, u64) {
        (self.hits, self.misses)
    }

    /// The payload with this address and digest, if it is cached.
    pub fn get(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        let Some(at) = self.find(self.set(reference), reference) else {
            self.misses += 1;
            return None;
        };
        self.hits += 1;
        self.frames[at].recent = true;
        Some(&self.frames[at].payload)
    }

    /// Inserts a payload that the caller has verified.
    pub fn put(&mut self, reference: BlockRef, payload: &[u8]) {
        let set = self.set(&reference);
        let at = self.find(set, &reference).unwrap_or_else(|| self.victim(set));
        let frame = &mut self.frames[at];
        frame.payload.clear();
        frame.payload.reserve_exact(self.payload_max);
        frame.payload.extend_from_slice(payload);
        (frame.holds, frame.recent) = (Some(reference), true);
    }

    fn set(&self, reference: &BlockRef) -> usize {
        // Adjacent addresses go to different sets, because runs are read in address order.
        (reference.address % self.hands.len() as u64) as usize
    }

    fn find(&self, set: usize, reference: &BlockRef) -> Option<usize> {
        (set * WAYS..(set + 1) * WAYS).find(|at| self.frames[*at].holds.as_ref() == Some(reference))
    }

    /// The next frame in the set that is empty or unused since the hand last passed.
    fn victim(&mut self, set: usize) -> usize {
        loop {
            let at = set * WAYS + usize::from(self.hands[set]);
            self.hands[set] = (self.hands[set] + 1) % WAYS as u8;
            let frame = &mut self.frames[at];
            if frame.holds.is_none() || !frame.recent {
                return at;
            }
            frame.recent = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::entry::Digest;
    use alloc::collections::BTreeMap;
    use proptest::prelude::*;

    fn reference(address: u64, version: u8) -> BlockRef {
        BlockRef { address, digest: Digest([version; 32]) }
    }

    proptest! {
        #[test]
        fn h40_the_cache_returns_the_requested_block_or_nothing(
            steps in prop::collection::vec((1u64..40, 0u8..3, any::<bool>()), 0..300),
            blocks in 0usize..30,
        ) {
            let mut cache = Cache::new(blocks, 16);
            let mut put = BTreeMap::new();
            for (address, version, is_put) in steps {
                let reference = reference(address, version);
                let payload = [address as u8, version];
                if is_put {
                    cache.put(reference, &payload);
                    put.insert(reference, payload);
                    let kept = cache.get(&reference).map(<[u8]>::to_vec);
                    prop_assert_eq!(kept, Some(payload.to_vec()));
                } else if let Some(found) = cache.get(&reference) {
                    prop_assert_eq!(Some(found), put.get(&reference).map(|payload| &payload[..]));
                }
            }
            let held = cache.frames.iter().filter(|frame| frame.holds.is_some()).count();
            prop_assert!(held <= blocks.next_multiple_of(WAYS).max(WAYS));
        }
    }

    #[test]
    fn a_reused_block_survives_a_scan() {
        let mut cache = Cache::new(WAYS, 16);
        (0..WAYS as u64).for_each(|address| cache.put(reference(address, 0), b"x"));
        for passing in 100..200 {
            assert!(cache.get(&reference(3, 0)).is_some(), "before {passing}");
            cache.put(reference(passing, 0), b"y");
        }
    }
}
