//! Where replicas go: those of a new shard, and those that must or should move.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Reverse;

use litemap::LiteMap;

use super::{Action, Balancer, Step, title};
use crate::directory::observed::{Condition, Observed};
use crate::directory::requests::Refusal;
use crate::directory::state::{Change, Directory, NodeId, NodeState, Placed, ShardEntry};
use crate::errors::ErrorCode;
use crate::order::{self, Collect as _};
use crate::shard::map::DIRECTORY;
use crate::shard::membership::MEMBERS_MAX;
use crate::types::ShardId;

/// Moves in progress from which no further repair starts, and no further move of another kind.
const REPAIRS_MAX: usize = 4;
const MOVES_MAX: usize = 2;

/// What a node has: its staying replicas of data shards, and the memory of all its replicas.
#[derive(Clone, Copy, Default)]
struct Hosted {
    count: usize,
    memory_mib: u64,
}

type Census = LiteMap<NodeId, Hosted>;

fn census(directory: &Directory) -> Census {
    let mut census: Census = directory.nodes.keys().map(|node| (*node, Hosted::default())).collect_lite_map();
    for shard in directory.hosted_shards() {
        for placed in directory.placed(shard) {
            let hosted = census.entry(placed.node).or_default();
            hosted.count += usize::from(!placed.is_leaving && shard.id != DIRECTORY);
            hosted.memory_mib += u64::from(shard.sizes.memory_mib);
        }
    }
    census
}

/// The nodes for the replicas of a new shard. The first becomes its leader. Those of a split need space for a `copy`.
pub(in crate::directory) fn place(
    directory: &Directory,
    observed: &Observed,
    (replicas, memory_mib): (usize, u32),
    (is_standby, copy): (bool, Option<ShardId>),
) -> Result<Vec<NodeId>, Refusal> {
    let (balancer, census) = (Balancer { directory, observed, waits: Vec::new() }, census(directory));
    let up: Vec<NodeId> = directory
        .nodes
        .keys()
        .copied()
        .filter(|node| balancer.is_wanted(*node) && directory.is_standby(*node) == is_standby)
        .collect();
    let mut chosen = Vec::new();
    while chosen.len() < replicas {
        let free = up
            .iter()
            .copied()
            .filter(|node| !chosen.contains(node) && balancer.has_memory(&census, *node, memory_mib));
        let fits = |node: &NodeId| copy.is_none_or(|shard| observed.has_space(shard, *node));
        let Some(node) = balancer.best(free.clone().filter(fits), &chosen, &census) else {
            if let Some(full) = free.clone().next() {
                let cause = format!(
                    "the disk of node {} has no space for a copy of the shard's file: enlarge it, or add a node",
                    balancer.name(full)
                );
                return Err(Refusal::new(ErrorCode::PlacementImpossible, cause));
            }
            let (up, fit, region) = (up.len(), chosen.len(), directory.in_region(is_standby));
            let cause = format!(
                "a new shard needs {replicas} nodes{region} that are up and have {memory_mib} MiB left in their memory budget: {up} are up, \
                 and {fit} of those have the memory"
            );
            return Err(Refusal::new(ErrorCode::PlacementImpossible, cause));
        };
        chosen.push(node);
    }
    let first_of =
        |node: NodeId| directory.data_shards().filter(|shard| shard.replicas[0].node == node).count();
    order::sort_by_cached_key(&mut chosen, |node| (first_of(*node), *node));
    Ok(chosen)
}

/// Up to `count` nodes for further mirrors of a shard, of which one replaces `old`.
pub(in crate::directory) fn mirror_hosts(
    directory: &Directory,
    observed: &Observed,
    shard: &ShardEntry,
    old: Option<Placed>,
    count: usize,
) -> Vec<NodeId> {
    let (balancer, census) = (Balancer { directory, observed, waits: Vec::new() }, census(directory));
    let mut nodes: Vec<NodeId> =
        directory.mirrors_of(shard.id).iter().filter(|it| Some(**it) != old).map(|it| it.node).collect();
    let kept = nodes.len();
    for _ in 0..count {
        let is_free = |node: &NodeId| {
            let fits = old.is_some_and(|it| it.node == *node) || balancer.fits(&census, *node, shard);
            fits && balancer.is_wanted(*node)
                && directory.is_standby(*node) != directory.is_displaced(shard)
                && !nodes.contains(node)
        };
        nodes.extend(balancer.best(census.keys().copied().filter(is_free), &nodes, &census));
    }
    nodes.split_off(kept)
}

