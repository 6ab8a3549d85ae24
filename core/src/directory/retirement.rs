//! The last step of a node's removal.
//!
//! Invariant: a running node is removed only after it has set aside or deleted the files that forks have left on it.
//! Until then another recovery may need them, and nothing would report them afterwards.

use core::time::Duration;

use super::observed::Observed;
use super::state::{Directory, NodeId};
use crate::types::{ReplicaId, ShardId};

/// A node that may have such files counts as dead after this silence, or after `replace_after` if that is shorter.
const DEAD_AFTER: Duration = Duration::from_secs(10);

impl Directory {
    /// The replicas and mirrors that forks have left on a node. A directory that is not extended never releases them.
    fn left_by_forks(&self, node: NodeId) -> impl Iterator<Item = (ShardId, ReplicaId)> {
        let shards = self.shards.keys().filter(move |_| self.is_extended() && !self.is_lost(node));
        shards.flat_map(move |&shard| {
            let left = self.abandoned_of(shard).chain(self.spent_mirrors(shard));
            left.filter(move |it| it.node == node).map(move |it| (shard, it.id))
        })
    }

    /// Whether a node must still keep a file from before a fork.
    pub(super) fn keeps_old_files_on(&self, node: NodeId) -> bool {
        let is_released = |file| self.abandoned_on(node).chain(self.spent_on(node)).any(|it| it == file);
        !self.left_by_forks(node).all(is_released)
    }

    /// Whether a retiring node has nothing left, or is dead.
    pub(super) fn can_remove(&self, node: NodeId, observed: &Observed) -> bool {
        if self.replicas_on(node).next().is_some() {
            return false;
        }

        let had_old_files = self.left_by_forks(node).next().is_some();
        let Some(report) = observed.live(node).map(|it| &it.report) else {
            let dead_after = DEAD_AFTER.min(self.settings.replace_after);
            return !had_old_files || observed.nodes.get(&node).is_some_and(|it| it.silent >= dead_after);
        };

        // A node gives the files up when it applies the version that releases them. It reports the files of dropped
        // replicas only once it knows of its removal.
        let is_outdated = report.version < self.version && (had_old_files || self.is_upgraded());
        let has_old_files = had_old_files && self.keeps_old_files_on(node);
        report.clients == 0 && report.replicas.is_empty() && !has_old_files && !is_outdated
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::balancer::{Action, finish, forecast};
    use crate::directory::testing::{cluster, recover};
    use crate::directory::{Change, NodeState, Sighting};

    const NODE: NodeId = NodeId(2);

    fn is_removed(directory: &Directory, sighting: Sighting) -> bool {
        let mut observed = Observed::default();
        observed.nodes.insert(NODE, sighting);
        let removal = Action::Change(Change::SetNodeState { node: NODE, state: NodeState::Removed });
        finish(directory, &observed).is_some_and(|step| step.action == removal)
    }

    fn running(version: u64) -> Sighting {
        let mut sighting = Sighting { up_for: Some(Duration::MAX), ..Sighting::default() };
        sighting.report.version = version;
        sighting
    }

    #[test]
    fn a_removal_waits_for_abandoned_files_unless_the_node_is_dead() {
        let (mut directory, _) = cluster(&["", "", ""], 1);
        directory.apply(&Change::Extend).unwrap();
        let serves = recover(&mut directory, ShardId(1), 1);
        directory.apply(&Change::SetNodeState { node: NODE, state: NodeState::Retiring }).unwrap();
        directory.shards.values_mut().for_each(|shard| shard.replicas.retain(|it| it.node != NODE));
        assert!(!is_removed(&directory, running(directory.version)));

        directory.apply(&serves).unwrap();
        assert!(!is_removed(&directory, running(directory.version - 1)));
        assert!(is_removed(&directory, running(directory.version)));

        let down = |silent| Sighting { silent, ..Sighting::default() };
        assert!(!is_removed(&directory, down(DEAD_AFTER / 2)));
        assert!(is_removed(&directory, down(DEAD_AFTER)));
    }

    #[test]
    fn a_removal_does_not_rely_on_a_report_from_before_it() {
        let (mut directory, _) = cluster(&["", "", ""], 1);
        directory.apply(&Change::Extend).unwrap();
        directory.apply(&Change::Upgrade { release: 4 }).unwrap();
        directory.apply(&Change::SetNodeState { node: NODE, state: NodeState::Retiring }).unwrap();
        directory.shards.values_mut().for_each(|shard| shard.replicas.retain(|it| it.node != NODE));

        assert!(!is_removed(&directory, running(directory.version - 1)));
        assert!(is_removed(&directory, running(directory.version)));
    }

    #[test]
    fn a_forecast_assumes_that_a_node_gives_its_abandoned_files_up() {
        let (mut directory, _) = cluster(&["", "", ""], 1);
        directory.apply(&Change::Extend).unwrap();
        let serves = recover(&mut directory, ShardId(1), 1);
        directory.apply(&Change::SetNodeState { node: NODE, state: NodeState::Retiring }).unwrap();
        directory.shards.values_mut().for_each(|shard| shard.replicas.retain(|it| it.node != NODE));
        directory.apply(&serves).unwrap();

        let mut observed = Observed::default();
        observed.nodes.insert(NODE, running(directory.version - 1));
        let (_, after, _) = forecast(&directory, &observed, 1);

        assert_eq!(after.nodes[&NODE].state, NodeState::Removed);
    }
}
