//! What this replica alone has in free blocks: copies of what was erased while it was away.
//!
//! After an erasure all replicas write zeros over free blocks, by the same checkpoints (`store/forest/erasure.rs`). Who was
//! away then comes back with blocks that the others wiped, and nobody knows which. Free blocks are no part of a checkpoint,
//! so each replica may do with its own as it likes: after it took over a checkpoint, and after each start, because a start
//! does not know how far the one before it came, it writes zeros over all of them once, within
//! [`crate::vsr::replica::Timeouts::scrub_cycle`].
//!
//! The one law: **a block is wiped only while nobody can be about to use it**: between two checkpoints, one block at a time.
//! It counts as a repair, so neither a checkpoint nor a transfer begins before its write has ended.
//!
//! ```text
//!  start, transfer ─▶ Waiting ─ a checkpoint was made here ─▶ Writing ─▶ Waiting ─ none is left ─▶ Flushing ─▶ Done
//!                                                               ▲          │
//!                                                               └──────────┘ when it is time for the next
//! ```

use super::scrub::pace_of;
use crate::io::{DiskOp, Effects};
use crate::machine::Machine;
use crate::store::grid::block::{self, Kind};
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::disk_token::Waits;
use crate::vsr::replica::{Replica, Timer};

/// While a checkpoint is made nothing is wiped: so many blocks are caught up with between it and the next.
const OWED_MAX: u32 = 64;

#[derive(Debug, Default)]
pub(in crate::vsr) struct Wiping {
    stage: Stage,
    /// All free blocks before this one are wiped; zero: it has not begun.
    next: u64,
    owed: u32,
    /// What was erased up to this op is in no block, once all are.
    covers: u64,
    /// The same, and they are.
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
    /// The state is one that was made elsewhere, or by a process before this one. Nothing of ours is on its way to the disk.
    pub(in crate::vsr) fn begin_wiping(&mut self) {
        self.checkpointing.wiping = Wiping::default();
        self.timers.set(Timer::Wiping, self.in_a(self.wiping_pace()));
    }

    fn wiping_pace(&self) -> core::time::Duration {
        pace_of(self.timeouts.scrub_cycle, self.last_block().max(1))
    }

    pub(in crate::vsr) fn on_wiping_timer(&mut self, effects: &mut Effects) {
        if self.checkpointing.wiping.stage == Stage::Done {
            return;
        }
        self.timers.set(Timer::Wiping, self.in_a(self.wiping_pace()));
        let wiping = &mut self.checkpointing.wiping;
        wiping.owed = (wiping.owed + 1).min(OWED_MAX);
        self.wipe_what_is_owed(effects);
    }

    /// The next free block, if it is time for it and nobody could take it.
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

    /// What the disk refused is written when it is time for the next one.
    pub(in crate::vsr) fn on_block_wiped(&mut self, written: bool, effects: &mut Effects) {
        self.blocks.repairs -= 1;
        let wiping = &mut self.checkpointing.wiping;
        (wiping.stage, wiping.owed) = (Stage::Waiting, wiping.owed - 1);
        if written {
            wiping.next += 1;
            self.wipe_what_is_owed(effects);
        }
    }

    /// All are durable.
    pub(in crate::vsr) fn on_wiped_flushed(&mut self) {
        let wiping = &mut self.checkpointing.wiping;
        if wiping.stage == Stage::Flushing {
            (wiping.stage, wiping.cleared) = (Stage::Done, wiping.covers);
            self.mark(Mark::FreeBlocksWiped);
        }
    }
}
