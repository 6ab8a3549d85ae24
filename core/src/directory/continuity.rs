//! What the directory records so that a shard has one history: which replicas must have a file, and the recoveries.
//!
//! Invariant: a replica that has had a vote is never formatted again under its id. Only a [`Recovery`] gives a shard a new
//! group without the old one's consent.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::codec::fields;
use super::observed::Observed;
use super::recovery::{ACCEPTED_OLDER, PROMOTED, Recovery};
use super::state::{Change, Directory, NodeId, NodeState, Placed, ShardEntry};
use crate::shard::fork_id::ForkRank;
use crate::shard::lineage::{Fork, ForkPlan, Lineage, LogTail};
use crate::shard::map::DIRECTORY;
use crate::types::{ReplicaId, ShardId};
use crate::wire::codec::Malformed;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Continuity {
    /// See [`Change::Begun`]. Zero before that.
    pub(super) beginning: u64,
    /// For each shard that has begun, the id up to which its replicas have had a data file.
    established: BTreeMap<ShardId, ReplicaId>,
    recoveries: Vec<Recorded>,
}
fields!(Continuity: beginning, established, recoveries);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Recorded {
    recovery: Recovery,
    version: u64,
    abandoned: Vec<Placed>,
}
fields!(Recorded: recovery, version, abandoned);

impl Recorded {
    /// Whether changes of the directory may have been lost. None is in the move of a switch, which the old group commits
    /// with its last version as the fork's id. An operator's id is random.
    fn loses_changes(&self) -> bool {
        let fork = self.recovery.plan.fork;
        fork.shard == DIRECTORY && fork.id.0.wrapping_add(1) != u128::from(self.version)
    }
}

/// After a loss of changes, shard numbers and tenant ids continue above a multiple of this.
const NUMBER_STRIDE: u32 = 1000;

/// A number above those that lost changes may have given out after `highest`.
fn past_lost(highest: u32) -> u32 {
    highest
        .checked_add(NUMBER_STRIDE / 2)
        .and_then(|it| it.checked_next_multiple_of(NUMBER_STRIDE))
        .unwrap_or(highest)
}

impl Directory {
    /// Orders the copies of the directory. A recovery of the directory outranks any version that the old group made.
    #[must_use]
    pub fn position(&self) -> (u64, u64) {
        let Some(last) = self.last_recovery(DIRECTORY) else { return (0, self.version) };
        // An attempt to promote may survive on one node, which failed before any other had it. Even if it is the later
        // one, it must not replace the attempt that has begun to serve.
        let has_forked = self.regions.promoted >= last.version
            && self.continuity.recoveries.last().is_some_and(|it| it.version > last.version);
        (last.recovery.generation + if has_forked { PROMOTED } else { 0 }, self.version)
    }

    /// Whether a node that has `other` should take this copy instead.
    #[must_use]
    pub fn supersedes(&self, other: &Self) -> bool {
        !self.is_foreign(other.continuity.beginning)
            && self.position() > other.position()
            && !other.has_given_up(self.position().0)
    }

    /// Whether a generation outranks this copy only by a promotion that `recover --accept-older` has given up. Neither
    /// copy may replace the other then: both have acknowledged writes, and no fork here says where their shards have parted.
    #[doc(hidden)]
    #[must_use]
    pub fn has_given_up(&self, generation: u64) -> bool {
        // A generation that follows the acceptance never has an earlier time.
        let is_later_acceptance = |it: &Recovery| {
            it.plan.fork.shard == DIRECTORY
                && it.plan.source == Some(ACCEPTED_OLDER)
                && it.generation % PROMOTED > generation % PROMOTED
        };
        generation > self.position().0 && self.recoveries().any(|(_, it)| is_later_acceptance(it))
    }

    pub(super) fn is_foreign(&self, beginning: u64) -> bool {
        beginning != 0 && ![0, beginning].contains(&self.continuity.beginning)
    }

