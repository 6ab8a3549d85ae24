//! The markers and unread counts of threads.

use serde_json::{Value, json};

use super::{in_team, publish};
use crate::rooms::{harness, restart_from_checkpoint, team};
use crate::support::gateway::Harness;
use crate::support::users::{User, column_of};

fn unread_replies(harness: &mut Harness, user: &mut User) -> Value {
    let page = in_team(harness, user, "history", json!({"replies": false, "consistency": "linearizable"}));
    column_of(&page["messages"], "unread_replies")
}

#[test]
fn reading_a_thread_leaves_the_room_and_other_threads_unread() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let roots = [(); 2].map(|()| publish(harness, &mut ada, json!({"mentions": ["bob"]})));
    for root in &roots {
        publish(harness, &mut ada, json!({"parent": root}));
    }

    in_team(harness, &mut bob, "read", json!({"thread": roots[1]}));
    restart_from_checkpoint(harness);
    let info = in_team(harness, &mut bob, "room_info", json!({}));
    assert_eq!([&info["unread"], &info["mentions"]], [4, 2]);
    assert_eq!(unread_replies(harness, &mut bob), json!([1, null]));
}

#[test]
fn reading_the_room_leaves_its_threads_unread() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let root = publish(harness, &mut ada, json!({}));
    publish(harness, &mut ada, json!({"parent": root}));

    in_team(harness, &mut bob, "read", json!({}));
    assert_eq!(unread_replies(harness, &mut bob), json!([1]));
}

#[test]
fn own_and_erased_replies_on_disk_are_not_unread() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let root = publish(harness, &mut ada, json!({}));
    let replies = [(); 4].map(|()| publish(harness, &mut ada, json!({"parent": root})));
    publish(harness, &mut bob, json!({"parent": root}));
    in_team(harness, &mut ada, "erase", json!({"seq": replies[2]}));
    restart_from_checkpoint(harness);

    assert_eq!(in_team(harness, &mut bob, "read", json!({"thread": root, "seq": replies[0]}))["unread"], 2);
    assert_eq!(unread_replies(harness, &mut bob), json!([2]));
}

#[test]
fn a_thread_marker_is_pushed_only_to_its_user_and_never_moves_back() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let root = publish(harness, &mut ada, json!({}));
    let replies = [(); 3].map(|()| publish(harness, &mut ada, json!({"parent": root})));
    let mut phone = harness.user(0, "bob");
    in_team(harness, &mut phone, "subscribe", json!({}));
    in_team(harness, &mut ada, "subscribe", json!({"markers": true}));
    harness.pass(200);

    for seq in [&replies[1], &replies[0]] {
        assert_eq!(
            in_team(harness, &mut bob, "read", json!({"thread": root, "seq": seq}))["seq"],
            replies[1]
        );
    }
    harness.pass(200);
    assert_eq!(
        phone.pushes(harness, "thread_read"),
        [json!({"thread": root, "seq": replies[1], "unread": 1})]
    );
    assert!(ada.pushes(harness, "thread_read").is_empty());
}

#[test]
fn a_new_account_of_a_deleted_user_has_neither_markers_nor_unread_replies() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let root = publish(harness, &mut ada, json!({}));
    let replies = [(); 2].map(|()| publish(harness, &mut ada, json!({"parent": root})));
    in_team(harness, &mut bob, "read", json!({"thread": root, "seq": replies[0]}));

    harness.user(0, "server").ok(harness, "user_delete", json!({"user": "bob"}));
    harness.pass(3_000);
    in_team(harness, &mut ada, "member_set", json!({"user": "bob"}));

    let mut bob = harness.user(0, "bob");
    assert_eq!(unread_replies(harness, &mut bob), json!([null]));
    assert_eq!(
        in_team(harness, &mut bob, "history", json!({"thread": root, "around_unread": true}))["read"],
        "0"
    );
}

#[test]
fn a_thread_whose_marker_has_made_space_stays_read_until_its_next_reply() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let mut roots = Vec::new();
    for _ in 0..120 {
        let root = publish(harness, &mut ada, json!({}));
        publish(harness, &mut ada, json!({"parent": root}));
        in_team(harness, &mut bob, "read", json!({"thread": root}));
        roots.push(root);
    }

    publish(harness, &mut ada, json!({"parent": roots[0]}));
    let query = json!({"from": roots[0], "limit": 2, "replies": false, "consistency": "linearizable"});
    let page = in_team(harness, &mut bob, "history", query);
    assert_eq!(column_of(&page["messages"], "unread_replies"), json!([1, null]));
}

#[test]
fn an_export_has_the_thread_markers() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let root = publish(harness, &mut ada, json!({}));
    let reply = publish(harness, &mut ada, json!({"parent": root}));
    in_team(harness, &mut bob, "read", json!({"thread": root}));

    let page = harness.user(0, "server").ok(harness, "user_export", json!({"user": "bob"}));
    assert_eq!(page["threads"], json!([{"room": "team", "markers": [{"thread": root, "read": reply}]}]));
}
