//! Signed tokens with a stand-in for signatures: claims, rights, server tokens, renewal and expiry.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tigerchat_core::edge::{Cap, Claims, TokenError, TokenRules, TokenVerifier};
use tigerchat_core::io::{CloseCode, EdgeEvent, Transport};
use tigerchat_core::types::{ConnectionId, TenantId};

use crate::support::gateway::{Harness, seqs};

/// Accepts `KEY.CLAIMS`. The key `own` may sign server tokens, and `oidc` is of an identity provider of tenant 2.
#[derive(Debug)]
pub(super) struct Unsigned;

impl TokenVerifier for Unsigned {
    fn verify(&self, token: &str) -> Result<(Claims, Arc<TokenRules>), TokenError> {
        let (key, claims) = token.split_once('.').unwrap();
        let mut rules = TokenRules::new(TenantId(1), "default");
        match key {
            "own" => rules.server_tokens = true,
            "mail" => (rules.user_claim, rules.user_prefix) = (Some("email".into()), "idp|".into()),
            "oidc" => {
                let mut cap = Cap::default();
                cap.grant("general", ["read", "write"]).unwrap();
                rules = TokenRules::new(TenantId(2), "acme");
                (rules.issuer, rules.audience) = (Some("idp".into()), Some("chat".into()));
                (rules.default_cap, rules.max_lifetime) = (Some(Arc::new(cap)), Duration::from_secs(600));
            }
            _ => return Err(TokenError::KeyPending),
        }
        Ok((Claims::parse(claims.as_bytes())?, Arc::new(rules)))
    }
}

pub(super) fn harness() -> Harness {
    let mut harness = Harness::new();
    (0..2).for_each(|edge| harness.edge(edge).set_token_verifier(Some(Arc::new(Unsigned))));
    harness
}

fn now(harness: &Harness) -> u64 {
    harness.cluster.now.wall.0 / 1_000_000_000
}

/// A token of ada for a minute, with these claims changed.
pub(super) fn token(harness: &Harness, key: &str, changes: Value) -> String {
    let mut claims = json!({"sub": "ada", "exp": now(harness) + 60});
    if key == "oidc" {
        (claims["iss"], claims["aud"]) = (json!("idp"), json!(["other", "chat"]));
    }
    claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    format!("{key}.{claims}")
}

/// Sends a command to edge 0, and returns its reply. Pushes are discarded.
pub(super) fn call(harness: &mut Harness, client: ConnectionId, mut command: Value) -> Value {
    command["id"] = json!(9);
    harness.send(0, client, &command.to_string());
    harness.pass(5);
    let frames = harness.frames(client);
    frames
        .iter()
        .map(|frame| serde_json::from_str::<Value>(frame).unwrap())
        .find(|frame| frame["id"] == 9)
        .unwrap()
}

pub(super) fn log_in(harness: &mut Harness, id: u64, token: &str) -> (ConnectionId, Value) {
    let client = harness.open(0, id, Transport::WebSocket);
    (client, call(harness, client, json!({"connect": {"token": token}})))
}

pub(super) fn join(harness: &mut Harness, client: ConnectionId, room: &str) {
    for method in ["room_open", "subscribe"] {
        let reply = call(harness, client, json!({method: {"room": room}}));
        assert!(reply[method].is_object(), "{reply}");
    }
}

#[test]
fn a_token_that_breaks_a_rule_is_refused_with_the_cause() {
    let mut harness = harness();
    let now = now(&harness);
    for (id, (key, changes, code, cause)) in (1..).zip([
        ("own", json!({"exp": now}), 10014, "expired"),
        ("own", json!({"exp": null}), 10005, "no `exp`"),
        ("own", json!({"exp": now * 1000}), 10005, "lifetime"),
        ("own", json!({"sub": null}), 10005, "no `sub`"),
        ("own", json!({"sub": "a b"}), 10005, "user name"),
        ("own", json!({"nbf": now + 30}), 10005, "future"),
        ("own", json!({"iat": now + 30}), 10005, "future"),
        ("own", json!({"aud": "another-service"}), 10005, "`aud`"),
        ("own", json!({"tenant": "acme"}), 10005, "`tenant`"),
        ("own", json!({"cap": {"a": ["all"]}}), 10005, "read, write or manage"),
        ("own", json!({"cap": ["read"]}), 10005, "`cap` must be an object"),
        ("oidc", json!({"aud": null}), 10005, "`aud`"),
        ("oidc", json!({"iss": "other"}), 10005, "`iss`"),
        ("oidc", json!({"iat": now - 600}), 10005, "lifetime"),
        ("oidc", json!({"server": true}), 10005, "server_tokens"),
        ("own", json!({"sub": "a".repeat(256)}), 10005, "255 bytes"),
        ("mail", json!({}), 10005, "lacks the claim"),
        ("mail", json!({"email": 7}), 10005, "must be a string"),
        ("mail", json!({"email": ""}), 10005, "empty"),
        ("mail", json!({"email": "a".repeat(252)}), 10005, "255 bytes"),
        ("mail", json!({"email": "a@b", "email_verified": false}), 10005, "email_verified"),
        ("new", json!({}), 10016, "fetching"),
    ]) {
        let token = token(&harness, key, changes);
        let error = &log_in(&mut harness, id, &token).1["error"];
        assert!(
            error["code"] == code && error["message"].as_str().unwrap().contains(cause),
            "{token}: {error}"
        );
    }
    let slightly_ahead = token(&harness, "own", json!({"iat": now + 3, "nbf": now + 3, "aud": "tigerchat"}));
    let reply = log_in(&mut harness, 99, &slightly_ahead).1;
    assert!(reply["connect"]["expires_at"].is_string(), "{reply}");
}