    /// Whether a node may still have a [`Change::Begun`] that a recovery has lost. With a second id, that node would take
    /// this copy for another cluster's, and never learn of the recovery.
    pub(super) fn may_have_unseen_beginning(&self, observed: &Observed) -> bool {
        let follows = |node| observed.live(node).is_some_and(|it| it.report.version == self.version);
        self.may_have_lost_changes()
            && self.nodes.values().any(|node| node.state != NodeState::Removed && !follows(node.id))
    }

    /// The forks that clients must notice.
    #[must_use]
    pub fn lineage(&self) -> Lineage {
        self.plans().map(|plan| plan.fork).filter(|fork| fork.shard != DIRECTORY).collect()
    }

    pub(super) fn fork_rank(&self) -> ForkRank {
        self.fork_rank_in(self.position().0)
    }

    /// The rank of this directory's forks, once it has this generation.
    pub(super) fn fork_rank_in(&self, generation: u64) -> ForkRank {
        ForkRank {
            promotions: (generation / PROMOTED).try_into().unwrap_or(u8::MAX),
            time: (generation % PROMOTED) as u32,
            forks: self.lineage().forks().len().try_into().unwrap_or(u16::MAX),
        }
    }

    /// The generation that a recovery of the directory at this time begins.
    pub(super) fn next_generation(&self, unix_seconds: u64) -> u64 {
        let generation = self.position().0;
        generation / PROMOTED * PROMOTED + unix_seconds.max(generation % PROMOTED + 1)
    }

    /// A shard's forks, oldest first.
    #[must_use]
    pub fn forks_of(&self, shard: ShardId) -> Vec<ForkPlan> {
        self.plans().filter(|plan| plan.fork.shard == shard).collect()
    }

    /// Every recovery with its version, oldest first.
    pub(super) fn recoveries(&self) -> impl Iterator<Item = (u64, &Recovery)> {
        self.continuity.recoveries.iter().map(|it| (it.version, &it.recovery))
    }

    fn plans(&self) -> impl Iterator<Item = ForkPlan> {
        self.continuity.recoveries.iter().map(|it| self.plan_of(it))
    }

    fn plan_of(&self, recorded: &Recorded) -> ForkPlan {
        let tail = self.upgraded.0.fork_tails.iter().find(|(version, _)| *version == recorded.version);
        ForkPlan { tail: tail.map(|(_, tail)| *tail).unwrap_or_default(), ..recorded.recovery.plan }
    }

    pub(super) fn last_fork(&self, shard: ShardId) -> Option<ForkPlan> {
        self.last_recovery(shard).map(|it| self.plan_of(it))
    }

    fn last_recovery(&self, shard: ShardId) -> Option<&Recorded> {
        self.continuity.recoveries.iter().rfind(|it| it.recovery.plan.fork.shard == shard)
    }

    /// The last op that a shard has in common with the lost region, if it has forked since the promotion. With it comes that
    /// op's timestamp, unless an operator has recovered the shard. Of an unknown shard, everything is lost.
    #[must_use]
    pub fn promoted_at(&self, shard: ShardId) -> Option<(u64, Option<u64>)> {
        if !self.shards.contains_key(&shard) {
            return Some((0, None));
        }
        let since = self
            .continuity
            .recoveries
            .iter()
            .filter(|it| it.version > self.regions.promoted)
            .map(|it| &it.recovery);
        let first = since.filter(|it| it.plan.fork.shard == shard).min_by_key(|it| it.plan.fork.op)?;
        Some((first.plan.fork.op, first.promotion_time()))
    }

    /// Whether a shard's last fork is that of a promotion, and has served. A later loss of the directory's group may have
    /// been the loss of that fork too.
    pub(super) fn has_standing_promotion(&self, shard: ShardId) -> bool {
        self.last_recovery(shard).is_some_and(|last| {
            let mut later = self.continuity.recoveries.iter().filter(|it| it.version > last.version);
            last.recovery.promotion_time().is_some()
                && self.pending_fork(shard).is_none()
                && !later.any(Recorded::loses_changes)
        })
    }

