//! The decision whether a node may be drained.

use tigerchat_core::directory::{Condition, MirrorReport, NodeReport, ReplicaReport};
use tigerchat_core::types::ShardId;

use super::protocol::NodeStatus;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unsafe {
    #[error(
        "a quorum needs {needed} voters, and without this node {left} would be caught up and not drained"
    )]
    Quorum { left: usize, needed: usize },
    #[error("no other edge is ready to take its clients")]
    LastEdge,
    #[error("its replica does not know the shard's members yet")]
    MembersUnknown,
    #[error("shard {} has no leader", .0.0)]
    NoLeader(ShardId),
    #[error("shard {}: {}", .0.0, .1)]
    Shard(ShardId, Box<Self>),
}

/// The voters among `others` that can take over.
pub(crate) fn successors(own: &NodeStatus, others: &[NodeStatus]) -> Vec<u16> {
    let voters = own.replica.as_ref().map_or(&[][..], |replica| &replica.voters);
    let staying =
        others.iter().filter(|other| !other.is_leaving()).filter_map(|other| other.replica.as_ref());
    staying
        .filter(|replica| replica.is_caught_up() && voters.contains(&replica.id))
        .map(|replica| replica.id)
        .collect()
}

/// Checks that the cluster keeps serving if the node stops. `others` are the nodes that answered.
pub(crate) fn check(own: &NodeStatus, others: &[NodeStatus]) -> Result<(), Unsafe> {
    if let Some(replica) = &own.replica {
        let (left, needed) = (successors(own, others).len(), replica.quorum);
        if replica.voters.is_empty() {
            return Err(Unsafe::MembersUnknown);
        }
        if replica.voters.contains(&replica.id) && left < needed {
            return Err(Unsafe::Quorum { left, needed });
        }
    }
    check_edge(own, others)
}

/// The same in a cluster with a directory, for every shard of which the node has a replica.
pub(crate) fn check_shards(own: &NodeStatus, others: &[NodeStatus]) -> Result<(), Unsafe> {
    let ours = own.decode_report().unwrap_or_default().replicas;
    let reports: Vec<(bool, NodeReport)> =
        others.iter().filter_map(|other| Some((!other.is_leaving(), other.decode_report()?))).collect();
    let theirs = || reports.iter().flat_map(|(stays, report)| report.replicas.iter().map(|it| (*stays, it)));
    for &ReplicaReport { shard, id, .. } in ours.iter().filter(|it| MirrorReport::of(it).is_none()) {
        let leaders =
            theirs().map(|(_, it)| it).chain(&ours).filter(|it| it.shard == shard && it.leads_for.is_some());
        let leader = leaders.max_by_key(|it| it.view).ok_or(Unsafe::NoLeader(shard))?;
        let counts = |it: &ReplicaReport| {
            (it.shard, it.condition) == (shard, Condition::Serving)
                && leader.voters.contains(&it.id)
                && leader.caught_up.contains(&it.id)
        };
        let (left, needed) =
            (theirs().filter(|(stays, it)| *stays && counts(it)).count(), leader.quorum.into());
        if leader.voters.contains(&id) && left < needed {
            return Err(Unsafe::Shard(shard, Box::new(Unsafe::Quorum { left, needed })));
        }
    }
    check_edge(own, others)
}

fn check_edge(own: &NodeStatus, others: &[NodeStatus]) -> Result<(), Unsafe> {
    let serves = |node: &NodeStatus| !node.is_leaving() && node.edge.as_ref().is_some_and(|edge| edge.ready);
    if own.edge.is_some() && !others.iter().any(serves) { Err(Unsafe::LastEdge) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use tigerchat_core::types::ReplicaId;

    use super::*;
    use crate::control::protocol::{EdgeStatus, ReplicaStatus};

    fn node(id: u16, voters: u16) -> NodeStatus {
        let (quorum, voters) = (usize::from(voters / 2 + 1), (0..voters).collect());
        let replica = ReplicaStatus { id, in_service: true, voters, quorum, ..ReplicaStatus::default() };
        let edge = EdgeStatus { ready: true, ..EdgeStatus::default() };
        NodeStatus { replica: Some(replica), edge: Some(edge), ..NodeStatus::default() }
    }

    #[test]
    fn only_voters_that_are_caught_up_and_stay_count_toward_the_quorum() {
        assert_eq!(check(&node(0, 3), &[node(1, 3), node(2, 3)]), Ok(()));
        let changes: [fn(&mut NodeStatus); 6] = [
            |node| node.draining = true,
            |node| node.stopping = true,
            |node| node.replica = None,
            |node| node.replica.as_mut().unwrap().in_service = false,
            |node| node.replica.as_mut().unwrap().lag = 10_000,
            |node| node.replica.as_mut().unwrap().id = 7,
        ];
        for change in changes {
            let mut third = node(2, 3);
            change(&mut third);
            assert_eq!(check(&node(0, 3), &[node(1, 3), third]), Err(Unsafe::Quorum { left: 1, needed: 2 }));
        }
    }

    #[test]
    fn five_voters_spare_two_and_a_standby_is_always_spare() {
        assert_eq!(check(&node(0, 5), &[node(1, 5), node(2, 5), node(3, 5)]), Ok(()));
        assert_eq!(check(&node(0, 5), &[node(1, 5), node(2, 5)]), Err(Unsafe::Quorum { left: 2, needed: 3 }));
        assert_eq!(check(&node(0, 1), &[]), Err(Unsafe::Quorum { left: 0, needed: 1 }));
        assert_eq!(check(&node(3, 3), &[node(1, 3)]), Ok(()));
    }

    /// A node with the replica `id` of each of these shards. Replica 0 leads, and sees all three as caught up.
    fn host(id: u16, shards: &[u32]) -> NodeStatus {
        let all: Vec<ReplicaId> = (0..3).map(ReplicaId).collect();
        let replica = |shard: &u32| ReplicaReport {
            shard: ShardId(*shard),
            id: ReplicaId(id),
            condition: Condition::Serving,
            leads_for: (id == 0).then(Default::default),
            voters: all.clone(),
            caught_up: all.clone(),
            quorum: 2,
            ..ReplicaReport::default()
        };
        let report = NodeReport { replicas: shards.iter().map(replica).collect(), ..NodeReport::default() };
        NodeStatus { report: Some(data_encoding::BASE64.encode(&report.encode())), ..node(id, 3) }
    }

    #[test]
    fn with_a_directory_every_shard_of_the_node_must_keep_its_quorum() {
        let lacks =
            |shard| Err(Unsafe::Shard(ShardId(shard), Box::new(Unsafe::Quorum { left: 1, needed: 2 })));
        let (leader, own) = (host(0, &[0, 1, 2]), host(1, &[0, 2]));
        assert_eq!(check_shards(&own, &[leader.clone(), host(2, &[0]), host(2, &[2])]), Ok(()));
        assert_eq!(check_shards(&own, &[leader.clone(), host(2, &[0, 1])]), lacks(2));
        assert_eq!(
            check_shards(&own, &[leader, NodeStatus { draining: true, ..host(2, &[0, 2]) }]),
            lacks(0)
        );
        assert_eq!(check_shards(&own, &[host(2, &[0, 2])]), Err(Unsafe::NoLeader(ShardId(0))));
    }

    #[test]
    fn the_last_edge_stays() {
        let edge = NodeStatus { replica: None, ..node(0, 3) };
        assert_eq!(check(&edge, &[NodeStatus { edge: None, ..node(1, 3) }]), Err(Unsafe::LastEdge));
        assert_eq!(check(&edge, &[node(1, 3)]), Ok(()));
    }
}
