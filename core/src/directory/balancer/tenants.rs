//! When a new tenant begins to be served.
//!
//! Invariant: before a shard serves its first tenant, a majority of its voters has the record that it has begun.
//! Nodes that lose their volumes would otherwise found the shard again, and serve the tenant from empty files.

use alloc::format;

use super::{Action, Step};
use crate::directory::observed::Observed;
use crate::directory::state::{Change, Directory, ShardEntry, TenantEntry};

pub(super) fn next_step(directory: &Directory, observed: &Observed) -> Option<Step> {
    let mut pending = directory.tenants.iter().filter(|tenant| !tenant.is_ready);
    pending.find_map(|tenant| prepare(directory, observed, tenant))
}

fn prepare(directory: &Directory, observed: &Observed, tenant: &TenantEntry) -> Option<Step> {
    let shards = || tenant.shards.iter().map(|id| &directory.shards[id]);
    let has_range = |shard| observed.leader(shard).is_some_and(|(_, it)| it.ranges_through >= tenant.since);
    if !shards().all(has_range) {
        return None;
    }

    // Before the extension, only `TenantReady` can record a beginning.
    let is_unused = |shard: &&ShardEntry| {
        directory.is_extended() && !directory.tenants_on(shard.id).any(|other| other.is_ready)
    };
    if let Some(step) = shards().filter(is_unused).find_map(|shard| record_beginning(directory, shard)) {
        return Some(step);
    }

    let is_known = shards().filter(is_unused).all(|shard| has_current_majority(directory, observed, shard));
    is_known.then(|| Step {
        action: Action::Change(Change::TenantReady { id: tenant.id }),
        reason: format!("start serving tenant {}", tenant.name),
    })
}

fn record_beginning(directory: &Directory, shard: &ShardEntry) -> Option<Step> {
    let through = shard.last_founder().filter(|last| !directory.is_established(shard.id, *last))?;
    Some(Step {
        action: Action::Change(Change::Established { shard: shard.id, through }),
        reason: format!("record that shard {} has begun", shard.id.0),
    })
}

/// Whether the nodes of most voters have this version of the directory. A node begins to store a version before it
/// reports it.
fn has_current_majority(directory: &Directory, observed: &Observed, shard: &ShardEntry) -> bool {
    let Some((_, leader)) = observed.leader(shard) else { return false };
    let voters = shard.replicas.iter().filter(|placed| leader.voters.contains(&placed.id));
    let sightings = voters.filter_map(|placed| observed.live(placed.node));
    let current = sightings.filter(|sighting| sighting.report.version >= directory.version).count();
    2 * current > leader.voters.len()
}
