//! Tests of membership changes, one scenario each (H57, H23, I08, I29).

use std::time::Duration;

use crate::support::cluster::{Cluster, message_of, replica};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::io::Fatal;
use tigerchat_core::shard::membership::{Change, Members, Role};
use tigerchat_core::store::layout::SUPERBLOCK_ZONE;
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::types::ReplicaId;
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::wire::flags::query::LINEARIZABLE;
use tigerchat_core::wire::frame::Command;

const MOMENT: Duration = Duration::from_millis(100);
const LONG: Duration = Duration::from_secs(3);

fn ready(replicas: u8) -> Cluster {
    let mut cluster = Cluster::new(replicas).with_room();
    publish(&mut cluster, 1);
    cluster.pass(MOMENT);
    cluster
}

/// Publishes, in a new session if need be.
fn publish(cluster: &mut Cluster, number: u64) {
    for _ in 0..20 {
        if cluster.publish(number).is_some_and(|outcome| outcome.error.is_none()) {
            return;
        }
        cluster.pass(MOMENT);
        if cluster.primary().is_some() {
            cluster.register();
        }
    }
    panic!("message {number} is never acknowledged");
}

fn standby(id: ReplicaId) -> Change {
    Change::Standby { id, address: Vec::new() }
}

fn replace(lost: u16, id: ReplicaId) -> Change {
    Change::Replace { lost: ReplicaId(lost), id, address: Vec::new() }
}

fn members(cluster: &Cluster) -> &Members {
    cluster.replica(cluster.primary().expect("a primary")).members()
}

fn voters(cluster: &Cluster) -> Vec<u16> {
    let mut voters: Vec<u16> = members(cluster).voters().map(|id| id.0).collect();
    voters.sort_unstable();
    voters
}

/// Asserts that all running members have the same membership, log and state.
fn assert_agree(cluster: &Cluster) {
    let all = members(cluster);
    let up = all.ids().map(|id| usize::from(id.0)).filter(|at| cluster.nodes[*at].is_some());
    let primary = cluster.primary().unwrap();
    for at in up {
        assert_eq!(cluster.replica(at).members(), all, "replica {at}");
        assert!(cluster.state(at) == cluster.state(primary), "replica {at}");
    }
}

#[test]
fn h57_a_standby_replicates_outside_quorums_and_is_promoted() {
    let mut cluster = ready(3);
    let id = cluster.join();
    assert_eq!(cluster.view(3).status, Status::Recovering, "it does not know the shard yet");
    assert_eq!(cluster.change(&standby(id)), None);
    publish(&mut cluster, 2);
    cluster.pass(MOMENT);
    assert_eq!(voters(&cluster), [0, 1, 2]);
    assert_eq!(cluster.view(3).commit, cluster.view(0).commit);
    assert_agree(&cluster);
    // Two of three voters are down, and the standby does not count toward a quorum.
    cluster.crash(1);
    cluster.crash(2);
    cluster.pass(LONG);
    assert_eq!(cluster.publish(3), None);
    cluster.start(1);
    cluster.start(2);
    cluster.pass(LONG);
    let view = members(&cluster).number;
    assert_eq!(cluster.change(&Change::Promote { id }), None);
    assert_eq!((voters(&cluster), members(&cluster).number), (vec![0, 1, 2, 3], view + 1));
    assert_eq!(members(&cluster).quorums().replication, 3);
    publish(&mut cluster, 4);
    cluster.pass(MOMENT);
    assert_agree(&cluster);
}

/// Two replicas are lost, and one of their two replacements never starts.
#[test]
fn an_absent_successor_blocks_no_other() {
    let mut cluster = ready(5);
    let (never, comes) = (cluster.join(), cluster.join());
    cluster.crash(usize::from(never.0));
    for (lost, id) in [(3, never), (4, comes)] {
        cluster.crash(usize::from(lost));
        assert_eq!(cluster.change(&replace(lost, id)), None);
    }
    cluster.pass(LONG);
    assert_eq!(voters(&cluster), [0, 1, 2, comes.0]);
}

