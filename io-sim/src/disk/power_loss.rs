//! The effect of a power cut on a disk.

use std::collections::BTreeSet;
use std::ops::RangeBounds;

use super::{Disk, clear_corruption};

impl Disk {
    /// Whether any sector in a range is stale because of a lost write, or would be after a power cut.
    #[must_use]
    pub fn has_lost_write(&self, range: impl RangeBounds<usize>) -> bool {
        let range = (range.start_bound().cloned(), range.end_bound().cloned());
        self.lost.range(range).next().or_else(|| self.replaced.range(range).next()).is_some()
    }

    /// Whether any sector in a range has unflushed data.
    #[must_use]
    pub fn is_being_written(&self, range: impl RangeBounds<usize>) -> bool {
        self.dirty.range(range).next().is_some()
    }

    /// Cuts the power. Each sector keeps its last flushed version or any later one.
    pub fn power_lost(&mut self) {
        self.process_ended();
        self.drop_unwritten();
        let mode = self.random.below(5);
        let latest = if mode == 2 { self.some_write_not_durable() } else { 0 };
        for at in std::mem::take(&mut self.dirty) {
            let cell = &self.cells[at];
            let versions = cell.cached.len();
            let kept = match mode {
                0 => 0,
                1 => versions,
                // Keep later writes and lose earlier ones, which exposes a missing flush.
                2 => cell.cached.last().map_or(0, |(write, _)| if *write >= latest { versions } else { 0 }),
                _ => self.random.index(versions + 1),
            };
            self.keep_version(at, kept);
        }
    }

    /// Makes the last of a sector's first `kept` cached versions durable, and drops the cache.
    pub(super) fn keep_version(&mut self, at: usize, kept: usize) {
        let cell = &mut self.cells[at];
        if let Some((write, sector)) = cell.cached.drain(..).take(kept).next_back() {
            cell.durable = Some(sector);
            self.replaced.remove(&at);
            self.counts.repaired +=
                u64::from(clear_corruption(&mut self.damaged, at, write, cell.durable.as_ref()));
        }
    }

    /// The number of a random write with unflushed sectors.
    fn some_write_not_durable(&mut self) -> u64 {
        let cells = &self.cells;
        let writes: BTreeSet<u64> =
            self.dirty.iter().flat_map(|at| cells[*at].cached.iter().map(|(write, _)| *write)).collect();
        let at = self.random.index(writes.len().max(1));
        writes.into_iter().nth(at).unwrap_or(0)
    }
}