#[test]
fn each_method_needs_its_right_in_its_room() {
    let mut harness = harness();
    let bob = harness.client(0, 1, "bob");
    ["r", "w", "m"].into_iter().for_each(|room| join(&mut harness, bob, room));
    let scoped = token(&harness, "own", json!({"cap": {"r": ["read"], "w*": ["write"], "m": ["manage"]}}));
    let (ada, _) = log_in(&mut harness, 2, &scoped);
    for (method, rooms) in [
        ("room_open", &["w", "m"][..]),
        ("publish", &["w"]),
        ("erase", &["w"]),
        ("subscribe", &["r"]),
        ("history", &["r"]),
        ("presence", &["r"]),
    ] {
        for room in ["r", "w", "m", "general"] {
            let seq = (method == "erase").then_some(1);
            let reply = call(&mut harness, ada, json!({method: {"room": room, "body": 1, "seq": seq}}));
            assert!(
                if rooms.contains(&room) {
                    reply[method].is_object()
                } else {
                    reply["error"]["code"] == 10006
                },
                "{method} in {room}: {reply}"
            );
        }
    }
}

#[test]
fn a_server_token_for_some_rooms_cannot_change_users() {
    let mut harness = harness();
    let scoped = token(&harness, "own", json!({"server": true, "cap": {"r": ["read", "write"]}}));
    let (server, _) = log_in(&mut harness, 2, &scoped);
    for method in ["user_set", "unblock"] {
        let reply = call(&mut harness, server, json!({method: {"user": "bob", "name": "x"}}));
        assert!(reply["error"]["message"].as_str().unwrap().contains("for the pattern `*`"), "{reply}");
    }
}

#[test]
fn a_key_decides_the_tenant_and_the_default_rights() {
    let mut harness = harness();
    let (of_default, token) = (harness.client(0, 1, "ada"), token(&harness, "oidc", json!({})));
    let (of_acme, _) = log_in(&mut harness, 2, &token);
    assert_eq!(call(&mut harness, of_acme, json!({"history": {"room": "general"}}))["error"]["code"], 13001);
    assert_eq!(call(&mut harness, of_acme, json!({"room_open": {"room": "other"}}))["error"]["code"], 10006);
    join(&mut harness, of_acme, "general");
    assert_eq!(
        call(&mut harness, of_acme, json!({"publish": {"room": "general", "body": 1}}))["publish"]["seq"],
        "1"
    );
    assert_eq!(seqs(&harness.frames(of_default)), [0; 0]);
}

