//! The forks of a cluster's shards, and the cluster id that clients see because of them.
//!
//! Invariant: under one such id, a position of a room has one chain value. A fork may reuse ops and sequence numbers, so
//! each fork changes the id.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::num::NonZeroU32;

use super::PIPELINE_MAX;
use super::membership::{MEMBERS_MAX, Members};
use crate::types::{ClusterId, ReplicaId, ShardId};
use crate::wire::entry::{Digest, EntryHeader};

/// The replica ids of a fork begin at a multiple of this, above any that the old group may still give out.
pub const ID_STRIDE: u16 = 100;

/// Distinguishes the logs of one shard's beginnings and forks. It has the 24 bits that a frame header can spare.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HistoryId(NonZeroU32);

impl HistoryId {
    pub(crate) fn of(seed: &[u8]) -> Self {
        let Digest([a, b, c, ..]) = Digest::of(seed);
        Self::from_bits(u32::from_le_bytes([a, b, c, 0])).unwrap_or(Self(NonZeroU32::MIN))
    }

    pub(crate) fn from_bits(bits: u32) -> Option<Self> {
        NonZeroU32::new(bits).filter(|_| bits < 1 << 24).map(Self)
    }

    pub(crate) fn bits(self) -> u32 {
        self.0.get()
    }
}

/// The terms on which a shard's mirrors replace its members. The log continues, so it is no fork.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Handover {
    /// The config number of the members that are replaced.
    pub(crate) config: u32,
    /// The first view of the new members. It is far above any that the old ones reach, so edges prefer it.
    pub(crate) view: u64,
}

/// What the directory knows about the entries that a file may give up when it becomes a mirror.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorTerms {
    /// The shard's forks, oldest first.
    pub(crate) forks: Vec<ForkPlan>,
    /// For this many of the last forks, a rejoin saves what the old members have beyond them.
    pub(crate) saved_forks: usize,
    /// The config number of the last members that have completed a handover since the last fork.
    pub(crate) handed_over: Option<u32>,
}

impl MirrorTerms {
    /// The terms for the file with this checkpoint. It gives up lost entries only if a rejoin has settled it, and if it
    /// still has a state afterwards. Otherwise all old files could be empty at once, before any has fetched the new state.
    #[must_use]
    pub fn for_file(&self, checkpoint: &EntryHeader, is_settled: bool) -> Self {
        let keeps_state = self.forks.last().is_none_or(|plan| plan.keeps(checkpoint));
        let saved_forks = if is_settled && keeps_state { self.saved_forks } else { 0 };
        Self { saved_forks, ..self.clone() }
    }

    /// Whether a rejoin cuts the old members' files back, and so relies on the shard's new group.
    #[must_use]
    pub fn cuts_on_rejoin(&self) -> bool {
        self.saved_forks > 0
    }
}

/// The last entries of a log, which its file may not prove to be committed. Each is named by 64 bits of its digest.
/// The newest comes first, and zero stands for none.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogTail(pub [u64; PIPELINE_MAX]);

impl LogTail {
    pub(crate) fn of(descending: &[EntryHeader]) -> Self {
        Self(core::array::from_fn(|at| descending.get(at).map_or(0, Self::fingerprint)))
    }

    pub(crate) fn fingerprint(header: &EntryHeader) -> u64 {
        (header.digest().half() as u64).max(1)
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0[0] == 0
    }

    pub(crate) fn ends_with(&self, header: &EntryHeader) -> bool {
        self.0[0] == Self::fingerprint(header)
    }
}

/// What a fork of one data file would keep.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Survivor {
    pub replica: ReplicaId,
    /// The highest replica id that it knows, which shows the forks that it has been through.
    pub highest: ReplicaId,
    /// The view, op and time in Unix nanoseconds of its last intact entry.
    pub view: u64,
    pub head: u64,
    pub time: u64,
    /// The last op that it knows to be committed. The shard may have replaced later ones.
    pub committed: u64,
    #[doc(hidden)]
    pub tail: LogTail,
}

impl Survivor {
    /// The better source has the higher rank. `earlier` are the shard's forks so far.
    #[must_use]
    pub fn rank(&self, earlier: &[ForkPlan]) -> impl Ord + use<> {
        (self.extent(earlier), self.committed)
    }

    /// How far its log reaches, whatever it knows to be committed.
    #[doc(hidden)]
    #[must_use]
    pub fn extent(&self, earlier: &[ForkPlan]) -> impl Ord + use<> {
        (self.forks_passed(earlier), self.view, self.head)
    }

