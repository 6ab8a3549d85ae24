//! The queries and commits that a read marker costs.

use serde_json::{Value, json};
use tigerchat_core::edge::EdgeTimeouts;
use tigerchat_core::wire::frame::Command;

use super::{harness, harness_of_release, restart_from_checkpoint, team, upgrade};
use crate::support::gateway::{Harness, limits};
use crate::support::users::User;

#[derive(Debug, PartialEq, Eq)]
struct Marked {
    unread: u64,
    queries: usize,
}

/// Sets a marker in `team`, after the edges' own reads have ended.
#[track_caller]
fn mark(harness: &mut Harness, user: &mut User, mut fields: Value) -> Marked {
    harness.pass(20);
    let before = harness.queries;
    fields["room"] = "team".into();

    let reply = user.ok(harness, "read", fields);
    Marked { unread: reply["unread"].as_u64().unwrap(), queries: harness.queries - before }
}

fn replies(harness: &mut Harness, user: &User) -> Vec<Value> {
    let frames = harness.frames(user.connection);
    let frames = frames.iter().map(|frame| serde_json::from_str::<Value>(frame).unwrap());
    frames.filter(|frame| frame.get("id").is_some()).collect()
}

#[test]
fn a_marker_at_a_received_position_causes_no_query() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    bob.ok(harness, "subscribe", json!({"room": "team"}));

    let first = ada.send(harness, "team", "pushed");
    harness.pass(200);
    let pushed = bob.pushes(harness, "event").pop().unwrap()["seq"].clone();
    ada.send(harness, "team", "paged");
    let paged = bob.ok(harness, "history", json!({"room": "team"}))["messages"][2]["seq"].clone();
    ada.send(harness, "team", "listed");
    let listed = bob.ok(harness, "rooms", json!({}))["rooms"][0]["head"].clone();
    ada.ok(harness, "react", json!({"room": "team", "seq": first, "emoji": "x"}));
    let own = json!(bob.send(harness, "team", "own"));
    ada.send(harness, "team", "last");

    for (seq, unread) in [(pushed, 3), (paged, 2), (listed, 1), (own, 1)] {
        assert_eq!(mark(harness, &mut bob, json!({"seq": seq})), Marked { unread, queries: 0 }, "{seq}");
    }
    assert_eq!(mark(harness, &mut bob, json!({})), Marked { unread: 0, queries: 0 });
}

#[test]
fn a_marker_is_resolved_from_entries_on_disk() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let seq = ada.send(harness, "team", "one");
    ada.send(harness, "team", "two");
    bob.send(harness, "team", "own");
    restart_from_checkpoint(harness);

    harness.cluster.lost.push(Command::Query);
    assert_eq!(mark(harness, &mut bob, json!({"seq": seq})).unread, 1);
}

#[test]
fn a_message_in_the_markers_own_op_stays_unread() {
    let harness = &mut harness();
    let (mut ada, _bob) = team(harness);
    let server = harness.user(0, "server");
    let seq = ada.send(harness, "team", "one");

    harness.cluster.lost.push(Command::Query);
    let publish = json!({"id": 1, "as": "ada", "publish": {"room": "team", "body": "two"}});
    let read = json!({"id": 2, "as": "bob", "read": {"room": "team", "seq": seq}});
    harness.pipe(0, server.connection, &[publish.to_string(), read.to_string()]);
    harness.pass(5);

    let replies = replies(harness, &server);
    assert_eq!(replies[0]["publish"]["op"], replies[1]["read"]["op"]);
    assert_eq!(replies[1]["read"]["unread"], 1);
}

#[test]
fn a_marker_far_before_the_users_last_message_takes_a_query() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let seq = ada.send(harness, "team", "first");
    ada.send_many(harness, "team", "hi", 64);
    bob.send(harness, "team", "own");

    assert_eq!(mark(harness, &mut bob, json!({"seq": seq})), Marked { unread: 64, queries: 1 });
    assert_eq!(mark(harness, &mut bob, json!({"seq": seq + 1})), Marked { unread: 63, queries: 0 });
}

#[test]
fn a_marker_is_bound_to_the_epoch_that_it_names() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let epoch = ada.ok(harness, "publish", json!({"room": "team", "body": 1}))["epoch"].clone();

    assert_eq!(bob.error(harness, "read", json!({"room": "team", "epoch": 1})), "epoch_mismatch");
    assert_eq!(mark(harness, &mut bob, json!({"epoch": epoch})), Marked { unread: 0, queries: 0 });
}

#[test]
fn a_marker_that_has_timed_out_does_not_follow_the_head() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    ada.send(harness, "team", "one");
    harness.pass(200);

    harness.cluster.lost.push(Command::Request);
    harness.send(1, bob.connection, r#"{"id":1,"read":{"room":"team"}}"#);
    harness.pass(12_000);
    assert_eq!(replies(harness, &bob)[0]["error"]["name"], "outcome_unknown");

    harness.cluster.lost.clear();
    harness.pass(2_000);
    assert_eq!(mark(harness, &mut bob, json!({"seq": 1})).unread, 1);
}

#[test]
fn markers_stop_querying_after_an_upgrade() {
    let harness = &mut harness_of_release(3);
    harness.pass(2_000);
    let (mut ada, mut bob) = team(harness);
    let seq = ada.send(harness, "team", "one");
    ada.send(harness, "team", "two");
    assert_eq!(mark(harness, &mut bob, json!({"seq": seq})).unread, 1);

    upgrade(harness);
    harness.pass(3_000);
    harness.cluster.lost.push(Command::Query);
    assert_eq!(mark(harness, &mut bob, json!({})).unread, 0);
}

/// Returns bob on an edge that batches. His marker has waited there for 5 ms.
fn subscriber_with_waiting_marker(harness: &mut Harness) -> User {
    let (mut ada, _bob) = team(harness);
    harness.add_edge_with_timeouts(503, limits(), EdgeTimeouts::recommended());
    harness.pass(500);
    let mut bob = harness.user(2, "bob");
    bob.ok(harness, "subscribe", json!({"room": "team"}));
    let seq = ada.send(harness, "team", "one");
    harness.pass(500);

    harness.send(2, bob.connection, &json!({"id": 1, "read": {"room": "team", "seq": seq}}).to_string());
    harness.pass(5);
    assert!(replies(harness, &bob).is_empty());
    bob
}

#[test]
fn a_subscribers_marker_shares_the_next_commit_without_delaying_it() {
    let harness = &mut harness();
    let bob = subscriber_with_waiting_marker(harness);

    harness.send(2, bob.connection, r#"{"id":2,"publish":{"room":"team","body":"two"}}"#);
    let replies = replies(harness, &bob);
    assert_eq!(replies[0]["read"]["unread"], 0);
    assert_eq!(replies[0]["read"]["op"], replies[1]["publish"]["op"]);
}

#[test]
fn a_subscribers_marker_is_committed_alone_after_its_wait() {
    let harness = &mut harness();
    let bob = subscriber_with_waiting_marker(harness);

    harness.pass(16);
    assert_eq!(replies(harness, &bob)[0]["read"]["unread"], 0);
}
