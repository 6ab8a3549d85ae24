//! Tests of bootstrap, and of the exclusion of reformatted disks from a running shard (H23).

use std::time::Duration;

use crate::support::cluster::{CLUSTER, Cluster, EDGE, SHARD, replica};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use tigerchat_core::io::{Event, Fatal};
use tigerchat_core::restore::Reborn;
use tigerchat_core::shard::membership::{Change, Members};
use tigerchat_core::store::superblock::{Birth, Superblock};
use tigerchat_core::types::{Address, ClusterId, ReplicaId};
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::wire::frame::{Command, Frame, FrameHeader};

const MOMENT: Duration = Duration::from_millis(100);
const LONG: Duration = Duration::from_secs(3);

fn started(replicas: u8) -> Cluster {
    let mut cluster = Cluster::before_bootstrap(replicas);
    (0..usize::from(replicas)).for_each(|at| cluster.start(at));
    cluster.settle();
    cluster.pass(MOMENT);
    cluster
}

fn publish(cluster: &mut Cluster, number: u64) -> u64 {
    let outcome = cluster.publish(number).expect("a quorum is there");
    assert_eq!(outcome.error, None);
    outcome.seq
}

fn cut(cluster: &mut Cluster, at: usize) {
    for other in (0..cluster.nodes.len()).filter(|other| *other != at) {
        cluster.cut.extend([(replica(at), replica(other)), (replica(other), replica(at))]);
    }
}

/// The flags and the last two bytes of the reply to an operator's membership query.
fn shown(cluster: &mut Cluster, at: usize) -> (u16, Vec<u8>) {
    let header = FrameHeader::new(Command::Reconfigure, CLUSTER, SHARD);
    let (operator, mut frame) = (Address::Edge(EDGE), Frame { header, payload: None });
    frame.seal(operator, replica(at), 1, 1);
    cluster.deliver(operator, replica(at), frame);
    let frames = cluster.collect();
    let (_, _, answer) = frames.iter().find(|(_, to, _)| *to == operator).expect("answered at once");
    (answer.header.flags.get(), answer.body()[answer.body().len() - 2..].to_vec())
}

/// Message 2 is on replicas 0 and 1. The disk of 1 is lost and reformatted, and 0 crashes.
fn last_copy_is_down() -> Cluster {
    let mut cluster = started(3);
    cluster.register();
    cluster.open_room();
    assert_eq!(publish(&mut cluster, 1), 1);
    cluster.pass(MOMENT);
    cut(&mut cluster, 2);
    assert_eq!(publish(&mut cluster, 2), 2);
    cluster.crash(0);
    cluster.format(1);
    cluster.cut.clear();
    cluster
}

#[test]
fn h23_a_reformatted_disk_cannot_vote_away_committed_ops() {
    let mut cluster = last_copy_is_down();
    cluster.start(1);
    cluster.pass(LONG);
    assert_eq!(cluster.primary(), None, "those who are there lack message 2");
    assert_eq!(cluster.io[1].stopped, Some(Fatal::FormattedAnew));
    // It exits with the same error at every start, and the shard continues without it.
    cluster.start(0);
    cluster.start(1);
    cluster.pass(LONG);
    assert_eq!(cluster.io[1].stopped, Some(Fatal::FormattedAnew));
    cluster.register();
    assert_eq!(publish(&mut cluster, 3), 3, "message 2 is where it was");
    cluster.pass(MOMENT);
    assert!(cluster.state(0) == cluster.state(2));
    let reported = Fatal::FormattedAnew.to_string();
    assert!(reported.starts_with("17011 ") && reported.contains("replace-replica"), "{reported}");
}

