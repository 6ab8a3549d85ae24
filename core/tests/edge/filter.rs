//! The filter of a feed: what an edge is spared, and what it must still get.

use std::time::Duration;

use serde_json::json;
use tigerchat_core::chat::Limits;
use tigerchat_core::wire::frame::Command;

use crate::support::cluster::Cluster;
use crate::support::gateway::World;
use crate::support::users::{User, column};

/// ada is on edge 0, and has opened the rooms `a` and `b`. bob is on edge 1.
fn start() -> (World, User, User) {
    let mut world = World::on(Cluster::with_limits(Limits::tiny()).upgraded());
    (0..2).for_each(|edge| world.edge(edge).filter_feeds());
    world.pass(1_100);
    let (mut ada, bob) = (world.user(0, "ada"), world.user(1, "bob"));
    for room in ["a", "b"] {
        ada.ok(&mut world, "room_open", json!({"room": room}));
    }
    (world, ada, bob)
}

/// The bytes of events that bob's edge gets for five messages.
fn cost(world: &mut World, ada: &mut User, room: &str) -> usize {
    world.fed.clear();
    ada.send_many(world, room, "hello", 5);
    world.pass(600);
    world.fed[&1]
}

#[test]
fn an_edge_gets_a_rooms_events_only_while_it_has_a_subscriber() {
    let (mut world, mut ada, mut bob) = start();
    assert_eq!(cost(&mut world, &mut ada, "a"), 0);
    bob.ok(&mut world, "subscribe", json!({"room": "a"}));
    world.pass(10);
    assert_eq!(cost(&mut world, &mut ada, "b"), 0);
    assert!(cost(&mut world, &mut ada, "a") > 0);
    assert_eq!(column(&bob.pushes(&mut world, "event"), "seq"), json!(["6", "7", "8", "9", "10"]));
    assert_eq!(world.edge(1).stats().lagged, 0, "ops that are left out are no gap");
    bob.ok(&mut world, "unsubscribe", json!({"room": "a"}));
    world.pass_in_steps(600, Duration::from_millis(20));
    assert_eq!(cost(&mut world, &mut ada, "a"), 0);
}

#[test]
fn h52_a_subscription_does_not_go_live_before_the_replica_has_its_key() {
    let (mut world, mut ada, mut bob) = start();
    world.cluster.lost = vec![Command::Follow];
    world.say(1, bob.connection, r#"{"id":7,"subscribe":{"room":"a","since":{"seq":0}}}"#);
    ada.send(&mut world, "a", "while the filter is on its way");
    world.pass(100);
    world.cluster.lost.clear();
    world.pass(400);
    assert_eq!(column(&bob.pushes(&mut world, "event"), "seq"), json!(["1"]));
}

#[test]
fn h52_a_new_member_learns_of_messages_that_come_before_the_rooms_key() {
    let (mut world, mut ada, mut bob) = start();
    world.cluster.lost = vec![Command::Follow];
    ada.ok(&mut world, "room_create", json!({"room": "team", "kind": "private", "members": ["bob"]}));
    ada.send_many(&mut world, "team", "hello", 2);
    world.cluster.lost.clear();
    world.pass(600);
    assert_eq!(bob.pushes(&mut world, "room_changed").last().unwrap()["unread"], 2);
    ada.send(&mut world, "team", "live");
    world.pass(200);
    assert_eq!(column(&bob.pushes(&mut world, "room_changed"), "unread"), json!([3]));
}

#[test]
fn memberships_are_loaded_for_a_user_whose_events_were_left_out() {
    let (mut world, mut ada, _) = start();
    ada.ok(&mut world, "room_create", json!({"room": "team", "kind": "private", "members": ["cy"]}));
    ada.send(&mut world, "team", "hello");
    let mut cy = world.user(1, "cy");
    world.pass(300);
    assert_eq!(column(&cy.pushes(&mut world, "room_changed"), "unread"), json!([1]));
}

#[test]
fn a_signal_does_not_wait_for_the_next_ping_after_ops_that_were_left_out() {
    let (mut world, mut ada, mut bob) = start();
    for user in [&mut ada, &mut bob] {
        user.ok(&mut world, "subscribe", json!({"room": "a"}));
    }
    for round in 0..3 {
        ada.send(&mut world, "b", "not for bob's edge");
        ada.ok(&mut world, "signal", json!({"room": "a", "body": round}));
        world.pass(40);
        assert_eq!(column(&bob.pushes(&mut world, "signal"), "body"), json!([round]));
    }
}
