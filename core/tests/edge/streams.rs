//! Connections that follow one room, and HTTP requests with several commands.

use std::time::Duration;

use serde_json::json;
use tigerchat_core::edge::{Encoding, Record};
use tigerchat_core::io::{CloseCode, EdgeEvent, Transport};
use tigerchat_core::types::ConnectionId;

use crate::support::gateway::Harness;

fn stream(harness: &mut Harness, id: u64, encoding: Encoding, room: &str) -> ConnectionId {
    let connection = ConnectionId(id);
    harness.edge(0).set_client_encoding(connection, encoding);
    let subscribe = json!({"id": 2, "subscribe": {"room": room}}).to_string();
    let frames = [br#"{"id":1,"connect":{"token":"demo:bob"}}"#, subscribe.as_bytes()];
    let opened = EdgeEvent::Opened { connection, transport: Transport::WebSocket, token: None };
    harness.turn(0, [opened].into_iter().chain(frames.map(|bytes| EdgeEvent::Frame { connection, bytes })));
    harness.pass(10);
    connection
}

#[test]
fn an_entry_is_encoded_once_for_all_streams_of_an_encoding() {
    let mut harness = Harness::new();
    let mut ada = harness.user(1, "ada");
    ada.ok(&mut harness, "room_open", json!({"room": "r"}));
    let encodings =
        [Encoding::EventStream, Encoding::ProtobufStream, Encoding::EventStream, Encoding::ProtobufStream];
    let streams: Vec<_> =
        (1..).zip(encodings).map(|(id, encoding)| stream(&mut harness, id, encoding, "r")).collect();
    streams.iter().for_each(|stream| harness.stop_reading(0, *stream));
    ada.send(&mut harness, "r", "text");
    harness.pass(5);
    let buffers: Vec<_> =
        streams.iter().map(|stream| harness.edges[0].2.unread[stream][0].as_ptr()).collect();
    assert!(buffers[..2] == buffers[2..] && buffers[0] != buffers[1]);
}

#[test]
fn a_silent_stream_stays_open_and_one_without_a_subscription_is_closed() {
    let mut harness = Harness::new();
    harness.user(1, "ada").ok(&mut harness, "room_open", json!({"room": "r"}));
    let (kept, refused) = (
        stream(&mut harness, 1, Encoding::EventStream, "r"),
        stream(&mut harness, 2, Encoding::ProtobufStream, "none"),
    );
    harness.pass_in_steps(1_200, Duration::from_millis(50));
    assert_eq!(harness.closed(0), [(refused, CloseCode::DONE)]);
    assert!(harness.read[&kept].ends_with(b":\n\n"));
    let (error, rest) = Record::split(Record::split(&harness.read[&refused]).unwrap().1).unwrap();
    assert!(
        error.is_error && rest.is_empty() && error.payload.starts_with(br#"{"id":2,"error":{"code":13001"#)
    );
}

#[test]
fn a_request_with_several_commands_ends_with_its_last_reply() {
    let mut harness = Harness::new();
    harness.user(1, "ada").ok(&mut harness, "room_open", json!({"room": "r"}));
    let (connection, token) = (ConnectionId(1), Some(&b"demo:ada"[..]));
    harness.edge(0).set_client_commands(connection, 3);
    harness.turn(0, [EdgeEvent::Opened { connection, transport: Transport::Http, token }]);
    let publish = |id: u32| json!({"id": id, "publish": {"room": "r", "body": 0}}).to_string();
    harness.pipe(0, connection, &[publish(1), r#"{"id":2,"publish":{}}"#.into(), publish(3)]);
    harness.pass(10);
    let starts: Vec<_> = harness.lines(connection).iter().map(|line| line[..14].to_owned()).collect();
    assert_eq!(starts, [r#"{"id":2,"error"#, r#"{"id":1,"publi"#, r#"{"id":3,"publi"#]);
    assert_eq!(harness.closed(0), [(connection, CloseCode::DONE)]);
}

#[test]
fn a_binary_request_gets_a_binary_reply_and_an_error_as_json() {
    let mut harness = Harness::new();
    let (connection, token) = (ConnectionId(1), Some(&b"demo:ada"[..]));
    harness.edge(0).set_client_encoding(connection, Encoding::Protobuf);
    harness.edge(0).set_client_commands(connection, 2);
    harness.turn(0, [EdgeEvent::Opened { connection, transport: Transport::Http, token }]);
    let (whoami, no_method): (&[u8], &[u8]) = (b"\x08\x01\x92\x01\x00", b"\x08\x02");
    harness.pipe(0, connection, &[whoami, no_method]);
    let (reply, rest) = Record::split(&harness.read[&connection]).unwrap();
    assert_eq!(
        reply,
        Record { is_error: false, payload: b"\x08\x01\x92\x01\x0a\x0a\x03ada\x18\x01\x2a\x01*" }
    );
    let (error, _) = Record::split(rest).unwrap();
    assert!(error.is_error && error.payload.starts_with(br#"{"id":2,"error":{"code":10002"#));
}
