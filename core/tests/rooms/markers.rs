//! The queries and commits that a read marker costs.

use serde_json::{Value, json};
use tigerchat_core::edge::EdgeTimeouts;
use tigerchat_core::wire::frame::Command;

use super::waves::react_often;
use super::{harness, harness_of_release, restart_from_checkpoint, team, upgrade};
use crate::support::cluster::Cluster;
use crate::support::gateway::{Harness, limits};
use crate::support::users::{User, number};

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

/// bob's edge remembers one message of its feed, so older positions need another source of counts.
fn team_with_tiny_cache(harness: &mut Harness) -> (User, User) {
    harness.edge(1).set_marker_cache_size(1);
    team(harness)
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
    let (mut ada, mut bob) = team_with_tiny_cache(harness);
    let seq = ada.send(harness, "team", "one");
    ada.send(harness, "team", "two");
    bob.send(harness, "team", "own");
    restart_from_checkpoint(harness);

    harness.cluster.lost.push(Command::Query);
    assert_eq!(mark(harness, &mut bob, json!({"seq": seq})).unread, 1);
}

/// The blocks that all replicas have read for queries and ops.
fn block_reads(harness: &Harness) -> u64 {
    (0..harness.cluster.nodes.len()).map(|at| harness.cluster.replica(at).cache_usage().misses).sum()
}

/// Empties the replicas' caches, and loads only the rows that the user's markers need. Returns [`block_reads`].
fn evict_history(harness: &mut Harness, user: &mut User) -> u64 {
    restart_from_checkpoint(harness);
    mark(harness, user, json!({"seq": 1}));
    harness.pass(500);
    block_reads(harness)
}

/// Adds a message, a reaction, bob's message and more messages. Returns the sequence of the first message.
fn mixed_entries(harness: &mut Harness, ada: &mut User, bob: &mut User) -> u64 {
    let seq = ada.send(harness, "team", "first");
    ada.ok(harness, "react", json!({"room": "team", "seq": seq, "emoji": "x"}));
    bob.send(harness, "team", "own");
    ada.send_many(harness, "team", "later", 10);
    seq
}

#[test]
fn a_marker_in_a_received_page_causes_no_query_and_reads_no_history() {
    for (method, fields) in [
        ("history", json!({"room": "team", "from": 1, "limit": 8})),
        ("history", json!({"room": "team", "before": 9})),
        ("subscribe", json!({"room": "team", "since": {"seq": 1}})),
    ] {
        let harness = &mut harness();
        let (mut ada, mut bob) = team_with_tiny_cache(harness);
        let first = mixed_entries(harness, &mut ada, &mut bob);
        bob.ok(harness, method, fields);
        let before = evict_history(harness, &mut bob);

        for (seq, unread) in (first..).zip([10, 10, 10, 9, 8]) {
            assert_eq!(mark(harness, &mut bob, json!({"seq": seq})), Marked { unread, queries: 0 });
        }
        assert_eq!(block_reads(harness), before, "{method}");
        assert!(harness.edge(1).marker_cache_hits() >= 5, "{method}");
    }
}

/// Marks each sequence after the history has left all caches, and expects its unread count without any read.
#[track_caller]
fn assert_free_markers(harness: &mut Harness, user: &mut User, expected: &[(u64, u64)]) {
    let before = evict_history(harness, user);
    for &(seq, unread) in expected {
        assert_eq!(mark(harness, user, json!({"seq": seq})), Marked { unread, queries: 0 }, "{seq}");
    }
    assert_eq!(block_reads(harness), before);
}

#[test]
fn a_marker_at_a_position_of_the_inbox_reads_nothing() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team_with_tiny_cache(harness);
    mixed_entries(harness, &mut ada, &mut bob);
    let last = ada.send(harness, "team", "listed");
    ada.ok(harness, "react", json!({"room": "team", "seq": last, "emoji": "x"}));
    harness.pass(200);

    let head = number(&bob.ok(harness, "rooms", json!({}))["rooms"][0]["head"]);
    ada.ok(harness, "react", json!({"room": "team", "seq": last, "emoji": "y"}));
    ada.send_many(harness, "team", "later", 3);
    assert_free_markers(harness, &mut bob, &[(last, 3), (head, 3)]);
}

#[test]
fn a_marker_at_an_acknowledgment_or_a_pushed_head_needs_no_subscriber() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    harness.pass(500);
    ada.send(harness, "team", "pushed");
    harness.pass(500);
    let pushed = number(&bob.pushes(harness, "room_changed").pop().unwrap()["head"]);
    let acknowledged = bob.send(harness, "team", "acknowledged");
    mixed_entries(harness, &mut ada, &mut bob);

    assert_free_markers(harness, &mut bob, &[(pushed, 11), (acknowledged, 11)]);
}

