//! The mirrors of a split: they are the replicas of the new shard, and copy the source's log up to its fence.
//!
//! Invariant: the source gives them no entry and no checkpoint from after the fence. So all of them have the same log when
//! they begin to vote, without any agreement among them.

use crate::machine::Machine;
use crate::shard::membership::Members;
use crate::types::{Address, ReplicaId, ShardId};
use crate::vsr::replica::{Replica, Status};

/// A replica of the other shard is known by its id with this bit.
pub(crate) const RELATIVE: u16 = 1 << 15;

impl<M: Machine> Replica<M> {
    pub(super) fn is_relative(&self, id: ReplicaId) -> bool {
        id.0 >= RELATIVE && self.mirroring.copies.relatives.contains(&id)
    }

    pub(in crate::vsr) fn peer(&self, replica: ReplicaId) -> Address {
        if self.is_relative(replica) {
            return Address::Replica {
                shard: self.mirroring.copies.other,
                replica: ReplicaId(replica.0 - RELATIVE),
            };
        }
        Address::Replica { shard: self.config.shard, replica }
    }

    /// The id by which a replica of any shard is known here.
    pub(super) fn copy_at(&self, shard: ShardId, replica: ReplicaId) -> Option<ReplicaId> {
        let id = ReplicaId(replica.0 | if shard == self.config.shard { 0 } else { RELATIVE });
        (self.mirroring.copies.has(id) && self.peer(id) == Address::Replica { shard, replica }).then_some(id)
    }

    /// The last op that another copy may get.
    pub(in crate::vsr) fn shared_with(&self, id: ReplicaId) -> u64 {
        match self.is_relative(id) {
            false => u64::MAX,
            true if self.status == Status::Recovering || self.state_lost => 0,
            true => self.machine.fence_of(self.mirroring.copies.other).unwrap_or(self.commit_min()),
        }
    }

    /// Whether the state is still that of the shard from which this one was split.
    pub(super) fn has_inherited_state(&self) -> bool {
        self.applied.header().shard != self.config.shard.0
    }

    /// The first members of a new shard, once this one of them has reached the fence.
    pub(super) fn founding_members(&self, config: u32) -> Option<Members> {
        let has_fence = !self.has_inherited_state() || self.machine.fence_of(self.config.shard).is_some();
        let mut members = Members::unknown().handed_to(&self.mirroring.copies.founders)?;
        members.number = config + 1;
        (has_fence && self.commit_min() > 0).then_some(members)
    }

    /// Whether a majority of the new shard's replicas is close behind, and knows its first view.
    pub(crate) fn is_branch_ready(&self, view: u64) -> bool {
        let ready = self
            .mirroring
            .followers
            .iter()
            .filter(|it| self.is_relative(it.id) && it.is_ready_for(view, self.now.mono));
        2 * ready.count() > self.mirroring.copies.relatives.len()
    }
}
