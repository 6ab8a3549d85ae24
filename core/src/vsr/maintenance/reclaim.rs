//! A full shard of which nobody asks anything gets free by itself.
//!
//! What retention removed makes room once it is swept and two checkpoints have gone by, and there is a checkpoint only where
//! the log goes on. So an operator made room, and on a quiet shard hundreds of messages were refused all the same.
//!
//! The one law: **an entry that nobody asked for is made only where it leads to room.** Whether it does is looked at once for
//! each checkpoint; then the primary makes entries that change nothing, one at a time, until the next one has begun. When
//! there is no more to be had, or messages are taken again, it makes none.

use core::time::Duration;

use crate::machine::{At, Machine};
use crate::types::Instant;
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::replica::{Replica, Timer};

/// Between two of these entries: an interval of the standard size takes two seconds.
const PACE: Duration = Duration::from_millis(2);
/// Between two looks that find nothing: each goes through all rooms.
const LOOK: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(in crate::vsr) struct Freeing {
    /// The number of the checkpoint behind which entries were found to lead to room.
    found: Option<u64>,
    looked: Instant,
}

impl<M: Machine> Replica<M> {
    /// Primary, with each heartbeat and after each of these entries.
    pub(in crate::vsr) fn make_room(&mut self) {
        if !self.is_primary() || !self.machine.forest().is_full() || !self.leads_to_room() {
            return;
        }
        self.enqueue_settling();
        self.timers.set(Timer::Freeing, self.in_a(PACE));
    }

    fn leads_to_room(&mut self) -> bool {
        let (number, now) = (self.machine.forest().number(), self.now.mono);
        if self.checkpointing.freeing.found == Some(number) {
            return true;
        }
        if now.since(self.checkpointing.freeing.looked) < LOOK {
            return false;
        }
        // The time of the log, as it goes on: a clock that is wrong must not keep it going.
        let passed = u64::try_from(now.since(self.fitness.executed).as_nanos()).unwrap_or(u64::MAX);
        let leads = self.machine.makes_room(self.applied.header().timestamp.get().saturating_add(passed));
        // Of what was found for one checkpoint the next look need not wait.
        let looked = if leads { Instant::default() } else { now };
        self.checkpointing.freeing = Freeing { found: leads.then_some(number), looked };
        if leads {
            self.mark(Mark::RoomMade);
        }
        leads
    }

    /// An entry that changes nothing: but time goes on with it, and in a full grid that may be all that is needed.
    pub(in crate::vsr) fn execute_nothing(&mut self, at: At) {
        self.scratch.reply.clear();
        self.machine.apply(at, 0, &[], &mut self.scratch.reply, &mut self.scratch.feed);
    }
}
