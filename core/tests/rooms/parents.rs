//! The parents of replies, and the order of writes while the edge reads them.

use std::time::Duration;

use serde_json::json;

use super::{harness, harness_of_release, team, upgrade};
use crate::support::users::column_of;

#[test]
fn only_a_message_can_be_a_parent() {
    let harness = &mut harness();
    let (mut ada, mut eve) = (team(harness).0, harness.user(1, "eve"));
    let seq = ada.send(harness, "team", "text");
    ada.ok(harness, "react", json!({"room": "team", "seq": seq, "emoji": "x"}));
    ada.ok(harness, "edit", json!({"room": "team", "seq": seq, "body": 1}));
    ada.ok(harness, "erase", json!({"room": "team", "seq": seq}));
    for (parent, cause) in [(1, "kind"), (3, "kind"), (4, "kind"), (5, "kind"), (6, "beyond the head")] {
        let reply = json!({"room": "team", "body": 1, "parent": parent});
        let error = ada.call(harness, "publish", reply.clone()).unwrap_err();
        assert!(error["code"] == 15003 && error["message"].to_string().contains(cause), "{error}");
        assert_eq!(eve.error(harness, "publish", reply), "not_member");
    }
    ada.ok(harness, "publish", json!({"room": "team", "body": 1, "parent": seq}));
}

#[test]
fn pipelined_replies_keep_their_order_and_find_a_parent_in_flight() {
    let harness = &mut harness();
    let mut ada = team(harness).0;
    let parents = [0, 2, 0, 4, 5, 2].repeat(7);
    let publish = |(id, parent)| {
        json!({"id": id, "publish": {"room": "team", "body": id, "parent": parent}}).to_string()
    };
    harness.pipe(0, ada.connection, &(1..).zip(parents).map(publish).collect::<Vec<_>>());
    harness.pass(200);
    harness.frames(ada.connection);
    for id in 1..=42 {
        let page = ada.ok(harness, "history", json!({"room": "team", "from": id + 1, "limit": 1}));
        assert_eq!(column_of(&page["messages"], "body"), json!([id]));
    }
}

#[test]
fn a_retried_reply_of_release_2_keeps_its_first_result() {
    let harness = &mut harness_of_release(2);
    let mut ada = team(harness).0;
    let mut reply = json!({"room": "team", "body": 1, "parent": 1, "key": harness.key(1)});
    let first = ada.ok(harness, "publish", reply.clone());
    upgrade(harness);
    assert_eq!(ada.ok(harness, "publish", reply.clone())["seq"], first["seq"]);
    harness.pass(1_500);
    reply["key"] = harness.key(2).into();
    assert_eq!(ada.error(harness, "publish", reply), "parent_unknown");
}

#[test]
fn a_reply_from_before_the_upgrade_is_not_refused_while_its_first_attempt_may_arrive() {
    let harness = &mut harness_of_release(2);
    let mut ada = team(harness).0;
    let reply = json!({"room": "team", "body": 1, "parent": 1, "key": harness.key(1)});
    upgrade(harness);
    assert_eq!(ada.error(harness, "publish", reply.clone()), "outcome_unknown");

    harness.pass_in_steps(1_000, Duration::from_millis(10));
    assert_eq!(harness.user(0, "ada").error(harness, "publish", reply), "parent_unknown");
}

#[test]
fn a_refused_reply_is_not_stored_through_an_edge_that_reads_no_parents() {
    let harness = &mut harness();
    let mut ada = team(harness).0;
    let seq = ada.send(harness, "team", "text");
    let mut reply = json!({"room": "team", "body": 1, "parent": 1, "key": harness.key(1)});
    assert_eq!(ada.error(harness, "publish", reply.clone()), "parent_unknown");

    harness.edge(1).use_first_release();
    let mut earlier = harness.user(1, "ada");
    assert_eq!(earlier.error(harness, "publish", reply.clone()), "parent_unknown");

    // Its other replies keep the rule of their edge, and the refusal has not used up the key.
    earlier.ok(harness, "publish", json!({"room": "team", "body": 2, "parent": 1}));
    reply["parent"] = seq.into();
    assert_eq!(ada.ok(harness, "publish", reply)["duplicate"], false);
}
