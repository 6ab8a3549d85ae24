//! Tests of the fan-out of several messages of one op.

use serde_json::json;
use tigerchat_core::chat::Limits;
use tigerchat_core::edge::EdgeLimits;
use tigerchat_core::io::Transport;
use tigerchat_core::types::ConnectionId;

use crate::support::cluster::Cluster;
use crate::support::gateway::{Harness, limits, seqs};
use crate::support::users::{User, column};

/// A burst is at most a quarter of the send queue.
fn harness() -> Harness {
    let mut harness = Harness::new();
    harness.edge(1).set_limits(EdgeLimits { send_queue: 16 * 1024, ..limits() });
    harness
}

fn publish(id: u32, room: &str, more: &str) -> String {
    format!(r#"{{"id":{id},"publish":{{"room":"{room}","body":"m{id}"{more}}}}}"#)
}

fn follower(harness: &mut Harness, id: u64, subscribe: &str) -> ConnectionId {
    let connection = harness.open(1, id, Transport::WebSocket);
    harness.send(1, connection, &format!(r#"{{"id":1,"connect":{{"token":"demo:user{id}"}}}}"#));
    harness.send(1, connection, &format!(r#"{{"id":2,"subscribe":{subscribe}}}"#));
    harness.pass(5);
    connection
}

fn events(harness: &mut Harness, connection: ConnectionId) -> Vec<String> {
    harness.frames(connection).into_iter().filter(|frame| frame.contains(r#""event":"#)).collect()
}

#[test]
fn a_burst_takes_one_buffer_and_has_the_frames_that_history_gives() {
    let mut harness = harness();
    let (ada, bob) = (harness.client(0, 1, "ada"), harness.client(1, 2, "bob"));
    harness.pass(200);
    harness.frames(bob);
    harness.stop_reading(1, bob);
    harness.pipe(0, ada, &(10..14).map(|id| publish(id, "general", "")).collect::<Vec<_>>());
    assert_eq!(harness.unread_buffers(1, bob), 1);
    let live = events(&mut harness, bob);
    let late = follower(&mut harness, 3, r#"{"room":"general","since":{"seq":"0"}}"#);
    assert_eq!(seqs(&live), [1, 2, 3, 4]);
    assert_eq!(live, events(&mut harness, late));
}

#[test]
fn h52_other_rooms_and_threads_split_a_burst_and_each_subscriber_gets_its_own_messages_once() {
    let mut harness = harness();
    let ada = harness.client(0, 1, "ada");
    harness.send(0, ada, r#"{"id":4,"room_open":{"room":"other"}}"#);
    harness.send(0, ada, &publish(5, "general", ""));
    let all = follower(&mut harness, 2, r#"{"room":"general"}"#);
    let thread = follower(&mut harness, 3, r#"{"room":"general","thread":"1"}"#);
    let other = follower(&mut harness, 4, r#"{"room":"other"}"#);
    let reply = r#","parent":"1""#;
    let messages = [
        ("general", ""),
        ("general", reply),
        ("other", ""),
        ("other", ""),
        ("general", reply),
        ("general", ""),
    ];
    let frames: Vec<String> =
        (10..).zip(messages).map(|(id, (room, more))| publish(id, room, more)).collect();
    harness.pipe(0, ada, &frames);
    let received = [all, thread, other].map(|connection| seqs(&harness.frames(connection)));
    assert_eq!(received, [vec![2, 3, 4, 5], vec![3, 4], vec![1, 2]]);
    assert_eq!((harness.edge(1).stats().deliveries, harness.edge(1).stats().lagged), (8, 0));
}

/// ada owns the private room `team`. Its member bob has subscribed on edge 1.
struct Team {
    harness: Harness,
    ada: User,
    bob: User,
}

fn team() -> Team {
    let mut harness = Harness::on(Cluster::with_limits(Limits::tiny()).upgraded());
    harness.edge(1).set_limits(EdgeLimits { send_queue: 16 * 1024, ..limits() });
    harness.pass(1_100);

    let mut ada = harness.user(0, "ada");
    let mut bob = harness.user(1, "bob");
    ada.ok(&mut harness, "room_create", json!({"room": "team", "kind": "private", "members": ["bob"]}));
    bob.ok(&mut harness, "subscribe", json!({"room": "team"}));
    harness.pass(600);
    bob.all_pushes(&mut harness);
    Team { harness, ada, bob }
}

#[test]
fn a_private_room_has_bursts_and_counts_all_their_messages() {
    let Team { mut harness, ada, mut bob } = team();
    harness.stop_reading(1, bob.connection);
    harness.pipe(0, ada.connection, &(10..14).map(|id| publish(id, "team", "")).collect::<Vec<_>>());
    harness.pass(600);

    assert_eq!(column(&bob.pushes(&mut harness, "event"), "seq"), json!(["2", "3", "4", "5"]));
    let changes = bob.pushes(&mut harness, "room_changed");
    assert_eq!(changes.last().unwrap()["unread"], 4);
    assert!(harness.unread_buffers(1, bob.connection) <= 1 + changes.len());
}

#[test]
fn a_burst_ends_at_the_removal_of_a_member() {
    let Team { mut harness, ada, bob } = team();
    let removal = json!({"id": 11, "member_remove": {"room": "team", "user": "bob"}}).to_string();
    harness.pipe(0, ada.connection, &[publish(10, "team", ""), removal, publish(12, "team", "")]);
    harness.pass(600);

    let received = events(&mut harness, bob.connection).concat();
    assert!(received.contains(r#""m10""#) && !received.contains(r#""m12""#), "{received}");
}
