//! Clients as sockets: what a door hears, holds and answers.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener as StdListener, TcpStream as StdStream};
use std::time::{Duration, Instant};

use mio::{Events, Poll, Token};

use tigerchat_core::io::CloseCode;
use tigerchat_core::pool::{Class, Pool, SharedBuffer};
use tigerchat_core::types::ConnectionId;

use super::super::{Clients, Said, Site, Turn};
use super::{READ, READS};
use crate::net::sockets::Readiness;

const LISTENER: Token = Token(1);
const FRAME_MAX: usize = 4096;

/// A listener with its clients, and nobody behind it.
struct Door {
    poll: Poll,
    clients: Clients,
    turn: Turn,
    line: bool,
    at: SocketAddr,
}

impl Door {
    fn new(line: bool) -> Self {
        let listener = StdListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let at = listener.local_addr().unwrap();
        let poll = Poll::new().unwrap();
        let door = Some((listener, LISTENER));
        let (ws, lines) = if line { (None, door) } else { (door, None) };
        let clients = Clients::new(ws, lines, FRAME_MAX, 1000, Site::default(), poll.registry()).unwrap();
        Self { poll, clients, turn: Turn::default(), line, at }
    }

    fn turn(&mut self) {
        let mut events = Events::with_capacity(64);
        self.poll.poll(&mut events, Some(Duration::from_millis(1))).unwrap();
        let registry = self.poll.registry();
        self.clients.hear_on(registry, &mut self.turn);
        for event in &events {
            match event.token() {
                LISTENER => self.clients.accept(self.line, registry, &mut self.turn),
                Token(token) => {
                    self.clients.ready(token, Readiness::from(event), registry, &mut self.turn);
                }
            }
        }
        self.clients.look_after(registry, &mut self.turn);
        self.clients.flush(registry, &mut self.turn);
    }

    fn until(&mut self, what: &str, done: impl Fn(&Self) -> bool) {
        let began = Instant::now();
        while !done(self) {
            assert!(began.elapsed() < Duration::from_secs(20), "not yet: {what}");
            self.turn();
        }
    }

    /// Bytes that wait for sockets.
    fn waiting(&self) -> usize {
        let all = self.clients.list.values().flat_map(|client| &client.output);
        all.map(|output| output.bytes().len()).sum()
    }

    /// A client that may speak in frames.
    fn web_socket(&mut self) -> StdStream {
        let mut client = StdStream::connect(self.at).unwrap();
        client
            .write_all(b"GET /v1/ws HTTP/1.1\r\nUpgrade: websocket\r\nSec-WebSocket-Key: a\r\n\r\n")
            .unwrap();
        self.until("it is a WebSocket", |door| {
            door.turn.said.iter().any(|said| matches!(said, Said::Opened { .. })) && door.waiting() == 0
        });
        let mut answer = [0; 1024];
        assert!(client.read(&mut answer).unwrap() > 0);
        client
    }
}

/// A masked ping, as large as one may be, with this number at its end.
fn ping(number: u32) -> [u8; 131] {
    let mut frame = [0; 131];
    (frame[0], frame[1]) = (0x89, 0x80 | 125);
    frame[127..].copy_from_slice(&number.to_be_bytes());
    frame
}

#[test]
fn who_pings_and_does_not_read_fills_no_memory_and_hears_of_the_last_one() {
    // Their answers are more than the system takes for a socket.
    const PINGS: u32 = 200_000;
    let mut door = Door::new(false);
    let mut client = door.web_socket();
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
        door.turn();
        most = most.max(door.waiting());
    }
    assert!(most <= 1024, "{most} bytes wait for a client that does not read");
    let last = (PINGS - 1).to_be_bytes();
    let (mut heard, mut buffer) = (Vec::new(), vec![0; 1 << 20]);
    let began = Instant::now();
    while !heard.ends_with(&last) {
        assert!(began.elapsed() < Duration::from_secs(20), "the last ping is not answered");
        door.turn();
        while let Ok(len @ 1..) = client.read(&mut buffer) {
            heard.extend_from_slice(&buffer[..len]);
        }
    }
}

/// Some clients keep themselves alive by pings alone.
#[test]
fn a_ping_is_a_sign_of_life() {
    let mut door = Door::new(false);
    let mut client = door.web_socket();
    client.write_all(&ping(1)).unwrap();
    door.until("the edge hears of it", |door| {
        door.turn.said.iter().any(|said| match said {
            Said::Frame { start, end, .. } => door.turn.arena[*start..*end] == *b"{}",
            _ => false,
        })
    });
}

