//! Profiles, mentions, blocks, reports, and the export and deletion of users.

mod accounts;
mod authors;
mod blocks;
mod devices;
mod direct_rooms;
mod forks;
mod inbox;
mod profiles;
mod quotes;
mod reports;
mod room_texts;
mod shared_rooms;
mod vaults;

use serde_json::{Value, json};

use crate::rooms::{harness_of_release, team};
use crate::support::gateway::Harness;
use crate::support::users::User;

/// The first row of a user's inbox.
fn first_row(harness: &mut Harness, user: &mut User) -> Value {
    user.ok(harness, "rooms", json!({"consistency": "linearizable"}))["rooms"][0].clone()
}

fn open_direct(harness: &mut Harness, user: &mut User, others: &[&str]) -> String {
    user.ok(harness, "direct_open", json!({"users": others}))["room"].as_str().unwrap().into()
}

/// Deletes ada, and returns the result.
fn delete_ada(harness: &mut Harness, mut options: Value) -> Value {
    let mut server = harness.user(1, "server");
    options["user"] = "ada".into();
    server.ok(harness, "user_delete", options);
    accounts::finished(harness, &mut server)
}

fn mention(harness: &mut Harness, author: &mut User, room: &str, users: &[&str]) -> Value {
    harness.pass(1);
    author.ok(harness, "publish", json!({"room": room, "body": 0, "mentions": users}))["seq"].take()
}

#[test]
fn a_shard_of_an_earlier_release_refuses_them_for_the_time_being() {
    let harness = &mut harness_of_release(2);
    harness.pass(2_000);
    let (mut ada, _) = team(harness);
    for (method, members) in [
        ("publish", json!({"room": "team", "body": 0, "mentions": ["bob"]})),
        ("user_set", json!({"name": "Ada"})),
        ("block", json!({"user": "bob"})),
        ("inbox_set", json!({"room": "team", "hidden": true})),
        ("report", json!({"room": "team", "seq": 1})),
        ("room_create", json!({"room": "secret", "encrypted": true})),
        ("devices", json!({"users": ["bob"]})),
    ] {
        assert_eq!(ada.error(harness, method, members), "upgrade_pending", "{method}");
    }
}

#[test]
fn a_shard_of_release_3_does_not_ignore_an_option() {
    let harness = &mut harness_of_release(3);
    harness.pass(2_000);
    let mut server = harness.user(0, "server");

    let order = json!({"user": "ada", "erase": true, "keep_settings": true});
    assert_eq!(server.error(harness, "user_delete", order), "upgrade_pending");
    let room = json!({"as": "ada", "room": "team", "skip_blocked": true});
    assert_eq!(server.error(harness, "room_create", room), "upgrade_pending");
}
