//! What a disk has taken and no flush has covered. Reads see it; a power cut keeps of it what it likes.
//!
//! The one law: **a durable write promises itself alone, a `Sync` all that was written before it** (`core/src/io.rs`): so
//! whoever relies on more than that is found here.

use tigerchat_core::store::layout::SECTOR;

/// Sectors that are not durable, in the order in which they were written.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    sectors: Vec<Unflushed>,
    writes: usize,
}

#[derive(Debug)]
struct Unflushed {
    /// Which write it is of, and where in that.
    write: usize,
    index: usize,
    /// Its place on the disk, what that held before, and holds now.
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

    /// How many sectors each write has that is not durable, in order.
    pub(crate) fn unflushed(&self) -> Vec<usize> {
        let of_one = self.sectors.chunk_by(|one, next| one.write == next.write);
        of_one.map(<[Unflushed]>::len).collect()
    }

    /// The power goes: the disk is as it was when last flushed, but for the sectors that are kept, by their write and
    /// their place in it.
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

/// A disk takes memory as far as it was used: thousands of them are made, and zeros cost as much as what is tested.
pub(crate) fn reach(disk: &mut Vec<u8>, end: usize) {
    if disk.len() < end {
        disk.resize(end, 0);
    }
}
