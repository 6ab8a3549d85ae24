//! User names of more than 64 bytes.

use serde_json::json;

use super::{harness, harness_of_release, restart_from_checkpoint, team, upgrade};
use crate::support::users::{column, column_of};
use tigerchat_core::io::Transport;

/// Names of the greatest length, which differ only at their end.
fn long(number: u32) -> String {
    format!("{number:b>255}")
}

#[test]
fn long_names_are_distinct_members_authors_and_reactors() {
    let harness = &mut harness();
    let mut ada = team(harness).0;
    let (mut one, mut two) = (harness.user(0, &long(1)), harness.user(1, &long(2)));
    ada.ok(harness, "member_set", json!({"room": "team", "user": long(1)}));
    assert_eq!(two.error(harness, "history", json!({"room": "team"})), "not_member");
    ada.ok(harness, "member_set", json!({"room": "team", "user": long(2)}));
    let message = json!({"room": "team", "body": 1, "key": harness.key(1)});
    let seq = one.ok(harness, "publish", message.clone())["seq"].take();
    assert_eq!(two.ok(harness, "publish", message.clone())["duplicate"], false);
    one.ok(harness, "react", json!({"room": "team", "seq": seq, "emoji": "x"}));
    one.ok(harness, "edit", json!({"room": "team", "seq": seq, "body": 2}));
    restart_from_checkpoint(harness);
    assert_eq!(one.ok(harness, "publish", message)["seq"], seq);
    for (user, is_own) in [(&mut one, true), (&mut two, false)] {
        let page = user.ok(harness, "history", json!({"room": "team", "current": true}))["messages"].take();
        assert_eq!(column_of(&page, "author"), json!([long(1), long(2)]));
        assert_eq!(page[0]["reactions"][0]["own"] == true, is_own);
        assert_eq!(user.ok(harness, "rooms", json!({}))["rooms"][0]["room"], "team");
    }
    one.ok(harness, "erase", json!({"room": "team", "seq": seq}));
}

#[test]
fn members_and_present_users_are_paged_by_their_full_names() {
    let harness = &mut harness();
    let (room, names) = ("r".repeat(128), (1..=6).map(long).collect::<Vec<_>>());
    let mut users: Vec<_> = names.iter().map(|name| harness.user(0, name)).collect();
    users[0].ok(harness, "room_create", json!({"room": room, "members": names[..2]}));
    for at in 0..names.len() {
        users[0].ok(harness, "member_set", json!({"room": room, "user": names[at]}));
        users[at].ok(harness, "subscribe", json!({"room": room}));
    }
    restart_from_checkpoint(harness);
    let page = json!({"room": room, "after": names[1], "limit": 3});
    assert_eq!(
        column_of(&users[0].ok(harness, "members", page.clone())["members"], "user"),
        json!(names[2..5])
    );
    assert_eq!(users[0].ok(harness, "presence", page)["users"], json!(names[2..5]));
    users[0].all_pushes(harness);
    users[0].ok(harness, "member_remove", json!({"room": room, "user": names[5]}));
    harness.pass(500);
    assert_eq!(column(&users[0].pushes(harness, "presence"), "user"), json!([names[5]]));
    // A checkpoint that has a name without a use is refused.
    users[0].ok(harness, "room_delete", json!({"room": room}));
    restart_from_checkpoint(harness);
}

#[test]
fn a_direct_room_keeps_and_lists_its_long_names() {
    let harness = &mut harness();
    let (mut one, mut server) = (harness.user(0, &long(1)), harness.user(1, "server"));
    let room = one.ok(harness, "direct_open", json!({"users": [long(2), "ada"]}))["room"].take();
    assert_eq!(one.ok(harness, "rooms", json!({}))["rooms"][0]["users"], json!(["ada", long(1), long(2)]));
    assert_eq!(server.error(harness, "member_set", json!({"room": room, "user": "eve"})), "forbidden");
}

#[test]
fn the_bytes_of_a_name_beyond_104_count_toward_the_body() {
    let harness = &mut harness();
    let mut ada = team(harness).0;
    let parent = ada.send(harness, "team", "text");
    for (name, most) in [("n".repeat(104), 1024), (long(1), 1024 - 151)] {
        ada.ok(harness, "member_set", json!({"room": "team", "user": name}));
        let reply = json!({"room": "team", "parent": parent, "body": "x".repeat(most - 2)});
        let mut user = harness.user(0, &name);
        user.ok(harness, "publish", reply);
    }
    let larger = json!({"room": "team", "body": "x".repeat(1024 - 151 - 1)});
    assert_eq!(harness.user(0, &long(1)).error(harness, "publish", larger), "body_too_large");
}

#[test]
fn a_long_name_is_refused_until_the_shard_has_release_3() {
    for release in [1, 2] {
        let harness = &mut harness_of_release(release);
        let (mut server, early) = (harness.user(0, "server"), harness.open(0, 1, Transport::WebSocket));
        for (client, command) in [
            (early, json!({"id": 1, "connect": {"token": format!("demo:{}", long(1))}})),
            (server.connection, json!({"id": 1, "as": long(1), "room_open": {"room": "r"}})),
            (server.connection, json!({"id": 1, "revoke": {"user": long(1)}})),
        ] {
            let reply = harness.ask(0, client, &command.to_string());
            assert!(reply.contains("12006") && reply.contains("more than 64 bytes"), "{reply}");
        }
        upgrade(harness);
        server.ok(harness, "room_create", json!({"room": "r", "members": [long(1)]}));
        harness.user(0, &long(1)).send(harness, "r", "text");
    }
}
