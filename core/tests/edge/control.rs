//! Tests of what an operator can do to an edge.

use std::net::IpAddr;
use std::time::Duration;

use crate::support::gateway::Harness;
use tigerchat_core::io::{CloseCode, EdgeEffect, EdgeEvent, Transport};
use tigerchat_core::types::ConnectionId;

fn open(harness: &mut Harness, id: u64, transport: Transport, token: Option<&[u8]>) {
    harness.turn(0, Some(EdgeEvent::Opened { connection: ConnectionId(id), transport, token }));
}

fn ids(harness: &mut Harness, first: u64) -> Vec<u64> {
    harness.edge(0).connections_from(ConnectionId(first)).map(|connection| connection.id.0).collect()
}

#[test]
fn connections_are_listed_from_an_id_with_user_and_address() {
    let mut harness = Harness::new();
    let address = |text: &str| text.parse::<IpAddr>().unwrap();
    harness.edge(0).set_client_address(ConnectionId(1), address("192.0.2.7"));
    open(&mut harness, 1, Transport::WebSocket, Some(b"secret"));
    harness.edge(0).set_client_address(ConnectionId(2), address("2001:db8:0:1::9"));
    open(&mut harness, 2, Transport::WebSocket, None);
    let listed: Vec<_> =
        harness.edge(0).connections_from(ConnectionId(0)).map(|it| (it.user.is_some(), it.address)).collect();
    assert_eq!(listed, [(true, Some(address("192.0.2.7"))), (false, Some(address("2001:db8:0:1::")))]);
    assert_eq!(ids(&mut harness, 2), [2]);
}

#[test]
fn a_disconnect_closes_one_connection_and_spares_http_requests() {
    let mut harness = Harness::new();
    for (id, transport) in [(1, Transport::WebSocket), (2, Transport::WebSocket), (3, Transport::Http)] {
        open(&mut harness, id, transport, Some(b"secret"));
    }
    let (now, mut effects) = (harness.cluster.now, Vec::new());
    let closed = [1, 1, 3].map(|id| harness.edge(0).disconnect(now, ConnectionId(id), &mut effects));
    assert_eq!(closed, [true, false, false]);
    let [EdgeEffect::Client { bytes, .. }, EdgeEffect::Close { to, why }] = &effects[..] else {
        panic!("{effects:?}")
    };
    assert!(String::from_utf8_lossy(bytes).contains("16016"));
    assert_eq!((*to, *why), (ConnectionId(1), CloseCode::GOING_AWAY));
    assert_eq!(ids(&mut harness, 0), [2, 3]);
}

#[test]
fn the_end_of_a_drain_keeps_the_remaining_clients_and_admits_new_ones() {
    let mut harness = Harness::new();
    (1..=200).for_each(|id| open(&mut harness, id, Transport::WebSocket, Some(b"secret")));
    let now = harness.cluster.now;
    harness.edge(0).begin_drain(now, Duration::from_secs(1));
    harness.pass(50);
    let remaining = ids(&mut harness, 0).len();
    assert!((1..200).contains(&remaining) && !harness.edge(0).is_ready());
    harness.edge(0).end_drain();
    open(&mut harness, 201, Transport::WebSocket, Some(b"secret"));
    harness.pass(1_000);
    assert!(harness.edge(0).is_ready());
    assert_eq!(ids(&mut harness, 0).len(), remaining + 1);
}
