//! The plan that gives a shard without a quorum a new group.
//!
//! Invariant: no recovery is planned or accepted while a quorum of the shard's voters answers, unless that quorum
//! commits it. Only the directory's own group can do so.

use alloc::format;
use alloc::vec::Vec;

use super::codec::{Field, fields};
use super::observed::{Condition, Observed, ReplicaReport};
use super::requests::Refusal;
use super::state::{Change, Directory, NodeId, NodeState, ShardEntry};
use crate::errors::ErrorCode;
use crate::shard::lineage::{Fork, ForkPlan, ID_STRIDE, LogTail, Survivor};
use crate::shard::map::DIRECTORY;
use crate::types::{ClusterId, ReplicaId, ShardId};
use crate::wire::codec::{Malformed, Reader};

/// What each promotion adds to the directory's generation, once it has forked a shard.
pub(super) const PROMOTED: u64 = 1 << 32;

/// The source that marks a recovery of the directory as that of `recover --accept-older`. Its group forks no file.
pub(super) const ACCEPTED_OLDER: ReplicaId = ReplicaId(u16::MAX);

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recovery {
    pub plan: ForkPlan,
    /// The node of each new replica. The first has the file that is forked.
    pub nodes: Vec<NodeId>,
    /// Of two recoveries of the directory, that with the higher generation wins. It is the time in Unix seconds, so that
    /// it also orders recoveries that did not know of each other, plus 2^32 for each earlier promotion.
    /// In the fork of a promotion, it is the timestamp of the fork's op, in Unix nanoseconds.
    pub generation: u64,
}
fields!(Recovery: plan, nodes, generation);
fields!(Fork: shard, op, id);

/// Without the tail, which version 0.1.2 does not know.
impl Field for ForkPlan {
    fn put(&self, out: &mut Vec<u8>) {
        self.fork.put(out);
        self.source.put(out);
        self.first.put(out);
        self.replicas.put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            fork: Field::take(reader)?,
            source: Field::take(reader)?,
            first: Field::take(reader)?,
            replicas: Field::take(reader)?,
            tail: LogTail::default(),
        })
    }
}

impl Field for LogTail {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.to_vec().put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        <Vec<u64> as Field>::take(reader)?.try_into().map(Self).map_err(|_| Malformed)
    }
}

impl Field for ClusterId {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.to_le_bytes().put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader.u128().map(Self)
    }
}

/// Whether enough of a shard's voters run for it to choose a leader by itself.
#[must_use]
pub fn quorum_answers<'a>(reports: impl Iterator<Item = &'a ReplicaReport>) -> bool {
    let runs = |it: &&ReplicaReport| {
        matches!(it.condition, Condition::Starting | Condition::Serving) && it.quorum > 0
    };
    let running: Vec<&ReplicaReport> = reports.filter(runs).collect();
    running.iter().max_by_key(|it| it.config).is_some_and(|newest| {
        let voters = running.iter().filter(|it| newest.voters.contains(&it.id));
        voters.count() >= newest.quorum.into() || running.iter().any(|it| it.leads_for.is_some())
    })
}

impl Observed {
    /// See [`quorum_answers`].
    #[must_use]
    pub fn has_quorum(&self, shard: &ShardEntry) -> bool {
        quorum_answers(shard.replicas.iter().filter_map(|placed| self.replica(shard.id, placed)))
    }
}

impl Directory {
    /// Whether a shard can continue by itself. Its mirrors may have become its voters, and a lost region has no vote.
    #[doc(hidden)]
    #[must_use]
    pub fn can_elect(&self, observed: &Observed, shard: &ShardEntry) -> bool {
        let placed = self.placed(shard).filter(|it| !self.is_lost(it.node));
        quorum_answers(placed.filter_map(|it| observed.replica(shard.id, it)))
    }
}

impl Recovery {
    #[must_use]
    pub fn new(plan: ForkPlan, nodes: Vec<NodeId>, generation: u64) -> Self {
        Self { plan, nodes, generation }
    }

    /// The timestamp of the fork's op, if a promotion has forked this data shard. No time in seconds is that large.
    pub(super) fn promotion_time(&self) -> Option<u64> {
        Some(self.generation).filter(|time| *time > 1 << 40)
    }

