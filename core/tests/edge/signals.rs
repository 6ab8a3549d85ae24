//! Signals: rights, limits, and their way between edges.

use std::sync::{Arc, Mutex};

use serde_json::json;
use tigerchat_core::edge::Bus;
use tigerchat_core::io::EdgeEvent;
use tigerchat_core::types::{Address, ConnectionId, ReplicaId, TenantId};
use tigerchat_core::wire::frame::Command;

use super::tokens::{call, join, log_in, token, world};
use crate::support::cluster::SHARD;
use crate::support::gateway::{World, seqs};

const TYPING: &str = r#"{"id":4,"signal":{"room":"general","body":{"typing":true}}}"#;
const PUSH: &str = r#"{"push":{"room":"general","signal":{"user":"ada","body":{"typing":true}}}}"#;

/// The number of signals that a client has received.
fn received(world: &mut World, client: ConnectionId) -> usize {
    let frames = world.frames(client);
    let signals = frames.iter().filter(|frame| frame.contains(r#""signal":{"user""#));
    signals.inspect(|frame| assert_eq!(*frame, PUSH)).count()
}

#[test]
fn a_signal_reaches_each_subscriber_of_its_tenant_once_and_not_the_log() {
    let mut world = world();
    let clients = [world.client(0, 1, "ada"), world.client(0, 2, "bob"), world.client(1, 3, "eve")];
    let of_acme = token(&world, "oidc", json!({}));
    let (stranger, _) = log_in(&mut world, 4, &of_acme);
    join(&mut world, stranger, "general");
    let commit = call(&mut world, stranger, json!({"status": {}}))["status"]["commit"].clone();
    // The second edge follows each replica in turn, while the earlier ones still count it as a follower.
    for replica in (0..3).map(ReplicaId) {
        world.pipe(0, clients[0], &[TYPING; 2]);
        world.say(0, clients[0], TYPING);
        world.pass(20);
        assert_eq!(clients.map(|client| received(&mut world, client)), [3; 3]);
        world.turn(1, [EdgeEvent::PeerReset(Address::Replica { shard: SHARD, replica })]);
        world.pass(20);
    }
    assert_eq!(received(&mut world, stranger), 0);
    assert_eq!(call(&mut world, stranger, json!({"status": {}}))["status"]["commit"], commit);
}

#[test]
fn a_signal_needs_a_subscription_the_write_right_and_a_small_body() {
    let mut world = world();
    let (ada, reader) = (world.client(0, 1, "ada"), token(&world, "own", json!({"cap": {"*": ["read"]}})));
    let (reader, _) = log_in(&mut world, 2, &reader);
    call(&mut world, reader, json!({"subscribe": {"room": "general"}}));
    for (client, signal, code) in [
        (reader, json!({"room": "general", "body": 1}), 10006),
        (ada, json!({"room": "other", "body": 1}), 14004),
        (ada, json!({"room": "general"}), 15002),
        (ada, json!({"room": "general", "body": "x".repeat(1023)}), 11020),
    ] {
        assert_eq!(call(&mut world, client, json!({"signal": signal}))["error"]["code"], code);
    }
    let (early, _) = log_in(&mut world, 3, "demo:ada");
    world.pipe(0, early, &[r#"{"id":3,"subscribe":{"room":"general"}}"#, TYPING]);
    assert!(world.frames(early)[0].contains("14004"), "the shard has not confirmed the subscription");
    assert_eq!(received(&mut world, reader), 0);
}

#[test]
fn signals_beyond_a_users_rate_are_refused() {
    let mut world = World::new();
    let (ada, bob) = (world.client(0, 1, "ada"), world.client(1, 2, "bob"));
    world.pipe(0, ada, &[TYPING; 25]);
    assert_eq!(world.frames(ada).iter().filter(|frame| frame.contains("11013")).count(), 5);
    world.pass(100);
    world.say(0, ada, TYPING);
    assert_eq!(received(&mut world, bob), 21);
}

#[test]
fn a_client_that_does_not_read_loses_signals_but_no_message() {
    let mut world = World::new();
    let (ada, bob) = (world.client(0, 1, "ada"), world.client(0, 2, "bob"));
    world.edge(0).set_signal_rate(None);
    world.stop_reading(0, bob);
    (0..500).for_each(|_| world.say(0, ada, TYPING));
    assert!(received(&mut world, bob) <= 4);
    let key = world.key(1);
    world.publish(0, ada, 5, &key, "hello");
    world.resume_reading(0, bob);
    world.pass(20);
    assert_eq!((seqs(&world.frames(bob)), world.closed(0)), (vec![1], &[][..]));
}

/// A bus whose queues the test moves by hand.
#[derive(Debug, Default)]
struct Manual {
    is_down: bool,
    sent: Mutex<Vec<Vec<u8>>>,
    inbox: Mutex<Vec<Vec<u8>>>,
    events: Mutex<Vec<String>>,
}

impl Bus for Manual {
    fn send_signals(&self, batch: &[u8]) -> bool {
        self.sent.lock().unwrap().push(batch.into());
        !self.is_down
    }

    fn receive_signals(&self) -> Option<Vec<u8>> {
        self.inbox.lock().unwrap().pop()
    }

    fn wants_events(&self) -> bool {
        true
    }

    fn send_event(&self, _: TenantId, _: &str, json: &[u8]) {
        self.events.lock().unwrap().push(String::from_utf8(json.into()).unwrap());
    }
}

#[test]
fn an_external_bus_replaces_the_replicas_while_it_is_up() {
    let mut world = World::new();
    let (ada, bob, bus) = (world.client(0, 1, "ada"), world.client(1, 2, "bob"), Arc::new(Manual::default()));
    (0..2).for_each(|edge| world.edge(edge).set_bus(Some(bus.clone())));
    world.say(0, ada, TYPING);
    assert_eq!(received(&mut world, bob), 0);
    let batch = bus.sent.lock().unwrap().pop().unwrap();
    let not_json = [&batch[..batch.len() - 1], b","].concat();
    for (edge, client) in [(0, ada), (1, bob)] {
        bus.inbox.lock().unwrap().extend([batch.clone(), not_json.clone(), batch[..20].into(), vec![7]]);
        world.turn(edge, None);
        assert_eq!(received(&mut world, client), 1);
    }
    world.edge(0).set_bus(Some(Arc::new(Manual { is_down: true, ..Manual::default() })));
    world.say(0, ada, TYPING);
    world.pass(20);
    assert_eq!(received(&mut world, bob), 1);

    let key = world.key(1);
    world.publish(0, ada, 5, &key, "hello");
    world.pass(20);
    let events = bus.events.lock().unwrap();
    assert!(events.len() == 1 && events[0].starts_with(r#"{"tenant":1,"room":"general","event":{"seq":"1""#));
}

#[test]
fn h56_a_signal_waits_for_the_ops_that_its_sender_had_seen() {
    let mut world = World::new();
    let (ada, bob, key) = (world.client(0, 1, "ada"), world.client(1, 2, "bob"), world.key(1));
    world.pass(20);
    let (address, node, side) = world.edges.pop().unwrap();
    let publish = format!(r#"{{"id":5,"publish":{{"room":"general","key":"{key}","body":1}}}}"#);
    let mut held = Vec::new();
    for command in [publish.as_str(), TYPING] {
        world.turn(0, [EdgeEvent::Frame { connection: ada, bytes: command.as_bytes() }]);
        for _ in 0..20 {
            world.cluster.wire.extend(std::mem::take(&mut world.edges[0].2.sent));
            world.cluster.pass(std::time::Duration::from_millis(1));
            held.extend(world.cluster.to_edge.extract_if(.., |frame| frame.header.to() == Some(address)));
            for frame in std::mem::take(&mut world.cluster.to_edge) {
                world.turn(0, [EdgeEvent::Received { from: frame.header.from().unwrap(), frame }]);
            }
        }
    }
    world.edges.push((address, node, side));
    world.frames(bob);
    held.sort_by_key(|frame| frame.header.command() != Command::Signal);
    for frame in held {
        world.turn(1, [EdgeEvent::Received { from: frame.header.from().unwrap(), frame }]);
    }
    let frames = world.frames(bob);
    assert!(frames.len() == 2 && seqs(&frames[..1]) == [1] && frames[1] == PUSH, "{frames:?}");
}
