//! Tests of the feed: executed ops reach edges at once, edges leave a hung or lagging replica, and clients
//! resume from their position if it is still valid.

use crate::support::cluster::replica;
use crate::support::gateway::{Harness, seqs};
use tigerchat_core::io::{EdgeEvent, Transport};
use tigerchat_core::types::ConnectionId;
use tigerchat_core::wire::frame::Command;

/// A long idle period between two feed frames must not count as a failure of the replica.
#[test]
fn h51_a_message_is_delivered_at_once_after_any_idle_time() {
    let mut harness = Harness::new();
    let (ada, bob) = (harness.client(0, 1, "ada"), harness.client(1, 2, "bob"));
    harness.cluster.crash(2);
    for number in 0..12 {
        harness.pass(1_450 + 137 * u64::from(number));
        let key = harness.key(number);
        harness.publish(0, ada, number + 10, &key, "x");
        harness.pass(5);
        assert_eq!(seqs(&harness.frames(bob)), [u64::from(number) + 1]);
    }
}

/// Edges follow replica 0 first. It hangs or is partitioned, and the other replicas report newer ops.
#[test]
fn h51_a_replica_that_lags_or_hangs_is_left_within_a_second() {
    for (hangs, phase) in (0..12).map(|nth| (nth % 2 == 0, nth * 130)) {
        let mut harness = Harness::new();
        let (ada, bob) = (harness.client(0, 1, "ada"), harness.client(1, 2, "bob"));
        assert_eq!(harness.cluster.transfer_leader(1), None);
        for number in 2..8 {
            harness.pass(300);
            let key = harness.key(number);
            harness.publish(0, ada, 10 + number, &key, "x");
        }
        // A backup learns of the commit with the next heartbeat.
        harness.pass(phase + 40);
        assert_eq!(seqs(&harness.frames(bob)), [1, 2, 3, 4, 5, 6]);
        if hangs {
            harness.cluster.crash(0);
        } else {
            harness.cluster.cut = vec![(replica(1), replica(0)), (replica(2), replica(0))];
        }
        let key = harness.key(1);
        harness.publish(0, ada, 10, &key, "x");
        harness.pass(1_200);
        assert_eq!(seqs(&harness.frames(bob)), [7], "hangs: {hangs}, {phase} ms later");
    }
}

