//! The data files that the directory does not account for. Either only a lost version has placed them, or their volume was
//! missing from their replica's removal until the log was compacted.
//!
//! Invariant: a file is not called unlisted while a fork or a rejoin may still look for it under its name.

use alloc::vec::Vec;

use super::state::{Directory, NodeId, NodeState};
use crate::shard::lineage::ForkPlan;
use crate::shard::map::{DIRECTORY, FIRST_SHARD};
use crate::shard::membership::Members;
use crate::types::{ReplicaId, ShardId};

impl ForkPlan {
    /// Whether an unlisted file must be compared with this fork. A lost fork may have given out the same ids, so the id
    /// decides only for a file that does not name its history yet.
    #[doc(hidden)]
    #[must_use]
    pub fn may_be_missed_by(&self, replica: ReplicaId, members: &Members) -> bool {
        members.history.is_some() || replica < self.first
    }
}

impl Directory {
    /// Whether a file in a node's folder is left over. This copy must be at least as new as the one that placed the file.
    pub(super) fn is_unlisted(&self, node: NodeId, shard: ShardId, replica: ReplicaId) -> bool {
        let is_in_service = self.nodes.get(&node).is_some_and(|it| it.state != NodeState::Removed);
        if !is_in_service || self.is_lost(node) || self.lists(node, shard, replica) || self.awaits_fork(shard)
        {
            return false;
        }

        // Lost changes may have given out any id, even one that another node has now.
        if self.may_have_lost_changes() {
            return true;
        }

        let was_given_out = match self.hosted_shard(shard) {
            Some(entry) => replica <= entry.highest,
            None => shard <= self.highest_shard,
        };
        was_given_out && !self.lists_elsewhere(node, shard, replica)
    }

    pub(super) fn lists_elsewhere(&self, node: NodeId, shard: ShardId, replica: ReplicaId) -> bool {
        self.nodes.keys().any(|other| *other != node && self.lists(*other, shard, replica))
    }

    /// The forks that an unlisted file [may have missed](ForkPlan::may_be_missed_by). Unless it is ahead of them, it must
    /// be settled, or `reconcile` would repeat the current history. `first_forks` are those from before the directory.
    ///
    /// `None` if the directory may have lost the whole shard, even if another has its number now. It has no fork then, so
    /// nothing of the file is repeated.
    #[doc(hidden)]
    #[must_use]
    pub fn forks_for_unlisted(&self, shard: ShardId, first_forks: &[ForkPlan]) -> Option<Vec<ForkPlan>> {
        let mut forks = Vec::from_iter(first_forks.iter().copied().filter(|plan| plan.fork.shard == shard));
        forks.extend(self.forks_of(shard));

        let may_be_lost =
            shard != FIRST_SHARD && self.hosted_shard(shard).is_none() && self.may_have_lost_changes();
        if (may_be_lost || self.may_share_number(shard)) && forks.is_empty() {
            return None;
        }
        Some(forks)
    }

    fn lists(&self, node: NodeId, shard: ShardId, replica: ReplicaId) -> bool {
        let placed = self.hosted_shard(shard).into_iter().flat_map(|entry| self.placed(entry));
        let mut all = placed.chain(self.spent_mirrors(shard)).chain(self.abandoned_of(shard));
        all.any(|it| it.id == replica && it.node == node)
    }

