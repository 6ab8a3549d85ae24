//! Roles and mutes that their holder cannot end, and that nobody ends by accident.

use serde_json::json;
use tigerchat_core::shard::map::{ShardMap, TenantShards};
use tigerchat_core::types::{ReplicaId, TenantId};

use super::{harness, harness_of_release, restart_from_checkpoint, team};
use crate::support::cluster::SHARD;
use crate::support::users::{User, column_of, number};

#[test]
fn h56_a_reader_who_leaves_an_open_room_stays_a_reader() {
    let harness = &mut harness();
    let (mut ada, mut bob) = (harness.user(0, "ada"), harness.user(1, "bob"));
    let members = json!([{"user": "bob", "role": "reader"}]);
    ada.ok(harness, "room_create", json!({"room": "news", "kind": "open", "members": members}));
    let (own, message) = (json!({"room": "news", "user": "bob"}), json!({"room": "news", "body": 1}));
    bob.ok(harness, "member_remove", own.clone());
    restart_from_checkpoint(harness);
    assert_eq!(bob.error(harness, "publish", message.clone()), "forbidden");
    let as_member = json!({"room": "news", "user": "bob", "role": "member"});
    assert_eq!(bob.error(harness, "member_set", as_member.clone()), "forbidden");
    bob.ok(harness, "member_set", own);
    assert_eq!(bob.ok(harness, "room_info", json!({"room": "news"}))["role"], "reader");
    ada.ok(harness, "member_set", as_member);
    bob.ok(harness, "publish", message);
}

#[test]
fn h56_adding_a_user_keeps_a_role_or_a_ban() {
    let harness = &mut harness();
    let mut ada = team(harness).0;
    for role in ["moderator", "reader", "banned"] {
        ada.ok(harness, "member_set", json!({"room": "team", "user": "bob", "role": role}));
        assert_eq!(ada.ok(harness, "member_set", json!({"room": "team", "user": "bob"}))["duplicate"], true);
        let page = ada.ok(harness, "members", json!({"room": "team"}));
        assert_eq!(column_of(&page["members"], "role"), json!(["owner", role]));
    }
}

#[test]
fn h56_a_muted_moderator_does_not_moderate() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let (theirs, own) = (ada.send(harness, "team", "text"), bob.send(harness, "team", "text"));
    ada.ok(harness, "member_set", json!({"room": "team", "user": "bob", "role": "moderator", "muted": true}));
    for (method, members) in [
        ("room_update", json!({"room": "team", "slow_mode": 5})),
        ("member_set", json!({"room": "team", "user": "eve"})),
        ("erase", json!({"room": "team", "seq": theirs})),
    ] {
        assert_eq!(bob.error(harness, method, members), "muted", "{method}");
    }
    bob.ok(harness, "erase", json!({"room": "team", "seq": own}));
}

#[test]
fn h56_not_even_a_server_token_changes_the_users_of_a_direct_room() {
    let harness = &mut harness();
    let (mut ada, mut server) = (harness.user(0, "ada"), harness.user(1, "server"));
    let room = ada.ok(harness, "direct_open", json!({"users": ["bob"]}))["room"].take();
    assert_eq!(server.error(harness, "member_set", json!({"room": room, "user": "eve"})), "forbidden");
    assert_eq!(server.error(harness, "member_remove", json!({"room": room, "user": "bob"})), "forbidden");
    server.ok(harness, "member_set", json!({"room": room, "user": "bob", "muted": true}));
    assert_eq!(ada.ok(harness, "rooms", json!({}))["rooms"][0]["users"], json!(["ada", "bob"]));
}

#[test]
fn a_stranger_cannot_tell_whether_a_direct_room_exists() {
    let harness = &mut harness();
    let (mut ada, mut eve) = (harness.user(0, "ada"), harness.user(1, "eve"));
    let used = ada.ok(harness, "direct_open", json!({"users": ["bob"]}))["room"].take();
    for room in [used, json!(format!("@{}", "0".repeat(32)))] {
        for method in ["history", "subscribe", "room_info", "room_open", "room_delete"] {
            assert_eq!(eve.error(harness, method, json!({"room": room})), "not_member", "{method}");
        }
    }
}

