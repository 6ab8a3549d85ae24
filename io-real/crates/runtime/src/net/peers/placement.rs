//! What a directory changes about links: where a replica is, and which replicas are lost with a node.
//!
//! Invariant: a node sends frames between agents only when it knows that the cluster is to have a directory. Older
//! releases close a link that carries one. A node that has a directory makes it known by a *greeting*, an empty frame of
//! its agent, before any other frame.

use std::sync::Arc;

use tigerchat_core::directory::{Directory, NodeId};
use tigerchat_core::shard::map::NODES;
use tigerchat_core::types::{Address, ClusterId};
use tigerchat_core::wire::frame::{Command, Frame, FrameHeader};

use super::{Arrived, LinkError, Peers};

impl Peers {
    /// `is_sharded` is whether the configuration asks for a directory.
    pub fn set_agent(&mut self, cluster: ClusterId, address: Address, is_sharded: bool) {
        self.agent = Some((cluster, address));
        self.hosts.is_sharded |= is_sharded;
    }

    /// Whether the cluster has a directory or is to get one.
    pub fn is_sharded(&self) -> bool {
        self.hosts.is_sharded
    }

    pub fn set_directory(&mut self, directory: Arc<Directory>) {
        self.hosts.is_sharded = true;
        if self.hosts.directory.replace(directory).is_none() {
            self.dialer.forget_members();
            self.tokens(|_| true).into_iter().for_each(|token| self.greet(token));
        }
    }

    pub(super) fn greet(&mut self, token: usize) {
        let agent =
            self.agent.filter(|(_, own)| NodeId::of(*own).is_some() && self.hosts.directory.is_some());
        let Some(((cluster, from), link)) = agent.zip(self.links.get_mut(&token)) else { return };
        let is_node = link.peer().is_none_or(|(peer, _)| peer.grant.edge || !peer.grant.replicas.is_empty());
        let Some(to) = link.addresses().next().filter(|_| is_node) else { return };
        let mut frame = Frame { header: FrameHeader::new(Command::Signal, cluster, NODES), payload: None };
        frame.seal(from, node_at(to).map_or(to, NodeId::address), 0, 0);
        link.output.push(frame);
    }

    /// Tells the dialer. If it finds the node's process gone, all replicas of that node are reported.
    pub(super) fn attempt_ended(&mut self, node: &str, error: Option<&LinkError>) {
        let mut resets = Vec::new();
        self.dialer.attempt_ended(node, error, &mut resets);
        let Some(directory) = &self.hosts.directory else { return self.arrived.append(&mut resets) };
        for reset in resets {
            let Arrived::Reset(gone) = reset else { continue };
            let replicas = node_at(gone).into_iter().flat_map(|node| directory.replicas_on(node));
            self.arrived.extend(replicas.map(|(shard, placed)| {
                Arrived::Reset(Address::Replica { shard: shard.id, replica: placed.id })
            }));
        }
    }
}

/// The node that has this link address.
fn node_at(address: Address) -> Option<NodeId> {
    let Address::Replica { replica, .. } = address else { return None };
    Some(NodeId(replica.0))
}
