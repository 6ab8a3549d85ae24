//! Checks that, after warm-up, commits through `Node::turn` do not allocate: decode, batch, log, flush,
//! acknowledge, execute, reply, feed. Allocations of the harness, its sockets and its disks are not counted.

#[allow(dead_code, reason = "other test programs use the rest")]
#[path = "../support/mod.rs"]
mod support;

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use support::cluster::Cluster;
use support::gateway::{World, seqs};
use tigerchat_core::io::EdgeEvent;

struct Counting;

thread_local! {
    static IN_TURN: Cell<bool> = const { Cell::new(false) };
    static ALLOCATIONS: Cell<u64> = const { Cell::new(0) };
}

// SAFETY: every call is handed to the system's allocator unchanged; the counters need no memory of their own.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if IN_TURN.get() {
            ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        }
        // SAFETY: the caller upholds the allocator's contract.
        unsafe { System.alloc(layout) }
    }
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the caller upholds the allocator's contract.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

#[test]
fn ten_thousand_commits_of_three_replicas_allocate_nothing() {
    // The log is long enough that no checkpoint, which may allocate, falls in the measured part.
    let mut cluster = Cluster::with_slots(3, 65_536).hearing_once();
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
    cluster.around_turn = |inside| IN_TURN.set(inside);
    for number in 6_001..=16_000 {
        tick(&mut cluster);
        let outcome = cluster.publish(number).expect("acknowledged");
        assert_eq!((outcome.error, outcome.seq), (None, number));
    }
    cluster.around_turn = |_| {};
    assert_eq!(cluster.view(0).checkpoint, 0);
    assert_eq!(ALLOCATIONS.get(), 0);
}

/// The full path: a JSON frame into the edge, the request, replication and execution on three replicas, the
/// reply and the feed, and the encoded acknowledgement and event out to the client.
#[test]
fn ten_thousand_publishes_through_edge_and_replicas_allocate_nothing() {
    let mut world = World::with_slots(65_536);
    let ada = world.client(0, 1, "ada");
    let publish = |world: &mut World, number: u32| {
        let key = world.key(number);
        let text = format!(
            r#"{{"id":9,"publish":{{"room":"general","key":"{key}","body":{{"text":"{number}"}}}}}}"#
        );
        world.turn(0, Some(EdgeEvent::Frame { connection: ada, bytes: text.as_bytes() }));
        world.settle();
        if number.is_multiple_of(4) {
            world.pass(1);
        }
        assert_eq!(seqs(&world.frames(ada)), [u64::from(number)], "acknowledged and delivered");
    };
    for number in 1..=6_000 {
        publish(&mut world, number);
    }
    world.around_turn = |inside| IN_TURN.set(inside);
    world.cluster.around_turn = |inside| IN_TURN.set(inside);
    for number in 6_001..=16_000 {
        publish(&mut world, number);
    }
    world.around_turn = |_| {};
    world.cluster.around_turn = |_| {};
    assert_eq!(world.cluster.view(0).checkpoint, 0);
    assert_eq!(ALLOCATIONS.get(), 0);
}
