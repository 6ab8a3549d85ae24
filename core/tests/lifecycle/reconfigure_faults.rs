//! Tests of membership changes while a replica is partitioned, down or has lost its disk: what an old and a new
//! quorum may each decide without knowing of the other (H57).

use std::time::Duration;

use crate::storage::offline::read_from;
use crate::support::cluster::{Cluster, message_of, replica};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::io::Fatal;
use tigerchat_core::offline::Stopped;
use tigerchat_core::shard::membership::Change;
use tigerchat_core::types::ReplicaId;
use tigerchat_core::wire::chat::Key;
use tigerchat_core::wire::flags::query::LINEARIZABLE;
use tigerchat_core::wire::frame::{Command, Frame};

const MOMENT: Duration = Duration::from_millis(100);
const LONG: Duration = Duration::from_secs(3);

fn ready(replicas: u8) -> Cluster {
    let mut cluster = Cluster::new(replicas).with_room();
    cluster.publish(1).expect("acknowledged");
    cluster.pass(MOMENT);
    cluster
}

/// Like `ready`, with this many caught-up standbys.
fn with_standbys(replicas: u8, standbys: usize) -> Cluster {
    let mut cluster = ready(replicas);
    for _ in 0..standbys {
        let id = cluster.join();
        assert_eq!(cluster.change(&Change::Standby { id, address: Vec::new() }), None);
    }
    cluster.pass(MOMENT);
    cluster
}

/// Partitions the two groups from each other.
fn cut(cluster: &mut Cluster, these: &[usize], those: &[usize]) {
    for (one, other) in
        these.iter().flat_map(|one| those.iter().map(|other| (replica(*one), replica(*other))))
    {
        cluster.cut.extend([(one, other), (other, one)]);
    }
}

fn promote(id: u16) -> Change {
    Change::Promote { id: ReplicaId(id) }
}

/// Damages an op's entry on a disk.
fn damage(cluster: &mut Cluster, at: usize, op: u64) {
    let layout = cluster.config.layout;
    let slot = layout.slot_offset(u32::try_from(op % u64::from(layout.wal_slots)).unwrap());
    cluster.io[at].disk[usize::try_from(slot).unwrap() + 300] ^= 1;
}

/// Publishes a message in a new session, retrying until it is answered. Returns whether it was a duplicate.
fn retry(cluster: &mut Cluster, key: Key) -> bool {
    for _ in 0..20 {
        if cluster.primary().is_some() {
            cluster.register();
            if let Some(outcomes) = cluster.request(&[message_of(key, "once")]) {
                return outcomes[0].duplicate;
            }
        }
        cluster.pass(MOMENT);
    }
    panic!("never acknowledged");
}

fn assert_agree(cluster: &mut Cluster) {
    cluster.pass(MOMENT);
    let primary = cluster.primary().expect("a primary");
    let members = cluster.replica(primary).members();
    for at in members.ids().map(|id| usize::from(id.0)).filter(|at| cluster.nodes[*at].is_some()) {
        assert_eq!(cluster.replica(at).members(), members, "replica {at}");
        assert!(cluster.state(at) == cluster.state(primary), "replica {at}");
    }
}

/// Standbys' acknowledgements from an old view must not count once they are voters:
///
/// ```text
/// view 0: {0, 3, 4} | {1, 2}   0 makes op n, 3 and 4 have it
/// view 1: {1, 2, 3, 4} | {0}   another op n is committed; 3, then 4 is promoted
/// view 1: all                  0 learns the members before it learns of the view
/// ```
#[test]
fn h57_a_deposed_primary_does_not_count_acknowledgements_from_before_a_promotion() {
    let mut cluster = with_standbys(3, 2);
    cut(&mut cluster, &[0, 3, 4], &[1, 2]);
    let before = cluster.view(0);
    assert!(cluster.publish(50).is_none());
    assert_eq!([0, 3, 4].map(|at| cluster.view(at).op), [before.op + 1; 3]);
    cluster.cut.clear();
    cut(&mut cluster, &[0], &[1, 2, 3, 4]);
    while cluster.primary() == Some(0) {
        cluster.pass(Duration::from_millis(1));
    }
    cluster.register();
    cluster.publish(60).expect("acknowledged");
    [3, 4].into_iter().for_each(|id| assert_eq!(cluster.change(&promote(id)), None));
    assert_eq!((cluster.view(0).view, cluster.view(0).commit), (before.view, before.commit));
    cluster.cut.clear();
    cluster.to_edge.clear();
    cluster.pass(LONG);
    let of_old_view = |frame: &Frame| frame.header.view.get() == before.view;
    let replies = cluster.to_edge.iter().filter(|frame| frame.header.command() == Command::Reply);
    assert_eq!(replies.filter(|frame| of_old_view(frame)).count(), 0, "message 50 is in no log");
    cluster.register();
    cluster.publish(70).expect("acknowledged");
    cluster.pass(MOMENT);
    assert_eq!(cluster.replica(0).members().voters().count(), 5);
    assert_agree(&mut cluster);
}