/// A standby has never voted in any view, so a membership change is no reason for it to leave the current one.
#[test]
fn h57_a_membership_change_does_not_mislead_a_joining_standby() {
    let mut cluster = ready(3);
    cluster.crash(0);
    cluster.pass(LONG);
    cluster.start(0);
    for number in 2..100 {
        publish(&mut cluster, number);
    }
    let view = cluster.view(1).view;
    let id = cluster.join();
    // It starts with a state transfer, which is held up for now.
    cluster.lost = vec![Command::Block];
    assert_eq!(cluster.change(&standby(id)), None);
    cluster.pass(MOMENT);
    assert_eq!((cluster.view(3).status, cluster.view(3).view), (Status::ViewChange, view));
    assert_eq!(cluster.change(&standby(ReplicaId(4))), None);
    cluster.pass(MOMENT);
    assert_eq!(cluster.replica(3).members().number, members(&cluster).number);
    cluster.lost.clear();
    publish(&mut cluster, 100);
    cluster.pass(LONG);
    assert_eq!((cluster.view(3).status, cluster.view(3).view), (Status::Normal, view));
    assert!(cluster.state(3) == cluster.state(1));
}

#[test]
fn h57_a_change_costs_no_view_change() {
    let mut cluster = ready(3);
    let view = cluster.view(0).view;
    let id = cluster.join();
    assert_eq!(cluster.change(&standby(id)), None);
    assert_eq!(cluster.change(&Change::Promote { id }), None);
    let other = (cluster.primary().unwrap() + 1) % 3;
    assert_eq!(cluster.change(&Change::Remove { id: ReplicaId(u16::try_from(other).unwrap()) }), None);
    assert_eq!((cluster.view(0).view, members(&cluster).number), (view, 3));
    publish(&mut cluster, 2);
    assert_eq!(cluster.io[other].stopped, Some(Fatal::Removed));
}

#[test]
fn h23_a_lost_disk_is_replaced_while_the_shard_serves() {
    let mut cluster = ready(3);
    let lost = (cluster.primary().unwrap() + 1) % 3;
    cluster.crash(lost);
    publish(&mut cluster, 2);
    let id = cluster.join();
    assert_eq!(cluster.change(&replace(u16::try_from(lost).unwrap(), id)), None);
    for number in 3..60 {
        // The log wraps around, so the new replica needs a checkpoint.
        publish(&mut cluster, number);
        cluster.ping();
    }
    cluster.pass(LONG);
    assert!(members(&cluster).is_voter(id), "promoted as soon as it had caught up");
    assert_eq!(voters(&cluster).len(), 3);
    assert_agree(&cluster);
    // It now counts toward quorums, so another replica may fail.
    let primary = cluster.primary().unwrap();
    cluster.crash(primary);
    cluster.pass(LONG);
    publish(&mut cluster, 60);
    // If the lost replica returns, it learns that it was removed.
    cluster.start(lost);
    cluster.pass(LONG);
    assert_eq!(cluster.io[lost].stopped, Some(Fatal::Removed));
}

#[test]
fn h57_unsafe_changes_are_refused() {
    let mut one = ready(1);
    assert_eq!(one.change(&Change::Remove { id: ReplicaId(0) }), Some(ErrorCode::QuorumsUnsafe));
    assert_eq!(one.change(&replace(0, ReplicaId(1))), Some(ErrorCode::QuorumsUnsafe), "alone");

    let mut cluster = ready(3);
    let id = ReplicaId(3);
    assert_eq!(cluster.change(&Change::Promote { id }), Some(ErrorCode::ReplicaNotStandby));
    assert_eq!(cluster.change(&Change::Promote { id: ReplicaId(1) }), Some(ErrorCode::ReplicaNotStandby));
    assert_eq!(cluster.change(&Change::Remove { id }), Some(ErrorCode::ReplicaUnknown));
    assert_eq!(cluster.change(&standby(ReplicaId(2))), Some(ErrorCode::ReplicaIdUsed));
    // A standby that never started cannot be promoted.
    assert_eq!(cluster.change(&standby(id)), None);
    assert_eq!(cluster.change(&Change::Promote { id }), Some(ErrorCode::NotCaughtUp));
    assert_eq!(cluster.change(&Change::Remove { id }), None);
    assert_eq!(cluster.change(&standby(id)), Some(ErrorCode::ReplicaIdUsed), "not even by itself");
    // No voter may be removed unless a second one is healthy.
    let primary = cluster.primary().unwrap();
    let (down, left) = ((primary + 1) % 3, (primary + 2) % 3);
    cluster.crash(down);
    cluster.pass(LONG);
    let left = Change::Remove { id: ReplicaId(u16::try_from(left).unwrap()) };
    assert_eq!(cluster.change(&left), Some(ErrorCode::NoHealthyQuorum));
    publish(&mut cluster, 2);
}