/// Whether a mirror should be replaced.
pub(in crate::directory) fn mirror_defect(
    directory: &Directory,
    observed: &Observed,
    shard: &ShardEntry,
    mirror: &Placed,
) -> bool {
    // A node that has missed a handover still reports the member that this replica was.
    let is_informed = observed.live(mirror.node).is_none_or(|it| it.report.version >= directory.version);
    !directory.is_active(mirror.node)
        || (is_informed
            && Balancer { directory, observed, waits: Vec::new() }.defect(shard, mirror).is_some())
}

impl Balancer<'_> {
    fn has_memory(&self, census: &Census, node: NodeId, memory_mib: u32) -> bool {
        self.observed
            .live(node)
            .is_some_and(|it| census[&node].memory_mib + u64::from(memory_mib) <= it.report.memory_mib)
    }

    fn fits(&self, census: &Census, node: NodeId, shard: &ShardEntry) -> bool {
        self.has_memory(census, node, shard.sizes.memory_mib) && self.observed.has_space(shard.id, node)
    }

    /// How many of `others` are in the node's zone. A node without a zone shares none.
    fn neighbours(&self, node: NodeId, others: &[NodeId]) -> usize {
        let zone = |node: &NodeId| &self.directory.nodes[node].zone;
        others.iter().filter(|other| !zone(&node).is_empty() && zone(other) == zone(&node)).count()
    }

    /// Of `nodes`, the one that suits a shard best whose other replicas are on `others`.
    fn best(
        &self,
        nodes: impl Iterator<Item = NodeId>,
        others: &[NodeId],
        census: &Census,
    ) -> Option<NodeId> {
        nodes.min_by_key(|node| {
            (self.observed.is_short(*node), self.neighbours(*node, others), census[node].count, *node)
        })
    }

    /// Whether a replica can never serve again under its id.
    fn is_lost(&self, shard: &ShardEntry, placed: &Placed) -> bool {
        self.observed.replica(shard.id, placed).is_some_and(|report| report.condition == Condition::Lost)
            || self
                .observed
                .leader(shard)
                .is_some_and(|(_, leader)| leader.excludes(placed.id) && shard.replica(placed.id).is_some())
    }

    /// The best node for a replica that replaces `old`, and the nodes of the other replicas.
    fn target(&self, shard: &ShardEntry, old: &Placed, census: &Census) -> Option<(NodeId, Vec<NodeId>)> {
        let others: Vec<NodeId> =
            shard.staying().filter(|placed| placed.id != old.id).map(|placed| placed.node).collect();
        let is_free = |node: &NodeId| {
            // A replica that is lost takes no memory, so its replacement fits on the same node.
            let fits = *node == old.node || self.fits(census, *node, shard);
            let is_near = self.directory.is_standby(*node) == self.directory.is_standby(old.node);
            fits && is_near && self.is_steady(*node) && !others.contains(node)
        };
        let best = |allows_leaving: bool| {
            let is_spent =
                |placed: &Placed| self.is_lost(shard, placed) || (allows_leaving && placed.is_leaving);
            let is_empty = |node: &NodeId| shard.replicas.iter().filter(|it| it.node == *node).all(is_spent);
            self.best(census.keys().copied().filter(is_free).filter(is_empty), &others, census)
        };
        // If a node dies during a move, the node that the move leaves may be the only one for the repair.
        Some((best(false).or_else(|| best(true))?, others))
    }

    /// Whether each replica of a node has another node in its region that could take it.
    pub(super) fn has_spare_for(&self, node: NodeId) -> bool {
        let directory = self.directory;
        let census = census(directory);
        let can_take = |spare: NodeId, shard: &ShardEntry| {
            let is_near = directory.is_standby(spare) == directory.is_standby(node);
            let has_replica = directory.placed(shard).any(|it| it.node == spare && !it.is_leaving);
            is_near && !has_replica && self.is_wanted(spare) && self.fits(&census, spare, shard)
        };

        let mut staying = directory.replicas_on(node).filter(|(_, placed)| !placed.is_leaving);
        staying.all(|(shard, _)| census.keys().any(|spare| can_take(*spare, shard)))
    }

    /// Why a replica has to be replaced, if it does.
    fn defect(&self, shard: &ShardEntry, placed: &Placed) -> Option<String> {
        let (after, node) = (self.directory.settings.replace_after, self.observed.nodes.get(&placed.node)?);
        let failed_for = self.observed.replica(shard.id, placed).map(|report| report.failed_for);
        if self.is_lost(shard, placed) {
            Some("it is lost".into())
        } else if node.up_for.is_none() && self.directory.nodes[&placed.node].state == NodeState::Retiring {
            Some("the node is down, and is being removed".into())
        } else if node.up_for.is_none() && node.silent >= after {
            Some(format!("the node has been down for {} s", node.silent.as_secs()))
        } else if self.directory.nodes[&placed.node].state == NodeState::Retiring
            && self.stalled(shard) == Some(placed)
        {
            Some("it cannot start, and the node is being removed".into())
        } else {
            failed_for
                .filter(|time| *time >= after)
                .map(|time| format!("it has been failing for {} s", time.as_secs()))
        }
    }

    /// Takes back a move whose new replica does not vote yet and is no longer wanted, if the old one can stay.
    pub(super) fn cancel_move(&self, shard: &ShardEntry) -> Option<Step> {
        let (_, leader) = self.observed.leader(shard).filter(|_| self.directory.is_extended())?;
        let is_active = |placed: &Placed| self.directory.is_active(placed.node);
        let can_replace = |old: &Placed, new: &Placed| {
            let report = self.observed.replica(shard.id, old);
            let serves = report.is_some_and(|it| it.condition == Condition::Serving);
            old.id < new.id && serves && leader.voters.contains(&old.id)
        };

        // Only an id that the shard has used can be dropped. It becomes a standby whether or not it runs.
        let targets = || shard.staying().filter(|it| leader.standbys.contains(&it.id));
        for target in targets() {
            let mut on_node = shard.replicas.iter().filter(|old| old.node == target.node);
            if let Some(source) =
                on_node.find(|old| can_replace(old, target) && leader.caught_up.contains(&old.id))
            {
                return Some(self.cancellation(shard, source, target, "the old replica there still serves"));
            }
        }

        let (target, cause) = targets().find_map(|it| {
            let cause =
                if is_active(it) { self.defect(shard, it)? } else { "the node is being removed".into() };
            Some((it, cause))
        })?;
        let source = shard.replicas.iter().find(|old| {
            let is_alone = shard.staying().all(|other| other.node != old.node);
            is_alone && is_active(old) && can_replace(old, target)
        })?;
        Some(self.cancellation(shard, source, target, &cause))
    }

    fn cancellation(&self, shard: &ShardEntry, source: &Placed, target: &Placed, cause: &str) -> Step {
        let change = Change::CancelMove { shard: shard.id, source: source.id, target: target.id };
        let title = title(shard.id);
        let from = self.name(source.node);
        let to = self.name(target.node);
        Step {
            action: Action::Change(change),
            reason: format!("cancel the move of {title} from node {from} to node {to}: {cause}"),
        }
    }

    /// A new replica that has failed before it could vote, so that its move cannot end.
    pub(super) fn stalled<'a>(&self, shard: &'a ShardEntry) -> Option<&'a Placed> {
        let (_, leader) = self.observed.leader(shard)?;
        let fails =
            |placed| self.observed.replica(shard.id, placed).is_some_and(|it| !it.failed_for.is_zero());
        shard.staying().find(|placed| !leader.voters.contains(&placed.id) && fails(placed))
    }

    pub(super) fn move_replica(&mut self) -> Option<Step> {
        let (directory, census) = (self.directory, census(self.directory));
        let led: Vec<&ShardEntry> = directory
            .shards
            .values()
            .filter(|shard| self.observed.leader(shard).is_some() && !directory.is_handing_over(shard.id))
            .collect();
        // A move that cannot progress must not hold up those of other shards.
        let progresses = |shard: &&&ShardEntry| {
            let runs =
                |placed| self.observed.replica(shard.id, placed).is_some_and(|it| it.failed_for.is_zero());
            shard.is_moving() && shard.staying().all(runs)
        };
        let moving = led.iter().filter(progresses).count();
        let repair = self.evict(&led, &census, Self::defect).filter(|_| moving < REPAIRS_MAX);
        if repair.is_some() || moving >= MOVES_MAX {
            return repair;
        }
        let healthy: Vec<&ShardEntry> = led.into_iter().filter(|shard| self.is_healthy(shard)).collect();
        let retires = |it: &Self, _: &ShardEntry, placed: &Placed| {
            (it.directory.nodes[&placed.node].state == NodeState::Retiring)
                .then(|| "the node is being removed".into())
        };
        self.evict(&healthy, &census, retires)
            .or_else(|| self.relieve(&healthy, &census))
            .or_else(|| self.spread(&healthy, &census))
    }

    /// Moves the first replica for which there is a cause and a node.
    fn evict(
        &mut self,
        shards: &[&ShardEntry],
        census: &Census,
        cause: impl Fn(&Self, &ShardEntry, &Placed) -> Option<String>,
    ) -> Option<Step> {
        for shard in shards.iter().filter(|shard| shard.replicas.len() < MEMBERS_MAX) {
            for placed in shard.staying() {
                let Some(cause) = cause(self, shard, placed) else { continue };
                if let Some((to, _)) = self.target(shard, placed, census) {
                    return Some(self.step(shard, placed, to, &cause));
                }
                let (title, name) = (title(shard.id), self.name(placed.node));
                self.waits.push(format!(
                    "no node can take the replica of {title} on node {name} ({cause}): add a node"
                ));
            }
        }
        None
    }

    /// Moves one replica at a time off a disk that is nearly full, unless more of its shard would then share a zone.
    fn relieve(&self, shards: &[&ShardEntry], census: &Census) -> Option<Step> {
        for shard in shards.iter().filter(|shard| shard.id != DIRECTORY) {
            for placed in shard.replicas.iter().filter(|it| self.observed.is_short(it.node)) {
                if self.directory.replicas_on(placed.node).all(|(_, it)| !it.is_leaving)
                    && let Some((to, others)) = self.target(shard, placed, census)
                    && self.neighbours(to, &others) <= self.neighbours(placed.node, &others)
                {
                    return Some(self.step(shard, placed, to, "its disk is nearly full"));
                }
            }
        }
        None
    }

    /// Moves a replica to a zone that has fewer of its shard or else, from the fullest node, to one with two fewer.
    fn spread(&self, shards: &[&ShardEntry], census: &Census) -> Option<Step> {
        let candidates =
            shards.iter().flat_map(|shard| shard.replicas.iter().map(move |placed| (*shard, placed)));
        let moves = candidates.filter_map(|(shard, placed)| {
            let (to, others) = self.target(shard, placed, census)?;
            let (before, after) = (self.neighbours(placed.node, &others), self.neighbours(to, &others));
            let (here, there) = (census[&placed.node].count, census[&to].count);
            let evens = before == after && shard.id != DIRECTORY && here >= there + 2;
            let leads = self.observed.leader(shard).is_some_and(|(node, _)| node == placed.node);
            (after < before || evens).then_some(((evens, Reverse(here), there, leads), shard, placed, to))
        });
        let ((evens, Reverse(here), there, _), shard, placed, to) = moves.min_by_key(|(rank, ..)| *rank)?;
        let cause = if evens {
            format!("they have {here} and {there} replicas")
        } else {
            "it shares a zone with another".into()
        };
        Some(self.step(shard, placed, to, &cause))
    }

    fn step(&self, shard: &ShardEntry, placed: &Placed, to: NodeId, cause: &str) -> Step {
        let (title, from) = (title(shard.id), self.name(placed.node));
        Step {
            action: Action::Change(Change::Move { shard: shard.id, replica: placed.id, to }),
            reason: format!(
                "move the replica of {title} from node {from} to node {}: {cause}",
                self.name(to)
            ),
        }
    }
}
