//! Tests of failure detection: when a primary abdicates, when it does not, and how often views may change.

use std::time::Duration;

use crate::support::cluster::{Cluster, message_of, replica};
use tigerchat_core::io::Event;
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::vsr::view::abdication::Abdication;
use tigerchat_core::wire::chat::Key;
use tigerchat_core::wire::flags::query::LINEARIZABLE;

const LONG: Duration = Duration::from_secs(3);

fn ready(replicas: u8) -> Cluster {
    let mut cluster = Cluster::new(replicas).with_room();
    cluster.publish(1).expect("acknowledged");
    cluster.pass(Duration::from_millis(200));
    cluster
}

fn abdicated(cluster: &Cluster, at: usize, why: Abdication) -> u64 {
    cluster.replica(at).abdications()[why as usize]
}

fn abdications(cluster: &Cluster) -> u64 {
    let live = (0..cluster.nodes.len()).filter(|at| cluster.nodes[*at].is_some());
    live.map(|at| cluster.replica(at).abdications().iter().sum::<u64>()).sum()
}

/// Publishes every 10 ms for `time`, resending unacknowledged requests unchanged. Returns the number
/// acknowledged.
fn busy(cluster: &mut Cluster, time: Duration, number: &mut u64) -> u64 {
    let mut acknowledged = 0;
    for _ in 0..time.as_millis() / 10 {
        let next = *number + 1;
        let mut random = [0; 10];
        random[..8].copy_from_slice(&next.to_be_bytes());
        let (key, body) = (Key::new(1_700_000_000_000, random), next.to_string());
        match cluster.request(&[message_of(key, &body)]) {
            Some(outcomes) => {
                assert_eq!(outcomes[0].error, None);
                (acknowledged, *number) = (acknowledged + 1, next);
            }
            None => cluster.number -= 1,
        }
        cluster.pass(Duration::from_millis(10));
    }
    acknowledged
}

#[test]
fn a_calm_cluster_stays_in_its_first_view() {
    for replicas in [1, 3, 5] {
        let mut cluster = ready(replicas);
        let mut number = 1;
        busy(&mut cluster, LONG, &mut number);
        cluster.pass(Duration::from_secs(20));
        assert_eq!((cluster.view(0).view, abdications(&cluster)), (0, 0));
        assert!((0..usize::from(replicas)).all(|at| cluster.replica(at).clocks_agree()));
    }
}

#[test]
fn a_silent_primary_is_replaced_within_300_milliseconds() {
    for seed in 0..20 {
        let mut cluster = ready(3);
        cluster.pass(Duration::from_millis(seed));
        for other in [1, 2] {
            cluster.cut.extend([(replica(0), replica(other)), (replica(other), replica(0))]);
        }
        let mut took = 0;
        while cluster.primary().is_none_or(|primary| primary == 0) {
            cluster.pass(Duration::from_millis(1));
            took += 1;
            assert!(took <= 300, "still nobody");
        }
    }
}

#[test]
fn h18_a_primary_that_only_sends_abdicates() {
    let mut cluster = ready(3);
    cluster.cut.extend([(replica(1), replica(0)), (replica(2), replica(0))]);
    cluster.pass(LONG);
    assert!(cluster.primary().is_some_and(|primary| primary != 0));
    assert_eq!(abdicated(&cluster, 0, Abdication::HearsNobody), 1);
}

#[test]
fn h18_a_primary_that_only_receives_does_not_block_failover() {
    let mut cluster = ready(3);
    cluster.cut.extend([(replica(0), replica(1)), (replica(0), replica(2))]);
    cluster.pass(LONG);
    assert!(cluster.primary().is_some_and(|primary| primary != 0));
    cluster.register();
    cluster.publish(2).expect("the others serve");
}

/// The primary receives from one backup and reaches only the other, so no ping is ever answered.
#[test]
fn h18_a_primary_with_unanswered_pings_abdicates() {
    let mut cluster = ready(3);
    cluster.cut.extend([(replica(0), replica(2)), (replica(1), replica(0))]);
    cluster.pass(LONG);
    assert!(cluster.primary().is_some_and(|primary| primary != 0), "{:?}", cluster.primary());
    assert_eq!(abdicated(&cluster, 0, Abdication::HeardByNobody), 1);
}

