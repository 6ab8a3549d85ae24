//! What a disk does wrong to what it holds. When and where it may: `crate::nemesis::fault_atlas`.

use std::ops::Range;

use super::{Disk, Harm, Held, SECTOR, Sector};

/// What becomes of one read, and not of the one after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Once {
    Refused,
    /// It lands where nothing was ever written.
    Astray,
}

impl Disk {
    /// Of the next read that begins here.
    pub fn fail_once(&mut self, sector: usize, how: Once) {
        self.once.insert(sector, how);
    }

    /// Flips some bits of a sector, in whichever of its versions there are.
    pub fn rot(&mut self, sector: usize, pattern: u64) -> bool {
        let (held, cell) = (self.held(sector), &mut self.cells[sector]);
        let at = usize::try_from(pattern >> 8).unwrap_or(0) % SECTOR;
        let bits = u8::try_from(pattern & 0xFF).expect("masked").max(1);
        let versions = cell.durable.iter_mut().chain(cell.cached.iter_mut().map(|(_, bytes)| bytes));
        let mut harmed = false;
        for version in versions {
            version.flip(at, bits);
            harmed = true;
        }
        harmed && self.note_damage(sector, held)
    }

    /// The last durable write to the sectors of `from` went to `to` and those behind it: what was there is gone, and where
    /// it belongs lies what lay there before.
    pub fn misdirect(&mut self, from: Range<usize>, to: usize) -> bool {
        let astray: Vec<Option<Sector>> = from.clone().map(|at| self.cells[at].durable.clone()).collect();
        if to + astray.len() > self.cells.len() || !self.lose_write(from) {
            return false;
        }
        for (at, sector) in (to..).zip(astray) {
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

    pub fn make_unreadable(&mut self, sector: usize) -> bool {
        self.unreadable.insert(sector);
        self.note_damage(sector, self.held(sector))
    }

    /// The last durable write to these sectors never happened, although it was reported.
    pub fn lose_write(&mut self, sectors: Range<usize>) -> bool {
        if sectors.clone().any(|at| !self.cells[at].cached.is_empty()) {
            return false;
        }
        for at in sectors {
            let held = self.held(at);
            let cell = &mut self.cells[at];
            let was = std::mem::replace(&mut cell.durable, cell.before.take());
            // What was written twice in a row, because the first had rotted, is there for the most part: whoever writes it once
            // more mends it (seed 21110568).
            if was.map(|sector| sector.stamp()) != cell.durable.as_ref().map(Sector::stamp) {
                self.lost.insert(at);
            }
            self.note_damage(at, held);
        }
        true
    }

    /// What should be in a sector.
    fn held(&self, sector: usize) -> Option<Held> {
        let harm = self.damaged.get(&sector);
        harm.map_or_else(|| self.cells[sector].shown().map(Sector::stamp), |harm| harm.held)
    }

    fn note_damage(&mut self, sector: usize, held: Option<Held>) -> bool {
        self.harms += 1;
        let harm = Harm { write: self.writes, held, met: false };
        self.counts.damaged += u64::from(self.damaged.insert(sector, harm).is_none());
        true
    }
}