#[test]
fn h23_a_reformatted_disk_waits_for_every_peer_that_may_know_a_history() {
    let mut cluster = last_copy_is_down();
    cluster.crash(2);
    cluster.start(1);
    cluster.pass(LONG);
    assert_eq!(cluster.replica(1).waits_to_begin_for(), [ReplicaId(0), ReplicaId(2)]);
    // A second disk is reformatted too. The one remaining original disk still detects it.
    cluster.format(2);
    cluster.start(2);
    cluster.pass(LONG);
    assert_eq!(cluster.replica(1).waits_to_begin_for(), [ReplicaId(0)]);
    assert_eq!(cluster.primary(), None);
    cluster.start(0);
    cluster.pass(LONG);
    assert_eq!([1, 2].map(|at| cluster.io[at].stopped), [Some(Fatal::FormattedAnew); 2]);
}

/// Answers that peers sent to the previous disk do not count for its replacement.
#[test]
fn h23_an_answer_for_another_disk_is_ignored() {
    let mut cluster = Cluster::before_bootstrap(3);
    (0..3).for_each(|at| cluster.start(at));
    let mut output = Vec::new();
    while cluster.statuses() != [Status::Normal; 3] {
        for (from, to, frame) in cluster.collect() {
            if to == replica(1) && frame.header.command() == Command::Pong {
                output.push((from, frame.clone()));
            }
            cluster.deliver(from, to, frame);
        }
        (0..3).for_each(|at| while cluster.complete_one(at) {});
    }
    assert!(output.len() >= 4, "two from each of the others: {}", output.len());
    cluster.settle();
    cluster.format(1);
    cut(&mut cluster, 1);
    cluster.start(1);
    cluster.settle();
    for (from, frame) in output {
        cluster.turn(1, Some(Event::Received { from, frame }));
    }
    cluster.pass(MOMENT);
    assert_eq!(cluster.io[1].stopped, None);
    assert_eq!(cluster.replica(1).waits_to_begin_for(), [ReplicaId(0), ReplicaId(2)]);
}

#[test]
fn h23_a_new_shard_starts_once_all_its_voters_have_been_seen() {
    for late in 0..3 {
        let mut cluster = Cluster::before_bootstrap(3);
        let others = (0..3).filter(|at| *at != late);
        others.clone().for_each(|at| cluster.start(at));
        cluster.pass(LONG);
        assert_eq!(cluster.primary(), None);
        for at in others {
            assert_eq!(cluster.replica(at).waits_to_begin_for(), [ReplicaId(late as u16)]);
            let waits = cluster.replica(at).waits_for();
            assert!(waits.contains("a new shard starts only after all its voters have been up"), "{waits}");
            assert_eq!(shown(&mut cluster, at), (2, vec![late as u8, 0]), "an operator is told");
        }
        cluster.start(late);
        // Bootstrap takes a few round trips and flushes, and does not wait for the next ping.
        cluster.settle();
        assert_eq!(cluster.statuses(), [Status::Normal; 3]);
        assert!((0..3).all(|at| cluster.replica(at).waits_to_begin_for().is_empty()));
        assert!((0..3).all(|at| shown(&mut cluster, at).0 & 2 == 0));
        cluster.register();
        cluster.open_room();
        // From now on any replica may be down.
        cluster.crash(late);
        cluster.pass(LONG);
        cluster.register();
        assert_eq!(publish(&mut cluster, 1), 1);
    }
}

/// A running shard, and images of its disks from late in bootstrap: all replicas had met, and none took part
/// yet.
fn with_bootstrap_snapshots() -> (Cluster, [Vec<u8>; 3]) {
    let mut cluster = Cluster::before_bootstrap(3);
    (0..3).for_each(|at| cluster.start(at));
    let births =
        |cluster: &Cluster| [0, 1, 2].map(|at: usize| Superblock::open(&cluster.io[at].disk).unwrap().birth);
    while births(&cluster) != [Birth::Ready; 3] {
        for (from, to, frame) in cluster.collect() {
            cluster.deliver(from, to, frame);
        }
        (0..3).for_each(|at| while cluster.complete_one(at) {});
    }
    let disks = [0, 1, 2].map(|at: usize| cluster.io[at].disk.clone());
    cluster.pass(MOMENT);
    cluster.register();
    cluster.open_room();
    (cluster, disks)
}

