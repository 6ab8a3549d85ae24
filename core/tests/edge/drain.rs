//! Tests of the paced shutdown.

use std::time::Duration;

use crate::support::gateway::Harness;
use tigerchat_core::io::{CloseCode, EdgeEvent, Transport};
use tigerchat_core::types::ConnectionId;
use tigerchat_core::wire::frame::Command;

fn begin(harness: &mut Harness, connections: u64, over: Duration) {
    let (transport, token) = (Transport::WebSocket, Some(&b"secret"[..]));
    harness.turn(
        0,
        (100..100 + connections).map(|id| EdgeEvent::Opened {
            connection: ConnectionId(id),
            transport,
            token,
        }),
    );
    assert!(harness.edge(0).is_ready() && !harness.edge(0).is_drained());
    let now = harness.cluster.now;
    harness.edge(0).begin_drain(now, over);
    assert!(!harness.edge(0).is_ready());
}

/// Starts an HTTP publish and a line script, whose requests to the shard are lost for now.
fn pending(harness: &mut Harness) -> (ConnectionId, ConnectionId) {
    let (request, line) = (ConnectionId(1), harness.open(0, 2, Transport::Line));
    harness.send(0, line, "join general");
    harness.pass(5);
    harness.cluster.lost.push(Command::Request);
    harness.turn(
        0,
        Some(EdgeEvent::Opened { connection: request, transport: Transport::Http, token: Some(b"secret") }),
    );
    harness.send(0, request, r#"{"id":1,"publish":{"room":"general","body":1}}"#);
    harness.send(0, line, "send x");
    (request, line)
}

#[test]
fn many_connections_are_closed_evenly_over_the_period() {
    let mut harness = Harness::new();
    begin(&mut harness, 4_000, Duration::from_secs(1));
    for tenth in 1..=10 {
        harness.pass(100);
        assert!(
            harness.closed(0).len().abs_diff(400 * tenth) <= 40,
            "{} after {tenth}",
            harness.closed(0).len()
        );
        assert_eq!(harness.edge(0).is_drained(), tenth == 10);
    }
    for (connection, why) in harness.closed(0).to_vec() {
        assert_eq!(why, CloseCode::GOING_AWAY);
        assert!(harness.frames(connection)[0].starts_with(r#"{"push":{"going_away":"#));
    }
}

#[test]
fn a_few_connections_are_closed_at_once_and_new_ones_are_refused() {
    let mut harness = Harness::new();
    begin(&mut harness, 10, Duration::from_secs(60));
    let late = harness.open(0, 1, Transport::WebSocket);
    assert!(harness.frames(late)[0].contains("12004"));
    assert!(harness.edge(0).is_drained() && harness.closed(0).len() == 11);
}

#[test]
fn pending_answers_come_first() {
    let mut harness = Harness::new();
    let (request, line) = pending(&mut harness);
    begin(&mut harness, 3, Duration::from_secs(5));
    harness.pass(50);
    assert_eq!(harness.closed(0).len(), 3);
    harness.cluster.lost.clear();
    harness.pass(500);
    assert!(harness.lines(request)[0].starts_with(r#"{"id":1,"publish":{"seq":"1""#));
    assert!(harness.lines(line).contains(&"* sent #2".into()));
    assert_eq!(harness.closed(0)[3..], [(request, CloseCode::DONE), (line, CloseCode::GOING_AWAY)]);
}

#[test]
fn answers_that_do_not_come_delay_the_end_by_at_most_the_period() {
    let mut harness = Harness::new();
    let (request, _) = pending(&mut harness);
    begin(&mut harness, 0, Duration::from_millis(305));
    harness.pass(304);
    assert_eq!(harness.closed(0), []);
    harness.pass(1);
    assert!(harness.edge(0).is_drained() && harness.lines(request)[0].contains("12002"));
}
