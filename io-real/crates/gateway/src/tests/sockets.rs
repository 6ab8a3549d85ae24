//! WebSocket and line connections: what the gateway reads, buffers and writes, with and without worker threads.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::Shutdown;

use tigerchat_core::io::{Clients as _, CloseCode};

use super::super::sockets::{INPUT_MAX, READ, WRITES_MAX};
use super::super::turn::ClientEvent;
use super::{HANDSHAKE, Harness, head, output, send};

fn harnesses() -> impl Iterator<Item = Harness> {
    [1, 3].into_iter().map(|loops| Harness::new(loops, |_| {}))
}

/// A short client frame with a mask of zeros.
fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
    [&[first, 0x80 | u8::try_from(payload.len()).unwrap(), 0, 0, 0, 0], payload].concat()
}

fn close_frame(code: u16) -> Vec<u8> {
    [[0x88, 2], code.to_be_bytes()].concat()
}

#[test]
fn frames_that_arrive_with_the_handshake_are_read() {
    for mut harness in harnesses() {
        let _client = harness.open(harness.http, &[HANDSHAKE.as_bytes(), &frame(0x81, b"early")].concat());
        harness.until("the frame is read", |harness| harness.texts() == ["early"]);
    }
}

#[test]
fn unread_pongs_use_bounded_memory_and_the_last_one_arrives() {
    // Their pongs exceed the socket's buffers.
    const PINGS: u32 = 200_000;
    let ping = |number: u32| frame(0x89, &[&[0; 121][..], &number.to_be_bytes()].concat());
    let mut harness = Harness::new(1, |_| {});
    let (mut client, _) = harness.websocket();
    client.set_nonblocking(true).unwrap();
    let (mut bytes, mut next, mut most) = (Vec::new(), 0, 0);
    harness.until("all pings are sent", |harness| {
        while next < PINGS && bytes.len() < 1 << 20 {
            bytes.extend(ping(next));
            next += 1;
        }
        match client.write(&bytes) {
            Ok(len) => drop(bytes.drain(..len)),
            Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock),
        }
        most = most.max(harness.gateway.sockets.unwritten());
        next == PINGS && bytes.is_empty()
    });
    assert!(most <= 4096, "{most} bytes wait for a client that does not read");
    let last = (PINGS - 1).to_be_bytes();
    assert!(harness.receive(&mut client, |received| received.ends_with(&last)).ends_with(&last));
}

#[test]
fn pings_and_pongs_are_signs_of_life() {
    for (mut harness, opcode) in harnesses().zip([0x89, 0x8A]) {
        let (mut client, _) = harness.websocket();
        client.write_all(&frame(opcode, b"")).unwrap();
        harness.until("the edge learns of it", |harness| {
            harness.count(|event| *event == ClientEvent::Heartbeat) == 1
        });
    }
}

#[test]
fn a_close_frame_is_answered_and_a_violation_gets_its_code() {
    for mut harness in harnesses() {
        for (bytes, code) in [
            (frame(0x88, &4000_u16.to_be_bytes()), 4000),
            (frame(0x81, b"\xFF"), 1007),
            (vec![0x81, 1, b'x'], 1002),
            (frame(0x83, b""), 1002),
        ] {
            let (mut client, id) = harness.websocket();
            client.write_all(&bytes).unwrap();
            assert_eq!(harness.receive(&mut client, |_| false), close_frame(code));
            let closed =
                harness.seen.iter().filter(|(of, event, _)| *of == id && *event == ClientEvent::Closed);
            assert_eq!(closed.count(), 1);
        }
    }
}

#[test]
fn a_client_that_is_still_sending_receives_the_close_code() {
    for mut harness in harnesses() {
        let (mut client, id) = harness.websocket();
        output(&mut harness.gateway, id, b"\x81\x02{}");
        harness.gateway.close(id, CloseCode::UNAUTHENTICATED);
        assert_eq!(
            harness.receive(&mut client, |_| false),
            [&b"\x81\x02{}"[..], &close_frame(3500)].concat()
        );
        // A closed socket would answer the first write with a reset, and fail a later one.
        for _ in 0..3 {
            client.write_all(&frame(0x81, b"late")).unwrap();
            harness.turn();
        }
        drop(client);
        harness.until("the socket is closed", |harness| harness.gateway.slots.open() == 0);
        assert_eq!(harness.texts(), [""; 0]);
    }
}

#[test]
fn a_half_closed_line_client_has_its_last_line_read_and_gets_all_output() {
    // More than the socket's buffers hold.
    const LONG: usize = 24 << 20;
    for mut harness in harnesses() {
        let (mut client, id) = harness.open(harness.line, b"join r\nsend hello");
        client.shutdown(Shutdown::Write).unwrap();
        harness.until("the input has ended", |harness| {
            harness.count(|event| *event == ClientEvent::InputEnded) == 1
        });
        assert_eq!(harness.texts(), ["join r", "send hello"]);
        output(&mut harness.gateway, id, &vec![b'x'; LONG]);
        harness.gateway.close(id, CloseCode::DONE);
        assert_eq!(harness.receive(&mut client, |_| false).len(), LONG);
    }
}

