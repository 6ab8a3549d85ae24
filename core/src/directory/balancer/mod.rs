//! The balancer: a pure function from the directory and the nodes' reports to the next step.
//!
//! Invariant: each step that is not a repair lowers a measure that no other such step raises, so an undisturbed cluster
//! reaches a state without steps (I62, H58). In order of priority, the measures are: replicas on retiring or full nodes,
//! replicas that share a zone, the spread of replicas, misplaced leaders, the spread of leaders, and the highest load.

mod first;
mod forecast;
mod leaders;
mod replicas;
mod tenants;
#[cfg(test)]
mod tests;

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

pub(super) use self::first::balance_new;
pub use self::forecast::forecast;
pub(super) use self::replicas::{mirror_defect, mirror_hosts, place};
use super::observed::{Condition, Observed};
use super::state::{Change, Directory, NodeId, NodeState, ShardEntry};
use crate::shard::map::DIRECTORY;
use crate::shard::membership::MEMBERS_MAX;
use crate::types::{ReplicaId, ShardId};

/// A node gets replicas or leaders only after it has been up for this many pauses, so one that flaps gets none.
const STEADY_PAUSES: u32 = 3;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    pub action: Action,
    /// What it does and why, for an operator.
    pub reason: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Change(Change),
    /// Leader transfers that belong together.
    Transfer(Vec<Transfer>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transfer {
    pub shard: ShardId,
    /// The primary's node and view.
    pub from: NodeId,
    pub view: u64,
    pub to: NodeId,
    pub replica: ReplicaId,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    pub next: Option<Step>,
    /// What is in progress, and what cannot be done now.
    pub waits: Vec<String>,
}

impl Plan {
    /// Whether the placement is as wanted, and every node and shard is up.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.next.is_none() && self.waits.is_empty()
    }
}

/// The next step, and what the balancer waits for.
#[must_use]
pub fn plan(directory: &Directory, observed: &Observed) -> Plan {
    let mut balancer = Balancer { directory, observed, waits: Vec::new() };
    balancer.note_waits();
    let mut next = finish(directory, observed);
    if next.is_none() {
        next = balancer.move_replica().or_else(|| balancer.move_leaders());
        if let Some(step) = next.take_if(|_| directory.settings.is_paused) {
            balancer.waits.push(format!("the balancer is paused. Its next step: {}", step.reason));
        }
    }
    Plan { next, waits: balancer.waits }
}

/// A step that only records what has happened, takes a move back, or concerns a split or the regions. It needs no pause, and
/// is taken while the balancer is paused too.
#[must_use]
pub fn finish(directory: &Directory, observed: &Observed) -> Option<Step> {
    let step = |change, reason| Some(Step { action: Action::Change(change), reason });
    for shard in directory.shards.values().filter(|shard| shard.is_moving()) {
        let Some((_, leader)) = observed.leader(shard) else { continue };
        // Until the others have adopted the new membership, they may need the old member for a view change.
        let mut others = shard.staying().filter_map(|placed| observed.replica(shard.id, placed));
        let is_adopted =
            others.all(|other| other.config >= leader.config || !leader.caught_up.contains(&other.id));
        // Overlapping moves can put two members on one node. Until one of them has left, the old replica keeps its own node
        // from being ready.
        let members = || shard.replicas.iter().filter(|it| !leader.excludes(it.id));
        let shares_node =
            members().any(|one| members().any(|other| one.id < other.id && one.node == other.node));

        // On one node, the old voter leaves first. The move still ends only when the new replica votes.
        let mut joining = members().filter(|it| !it.is_leaving && !leader.voters.contains(&it.id));
        let awaits_vote =
            joining.any(|new| shard.replicas.iter().any(|old| old.id < new.id && old.node == new.node));

        // A full list must make space for repairs, though.
        if (shares_node || awaits_vote) && shard.replicas.len() < MEMBERS_MAX {
            continue;
        }
        if let Some(left) =
            shard.replicas.iter().find(|it| it.is_leaving && is_adopted && leader.excludes(it.id))
        {
            let reason = format!(
                "delete the old replica of {} on node {}",
                title(shard.id),
                name(directory, left.node)
            );
            return step(Change::Drop { shard: shard.id, replica: left.id }, reason);
        }
    }
    let balancer = Balancer { directory, observed, waits: Vec::new() };
    if let Some(step) =
        directory.shards.values().filter(|it| it.is_moving()).find_map(|it| balancer.cancel_move(it))
    {
        return Some(step);
    }
    if let Some(step) = tenants::next_step(directory, observed) {
        return Some(step);
    }
    for node in directory.nodes.values().filter(|node| node.state == NodeState::Retiring) {
        if directory.can_remove(node.id, observed) {
            let change = Change::SetNodeState { node: node.id, state: NodeState::Removed };
            return step(change, format!("remove node {}, which is empty", node.name));
        }
    }
    super::splits::next(directory, observed)
        .and_then(Result::ok)
        .or_else(|| super::regions::next_step(directory, observed))
}

struct Balancer<'a> {
    directory: &'a Directory,
    observed: &'a Observed,
    waits: Vec<String>,
}

