//! The deletion of the files of dropped replicas.
//!
//! A node may learn of a drop long after it, when the shard has lost its other copies. So it first asks whether the shard
//! has a leader. The file may be from before a split, so it also asks the shards that were split from that one.
//!
//! Invariant: a node deletes such a file only if each of those shards has had a leader since it learned of the drop (I61).
//! The one exception is a node that is removed during an upgrade.

use alloc::format;
use alloc::vec::Vec;
use core::time::Duration;

use super::gossip::Message;
use super::{Agent, Output};
use crate::directory::health::Fact;
use crate::directory::observed::ReplicaReport;
use crate::directory::state::{Directory, NodeId, NodeState};
use crate::types::{Address, Instant, ReplicaId, ShardId};

/// A file that has waited this long is reported as abandoned.
const REPORTED_AFTER: Duration = Duration::from_secs(2);

/// The file of a dropped replica that has yet to be deleted.
#[derive(Debug)]
pub(super) struct DroppedFile {
    shard: ShardId,
    replica: ReplicaId,
    since: Instant,
    /// The log also lists the drops whose files an earlier process has deleted.
    pub(super) is_known_to_exist: bool,
    /// The shards whose leader has answered since the last queries were sent.
    answered: Vec<ShardId>,
}

impl DroppedFile {
    pub(super) fn key(&self) -> (ShardId, ReplicaId) {
        (self.shard, self.replica)
    }

    /// Whether a shard may depend on the file, and has not answered.
    fn awaits(&self, directory: &Directory, shard: ShardId) -> bool {
        let may_have_rooms =
            shard == self.shard || directory.ancestry(shard).iter().any(|split| split.from == self.shard);
        may_have_rooms && !self.answered.contains(&shard)
    }
}

impl Agent {
    /// Notes that the directory has dropped one of this node's replicas.
    pub(super) fn note_drop(&mut self, shard: ShardId, replica: ReplicaId) {
        let key = (shard, replica);
        if !self.dropped_files.iter().any(|file| file.key() == key) {
            let is_known_to_exist = self.hosted.contains_key(&key) || self.inventory.files.contains(&key);
            let file =
                DroppedFile { shard, replica, since: self.now, is_known_to_exist, answered: Vec::new() };
            self.dropped_files.push(file);
            self.gossip.expedite();
        }
    }

    /// Deletes the files that no shard can need. The directory's own never waits, because every node has its log.
    pub(super) fn delete_dropped_files(&mut self, me: NodeId) {
        let directory = self.log.directory();
        // A leader of 0.1.2 does not answer, and must not hold the removal of a node back.
        let may_wait = directory.is_upgraded() || !self.is_leaving();

        self.dropped_files.retain(|file| {
            // A recovery of the directory has lost the drop.
            if directory.replicas_on(me).any(|(shard, placed)| file.key() == (shard.id, placed.id)) {
                return false;
            }

            let waits = may_wait && directory.data_shards().any(|shard| file.awaits(directory, shard.id));
            if !waits {
                let DroppedFile { shard, replica, .. } = *file;
                self.outputs.push_back(Output::Stop { shard, replica, deletes: true });
            }
            waits
        });
    }

    fn is_leaving(&self) -> bool {
        let entry = self.node().and_then(|me| self.directory().nodes.get(&me));
        entry.is_some_and(|entry| entry.state != NodeState::Active)
    }

    /// A node that is being removed still reports its waiting files as replicas, so that it keeps its key until they are gone.
    pub(super) fn report_dropped_files(&self, replicas: &mut Vec<ReplicaReport>) {
        // A rejoin waits until the lost region reports no replicas, and a shard may get its leader only from that rejoin.
        let is_lost = self.node().is_some_and(|me| self.directory().is_lost(me));
        if !self.is_leaving() || is_lost {
            return;
        }

        for file in self.dropped_files.iter().filter(|file| file.is_known_to_exist) {
            replicas.push(ReplicaReport { shard: file.shard, id: file.replica, ..ReplicaReport::default() });
        }
    }

    /// Erasures do not reach a waiting file, so `status` and `erase --now` must name it.
    pub(super) fn describe_dropped_files(&self) -> Option<Fact> {
        let mut names = Vec::new();
        for file in &self.dropped_files {
            if file.is_known_to_exist && self.now.since(file.since) >= REPORTED_AFTER {
                let DroppedFile { shard, replica, .. } = file;
                names
                    .push(format!("replica {} of shard {} until its rooms have leaders", replica.0, shard.0));
            }
        }
        (!names.is_empty()).then_some(Fact::AbandonedFiles { names })
    }

    pub(super) fn ask_for_leaders(&mut self) {
        let directory = self.directory().clone();
        let version = directory.version;
        self.dropped_files.iter_mut().for_each(|file| file.answered.clear());

        for shard in directory.data_shards() {
            if !self.dropped_files.iter().any(|file| file.awaits(&directory, shard.id)) {
                continue;
            }
            if self.leading(shard.id).is_some() {
                self.on_leader_found(shard.id, version);
                continue;
            }

            for placed in &shard.replicas {
                if Some(placed.node) != self.node() {
                    self.send(placed.node.address(), &Message::LeaderQuery { shard: shard.id, version });
                }
            }
        }
    }