#[test]
fn the_edge_learns_exactly_how_much_was_written() {
    const LONG: usize = 8 << 20;
    for mut harness in harnesses() {
        let (mut client, id) = harness.websocket();
        client.write_all(&frame(0x89, b"not counted")).unwrap();
        output(&mut harness.gateway, id, &vec![b'x'; LONG]);
        harness.receive(&mut client, |received| received.len() == LONG + 13);
        harness.until("all bytes are reported", |harness| {
            let drained =
                |event: &ClientEvent| if let ClientEvent::Drained(bytes) = event { *bytes } else { 0 };
            harness.seen.iter().map(|(_, event, _)| drained(event)).sum::<usize>() == LONG
        });
    }
}

#[test]
fn a_line_client_is_not_read_while_the_edge_is_behind() {
    for mut harness in harnesses() {
        harness.accepts_input = false;
        let (mut client, _) = harness.open(harness.line, b"first\n");
        harness.until("it is paused", |harness| harness.count(|event| *event == ClientEvent::Paused) == 1);
        client.write_all(b"second\n").unwrap();
        // Later clients are read, so the paused one has had its chance too.
        let others = [(); 2].map(|()| send(harness.line, b"other\n"));
        harness.until("the others are read", |harness| harness.texts().len() > others.len());
        assert_eq!(harness.texts(), ["first", "other", "other"]);
        harness.accepts_input = true;
        harness.until("it is read again", |harness| harness.texts().last().unwrap() == "second");
    }
}

#[test]
fn a_flooding_client_has_a_bounded_share_of_a_turn() {
    for (mut harness, limit) in harnesses().zip([2 * READ, INPUT_MAX + 2 * READ]) {
        let (mut client, _) = harness.websocket();
        client.set_nonblocking(true).unwrap();
        let (frames, mut at) = (frame(0x81, &[b'x'; 122]).repeat(8_192), 0);
        let (mut most, mut total) = (0, 0);
        while total < 8 * INPUT_MAX {
            while let Ok(len) = client.write(&frames[at..]) {
                at = (at + len) % frames.len();
            }
            let mut bytes = 0;
            harness.turn_with(|_, _, _, message| bytes += message.len());
            (most, total) = (most.max(bytes), total + bytes);
        }
        assert!(most <= limit, "{most} bytes in a turn");
    }
}

/// A read stops at an urgent byte, so a short read does not mean that the socket is empty.
#[test]
fn input_behind_a_short_read_is_read_without_another_event() {
    let mut harness = Harness::new(1, |_| {});
    let (mut client, _) = harness.websocket();
    client.write_all(&frame(0x81, b"first")).unwrap();
    rustix::net::send(&client, b"!", rustix::net::SendFlags::OOB).unwrap();
    client.write_all(&frame(0x81, b"second")).unwrap();
    harness.until("both frames are read", |harness| harness.texts() == ["first", "second"]);
}

#[test]
fn clients_that_vanish_are_reported_once_and_free_their_sockets() {
    for mut harness in harnesses() {
        let mut clients: Vec<_> = (0..50).map(|_| send(harness.http, HANDSHAKE.as_bytes())).collect();
        clients.iter_mut().for_each(|client| drop(head(client)));
        drop(clients);
        harness.until("all are gone", |harness| {
            harness.count(|event| *event == ClientEvent::Closed) >= 50 && harness.gateway.slots.open() == 0
        });
        assert_eq!(harness.seen.len(), 100);
    }
}

#[test]
fn an_end_that_arrives_together_with_a_message_is_noticed() {
    for mut harness in harnesses() {
        let (mut client, _) = harness.websocket();
        client.write_all(b"\x81\x84\0\0\0\0last").unwrap();
        drop(client);
        harness.until("it is closed", |harness| harness.count(|event| *event == ClientEvent::Closed) == 1);
        assert_eq!(harness.texts(), ["last"]);
    }
}

#[test]
fn a_request_of_a_browser_to_the_line_port_runs_no_command() {
    let mut harness = Harness::new(1, |_| {});
    let (mut client, _) = harness.open(harness.line, b"POST / HTTP/1.1\r\nHost: a\r\n\r\njoin h\nsend x\n");
    harness.until("it is closed", |harness| harness.count(|event| *event == ClientEvent::Closed) == 1);
    assert_eq!(client.read(&mut [0]).unwrap(), 0);
    assert_eq!(harness.texts(), [""; 0]);
}

/// A client whose machine has vanished never closes its connection.
#[test]
fn line_clients_have_tcp_keepalive() {
    let mut harness = Harness::new(1, |_| {});
    let (_client, id) = harness.open(harness.line, b"");
    assert!(rustix::net::sockopt::socket_keepalive(harness.gateway.sockets.socket(id)).unwrap());
}

#[test]
fn a_turn_writes_to_a_bounded_number_of_sockets_unless_one_has_much_output() {
    let mut harness = Harness::new(1, |_| {});
    let clients: Vec<_> = (0..=WRITES_MAX).map(|_| harness.open(harness.line, b"")).collect();

    for (last_bytes, writes) in [(1, WRITES_MAX), (16 * 1024, WRITES_MAX + 1)] {
        clients.iter().for_each(|(_, id)| output(&mut harness.gateway, *id, b"x"));
        output(&mut harness.gateway, clients[WRITES_MAX].1, &vec![b'x'; last_bytes]);
        harness.turn();
        assert_eq!(harness.turn.events.len(), writes);
        assert_eq!(harness.gateway.has_backlog(), writes < clients.len());
        assert_eq!(harness.gateway.deadline().is_some(), writes < clients.len());

        harness.turn();
        assert!(!harness.gateway.has_backlog());
    }
}
