//! The checks before a promotion, and the node that gets the directory.

use alloc::format;
use alloc::vec::Vec;

use super::{has_lost_region, not_ready};
use crate::directory::commands::{NodeAnswer, Survey, title};
use crate::directory::{Directory, NodeId, NodeState, Observed, Recovery, Refusal, ShardCopy, ShardEntry};
use crate::errors::ErrorCode;
use crate::shard::lineage::Survivor;
use crate::shard::map::DIRECTORY;
use crate::types::{ClusterId, ShardId};

/// The arguments of `tigerctl region promote`.
#[derive(Clone, Copy, Debug)]
pub struct Promotion<'a> {
    pub region: &'a str,
    pub is_partial: bool,
    pub accepts_loss: bool,
}

/// How far earlier commands have taken a promotion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PromotionStage {
    /// The directory does not have it. It needs [approval](Promotion::approve).
    New(Vec<(ShardId, ShardOutlook)>),
    /// The directory has it, and it can continue.
    Recorded,
    /// The region is active, and has all shards.
    Needless,
}

/// What a promotion would make of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShardOutlook {
    /// It has a leader in the region already.
    Running,
    /// It continues from the mirror on this node, whose last op has this time in Unix nanoseconds.
    Forked { node: NodeId, op: u64, time: u64 },
    /// It cannot be promoted, for this reason.
    Unusable(&'static str),
}

impl Promotion<'_> {
    pub fn stage(&self, directory: &Directory, survey: &Survey) -> Result<PromotionStage, Refusal> {
        let name = self.region;
        let is_active = directory.active_region() == Some(name);
        let observed = survey.observed(directory);

        if has_lost_region(directory) {
            if !is_active {
                return Err(not_ready(format!(
                    "a promotion has given up {name}: run `tigerctl region rejoin {name}`, or if the other region is \
                     lost, `tigerctl recover --reclaim {name}`"
                )));
            }
            if !self.is_partial {
                require_quorums(directory, &observed)?;
            }
            return Ok(PromotionStage::Recorded);
        }

        let has_arrived =
            |it: &ShardEntry| self.has_members(directory, it) && !directory.is_handing_over(it.id);
        if is_active && directory.shards.values().all(has_arrived) {
            return Ok(PromotionStage::Needless);
        }

        self.require_silence(directory, survey)?;
        let outlooks = directory.data_shards().map(|it| (it.id, self.outlook(directory, &observed, it)));
        Ok(PromotionStage::New(outlooks.collect()))
    }

    /// Checks that the operator's flags accept these results.
    pub fn approve(&self, outlooks: &[(ShardId, ShardOutlook)]) -> Result<(), Refusal> {
        let unusable = outlooks.iter().filter(|(_, it)| matches!(it, ShardOutlook::Unusable(_))).count();
        if unusable > 0 && !self.is_partial {
            return Err(not_ready(format!(
                "{unusable} of the shards cannot be promoted: start the nodes of {}, or give --partial",
                self.region
            )));
        }
        if !self.accepts_loss {
            return Err(Refusal::new(ErrorCode::NotConfirmed, "nothing was changed: give --accept-loss"));
        }
        Ok(())
    }

    /// The name of the node that begins the directory's new group. `None` if the group is in the region already.
    pub fn directory_host<'s>(
        &self,
        directory: &Directory,
        survey: &'s Survey,
    ) -> Result<Option<&'s str>, Refusal> {
        if self.has_members(directory, &directory.shards[&DIRECTORY]) {
            return Ok(None);
        }

        let is_fit = |node: &&NodeAnswer| {
            let is_active = directory.node_named(&node.name).is_some_and(|it| it.state == NodeState::Active);
            node.report.is_some() && is_active && self.has_node(directory, &node.name)
        };
        match survey.nodes.iter().find(is_fit) {
            Some(node) => Ok(Some(&node.name)),
            None => Err(not_ready(format!("no node of {} answers", self.region))),
        }
    }

    /// Whether the node of this name is in the region.
    #[must_use]
    pub fn has_node(&self, directory: &Directory, node: &str) -> bool {
        region_of(directory, node) == Some(self.region)
    }

    fn has_members(&self, directory: &Directory, shard: &ShardEntry) -> bool {
        directory.region_of(shard.replicas[0].node) == Some(self.region)
    }

    /// Checks that no node of the other region answers.
    fn require_silence(&self, directory: &Directory, survey: &Survey) -> Result<(), Refusal> {
        let name = self.region;
        let is_other = |node: &NodeAnswer| region_of(directory, &node.name).is_some_and(|it| it != name);
        let mut others = survey.nodes.iter().filter(|it| is_other(it));
        if let Some(mismatch) = others.clone().find_map(NodeAnswer::key_mismatch) {
            return Err(Refusal::new(ErrorCode::RegionAnswers, mismatch));
        }
        let Some(node) = others.find(|it| it.is_up) else { return Ok(()) };

        let cause = format!(
            "node {} of the other region answers: stop it, or run `tigerctl region switch {name}`, which loses nothing",
            node.name
        );
        Err(Refusal::new(ErrorCode::RegionAnswers, cause))
    }

    fn outlook(&self, directory: &Directory, observed: &Observed, shard: &ShardEntry) -> ShardOutlook {
        let mut copies = shard.replicas.iter().chain(directory.mirrors_of(shard.id));
        if copies.any(|it| observed.replica(shard.id, it).is_some_and(|it| it.leads_for.is_some())) {
            return ShardOutlook::Running;
        }

        match ShardCopy::of(directory, observed, shard).furthest() {
            Ok((placed, report)) => {
                ShardOutlook::Forked { node: placed.node, op: report.op, time: report.time }
            }
            Err(_) if self.has_members(directory, shard) => {
                ShardOutlook::Unusable("its members here have no leader")
            }
            Err(cause) => ShardOutlook::Unusable(cause),
        }
    }
}

fn region_of<'a>(directory: &'a Directory, node: &str) -> Option<&'a str> {
    directory.region_of(directory.node_named(node)?.id)
}

/// Checks that a promotion can continue. Its groups begin with one voter, which may have acknowledged writes alone.
fn require_quorums(directory: &Directory, observed: &Observed) -> Result<(), Refusal> {
    for shard in directory.shards.values().filter(|it| !directory.is_displaced(it)) {
        let first = shard.replicas[0].node;
        if observed.live(first).is_none() && !directory.can_elect(observed, shard) {
            return Err(not_ready(format!(
                "{} has no quorum without node {}: start that node, or if it is lost run `tigerctl recover`",
                title(shard.id),
                directory.nodes[&first].name
            )));
        }
    }
    Ok(())
}

/// Plans the directory's new group, which begins on the node of this name. `id` must be random.
pub fn plan_directory_fork(
    directory: &Directory,
    observed: &Observed,
    node: &str,
    id: ClusterId,
    unix_seconds: u64,
) -> Result<Recovery, Refusal> {
    let Some(host) = directory.node_named(node) else {
        let cause = format!("the directory does not list node {node}");
        return Err(Refusal::new(ErrorCode::RecoveryImpossible, cause));
    };

    let first = (host.id, &Survivor::default());
    let mut recovery = Recovery::plan(directory, observed, (DIRECTORY, id), first, unix_seconds)?;
    // The group continues the node's cached log, and needs no file.
    recovery.plan.source = None;
    Ok(recovery)
}