    /// Plans the recovery of a shard from a survivor on `source`. The directory's own group needs no file, so any survivor
    /// will do for it. The other replicas go to nodes that are up, as far as there are any.
    pub fn plan(
        directory: &Directory,
        observed: &Observed,
        (shard, id): (ShardId, ClusterId),
        source: (NodeId, &Survivor),
        unix_seconds: u64,
    ) -> Result<Self, Refusal> {
        Self::place(
            directory,
            observed,
            (without_quorum(directory, observed, shard)?, id),
            source,
            unix_seconds,
        )
    }

    /// Plans a later generation for a directory that has its quorum, so that edges stop waiting for a lost history. No shard
    /// with rooms forks. `id` must be random.
    #[doc(hidden)]
    pub fn plan_later_generation(
        directory: &Directory,
        observed: &Observed,
        id: ClusterId,
        unix_seconds: u64,
    ) -> Result<Self, Refusal> {
        let no_quorum = || {
            let cause = "--accept-older needs a directory that has its quorum: leave it out";
            Refusal::new(ErrorCode::RecoveryImpossible, cause)
        };
        let entry = directory.shards.get(&DIRECTORY).filter(|it| directory.can_elect(observed, it));
        let entry = entry.ok_or_else(no_quorum)?;
        require_settled_regions(directory)?;

        let host = entry.staying().find(|it| observed.live(it.node).is_some()).ok_or_else(no_quorum)?;
        let first = (host.node, &Survivor::default());
        let mut recovery = Self::place(directory, observed, (entry, id), first, unix_seconds)?;
        recovery.plan.source = Some(ACCEPTED_OLDER);
        Ok(recovery)
    }

    /// The new group is in the source's region.
    pub(super) fn place(
        directory: &Directory,
        observed: &Observed,
        (entry, id): (&ShardEntry, ClusterId),
        (source, survivor): (NodeId, &Survivor),
        unix_seconds: u64,
    ) -> Result<Self, Refusal> {
        let (shard, is_near) = (entry.id, |node| directory.is_standby(node) == directory.is_standby(source));
        let mut nodes = alloc::vec![source];
        while nodes.len() < entry.staying().count() {
            let free = directory
                .nodes
                .values()
                .filter(|it| it.state != NodeState::Removed && !nodes.contains(&it.id) && is_near(it.id));
            let Some(best) = free.min_by_key(|it| {
                let is_new = directory.placed(entry).all(|placed| placed.node != it.id);
                let is_down = observed.live(it.id).is_none();
                (is_down, it.state != NodeState::Active, is_new, directory.replicas_on(it.id).count())
            }) else {
                break;
            };
            nodes.push(best.id);
        }
        // A promotion whose node has failed is repeated on another, which may not know of the first attempt's ids.
        let rank = directory.nodes.range(..source).filter(|(node, _)| is_near(**node)).count() as u16;
        let skipped =
            if shard == DIRECTORY && directory.is_standby(source) { rank % 8 * ID_STRIDE } else { 0 };
        let plan = ForkPlan::new(
            (shard, id),
            survivor,
            ReplicaId(entry.highest.0.saturating_add(skipped)),
            nodes.len() as u8,
            &directory.forks_of(shard),
        );
        let mut plan =
            plan.ok_or_else(|| Refusal::new(ErrorCode::RecoveryImpossible, "no replica ids are left"))?;
        // A source that proves its whole log committed needs no tail. A promotion has no head, only a report.
        if survivor.head != plan.fork.op && directory.is_upgraded() {
            plan.tail = survivor.tail;
        }

        let generation = if shard == DIRECTORY {
            directory.next_generation(unix_seconds)
        } else {
            // It tells kept entries from new ones, so it must not be in the future.
            unix_seconds.max(directory.position().0 % PROMOTED)
        };
        Ok(Self { plan, nodes, generation })
    }

    pub(super) fn into_change(mut self) -> Change {
        let tail = core::mem::take(&mut self.plan.tail);
        if tail.is_empty() {
            Change::Recover { recovery: self }
        } else {
            Change::RecoverWithTail { recovery: self, tail }
        }
    }

    /// The change for this recovery, or `None` if the directory has it.
    pub(super) fn resolve(
        &self,
        directory: &Directory,
        observed: &Observed,
    ) -> Result<Option<Change>, Refusal> {
        if directory.forks_of(self.plan.fork.shard).contains(&self.plan) {
            return Ok(None);
        }
        without_quorum(directory, observed, self.plan.fork.shard)?;
        self.checked_change(directory).map(Some)
    }

