//! Connecting, probing, routing and queueing, which do not depend on TLS.

use std::io::Write as _;
use std::net::TcpStream;

use tigerchat_core::types::EdgeId;
use zerocopy::IntoBytes as _;

use super::*;

fn side(me: u16, others: &[(u16, SocketAddr)]) -> Side {
    let targets = others.iter().map(|(id, socket)| Target::unnamed(replica(*id), *socket)).collect();
    Side::new(replica(me), targets, Identity::default())
}

fn linked() -> (Side, Side) {
    let mut upper = side(1, &[]);
    let mut lower = side(0, &[(1, upper.socket)]);
    lower.until(&mut [&mut upper], |side| side.reaches(replica(1)));
    (lower, upper)
}

#[test]
fn frames_arrive_and_a_peer_whose_process_is_gone_is_reported_once() {
    let (mut lower, mut upper) = linked();
    lower.send(ping(0, 1));
    upper.until(&mut [&mut lower], |side| side.senders() == [replica(0)]);
    drop(upper);
    lower.until(&mut [], |side| !side.arrived.is_empty());
    (0..100).for_each(|_| lower.turn());
    assert!(matches!(&lower.arrived[..], [Arrived::Reset(peer)] if *peer == replica(1)));
}

#[test]
fn an_open_link_keeps_its_token_when_tokens_wrap() {
    let (mut lower, mut upper) = linked();
    lower.peers.next_token = LAST_TOKEN;
    let _other = TcpStream::connect(lower.socket).unwrap();
    lower.until(&mut [], |side| side.peers.links.len() == 2);
    lower.send(ping(0, 1));
    upper.until(&mut [&mut lower], |side| side.senders() == [replica(0)]);
}

/// A killed process may close its connections before its listener.
#[test]
fn a_peer_whose_listener_outlives_its_link_is_probed_until_it_is_gone() {
    let (dying, socket) = listener();
    let mut side = side(1, &[(0, socket)]);
    let mut link = TcpStream::connect(side.socket).unwrap();
    link.write_all(ping(0, 1).header.as_bytes()).unwrap();
    side.until(&mut [], |side| side.arrived.len() == 1);
    drop(link);
    side.until(&mut [], |side| side.peers.routes.is_empty());
    (0..10).for_each(|_| side.turn());
    assert_eq!(side.arrived.len(), 1, "the port still accepts");
    drop(dying);
    side.until(&mut [], |side| side.arrived.len() == 2);
    assert!(matches!(side.arrived[1], Arrived::Reset(peer) if peer == replica(0)));
}

/// A replica that was replaced while it was down may have the highest id, and nobody connects to it.
#[test]
fn a_replica_that_nobody_connects_to_connects_by_itself() {
    let mut lower = side(0, &[]);
    let mut gone = side(2, &[(0, lower.socket)]);
    gone.until(&mut [&mut lower], |side| side.reaches(replica(0)));
    gone.send(ping(2, 0));
    lower.until(&mut [&mut gone], |side| side.senders() == [replica(2)]);
}

#[test]
fn a_link_that_ends_right_behind_its_last_frame_is_closed_without_a_write() {
    let mut side = side(1, &[]);
    TcpStream::connect(side.socket).unwrap().write_all(ping(0, 1).header.as_bytes()).unwrap();
    side.until(&mut [], |side| side.arrived.len() == 1 && side.peers.links.is_empty());
}

/// A read stops at an urgent byte, so a short read does not mean that the socket is empty.
#[test]
fn a_frame_behind_a_short_read_arrives_without_another_event() {
    let mut side = side(1, &[]);
    let mut link = TcpStream::connect(side.socket).unwrap();
    link.set_nodelay(true).unwrap();
    link.write_all(ping(0, 1).header.as_bytes()).unwrap();
    rustix::net::send(&link, b"!", rustix::net::SendFlags::OOB).unwrap();
    link.write_all(ping(0, 1).header.as_bytes()).unwrap();
    side.until(&mut [], |side| side.arrived.len() == 2);
}

#[test]
fn a_second_link_from_the_same_sender_replaces_the_first() {
    let mut side = side(1, &[]);
    let _links = [1, 2].map(|count| {
        let mut link = TcpStream::connect(side.socket).unwrap();
        link.write_all(ping(0, 1).header.as_bytes()).unwrap();
        side.until(&mut [], |side| side.arrived.len() == count);
        link
    });
    assert_eq!(side.peers.links.keys().collect::<Vec<_>>(), [&side.peers.routes[&replica(0)]]);
}

/// The kernel of a stopped process takes what its socket buffer holds.
#[test]
fn h19_a_peer_that_hangs_does_not_use_up_the_pool() {
    let (_hanging, socket) = listener();
    let mut side = side(0, &[(1, socket)]);
    side.until(&mut [], |side| side.reaches(replica(1)));
    let pool = Pool::new(&[Class { size: 16 * 1024, count: 2 * WAITING_MAX / SHARE }]);
    for number in 0..2_000 {
        let mut draft = pool.draft(16 * 1024).unwrap_or_else(|| panic!("no buffer for frame {number}"));
        draft.resize(16 * 1024);
        let mut frame =
            Frame { header: FrameHeader::new(Command::Prepare, CLUSTER, SHARD), payload: Some(draft.seal()) };
        frame.seal(replica(0), replica(1), 1, number);
        side.send(frame);
        side.peers.flush();
    }
    assert!(side.peers.counters.dropped > 0, "the socket took everything");
}

#[test]
fn half_a_frame_waits_and_invalid_input_closes_only_its_own_link() {
    let mut side = side(1, &[]);
    let send = |bytes: &[u8]| {
        let mut link = TcpStream::connect(side.socket).unwrap();
        link.write_all(bytes).unwrap();
        link
    };
    let whole = ping(0, 1).header;
    let mut good = send(&whole.as_bytes()[..100]);
    let two_senders = [ping(3, 1).header.as_bytes(), ping(4, 1).header.as_bytes()].concat();
    let _bad = [send(&[0xAB; 512]), send(ping(0, 2).header.as_bytes()), send(&two_senders)];
    side.until(&mut [], |side| (side.rejected("protocol"), side.rejected("address")) == (1, 2));
    good.write_all(&whole.as_bytes()[100..]).unwrap();
    side.until(&mut [], |side| side.senders() == [replica(3), replica(0)]);
}

#[test]
fn a_frame_between_the_edge_and_the_replica_of_one_process_needs_no_link() {
    let (mut side, edge) = (side(0, &[]), Address::Edge(EdgeId(9)));
    side.host(edge);
    side.send(frame(Command::Query, edge, replica(0), b"query"));
    assert!(side.peers.deadline().is_some_and(|at| at <= Instant::now()), "the loop must not sleep");
    side.turn();
    assert!(
        matches!(&side.arrived[..], [Arrived::Frame { to, frame, .. }] if *to == replica(0) && frame.body() == b"query")
    );
}
