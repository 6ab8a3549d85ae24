//! Receipts from an edge that reaches too few replicas, and for a room that changes between two signatures.

use std::sync::Arc;

use serde_json::{Value, json};
use tigerchat_core::wire::receipt::ReceiptKey;

use super::{harness, team};
use crate::support::cluster::replica;
use crate::support::gateway::Harness;
use crate::support::users::{User, number};

#[derive(Debug)]
struct BlankKey;

impl ReceiptKey for BlankKey {
    fn public_key(&self) -> [u8; 32] {
        [0; 32]
    }

    fn sign(&self, _: &[u8]) -> [u8; 64] {
        [0; 64]
    }
}

#[test]
fn a_receipt_asks_each_unreachable_replica_a_few_times_and_then_frees_its_read() {
    let (mut harness, key) = (harness(), Arc::new(BlankKey) as Arc<dyn ReceiptKey>);
    harness.cluster.nodes.iter_mut().flatten().for_each(|node| node.set_receipt_key(Some(&key)));
    let ((mut ada, _), edge) = (team(&mut harness), harness.edges[0].0);
    harness.cluster.cut.push((edge, replica(1)));
    let receipt = ada.ok(&mut harness, "receipt", json!({"room": "team"}));
    assert_eq!(receipt["signatures"].as_array().unwrap().len(), 2);

    harness.cluster.cut.push((edge, replica(2)));
    let began = harness.cluster.now.mono;
    assert_eq!(ada.error(&mut harness, "receipt", json!({"room": "team"})), "behind");
    assert_eq!(harness.cluster.now.mono.since(began).as_millis(), 2 * 3 * 150);
    assert_eq!(harness.edge(0).questions(), 0);
}

/// The reply to a `receipt` for a room with one message, which its only member changes after the first signature.
fn receipt_across(request: &Value, change: fn(&mut Harness, &mut User)) -> Value {
    let harness = &mut harness();
    let key = Arc::new(BlankKey) as Arc<dyn ReceiptKey>;
    harness.cluster.nodes.iter_mut().flatten().for_each(|node| node.set_receipt_key(Some(&key)));

    let mut ada = harness.user(0, "ada");
    let asker = harness.user(1, "ada");
    ada.ok(harness, "room_create", json!({"room": "notes"}));
    assert_eq!(ada.send(harness, "notes", "text"), 2);

    // Only the primary can sign, and a linearizable read asks it first.
    let edge = harness.edges[1].0;
    let mut request = request.clone();
    request["consistency"] = "linearizable".into();
    assert_eq!(harness.cluster.primary(), Some(0));
    harness.cluster.cut.extend([(edge, replica(1)), (edge, replica(2))]);
    harness.send(1, asker.connection, &json!({"id": 7, "receipt": request}).to_string());
    harness.pass(20);

    change(harness, &mut ada);
    harness.cluster.cut.clear();
    harness.pass(600);

    let frames = harness.frames(asker.connection);
    frames.iter().map(|it| serde_json::from_str::<Value>(it).unwrap()).find(|it| it["id"] == 7).unwrap()
}

fn expire_the_message(harness: &mut Harness, ada: &mut User) {
    ada.ok(harness, "read", json!({"room": "notes"}));
    ada.ok(harness, "member_set", json!({"room": "notes", "user": "bob"}));
    ada.ok(harness, "room_update", json!({"room": "notes", "retain_until_read": true}));
    assert_eq!(ada.send(harness, "notes", "text"), 5);
    harness.user(0, "bob").ok(harness, "read", json!({"room": "notes", "seq": 4}));
}

#[test]
fn a_receipt_for_the_newest_entry_starts_again_if_that_entry_expires() {
    let reply = receipt_across(&json!({"room": "notes"}), expire_the_message);
    assert_eq!(number(&reply["receipt"]["seq"]), 5);
}

#[test]
fn a_receipt_for_a_given_entry_fails_if_that_entry_expires() {
    let reply = receipt_across(&json!({"room": "notes", "seq": 2}), expire_the_message);
    assert_eq!(reply["error"]["name"], "position_gone");
}

#[test]
fn a_receipt_starts_again_if_its_room_is_replaced() {
    for request in [json!({"room": "notes"}), json!({"room": "notes", "seq": 1})] {
        let reply = receipt_across(&request, |harness, ada| {
            ada.ok(harness, "room_delete", json!({"room": "notes"}));
            ada.ok(harness, "room_create", json!({"room": "notes"}));
        });
        assert_eq!(number(&reply["receipt"]["seq"]), 1);
    }
}
