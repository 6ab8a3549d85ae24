//! An edge with few descriptors: clients take no more than their share, so replicas that come back are found again.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::support::process::{key, wait_until};
use crate::support::shard::Shard;
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
use serde_json::json;
use tungstenite::{Message, WebSocket};

const OPEN_FILES: u32 = 64;

/// Whether a publish with this key succeeds. The caller retries after an error.
fn publishes(client: &mut WebSocket<TcpStream>, number: u64) -> bool {
    let command = json!({"id": 2, "publish": {"room": "general", "key": key(number), "body": number}});
    client.send(Message::text(command.to_string())).expect("it reads");
    loop {
        match client.read().expect("it is open") {
            Message::Text(text) if text.contains("\"id\":2") => return text.contains("\"seq\""),
            _ => {}
        }
    }
}

/// A client that connects and stays.
fn guest(at: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(at).unwrap();
    // A refused connection may be closed already.
    let _ = stream.write_all(
        b"GET /v1/ws HTTP/1.1\r\nHost: a\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
          Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n",
    );
    stream
}

#[test]
fn an_edge_that_is_full_of_clients_finds_its_replicas_again() {
    let mut shard = Shard::formatted("descriptors");
    (0..3).for_each(|replica| shard.begin(replica));
    shard.start_edge_within(OPEN_FILES);
    shard.open_room();
    let at = shard.edge.as_ref().expect("started").0;
    let stream = TcpStream::connect(at).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let (mut ada, _) = tungstenite::client(format!("ws://{at}/v1/ws"), stream).expect("a door");
    let connect = json!({"id": 1, "connect": {"token": shard.token}});
    ada.send(Message::text(connect.to_string())).unwrap();
    assert!(publishes(&mut ada, 1));

    // More clients than it can hold, with more waiting whenever a socket becomes free.
    let mut crowd: Vec<TcpStream> = (0..2 * OPEN_FILES).map(|_| guest(at)).collect();
    for replica in 0..3 {
        shard.replicas[replica] = None;
        crowd.extend((0..8).map(|_| guest(at)));
        shard.begin(replica);
        let number = 2 + replica as u64;
        wait_until("the edge serves who is there", || publishes(&mut ada, number));
    }

    // Once they leave, other clients are accepted, including those that were waiting.
    drop(crowd);
    wait_until("somebody else is let in", || shard.rpc(&json!({"id": 1, "whoami": {}})).is_some());
}

#[test]
fn a_waiting_client_is_accepted_as_soon_as_a_descriptor_is_free() {
    let mut shard = Shard::start("late");
    shard.open_room();
    let (at, edge) = shard.edge.take().expect("started");
    let limit = |current| {
        let limit = Rlimit { current, maximum: getrlimit(Resource::Nofile).maximum };
        prlimit(Some(Pid::from_child(&edge.0)), Resource::Nofile, limit).unwrap()
    };
    let before = limit(Some(1));
    let mut client = TcpStream::connect(at).unwrap();
    client.write_all(b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n").unwrap();
    client.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
    let mut answer = [0; 12];
    client.read_exact(&mut answer).expect_err("it is not let in");
    limit(before.current);
    // No further connection arrives to trigger a readiness event.
    client.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    client.read_exact(&mut answer).expect("it is let in");
    assert_eq!(&answer, b"HTTP/1.1 200");
}
