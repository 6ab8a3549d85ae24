use alloc::vec::Vec;
use alloc::{format, vec};
use core::cell::Cell;

use zerocopy::IntoBytes;

use super::*;
use crate::pool::{Class, Pool};
use crate::sha256::Sha256;
use crate::types::{ClusterId, EdgeId, ReplicaId, ShardId, TenantId};
use crate::wire::chat::{Command as ChatCommand, Erase, Key};
use crate::wire::entry::REQUEST_HEADER;
use crate::wire::frame::{Frame, FrameHeader};
use crate::wire::retention::Retain;

const CLUSTER: ClusterId = ClusterId(7);
const SHARD: ShardId = ShardId(1);

/// A node whose "signature" is a hash of its key and the message.
#[derive(Clone)]
struct TestNode {
    peer: Peer,
    wants_signatures: bool,
    signatures: Cell<u32>,
}

impl TestNode {
    fn new(id: u8, grant: Grant) -> Self {
        let peer = Peer { name: format!("node-{id}"), key: [id; 32], grant };
        Self { peer, wants_signatures: true, signatures: Cell::new(0) }
    }

    fn replica(id: u8) -> Self {
        Self::new(id, Grant { replicas: vec![(SHARD, ReplicaId(id.into()))], ..Grant::default() })
    }

    fn hello(&self, challenge: u8) -> Hello {
        let edge = Some(EdgeNonce([9; 16]));
        Hello { cluster: CLUSTER, challenge: [challenge; 32], wants_signatures: self.wants_signatures, edge }
    }

    fn edge(&self) -> Address {
        Address::Edge(EdgeNonce([9; 16]).edge_id(&self.peer.name))
    }

    fn tag(&self, message: &[u8]) -> Signature {
        [Sha256::of_parts([&self.peer.key, message]); 2].concat().try_into().unwrap()
    }

    fn header(&self, channel: &mut Channel, frames: &[Frame]) -> Vec<u8> {
        let mut batch = channel.batch(frames.iter());
        sign([&mut batch], self);
        encoded(&batch)
    }
}

impl Signer for TestNode {
    fn sign(&self, message: &[u8]) -> Signature {
        self.signatures.set(self.signatures.get() + 1);
        self.tag(message)
    }
}

impl Verifier for TestNode {
    fn verify(&self, message: &[u8], signature: &Signature) -> bool {
        self.tag(message) == *signature
    }
}

fn encoded(batch: &Batch) -> Vec<u8> {
    let mut bytes = Vec::new();
    batch.encode(&mut bytes);
    bytes
}

/// The ends of a link at `a` and at `b`.
fn link(a: &TestNode, b: &TestNode, challenges: (u8, u8)) -> (Channel, Channel) {
    let (of_a, of_b) = (a.hello(challenges.0), b.hello(challenges.1));
    let at_a = Channel::new(&a.peer.key, &of_a, b.peer.clone(), &of_b).unwrap();
    (at_a, Channel::new(&b.peer.key, &of_b, a.peer.clone(), &of_a).unwrap())
}

fn replica(id: u16) -> Address {
    Address::Replica { shard: SHARD, replica: ReplicaId(id) }
}

fn frame(command: Command, from: Address, body: &[u8]) -> Frame {
    let payload = (!body.is_empty()).then(|| {
        let mut draft = Pool::new(&[Class { size: 512, count: 1 }]).draft(body.len()).unwrap();
        draft.extend(body).unwrap();
        draft.seal()
    });
    let shard = if let Address::Replica { shard, .. } = from { shard } else { SHARD };
    let mut frame = Frame { header: FrameHeader::new(command, CLUSTER, shard), payload };
    frame.seal(from, replica(1), 1, 1);
    frame
}

fn receive(channel: &mut Channel, from: &TestNode, header: &[u8], frames: &[Frame]) -> Result<(), Rejection> {
    assert_eq!(channel.open_batch(header, from)?, Some(header.len()));
    frames.iter().try_for_each(|frame| channel.admit(frame))
}

/// What replica 1 makes of a frame that `sender` signed properly.
fn verdict(sender: &TestNode, frame: Frame) -> Result<(), Rejection> {
    let (mut out, mut into) = link(sender, &TestNode::replica(1), (1, 2));
    let frames = [frame];
    receive(&mut into, sender, &sender.header(&mut out, &frames), &frames)
}

