//! Tests of the rate limits and of the limits on unauthenticated connections.

use crate::support::gateway::{Harness, seqs};
use tigerchat_core::edge::{Rate, RateLimits, TokenEntry};
use tigerchat_core::io::{CloseCode, EdgeEvent, Transport};
use tigerchat_core::types::{ConnectionId, TenantId};
use tigerchat_core::wire::entry::Digest;

const WHOAMI: &str = r#"{"id":7,"whoami":{}}"#;

fn limit(harness: &mut Harness, set: impl FnOnce(&mut RateLimits)) {
    let mut limits = RateLimits::default();
    set(&mut limits);
    harness.edge(0).set_rate_limits(limits);
}

fn open(
    harness: &mut Harness,
    id: u64,
    address: &str,
    transport: Transport,
    token: Option<&str>,
) -> ConnectionId {
    let connection = ConnectionId(id);
    harness.edge(0).set_client_address(connection, address.parse().unwrap());
    harness.turn(0, Some(EdgeEvent::Opened { connection, transport, token: token.map(str::as_bytes) }));
    connection
}

/// How many of `count` simultaneous commands are served.
fn served(harness: &mut Harness, client: ConnectionId, count: usize) -> usize {
    harness.pipe(0, client, &vec![WHOAMI; count]);
    let frames = harness.frames(client);
    assert_eq!(frames.len(), count);
    frames.iter().filter(|frame| !frame.starts_with(r#"{"id":7,"error":{"code":11013,"#)).count()
}

#[test]
fn a_refusal_names_its_wait_costs_nothing_and_has_no_effect() {
    let mut harness = Harness::new();
    let (ada, again, bob) =
        (harness.client(0, 1, "ada"), harness.client(0, 2, "ada"), harness.client(0, 3, "bob"));
    harness.read.clear();
    limit(&mut harness, |limits| limits.user_commands = Rate::new(10, 3));
    assert_eq!((served(&mut harness, ada, 2), served(&mut harness, again, 50)), (2, 1));
    harness.pass(30);
    let key = harness.key(1);
    harness.publish(0, ada, 9, &key, "refused");
    let refusal =
        r#"{"id":9,"error":{"code":11013,"name":"rate_limited","temporary":true,"retry_after_ms":70,"#;
    assert!(harness.frames(ada)[0].starts_with(refusal));
    harness.pipe(0, ada, &["{}", r#"{"id":8,"ping":{}}"#]);
    assert_eq!(harness.frames(ada), [r#"{"id":8,"ping":{}}"#]);
    assert_eq!(served(&mut harness, bob, 3), 3);
    harness.pass(69);
    assert_eq!(served(&mut harness, ada, 1), 0);
    harness.pass(1);
    harness.publish(0, ada, 9, &key, "the key is still unused");
    harness.pass(5);
    assert_eq!(seqs(&harness.frames(bob)), [1]);
    assert_eq!(harness.closed(0), []);
}

#[test]
fn a_user_over_its_limit_does_not_spend_its_tenants_budget() {
    let mut harness = Harness::new();
    harness.edge(0).set_tokens(vec![token(1, "ada"), token(1, "bob"), token(2, "ada")]);
    limit(&mut harness, |limits| {
        (limits.user_commands, limits.tenant_commands) = (Rate::new(1, 4), Rate::new(1, 6));
    });
    for (id, token, expected) in [(1, "ada1", 4), (2, "bob1", 2), (3, "ada2", 4)] {
        let client = open(&mut harness, id, "192.0.2.1", Transport::WebSocket, Some(token));
        assert_eq!(served(&mut harness, client, 100), expected, "{token}");
    }
}

fn token(tenant: u32, user: &str) -> TokenEntry {
    TokenEntry {
        tenant: TenantId(tenant),
        user: user.into(),
        digest: Digest::of(format!("{user}{tenant}").as_bytes()).0,
    }
}

#[test]
fn reads_that_wait_leave_slots_to_other_users_and_tenants() {
    let mut harness = Harness::new();
    harness.edge(0).set_tokens(vec![
        token(1, "a"),
        token(1, "b"),
        token(1, "c"),
        token(1, "d"),
        token(2, "a"),
    ]);
    let (waits, mut ids) = ([r#"{"id":2,"history":{"room":"x","floor":"999999999"}}"#; 16], 1..);
    let taken = ["a1", "b1", "c1", "d1", "a2"].map(|token| {
        let flood = |id| {
            let client = open(&mut harness, id, "192.0.2.1", Transport::WebSocket, Some(token));
            harness.pipe(0, client, &waits);
            waits.len() - harness.frames(client).concat().matches("11004").count()
        };
        ids.by_ref().take(48).map(flood).sum::<usize>()
    });
    assert_eq!(taken, [384, 192, 96, 0, 48]);
}

#[test]
fn failed_logins_count_against_the_address_and_then_reveal_nothing() {
    let mut harness = Harness::new();
    limit(&mut harness, |limits| limits.address_commands = Rate::new(1, 2));
    let guesser = open(&mut harness, 1, "2001:db8::1", Transport::WebSocket, None);
    assert!(harness.ask(0, guesser, r#"{"id":1,"connect":{"token":"wrong"}}"#).contains("10005"));
    let request = open(&mut harness, 2, "2001:db8::2", Transport::Http, Some("wrong"));
    assert_eq!(harness.closed(0), [(request, CloseCode::UNAUTHENTICATED)]);
    assert!(harness.ask(0, guesser, r#"{"id":1,"connect":{"token":"secret"}}"#).contains("11013"));
    for (id, token, command) in
        [(3, "wrong", WHOAMI), (4, "secret", WHOAMI), (5, "wrong", r#"{"id":7,"ping":{}}"#)]
    {
        let request = open(&mut harness, id, "2001:db8::3", Transport::Http, Some(token));
        harness.send(0, request, command);
        assert!(harness.lines(request)[0].starts_with(r#"{"id":7,"error":{"code":11013,"#));
        assert_eq!(harness.closed(0).last(), Some(&(request, CloseCode::RATE_LIMITED)));
    }
    let socket = open(&mut harness, 6, "2001:db8::4", Transport::WebSocket, Some("secret"));
    assert_eq!(harness.closed(0).last(), Some(&(socket, CloseCode::RATE_LIMITED)));
    let other = open(&mut harness, 7, "2001:db8:0:1::1", Transport::WebSocket, Some("secret"));
    assert_eq!(served(&mut harness, other, 3), 2);
}

#[test]
fn new_connections_are_limited_per_address_but_http_requests_are_not_connections() {
    let mut harness = Harness::new();
    limit(&mut harness, |limits| limits.address_connections = Rate::new(2, 2));
    for id in 10..20 {
        open(&mut harness, id, "::1", Transport::Http, Some("secret"));
    }
    open(&mut harness, 1, "::1", Transport::WebSocket, None);
    open(&mut harness, 2, "::1", Transport::Line, None);
    let (socket, line) = (
        open(&mut harness, 3, "::1", Transport::WebSocket, None),
        open(&mut harness, 4, "::1", Transport::Line, None),
    );
    assert!(harness.frames(socket)[0].contains(r#""retry_after_ms":500,"#));
    assert!(harness.lines(line)[0].ends_with("(retry after 500 ms)"));
    open(&mut harness, 5, "192.0.2.1", Transport::WebSocket, None);
    harness.pass(500);
    open(&mut harness, 6, "::1", Transport::WebSocket, None);
    assert_eq!(harness.closed(0), [socket, line].map(|connection| (connection, CloseCode::RATE_LIMITED)));
}

#[test]
fn unauthenticated_connections_are_capped_until_they_log_in_or_close() {
    let mut harness = Harness::new();
    limit(&mut harness, |limits| {
        (limits.unauthenticated, limits.address_unauthenticated) = (Some(3), Some(2));
    });
    let is_admitted = |harness: &mut Harness, id, address, token| {
        let connection = open(harness, id, address, Transport::WebSocket, token);
        !harness.closed(0).contains(&(connection, CloseCode::RATE_LIMITED))
    };
    let (a, b) = ("192.0.2.1", "192.0.2.2");
    let admitted =
        [(1, a), (2, a), (3, a), (4, b), (5, b)].map(|(id, at)| is_admitted(&mut harness, id, at, None));
    assert_eq!(admitted, [true, true, false, true, false]);
    assert!(is_admitted(&mut harness, 6, a, Some("secret")));
    harness.send(0, ConnectionId(1), r#"{"id":1,"connect":{"token":"secret"}}"#);
    harness.turn(0, [1, 2].map(|id| EdgeEvent::Closed { connection: ConnectionId(id) }));
    assert_eq!([7, 8, 9].map(|id| is_admitted(&mut harness, id, a, None)), [true, true, false]);
}

#[test]
fn a_line_script_is_slowed_down_instead_of_refused() {
    let mut harness = Harness::new();
    limit(&mut harness, |limits| limits.user_commands = Rate::new(100, 11));
    let line = harness.open(0, 1, Transport::Line);
    harness.pipe(0, line, &[&["join r"][..], &["send x"; 60], &["exit"]].concat());
    let mut sent = Vec::new();
    for _ in 0..3 {
        harness.pass(205);
        let lines = harness.lines(line);
        assert!(!lines.iter().any(|line| line.starts_with('!')), "{lines:?}");
        sent.push(lines.iter().filter(|line| line.starts_with("* sent")).count());
    }
    assert_eq!((sent.iter().sum::<usize>(), sent[0]), (60, 30));
    assert_eq!(harness.closed(0), [(line, CloseCode::DONE)]);
}
