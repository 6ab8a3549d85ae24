//! Tests of idle mode and commit notices, with edges.

use std::time::Duration;

use tigerchat_core::types::ConnectionId;
use tigerchat_core::vsr::replica::ProtocolTimeouts;
use tigerchat_core::wire::frame::Command;

use crate::support::cluster::{Cluster, replica};
use crate::support::gateway::{Harness, seqs};

fn harness() -> Harness {
    let mut cluster = Cluster::new(3);
    cluster.protocol_timeouts = ProtocolTimeouts::recommended();
    Harness::on(cluster)
}

fn idle(harness: &Harness) -> [bool; 3] {
    [0, 1, 2].map(|at| harness.cluster.nodes[at].is_some() && harness.cluster.replica(at).is_idle())
}

/// Milliseconds until `holds`.
fn until(harness: &mut Harness, most: u64, mut holds: impl FnMut(&mut Harness) -> bool) -> Option<u64> {
    (1..=most).find(|_| {
        harness.pass(1);
        holds(harness)
    })
}

/// Silences the primary, and returns whether a publish is then answered within 300 ms.
fn fails_over_in_time(harness: &mut Harness, client: ConnectionId) -> bool {
    assert_eq!(harness.cluster.primary(), Some(0));
    harness.cluster.crash(0);
    harness.publish(0, client, 10, &harness.key(1), "x");
    until(harness, 300, |harness| harness.frames(client).concat().contains(r#"{"id":10,"publish""#)).is_some()
}

#[test]
fn h17_an_idle_shard_keeps_its_view_and_quorum_and_survives_a_lost_heartbeat() {
    let mut harness = harness();
    harness.pass(2_000);
    harness.cluster.missed = Some(Vec::new());
    for _ in 0..10 {
        harness.cluster.lost = vec![Command::Commit];
        harness.pass(500);
        harness.cluster.lost.clear();
        for _ in 0..50 {
            harness.pass(10);
            assert_eq!(idle(&harness), [true; 3]);
            assert_eq!(harness.cluster.replica(0).quorum_heard(Duration::from_millis(100)), (3, 2));
        }
    }
    assert_eq!(harness.cluster.missed.as_ref().unwrap().len(), 20, "one for each backup and period");
    assert_eq!(harness.cluster.view(1).view, 0);
}

#[test]
fn a_message_wakes_the_shard_without_delay_and_it_idles_again() {
    let mut harness = harness();
    let ada = harness.client(0, 1, "ada");
    for number in 1..=5 {
        harness.pass(2_000 + 110 * u64::from(number));
        assert_eq!(idle(&harness), [true; 3]);
        let key = harness.key(number);
        harness.publish(0, ada, 10 + number, &key, "x");
        assert_eq!((seqs(&harness.frames(ada)), idle(&harness)), (vec![number.into()], [false; 3]));
    }
    assert_eq!(harness.cluster.replica(0).abdications(), &[0; 6]);
}

#[test]
fn h18_a_message_waits_no_longer_for_the_failover_of_an_idle_shard() {
    for phase in (0..500).step_by(70) {
        let mut harness = harness();
        let ada = harness.client(0, 1, "ada");
        harness.pass(2_000 + phase);
        assert_eq!(idle(&harness), [true; 3]);
        assert!(fails_over_in_time(&mut harness, ada), "{phase} ms into the period");
    }
}

/// Holds the primary's heartbeats back for this many milliseconds, and then delivers them.
fn delay_heartbeats(harness: &mut Harness, delay: u64) {
    harness.cluster.lost = vec![Command::Commit];
    harness.cluster.missed = Some(Vec::new());
    harness.pass(delay);

    harness.cluster.lost.clear();
    for late in harness.cluster.missed.take().unwrap() {
        harness.cluster.deliver(replica(0), late.header.to().unwrap(), late);
    }
}

#[test]
fn h18_late_heartbeats_just_before_idle_mode_do_not_delay_a_later_failover() {
    for rest in [0, 100, 400, 2_000] {
        let mut harness = harness();
        let ada = harness.client(0, 1, "ada");
        while idle(&harness) != [true; 3] {
            delay_heartbeats(&mut harness, 60);
            harness.pass(20);
        }

        harness.pass(rest);
        assert_eq!(idle(&harness), [true; 3]);
        assert!(fails_over_in_time(&mut harness, ada), "after {rest} ms in idle mode");
    }
}

#[test]
fn h18_late_heartbeats_do_not_delay_the_failover_of_a_shard_that_is_awake() {
    let mut harness = harness();
    let ada = harness.client(0, 1, "ada");
    harness.pass(200);
    delay_heartbeats(&mut harness, 70);
    delay_heartbeats(&mut harness, 150);

    assert_eq!(idle(&harness), [false; 3]);
    assert!(fails_over_in_time(&mut harness, ada));
}

#[test]
fn h17_an_edge_that_misses_a_healthy_primary_does_not_depose_it() {
    let mut harness = harness();
    let ada = harness.client(0, 1, "ada");
    harness.pass(2_000);

    // Without acknowledgements there is no reply, so the edge keeps searching.
    harness.cluster.lost = vec![Command::PrepareOk];
    harness.publish(0, ada, 10, &harness.key(1), "x");
    harness.pass(1_000);

    assert_eq!(seqs(&harness.frames(ada)), [0; 0]);
    assert_eq!(harness.cluster.view(1).view, 0);
}

#[test]
fn h18_a_late_first_heartbeat_does_not_lengthen_the_primary_timeout() {
    for (punctual, lost) in [(0, 130), (25, 40)] {
        let mut cluster = Cluster::new(3);
        cluster.pass(Duration::from_millis(punctual));
        cluster.lost = vec![Command::Commit];
        cluster.pass(Duration::from_millis(lost));
        cluster.lost.clear();
        cluster.pass(Duration::from_millis(100));
        assert_eq!(cluster.primary(), Some(0));
        cluster.crash(0);
        cluster.pass(Duration::from_millis(300));
        assert!(cluster.primary().is_some(), "after {lost} ms without heartbeats");
    }
}

#[test]
fn h18_an_idle_shard_replaces_a_silent_primary_without_any_edge() {
    let mut harness = harness();
    harness.edges.clear();
    harness.pass(2_000);
    harness.cluster.crash(0);
    let took = until(&mut harness, 2_000, |harness| harness.cluster.primary().is_some()).unwrap();
    assert!((600..=1_250).contains(&took), "{took} ms");
}

#[test]
fn a_shard_stays_awake_while_a_member_is_missing_or_does_not_agree() {
    let mut harness = harness();
    harness.pass(2_000);
    harness.cluster.cut = vec![(replica(2), replica(0))];
    harness.pass(1_500);
    assert_eq!(until(&mut harness, 3_000, |harness| idle(harness)[0]), None);
    harness.cluster.cut.clear();
    assert!(until(&mut harness, 2_000, |harness| idle(harness) == [true; 3]).is_some());

    // Like a replica of an earlier release.
    harness.cluster.crash(2);
    harness.cluster.protocol_timeouts = ProtocolTimeouts::default();
    harness.cluster.start(2);
    harness.pass(100);
    assert_eq!(until(&mut harness, 3_000, |harness| idle(harness)[0]), None);
    assert_eq!(harness.cluster.view(1).view, 0);
}

#[test]
fn an_idle_primary_transfers_leadership_at_once() {
    let mut harness = harness();
    harness.client(0, 1, "ada");
    harness.pass(2_450);
    assert_eq!((idle(&harness), harness.cluster.transfer_leader(1)), ([true; 3], None));
    harness.pass(5);
    assert_eq!(harness.cluster.primary(), Some(1));
}

/// Edges follow replica 0, which becomes a backup.
#[test]
fn a_commit_notice_spares_a_backups_subscribers_the_wait_for_a_heartbeat() {
    // The backup learns of its subscribers when the edge renews its follow.
    for (mut harness, time, expected) in [(harness(), 1_500, 0), (Harness::new(), 200, 20)] {
        let (ada, bob) = (harness.client(0, 1, "ada"), harness.client(1, 2, "bob"));
        assert_eq!(harness.cluster.transfer_leader(1), None);
        harness.pass(time);
        let key = harness.key(1);
        harness.publish(0, ada, 10, &key, "x");
        let has_it = |harness: &mut Harness| seqs(&harness.frames(bob)) == [1];
        assert_eq!(
            if has_it(&mut harness) { Some(0) } else { until(&mut harness, 100, has_it) },
            Some(expected)
        );
    }
}
