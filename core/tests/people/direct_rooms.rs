//! Direct rooms with a user who is deleted, blocked or gone.

use serde_json::{Value, json};

use super::{delete_ada, first_row, open_direct};
use crate::edge::shards;
use crate::rooms::{harness, restart_from_checkpoint};

#[test]
fn a_deleted_user_is_marked_and_their_room_still_takes_messages() {
    let harness = &mut harness();
    let mut bob = harness.user(0, "bob");
    let room = open_direct(harness, &mut bob, &["ada"]);
    assert_eq!(first_row(harness, &mut bob)["deleted_users"], Value::Null);
    delete_ada(harness, json!({}));
    restart_from_checkpoint(harness);

    assert_eq!(open_direct(harness, &mut bob, &["ada"]), room);
    bob.send(harness, &room, "x");
    assert_eq!(first_row(harness, &mut bob)["deleted_users"], 1);
    assert_eq!(bob.ok(harness, "room_info", json!({"room": room}))["deleted_users"], 1);
    let users = bob.ok(harness, "users", json!({"users": ["ada", "cy"]}));
    assert_eq!(users["users"], json!([{"user": "ada", "deleted": true}, {"user": "cy"}]));
}

#[test]
fn each_new_account_gets_a_new_direct_room_in_which_blocks_hold() {
    let harness = &mut shards::harness(&[1, 2, 3]);
    let mut bob = harness.user(0, "bob");
    let mut server = harness.user(1, "server");
    harness.pass(500);
    let mut rooms = vec![open_direct(harness, &mut bob, &["ada"])];
    for _ in 0..3 {
        delete_ada(harness, json!({}));
        let mut ada = harness.user(1, "ada");
        let room = open_direct(harness, &mut ada, &["bob"]);
        assert_eq!(open_direct(harness, &mut bob, &["ada"]), room);
        for old in &rooms {
            assert_eq!(ada.error(harness, "history", json!({"room": old})), "not_member");
        }
        rooms.push(room);
    }

    server.ok(harness, "room_delete", json!({"room": rooms[0]}));
    assert_eq!(open_direct(harness, &mut bob, &["ada"]), rooms[3]);
    assert_eq!(first_row(harness, &mut bob)["deleted_users"], Value::Null);
    bob.ok(harness, "block", json!({"user": "ada"}));
    assert_eq!(
        server.error(harness, "publish", json!({"as": "ada", "room": rooms[3], "body": 0})),
        "blocked"
    );
}

#[test]
fn a_new_profile_ends_the_mark_and_lets_others_reach_the_new_account() {
    let harness = &mut shards::harness(&[1, 2, 3]);
    let mut bob = harness.user(0, "bob");
    harness.pass(500);
    let old = open_direct(harness, &mut bob, &["ada"]);
    delete_ada(harness, json!({}));
    let mut ada = harness.user(1, "ada");
    ada.ok(harness, "user_set", json!({"name": ""}));
    assert_eq!(ada.ok(harness, "users", json!({"users": ["ada"]}))["users"][0]["deleted"], Value::Null);

    let new = open_direct(harness, &mut bob, &["ada"]);
    assert_ne!(new, old);
    assert_eq!(first_row(harness, &mut ada)["room"], new);
}

#[test]
fn an_edge_that_has_not_opened_the_rooms_shard_finds_the_successor() {
    let harness = &mut shards::harness(&[2, 3]);
    shards::finish_upgrade(harness, &[2, 3]);
    let mut bob = harness.user(0, "bob");
    harness.pass(500);
    let old = open_direct(harness, &mut bob, &["ada"]);
    delete_ada(harness, json!({}));

    let rooms = ["ada", "bob"].map(|user| {
        let request = json!({"as": user, "users": ["ada", "bob"]});
        shards::backend_at_new_edge(harness, &[2, 3]).ok(harness, "direct_open", request)["room"].take()
    });
    assert_ne!(rooms[0], old);
    assert_eq!(rooms[0], rooms[1]);
}

#[test]
fn a_user_can_leave_a_group_but_not_a_pair() {
    let harness = &mut harness();
    let mut ada = harness.user(0, "ada");
    let mut bob = harness.user(1, "bob");
    let pair = open_direct(harness, &mut ada, &["bob"]);
    assert_eq!(ada.error(harness, "member_remove", json!({"room": pair, "user": "ada"})), "forbidden");

    let group = open_direct(harness, &mut ada, &["bob", "cy"]);
    assert_eq!(ada.error(harness, "member_remove", json!({"room": group, "user": "bob"})), "forbidden");
    ada.ok(harness, "member_remove", json!({"room": group, "user": "ada"}));
    assert_eq!(open_direct(harness, &mut bob, &["ada", "cy"]), group);
    assert_eq!(first_row(harness, &mut bob)["deleted_users"], Value::Null);
    assert_eq!(first_row(harness, &mut ada)["room"], pair);
    bob.ok(harness, "member_remove", json!({"room": group, "user": "bob"}));
}

#[test]
fn a_blocked_users_messages_in_a_group_change_nothing_in_the_inbox() {
    let harness = &mut harness();
    let mut ada = harness.user(0, "ada");
    let mut bob = harness.user(1, "bob");
    let mut eve = harness.user(0, "eve");
    let room = &open_direct(harness, &mut eve, &["ada", "bob"]);
    ada.ok(harness, "block", json!({"user": "eve"}));
    let first = bob.send(harness, room, "first");
    let ignored = eve.send(harness, room, "x");
    let second = bob.send(harness, room, "second");
    let before = first_row(harness, &mut ada);

    eve.send(harness, room, "x");
    restart_from_checkpoint(harness);
    eve.send(harness, room, "x");
    let erased = eve.send(harness, room, "x");
    eve.ok(harness, "erase", json!({"room": room, "seq": erased}));
    harness.pass(300);
    let after = first_row(harness, &mut ada);
    for field in ["unread", "read", "time", "last"] {
        assert_eq!(after[field], before[field], "{field}");
    }
    assert_eq!(ada.pushes(harness, "room_changed").last().unwrap()["unread"], 2);
    assert_eq!(first_row(harness, &mut bob)["unread"], 3);

    for seq in [first, ignored] {
        assert_eq!(ada.ok(harness, "read", json!({"room": room, "seq": seq}))["unread"], 1);
    }
    bob.ok(harness, "erase", json!({"room": room, "seq": second}));
    assert_eq!(first_row(harness, &mut ada)["last"]["body"], "first");
}

#[test]
fn a_blocked_users_message_does_not_bring_a_hidden_group_back() {
    let harness = &mut harness();
    let mut ada = harness.user(0, "ada");
    let mut bob = harness.user(1, "bob");
    let mut eve = harness.user(0, "eve");
    let room = &open_direct(harness, &mut eve, &["ada", "bob"]);
    ada.ok(harness, "block", json!({"user": "eve"}));
    ada.ok(harness, "inbox_set", json!({"room": room, "hidden": true, "until_message": true}));

    eve.send_many(harness, room, "x", 2);
    assert_eq!(first_row(harness, &mut ada), Value::Null);
    bob.send(harness, room, "x");
    assert_eq!(first_row(harness, &mut ada)["unread"], 1);
}
