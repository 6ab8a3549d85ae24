//! Tests of the paced shutdown.

use std::time::Duration;

use crate::support::gateway::World;
use tigerchat_core::io::{CloseCode, EdgeEvent, Transport};
use tigerchat_core::types::ConnectionId;
use tigerchat_core::wire::frame::Command;

fn begin(world: &mut World, connections: u64, over: Duration) {
    let (transport, token) = (Transport::WebSocket, Some(&b"secret"[..]));
    world.turn(
        0,
        (100..100 + connections).map(|id| EdgeEvent::Opened {
            connection: ConnectionId(id),
            transport,
            token,
        }),
    );
    assert!(world.edge(0).is_ready() && !world.edge(0).is_drained());
    let now = world.cluster.now;
    world.edge(0).begin_drain(now, over);
    assert!(!world.edge(0).is_ready());
}

/// Starts an HTTP publish and a line script, whose requests to the shard are lost for now.
fn pending(world: &mut World) -> (ConnectionId, ConnectionId) {
    let (request, line) = (ConnectionId(1), world.open(0, 2, Transport::Line));
    world.say(0, line, "join general");
    world.pass(5);
    world.cluster.lost.push(Command::Request);
    world.turn(
        0,
        Some(EdgeEvent::Opened { connection: request, transport: Transport::Http, token: Some(b"secret") }),
    );
    world.say(0, request, r#"{"id":1,"publish":{"room":"general","body":1}}"#);
    world.say(0, line, "send x");
    (request, line)
}

#[test]
fn many_connections_are_closed_evenly_over_the_period() {
    let mut world = World::new();
    begin(&mut world, 4_000, Duration::from_secs(1));
    for tenth in 1..=10 {
        world.pass(100);
        assert!(world.closed(0).len().abs_diff(400 * tenth) <= 40, "{} after {tenth}", world.closed(0).len());
        assert_eq!(world.edge(0).is_drained(), tenth == 10);
    }
    for (connection, why) in world.closed(0).to_vec() {
        assert_eq!(why, CloseCode::GOING_AWAY);
        assert!(world.frames(connection)[0].starts_with(r#"{"push":{"going_away":"#));
    }
}

#[test]
fn a_few_connections_are_closed_at_once_and_new_ones_are_refused() {
    let mut world = World::new();
    begin(&mut world, 10, Duration::from_secs(60));
    let late = world.open(0, 1, Transport::WebSocket);
    assert!(world.frames(late)[0].contains("12004"));
    assert!(world.edge(0).is_drained() && world.closed(0).len() == 11);
}

#[test]
fn pending_answers_come_first() {
    let mut world = World::new();
    let (request, line) = pending(&mut world);
    begin(&mut world, 3, Duration::from_secs(5));
    world.pass(50);
    assert_eq!(world.closed(0).len(), 3);
    world.cluster.lost.clear();
    world.pass(500);
    assert!(world.lines(request)[0].starts_with(r#"{"id":1,"publish":{"seq":"1""#));
    assert!(world.lines(line).contains(&"* sent #2".into()));
    assert_eq!(world.closed(0)[3..], [(request, CloseCode::DONE), (line, CloseCode::GOING_AWAY)]);
}

#[test]
fn answers_that_do_not_come_delay_the_end_by_at_most_the_period() {
    let mut world = World::new();
    let (request, _) = pending(&mut world);
    begin(&mut world, 0, Duration::from_millis(305));
    world.pass(304);
    assert_eq!(world.closed(0), []);
    world.pass(1);
    assert!(world.edge(0).is_drained() && world.lines(request)[0].contains("12002"));
}
