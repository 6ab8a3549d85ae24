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

#[cfg(test)]
impl EvictionSweep {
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
        let end = sweep.next_slot + STEP_SLOTS;
        let slots = self.machine.evict_idle(sweep.next_slot..end);

        let pass = if is_eager { EAGER_PASS } else { PASS };
        sweep.next_slot = if end < slots { end } else { 0 };
        sweep.next_step = self.now.mono.after(pass / slots.div_ceil(STEP_SLOTS).max(1));
    }
}
