//! What a power cut at this moment would leave on a disk, for [`crate::observe::durability`].
//!
//! Invariant: data counts as surviving only if it survives every possible power cut. A write counts from its
//! submission, not from when it reaches the cache.

use std::collections::BTreeSet;
use std::ops::Range;

use tigerchat_core::store::layout::SECTOR;

use super::{Cell, Disk, Work, sector_at};
use crate::disk::sector::Sector;

/// What a power cut would leave of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Left {
    Whole,
    /// An injected fault corrupted it.
    Harmed,
    Nothing,
}

impl Disk {
    /// The number of faults that affected stored data. Failed and misdirected reads lose nothing and do not
    /// count.
    #[must_use]
    pub fn wrongs(&self) -> u64 {
        self.corruptions
    }

    /// The durable contents of a sector, unless it has a newer unflushed version.
    #[must_use]
    pub fn durable(&self, sector: usize) -> Option<[u8; SECTOR]> {
        self.survivor(sector).map(Sector::to_bytes)
    }

    /// Like [`Self::durable`] for consecutive sectors, with zeros where nothing is sure to survive.
    pub(crate) fn read_durable(&self, first: usize, into: &mut [u8]) {
        for (at, bytes) in (first..).zip(into.as_chunks_mut::<SECTOR>().0) {
            match self.survivor(at) {
                Some(sector) => sector.read(bytes),
                None => bytes.fill(0),
            }
        }
    }

    fn survivor(&self, sector: usize) -> Option<&Sector> {
        let cell = &self.cells[sector];
        cell.durable.as_ref().filter(|_| cell.cached.is_empty())
    }

    /// What is sure to survive of the write with this stamp. An unflushed version may or may not survive, so
    /// every version of each sector must have the stamp.
    #[must_use]
    pub fn leaves(&self, first: usize, sectors: usize, (op, view): (u64, u64)) -> Left {
        let all = first..first + sectors;
        if self.damaged.range(all.clone()).next().is_some() {
            return Left::Harmed;
        }
        let belongs = |(cell, index): (&Cell, u32)| {
            let mut newer = cell.cached.iter().map(|(_, sector)| sector);
            let is = |sector: &Sector| sector.stamp() == (op, view, index);
            cell.durable.as_ref().is_some_and(is) && newer.all(is)
        };
        if all.map(|at| &self.cells[at]).zip(0..).all(belongs) { Left::Whole } else { Left::Nothing }
    }

    /// The op and view in the stamp of this sector's newest version.
    #[must_use]
    pub fn entry_at(&self, first: usize) -> Option<(u64, u64)> {
        let cell = &self.cells[first];
        let newest = cell.cached.last().map(|(_, sector)| sector).or(cell.durable.as_ref());
        newest.map(Sector::stamp).map(|(op, view, _)| (op, view))
    }

    /// The sectors in a range that a power cut could revert. Rewrites of the same data and repairs do not
    /// count.
    #[must_use]
    pub fn volatile(&self, range: Range<usize>) -> BTreeSet<usize> {
        let changes = |at: usize, sector: &Sector| {
            let durable = self.cells[at].durable.as_ref().map(Sector::stamp);
            Some(sector.stamp()) != durable && !self.is_damaged(at)
        };
        let mut volatile = BTreeSet::new();
        for work in self.in_flight.values() {
            let Work::Write { offset, data, .. } = work else { continue };
            let sectors = (sector_at(*offset)..).zip(data.chunks(SECTOR));
            let sectors =
                sectors.filter(|(at, bytes)| range.contains(at) && changes(*at, &Sector::of(bytes)));
            volatile.extend(sectors.map(|(at, _)| at));
        }
        let cached = |at: &usize| self.cells[*at].cached.iter().any(|(_, sector)| changes(*at, sector));
        volatile.extend(self.dirty.range(range).copied().filter(cached));
        volatile
    }
}