#[test]
fn the_inbox_of_a_deleted_room_does_not_count_in_its_successor() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team_with_tiny_cache(harness);
    mixed_entries(harness, &mut ada, &mut bob);
    harness.pass(200);
    assert_eq!(number(&bob.ok(harness, "rooms", json!({}))["rooms"][0]["head"]), 14);
    ada.ok(harness, "room_delete", json!({"room": "team"}));
    harness.pass(500);

    ada.ok(harness, "room_create", json!({"room": "team", "kind": "private", "members": ["bob"]}));
    ada.send_many(harness, "team", "new", 15);
    assert_eq!(mark(harness, &mut bob, json!({"seq": 14})).unread, 2);
}

#[test]
fn a_marker_in_a_page_of_a_thread_reads_nothing() {
    for is_current in [false, true] {
        let harness = &mut harness();
        let (mut ada, mut bob) = team_with_tiny_cache(harness);
        let parent = mixed_entries(harness, &mut ada, &mut bob);
        let replies = [(); 2].map(|()| {
            let reply = ada.ok(harness, "publish", json!({"room": "team", "parent": parent, "body": 1}));
            ada.ok(harness, "react", json!({"room": "team", "seq": reply["seq"], "emoji": "x"}));
            ada.send_many(harness, "team", "between", 2);
            number(&reply["seq"])
        });

        harness.pass(200);
        bob.ok(harness, "history", json!({"room": "team", "thread": parent, "current": is_current}));
        assert_free_markers(harness, &mut bob, &[(replies[0], 5), (replies[1], 2)]);
    }
}

#[test]
fn a_marker_in_a_page_before_the_users_last_message_reads_nothing() {
    // Forward from the marker, and back from the user's last message.
    for starts in [[2, 6, 10], [12, 8, 4]] {
        let harness = &mut harness();
        let (mut ada, mut bob) = team_with_tiny_cache(harness);
        mixed_entries(harness, &mut ada, &mut bob);
        assert_eq!(bob.send(harness, "team", "last"), 15);

        for from in starts {
            bob.ok(harness, "history", json!({"room": "team", "from": from, "limit": 4}));
        }
        assert_free_markers(harness, &mut bob, &[(3, 10), (4, 10), (7, 7), (11, 3)]);
    }
}

#[test]
fn a_marker_in_a_page_between_unseen_own_messages_is_exact() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team_with_tiny_cache(harness);
    mixed_entries(harness, &mut ada, &mut bob);
    bob.send(harness, "team", "last");

    bob.ok(harness, "history", json!({"room": "team", "from": 7, "limit": 2}));
    assert_eq!(mark(harness, &mut bob, json!({"seq": 7})).unread, 7);
}

#[test]
fn a_marker_at_a_push_far_behind_reads_nothing() {
    for replicas in [1, 3] {
        let harness = &mut Harness::on(Cluster::new(replicas).upgraded());
        let (mut ada, mut bob) = team(harness);
        bob.ok(harness, "subscribe", json!({"room": "team"}));
        let first = mixed_entries(harness, &mut ada, &mut bob);
        react_often(harness, &mut ada, first + 3, 1_030);
        bob.send(harness, "team", "own");
        ada.send_many(harness, "team", "after the wave", 2);

        assert_free_markers(harness, &mut bob, &[(first, 12), (first + 3, 11), (first + 500, 2)]);
    }
}

#[test]
fn own_messages_that_the_feed_has_not_shown_are_not_unread() {
    for crossing in 1..=3 {
        let harness = &mut harness();
        let (mut ada, mut bob) = team(harness);
        bob.ok(harness, "subscribe", json!({"room": "team"}));
        let first = mixed_entries(harness, &mut ada, &mut bob);
        harness.pass(200);

        harness.cluster.lost.push(Command::Committed);
        bob.send_many(harness, "team", "crossing", crossing);
        assert_eq!(mark(harness, &mut bob, json!({"seq": first})).unread, 10);
        assert_eq!(harness.edge(1).marker_cache_hits(), 1);
    }
}

#[test]
fn a_marker_among_only_unread_messages_reads_no_history() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team_with_tiny_cache(harness);
    let seq = ada.send(harness, "team", "first");
    ada.send_many(harness, "team", "later", 10);
    let before = evict_history(harness, &mut bob);

    assert_eq!(mark(harness, &mut bob, json!({"seq": seq + 3})), Marked { unread: 7, queries: 0 });
    assert_eq!(block_reads(harness), before);
}

#[test]
fn a_marker_that_one_message_has_crossed_reads_no_history() {
    for is_own in [false, true] {
        let harness = &mut harness();
        let (mut ada, mut bob) = team_with_tiny_cache(harness);
        mixed_entries(harness, &mut ada, &mut bob);
        let seq = ada.send(harness, "team", "marked");
        let author = if is_own { &mut bob } else { &mut ada };
        author.send(harness, "team", "crossing");
        let before = evict_history(harness, &mut bob);

        let unread = u64::from(!is_own);
        assert_eq!(mark(harness, &mut bob, json!({"seq": seq})), Marked { unread, queries: 0 });
        assert_eq!(block_reads(harness), before);
    }
}

