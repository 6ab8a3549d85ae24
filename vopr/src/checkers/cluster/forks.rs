//! The forks of a run, and which of the residents' entries they may have lost.
//!
//! Invariant: an entry may be lost only by a fork of a shard that had it, at a lower op, and of which the cluster id of its
//! client did not know.

use std::collections::BTreeMap;

use io_sim::cluster::record::{ClientEvent, User};
use tigerchat_core::shard::lineage::Fork;
use tigerchat_core::types::{ShardId, TenantId};

use super::Run;

/// Where a client was told that an entry is in the log.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Origin {
    /// The number of forks that the cluster id of its connection includes.
    pub(super) known_forks: usize,
    pub(super) shard: ShardId,
    pub(super) op: u64,
}

#[derive(Debug, Default)]
pub(super) struct Forks {
    /// Of the data shards, oldest first. A restore forks each of them.
    pub(super) all: Vec<Fork>,
    pub(super) restores: usize,
    /// The number of forks before the last restore.
    pub(super) before_restore: Option<usize>,
    /// The number of times that the directory's log has got a new group.
    pub(super) of_directory: usize,
    /// Each client's connection, and the entry that it has reported last.
    origins: BTreeMap<User, Origin>,
}

impl Forks {
    pub(super) fn on_client(&mut self, user: User, event: &ClientEvent) {
        let origin = self.origins.entry(user).or_default();
        match event {
            ClientEvent::Cluster { id } => {
                let last = self.all.iter().rposition(|fork| fork.id.to_string() == *id);
                origin.known_forks = last.map_or(0, |at| at + 1);
            }
            ClientEvent::Logged { shard, op } => {
                origin.shard = *shard;
                origin.op = *op;
            }
            _ => {}
        }
    }

    /// Whether the client has reached a restored cluster since an entry, and so has forgotten the entry's floor.
    pub(super) fn has_forgotten_floor(&self, user: User, entry: Origin) -> bool {
        let since = entry.known_forks..self.origin(user).known_forks;
        self.before_restore.is_some_and(|forks| since.contains(&forks))
    }

    /// The origin of the entry that this client is reporting.
    pub(super) fn origin(&self, user: User) -> Origin {
        self.origins.get(&user).copied().unwrap_or_default()
    }
}

impl Run {
    pub(super) fn may_be_lost(&self, tenant: TenantId, room: &str, origin: Origin) -> bool {
        if self.forks.all.is_empty() && self.forks.of_directory == 0 {
            return false;
        }

        // Otherwise a recovery of the directory has lost the tenant's creation or the split.
        let owners = self.owners(tenant, room);
        let Some(at) = owners.iter().position(|shard| *shard == origin.shard) else { return true };

        let later = &self.forks.all[origin.known_forks..];
        later.iter().any(|fork| owners[at..].contains(&fork.shard) && origin.op > fork.op)
    }

    /// Whether a recovery of the directory has lost a fork. To a client that has seen its id, the cluster is another one.
    pub(super) fn has_lost_fork(&self) -> bool {
        let kept = self.directory.lineage();
        self.forks.all.iter().any(|fork| !kept.forks().contains(fork))
    }

    /// Whether an entry follows a fork that its shard's source had before the split. The new shard continues those ops.
    pub(super) fn is_past_inherited_fork(&self, origin: Origin) -> bool {
        self.directory.ancestry(origin.shard).iter().any(|split| {
            let forks = self.directory.forks_of(split.from);
            forks.iter().any(|plan| plan.fork.op <= split.op && plan.fork.op < origin.op)
        })
    }

    /// The shard that has executed an entry. A client that reads it after a split is told the new shard.
    pub(super) fn first_shard_of(&self, origin: Origin) -> ShardId {
        let mut shard = origin.shard;
        while let Some(split) = self.directory.splits().iter().find(|it| it.to == shard && origin.op <= it.op)
        {
            shard = split.from;
        }
        shard
    }

    /// The number of forks up to the last one of a shard that has had this room.
    pub(super) fn last_fork_of(&self, tenant: TenantId, room: &str) -> Option<usize> {
        let owners = self.owners(tenant, room);
        self.forks.all.iter().rposition(|fork| owners.contains(&fork.shard)).map(|at| at + 1)
    }
}

#[cfg(test)]
mod tests {
    use tigerchat_core::types::ClusterId;

    use super::*;
    use crate::checkers::cluster::Suite;

    #[test]
    fn only_an_entry_past_a_later_fork_of_its_shard_may_be_lost() {
        let tenant = TenantId(11);
        let shard = ShardId(2);
        let mut run = Suite::new().run;
        run.first_shards.insert(tenant, vec![shard]);
        run.forks.all = vec![Fork::new(shard, 10, ClusterId(8)), Fork::new(ShardId(3), 0, ClusterId(9))];

        let may_be_lost =
            |known_forks, op| run.may_be_lost(tenant, "room0", Origin { known_forks, shard, op });
        assert_eq!([may_be_lost(0, 10), may_be_lost(0, 11), may_be_lost(1, 11)], [false, true, false]);
    }
}