    /// The forks that a file must not be [ahead of](crate::fork::is_ahead) if it is to be deleted. Every node has the
    /// directory's own log. The removal of a shard, or the cancellation of its split, does not cover what a lost history
    /// has stored there.
    #[doc(hidden)]
    #[must_use]
    pub fn forks_guarding_files(&self, shard: ShardId) -> Vec<ForkPlan> {
        if shard == DIRECTORY {
            return Vec::new();
        }

        let forks = self.forks_of(shard);
        let may_precede_loss = shard.0 <= self.highest_shard.0 / NUMBER_STRIDE * NUMBER_STRIDE;
        if !forks.is_empty() || self.hosted_shard(shard).is_some() || !may_precede_loss {
            return forks;
        }

        // Lost changes may have put the shard to use, so the directory's fork stands in as one that keeps none of its ops.
        let loss = self.continuity.recoveries.iter().rfind(|it| it.loses_changes());
        Vec::from_iter(loss.map(|it| {
            let plan = it.recovery.plan;
            ForkPlan { fork: Fork::new(shard, 0, plan.fork.id), tail: LogTail::default(), ..plan }
        }))
    }

    /// Whether a lost history may have had another shard of this number. Two histories that have each recovered the
    /// directory skip to the same numbers.
    pub(super) fn may_share_number(&self, shard: ShardId) -> bool {
        shard.0 > NUMBER_STRIDE && self.may_have_lost_changes()
    }

    pub(super) fn may_have_lost_changes(&self) -> bool {
        self.continuity.recoveries.iter().any(Recorded::loses_changes)
    }

    /// Tenant ids up to this one may have been given out by changes that a recovery of the directory has lost.
    #[must_use]
    pub fn doubtful_tenant_ids(&self) -> Option<u32> {
        let own = self.continuity.recoveries.iter().filter(|it| it.loses_changes());
        own.fold(None, |skipped, recovery| {
            let earlier = self.tenants.iter().filter(|it| it.since <= recovery.version);
            Some(past_lost(earlier.map(|it| it.id.0).fold(skipped.unwrap_or(0), u32::max)))
        })
    }

    /// The version that has made a shard's last fork, or zero.
    pub(super) fn forked_at(&self, shard: ShardId) -> u64 {
        self.last_recovery(shard).map_or(0, |it| it.version)
    }

    /// The last version that the directory's current group does not store.
    pub(super) fn base_version(&self) -> u64 {
        self.last_recovery(DIRECTORY).map_or(1, |it| it.version)
    }

    /// Whether the replica has had a data file that counted, so that it must not get an empty one.
    #[must_use]
    pub fn is_established(&self, shard: ShardId, replica: ReplicaId) -> bool {
        self.continuity.established.get(&shard).is_some_and(|through| replica <= *through)
    }

    /// A shard's fork that has not been seen to serve yet.
    pub(super) fn pending_fork(&self, shard: ShardId) -> Option<ForkPlan> {
        self.last_fork(shard).filter(|plan| !self.is_established(shard, plan.first))
    }

    /// The replicas of a shard that its recoveries have left behind.
    pub(super) fn abandoned_of(&self, shard: ShardId) -> impl Iterator<Item = &Placed> {
        let own = self.continuity.recoveries.iter().filter(move |it| it.recovery.plan.fork.shard == shard);
        own.flat_map(|it| &it.abandoned)
    }

    /// The replicas of a node that recoveries have left behind. Until a fork serves, another attempt may need them.
    pub(super) fn abandoned_on(&self, node: NodeId) -> impl Iterator<Item = (ShardId, ReplicaId)> {
        self.continuity.recoveries.iter().flat_map(move |Recorded { recovery, abandoned, .. }| {
            let shard = recovery.plan.fork.shard;
            let is_done = self.is_established(shard, recovery.plan.first);
            abandoned.iter().filter(move |it| is_done && it.node == node).map(move |it| (shard, it.id))
        })
    }

