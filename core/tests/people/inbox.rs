//! Mentions, hidden and silenced rooms, read receipts, and whom a webhook names.

use serde_json::{Value, json};
use tigerchat_core::edge::{DeliveryOutcome, Webhook};
use tigerchat_core::types::TenantId;

use super::{first_row, mention};
use crate::rooms::{harness, restart_from_checkpoint, team};
use crate::support::gateway::Harness;
use crate::support::users::{User, column_of};

/// The count of `team`, on which the list, its total, `room_info` and the last push must agree.
fn mentions(harness: &mut Harness, user: &mut User) -> u64 {
    harness.pass(200);
    let (list, info) =
        (user.ok(harness, "rooms", json!({})), user.ok(harness, "room_info", json!({"room": "team"})));
    let push = user.pushes(harness, "room_changed").pop().unwrap();
    assert_eq!([&list["rooms"][0], &info, &push].map(|it| &it["mentions"]), [&list["mentions"]; 3]);
    list["mentions"].as_u64().unwrap_or(0)
}

#[test]
fn a_mention_counts_until_it_is_read_edited_away_or_erased() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let seqs = [(); 3].map(|()| mention(harness, &mut ada, "team", &["bob", "ada", "bob", "eve"]));
    assert_eq!([mentions(harness, &mut bob), mentions(harness, &mut ada)], [3, 0]);
    assert_eq!(harness.user(0, "eve").error(harness, "history", json!({"room": "team"})), "not_member");
    restart_from_checkpoint(harness);
    for (users, count) in [(Value::Null, 3), (json!([]), 2), (json!(["bob"]), 3)] {
        ada.ok(harness, "edit", json!({"room": "team", "seq": seqs[1], "body": 1, "mentions": users}));
        assert_eq!(mentions(harness, &mut bob), count);
    }
    ada.ok(harness, "erase", json!({"room": "team", "seq": seqs[2]}));
    let mut elsewhere = harness.user(0, "bob");
    assert_eq!([mentions(harness, &mut bob), mentions(harness, &mut elsewhere)], [2, 2]);
    bob.ok(harness, "read", json!({"room": "team", "seq": seqs[0]}));
    assert_eq!(mentions(harness, &mut elsewhere), 1);
    (0..110).for_each(|_| drop(mention(harness, &mut ada, "team", &["bob"])));
    assert_eq!(mentions(harness, &mut bob), 99);
    for wrong in [json!("bob"), json!(vec!["bob"; 51])] {
        assert_eq!(
            ada.error(harness, "publish", json!({"room": "team", "body": 0, "mentions": wrong})),
            "malformed"
        );
    }
}

#[test]
fn any_room_can_leave_the_inbox_and_cannot_be_forced_back() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    ada.ok(harness, "room_update", json!({"room": "team", "immutable": true}));
    let direct = ada.ok(harness, "direct_open", json!({"users": ["bob"]}))["room"].take();
    bob.ok(harness, "inbox_set", json!({"room": "team", "hidden": true}));
    bob.ok(
        harness,
        "inbox_set",
        json!({"room": direct, "hidden": true, "until_message": true, "silenced": true}),
    );
    for method in ["member_remove", "member_set"] {
        ada.ok(harness, method, json!({"room": "team", "user": "bob"}));
    }
    harness.pass(200);
    assert_eq!(bob.pushes(harness, "room_changed").pop().unwrap(), json!({"removed": true, "hidden": true}));
    assert_eq!(bob.ok(harness, "rooms", json!({}))["rooms"], json!([]));
    ada.send(harness, "team", "x");
    ada.send(harness, direct.as_str().unwrap(), "x");
    harness.pass(200);
    assert_eq!(column_of(&bob.all_pushes(harness).into(), "room"), json!([direct]));
    for (is_hidden, room) in [(false, direct), (true, json!("team"))] {
        let list = bob.ok(harness, "rooms", json!({"hidden": is_hidden}));
        assert_eq!((column_of(&list["rooms"], "room"), &list["unread"]), (json!([room]), &json!(0)));
    }
}

