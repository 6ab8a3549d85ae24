//! Writes that are repeated, or arrive late, after the room has changed or been replaced.

use serde_json::{Value, json};

use super::{harness, harness_of_release, restart_from_checkpoint, team, upgrade};
use crate::support::gateway::Harness;
use crate::support::users::{User, column_of, number};
use tigerchat_core::chat::Limits;

fn info(harness: &mut Harness, user: &mut User) -> Value {
    user.ok(harness, "room_info", json!({"room": "team", "consistency": "linearizable"}))
}

/// Deletes `team`, and creates another. Returns the first one's epoch.
fn replace(harness: &mut Harness, owner: &mut User) -> Value {
    let epoch = owner.ok(harness, "room_delete", json!({"room": "team"}))["epoch"].take();
    owner.ok(harness, "room_create", json!({"room": "team", "members": ["bob"]}));
    epoch
}

#[test]
fn h45_a_repeated_command_that_changed_nothing_does_not_lift_a_later_ban() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let add = json!({"room": "team", "user": "bob", "role": "member", "idempotency_key": "add"});
    let first = ada.ok(harness, "member_set", add.clone());
    ada.ok(harness, "member_set", json!({"room": "team", "user": "bob", "role": "banned"}));
    restart_from_checkpoint(harness);
    assert_eq!(harness.user(1, "ada").ok(harness, "member_set", add), first);
    assert_eq!(bob.error(harness, "publish", json!({"room": "team", "body": 1})), "banned");
}

#[test]
fn h45_a_key_of_a_deleted_room_is_not_executed_in_its_successor() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let message = json!({"room": "team", "body": "private", "key": harness.key(1)});
    bob.ok(harness, "publish", message.clone());
    replace(harness, &mut ada);
    assert_eq!(bob.error(harness, "publish", message.clone()), "room_deleted");
    restart_from_checkpoint(harness);
    assert_eq!(bob.error(harness, "publish", message), "room_deleted");
    assert_eq!(info(harness, &mut ada)["head"], "1");
}

#[test]
fn a_repeated_deletion_spares_the_successor() {
    let harness = &mut harness();
    let mut ada = team(harness).0;
    let delete = json!({"room": "team", "idempotency_key": "delete"});
    let first = ada.ok(harness, "room_delete", delete.clone());
    let epoch = ada.ok(harness, "room_create", json!({"room": "team"}))["epoch"].take();
    let second = ada.ok(harness, "room_delete", delete);
    assert_eq!(
        [&second["op"], &second["epoch"], &second["duplicate"]],
        [&first["op"], &first["epoch"], &json!(true)]
    );
    assert_eq!(info(harness, &mut ada)["epoch"], epoch);
}

#[test]
fn a_repeated_revocation_keeps_its_time() {
    let harness = &mut harness();
    let (mut server, revoke) =
        (harness.user(0, "server"), json!({"user": "bob", "idempotency_key": "logout"}));
    let first = server.ok(harness, "revoke", revoke.clone());
    harness.pass(50);
    let second = server.ok(harness, "revoke", revoke);
    assert_eq!((&second["before"], &second["duplicate"]), (&first["before"], &json!(true)));
    let other = json!({"user": "eve", "idempotency_key": "logout"});
    assert_eq!(server.error(harness, "revoke", other), "key_conflict");
}

#[test]
fn no_user_shares_the_key_horizon_of_revocations() {
    let harness = &mut harness();
    let (mut user, mut server, key) =
        (harness.user(0, "revocations"), harness.user(0, "server"), harness.key(1));
    user.ok(harness, "room_open", json!({"room": "flood"}));
    user.send_many(harness, "flood", "text", Limits::tiny().keys_per_author() + 2);
    let message = json!({"room": "flood", "body": 1, "key": key});
    assert_eq!(user.error(harness, "publish", message), "key_too_old");
    server.ok(harness, "revoke", json!({"user": "revocations", "key": key}));
}

