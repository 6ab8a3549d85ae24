//! What a loss of power at this moment would leave of a disk: what [`crate::observe::durability`] asks.
//!
//! The one law: **only what every loss of power leaves counts as left.** A write counts from when it is given to the disk, not
//! from when it reaches the cache.

use std::collections::BTreeSet;
use std::ops::Range;

use tigerchat_core::store::layout::SECTOR;

use super::{Cell, Disk, Work, sector_at};
use crate::disk::sector::Sector;

/// What a loss of power would leave of something that was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Left {
    Whole,
    /// The disk did something to it on purpose.
    Harmed,
    Nothing,
}

impl Disk {
    /// How often it did something wrong to what it holds. Who is refused a read, or reads elsewhere, loses nothing by it.
    #[must_use]
    pub fn wrongs(&self) -> u64 {
        self.harms
    }

    /// What survives a power cut of a sector, unless something newer is on its way.
    #[must_use]
    pub fn durable(&self, sector: usize) -> Option<[u8; SECTOR]> {
        self.survivor(sector).map(Sector::whole)
    }

    /// The same of sectors in a row; zeros, where nothing survives.
    pub(crate) fn read_durable(&self, first: usize, into: &mut [u8]) {
        for (at, bytes) in (first..).zip(into.chunks_exact_mut(SECTOR)) {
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

    /// What a loss of power at this moment leaves for sure of a write of so many sectors, by its stamp. Versions that are
    /// not durable yet may be there afterwards or not, so all of them have to be of such a write.
    #[must_use]
    pub fn leaves(&self, first: usize, sectors: usize, (op, view): (u64, u64)) -> Left {
        let all = first..first + sectors;
        if self.damaged.range(all.clone()).next().is_some() {
            return Left::Harmed;
        }
        let is_of_it = |(cell, index): (&Cell, u32)| {
            let mut newer = cell.cached.iter().map(|(_, sector)| sector);
            let is = |sector: &Sector| sector.stamp() == (op, view, index);
            cell.durable.as_ref().is_some_and(is) && newer.all(is)
        };
        if all.map(|at| &self.cells[at]).zip(0..).all(is_of_it) { Left::Whole } else { Left::Nothing }
    }

    /// The op and view of the entry of which a read finds a part here.
    #[must_use]
    pub fn entry_at(&self, first: usize) -> Option<(u64, u64)> {
        let cell = &self.cells[first];
        let newest = cell.cached.last().map(|(_, sector)| sector).or(cell.durable.as_ref());
        newest.map(Sector::stamp).map(|(op, view, _)| (op, view))
    }

    /// Sectors of a range that a loss of power could leave as they were before the last write to them, unless that wrote
    /// what was there, or should have been.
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