    /// A node that is behind gets no answer, because it may not know of a fork for which it must keep its file.
    pub(super) fn on_leader_query(&mut self, from: Address, shard: ShardId, version: u64) {
        if version == self.directory().version && self.leading(shard).is_some() {
            self.send(from, &Message::LeaderFound { shard, version });
        }
    }

    pub(super) fn on_leader_found(&mut self, shard: ShardId, version: u64) {
        // An answer to an earlier version may be older than the drop.
        let Some(me) = self.node().filter(|_| version == self.directory().version) else { return };

        self.dropped_files.iter_mut().for_each(|file| file.answered.push(shard));
        self.delete_dropped_files(me);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::testing::{agent, replacement, split};
    use crate::directory::{Change, Notice};
    use crate::shard::map::FIRST_SHARD;
    use crate::types::Now;

    /// The node whose replica was replaced, and one that stayed.
    struct Pair {
        returned: Agent,
        other: Agent,
        now: Now,
    }

    impl Pair {
        fn new(changes: &[Change]) -> Self {
            Self { returned: agent(0, changes), other: agent(1, changes), now: Now::default() }
        }

        fn elect(&mut self, shard: ShardId) {
            let directory = self.other.directory();
            let (_, placed) = directory.replicas_on(NodeId(1)).find(|(of, _)| of.id == shard).unwrap();

            let leads_for = Some(Duration::ZERO);
            let report = ReplicaReport { shard, id: placed.id, leads_for, ..ReplicaReport::default() };
            self.other.on_notice(self.now, Notice::Report(report));
        }

        /// Lets the returned node ask once. Returns whether it then deletes its file.
        fn is_file_deleted(&mut self) -> bool {
            self.now.mono = self.returned.deadline();
            self.returned.tick(self.now);

            let deletes_at_once = deliver(&mut self.returned, &mut self.other, self.now);
            deliver(&mut self.other, &mut self.returned, self.now);
            deletes_at_once || deliver(&mut self.returned, &mut self.other, self.now)
        }
    }

    /// Delivers the frames between two agents. Returns whether the sender deletes a file.
    fn deliver(from: &mut Agent, to: &mut Agent, now: Now) -> bool {
        let mut deletes_file = false;
        while let Some(output) = from.poll() {
            match output {
                Output::Send { to: address, frame } if address == to.config.address => {
                    to.on_frame(now, from.config.address, &frame);
                }
                Output::Stop { deletes, .. } => deletes_file |= deletes,
                _ => {}
            }
        }
        deletes_file
    }

    #[test]
    fn the_file_of_a_replaced_replica_is_kept_until_its_shard_has_a_leader() {
        let mut pair = Pair::new(&replacement());
        assert!(!pair.is_file_deleted());

        pair.elect(FIRST_SHARD);
        assert!(pair.is_file_deleted());
    }

    #[test]
    fn it_is_kept_until_both_sides_of_a_later_split_have_one() {
        for order in [[FIRST_SHARD, ShardId(2)], [ShardId(2), FIRST_SHARD]] {
            let mut pair = Pair::new(&[replacement(), split()].concat());
            pair.elect(order[0]);
            assert!(!pair.is_file_deleted());

            pair.elect(order[1]);
            assert!(pair.is_file_deleted());
        }
    }

    #[test]
    fn a_file_that_keeps_waiting_is_reported_if_it_exists() {
        let mut pair = Pair::new(&replacement());
        while pair.now.mono.since(Instant(0)) < REPORTED_AFTER {
            assert!(!pair.is_file_deleted());
        }
        assert_eq!(pair.returned.describe_dropped_files(), None);

        pair.returned.set_files(&[(FIRST_SHARD, ReplicaId(0))]);
        let names = ["replica 0 of shard 1 until its rooms have leaders".into()].into();
        assert_eq!(pair.returned.describe_dropped_files(), Some(Fact::AbandonedFiles { names }));
    }

    const REMOVAL: Change = Change::SetNodeState { node: NodeId(0), state: NodeState::Retiring };

    #[test]
    fn the_removal_of_its_node_waits_for_the_file() {
        let mut pair = Pair::new(&[replacement(), [Change::Upgrade { release: 4 }, REMOVAL].into()].concat());
        let reports_file = |agent: &Agent| agent.report().replicas.iter().any(|it| it.shard == FIRST_SHARD);
        assert!(!reports_file(&pair.returned));

        pair.returned.set_files(&[(FIRST_SHARD, ReplicaId(0))]);
        assert!(!pair.is_file_deleted());
        assert!(reports_file(&pair.returned));

        pair.elect(FIRST_SHARD);
        assert!(pair.is_file_deleted());
        assert!(!reports_file(&pair.returned));
    }

    #[test]
    fn during_an_upgrade_a_node_that_is_being_removed_does_not_wait() {
        let mut pair = Pair::new(&[replacement(), [REMOVAL].into()].concat());
        assert!(pair.is_file_deleted());
    }
}
