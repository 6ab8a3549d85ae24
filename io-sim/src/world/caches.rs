//! The cache budget of a run.

use tigerchat_core::vsr::CacheBudget;
use tigerchat_core::vsr::lifecycle::growth::MemoryClaims;

use super::random::Random;
use crate::{Plan, Recipe};

/// Bytes for a few blocks, for some dozens, and for all.
const BUDGETS: [u64; 3] = [32 << 10, 256 << 10, 1 << 30];

/// Each run of the plan `caches` has a budget, and half of those of `swarm`. All replicas of the run share it, so that
/// they compete even with one shard.
pub(crate) fn sample_budget(recipe: &Recipe) -> Option<CacheBudget> {
    let mut random = Random::new(recipe.seed, "caches", 0);
    let bytes = *random.pick(&BUDGETS);
    let has_budget = recipe.plan == Plan::CACHES || (recipe.plan == Plan::SWARM && random.below(2) == 0);
    has_budget.then(|| CacheBudget::new(bytes, bytes, MemoryClaims::default()))
}
