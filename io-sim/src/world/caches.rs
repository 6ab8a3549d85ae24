//! The cache budget of a run.

use tigerchat_core::vsr::CacheBudget;
use tigerchat_core::vsr::lifecycle::growth::MemoryClaims;

use super::random::Random;
use crate::{Plan, Recipe};

/// Bytes for a few blocks, for some dozens, and for all.
const BUDGETS: [u64; 3] = [32 << 10, 256 << 10, 1 << 30];

/// The budget in the plan `caches`. All replicas of the run share it, so that they compete even with one shard.
pub(crate) fn sample_budget(recipe: &Recipe) -> Option<CacheBudget> {
    (recipe.plan == Plan::CACHES).then(|| {
        let bytes = *Random::new(recipe.seed, "caches", 0).pick(&BUDGETS);
        CacheBudget::new(bytes, bytes, MemoryClaims::default())
    })
}
