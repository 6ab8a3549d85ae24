//! When an edge resends requests and searches for the primary.

use std::time::Duration;

use crate::support::cluster::{CLUSTER, SHARD, replica};
use crate::support::gateway::{Harness, seqs};
use tigerchat_core::io::EdgeEvent;
use tigerchat_core::types::ConnectionId;
use tigerchat_core::wire::frame::{Command, Frame, FrameHeader};

/// The times, in milliseconds from now, at which the edge sends `command` while all its frames are lost.
fn lost_send_times(harness: &mut Harness, edge: usize, command: Command, millis: u64) -> Vec<u64> {
    let mut times = Vec::new();
    for at in 1..=millis {
        harness.cluster.advance_clock(Duration::from_millis(1));
        harness.turn(edge, None);
        let sent = std::mem::take(&mut harness.edges[edge].2.sent);
        if sent.iter().any(|(_, _, frame)| frame.header.command() == command) {
            times.push(at);
        }
    }
    times
}

/// A pong in which `leader` claims to be the primary of `view`, newer than all its earlier frames.
fn leads(harness: &Harness, leader: u16, view: u64) -> Frame {
    let mut header = FrameHeader::new(Command::PongClient, CLUSTER, SHARD);
    (header.view, header.a, header.flags) = (view.into(), u64::from(leader).into(), 1.into());
    let mut frame = Frame { header, payload: None };
    let now = harness.cluster.now;
    frame.seal(replica(leader.into()), harness.edges[0].0, 1, now.wall.0 + now.mono.0);
    frame
}

/// Publishes; the request is lost.
fn publish_lost(harness: &mut Harness, ada: ConnectionId, id: u32) {
    let key = harness.key(id);
    let text = format!(r#"{{"id":{id},"publish":{{"room":"general","key":"{key}","body":"x"}}}}"#);
    harness.turn(0, Some(EdgeEvent::Frame { connection: ada, bytes: text.as_bytes() }));
    harness.edges[0].2.sent.clear();
}

#[test]
fn an_edge_searches_a_silent_shard_and_resends_once_it_finds_the_primary() {
    let mut harness = Harness::new();
    let ada = harness.client(0, 1, "ada");
    harness.pass(400);
    publish_lost(&mut harness, ada, 10);
    let renewals = |at: &u64| *at < 400;
    let asked: Vec<u64> =
        lost_send_times(&mut harness, 0, Command::PingClient, 400).into_iter().filter(renewals).collect();
    for at in [60, 70, 90, 130, 210, 290, 370] {
        assert!(asked.contains(&at), "{at} is not in {asked:?}");
    }
    assert!(asked.len() <= 8, "and once for the lease: {asked:?}");
    assert_eq!(lost_send_times(&mut harness, 0, Command::Request, 1_000), [0; 0], "not into the dark");
    harness.pass(3_000);
    assert_eq!(seqs(&harness.frames(ada)), [1]);
    publish_lost(&mut harness, ada, 11);
    assert!(
        lost_send_times(&mut harness, 0, Command::PingClient, 70).contains(&60),
        "no longer than at first"
    );
}

/// The primary answers only pings, so the edge resends with increasing backoff.
#[test]
fn resends_to_a_silent_primary_back_off() {
    let mut harness = Harness::new();
    let ada = harness.client(0, 1, "ada");
    publish_lost(&mut harness, ada, 10);
    let mut times = Vec::new();
    for at in 1..=1_500_u64 {
        harness.cluster.advance_clock(Duration::from_millis(1));
        harness.turn(0, None);
        let sent = std::mem::take(&mut harness.edges[0].2.sent);
        let of = |command| sent.iter().any(|(_, _, frame)| frame.header.command() == command);
        if of(Command::Request) {
            times.push(at);
        }
        if of(Command::PingClient) {
            harness.turn(0, Some(EdgeEvent::Received { from: replica(0), frame: leads(&harness, 0, 0) }));
        }
    }
    let waits: Vec<u64> = times.windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert!(waits.is_sorted() && waits.last() > Some(&400) && waits.len() < 6, "{times:?}");
}

#[test]
fn registration_retries_back_off() {
    let mut harness = Harness::new();
    harness.add_edge(503);
    harness.turn(2, None);
    harness.edges[2].2.sent.clear();
    assert_eq!(lost_send_times(&mut harness, 2, Command::Request, 2_000), [60, 180, 420, 900, 1_400, 1_900]);
    harness.pass(1_000);
    assert!(harness.edges[2].1.edge().unwrap().is_ready());
}

#[test]
fn h57_the_search_for_the_primary_backs_off_until_one_answers() {
    let mut harness = Harness::new();
    let ada = harness.client(0, 1, "ada");
    publish_lost(&mut harness, ada, 10);
    harness.turn(0, Some(EdgeEvent::PeerReset(replica(0))));
    let asked = lost_send_times(&mut harness, 0, Command::PingClient, 50);
    assert_eq!(asked[..3], [1, 10, 30], "at once, then as long as it takes");
    let frame = leads(&harness, 1, 1);
    harness.turn(0, Some(EdgeEvent::Received { from: replica(1), frame }));
    let sent = std::mem::take(&mut harness.edges[0].2.sent);
    let requests: Vec<_> =
        sent.iter().filter(|(_, _, frame)| frame.header.command() == Command::Request).collect();
    assert!(matches!(requests[..], [(_, to, _)] if *to == replica(1)), "at once, to who says so");
    assert_eq!(lost_send_times(&mut harness, 0, Command::PingClient, 40), [0; 0], "the search is over");
}
