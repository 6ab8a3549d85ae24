//! Changing an edge's tokens and limits while clients are connected.

use std::time::Duration;

use crate::support::gateway::{Harness, limits, seqs};
use tigerchat_core::edge::{Edge, EdgeLimits, TokenEntry};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::io::{CloseCode, EdgeEvent, Transport};
use tigerchat_core::types::{ConnectionId, TenantId};
use tigerchat_core::wire::entry::Digest;

fn edge(harness: &mut Harness) -> &mut Edge {
    harness.edges[0].1.edge_mut().unwrap()
}

fn closed(harness: &Harness) -> &[(ConnectionId, CloseCode)] {
    &harness.edges[0].2.closed
}

fn ask(harness: &mut Harness, client: ConnectionId, command: &str) -> String {
    harness.send(0, client, command);
    harness.frames(client).concat()
}

fn log_in(harness: &mut Harness, id: u64, token: &str) -> (ConnectionId, String) {
    let client = harness.open(0, id, Transport::WebSocket);
    (client, ask(harness, client, &format!(r#"{{"id":1,"connect":{{"token":"{token}"}}}}"#)))
}

#[track_caller]
fn assert_error(reply: &str, error: ErrorCode) {
    assert!(reply.contains(&format!("\"code\":{}", error as u32)), "{error:?} is not in {reply}");
}

#[test]
fn new_tokens_apply_to_logins_and_keep_authenticated_clients() {
    let mut harness = Harness::new();
    let (old, _) = log_in(&mut harness, 1, "secret");
    let token = TokenEntry { tenant: TenantId(1), user: "eve".into(), digest: Digest::of(b"new").0 };
    edge(&mut harness).set_tokens(vec![token]);
    assert_error(&log_in(&mut harness, 2, "secret").1, ErrorCode::Unauthenticated);
    assert!(log_in(&mut harness, 3, "new").1.contains(r#""user":"eve""#));
    assert!(ask(&mut harness, old, r#"{"id":2,"room_open":{"room":"general"}}"#).contains("epoch"));
    assert_eq!(closed(&harness), []);
}

#[test]
fn the_limits_of_the_shard_session_are_kept() {
    let mut harness = Harness::new();
    let ada = harness.client(0, 1, "ada");
    edge(&mut harness).set_limits(EdgeLimits { request: 1, window: 0, body: 100, ..limits() });
    assert_eq!(edge(&mut harness).config().limits, EdgeLimits { body: 100, ..limits() });
    harness.publish(0, ada, 10, &harness.key(1), "short");
    assert_eq!(seqs(&harness.frames(ada)), [1]);
    harness.publish(0, ada, 11, &harness.key(2), &"x".repeat(100));
    assert_error(&harness.frames(ada).concat(), ErrorCode::BodyTooLarge);
}

#[test]
fn limits_below_current_use_refuse_new_work_and_finish_the_old() {
    let mut harness = Harness::new();
    let (ada, bob) = (harness.client(0, 1, "ada"), harness.client(0, 2, "bob"));
    let send = |harness: &mut Harness, text: &str| {
        harness.turn(0, Some(EdgeEvent::Frame { connection: ada, bytes: text.as_bytes() }));
    };
    let publish = |harness: &Harness, id| {
        format!(r#"{{"id":{id},"publish":{{"room":"general","key":"{}","body":1}}}}"#, harness.key(id))
    };
    let history = r#"{"id":20,"history":{"room":"general"}}"#;
    for text in [&publish(&harness, 10), &publish(&harness, 11), history, history] {
        send(&mut harness, text);
    }
    let low = EdgeLimits { connections: 1, inflight: 1, questions: 1, subscriptions: 0, ..limits() };
    let too_long = format!(r#"{{"id":22,"ping":{{}}{}}}"#, " ".repeat(200));
    edge(&mut harness).set_limits(EdgeLimits { frame: 200, ..low });
    for (text, error) in [
        (publish(&harness, 12).as_str(), ErrorCode::TooManyInFlight),
        (history, ErrorCode::TooManyInFlight),
        (r#"{"id":21,"subscribe":{"room":"other"}}"#, ErrorCode::TooManySubscriptions),
        (&too_long, ErrorCode::FrameTooLarge),
    ] {
        send(&mut harness, text);
        assert_error(&harness.frames(ada).concat(), error);
    }
    harness.pass(50);
    assert_eq!(harness.frames(ada).concat().matches(r#""id":20,"history""#).count(), 2);
    harness.publish(0, ada, 13, &harness.key(13), "below the limit again");
    assert_eq!(seqs(&harness.frames(bob)), [1, 2, 3]);
    let late = harness.open(0, 3, Transport::WebSocket);
    assert_eq!(closed(&harness), [(late, CloseCode::TOO_MANY_CONNECTIONS)]);
}

#[test]
fn a_lower_send_queue_throttles_a_client_with_a_backlog_and_does_not_close_it() {
    let mut harness = Harness::new();
    let (ada, bob) = (harness.client(1, 1, "ada"), harness.client(0, 2, "bob"));
    harness.stuck.push(bob);
    harness.publish(1, ada, 10, &harness.key(1), &"x".repeat(900));
    harness.publish(1, ada, 11, &harness.key(2), &"x".repeat(900));
    let low = EdgeLimits { send_queue: 64, ..limits() };
    assert!(harness.read[&bob].len() > low.unread());
    edge(&mut harness).set_limits(low);
    harness.publish(1, ada, 12, &harness.key(3), "held back");
    harness.pass(50);
    let backlog = harness.read[&bob].len();
    assert_eq!(seqs(&harness.frames(bob)), [1, 2]);
    harness.stuck.clear();
    harness.turn(0, Some(EdgeEvent::Drained { connection: bob, bytes: backlog }));
    harness.pass(50);
    assert_eq!(seqs(&harness.frames(bob)), [3]);
    assert_eq!(closed(&harness), []);
}

#[test]
fn a_shorter_ping_applies_to_new_connections_only() {
    let mut harness = Harness::new();
    let old = harness.client(0, 1, "ada");
    edge(&mut harness).set_limits(EdgeLimits { ping: Duration::from_millis(100), ..limits() });
    let (new, reply) = log_in(&mut harness, 2, "secret");
    assert!(reply.contains(r#""ping_ms":100,"#), "{reply}");
    harness.pass_in_steps(65, Duration::from_millis(100));
    assert_eq!(closed(&harness), [(new, CloseCode::IDLE)]);
    assert!(!harness.frames(old).contains(&"{}".into()));
}

#[test]
fn a_longer_ping_interval_does_not_apply_to_open_connections() {
    let mut harness = Harness::new();
    edge(&mut harness).set_limits(EdgeLimits { ping: Duration::from_millis(100), ..limits() });
    let (client, _) = log_in(&mut harness, 1, "secret");
    harness.pass(1_000);
    harness.frames(client);
    edge(&mut harness).set_limits(limits());
    harness.pass(1_000);
    assert_eq!(harness.frames(client), ["{}"; 10]);
    assert_eq!(closed(&harness), []);
}
