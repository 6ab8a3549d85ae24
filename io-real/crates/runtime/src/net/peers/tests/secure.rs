//! Authentication, roles, key changes and timeouts.

use std::io::Write as _;
use std::net::TcpStream;

use tigerchat_core::link::{EdgeNonce, Grant};
use zerocopy::IntoBytes as _;

use super::*;
use crate::crypto::signing::Signer;
use crate::net::endpoint::Endpoint;
use crate::net::tls::{self, TrustedNode};

const NONCE: EdgeNonce = EdgeNonce([1; 16]);

fn key(seed: u8) -> Signer {
    Signer::parse(&format!("ed25519-secret {}", format!("{seed:02x}").repeat(32))).unwrap()
}

/// Nodes a, b and c with replicas 0, 1 and 2 and keys 0, 1 and 2, and edge e with key 3.
fn nodes() -> Vec<TrustedNode> {
    let node = |(id, name): (u8, &str)| {
        let replicas = if id < 3 { vec![(SHARD, ReplicaId(id.into()))] } else { Vec::new() };
        TrustedNode {
            name: name.into(),
            keys: vec![key(id).public()],
            grant: Grant { replicas, edge: id == 3, operator: false },
        }
    };
    (0..).zip(["a", "b", "c", "e"]).map(node).collect()
}

fn credentials(name: &str, seed: u8, nodes: Vec<TrustedNode>) -> Credentials {
    Credentials::new(CLUSTER, name.into(), key(seed), nodes, true)
}

fn start(me: Address, credentials: Credentials, targets: Vec<Target>) -> Side {
    let edge = matches!(me, Address::Edge(_)).then_some(NONCE);
    Side::new(me, targets, Identity { credentials: Some(Arc::new(credentials)), edge })
}

fn node_b() -> Side {
    start(replica(1), credentials("b", 1, nodes()), Vec::new())
}

fn to_b(b: &Side) -> Vec<Target> {
    vec![Target { node: "b".into(), endpoint: Endpoint::Socket(b.socket), replicas: vec![replica(1)] }]
}

pub(super) fn linked() -> (Side, Side) {
    let mut b = node_b();
    let mut a = start(replica(0), credentials("a", 0, nodes()), to_b(&b));
    a.until(&mut [&mut b], |side| side.reaches(replica(1)));
    b.until(&mut [&mut a], |side| side.reaches(replica(0)));
    (a, b)
}

#[test]
fn large_frames_arrive_in_order_although_the_receiver_runs_out_of_buffers() {
    let (mut a, mut b) = linked();
    for round in 0..10 {
        let bodies: Vec<Vec<u8>> =
            (0..30).map(|number| vec![round + number; PAYLOAD_MAX - usize::from(number)]).collect();
        bodies.iter().for_each(|body| a.send(frame(Command::Block, replica(0), replica(1), body)));
        for body in &bodies {
            b.until(&mut [&mut a], |side| !side.arrived.is_empty());
            assert!(matches!(b.arrived.remove(0), Arrived::Frame { frame, .. } if frame.body() == body));
        }
    }
    (0..1_000).for_each(|_| b.send(ping(1, 0)));
    a.until(&mut [&mut b], |side| side.arrived.len() == 1_000);
}

#[test]
fn one_link_carries_the_replicas_of_several_shards() {
    let second = |id| Address::Replica { shard: ShardId(2), replica: ReplicaId(id) };
    let mut nodes = nodes();
    (0..2).for_each(|id| nodes[usize::from(id)].grant.replicas.push((ShardId(2), ReplicaId(id))));
    let mut b = start(replica(1), credentials("b", 1, nodes.clone()), Vec::new());
    b.host(second(1));
    let mut a = start(replica(0), credentials("a", 0, nodes), to_b(&b));
    a.until(&mut [&mut b], |side| side.reaches(second(1)));
    let mut other = Frame { header: FrameHeader::new(Command::Ping, CLUSTER, ShardId(2)), payload: None };
    other.seal(second(0), second(1), 1, 1);
    [other, ping(0, 1)].into_iter().for_each(|frame| a.send(frame));
    b.until(&mut [&mut a], |side| side.senders() == [second(0), replica(0)]);
    assert_eq!(b.peers.links.len(), 1);
}