#[test]
fn h57_changes_are_serialized_and_must_name_the_current_configuration() {
    let mut cluster = ready(3);
    assert_eq!(cluster.change(&standby(ReplicaId(3))), None);
    let primary = cluster.primary().unwrap();
    // The change cannot commit, so it stays in flight.
    let other = (primary + 1) % 3;
    let links: Vec<_> =
        (0..3).filter(|at| *at != primary).map(|at| (replica(at), replica(primary))).collect();
    publish(&mut cluster, 2);
    cluster.pass(MOMENT);
    cluster.cut.extend(&links);
    let change = Change::Remove { id: ReplicaId(u16::try_from(other).unwrap()) };
    let first = cluster.change_once(&change);
    assert_eq!(first, None);
    assert_eq!(cluster.change_once(&standby(ReplicaId(4))), Some(ErrorCode::ChangeInFlight));
    cluster.cut.clear();
    cluster.pass(LONG);
    assert_eq!(voters(&cluster).len(), 2, "what was accepted is done in the end, or its view ended");
}

#[test]
fn h57_a_primary_that_removes_itself_transfers_leadership() {
    let mut cluster = ready(3);
    let primary = cluster.primary().unwrap();
    assert_eq!(cluster.change(&Change::Remove { id: ReplicaId(u16::try_from(primary).unwrap()) }), None);
    cluster.pass(LONG);
    assert_eq!(cluster.io[primary].stopped, Some(Fatal::Removed));
    cluster.crash(primary);
    publish(&mut cluster, 2);
    assert_eq!(voters(&cluster).len(), 2);
    cluster.pass(MOMENT);
    assert_agree(&cluster);
}

#[test]
fn h57_members_survive_a_power_loss_and_reach_an_absent_replica() {
    let mut cluster = ready(3);
    let away = (cluster.primary().unwrap() + 1) % 3;
    cluster.crash(away);
    let id = cluster.join();
    assert_eq!(cluster.change(&standby(id)), None);
    assert_eq!(cluster.change(&Change::Promote { id }), None);
    for number in 2..60 {
        publish(&mut cluster, number);
        cluster.ping();
    }
    (0..4).for_each(|at| cluster.crash(at));
    (0..4).for_each(|at| cluster.start(at));
    cluster.pass(LONG);
    publish(&mut cluster, 60);
    cluster.pass(LONG);
    assert_eq!(voters(&cluster), [0, 1, 2, 3]);
    assert_agree(&cluster);
    assert_eq!(members(&cluster).get(id).map(|member| member.role), Some(Role::Voter));
}

#[test]
fn h57_a_change_that_its_proposer_never_committed_is_undone_or_done_by_the_next_primary() {
    // The proposer is cut off from both others, or its change still reaches one of them, and it crashes.
    for reaches in [false, true] {
        let mut cluster = ready(3);
        let id = cluster.join();
        assert_eq!(cluster.change(&standby(id)), None);
        publish(&mut cluster, 2);
        cluster.pass(MOMENT);
        let old = cluster.primary().unwrap();
        let others: Vec<usize> = (0..3).filter(|at| *at != old).collect();
        for other in others.iter().chain(&[3]) {
            cluster.cut.push((replica(*other), replica(old)));
            if !(reaches && *other == others[0]) {
                cluster.cut.push((replica(old), replica(*other)));
            }
        }
        assert_eq!(cluster.change_once(&Change::Promote { id }), None);
        cluster.crash(old);
        cluster.cut.clear();
        cluster.pass(LONG);
        publish(&mut cluster, 3);
        cluster.start(old);
        cluster.pass(LONG);
        assert_eq!(members(&cluster).is_voter(id), reaches);
        assert_agree(&cluster);
    }
}

