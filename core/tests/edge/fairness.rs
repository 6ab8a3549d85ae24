//! Tests of fairness between the clients of one edge: no client's behavior degrades service for the others.

use std::time::Duration;

use crate::support::gateway::{Harness, seqs};
use tigerchat_core::edge::{EdgeLimits, EdgeTimeouts};
use tigerchat_core::io::*;
use tigerchat_core::types::ConnectionId;

/// Index of the clients' edge, which has production limits apart from the test shard's small entries.
const EDGE: usize = 2;

fn harness() -> Harness {
    let mut harness = Harness::new();
    harness.add_edge_with(503, EdgeLimits::for_shard(2 * 4032, 4));
    harness.pass(100);
    harness
}

fn room_open(harness: &mut Harness, client: ConnectionId, room: &str) {
    harness.send(EDGE, client, &format!(r#"{{"id":2,"room_open":{{"room":"{room}"}}}}"#));
}

/// Connections of one user that are in `general`.
fn crowd(harness: &mut Harness, count: u64) -> Vec<ConnectionId> {
    let first = harness.client(EDGE, 1_000, "ada");
    let mut crowd = vec![first];
    for id in 1_001..1_000 + count {
        let connection = harness.open(EDGE, id, Transport::WebSocket);
        let connect = r#"{"id":1,"connect":{"token":"demo:ada"}}"#;
        let subscribe = r#"{"id":3,"subscribe":{"room":"general"}}"#;
        for text in [connect, subscribe] {
            harness.turn(EDGE, Some(EdgeEvent::Frame { connection, bytes: text.as_bytes() }));
        }
        crowd.push(connection);
    }
    harness.pass(500);
    for connection in &crowd[1..] {
        let frames = harness.frames(*connection);
        assert!(frames.iter().any(|frame| frame.contains(r#""live""#)), "{frames:?}");
    }
    crowd
}

/// Advances time for the edges in steps of 250 ms.
fn wait(harness: &mut Harness, quarters: u32) {
    for _ in 0..quarters {
        harness.cluster.pass(Duration::from_millis(250));
        for edge in 0..harness.edges.len() {
            harness.turn(edge, None);
        }
        harness.settle();
    }
}

#[test]
fn a_big_room_gets_presence_and_pings_without_disconnects() {
    let mut harness = harness();
    let crowd = crowd(&mut harness, 2_300);
    harness.client(0, 1, "bob");
    harness.pass(20);
    assert_eq!(harness.edges[EDGE].2.closed, [], "somebody came");
    let reported = |frames: &[String], what: &str| frames.iter().filter(|frame| frame.contains(what)).count();
    for connection in &crowd {
        assert_eq!(reported(&harness.frames(*connection), r#""presence":{"user":"bob","present":true}"#), 1);
    }
    // All clients have been silent equally long, so all are pinged at once.
    wait(&mut harness, 108);
    assert_eq!(harness.edges[EDGE].2.closed, [], "nobody said anything");
    for connection in &crowd {
        assert_eq!(reported(&harness.frames(*connection), "{}"), 1);
    }
}

/// A few clients with many requests each, or many with few, hold the page buffers until the edge closes those
/// that do not read.
#[test]
fn h55_clients_that_do_not_read_do_not_starve_others() {
    for (greedy, pages) in [(2, 340), (60, 32)] {
        let mut harness = harness();
        let bob = harness.client(0, 2, "bob");
        let text = "x".repeat(300);
        for number in 0..20 {
            let key = harness.key(number);
            harness.publish(0, bob, number + 10, &key, &text);
            harness.pass(2);
        }
        let honest: Vec<ConnectionId> = (0..120).map(|id| harness.client(EDGE, 1_000 + id, "ada")).collect();
        let greedy: Vec<ConnectionId> =
            (0..greedy).map(|id| harness.client(EDGE, 100 + id, "greedy")).collect();
        for connection in greedy {
            harness.stop_reading(EDGE, connection);
            for id in 0..pages {
                let text = format!(r#"{{"id":{},"history":{{"room":"general"}}}}"#, 100 + id);
                harness.turn(EDGE, Some(EdgeEvent::Frame { connection, bytes: text.as_bytes() }));
            }
            harness.settle();
        }
        // Unanswered reads are retried.
        harness.pass(600);
        for round in 0..3 {
            let key = harness.key(100 + round);
            harness.publish(0, bob, 9, &key, "still here");
            for connection in &honest {
                let text = r#"{"id":200,"history":{"room":"general"}}"#;
                harness
                    .turn(EDGE, Some(EdgeEvent::Frame { connection: *connection, bytes: text.as_bytes() }));
            }
            wait(&mut harness, 16);
            for connection in &honest {
                let frames = harness.frames(*connection);
                let answered =
                    frames.iter().any(|frame| frame.starts_with(r#"{"id":200,"history":{"epoch""#));
                assert!(answered, "{pages} pages, round {round}: {frames:?}");
            }
        }
        let closed = &harness.edges[EDGE].2.closed;
        assert!(closed.iter().all(|(connection, _)| !honest.contains(connection)), "{closed:?}");
    }
}

/// Every room has a page to catch up on and the client reads nothing: the edge reads ahead only a little.
#[test]
fn h55_a_client_catches_up_on_many_rooms_a_few_at_a_time() {
    let mut harness = harness();
    let ada = harness.client(EDGE, 1, "ada");
    let text = "x".repeat(900);
    for room in 0..30 {
        room_open(&mut harness, ada, &format!("room{room}"));
        for number in 0..10 {
            let key = harness.key(room * 10 + number);
            let command = format!(
                r#"{{"id":9,"publish":{{"room":"room{room}","key":"{key}","body":{{"text":"{text}"}}}}}}"#
            );
            harness.turn(EDGE, Some(EdgeEvent::Frame { connection: ada, bytes: command.as_bytes() }));
        }
        harness.pass(3);
    }
    let back = harness.open(EDGE, 2, Transport::WebSocket);
    harness.send(EDGE, back, r#"{"id":1,"connect":{"token":"demo:ada"}}"#);
    harness.stop_reading(EDGE, back);
    for room in 0..30 {
        let command =
            format!(r#"{{"id":{},"subscribe":{{"room":"room{room}","since":{{"seq":"0"}}}}}}"#, 100 + room);
        harness.turn(EDGE, Some(EdgeEvent::Frame { connection: back, bytes: command.as_bytes() }));
    }
    harness.settle();
    harness.pass(100);
    let unread = harness.read[&back].len();
    let most = EdgeLimits::for_shard(2 * 4032, 4).send_queue as usize / 2 + 4 * 16 * 1024;
    assert!((most / 4..most).contains(&unread), "{unread} bytes");
    // The client starts reading.
    harness.stuck.clear();
    harness.edges[EDGE].2.unread.clear();
    harness.turn(EDGE, Some(EdgeEvent::Drained { connection: back, bytes: unread }));
    let mut frames = Vec::new();
    for _ in 0..1_000 {
        harness.pass(10);
        frames.extend(harness.frames(back));
        if seqs(&frames).len() == 300 {
            break;
        }
    }
    harness.pass(10);
    frames.extend(harness.frames(back));
    assert_eq!(seqs(&frames).len(), 300);
    assert_eq!(frames.iter().filter(|frame| frame.contains(r#""live""#)).count(), 30);
}

/// Output queued in the same turn as the client check has had no chance to drain.
#[test]
fn an_idle_client_is_not_taken_for_a_slow_consumer() {
    let mut harness = harness();
    let bob = harness.client(0, 1, "bob");
    let line = harness.open(EDGE, 2, Transport::Line);
    harness.send(EDGE, line, "join general");
    wait(&mut harness, 130);
    // The client check is due, and the message arrives in the same turn.
    harness.cluster.pass(Duration::from_millis(1_100));
    let key = harness.key(1);
    harness.publish(0, bob, 9, &key, "at last");
    assert!(harness.lines(line).contains(&"[general #1] bob: at last".to_string()));
    assert_eq!(harness.edges[EDGE].2.closed, []);
}

/// The followed replica crashes under load, and the next one cannot replay all missed ops. Every cursor catches
/// up from history, and there are more cursors than read slots.
#[test]
fn h51_subscribers_beyond_the_query_limit_catch_up_without_errors() {
    let mut harness = harness();
    let crowd = crowd(&mut harness, 1_100);
    let bob = harness.client(0, 1, "bob");
    let edge = harness.edges[EDGE].0;
    for replica in 0..3 {
        harness.cluster.cut.push((crate::support::cluster::replica(replica), edge));
    }
    for number in 0..60 {
        let key = harness.key(number);
        harness.publish(0, bob, 9, &key, "unheard");
        harness.pass(2);
    }
    harness.cluster.cut.clear();
    harness.pass(600);
    let key = harness.key(99);
    harness.publish(0, bob, 9, &key, "and now");
    harness.pass(1_000);
    for connection in &crowd {
        assert_eq!(seqs(&harness.frames(*connection)), (1..=61).collect::<Vec<_>>());
    }
}

/// No replica can answer these reads, so each occupies a slot until it times out.
#[test]
fn queries_of_one_client_do_not_starve_another() {
    let mut harness = harness();
    let (ada, greedy) = (harness.client(EDGE, 1, "ada"), harness.client(EDGE, 2, "greedy"));
    for id in 100..1_200 {
        let text = format!(r#"{{"id":{id},"history":{{"room":"general","floor":"{}"}}}}"#, u64::MAX);
        harness.turn(EDGE, Some(EdgeEvent::Frame { connection: greedy, bytes: text.as_bytes() }));
    }
    let refused = harness.frames(greedy);
    assert!(refused.iter().all(|frame| frame.contains(r#""error":{"code":11003,"#)), "{refused:?}");
    assert!(refused.len() > 1_000, "{} questions were refused", refused.len());
    harness.send(EDGE, ada, r#"{"id":5,"history":{"room":"general"}}"#);
    harness.send(EDGE, ada, r#"{"id":6,"presence":{"room":"general"}}"#);
    harness.pass(20);
    let frames = harness.frames(ada);
    for answer in [r#"{"id":5,"history":{"epoch""#, r#"{"id":6,"presence":{"users""#] {
        assert!(frames.iter().any(|frame| frame.starts_with(answer)), "{frames:?}");
    }
}

/// All of the shard's sessions are in use when another edge arrives. It must not evict an active session, which
/// would start an endless chain of evictions.
#[test]
fn an_edge_without_a_session_waits_for_a_free_one() {
    let mut harness = Harness::new();
    let sessions = usize::from(harness.cluster.config.sessions);
    for id in 503.. {
        if harness.edges.len() > sessions {
            break;
        }
        harness.add_edge(id);
        harness.pass(600);
    }
    let ready = |harness: &Harness| -> Vec<bool> {
        harness.edges.iter().map(|(_, node, _)| node.edge().unwrap().is_ready()).collect()
    };
    let all_but_the_last = |count: usize| (0..=count).map(|at| at < count).collect::<Vec<_>>();
    // The harness's own session expires.
    harness.pass(6_000);
    assert_eq!(ready(&harness), all_but_the_last(sessions));
    let before = harness.cluster.view(0).commit;
    wait(&mut harness, 40);
    assert_eq!(harness.cluster.view(0).commit, before, "nobody registers or leaves, so nothing is committed");
    assert_eq!(ready(&harness), all_but_the_last(sessions));

    // The refused edge turns clients away with an error.
    let connection = harness.open(sessions, 7, Transport::WebSocket);
    let frames = harness.frames(connection);
    assert!(frames[0].contains(r#""error":{"code":12005,"name":"too_many_edges""#), "{frames:?}");
    assert_eq!(harness.edges[sessions].2.closed, [(connection, CloseCode::GOING_AWAY)]);

    // One edge exits, and the replicas see its connections close.
    let (gone, _, _) = harness.edges.remove(0);
    for replica in 0..3 {
        harness.cluster.turn(replica, Some(Event::PeerReset(gone)));
    }
    harness.pass(1_100);
    assert_eq!(ready(&harness), vec![true; sessions]);
}

#[test]
fn h55_one_stalled_subscriber_of_a_thousand_delays_no_other_and_misses_nothing() {
    let mut harness = harness();
    let crowd = crowd(&mut harness, 1_000);
    let (slow, bob) = (crowd[500], harness.client(0, 1, "bob"));
    harness.stop_reading(EDGE, slow);
    // More than the send queue holds.
    let text = "x".repeat(900);
    for seq in 1..=300 {
        harness.publish(0, bob, 9, &harness.key(seq), &text);
        harness.pass(1);
        for connection in crowd.iter().filter(|connection| **connection != slow) {
            assert_eq!(seqs(&harness.frames(*connection)), [u64::from(seq)]);
        }
    }
    assert_eq!(harness.edge(EDGE).stats().lagged, 1);
    harness.resume_reading(EDGE, slow);
    harness.pass(50);
    assert_eq!(seqs(&harness.frames(slow)), (1..=300).collect::<Vec<_>>());
    assert_eq!(harness.closed(EDGE), []);
}

#[test]
fn thousands_of_simultaneous_subscribes_reach_the_shard_a_window_at_a_time() {
    let mut harness = harness();
    let ada = harness.client(EDGE, 1, "ada");
    let crowd = || (1_000..6_000).map(ConnectionId);
    let (transport, token) = (Transport::WebSocket, Some(&b"demo:ada"[..]));
    let bytes = br#"{"id":3,"subscribe":{"room":"general"}}"#;
    harness.turn(EDGE, crowd().map(|connection| EdgeEvent::Opened { connection, transport, token }));
    harness.turn(EDGE, crowd().map(|connection| EdgeEvent::Frame { connection, bytes }));
    assert_eq!(harness.edge(EDGE).questions(), 64);
    let page = harness.ask(EDGE, ada, r#"{"id":5,"history":{"room":"general"}}"#);
    assert!(page.starts_with(r#"{"id":5,"history":"#), "{page}");
    for connection in crowd() {
        assert!(harness.frames(connection)[0].starts_with(r#"{"id":3,"subscribe":"#));
    }
    assert_eq!(harness.edge(EDGE).stats().subscriptions, 5_001);
    // Leaving in another order than that of joining keeps the other subscribers in the room.
    harness.turn(EDGE, crowd().step_by(3).map(|connection| EdgeEvent::Closed { connection }));
    harness.publish(EDGE, ada, 9, &harness.key(1), "hello");
    harness.pass(5);
    for (at, connection) in crowd().enumerate() {
        assert_eq!(seqs(&harness.frames(connection)).len(), usize::from(at % 3 != 0));
    }
    assert_eq!(harness.edge(EDGE).stats().subscriptions, 5_001 - 1_667);
}

#[test]
fn a_client_that_only_answers_ping_frames_stays_connected() {
    let mut harness = harness();
    let (listener, silent) = (harness.client(EDGE, 1, "ada"), harness.client(EDGE, 2, "ada"));
    let mut pings = 0;
    for _ in 0..80 {
        wait(&mut harness, 4);
        if let Some(bytes) = harness.read.remove(&listener) {
            assert_eq!(bytes, b"\x81\x02{}\x89\x00");
            harness.send(EDGE, listener, "{}");
            pings += 1;
        }
    }
    assert_eq!((pings, harness.closed(EDGE)), (3, &[(silent, CloseCode::IDLE)][..]));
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

const PUBLISH: &[u8] = br#"{"id":9,"publish":{"room":"general","body":"x"}}"#;

/// An edge with a server's timeouts, where four backends have sent 100 publishes each, and then connection 5 one.
fn burst_and_bystander() -> Harness {
    let mut harness = Harness::with_slots(1_024);
    harness.add_edge_with_timeouts(503, EdgeLimits::for_shard(2 * 4032, 4), EdgeTimeouts::recommended());
    harness.pass(100);
    for id in 1..=5 {
        harness.client(EDGE, id, "ada");
    }

    let publish = |id| EdgeEvent::Frame { connection: ConnectionId(id), bytes: PUBLISH };
    harness.turn(EDGE, (0..400).map(|number| publish(1 + number / 100)));
    harness.turn(EDGE, Some(publish(5)));
    harness
}

fn acknowledged_seqs(harness: &mut Harness, connection: u64) -> Vec<u64> {
    let frames = harness.frames(ConnectionId(connection));
    let replies = frames.iter().filter_map(|frame| frame.strip_prefix(r#"{"id":9,"publish":{"seq":""#));
    replies.map(|rest| rest.split_once('"').unwrap().0.parse().unwrap()).collect()
}

#[test]
fn a_light_sender_waits_behind_the_budget_and_one_turn_of_each_heavy_sender() {
    let mut harness = burst_and_bystander();
    harness.pass(500);

    // The budget, the backends' first turns, and their turns while the light sender waits.
    assert_eq!(acknowledged_seqs(&mut harness, 5), [64 + 4 + 4 + 1]);
    for backend in 1..=4 {
        assert_eq!(acknowledged_seqs(&mut harness, backend).len(), 100);
    }
}

#[test]
fn h47_commands_that_wait_for_their_turn_time_out_once_and_still_commit() {
    let mut harness = burst_and_bystander();
    (1..3).for_each(|at| harness.cluster.crash(at));
    wait(&mut harness, 52);
    assert_eq!(harness.frames(ConnectionId(4)).concat().matches(r#""code":12002"#).count(), 100);

    (1..3).for_each(|at| harness.cluster.start(at));
    harness.pass(4_000);
    let frames = harness.frames(ConnectionId(4));
    assert_eq!(seqs(&frames).len(), 401);
    assert!(!frames.concat().contains(r#"{"id":9,"#));
}
