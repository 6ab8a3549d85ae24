//! Tests of basic replication, one behavior each.

use std::time::Duration;

use crate::support::cluster::{Cluster, message_of, replica};
use tigerchat_core::machine::Machine as _;
use tigerchat_core::offline::Stopped;
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::wire::entry::RequestKind;
use tigerchat_core::wire::frame::Command;

const LONG: Duration = Duration::from_secs(3);

fn ready(replicas: u8) -> Cluster {
    Cluster::new(replicas).with_room()
}

fn assert_same_state(cluster: &Cluster) {
    let views: Vec<_> = (0..cluster.nodes.len()).map(|at| cluster.view(at)).collect();
    assert!(views.iter().all(|view| view.commit == views[0].commit), "{views:#?}");
    assert!((1..cluster.nodes.len()).all(|at| cluster.state(at) == cluster.state(0)));
}

#[test]
fn all_replicas_execute_a_published_message() {
    for replicas in [1, 3, 5] {
        let mut cluster = ready(replicas);
        for number in 1..=20 {
            let outcome = cluster.publish(number).expect("acknowledged");
            assert_eq!((outcome.error, outcome.seq), (None, number));
        }
        cluster.pass(Duration::from_millis(100));
        assert_same_state(&cluster);
    }
}

#[test]
fn the_log_wraps_many_times_and_a_restart_replays_the_rest() {
    let mut cluster = ready(3);
    for number in 1..=200 {
        assert_eq!(cluster.publish(number).expect("acknowledged").seq, number);
    }
    assert!(cluster.view(0).checkpoint >= 160);
    for at in 0..3 {
        cluster.crash(at);
    }
    for at in 0..3 {
        cluster.start(at);
    }
    cluster.pass(LONG);
    assert!(cluster.primary().is_some(), "{:?}", cluster.statuses());
    assert_eq!(cluster.publish(201).expect("acknowledged").seq, 201);
    cluster.pass(Duration::from_millis(100));
    assert_same_state(&cluster);
}

#[test]
fn another_primary_takes_over_and_a_retry_is_not_doubled() {
    let mut cluster = ready(3);
    let (key, body) = (cluster.key(1), "once");
    let first = cluster.request(&[message_of(key, body)]).unwrap()[0];
    cluster.crash(0);
    cluster.pass(LONG);
    assert_eq!(cluster.primary(), Some(1));
    // The same request again: its reply. A new request with the same key: a duplicate.
    assert_eq!(cluster.again(&[message_of(key, body)]).unwrap()[0], first);
    let again = cluster.request(&[message_of(key, body)]).unwrap()[0];
    assert!(again.duplicate && again.seq == first.seq && again.chain == first.chain);
    cluster.start(0);
    cluster.pass(LONG);
    assert_eq!(cluster.statuses(), [Status::Normal; 3]);
    assert_same_state(&cluster);
}

#[test]
fn h05_a_restarted_primary_does_not_resume_its_old_view() {
    let mut cluster = ready(3);
    cluster.publish(1).unwrap();
    let view = cluster.view(0).view;
    cluster.crash(0);
    cluster.start(0);
    cluster.settle();
    assert_ne!(cluster.primary(), Some(0));
    cluster.pass(LONG);
    assert!(cluster.view(cluster.primary().unwrap()).view > view);
    assert_eq!(cluster.publish(2).unwrap().seq, 2);
}

#[test]
fn a_replica_that_missed_several_wraps_does_a_state_transfer() {
    let mut cluster = ready(3);
    cluster.crash(2);
    // The primary stops waiting for a replica that is silent this long.
    cluster.pass(Duration::from_millis(100));
    for number in 1..=150 {
        assert_eq!(cluster.publish(number).expect("acknowledged").seq, number);
    }
    cluster.start(2);
    cluster.pass(LONG);
    assert_eq!(cluster.statuses(), [Status::Normal; 3]);
    cluster.publish(151).unwrap();
    cluster.pass(Duration::from_millis(200));
    assert_same_state(&cluster);
}

#[test]
fn h06_uncommitted_entries_of_an_isolated_primary_are_truncated_on_its_return() {
    let mut cluster = ready(3);
    cluster.publish(1).unwrap();
    for other in [1, 2] {
        cluster.cut.push((replica(0), replica(other)));
        cluster.cut.push((replica(other), replica(0)));
    }
    assert_eq!(cluster.publish(2), None, "nobody acknowledges");
    cluster.pass(LONG);
    assert_eq!(cluster.primary(), Some(1));
    cluster.number -= 1;
    assert_eq!(cluster.publish(3).unwrap().seq, 2);
    cluster.cut.clear();
    cluster.pass(LONG);
    assert_eq!(cluster.statuses(), [Status::Normal; 3]);
    assert_same_state(&cluster);
}