/// A snapshot from before bootstrap completed is restored. Message 1 is on replicas 0 and 1, and 0 crashes.
#[test]
fn h23_a_snapshot_from_before_bootstrap_cannot_vote_away_committed_ops() {
    let (mut cluster, [_, older, _]) = with_bootstrap_snapshots();
    // Replica 2 learns the length of replica 1's log, but not its entries.
    cluster.cut.extend([(replica(0), replica(2)), (replica(2), replica(0))]);
    cluster.lost = vec![Command::RequestPrepare];
    assert_eq!(publish(&mut cluster, 1), 1);
    cluster.pass(MOMENT);
    assert!(cluster.view(2).op < cluster.view(1).op);
    cluster.crash(0);
    cluster.roll_back(1, older);
    cluster.cut.clear();
    cluster.lost.clear();
    cluster.pass(LONG);
    assert_eq!((cluster.primary(), cluster.io[1].stopped), (None, None), "they lack message 1");
    cluster.start(0);
    cluster.pass(LONG);
    cluster.register();
    assert_eq!(publish(&mut cluster, 2), 2);
}

#[test]
fn h23_a_first_primary_rolled_back_to_bootstrap_does_not_restart_the_shard() {
    let (mut cluster, [older, ..]) = with_bootstrap_snapshots();
    assert_eq!(publish(&mut cluster, 1), 1);
    cluster.pass(MOMENT);
    cluster.crash(0);
    cluster.io[0].disk = older;
    cluster.start(0);
    for _ in 0..LONG.as_millis() {
        cluster.pass(Duration::from_millis(1));
        let view = cluster.view(0);
        assert!(!view.is_primary || view.view > 0, "{view:?}");
    }
    cluster.register();
    assert_eq!(publish(&mut cluster, 2), 2);
}

/// A file that predates the bootstrap field has zero there.
#[test]
fn h23_the_bootstrap_state_round_trips_and_zero_means_complete() {
    let disk = &Cluster::before_bootstrap(3).io[1].disk;
    let new = Superblock::open(disk).unwrap();
    assert_eq!(new.birth, Birth::Formatted);
    for birth in [Birth::Formatted, Birth::Ready, Birth::Born] {
        let written = Superblock { birth, ..new.clone() };
        assert_eq!(Superblock::open(&written.zone()).as_ref(), Ok(&written));
    }
    let differs = |one: &Superblock, other: &Superblock| {
        let (one, other) = (one.payload(), other.payload());
        (0..one.len()).filter(|at| one[*at] != other[*at]).map(|at| (one[at], other[at])).collect::<Vec<_>>()
    };
    assert_eq!(differs(&new, &Superblock { birth: Birth::Born, ..new.clone() }), [(1, 0)]);
}

#[test]
fn h23_a_single_replica_is_bootstrapped_by_format() {
    let mut cluster = started(1);
    assert_eq!(cluster.primary(), Some(0));
    cluster.register();
    cluster.open_room();
    assert_eq!(publish(&mut cluster, 1), 1);
}

/// Frames are lost, duplicated and reordered, and processes crash. Bootstrap still completes and refuses no
/// replica.
#[test]
fn h23_bootstrap_completes_despite_frame_faults() {
    for seed in 0..100 {
        let mut random = ChaCha8Rng::from_seed([seed; 32]);
        let mut one_in = |of: u32| random.next_u32() % of == 0;
        let mut cluster = Cluster::before_bootstrap(3);
        (0..3).for_each(|at| cluster.start(at));
        for _ in 0..400 {
            let mut later = Vec::new();
            for (from, to, frame) in cluster.collect() {
                if one_in(4) {
                    later.push((from, to, frame.clone()));
                }
                match one_in(3) {
                    true if one_in(2) => later.push((from, to, frame)),
                    true => {}
                    false => cluster.deliver(from, to, frame),
                }
            }
            cluster.wire.extend(later);
            for at in 0..3 {
                while !one_in(3) && cluster.complete_one(at) {}
                if one_in(100) {
                    cluster.crash(at);
                    cluster.start(at);
                }
            }
            cluster.advance_clock(Duration::from_millis(1));
        }
        cluster.pass(LONG);
        assert!((0..3).all(|at| cluster.io[at].stopped.is_none()), "seed {seed}");
        assert_eq!(cluster.statuses(), [Status::Normal; 3], "seed {seed}");
        cluster.register();
        cluster.open_room();
        assert_eq!(publish(&mut cluster, 1), 1, "seed {seed}");
    }
}

