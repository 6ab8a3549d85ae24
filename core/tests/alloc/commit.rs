//! Checks that, after warm-up, commits through `Node::turn` do not allocate: decode, batch, log, flush,
//! acknowledge, execute, reply, feed. Allocations of the harness, its sockets and its disks are not counted.

use std::cell::Cell;

use tigerchat_core::io::EdgeEvent;

use crate::ALLOCATIONS;
use crate::support::cluster::Cluster;
use crate::support::gateway::{Harness, seqs};

thread_local! {
    static IN_TURNS: Cell<u64> = const { Cell::new(0) };
}

/// Called before and after each turn. Adds the allocations in between to `IN_TURNS`.
fn count_turn(begins: bool) {
    let since_last_call = ALLOCATIONS.take();
    if !begins {
        IN_TURNS.set(IN_TURNS.get() + since_last_call);
    }
}

#[test]
fn ten_thousand_commits_of_three_replicas_allocate_nothing() {
    // The log is long enough that no checkpoint, which may allocate, falls in the measured part.
    let mut cluster = Cluster::with_slots(3, 65_536).rejecting_replays();
    cluster.pass(std::time::Duration::from_millis(50));
    cluster.register();
    cluster.open_room();
    let tick = |cluster: &mut Cluster| {
        cluster.now.mono.0 += 1_000_000;
        cluster.now.wall.0 += 1_000_000;
        cluster.ping();
    };
    for number in 1..=6_000 {
        tick(&mut cluster);
        cluster.publish(number).expect("acknowledged");
    }
    cluster.around_turn = count_turn;
    for number in 6_001..=16_000 {
        tick(&mut cluster);
        let outcome = cluster.publish(number).expect("acknowledged");
        assert_eq!((outcome.error, outcome.seq), (None, number));
    }
    cluster.around_turn = |_| {};
    assert_eq!(cluster.view(0).checkpoint, 0);
    assert_eq!(IN_TURNS.take(), 0);
}

/// The full path: a JSON frame into the edge, the request, replication and execution on three replicas, the
/// reply and the feed, and the encoded acknowledgement and event out to the client.
#[test]
fn ten_thousand_publishes_through_edge_and_replicas_allocate_nothing() {
    let mut harness = Harness::with_slots(65_536);
    let ada = harness.client(0, 1, "ada");
    let publish = |harness: &mut Harness, number: u32| {
        let key = harness.key(number);
        let text = format!(
            r#"{{"id":9,"publish":{{"room":"general","key":"{key}","body":{{"text":"{number}"}}}}}}"#
        );
        harness.turn(0, Some(EdgeEvent::Frame { connection: ada, bytes: text.as_bytes() }));
        harness.settle();
        if number.is_multiple_of(4) {
            harness.pass(1);
        }
        assert_eq!(seqs(&harness.frames(ada)), [u64::from(number)], "acknowledged and delivered");
    };
    for number in 1..=6_000 {
        publish(&mut harness, number);
    }
    harness.around_turn = count_turn;
    harness.cluster.around_turn = count_turn;
    for number in 6_001..=16_000 {
        publish(&mut harness, number);
    }
    harness.around_turn = |_| {};
    harness.cluster.around_turn = |_| {};
    assert_eq!(harness.cluster.view(0).checkpoint, 0);
    assert_eq!(IN_TURNS.take(), 0);
}
