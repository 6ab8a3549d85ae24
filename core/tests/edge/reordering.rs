//! Tests of an edge whose later requests, or their replies, overtake the first one.

use crate::support::gateway::Harness;
use tigerchat_core::io::EdgeEvent;
use tigerchat_core::types::ConnectionId;
use tigerchat_core::wire::frame::Command;

/// More publishes than fit in one request.
const PUBLISHES: u32 = 80;

/// A client's requests that the edge has sent and no replica has received yet.
fn in_flight() -> (Harness, ConnectionId) {
    let mut harness = Harness::new();
    let (ada, body) = (harness.client(0, 1, "ada"), "x".repeat(100));
    harness.pass(20);
    for number in 1..=PUBLISHES {
        let key = harness.key(number);
        let text =
            format!(r#"{{"id":{number},"publish":{{"room":"general","key":"{key}","body":"{body}"}}}}"#);
        harness.turn(0, Some(EdgeEvent::Frame { connection: ada, bytes: text.as_bytes() }));
    }
    let requests =
        harness.edges[0].2.sent.iter().filter(|(.., frame)| frame.header.command() == Command::Request);
    assert!(requests.count() >= 2);
    (harness, ada)
}

fn assert_answered_in_order(mut harness: Harness, ada: ConnectionId) {
    harness.pass(2_000);
    let frames = harness.frames(ada);
    for number in 1..=PUBLISHES {
        let ack = format!(r#"{{"id":{number},"publish":{{"seq":"{number}""#);
        assert!(frames.iter().any(|frame| frame.starts_with(&ack)), "{ack} in {frames:?}");
    }
}

#[test]
fn h50_a_request_that_overtook_another_is_executed_after_it() {
    let (mut harness, ada) = in_flight();
    harness.edges[0].2.sent.reverse();
    assert_answered_in_order(harness, ada);
}

#[test]
fn h46_reordered_replies_match_their_own_requests() {
    let (mut harness, ada) = in_flight();
    harness.cluster.wire.extend(harness.edges[0].2.sent.drain(..));
    harness.cluster.settle();
    harness.cluster.to_edge.reverse();
    assert_answered_in_order(harness, ada);
}
