//! The erasure of edits, reactions and settings.

use serde_json::{Value, json};
use tigerchat_core::chat::Limits;

use super::{harness, harness_with, restart_from_checkpoint, team};
use crate::support::gateway::Harness;
use crate::support::users::{User, column_of};

fn current(harness: &mut Harness, user: &mut User) -> Value {
    let page = json!({"room": "team", "current": true, "consistency": "linearizable"});
    user.ok(harness, "history", page)["messages"].take()
}

#[test]
fn h56_a_moderator_erases_any_text_that_a_user_has_stored() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let seq = bob.send(harness, "team", "polite");
    bob.ok(harness, "edit", json!({"room": "team", "seq": seq, "body": "still polite"}));
    let entries = [
        bob.ok(harness, "edit", json!({"room": "team", "seq": seq, "body": "rude"})),
        bob.ok(harness, "react", json!({"room": "team", "seq": seq, "emoji": "rude"})),
        ada.ok(harness, "room_update", json!({"room": "team", "title": "rude", "meta": ["rude"]})),
    ];
    assert_eq!(bob.error(harness, "erase", json!({"room": "team", "seq": entries[2]["seq"]})), "forbidden");
    for entry in entries {
        ada.ok(harness, "erase", json!({"room": "team", "seq": entry["seq"]}));
    }
    restart_from_checkpoint(harness);
    assert_eq!(column_of(&current(harness, &mut bob), "body"), json!(["still polite"]));
    let plain = json!({"room": "team"});
    for (method, members) in [
        ("history", json!({"room": "team", "current": true})),
        ("history", plain.clone()),
        ("room_info", plain),
        ("rooms", json!({})),
    ] {
        let answer = bob.ok(harness, method, members).to_string();
        assert!(!answer.contains("rude"), "{answer}");
    }
}

#[test]
fn erasing_an_earlier_title_keeps_the_present_one() {
    let harness = &mut harness();
    let mut ada = team(harness).0;
    ada.ok(harness, "room_update", json!({"room": "team", "title": "second"}));
    ada.ok(harness, "erase", json!({"room": "team", "seq": 1}));
    assert_eq!(ada.ok(harness, "room_info", json!({"room": "team"}))["title"], "second");
}

#[test]
fn erasing_again_adds_no_entry() {
    let harness = &mut harness();
    let mut ada = team(harness).0;
    let erase = json!({"room": "team", "seq": ada.send(harness, "team", "text")});
    let first = ada.ok(harness, "erase", erase.clone());
    for _ in 0..2 {
        let again = ada.ok(harness, "erase", erase.clone());
        assert_eq!((&again["seq"], &again["duplicate"]), (&first["seq"], &json!(true)));
        restart_from_checkpoint(harness);
    }
}

#[test]
fn variation_selectors_do_not_make_another_emoji() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let seq = ada.send(harness, "team", "text");
    ada.ok(harness, "react", json!({"room": "team", "seq": seq, "emoji": "\u{2764}"}));
    bob.ok(harness, "react", json!({"room": "team", "seq": seq, "emoji": "\u{2764}\u{fe0f}"}));
    assert_eq!(column_of(&current(harness, &mut ada)[0]["reactions"], "count"), json!([2]));
    bob.ok(harness, "react", json!({"room": "team", "seq": seq, "emoji": "\u{2764}", "remove": true}));
    assert_eq!(column_of(&current(harness, &mut ada)[0]["reactions"], "count"), json!([1]));
}

#[test]
fn h48_the_limit_of_a_current_page_counts_messages() {
    let harness = &mut harness();
    let mut ada = team(harness).0;
    for text in ["one", "two", "three"] {
        let seq = ada.send(harness, "team", text);
        for emoji in ["a", "b", "c"] {
            ada.ok(harness, "react", json!({"room": "team", "seq": seq, "emoji": emoji}));
        }
    }
    let page = ada.ok(harness, "history", json!({"room": "team", "current": true, "limit": 2}));
    assert_eq!(
        (column_of(&page["messages"], "body"), &page["older"]),
        (json!(["two", "three"]), &json!(true))
    );
}

#[test]
fn large_edits_do_not_push_their_message_out_of_a_current_page() {
    let harness = &mut harness();
    let mut ada = team(harness).0;
    let seqs = ["one", "two", "three"].map(|text| ada.send(harness, "team", text));
    for (nth, seq) in seqs.repeat(4).into_iter().enumerate() {
        ada.ok(harness, "edit", json!({"room": "team", "seq": seq, "body": format!("{nth:01000}")}));
    }
    let page = ada.ok(harness, "history", json!({"room": "team", "current": true, "limit": 1}));
    assert_eq!(column_of(&page["messages"], "body"), json!([format!("{:01000}", 11)]));
}

#[test]
fn an_edit_that_outlives_its_message_is_erased_by_its_author() {
    let harness = &mut harness_with(Limits { room_messages: 3, ..Limits::tiny() });
    let mut bob = team(harness).1;
    let seq = bob.send(harness, "team", "first");
    bob.send_many(harness, "team", "later", 2);
    let edit = bob.ok(harness, "edit", json!({"room": "team", "seq": seq, "body": "rude"}));
    assert_eq!(bob.error(harness, "erase", json!({"room": "team", "seq": seq})), "position_gone");
    bob.ok(harness, "erase", json!({"room": "team", "seq": edit["seq"]}));
    let page = bob.ok(harness, "history", json!({"room": "team", "from": edit["seq"]}));
    assert_eq!(page["messages"][0]["erased"], true);
}