#[test]
fn an_op_reads_history_only_for_a_marker_of_the_rooms_epoch() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team_with_tiny_cache(harness);
    let seq = mixed_entries(harness, &mut ada, &mut bob);
    let before = evict_history(harness, &mut bob);

    harness.cluster.lost.push(Command::Query);
    let read = json!({"id": 100, "read": {"room": "team", "seq": seq, "epoch": 1}});
    harness.send(1, bob.connection, &read.to_string());
    harness.pass(20);
    assert_eq!(block_reads(harness), before);

    assert_eq!(mark(harness, &mut bob, json!({"seq": seq})).unread, 10);
    assert!(block_reads(harness) > before);
}

/// A damaged block that an op needs would stop the replica, and again at each start.
#[test]
fn an_op_of_a_single_replica_reads_no_block_of_history() {
    let harness = &mut Harness::on(Cluster::new(1).upgraded());
    let (mut ada, mut bob) = team_with_tiny_cache(harness);
    let seq = mixed_entries(harness, &mut ada, &mut bob);
    let before = evict_history(harness, &mut bob);

    harness.cluster.lost.push(Command::Query);
    harness.send(1, bob.connection, &json!({"id": 100, "read": {"room": "team", "seq": seq}}).to_string());
    harness.pass(20);
    assert_eq!(block_reads(harness), before);

    harness.cluster.lost.clear();
    harness.pass(1_000);
    assert_eq!(replies(harness, &bob)[0]["read"]["unread"], 10);
}

#[test]
fn a_single_replica_resolves_a_marker_from_entries_in_memory() {
    let harness = &mut Harness::on(Cluster::with_slots(1, 128).upgraded());
    let (mut ada, mut bob) = team_with_tiny_cache(harness);
    let seq = mixed_entries(harness, &mut ada, &mut bob);

    assert_eq!(mark(harness, &mut bob, json!({"seq": seq})), Marked { unread: 10, queries: 0 });
}

#[test]
fn an_op_does_not_wait_for_old_history() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team_with_tiny_cache(harness);
    let seq = mixed_entries(harness, &mut ada, &mut bob);
    ada.send_many(harness, "team", "hi", 1_020);

    assert_eq!(mark(harness, &mut bob, json!({"seq": seq})), Marked { unread: 1_030, queries: 1 });
}

#[test]
fn a_page_of_a_deleted_room_does_not_count_in_its_successor() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team_with_tiny_cache(harness);
    mixed_entries(harness, &mut ada, &mut bob);
    bob.ok(harness, "history", json!({"room": "team"}));
    ada.ok(harness, "room_delete", json!({"room": "team"}));
    harness.pass(500);

    ada.ok(harness, "room_create", json!({"room": "team", "kind": "private", "members": ["bob"]}));
    ada.send_many(harness, "team", "new", 6);
    assert_eq!(mark(harness, &mut bob, json!({"seq": 4})), Marked { unread: 3, queries: 1 });
    assert_eq!(mark(harness, &mut bob, json!({"seq": 5})), Marked { unread: 2, queries: 0 });
    assert_eq!(harness.edge(1).marker_cache_misses(), 1, "the page is forgotten");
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
    let (mut ada, mut bob) = team_with_tiny_cache(harness);
    let seq = ada.send(harness, "team", "first");
    ada.send_many(harness, "team", "hi", 64);
    bob.send(harness, "team", "own");

    assert_eq!(mark(harness, &mut bob, json!({"seq": seq})), Marked { unread: 64, queries: 1 });
    assert_eq!(mark(harness, &mut bob, json!({"seq": seq + 1})), Marked { unread: 63, queries: 0 });
}

#[test]
fn a_scan_that_ends_early_counts_the_last_own_message_and_pages_correct_the_rest() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team_with_tiny_cache(harness);
    let mut seq = ada.send(harness, "team", "first");
    ada.send_many(harness, "team", &"x".repeat(900), 200);
    let missed = bob.send(harness, "team", "beyond the scan");
    ada.send_many(harness, "team", "later", 3);
    bob.send(harness, "team", "last");
    restart_from_checkpoint(harness);
    assert_eq!(mark(harness, &mut bob, json!({"seq": seq})).unread, 203 + 1);

    while seq < missed {
        let fields = json!({"room": "team", "from": seq + 1, "limit": (missed - seq).min(8)});
        let page = bob.ok(harness, "history", fields);
        seq = number(&page["messages"].as_array().unwrap().last().unwrap()["seq"]);
    }
    assert_eq!(mark(harness, &mut bob, json!({"seq": missed})).unread, 3);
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