#[test]
fn h05_the_only_voter_does_not_resume_its_view_before_standbys_that_saw_more_of_it() {
    let mut cluster = ready(1);
    let id = cluster.join();
    assert_eq!(cluster.change(&standby(id)), None);
    publish(&mut cluster, 2);
    cluster.pass(MOMENT);
    // Sent but not written: the standby has an entry that the only voter loses.
    cluster.number += 1;
    let mut bytes = Vec::new();
    message_of(cluster.key(9), "x").encode(&mut bytes).unwrap();
    cluster.post_request(tigerchat_core::wire::entry::RequestKind::Commands, &bytes);
    let (from, to, frame) = cluster.wire.pop_front().unwrap();
    cluster.deliver(from, to, frame);
    for (from, to, frame) in cluster.collect() {
        cluster.deliver(from, to, frame);
    }
    assert_eq!(cluster.view(1).op, cluster.view(0).op);
    cluster.crash(0);
    cluster.start(0);
    cluster.pass(MOMENT);
    cluster.number -= 1;
    publish(&mut cluster, 3);
    cluster.pass(LONG);
    assert_agree(&cluster);
}

/// A joining replica may receive a membership that does not include it yet. It waits for one that does.
#[test]
fn a_joining_replica_waits_for_a_configuration_that_lists_it() {
    let mut cluster = ready(3);
    let first = cluster.join();
    assert_eq!(cluster.change(&standby(first)), None);
    let second = cluster.join();
    let at = usize::from(second.0);
    let mut reported = Vec::new();
    members(&cluster).encode(&mut reported);
    let mut draft = cluster.io[at].pool.draft(reported.len()).expect("pool");
    draft.extend(&reported).unwrap();
    cluster.forge(0, at, Command::Members, |frame| frame.payload = Some(draft.seal()));
    cluster.pass(LONG);
    assert!(cluster.replica(at).members().is_unknown());
    assert_eq!(cluster.view(at).status, Status::Recovering);
    assert_eq!(cluster.change(&standby(second)), None);
    cluster.pass(LONG);
    assert!(cluster.replica(at).members().get(second).is_some());
    assert_eq!(cluster.view(at).status, Status::Normal);
}

/// The primary has committed a change and the others have adopted it, but its own superblock is not written
/// yet. It is partitioned together with a quorum of the old members, and the rest elect another primary. Its
/// answers would be stale.
#[test]
fn h48_no_linearizable_read_is_answered_during_a_reconfiguration() {
    let promote = |id: u16| Change::Promote { id: ReplicaId(id) };
    let remove = Change::Remove { id: ReplicaId(3) };
    for (replicas, change, with) in
        [(2, promote(2), vec![0]), (4, promote(4), vec![0, 1]), (4, remove, vec![0, 3])]
    {
        let mut cluster = ready(replicas);
        if let Change::Promote { id } = change {
            cluster.join();
            assert_eq!(cluster.change(&standby(id)), None);
        }
        assert!(cluster.is_answered(0, LINEARIZABLE));
        // The replica being removed does not adopt the change in time either.
        cluster.superblock_held = vec![0, 3].into_iter().filter(|at| *at == 0 || with.contains(at)).collect();
        assert_eq!(cluster.change(&change), None);
        cluster.pass(MOMENT);
        let others: Vec<usize> = (0..cluster.nodes.len()).filter(|at| !with.contains(at)).collect();
        for (one, other) in with.iter().flat_map(|one| others.iter().map(move |other| (*one, *other))) {
            cluster.cut.extend([(replica(one), replica(other)), (replica(other), replica(one))]);
        }
        cluster.pass(LONG);
        let view = |at: usize| cluster.view(at);
        assert!(view(0).is_primary && others.iter().any(|at| view(*at).is_primary), "{change:?}: two lead");
        publish(&mut cluster, 2);
        assert!(!cluster.is_answered(0, LINEARIZABLE), "{change:?}: it would not have the second message");
        cluster.superblock_held.clear();
        cluster.pass(MOMENT);
        assert!(!cluster.is_answered(0, LINEARIZABLE), "{change:?}");
        cluster.cut.clear();
        cluster.pass(LONG);
        assert!(
            cluster.is_answered(cluster.primary().unwrap(), LINEARIZABLE),
            "{change:?}: all are there again"
        );
    }
}

