//! An agent's part in keeping one history: when a missing file may be formatted, and which copy of the log to follow.
//!
//! Invariant: two copies of the log are joined only if they have the same beginning and generation. A copy of a lower
//! generation may have changes that a recovery gave up, so it is fetched again from its start. So is one that has missed a
//! compaction.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::vec::Vec;

use super::gossip::Message;
use super::{Agent, Output};
use crate::directory::balancer::{Action, Step};
use crate::directory::log::DirectoryLog;
use crate::directory::observed::Observed;
use crate::directory::recovery::Recovery;
use crate::directory::requests::Refusal;
use crate::directory::state::{Change, NodeId, ShardEntry};
use crate::shard::lineage::ForkPlan;
use crate::shard::map::DIRECTORY;
use crate::shard::membership::Members;
use crate::types::{Address, Instant, ReplicaId, ShardId};
use crate::vsr::lifecycle::history::REPORTED;
use crate::wire::frame::{FrameHeader, NUMBER_MAX};

/// A log's generation, and its number of compactions.
type Edition = (u64, u64);

fn edition(log: &DirectoryLog) -> Edition {
    (log.directory().position().0, log.compactions())
}

/// What a driver does for [`Output::Start`] if the replica has no data file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IfMissing {
    Format,
    /// Call [`Agent::replica_missing`].
    Report,
    /// [Fork](crate::fork::apply) the plan's source, and rename it. Report it as missing if there is none.
    Fork(ForkPlan),
}

#[derive(Debug, Default)]
pub(super) struct Continuity {
    /// The position that this node's copy once had.
    pub(super) reached: (u64, u64),
    /// The log of a later edition, while it is being fetched.
    incoming: Option<(Edition, DirectoryLog)>,
    /// The log has a new generation, and the old group's replica has not been stopped yet.
    pub(super) is_switching: bool,
    /// When the last frame from another beginning came.
    foreign_at: Option<Instant>,
    /// The nodes that have been reported for following a promotion that was given up.
    given_up: BTreeSet<NodeId>,
    set_aside: BTreeSet<(ShardId, ReplicaId)>,
}

impl Agent {
    /// Gives the [position](crate::directory::Directory::position) that the node has recorded outside its data folder. An
    /// older copy may not know that a shard has begun.
    pub fn set_reached(&mut self, position: (u64, u64)) {
        self.continuity.reached = position;
        self.follow_placement();
    }

    #[must_use]
    pub fn if_missing(&self, shard: ShardId, replica: ReplicaId) -> IfMissing {
        let directory = self.directory();
        let founds =
            || directory.shards.get(&shard).is_some_and(|it| !self.first_members(it, replica).is_unknown());
        let fork = directory.pending_fork(shard).filter(|plan| plan.first == replica && shard != DIRECTORY);
        let fork = fork.filter(|plan| !plan.restarts_empty());
        let is_behind = directory.position() < self.continuity.reached;
        // A lost generation may never come back, and the node must still be able to take new replicas.
        let will_catch_up = directory.position().0 == self.continuity.reached.0;
        let is_doubtful = is_behind && (will_catch_up || founds() || fork.is_some());
        if is_doubtful
            || (directory.is_established(shard, replica) && self.as_mirror(shard, replica).is_none())
        {
            return IfMissing::Report;
        }
        fork.map_or(IfMissing::Format, IfMissing::Fork)
    }

    /// For [`IfMissing::Format`], the former mirror on this node whose file is [tried first](crate::fork::make_successor).
    #[doc(hidden)]
    #[must_use]
    pub fn reusable_mirror(&self, shard: ShardId, replica: ReplicaId) -> Option<ReplicaId> {
        self.directory()
            .mirror_before(shard, replica)
            .filter(|_| self.if_missing(shard, replica) == IfMissing::Format)
    }