/// One replica has an acknowledged message intact and is down, and another has it corrupted. The replicas that
/// never had it form a nack quorum of the current members, but not of the members at the time. Everything
/// before a membership change is committed:
///
/// ```text
///      ops   n   n+1  change to {0, 1, 2, 3}
/// 0 (down)   x    x     x
/// 1        rotten x     x
/// 2
/// 3                              (durable to n-1, then promoted)
/// ```
#[test]
fn h57_a_new_configuration_keeps_all_ops_that_the_old_one_committed() {
    let mut cluster = with_standbys(3, 1);
    cluster.lost = vec![Command::PrepareOk];
    cluster.log_held = vec![2, 3];
    let key = cluster.key(50);
    assert!(cluster.request(&[message_of(key, "once")]).is_none());
    let op = cluster.view(1).op;
    // A view starts with the message in its log, so 1 knows where the log ends.
    cluster.crash(0);
    cluster.lost.clear();
    while cluster.primary() != Some(1) {
        cluster.pass(Duration::from_millis(1));
    }
    assert_eq!((cluster.view(1).op, cluster.view(1).commit), (op, op - 1));
    cluster.crash(2);
    cluster.start(0);
    cluster.pass(LONG);
    cluster.register();
    assert_eq!(cluster.change(&promote(3)), None);
    assert!(cluster.view(1).commit > op);
    [0, 1, 3].into_iter().for_each(|at| cluster.crash(at));
    damage(&mut cluster, 1, op);
    cluster.log_held.clear();
    (1..4).for_each(|at| cluster.start(at));
    cluster.pass(LONG);
    cluster.start(0);
    cluster.pass(LONG);
    assert!(retry(&mut cluster, key), "it was committed");
    assert_agree(&mut cluster);
}

/// The disk of 1 is rolled back. Only 0 still has a message and the promotion of 3, which 1 had acknowledged. 2
/// and 3 use the new membership, in which they would be enough to truncate both.
#[test]
fn h57_a_new_configuration_keeps_ops_that_a_rolled_back_disk_once_had() {
    let mut cluster = with_standbys(3, 1);
    let older = cluster.io[1].disk.clone();
    cut(&mut cluster, &[0], &[2, 3]);
    cluster.lost = vec![Command::RequestPrepare];
    let key = cluster.key(50);
    assert!(cluster.request(&[message_of(key, "once")]).is_some());
    assert_eq!(cluster.change_once(&promote(3)), None);
    cluster.pass(MOMENT);
    assert_eq!([0, 1, 2, 3].map(|at| cluster.replica(at).members().voters().count()), [4; 4]);
    assert!([2, 3].iter().all(|at| cluster.view(*at).commit < cluster.view(1).commit - 1));
    cluster.crash(0);
    cluster.roll_back(1, older);
    cluster.cut.clear();
    cluster.lost.clear();
    cluster.pass(LONG);
    assert_eq!(cluster.primary(), None, "nobody may lead without the message");
    cluster.start(0);
    cluster.pass(LONG);
    assert!(retry(&mut cluster, key), "it was committed");
    assert_agree(&mut cluster);
}

/// The promotion of 3 is committed and 0 has adopted it. The next entry is on the disks of 1 and 2, which have
/// not. They may form a quorum of the old members, while 0 and 3 continue with the new ones.
fn with_an_entry_behind_a_promotion(key_of: u64) -> (Cluster, Key) {
    let mut cluster = with_standbys(3, 1);
    cluster.superblock_held = vec![1, 2];
    assert_eq!(cluster.change(&promote(3)), None);
    assert_eq!([0, 1, 2].map(|at| cluster.replica(at).members().number), [2, 1, 1]);
    cluster.log_held = vec![0, 3];
    let key = cluster.key(key_of);
    assert!(cluster.request(&[message_of(key, "once")]).is_none());
    (cluster, key)
}

/// Whether the edge received a reply to its last request.
fn is_acknowledged(cluster: &Cluster) -> bool {
    let is_reply = |frame: &Frame| frame.header.command() == Command::Reply;
    cluster.to_edge.iter().any(|frame| is_reply(frame) && frame.header.a.get() == cluster.number)
}

