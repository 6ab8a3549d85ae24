//! Edits, reactions and subscriptions to a thread.

use serde_json::json;

use super::{harness, restart_from_checkpoint, team};
use crate::support::users::{column, column_of, number};

#[test]
fn history_shows_the_current_text_and_reactions() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let (seq, other) = (ada.send(harness, "team", "tpyo"), bob.send(harness, "team", "plain"));
    for body in ["typo", "fixed"] {
        ada.ok(harness, "edit", json!({"room": "team", "seq": seq, "body": body}));
    }
    assert_eq!(bob.error(harness, "edit", json!({"room": "team", "seq": seq, "body": 1})), "forbidden");
    assert_eq!(ada.error(harness, "edit", json!({"room": "team", "seq": 1, "body": 1})), "not_erasable");
    assert_eq!(ada.error(harness, "edit", json!({"room": "team", "seq": 99, "body": 1})), "position_ahead");
    let react =
        |emoji: &str, remove: bool| json!({"room": "team", "seq": seq, "emoji": emoji, "remove": remove});
    for (emoji, remove) in [("👍", false), ("🎉", false), ("x", false), ("x", true)] {
        assert_eq!(bob.ok(harness, "react", react(emoji, remove))["duplicate"], false);
    }
    assert_eq!(bob.ok(harness, "react", react("👍", false))["duplicate"], true);
    ada.ok(harness, "react", react("🎉", false));
    let all = ada.ok(harness, "history", json!({"room": "team"}));
    assert_eq!(column_of(&all["messages"], "kind"), json!([6, 1, 1, 3, 3, 4, 4, 4, 4, 4]));

    restart_from_checkpoint(harness);
    let page = ada.ok(harness, "history", json!({"room": "team", "current": true}));
    assert_eq!((&page["from"], &page["to"]), (&json!("1"), &json!("10")));
    assert_eq!(column_of(&page["messages"], "body"), json!(["fixed", "plain"]));
    assert_eq!(number(&page["messages"][0]["edited"]["seq"]), other + 2);
    let reactions =
        json!([{"emoji": "🎉", "count": 2, "own": true}, {"emoji": "👍", "count": 1, "own": false}]);
    assert_eq!(column_of(&page["messages"], "reactions"), json!([reactions, null]));
}

#[test]
fn a_page_of_long_edited_messages_is_shortened_and_can_be_continued() {
    let harness = &mut harness();
    let mut ada = team(harness).0;
    let seqs: Vec<u64> = (0..20).map(|_| ada.send(harness, "team", "short")).collect();
    let body = |seq: u64| format!("{seq:0900}");
    seqs.iter().for_each(|seq| {
        drop(ada.ok(harness, "edit", json!({"room": "team", "seq": seq, "body": body(*seq)})));
    });
    restart_from_checkpoint(harness);
    let (mut from, mut bodies) = (1, Vec::new());
    while from <= 41 {
        let page = ada.ok(harness, "history", json!({"room": "team", "current": true, "from": from}));
        bodies.extend(page["messages"].as_array().unwrap().iter().map(|message| message["body"].clone()));
        from = number(&page["to"]) + 1;
    }
    assert_eq!(bodies, seqs.into_iter().map(body).collect::<Vec<_>>());
}

#[test]
fn erasing_a_message_erases_its_edits() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let seq = bob.send(harness, "team", "secret 0");
    let edit = |number: u32| json!({"room": "team", "seq": seq, "body": format!("secret {number}")});
    (1..=4).for_each(|number| drop(bob.ok(harness, "edit", edit(number))));

    ada.ok(harness, "react", json!({"room": "team", "seq": seq, "emoji": "x"}));
    restart_from_checkpoint(harness);
    ada.ok(harness, "erase", json!({"room": "team", "seq": seq}));
    assert_eq!(bob.error(harness, "edit", edit(6)), "message_erased");
    harness.pass(100);

    for (method, members) in [
        ("history", json!({"room": "team"})),
        ("history", json!({"room": "team", "current": true})),
        ("rooms", json!({})),
    ] {
        let reply = ada.ok(harness, method, members).to_string();
        let trace = if method == "rooms" { r#""last":null"# } else { r#""erased":true"# };
        assert!(!reply.contains("secret") && reply.contains(trace), "{reply}");
    }
}

#[test]
fn an_edit_that_was_read_before_an_erasure_does_not_follow_it() {
    let harness = &mut harness();
    let mut ada = team(harness).0;
    let seq = ada.send(harness, "team", "secret");
    let commands = [
        json!({"id": 1, "erase": {"room": "team", "seq": seq}}),
        json!({"id": 2, "edit": {"room": "team", "seq": seq, "body": "secret too"}}),
    ];
    harness.pipe(0, ada.connection, &commands.map(|command| command.to_string()));
    harness.pass(5);
    assert!(harness.frames(ada.connection).concat().contains(r#"{"id":2,"error":{"code":13016"#));
    assert!(!ada.ok(harness, "history", json!({"room": "team"})).to_string().contains("secret"));
}

#[test]
fn a_subscription_can_follow_one_thread() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let (other, parent) = (ada.send(harness, "team", "other"), ada.send(harness, "team", "parent"));
    let reply = |parent: u64, body: &str| json!({"room": "team", "parent": parent, "body": body});
    ada.ok(harness, "publish", reply(parent, "one"));
    ada.ok(harness, "publish", reply(other, "elsewhere"));
    bob.ok(harness, "subscribe", json!({"room": "team", "thread": parent, "since": {"seq": 0}}));
    ada.send(harness, "team", "beside");
    ada.ok(harness, "edit", json!({"room": "team", "seq": other, "body": "unrelated"}));
    let seq = ada.ok(harness, "publish", reply(parent, "two"))["seq"].clone();
    ada.ok(harness, "edit", json!({"room": "team", "seq": seq, "body": "two!"}));
    assert_eq!(column(&bob.pushes(harness, "event"), "body"), json!(["one", "two", "two!"]));
    assert_eq!(
        column_of(
            &bob.ok(harness, "history", json!({"room": "team", "thread": parent, "current": true}))["messages"],
            "body"
        ),
        json!(["one", "two!"])
    );
}