impl Balancer<'_> {
    fn name(&self, node: NodeId) -> &str {
        name(self.directory, node)
    }

    /// Whether a node is meant to have replicas and leaders, and is up.
    fn is_wanted(&self, node: NodeId) -> bool {
        self.directory.nodes[&node].state == NodeState::Active
            && self.observed.live(node).is_some_and(|sighting| !sighting.report.is_draining)
    }

    fn is_steady(&self, node: NodeId) -> bool {
        let least = self.directory.settings.step_pause.saturating_mul(STEADY_PAUSES);
        self.is_wanted(node)
            && self.observed.live(node).is_some_and(|sighting| sighting.up_for >= Some(least))
    }

    /// Whether all of a shard's replicas are voters that have caught up.
    fn is_healthy(&self, shard: &ShardEntry) -> bool {
        self.observed.leader(shard).is_some_and(|(_, leader)| {
            let serves = |id| leader.voters.contains(id) && leader.caught_up.contains(id);
            shard.replicas.iter().all(|placed| !placed.is_leaving && serves(&placed.id))
        })
    }

    /// Whether all replicas of a shard run, or a quorum of them serves. It then lacks a leader only during a view change,
    /// or because the reports are from both sides of one.
    fn can_elect(&self, shard: &ShardEntry) -> bool {
        let reports = || shard.replicas.iter().filter_map(|placed| self.observed.replica(shard.id, placed));
        let running = reports().filter(|it| matches!(it.condition, Condition::Starting | Condition::Serving));
        let voters =
            || reports().filter(|it| it.condition == Condition::Serving && it.voters.contains(&it.id));
        running.count() == shard.replicas.len() || voters().any(|it| voters().count() >= it.quorum.into())
    }

    /// Whether one of a shard's nodes is down. The line about that node then stands for all of its shards.
    fn awaits_node(&self, shard: &ShardEntry) -> bool {
        shard.replicas.iter().any(|placed| {
            let is_expected = self.directory.is_active(placed.node) && !self.directory.is_lost(placed.node);
            is_expected && self.observed.live(placed.node).is_none()
        })
    }

    fn note_node_waits(&mut self) {
        let directory = self.directory;
        let observed = self.observed;
        for node in directory.nodes.values().filter(|node| node.state != NodeState::Removed) {
            let (name, silent) =
                (&node.name, observed.nodes.get(&node.id).map_or(0, |it| it.silent.as_secs()));
            let is_empty = directory.replicas_on(node.id).next().is_none();
            let is_leaving = is_empty && node.state == NodeState::Retiring;
            let wait = match observed.live(node.id) {
                None if is_leaving && !directory.can_remove(node.id, observed) => {
                    format!("node {name} has just gone down, and may have files from before a fork")
                }
                None if is_empty || directory.is_lost(node.id) => {
                    continue;
                }
                None if !self.has_spare_for(node.id) => {
                    format!(
                        "node {name} has been down for {silent} s, and no spare node can take all of its replicas"
                    )
                }
                None => {
                    let after = directory.settings.replace_after.as_secs();
                    format!(
                        "node {name} has been down for {silent} s. Its replicas are replaced after {after} s"
                    )
                }
                Some(_) if node.state == NodeState::Retiring => format!("node {name} is being emptied"),
                Some(_) if self.is_wanted(node.id) && !self.is_steady(node.id) => {
                    format!("node {name} has just started")
                }
                Some(_) => continue,
            };
            self.waits.push(wait);
        }
    }

    fn note_waits(&mut self) {
        self.note_node_waits();

        let directory = self.directory;
        let observed = self.observed;
        for shard in directory.shards.values() {
            let (title, newest) =
                (title(shard.id), shard.replicas.last().map(|placed| self.name(placed.node)));
            let wait = match observed.leader(shard) {
                None if directory.is_handing_over(shard.id) || directory.is_lost(shard.replicas[0].node) => {
                    continue;
                }
                None if self.can_elect(shard) => {
                    format!("{title} is choosing a leader. If that lasts, see `tigerctl status`")
                }
                None if shard.replicas.iter().any(|it| directory.is_established(shard.id, it.id)) => {
                    // The reports may only be late. `status` asks the nodes before it advises a recovery.
                    format!("{title} has no leader. Start its nodes, or see `tigerctl status`")
                }
                None => format!("{title} has no leader. A new shard starts once all of its nodes are up"),
                Some(_) if self.stalled(shard).is_some() => {
                    let node = self.stalled(shard).map_or("", |placed| self.name(placed.node));
                    format!("{title} cannot start a replica on node {node}: repair that node, or remove it")
                }
                Some(_) if shard.replicas.last().is_some_and(|placed| placed.is_leaving) => {
                    format!("{title} is taking back a move to node {}", newest.unwrap_or_default())
                }
                Some(_) if shard.is_moving() => {
                    format!("{title} is moving a replica to node {}", newest.unwrap_or_default())
                }
                Some(_) if !self.is_healthy(shard) && !self.awaits_node(shard) => {
                    format!("{title} has a replica that is down or behind")
                }
                Some(_) => continue,
            };
            self.waits.push(wait);
        }
        self.waits.extend(super::regions::waits(directory, observed));
        self.waits.extend(super::splits::next(directory, observed).and_then(Result::err));
        let pending = directory.tenants.iter().filter(|tenant| !tenant.is_ready);
        self.waits.extend(pending.map(|tenant| format!("tenant {} waits for its shards", tenant.name)));
        self.waits.extend((!directory.is_complete).then(|| "the directory is being set up".into()));
    }
}

fn name(directory: &Directory, node: NodeId) -> &str {
    &directory.nodes[&node].name
}

pub(super) fn title(shard: ShardId) -> String {
    if shard == DIRECTORY { "the directory".into() } else { format!("shard {}", shard.0) }
}
