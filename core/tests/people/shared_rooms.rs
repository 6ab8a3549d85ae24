//! What a deletion or a block does to the rooms that several users share.

use serde_json::{Value, json};
use tigerchat_core::chat::Limits;

use super::accounts::exported;
use super::{delete_ada, first_row};
use crate::edge::shards::{self, room};
use crate::rooms::{harness, harness_with};
use crate::support::users::{User, column_of};

#[test]
fn a_deletion_lists_the_rooms_that_lose_a_setting_or_their_owner_in_pages() {
    let harness = &mut harness_with(Limits { rooms: 128, ..Limits::tiny() });
    let mut ada = harness.user(0, "ada");
    let mut server = harness.user(1, "server");
    harness.pass(500);
    for number in 0..105 {
        ada.ok(harness, "room_create", json!({"room": format!("r{number:03}"), "title": "Sales"}));
    }

    let first = delete_ada(harness, json!({"erase": true}));
    assert_eq!(first["more_rooms"], true);
    assert_eq!(
        first["rooms"][99],
        json!({"room": "r099", "settings_cleared": true, "ownerless": true, "owner_appointed": false})
    );
    let second = server.ok(harness, "user_deletion", json!({"user": "ada", "rooms_after": "r099"}));
    assert_eq!(column_of(&second["rooms"], "settings_cleared"), json!(vec![true; 5]));
    assert_eq!(second["more_rooms"], false);
}

#[test]
fn a_deletion_can_keep_shared_settings_and_appoint_owners() {
    let harness = &mut shards::harness(&[1, 2, 3]);
    let mut ada = harness.user(0, "ada");
    let mut cy = harness.user(1, "cy");
    harness.pass(500);
    let shared = &room(2, 0);
    let own = &room(3, 0);
    let members = json!(["bob", {"user": "cy", "role": "moderator"}]);
    ada.ok(
        harness,
        "room_create",
        json!({"room": shared, "title": "Sales", "meta": [1], "members": members}),
    );
    ada.ok(harness, "room_create", json!({"room": own, "title": "Diary"}));
    ada.send(harness, shared, "x");

    let result = delete_ada(harness, json!({"erase": true, "keep_settings": true, "appoint_owners": true}));
    let row = first_row(harness, &mut cy);
    assert_eq!(
        json!(["title", "meta", "role", "last"].map(|it| &row[it])),
        json!(["Sales", [1], "owner", null])
    );

    let effects = |name: &str| {
        let item = result["rooms"].as_array().unwrap().iter().find(|it| it["room"] == name).unwrap();
        ["settings_cleared", "ownerless", "owner_appointed"].map(|it| item[it] == true)
    };
    assert_eq!(effects(shared), [false, false, true]);
    assert_eq!(effects(own), [true, true, false]);
}

#[test]
fn the_settings_of_a_room_that_was_left_are_exported_and_deleted() {
    let harness = &mut harness();
    let mut ada = harness.user(0, "ada");
    let mut server = harness.user(1, "server");
    server.ok(harness, "room_create", json!({"room": "team", "members": ["ada"]}));
    ada.ok(harness, "inbox_set", json!({"room": "team", "hidden": true, "notify": "mentions"}));
    ada.ok(harness, "member_remove", json!({"room": "team", "user": "ada"}));
    assert_eq!(
        server.ok(harness, "user_export", json!({"user": "ada"}))["inbox"],
        json!([{"room": "team", "hidden": true, "notify": "mentions"}])
    );
    assert!(exported(harness, &mut server, "rooms").is_empty());

    assert_eq!(delete_ada(harness, json!({}))["rooms_left"], 0);
    server.ok(harness, "member_set", json!({"room": "team", "user": "ada"}));
    let row = &server.ok(harness, "rooms", json!({"as": "ada"}))["rooms"][0];
    assert_eq!(row["room"], "team");
    assert_eq!(row["notify"], Value::Null);
}

#[test]
fn a_room_can_be_created_without_the_users_who_have_blocked_its_creator() {
    let harness = &mut harness();
    let mut ada = harness.user(0, "ada");
    let mut eve = harness.user(1, "eve");
    ada.ok(harness, "block", json!({"user": "eve"}));
    let mut room = json!({"room": "team", "members": ["ada", "bob"], "idempotency_key": "k"});
    let error = eve.call(harness, "room_create", room.clone()).unwrap_err();
    assert!(error["name"] == "blocked" && !error.to_string().contains("ada"), "{error}");

    room["skip_blocked"] = true.into();
    let created = eve.ok(harness, "room_create", room.clone());
    ada.ok(harness, "unblock", json!({"user": "eve"}));
    assert_eq!(eve.ok(harness, "room_create", room), created);
    assert_eq!(
        column_of(&eve.ok(harness, "members", json!({"room": "team"}))["members"], "user"),
        json!(["bob", "eve"])
    );
}

#[test]
fn a_page_leaves_out_the_reactions_of_blocked_users() {
    let harness = &mut harness();
    let mut ada = harness.user(0, "ada");
    let mut server = harness.user(1, "server");
    ada.ok(harness, "room_open", json!({"room": "open"}));
    let seq = ada.send(harness, "open", "x");
    for (user, emoji) in [("bob", "+1"), ("eve", "+1"), ("eve", "insult"), ("zed", "+1")] {
        server.ok(harness, "react", json!({"as": user, "room": "open", "seq": seq, "emoji": emoji}));
    }
    for user in ["abe", "dan", "eve", "zed"] {
        ada.ok(harness, "block", json!({"user": user}));
    }

    let page = json!({"room": "open", "current": true});
    let mut counts = |user: &mut User| {
        column_of(&user.ok(harness, "history", page.clone())["messages"][0]["reactions"], "count")
    };
    assert_eq!(counts(&mut ada), json!([1]));
    assert_eq!(counts(&mut server), json!([3, 1]));
}
