//! The new groups of a recovery, the sequence of their orders, and the wait for each group.

use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};

use super::checks::impossible;
use super::{Candidate, Choice, Inquiry, Location, Situation};
use crate::directory::commands::{Survey, title};
use crate::directory::{Directory, DirectoryLog, ForkSource, Recovery, RecoveryPlanner, Refusal};
use crate::shard::lineage::ForkPlan;
use crate::shard::map::{DIRECTORY, FIRST_SHARD};
use crate::types::ShardId;

/// A [`Recovery`] with its nodes by name, which a cluster without a directory can have too.
#[derive(Clone, Debug)]
pub struct NewGroup {
    pub plan: ForkPlan,
    pub nodes: Vec<String>,
    pub generation: u64,
    /// `None` for the directory, and for a shard that restarts empty.
    pub source: Option<Candidate>,
    /// Those of its nodes that did not answer when it was planned.
    pub down: Vec<String>,
}

impl NewGroup {
    #[must_use]
    pub fn shard(&self) -> ShardId {
        self.plan.fork.shard
    }

    /// The number of voters that the command waits for.
    #[must_use]
    pub fn copies(&self) -> usize {
        self.nodes.len() - self.down.len()
    }

    /// Whether the order must be given again, to judge by the directory of the group's first node. That node accepts a
    /// recovery of the directory before it has stored it, so a crash can lose the order. Other orders are durable by then.
    #[must_use]
    pub fn has_lost_order(&self, of_first_node: &Directory) -> bool {
        self.shard() == DIRECTORY
            && !of_first_node.forks_of(DIRECTORY).iter().any(|it| it.first == self.plan.first)
    }

    /// `None` once the group has a leader, and a voter on each of its nodes that was up.
    #[must_use]
    pub fn obstacle(&self, directory: &Directory, survey: &Survey) -> Option<String> {
        let name = title(self.shard());
        let reports = survey.reports(directory, self.shard());
        let Some(leader) = reports.iter().find(|it| it.id >= self.plan.first && it.leads_for.is_some())
        else {
            return Some(format!("{name} starts on node {}, whose log shows any error", self.nodes[0]));
        };

        let copies = self.copies();
        if leader.voters.len() < copies {
            return Some(format!("{name} serves, and has {} of {copies} copies", leader.voters.len()));
        }

        // Without a directory the nodes restart, and their edges need a new session.
        let waiting = survey.nodes.iter().find(|node| node.lacks_session && !directory.exists())?;
        Some(format!("the edge of node {} connects", waiting.name))
    }
}

/// What a driver does for one group. A task that fails ends the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecoveryTask {
    /// Sends the source to the group's first node, which makes a data file of it.
    Upload,
    /// Gives the order and [the log](RecoveryPlan::log) to the group's first node.
    OrderDirectory,
    /// Gives the order to the coordinator.
    OrderShard,
    /// Gives the order to the group's first node, and then to the other nodes that answer.
    OrderSingleShard,
    /// Waits until the group has no [obstacle](NewGroup::obstacle).
    Await,
    /// Reports the group as recovered.
    Report,
}

#[derive(Debug)]
pub struct RecoveryPlan {
    pub directory: Option<NewGroup>,
    /// The log that the directory's new group continues.
    pub log: DirectoryLog,
    pub shards: Vec<NewGroup>,
}

impl RecoveryPlan {
    pub fn groups(&self) -> impl Iterator<Item = &NewGroup> {
        self.directory.iter().chain(&self.shards)
    }

    /// All that follows the operator's confirmation, in order.
    #[must_use]
    pub fn tasks(&self) -> Vec<(RecoveryTask, &NewGroup)> {
        let uploads = self.shards.iter().filter(|group| group.plan.source.is_none());
        let mut tasks: Vec<_> = uploads.map(|group| (RecoveryTask::Upload, group)).collect();

        if let Some(group) = &self.directory {
            tasks.extend([(RecoveryTask::OrderDirectory, group), (RecoveryTask::Await, group)]);
        }
        let order = if self.log.directory().exists() {
            RecoveryTask::OrderShard
        } else {
            RecoveryTask::OrderSingleShard
        };
        tasks.extend(self.shards.iter().map(|group| (order, group)));

        for group in self.groups() {
            tasks.extend([(RecoveryTask::Await, group), (RecoveryTask::Report, group)]);
        }
        tasks
    }
}

