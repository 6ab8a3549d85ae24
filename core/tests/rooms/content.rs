//! The list of a message's reactions, and what erasures leave of counts and of the inbox.

use serde_json::{Value, json};

use super::{harness, restart_from_checkpoint, team};
use crate::support::gateway::Harness;
use crate::support::users::User;

fn publish(harness: &mut Harness, user: &mut User, parent: &Value) -> Value {
    user.ok(harness, "publish", json!({"room": "team", "body": 1, "parent": parent}))["seq"].take()
}

/// Reads all pages, and returns the reactions sorted.
fn reactions(harness: &mut Harness, user: &mut User, seq: &Value, emoji: Option<&str>) -> Vec<String> {
    let mut request =
        json!({"room": "team", "seq": seq, "emoji": emoji, "limit": 1, "consistency": "linearizable"});
    let mut all = Vec::new();
    loop {
        let page = user.ok(harness, "reactions", request.clone());
        let text = |it: &Value| ["user", "emoji"].map(|name| it[name].as_str().unwrap()).join(" ");
        all.extend(page["reactions"].as_array().unwrap().iter().map(text));
        if page["more"] == false {
            all.sort();
            return all;
        }
        request["after"] = page["after"].clone();
    }
}

#[test]
fn reactions_are_listed_with_their_users() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let long = "z".repeat(255);
    ada.ok(harness, "member_set", json!({"room": "team", "user": long}));
    let seq = publish(harness, &mut ada, &Value::Null);
    let react =
        |emoji: &str, remove: bool| json!({"room": "team", "seq": seq, "emoji": emoji, "remove": remove});
    for request in [react("a", false), react("b", false), react("c", false), react("b", true)] {
        bob.ok(harness, "react", request);
    }
    ada.ok(harness, "react", react("c", false));
    harness.user(0, &long).ok(harness, "react", react("a", false));

    restart_from_checkpoint(harness);
    assert_eq!(reactions(harness, &mut ada, &seq, None), ["ada c", "bob a", "bob c", &format!("{long} a")]);
    assert_eq!(reactions(harness, &mut ada, &seq, Some("c")), ["ada c", "bob c"]);

    ada.ok(harness, "block", json!({"user": "bob"}));
    assert_eq!(reactions(harness, &mut ada, &seq, Some("c")), ["ada c"]);
    ada.ok(harness, "erase", json!({"room": "team", "seq": seq}));
    assert!(reactions(harness, &mut ada, &seq, None).is_empty());
}

#[test]
fn an_erased_reply_is_no_longer_counted() {
    let harness = &mut harness();
    let (mut ada, _) = team(harness);
    let parent = publish(harness, &mut ada, &Value::Null);
    let [first, second] = [(); 2].map(|()| publish(harness, &mut ada, &parent));

    for (erased, expected) in [(&first, json!("1")), (&first, json!("1")), (&second, Value::Null)] {
        restart_from_checkpoint(harness);
        ada.ok(harness, "erase", json!({"room": "team", "seq": erased}));
        let page = ada.ok(harness, "history", json!({"room": "team", "from": parent}));
        assert_eq!(page["messages"][0]["replies"], expected);
        assert_eq!(page["messages"][0]["last_reply"], second);
    }
}

#[test]
fn the_inbox_shows_the_last_message_that_is_left() {
    let harness = &mut harness();
    let (mut ada, _) = team(harness);
    let [first, second, third] = [(); 3].map(|()| publish(harness, &mut ada, &Value::Null));

    for (erased, expected) in [(&second, &third), (&third, &first), (&first, &Value::Null)] {
        ada.ok(harness, "erase", json!({"room": "team", "seq": erased}));
        assert_eq!(&ada.ok(harness, "rooms", json!({}))["rooms"][0]["last"]["seq"], expected);
    }
}
