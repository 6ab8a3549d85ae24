//! Titles and `meta` on disk: their move there, and each way in which they leave.

use serde_json::{Value, json};
use tigerchat_core::chat::Limits;
use tigerchat_core::types::RELEASE;

use super::accounts::finished;
use crate::rooms::purges::{SECRET, TIME_MS, assert_purged_after, bury, harness, holders, purging};
use crate::rooms::{harness_of_release, restart_from_checkpoint, run_release, upgrade};
use crate::support::gateway::Harness;
use crate::support::users::User;

fn unmoved(harness: &Harness) -> usize {
    harness.cluster.replica(0).machine().rooms_with_unmoved_texts()
}

fn info(harness: &mut Harness, user: &mut User, room: &str) -> Value {
    user.ok(harness, "room_info", json!({"room": room}))
}

/// Creates the room `team`, whose first entry sets a secret title and `meta`.
fn secret_room(harness: &mut Harness) -> User {
    let mut ada = harness.user(0, "ada");
    ada.ok(harness, "room_create", json!({"room": "team", "title": SECRET, "meta": {"a": SECRET}}));
    let mut bob = harness.user(0, "bob");
    bury(harness, &mut bob);
    ada
}

#[test]
fn earlier_texts_move_to_disk_through_crashes_and_read_the_same() {
    const ROOMS: [&str; 4] = ["a", "b", "c", "d"];
    let harness = &mut harness_of_release(3);
    harness.pass(2_000);
    let mut ada = harness.user(0, "ada");
    for room in ROOMS {
        let limit = if room == "a" { 9_000 } else { 0 };
        ada.ok(
            harness,
            "room_create",
            json!({"room": room, "title": room, "meta": {"of": room}, "retain_bytes": limit}),
        );
    }
    let mut settings = |harness: &mut Harness| {
        ROOMS.map(|room| {
            let mut info = info(harness, &mut ada, room);
            ["title", "meta", "retain_bytes"].map(|field| info[field].take())
        })
    };
    let before = settings(harness);
    assert_eq!(before[1][0], "b");
    restart_from_checkpoint(harness);
    assert_eq!(unmoved(harness), ROOMS.len());

    while let left @ 1.. = unmoved(harness) {
        let commit = harness.cluster.view(0).commit;
        (0..3).for_each(|at| run_release(&mut harness.cluster, at, RELEASE));
        assert!((0..5_000).any(|_| {
            harness.pass(1);
            harness.cluster.view(0).commit > commit && unmoved(harness) < left
        }));
    }

    harness.pass(2_000);
    assert_eq!(settings(harness), before);
    restart_from_checkpoint(harness);
    assert_eq!(settings(harness), before);
    assert_eq!(unmoved(harness), 0);
}

#[test]
fn a_title_that_is_split_within_a_character_is_listed_compared_and_replaced() {
    let harness = &mut harness();
    let mut ada = harness.user(0, "ada");
    let title = "€".repeat(78);
    ada.ok(harness, "room_create", json!({"room": "team"}));
    ada.ok(harness, "room_update", json!({"room": "team", "title": title}));
    restart_from_checkpoint(harness);
    assert!(ada.ok(harness, "rooms", json!({})).to_string().contains(&title));

    ada.ok(harness, "room_update", json!({"room": "team", "title": title}));
    assert_eq!(ada.send(harness, "team", "the repetition has no entry"), 3);

    ada.ok(harness, "room_update", json!({"room": "team", "title": "short"}));
    assert_eq!(info(harness, &mut ada, "team")["title"], "short");
    assert_eq!(harness.cluster.replica(0).machine().missed_rows(), 0);
}

#[test]
fn moved_texts_are_purged_with_their_entry() {
    let harness = &mut purging(Limits::tiny(), 3);
    let mut ada = secret_room(harness);
    upgrade(harness);
    restart_from_checkpoint(harness);
    assert_eq!(unmoved(harness), 0);

    ada.ok(harness, "erase", json!({"room": "team", "seq": 1}));
    assert_eq!(info(harness, &mut ada, "team")["title"], "");
    assert_purged_after(harness, TIME_MS);
}

#[test]
fn replaced_texts_are_purged_with_their_entry() {
    let harness = &mut harness();
    let mut ada = secret_room(harness);
    ada.ok(harness, "room_update", json!({"room": "team", "title": "new", "meta": {}}));
    ada.ok(harness, "erase", json!({"room": "team", "seq": 1}));

    assert_purged_after(harness, TIME_MS);
    assert_eq!(info(harness, &mut ada, "team")["title"], "new");
}

#[test]
fn texts_are_purged_with_the_user_who_set_them() {
    let harness = &mut harness();
    secret_room(harness);
    let mut server = harness.user(1, "server");
    server.ok(harness, "user_delete", json!({"user": "ada", "erase": true}));
    finished(harness, &mut server);
    assert_purged_after(harness, TIME_MS);
}

#[test]
fn texts_are_purged_with_a_room_whose_entries_have_all_expired() {
    let harness = &mut purging(Limits { room_age_s: 4, ..Limits::tiny() }, RELEASE);
    let mut ada = secret_room(harness);
    harness.pass(5_000 + 2 * TIME_MS);
    assert_eq!(info(harness, &mut ada, "team")["title"], SECRET);

    ada.ok(harness, "room_delete", json!({"room": "team"}));
    harness.pass(TIME_MS);
    assert_eq!(holders(harness, SECRET), 0);

    ada.ok(harness, "room_create", json!({"room": "team"}));
    assert_eq!(info(harness, &mut ada, "team")["title"], "");
}