#[test]
fn a_signal_as_a_user_has_that_users_rights() {
    let harness = &mut harness();
    let (mut ada, mut server) = (team(harness).0, harness.user(1, "server"));
    server.ok(harness, "subscribe", json!({"room": "team"}));
    ada.ok(harness, "member_set", json!({"room": "team", "user": "bob", "muted": true}));
    for (user, expected) in [("eve", "not_member"), ("bob", "muted"), ("ada", r#""signal":{}"#)] {
        let signal = json!({"id": 1, "as": user, "signal": {"room": "team", "body": 1}});
        harness.send(1, server.connection, &signal.to_string());
        harness.pass(20);
        assert!(harness.frames(server.connection).concat().contains(expected), "{user}");
    }
}

#[test]
fn joining_is_not_reading() {
    let harness = &mut harness();
    let (mut ada, mut bob) = (harness.user(0, "ada"), harness.user(1, "bob"));
    ada.ok(harness, "room_create", json!({"room": "drop", "retain_until_read": true}));
    ada.ok(harness, "member_set", json!({"room": "drop", "user": "bob"}));
    let seq = ada.send(harness, "drop", "text");
    let first = |harness: &mut _, user: &mut User| {
        number(
            &user.ok(harness, "room_info", json!({"room": "drop", "consistency": "linearizable"}))["first"],
        )
    };
    assert_eq!(first(harness, &mut ada), 1);
    bob.ok(harness, "read", json!({"room": "drop"}));
    assert_eq!(first(harness, &mut ada), seq + 1);
}

#[test]
fn a_mute_that_has_ended_is_neither_listed_nor_counted() {
    let harness = &mut harness();
    let mut ada = harness.user(0, "ada");
    ada.ok(harness, "room_create", json!({"room": "hall", "kind": "open"}));
    ada.ok(harness, "member_set", json!({"room": "hall", "user": "bob", "muted": 1}));
    harness.pass(1_100);
    assert_eq!(ada.ok(harness, "members", json!({"room": "hall"}))["members"].as_array().unwrap().len(), 1);
    ada.send_many(harness, "hall", "text", 2);
    assert_eq!(harness.cluster.replica(0).machine().occupancy().members, 1);
}

#[test]
fn a_moderator_clears_a_title_whose_entry_is_gone() {
    let harness = &mut harness();
    let (mut ada, mut mo) = (harness.user(0, "ada"), harness.user(0, "mo"));
    let members = json!([{"user": "mo", "role": "moderator"}]);
    ada.ok(
        harness,
        "room_create",
        json!({"room": "r", "title": "BAD", "meta": "BAD", "retain_bytes": 9, "members": members}),
    );
    for _ in 0..3 {
        ada.send(harness, "r", "more than the limit");
    }
    assert_eq!(mo.error(harness, "erase", json!({"room": "r", "seq": 1})), "position_gone");
    assert_eq!(mo.error(harness, "room_update", json!({"room": "r", "title": "", "meta": 1})), "forbidden");
    mo.ok(harness, "room_update", json!({"room": "r", "title": "", "meta": null}));
    assert!(!mo.ok(harness, "room_info", json!({"room": "r"})).to_string().contains("BAD"));
}

#[test]
fn adding_a_member_waits_for_a_shard_whose_upgrade_is_behind_the_directory() {
    let harness = &mut harness_of_release(2);
    harness.pass(3_000);
    let (mut ada, mut map, now) = (team(harness).0, ShardMap::default(), harness.cluster.now);
    (map.is_complete, map.is_extended) = (true, true);
    map.replicas.insert(SHARD, (0..3).map(ReplicaId).collect());
    map.tenants.insert(TenantId(1), TenantShards { shards: vec![SHARD], is_dedicated: false });
    harness.edge(0).set_shard_map(now, map);
    assert_eq!(ada.error(harness, "member_set", json!({"room": "team", "user": "cy"})), "upgrade_pending");
}