#[test]
fn an_end_that_comes_together_with_the_last_bytes_is_heard() {
    let mut door = Door::new(true);
    for _ in 0..100 {
        let mut client = StdStream::connect(door.at).unwrap();
        client.write_all(b"\n").unwrap();
    }
    let count =
        |door: &Door, wanted: fn(&Said) -> bool| door.turn.said.iter().filter(|said| wanted(said)).count();
    door.until("all have come", |door| count(door, |said| matches!(said, Said::Opened { .. })) == 100);
    door.until("all are gone", |door| count(door, |said| matches!(said, Said::Closed { .. })) == 100);
    assert!(door.clients.list.is_empty());
}

/// Somebody whose machine went away says nothing, not even that.
#[test]
fn the_system_looks_whether_silent_line_clients_are_there() {
    let mut door = Door::new(true);
    let _client = StdStream::connect(door.at).unwrap();
    door.until("it has come", |door| !door.clients.list.is_empty());
    let (_, client) = door.clients.list.first_key_value().unwrap();
    assert!(rustix::net::sockopt::socket_keepalive(&client.stream).unwrap());
}

/// Asks for something over HTTP; the connection, as the edge knows it.
fn ask(door: &mut Door) -> (StdStream, ConnectionId) {
    let mut client = StdStream::connect(door.at).unwrap();
    client.write_all(b"POST /v1/rpc HTTP/1.1\r\nContent-Length: 2\r\n\r\n{}").unwrap();
    let asked = |said: &Said| match said {
        Said::Frame { connection, .. } => Some(*connection),
        _ => None,
    };
    door.until("it has asked", |door| door.turn.said.iter().any(|said| asked(said).is_some()));
    let connection = door.turn.said.iter().find_map(asked).unwrap();
    door.turn = Turn::default();
    (client, connection)
}

fn answer(bytes: &[u8]) -> SharedBuffer {
    let pool = Pool::new(&[Class { size: bytes.len(), count: 1 }]);
    let mut draft = pool.draft(bytes.len()).unwrap();
    draft.extend(bytes).unwrap();
    draft.seal()
}

#[test]
fn http_says_that_all_is_well_only_where_there_is_an_answer() {
    for (body, why, status) in [
        ("{}", CloseCode::DONE, "200"),
        ("", CloseCode::DONE, "503"),
        ("{}", CloseCode::GOING_AWAY, "503"),
        ("{}", CloseCode::SLOW_CONSUMER, "503"),
        ("{}", CloseCode::UNAUTHENTICATED, "401"),
    ] {
        let mut door = Door::new(false);
        let (mut client, connection) = ask(&mut door);
        if !body.is_empty() {
            door.clients.send(connection, answer(body.as_bytes()));
        }
        door.clients.close(connection, why);
        door.until("it is answered", |door| door.clients.list.is_empty());
        let mut heard = String::new();
        client.read_to_string(&mut heard).unwrap();
        assert_eq!(heard.split(' ').nth(1), Some(status), "{body:?}, {why:?}");
    }
}

#[test]
fn who_has_said_all_gets_all_of_a_long_answer() {
    // More than the system takes for a socket.
    const LONG: usize = 24 << 20;
    let mut door = Door::new(false);
    let (mut client, connection) = ask(&mut door);
    door.clients.send(connection, answer(&vec![b'x'; LONG]));
    door.clients.close(connection, CloseCode::DONE);
    door.turn();
    client.shutdown(Shutdown::Write).unwrap();
    (0..5).for_each(|_| door.turn());
    client.set_nonblocking(true).unwrap();
    let (mut heard, mut buffer, began) = (0, vec![0; 1 << 20], Instant::now());
    while heard < LONG {
        assert!(began.elapsed() < Duration::from_secs(20), "{heard} bytes came");
        door.turn();
        while let Ok(len @ 1..) = client.read(&mut buffer) {
            heard += len;
        }
    }
}

#[test]
fn who_floods_has_a_bounded_share_of_a_turn() {
    let mut door = Door::new(true);
    let mut client = StdStream::connect(door.at).unwrap();
    client.set_nonblocking(true).unwrap();
    let lines = [b"x".repeat(1_023), b"\n".to_vec()].concat().repeat(1_024);
    let mut most = 0;
    for _ in 0..200 {
        while let Ok(1..) = client.write(&lines) {}
        door.turn();
        most = most.max(door.turn.arena.len());
        door.turn = Turn::default();
    }
    // What was left of the last turn may be at its end when more is announced.
    assert!((READ..=2 * READS * READ + 1_024).contains(&most), "{most} bytes in a turn");
}

/// A read stops at an urgent byte, so a short read does not mean that the socket is empty.
#[test]
fn input_behind_a_short_read_is_read_without_another_event() {
    let mut door = Door::new(true);
    let mut client = StdStream::connect(door.at).unwrap();
    client.set_nodelay(true).unwrap();
    client.write_all(b"first\n").unwrap();
    rustix::net::send(&client, b"!", rustix::net::SendFlags::OOB).unwrap();
    client.write_all(b"second\n").unwrap();
    door.until("both lines are read", |door| door.turn.arena == b"firstsecond");
}