    /// Applies what a change, whose other effects are applied, says about beginnings. The released kinds say enough to
    /// protect every shard that has a tenant.
    pub(super) fn apply_continuity(&mut self, change: &Change) -> Result<(), Malformed> {
        match change {
            Change::Begun { id } => self.continuity.beginning = *id,
            Change::Recover { recovery } => self.recover(recovery)?,
            Change::RecoverWithTail { recovery, tail } => {
                self.upgraded.0.fork_tails.push((self.version, *tail));
                self.recover(recovery)?;
            }
            Change::Established { shard, through } => self.establish(*shard, *through),
            Change::Found { shards, .. } | Change::Restore { shards, .. } => {
                let existing = shards.iter().filter_map(|shard| Some((shard.id, shard.existing?)));
                existing.for_each(|(shard, highest)| self.establish(shard, highest));
            }
            Change::TenantReady { id } => {
                let shards = self.tenant(*id).map(|tenant| tenant.shards.clone()).unwrap_or_default();
                shards.into_iter().for_each(|shard| self.establish_founders(shard));
            }
            Change::Drop { shard, .. } if self.last_recovery(*shard).is_none() => {
                if let Some(entry) = self.shards.get(shard).filter(|entry| !entry.is_moving()) {
                    self.establish(*shard, entry.highest);
                }
            }
            _ => {}
        }
        if self.version == self.base_version() + 1 {
            self.establish_founders(DIRECTORY);
            self.pending_fork(DIRECTORY).into_iter().for_each(|plan| self.establish(DIRECTORY, plan.first));
        }
        Ok(())
    }

    fn establish_founders(&mut self, shard: ShardId) {
        if let Some(last) = self.shards.get(&shard).and_then(ShardEntry::last_founder) {
            self.establish(shard, last);
        }
    }

    pub(super) fn establish(&mut self, shard: ShardId, through: ReplicaId) {
        let known = self.continuity.established.entry(shard).or_insert(through);
        *known = through.max(*known);
    }

