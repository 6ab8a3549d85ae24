//! Disk corruption. [`crate::nemesis::fault_atlas`] decides when and where it is allowed.

use std::ops::Range;

use super::{Corruption, Disk, Held, SECTOR, Sector};

/// A fault that affects a single read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Once {
    Refused,
    /// The read is misdirected to a place that was never written.
    Astray,
}

impl Disk {
    /// Makes the next read that begins at this sector fail.
    pub fn fail_once(&mut self, sector: usize, how: Once) {
        self.once.insert(sector, how);
    }

    /// Flips bits in every version of a sector. Returns whether it has any version.
    pub fn rot(&mut self, sector: usize, pattern: u64) -> bool {
        let (held, cell) = (self.held(sector), &mut self.cells[sector]);
        let at = usize::try_from(pattern >> 8).unwrap_or(0) % SECTOR;
        let bits = u8::try_from(pattern & 0xFF).expect("masked").max(1);
        let versions = cell.durable.iter_mut().chain(cell.cached.iter_mut().map(|(_, bytes)| bytes));
        let mut corrupted = false;
        for version in versions {
            version.flip(at, bits);
            corrupted = true;
        }
        corrupted && self.note_damage(sector, held)
    }

    /// Moves the last durable write of `from` to the sectors starting at `to`, overwriting them. `from`
    /// reverts to its previous contents. Returns whether that was possible.
    pub fn misdirect(&mut self, from: Range<usize>, to: usize) -> bool {
        let misdirected: Vec<Option<Sector>> =
            from.clone().map(|at| self.cells[at].durable.clone()).collect();
        if to + misdirected.len() > self.cells.len() || !self.lose_write(from) {
            return false;
        }
        for (at, sector) in (to..).zip(misdirected) {
            let Some(sector) = sector else { continue };
            let held = self.held(at);
            let cell = &mut self.cells[at];
            cell.cached.clear();
            cell.durable = Some(sector);
            self.dirty.remove(&at);
            self.note_damage(at, held);
        }
        true
    }

    /// Gives a corrupted sector the limits of a lost write, so that its witnesses stay intact.
    pub(crate) fn count_as_lost(&mut self, sector: usize) {
        self.lost.insert(sector);
    }

    pub fn make_unreadable(&mut self, sector: usize) -> bool {
        self.unreadable.insert(sector);
        self.note_damage(sector, self.held(sector))
    }

    /// Undoes the last durable write to these sectors. Returns `false` if any has unflushed data.
    pub fn lose_write(&mut self, sectors: Range<usize>) -> bool {
        if sectors.clone().any(|at| !self.cells[at].cached.is_empty()) {
            return false;
        }
        for at in sectors {
            let held = self.held(at);
            let cell = &mut self.cells[at];
            let was = std::mem::replace(&mut cell.durable, cell.before.take());
            // If the lost write was itself a repair of the same data, most of that data is still there, and
            // another rewrite repairs it.
            if was.map(|sector| sector.stamp()) != cell.durable.as_ref().map(Sector::stamp) {
                self.lost.insert(at);
            }
            self.note_damage(at, held);
        }
        true
    }

    /// The stamp that a sector should have.
    fn held(&self, sector: usize) -> Option<Held> {
        let corruption = self.damaged.get(&sector);
        corruption.map_or_else(|| self.cells[sector].shown().map(Sector::stamp), |corruption| corruption.held)
    }

    fn note_damage(&mut self, sector: usize, held: Option<Held>) -> bool {
        self.corruptions += 1;
        let corruption = Corruption { write: self.writes, held, met: false };
        self.counts.damaged += u64::from(self.damaged.insert(sector, corruption).is_none());
        true
    }
}