#[test]
fn both_sides_learn_why_a_node_is_refused() {
    let foreign = Credentials::new(ClusterId(8), "a".into(), key(0), nodes(), true);
    let without_b = nodes().into_iter().filter(|node| node.name != "b").collect();
    let stolen_certificate = credentials("a", 9, nodes()).with_certificate_of(&credentials("a", 0, nodes()));
    for (dialer, at_dialer, at_b) in [
        (credentials("a", 9, nodes()), "distrusts_us", "key_unknown"),
        (credentials("a", 0, without_b), "key_unknown", "distrusts_us"),
        (foreign, "other_cluster", "other_cluster"),
        (stolen_certificate, "protocol", "protocol"),
    ] {
        let mut b = node_b();
        let mut a = start(replica(0), dialer, to_b(&b));
        a.until(&mut [&mut b], |side| side.rejected(at_dialer) > 0);
        b.until(&mut [&mut a], |side| side.rejected(at_b) > 0);
        assert!(a.peers.routes.is_empty() && b.peers.routes.is_empty());
    }
}

#[test]
fn a_withdrawal_is_believed_only_from_an_authenticated_peer() {
    let (_, pinned) = tls::handshake(&Arc::new(credentials("a", 0, nodes())), true);
    let alert = rustls::Error::AlertReceived(rustls::AlertDescription::CertificateRevoked);
    assert!(matches!(pinned.explain(alert.clone(), true), LinkError::Withdrawn));
    assert!(matches!(pinned.explain(alert, false), LinkError::Distrusted));
}

#[test]
fn a_trusted_node_at_another_nodes_address_is_refused() {
    let mut c = start(replica(2), credentials("c", 2, nodes()), Vec::new());
    let mut a = start(replica(0), credentials("a", 0, nodes()), to_b(&c));
    a.until(&mut [&mut c], |side| side.rejected("address") > 0);
    assert!(a.peers.routes.is_empty());
}

#[test]
fn plain_frames_are_refused_and_a_port_check_is_not_counted() {
    let mut b = node_b();
    drop(TcpStream::connect(b.socket).unwrap());
    let mut plain = TcpStream::connect(b.socket).unwrap();
    plain.write_all(ping(0, 1).header.as_bytes()).unwrap();
    b.until(&mut [], |side| side.rejected("protocol") == 1 && side.peers.links.is_empty());
    assert_eq!((b.peers.counters.rejections.total(), b.arrived.len()), (1, 0));
}

#[test]
fn an_edge_that_votes_or_changes_membership_is_disconnected() {
    let (mut b, edge) = (node_b(), Address::Edge(NONCE.edge_id("e")));
    let mut e = start(edge, credentials("e", 3, nodes()), to_b(&b));
    for (command, from, reason) in
        [(Command::StartViewChange, replica(0), "address"), (Command::Reconfigure, edge, "role")]
    {
        b.until(&mut [&mut e], |side| side.reaches(edge));
        e.until(&mut [&mut b], |side| side.reaches(replica(1)));
        e.send(frame(Command::Query, edge, replica(1), &[]));
        e.send(frame(command, from, replica(1), &[]));
        b.until(&mut [&mut e], |side| side.rejected(reason) == 1);
    }
    assert_eq!(b.senders(), [edge, edge], "only the queries arrived");
}

#[test]
fn more_than_64_edges_with_one_name_keep_their_links() {
    let mut b = node_b();
    let shared = Arc::new(credentials("e", 3, nodes()));

    let mut edges = Vec::new();
    for number in 0..=NODE_LINKS_MAX {
        let nonce = EdgeNonce([number as u8; 16]);
        let address = Address::Edge(nonce.edge_id("e"));
        let identity = Identity { credentials: Some(Arc::clone(&shared)), edge: Some(nonce) };
        let mut edge = Side::new(address, to_b(&b), identity);

        b.until(&mut [&mut edge], |side| side.reaches(address));
        edges.push(edge);
    }
    assert_eq!(b.peers.routes.len(), edges.len());
}

