//! The disk audit at the end of some runs: after one scrub cycle, each healed replica's data file is verified
//! as by `tigerchat verify`, along with its log.
//!
//! Invariant: a replica is judged by its own disk alone. It has had time to repair it from its peers.

use std::time::Duration;

use tigerchat_core::offline;

use crate::observe::history::What;

use crate::world::World;
use crate::world::network::Place;

/// Only runs with a scrub cycle up to this are audited, because replicas keep pinging throughout the wait.
pub(crate) const CYCLE_MOST: Duration = Duration::from_secs(5);
/// Corruptions injected into each victim's disk before the cycle begins.
const CORRUPTIONS: u32 = 4;
/// Time allowed to repair what the end of the cycle finds.
const REPAIRED: Duration = Duration::from_secs(2);

impl World<'_> {
    /// Call it once the run is quiet.
    pub(crate) fn audit_disks(&mut self) {
        let cycle = self.drawn.shape.scrub_cycle;
        if self.stopped || cycle > CYCLE_MOST {
            return;
        }
        self.corrupt_cold_data();
        self.run_until(self.now.after(cycle + REPAIRED));
        for place in self.all_copies() {
            self.audit(place);
        }
    }

    /// Injects corruption that only scrubbing can find, now that reads and compaction have all but stopped.
    /// Compaction tends to find earlier corruption by itself.
    fn corrupt_cold_data(&mut self) {
        let mut victims = self.all_core_members();
        victims.retain(|place| self.is_victim(*place));
        for place in victims {
            (0..CORRUPTIONS).for_each(|_| self.damage(place));
        }
    }

    fn audit(&mut self, place: Place) {
        let Some(view) = self.view_of(place) else { return };
        self.read_keys(place);
        let process = &self.processes[place];
        let Some(disk) = &process.disk else { return };
        let mut read = |offset, into: &mut [u8]| disk.read_now(offset, into).is_ok();
        let verified = offline::verify_sealed(process.sealing(), &mut read).unwrap_or_default();
        let entries = self.entries_missing(place, view.checkpoint, view.commit);
        let (whole, damaged) = (verified.whole, verified.damaged.len());
        let fits = verified.is_complete;
        self.observe_at(place, What::Audited { replica: self.id_at(place), whole, damaged, fits, entries });
    }
}