#[test]
fn h18_an_abdication_is_canceled_when_its_cause_ends() {
    let mut cluster = ready(3);
    let others = [
        (replica(1), replica(0)),
        (replica(2), replica(0)),
        (replica(0), replica(1)),
        (replica(0), replica(2)),
    ];
    // All links are cut, so no replica can take over.
    cluster.cut.extend(others);
    cluster.cut.extend([(replica(1), replica(2)), (replica(2), replica(1))]);
    cluster.pass(Duration::from_secs(1));
    assert_eq!(abdicated(&cluster, 0, Abdication::HearsNobody), 1);
    cluster.cut.clear();
    cluster.pass(LONG);
    assert_eq!(cluster.statuses(), [Status::Normal; 3]);
    let view = cluster.view(0).view;
    cluster.pass(Duration::from_secs(20));
    assert_eq!(cluster.view(0).view, view, "nobody asks any more");
}

#[test]
fn h19_a_primary_is_replaced_if_only_its_disk_stalls() {
    let mut cluster = ready(3);
    let mut number = 1;
    busy(&mut cluster, Duration::from_secs(1), &mut number);
    cluster.stalled.push(0);
    busy(&mut cluster, LONG, &mut number);
    assert_eq!(abdicated(&cluster, 0, Abdication::SlowDisk), 1);
    assert!(cluster.primary().is_some_and(|primary| primary != 0));
    cluster.register();
    assert!(busy(&mut cluster, Duration::from_secs(1), &mut number) >= 90, "and service is as before");
    cluster.stalled.clear();
    cluster.pass(LONG);
    assert_eq!(cluster.statuses(), [Status::Normal; 3]);
}

#[test]
fn h19_the_primary_stays_when_all_disks_stall() {
    let mut cluster = ready(3);
    let mut number = 1;
    busy(&mut cluster, Duration::from_secs(1), &mut number);
    cluster.stalled.extend([0, 1, 2]);
    number += 1;
    assert_eq!(cluster.publish(number), None);
    cluster.pass(Duration::from_secs(10));
    assert_eq!((cluster.primary(), abdications(&cluster)), (Some(0), 0));
    cluster.stalled.clear();
    cluster.pass(Duration::from_millis(100));
    assert_eq!(cluster.view(0).view, 0);
}

#[test]
fn h19_a_primary_that_cannot_commit_despite_live_peers_is_replaced() {
    let mut cluster = ready(3);
    // The backups' disks stall, and the primary's does not.
    cluster.stalled.extend([1, 2]);
    assert_eq!(cluster.publish(2), None);
    // Another primary would hardly do better, so this is tolerated for longer than silence.
    cluster.pass(Duration::from_millis(2_500));
    assert_eq!(abdicated(&cluster, 0, Abdication::NoProgress), 0);
    cluster.pass(Duration::from_millis(1_500));
    assert_eq!(abdicated(&cluster, 0, Abdication::NoProgress), 1);
    cluster.stalled.clear();
    cluster.pass(LONG);
    assert_eq!(cluster.statuses(), [Status::Normal; 3]);
}

/// The log is preallocated, but checkpoint blocks find no space. Only the primary's disk is full, and none of
/// its entries in flight lacks a quorum.
#[test]
fn h35_a_primary_whose_file_cannot_grow_abdicates() {
    let mut cluster = ready(3);
    let mut number = 1;
    cluster.full = vec![0];
    busy(&mut cluster, LONG, &mut number);
    assert_eq!(abdicated(&cluster, 0, Abdication::NoProgress), 1, "{}", cluster.replica(0).waits_for());
    assert!(cluster.primary().is_some_and(|primary| primary != 0));
    cluster.register();
    assert!(busy(&mut cluster, Duration::from_secs(1), &mut number) >= 90, "and service is as before");
    cluster.full.clear();
    cluster.pass(LONG);
    assert_eq!(cluster.statuses(), [Status::Normal; 3]);
    assert_eq!(cluster.state(0), cluster.state(1), "it comes back when there is room");
}

