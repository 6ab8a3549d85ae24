//! The nodes, edges and operators in force: those of the file, joined with those of the directory.
//!
//! Invariant: a key that the directory has withdrawn is not trusted, whatever the file lists.

use std::sync::Arc;

use tigerchat_core::directory::{Directory, KnownKey, NodeEntry, NodeState, PeerEntry};
use tigerchat_core::types::ReplicaId;
use tigerchat_runtime::crypto::signing::PublicKey;

use super::nodes::Node;
use super::roles::Role;
use super::{Config, Origin};

impl Config {
    /// Joins the file's nodes and tenants with the directory's. Call it again with each new version.
    pub fn adopt(&mut self, directory: &Directory) {
        self.placed = self.node.id().map_or(0, |id| directory.replicas_on(id).count());
        let (held, mut nodes) = (held(directory), Vec::new());
        for mut node in self.listed_nodes() {
            node.keys.retain(|key| !directory.roster.withdrawn.contains(&key.to_bytes()));
            if let Some(held) =
                held.iter().find(|held| held.name == node.name && held.replica == node.replica)
            {
                node.join(held);
            }
            let entry = node.id().and_then(|id| directory.nodes.get(&id));
            if node.name == self.node.name {
                self.node = node.clone();
            } else if node.keys.is_empty() || entry.is_some_and(|entry| entry.state == NodeState::Removed) {
                continue;
            }
            nodes.push(node);
        }
        for new in held {
            let clashes = |node: &Node| {
                node.name == new.name
                    || (new.replica.is_some() && node.replica == new.replica)
                    || node.keys.iter().any(|key| new.keys.contains(key))
            };
            if !nodes.iter().any(clashes) {
                nodes.push(new);
            }
        }
        self.nodes = nodes;
        // Until the log is extended, a node may run a release that does not understand this refusal.
        let removed =
            directory.nodes.values().filter(|it| it.state == NodeState::Removed && directory.is_extended());
        self.withdrawn =
            removed.flat_map(|it| &it.keys).chain(&directory.roster.withdrawn).copied().collect();
        if directory.position().0 != self.generation() {
            self.adopted = Arc::new(directory.clone());
        }
        self.adopt_tenants(directory);
    }

    /// The generation of the adopted directory.
    pub fn generation(&self) -> u64 {
        self.adopted.position().0
    }

    /// The nodes of the file, with their current replica ids.
    pub fn listed_nodes(&self) -> Vec<Node> {
        let id = |node: &Node| self.assigned.get(&node.name).map(|id| ReplicaId(*id)).or(node.replica);
        self.listed.nodes.iter().map(|node| Node { replica: id(node), ..node.clone() }).collect()
    }

    /// The keys of the file, and the current and former keys of the directory, for verifying what they have signed.
    pub fn known_keys(&self, directory: &Directory) -> Vec<KnownKey> {
        let mut known = directory.roster.known.clone();
        for node in self.listed_nodes() {
            let of =
                |key: &PublicKey| KnownKey { name: node.name.clone(), node: node.id(), key: key.to_bytes() };
            known.extend(node.keys.iter().map(of));
        }
        known.into_iter().collect()
    }

    /// Whether the file alone leads to one of the other nodes with replicas, if there are any.
    pub fn lists_current_peer(&self) -> bool {
        let is_peer = |node: &&Node| node.replica.is_some() && node.name != self.node.name;
        let is_listed = |key| self.listed.nodes.iter().any(|node| node.keys.contains(key));
        let mut keys = self.nodes.iter().filter(is_peer).flat_map(|node| &node.keys).peekable();
        keys.peek().is_none() || keys.any(is_listed)
    }
}

/// The directory's nodes, edges and operators.
fn held(directory: &Directory) -> Vec<Node> {
    let nodes = directory.nodes.values().filter(|entry| entry.state != NodeState::Removed);
    nodes
        .filter_map(|entry| Node::of_entry(entry, directory))
        .chain(directory.roster.peers.values().map(Node::of_peer))
        .collect()
}

impl Node {
    /// The directory lists keys from old to new. It adds those that are newer than all of the file's, so that a key which
    /// was deleted from the file does not return. An operator may run what both allow.
    fn join(&mut self, held: &Self) {
        let newest = held.keys.iter().rposition(|key| self.keys.contains(key));
        if newest.is_some() || self.keys.is_empty() {
            self.keys.extend(&held.keys[newest.map_or(0, |at| at + 1)..]);
        }
        if let Some(mut role) = held.role.clone().filter(|_| self.operator) {
            role.commands
                .retain(|command| self.role.as_ref().is_none_or(|own| own.commands.contains(command)));
            self.role = Some(role);
        }
    }

    fn of_entry(entry: &NodeEntry, directory: &Directory) -> Option<Self> {
        Some(Self {
            name: entry.name.clone(),
            address: Some(entry.address.parse().ok()?),
            zone: Some(entry.zone.clone()).filter(|zone| !zone.is_empty()),
            region: directory.region_of(entry.id).map(Into::into),
            replica: Some(ReplicaId(entry.id.0)),
            edge: entry.has_edge,
            operator: false,
            role: None,
            keys: entry.keys.iter().filter_map(PublicKey::from_bytes).collect(),
            origin: Origin::Directory,
        })
    }

    fn of_peer(peer: &PeerEntry) -> Self {
        Self {
            name: peer.name.clone(),
            address: peer.address.parse().ok(),
            zone: None,
            region: None,
            replica: None,
            edge: peer.is_edge,
            operator: peer.is_operator,
            role: peer.role.as_ref().map(|(name, commands)| Role::with_known(name, commands)),
            keys: peer.keys.iter().filter_map(PublicKey::from_bytes).collect(),
            origin: Origin::Directory,
        }
    }
}
