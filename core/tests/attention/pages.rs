//! Pages around a read marker, and pages without replies.

use serde_json::{Value, json};

use super::{in_team, publish};
use crate::rooms::{harness, restart_from_checkpoint, team};
use crate::support::gateway::Harness;
use crate::support::users::{User, column_of};

fn seqs(page: &Value) -> Value {
    column_of(&page["messages"], "seq")
}

/// Adds `count` replies to each of these threads, in turns.
fn reply_in_turns(harness: &mut Harness, author: &mut User, roots: &[Value], count: usize) {
    for root in roots.iter().cycle().take(roots.len() * count) {
        publish(harness, author, json!({"parent": root}));
    }
}

#[test]
fn one_read_opens_a_room_at_its_first_unread_message() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    ada.send_many(harness, "team", "x", 300);
    let query = json!({"around_unread": true, "current": true, "limit": 4});

    in_team(harness, &mut bob, "read", json!({"seq": 100}));
    let page = in_team(harness, &mut bob, "history", query.clone());
    assert_eq!(page["read"], "100");
    assert_eq!(seqs(&page), json!(["99", "100", "101", "102"]));

    in_team(harness, &mut bob, "read", json!({}));
    assert_eq!(seqs(&in_team(harness, &mut bob, "history", query)), json!(["298", "299", "300", "301"]));
}

#[test]
fn one_read_opens_a_thread_at_its_first_unread_reply() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let root = publish(harness, &mut ada, json!({}));
    let replies = [(); 6].map(|()| publish(harness, &mut ada, json!({"parent": root})));
    in_team(harness, &mut bob, "read", json!({"thread": root, "seq": replies[2]}));

    let page =
        in_team(harness, &mut bob, "history", json!({"thread": root, "around_unread": true, "limit": 2}));
    assert_eq!(page["read"], replies[2]);
    assert_eq!(seqs(&page), json!(replies[2..4]));
}

#[test]
fn a_page_without_replies_reaches_across_long_threads() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let mut roots = Vec::from([(); 2].map(|()| publish(harness, &mut ada, json!({}))));
    in_team(harness, &mut bob, "react", json!({"seq": roots[0], "emoji": "+"}));
    reply_in_turns(harness, &mut ada, &roots, 100);
    roots.push(publish(harness, &mut ada, json!({})));

    // These are more than a page reads one by one.
    reply_in_turns(harness, &mut ada, &roots, 1_400);
    restart_from_checkpoint(harness);
    for query in [json!({"replies": false}), json!({"replies": false, "from": 1})] {
        assert_eq!(seqs(&in_team(harness, &mut bob, "history", query)), json!(roots));
    }
}
