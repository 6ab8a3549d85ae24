//! The primary's background reads of old history, whose results it proposes as commands.
//!
//! Invariant: no commit waits for these reads. A block that no replica can supply delays only the backfill.

use alloc::vec::Vec;
use core::time::Duration;

use crate::io::Effects;
use crate::machine::{Machine, Unanswered};
use crate::store::grid::block::BlockRef;
use crate::types::Instant;
use crate::vsr::checkpoint::block_io::Purpose;
use crate::vsr::checkpoint::found::Found;
use crate::vsr::replica::{Replica, Timer};

/// The time between two steps.
const PACE: Duration = Duration::from_millis(2);
/// The pause after history could not be read.
const RETRY_PAUSE: Duration = Duration::from_secs(10);
/// The most blocks that are fetched at once. They count toward the budget of pages.
const FETCHES_MAX: usize = 8;

#[derive(Debug, Default)]
pub(in crate::vsr) struct Backfill {
    pub(in crate::vsr) is_in_step: bool,
    paused_until: Instant,
    /// The blocks that have arrived for this step, with their payloads.
    own: Vec<(BlockRef, Vec<u8>)>,
    /// The blocks that have not arrived yet.
    wants: Vec<BlockRef>,
    /// The generation of the forest that `wants` are from.
    generation: u64,
}

impl<M: Machine> Replica<M> {
    pub(super) fn begin_backfill_step(&mut self) {
        let backfill = &mut self.checkpointing.backfill;
        backfill.is_in_step |= self.now.mono >= backfill.paused_until && self.machine.has_backfill();
    }

    pub(in crate::vsr) fn backfill_turn(&mut self, effects: &mut Effects) {
        if self.checkpointing.backfill.is_in_step {
            self.continue_backfill_step(effects);
        }
    }

    #[cold]
    fn continue_backfill_step(&mut self, effects: &mut Effects) {
        if !self.is_primary() || self.state_lost || self.is_offline() || self.leader_transfer.is_active() {
            return self.end_backfill_step(Duration::ZERO);
        }

        // A step starts from the state after the previous step, which was a request without a client.
        while self.pipeline.admitted(0).is_none() && self.take_backfill_blocks(effects) {
            let Backfill { own, wants, .. } = &mut self.checkpointing.backfill;
            let mut found =
                Found { own, forest: None, caches: &mut self.blocks.caches, wants, sectors: None };
            match self.machine.backfill_command(&mut found) {
                Ok(command) => {
                    if command.is_some_and(|command| self.propose_own(0, &command)) {
                        self.timers.set(Timer::Freeing, self.deadline_in(PACE));
                    }
                    return self.end_backfill_step(Duration::ZERO);
                }
                Err(Unanswered::Needs(reference)) => found.stopped_at(&reference),
                Err(Unanswered::Malformed) => return self.end_backfill_step(RETRY_PAUSE),
            }
        }
    }

    /// Takes the wanted blocks that have arrived. Returns whether none is left.
    fn take_backfill_blocks(&mut self, effects: &mut Effects) -> bool {
        let backfill = &mut self.checkpointing.backfill;
        let generation = self.machine.forest().generation();
        // A checkpoint may have released the wanted blocks, and a repair must not overwrite another block (H34).
        if core::mem::replace(&mut backfill.generation, generation) != generation {
            backfill.wants.clear();
        }

        let mut at = 0;
        while at < self.checkpointing.backfill.wants.len().min(FETCHES_MAX) {
            let reference = self.checkpointing.backfill.wants[at];
            if let Some(payload) = self.take_block(&reference, Purpose::Page, effects) {
                self.checkpointing.backfill.wants.remove(at);
                self.checkpointing.backfill.own.push((reference, payload));
            } else if self.blocks.is_lost(&reference) {
                self.end_backfill_step(RETRY_PAUSE);
                return false;
            } else {
                at += 1;
            }
        }
        at == 0
    }

    fn end_backfill_step(&mut self, pause: Duration) {
        self.checkpointing.backfill =
            Backfill { paused_until: self.now.mono.after(pause), ..Backfill::default() };
    }
}