impl Situation<'_> {
    pub(super) fn plan_groups(
        &self,
        inquiry: &mut impl Inquiry,
        mut planner: RecoveryPlanner,
        choices: Vec<Choice>,
    ) -> Result<RecoveryPlan, Refusal> {
        let directory = self.directory();
        for choice in &choices {
            let source = match &choice.source {
                Some(Candidate { location: Location::InPlace { node }, survivor, .. }) => {
                    ForkSource::InPlace(directory.node_named(node).expect("it can host").id, survivor)
                }
                Some(other) => ForkSource::Upload(&other.survivor),
                None => ForkSource::Empty,
            };
            planner.add(choice.shard, inquiry.random_id(), source)?;
        }

        let group = |recovery: &Recovery, source| {
            let nodes: Vec<String> =
                recovery.nodes.iter().map(|node| directory.nodes[node].name.clone()).collect();
            let down = self.down_among(&nodes);
            NewGroup { plan: recovery.plan, nodes, generation: recovery.generation, source, down }
        };
        let orders = planner.finish()?;
        Ok(RecoveryPlan {
            directory: orders.directory.map(|it| group(&it, None)),
            shards: orders.shards.iter().zip(choices).map(|(it, choice)| group(it, choice.source)).collect(),
            log: orders.log,
        })
    }

    pub(super) fn plan_single_shard(
        &self,
        inquiry: &mut impl Inquiry,
        mut choices: Vec<Choice>,
    ) -> Result<RecoveryPlan, Refusal> {
        let source = choices.pop().expect("the only shard is lost").source;
        let location = source.as_ref().map(|it| &it.location);
        let nodes = self.single_shard_voters(match location {
            Some(Location::InPlace { node }) => node,
            _ => &self.survey.hosts().next().expect("the watch has found one").name,
        });

        let earlier = inquiry.single_shard_forks();
        let survivor = source.as_ref().map(|it| it.survivor).unwrap_or_default();
        let fork = (FIRST_SHARD, inquiry.random_id());
        let mut plan = ForkPlan::new(fork, &survivor, self.next_replica, nodes.len() as u8, &earlier)
            .ok_or_else(|| impossible("expected unused replica ids, and at most 7 voters".into()))?;
        match location {
            Some(Location::InPlace { .. }) => {}
            Some(_) => plan.source = None,
            None => plan.source = Some(plan.first),
        }

        let down = self.down_among(&nodes);
        let group = NewGroup { plan, nodes, generation: inquiry.unix_seconds(), source, down };
        Ok(RecoveryPlan { directory: None, log: DirectoryLog::default(), shards: vec![group] })
    }

    /// A node whose replica was removed, or is only a standby, gets no vote by a recovery.
    fn single_shard_voters(&self, first: &str) -> Vec<String> {
        let nodes = &self.survey.nodes;
        let members = nodes.iter().filter_map(|node| node.members.as_ref()).max_by_key(|it| it.highest);
        let votes = |id: u16| {
            members.is_none_or(|it| {
                it.voters.is_empty()
                    || id > it.highest
                    || it.voters.contains(&id)
                    || it.successors.contains(&id)
            })
        };

        let others = nodes.iter().filter(|node| node.name != first && node.replica_id.is_some_and(votes));
        [String::from(first)].into_iter().chain(others.map(|node| node.name.clone())).collect()
    }

    fn down_among(&self, nodes: &[String]) -> Vec<String> {
        nodes.iter().filter(|name| !self.survey.is_up(name)).cloned().collect()
    }
}