#[test]
fn markers_go_only_to_other_subscribers_who_ask_and_are_coalesced() {
    let harness = &mut harness();
    let ((mut ada, mut bob), mut plain) = (team(harness), harness.user(0, "ada"));
    ada.send_many(harness, "team", "x", 10);
    for (user, markers) in [(&mut ada, true), (&mut bob, true), (&mut plain, false)] {
        user.ok(harness, "subscribe", json!({"room": "team", "markers": markers}));
    }
    (2..=11).for_each(|seq| drop(bob.ok(harness, "read", json!({"room": "team", "seq": seq}))));
    bob.send(harness, "team", "x");
    harness.pass(200);
    let pushes = ada.pushes(harness, "marker");
    assert!(pushes.len() <= 2 && pushes.last() == Some(&json!({"user": "bob", "seq": "12"})), "{pushes:?}");
    assert_eq!([bob, plain].map(|mut user| user.pushes(harness, "marker").len()), [0, 0]);
}

#[test]
fn a_subscriber_that_is_too_many_markers_behind_is_told_to_list_them() {
    let harness = &mut harness();
    let (mut ada, mut server) = (harness.user(0, "ada"), harness.user(0, "server"));
    ada.ok(harness, "room_open", json!({"room": "big"}));
    ada.ok(harness, "subscribe", json!({"room": "big", "markers": true}));
    for number in 0..1_100 {
        server.ok(
            harness,
            "member_set",
            json!({"room": "big", "user": format!("u{number}"), "idempotency_key": format!("{number}")}),
        );
    }
    harness.pass(300);
    assert_eq!(ada.pushes(harness, "live").len(), 2);
}

#[test]
fn a_webhook_names_only_those_who_want_to_be_notified() {
    let harness = &mut harness();
    let (mut server, all) = (harness.user(0, "server"), ["blocker", "bob", "cy", "hider", "muter"]);
    server.ok(harness, "room_create", json!({"room": "r", "kind": "open", "members": all}));
    server.ok(harness, "block", json!({"as": "blocker", "user": "ada"}));
    server.ok(harness, "inbox_set", json!({"as": "hider", "room": "r", "hidden": true}));
    server.ok(harness, "inbox_set", json!({"as": "muter", "room": "r", "silenced": true}));
    harness.pass(10);
    harness.edge(0).set_webhooks(&[Webhook::new(TenantId(1), "default", "push")]);
    let (mut ada, mut named) = (harness.user(1, "ada"), Vec::new());
    let seq = mention(harness, &mut ada, "r", &["blocker", "bob", "guest", "hider", "muter"]);
    ada.ok(
        harness,
        "edit",
        json!({"room": "r", "seq": seq, "body": 1, "mentions": ["bob", "cy", "guest", "muter"]}),
    );
    server.send(harness, "r", "x");
    for _ in 0..400 {
        while let Some(delivery) = harness.edge(0).next_delivery() {
            let data: Value = serde_json::from_slice(&delivery.data).unwrap();
            named.push(json!([data["offline"], data["mentions"]]));
            harness.edge(0).delivery_ended(delivery.ticket, DeliveryOutcome::Accepted);
        }
        harness.pass(5);
    }
    assert_eq!(
        json!(named),
        json!([[["bob", "cy"], ["bob", "guest"]], [null, ["cy"]], [["blocker", "bob", "cy"], null]])
    );
}

#[test]
fn the_last_message_is_found_behind_many_erased_ones() {
    let harness = &mut harness();
    let mut ada = harness.user(0, "ada");
    ada.ok(harness, "room_create", json!({"room": "team"}));
    ada.send(harness, "team", "kept");

    for _ in 0..6 {
        let seq = ada.send(harness, "team", "mistake");
        ada.ok(harness, "erase", json!({"room": "team", "seq": seq}));
        harness.pass(500);
    }

    assert_eq!(first_row(harness, &mut ada)["last"]["body"], "kept");
}