#[test]
fn h22_a_cluster_recovers_from_a_total_power_loss() {
    for replicas in [1, 3, 5] {
        let mut cluster = ready(replicas);
        for round in 0..5_u64 {
            for number in 1..=7 {
                let number = round * 7 + number;
                assert_eq!(cluster.publish(number).expect("acknowledged").seq, number);
            }
            (0..cluster.nodes.len()).for_each(|at| cluster.crash(at));
            (0..cluster.nodes.len()).rev().for_each(|at| cluster.start(at));
            cluster.pass(LONG);
        }
        assert_same_state(&cluster);
    }
}

#[test]
fn h18_every_pattern_of_one_way_links_leads_to_service_after_healing_and_never_to_two_histories() {
    for pattern in 0..64_u32 {
        let mut cluster = ready(3);
        let links = [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)];
        for (bit, (from, to)) in links.into_iter().enumerate() {
            if pattern >> bit & 1 == 1 {
                cluster.cut.push((replica(from), replica(to)));
            }
        }
        let key = cluster.key(1);
        let before = cluster.request(&[message_of(key, "x")]);
        cluster.pass(LONG);
        cluster.cut.clear();
        cluster.pass(LONG * 2);
        // The edge was silent for longer than its lease. In the new session, the key reveals what was
        // committed.
        cluster.register();
        let outcome = cluster.request(&[message_of(key, "x")]).expect("served after healing")[0];
        assert!(before.is_none_or(|before| before[0].seq == outcome.seq && outcome.duplicate));
        assert_eq!(outcome.error, None, "pattern {pattern:06b}");
        cluster.pass(Duration::from_millis(500));
        assert_eq!(cluster.statuses(), [Status::Normal; 3], "pattern {pattern:06b}");
        assert_same_state(&cluster);
    }
}

#[test]
fn a_stopped_replicas_file_is_read_without_changing_it() {
    let mut cluster = ready(3);
    for number in 1..=77 {
        cluster.publish(number).expect("acknowledged");
    }
    cluster.pass(Duration::from_millis(100));
    for at in 0..3 {
        let disk = &cluster.io[at].disk;
        let stopped = Stopped::read(&mut |offset, into: &mut [u8]| {
            let from = usize::try_from(offset).unwrap();
            into.copy_from_slice(&disk[from..from + into.len()]);
            true
        })
        .unwrap();
        assert_eq!(stopped.executed(), cluster.view(at).commit);
        let mut state = Vec::new();
        stopped.chat().encode(&mut state);
        assert_eq!(state, cluster.state(at));
        let checkpoint = cluster.view(at).checkpoint;
        assert_eq!(stopped.log().count() as u64, cluster.view(at).op - checkpoint);
    }
}

/// The primary waits briefly for a backup with a slow disk, so that it stays within reach of the log.
#[test]
fn a_slow_backup_needs_no_state_transfer() {
    let mut cluster = Cluster::with_slots(3, 16).with_room();
    let mut transfers = 0;
    for number in 1..=120 {
        let mut bytes = Vec::new();
        let body = number.to_string();
        message_of(cluster.key(number), &body).encode(&mut bytes).unwrap();
        cluster.number += 1;
        cluster.post_request(RequestKind::Commands, &bytes);
        // Its disk completes one operation while the others complete all of theirs.
        for _ in 0..12 {
            let frames = cluster.collect();
            transfers +=
                frames.iter().filter(|(_, _, frame)| frame.header.command() == Command::Block).count();
            frames.into_iter().for_each(|(from, to, frame)| cluster.deliver(from, to, frame));
            while cluster.complete_one(0) {}
            while cluster.complete_one(1) {}
        }
        if number % 3 != 0 {
            cluster.complete_one(2);
        }
        cluster.advance_clock(Duration::from_millis(2));
        let lag = cluster.view(0).op - cluster.view(2).op.min(cluster.view(0).op);
        assert!(lag <= 16, "{lag} behind at message {number}");
    }
    cluster.pass(Duration::from_secs(2));
    assert_eq!(transfers, 0);
    assert_eq!(cluster.state(2), cluster.state(0));
}

