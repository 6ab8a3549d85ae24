//! Tests of relaying: when the link between an edge and the primary is cut, backups forward its frames (H18).

use std::time::Duration;

use crate::support::cluster::{CLUSTER, SHARD, replica};
use crate::support::gateway::{World, seqs};
use tigerchat_core::io::EdgeEvent;
use tigerchat_core::types::{Address, ConnectionId, EdgeId, ReplicaId};
use tigerchat_core::vsr::diagnostics::marks::Mark;
use tigerchat_core::wire::frame::{Command, Frame, FrameHeader};

/// The harness's first edge.
const EDGE: Address = Address::Edge(EdgeId(501));
/// Time within which an edge must find another route, in milliseconds.
const FOUND: u64 = 600;

/// The directions in which a link can be cut: (from the edge, to the edge).
const DIRECTIONS: [(bool, bool); 3] = [(true, true), (true, false), (false, true)];

fn cut(world: &mut World, at: usize, (said, heard): (bool, bool)) {
    world.cluster.cut.extend(said.then_some((EDGE, replica(at))));
    world.cluster.cut.extend(heard.then_some((replica(at), EDGE)));
}

fn is_acknowledged(frames: &[String], id: u32) -> bool {
    let ack = format!(r#"{{"id":{id},"publish":{{"seq""#);
    frames.iter().filter(|frame| frame.starts_with(&ack)).count() == 1
}

/// Publishes a message and expects its acknowledgement within `millis`.
fn acknowledged_within(world: &mut World, user: ConnectionId, id: u32, millis: u64) {
    acknowledged_by(world, 0, user, id, millis);
}

fn acknowledged_by(world: &mut World, edge: usize, user: ConnectionId, id: u32, millis: u64) {
    let key = world.key(id);
    world.publish(edge, user, id, &key, "x");
    world.pass(millis);
    let frames = world.frames(user);
    assert!(is_acknowledged(&frames, id), "{id} within {millis} ms: {frames:?}");
}

fn session(world: &World, edge: u64) -> Option<u64> {
    let primary = world.cluster.primary()?;
    world.cluster.replica(primary).sessions().of_client(edge).map(|session| session.session)
}

#[test]
fn h18_an_edge_cut_off_from_the_primary_is_served_through_a_backup() {
    for directions in DIRECTIONS {
        let mut world = World::new();
        let (ada, bob) = (world.client(0, 1, "ada"), world.client(1, 2, "bob"));
        cut(&mut world, 0, directions);
        acknowledged_within(&mut world, ada, 10, FOUND);
        // The edge now knows the route, so no further request is late.
        (11..40).for_each(|id| acknowledged_within(&mut world, ada, id, 25));
        assert_eq!(seqs(&world.frames(bob)), (1..=30).collect::<Vec<_>>());
        assert_eq!((world.cluster.primary(), world.cluster.view(0).view), (Some(0), 0), "nobody took over");

        // The direct link is back, and the links to the backups are no longer needed.
        world.cluster.cut.clear();
        world.pass(FOUND);
        cut(&mut world, 1, (true, true));
        cut(&mut world, 2, (true, true));
        (40..50).for_each(|id| acknowledged_within(&mut world, ada, id, 2));
    }
}

#[test]
fn h18_relayed_pings_keep_a_session_alive() {
    for directions in DIRECTIONS {
        let mut world = World::new();
        let ada = world.client(0, 1, "ada");
        let before = session(&world, 501);
        cut(&mut world, 0, directions);
        world.pass(12_000);
        assert_eq!(session(&world, 501), before, "the lease is renewed while nothing else is said");
        acknowledged_within(&mut world, ada, 10, 25);
    }
}

#[test]
fn h18_an_evicted_edge_is_notified_through_a_backup_and_registers_again() {
    let mut world = World::new();
    let ada = world.client(0, 1, "ada");
    let before = session(&world, 501);
    (0..3).for_each(|at| cut(&mut world, at, (true, true)));
    world.pass(7_000);
    assert_eq!(session(&world, 501), None);
    world.cluster.cut.retain(|(from, to)| [from, to].contains(&&replica(0)));
    acknowledged_within(&mut world, ada, 10, 1_500);
    assert!(session(&world, 501) > before);
}

#[test]
fn h18_an_edge_registers_or_is_refused_through_a_backup() {
    let mut world = World::new();
    let mut newcomers = 503..;
    for (id, has_room) in newcomers.by_ref().zip([true, true, false]) {
        world.cluster.cut.push((Address::Edge(EdgeId(id)), replica(0)));
        world.cluster.cut.push((replica(0), Address::Edge(EdgeId(id))));
        world.add_edge(id);
        // It takes this long for the edge to stop following the unreachable replica.
        world.pass(2_500);
        let edge = world.edges.last().and_then(|(_, node, _)| node.edge()).expect("just added");
        assert_eq!((edge.is_ready(), edge.is_refused()), (has_room, !has_room), "edge {id}");
    }
}

/// Regression: a refused edge waited for the primary's next frame even when no route was left for it.
#[test]
fn h18_a_refused_edge_that_is_then_cut_off_registers_once_a_session_is_free() {
    let mut world = World::new();
    (503..=505).for_each(|id| world.add_edge(id));
    world.pass(500);
    let newcomer =
        |world: &World| world.edges.last().and_then(|(_, node, _)| node.edge()).expect("added").is_refused();
    assert!(newcomer(&world));
    world.cluster.cut.push((Address::Edge(EdgeId(505)), replica(0)));
    world.edges.remove(0);
    world.pass(9_000);
    assert!(!newcomer(&world) && session(&world, 505).is_some());
}

#[test]
fn h18_another_backup_relays_when_the_first_crashes() {
    let mut world = World::new();
    let ada = world.client(0, 1, "ada");
    cut(&mut world, 0, (true, true));
    acknowledged_within(&mut world, ada, 10, FOUND);
    for (id, dead) in [(11, 1), (12, 2), (13, 1)] {
        world.cluster.crash(dead);
        acknowledged_within(&mut world, ada, id, 300);
        world.cluster.start(dead);
        world.pass(500);
    }
    assert_eq!(world.cluster.primary(), Some(0));
}

#[test]
fn h18_an_edge_finds_the_next_primary_through_its_only_reachable_replica() {
    let mut world = World::new();
    let ada = world.client(0, 1, "ada");
    cut(&mut world, 0, (true, true));
    cut(&mut world, 1, (true, false));
    acknowledged_within(&mut world, ada, 10, FOUND);
    world.cluster.crash(0);
    acknowledged_within(&mut world, ada, 11, 1_200);
    assert_eq!(world.cluster.primary(), Some(1));
    // Then the replica that the edge can reach becomes primary.
    world.cluster.start(0);
    world.pass(500);
    world.cluster.crash(1);
    acknowledged_within(&mut world, ada, 12, 1_200);
    assert_eq!(world.cluster.primary(), Some(2));
}

#[test]
fn h43_a_request_sent_directly_and_by_relay_executes_once() {
    let mut world = World::new();
    let (ada, bob) = (world.client(0, 1, "ada"), world.client(1, 2, "bob"));
    let (mut acknowledged, mut seen) = (Vec::new(), Vec::new());
    for id in 10..210 {
        // The link flaps, in a different direction each time, and sometimes all replies are lost.
        match id % 40 {
            0 => cut(&mut world, 0, DIRECTIONS[id as usize / 40 % 3]),
            10 => world.cluster.lost = vec![Command::Reply],
            20 => world.cluster.lost.clear(),
            30 => world.cluster.cut.clear(),
            _ => {}
        }
        let key = world.key(id);
        world.publish(0, ada, id, &key, "x");
        world.pass(37);
        acknowledged.extend(world.frames(ada));
        seen.extend(seqs(&world.frames(bob)));
    }
    world.pass(2_000);
    acknowledged.extend(world.frames(ada));
    seen.extend(seqs(&world.frames(bob)));
    assert!((10..210).all(|id| is_acknowledged(&acknowledged, id)), "each once");
    assert_eq!(seen, (1..=200).collect::<Vec<_>>());
}

#[test]
fn h48_a_relayed_linearizable_read_sees_all_acknowledged_writes() {
    for directions in DIRECTIONS {
        let mut world = World::new();
        let (ada, bob) = (world.client(0, 1, "ada"), world.client(1, 2, "bob"));
        cut(&mut world, 0, directions);
        let key = world.key(1);
        world.publish(1, bob, 9, &key, "said to the primary");
        world.say(0, ada, r#"{"id":9,"history":{"room":"general","consistency":"linearizable"}}"#);
        world.pass(FOUND + 200);
        let frames = world.frames(ada);
        let answer = frames.iter().find(|frame| frame.starts_with(r#"{"id":9,"history""#));
        assert!(answer.is_some_and(|answer| answer.contains("said to the primary")), "{frames:?}");
    }
}

#[test]
fn h35_a_disk_full_refusal_is_relayed() {
    let mut world = World::new();
    let ada = world.client(0, 1, "ada");
    cut(&mut world, 0, (true, true));
    world.cluster.full = vec![0, 1, 2];
    let mut told = Vec::new();
    for id in 10..160 {
        let key = world.key(id);
        world.publish(0, ada, id, &key, "x");
        world.pass(20);
        told.extend(world.frames(ada));
    }
    let refused = told.iter().filter(|frame| frame.contains(r#""error":{"code":11009"#)).count();
    assert!(refused >= 50, "{refused} refused");
    world.cluster.full.clear();
    world.pass(1_500);
    acknowledged_within(&mut world, ada, 200, 25);
}

/// Two backups that each take the other for the primary would otherwise forward a request forever.
#[test]
fn h18_a_frame_is_relayed_at_most_once() {
    const ASKED: u16 = 4;
    let mut world = World::new();
    world.pass(100);
    let cluster = &mut world.cluster;
    for command in
        [Command::PingClient, Command::Request, Command::Query, Command::PongClient, Command::Eviction]
    {
        cluster.collect();
        cluster.forge(2, 1, command, |frame| {
            frame.header.flags = (ASKED | 1).into();
            frame.header.b = 501.into();
        });
        let said = cluster.collect();
        assert!(said.iter().all(|(_, _, frame)| frame.header.command() != command), "{command:?}: {said:?}");
    }
    cluster.pass(Duration::from_millis(10));
    assert!((0..3).all(|at| !cluster.replica(at).marks().has(Mark::PassedOn)));
    assert_eq!(world.edges[0].1.edge().map(|edge| edge.leader().1), Some(ReplicaId(0)));
}

/// A lagging primary sends an eviction for a session that it does not know yet, and the frame arrives late. The
/// edge's new request numbers must not collide with its old ones, or it would never be answered again.
#[test]
fn h45_an_edge_is_still_served_after_a_spurious_eviction() {
    let mut world = World::new();
    world.cluster.hears_once = false;
    world.add_edge(503);
    world.pass(500);
    let ada = world.client(2, 1, "ada");
    (10..20).for_each(|id| acknowledged_by(&mut world, 2, ada, id, 25));
    let before = session(&world, 503);
    let mut frame = Frame { header: FrameHeader::new(Command::Eviction, CLUSTER, SHARD), payload: None };
    frame.header.a = before.expect("it is served").into();
    frame.seal(replica(0), Address::Edge(EdgeId(503)), 1, 1);
    world.turn(2, Some(EdgeEvent::Received { from: replica(0), frame }));
    (20..30).for_each(|id| acknowledged_by(&mut world, 2, ada, id, 200));
    assert!(session(&world, 503) > before, "it has another one");
}

/// A relaying backup learns the outcome of a request by executing it.
#[test]
fn h18_a_stalled_backup_does_not_offer_to_relay() {
    let mut world = World::new();
    let (ada, bob) = (world.client(0, 1, "ada"), world.client(1, 2, "bob"));
    // Its checkpoint never completes, so the next one cannot start.
    world.cluster.blocks_held = vec![1];
    for id in 10.. {
        acknowledged_by(&mut world, 1, bob, id, 25);
        if world.cluster.view(1).commit < world.cluster.view(0).commit {
            break;
        }
    }
    world.pass(150);
    assert!(world.cluster.replica(1).transfer().is_none(), "the log still reaches it");
    cut(&mut world, 0, (true, true));
    acknowledged_within(&mut world, ada, 100, FOUND);
    (101..105).for_each(|id| acknowledged_within(&mut world, ada, id, 25));
}
