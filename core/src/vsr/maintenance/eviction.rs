//! The schedule of the sweep that evicts idle rooms from memory.
//!
//! Invariant: nothing is evicted while a committed entry waits. An entry therefore keeps the rooms that were loaded for it,
//! and a replica that has restarted replays its log with all rooms in memory.

use core::time::Duration;

use crate::machine::Machine;
use crate::types::Instant;
use crate::vsr::replica::{Replica, Status};

/// The least time between two visits to a room. The second visit evicts a room that was not used in between.
const PASS: Duration = Duration::from_secs(600);
/// What replaces that time in the simulator.
const EAGER_PASS: Duration = Duration::from_millis(40);
/// The room slots that one turn visits.
const STEP_SLOTS: u32 = 2048;

#[derive(Debug, Default)]
pub(in crate::vsr) struct EvictionSweep {
    next_step: Instant,
    next_slot: u32,
}

impl EvictionSweep {
    /// Plans the next step, so that one pass over this many slots takes the time `pass`.
    fn advance(&mut self, slots: u32, pass: Duration, now: Instant) {
        let end = self.next_slot + STEP_SLOTS;
        self.next_slot = if end < slots { end } else { 0 };
        self.next_step = now.after(pass / slots.div_ceil(STEP_SLOTS).max(1));
    }

    #[cfg(test)]
    pub(in crate::vsr) fn has_begun(&self) -> bool {
        self.next_step > Instant::default()
    }
}

impl<M: Machine> Replica<M> {
    pub(in crate::vsr) fn eviction_turn(&mut self) {
        if self.now.mono >= self.checkpointing.eviction.next_step {
            self.take_eviction_step();
        }
    }

    #[cold]
    fn take_eviction_step(&mut self) {
        let is_eager = self.machine.forest().pages().packing().evicts_eagerly();
        let has_state = self.status == Status::Normal && self.sync.is_none() && !self.state_lost;
        // An eager sweep also takes rooms that are in use, so a query would never have all of its rooms.
        let is_awaited = self.commit_min() < self.commit_max || (is_eager && self.reads.parked() > 0);
        if !has_state || is_awaited || self.is_offline() {
            return;
        }

        let sweep = &mut self.checkpointing.eviction;
        let slots = self.machine.evict_idle(sweep.next_slot..sweep.next_slot + STEP_SLOTS);
        sweep.advance(slots, if is_eager { EAGER_PASS } else { PASS }, self.now.mono);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_visits_every_slot_once_and_begins_again() {
        for slots in [2 * STEP_SLOTS + 1, 3 * STEP_SLOTS] {
            let mut sweep = EvictionSweep::default();
            let next_slots = [(); 3].map(|()| {
                sweep.advance(slots, PASS, sweep.next_step);
                sweep.next_slot
            });

            assert_eq!(next_slots, [STEP_SLOTS, 2 * STEP_SLOTS, 0]);
            assert_eq!(sweep.next_step, Instant(0).after(PASS));
        }
    }
}
