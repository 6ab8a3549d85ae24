//! Who may read, write and administer a room.

use serde_json::json;

use super::{harness, team};
use crate::support::cluster::Cluster;
use crate::support::gateway::Harness;
use crate::support::users::{column, column_of, number};
use tigerchat_core::shard::release::Releases;
use tigerchat_core::wire::frame::Command;

#[test]
fn a_non_member_learns_nothing_of_a_private_room() {
    let harness = &mut harness();
    let (mut ada, mut eve) = (team(harness).0, harness.user(1, "eve"));
    ada.ok(harness, "subscribe", json!({"room": "team"}));
    let seq = ada.send(harness, "team", "secret");
    let room = json!({"room": "team", "seq": seq, "body": 1, "emoji": "x", "user": "eve", "title": "t", "parent": 99});
    for method in [
        "subscribe",
        "history",
        "presence",
        "members",
        "room_info",
        "room_open",
        "publish",
        "edit",
        "react",
        "erase",
        "read",
        "member_set",
        "member_remove",
        "room_update",
        "room_delete",
    ] {
        let members = match method {
            "subscribe" | "history" | "members" | "room_open" | "room_delete" => json!({"room": "team"}),
            "erase" => json!({"room": "team", "seq": seq}),
            _ => room.clone(),
        };
        let error = eve.call(harness, method, members).unwrap_err();
        assert_eq!((&error["name"], error.get("seq")), (&json!("not_member"), None), "{method}");
    }
    assert_eq!(eve.error(harness, "history", json!({"room": "team", "from": 99})), "not_member");
    assert_eq!(eve.error(harness, "room_create", json!({"room": "team"})), "room_exists");
    harness.pass(300);
    assert!(eve.all_pushes(harness).is_empty());
}

#[test]
fn h56_a_removed_user_gets_the_removal_and_nothing_after_it() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    bob.ok(harness, "subscribe", json!({"room": "team"}));
    let commands = [
        json!({"id": 1, "publish": {"room": "team", "body": "before"}}),
        json!({"id": 2, "member_remove": {"room": "team", "user": "bob"}}),
        json!({"id": 3, "publish": {"room": "team", "body": "after"}}),
    ];
    harness.pipe(0, ada.connection, &commands.map(|command| command.to_string()));
    harness.pass(5);
    ada.all_pushes(harness);
    bob.pushes(harness, "presence");
    ada.ok(harness, "subscribe", json!({"room": "team"}));
    harness.pass(300);
    assert_eq!(
        column(&bob.pushes(harness, "event"), "body"),
        json!(["before", {"user": "bob", "role": "none"}])
    );
    assert_eq!(column(&bob.pushes(harness, "resync"), "name"), json!(["not_member"]));
    assert!(bob.pushes(harness, "presence").is_empty());
    assert_eq!(bob.pushes(harness, "room_changed").last(), Some(&json!({"removed": true})));
    assert_eq!(ada.ok(harness, "presence", json!({"room": "team"}))["users"], json!(["ada"]));
    assert_eq!(bob.error(harness, "publish", json!({"room": "team", "body": 1})), "not_member");
}

#[test]
fn h56_a_removal_that_the_feed_skipped_ends_the_subscription_too() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    bob.ok(harness, "subscribe", json!({"room": "team"}));
    harness.pass(200);
    bob.all_pushes(harness);
    harness.cluster.lost.push(Command::Committed);
    ada.ok(harness, "member_remove", json!({"room": "team", "user": "bob"}));
    ada.ok(harness, "subscribe", json!({"room": "team"}));
    ada.send_many(harness, "team", "after", 60);
    harness.cluster.lost.clear();
    harness.pass(2_000);
    assert_eq!(column(&bob.pushes(harness, "resync"), "name"), json!(["not_member"]));
    assert_eq!(bob.all_pushes(harness), [json!({"room": "team", "room_changed": {"removed": true}})]);
}

