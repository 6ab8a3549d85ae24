//! Links in a cluster with a directory.

use tigerchat_core::directory::{Change, Directory, NewShard, NodeEntry, NodeId, Sizes};
use tigerchat_core::types::EdgeId;

use super::secure::linked;
use super::*;
use crate::shard::fixture::test_config;

fn of(shard: u32, replica: u16) -> Address {
    Address::Replica { shard: ShardId(shard), replica: ReplicaId(replica) }
}

/// Nodes 0 to 2. Replica `r` of shard `s` is on node `(r + s) % 3`.
fn directory(shards: u16) -> Arc<Directory> {
    let node = |id: u16| NodeEntry { id: NodeId(id), name: id.to_string(), ..NodeEntry::default() };
    let shard = |id: u16| NewShard {
        id: ShardId(id.into()),
        sizes: Some(Sizes::of(&test_config(CLUSTER, ReplicaId(0)), 1)),
        existing: None,
        replicas: (0..3).map(|replica| (ReplicaId(replica), NodeId((replica + id) % 3))).collect(),
    };
    let (nodes, shards) = ((0..3).map(node).collect(), (0..=shards).map(shard).collect());
    let mut directory = Directory::default();
    directory.apply(&Change::Found { nodes, shards, spreads: true, restored: Vec::new() }).unwrap();
    Arc::new(directory)
}

/// Nodes 0 and 1, with directories of this many shards.
fn nodes(shards: [u16; 2]) -> (Side, Side) {
    let (mut a, mut b) = linked();
    for (side, shards) in [&mut a, &mut b].into_iter().zip(shards) {
        side.peers.set_directory(directory(shards));
    }
    a.peers.remove_receiver(of(1, 0));
    b.host(of(1, 0));
    b.host(of(2, 2));
    b.host(NodeId(1).address());
    (a, b)
}

#[test]
fn frames_that_one_side_cannot_place_or_buffer_are_skipped_and_the_link_continues() {
    let (mut a, mut b) = nodes([3, 2]);
    // Shard 3 is unknown there, and so is replica 9. The pool of shard 1 has eight buffers.
    a.send(frame(Command::Prepare, of(3, 0), of(3, 1), &[1; PAYLOAD_MAX]));
    a.send(frame(Command::Ping, of(2, 9), of(2, 2), &[]));
    (0..10).for_each(|_| a.send(frame(Command::Prepare, of(1, 2), of(1, 0), b"entry")));
    a.send(frame(Command::Prepare, of(2, 1), of(2, 2), b"entry"));
    b.until(&mut [&mut a], |side| side.senders().contains(&of(2, 1)));
    assert_eq!((b.senders().len(), b.peers.counters.skipped, b.peers.counters.rejections.total()), (9, 4, 0));
}

#[test]
fn a_node_cannot_send_as_a_replica_or_an_agent_of_another() {
    for (from, to) in [(of(2, 0), of(2, 2)), (NodeId(2).address(), NodeId(1).address())] {
        let (mut a, mut b) = nodes([2, 2]);
        a.send(frame(Command::Ping, from, to, &[]));
        b.until(&mut [&mut a], |side| side.rejected("address") == 1);
        assert_eq!(b.senders(), []);
    }
}

#[test]
fn all_replicas_of_a_node_are_reported_when_its_process_is_gone() {
    let (mut a, b) = nodes([2, 2]);
    drop(b);
    a.until(&mut [], |side| !side.arrived.is_empty());
    let reset = |arrived: &Arrived| if let Arrived::Reset(peer) = arrived { Some(*peer) } else { None };
    assert_eq!(a.arrived.iter().filter_map(reset).collect::<Vec<_>>(), [of(0, 1), of(1, 0), of(2, 2)]);
}

#[test]
fn an_edge_learns_from_a_greeting_that_there_is_a_directory() {
    let (address, mut node) =
        (Address::Edge(EdgeId(9)), Side::new(replica(0), Vec::new(), Identity::default()));
    node.peers.set_agent(CLUSTER, NodeId(0).address(), false);
    let mut edge = Side::new(address, vec![Target::unnamed(replica(0), node.socket)], Identity::default());
    edge.until(&mut [&mut node], |side| side.reaches(replica(0)));
    edge.send(frame(Command::PingClient, address, replica(0), &[]));
    node.until(&mut [&mut edge], |side| side.reaches(address));
    node.send(frame(Command::Ping, replica(0), address, &[]));
    edge.until(&mut [&mut node], |side| !side.arrived.is_empty());
    assert_eq!((edge.senders(), edge.peers.is_sharded()), (vec![replica(0)], false));
    node.peers.set_directory(directory(1));
    edge.until(&mut [&mut node], |side| side.peers.is_sharded());
}
