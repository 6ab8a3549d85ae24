//! Which replicas a command may rely on.

use tigerchat_core::directory::{Condition, Observed, Placed, ReplicaReport};
use tigerchat_core::types::ShardId;

/// Whether a replica is a voter that is up and has caught up.
pub fn counts(observed: &Observed, shard: ShardId, placed: &Placed, leader: &ReplicaReport) -> bool {
    observed.replica(shard, placed).is_some_and(|report| report.condition == Condition::Serving)
        && leader.voters.contains(&placed.id)
        && leader.caught_up.contains(&placed.id)
}
