//! Who may read, write and administer a room.

use serde_json::json;

use super::{team, world};
use crate::support::cluster::Cluster;
use crate::support::gateway::World;
use crate::support::users::{column, column_of, number};
use tigerchat_core::shard::release::Releases;
use tigerchat_core::wire::frame::Command;

#[test]
fn a_non_member_learns_nothing_of_a_private_room() {
    let world = &mut world();
    let (mut ada, mut eve) = (team(world).0, world.user(1, "eve"));
    ada.ok(world, "subscribe", json!({"room": "team"}));
    let seq = ada.send(world, "team", "secret");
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
        let error = eve.call(world, method, room.clone()).unwrap_err();
        assert_eq!((&error["name"], error.get("seq")), (&json!("not_member"), None), "{method}");
    }
    assert_eq!(eve.error(world, "history", json!({"room": "team", "from": 99})), "not_member");
    assert_eq!(eve.error(world, "room_create", json!({"room": "team"})), "room_exists");
    world.pass(300);
    assert!(eve.all_pushes(world).is_empty());
}

#[test]
fn h56_a_removed_user_gets_the_removal_and_nothing_after_it() {
    let world = &mut world();
    let (mut ada, mut bob) = team(world);
    bob.ok(world, "subscribe", json!({"room": "team"}));
    let commands = [
        json!({"id": 1, "publish": {"room": "team", "body": "before"}}),
        json!({"id": 2, "member_remove": {"room": "team", "user": "bob"}}),
        json!({"id": 3, "publish": {"room": "team", "body": "after"}}),
    ];
    world.pipe(0, ada.connection, &commands.map(|command| command.to_string()));
    world.pass(5);
    ada.all_pushes(world);
    bob.pushes(world, "presence");
    ada.ok(world, "subscribe", json!({"room": "team"}));
    world.pass(300);
    assert_eq!(
        column(&bob.pushes(world, "event"), "body"),
        json!(["before", {"user": "bob", "role": "none"}])
    );
    assert_eq!(column(&bob.pushes(world, "resync"), "name"), json!(["not_member"]));
    assert!(bob.pushes(world, "presence").is_empty());
    assert_eq!(bob.pushes(world, "room_changed").last(), Some(&json!({"removed": true})));
    assert_eq!(ada.ok(world, "presence", json!({"room": "team"}))["users"], json!(["ada"]));
    assert_eq!(bob.error(world, "publish", json!({"room": "team", "body": 1})), "not_member");
}

#[test]
fn h56_a_removal_that_the_feed_skipped_ends_the_subscription_too() {
    let world = &mut world();
    let (mut ada, mut bob) = team(world);
    bob.ok(world, "subscribe", json!({"room": "team"}));
    world.pass(200);
    bob.all_pushes(world);
    world.cluster.lost.push(Command::Committed);
    ada.ok(world, "member_remove", json!({"room": "team", "user": "bob"}));
    ada.ok(world, "subscribe", json!({"room": "team"}));
    ada.send_many(world, "team", "after", 60);
    world.cluster.lost.clear();
    world.pass(2_000);
    assert_eq!(column(&bob.pushes(world, "resync"), "name"), json!(["not_member"]));
    assert_eq!(bob.all_pushes(world), [json!({"room": "team", "room_changed": {"removed": true}})]);
}

