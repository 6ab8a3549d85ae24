//! A binary heap of the authors of idempotency keys, by the age of each author's oldest key.
//!
//! Each publish to a full table sifts an author down. The heap has its own copy of the ages, so that this visits no author
//! and no key.

use alloc::vec::Vec;

use super::put_at;
use crate::prefetch::prefetch;

/// Sifting down prefetches the level at which a position has this many descendants.
const DESCENDANTS: usize = 8;

/// The order of eviction: by a key's time, and then by its first use.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AuthorAge {
    pub(super) unix_ms: u64,
    pub(super) op: u64,
    pub(super) index: u32,
    pub(super) author: u32,
}

pub(super) struct AuthorHeap {
    ages: Vec<AuthorAge>,
    /// For each author in the heap, the position in `ages`.
    positions: Vec<u32>,
}

impl AuthorHeap {
    pub(super) fn with_capacity(authors: usize) -> Self {
        Self { ages: Vec::with_capacity(authors), positions: Vec::with_capacity(authors) }
    }

    /// The author of the oldest key. The heap must not be empty.
    pub(super) fn oldest(&self) -> u32 {
        self.ages[0].author
    }

    /// The authors at this distance from [`Self::oldest`].
    pub(super) fn level(&self, depth: u32) -> impl Iterator<Item = u32> {
        let width = 1 << depth;
        self.ages.iter().skip(width - 1).take(width).map(|age| age.author)
    }

    /// Adds an author who is not in the heap.
    pub(super) fn insert(&mut self, age: AuthorAge) {
        put_at(&mut self.positions, age.author, self.ages.len() as u32);
        self.ages.push(age);
        self.update(age);
    }

    pub(super) fn update(&mut self, age: AuthorAge) {
        self.sift(self.position(age.author), age);
    }

    pub(super) fn remove(&mut self, author: u32) {
        let at = self.position(author);
        self.ages.swap_remove(at);
        if let Some(moved) = self.ages.get(at).copied() {
            self.sift(at, moved);
        }
    }

    fn position(&self, author: u32) -> usize {
        let at = self.positions[author as usize] as usize;
        assert!(self.ages[at].author == author, "the author is in the heap");
        at
    }

    /// Replaces the age at a position, and moves it up or down to where it belongs.
    fn sift(&mut self, mut at: usize, age: AuthorAge) {
        while at > 0 && age < self.ages[(at - 1) / 2] {
            self.put(at, self.ages[(at - 1) / 2]);
            at = (at - 1) / 2;
        }

        while let Some(child) = self.older_child(at).filter(|child| self.ages[*child] < age) {
            self.prefetch_descendants(child);
            self.put(at, self.ages[child]);
            at = child;
        }

        self.put(at, age);
    }

    fn prefetch_descendants(&self, at: usize) {
        let first = (at + 1) * DESCENDANTS - 1;
        if let Some(ages) = self.ages.get(first..first + DESCENDANTS) {
            prefetch(ages);
        }
    }

    fn older_child(&self, parent: usize) -> Option<usize> {
        let first = 2 * parent + 1;
        let left = self.ages.get(first)?;
        Some(first + usize::from(self.ages.get(first + 1).is_some_and(|right| right < left)))
    }

    fn put(&mut self, at: usize, age: AuthorAge) {
        self.ages[at] = age;
        self.positions[age.author as usize] = at as u32;
    }
}
