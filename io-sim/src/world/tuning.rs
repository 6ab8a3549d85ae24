//! The choices that each start of a replica makes on its own. All replicas must still write the same checkpoints.

use std::cell::Cell;

use tigerchat_core::chat::{Chat, Limits};
use tigerchat_core::vsr::CacheBudget;

use super::World;

/// The highest weight is a 32nd of an interval, so it ends no interval of a shorter log.
const WEIGHTED_SLOTS_MIN: u32 = 48;

thread_local! {
    /// Set while a node runs. Only the checkers may read evicted rows.
    pub(super) static IS_IN_TURN: Cell<bool> = const { Cell::new(false) };
}

#[derive(Default)]
pub(crate) struct Tuning {
    /// Whether the run comes from a seed, and not from a scenario or a test.
    pub(crate) is_sampled: bool,
    /// The budget that all replicas of the run share.
    pub(crate) cache_budget: Option<CacheBudget>,
}

impl World<'_> {
    /// Scripts and counts of IO rely on the usual timing.
    fn varies_timing(&self) -> bool {
        self.tuning.is_sampled && self.drawn.drill.is_none() && !self.drawn.is_large()
    }

    /// A state machine that evicts its rooms, packs them, or does neither.
    pub(crate) fn sample_machine(&self, limits: Limits, seed: &[u8; 32]) -> Chat {
        let layout = &self.layout();
        match seed[0] % 6 {
            0 | 2 if self.varies_timing() => Chat::evicting(limits, layout, || !IS_IN_TURN.get()),
            0 | 2 | 4 => Chat::packed(limits, layout),
            _ => Chat::new(limits, layout),
        }
    }

    /// The least weight of a primary's entries. The rows of a run are too few to give them much.
    pub(crate) fn sample_weight(&self, seed: &[u8; 32]) -> u8 {
        let is_weighted = self.varies_timing() && self.layout().wal_slots >= WEIGHTED_SLOTS_MIN;
        if is_weighted && !seed[1].is_multiple_of(4) { u8::MAX } else { 0 }
    }
}