#[test]
fn each_role_has_its_rights() {
    let world = &mut world();
    let (mut ada, mut bob) = team(world);
    let (mut mo, mut rita) = (world.user(0, "mo"), world.user(1, "rita"));
    let set = |user: &str, role: &str| json!({"room": "team", "user": user, "role": role});
    assert_eq!(bob.error(world, "member_set", set("mo", "member")), "forbidden");
    assert_eq!(bob.error(world, "member_set", set("bob", "owner")), "forbidden");
    ada.ok(world, "member_set", set("mo", "moderator"));
    mo.ok(world, "member_set", set("rita", "reader"));
    for forbidden in [set("ada", "member"), set("bob", "moderator"), set("mo", "owner")] {
        assert_eq!(mo.error(world, "member_set", forbidden), "forbidden");
    }
    let seq = bob.send(world, "team", "rude");
    rita.ok(world, "history", json!({"room": "team"}));
    assert_eq!(rita.error(world, "publish", json!({"room": "team", "body": 1})), "forbidden");
    assert_eq!(rita.error(world, "react", json!({"room": "team", "seq": seq, "emoji": "x"})), "forbidden");
    assert_eq!(rita.error(world, "erase", json!({"room": "team", "seq": seq})), "forbidden");
    mo.ok(world, "erase", json!({"room": "team", "seq": seq}));
    mo.ok(world, "room_update", json!({"room": "team", "slow_mode": 0}));
    assert_eq!(mo.error(world, "room_update", json!({"room": "team", "title": "mine"})), "forbidden");
    assert_eq!(mo.error(world, "room_delete", json!({"room": "team"})), "forbidden");
    assert_eq!(ada.error(world, "member_remove", json!({"room": "team", "user": "ada"})), "last_owner");
    rita.ok(world, "member_remove", json!({"room": "team", "user": "rita"}));
    assert_eq!(ada.ok(world, "member_set", set("bob", "member"))["duplicate"], true);

    let page = bob.ok(world, "members", json!({"room": "team", "limit": 2}));
    assert_eq!(
        (column_of(&page["members"], "role"), &page["more"]),
        (json!(["owner", "member"]), &json!(true))
    );
    let page = bob.ok(world, "members", json!({"room": "team", "after": "bob"}));
    assert_eq!(
        (column_of(&page["members"], "user"), &page["more"], &page["count"]),
        (json!(["mo"]), &json!(false), &json!(3))
    );
}

#[test]
fn bans_mutes_and_slow_mode_apply_to_the_guests_of_an_open_room() {
    let world = &mut world();
    let (mut ada, mut eve) = (world.user(0, "ada"), world.user(1, "eve"));
    let message = json!({"room": "hall", "body": 1});
    ada.ok(world, "room_create", json!({"room": "hall", "kind": "open", "slow_mode": 1}));
    eve.ok(world, "subscribe", json!({"room": "hall"}));
    eve.send(world, "hall", "one");
    let error = eve.call(world, "publish", message.clone()).unwrap_err();
    assert_eq!(error["name"], "slow_mode");
    ada.send(world, "hall", "owners are exempt");
    ada.send(world, "hall", "from slow mode");
    world.pass(error["retry_after_ms"].as_u64().unwrap());
    eve.send(world, "hall", "two");
    ada.ok(world, "room_update", json!({"room": "hall", "slow_mode": 0}));
    assert_eq!(world.cluster.replica(0).machine().occupancy().members, 1);

    ada.ok(world, "member_set", json!({"room": "hall", "user": "eve", "muted": 1}));
    eve.ok(world, "member_set", json!({"room": "hall", "user": "eve"}));
    eve.ok(world, "member_remove", json!({"room": "hall", "user": "eve"}));
    assert_eq!(
        eve.error(world, "member_set", json!({"room": "hall", "user": "eve", "muted": false})),
        "forbidden"
    );
    assert_eq!(eve.error(world, "publish", message.clone()), "muted");
    world.pass(1_000);
    eve.send(world, "hall", "three");

    ada.ok(world, "member_set", json!({"room": "hall", "user": "eve", "role": "banned"}));
    assert_eq!(column(&eve.pushes(world, "resync"), "name"), json!(["banned"]));
    for method in ["publish", "history", "subscribe", "member_remove"] {
        assert_eq!(eve.error(world, method, json!({"room": "hall", "body": 1, "user": "eve"})), "banned");
    }
    ada.ok(world, "member_remove", json!({"room": "hall", "user": "eve"}));
    eve.ok(world, "publish", message);
}

#[test]
fn a_server_administers_every_room_and_acts_with_a_users_rights() {
    let world = &mut world();
    let (_, mut server) = (team(world), world.user(1, "server"));
    server.ok(world, "subscribe", json!({"room": "team"}));
    server.send(world, "team", "notice");
    assert_eq!(server.error(world, "publish", json!({"room": "team", "as": "eve", "body": 1})), "not_member");
    assert_eq!(server.error(world, "history", json!({"room": "team", "as": "eve"})), "not_member");
    let seq = server.ok(world, "publish", json!({"room": "team", "as": "bob", "body": 1}))["seq"].clone();
    server.ok(world, "edit", json!({"room": "team", "as": "bob", "seq": seq, "body": 2}));
    server.ok(world, "erase", json!({"room": "team", "as": "bob", "seq": seq}));
    server.ok(world, "member_remove", json!({"room": "team", "user": "ada"}));
    assert_eq!(
        column(&server.pushes(world, "event"), "author"),
        json!(["server", "bob", "bob", "bob", "server"])
    );
    assert_eq!(column_of(&server.ok(world, "rooms", json!({"as": "bob"}))["rooms"], "room"), json!(["team"]));
    assert!(number(&server.ok(world, "revoke", json!({"user": "bob"}))["before"]) > 0);
    assert_eq!(world.user(0, "ada").error(world, "revoke", json!({"all": true})), "forbidden");
}

