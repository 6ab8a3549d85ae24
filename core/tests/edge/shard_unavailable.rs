//! Tests of the errors that clients get when the shard does not answer, or has lower limits than their edge.

use std::time::Duration;

use crate::support::gateway::{Harness, limits};
use tigerchat_core::edge::EdgeLimits;

/// A client never waits indefinitely: without a quorum it gets `outcome_unknown`, and may retry with its key.
#[test]
fn h47_without_a_quorum_clients_get_an_unknown_outcome() {
    let mut harness = Harness::new();
    let (ada, bob) = (harness.client(0, 1, "ada"), harness.client(1, 2, "bob"));
    (1..3).for_each(|at| harness.cluster.crash(at));
    let (key, other) = (harness.key(1), harness.key(2));
    harness.publish(0, ada, 10, &key, "x");
    harness.pass(3_000);
    harness.publish(0, ada, 11, &other, "y");
    let is_answered = |frame: &String| frame.starts_with(r#"{"id":1"#);
    assert!(!harness.frames(ada).iter().any(is_answered), "a failover may take so long");
    harness.pass(5_000);
    assert!(!harness.edges[0].1.edge().unwrap().is_ready());
    harness.pass(4_000);
    let reported = |id: u32| format!(r#"{{"id":{id},"error":{{"code":12002"#);
    let frames = harness.frames(ada);
    assert!(frames.iter().any(|frame| frame.starts_with(&reported(10))), "{frames:?}");
    harness.pass(4_000);
    assert!(harness.frames(ada).iter().any(|frame| frame.starts_with(&reported(11))));
    harness.publish(0, ada, 12, &key, "x");
    (1..3).for_each(|at| harness.cluster.start(at));
    harness.pass(3_000);
    let frames = harness.frames(ada);
    assert!(frames.iter().any(|frame| frame.starts_with(r#"{"id":12,"publish":{"seq":"1""#)), "{frames:?}");
    assert_eq!(crate::support::gateway::seqs(&harness.frames(bob)), [1, 2], "each once");
    assert!(harness.edges[0].1.edge().unwrap().is_ready());
}

/// An edge configured for larger entries than the shard's would send requests that are never accepted.
#[test]
fn h49_an_edge_adopts_the_size_limits_of_its_shard() {
    let mut harness = Harness::new();
    let layout = harness.cluster.config.layout;
    let large = EdgeLimits { window: 8, ..EdgeLimits::for_shard(8 * layout.entry_max(), 8) };
    harness.add_edge_with(503, EdgeLimits { send_queue: limits().send_queue, ..large });
    let ada = harness.open(2, 1, tigerchat_core::io::Transport::WebSocket);
    harness.send(2, ada, r#"{"id":1,"connect":{"token":"demo:ada"}}"#);
    harness.send(2, ada, r#"{"id":2,"room_open":{"room":"general"}}"#);
    harness.pass(500);
    let text = "x".repeat(700);
    for id in 10..110 {
        let key = harness.key(id);
        let publish =
            format!(r#"{{"id":{id},"publish":{{"room":"general","key":"{key}","body":"{text}"}}}}"#);
        let event = tigerchat_core::io::EdgeEvent::Frame { connection: ada, bytes: publish.as_bytes() };
        harness.turn(2, Some(event));
    }
    harness.pass(Duration::from_secs(2).as_millis() as u64);
    let frames = harness.frames(ada);
    let acks = frames.iter().filter(|frame| frame.contains(r#""publish":{"seq""#)).count();
    let refused = frames.iter().filter(|frame| frame.contains(r#""error":{"code":11004"#)).count();
    assert_eq!(acks + refused, 100, "{acks} and {refused}");
    assert!(acks > 50, "{acks}");
}