/// Any primary would hit the same op limit. Requests wait, and are served as soon as a quorum has space.
#[test]
fn h35_the_primary_stays_and_serves_reads_when_no_quorum_has_space() {
    for full in [vec![0, 1, 2], vec![1, 2], vec![0, 1]] {
        let mut cluster = ready(3);
        let mut number = 1;
        cluster.full.clone_from(&full);
        busy(&mut cluster, LONG, &mut number);
        cluster.pass(Duration::from_secs(10));
        let view = cluster.view(0);
        assert_eq!((view.is_primary, view.view, abdications(&cluster)), (true, 0, 0), "{full:?}: {view:?}");
        assert_eq!(busy(&mut cluster, Duration::from_millis(100), &mut number), 0, "{full:?}");
        assert!(cluster.is_answered(0, LINEARIZABLE), "{full:?}");
        cluster.full.clear();
        cluster.pass(Duration::from_secs(1));
        cluster.register();
        assert!(busy(&mut cluster, Duration::from_secs(1), &mut number) >= 90, "{full:?}");
    }
}

/// On file systems that never overwrite in place, a full disk accepts no log entry either.
#[test]
fn h35_the_primary_stays_when_no_quorum_can_write() {
    for (full, away) in [(vec![0, 1, 2], None), (vec![1, 2], None), (vec![0, 1], None), (vec![1], Some(2))] {
        let mut cluster = ready(3);
        let mut number = 1;
        (cluster.full, cluster.full_refuses_overwrites) = (full.clone(), true);
        away.into_iter().for_each(|at| cluster.crash(at));
        assert_eq!(busy(&mut cluster, Duration::from_millis(100), &mut number), 0, "{full:?}");
        cluster.pass(Duration::from_secs(10));
        let view = cluster.view(0);
        assert_eq!((view.is_primary, view.view, abdications(&cluster)), (true, 0, 0), "{full:?}: {view:?}");
        assert!(cluster.is_answered(0, LINEARIZABLE), "{full:?}");
        cluster.full.clear();
        cluster.pass(Duration::from_secs(1));
        cluster.register();
        assert!(busy(&mut cluster, Duration::from_secs(1), &mut number) >= 90, "{full:?}");
    }
    // The replicas with space form a quorum without the primary, which reaches only one of them.
    let mut cluster = ready(5);
    (cluster.full, cluster.full_refuses_overwrites) = (vec![1], true);
    let cut = [2, 3].into_iter().flat_map(|at| [(replica(0), replica(at)), (replica(at), replica(0))]);
    cluster.cut.extend(cut);
    assert_eq!(busy(&mut cluster, Duration::from_millis(100), &mut 1), 0);
    cluster.pass(LONG * 2);
    assert_eq!(abdicated(&cluster, 0, Abdication::NoProgress), 1);
}

/// Failover time after the primary's process exits, when the replicas in `reported` see its connections refused.
fn replaced_after(reported: &[usize]) -> u32 {
    let mut cluster = ready(3);
    cluster.crash(0);
    for at in reported {
        cluster.turn(*at, Some(Event::PeerReset(replica(0))));
    }
    let mut took = 0;
    while cluster.primary().is_none() {
        cluster.pass(Duration::from_millis(1));
        took += 1;
        assert!(took <= 300, "still nobody");
    }
    took
}

#[test]
fn a_primary_that_refuses_connections_is_replaced_before_the_timeout() {
    let (refused, silent) = (replaced_after(&[1, 2]), replaced_after(&[]));
    assert!(refused <= 10 && silent >= 50, "{refused} ms, and {silent} ms");
}

#[test]
fn a_reset_causes_no_view_change_if_the_primary_returns() {
    let mut cluster = ready(3);
    let reset = |cluster: &mut Cluster, at, peer| cluster.turn(at, Some(Event::PeerReset(replica(peer))));
    // All backups see a reset, but the primary is heard again at once.
    (1..3).for_each(|at| reset(&mut cluster, at, 0));
    cluster.publish(2).expect("acknowledged");
    cluster.pass(Duration::from_secs(1));
    assert_eq!(cluster.view(0).view, 0);
    // One backup alone sees a reset, for longer than its timeout. Losing another backup never triggers a view
    // change.
    reset(&mut cluster, 1, 0);
    (0..2).for_each(|at| reset(&mut cluster, at, 2));
    cluster.pass(Duration::from_secs(1));
    assert_eq!((cluster.primary(), cluster.view(0).view), (Some(0), 0));
}

