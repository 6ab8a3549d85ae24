//! Tests of relaying: when the link between an edge and the primary is cut, backups forward its frames (H18).

use std::time::Duration;

use crate::support::cluster::{CLUSTER, SHARD, replica};
use crate::support::gateway::{Harness, seqs};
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

fn cut(harness: &mut Harness, at: usize, (output, received): (bool, bool)) {
    harness.cluster.cut.extend(output.then_some((EDGE, replica(at))));
    harness.cluster.cut.extend(received.then_some((replica(at), EDGE)));
}

fn is_acknowledged(frames: &[String], id: u32) -> bool {
    let ack = format!(r#"{{"id":{id},"publish":{{"seq""#);
    frames.iter().filter(|frame| frame.starts_with(&ack)).count() == 1
}

/// Publishes a message and expects its acknowledgement within `millis`.
fn acknowledged_within(harness: &mut Harness, user: ConnectionId, id: u32, millis: u64) {
    acknowledged_by(harness, 0, user, id, millis);
}

fn acknowledged_by(harness: &mut Harness, edge: usize, user: ConnectionId, id: u32, millis: u64) {
    let key = harness.key(id);
    harness.publish(edge, user, id, &key, "x");
    harness.pass(millis);
    let frames = harness.frames(user);
    assert!(is_acknowledged(&frames, id), "{id} within {millis} ms: {frames:?}");
}

fn session(harness: &Harness, edge: u64) -> Option<u64> {
    let primary = harness.cluster.primary()?;
    harness.cluster.replica(primary).sessions().of_client(edge).map(|session| session.session)
}

#[test]
fn h18_an_edge_cut_off_from_the_primary_is_served_through_a_backup() {
    for directions in DIRECTIONS {
        let mut harness = Harness::new();
        let (ada, bob) = (harness.client(0, 1, "ada"), harness.client(1, 2, "bob"));
        cut(&mut harness, 0, directions);
        acknowledged_within(&mut harness, ada, 10, FOUND);
        // The edge now knows the route, so no further request is late.
        (11..40).for_each(|id| acknowledged_within(&mut harness, ada, id, 25));
        assert_eq!(seqs(&harness.frames(bob)), (1..=30).collect::<Vec<_>>());
        assert_eq!(
            (harness.cluster.primary(), harness.cluster.view(0).view),
            (Some(0), 0),
            "nobody took over"
        );

        // The direct link is back, and the links to the backups are no longer needed.
        harness.cluster.cut.clear();
        harness.pass(FOUND);
        cut(&mut harness, 1, (true, true));
        cut(&mut harness, 2, (true, true));
        (40..50).for_each(|id| acknowledged_within(&mut harness, ada, id, 2));
    }
}

#[test]
fn h18_relayed_pings_keep_a_session_alive() {
    for directions in DIRECTIONS {
        let mut harness = Harness::new();
        let ada = harness.client(0, 1, "ada");
        let before = session(&harness, 501);
        cut(&mut harness, 0, directions);
        harness.pass(12_000);
        assert_eq!(session(&harness, 501), before, "the lease is renewed while the edge is idle");
        acknowledged_within(&mut harness, ada, 10, 25);
    }
}

#[test]
fn h18_an_evicted_edge_is_notified_through_a_backup_and_registers_again() {
    let mut harness = Harness::new();
    let ada = harness.client(0, 1, "ada");
    let before = session(&harness, 501);
    (0..3).for_each(|at| cut(&mut harness, at, (true, true)));
    harness.pass(7_000);
    assert_eq!(session(&harness, 501), None);
    harness.cluster.cut.retain(|(from, to)| [from, to].contains(&&replica(0)));
    acknowledged_within(&mut harness, ada, 10, 1_500);
    assert!(session(&harness, 501) > before);
}

#[test]
fn h18_an_edge_registers_or_is_refused_through_a_backup() {
    let mut harness = Harness::new();
    let mut newcomers = 503..;
    for (id, has_room) in newcomers.by_ref().zip([true, true, false]) {
        harness.cluster.cut.push((Address::Edge(EdgeId(id)), replica(0)));
        harness.cluster.cut.push((replica(0), Address::Edge(EdgeId(id))));
        harness.add_edge(id);
        // It takes this long for the edge to stop following the unreachable replica.
        harness.pass(2_500);
        let edge = harness.edges.last().and_then(|(_, node, _)| node.edge()).expect("just added");
        assert_eq!((edge.is_ready(), edge.is_refused()), (has_room, !has_room), "edge {id}");
    }
}

/// Regression: a refused edge waited for the primary's next frame even when no route was left for it.
#[test]
fn h18_a_refused_edge_that_is_then_cut_off_registers_once_a_session_is_free() {
    let mut harness = Harness::new();
    (503..=505).for_each(|id| harness.add_edge(id));
    harness.pass(500);
    let newcomer = |harness: &Harness| {
        harness.edges.last().and_then(|(_, node, _)| node.edge()).expect("added").is_refused()
    };
    assert!(newcomer(&harness));
    harness.cluster.cut.push((Address::Edge(EdgeId(505)), replica(0)));
    harness.edges.remove(0);
    harness.pass(9_000);
    assert!(!newcomer(&harness) && session(&harness, 505).is_some());
}

#[test]
fn h18_another_backup_relays_when_the_first_crashes() {
    let mut harness = Harness::new();
    let ada = harness.client(0, 1, "ada");
    cut(&mut harness, 0, (true, true));
    acknowledged_within(&mut harness, ada, 10, FOUND);
    for (id, dead) in [(11, 1), (12, 2), (13, 1)] {
        harness.cluster.crash(dead);
        acknowledged_within(&mut harness, ada, id, 300);
        harness.cluster.start(dead);
        harness.pass(500);
    }
    assert_eq!(harness.cluster.primary(), Some(0));
}

#[test]
fn h18_an_edge_finds_the_next_primary_through_its_only_reachable_replica() {
    let mut harness = Harness::new();
    let ada = harness.client(0, 1, "ada");
    cut(&mut harness, 0, (true, true));
    cut(&mut harness, 1, (true, false));
    acknowledged_within(&mut harness, ada, 10, FOUND);
    harness.cluster.crash(0);
    acknowledged_within(&mut harness, ada, 11, 1_200);
    assert_eq!(harness.cluster.primary(), Some(1));
    // Then the replica that the edge can reach becomes primary.
    harness.cluster.start(0);
    harness.pass(500);
    harness.cluster.crash(1);
    acknowledged_within(&mut harness, ada, 12, 1_200);
    assert_eq!(harness.cluster.primary(), Some(2));
}

#[test]
fn h43_a_request_sent_directly_and_by_relay_executes_once() {
    let mut harness = Harness::new();
    let (ada, bob) = (harness.client(0, 1, "ada"), harness.client(1, 2, "bob"));
    let (mut acknowledged, mut seen) = (Vec::new(), Vec::new());
    for id in 10..210 {
        // The link flaps, in a different direction each time, and sometimes all replies are lost.
        match id % 40 {
            0 => cut(&mut harness, 0, DIRECTIONS[id as usize / 40 % 3]),
            10 => harness.cluster.lost = vec![Command::Reply],
            20 => harness.cluster.lost.clear(),
            30 => harness.cluster.cut.clear(),
            _ => {}
        }
        let key = harness.key(id);
        harness.publish(0, ada, id, &key, "x");
        harness.pass(37);
        acknowledged.extend(harness.frames(ada));
        seen.extend(seqs(&harness.frames(bob)));
    }
    harness.pass(2_000);
    acknowledged.extend(harness.frames(ada));
    seen.extend(seqs(&harness.frames(bob)));
    assert!((10..210).all(|id| is_acknowledged(&acknowledged, id)), "each once");
    assert_eq!(seen, (1..=200).collect::<Vec<_>>());
}

#[test]
fn h48_a_relayed_linearizable_read_sees_all_acknowledged_writes() {
    for directions in DIRECTIONS {
        let mut harness = Harness::new();
        let (ada, bob) = (harness.client(0, 1, "ada"), harness.client(1, 2, "bob"));
        cut(&mut harness, 0, directions);
        let key = harness.key(1);
        harness.publish(1, bob, 9, &key, "said to the primary");
        harness.send(0, ada, r#"{"id":9,"history":{"room":"general","consistency":"linearizable"}}"#);
        harness.pass(FOUND + 200);
        let frames = harness.frames(ada);
        let answer = frames.iter().find(|frame| frame.starts_with(r#"{"id":9,"history""#));
        assert!(answer.is_some_and(|answer| answer.contains("said to the primary")), "{frames:?}");
    }
}

#[test]
fn h35_a_disk_full_refusal_is_relayed() {
    let mut harness = Harness::new();
    let ada = harness.client(0, 1, "ada");
    cut(&mut harness, 0, (true, true));
    harness.cluster.full = vec![0, 1, 2];
    let mut reported = Vec::new();
    for id in 10..160 {
        let key = harness.key(id);
        harness.publish(0, ada, id, &key, "x");
        harness.pass(20);
        reported.extend(harness.frames(ada));
    }
    let refused = reported.iter().filter(|frame| frame.contains(r#""error":{"code":11009"#)).count();
    assert!(refused >= 50, "{refused} refused");
    harness.cluster.full.clear();
    harness.pass(1_500);
    acknowledged_within(&mut harness, ada, 200, 25);
}

/// Two backups that each take the other for the primary would otherwise forward a request forever.
#[test]
fn h18_a_frame_is_relayed_at_most_once() {
    const ASKED: u16 = 4;
    let mut harness = Harness::new();
    harness.pass(100);
    let cluster = &mut harness.cluster;
    for command in
        [Command::PingClient, Command::Request, Command::Query, Command::PongClient, Command::Eviction]
    {
        cluster.collect();
        cluster.forge(2, 1, command, |frame| {
            frame.header.flags = (ASKED | 1).into();
            frame.header.b = 501.into();
        });
        let output = cluster.collect();
        assert!(
            output.iter().all(|(_, _, frame)| frame.header.command() != command),
            "{command:?}: {output:?}"
        );
    }
    cluster.pass(Duration::from_millis(10));
    assert!((0..3).all(|at| !cluster.replica(at).marks().has(Mark::PassedOn)));
    assert_eq!(harness.edges[0].1.edge().map(|edge| edge.leader().1), Some(ReplicaId(0)));
}

/// A lagging primary sends an eviction for a session that it does not know yet, and the frame arrives late. The
/// edge's new request numbers must not collide with its old ones, or it would never be answered again.
#[test]
fn h45_an_edge_is_still_served_after_a_spurious_eviction() {
    let mut harness = Harness::new();
    harness.cluster.rejects_replays = false;
    harness.add_edge(503);
    harness.pass(500);
    let ada = harness.client(2, 1, "ada");
    (10..20).for_each(|id| acknowledged_by(&mut harness, 2, ada, id, 25));
    let before = session(&harness, 503);
    let mut frame = Frame { header: FrameHeader::new(Command::Eviction, CLUSTER, SHARD), payload: None };
    frame.header.a = before.expect("it is served").into();
    frame.seal(replica(0), Address::Edge(EdgeId(503)), 1, 1);
    harness.turn(2, Some(EdgeEvent::Received { from: replica(0), frame }));
    (20..30).for_each(|id| acknowledged_by(&mut harness, 2, ada, id, 200));
    assert!(session(&harness, 503) > before, "it has another one");
}

/// A relaying backup learns the outcome of a request by executing it.
#[test]
fn h18_a_stalled_backup_does_not_offer_to_relay() {
    let mut harness = Harness::new();
    let (ada, bob) = (harness.client(0, 1, "ada"), harness.client(1, 2, "bob"));
    // Its checkpoint never completes, so the next one cannot start.
    harness.cluster.blocks_held = vec![1];
    for id in 10.. {
        acknowledged_by(&mut harness, 1, bob, id, 25);
        if harness.cluster.view(1).commit < harness.cluster.view(0).commit {
            break;
        }
    }
    harness.pass(150);
    assert!(harness.cluster.replica(1).transfer().is_none(), "the log still reaches it");
    cut(&mut harness, 0, (true, true));
    acknowledged_within(&mut harness, ada, 100, FOUND);
    (101..105).for_each(|id| acknowledged_within(&mut harness, ada, id, 25));
}
