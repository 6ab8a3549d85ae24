//! Thread markers, pages around a marker or without replies, mentions, and notifications.

mod mentions;
mod notifications;
mod pages;
mod threads;

use serde_json::{Value, json};

use crate::rooms::{harness_of_release, team, upgrade};
use crate::support::gateway::Harness;
use crate::support::users::User;

/// Calls a method in the room `team`.
fn in_team(harness: &mut Harness, user: &mut User, method: &str, mut fields: Value) -> Value {
    fields["room"] = "team".into();
    user.ok(harness, method, fields)
}

/// Publishes in `team`, and returns the message's sequence.
fn publish(harness: &mut Harness, author: &mut User, mut fields: Value) -> Value {
    harness.pass(1);
    fields["body"] = "x".into();
    in_team(harness, author, "publish", fields)["seq"].take()
}

#[test]
fn a_shard_of_release_3_neither_lists_nor_ignores_the_feature() {
    let harness = &mut harness_of_release(3);
    harness.pass(2_000);
    let (mut ada, _) = team(harness);

    assert!(!ada.ok(harness, "status", json!({}))["features"].to_string().contains("attention"));
    for (method, fields) in [
        ("publish", json!({"room": "team", "body": 0, "mention_room": true})),
        ("read", json!({"room": "team", "thread": 1})),
        ("inbox_set", json!({"room": "team", "notify": "mentions"})),
        ("history", json!({"room": "team", "replies": false})),
        ("history", json!({"room": "team", "around_unread": true})),
    ] {
        assert_eq!(ada.error(harness, method, fields), "upgrade_pending", "{method}");
    }
}

#[test]
fn readiness_awaits_the_release_that_has_the_feature() {
    let harness = &mut harness_of_release(3);
    harness.pass(2_000);
    assert!(!harness.edge(0).has_newest_features());

    upgrade(harness);
    harness.pass(2_000);
    assert!(harness.edge(0).has_newest_features());
}