    /// If a replica's file must be [made a mirror](crate::fork::make_mirror), the forks of its shard. That waits while the
    /// replica may have become a voter: during a handover, and on a node that has lost a newer directory.
    #[must_use]
    pub fn as_mirror(&self, shard: ShardId, replica: ReplicaId) -> Option<Vec<ForkPlan>> {
        let directory = self.directory();
        (directory.starts_as_mirror(shard, replica) && directory.position() >= self.continuity.reached)
            .then(|| directory.forks_of(shard))
    }

    /// The directory's group starts empty after a recovery, because every node has its log, and so does a shard without any
    /// copy. The steward of the first replica adds the others.
    pub(super) fn first_members(&self, shard: &ShardEntry, replica: ReplicaId) -> Members {
        match self.directory().pending_fork(shard.id).filter(|plan| plan.first == replica) {
            Some(plan) if shard.id == DIRECTORY => Members::forked(plan.first, 1, 1),
            Some(plan) if plan.restarts_empty() => plan.empty_members(1),
            _ => shard.first_members(replica),
        }
    }

    pub(super) fn has_met_other_beginning(&self) -> bool {
        self.continuity.foreign_at.is_some_and(|at| self.now.since(at) < REPORTED)
    }

    /// Recovers the directory's own group, which cannot commit that change. `offered` is used if it is newer than our log.
    /// If it has that recovery already, this node has missed it, and only takes the log.
    pub fn recover_directory(&mut self, recovery: &Recovery, offered: DirectoryLog) -> Result<(), Refusal> {
        let mut log =
            if offered.directory().supersedes(self.directory()) { offered } else { self.log.clone() };
        if let Some(change) = recovery.resolve(log.directory(), &self.observed())? {
            log.append(log.directory().version + 1, &change.encode());
            self.switch_to(log);
        } else if log.directory().position().0 > self.directory().position().0 {
            self.switch_to(log);
        }
        Ok(())
    }

    fn switch_to(&mut self, log: DirectoryLog) {
        (self.log, self.version, self.dropped) = (log, 0, (0, 0));
        (self.continuity.incoming, self.continuity.is_switching) = (None, true);
    }

    pub(super) fn stamp(&self, header: &mut FrameHeader) {
        let directory = self.directory();
        (header.op, header.view) = (directory.continuity.beginning.into(), directory.position().0.into());
        header.commit = self.log.compactions().into();
    }

    /// Handles a message from another beginning or generation. Returns false for one of ours.
    pub(super) fn on_other_history(
        &mut self,
        from: Address,
        header: &FrameHeader,
        message: &Message,
    ) -> bool {
        let (node, ours, theirs) =
            (NodeId::of(from), edition(&self.log), (header.view.get(), header.commit.get()));
        if self.directory().is_foreign(header.op.get()) {
            if let Some(NodeId(id)) = node.filter(|_| !self.has_met_other_beginning()) {
                let text = format!(
                    "the node with id {id} belongs to another beginning of this cluster, and is ignored"
                );
                self.outputs.push_back(Output::Note { text, is_problem: true });
            }
            self.continuity.foreign_at = Some(self.now);
            return true;
        }
        match message {
            _ if theirs == ours => return false,
            _ if self.directory().has_given_up(theirs.0) => self.report_given_up(node),
            _ if theirs > ours && node.is_some() => self.fetch_edition(from, theirs, message),
            _ if theirs > ours || self.node().is_none() => {}
            Message::Heartbeat { .. } => {
                self.send(from, &Message::Heartbeat { log_end: self.log.end(), report: None });
            }
            Message::Refetch { offset } if *offset < self.log.end() => self.compare_logs(from, *offset),
            _ => {}
        }
        true
    }

    fn report_given_up(&mut self, node: Option<NodeId>) {
        if let Some(NodeId(id)) = node.filter(|it| self.continuity.given_up.insert(*it)) {
            let text = format!(
                "the node with id {id} follows a promotion that `recover --accept-older` has given up, and is ignored: \
                 stop it, and export what you need from its files"
            );
            self.outputs.push_back(Output::Note { text, is_problem: true });
        }
    }

