//! Changing an edge's tokens and limits while clients are connected.

use std::time::Duration;

use crate::support::gateway::{World, limits, seqs};
use tigerchat_core::edge::{Edge, EdgeLimits, TokenEntry};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::io::{CloseCode, EdgeEvent, Transport};
use tigerchat_core::types::{ConnectionId, TenantId};
use tigerchat_core::wire::entry::Digest;

fn edge(world: &mut World) -> &mut Edge {
    world.edges[0].1.edge_mut().unwrap()
}

fn closed(world: &World) -> &[(ConnectionId, CloseCode)] {
    &world.edges[0].2.closed
}

fn ask(world: &mut World, client: ConnectionId, command: &str) -> String {
    world.say(0, client, command);
    world.frames(client).concat()
}

fn log_in(world: &mut World, id: u64, token: &str) -> (ConnectionId, String) {
    let client = world.open(0, id, Transport::WebSocket);
    (client, ask(world, client, &format!(r#"{{"id":1,"connect":{{"token":"{token}"}}}}"#)))
}

#[track_caller]
fn assert_error(reply: &str, error: ErrorCode) {
    assert!(reply.contains(&format!("\"code\":{}", error as u32)), "{error:?} is not in {reply}");
}

#[test]
fn new_tokens_apply_to_logins_and_keep_authenticated_clients() {
    let mut world = World::new();
    let (old, _) = log_in(&mut world, 1, "secret");
    let token = TokenEntry { tenant: TenantId(1), user: "eve".into(), digest: Digest::of(b"new").0 };
    edge(&mut world).set_tokens(vec![token]);
    assert_error(&log_in(&mut world, 2, "secret").1, ErrorCode::Unauthenticated);
    assert!(log_in(&mut world, 3, "new").1.contains(r#""user":"eve""#));
    assert!(ask(&mut world, old, r#"{"id":2,"room_open":{"room":"general"}}"#).contains("epoch"));
    assert_eq!(closed(&world), []);
}

#[test]
fn the_limits_of_the_shard_session_are_kept() {
    let mut world = World::new();
    let ada = world.client(0, 1, "ada");
    edge(&mut world).set_limits(EdgeLimits { request: 1, window: 0, body: 100, ..limits() });
    assert_eq!(edge(&mut world).config().limits, EdgeLimits { body: 100, ..limits() });
    world.publish(0, ada, 10, &world.key(1), "short");
    assert_eq!(seqs(&world.frames(ada)), [1]);
    world.publish(0, ada, 11, &world.key(2), &"x".repeat(100));
    assert_error(&world.frames(ada).concat(), ErrorCode::BodyTooLarge);
}

#[test]
fn limits_below_current_use_refuse_new_work_and_finish_the_old() {
    let mut world = World::new();
    let (ada, bob) = (world.client(0, 1, "ada"), world.client(0, 2, "bob"));
    let send = |world: &mut World, text: &str| {
        world.turn(0, Some(EdgeEvent::Frame { connection: ada, bytes: text.as_bytes() }));
    };
    let publish = |world: &World, id| {
        format!(r#"{{"id":{id},"publish":{{"room":"general","key":"{}","body":1}}}}"#, world.key(id))
    };
    let history = r#"{"id":20,"history":{"room":"general"}}"#;
    for text in [&publish(&world, 10), &publish(&world, 11), history, history] {
        send(&mut world, text);
    }
    let low = EdgeLimits { connections: 1, inflight: 1, questions: 1, subscriptions: 0, ..limits() };
    let too_long = format!(r#"{{"id":22,"ping":{{}}{}}}"#, " ".repeat(200));
    edge(&mut world).set_limits(EdgeLimits { frame: 200, ..low });
    for (text, error) in [
        (publish(&world, 12).as_str(), ErrorCode::TooManyInFlight),
        (history, ErrorCode::TooManyInFlight),
        (r#"{"id":21,"subscribe":{"room":"other"}}"#, ErrorCode::TooManySubscriptions),
        (&too_long, ErrorCode::FrameTooLarge),
    ] {
        send(&mut world, text);
        assert_error(&world.frames(ada).concat(), error);
    }
    world.pass(50);
    assert_eq!(world.frames(ada).concat().matches(r#""id":20,"history""#).count(), 2);
    world.publish(0, ada, 13, &world.key(13), "below the limit again");
    assert_eq!(seqs(&world.frames(bob)), [1, 2, 3]);
    let late = world.open(0, 3, Transport::WebSocket);
    assert_eq!(closed(&world), [(late, CloseCode::TOO_MANY_CONNECTIONS)]);
}

#[test]
fn a_lower_send_queue_throttles_a_client_with_a_backlog_and_does_not_close_it() {
    let mut world = World::new();
    let (ada, bob) = (world.client(1, 1, "ada"), world.client(0, 2, "bob"));
    world.stuck.push(bob);
    world.publish(1, ada, 10, &world.key(1), &"x".repeat(900));
    world.publish(1, ada, 11, &world.key(2), &"x".repeat(900));
    let low = EdgeLimits { send_queue: 64, ..limits() };
    assert!(world.read[&bob].len() > low.unread());
    edge(&mut world).set_limits(low);
    world.publish(1, ada, 12, &world.key(3), "held back");
    world.pass(50);
    let backlog = world.read[&bob].len();
    assert_eq!(seqs(&world.frames(bob)), [1, 2]);
    world.stuck.clear();
    world.turn(0, Some(EdgeEvent::Drained { connection: bob, bytes: backlog }));
    world.pass(50);
    assert_eq!(seqs(&world.frames(bob)), [3]);
    assert_eq!(closed(&world), []);
}

#[test]
fn a_shorter_ping_applies_to_new_connections_only() {
    let mut world = World::new();
    let old = world.client(0, 1, "ada");
    edge(&mut world).set_limits(EdgeLimits { ping: Duration::from_millis(100), ..limits() });
    let (new, reply) = log_in(&mut world, 2, "secret");
    assert!(reply.contains(r#""ping_ms":100,"#), "{reply}");
    world.pass_in_steps(65, Duration::from_millis(100));
    assert_eq!(closed(&world), [(new, CloseCode::IDLE)]);
    assert!(!world.frames(old).contains(&"{}".into()));
}

#[test]
fn a_longer_ping_interval_does_not_apply_to_open_connections() {
    let mut world = World::new();
    edge(&mut world).set_limits(EdgeLimits { ping: Duration::from_millis(100), ..limits() });
    let (client, _) = log_in(&mut world, 1, "secret");
    world.pass(1_000);
    world.frames(client);
    edge(&mut world).set_limits(limits());
    world.pass(1_000);
    assert_eq!(world.frames(client), ["{}"; 10]);
    assert_eq!(closed(&world), []);
}
