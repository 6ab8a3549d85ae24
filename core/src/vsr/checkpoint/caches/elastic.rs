//! A block cache that grows and shrinks within a budget: a hash table by address, with CLOCK eviction.
//!
//! Invariant: a lookup returns the block with the requested digest or nothing (H40). A lookup, an eviction and an
//! invalidation each visit a bounded number of frames.

use alloc::vec::Vec;

use hashbrown::HashTable;

use super::budget::{Account, CacheBudget};
use crate::store::grid::GridShape;
use crate::store::grid::block::BlockRef;
use crate::store::history::Key;
use crate::store::history::landmarks::Landmarks;

/// Maximum number of recently used frames that one eviction passes.
const PASSED_MAX: usize = 64;
/// Maximum number of frames that one round of maintenance examines, and that it evicts.
const MAINTAINED_MAX: usize = 256;
/// A round of maintenance frees one in this many frames for other caches.
const SHRINK_STEP: usize = 256;
/// Bytes for a frame's entries in both tables with their spare capacity, and for the allocator's headers.
const BOOKKEEPING: usize = 320;

#[derive(Debug)]
pub(super) struct ElasticCache {
    shape: GridShape,
    account: Account,
    frames: Vec<Frame>,
    /// Positions in `frames`, by block address.
    index: HashTable<usize>,
    /// The frame that was last considered for eviction.
    hand: usize,
    /// Maintenance has yet to examine the frames below this position.
    unexamined: usize,
    pub(super) hits: u64,
}

#[derive(Debug)]
struct Frame {
    reference: BlockRef,
    payload: Vec<u8>,
    landmarks: Landmarks,
    /// Used since the clock hand last passed.
    is_recent: bool,
}

fn hash(address: u64) -> u64 {
    address.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// What one cached block costs the budget.
pub(super) fn frame_bytes(shape: &GridShape) -> u64 {
    (shape.payload_max() + Landmarks::memory_max(shape) + BOOKKEEPING) as u64
}

impl ElasticCache {
    pub(super) fn new(shape: GridShape, budget: &CacheBudget) -> Self {
        let account = Account::new(budget);
        Self { shape, account, frames: Vec::new(), index: HashTable::new(), hand: 0, unexamined: 0, hits: 0 }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.account.bytes()
    }

    /// The block's payload. This use delays its eviction.
    pub(super) fn get(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        let at = self.find(reference)?;
        self.hits += 1;
        self.frames[at].is_recent = true;
        Some(&self.frames[at].payload)
    }

    /// The block's payload, without an effect on eviction.
    pub(super) fn peek(&self, reference: &BlockRef) -> Option<&[u8]> {
        Some(&self.frames[self.find(reference)?].payload)
    }

    /// See [`Landmarks::offset_before`]. Zero if the block is not cached.
    pub(super) fn offset_before(&self, reference: &BlockRef, key: Key) -> usize {
        self.find(reference).map_or(0, |at| self.frames[at].landmarks.offset_before(key))
    }

    /// Inserts a verified payload. Returns whether the budget had memory for it. If not, it replaces another
    /// block, provided that there is one.
    pub(super) fn put(&mut self, reference: BlockRef, payload: &[u8]) -> bool {
        self.invalidate(reference.address);

        let is_granted = self.account.reserve(frame_bytes(&self.shape));
        let mut buffer = if is_granted {
            Vec::with_capacity(self.shape.payload_max())
        } else if let Some(victim) = self.victim() {
            self.detach(victim).payload
        } else {
            return false;
        };
        buffer.clear();
        buffer.extend_from_slice(payload);

        let landmarks = Landmarks::of_block(&self.shape, reference.address, payload);
        self.frames.push(Frame { reference, payload: buffer, landmarks, is_recent: true });
        let rehash = |at: &usize| hash(self.frames[*at].reference.address);
        self.index.insert_unique(hash(reference.address), self.frames.len() - 1, rehash);
        is_granted
    }

    /// Drops the block at this address.
    pub(super) fn invalidate(&mut self, address: u64) {
        if let Some(at) = self.position(address) {
            self.evict(at);
        }
    }

    /// Drops some of the blocks that are no longer referenced, and returns memory that the budget needs back.
    pub(super) fn maintain(&mut self, is_referenced: &dyn Fn(u64) -> bool) {
        self.maintain_scaled(1, is_referenced);
    }

    /// Like [`Self::maintain`], with `scale` times as many frames.
    pub(super) fn maintain_scaled(&mut self, scale: usize, is_referenced: &dyn Fn(u64) -> bool) {
        let most = scale * MAINTAINED_MAX;
        let end =
            if self.unexamined == 0 { self.frames.len() } else { self.unexamined.min(self.frames.len()) };
        self.unexamined = end.saturating_sub(most);
        // Downward, because an eviction moves the last frame into the gap.
        for at in (self.unexamined..end).rev() {
            let address = self.frames[at].reference.address;
            if !is_referenced(address) {
                self.invalidate(address);
            }
        }

        // In proportion to the size, so that the first cache to be maintained does not pay for all.
        let quota = if self.account.is_overdrawn() { most } else { self.frames.len().div_ceil(SHRINK_STEP) };
        for _ in 0..quota.min(most) {
            if self.account.must_shrink()
                && let Some(victim) = self.victim()
            {
                self.evict(victim);
            }
        }
    }

    fn find(&self, reference: &BlockRef) -> Option<usize> {
        self.position(reference.address).filter(|at| self.frames[*at].reference == *reference)
    }

    fn position(&self, address: u64) -> Option<usize> {
        self.index.find(hash(address), |at| self.frames[*at].reference.address == address).copied()
    }

    /// The frame to evict next, unless the cache is empty.
    fn victim(&mut self) -> Option<usize> {
        for _ in 0..PASSED_MAX {
            self.hand = (self.hand + 1).checked_rem(self.frames.len())?;
            if !core::mem::take(&mut self.frames[self.hand].is_recent) {
                break;
            }
        }
        Some(self.hand)
    }

    fn evict(&mut self, at: usize) {
        self.detach(at);
        self.account.release(frame_bytes(&self.shape));
    }

    /// Removes a frame, and keeps its memory reserved.
    fn detach(&mut self, at: usize) -> Frame {
        let frame = self.frames.swap_remove(at);
        let entry = self.index.find_entry(hash(frame.reference.address), |other| *other == at);
        entry.expect("every frame is indexed").remove();

        if let Some(moved) = self.frames.get(at) {
            let entry =
                self.index.find_mut(hash(moved.reference.address), |other| *other == self.frames.len());
            *entry.expect("every frame is indexed") = at;
        }
        frame
    }
}
