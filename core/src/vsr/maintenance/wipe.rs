//! Wiping this replica's free blocks, which may hold copies of data that was erased while it was down.
//!
//! After an erasure, all replicas overwrite free blocks with zeros in the same checkpoints
//! (`store/forest/erasure.rs`). A replica that missed those checkpoints keeps the data, in unknown blocks.
//! Free blocks are not part of a checkpoint, so each replica may overwrite its own. It zeroes all of them
//! once, within [`crate::vsr::replica::Timeouts::scrub_cycle`], after a state transfer and after every
//! restart, since the previous process's progress is not recorded.
//!
//! Invariant: a block is wiped only while nothing can allocate it: between checkpoints, one block at a
//! time. The write counts as a repair, so checkpoints and state transfers wait for it.
//!
//! ```text
//!  start, transfer ─▶ Waiting ─ local checkpoint done ─▶ Writing ─▶ Waiting ─ none left ─▶ Flushing ─▶ Done
//!                                                           ▲          │
//!                                                           └──────────┘ next timer
//! ```

use super::scrub::pace_of;
use crate::io::{DiskOp, Effects};
use crate::machine::Machine;
use crate::store::grid::block::{self, Kind};
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::disk_token::Waits;
use crate::vsr::replica::{Replica, Timer};

/// Wiping pauses during a checkpoint. It catches up on at most this many blocks before the next one.
const OWED_MAX: u32 = 64;

#[derive(Debug, Default)]
pub(in crate::vsr) struct Wiping {
    stage: Stage,
    /// All free blocks below this address are wiped. Zero before the pass starts.
    next: u64,
    owed: u32,
    /// When the pass completes, data erased up to this op is in no block.
    covers: u64,
    /// The value of `covers` once the pass is complete.
    pub(in crate::vsr) cleared: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Waiting,
    Writing,
    Flushing,
    Done,
}

impl<M: Machine> Replica<M> {
    /// Starts a pass after a restart or state transfer. No wipe may be in flight.
    pub(in crate::vsr) fn begin_wiping(&mut self) {
        self.checkpointing.wiping = Wiping::default();
        self.timers.set(Timer::Wiping, self.deadline_in(self.wiping_pace()));
    }

    /// For the simulator: the address below which the pass has wiped all free blocks, or `u64::MAX` once none is
    /// left. `None` if no pass is scheduled.
    #[doc(hidden)]
    #[must_use]
    pub fn wipe_position(&self) -> Option<u64> {
        let wiping = &self.checkpointing.wiping;
        match wiping.stage {
            Stage::Waiting | Stage::Writing => self.timers.is_set(Timer::Wiping).then_some(wiping.next),
            Stage::Flushing | Stage::Done => Some(u64::MAX),
        }
    }

    fn wiping_pace(&self) -> core::time::Duration {
        pace_of(self.timeouts.scrub_cycle, self.last_block().max(1))
    }

    pub(in crate::vsr) fn on_wiping_timer(&mut self, effects: &mut Effects) {
        if self.checkpointing.wiping.stage == Stage::Done {
            return;
        }
        self.timers.set(Timer::Wiping, self.deadline_in(self.wiping_pace()));
        let wiping = &mut self.checkpointing.wiping;
        wiping.owed = (wiping.owed + 1).min(OWED_MAX);
        self.wipe_what_is_owed(effects);
    }

    /// Wipes the next free block, if one is due and nothing can allocate it.
    fn wipe_what_is_owed(&mut self, effects: &mut Effects) {
        let (forest, wiping) = (self.machine.forest(), &self.checkpointing.wiping);
        let has_begun = wiping.next > 0 || forest.erased_through() > 0;
        let is_time = wiping.owed > 0 && wiping.stage == Stage::Waiting;
        if !(is_time && has_begun && self.is_between_checkpoints() && !self.blocks.is_repairing()) {
            return;
        }
        let last = self.last_block();
        let wiping = &mut self.checkpointing.wiping;
        if wiping.next == 0 {
            (wiping.next, wiping.covers) = (1, forest.erased_through());
        }
        let (free, grid) = (forest.free_set(), self.config.layout.grid());
        let is_gone = |address: u64| self.checkpointing.discarding.has(&grid, address);
        let next = (wiping.next..=last).find(|address| free.is_free(*address) && !is_gone(*address));
        let Some(address) = next else {
            wiping.stage = Stage::Flushing;
            return Self::submit(effects, DiskOp::Sync { token: Waits::WipedFlushed.token() });
        };
        wiping.next = address;
        let number = forest.number();
        let mut payload = self.blocks.buffer();
        block::begin(Kind::Wiped, address, number, &mut payload);
        payload.resize(payload.len() + grid.body_max(), 0);
        let reference = block::finish(&grid, &mut payload);
        if self.write_block(&reference, &payload, |address| Waits::BlockWiped { address }, effects) {
            self.blocks.repairs += 1;
            self.checkpointing.wiping.stage = Stage::Writing;
        }
        self.blocks.recycle(payload);
    }

    /// A failed write is retried at the next timer.
    pub(in crate::vsr) fn on_block_wiped(&mut self, written: bool, effects: &mut Effects) {
        self.blocks.repairs -= 1;
        let wiping = &mut self.checkpointing.wiping;
        (wiping.stage, wiping.owed) = (Stage::Waiting, wiping.owed - 1);
        if written {
            wiping.next += 1;
            self.wipe_what_is_owed(effects);
        }
    }

    /// Completes the pass once all wipes are durable.
    pub(in crate::vsr) fn on_wiped_flushed(&mut self) {
        let wiping = &mut self.checkpointing.wiping;
        if wiping.stage == Stage::Flushing {
            (wiping.stage, wiping.cleared) = (Stage::Done, wiping.covers);
            self.mark(Mark::FreeBlocksWiped);
        }
    }
}
