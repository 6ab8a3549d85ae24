//! What a blocked user cannot do, on every shard.

use serde_json::{Value, json};
use tigerchat_core::io::EdgeEvent;
use tigerchat_core::wire::frame::Command;

use super::mention;
use crate::edge::shards::{self, room};
use crate::rooms::{harness, restart_from_checkpoint};
use crate::support::users::number;

#[test]
fn a_block_closes_the_direct_room_whichever_came_first() {
    for opens_first in [true, false] {
        let harness = &mut harness();
        let (mut ada, mut eve) = (harness.user(0, "ada"), harness.user(1, "eve"));
        if opens_first {
            eve.ok(harness, "direct_open", json!({"users": ["ada"]}));
        }
        ada.ok(harness, "block", json!({"user": "eve"}));
        restart_from_checkpoint(harness);
        for users in [json!(["ada"]), json!(["ada", "bob"])] {
            assert_eq!(eve.error(harness, "direct_open", json!({"users": users})), "blocked");
        }
        let room = ada.ok(harness, "direct_open", json!({"users": ["eve"]}))["room"].take();
        let members = json!({"room": room, "body": 0, "emoji": "x", "seq": ada.send(harness, room.as_str().unwrap(), "x")});
        eve.ok(harness, "subscribe", json!({"room": room}));
        harness.pass(200);
        let methods = ["publish", "react", "signal"];
        assert_eq!(methods.map(|method| eve.error(harness, method, members.clone())), ["blocked"; 3]);
        ada.ok(harness, "unblock", json!({"user": "eve"}));
        harness.pass(200);
        assert!(methods.iter().all(|method| eve.call(harness, method, members.clone()).is_ok()));
        assert_eq!([&mut ada, &mut eve].map(|it| it.pushes(harness, "blocks_changed").len()), [2, 0]);
    }
}

#[test]
fn a_block_holds_on_every_shard() {
    let harness = &mut shards::harness(&[1, 2, 3]);
    let (mut ada, mut eve) = (harness.user(0, "ada"), harness.user(1, "eve"));
    harness.pass(500);
    ada.ok(harness, "block", json!({"user": "eve"}));
    for room in (1..=3).map(|shard| room(shard, 0)) {
        assert_eq!(eve.error(harness, "room_create", json!({"room": room, "members": ["ada"]})), "blocked");
        eve.ok(harness, "room_create", json!({"room": room, "kind": "open"}));
        assert_eq!(eve.error(harness, "member_set", json!({"room": room, "user": "ada"})), "blocked");
        ada.ok(harness, "member_set", json!({"room": room, "user": "ada"}));
        mention(harness, &mut eve, &room, &["ada"]);
    }
    let latest = json!({"consistency": "linearizable"});
    assert_eq!(ada.ok(harness, "rooms", latest.clone())["mentions"], Value::Null);
    ada.ok(harness, "unblock", json!({"user": "eve"}));
    (1..=3).for_each(|shard| drop(mention(harness, &mut eve, &room(shard, 0), &["ada"])));
    assert_eq!(ada.ok(harness, "rooms", latest)["mentions"], 3);
}

#[test]
fn a_shard_that_is_down_keeps_a_block_from_no_other_and_the_client_learns_of_it() {
    let harness = &mut shards::harness(&[1, 2, 3]);
    let (ada, mut eve) = (harness.user(0, "ada"), harness.user(1, "eve"));
    harness.pass(500);
    shards::stop(&mut harness.others[0]);
    harness.send(0, ada.connection, r#"{"id":7,"block":{"user":"eve"}}"#);
    harness.pass(50);
    assert_eq!(eve.error(harness, "room_create", json!({"room": room(3, 0), "members": ["ada"]})), "blocked");
    harness.pass_in_steps(3_200, std::time::Duration::from_millis(10));
    assert!(harness.frames(ada.connection).concat().contains("outcome_unknown"));
}

#[test]
fn blocks_are_listed_in_pages_up_to_their_limit() {
    let harness = &mut harness();
    let mut ada = harness.user(0, "ada");
    assert_eq!(ada.error(harness, "block", json!({"user": "ada"})), "malformed");
    for number in 0..5_000 {
        ada.ok(harness, "block", json!({"user": format!("{number:04}")}));
    }
    assert_eq!(ada.error(harness, "block", json!({"user": "eve"})), "too_many_blocks");
    ada.ok(harness, "unblock", json!({"user": "0002"}));
    ada.ok(harness, "block", json!({"user": "eve"}));
    let page = ada.ok(harness, "blocks", json!({"after": "0000", "limit": 2}));
    assert_eq!([&page["users"], &page["more"]], [&json!(["0001", "0003"]), &json!(true)]);
}

#[test]
fn the_list_of_blocks_includes_the_change_that_was_pushed() {
    let harness = &mut harness();
    let mut phone = harness.user(0, "ada");
    let mut laptop = harness.user(1, "ada");
    harness.pass(500);
    let op = number(&phone.ok(harness, "block", json!({"user": "eve"}))["op"]);
    harness.pass(200);
    assert_eq!(laptop.pushes(harness, "blocks_changed").len(), 1);

    let bytes = br#"{"id":9,"blocks":{}}"#;
    harness.turn(1, Some(EdgeEvent::Frame { connection: laptop.connection, bytes }));
    let mut sent = harness.edges[1].2.sent.iter().map(|(_, _, frame)| frame.header);
    let floor = sent.find(|header| header.command() == Command::Query).unwrap().op.get();
    assert!(floor >= op, "a replica at op {floor} may answer, but the block is op {op}");
}
