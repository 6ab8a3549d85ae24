//! The export and the deletion of a user.

use serde_json::{Value, json};
use tigerchat_core::edge::{EdgeLimits, EdgeTimeouts};
use tigerchat_core::io::EdgeEvent;

use crate::edge::shards::{self, room};
use crate::rooms::purges::{self, SECRET, TIME_MS};
use crate::rooms::{harness, restart_from_checkpoint, team};
use crate::support::gateway::Harness;
use crate::support::users::{User, column};

/// One list of all pages of ada's export.
pub(super) fn exported(harness: &mut Harness, server: &mut User, list: &str) -> Vec<Value> {
    let (mut page, mut all) = (json!({"more": true}), Vec::new());
    while page["more"] == true {
        page = server.ok(harness, "user_export", json!({"user": "ada", "after": page["cursor"]}));
        all.append(page[list].as_array_mut().unwrap());
    }
    all
}

pub(super) fn finished(harness: &mut Harness, server: &mut User) -> Value {
    let poll = |_| {
        harness.pass(100);
        server.ok(harness, "user_deletion", json!({"user": "ada"}))
    };
    (0..300).map(poll).find(|status| status["state"] == "done").expect("the deletion ends")
}

#[test]
fn a_deletion_continues_after_a_split_has_moved_its_queue() {
    let harness = &mut shards::harness(&[1]);
    let mut server = harness.user(1, "server");
    server.ok(harness, "user_delete", json!({"user": "ada"}));
    harness.pass(100);

    // The second order stands for the queue that the new first shard has copied.
    shards::finish_upgrade(harness, &[2]);
    harness.pass(100);
    let mut server = harness.user(1, "server");
    server.ok(harness, "user_delete", json!({"user": "ada"}));
    assert_eq!(finished(harness, &mut server)["shard"], 2);
}

#[test]
fn an_export_and_a_deletion_cover_all_shards_and_name_what_is_kept() {
    let harness = &mut shards::harness(&[1, 2, 3]);
    let (mut ada, mut server) = (harness.user(0, "ada"), harness.user(1, "server"));
    let rooms = [1, 2, 3].map(|shard| room(shard, 0));
    for room in &rooms {
        ada.ok(harness, "room_create", json!({"room": room, "immutable": *room == rooms[1]}));
        ada.send_many(harness, room, "x", 70);
        server.send(harness, room, "other");
    }
    (0..210).for_each(|number| drop(ada.ok(harness, "block", json!({"user": format!("u{number}")}))));
    assert_eq!(
        ["rooms", "blocks", "entries"].map(|list| exported(harness, &mut server, list).len()),
        [3, 210, 210]
    );
    for method in ["user_export", "user_delete", "user_deletion"] {
        assert_eq!(ada.error(harness, method, json!({"user": "ada"})), "forbidden");
    }
    server.ok(harness, "user_delete", json!({"user": "ada", "erase": true}));
    let status = finished(harness, &mut server);
    assert_eq!(
        json!(["percent", "rooms_left", "erased", "kept"].map(|it| &status[it])),
        json!([100, 3, 140, [rooms[1]]])
    );
    assert_eq!(
        ["rooms", "blocks", "entries"].map(|list| exported(harness, &mut server, list).len()),
        [0, 0, 70]
    );
    server.ok(harness, "room_create", json!({"as": "u99", "room": room(3, 1), "members": ["ada"]}));
}

#[test]
fn no_text_of_an_erased_user_stays_in_a_reply_or_on_a_disk() {
    let harness = &mut purges::harness();
    let ((mut ada, mut bob), mut server) = (team(harness), harness.user(1, "server"));
    let (own, other) = (ada.send(harness, "team", SECRET), bob.send(harness, "team", "x"));
    let direct = ada.ok(harness, "direct_open", json!({"users": ["bob"]}))["room"].take();
    for (method, members) in [
        ("user_set", json!({"name": SECRET, "avatar": SECRET, "meta": SECRET})),
        ("user_set", json!({"name": "Ada"})),
        ("room_update", json!({"room": "team", "title": SECRET, "meta": SECRET})),
        ("edit", json!({"room": "team", "seq": own, "body": SECRET})),
        ("react", json!({"room": "team", "seq": other, "emoji": SECRET})),
        ("report", json!({"room": "team", "seq": other, "reason": SECRET})),
        ("publish", json!({"room": direct, "body": SECRET})),
        ("room_open", json!({"room": "visited"})),
        ("publish", json!({"room": "visited", "body": SECRET})),
    ] {
        ada.ok(harness, method, members);
    }
    purges::bury(harness, &mut bob);
    server.ok(harness, "user_delete", json!({"user": "ada", "erase": true}));
    assert_eq!(finished(harness, &mut server)["rooms_left"], 2);
    for room in [direct, json!("team"), json!("visited"), json!("@reports")] {
        for (method, current) in [("room_info", false), ("history", false), ("history", true)] {
            let reply = server.ok(harness, method, json!({"room": room, "current": current}));
            assert!(!reply.to_string().contains(SECRET), "{reply}");
        }
    }
    purges::assert_purged_after(harness, TIME_MS);
}

