//! The inbox, read markers and `room_changed`.

use serde_json::json;
use tigerchat_core::chat::Limits;
use tigerchat_core::shard::map::{ShardMap, TenantShards};
use tigerchat_core::types::{ReplicaId, TenantId};
use tigerchat_core::wire::frame::Command;

use super::{harness, harness_of_release, restart_from_checkpoint, team, upgrade};
use crate::support::cluster::SHARD;
use crate::support::users::{column, column_of};

#[test]
fn only_the_messages_of_others_are_unread() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let first = ada.send(harness, "team", "one");
    bob.send(harness, "team", "own");
    ada.ok(harness, "edit", json!({"room": "team", "seq": first, "body": "one!"}));
    ada.ok(harness, "react", json!({"room": "team", "seq": first, "emoji": "x"}));
    ada.ok(harness, "member_set", json!({"room": "team", "user": "cy"}));
    let second = ada.send(harness, "team", "two");
    bob.send(harness, "team", "own again");
    ada.send(harness, "team", "three");
    restart_from_checkpoint(harness);
    let inbox = bob.ok(harness, "rooms", json!({}));
    let room = &inbox["rooms"][0];
    assert_eq!((&inbox["unread"], &room["unread"]), (&json!(3), &json!(3)));
    assert_eq!((&room["title"], &room["last"]["body"]), (&json!("Tëam 🐯"), &json!("three")));
    assert_eq!(harness.user(0, "cy").ok(harness, "rooms", json!({}))["unread"], 3);
    for (seq, unread) in
        [(first, 2), (second - 1, 2), (second, 1), (first, 1), (second + 1, 1), (second + 2, 0)]
    {
        assert_eq!(bob.ok(harness, "read", json!({"room": "team", "seq": seq}))["unread"], unread, "{seq}");
    }
    assert_eq!(bob.error(harness, "read", json!({"room": "team", "seq": 99})), "position_ahead");
    assert_eq!(ada.ok(harness, "read", json!({"room": "team"}))["unread"], 0);
}

#[test]
fn rooms_are_listed_by_activity_in_pages() {
    let harness = &mut harness();
    let (mut ada, mut bob) = (harness.user(0, "ada"), harness.user(1, "bob"));
    for room in ["a", "b", "c", "d"] {
        ada.ok(harness, "room_create", json!({"room": room, "members": ["bob"]}));
    }
    ada.ok(harness, "room_create", json!({"room": "without-bob"}));
    ada.send(harness, "c", "hi");
    ada.send_many(harness, "a", "hi", 2);
    let page = bob.ok(harness, "rooms", json!({"limit": 3}));
    assert_eq!(
        (column_of(&page["rooms"], "room"), column_of(&page["rooms"], "unread")),
        (json!(["a", "c", "d"]), json!([2, 1, 0]))
    );
    let rest = bob.ok(harness, "rooms", json!({"before": page["before"]}));
    assert_eq!(
        (column_of(&rest["rooms"], "room"), column_of(&rest["rooms"], "last")),
        (json!(["b"]), json!([null]))
    );
    assert_eq!((&page["more"], &rest["more"], &rest["unread"]), (&json!(true), &json!(false), &json!(3)));
}

#[test]
fn every_device_of_a_member_gets_coalesced_changes_without_subscribing() {
    let harness = &mut harness();
    let (mut ada, mut phone) = team(harness);
    harness.pass(200);
    assert_eq!(
        phone.pushes(harness, "room_changed"),
        [json!({"head": "1", "role": "member", "read": "1", "unread": 0})]
    );
    ada.send_many(harness, "team", "hi", 30);
    let mut laptop = harness.user(0, "bob");
    harness.pass(200);
    for device in [&mut phone, &mut laptop] {
        let unread = column(&device.pushes(harness, "room_changed"), "unread");
        let unread = unread.as_array().unwrap();
        assert!(unread.len() <= 2 && unread.last().unwrap() == 30, "{unread:?}");
    }
    laptop.ok(harness, "read", json!({"room": "team", "seq": 21}));
    harness.pass(200);
    assert_eq!(
        phone.pushes(harness, "room_changed"),
        [json!({"head": "31", "role": "member", "read": "21", "unread": 10})]
    );
    ada.ok(harness, "room_delete", json!({"room": "team"}));
    harness.pass(200);
    assert_eq!(phone.all_pushes(harness), [json!({"room": "team", "room_changed": {"removed": true}})]);
}

#[test]
fn a_client_that_does_not_read_is_owed_one_push_per_room() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    harness.stop_reading(1, bob.connection);
    for _ in 0..100 {
        ada.send(harness, "team", "hi");
        harness.pass(100);
    }
    harness.resume_reading(1, bob.connection);
    harness.pass(200);
    let pushes = bob.pushes(harness, "room_changed");
    assert!(pushes.len() < 80 && pushes.last().unwrap()["unread"] == 100, "{pushes:?}");
    assert!(harness.closed(1).is_empty());
}