/// The backup lags by more entries than a start_view carries, and its log reaches back beyond what was
/// executed. The entries on its disk must still count, or the two remaining replicas commit nothing.
#[test]
fn a_backup_that_lags_by_more_than_a_start_view_serves_with_the_next_primary() {
    // Replica 1 is the next to lead.
    for (lag, late) in [1, 24, 25, 26, 40, 90].into_iter().flat_map(|lag| [(lag, 1), (lag, 2)]) {
        let mut cluster = Cluster::with_slots(3, 256).with_room();
        (1..=5).for_each(|number| assert!(cluster.publish(number).is_some()));
        cluster.pass(Duration::from_millis(50));
        let others = [(0, late), (3 - late, late), (late, 0), (late, 3 - late)];
        cluster.cut.extend(others.map(|(from, to)| (replica(from), replica(to))));
        (6..6 + lag)
            .for_each(|number| assert!(cluster.publish(number).is_some(), "replica {late} is {lag} behind"));
        cluster.crash(0);
        cluster.cut.clear();
        cluster.pass(LONG);
        let published = cluster.publish(6 + lag);
        assert!(
            published.is_some(),
            "replica {late} is {lag} behind: {:#?} {:#?}",
            cluster.view(1),
            cluster.view(2)
        );
        cluster.pass(Duration::from_millis(200));
        assert!(cluster.state(1) == cluster.state(2), "replica {late} is {lag} behind");
    }
}

/// One replica lacks the middle of the log and the other its end, so the primary must fetch many entries that
/// it cannot execute yet.
#[test]
fn h20_two_replicas_with_different_gaps_repair_each_other() {
    let mut cluster = Cluster::with_slots(3, 256).with_room();
    cluster.pass(Duration::from_millis(50));
    cluster.cut.extend([(0, 1), (2, 1), (1, 0), (1, 2)].map(|(from, to)| (replica(from), replica(to))));
    (1..=60).for_each(|number| assert!(cluster.publish(number).is_some()));
    cluster.pass(Duration::from_millis(200));
    cluster.crash(0);
    cluster.cut.clear();
    cluster.lost = vec![Command::RequestPrepare];
    cluster.pass(LONG);
    assert_eq!(cluster.primary(), Some(2));
    assert_eq!(cluster.publish(61), None, "replica 1 acknowledges nothing before it has what lies below");
    cluster.crash(2);
    cluster.lost.push(Command::StartView);
    cluster.start(0);
    cluster.pass(LONG);
    assert_eq!((cluster.view(0).status, cluster.view(1).status), (Status::ViewChange, Status::ViewChange));
    cluster.lost.clear();
    cluster.pass(LONG * 4);
    cluster.register();
    assert!(cluster.publish(63).is_some(), "{:#?} {:#?}", cluster.view(0), cluster.view(1));
    cluster.pass(Duration::from_millis(200));
    assert!(cluster.state(0) == cluster.state(1));
}

/// Six replicas, with a replication quorum of three and a view-change quorum of four: any two may fail. After a
/// third failure no view change succeeds, but the current primary continues.
#[test]
fn h16_flexible_quorums_tolerate_the_expected_failures() {
    let mut cluster = Cluster::with_copies(6, 3).with_room();
    let publish = |cluster: &mut Cluster, number: u64| {
        cluster.register();
        assert_eq!(cluster.publish(number).expect("acknowledged").seq, number);
    };
    publish(&mut cluster, 1);
    cluster.crash(0);
    cluster.crash(1);
    cluster.pass(LONG);
    publish(&mut cluster, 2);
    let primary = cluster.primary().expect("four are left");
    let backup = (2..6).find(|at| *at != primary).expect("three of them");
    cluster.crash(backup);
    cluster.pass(LONG);
    publish(&mut cluster, 3);
    assert_eq!(cluster.primary(), Some(primary));
    cluster.crash(primary);
    cluster.pass(LONG);
    assert_eq!(cluster.primary(), None);
    [0, 1, primary, backup].into_iter().for_each(|at| cluster.start(at));
    cluster.pass(LONG);
    publish(&mut cluster, 4);
    cluster.pass(Duration::from_millis(100));
    assert_same_state(&cluster);
}

/// A replica whose disk accepts no checkpoint reaches its op limit and requests nothing beyond it (I23). It
/// catches up once the disk accepts blocks again.
#[test]
fn h20_a_replica_requests_nothing_beyond_its_op_limit() {
    let mut cluster = ready(3);
    let behind = (cluster.primary().expect("a primary") + 1) % 3;
    cluster.blocks_held = vec![behind];
    let mut number = 10;
    while cluster.view((behind + 1) % 3).op < cluster.view(behind).op + 3 {
        cluster.publish(number).expect("acknowledged by the others");
        number += 1;
        assert!(number < 200, "it never stands still");
    }
    cluster.pass(Duration::from_millis(100));
    let mut asked = 0;
    for _ in 0..300 {
        cluster.advance_clock(Duration::from_millis(1));
        for (from, to, frame) in cluster.collect() {
            asked +=
                usize::from(from == replica(behind) && frame.header.command() == Command::RequestPrepare);
            cluster.deliver(from, to, frame);
        }
    }
    assert_eq!(asked, 0);
    cluster.blocks_held.clear();
    cluster.pass(LONG);
    assert_eq!(cluster.view(behind).commit, cluster.view((behind + 1) % 3).commit);
}
