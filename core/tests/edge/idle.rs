//! Tests of idle mode and commit notices, with edges.

use std::time::Duration;

use tigerchat_core::types::ConnectionId;
use tigerchat_core::vsr::replica::ProtocolTimeouts;
use tigerchat_core::wire::frame::Command;

use crate::support::cluster::{Cluster, replica};
use crate::support::gateway::{World, seqs};

fn world() -> World {
    let mut cluster = Cluster::new(3);
    cluster.protocol_timeouts = ProtocolTimeouts::recommended();
    World::on(cluster)
}

fn idle(world: &World) -> [bool; 3] {
    [0, 1, 2].map(|at| world.cluster.nodes[at].is_some() && world.cluster.replica(at).is_idle())
}

/// Milliseconds until `holds`.
fn until(world: &mut World, most: u64, mut holds: impl FnMut(&mut World) -> bool) -> Option<u64> {
    (1..=most).find(|_| {
        world.pass(1);
        holds(world)
    })
}

/// Silences the primary of an idle shard, and returns whether a publish is then answered within 300 ms.
fn fails_over_in_time(world: &mut World, client: ConnectionId) -> bool {
    assert_eq!(idle(world), [true; 3]);
    world.cluster.crash(0);
    world.publish(0, client, 10, &world.key(1), "x");
    until(world, 300, |world| world.frames(client).concat().contains(r#"{"id":10,"publish""#)).is_some()
}

#[test]
fn h17_an_idle_shard_keeps_its_view_and_quorum_and_survives_a_lost_heartbeat() {
    let mut world = world();
    world.pass(2_000);
    world.cluster.missed = Some(Vec::new());
    for _ in 0..10 {
        world.cluster.lost = vec![Command::Commit];
        world.pass(500);
        world.cluster.lost.clear();
        for _ in 0..50 {
            world.pass(10);
            assert_eq!(idle(&world), [true; 3]);
            assert_eq!(world.cluster.replica(0).quorum_heard(Duration::from_millis(100)), (3, 2));
        }
    }
    assert_eq!(world.cluster.missed.as_ref().unwrap().len(), 20, "one for each backup and period");
    assert_eq!(world.cluster.view(1).view, 0);
}

#[test]
fn a_message_wakes_the_shard_without_delay_and_it_idles_again() {
    let mut world = world();
    let ada = world.client(0, 1, "ada");
    for number in 1..=5 {
        world.pass(2_000 + 110 * u64::from(number));
        assert_eq!(idle(&world), [true; 3]);
        let key = world.key(number);
        world.publish(0, ada, 10 + number, &key, "x");
        assert_eq!((seqs(&world.frames(ada)), idle(&world)), (vec![number.into()], [false; 3]));
    }
    assert_eq!(world.cluster.replica(0).abdications(), &[0; 6]);
}

#[test]
fn h18_a_message_waits_no_longer_for_the_failover_of_an_idle_shard() {
    for phase in (0..500).step_by(70) {
        let mut world = world();
        let ada = world.client(0, 1, "ada");
        world.pass(2_000 + phase);
        assert!(fails_over_in_time(&mut world, ada), "{phase} ms into the period");
    }
}

#[test]
fn h18_late_heartbeats_just_before_idle_mode_do_not_delay_a_later_failover() {
    let mut world = world();
    let ada = world.client(0, 1, "ada");
    while idle(&world) != [true; 3] {
        (world.cluster.lost, world.cluster.missed) = (vec![Command::Commit], Some(Vec::new()));
        world.pass(60);
        world.cluster.lost.clear();
        for late in world.cluster.missed.take().unwrap() {
            world.cluster.deliver(replica(0), late.header.to().unwrap(), late);
        }
        world.pass(20);
    }
    world.pass(2_000);
    assert_eq!(world.cluster.primary(), Some(0));
    assert!(fails_over_in_time(&mut world, ada));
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
    let mut world = world();
    world.edges.clear();
    world.pass(2_000);
    world.cluster.crash(0);
    let took = until(&mut world, 2_000, |world| world.cluster.primary().is_some()).unwrap();
    assert!((600..=1_250).contains(&took), "{took} ms");
}

#[test]
fn a_shard_stays_awake_while_a_member_is_missing_or_does_not_agree() {
    let mut world = world();
    world.pass(2_000);
    world.cluster.cut = vec![(replica(2), replica(0))];
    world.pass(1_500);
    assert_eq!(until(&mut world, 3_000, |world| idle(world)[0]), None);
    world.cluster.cut.clear();
    assert!(until(&mut world, 2_000, |world| idle(world) == [true; 3]).is_some());

    // Like a replica of an earlier release.
    world.cluster.crash(2);
    world.cluster.protocol_timeouts = ProtocolTimeouts::default();
    world.cluster.start(2);
    world.pass(100);
    assert_eq!(until(&mut world, 3_000, |world| idle(world)[0]), None);
    assert_eq!(world.cluster.view(1).view, 0);
}

#[test]
fn an_idle_primary_transfers_leadership_at_once() {
    let mut world = world();
    world.client(0, 1, "ada");
    world.pass(2_450);
    assert_eq!((idle(&world), world.cluster.hand_over(1)), ([true; 3], None));
    world.pass(5);
    assert_eq!(world.cluster.primary(), Some(1));
}

/// Edges follow replica 0, which becomes a backup.
#[test]
fn a_commit_notice_spares_a_backups_subscribers_the_wait_for_a_heartbeat() {
    for (mut world, expected) in [(world(), 1), (World::new(), 20)] {
        let (ada, bob) = (world.client(0, 1, "ada"), world.client(1, 2, "bob"));
        assert_eq!(world.cluster.hand_over(1), None);
        world.pass(200);
        let key = world.key(1);
        world.publish(0, ada, 10, &key, "x");
        assert_eq!(until(&mut world, 100, |world| seqs(&world.frames(bob)) == [1]), Some(expected));
    }
}