#[test]
fn h23_an_initial_voter_on_a_new_disk_learns_of_later_members() {
    let mut cluster = started(3);
    cluster.register();
    cluster.open_room();
    let id = cluster.join();
    assert_eq!(cluster.change(&Change::Replace { lost: ReplicaId(1), id, address: Vec::new() }), None);
    // It is no longer a member, and neither is any replica that it knows.
    cluster.format(1);
    cluster.start(1);
    cluster.pass(LONG);
    assert_eq!(cluster.io[1].stopped, Some(Fatal::FormattedAnew));
}

/// A file formatted for joining becomes a voter only after it has acknowledged the log.
#[test]
fn h23_a_disk_reformatted_to_join_does_not_vote() {
    let mut cluster = started(3);
    cluster.register();
    cluster.open_room();
    let id = cluster.join();
    let standby = Change::Standby { id, address: Vec::new() };
    assert_eq!(cluster.change(&standby), None);
    // A standby may be reformatted, because no quorum counts it.
    cluster.format_to_join(3);
    cluster.start(3);
    cluster.pass(MOMENT);
    assert_eq!(cluster.view(3).status, Status::Normal);
    assert_eq!(cluster.change(&Change::Promote { id }), None);
    cluster.pass(MOMENT);
    assert!(cluster.replica(3).members().is_voter(id));
    cluster.format_to_join(3);
    cluster.start(3);
    cluster.pass(LONG);
    assert_eq!(cluster.io[3].stopped, Some(Fatal::FormattedAnew));
}

#[test]
fn h23_a_first_voter_that_is_formatted_to_join_exits_although_the_members_never_changed() {
    let mut cluster = started(3);
    cluster.register();
    cluster.format_to_join(2);
    cluster.start(2);
    cluster.pass(LONG);
    assert_eq!(cluster.io[2].stopped, Some(Fatal::FormattedAnew));
}

/// A single-replica shard has grown. Its first replica may rejoin, even if its superblock lacks the new
/// members. A new file under its id may not: that bootstraps alone and knows no peers.
#[test]
fn h23_a_grown_shard_admits_its_first_replica_but_no_new_disk_in_its_place() {
    let mut cluster = started(1);
    cluster.register();
    cluster.open_room();
    assert_eq!(publish(&mut cluster, 1), 1);
    let id = cluster.join();
    assert_eq!(cluster.change(&Change::Standby { id, address: Vec::new() }), None);
    cluster.superblock_held.push(0);
    assert_eq!(cluster.change(&Change::Promote { id }), None);
    cluster.pass(MOMENT);
    let on_disk = Superblock::open(&cluster.io[0].disk).unwrap().members;
    assert_eq!((on_disk.is_voter(id), cluster.replica(1).members().is_voter(id)), (false, true));
    cluster.crash(0);
    cluster.superblock_held.clear();
    cluster.start(0);
    cluster.pass(LONG);
    assert_eq!((cluster.io[0].stopped, cluster.statuses()), (None, vec![Status::Normal; 2]));
    cluster.register();
    assert_eq!(publish(&mut cluster, 2), 2);
    cluster.format(0);
    cluster.start(0);
    cluster.pass(LONG);
    assert_eq!(cluster.io[0].stopped, Some(Fatal::FormattedAnew));
}