#[test]
fn h57_only_the_new_configuration_commits_entries_after_a_change() {
    let (mut cluster, _) = with_an_entry_behind_a_promotion(50);
    cluster.crash(1);
    cluster.crash(2);
    (cluster.superblock_held, cluster.log_held) = (Vec::new(), Vec::new());
    cut(&mut cluster, &[0, 3], &[1, 2]);
    cluster.to_edge.clear();
    cluster.start(1);
    cluster.start(2);
    cluster.pass(LONG);
    assert!(!(is_acknowledged(&cluster) && cluster.is_answered(0, LINEARIZABLE)), "0 does not know of it");
    cluster.cut.clear();
    cluster.pass(LONG);
    cluster.register();
    cluster.publish(60).expect("acknowledged");
    assert_agree(&mut cluster);
}

#[test]
fn h57_an_entry_after_a_change_survives_the_loss_of_one_old_members_disk() {
    let (mut cluster, key) = with_an_entry_behind_a_promotion(50);
    let op = cluster.view(1).op;
    (0..4).for_each(|at| cluster.crash(at));
    (cluster.superblock_held, cluster.log_held) = (Vec::new(), Vec::new());
    cluster.to_edge.clear();
    cluster.start(1);
    cluster.start(2);
    cluster.pass(LONG);
    let acknowledged = is_acknowledged(&cluster);
    cluster.crash(1);
    cluster.crash(2);
    damage(&mut cluster, 1, op);
    [0, 1, 3].into_iter().for_each(|at| cluster.start(at));
    cluster.pass(LONG);
    cluster.start(2);
    cluster.pass(LONG);
    assert!(retry(&mut cluster, key) || !acknowledged, "it was committed");
    assert_agree(&mut cluster);
}

/// 4 was promoted and has since lost its disk. A lagging member still lists it as a standby.
#[test]
fn h23_a_voter_on_a_new_disk_gets_no_vote_through_a_lagging_member() {
    let mut cluster = with_standbys(4, 1);
    cut(&mut cluster, &[2], &[0, 1, 3, 4]);
    assert_eq!(cluster.change(&promote(4)), None);
    cut(&mut cluster, &[3], &[0, 1, 4]);
    cluster.publish(50).expect("acknowledged by 0, 1 and 4");
    cluster.format_to_join(4);
    cluster.cut.clear();
    cut(&mut cluster, &[0, 1, 3], &[2, 4]);
    cluster.start(4);
    cluster.pass(LONG);
    cluster.crash(0);
    cluster.crash(1);
    cluster.cut.clear();
    cluster.pass(LONG);
    assert_eq!(cluster.primary(), None, "2, 3 and 4 lack the message");
    cluster.start(0);
    cluster.start(1);
    cluster.pass(LONG);
    assert_eq!(cluster.io[4].stopped, Some(Fatal::FormattedAnew));
}

fn promote_without_0(cluster: &mut Cluster) {
    cut(cluster, &[0], &[1, 2, 3, 4]);
    while cluster.primary() == Some(0) {
        cluster.pass(Duration::from_millis(1));
    }
    assert_eq!(cluster.change(&promote(4)), None);
    cut(cluster, &[3], &[1, 2, 4]);
    cluster.register();
    cluster.publish(50).expect("acknowledged by 1, 2 and 4");
}

fn join_0_as_a_standby(cluster: &mut Cluster) {
    cluster.cut.clear();
    cut(cluster, &[0, 4], &[1, 2, 3]);
    cluster.start(4);
    cluster.pass(LONG);
    assert_eq!(cluster.replica(4).members().voters().count(), 4, "by 0 it is a standby");
    cluster.cut.clear();
}

/// 4 was promoted, acknowledged a message and then lost its disk. The new disk joins as a standby through a
/// primary that does not know it was deposed. When it learns that it is a voter, it also learns of the old
/// disk.
#[test]
fn h23_a_voter_on_a_new_disk_that_joins_a_deposed_primary_exits_on_learning_of_its_vote() {
    let mut cluster = with_standbys(4, 1);
    promote_without_0(&mut cluster);
    cluster.format_to_join(4);
    join_0_as_a_standby(&mut cluster);
    cluster.pass(LONG);
    assert_eq!(cluster.io[4].stopped, Some(Fatal::FormattedAnew));
    assert!(cluster.primary().is_some());
}

/// The same, but no replica remembers the old disk. The membership itself names the voter's disk, at every
/// start.
#[test]
fn h23_a_vote_belongs_to_the_disk_that_was_promoted() {
    let mut cluster = with_standbys(4, 1);
    promote_without_0(&mut cluster);
    cluster.format_to_join(4);
    join_0_as_a_standby(&mut cluster);
    (1..=3).for_each(|at| cluster.crash(at));
    cluster.start(3);
    for _ in 0..2 {
        cluster.pass(LONG);
        assert_eq!(cluster.io[4].stopped, Some(Fatal::FormattedAnew));
        assert_eq!(cluster.primary(), None, "0, 3 and 4 lack the message");
        cluster.crash(4);
        cluster.start(4);
    }
    Stopped::read(&mut read_from(&cluster.io[4].disk)).expect("an operator can still look into it");
}