#[test]
fn a_deletion_refuses_a_backends_waiting_writes_in_the_users_name() {
    let harness = &mut harness();
    team(harness);
    harness.add_edge_with_timeouts(503, EdgeLimits::for_shard(2 * 4032, 4), EdgeTimeouts::recommended());
    harness.pass(500);
    let mut server = harness.user(1, "server");
    let mut backend = harness.user(2, "server");
    backend.ok(harness, "subscribe", json!({"room": "team"}));
    harness.pass(500);

    let connection = backend.connection;
    let bytes = br#"{"id":900,"as":"ada","publish":{"room":"team","body":"x"}}"#;
    harness.turn(2, (0..400).map(|_| EdgeEvent::Frame { connection, bytes }));
    server.ok(harness, "user_delete", json!({"user": "ada", "erase": true}));
    harness.pass(500);

    let mut replies = harness.frames(connection);
    replies.retain(|frame| frame.starts_with(r#"{"id":900,"#));
    let refused = replies.iter().filter(|reply| reply.contains("overloaded")).count();
    assert_eq!(replies.len(), 400);
    assert!((1..=400 - 64).contains(&refused), "{refused}");
}

#[test]
fn a_title_is_erased_although_retention_has_removed_its_entry() {
    let harness = &mut purges::harness();
    let ((mut ada, mut bob), mut server) = (team(harness), harness.user(1, "server"));
    ada.ok(
        harness,
        "room_update",
        json!({"room": "team", "title": SECRET, "meta": 1, "retain_bytes": 1_000}),
    );
    server.ok(harness, "room_update", json!({"room": "team", "meta": 2}));
    bob.send_many(harness, "team", &"x".repeat(200), 40);
    purges::bury(harness, &mut bob);
    server.ok(harness, "user_delete", json!({"user": "ada", "erase": true}));
    assert_eq!(finished(harness, &mut server)["erased"], 0);
    let info = server.ok(harness, "room_info", json!({"room": "team"}));
    assert!(info["meta"] == 2 && !info.to_string().contains(SECRET), "{info}");
    purges::assert_purged_after(harness, TIME_MS);
}

#[test]
fn without_erasure_the_profile_leaves_the_disks_and_messages_and_bans_stay() {
    let harness = &mut purges::harness();
    let ((mut ada, _), mut server) = (team(harness), harness.user(1, "server"));
    ada.ok(harness, "user_set", json!({"name": SECRET}));
    purges::bury(harness, &mut ada);
    server.ok(harness, "member_set", json!({"room": "other", "user": "ada", "role": "banned"}));
    server.ok(harness, "user_delete", json!({"user": "ada"}));
    assert_eq!(finished(harness, &mut server)["erased"], 0);
    assert_eq!(column(&exported(harness, &mut server, "rooms"), "role"), json!(["banned"]));
    purges::assert_purged_after(harness, TIME_MS);
}

#[test]
fn a_deletion_outlives_all_processes_and_a_late_retry_deletes_nothing() {
    let harness = &mut harness();
    let ((mut ada, _), mut server) = (team(harness), harness.user(1, "server"));
    ada.send_many(harness, "team", "x", 300);
    let delete = json!({"user": "ada", "erase": true, "idempotency_key": "k"});
    server.ok(harness, "user_delete", delete.clone());
    harness.pass(1_050);
    assert_eq!(server.ok(harness, "user_deletion", json!({"user": "ada"}))["state"], "running");
    assert_eq!((0..2).map(|edge| harness.edge(edge).deletion_age_s()).max(), Some(1));
    harness.edges.clear();
    harness.add_edge(90);
    harness.pass(100);
    restart_from_checkpoint(harness);
    let mut server = harness.user(0, "server");
    finished(harness, &mut server);
    assert_eq!(exported(harness, &mut server, "entries").len(), 0);
    server.ok(harness, "user_set", json!({"user": "ada", "name": "back"}));
    assert_eq!(server.ok(harness, "user_delete", delete)["duplicate"], true);
    assert_eq!(server.ok(harness, "user_export", json!({"user": "ada"}))["profile"]["name"], "back");
    assert_eq!(
        server.error(harness, "revoke", json!({"user": "ada", "idempotency_key": "k"})),
        "key_conflict"
    );
}
