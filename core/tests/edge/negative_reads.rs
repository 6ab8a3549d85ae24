//! Tests of reads that a replica answers with "no such room" or "no such position".

use crate::support::cluster::{Cluster, replica};
use crate::support::gateway::Harness;
use serde_json::json;
use tigerchat_core::io::Transport;
use tigerchat_core::types::ConnectionId;

fn connect(harness: &mut Harness, id: u64) -> ConnectionId {
    let connection = harness.open(1, id, Transport::WebSocket);
    harness.ask(1, connection, r#"{"id":1,"connect":{"token":"demo:bob"}}"#);
    connection
}

#[test]
fn h48_a_lagging_replica_does_not_deny_a_room_or_a_position_that_exists() {
    let mut harness = Harness::new();
    let ada = harness.client(0, 1, "ada");
    // Edge 1 cannot reach the primary, so it reads from replica 1.
    let edge = harness.edges[1].0;
    harness.cluster.cut.extend([(edge, replica(0)), (replica(0), edge)]);
    harness.pass(2_500);
    harness.cluster.cut = vec![(replica(0), replica(1))];
    harness.ask(0, ada, r#"{"id":2,"room_open":{"room":"new"}}"#);
    (1..=3).for_each(|number| harness.publish(0, ada, 9, &harness.key(number), "x"));
    assert!(harness.cluster.view(1).commit < harness.cluster.view(0).commit);
    let commands = [
        ("subscribe", r#""room":"new""#),
        ("history", r#""room":"new""#),
        ("presence", r#""room":"new""#),
        ("history", r#""room":"general","from":"3""#),
        ("history", r#""room":"general","thread":"3""#),
        ("subscribe", r#""room":"general","since":{"seq":"3"}"#),
    ];
    let clients: Vec<_> = (10..16).map(|id| connect(&mut harness, id)).collect();
    for (client, (method, members)) in clients.iter().zip(commands) {
        harness.send(1, *client, &format!(r#"{{"id":2,"{method}":{{{members}}}}}"#));
    }
    assert!(clients.iter().all(|client| harness.frames(*client).is_empty()), "all wait for the replica");
    harness.cluster.cut.clear();
    harness.pass(400);
    for (client, (method, _)) in clients.iter().zip(commands) {
        let frames = harness.frames(*client);
        assert!(frames[0].starts_with(&format!(r#"{{"id":2,"{method}":"#)), "{frames:?}");
    }
}

#[test]
fn h48_a_replica_that_still_has_an_earlier_room_of_the_name_does_not_end_a_resume() {
    let mut harness = Harness::on(Cluster::new(3).upgraded());
    let (mut server, room) = (harness.user(0, "server"), json!({"room": "again"}));
    server.ok(&mut harness, "room_open", room.clone());
    let edge = harness.edges[1].0;
    harness.cluster.cut.extend([(edge, replica(0)), (replica(0), edge)]);
    harness.pass(2_500);
    let mut bob = harness.user(1, "bob");
    harness.cluster.cut = vec![(replica(0), replica(1))];
    server.ok(&mut harness, "room_delete", room.clone());
    let epoch = server.ok(&mut harness, "room_open", room.clone())["epoch"].take();
    assert_ne!(bob.ok(&mut harness, "history", room.clone())["epoch"], epoch, "its replica is behind");

    let info = connect(&mut harness, 1);
    harness.send(1, info, &json!({"id": 2, "room_info": {"room": "again", "epoch": epoch}}).to_string());
    let resume = |epoch| json!({"room": "again", "since": {"seq": 0, "epoch": epoch}});
    harness.send(1, bob.connection, &json!({"id": 2, "subscribe": resume(epoch)}).to_string());
    harness.cluster.cut.clear();
    harness.pass(400);
    let frames = harness.frames(bob.connection);
    assert!(frames[0].starts_with(r#"{"id":2,"subscribe":"#), "{frames:?}");
    assert!(harness.frames(info)[0].starts_with(r#"{"id":2,"room_info":"#));
    bob.ok(&mut harness, "unsubscribe", room);
    assert_eq!(bob.error(&mut harness, "subscribe", resume(json!(9_999))), "epoch_mismatch");
}

#[test]
fn reads_right_behind_room_open_see_the_room() {
    let mut harness = Harness::new();
    let bob = connect(&mut harness, 1);
    let frames = [
        r#"{"id":2,"room_open":{"room":"new"}}"#,
        r#"{"id":3,"subscribe":{"room":"new"}}"#,
        r#"{"id":4,"history":{"room":"new"}}"#,
        r#"{"id":5,"history":{"room":"new","consistency":"linearizable"}}"#,
        r#"{"id":6,"presence":{"room":"new"}}"#,
    ];
    // The reads overtake the request, whose first copy is lost.
    harness.cluster.lost.push(tigerchat_core::wire::frame::Command::Request);
    harness.pipe(1, bob, &frames);
    harness.cluster.lost.clear();
    harness.pass(300);
    let mut replies = harness.frames(bob);
    replies.retain(|frame| frame.starts_with(r#"{"id""#));
    assert!(replies.len() == 5 && !replies.concat().contains("error"), "{replies:?}");
}

#[test]
fn hundreds_of_reads_of_a_missing_room_are_all_refused_without_a_retry() {
    let mut harness = Harness::new();
    let clients: Vec<_> = (10..40).map(|id| connect(&mut harness, id)).collect();
    let bytes = br#"{"id":2,"history":{"room":"nowhere"}}"#;
    let reads = clients.iter().flat_map(|client| [*client; 10]);
    harness.turn(1, reads.map(|connection| tigerchat_core::io::EdgeEvent::Frame { connection, bytes }));
    harness.pass(5);
    for client in clients {
        assert_eq!(harness.frames(client).concat().matches("13001").count(), 10);
    }
}

#[test]
fn without_a_quorum_a_missing_room_is_a_temporary_error() {
    let mut harness = Harness::new();
    let bob = connect(&mut harness, 1);
    (1..3).for_each(|replica| harness.cluster.crash(replica));
    harness.send(1, bob, r#"{"id":2,"history":{"room":"nowhere"}}"#);
    harness.pass_in_steps(105, std::time::Duration::from_millis(100));
    assert!(harness.frames(bob).concat().starts_with(r#"{"id":2,"error":{"code":12003,"#));
}
