//! The changes of membership with which a primary follows its shard's placement.
//!
//! Invariant: a new replica votes before an old one leaves (H57), unless both are on one node. Four voters tolerate only one
//! fault, so a node with two votes would stop the shard with one bad disk.

use alloc::vec::Vec;

use super::state::{Directory, ShardEntry};
use crate::chat::Chat;
use crate::io::Effects;
use crate::shard::membership::{Change, Members};
use crate::types::{Now, ReplicaId};
use crate::vsr::replica::Replica;

/// Takes the next step from the membership toward the placement.
pub(super) fn change_members(
    now: Now,
    directory: &Directory,
    wanted: &ShardEntry,
    replica: &mut Replica<Chat>,
    effects: &mut Effects,
) {
    let comparison = Comparison {
        wanted,
        members: replica.members(),
        primary: replica.config().replica,
        is_caught_up: &|id| replica.is_caught_up(id),
        can_cancel: directory.is_extended(),
    };
    let changes = comparison.changes();
    let successor = comparison.successor();

    let has_changed = changes.iter().flatten().any(|change| replica.change_members(now, change).is_ok());
    if !has_changed && successor.is_some() {
        // If it is refused, the next tick tries again.
        let _ = replica.hand_over(now, successor, effects);
    }
}

/// A shard's placement, and its members as the primary sees them.
struct Comparison<'a> {
    wanted: &'a ShardEntry,
    members: &'a Members,
    primary: ReplicaId,
    is_caught_up: &'a dyn Fn(ReplicaId) -> bool,
    /// The balancer can take a move back.
    can_cancel: bool,
}

impl Comparison<'_> {
    /// The changes that are due, the most urgent first.
    fn changes(&self) -> [Option<Change>; 5] {
        let unwanted = self.members.ids().find(|id| !self.members.is_voter(*id) && self.is_leaving(*id));
        let new = self.staying().find(|id| *id > self.members.highest);
        let surplus = self.surplus_voter().filter(|id| *id != self.primary);
        let promoted = self.ready_standbys().find(|id| !self.has_surplus() && self.may_vote(*id));

        let mut replaced = self.ready_standbys().filter_map(|id| self.other_voter_on_node_of(id));
        let lost = replaced.find(|id| self.is_leaving(*id) && !(self.is_caught_up)(*id));

        [
            unwanted.map(|id| Change::Remove { id }),
            new.map(|id| Change::Standby { id, address: Vec::new() }),
            surplus.map(|id| Change::Remove { id }),
            promoted.map(|id| Change::Promote { id }),
            lost.map(|id| Change::Remove { id }),
        ]
    }

    /// The next primary, if this one is the voter that must leave.
    fn successor(&self) -> Option<ReplicaId> {
        if self.surplus_voter() != Some(self.primary) {
            return None;
        }
        self.staying().find(|id| self.members.is_voter(*id) && (self.is_caught_up)(*id))
    }

    fn staying(&self) -> impl Iterator<Item = ReplicaId> {
        self.wanted.staying().map(|placed| placed.id)
    }

    fn is_leaving(&self, id: ReplicaId) -> bool {
        // A member above the highest id comes from a newer directory.
        self.wanted.replica(id).map_or(id <= self.wanted.highest, |placed| placed.is_leaving)
    }

    fn has_surplus(&self) -> bool {
        self.members.voters().count() > self.staying().count()
    }

    /// The voter that leaves next, if there are too many.
    fn surplus_voter(&self) -> Option<ReplicaId> {
        let leaving = self.members.voters().filter(|id| self.has_surplus() && self.is_leaving(*id));
        leaving.min_by_key(|id| {
            let has_own_node = self.other_voter_on_node_of(*id).is_none();
            ((self.is_caught_up)(*id), has_own_node, *id == self.primary)
        })
    }

    /// The standbys that are wanted as voters, and have caught up.
    fn ready_standbys(&self) -> impl Iterator<Item = ReplicaId> {
        self.staying().filter(|id| {
            self.members.get(*id).is_some() && !self.members.is_voter(*id) && (self.is_caught_up)(*id)
        })
    }

    /// A standby waits while its node has a voter. That voter is removed if it is lost, and otherwise the balancer keeps it.
    fn may_vote(&self, standby: ReplicaId) -> bool {
        let voter = self.other_voter_on_node_of(standby);
        voter.is_none_or(|voter| !self.can_cancel && (self.is_caught_up)(voter))
    }

    fn other_voter_on_node_of(&self, id: ReplicaId) -> Option<ReplicaId> {
        let node_of = |id| self.wanted.replica(id).map(|placed| placed.node);
        self.members.voters().find(|other| *other != id && node_of(*other) == node_of(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::testing::cluster;
    use crate::directory::{Change as DirectoryChange, NodeId};
    use crate::types::ShardId;

    const OLD: ReplicaId = ReplicaId(2);

    /// The voters after each change, when the replica of node 2 moves to `node`.
    fn voters_during_move(node: u16, is_old_lost: bool) -> Vec<Vec<u16>> {
        let shard = ShardId(1);
        let (mut directory, _) = cluster(&["", "", "", ""], 1);
        directory.apply(&DirectoryChange::Move { shard, replica: OLD, to: NodeId(node) }).unwrap();

        let mut members = Members::first(3, 2).unwrap();
        let mut seen = Vec::new();
        loop {
            let comparison = Comparison {
                wanted: &directory.shards[&shard],
                members: &members,
                primary: ReplicaId(0),
                is_caught_up: &|id| id != OLD || !is_old_lost,
                can_cancel: true,
            };
            let Some(change) = comparison.changes().into_iter().flatten().next() else { return seen };

            members = members.after(&change, ReplicaId(0), 0).unwrap();
            seen.push(members.voters().map(|id| id.0).collect());
        }
    }

    #[test]
    fn h57_a_replica_on_another_node_votes_before_the_old_one_leaves() {
        for is_old_lost in [false, true] {
            assert_eq!(voters_during_move(3, is_old_lost), [&[0, 1, 2][..], &[0, 1, 2, 3], &[0, 1, 3]]);
        }
    }

    #[test]
    fn h57_a_lost_voter_leaves_before_its_replacement_on_the_same_node_votes() {
        assert_eq!(voters_during_move(2, true), [&[0, 1, 2][..], &[0, 1], &[0, 1, 3]]);
    }

    #[test]
    fn h57_a_voter_that_works_is_not_given_up_for_a_replica_on_its_node() {
        assert_eq!(voters_during_move(2, false), [[0, 1, 2]]);
    }
}