    fn fetch_edition(&mut self, from: Address, theirs: Edition, message: &Message) {
        let incoming = &mut self.continuity.incoming;
        incoming.take_if(|(wanted, _)| *wanted != theirs);
        let (_, log) = incoming.get_or_insert_with(|| (theirs, DirectoryLog::default()));
        match message {
            Message::Log { offset, bytes } if *offset == log.end() => log.extend(*offset, bytes),
            Message::Heartbeat { .. } => {}
            _ => return,
        }
        if edition(log) == theirs {
            let log = core::mem::take(log);
            return self.switch_to(log);
        }
        let offset = log.end();
        self.send(from, &Message::Refetch { offset });
    }

    pub(super) fn set_abandoned_aside(&mut self, me: NodeId) {
        for (shard, replica) in self.log.directory().spent_on(me) {
            if self.continuity.set_aside.insert((shard, replica)) {
                self.outputs.push_back(Output::Stop { shard, replica, deletes: true });
            }
        }
        for (shard, replica) in self.log.directory().abandoned_on(me) {
            if self.continuity.set_aside.insert((shard, replica)) {
                self.outputs.push_back(match shard {
                    DIRECTORY => Output::Stop { shard, replica, deletes: true },
                    _ => Output::SetAside { shard, replica },
                });
            }
        }
    }

    /// Gives the fork of a promotion its id. The balancer does not know the cluster, and has chosen only the random part.
    pub(super) fn with_fork_id(&self, mut change: Change) -> Change {
        if let Change::Recover { recovery } | Change::RecoverWithTail { recovery, .. } = &mut change
            && recovery.plan.fork.shard != DIRECTORY
        {
            let fork = &mut recovery.plan.fork;
            fork.id = self.directory().fork_rank().next_id(self.config.cluster, fork.id);
        }
        change
    }