#[test]
fn h60_a_batch_is_admitted_once_and_only_on_its_own_link_and_direction() {
    let (a, b, c) = (TestNode::replica(0), TestNode::replica(1), TestNode::replica(2));
    let (mut at_a, mut at_b) = link(&a, &b, (1, 2));
    let frames = [frame(Command::Ping, replica(0), &[]), frame(Command::Commit, replica(0), &[])];
    let header = a.header(&mut at_a, &frames);
    assert_eq!(receive(&mut at_b, &a, &header, &frames), Ok(()));
    assert!(!at_b.expects_frame());
    assert_eq!(receive(&mut at_b, &a, &header, &frames), Err(Rejection::Replayed));
    let others = [
        ("reflected", at_a),
        ("redirected", link(&a, &c, (1, 2)).1),
        ("after the receiver restarted", link(&a, &b, (1, 3)).1),
        ("after the sender restarted", link(&a, &b, (3, 2)).1),
    ];
    for (case, mut channel) in others {
        assert_eq!(receive(&mut channel, &a, &header, &frames), Err(Rejection::Signature), "{case}");
    }
}

#[test]
fn h60_a_frame_that_was_not_signed_by_the_peer_is_rejected() {
    let (a, b) = (TestNode::replica(0), TestNode::replica(1));
    let frames = [frame(Command::Ping, replica(0), &[]), frame(Command::Commit, replica(0), &[])];
    let header = a.header(&mut link(&a, &b, (1, 2)).0, &frames);
    let by_other_key = TestNode::replica(2).header(&mut link(&a, &b, (1, 2)).0, &frames);
    let swapped = [frames[1].clone(), frames[0].clone()];
    let extra = [frames[0].clone(), frames[1].clone(), frames[1].clone()];
    let cases: [(&[u8], &[Frame]); 4] =
        [(&by_other_key, &frames), (&header, &swapped), (&header, &extra), (&[2, 0, 0, 0], &frames)];
    for (header, frames) in cases {
        assert_eq!(receive(&mut link(&a, &b, (1, 2)).1, &a, header, frames), Err(Rejection::Signature));
    }
}

#[test]
fn one_signature_covers_the_batches_of_any_number_of_links() {
    for links in [1, 2, 3, 8, 65] {
        let primary = TestNode::replica(0);
        let mut ends: Vec<_> = (1..=links).map(|id| link(&primary, &TestNode::replica(id), (1, 2))).collect();
        let frames = [frame(Command::Committed, replica(0), b"events")];
        let mut batches: Vec<Batch> = ends.iter_mut().map(|(out, _)| out.batch(frames.iter())).collect();
        sign(&mut batches, &primary);
        assert_eq!(primary.signatures.get(), 1);
        for (at, (_, into)) in ends.iter_mut().enumerate() {
            if at > 0 {
                let neighbours = encoded(&batches[at - 1]);
                assert_eq!(receive(into, &primary, &neighbours, &frames), Err(Rejection::Signature));
            }
            assert_eq!(receive(into, &primary, &encoded(&batches[at]), &frames), Ok(()), "{at} of {links}");
        }
    }
}

#[test]
fn a_batch_header_with_a_flipped_bit_or_cut_short_admits_nothing() {
    let (a, b) = (TestNode::replica(0), TestNode::replica(1));
    let frames = [frame(Command::Ping, replica(0), &[])];
    let mut batches = [1, 2, 3].map(|id| link(&a, &TestNode::replica(id), (1, 2)).0.batch(frames.iter()));
    sign(&mut batches, &a);
    let header = encoded(&batches[0]);
    for bit in 0..header.len() * 8 {
        let (mut damaged, mut into) = (header.clone(), link(&a, &b, (1, 2)).1);
        damaged[bit / 8] ^= 1 << (bit % 8);
        assert!(!matches!(into.open_batch(&damaged, &a), Ok(Some(_))), "bit {bit}");
        assert_eq!(into.open_batch(&header[..bit / 8], &a), Ok(None));
        assert_eq!(into.admit(&frames[0]), Err(Rejection::Signature));
    }
}

#[test]
fn a_link_is_signed_if_either_side_asks_and_roles_apply_either_way() {
    let without = |id| TestNode { wants_signatures: false, ..TestNode::replica(id) };
    let (at_a, at_b) = link(&without(0), &TestNode::replica(1), (1, 2));
    assert!(at_a.is_signed() && at_b.is_signed());

    let a = without(0);
    let (mut at_a, mut at_b) = link(&a, &without(1), (1, 2));
    let frames = [frame(Command::Ping, replica(0), &[]), frame(Command::Ping, replica(2), &[])];
    let header = a.header(&mut at_a, &frames);
    assert_eq!((header.as_slice(), a.signatures.get()), ([2, 0, 0, 0].as_slice(), 0));
    assert_eq!(receive(&mut at_b, &a, &header, &frames), Err(Rejection::Sender(replica(2))));
}

#[test]
fn a_heartbeat_needs_no_signature_and_opens_no_batch() {
    let a = TestNode::replica(0);
    let mut into = link(&a, &TestNode::replica(1), (1, 2)).1;
    assert_eq!(into.open_batch(&HEARTBEAT, &a), Ok(Some(HEARTBEAT.len())));
    assert!(!into.expects_frame());
}