/// No entry follows a change until the primary adopts it. While its superblock write is stuck, requests wait
/// and no entry in flight misses a quorum, although the others could continue.
#[test]
fn h19_a_primary_that_never_adopts_the_new_configuration_is_replaced() {
    let mut cluster = ready(3);
    let id = cluster.join();
    assert_eq!(cluster.change(&standby(id)), None);
    let old = cluster.primary().unwrap();
    cluster.superblock_held = vec![old];
    assert_eq!(cluster.change(&Change::Promote { id }), None);
    cluster.pass(LONG + MOMENT);
    assert_eq!(cluster.primary(), Some(old), "nobody wants anything of it");
    assert_eq!(cluster.publish(2), None);
    cluster.pass(LONG * 2);
    assert_ne!(cluster.primary(), Some(old));
    publish(&mut cluster, 3);
    cluster.superblock_held.clear();
    cluster.pass(LONG);
    assert_agree(&cluster);
}

/// The replica persisted its removal and was killed during a state transfer. It has no state and no peer to
/// ask.
#[test]
fn h57_a_removed_replica_without_state_exits_as_removed() {
    let mut cluster = ready(1);
    let id = cluster.join();
    assert_eq!(cluster.change(&standby(id)), None);
    (2..40).for_each(|number| publish(&mut cluster, number));
    cluster.pass(LONG);
    cluster.crash(1);
    assert_eq!(cluster.change(&Change::Remove { id }), None);
    let root = cluster.root_of(1);
    let disk = &mut cluster.io[1].disk;
    disk[root + 99] ^= 1;
    let old = Superblock::open(disk).unwrap();
    let (sequence, parent, members) = (old.sequence + 1, old.digest(), cluster.replica(0).members().clone());
    let new = Superblock { sequence, parent, members, ..old };
    cluster.io[1].disk[..SUPERBLOCK_ZONE].copy_from_slice(&new.zone());
    cluster.start(1);
    cluster.pass(LONG);
    assert_eq!(cluster.io[1].stopped, Some(Fatal::Removed));
}

/// A primary promotes a standby and crashes. The standby hears nothing for longer than the primary timeout,
/// which does not apply to standbys. The primary returns just long enough to announce the new members. A view
/// change now needs three of four votes, and the third is the former standby's.
#[test]
fn h17_a_replica_promoted_under_a_silent_primary_votes_for_a_view_change() {
    let mut cluster = ready(3);
    let id = cluster.join();
    assert_eq!(cluster.change(&standby(id)), None);
    (1..=5).for_each(|number| publish(&mut cluster, number));
    let first = cluster.replica(0).members().number;
    // Only the primary learns that the change is committed.
    cluster.lost =
        vec![Command::Commit, Command::Ping, Command::Pong, Command::Members, Command::StartViewChange];
    while cluster.replica(0).members().number == first {
        cluster.change_once(&Change::Promote { id });
        cluster.pass(Duration::from_millis(1));
    }
    cluster.crash(0);
    cluster.pass(Duration::from_secs(1));
    assert_eq!(cluster.replica(3).members().number, first);
    cluster.lost = vec![Command::Commit, Command::StartViewChange];
    cluster.start(0);
    while (1..=3).any(|at| cluster.replica(at).members().number == first) {
        cluster.pass(Duration::from_millis(1));
    }
    cluster.crash(0);
    cluster.lost.clear();
    cluster.pass(Duration::from_secs(3));
    publish(&mut cluster, 6);
}
