//! Tests of reads that a replica answers with "no such room" or "no such position".

use crate::support::cluster::{Cluster, replica};
use crate::support::gateway::World;
use serde_json::json;
use tigerchat_core::io::Transport;
use tigerchat_core::types::ConnectionId;

fn connect(world: &mut World, id: u64) -> ConnectionId {
    let connection = world.open(1, id, Transport::WebSocket);
    world.ask(1, connection, r#"{"id":1,"connect":{"token":"demo:bob"}}"#);
    connection
}

#[test]
fn h48_a_lagging_replica_does_not_deny_a_room_or_a_position_that_exists() {
    let mut world = World::new();
    let ada = world.client(0, 1, "ada");
    // Edge 1 cannot reach the primary, so it reads from replica 1.
    let edge = world.edges[1].0;
    world.cluster.cut.extend([(edge, replica(0)), (replica(0), edge)]);
    world.pass(2_500);
    world.cluster.cut = vec![(replica(0), replica(1))];
    world.ask(0, ada, r#"{"id":2,"room_open":{"room":"new"}}"#);
    (1..=3).for_each(|number| world.publish(0, ada, 9, &world.key(number), "x"));
    assert!(world.cluster.view(1).commit < world.cluster.view(0).commit);
    let commands = [
        ("subscribe", r#""room":"new""#),
        ("history", r#""room":"new""#),
        ("presence", r#""room":"new""#),
        ("history", r#""room":"general","from":"3""#),
        ("history", r#""room":"general","thread":"3""#),
        ("subscribe", r#""room":"general","since":{"seq":"3"}"#),
    ];
    let clients: Vec<_> = (10..16).map(|id| connect(&mut world, id)).collect();
    for (client, (method, members)) in clients.iter().zip(commands) {
        world.say(1, *client, &format!(r#"{{"id":2,"{method}":{{{members}}}}}"#));
    }
    assert!(clients.iter().all(|client| world.frames(*client).is_empty()), "all wait for the replica");
    world.cluster.cut.clear();
    world.pass(400);
    for (client, (method, _)) in clients.iter().zip(commands) {
        let frames = world.frames(*client);
        assert!(frames[0].starts_with(&format!(r#"{{"id":2,"{method}":"#)), "{frames:?}");
    }
}

#[test]
fn h48_a_replica_that_still_has_an_earlier_room_of_the_name_does_not_end_a_resume() {
    let mut world = World::on(Cluster::new(3).upgraded());
    let (mut server, room) = (world.user(0, "server"), json!({"room": "again"}));
    server.ok(&mut world, "room_open", room.clone());
    let edge = world.edges[1].0;
    world.cluster.cut.extend([(edge, replica(0)), (replica(0), edge)]);
    world.pass(2_500);
    let mut bob = world.user(1, "bob");
    world.cluster.cut = vec![(replica(0), replica(1))];
    server.ok(&mut world, "room_delete", room.clone());
    let epoch = server.ok(&mut world, "room_open", room.clone())["epoch"].take();
    assert_ne!(bob.ok(&mut world, "history", room.clone())["epoch"], epoch, "its replica is behind");

    let resume = |epoch| json!({"room": "again", "since": {"seq": 0, "epoch": epoch}});
    world.say(1, bob.connection, &json!({"id": 2, "subscribe": resume(epoch)}).to_string());
    world.cluster.cut.clear();
    world.pass(400);
    let frames = world.frames(bob.connection);
    assert!(frames[0].starts_with(r#"{"id":2,"subscribe":"#), "{frames:?}");
    bob.ok(&mut world, "unsubscribe", room);
    assert_eq!(bob.error(&mut world, "subscribe", resume(json!(9_999))), "epoch_mismatch");
}

#[test]
fn reads_right_behind_room_open_see_the_room() {
    let mut world = World::new();
    let bob = connect(&mut world, 1);
    let frames = [
        r#"{"id":2,"room_open":{"room":"new"}}"#,
        r#"{"id":3,"subscribe":{"room":"new"}}"#,
        r#"{"id":4,"history":{"room":"new"}}"#,
        r#"{"id":5,"history":{"room":"new","consistency":"linearizable"}}"#,
        r#"{"id":6,"presence":{"room":"new"}}"#,
    ];
    // The reads overtake the request, whose first copy is lost.
    world.cluster.lost.push(tigerchat_core::wire::frame::Command::Request);
    world.pipe(1, bob, &frames);
    world.cluster.lost.clear();
    world.pass(300);
    let mut replies = world.frames(bob);
    replies.retain(|frame| frame.starts_with(r#"{"id""#));
    assert!(replies.len() == 5 && !replies.concat().contains("error"), "{replies:?}");
}

#[test]
fn hundreds_of_reads_of_a_missing_room_are_all_refused_without_a_retry() {
    let mut world = World::new();
    let clients: Vec<_> = (10..40).map(|id| connect(&mut world, id)).collect();
    let bytes = br#"{"id":2,"history":{"room":"nowhere"}}"#;
    let reads = clients.iter().flat_map(|client| [*client; 10]);
    world.turn(1, reads.map(|connection| tigerchat_core::io::EdgeEvent::Frame { connection, bytes }));
    world.pass(5);
    for client in clients {
        assert_eq!(world.frames(client).concat().matches("13001").count(), 10);
    }
}

#[test]
fn without_a_quorum_a_missing_room_is_a_temporary_error() {
    let mut world = World::new();
    let bob = connect(&mut world, 1);
    (1..3).for_each(|replica| world.cluster.crash(replica));
    world.say(1, bob, r#"{"id":2,"history":{"room":"nowhere"}}"#);
    world.pass_in_steps(105, std::time::Duration::from_millis(100));
    assert!(world.frames(bob).concat().starts_with(r#"{"id":2,"error":{"code":12003,"#));
}
