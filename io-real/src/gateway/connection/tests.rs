//! Tests of the gateway over loopback sockets: what it reads, buffers and answers.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener as StdListener, TcpStream as StdStream};
use std::time::{Duration, Instant};

use mio::{Events, Poll, Token};

use tigerchat_core::io::CloseCode;
use tigerchat_core::pool::{Class, Pool, SharedBuffer};
use tigerchat_core::types::ConnectionId;

use super::super::{ClientEvent, Clients, Site, Turn};
use super::{READ, READS};
use crate::net::sockets::Readiness;

const LISTENER: Token = Token(1);
const FRAME_MAX: usize = 4096;

/// A listener and its clients, without an edge behind it.
struct Gateway {
    poll: Poll,
    clients: Clients,
    turn: Turn,
    line: bool,
    at: SocketAddr,
}

impl Gateway {
    fn new(line: bool) -> Self {
        let listener = StdListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let at = listener.local_addr().unwrap();
        let poll = Poll::new().unwrap();
        let gateway = Some((listener, LISTENER));
        let (ws, lines) = if line { (None, gateway) } else { (gateway, None) };
        let clients = Clients::new(ws, lines, FRAME_MAX, 1000, Site::default(), poll.registry()).unwrap();
        Self { poll, clients, turn: Turn::default(), line, at }
    }

    fn turn(&mut self) {
        let mut events = Events::with_capacity(64);
        self.poll.poll(&mut events, Some(Duration::from_millis(1))).unwrap();
        let registry = self.poll.registry();
        self.clients.resume_reads(registry, &mut self.turn);
        for event in &events {
            match event.token() {
                LISTENER => self.clients.accept(self.line, registry, &mut self.turn),
                Token(token) => {
                    self.clients.ready(token, Readiness::from(event), registry, &mut self.turn);
                }
            }
        }
        self.clients.close_expired(registry, &mut self.turn);
        self.clients.flush(registry, &mut self.turn);
    }

    fn until(&mut self, what: &str, done: impl Fn(&Self) -> bool) {
        let began = Instant::now();
        while !done(self) {
            assert!(began.elapsed() < Duration::from_secs(20), "not yet: {what}");
            self.turn();
        }
    }

    /// Bytes of pending output.
    fn waiting(&self) -> usize {
        let all = self.clients.list.values().flat_map(|client| &client.output);
        all.map(|output| output.bytes().len()).sum()
    }

    /// Connects a client and completes its WebSocket upgrade.
    fn web_socket(&mut self) -> StdStream {
        let mut client = StdStream::connect(self.at).unwrap();
        client
            .write_all(b"GET /v1/ws HTTP/1.1\r\nUpgrade: websocket\r\nSec-WebSocket-Key: a\r\n\r\n")
            .unwrap();
        self.until("it is a WebSocket", |gateway| {
            gateway.turn.events.iter().any(|event| matches!(event, ClientEvent::Opened { .. }))
                && gateway.waiting() == 0
        });
        let mut answer = [0; 1024];
        assert!(client.read(&mut answer).unwrap() > 0);
        client
    }
}

/// A masked ping of the maximum size that ends with `number`.
fn ping(number: u32) -> [u8; 131] {
    let mut frame = [0; 131];
    (frame[0], frame[1]) = (0x89, 0x80 | 125);
    frame[127..].copy_from_slice(&number.to_be_bytes());
    frame
}

#[test]
fn unread_pongs_use_bounded_memory_and_the_last_one_arrives() {
    // Their pongs exceed the socket's buffers.
    const PINGS: u32 = 200_000;
    let mut gateway = Gateway::new(false);
    let mut client = gateway.web_socket();
    client.set_nonblocking(true).unwrap();
    let (mut bytes, mut next, mut most) = (Vec::new(), 0, 0);
    while next < PINGS || !bytes.is_empty() {
        while next < PINGS && bytes.len() < 1 << 20 {
            bytes.extend_from_slice(&ping(next));
            next += 1;
        }
        match client.write(&bytes) {
            Ok(len) => drop(bytes.drain(..len)),
            Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock),
        }
        gateway.turn();
        most = most.max(gateway.waiting());
    }
    assert!(most <= 1024, "{most} bytes wait for a client that does not read");
    let last = (PINGS - 1).to_be_bytes();
    let (mut received, mut buffer) = (Vec::new(), vec![0; 1 << 20]);
    let began = Instant::now();
    while !received.ends_with(&last) {
        assert!(began.elapsed() < Duration::from_secs(20), "the last ping is not answered");
        gateway.turn();
        while let Ok(len @ 1..) = client.read(&mut buffer) {
            received.extend_from_slice(&buffer[..len]);
        }
    }
}

/// Some clients keep themselves alive by pings alone.
#[test]
fn a_ping_is_a_sign_of_life() {
    let mut gateway = Gateway::new(false);
    let mut client = gateway.web_socket();
    client.write_all(&ping(1)).unwrap();
    gateway.until("the edge hears of it", |gateway| {
        gateway.turn.events.iter().any(|event| match event {
            ClientEvent::Frame { start, end, .. } => gateway.turn.arena[*start..*end] == *b"{}",
            _ => false,
        })
    });
}