/// A standby's snapshot has the id of the promoted disk. What peers have seen of the voter distinguishes the
/// two.
#[test]
fn h23_a_snapshot_of_a_standby_exits_on_learning_of_its_promotion() {
    let mut cluster = with_standbys(4, 1);
    let older = cluster.io[4].disk.clone();
    promote_without_0(&mut cluster);
    cluster.crash(4);
    cluster.io[4].disk = older;
    join_0_as_a_standby(&mut cluster);
    cluster.pass(LONG);
    assert_eq!(cluster.io[4].stopped, Some(Fatal::FormattedAnew));
}

/// A removal leaves quorums that need all remaining voters. Any later change shrinks them again.
#[test]
fn h57_quorums_that_a_removal_has_left_large_become_majorities_with_the_next_change() {
    let mut cluster = Cluster::with_copies(4, 2).with_room();
    cluster.pass(MOMENT);
    let quorums = |cluster: &Cluster| {
        let quorums = cluster.replica(cluster.primary().expect("a primary")).members().quorums();
        (quorums.replicas, quorums.replication, quorums.view_change)
    };
    assert_eq!(cluster.change(&Change::Remove { id: ReplicaId(3) }), None);
    assert_eq!(quorums(&cluster), (3, 3, 3));
    let id = cluster.join();
    assert_eq!(cluster.change(&Change::Standby { id, address: Vec::new() }), None);
    assert_eq!(quorums(&cluster), (3, 2, 2));
    cluster.crash(2);
    cluster.publish(50).expect("two of three are enough");
}

/// The change that removes 2 was uncommitted when its primary crashed. The next primary must not count 2's copy
/// either, or only one remaining replica would have the earlier commits.
#[test]
fn h57_a_later_primary_does_not_count_a_departing_voter() {
    let mut cluster = ready(3);
    cluster.lost = vec![Command::PrepareOk];
    assert!(cluster.post_change(&Change::Remove { id: ReplicaId(2) }));
    cluster.pass(MOMENT / 10);
    let change = cluster.view(2).op;
    assert!(change > cluster.view(0).commit);
    cluster.crash(0);
    cluster.lost.clear();
    cluster.pass(LONG);
    assert_eq!((cluster.view(1).op, cluster.view(1).commit), (change, change - 1));
    cluster.start(0);
    cluster.pass(LONG);
    assert_eq!(cluster.io[2].stopped, Some(Fatal::Removed));
    cluster.register();
    cluster.publish(50).expect("acknowledged by 0 and 1");
    assert_agree(&mut cluster);
}

/// The standby's acknowledgements refer to a disk that it no longer has.
#[test]
fn h23_a_standby_on_a_new_disk_is_promoted_only_when_it_has_caught_up_again() {
    let mut cluster = with_standbys(1, 1);
    for number in 10..40 {
        cluster.publish(number).expect("acknowledged");
    }
    cluster.pass(MOMENT);
    cluster.format_to_join(1);
    cluster.lost = vec![Command::Prepare, Command::Block];
    cluster.start(1);
    cluster.pass(LONG);
    assert_eq!(cluster.change_once(&promote(1)), Some(ErrorCode::NotCaughtUp));
    cluster.lost.clear();
    cluster.pass(LONG);
    assert_eq!(cluster.change(&promote(1)), None);
}

/// 0, 1 and 2 commit the removal of 3, two of them lose that in a restart, and 0 is down. Under the old
/// membership they are one vote short.
#[test]
fn h57_a_removed_replica_notifies_its_peers_before_it_exits() {
    let mut cluster = ready(4);
    cluster.superblock_held = vec![1, 2];
    assert_eq!(cluster.change_once(&Change::Remove { id: ReplicaId(3) }), None);
    cluster.pass(MOMENT);
    assert_eq!(cluster.io[3].stopped, Some(Fatal::Removed));
    (0..4).for_each(|at| cluster.crash(at));
    cluster.superblock_held.clear();
    cluster.start(1);
    cluster.start(2);
    cluster.pass(LONG);
    assert_eq!(cluster.primary(), None, "two of four");
    cluster.start(3);
    cluster.pass(LONG);
    assert_eq!(cluster.io[3].stopped, Some(Fatal::Removed));
    assert!(cluster.primary().is_some());
}
