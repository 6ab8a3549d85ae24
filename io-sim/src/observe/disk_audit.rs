//! At the end of some worlds: a cycle of scrubbing passes, and then each healed replica's disk is read as `tigerchat verify`
//! reads a data file, and its log beside it.
//!
//! The one law: **a replica is asked for what lies on its own disk.** What the others could give it does not count: until
//! then they had the time to.

use std::time::Duration;

use tigerchat_core::offline;

use crate::observe::history::What;
use crate::operator::membership::id_of;
use crate::world::World;
use crate::world::network::Place;

/// Disks are looked at where they are scrubbed within so long: all that time replicas tell each other that they are there.
pub(crate) const CYCLE_MOST: Duration = Duration::from_secs(5);
/// Done to each victim's disk before the cycle begins.
const HARMS: u32 = 4;
/// What was found at the end of the cycle is repaired within so long.
const REPAIRED: Duration = Duration::from_secs(2);

impl World<'_> {
    /// All is quiet.
    pub(crate) fn audit_disks(&mut self) {
        let cycle = self.drawn.shape.scrub_cycle;
        if self.stopped || cycle > CYCLE_MOST {
            return;
        }
        self.harm_what_nobody_reads();
        self.run_until(self.now.after(cycle + REPAIRED));
        for place in self.core_members() {
            self.audit(place);
        }
    }

    /// Nothing is asked any more, and next to nothing merged: who does not scrub does not notice. (Since merges keep pace with what
    /// comes, they find what rotted before.)
    fn harm_what_nobody_reads(&mut self) {
        let victims = self.drawn.damage.as_ref().map_or(Vec::new(), |damage| damage.victims.clone());
        let core = self.core_members();
        for place in victims.into_iter().map(usize::from).filter(|place| core.contains(place)) {
            (0..HARMS).for_each(|_| self.damage(place));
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
        self.observe(What::Audited { replica: id_of(place), whole, damaged, fits, entries });
    }
}
