//! The filter of a feed: what an edge is spared, and what it must still get.

use std::time::Duration;

use serde_json::json;
use tigerchat_core::chat::Limits;
use tigerchat_core::wire::frame::Command;

use crate::support::cluster::Cluster;
use crate::support::gateway::Harness;
use crate::support::users::{User, column};

/// ada is on edge 0, and has opened the rooms `a` and `b`. bob is on edge 1.
fn start() -> (Harness, User, User) {
    let mut harness = Harness::on(Cluster::with_limits(Limits::tiny()).upgraded());
    (0..2).for_each(|edge| harness.edge(edge).filter_feeds());
    harness.pass(1_100);
    let (mut ada, bob) = (harness.user(0, "ada"), harness.user(1, "bob"));
    for room in ["a", "b"] {
        ada.ok(&mut harness, "room_open", json!({"room": room}));
    }
    (harness, ada, bob)
}

/// The bytes of events that bob's edge gets for five messages.
fn cost(harness: &mut Harness, ada: &mut User, room: &str) -> usize {
    harness.fed.clear();
    ada.send_many(harness, room, "hello", 5);
    harness.pass(600);
    harness.fed[&1]
}

#[test]
fn an_edge_gets_a_rooms_events_only_while_it_has_a_subscriber() {
    let (mut harness, mut ada, mut bob) = start();
    assert_eq!(cost(&mut harness, &mut ada, "a"), 0);
    bob.ok(&mut harness, "subscribe", json!({"room": "a"}));
    harness.pass(10);
    assert_eq!(cost(&mut harness, &mut ada, "b"), 0);
    assert!(cost(&mut harness, &mut ada, "a") > 0);
    assert_eq!(column(&bob.pushes(&mut harness, "event"), "seq"), json!(["6", "7", "8", "9", "10"]));
    assert_eq!(harness.edge(1).stats().lagged, 0, "ops that are left out are no gap");
    bob.ok(&mut harness, "unsubscribe", json!({"room": "a"}));
    harness.pass_in_steps(600, Duration::from_millis(20));
    assert_eq!(cost(&mut harness, &mut ada, "a"), 0);
}

#[test]
fn h52_a_subscription_does_not_go_live_before_the_replica_has_its_key() {
    let (mut harness, mut ada, mut bob) = start();
    harness.cluster.lost = vec![Command::Follow];
    harness.send(1, bob.connection, r#"{"id":7,"subscribe":{"room":"a","since":{"seq":0}}}"#);
    ada.send(&mut harness, "a", "while the filter is on its way");
    harness.pass(100);
    harness.cluster.lost.clear();
    harness.pass(400);
    assert_eq!(column(&bob.pushes(&mut harness, "event"), "seq"), json!(["1"]));
}

#[test]
fn h51_a_message_that_an_outdated_filter_has_left_out_is_delivered() {
    let (mut harness, mut ada, mut bob) = start();
    (harness.cluster.lost, harness.cluster.missed) = (vec![Command::Follow], Some(Vec::new()));
    harness.send(1, bob.connection, r#"{"id":70,"subscribe":{"room":"b"}}"#);
    harness.pass(100);
    let mut requests = harness.cluster.missed.take().unwrap().into_iter().filter(|it| it.payload.is_some());
    let (mut earlier, delayed) = (requests.next().unwrap(), requests.next().unwrap());
    harness.cluster.lost.clear();
    bob.ok(&mut harness, "subscribe", json!({"room": "a"}));
    harness.pass(600);

    // A request of an earlier stream displaces the follower, which the delayed one restores with its own filter.
    let (from, to) = (delayed.header.from().unwrap(), delayed.header.to().unwrap());
    earlier.header.nonce = 1.into();
    earlier.seal(from, to, earlier.header.incarnation.get(), earlier.header.counter.get());
    for frame in [earlier, delayed] {
        harness.cluster.deliver(from, to, frame);
    }
    // Until the filter changes, nothing may make the replica report its position.
    harness.cluster.lost = vec![Command::PingClient, Command::Follow];
    ada.send(&mut harness, "a", "left out");
    harness.pass(150);
    assert!(bob.pushes(&mut harness, "event").is_empty());
    harness.cluster.lost.clear();
    harness.send(1, bob.connection, r#"{"id":71,"subscribe":{"room":"c"}}"#);
    harness.pass(2_000);
    assert_eq!(column(&bob.pushes(&mut harness, "event"), "seq"), json!(["1"]));
}

#[test]
fn h52_a_new_member_learns_of_messages_that_come_before_the_rooms_key() {
    let (mut harness, mut ada, mut bob) = start();
    harness.cluster.lost = vec![Command::Follow];
    ada.ok(&mut harness, "room_create", json!({"room": "team", "kind": "private", "members": ["bob"]}));
    ada.send_many(&mut harness, "team", "hello", 2);
    harness.cluster.lost.clear();
    harness.pass(600);
    assert_eq!(bob.pushes(&mut harness, "room_changed").last().unwrap()["unread"], 2);
    ada.send(&mut harness, "team", "live");
    harness.pass(200);
    assert_eq!(column(&bob.pushes(&mut harness, "room_changed"), "unread"), json!([3]));
}

#[test]
fn memberships_are_loaded_for_a_user_whose_events_were_left_out() {
    let (mut harness, mut ada, _) = start();
    ada.ok(&mut harness, "room_create", json!({"room": "team", "kind": "private", "members": ["cy"]}));
    ada.send(&mut harness, "team", "hello");
    let mut cy = harness.user(1, "cy");
    harness.pass(300);
    assert_eq!(column(&cy.pushes(&mut harness, "room_changed"), "unread"), json!([1]));
}

#[test]
fn a_signal_does_not_wait_for_the_next_ping_after_ops_that_were_left_out() {
    let (mut harness, mut ada, mut bob) = start();
    for user in [&mut ada, &mut bob] {
        user.ok(&mut harness, "subscribe", json!({"room": "a"}));
    }
    for round in 0..3 {
        ada.send(&mut harness, "b", "not for bob's edge");
        ada.ok(&mut harness, "signal", json!({"room": "a", "body": round}));
        harness.pass(40);
        assert_eq!(column(&bob.pushes(&mut harness, "signal"), "body"), json!([round]));
    }
}