    /// Like [`Self::resolve`], for a change that the directory's group commits. Its own recovery then follows all its changes.
    pub(super) fn resolve_request(
        &self,
        directory: &Directory,
        observed: &Observed,
    ) -> Result<Option<Change>, Refusal> {
        if self.plan.fork.shard == DIRECTORY && !directory.forks_of(DIRECTORY).contains(&self.plan) {
            require_settled_regions(directory)?;
            return self.checked_change(directory).map(Some);
        }
        self.resolve(directory, observed)
    }

    fn checked_change(&self, directory: &Directory) -> Result<Change, Refusal> {
        if let Some(node) = self.nodes.iter().find(|node| directory.is_lost(**node)) {
            let name = &directory.nodes[node].name;
            let cause =
                format!("node {name} is in the region that a promotion has given up, and can get no replica");
            return Err(Refusal::new(ErrorCode::RecoveryImpossible, cause));
        }

        let change = self.clone().into_change();
        let cause = "the placement has changed since the recovery was planned: repeat the command";
        directory.clone().apply(&change).map_err(|_| Refusal::new(ErrorCode::RecoveryImpossible, cause))?;
        Ok(change)
    }
}

fn require_settled_regions(directory: &Directory) -> Result<(), Refusal> {
    if directory.shards.values().any(|shard| directory.is_displaced(shard)) {
        let cause = "a switch or promotion is in progress: repeat the command when it has ended";
        return Err(Refusal::new(ErrorCode::RecoveryImpossible, cause));
    }
    Ok(())
}

fn without_quorum<'a>(
    directory: &'a Directory,
    observed: &Observed,
    shard: ShardId,
) -> Result<&'a ShardEntry, Refusal> {
    match directory.shards.get(&shard) {
        None => Err(Refusal::new(ErrorCode::PlacementInvalid, format!("there is no shard {}", shard.0))),
        Some(entry) if directory.can_elect(observed, entry) => {
            Err(Refusal::new(ErrorCode::QuorumAnswers, format!("a quorum of shard {} answers", shard.0)))
        }
        Some(entry) => Ok(entry),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::commands::recover::NewGroup;

    #[test]
    fn a_later_generation_ends_the_wait_for_a_lost_fork_and_forks_no_rooms() {
        let (mut directory, mut observed) = crate::directory::testing::cluster(&["", "", ""], 1);
        for report in observed.nodes.values_mut().flat_map(|node| &mut node.report.replicas) {
            report.quorum = 2;
        }

        let cluster = ClusterId(7);
        let lost = [100, PROMOTED + 100].map(|it| directory.fork_rank_in(it).next_id(cluster, ClusterId(8)));
        assert!(lost.iter().all(|id| directory.fork_rank().precedes(cluster, *id)));

        let plan = |seen: &Observed| Recovery::plan_later_generation(&directory, seen, ClusterId(99), 101);
        assert!(plan(&Observed::default()).is_err());
        let recovery = plan(&observed).unwrap();
        assert!(recovery.resolve(&directory, &observed).is_err(), "only the group may commit it");

        let change = recovery.resolve_request(&directory, &observed).unwrap().unwrap();
        directory.apply(&change).unwrap();
        assert!(!lost.iter().any(|id| directory.fork_rank().precedes(cluster, *id)));
        assert!(directory.lineage().forks().is_empty());
        assert!(recovery.resolve_request(&directory, &observed).unwrap().is_none());
    }

    #[test]
    fn a_node_has_lost_the_order_if_its_directory_lacks_the_recovery() {
        let (mut directory, mut observed) = crate::directory::testing::cluster(&["", "", ""], 1);
        for report in observed.nodes.values_mut().flat_map(|node| &mut node.report.replicas) {
            report.quorum = 2;
        }

        let recovery = Recovery::plan_later_generation(&directory, &observed, ClusterId(99), 101).unwrap();
        let group = NewGroup {
            plan: recovery.plan,
            nodes: Vec::new(),
            generation: recovery.generation,
            source: None,
            down: Vec::new(),
        };
        assert!(group.has_lost_order(&directory));

        directory.apply(&recovery.into_change()).unwrap();
        assert!(!group.has_lost_order(&directory));
    }
}