/// Each write with members that would succeed on the message at seq 2.
fn writes() -> [(&'static str, Value); 8] {
    [
        ("publish", json!({"body": 1})),
        ("edit", json!({"seq": 2, "body": 1})),
        ("react", json!({"seq": 2, "emoji": "x"})),
        ("erase", json!({"seq": 2})),
        ("member_set", json!({"user": "eve"})),
        ("member_remove", json!({"user": "bob"})),
        ("room_update", json!({"title": "new"})),
        ("room_delete", json!({})),
    ]
}

#[test]
fn h53_every_write_honors_its_conditions() {
    let harness = &mut harness();
    let mut ada = team(harness).0;
    let former = replace(harness, &mut ada);
    ada.send(harness, "team", "text");
    for (method, mut members) in writes() {
        let now = info(harness, &mut ada);
        (members["room"], members["epoch"]) = (json!("team"), former.clone());
        assert_eq!(ada.error(harness, method, members.clone()), "epoch_mismatch", "{method}");
        (members["epoch"], members["expect_seq"]) = (now["epoch"].clone(), json!(number(&now["head"]) - 1));
        let error = ada.call(harness, method, members.clone()).unwrap_err();
        assert_eq!((&error["name"], &error["seq"]), (&json!("expectation_failed"), &now["head"]), "{method}");
        members["expect_seq"] = now["head"].clone();
        ada.ok(harness, method, members);
    }
}

#[test]
fn a_repeated_edit_gets_its_first_result_after_the_message_is_erased() {
    let harness = &mut harness();
    let mut ada = team(harness).0;
    let seq = ada.send(harness, "team", "text");
    let edit = json!({"room": "team", "seq": seq, "body": "edited", "idempotency_key": "edit"});
    let first = ada.ok(harness, "edit", edit.clone());
    ada.ok(harness, "erase", json!({"room": "team", "seq": seq}));
    assert_eq!(ada.ok(harness, "edit", edit)["seq"], first["seq"]);
}

#[test]
fn resuming_in_a_shorter_successor_reports_the_epoch() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    ada.send_many(harness, "team", "text", 3);
    let since = json!({"epoch": replace(harness, &mut ada), "seq": 4});
    assert_eq!(bob.error(harness, "subscribe", json!({"room": "team", "since": since})), "epoch_mismatch");
}

#[test]
fn a_member_of_another_method_is_refused_by_name() {
    let harness = &mut harness();
    let mut ada = team(harness).0;
    for (method, members, name) in [
        ("room_open", json!({"room": "new", "kind": "private"}), "kind"),
        ("room_update", json!({"room": "team", "title": "t", "members": ["eve"]}), "members"),
        ("room_update", json!({"room": "team", "title": "t", "kind": "open"}), "kind"),
        ("publish", json!({"room": "team", "body": 1, "thread": 1}), "thread"),
        ("read", json!({"room": "team", "expect_seq": 5}), "expect_seq"),
    ] {
        let error = ada.call(harness, method, members).unwrap_err();
        assert_eq!((&error["name"], &error["member"]), (&json!("malformed"), &json!(name)), "{method}");
    }
    assert_eq!(info(harness, &mut ada)["head"], "1");
}

#[test]
fn a_shard_of_release_2_keeps_its_rules_and_refuses_conditions_until_it_is_upgraded() {
    let harness = &mut harness_of_release(2);
    let mut ada = team(harness).0;
    let message = json!({"room": "team", "body": 1, "key": harness.key(1)});
    let first = ada.ok(harness, "publish", message.clone());
    let bound = json!({"room": "team", "body": 2, "epoch": first["epoch"]});
    assert_eq!(ada.ok(harness, "status", json!({})).get("features"), None);
    assert_eq!(ada.error(harness, "publish", bound.clone()), "upgrade_pending");
    // Its log must replay as it was first executed, where this added an entry.
    assert_eq!(ada.ok(harness, "room_update", json!({"room": "team", "title": "Tëam 🐯"}))["seq"], "3");
    upgrade(harness);
    assert_eq!(ada.ok(harness, "status", json!({}))["features"][0], "conditions");
    assert_eq!(ada.ok(harness, "publish", message)["seq"], first["seq"]);
    ada.ok(harness, "publish", bound);
    let page = ada.ok(harness, "history", json!({"room": "team"}));
    assert_eq!(column_of(&page["messages"], "kind"), json!([6, 1, 6, 1]));
}