    fn recover(&mut self, recovery: &Recovery) -> Result<(), Malformed> {
        let Recovery { plan, nodes, generation } = recovery;
        let is_usable = |(at, node): (usize, &NodeId)| {
            !nodes[..at].contains(node)
                && self.is_standby(*node) == self.is_standby(nodes[0])
                && !self.is_lost(*node)
                && self.nodes.get(node).is_some_and(|it| it.state != NodeState::Removed)
        };
        let is_valid = plan.is_valid()
            && nodes.len() == usize::from(plan.replicas)
            && nodes.iter().enumerate().all(is_usable)
            && (plan.fork.shard != DIRECTORY || (self.position().0 + 1..1 << 62).contains(generation));
        let shard =
            self.shards.get_mut(&plan.fork.shard).filter(|shard| is_valid && plan.first > shard.highest);
        let shard = shard.ok_or(Malformed)?;
        let replicas = plan.ids().zip(nodes).map(|(id, &node)| Placed { id, node, is_leaving: false });
        let abandoned = core::mem::replace(&mut shard.replicas, replicas.collect());
        shard.highest = plan.ids().last().ok_or(Malformed)?;
        if self.is_splitting(plan.fork.shard) {
            self.cancel_split("its source was recovered");
        }
        let abandoned = self.fork_regions(plan.fork.shard, abandoned);
        let recorded = Recorded { recovery: recovery.clone(), version: self.version, abandoned };
        // A new shard would otherwise adopt the files of one that only the old group knew.
        if recorded.loses_changes() {
            self.highest_shard.0 = past_lost(self.highest_shard.0);
        }
        self.continuity.recoveries.push(recorded);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::testing::{cluster, founding, recover};
    use crate::directory::{DirectoryLog, ForkSource, RecoveryPlanner, SplitChange};
    use crate::shard::lineage::Survivor;
    use crate::types::{ClusterId, TenantId};

    #[test]
    fn old_members_are_cut_back_to_mirrors_only_for_a_promotion_that_stands() {
        const SECONDS: u64 = 1_700_000_000;
        let shard = ShardId(2);
        for lost in [shard, DIRECTORY] {
            let (mut directory, _) = cluster(&["", "", ""], 2);
            let serves = recover(&mut directory, shard, SECONDS * 1_000_000_000);
            assert!(!directory.mirror_terms(shard).cuts_on_rejoin());

            directory.apply(&serves).unwrap();
            assert!(directory.mirror_terms(shard).cuts_on_rejoin());

            let serves = recover(&mut directory, lost, SECONDS);
            directory.apply(&serves).unwrap();
            assert!(!directory.mirror_terms(shard).cuts_on_rejoin());
        }
    }

    #[test]
    fn an_entry_just_after_a_recovery_of_the_directory_and_its_shard_is_new() {
        const SECONDS: u64 = 1_700_000_000;
        let (mut directory, _) = cluster(&["", "", ""], 2);
        recover(&mut directory, DIRECTORY, SECONDS);
        recover(&mut directory, ShardId(2), SECONDS);

        let (_, fork) = directory.fork_points(ShardId(2))[0];
        assert!(!fork.has_kept(fork.op + 1, SECONDS * 1_000_000_000 + 1));
    }

    #[test]
    fn a_map_precedes_exactly_the_planned_forks_that_it_lacks() {
        let (mut directory, mut observed) = cluster(&["", "", ""], 2);
        observed.nodes.values_mut().for_each(|node| node.report.replicas.clear());
        let mut log = DirectoryLog::default();
        log.append(1, &founding(&["", "", ""], 2).change().unwrap().encode());

        let base = ClusterId(1);
        let lost = [DIRECTORY, ShardId(1), ShardId(2)];
        let mut planner = RecoveryPlanner::new(base, log, observed, &lost, ClusterId(9), 1_000).unwrap();
        for shard in &lost[1..] {
            planner.add(*shard, ClusterId(9), ForkSource::Empty).unwrap();
        }
        let orders = planner.finish().unwrap();
        let ids = [0, 1].map(|at| orders.shards[at].plan.fork.id);

        let mut lacking = Vec::new();
        for recovery in orders.directory.into_iter().chain(orders.shards) {
            directory.apply(&recovery.into_change()).unwrap();
            lacking.push(ids.map(|id| directory.shard_map().fork_rank.precedes(base, id)));
        }
        assert_eq!(lacking, [[true, true], [false, true], [false, false]]);
    }

    #[test]
    fn each_recovery_of_the_directory_skips_shard_numbers_and_tenant_ids() {
        let (mut directory, _) = cluster(&["", "", ""], 2);
        let skipped = [ShardId(2), DIRECTORY, DIRECTORY].map(|shard| {
            let source = (NodeId(0), &Survivor::default());
            let recovery = Recovery::plan(&directory, &Observed::default(), (shard, ClusterId(9)), source, 1);
            directory.apply(&Change::Recover { recovery: recovery.unwrap() }).unwrap();
            (directory.highest_shard.0, directory.doubtful_tenant_ids())
        });
        assert_eq!(skipped, [(2, None), (1000, Some(1000)), (2000, Some(2000))]);
    }

    #[test]
    fn a_removed_shard_keeps_the_guard_of_its_fork() {
        let shard = ShardId(2);
        let (mut directory, _) = cluster(&["", "", ""], 2);
        recover(&mut directory, shard, 1);
        let fork = directory.last_fork(shard).unwrap();

        directory.apply(&Change::RemoveShard { shard }).unwrap();
        assert_eq!(directory.forks_guarding_files(shard), [fork]);
    }

    #[test]
    fn a_cancelled_split_keeps_its_files_only_if_lost_changes_may_have_finished_it() {
        let tenant = TenantId(1);
        let from = ShardId(1);
        let (mut directory, _) = cluster(&["", "", ""], 1);
        let add =
            Change::AddTenant { id: tenant, name: "acme".into(), shards: [from].into(), is_dedicated: false };
        directory.apply(&add).unwrap();
        directory.apply(&Change::TenantReady { id: tenant }).unwrap();

        for has_loss in [false, true, false] {
            let nodes = (0..3).map(NodeId).collect();
            let change = SplitChange::Begin { tenant, from, span: (0, 9), is_dedicated: false, nodes };
            directory.apply(&Change::Split { change }).unwrap();
            let target = directory.highest_shard;
            if has_loss {
                recover(&mut directory, DIRECTORY, 1);
            }

            directory.cancel_split("the regions have changed");
            directory.apply(&Change::Split { change: SplitChange::End }).unwrap();
            let kept_op = directory.forks_guarding_files(target).first().map(|plan| plan.fork.op);
            assert_eq!(kept_op, has_loss.then_some(0));
        }
    }
}