    /// Until a promotion has forked its shards, another attempt can still replace it.
    fn awaits_fork(&self, shard: ShardId) -> bool {
        self.pending_fork(shard).is_some()
            || self.pending_fork(DIRECTORY).is_some()
            || self.shards.keys().any(|other| self.is_left_behind(*other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::recovery::Recovery;
    use crate::directory::testing::cluster;
    use crate::directory::{Change, Observed};
    use crate::shard::lineage::Survivor;
    use crate::types::ClusterId;

    const SHARD: ShardId = ShardId(1);
    const NODE: NodeId = NodeId(0);

    /// Returns the change which records that the fork serves.
    fn recover(directory: &mut Directory, shard: ShardId) -> Change {
        let source = (NODE, &Survivor::default());
        let recovery =
            Recovery::plan(directory, &Observed::default(), (shard, ClusterId(99)), source, 1).unwrap();
        let through = recovery.plan.first;
        directory.apply(&Change::Recover { recovery }).unwrap();
        Change::Established { shard, through }
    }

    #[test]
    fn an_unlisted_file_is_compared_with_the_forks_of_its_shard() {
        let (mut directory, _) = cluster(&["", "", ""], 1);
        let without_forks = directory.clone();
        recover(&mut directory, DIRECTORY);
        recover(&mut directory, SHARD);
        let forks = directory.forks_of(SHARD);

        assert_eq!(without_forks.forks_for_unlisted(SHARD, &[]), Some(Vec::new()));
        assert_eq!(without_forks.forks_for_unlisted(SHARD, &forks), Some(forks.clone()));
        assert_eq!(without_forks.forks_for_unlisted(ShardId(2), &forks), Some(Vec::new()));

        assert_eq!(directory.forks_for_unlisted(SHARD, &[]), Some(forks));
        assert_eq!(directory.forks_for_unlisted(ShardId(2), &[]), None);
    }

    #[test]
    fn the_file_of_a_lost_fork_is_compared_with_a_fork_that_has_the_same_ids() {
        let (mut directory, _) = cluster(&["", "", ""], 1);
        recover(&mut directory, SHARD);
        let current = directory.forks_of(SHARD)[0];
        let mut lost = current;
        lost.fork.id = ClusterId(98);

        assert!(current.may_be_missed_by(lost.first, &lost.empty_members(1)));
        assert!(current.may_be_missed_by(ReplicaId(0), &Members::unknown()));
        assert!(!current.may_be_missed_by(current.first, &Members::unknown()));
    }

    #[test]
    fn after_a_recovery_a_neighbours_file_is_still_known_as_such() {
        let (mut directory, _) = cluster(&["", "", ""], 1);
        recover(&mut directory, DIRECTORY);

        assert!(directory.lists_elsewhere(NODE, SHARD, ReplicaId(1)));
        assert!(!directory.lists_elsewhere(NODE, SHARD, ReplicaId(0)));
        assert!(!directory.lists_elsewhere(NODE, SHARD, ReplicaId(3)));
    }

    #[test]
    fn without_a_recovery_only_the_file_of_a_dropped_replica_is_unlisted() {
        let (mut directory, _) = cluster(&["", "", "", ""], 1);
        let replica = ReplicaId(0);
        directory.apply(&Change::Move { shard: SHARD, replica, to: NodeId(3) }).unwrap();
        assert!(!directory.is_unlisted(NODE, SHARD, replica));

        directory.apply(&Change::Drop { shard: SHARD, replica }).unwrap();
        assert!(directory.is_unlisted(NODE, SHARD, replica));
        assert!(!directory.is_unlisted(NODE, SHARD, ReplicaId(1)), "another node has it");
        assert!(!directory.is_unlisted(NODE, SHARD, ReplicaId(4)), "a later version may place it");
        assert!(!directory.is_unlisted(NODE, ShardId(2), replica), "a later version may add it");
    }

    #[test]
    fn the_files_of_lost_changes_are_unlisted_once_the_forks_serve() {
        let (mut directory, _) = cluster(&["", "", ""], 1);
        let files = [(SHARD, 0), (SHARD, 3), (ShardId(2), 0)];
        let unlisted = |it: &Directory| files.map(|(shard, id)| it.is_unlisted(NODE, shard, ReplicaId(id)));

        recover(&mut directory, DIRECTORY);
        assert_eq!(unlisted(&directory), [false, false, false]);

        let serves = recover(&mut directory, SHARD);
        assert_eq!(unlisted(&directory), [false, false, true]);

        directory.apply(&serves).unwrap();
        assert_eq!(unlisted(&directory), [false, true, true]);
    }
}