#[test]
fn only_a_server_token_acts_as_another_user() {
    let mut harness = harness();
    let bob = harness.client(0, 1, "bob");
    let signed = token(&harness, "own", json!({"sub": "app", "server": true}));
    for (id, token) in [(2, signed.as_str()), (3, "demo-server:app")] {
        let (server, _) = log_in(&mut harness, id, token);
        call(&mut harness, server, json!({"as": "eve", "publish": {"room": "general", "body": 1}}));
        call(&mut harness, server, json!({"publish": {"room": "general", "body": 1}}));
        let seen = harness.frames(bob);
        assert!(seen[0].contains(r#""author":"eve""#) && seen[1].contains(r#""author":"app""#), "{seen:?}");
        let subscribe = json!({"as": "eve", "subscribe": {"room": "general"}});
        assert_eq!(call(&mut harness, server, subscribe)["error"]["member"], "as");
        assert_eq!(call(&mut harness, server, json!({"as": "", "whoami": {}}))["error"]["code"], 13007);
    }
    let eve = harness.open(0, 4, Transport::WebSocket);
    assert_eq!(
        call(&mut harness, eve, json!({"connect": {"token": "demo:bob", "as": "eve"}}))["error"]["code"],
        10006
    );
    assert_eq!(
        call(&mut harness, eve, json!({"connect": {"token": signed, "as": "eve"}}))["connect"]["user"],
        "eve"
    );
    assert_eq!(call(&mut harness, eve, json!({"refresh": {"token": signed}}))["refresh"]["user"], "eve");
    for client in [bob, eve] {
        let publish = json!({"as": "ada", "publish": {"room": "general", "body": 1}});
        assert_eq!(call(&mut harness, client, publish)["error"]["code"], 10006);
    }
}

#[test]
fn h56_nothing_is_delivered_after_expiry_unless_the_token_was_refreshed() {
    let mut harness = harness();
    let bob = harness.client(1, 1, "bob");
    let (short, long) =
        (token(&harness, "own", json!({"exp": now(&harness) + 2})), token(&harness, "own", json!({})));
    let [expiring, renewing] = [2, 3].map(|id| log_in(&mut harness, id, &short).0);
    [expiring, renewing].into_iter().for_each(|client| join(&mut harness, client, "general"));
    assert!(
        call(&mut harness, renewing, json!({"refresh": {"token": long}}))["refresh"]["expires_at"]
            .is_string()
    );
    harness.frames(expiring);

    // The edge's next event is the message, not its timer.
    harness.cluster.pass(Duration::from_secs(2));
    let key = harness.key(1);
    harness.publish(1, bob, 5, &key, "late");
    harness.pass(500);
    let last = harness.frames(expiring);
    assert!(last.len() == 1 && last[0].contains(r#""code":10014"#), "{last:?}");
    assert_eq!(harness.closed(0), [(expiring, CloseCode::TOKEN_EXPIRED)]);
    assert_eq!(seqs(&harness.frames(renewing)), [1]);
}

#[test]
fn a_refresh_keeps_the_user_and_ends_the_subscriptions_that_it_does_not_allow() {
    let mut harness = harness();
    let wide = token(&harness, "own", json!({}));
    let (ada, _) = log_in(&mut harness, 1, &wide);
    ["general", "other"].into_iter().for_each(|room| join(&mut harness, ada, room));
    for (key, changes) in
        [("own", json!({"sub": "bob"})), ("oidc", json!({})), ("own", json!({"server": true}))]
    {
        let token = token(&harness, key, changes);
        assert_eq!(call(&mut harness, ada, json!({"refresh": {"token": token}}))["error"]["code"], 10006);
    }
    let narrow = token(&harness, "own", json!({"cap": {"other": ["read"]}}));
    let answer = harness.ask(0, ada, &json!({"id": 1, "refresh": {"token": narrow}}).to_string());
    assert!(answer.starts_with(r#"{"push":{"room":"general","resync":{"code":10006"#), "{answer}");
    assert_eq!(harness.edge(0).stats().subscriptions, 1);
    assert_eq!(
        call(&mut harness, ada, json!({"publish": {"room": "other", "body": 1}}))["error"]["code"],
        10006
    );
}

#[test]
fn a_line_client_joins_only_rooms_that_it_may_read() {
    let mut harness = harness();
    harness.client(0, 1, "bob");
    let reader = token(&harness, "own", json!({"cap": {"g*": ["read"]}}));
    let line = harness.open(0, 2, Transport::Line);
    let (login, refresh) = (format!("login {reader}"), format!("refresh {reader}"));
    harness.pipe(0, line, &[&login, "join other", "join gone", "join general", "send hi", &refresh]);
    harness.pass(50);
    let lines = harness.lines(line).join("\n");
    let mut rest = lines.as_str();
    for expected in ["* you are ada", "! 10006", "! 13001", "* joined general", "! 10006", "* token renewed"]
    {
        rest = rest.split_once(expected).unwrap_or_else(|| panic!("no {expected} in {lines}")).1;
    }
}

#[test]
fn a_refused_token_in_a_header_tells_whether_to_retry() {
    let mut harness = harness();
    for (id, key, why) in [(1, "own", CloseCode::UNAUTHENTICATED), (2, "new", CloseCode::KEY_PENDING)] {
        let (connection, token) = (ConnectionId(id), token(&harness, key, json!({"exp": 1})));
        harness.turn(
            0,
            [EdgeEvent::Opened { connection, transport: Transport::Http, token: Some(token.as_bytes()) }],
        );
        assert_eq!(harness.closed(0).last(), Some(&(connection, why)));
    }
}

#[test]
fn removing_a_device_needs_the_right_to_write() {
    let mut harness = harness();
    let cases = [
        (false, json!({"*": ["read"]}), false),
        (false, json!({"lobby": ["write"]}), true),
        (true, json!({"lobby": ["write"]}), false),
        (true, json!({"*": ["write"]}), true),
    ];
    for (id, (is_restricted, cap, is_allowed)) in (1..).zip(cases) {
        harness.edge(0).restrict_device_removal(is_restricted);
        let scoped = token(&harness, "own", json!({"cap": cap}));
        let (ada, _) = log_in(&mut harness, id, &scoped);
        let reply = call(&mut harness, ada, json!({"device_remove": {"device": "0".repeat(32)}}));
        assert_eq!(reply["error"]["name"] == "forbidden", !is_allowed, "{reply}");
    }
}