#[test]
fn h60_a_primary_with_a_skewed_clock_abdicates_without_a_wrong_timestamp() {
    for ahead in [-90_000, 90_000, 400 * 24 * 3_600_000_i64] {
        let mut cluster = ready(3);
        cluster.clocks.push((0, ahead));
        let mut number = 1;
        // Its timestamps follow the other replicas' clocks from the start.
        for _ in 0..5 {
            number += 1;
            let outcome = cluster.publish(number).expect("served");
            let off = outcome.time.abs_diff(cluster.now.wall.0);
            assert!(off < 600_000_000, "{ahead} ms ahead: {off} ns off");
        }
        cluster.pass(LONG);
        assert_eq!(abdicated(&cluster, 0, Abdication::Clock), 1, "{ahead} ms ahead");
        assert!(cluster.primary().is_some_and(|primary| primary != 0));
        assert!((0..3).all(|at| cluster.replica(at).clocks_agree()));
        let view = cluster.view(0).view;
        cluster.pass(Duration::from_secs(20));
        assert_eq!(cluster.view(0).view, view, "and that is all");
    }
}

#[test]
fn h60_a_brief_clock_skew_causes_no_abdication() {
    let mut cluster = ready(3);
    cluster.clocks.push((0, 90_000));
    cluster.pass(Duration::from_millis(600));
    cluster.clocks.clear();
    cluster.pass(LONG);
    assert_eq!((abdications(&cluster), cluster.primary()), (0, Some(0)));
}

#[test]
fn h60_two_distant_clocks_raise_an_alarm_and_time_continues_from_the_last_timestamp() {
    for ahead in [-90_000, 90_000, 400 * 24 * 3_600_000_i64] {
        for bad in [0, 1] {
            let mut cluster = ready(3);
            cluster.crash(2);
            // Wait until all samples of its clock have expired.
            cluster.pass(Duration::from_secs(12));
            cluster.clocks.push((bad, ahead));
            cluster.pass(LONG);
            assert!(!cluster.replica(0).clocks_agree() && !cluster.replica(1).clocks_agree());
            cluster.register();
            let mut last = 0;
            for number in 2..6 {
                let outcome = cluster.publish(number).expect("served");
                assert_eq!(outcome.error, None);
                let off = outcome.time.abs_diff(cluster.now.wall.0);
                assert!(outcome.time > last && off < 600_000_000, "{ahead} ms ahead: {off} ns off");
                last = outcome.time;
                cluster.pass(Duration::from_millis(700));
            }
            assert_eq!(abdications(&cluster), 0, "no interval, no abdication");
            cluster.start(2);
            cluster.pass(LONG);
            assert!((0..3).all(|at| cluster.replica(at).clocks_agree()), "the third decides");
            assert!(cluster.primary().is_some_and(|primary| primary != bad));
        }
    }
}

#[test]
fn h60_a_single_replica_trusts_its_clock() {
    let mut cluster = ready(1);
    cluster.clocks.push((0, 30_000));
    cluster.pass(LONG);
    assert_eq!((abdications(&cluster), cluster.replica(0).clocks_agree()), (0, true));
}

/// The disks are so slow that view changes repeatedly exceed their initial timeouts.
#[test]
fn h17_views_per_minute_are_bounded_however_slow_the_disks_and_one_view_wins() {
    for replicas in [3, 5] {
        for flush in [150, 250, 400, 700] {
            let mut cluster = ready(replicas);
            let all: Vec<usize> = (0..usize::from(replicas)).collect();
            cluster.crash(0);
            cluster.stalled = all.clone();
            let mut views = Vec::new();
            for tick in 0..60_000 / 10 {
                cluster.pass(Duration::from_millis(10));
                if tick % (flush / 10) == 0 {
                    for at in &all {
                        for _ in 0..cluster.io[*at].submitted.len() {
                            cluster.complete_one(*at);
                        }
                    }
                }
                views.extend(cluster.primary().map(|primary| cluster.view(primary).view));
            }
            let highest = all.iter().skip(1).map(|at| cluster.view(*at).view).max().unwrap();
            assert!(highest <= 20, "{replicas} replicas, {flush} ms: view {highest} after a minute");
            assert!(cluster.primary().is_some(), "{replicas} replicas, {flush} ms: nobody leads");
            let last = views[views.len() - 500..].iter().all(|view| view == views.last().unwrap());
            assert!(last, "{replicas} replicas, {flush} ms: still changing");
        }
    }
}