#[test]
fn h53_a_cursor_of_another_epoch_or_beyond_the_head_gets_a_numbered_error() {
    let mut harness = Harness::new();
    let ada = harness.client(0, 1, "ada");
    let late = harness.open(1, 2, Transport::WebSocket);
    harness.send(1, late, r#"{"id":1,"connect":{"token":"demo:late"}}"#);
    harness.send(1, late, r#"{"id":2,"subscribe":{"room":"general","since":{"epoch":"999","seq":"0"}}}"#);
    harness.send(1, late, r#"{"id":3,"subscribe":{"room":"general","since":{"seq":"55"}}}"#);
    harness.send(1, late, r#"{"id":4,"subscribe":{"room":"nowhere"}}"#);
    harness.pass(5);
    let frames = harness.frames(late);
    for (id, code) in [(2, 14002), (3, 14003), (4, 13001)] {
        let error = format!(r#"{{"id":{id},"error":{{"code":{code}"#);
        assert!(frames.iter().any(|frame| frame.starts_with(&error)), "{error} in {frames:?}");
    }
    let _ = ada;
}

/// The rooms of a restored cluster continue from an earlier head with the same epochs.
#[test]
fn h53_positions_of_another_cluster_are_refused_when_the_client_connects() {
    let mut harness = Harness::new();
    let connect = |harness: &mut Harness, id: u64, with: &str| {
        let client = harness.open(0, id, Transport::WebSocket);
        harness.send(0, client, &format!(r#"{{"id":1,"connect":{{"token":"demo:ada"{with}}}}}"#));
        harness.send(0, client, r#"{"id":2,"room_open":{"room":"general"}}"#);
        harness.pass(20);
        harness.frames(client)
    };
    let first = connect(&mut harness, 1, "")[0].clone();
    let (_, cluster) = first.split_once(r#""cluster":""#).expect("it is told");
    let cluster = &cluster[..32];
    let other = connect(&mut harness, 2, r#","floor":"9001","cluster":"000000000000000000000000000000ff""#);
    assert!(other[0].starts_with(r#"{"id":1,"error":{"code":14008,"#), "{other:?}");
    assert!(other[1].starts_with(r#"{"id":2,"error":{"code":10"#), "it is not connected: {other:?}");
    let same = connect(&mut harness, 3, &format!(r#","floor":"1","cluster":"{cluster}""#));
    assert!(same[0].starts_with(r#"{"id":1,"connect":"#), "{same:?}");
    let wrong = connect(&mut harness, 4, r#","cluster":"here""#);
    assert!(wrong[0].starts_with(r#"{"id":1,"error":{"code":10"#), "{wrong:?}");
}

/// A room's first page arrives late, after the client has joined another room.
#[test]
fn a_line_client_sends_to_the_room_joined_last() {
    let mut harness = Harness::new();
    let bob = harness.client(1, 2, "bob");
    let ada = harness.open(0, 1, Transport::Line);
    harness.send(0, ada, "login demo:ada");
    harness.cluster.lost = vec![Command::Answer];
    harness.send(0, ada, "join elsewhere");
    harness.pass(5);
    harness.cluster.lost.clear();
    harness.send(0, ada, "join general");
    harness.pass(1_000);
    let lines = harness.lines(ada).join("\n");
    assert!(lines.contains("elsewhere") && lines.contains("general"), "{lines}");
    harness.send(0, ada, "send Hello");
    harness.pass(20);
    assert_eq!(seqs(&harness.frames(bob)), [1]);
}

/// Each HTTP command has its own connection, and the backups of an idle shard learn of a commit only with the
/// next heartbeat.
#[test]
fn a_message_just_published_over_http_can_be_erased() {
    let mut harness = Harness::new();
    harness.client(0, 1, "ada");
    for number in 1..=6 {
        let (key, of_erasure) = (harness.key(number), harness.key(100 + number));
        let mut ask = |id: u64, what: &str| {
            let (connection, token) = (ConnectionId(id), Some(&b"demo:bob"[..]));
            let edge = number as usize % 2;
            harness.turn(edge, Some(EdgeEvent::Opened { connection, transport: Transport::Http, token }));
            harness.send(edge, connection, what);
            for _ in 0..50 {
                if harness.read.contains_key(&connection) {
                    break;
                }
                harness.pass(1);
            }
            harness.lines(connection).join("")
        };
        let publish = format!(r#"{{"id":1,"publish":{{"room":"general","key":"{key}","body":1}}}}"#);
        let seq = 2 * number - 1;
        let output = ask(10 * u64::from(number), &publish);
        assert!(output.contains(&format!(r#""seq":"{seq}""#)), "{output}");
        let erase = format!(r#"{{"id":1,"erase":{{"room":"general","key":"{of_erasure}","seq":"{seq}"}}}}"#);
        let erased = ask(10 * u64::from(number) + 1, &erase);
        assert!(erased.contains(r#""erase":{"#), "{erased}");
    }
}

/// Some JSON encoders escape every non-ASCII character, and some ASCII ones.
#[test]
fn a_token_may_be_written_with_escapes() {
    let mut harness = Harness::new();
    let client = harness.open(0, 1, Transport::WebSocket);
    harness.send(0, client, r#"{"id":1,"connect":{"token":"demo\u003aJ\u00f6rg"}}"#);
    let frames = harness.frames(client);
    assert!(frames[0].contains(r#""user":"Jörg""#), "{frames:?}");
}