    /// The coordinator's next record of a beginning.
    pub(super) fn record_beginning(&self, observed: &Observed) -> Option<Step> {
        let directory = Some(self.directory()).filter(|directory| directory.is_extended())?;
        if directory.continuity.beginning == 0 && !directory.may_have_unseen_beginning(observed) {
            let change = Change::Begun { id: (self.gossip.incarnation & NUMBER_MAX).max(1) };
            return Some(Step {
                action: Action::Change(change),
                reason: "record that the cluster has begun".into(),
            });
        }
        directory.shards.values().filter(|shard| !directory.forks_of(shard.id).is_empty()).find_map(|shard| {
            let (_, leader) = observed.leader(shard)?;
            let through =
                shard.staying().map(|it| it.id).take_while(|id| leader.voters.contains(id)).last()?;
            (!directory.is_established(shard.id, through)).then(|| Step {
                action: Action::Change(Change::Established { shard: shard.id, through }),
                reason: format!(
                    "record that replica {} of the recovered shard {} votes",
                    through.0, shard.id.0
                ),
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::recovery::PROMOTED;
    use crate::directory::testing::{agent, cluster, directory_recovery};
    use crate::types::{ClusterId, Now};

    const ACCEPTED_AT: u64 = 1_000;

    fn acceptance() -> Change {
        let (directory, mut observed) = cluster(&["", "", ""], 1);
        for report in observed.nodes.values_mut().flat_map(|node| &mut node.report.replicas) {
            report.quorum = 2;
        }
        Recovery::plan_later_generation(&directory, &observed, ClusterId(99), ACCEPTED_AT)
            .unwrap()
            .into_change()
    }

    /// Delivers a heartbeat and all waiting frames. Returns the number of the sender's warnings.
    fn deliver(from: &mut Agent, to: &mut Agent) -> usize {
        from.send(to.config.address, &Message::Heartbeat { log_end: from.log.end(), report: None });

        let mut warnings = 0;
        while let Some(output) = from.poll() {
            match output {
                Output::Send { frame, .. } => to.on_frame(Now::default(), from.config.address, &frame),
                Output::Note { is_problem: true, .. } => warnings += 1,
                _ => {}
            }
        }
        warnings
    }

    /// Lets two agents gossip. Returns the number of their warnings.
    fn meet(one: &mut Agent, other: &mut Agent) -> usize {
        (0..4).map(|_| deliver(one, other) + deliver(other, one)).sum()
    }

    #[test]
    fn a_recovered_directory_names_its_beginning_only_when_no_node_can_have_another_name() {
        let recovered = agent(0, &[directory_recovery(1)]);
        let names_beginning = |observed: &Observed| {
            let step = recovered.record_beginning(observed);
            matches!(step, Some(Step { action: Action::Change(Change::Begun { .. }), .. }))
        };

        let (_, mut observed) = cluster(&["", "", ""], 1);
        assert!(!names_beginning(&observed));

        observed.nodes.values_mut().for_each(|node| node.report.version = recovered.directory().version);
        assert!(names_beginning(&observed));

        observed.nodes.get_mut(&NodeId(2)).unwrap().up_for = None;
        assert!(!names_beginning(&observed));
    }

    /// Whether node 0 takes the report of node 1, when each has applied its changes.
    fn takes_report(ours: &[Change], theirs: &[Change]) -> bool {
        let mut receiver = agent(0, ours);
        let mut sender = agent(1, theirs);
        receiver.send_heartbeats();

        let heartbeat = Message::Heartbeat { log_end: sender.log.end(), report: Some(sender.report()) };
        sender.send(receiver.config.address, &heartbeat);
        deliver(&mut sender, &mut receiver);
        receiver.observed().nodes[&NodeId(1)].up_for.is_some()
    }

    #[test]
    fn a_report_counts_across_a_compaction_but_not_across_a_recovery() {
        let compacted = [Change::Extend, Change::Compact { nodes: Vec::new() }];
        assert!(takes_report(&compacted, &[Change::Extend]));
        assert!(takes_report(&[Change::Extend], &compacted));
        assert!(!takes_report(&[directory_recovery(1)], &[]));
    }

    #[test]
    fn neither_an_accepted_copy_nor_the_promotion_that_it_gave_up_yields() {
        let promotion = PROMOTED + ACCEPTED_AT - 1;
        let mut accepted = agent(0, &[acceptance()]);
        let mut promoted = agent(1, &[directory_recovery(promotion)]);

        assert_eq!(meet(&mut accepted, &mut promoted), 1);
        assert_eq!(accepted.directory().position().0, ACCEPTED_AT);
        assert_eq!(promoted.directory().position().0, promotion);
        assert!(!promoted.directory().supersedes(accepted.directory()));
        assert!(!accepted.directory().supersedes(promoted.directory()));
    }

    #[test]
    fn a_repeated_order_gives_the_log_to_a_node_that_has_missed_the_recovery() {
        let change = directory_recovery(PROMOTED + ACCEPTED_AT);
        let Change::Recover { recovery } = &change else { panic!("it has no tail") };
        let promoted = agent(1, core::slice::from_ref(&change));

        let mut old = agent(0, &[Change::Extend]);
        old.recover_directory(recovery, promoted.log.clone()).unwrap();
        assert_eq!(old.log.bytes(), promoted.log.bytes());

        let mut ahead = agent(0, &[change.clone(), Change::Extend]);
        ahead.recover_directory(recovery, promoted.log.clone()).unwrap();
        assert_eq!(ahead.directory().version, promoted.directory().version + 1);
    }

    #[test]
    fn a_promotion_replaces_an_earlier_acceptance_and_a_later_recovery() {
        let promotion = PROMOTED + ACCEPTED_AT + 1;
        for change in [acceptance(), directory_recovery(ACCEPTED_AT + 2)] {
            let mut old = agent(0, &[change]);
            let mut promoted = agent(1, &[directory_recovery(promotion)]);

            assert_eq!(meet(&mut old, &mut promoted), 0);
            assert_eq!(old.directory().position().0, promotion);
        }
    }
}
