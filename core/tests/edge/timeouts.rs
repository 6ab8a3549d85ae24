//! Edge timeouts other than the defaults.

use std::time::Duration;

use crate::support::gateway::{World, limits};
use tigerchat_core::edge::EdgeTimeouts;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::io::{CloseCode, EdgeEvent, Transport};
use tigerchat_core::wire::frame::Command;

/// Index of the edge with the changed timeouts.
const EDGE: usize = 2;

fn world_with(change: impl FnOnce(&mut EdgeTimeouts)) -> World {
    let (mut world, mut timeouts) = (World::new(), EdgeTimeouts::default());
    change(&mut timeouts);
    world.add_edge_with_timeouts(503, limits(), timeouts);
    world.pass(10);
    world
}

/// The milliseconds from now at which the edge sends `command`, while all its frames are lost.
fn send_times(world: &mut World, command: Command, millis: u64) -> Vec<u64> {
    let sends = |_: &u64| {
        world.edges[EDGE].2.sent.clear();
        world.cluster.only_time(Duration::from_millis(1));
        world.turn(EDGE, None);
        world.edges[EDGE].2.sent.iter().any(|(_, _, frame)| frame.header.command() == command)
    };
    (1..=millis).filter(sends).collect()
}

#[test]
fn the_search_for_the_primary_follows_resend_min_and_the_search_intervals() {
    let mut world = world_with(|timeouts| {
        timeouts.resend_min = Duration::from_millis(200);
        timeouts.search_min = Duration::from_millis(25);
        timeouts.search_max = Duration::from_millis(50);
    });
    let connection = world.client(EDGE, 1, "ada");
    let bytes = br#"{"id":9,"room_open":{"room":"other"}}"#;
    world.turn(EDGE, Some(EdgeEvent::Frame { connection, bytes }));
    assert_eq!(send_times(&mut world, Command::PingClient, 350), [200, 225, 275, 325]);
}

#[test]
fn a_read_is_repeated_after_read_retry_and_fails_after_read() {
    let mut world = world_with(|timeouts| {
        timeouts.read_retry = Duration::from_millis(40);
        timeouts.read = Duration::from_millis(120);
    });
    let connection = world.client(EDGE, 1, "ada");
    world.pass(50);
    let bytes = br#"{"id":9,"history":{"room":"general"}}"#;
    world.turn(EDGE, Some(EdgeEvent::Frame { connection, bytes }));
    assert_eq!(send_times(&mut world, Command::Query, 130), [40, 80]);
    assert!(world.frames(connection).concat().contains(&format!("\"code\":{}", ErrorCode::Behind as u32)));
}

#[test]
fn the_feed_is_renewed_every_follow_renew() {
    let mut world = world_with(|timeouts| timeouts.follow_renew = Duration::from_millis(100));
    let times = send_times(&mut world, Command::Follow, 300);
    assert_eq!(Vec::from_iter(times.windows(2).map(|pair| pair[1] - pair[0])), [100, 100]);
}

#[test]
fn a_client_must_authenticate_within_client_login() {
    let mut world = world_with(|timeouts| timeouts.client_login = Duration::from_millis(1_500));
    let client = world.open(EDGE, 1, Transport::WebSocket);
    world.pass(1_400);
    assert_eq!(world.edges[EDGE].2.closed, []);
    world.pass(1_100);
    assert_eq!(world.edges[EDGE].2.closed, [(client, CloseCode::UNAUTHENTICATED)]);
}
