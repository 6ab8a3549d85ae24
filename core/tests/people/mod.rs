//! Profiles, mentions, blocks, reports, and the export and deletion of users.

mod accounts;
mod authors;
mod blocks;
mod devices;
mod inbox;
mod profiles;
mod reports;
mod room_texts;

use serde_json::{Value, json};

use crate::rooms::{harness_of_release, team};
use crate::support::gateway::Harness;
use crate::support::users::User;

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
