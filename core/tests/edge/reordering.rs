//! Tests of an edge whose later requests, or their replies, overtake the first one.

use crate::support::gateway::World;
use tigerchat_core::io::EdgeEvent;
use tigerchat_core::types::ConnectionId;
use tigerchat_core::wire::frame::Command;

/// More publishes than fit in one request.
const PUBLISHES: u32 = 80;

/// A client's requests that the edge has sent and no replica has received yet.
fn under_way() -> (World, ConnectionId) {
    let mut world = World::new();
    let (ada, body) = (world.client(0, 1, "ada"), "x".repeat(100));
    world.pass(20);
    for number in 1..=PUBLISHES {
        let key = world.key(number);
        let text =
            format!(r#"{{"id":{number},"publish":{{"room":"general","key":"{key}","body":"{body}"}}}}"#);
        world.turn(0, Some(EdgeEvent::Frame { connection: ada, bytes: text.as_bytes() }));
    }
    let requests =
        world.edges[0].2.sent.iter().filter(|(.., frame)| frame.header.command() == Command::Request);
    assert!(requests.count() >= 2);
    (world, ada)
}

fn must_be_answered_in_order(mut world: World, ada: ConnectionId) {
    world.pass(2_000);
    let frames = world.frames(ada);
    for number in 1..=PUBLISHES {
        let ack = format!(r#"{{"id":{number},"publish":{{"seq":"{number}""#);
        assert!(frames.iter().any(|frame| frame.starts_with(&ack)), "{ack} in {frames:?}");
    }
}

#[test]
fn h50_a_request_that_overtook_another_is_executed_after_it() {
    let (mut world, ada) = under_way();
    world.edges[0].2.sent.reverse();
    must_be_answered_in_order(world, ada);
}

#[test]
fn h46_reordered_replies_match_their_own_requests() {
    let (mut world, ada) = under_way();
    world.cluster.wire.extend(world.edges[0].2.sent.drain(..));
    world.cluster.settle();
    world.cluster.to_edge.reverse();
    must_be_answered_in_order(world, ada);
}