#[test]
fn each_role_has_its_rights() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let (mut mo, mut rita) = (harness.user(0, "mo"), harness.user(1, "rita"));
    let set = |user: &str, role: &str| json!({"room": "team", "user": user, "role": role});
    assert_eq!(bob.error(harness, "member_set", set("mo", "member")), "forbidden");
    assert_eq!(bob.error(harness, "member_set", set("bob", "owner")), "forbidden");
    ada.ok(harness, "member_set", set("mo", "moderator"));
    mo.ok(harness, "member_set", set("rita", "reader"));
    for forbidden in [set("ada", "member"), set("bob", "moderator"), set("mo", "owner")] {
        assert_eq!(mo.error(harness, "member_set", forbidden), "forbidden");
    }
    let seq = bob.send(harness, "team", "rude");
    rita.ok(harness, "history", json!({"room": "team"}));
    assert_eq!(rita.error(harness, "publish", json!({"room": "team", "body": 1})), "forbidden");
    assert_eq!(rita.error(harness, "react", json!({"room": "team", "seq": seq, "emoji": "x"})), "forbidden");
    assert_eq!(rita.error(harness, "erase", json!({"room": "team", "seq": seq})), "forbidden");
    mo.ok(harness, "erase", json!({"room": "team", "seq": seq}));
    mo.ok(harness, "room_update", json!({"room": "team", "slow_mode": 0}));
    assert_eq!(mo.error(harness, "room_update", json!({"room": "team", "title": "mine"})), "forbidden");
    assert_eq!(mo.error(harness, "room_delete", json!({"room": "team"})), "forbidden");
    assert_eq!(ada.error(harness, "member_remove", json!({"room": "team", "user": "ada"})), "last_owner");
    rita.ok(harness, "member_remove", json!({"room": "team", "user": "rita"}));
    assert_eq!(ada.ok(harness, "member_set", set("bob", "member"))["duplicate"], true);

    let page = bob.ok(harness, "members", json!({"room": "team", "limit": 2}));
    assert_eq!(
        (column_of(&page["members"], "role"), &page["more"]),
        (json!(["owner", "member"]), &json!(true))
    );
    let page = bob.ok(harness, "members", json!({"room": "team", "after": "bob"}));
    assert_eq!(
        (column_of(&page["members"], "user"), &page["more"], &page["count"]),
        (json!(["mo"]), &json!(false), &json!(3))
    );
}

#[test]
fn bans_mutes_and_slow_mode_apply_to_the_guests_of_an_open_room() {
    let harness = &mut harness();
    let (mut ada, mut eve) = (harness.user(0, "ada"), harness.user(1, "eve"));
    let message = json!({"room": "hall", "body": 1});
    ada.ok(harness, "room_create", json!({"room": "hall", "kind": "open", "slow_mode": 1}));
    eve.ok(harness, "subscribe", json!({"room": "hall"}));
    eve.send(harness, "hall", "one");
    let error = eve.call(harness, "publish", message.clone()).unwrap_err();
    assert_eq!(error["name"], "slow_mode");
    ada.send(harness, "hall", "owners are exempt");
    ada.send(harness, "hall", "from slow mode");
    harness.pass(error["retry_after_ms"].as_u64().unwrap());
    eve.send(harness, "hall", "two");
    ada.ok(harness, "room_update", json!({"room": "hall", "slow_mode": 0}));
    assert_eq!(harness.cluster.replica(0).machine().occupancy().members, 1);

    ada.ok(harness, "member_set", json!({"room": "hall", "user": "eve", "muted": 1}));
    eve.ok(harness, "member_set", json!({"room": "hall", "user": "eve"}));
    eve.ok(harness, "member_remove", json!({"room": "hall", "user": "eve"}));
    assert_eq!(
        eve.error(harness, "member_set", json!({"room": "hall", "user": "eve", "muted": false})),
        "forbidden"
    );
    assert_eq!(eve.error(harness, "publish", message.clone()), "muted");
    harness.pass(1_000);
    eve.send(harness, "hall", "three");

    ada.ok(harness, "member_set", json!({"room": "hall", "user": "eve", "role": "banned"}));
    assert_eq!(column(&eve.pushes(harness, "resync"), "name"), json!(["banned"]));
    for method in ["publish", "history", "subscribe", "member_remove"] {
        assert_eq!(eve.error(harness, method, json!({"room": "hall", "body": 1, "user": "eve"})), "banned");
    }
    ada.ok(harness, "member_remove", json!({"room": "hall", "user": "eve"}));
    eve.ok(harness, "publish", message);
}

#[test]
fn a_server_administers_every_room_and_acts_with_a_users_rights() {
    let harness = &mut harness();
    let (_, mut server) = (team(harness), harness.user(1, "server"));
    server.ok(harness, "subscribe", json!({"room": "team"}));
    server.send(harness, "team", "notice");
    assert_eq!(
        server.error(harness, "publish", json!({"room": "team", "as": "eve", "body": 1})),
        "not_member"
    );
    assert_eq!(server.error(harness, "history", json!({"room": "team", "as": "eve"})), "not_member");
    let seq = server.ok(harness, "publish", json!({"room": "team", "as": "bob", "body": 1}))["seq"].clone();
    server.ok(harness, "edit", json!({"room": "team", "as": "bob", "seq": seq, "body": 2}));
    server.ok(harness, "erase", json!({"room": "team", "as": "bob", "seq": seq}));
    server.ok(harness, "member_remove", json!({"room": "team", "user": "ada"}));
    assert_eq!(
        column(&server.pushes(harness, "event"), "author"),
        json!(["server", "bob", "bob", "bob", "server"])
    );
    assert_eq!(
        column_of(&server.ok(harness, "rooms", json!({"as": "bob"}))["rooms"], "room"),
        json!(["team"])
    );
    assert!(number(&server.ok(harness, "revoke", json!({"user": "bob"}))["before"]) > 0);
    assert_eq!(harness.user(0, "ada").error(harness, "revoke", json!({"all": true})), "forbidden");
}

