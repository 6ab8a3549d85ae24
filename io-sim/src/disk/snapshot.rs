//! Volume snapshots of a disk.

use std::collections::{BTreeMap, BTreeSet};

use super::{Cells, Corruption, Disk};
use crate::disk::sector::Sector;
use tigerchat_core::store::layout::SECTOR;

/// A disk's durable contents at one moment, including its corruption.
#[derive(Debug)]
pub struct Image {
    sectors: Vec<Option<Sector>>,
    damaged: BTreeMap<usize, Corruption>,
    lost: BTreeSet<usize>,
    unreadable: BTreeSet<usize>,
}

impl Image {
    /// The first bytes of the file.
    #[must_use]
    pub fn beginning(&self, bytes: usize) -> Vec<u8> {
        let mut read = vec![0; bytes];
        for (sector, into) in self.sectors.iter().zip(read.chunks_mut(SECTOR)) {
            if let Some(sector) = sector {
                sector.read(into);
            }
        }
        read
    }

    /// Returns false if a sector is unreadable.
    pub(crate) fn read(&self, offset: u64, into: &mut [u8]) -> bool {
        for (at, bytes) in (offset as usize / SECTOR..).zip(into.chunks_mut(SECTOR)) {
            match self.sectors.get(at) {
                _ if self.unreadable.contains(&at) => return false,
                Some(Some(sector)) => sector.read(bytes),
                _ => bytes.fill(0),
            }
        }
        true
    }
}

impl Disk {
    /// Takes a snapshot of the flushed data only.
    #[must_use]
    pub fn image(&self) -> Image {
        let sectors = self.cells.touched().map(|cell| cell.durable.clone()).collect();
        let (damaged, lost, unreadable) = (self.damaged.clone(), self.lost.clone(), self.unreadable.clone());
        Image { sectors, damaged, lost, unreadable }
    }

    /// Takes a snapshot of what reads return, whether it is flushed or not.
    pub(crate) fn cached_image(&self) -> Image {
        let sectors = self.cells.touched().map(|cell| cell.shown().cloned()).collect();
        Image { sectors, ..self.image() }
    }

    /// Restores a snapshot. The disk's process must be down.
    pub fn put_back(&mut self, image: Image) {
        self.cells = Cells::blank(self.cells.len());
        for (at, durable) in image.sectors.into_iter().enumerate() {
            self.cells[at].durable = durable;
        }
        self.replaced = BTreeSet::new();
        (self.damaged, self.lost, self.unreadable) = (image.damaged, image.lost, image.unreadable);
        (self.dirty, self.misdirected, self.recent, self.unwritten) = Default::default();
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Bench;

    #[test]
    fn a_restored_snapshot_has_the_flushed_state() {
        let mut bench = Bench::new(1);
        let ticket = bench.submit(2, 1, true);
        bench.finish(ticket);
        let ticket = bench.submit(1, 2, false);
        bench.finish(ticket);
        let image = bench.disk.image();
        let ticket = bench.submit(4, 3, true);
        bench.finish(ticket);
        assert_eq!(bench.read(4), [3; 4]);
        bench.disk.put_back(image);
        assert_eq!(bench.read(4), [1, 1, 0, 0]);
    }
}