/// A restored file has the whole log, and would be trusted to have always had it. A non-voter needs no restore:
/// it joins.
#[test]
fn h23_a_backup_is_not_restored_for_a_non_voter() {
    let mut cluster = started(3);
    cluster.register();
    let id = cluster.join();
    assert_eq!(cluster.change(&Change::Standby { id, address: Vec::new() }), None);
    let old = Superblock::open(&cluster.io[0].disk).unwrap();
    let begin = |replica| Reborn::begin(&old, ClusterId(9), replica, &mut |_| None).map(drop);
    assert_eq!(begin(ReplicaId(2)), Ok(()));
    let output = begin(id).unwrap_err().to_string();
    assert!(output.contains("standby") && output.contains("format --standby"), "{output}");
}

/// With quorums of 2 copies and 4 votes on some replicas and 3 and 3 on others, a shard of five could split in
/// two.
#[test]
fn h01_voters_that_were_formatted_with_other_quorums_do_not_begin_a_shard() {
    let mut cluster = Cluster::before_bootstrap(5);
    cluster.put(0, Members::first(5, 2).expect("safe"));
    (0..5).for_each(|at| cluster.start(at));
    cluster.pass(LONG);
    assert_eq!(cluster.primary(), None);
    assert_eq!(cluster.io[0].stopped, Some(Fatal::BegunOtherwise));
    let reported = Fatal::BegunOtherwise.to_string();
    assert!(reported.starts_with("17015 ") && reported.contains("--replication-quorum"), "{reported}");
    // With the same quorums on all replicas, bootstrap succeeds.
    (0..5).for_each(|at| cluster.put(at, Members::first(5, 2).expect("safe")));
    (0..5).for_each(|at| cluster.start(at));
    cluster.pass(LONG);
    assert_eq!(cluster.primary(), Some(0));
}

/// A replica formatted with different sizes would diverge. A starting replica that sees a voter with other
/// sizes exits; one that already takes part continues.
#[test]
fn h39_a_replica_formatted_with_other_sizes_is_refused() {
    let mut cluster = started(3);
    cluster.register();
    cluster.open_room();
    let ours = cluster.config.clone();
    cluster.config.limits.threads += 1;
    cluster.format(2);
    cluster.start(2);
    let joins = usize::from(cluster.join().0);
    cluster.config = ours;
    assert_eq!(publish(&mut cluster, 1), 1);
    assert_eq!(cluster.change(&Change::Standby { id: ReplicaId(joins as u16), address: Vec::new() }), None);
    cluster.pass(MOMENT);
    let stopped: Vec<_> = cluster.io.iter().map(|io| io.stopped).collect();
    assert_eq!(stopped, [None, None, Some(Fatal::SizesDiffer), Some(Fatal::SizesDiffer)]);
    assert_eq!(publish(&mut cluster, 2), 2);
}

/// A replica that is waiting for bootstrap may have no other way to learn that it completed.
#[test]
fn h23_a_bootstrapped_replica_answers_a_bootstrapping_one() {
    let mut cluster = started(3);
    cluster.collect();
    cluster.forge(1, 0, Command::Ping, |frame| {
        (frame.header.flags, frame.header.nonce) = ((Birth::Formatted as u16 * 2).into(), 77.into());
    });
    let output = cluster.collect();
    let output: Vec<_> =
        output.iter().map(|(_, to, frame)| (*to, frame.header.command(), frame.header.nonce.get())).collect();
    assert_eq!(output, [(replica(1), Command::Pong, 77)]);
}

/// A standby sends the only voter the membership that it learned from that voter.
#[test]
fn h23_a_sole_voter_continues_after_receiving_its_own_configuration() {
    let mut cluster = Cluster::new(1).with_room();
    let id = cluster.join();
    assert_eq!(cluster.change(&Change::Standby { id, address: Vec::new() }), None);
    let (mut bytes, members) = (Vec::new(), cluster.replica(0).members().clone());
    members.encode(&mut bytes);
    let mut draft = cluster.io[0].pool.draft(bytes.len()).expect("pool");
    draft.extend(&bytes).unwrap();
    cluster.forge(1, 0, Command::Members, |frame| {
        (frame.header.config, frame.payload) = (members.number.into(), Some(draft.seal()));
    });
    assert_eq!(cluster.io[0].stopped, None);
    cluster.settle();
    publish(&mut cluster, 1);
}