#[test]
fn a_direct_room_is_the_same_for_the_same_users_and_keeps_them() {
    let harness = &mut harness();
    let (mut ada, mut bob, mut eve) =
        (harness.user(0, "ada"), harness.user(1, "bob"), harness.user(1, "eve"));
    let room = ada.ok(harness, "direct_open", json!({"users": ["bob"]}))["room"].clone();
    assert_eq!(bob.ok(harness, "direct_open", json!({"users": ["bob", "ada", "ada"]}))["room"], room);
    assert_ne!(eve.ok(harness, "direct_open", json!({"users": ["ada", "bob"]}))["room"], room);
    ada.send(harness, room.as_str().unwrap(), "hello");
    assert_eq!(bob.ok(harness, "room_info", json!({"room": room}))["kind"], "direct");
    assert_eq!(eve.error(harness, "history", json!({"room": room})), "not_member");
    assert_eq!(ada.error(harness, "member_set", json!({"room": room, "user": "eve"})), "forbidden");
    let unused = format!("@{}", "0".repeat(32));
    assert_eq!(eve.error(harness, "room_create", json!({"room": unused})), "room_name_invalid");
    assert_eq!(eve.error(harness, "room_open", json!({"room": unused})), "not_member");
}

#[test]
fn a_shard_of_release_1_refuses_the_new_methods_until_it_is_upgraded() {
    let harness = &mut Harness::on(Cluster::new(3));
    let mut ada = harness.user(0, "ada");
    ada.ok(harness, "room_open", json!({"room": "old"}));
    ada.send(harness, "old", "from release 1");
    let before = ada.ok(harness, "history", json!({"room": "old"}))["messages"].clone();
    for method in ["room_create", "rooms", "members"] {
        assert_eq!(ada.error(harness, method, json!({"room": "old"})), "upgrade_pending");
    }
    for at in 0..3 {
        harness.cluster.crash(at);
        harness.cluster.binaries[at] = Releases::OURS;
        harness.cluster.start(at);
        harness.pass(1_500);
    }
    assert_eq!(ada.ok(harness, "history", json!({"room": "old"}))["messages"], before);
    ada.ok(harness, "member_set", json!({"room": "old", "user": "ada"}));
    ada.ok(harness, "edit", json!({"room": "old", "seq": 1, "body": "from release 2"}));
    assert_eq!(ada.ok(harness, "rooms", json!({}))["rooms"][0]["last"]["body"], "from release 2");
}

#[test]
fn an_idle_shard_with_a_checkpoint_of_release_1_gets_the_new_methods() {
    let harness = &mut Harness::on(Cluster::new(3));
    let mut ada = harness.user(0, "ada");
    ada.ok(harness, "room_open", json!({"room": "old"}));
    while harness.cluster.replica(0).observe().checkpoint == 0 {
        ada.send(harness, "old", "from release 1");
    }

    for at in 0..3 {
        harness.cluster.crash(at);
        harness.cluster.binaries[at] = Releases::OURS;
        harness.cluster.start(at);
        harness.pass(1_500);
    }
    harness.pass(3_000);
    assert_eq!(ada.ok(harness, "rooms", json!({}))["rooms"], json!([]));
}

#[test]
fn h56_signals_follow_the_rights_in_the_room() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let typing = json!({"room": "team", "body": "typing"});
    for user in [&mut ada, &mut bob] {
        user.ok(harness, "subscribe", json!({"room": "team"}));
    }
    for (change, error) in [(json!({"muted": true}), "muted"), (json!({"role": "reader"}), "forbidden")] {
        let members =
            json!({"room": "team", "user": "bob", "muted": change["muted"], "role": change["role"]});
        ada.ok(harness, "member_set", members);
        harness.pass(50);
        assert_eq!(bob.error(harness, "signal", typing.clone()), error);
    }
    ada.ok(harness, "signal", typing.clone());
    harness.pass(50);
    assert_eq!(column(&bob.pushes(harness, "signal"), "user"), json!(["ada"]));
    // The removal is acknowledged before any feed has it.
    harness.cluster.lost.push(Command::Committed);
    ada.ok(harness, "member_remove", json!({"room": "team", "user": "bob"}));
    ada.ok(harness, "signal", typing);
    harness.pass(50);
    harness.cluster.lost.clear();
    harness.pass(2_000);
    assert!(bob.pushes(harness, "signal").is_empty());
}