#[test]
fn a_close_that_arrives_with_the_last_bytes_is_noticed() {
    let mut gateway = Gateway::new(true);
    for _ in 0..100 {
        let mut client = StdStream::connect(gateway.at).unwrap();
        client.write_all(b"\n").unwrap();
    }
    let count = |gateway: &Gateway, wanted: fn(&ClientEvent) -> bool| {
        gateway.turn.events.iter().filter(|event| wanted(event)).count()
    };
    gateway.until("all have come", |gateway| {
        count(gateway, |event| matches!(event, ClientEvent::Opened { .. })) == 100
    });
    gateway.until("all are gone", |gateway| {
        count(gateway, |event| matches!(event, ClientEvent::Closed { .. })) == 100
    });
    assert!(gateway.clients.list.is_empty());
}

/// A client whose machine has vanished never closes its connection.
#[test]
fn line_clients_have_tcp_keepalive() {
    let mut gateway = Gateway::new(true);
    let _client = StdStream::connect(gateway.at).unwrap();
    gateway.until("it has come", |gateway| !gateway.clients.list.is_empty());
    let (_, client) = gateway.clients.list.first_key_value().unwrap();
    assert!(rustix::net::sockopt::socket_keepalive(&client.stream).unwrap());
}

/// Sends a command over HTTP. Returns the stream and the connection's id.
fn ask(gateway: &mut Gateway) -> (StdStream, ConnectionId) {
    let mut client = StdStream::connect(gateway.at).unwrap();
    client.write_all(b"POST /v1/rpc HTTP/1.1\r\nContent-Length: 2\r\n\r\n{}").unwrap();
    let asked = |event: &ClientEvent| match event {
        ClientEvent::Frame { connection, .. } => Some(*connection),
        _ => None,
    };
    gateway.until("it has asked", |gateway| gateway.turn.events.iter().any(|event| asked(event).is_some()));
    let connection = gateway.turn.events.iter().find_map(asked).unwrap();
    gateway.turn = Turn::default();
    (client, connection)
}

fn answer(bytes: &[u8]) -> SharedBuffer {
    let pool = Pool::new(&[Class { size: bytes.len(), count: 1 }]);
    let mut draft = pool.draft(bytes.len()).unwrap();
    draft.extend(bytes).unwrap();
    draft.seal()
}

#[test]
fn the_http_status_is_200_only_if_the_edge_replied() {
    for (body, why, status) in [
        ("{}", CloseCode::DONE, "200"),
        ("", CloseCode::DONE, "503"),
        ("{}", CloseCode::GOING_AWAY, "503"),
        ("{}", CloseCode::SLOW_CONSUMER, "503"),
        ("{}", CloseCode::UNAUTHENTICATED, "401"),
    ] {
        let mut gateway = Gateway::new(false);
        let (mut client, connection) = ask(&mut gateway);
        if !body.is_empty() {
            gateway.clients.send(connection, answer(body.as_bytes()));
        }
        gateway.clients.close(connection, why);
        gateway.until("it is answered", |gateway| gateway.clients.list.is_empty());
        let mut received = String::new();
        client.read_to_string(&mut received).unwrap();
        assert_eq!(received.split(' ').nth(1), Some(status), "{body:?}, {why:?}");
    }
}

#[test]
fn a_half_closed_client_gets_all_of_a_long_answer() {
    // More than the socket's buffers hold.
    const LONG: usize = 24 << 20;
    let mut gateway = Gateway::new(false);
    let (mut client, connection) = ask(&mut gateway);
    gateway.clients.send(connection, answer(&vec![b'x'; LONG]));
    gateway.clients.close(connection, CloseCode::DONE);
    gateway.turn();
    client.shutdown(Shutdown::Write).unwrap();
    (0..5).for_each(|_| gateway.turn());
    client.set_nonblocking(true).unwrap();
    let (mut received, mut buffer, began) = (0, vec![0; 1 << 20], Instant::now());
    while received < LONG {
        assert!(began.elapsed() < Duration::from_secs(20), "{received} bytes came");
        gateway.turn();
        while let Ok(len @ 1..) = client.read(&mut buffer) {
            received += len;
        }
    }
}

#[test]
fn a_flooding_client_has_a_bounded_share_of_a_turn() {
    let mut gateway = Gateway::new(true);
    let mut client = StdStream::connect(gateway.at).unwrap();
    client.set_nonblocking(true).unwrap();
    let lines = [b"x".repeat(1_023), b"\n".to_vec()].concat().repeat(1_024);
    let mut most = 0;
    for _ in 0..200 {
        while let Ok(1..) = client.write(&lines) {}
        gateway.turn();
        most = most.max(gateway.turn.arena.len());
        gateway.turn = Turn::default();
    }
    // A client may use its share twice in a turn: for leftover input, and after a new readiness event.
    assert!((READ..=2 * READS * READ + 1_024).contains(&most), "{most} bytes in a turn");
}

/// A read stops at an urgent byte, so a short read does not mean that the socket is empty.
#[test]
fn input_behind_a_short_read_is_read_without_another_event() {
    let mut gateway = Gateway::new(true);
    let mut client = StdStream::connect(gateway.at).unwrap();
    client.set_nodelay(true).unwrap();
    client.write_all(b"first\n").unwrap();
    rustix::net::send(&client, b"!", rustix::net::SendFlags::OOB).unwrap();
    client.write_all(b"second\n").unwrap();
    gateway.until("both lines are read", |gateway| gateway.turn.arena == b"firstsecond");
}
