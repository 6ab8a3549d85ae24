//! Where the histories of a shard, or of the directory itself, have parted.

use alloc::vec::Vec;

use super::log::DirectoryLog;
use super::recovery::Recovery;
use super::state::{Change, Directory, NodeState};
use crate::shard::lineage::{ForkPlan, ForkPoint};
use crate::shard::map::DIRECTORY;
use crate::types::ShardId;

#[doc(hidden)]
impl Directory {
    /// A shard's forks, oldest first.
    #[must_use]
    pub fn fork_points(&self, shard: ShardId) -> Vec<(ForkPlan, ForkPoint)> {
        let own = self.recoveries().map(|(_, it)| it).filter(|it| it.plan.fork.shard == shard);
        own.map(|it| match it.promotion_time() {
            Some(time) => (it.plan, ForkPoint::exact(it.plan.fork.op, time)),
            None => (it.plan, ForkPoint::recovered(it.plan.fork.op, it.generation)),
        })
        .collect()
    }

    /// The version that has made one of a shard's [forks](Self::fork_points).
    pub(crate) fn version_of_fork(&self, shard: ShardId, fork: ForkPoint) -> Option<u64> {
        let at = self.fork_points(shard).iter().position(|(_, point)| *point == fork)?;
        let mut own = self.recoveries().filter(|(_, it)| it.plan.fork.shard == shard);
        own.nth(at).map(|(version, _)| version)
    }

    /// The last version in common with an older copy, if a recovery has given up later versions of that copy.
    #[must_use]
    pub fn last_shared_with(&self, old: &Self) -> Option<u64> {
        let first_unknown = |one: &Self, other: &Self| {
            let known = other.forks_of(DIRECTORY);
            let mut own = one.recoveries().filter(|(_, it)| it.plan.fork.shard == DIRECTORY);
            own.find(|(_, it)| known.iter().all(|plan| plan.fork != it.plan.fork)).map(|(version, _)| version)
        };

        let parted = first_unknown(self, old)?.min(first_unknown(old, self).unwrap_or(u64::MAX));
        (parted <= old.version && self.supersedes(old)).then(|| parted.saturating_sub(1))
    }

    /// Whether `old` is a copy from before one of the forks here. Its replicas may serve a history that was given up.
    #[must_use]
    pub fn has_forked_since(&self, old: &Self) -> bool {
        let known = old.lineage();
        old.exists()
            && self.supersedes(old)
            && self.lineage().forks().iter().any(|fork| !known.forks().contains(fork))
    }

    /// The recovery that has promoted the active region, or a later one, if the lost region's copy `old` has removed that
    /// region. Its nodes then refuse the promoted ones, so only an operator can tell them.
    #[must_use]
    pub fn recovery_refused_by(&self, old: &Self) -> Option<&Recovery> {
        let mut promoted =
            self.nodes.values().filter(|it| it.state != NodeState::Removed && !self.is_lost(it.id));
        let is_refused =
            promoted.any(|it| old.nodes.get(&it.id).is_some_and(|it| it.state == NodeState::Removed));
        if !is_refused || self.last_shared_with(old).is_none() {
            return None;
        }

        self.recoveries().map(|(_, it)| it).filter(|it| it.plan.fork.shard == DIRECTORY).last()
    }

    /// Whether a promotion has left a shard in the lost region, without a fork. It starts again when that region rejoins.
    #[must_use]
    pub fn is_left_behind(&self, shard: ShardId) -> bool {
        self.shards.get(&shard).and_then(|it| it.replicas.first()).is_some_and(|it| self.is_lost(it.node))
    }

    /// Whether the cluster began with the shards of a backup.
    #[must_use]
    pub fn has_restored_shards(&self) -> bool {
        self.spreads && self.tenants.iter().any(|tenant| tenant.since == 1)
    }
}

impl DirectoryLog {
    /// The changes after a version. `None` if some have been compacted.
    pub(crate) fn changes_after(&self, version: u64) -> Option<Vec<Change>> {
        (version + 1..=self.directory().version).map(|it| Change::decode(self.entry(it)?).ok()).collect()
    }
}
