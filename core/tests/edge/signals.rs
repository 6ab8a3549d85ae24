//! Signals: rights, limits, and their way between edges.

use std::sync::{Arc, Mutex};

use serde_json::json;
use tigerchat_core::edge::Bus;
use tigerchat_core::io::EdgeEvent;
use tigerchat_core::types::{Address, ConnectionId, ReplicaId, TenantId};
use tigerchat_core::wire::frame::Command;

use super::tokens::{call, harness, join, log_in, token};
use crate::support::cluster::SHARD;
use crate::support::gateway::{Harness, seqs};

const TYPING: &str = r#"{"id":4,"signal":{"room":"general","body":{"typing":true}}}"#;
const PUSH: &str = r#"{"push":{"room":"general","signal":{"user":"ada","body":{"typing":true}}}}"#;

/// The number of signals that a client has received.
fn received(harness: &mut Harness, client: ConnectionId) -> usize {
    let frames = harness.frames(client);
    let signals = frames.iter().filter(|frame| frame.contains(r#""signal":{"user""#));
    signals.inspect(|frame| assert_eq!(*frame, PUSH)).count()
}

#[test]
fn a_signal_reaches_each_subscriber_of_its_tenant_once_and_not_the_log() {
    let mut harness = harness();
    let clients = [harness.client(0, 1, "ada"), harness.client(0, 2, "bob"), harness.client(1, 3, "eve")];
    let of_acme = token(&harness, "oidc", json!({}));
    let (stranger, _) = log_in(&mut harness, 4, &of_acme);
    join(&mut harness, stranger, "general");
    let commit = call(&mut harness, stranger, json!({"status": {}}))["status"]["commit"].clone();
    // The second edge follows each replica in turn, while the earlier ones still count it as a follower.
    for replica in (0..3).map(ReplicaId) {
        harness.pipe(0, clients[0], &[TYPING; 2]);
        harness.send(0, clients[0], TYPING);
        harness.pass(20);
        assert_eq!(clients.map(|client| received(&mut harness, client)), [3; 3]);
        harness.turn(1, [EdgeEvent::PeerReset(Address::Replica { shard: SHARD, replica })]);
        harness.pass(20);
    }
    assert_eq!(received(&mut harness, stranger), 0);
    assert_eq!(call(&mut harness, stranger, json!({"status": {}}))["status"]["commit"], commit);
}

#[test]
fn a_signal_needs_a_subscription_the_write_right_and_a_small_body() {
    let mut harness = harness();
    let (ada, reader) =
        (harness.client(0, 1, "ada"), token(&harness, "own", json!({"cap": {"*": ["read"]}})));
    let (reader, _) = log_in(&mut harness, 2, &reader);
    call(&mut harness, reader, json!({"subscribe": {"room": "general"}}));
    for (client, signal, code) in [
        (reader, json!({"room": "general", "body": 1}), 10006),
        (ada, json!({"room": "other", "body": 1}), 14004),
        (ada, json!({"room": "general"}), 15002),
        (ada, json!({"room": "general", "body": "x".repeat(1023)}), 11020),
    ] {
        assert_eq!(call(&mut harness, client, json!({"signal": signal}))["error"]["code"], code);
    }
    let (early, _) = log_in(&mut harness, 3, "demo:ada");
    harness.pipe(0, early, &[r#"{"id":3,"subscribe":{"room":"general"}}"#, TYPING]);
    assert!(harness.frames(early)[0].contains("14004"), "the shard has not confirmed the subscription");
    assert_eq!(received(&mut harness, reader), 0);
}

#[test]
fn signals_beyond_a_users_rate_are_refused() {
    let mut harness = Harness::new();
    let (ada, bob) = (harness.client(0, 1, "ada"), harness.client(1, 2, "bob"));
    harness.pipe(0, ada, &[TYPING; 25]);
    assert_eq!(harness.frames(ada).iter().filter(|frame| frame.contains("11013")).count(), 5);
    harness.pass(100);
    harness.send(0, ada, TYPING);
    assert_eq!(received(&mut harness, bob), 21);
}

#[test]
fn a_client_that_does_not_read_loses_signals_but_no_message() {
    let mut harness = Harness::new();
    let (ada, bob) = (harness.client(0, 1, "ada"), harness.client(0, 2, "bob"));
    harness.edge(0).set_signal_rate(None);
    harness.stop_reading(0, bob);
    (0..500).for_each(|_| harness.send(0, ada, TYPING));
    assert!(received(&mut harness, bob) <= 4);
    let key = harness.key(1);
    harness.publish(0, ada, 5, &key, "hello");
    harness.resume_reading(0, bob);
    harness.pass(20);
    assert_eq!((seqs(&harness.frames(bob)), harness.closed(0)), (vec![1], &[][..]));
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
    let mut harness = Harness::new();
    let (ada, bob, bus) =
        (harness.client(0, 1, "ada"), harness.client(1, 2, "bob"), Arc::new(Manual::default()));
    (0..2).for_each(|edge| harness.edge(edge).set_bus(Some(bus.clone())));
    harness.send(0, ada, TYPING);
    assert_eq!(received(&mut harness, bob), 0);
    let batch = bus.sent.lock().unwrap().pop().unwrap();
    let not_json = [&batch[..batch.len() - 1], b","].concat();
    for (edge, client) in [(0, ada), (1, bob)] {
        bus.inbox.lock().unwrap().extend([batch.clone(), not_json.clone(), batch[..20].into(), vec![7]]);
        harness.turn(edge, None);
        assert_eq!(received(&mut harness, client), 1);
    }
    harness.edge(0).set_bus(Some(Arc::new(Manual { is_down: true, ..Manual::default() })));
    harness.send(0, ada, TYPING);
    harness.pass(20);
    assert_eq!(received(&mut harness, bob), 1);

    let key = harness.key(1);
    harness.publish(0, ada, 5, &key, "hello");
    harness.pass(20);
    let events = bus.events.lock().unwrap();
    assert!(events.len() == 1 && events[0].starts_with(r#"{"tenant":1,"room":"general","event":{"seq":"1""#));
}

#[test]
fn h56_a_signal_waits_for_the_ops_that_its_sender_had_seen() {
    let mut harness = Harness::new();
    let (ada, bob, key) = (harness.client(0, 1, "ada"), harness.client(1, 2, "bob"), harness.key(1));
    harness.pass(20);
    let (address, node, side) = harness.edges.pop().unwrap();
    let publish = format!(r#"{{"id":5,"publish":{{"room":"general","key":"{key}","body":1}}}}"#);
    let mut held = Vec::new();
    for command in [publish.as_str(), TYPING] {
        harness.turn(0, [EdgeEvent::Frame { connection: ada, bytes: command.as_bytes() }]);
        for _ in 0..20 {
            harness.cluster.wire.extend(std::mem::take(&mut harness.edges[0].2.sent));
            harness.cluster.pass(std::time::Duration::from_millis(1));
            held.extend(harness.cluster.to_edge.extract_if(.., |frame| frame.header.to() == Some(address)));
            for frame in std::mem::take(&mut harness.cluster.to_edge) {
                harness.turn(0, [EdgeEvent::Received { from: frame.header.from().unwrap(), frame }]);
            }
        }
    }
    harness.edges.push((address, node, side));
    harness.frames(bob);
    held.sort_by_key(|frame| frame.header.command() != Command::Signal);
    for frame in held {
        harness.turn(1, [EdgeEvent::Received { from: frame.header.from().unwrap(), frame }]);
    }
    let frames = harness.frames(bob);
    assert!(frames.len() == 2 && seqs(&frames[..1]) == [1] && frames[1] == PUSH, "{frames:?}");
}
