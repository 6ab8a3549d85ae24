//! The empty entries with which an idle shard completes its tasks and purges, and reclaims space in a full grid.
//!
//! Data that retention removed frees space only after it is swept and two checkpoints have passed, and
//! checkpoints need log entries. Without this module, a quiet shard would reject hundreds of messages after
//! an operator made space.
//!
//! Invariant: for a full grid, the primary generates entries only if they will free space. It checks that once
//! per checkpoint, then prepares no-op entries, one at a time, until the next checkpoint starts. It stops
//! when nothing more can be freed or messages are accepted again.

use core::time::Duration;

use crate::machine::{At, Machine};
use crate::store::forest::Admits;
use crate::types::Instant;
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::replica::{Replica, Timer};

/// Time between no-op entries. An interval of the standard size takes two seconds.
const PACE: Duration = Duration::from_millis(2);
/// Time between checks that find nothing to free. Each check scans all rooms.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(in crate::vsr) struct Freeing {
    /// The number of the checkpoint after which no-op entries were found to free space.
    found: Option<u64>,
    checked_at: Instant,
}

impl<M: Machine> Replica<M> {
    /// Primary: queues a no-op entry if that helps. Runs with each heartbeat and after each such entry.
    pub(in crate::vsr) fn reclaim_space(&mut self) {
        self.begin_backfill_step();

        let forest = self.machine.forest();
        // Without any space, no block can be rewritten.
        let purges = forest.is_purging() && forest.admits() != Admits::Nothing;
        if !self.is_primary()
            || !(purges || self.machine.has_tasks() || forest.is_full() && self.noops_free_space())
        {
            return;
        }
        self.enqueue_noop();
        self.timers.set(Timer::Freeing, self.deadline_in(PACE));
    }

    fn noops_free_space(&mut self) -> bool {
        let (number, now) = (self.machine.forest().number(), self.now.mono);
        if self.checkpointing.freeing.found == Some(number) {
            return true;
        }
        if now.since(self.checkpointing.freeing.checked_at) < CHECK_INTERVAL {
            return false;
        }
        // Extrapolate the log's time, so that a wrong wall clock cannot keep this running.
        let passed = u64::try_from(now.since(self.fitness.executed).as_nanos()).unwrap_or(u64::MAX);
        let leads = self.machine.makes_room(self.applied.header().shard_time().saturating_add(passed));
        // After a positive result, the check for the next checkpoint need not wait.
        let checked_at = if leads { Instant::default() } else { now };
        self.checkpointing.freeing = Freeing { found: leads.then_some(number), checked_at };
        if leads {
            self.mark(Mark::RoomMade);
        }
        leads
    }

    /// Executes a no-op entry. It advances time, which may be all that retention needs to free a full grid.
    pub(in crate::vsr) fn execute_noop(&mut self, at: At, order: u64) {
        self.execute_order(order);
        self.scratch.reply.clear();
        self.machine.apply(at, 0, &[], &mut self.scratch.reply, &mut self.scratch.feed);
    }
}