#[test]
fn a_reload_keeps_links_until_their_key_is_removed() {
    let (mut a, mut b) = linked();
    let targets = to_b(&b);
    let reload = |side: &mut Side, name: &str, seed: u8, keys_of_a: &[u8]| {
        let mut nodes = nodes();
        nodes[0].keys = keys_of_a.iter().map(|seed| key(*seed).public()).collect();
        let targets = if name == "a" { targets.clone() } else { Vec::new() };
        side.peers.reconfigure(Some(Arc::new(credentials(name, seed, nodes))), targets);
    };
    let key_of_a =
        |b: &Side| b.peers.routes.get(&replica(0)).and_then(|token| Some(*b.peers.links[token].peer()?.1));

    reload(&mut b, "b", 1, &[0, 9]);
    assert_eq!(key_of_a(&b), Some(key(0).public()));
    reload(&mut a, "a", 9, &[0, 9]);
    a.send(ping(0, 1));
    b.until(&mut [&mut a], |side| side.senders() == [replica(0)] && key_of_a(side) == Some(key(9).public()));
    reload(&mut b, "b", 1, &[9]);
    assert_eq!((key_of_a(&b), b.peers.counters.rejections.total()), (Some(key(9).public()), 0));
    reload(&mut b, "b", 1, &[5]);
    assert_eq!(key_of_a(&b), None);
    b.until(&mut [&mut a], |side| side.rejected("key_unknown") > 0);
}

#[test]
fn an_idle_link_sends_heartbeats_and_a_silent_one_is_closed_without_a_reset() {
    let (mut a, mut b) = linked();
    let expiry =
        |side: &Side| side.peers.links.values().next().unwrap().expiry(&side.peers.timeouts).unwrap().0;
    let before = expiry(&a);
    a.until(&mut [&mut b], |side| expiry(side) > before);
    // From here on b does not run, and its socket stays open.
    a.peers.timeouts.silent = Duration::from_millis(50);
    a.until(&mut [], |side| !side.reaches(replica(1)));
    assert!(a.arrived.is_empty());
    a.peers.timeouts.silent = Duration::from_secs(60);
    a.until(&mut [&mut b], |side| side.reaches(replica(1)));
}

#[test]
fn an_unanswered_connection_times_out_and_is_retried() {
    let (mute, socket) = listener();
    mute.set_nonblocking(true).unwrap();
    let target = Target { node: "b".into(), endpoint: Endpoint::Socket(socket), replicas: vec![replica(1)] };
    let mut a = start(replica(0), credentials("a", 0, nodes()), vec![target]);
    a.peers.timeouts.connect = Duration::from_millis(20);
    let attempts = std::cell::RefCell::new(Vec::new());
    a.until(&mut [], |_| {
        attempts.borrow_mut().extend(mute.accept());
        attempts.borrow().len() == 3
    });
    assert!(a.peers.links.len() <= 1 && a.peers.counters.rejections.total() == 0);
}

#[test]
fn idle_connections_are_bounded_expire_and_do_not_keep_a_peer_out() {
    let mut b = node_b();
    let _idle: Vec<TcpStream> =
        (0..HANDSHAKES_MAX + 10).map(|_| TcpStream::connect(b.socket).unwrap()).collect();
    b.until(&mut [], |side| side.rejected("handshake") == 10);
    assert_eq!(b.peers.links.len(), HANDSHAKES_MAX);
    let mut a = start(replica(0), credentials("a", 0, nodes()), to_b(&b));
    b.until(&mut [&mut a], |side| side.reaches(replica(0)));
    b.peers.timeouts.connect = Duration::from_millis(20);
    b.until(&mut [&mut a], |side| side.peers.links.len() == 1);
    assert!(b.reaches(replica(0)));
}
