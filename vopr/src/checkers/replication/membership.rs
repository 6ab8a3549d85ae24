//! The `membership` checker (I08, I29, H57). Each config number has one member list, quorums of consecutive
//! configurations intersect, ids are not reused, and no replica returns to an older configuration.
//! A handover instead replaces all members with replicas of which a majority has run as mirrors.

use std::collections::{BTreeMap, BTreeSet};

use io_sim::observe::history::{Observation, Violation, What};
use tigerchat_core::shard::membership::Members;
use tigerchat_core::types::ReplicaId;

use crate::checkers::{Checker, violated};

const NAME: &str = "membership";

#[derive(Debug, Default)]
pub struct Membership {
    chain: BTreeMap<u32, Members>,
    /// The highest config number that each replica has adopted.
    adopted: BTreeMap<ReplicaId, u32>,
    /// The replicas that have begun again without a vote, as every mirror does.
    replaced: BTreeSet<ReplicaId>,
}

impl Checker for Membership {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        if let What::Replaced { replica } = seen.what {
            self.adopted.remove(&replica);
            self.replaced.insert(replica);
        }
        let What::Members { replica, members } = &seen.what else { return Ok(()) };
        let (id, number) = (replica.0, members.number);
        let before = self.adopted.insert(*replica, number);
        if let Some(before) = before.filter(|before| *before > number) {
            return violated(NAME, format!("replica {id} went back from configuration {before} to {number}"));
        }
        if let Some(known) = self.chain.get(&number) {
            return if encoded(known) == encoded(members) {
                Ok(())
            } else {
                violated(
                    NAME,
                    format!(
                        "replica {id} has a different configuration {number}: {members:?}, expected {known:?}"
                    ),
                )
            };
        }
        self.chain.insert(number, members.clone());
        let neighbours = [number.checked_sub(1).map(|before| (before, number)), Some((number, number + 1))];
        neighbours.into_iter().flatten().try_for_each(|(one, next)| self.follow(one, next))
    }
}

impl Membership {
    fn follow(&self, one: u32, next: u32) -> Result<(), Violation> {
        let (Some(one), Some(next)) = (self.chain.get(&one), self.chain.get(&next)) else { return Ok(()) };
        let mirrors = next.ids().filter(|id| self.replaced.contains(id)).count();
        if next.ids().all(|id| one.get(id).is_none()) && 2 * mirrors > next.ids().count() {
            return Ok(());
        }

        let number = next.number;
        let returned = next.ids().find(|id| *id <= one.highest && one.get(*id).is_none());
        if let Some(id) = returned {
            return violated(NAME, format!("replica {} reappeared in configuration {number}", id.0));
        }
        if !share_voters(one, next) {
            return violated(
                NAME,
                format!("configuration {number} has a quorum disjoint from one of its predecessor"),
            );
        }
        Ok(())
    }
}

/// A configuration without the id of its history, which a replica learns later and under the same number.
fn encoded(members: &Members) -> Vec<u8> {
    let mut bytes = Vec::new();
    members.encode(&mut bytes);
    bytes
}

/// Whether the quorums of two configurations intersect, by enumerating all pairs that must.
fn share_voters(one: &Members, next: &Members) -> bool {
    let all: Vec<ReplicaId> = one.voters().chain(next.voters().filter(|id| !one.is_voter(*id))).collect();
    let sets = |members: &Members, size: u8| -> Vec<u32> {
        (0_u32..1 << all.len())
            .filter(|set| set.count_ones() == u32::from(size))
            .filter(|set| (0..all.len()).all(|at| set >> at & 1 == 0 || members.is_voter(all[at])))
            .collect()
    };
    let (a, b) = (one.quorums(), next.quorums());
    let pairs =
        [(a.replication, b.view_change), (a.view_change, b.replication), (a.view_change, b.view_change)];
    pairs.into_iter().all(|(mine, other)| {
        let others = sets(next, other);
        sets(one, mine).iter().all(|mine| others.iter().all(|other| mine & other != 0))
    })
}

#[cfg(test)]
mod tests {
    use tigerchat_core::shard::membership::Change;

    use super::*;
    use crate::checkers::testing::Case;

    fn acts(replica: u16, members: &Members) -> What {
        What::Members { replica: ReplicaId(replica), members: members.clone() }
    }

    fn after(members: &Members, change: &Change) -> Members {
        members.after(change, ReplicaId(0), 0).unwrap()
    }

    #[test]
    fn h57_two_member_lists_with_one_config_number_are_found() {
        let mut case = Case::valid();
        let first = Members::first(3, 2).unwrap();
        case.push(acts(0, &after(&first, &Change::Remove { id: ReplicaId(2) })));
        case.push(acts(1, &after(&first, &Change::Remove { id: ReplicaId(1) })));
        case.violates::<Membership>("replica 1 has a different configuration 1");
    }

    #[test]
    fn h57_disjoint_quorums_are_found() {
        let mut other = Members::first(3, 2).unwrap();
        other = after(&other, &Change::Replace { lost: ReplicaId(2), id: ReplicaId(3), address: vec![] });
        other = after(&other, &Change::Promote { id: ReplicaId(3) });
        other.number = 1;
        let mut case = Case::valid();
        case.push(acts(0, &other));
        case.violates::<Membership>("configuration 1 has a quorum disjoint from one of its predecessor");
    }

    #[test]
    fn a_reused_id_is_found() {
        let mut case = Case::valid();
        let mut first = Members::first(3, 2).unwrap();
        case.push(acts(0, &after(&first, &Change::Remove { id: ReplicaId(2) })));
        first.number = 2;
        case.push(acts(1, &first));
        case.violates::<Membership>("replica 2 reappeared in configuration 2");
    }

    #[test]
    fn a_replica_that_reverts_its_configuration_is_found() {
        let mut case = Case::valid();
        let first = Members::first(3, 2).unwrap();
        case.push(acts(0, &after(&first, &Change::Remove { id: ReplicaId(2) })));
        case.push(acts(0, &first));
        case.violates::<Membership>("replica 0 went back from configuration 1 to 0");
    }
}
