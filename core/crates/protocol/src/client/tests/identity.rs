//! The user and the tenant of a session.

use super::*;
use crate::types::TenantId;

/// A session that has a write, and waits for the reply to the returned `whoami`.
fn identifying() -> (Harness, Value) {
    let mut harness = Harness::new(Config { checks_tenant: true, ..Config::default() }, Vec::new());
    harness.session.write("publish", params(json!({"room": "a", "body": 1}))).unwrap();
    harness.accept();
    let whoami = harness.command("whoami");
    (harness, whoami)
}

#[test]
fn nothing_is_sent_or_reported_before_the_tenant_is_known() {
    let (mut harness, whoami) = identifying();
    harness.outputs.clear();
    harness.frame(&json!({"push": {"room": "a", "room_changed": {"head": "2"}}}));
    assert_eq!(harness.outputs, []);

    harness.answer(&whoami, json!({"tenant": 4}));
    assert!(matches!(harness.outputs[..], [Output::State(State::Connected(_)), Output::Inbox(..), ..]));
    assert_eq!(harness.session.tenant(), Some(TenantId(4)));
    harness.command("publish");

    harness.reconnect();
    harness.command("publish");
}

#[test]
fn a_new_token_sends_the_outbox_only_in_the_same_tenant() {
    for (tenant, is_same) in [(4, true), (5, false)] {
        let (mut harness, whoami) = identifying();
        harness.answer(&whoami, json!({"tenant": 4}));
        harness.session.set_token(harness.now, "second".into());
        harness.run();
        assert_eq!(harness.accept()["token"], "second");

        let whoami = harness.command("whoami");
        harness.answer(&whoami, json!({"tenant": tenant}));
        assert_eq!(harness.sent.len(), usize::from(is_same));
        assert_eq!(harness.state() != State::Closed(Failure::UserChanged), is_same);
    }
}

#[test]
fn a_first_token_of_another_user_than_the_configured_one_ends_the_session() {
    let mut harness = Harness::connected(Config { user: Some("bob".into()), ..Config::default() });
    assert_eq!(harness.state(), State::Closed(Failure::UserChanged));
}
