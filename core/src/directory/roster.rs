//! The configuration that the directory holds: edges, operators, the public keys of tenants, and former keys.
//!
//! Invariant: a key that a node, edge or operator has had stays known, and one that was withdrawn is never listed again.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::codec::fields;
use super::requests::{Refusal, check_texts, invalid};
use super::state::{Change, Directory, NodeEntry, NodeId, NodeState, require};
use crate::types::TenantId;
use crate::wire::codec::Malformed;

type Key = [u8; 32];

/// An edge-only node or an operator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerEntry {
    pub name: String,
    /// Empty for none. Opaque to core.
    pub address: String,
    pub keys: Vec<Key>,
    pub is_edge: bool,
    pub is_operator: bool,
    /// The name and the commands of a role that limits an operator.
    pub role: Option<(String, Vec<String>)>,
}
fields!(PeerEntry: name, address, keys, is_edge, is_operator, role);

/// What authenticates a tenant's users, without secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TenantKeys {
    /// The keys with their rules. Opaque to core.
    pub settings: String,
    /// A digest of each of those keys.
    pub digests: Vec<Key>,
    /// It follows the coordinator's configuration, because no operator has set it.
    pub is_copy: bool,
}
fields!(TenantKeys: settings, digests, is_copy);

/// A public key that a node, edge or operator has or had.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KnownKey {
    pub name: String,
    /// Present for a node that can host replicas.
    pub node: Option<NodeId>,
    pub key: Key,
}
fields!(KnownKey: name, node, key);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Roster {
    pub peers: BTreeMap<String, PeerEntry>,
    pub tenants: BTreeMap<TenantId, TenantKeys>,
    /// Every key that was ever listed or noted. Being known does not make a key trusted.
    pub known: BTreeSet<KnownKey>,
    /// Keys of nodes, edges and operators that are refused, even where a configuration lists them.
    pub withdrawn: BTreeSet<Key>,
    /// The same for the digests of tenants' keys. An operator can set such a key again.
    pub withdrawn_digests: BTreeSet<(TenantId, Key)>,
}
fields!(Roster: peers, tenants, known, withdrawn, withdrawn_digests);

impl Roster {
    pub(super) fn note(&mut self, name: &str, node: Option<NodeId>, keys: &[Key]) {
        self.known.extend(keys.iter().map(|&key| KnownKey { name: name.into(), node, key }));
    }

    fn withdraw(&mut self, old: &[Key], kept: &[Key]) {
        self.withdrawn.extend(old.iter().filter(|key| !kept.contains(key)));
    }

    pub(super) fn set_peer(&mut self, peer: &PeerEntry) {
        self.note(&peer.name, None, &peer.keys);
        if let Some(old) = self.peers.insert(peer.name.clone(), peer.clone()) {
            self.withdraw(&old.keys, &peer.keys);
        }
    }

    pub(super) fn remove_peer(&mut self, name: &str, keys: &[Key]) {
        self.note(name, None, keys);
        let listed = self.peers.remove(name).unwrap_or_default().keys;
        self.withdraw(&[&listed, keys].concat(), &[]);
    }
}

impl Directory {
    /// The current and former keys of all nodes, edges and operators, for verifying what they have signed.
    #[must_use]
    pub fn known_keys(&self) -> Vec<KnownKey> {
        self.roster.known.iter().cloned().collect()
    }

    /// Call it before the node's entry is replaced. Until the log is extended, configurations alone decide on keys.
    pub(super) fn track_keys(&mut self, node: &NodeEntry) {
        self.roster.note(&node.name, Some(node.id), &node.keys);
        if let Some(old) = self.nodes.get(&node.id).filter(|_| self.is_extended()) {
            self.roster.withdraw(&old.keys, &node.keys);
        }
    }

    pub(super) fn set_tenant(
        &mut self,
        id: TenantId,
        name: &str,
        keys: &TenantKeys,
    ) -> Result<(), Malformed> {
        self.tenants.iter_mut().find(|tenant| tenant.id == id).ok_or(Malformed)?.name = name.into();
        let old = self.roster.tenants.insert(id, keys.clone());
        if keys.is_copy {
            return require(old.is_none_or(|old| old.is_copy));
        }
        let withdrawn = &mut self.roster.withdrawn_digests;
        withdrawn.extend(old.unwrap_or_default().digests.into_iter().map(|digest| (id, digest)));
        withdrawn.retain(|(tenant, digest)| *tenant != id || !keys.digests.contains(digest));
        Ok(())
    }

    /// Checks that a node, or without an id an edge or operator, may have this name and these keys.
    pub(super) fn check_identity(&self, name: &str, id: Option<NodeId>, keys: &[Key]) -> Result<(), Refusal> {
        if keys.iter().any(|key| self.roster.withdrawn.contains(key)) {
            return invalid(format!(
                "a key of {name} was withdrawn, and is never trusted again: make a new one"
            ));
        }
        let nodes =
            self.nodes.values().filter(|node| Some(node.id) != id && node.state != NodeState::Removed);
        let peers = self.roster.peers.values().filter(|peer| id.is_some() || peer.name != name);
        let mut others = nodes.map(|it| (&it.name, &it.keys)).chain(peers.map(|it| (&it.name, &it.keys)));
        match others.find(|(other, theirs)| *other == name || theirs.iter().any(|key| keys.contains(key))) {
            Some((other, _)) => invalid(format!("node {other} has the same name or key")),
            None => Ok(()),
        }
    }

    pub(super) fn resolve_peer(&self, peer: &PeerEntry) -> Result<Option<Change>, Refusal> {
        check_texts([&peer.name, &peer.address])?;
        self.check_identity(&peer.name, None, &peer.keys)?;
        Ok((self.roster.peers.get(&peer.name) != Some(peer)).then(|| Change::SetPeer { peer: peer.clone() }))
    }

    pub(super) fn resolve_removal(&self, name: &str, keys: &[Key]) -> Result<Option<Change>, Refusal> {
        let keys: Vec<Key> =
            keys.iter().filter(|key| !self.roster.withdrawn.contains(*key)).copied().collect();
        self.check_identity(name, None, &keys)?;
        let is_done = keys.is_empty() && !self.roster.peers.contains_key(name);
        Ok((!is_done).then(|| Change::RemovePeer { name: name.into(), keys }))
    }

    pub(super) fn resolve_tenant(
        &self,
        id: TenantId,
        name: &str,
        keys: &TenantKeys,
    ) -> Result<Option<Change>, Refusal> {
        check_texts([name])?;
        let Some(tenant) = self.tenant(id) else {
            return invalid(format!("tenant {name} has no shards: run `tigerctl tenant create {name}`"));
        };
        if let Some(other) = self.tenants.iter().find(|other| other.name == name && other.id != id) {
            return invalid(format!("tenant {name} exists with the id {}", other.id.0));
        }
        let is_done = tenant.name == name && self.roster.tenants.get(&id) == Some(keys);
        Ok((!is_done).then(|| Change::SetTenant { id, name: name.into(), keys: keys.clone() }))
    }

    /// The tenants' keys for a restored cluster, whose configurations do not have them.
    pub(super) fn restored_keys(&self) -> Vec<(TenantId, TenantKeys)> {
        let held = self.roster.tenants.iter().filter(|(_, keys)| !keys.settings.is_empty());
        held.map(|(id, keys)| (*id, TenantKeys { is_copy: false, ..keys.clone() })).collect()
    }
}