    /// The number of forks up to the last one whose log it has. A new member that is still fetching the entries before
    /// its fork has less than the files that the fork has left behind.
    pub(crate) fn forks_passed(&self, forks: &[ForkPlan]) -> usize {
        let has_passed = |plan: &ForkPlan| plan.first <= self.highest && plan.fork.op <= self.head;
        forks.iter().rposition(has_passed).map_or(0, |at| at + 1)
    }

    /// The last op that it certainly shares with the log that these forks have led to.
    pub(crate) fn last_shared_op(&self, forks: &[ForkPlan]) -> u64 {
        let missed = forks.iter().filter(|plan| plan.first > self.highest);
        missed.map(|plan| plan.fork.op).fold(self.committed, u64::min)
    }
}

/// A fork, and the group that it creates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ForkPlan {
    pub fork: Fork,
    /// The replica whose file is forked. `None` for a file that was made from a backup, and `first` if the shard
    /// restarts empty.
    pub source: Option<ReplicaId>,
    /// The id that this file gets. The other replicas have the following ids, and fetch the state from it.
    pub first: ReplicaId,
    pub replicas: u8,
    /// The end of the source's log, if the fork keeps entries after its op. A promotion names the entry of its op.
    #[doc(hidden)]
    pub tail: LogTail,
}

impl ForkPlan {
    /// Plans the fork of a survivor. `highest` is the highest replica id known to be used, and `earlier` are the shard's
    /// forks so far. `None` if no ids are left.
    #[must_use]
    pub fn new(
        (shard, id): (ShardId, ClusterId),
        survivor: &Survivor,
        highest: ReplicaId,
        replicas: u8,
        earlier: &[Self],
    ) -> Option<Self> {
        let op = survivor.last_shared_op(earlier);
        let unused = highest.max(survivor.highest).0.checked_add(ID_STRIDE / 2)?;
        let first = ReplicaId(unused.checked_next_multiple_of(ID_STRIDE)?);
        Self::from_parts(Fork { shard, op, id }, Some(survivor.replica), first, replicas.into())
    }

    /// `None` if no group can have these ids.
    #[must_use]
    pub fn from_parts(
        fork: Fork,
        source: Option<ReplicaId>,
        first: ReplicaId,
        replicas: usize,
    ) -> Option<Self> {
        let replicas = replicas.try_into().ok()?;
        Some(Self { fork, source, first, replicas, tail: LogTail::default() }).filter(Self::is_valid)
    }

    /// Whether the new group begins without any data.
    #[doc(hidden)]
    #[must_use]
    pub fn restarts_empty(&self) -> bool {
        self.source == Some(self.first)
    }

    /// The members with which the first file of an empty restart is formatted: its only voter, and `replicas` in all.
    #[doc(hidden)]
    #[must_use]
    pub fn empty_members(&self, replicas: u8) -> Members {
        let mut members = Members::forked(self.first, replicas, 1);
        members.history = Some(self.fork.history());
        members
    }

    /// Whether the fork keeps this entry of the log before it.
    pub(crate) fn keeps(&self, header: &EntryHeader) -> bool {
        header.op.get() <= self.fork.op || self.tail.0.contains(&LogTail::fingerprint(header))
    }

    /// Whether this survivor has the shard's history up to the fork's op. A file that has missed one of the shard's earlier
    /// `forks` has other entries from there on.
    #[doc(hidden)]
    #[must_use]
    pub fn fits(&self, survivor: &Survivor, forks: &[Self]) -> bool {
        let mut missed = forks.iter().filter(|plan| survivor.highest < plan.first && plan.first < self.first);
        survivor.head >= self.fork.op && missed.all(|plan| plan.fork.op >= self.fork.op)
    }

    pub(crate) fn is_valid(&self) -> bool {
        (1..MEMBERS_MAX).contains(&self.replicas.into())
            && self.first.0.checked_add(self.replicas.into()).is_some()
    }

    /// The ids of the new group.
    pub fn ids(&self) -> impl Iterator<Item = ReplicaId> + use<> {
        (self.first.0..=u16::MAX).take(self.replicas.into()).map(ReplicaId)
    }
}

/// A point from which a shard's log continues in a new replication group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fork {
    pub shard: ShardId,
    /// The last op that is certainly the same before and after the fork. Some later ones may have been kept too.
    pub op: u64,
    /// The cluster id that clients see from this fork on. No other fork has it.
    pub id: ClusterId,
}

impl Fork {
    pub(crate) fn history(&self) -> HistoryId {
        HistoryId::of(&self.id.0.to_le_bytes())
    }

