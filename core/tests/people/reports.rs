//! Reports, and who can read them.

use serde_json::json;

use crate::rooms::{harness, restart_from_checkpoint, team};

#[test]
fn a_report_reaches_only_the_backend_once_and_can_be_erased() {
    let harness = &mut harness();
    let ((mut ada, mut bob), mut server) = (team(harness), harness.user(0, "server"));
    let report = json!({"room": "team", "seq": ada.send(harness, "team", "x"), "reason": "a\"b", "idempotency_key": "k"});
    assert_eq!(harness.user(0, "eve").error(harness, "report", report.clone()), "not_member");
    for is_retry in [false, true] {
        assert_eq!(bob.ok(harness, "report", report.clone())["duplicate"], is_retry);
    }
    restart_from_checkpoint(harness);
    for method in ["history", "subscribe", "room_open", "publish"] {
        assert_eq!(bob.error(harness, method, json!({"room": "@reports", "body": 0})), "not_member");
    }
    assert_eq!(server.error(harness, "member_set", json!({"room": "@reports", "user": "bob"})), "forbidden");
    let event = &server.ok(harness, "changes", json!({"prefix": "@reports"}))["items"][0]["event"];
    assert_eq!(
        [&event["author"], &event["body"]["author"], &event["body"]["reason"]],
        ["bob", "ada", "a\"b"]
    );
    server.ok(harness, "erase", json!({"room": "@reports", "seq": 1}));
    assert!(!server.ok(harness, "history", json!({"room": "@reports"})).to_string().contains("reason"));
}

#[test]
fn the_reports_are_an_empty_page_before_the_first() {
    let harness = &mut harness();
    let mut ada = harness.user(0, "ada");
    let mut server = harness.user(1, "server");
    assert_eq!(server.ok(harness, "history", json!({"room": "@reports"}))["messages"], json!([]));
    assert_eq!(server.error(harness, "history", json!({"room": "other"})), "room_unknown");
    assert_eq!(ada.error(harness, "history", json!({"room": "@reports"})), "not_member");
}
