//! Tests of revocation, which has no public entry point on an edge.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::Edge;
use crate::edge::api::{Command, Method, Request};
use crate::edge::auth::{Claims, TokenError, TokenRules, TokenVerifier};
use crate::edge::config::{EdgeLimits, EdgeTimeouts};
use crate::edge::env::{Env, TrueTime};
use crate::edge::upstream::{AdmissionEvent, Waiter, Waiting};
use crate::errors::ErrorCode;
use crate::io::{CloseCode, EdgeEffect, EdgeEvent, Transport};
use crate::types::{ConnectionId, Instant, Now, TenantId, UnixNanos};
use crate::wire::chat::Command as ChatCommand;

const NOW: Now = Now { mono: Instant(1), wall: UnixNanos(1_000_000 * 1_000_000_000) };

/// Accepts `TENANT.CLAIMS`.
#[derive(Debug)]
struct Unsigned;

impl TokenVerifier for Unsigned {
    fn verify(&self, token: &str) -> Result<(Claims, Arc<TokenRules>), TokenError> {
        let (tenant, claims) = token.split_once('.').unwrap();
        let rules = TokenRules::new(TenantId(tenant.parse().unwrap()), tenant);
        Ok((Claims::parse(claims.as_bytes())?, Arc::new(TokenRules { server_tokens: true, ..rules })))
    }
}

fn edge() -> Edge {
    let Env { config, pool, .. } = Env::for_tests(EdgeLimits::for_shard(8192, 4));
    let mut edge = Edge::with_timeouts(config, EdgeTimeouts::recommended(), pool, [0; 32], NOW);
    // There is no shard to load revocations from.
    edge.use_first_release();
    edge.set_token_verifier(Some(Arc::new(Unsigned)));
    edge
}

fn token(tenant: u32, user: &str, issued: &str) -> String {
    format!(r#"{tenant}.{{"sub":"{user}","iat":{issued},"exp":1000100}}"#)
}

fn open(edge: &mut Edge, id: u64, token: &str) {
    let (connection, token) = (ConnectionId(id), Some(token.as_bytes()));
    let opened = EdgeEvent::Opened { connection, transport: Transport::WebSocket, token };
    edge.on_event(NOW, opened, &mut Vec::new());
    assert!(edge.connections.contains_key(&connection));
}

/// Returns the connections that it closes.
fn revoke(edge: &mut Edge, tenant: u32, user: Option<&str>, before: u64) -> Vec<u64> {
    edge.on_revocation(TenantId(tenant), user, before);
    let effects = core::mem::take(&mut edge.env.effects);
    let closed = effects.iter().filter_map(|effect| match effect {
        EdgeEffect::Close { to, why: CloseCode::TOKEN_REVOKED } => Some(to.0),
        _ => None,
    });
    closed.collect()
}

fn refusal(edge: &Edge, token: &str) -> Option<ErrorCode> {
    edge.auth.identify(&edge.env, TrueTime::Trusted, token.as_bytes()).err().map(|refusal| refusal.error)
}

#[test]
fn h56_a_revocation_closes_only_the_earlier_tokens_of_its_user_or_tenant() {
    let mut edge = edge();
    for (id, (tenant, user, issued)) in
        (1..).zip([(1, "ada", "999990"), (1, "ada", "999999"), (1, "bob", "999990"), (2, "ada", "999990")])
    {
        open(&mut edge, id, &token(tenant, user, issued));
    }
    open(&mut edge, 5, "demo:ada");
    assert_eq!(revoke(&mut edge, 1, Some("ada"), 999_995_000), [1]);
    assert_eq!(revoke(&mut edge, 1, Some("ada"), 999_995_000), [0; 0]);
    assert_eq!(revoke(&mut edge, 1, None, 999_999_000), [3]);
    assert_eq!(revoke(&mut edge, 1, None, 999_999_001), [2]);
    assert_eq!(edge.stats().connections, 2);
}

#[test]
fn h56_a_revocation_drops_the_writes_that_wait_for_their_turn() {
    let mut edge = edge();
    edge.trace_admission(1);
    for (id, user) in [(1, "bob"), (2, "ada"), (3, "cy")] {
        open(&mut edge, id, &token(1, user, "999990"));
        let command = ChatCommand::RoomOpen { tenant: TenantId(1), room: "general", user }.into();
        let waiter = Waiter { connection: ConnectionId(id), id: 1, what: Waiting::Join };
        assert!(edge.shards.get_mut(edge.env.config.shard).upstream.submit(&edge.env, &command, waiter));
    }
    edge.take_admission_traces();

    assert_eq!(revoke(&mut edge, 1, Some("ada"), 999_995_000), [2]);
    assert_eq!(edge.take_admission_traces()[0].1, [AdmissionEvent::Revoked(ConnectionId(2))]);
}

#[test]
fn the_latest_revocation_refuses_logins_that_may_precede_it() {
    let mut edge = edge();
    revoke(&mut edge, 1, Some("ada"), 999_999_500);
    revoke(&mut edge, 1, Some("ada"), 5);
    for issued in ["999998", "999999", "999999.499", "null"] {
        assert_eq!(refusal(&edge, &token(1, "ada", issued)), Some(ErrorCode::TokenRevoked), "{issued}");
        assert_eq!(refusal(&edge, &token(1, "bob", issued)), None);
        assert_eq!(refusal(&edge, &token(2, "ada", issued)), None);
    }
    for issued in ["999999.5", "1000000"] {
        assert_eq!(refusal(&edge, &token(1, "ada", issued)), None, "{issued}");
    }
}

#[test]
fn a_refresh_moves_a_connection_past_a_revocation_but_never_behind_one() {
    let (mut edge, connection) = (edge(), ConnectionId(1));
    let refresh = |edge: &mut Edge, token: &str| {
        edge.serve(connection, 1, Command::new(Method::Refresh, "", Request::Refresh { token: token.into() }))
    };
    let (old, new) = (token(1, "ada", "999990"), token(1, "ada", "999999"));
    open(&mut edge, 1, &old);
    assert_eq!(refresh(&mut edge, &new), Ok(()));
    assert_eq!(revoke(&mut edge, 1, None, 999_995_000), [0; 0]);
    assert_eq!(refresh(&mut edge, &old), Err(ErrorCode::TokenRevoked.into()));
    assert_eq!(revoke(&mut edge, 1, Some("ada"), 1_000_000_000), [1]);
    assert_eq!(edge.connections.holders().deadline(NOW), None);
}

#[test]
fn a_server_token_is_revoked_by_its_own_name_while_it_acts_as_a_user() {
    let (mut edge, connection) = (edge(), ConnectionId(1));
    let connect =
        r#"{"id":1,"connect":{"token":"1.{\"sub\":\"app\",\"server\":true,\"exp\":1000100}","as":"ada"}}"#;
    let opened = EdgeEvent::Opened { connection, transport: Transport::WebSocket, token: None };
    for event in [opened, EdgeEvent::Frame { connection, bytes: connect.as_bytes() }] {
        edge.on_event(NOW, event, &mut Vec::new());
    }
    assert!(edge.connections.user(connection).is_ok_and(|user| &*user.name == "ada" && !user.is_admin));
    assert_eq!(revoke(&mut edge, 1, Some("ada"), 1_000_000_000), [0; 0]);
    assert_eq!(revoke(&mut edge, 1, Some("app"), 1_000_000_000), [1]);
}