    #[must_use]
    pub fn new(shard: ShardId, op: u64, id: ClusterId) -> Self {
        Self { shard, op, id }
    }
}

/// What tells the entries that a fork has kept from those that were written after it.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ForkPoint {
    /// The last op that was certainly kept.
    pub op: u64,
    /// The last op that may have been kept.
    pub last_kept: u64,
    /// Unix nanoseconds after every command that was kept, and before every new one.
    pub time: u64,
}

impl ForkPoint {
    /// A command's time is its op's timestamp plus its index, which is below this.
    pub(crate) const INDEX_MAX: u64 = 1 << 16;

    /// The fork of a promotion, whose op has this timestamp.
    #[must_use]
    pub fn exact(op: u64, timestamp: u64) -> Self {
        Self { op, last_kept: op, time: timestamp.saturating_add(Self::INDEX_MAX) }
    }

    /// The fork of a recovery that was ordered at this time. It also keeps the ops that were in flight.
    #[must_use]
    pub fn recovered(op: u64, unix_seconds: u64) -> Self {
        Self {
            op,
            last_kept: op.saturating_add(PIPELINE_MAX as u64),
            time: unix_seconds.saturating_mul(1_000_000_000),
        }
    }

    /// The earliest of a shard's forks that a file has missed.
    #[must_use]
    pub fn missed_by(survivor: &Survivor, forks: &[(ForkPlan, Self)]) -> Option<Self> {
        let missed = forks.iter().filter(|(plan, _)| plan.first > survivor.highest);
        // A mirror can have learned the new ids before it found that it was ahead.
        missed.min_by_key(|(_, point)| point.op).or(forks.last()).map(|(_, point)| *point)
    }

    /// The timestamp of the fork's op, if it is known.
    pub(crate) fn exact_time(&self) -> Option<u64> {
        (self.op == self.last_kept).then(|| self.time.saturating_sub(Self::INDEX_MAX))
    }

    /// Whether an entry of the current log is from before the fork.
    pub(crate) fn has_kept(&self, op: u64, time: u64) -> bool {
        op <= self.op || (op <= self.last_kept && time <= self.time)
    }
}

/// All forks of a cluster, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage(Vec<Fork>);

impl FromIterator<Fork> for Lineage {
    fn from_iter<I: IntoIterator<Item = Fork>>(forks: I) -> Self {
        Self(forks.into_iter().collect())
    }
}

impl Lineage {
    #[must_use]
    pub fn forks(&self) -> &[Fork] {
        &self.0
    }

    /// The id that clients see of the cluster `base`.
    #[must_use]
    pub fn cluster(&self, base: ClusterId) -> ClusterId {
        self.0.last().map_or(base, |fork| fork.id)
    }

    /// The lowest op of the forks since the id `seen` that a split's source had before it.
    pub(crate) fn before_split(&self, seen: ClusterId, split: &super::splits::Split) -> Option<u64> {
        let known = self.0.iter().position(|fork| fork.id == seen);
        let earlier =
            self.0.iter().enumerate().filter(|(_, fork)| fork.shard == split.from).take(split.forks as usize);
        earlier.filter(|(at, _)| Some(*at) > known).map(|(_, fork)| fork.op).min()
    }

    /// The lowest fork op of each shard that has forked since clients saw the id `seen`. `None` if they never did.
    #[must_use]
    pub fn since(&self, base: ClusterId, seen: ClusterId) -> Option<BTreeMap<ShardId, u64>> {
        let known = if seen == base { 0 } else { self.0.iter().position(|fork| fork.id == seen)? + 1 };
        let mut ops = BTreeMap::new();
        for fork in &self.0[known..] {
            let op = ops.entry(fork.shard).or_insert(fork.op);
            *op = fork.op.min(*op);
        }
        Some(ops)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::splits::Split;
    use crate::types::TenantId;

    #[test]
    fn a_new_shard_inherits_the_unseen_forks_that_its_source_had_before_the_split() {
        let forks = [(10, 1), (20, 2), (5, 3)].map(|(op, id)| Fork::new(ShardId(1), op, ClusterId(id)));
        let lineage = Lineage(forks.into());
        let split =
            Split { tenant: TenantId(1), from: ShardId(1), to: ShardId(2), span: (0, 1), op: 30, forks: 2 };

        let lowest_since = |seen| lineage.before_split(ClusterId(seen), &split);
        assert_eq!([9, 1, 2, 3].map(lowest_since), [Some(10), Some(20), None, None]);
    }
}
