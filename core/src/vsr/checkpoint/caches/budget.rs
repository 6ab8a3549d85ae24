//! The memory that the block caches of one node share.
//!
//! Invariant: no cache grows while that would take the sum of all caches over the limit.

use alloc::sync::Arc;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;

use crate::vsr::lifecycle::growth::MemoryClaims;

/// Large caches shrink until one part in this many of the limit is free, so that another cache can grow.
const HEADROOM: u64 = 16;

/// The memory for the block caches of a node's replicas. Clones share it. The default is no memory.
#[derive(Clone, Debug, Default)]
pub struct CacheBudget(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    most: u64,
    memory: u64,
    claims: MemoryClaims,
    used: AtomicU64,
    /// The number of caches that draw on the budget.
    caches: AtomicU64,
}

impl CacheBudget {
    /// A budget of `most` bytes, or of what `claims` leave of `memory` bytes whenever that is less.
    #[must_use]
    pub fn new(most: u64, memory: u64, claims: MemoryClaims) -> Self {
        Self(Arc::new(Shared { most, memory, claims, ..Shared::default() }))
    }

    pub(super) fn limit(&self) -> u64 {
        self.0.most.min(self.0.memory.saturating_sub(self.0.claims.total()))
    }
}

/// One cache's part of a budget. Dropping it returns the memory.
#[derive(Debug)]
pub(super) struct Account {
    budget: CacheBudget,
    bytes: u64,
}

impl Account {
    pub(super) fn new(budget: &CacheBudget) -> Self {
        budget.0.caches.fetch_add(1, Relaxed);
        Self { budget: budget.clone(), bytes: 0 }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Takes `bytes` from the budget. Returns false if it has too few left.
    pub(super) fn reserve(&mut self, bytes: u64) -> bool {
        let limit = self.budget.limit();
        let add = |used: u64| Some(used + bytes).filter(|sum| *sum <= limit);
        let is_granted = self.budget.0.used.try_update(Relaxed, Relaxed, add).is_ok();
        if is_granted {
            self.bytes += bytes;
        }
        is_granted
    }

    pub(super) fn release(&mut self, bytes: u64) {
        self.bytes -= bytes;
        self.budget.0.used.fetch_sub(bytes, Relaxed);
    }

    /// Whether new claims have lowered the limit below what the caches hold.
    pub(super) fn is_overdrawn(&self) -> bool {
        self.budget.0.used.load(Relaxed) > self.budget.limit()
    }

    /// Whether the budget is nearly used up, and this cache has more than an equal share of it.
    pub(super) fn must_shrink(&self) -> bool {
        let limit = self.budget.limit();
        let target = limit - limit / HEADROOM;
        let shared = &self.budget.0;
        shared.used.load(Relaxed) > target && self.bytes > target / shared.caches.load(Relaxed)
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.release(self.bytes);
        self.budget.0.caches.fetch_sub(1, Relaxed);
    }
}