#[test]
fn a_direct_room_is_the_same_for_the_same_users_and_keeps_them() {
    let world = &mut world();
    let (mut ada, mut bob, mut eve) = (world.user(0, "ada"), world.user(1, "bob"), world.user(1, "eve"));
    let room = ada.ok(world, "direct_open", json!({"users": ["bob"]}))["room"].clone();
    assert_eq!(bob.ok(world, "direct_open", json!({"users": ["bob", "ada", "ada"]}))["room"], room);
    assert_ne!(eve.ok(world, "direct_open", json!({"users": ["ada", "bob"]}))["room"], room);
    ada.send(world, room.as_str().unwrap(), "hello");
    assert_eq!(bob.ok(world, "room_info", json!({"room": room}))["kind"], "direct");
    assert_eq!(eve.error(world, "history", json!({"room": room})), "not_member");
    assert_eq!(ada.error(world, "member_set", json!({"room": room, "user": "eve"})), "forbidden");
    let unused = format!("@{}", "0".repeat(32));
    assert_eq!(eve.error(world, "room_create", json!({"room": unused})), "room_name_invalid");
    assert_eq!(eve.error(world, "room_open", json!({"room": unused})), "room_unknown");
}

#[test]
fn a_shard_of_release_1_refuses_the_new_methods_until_it_is_upgraded() {
    let world = &mut World::on(Cluster::new(3));
    let mut ada = world.user(0, "ada");
    ada.ok(world, "room_open", json!({"room": "old"}));
    ada.send(world, "old", "from release 1");
    let before = ada.ok(world, "history", json!({"room": "old"}))["messages"].clone();
    for method in ["room_create", "rooms", "members"] {
        assert_eq!(ada.error(world, method, json!({"room": "old"})), "upgrade_pending");
    }
    for at in 0..3 {
        world.cluster.crash(at);
        world.cluster.binaries[at] = Releases::OURS;
        world.cluster.start(at);
        world.pass(1_500);
    }
    assert_eq!(ada.ok(world, "history", json!({"room": "old"}))["messages"], before);
    ada.ok(world, "member_set", json!({"room": "old", "user": "ada"}));
    ada.ok(world, "edit", json!({"room": "old", "seq": 1, "body": "from release 2"}));
    assert_eq!(ada.ok(world, "rooms", json!({}))["rooms"][0]["last"]["body"], "from release 2");
}

#[test]
fn h56_signals_follow_the_rights_in_the_room() {
    let world = &mut world();
    let (mut ada, mut bob) = team(world);
    let typing = json!({"room": "team", "body": "typing"});
    for user in [&mut ada, &mut bob] {
        user.ok(world, "subscribe", json!({"room": "team"}));
    }
    for (change, error) in [(json!({"muted": true}), "muted"), (json!({"role": "reader"}), "forbidden")] {
        let members =
            json!({"room": "team", "user": "bob", "muted": change["muted"], "role": change["role"]});
        ada.ok(world, "member_set", members);
        world.pass(50);
        assert_eq!(bob.error(world, "signal", typing.clone()), error);
    }
    ada.ok(world, "signal", typing.clone());
    world.pass(50);
    assert_eq!(column(&bob.pushes(world, "signal"), "user"), json!(["ada"]));
    // The removal is acknowledged before any feed has it.
    world.cluster.lost.push(Command::Committed);
    ada.ok(world, "member_remove", json!({"room": "team", "user": "bob"}));
    ada.ok(world, "signal", typing);
    world.pass(50);
    world.cluster.lost.clear();
    world.pass(2_000);
    assert!(bob.pushes(world, "signal").is_empty());
}
