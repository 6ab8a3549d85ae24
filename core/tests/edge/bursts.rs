//! Tests of the fan-out of several messages of one op.

use tigerchat_core::edge::EdgeLimits;
use tigerchat_core::io::Transport;
use tigerchat_core::types::ConnectionId;

use crate::support::gateway::{World, limits, seqs};

/// A burst is at most a quarter of the send queue.
fn world() -> World {
    let mut world = World::new();
    world.edge(1).set_limits(EdgeLimits { send_queue: 16 * 1024, ..limits() });
    world
}

fn publish(id: u32, room: &str, more: &str) -> String {
    format!(r#"{{"id":{id},"publish":{{"room":"{room}","body":"m{id}"{more}}}}}"#)
}

fn follower(world: &mut World, id: u64, subscribe: &str) -> ConnectionId {
    let connection = world.open(1, id, Transport::WebSocket);
    world.say(1, connection, &format!(r#"{{"id":1,"connect":{{"token":"demo:user{id}"}}}}"#));
    world.say(1, connection, &format!(r#"{{"id":2,"subscribe":{subscribe}}}"#));
    world.pass(5);
    connection
}

fn events(world: &mut World, connection: ConnectionId) -> Vec<String> {
    world.frames(connection).into_iter().filter(|frame| frame.contains(r#""event":"#)).collect()
}

#[test]
fn a_burst_takes_one_buffer_and_has_the_frames_that_history_gives() {
    let mut world = world();
    let (ada, bob) = (world.client(0, 1, "ada"), world.client(1, 2, "bob"));
    world.pass(200);
    world.frames(bob);
    world.stop_reading(1, bob);
    world.pipe(0, ada, &(10..14).map(|id| publish(id, "general", "")).collect::<Vec<_>>());
    assert_eq!(world.unread_buffers(1, bob), 1);
    let live = events(&mut world, bob);
    let late = follower(&mut world, 3, r#"{"room":"general","since":{"seq":"0"}}"#);
    assert_eq!(seqs(&live), [1, 2, 3, 4]);
    assert_eq!(live, events(&mut world, late));
}

#[test]
fn h52_other_rooms_and_threads_split_a_burst_and_each_subscriber_gets_its_own_messages_once() {
    let mut world = world();
    let ada = world.client(0, 1, "ada");
    world.say(0, ada, r#"{"id":4,"room_open":{"room":"other"}}"#);
    world.say(0, ada, &publish(5, "general", ""));
    let all = follower(&mut world, 2, r#"{"room":"general"}"#);
    let thread = follower(&mut world, 3, r#"{"room":"general","thread":"1"}"#);
    let other = follower(&mut world, 4, r#"{"room":"other"}"#);
    let reply = r#","parent":"1""#;
    let messages = [
        ("general", ""),
        ("general", reply),
        ("other", ""),
        ("other", ""),
        ("general", reply),
        ("general", ""),
    ];
    let frames: Vec<String> =
        (10..).zip(messages).map(|(id, (room, more))| publish(id, room, more)).collect();
    world.pipe(0, ada, &frames);
    let received = [all, thread, other].map(|connection| seqs(&world.frames(connection)));
    assert_eq!(received, [vec![2, 3, 4, 5], vec![3, 4], vec![1, 2]]);
    assert_eq!((world.edge(1).stats().deliveries, world.edge(1).stats().lagged), (8, 0));
}