#[test]
fn h60_a_key_sends_only_as_its_own_replicas_and_edge() {
    let other_shard = |shard| Address::Replica { shard: ShardId(shard), replica: ReplicaId(4) };
    let replicas = vec![(SHARD, ReplicaId(0)), (ShardId(2), ReplicaId(4))];
    let node = TestNode::new(0, Grant { replicas, edge: true, operator: false });
    for own in [replica(0), other_shard(2), node.edge()] {
        assert_eq!(verdict(&node, frame(Command::Query, own, &[])), Ok(()));
    }
    let another_edge = TestNode::new(5, Grant::default()).edge();
    for foreign in [replica(2), other_shard(3), another_edge, Address::Edge(EdgeId(1))] {
        assert_eq!(verdict(&node, frame(Command::Query, foreign, &[])), Err(Rejection::Sender(foreign)));
    }
    let only_replica = TestNode::replica(0);
    let edge = only_replica.edge();
    assert_eq!(verdict(&only_replica, frame(Command::Query, edge, &[])), Err(Rejection::Sender(edge)));
}

#[test]
fn h60_an_edge_cannot_vote_or_change_membership_and_an_operator_cannot_vote() {
    let allowed = |grant: Grant| -> Vec<Command> {
        let node = TestNode::new(5, grant);
        let is_allowed = |command: &Command| match verdict(&node, frame(*command, node.edge(), &[])) {
            Ok(()) => true,
            Err(rejection) => {
                assert_eq!(rejection, Rejection::Role(*command));
                false
            }
        };
        Command::ALL.into_iter().filter(is_allowed).collect()
    };
    use Command::{Follow, HandOver, PingClient, Query, Reconfigure, Request, Signal};
    assert_eq!(
        allowed(Grant { edge: true, ..Grant::default() }),
        [PingClient, Request, Follow, Query, Signal]
    );
    let operator = allowed(Grant { operator: true, ..Grant::default() });
    assert_eq!(operator, [PingClient, Request, HandOver, Query, Reconfigure]);
}

#[test]
fn h60_retention_and_erasing_for_others_need_an_operator_key() {
    let (tenant, room, user, key) = (TenantId(1), "room", "ada", Key([1; 16]));
    let own =
        Erase { tenant, room, user, key, epoch: 1, seq: 1, author: user, of: key, salt: [0; 16], now: false };
    let cases = [
        (ChatCommand::Erase(own), true),
        (ChatCommand::RoomOpen { tenant, room: "buckets", user }, true),
        (ChatCommand::RoomOpen { tenant: TenantId(0), room: "webhook.1.push", user }, true),
        (ChatCommand::RoomOpen { tenant: TenantId(0), room: "buckets.1", user }, false),
        (ChatCommand::RoomOpen { tenant: TenantId(0), room: "directory.07", user }, false),
        (ChatCommand::Erase(Erase { now: true, ..own }), false),
        (ChatCommand::Erase(Erase { author: "bob", ..own }), false),
        (ChatCommand::Retain(Retain { tenant, room, user, messages: Some(1), age_s: None }), false),
    ];
    let edge = TestNode::new(5, Grant { edge: true, ..Grant::default() });
    let operator = TestNode::new(6, Grant { operator: true, ..Grant::default() });
    for (command, edge_may) in cases {
        let mut body = vec![0; REQUEST_HEADER];
        ChatCommand::RoomOpen { tenant, room, user }.encode(&mut body).unwrap();
        command.encode(&mut body).unwrap();
        let expected = if edge_may { Ok(()) } else { Err(Rejection::Role(Command::Request)) };
        assert_eq!(verdict(&edge, frame(Command::Request, edge.edge(), &body)), expected, "{command:?}");
        assert_eq!(verdict(&operator, frame(Command::Request, operator.edge(), &body)), Ok(()));
    }
}

#[test]
fn a_hello_of_another_cluster_version_or_protocol_is_rejected() {
    let node = TestNode::replica(0);
    let hello = node.hello(1);
    assert_eq!(Hello::decode(&hello.encode()), Ok(hello));
    let mut newer = hello.encode();
    newer[4] = 2;
    assert_eq!(Hello::decode(&newer), Err(Rejection::Version(2)));
    let plain = frame(Command::Ping, replica(0), &[]);
    assert_eq!(Hello::decode(plain.header.as_bytes().first_chunk().unwrap()), Err(Rejection::Malformed));
    let foreign = Hello { cluster: ClusterId(8), ..hello };
    assert_eq!(Channel::new(&[1; 32], &hello, node.peer, &foreign).unwrap_err(), Rejection::OtherCluster);
}
