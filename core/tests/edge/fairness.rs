//! Tests of fairness between the clients of one edge: no client's behavior degrades service for the others.

use std::time::Duration;

use crate::support::gateway::{World, seqs};
use tigerchat_core::edge::EdgeLimits;
use tigerchat_core::io::*;
use tigerchat_core::types::ConnectionId;

/// Index of the clients' edge, which has production limits apart from the test shard's small entries.
const EDGE: usize = 2;

fn world() -> World {
    let mut world = World::new();
    world.add_edge_with(503, EdgeLimits::for_shard(2 * 4032, 4));
    world.pass(100);
    world
}

fn room_open(world: &mut World, client: ConnectionId, room: &str) {
    world.say(EDGE, client, &format!(r#"{{"id":2,"room_open":{{"room":"{room}"}}}}"#));
}

/// Connections of one user that are in `general`.
fn crowd(world: &mut World, count: u64) -> Vec<ConnectionId> {
    let first = world.client(EDGE, 1_000, "ada");
    let mut crowd = vec![first];
    for id in 1_001..1_000 + count {
        let connection = world.open(EDGE, id, Transport::WebSocket);
        let connect = r#"{"id":1,"connect":{"token":"demo:ada"}}"#;
        let subscribe = r#"{"id":3,"subscribe":{"room":"general"}}"#;
        for text in [connect, subscribe] {
            world.turn(EDGE, Some(EdgeEvent::Frame { connection, bytes: text.as_bytes() }));
        }
        crowd.push(connection);
    }
    world.pass(500);
    for connection in &crowd[1..] {
        let frames = world.frames(*connection);
        assert!(frames.iter().any(|frame| frame.contains(r#""live""#)), "{frames:?}");
    }
    crowd
}

/// Advances time for the edges in steps of 250 ms.
fn wait(world: &mut World, quarters: u32) {
    for _ in 0..quarters {
        world.cluster.pass(Duration::from_millis(250));
        for edge in 0..world.edges.len() {
            world.turn(edge, None);
        }
        world.settle();
    }
}

#[test]
fn a_big_room_gets_presence_and_pings_without_disconnects() {
    let mut world = world();
    let crowd = crowd(&mut world, 2_300);
    world.client(0, 1, "bob");
    world.pass(20);
    assert_eq!(world.edges[EDGE].2.closed, [], "somebody came");
    let told = |frames: &[String], what: &str| frames.iter().filter(|frame| frame.contains(what)).count();
    for connection in &crowd {
        assert_eq!(told(&world.frames(*connection), r#""presence":{"user":"bob","present":true}"#), 1);
    }
    // All clients have been silent equally long, so all are pinged at once.
    wait(&mut world, 108);
    assert_eq!(world.edges[EDGE].2.closed, [], "nobody said anything");
    for connection in &crowd {
        assert_eq!(told(&world.frames(*connection), "{}"), 1);
    }
}

/// A few clients with many requests each, or many with few, hold the page buffers until the edge closes those
/// that do not read.
#[test]
fn h55_clients_that_do_not_read_do_not_starve_others() {
    for (greedy, pages) in [(2, 340), (60, 32)] {
        let mut world = world();
        let bob = world.client(0, 2, "bob");
        let text = "x".repeat(300);
        for number in 0..20 {
            let key = world.key(number);
            world.publish(0, bob, number + 10, &key, &text);
            world.pass(2);
        }
        let honest: Vec<ConnectionId> = (0..120).map(|id| world.client(EDGE, 1_000 + id, "ada")).collect();
        let greedy: Vec<ConnectionId> =
            (0..greedy).map(|id| world.client(EDGE, 100 + id, "greedy")).collect();
        for connection in greedy {
            world.stop_reading(EDGE, connection);
            for id in 0..pages {
                let text = format!(r#"{{"id":{},"history":{{"room":"general"}}}}"#, 100 + id);
                world.turn(EDGE, Some(EdgeEvent::Frame { connection, bytes: text.as_bytes() }));
            }
            world.settle();
        }
        // Unanswered reads are retried.
        world.pass(600);
        for round in 0..3 {
            let key = world.key(100 + round);
            world.publish(0, bob, 9, &key, "still here");
            for connection in &honest {
                let text = r#"{"id":200,"history":{"room":"general"}}"#;
                world.turn(EDGE, Some(EdgeEvent::Frame { connection: *connection, bytes: text.as_bytes() }));
            }
            wait(&mut world, 16);
            for connection in &honest {
                let frames = world.frames(*connection);
                let answered =
                    frames.iter().any(|frame| frame.starts_with(r#"{"id":200,"history":{"epoch""#));
                assert!(answered, "{pages} pages, round {round}: {frames:?}");
            }
        }
        let closed = &world.edges[EDGE].2.closed;
        assert!(closed.iter().all(|(connection, _)| !honest.contains(connection)), "{closed:?}");
    }
}

/// Every room has a page to catch up on and the client reads nothing: the edge reads ahead only a little.
#[test]
fn h55_a_client_catches_up_on_many_rooms_a_few_at_a_time() {
    let mut world = world();
    let ada = world.client(EDGE, 1, "ada");
    let text = "x".repeat(900);
    for room in 0..30 {
        room_open(&mut world, ada, &format!("room{room}"));
        for number in 0..10 {
            let key = world.key(room * 10 + number);
            let say = format!(
                r#"{{"id":9,"publish":{{"room":"room{room}","key":"{key}","body":{{"text":"{text}"}}}}}}"#
            );
            world.turn(EDGE, Some(EdgeEvent::Frame { connection: ada, bytes: say.as_bytes() }));
        }
        world.pass(3);
    }
    let back = world.open(EDGE, 2, Transport::WebSocket);
    world.say(EDGE, back, r#"{"id":1,"connect":{"token":"demo:ada"}}"#);
    world.stop_reading(EDGE, back);
    for room in 0..30 {
        let say =
            format!(r#"{{"id":{},"subscribe":{{"room":"room{room}","since":{{"seq":"0"}}}}}}"#, 100 + room);
        world.turn(EDGE, Some(EdgeEvent::Frame { connection: back, bytes: say.as_bytes() }));
    }
    world.settle();
    world.pass(100);
    let unread = world.read[&back].len();
    let most = EdgeLimits::for_shard(2 * 4032, 4).send_queue as usize / 2 + 4 * 16 * 1024;
    assert!((most / 4..most).contains(&unread), "{unread} bytes");
    // The client starts reading.
    world.stuck.clear();
    world.edges[EDGE].2.unread.clear();
    world.turn(EDGE, Some(EdgeEvent::Drained { connection: back, bytes: unread }));
    let mut frames = Vec::new();
    for _ in 0..1_000 {
        world.pass(10);
        frames.extend(world.frames(back));
        if seqs(&frames).len() == 300 {
            break;
        }
    }
    world.pass(10);
    frames.extend(world.frames(back));
    assert_eq!(seqs(&frames).len(), 300);
    assert_eq!(frames.iter().filter(|frame| frame.contains(r#""live""#)).count(), 30);
}

/// Output queued in the same turn as the client check has had no chance to drain.
#[test]
fn an_idle_client_is_not_taken_for_a_slow_consumer() {
    let mut world = world();
    let bob = world.client(0, 1, "bob");
    let line = world.open(EDGE, 2, Transport::Line);
    world.say(EDGE, line, "join general");
    wait(&mut world, 130);
    // The client check is due, and the message arrives in the same turn.
    world.cluster.pass(Duration::from_millis(1_100));
    let key = world.key(1);
    world.publish(0, bob, 9, &key, "at last");
    assert!(world.lines(line).contains(&"[general #1] bob: at last".to_string()));
    assert_eq!(world.edges[EDGE].2.closed, []);
}

/// The followed replica crashes under load, and the next one cannot replay all missed ops. Every cursor catches
/// up from history, and there are more cursors than read slots.
#[test]
fn h51_subscribers_beyond_the_query_limit_catch_up_without_errors() {
    let mut world = world();
    let crowd = crowd(&mut world, 1_100);
    let bob = world.client(0, 1, "bob");
    let edge = world.edges[EDGE].0;
    for replica in 0..3 {
        world.cluster.cut.push((crate::support::cluster::replica(replica), edge));
    }
    for number in 0..60 {
        let key = world.key(number);
        world.publish(0, bob, 9, &key, "unheard");
        world.pass(2);
    }
    world.cluster.cut.clear();
    world.pass(600);
    let key = world.key(99);
    world.publish(0, bob, 9, &key, "and now");
    world.pass(1_000);
    for connection in &crowd {
        assert_eq!(seqs(&world.frames(*connection)), (1..=61).collect::<Vec<_>>());
    }
}

/// No replica can answer these reads, so each occupies a slot until it times out.
#[test]
fn queries_of_one_client_do_not_starve_another() {
    let mut world = world();
    let (ada, greedy) = (world.client(EDGE, 1, "ada"), world.client(EDGE, 2, "greedy"));
    for id in 100..1_200 {
        let text = format!(r#"{{"id":{id},"history":{{"room":"general","floor":"{}"}}}}"#, u64::MAX);
        world.turn(EDGE, Some(EdgeEvent::Frame { connection: greedy, bytes: text.as_bytes() }));
    }
    let refused = world.frames(greedy);
    assert!(refused.iter().all(|frame| frame.contains(r#""error":{"code":11003,"#)), "{refused:?}");
    assert!(refused.len() > 1_000, "{} questions were refused", refused.len());
    world.say(EDGE, ada, r#"{"id":5,"history":{"room":"general"}}"#);
    world.say(EDGE, ada, r#"{"id":6,"presence":{"room":"general"}}"#);
    world.pass(20);
    let frames = world.frames(ada);
    for answer in [r#"{"id":5,"history":{"epoch""#, r#"{"id":6,"presence":{"users""#] {
        assert!(frames.iter().any(|frame| frame.starts_with(answer)), "{frames:?}");
    }
}

/// All of the shard's sessions are in use when another edge arrives. It must not evict an active session, which
/// would start an endless chain of evictions.
#[test]
fn an_edge_without_a_session_waits_for_a_free_one() {
    let mut world = World::new();
    let sessions = usize::from(world.cluster.config.sessions);
    for id in 503.. {
        if world.edges.len() > sessions {
            break;
        }
        world.add_edge(id);
        world.pass(600);
    }
    let ready = |world: &World| -> Vec<bool> {
        world.edges.iter().map(|(_, node, _)| node.edge().unwrap().is_ready()).collect()
    };
    let all_but_the_last = |count: usize| (0..=count).map(|at| at < count).collect::<Vec<_>>();
    // The harness's own session expires.
    world.pass(6_000);
    assert_eq!(ready(&world), all_but_the_last(sessions));
    let before = world.cluster.view(0).commit;
    wait(&mut world, 40);
    assert_eq!(world.cluster.view(0).commit, before, "nobody registers or leaves, so nothing is committed");
    assert_eq!(ready(&world), all_but_the_last(sessions));

    // The refused edge turns clients away with an error.
    let connection = world.open(sessions, 7, Transport::WebSocket);
    let frames = world.frames(connection);
    assert!(frames[0].contains(r#""error":{"code":12005,"name":"too_many_edges""#), "{frames:?}");
    assert_eq!(world.edges[sessions].2.closed, [(connection, CloseCode::GOING_AWAY)]);

    // One edge exits, and the replicas see its connections close.
    let (gone, _, _) = world.edges.remove(0);
    for replica in 0..3 {
        world.cluster.turn(replica, Some(Event::PeerReset(gone)));
    }
    world.pass(1_100);
    assert_eq!(ready(&world), vec![true; sessions]);
}

#[test]
fn h55_one_stalled_subscriber_of_a_thousand_delays_no_other_and_misses_nothing() {
    let mut world = world();
    let crowd = crowd(&mut world, 1_000);
    let (slow, bob) = (crowd[500], world.client(0, 1, "bob"));
    world.stop_reading(EDGE, slow);
    // More than the send queue holds.
    let text = "x".repeat(900);
    for seq in 1..=300 {
        world.publish(0, bob, 9, &world.key(seq), &text);
        world.pass(1);
        for connection in crowd.iter().filter(|connection| **connection != slow) {
            assert_eq!(seqs(&world.frames(*connection)), [u64::from(seq)]);
        }
    }
    assert_eq!(world.edge(EDGE).stats().lagged, 1);
    world.resume_reading(EDGE, slow);
    world.pass(50);
    assert_eq!(seqs(&world.frames(slow)), (1..=300).collect::<Vec<_>>());
    assert_eq!(world.closed(EDGE), []);
}

#[test]
fn thousands_of_simultaneous_subscribes_reach_the_shard_a_window_at_a_time() {
    let mut world = world();
    let ada = world.client(EDGE, 1, "ada");
    let crowd = || (1_000..6_000).map(ConnectionId);
    let (transport, token) = (Transport::WebSocket, Some(&b"demo:ada"[..]));
    let bytes = br#"{"id":3,"subscribe":{"room":"general"}}"#;
    world.turn(EDGE, crowd().map(|connection| EdgeEvent::Opened { connection, transport, token }));
    world.turn(EDGE, crowd().map(|connection| EdgeEvent::Frame { connection, bytes }));
    assert_eq!(world.edge(EDGE).questions(), 64);
    let page = world.ask(EDGE, ada, r#"{"id":5,"history":{"room":"general"}}"#);
    assert!(page.starts_with(r#"{"id":5,"history":"#), "{page}");
    for connection in crowd() {
        assert!(world.frames(connection)[0].starts_with(r#"{"id":3,"subscribe":"#));
    }
    assert_eq!(world.edge(EDGE).stats().subscriptions, 5_001);
    // Leaving in another order than that of joining keeps the other subscribers in the room.
    world.turn(EDGE, crowd().step_by(3).map(|connection| EdgeEvent::Closed { connection }));
    world.publish(EDGE, ada, 9, &world.key(1), "hello");
    world.pass(5);
    for (at, connection) in crowd().enumerate() {
        assert_eq!(seqs(&world.frames(connection)).len(), usize::from(at % 3 != 0));
    }
    assert_eq!(world.edge(EDGE).stats().subscriptions, 5_001 - 1_667);
}

#[test]
fn a_client_that_only_answers_ping_frames_stays_connected() {
    let mut world = world();
    let (listener, silent) = (world.client(EDGE, 1, "ada"), world.client(EDGE, 2, "ada"));
    let mut pings = 0;
    for _ in 0..80 {
        wait(&mut world, 4);
        if let Some(bytes) = world.read.remove(&listener) {
            assert_eq!(bytes, b"\x81\x02{}\x89\x00");
            world.say(EDGE, listener, "{}");
            pings += 1;
        }
    }
    assert_eq!((pings, world.closed(EDGE)), (3, &[(silent, CloseCode::IDLE)][..]));
}

#[test]
fn the_pool_grows_with_the_connection_limit() {
    let limits = EdgeLimits::for_shard(256 * 1024, 4);
    let (small, large) =
        (limits.pool_classes(0), EdgeLimits { connections: 500_000, ..limits }.pool_classes(0));
    assert_eq!(EdgeLimits { connections: 10, ..limits }.pool_classes(0), small);
    let growth: Vec<usize> =
        small.iter().zip(&large).map(|(small, large)| large.count / small.count).collect();
    assert_eq!(growth, [50, 50, 50, 50, 50, 50, 1], "the last class holds requests to the shard");
}
