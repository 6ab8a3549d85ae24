//! Edge timeouts other than the defaults.

use std::time::Duration;

use crate::support::gateway::{Harness, limits};
use tigerchat_core::edge::EdgeTimeouts;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::io::{CloseCode, EdgeEvent, Transport};
use tigerchat_core::wire::frame::Command;

/// Index of the edge with the changed timeouts.
const EDGE: usize = 2;

fn harness_with(change: impl FnOnce(&mut EdgeTimeouts)) -> Harness {
    let (mut harness, mut timeouts) = (Harness::new(), EdgeTimeouts::default());
    change(&mut timeouts);
    harness.add_edge_with_timeouts(503, limits(), timeouts);
    harness.pass(10);
    harness
}

/// The milliseconds from now at which the edge sends `command`, while all its frames are lost.
fn send_times(harness: &mut Harness, command: Command, millis: u64) -> Vec<u64> {
    let sends = |_: &u64| {
        harness.edges[EDGE].2.sent.clear();
        harness.cluster.advance_clock(Duration::from_millis(1));
        harness.turn(EDGE, None);
        harness.edges[EDGE].2.sent.iter().any(|(_, _, frame)| frame.header.command() == command)
    };
    (1..=millis).filter(sends).collect()
}

#[test]
fn the_search_for_the_primary_follows_resend_min_and_the_search_intervals() {
    let mut harness = harness_with(|timeouts| {
        timeouts.resend_min = Duration::from_millis(200);
        timeouts.search_min = Duration::from_millis(25);
        timeouts.search_max = Duration::from_millis(50);
    });
    let connection = harness.client(EDGE, 1, "ada");
    let bytes = br#"{"id":9,"room_open":{"room":"other"}}"#;
    harness.turn(EDGE, Some(EdgeEvent::Frame { connection, bytes }));
    assert_eq!(send_times(&mut harness, Command::PingClient, 350), [200, 225, 275, 325]);
}

#[test]
fn a_read_is_repeated_after_read_retry_and_fails_after_read() {
    let mut harness = harness_with(|timeouts| {
        timeouts.read_retry = Duration::from_millis(40);
        timeouts.read = Duration::from_millis(120);
    });
    let connection = harness.client(EDGE, 1, "ada");
    harness.pass(50);
    let bytes = br#"{"id":9,"history":{"room":"general"}}"#;
    harness.turn(EDGE, Some(EdgeEvent::Frame { connection, bytes }));
    assert_eq!(send_times(&mut harness, Command::Query, 130), [40, 80]);
    assert!(harness.frames(connection).concat().contains(&format!("\"code\":{}", ErrorCode::Behind as u32)));
}

#[test]
fn the_feed_is_renewed_every_follow_renew() {
    let mut harness = harness_with(|timeouts| timeouts.follow_renew = Duration::from_millis(100));
    let times = send_times(&mut harness, Command::Follow, 300);
    assert_eq!(Vec::from_iter(times.windows(2).map(|pair| pair[1] - pair[0])), [100, 100]);
}

#[test]
fn a_client_must_authenticate_within_client_login() {
    let mut harness = harness_with(|timeouts| timeouts.client_login = Duration::from_millis(1_500));
    let client = harness.open(EDGE, 1, Transport::WebSocket);
    harness.pass(1_400);
    assert_eq!(harness.edges[EDGE].2.closed, []);
    harness.pass(1_100);
    assert_eq!(harness.edges[EDGE].2.closed, [(client, CloseCode::UNAUTHENTICATED)]);
}
