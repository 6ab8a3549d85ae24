//! A model of unflushed writes. Reads see them, and a power loss keeps an arbitrary subset.
//!
//! Invariant: a durable write guarantees only itself, and a `Sync` guarantees all earlier writes
//! (`core/src/io.rs`). Code that relies on more fails against this model.

use tigerchat_core::store::layout::SECTOR;

/// Sectors that are not durable, in the order in which they were written.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    sectors: Vec<Unflushed>,
    writes: usize,
}

#[derive(Debug)]
struct Unflushed {
    /// The write that this sector belongs to, and its index within it.
    write: usize,
    index: usize,
    /// Its disk offset, and its old and new contents.
    at: usize,
    before: Vec<u8>,
    now: Vec<u8>,
}

impl Cache {
    /// Puts `data` on the disk, where reads find it.
    pub(crate) fn write(&mut self, disk: &mut Vec<u8>, offset: usize, data: &[u8], durable: bool) {
        reach(disk, offset + data.len());
        let written = offset..offset + data.len();
        if durable {
            self.sectors.retain(|sector| !written.contains(&sector.at));
        } else {
            self.writes += 1;
            self.sectors.extend(data.chunks(SECTOR).enumerate().map(|(index, now)| {
                let at = offset + index * SECTOR;
                let before = disk[at..at + now.len()].to_vec();
                Unflushed { write: self.writes, index, at, before, now: now.to_vec() }
            }));
        }
        disk[written].copy_from_slice(data);
    }

    pub(crate) fn flush(&mut self) {
        self.sectors.clear();
    }

    /// The sector count of each unflushed write, in order.
    pub(crate) fn unflushed(&self) -> Vec<usize> {
        let of_one = self.sectors.chunk_by(|one, next| one.write == next.write);
        of_one.map(<[Unflushed]>::len).collect()
    }

    /// Simulates a power loss: reverts to the last flush, except for the sectors where `keeps(write, sector)`
    /// is true.
    pub(crate) fn cut(&mut self, disk: &mut [u8], keeps: impl Fn(usize, usize) -> bool) {
        for sector in self.sectors.iter().rev() {
            disk[sector.at..][..sector.before.len()].copy_from_slice(&sector.before);
        }
        for (write, sectors) in self.sectors.chunk_by(|one, next| one.write == next.write).enumerate() {
            for sector in sectors.iter().filter(|sector| keeps(write, sector.index)) {
                disk[sector.at..][..sector.now.len()].copy_from_slice(&sector.now);
            }
        }
        self.sectors.clear();
    }
}

/// Grows a disk on demand. Tests create thousands of disks, and zeroing them in full would dominate the run
/// time.
pub(crate) fn reach(disk: &mut Vec<u8>, end: usize) {
    if disk.len() < end {
        disk.resize(end, 0);
    }
}