#[test]
fn a_second_connection_to_one_edge_is_pushed_the_unread_rooms() {
    let harness = &mut harness();
    let (mut ada, _phone) = team(harness);
    ada.send(harness, "team", "hi");
    harness.pass(200);
    let mut laptop = harness.user(1, "bob");
    harness.pass(200);
    assert_eq!(column(&laptop.pushes(harness, "room_changed"), "unread"), json!([1]));
}

#[test]
fn h51_every_member_on_an_edge_is_pushed_what_the_feed_skipped() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    ada.ok(harness, "member_set", json!({"room": "team", "user": "cy"}));
    let mut cy = harness.user(1, "cy");
    harness.pass(200);
    harness.cluster.lost.push(Command::Committed);
    ada.send_many(harness, "team", "hi", 60);
    harness.cluster.lost.clear();
    harness.pass(2_000);
    for member in [&mut bob, &mut cy] {
        assert_eq!(
            member.pushes(harness, "room_changed").last().map(|push| &push["unread"]),
            Some(&json!(60))
        );
    }
}

#[test]
fn h51_a_room_that_is_created_again_in_skipped_ops_is_pushed_although_its_state_is_the_same() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let popup = json!({"room": "popup", "members": ["bob"]});
    ada.ok(harness, "room_create", popup.clone());
    harness.pass(200);
    assert_eq!(bob.pushes(harness, "room_changed").last().map(|push| &push["head"]), Some(&json!("1")));

    harness.cluster.lost.push(Command::Committed);
    ada.ok(harness, "room_delete", json!({"room": "popup"}));
    ada.ok(harness, "room_create", popup);
    ada.send_many(harness, "team", "hi", 60);
    harness.cluster.lost.clear();
    harness.pass(2_000);

    let pushes = bob.pushes(harness, "room_changed");
    assert_eq!(pushes.iter().filter(|push| push["head"] == "1").count(), 1, "{pushes:?}");
}

#[test]
fn a_message_in_a_room_whose_history_has_expired_is_pushed_as_unread() {
    let harness = &mut super::harness_with(Limits { room_age_s: 1, ..Limits::tiny() });
    let (mut ada, mut bob) = team(harness);
    harness.pass(4_000);
    ada.send(harness, "team", "hi");
    harness.pass(200);
    assert_eq!(bob.pushes(harness, "room_changed").last().map(|push| &push["unread"]), Some(&json!(1)));
}

#[test]
fn a_mention_that_is_pushed_just_after_an_upgrade_is_also_listed() {
    let harness = &mut harness_of_release(2);
    harness.pass(3_000);
    let (mut ada, mut bob) = team(harness);
    harness.pass(200);

    // No answer reports the new release, and only ada's edge learns of it from the directory.
    harness.cluster.lost.push(Command::Answer);
    upgrade(harness);
    harness.pass(1_500);
    let mut map = ShardMap::default();
    (map.is_complete, map.is_extended) = (true, true);
    map.replicas.insert(SHARD, (0..3).map(ReplicaId).collect());
    map.tenants.insert(TenantId(1), TenantShards { shards: vec![SHARD], is_dedicated: false });
    let now = harness.cluster.now;
    harness.edge(0).set_shard_map(now, map);

    ada.ok(harness, "publish", json!({"room": "team", "body": 0, "mentions": ["bob"]}));
    harness.pass(200);
    assert_eq!(bob.pushes(harness, "room_changed").last().unwrap()["mentions"], 1);

    harness.cluster.lost.clear();
    assert_eq!(bob.ok(harness, "rooms", json!({}))["mentions"], 1);
}

#[test]
fn a_listed_room_that_ends_before_the_memberships_are_loaded_is_pushed_as_removed() {
    for (method, fields) in
        [("member_remove", json!({"room": "team", "user": "cy"})), ("room_delete", json!({"room": "team"}))]
    {
        let harness = &mut harness();
        let mut ada = team(harness).0;
        ada.ok(harness, "member_set", json!({"room": "team", "user": "cy"}));
        harness.pass(200);

        // The first page of memberships is lost, and the edge asks again only after the change.
        harness.cluster.lost.push(Command::Answer);
        let mut cy = harness.user(1, "cy");
        harness.pass(1);
        harness.cluster.lost.clear();
        assert_eq!(column_of(&cy.ok(harness, "rooms", json!({}))["rooms"], "room"), json!(["team"]));
        ada.ok(harness, method, fields);

        harness.pass(2_000);
        assert_eq!(cy.pushes(harness, "room_changed"), [json!({"removed": true})], "{method}");
    }
}
