//! What the server enforces in end-to-end encrypted rooms.

use serde_json::{Value, json};
use tigerchat_core::chat::Limits;

use super::{harness, harness_with, restart_from_checkpoint, team};
use crate::support::gateway::Harness;
use crate::support::users::User;

fn secret(harness: &mut Harness) -> (User, User) {
    let (mut ada, bob) = team(harness);
    ada.ok(
        harness,
        "room_create",
        json!({"room": "secret", "encrypted": true, "members": [{"user": "bob", "role": "reader"}]}),
    );
    (ada, bob)
}

fn handshake(basis: u64, is_fence: bool) -> Value {
    json!({"room": "secret", "basis": basis, "data": "AAAA", "fence": is_fence})
}

#[test]
fn a_write_needs_the_latest_fence_unless_its_key_is_known() {
    let harness = &mut harness();
    let (mut ada, mut bob) = secret(harness);
    let message =
        |basis: u64, key: &str| json!({"room": "secret", "body": 0, "basis": basis, "idempotency_key": key});
    ada.ok(harness, "publish", message(1, "first"));
    bob.ok(harness, "handshake", handshake(1, false));
    bob.ok(harness, "handshake", handshake(1, true));
    restart_from_checkpoint(harness);
    assert_eq!(ada.error(harness, "handshake", handshake(1, true)), "basis_stale");
    assert_eq!(ada.ok(harness, "publish", message(1, "first"))["seq"], "2");
    ada.ok(harness, "member_remove", json!({"room": "secret", "user": "bob"}));
    assert_eq!(ada.error(harness, "publish", message(4, "second")), "basis_stale");
    assert_eq!(
        ada.error(harness, "edit", json!({"room": "secret", "seq": 2, "body": 1, "basis": 4})),
        "basis_stale"
    );
    assert_eq!(bob.error(harness, "handshake", handshake(4, true)), "not_member");
    assert_eq!(ada.ok(harness, "publish", message(5, "second"))["seq"], "6");
}

#[test]
fn plain_and_encrypted_writes_are_refused_in_the_other_kind_of_room() {
    let harness = &mut harness();
    let (mut ada, _) = secret(harness);
    ada.ok(harness, "publish", json!({"room": "secret", "body": 0, "basis": 1}));
    assert_eq!(ada.error(harness, "publish", json!({"room": "secret", "body": "hi"})), "room_encrypted");
    assert_eq!(
        ada.error(harness, "edit", json!({"room": "secret", "seq": 2, "body": "hi"})),
        "room_encrypted"
    );
    assert_eq!(
        ada.error(harness, "publish", json!({"room": "team", "body": 0, "basis": 1})),
        "not_encrypted"
    );
    ada.ok(harness, "room_delete", json!({"room": "secret"}));
    ada.ok(harness, "room_create", json!({"room": "secret"}));
    assert_eq!(ada.error(harness, "handshake", handshake(1, true)), "not_encrypted");
}

#[test]
fn a_handshake_is_neither_unread_nor_erasable() {
    let harness = &mut harness();
    let (mut ada, mut bob) = secret(harness);
    bob.ok(harness, "handshake", handshake(1, true));
    assert_eq!(ada.error(harness, "erase", json!({"room": "secret", "seq": 2})), "not_erasable");
    let info = ada.ok(harness, "room_info", json!({"room": "secret"}));
    assert_eq!([&info["unread"], &info["basis"]], [&json!(0), &json!("2")]);
}

#[test]
fn handshakes_displace_no_message_under_a_limit_of_bytes() {
    let harness = &mut harness();
    let (mut ada, mut bob) = secret(harness);
    let message = json!({"room": "secret", "body": "x".repeat(300), "basis": 1});
    let info = json!({"room": "secret", "consistency": "linearizable"});
    ada.ok(harness, "room_update", json!({"room": "secret", "retain_bytes": 500}));
    ada.ok(harness, "publish", message.clone());

    bob.ok(harness, "handshake", json!({"room": "secret", "basis": 1, "data": "A".repeat(600)}));
    assert_eq!(ada.ok(harness, "room_info", info.clone())["first"], "1");

    let last = ada.ok(harness, "publish", message);
    assert_eq!(ada.ok(harness, "room_info", info)["first"], last["seq"]);
}

#[test]
fn an_encrypted_room_names_its_limit_by_number() {
    for room_messages in [0, 3] {
        let harness = &mut harness_with(Limits { room_messages, ..Limits::tiny() });
        let (mut ada, _) = secret(harness);
        let info = ada.ok(harness, "room_info", json!({"room": "secret"}));
        assert_eq!(info["retain_messages"], room_messages.to_string());
    }
}

#[test]
fn a_pair_has_two_direct_rooms_and_a_block_applies_to_both() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let rooms = [false, true]
        .map(|it| ada.ok(harness, "direct_open", json!({"users": ["bob"], "encrypted": it}))["room"].take());
    assert_ne!(rooms[0], rooms[1]);
    bob.ok(harness, "block", json!({"user": "ada"}));
    assert_eq!(ada.error(harness, "publish", json!({"room": rooms[1], "body": 0, "basis": 1})), "blocked");
}

#[test]
fn a_blocked_user_sends_only_small_handshakes() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let room = ada.ok(harness, "direct_open", json!({"users": ["bob"], "encrypted": true}))["room"].take();
    let of_length = |length: usize| json!({"room": room, "basis": 1, "data": "A".repeat(length)});
    ada.ok(harness, "block", json!({"user": "bob"}));

    assert_eq!(bob.error(harness, "handshake", of_length(600)), "blocked");
    bob.ok(harness, "handshake", of_length(536));
    ada.ok(harness, "handshake", of_length(600));
}
