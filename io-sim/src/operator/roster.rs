//! The configuration in the directory: a held release, the nodes' files, and the operator's changes of keys.

use tigerchat_core::directory::agent::Profile;
use tigerchat_core::directory::{
    Directory, KnownKey, NodeEntry, NodeId, NodeState, PeerEntry, Request, TenantKeys,
};
use tigerchat_core::types::{Instant, TenantId};

use crate::faults::cluster::{EXISTING, REPLICAS, Setup};
use crate::observe::record::Record;
use crate::world::World;
use crate::world::network::Place;
use crate::world::random::Random;

/// The node whose key is rotated.
const NODE: Place = 0;
const EDGE_KEYS: [[u8; 32]; 2] = [[1; 32], [5; 32]];
const OPERATOR_KEY: [u8; 32] = [2; 32];
const NODE_KEYS: [[u8; 32]; 2] = [[3; 32], [4; 32]];
const TENANT: TenantId = EXISTING[0];

fn tenant_keys(number: u8) -> TenantKeys {
    let mut keys = TenantKeys::default();
    (keys.settings, keys.digests) = (format!("key {number}"), vec![[number; 32]]);
    keys
}

impl Setup {
    /// Some clusters get their directory in the middle of an upgrade.
    fn holds_release(&self, now: Instant) -> bool {
        let is_early = now.since(Instant(0)) < self.fault_time * 3 / 4;
        self.migrates() && is_early && Random::new(self.seed, "held release", 0).chance(500_000)
    }

    /// The node that may hold the release. Often another one coordinates, and knows of the hold only from heartbeats.
    fn release_holder(&self) -> Place {
        Random::new(self.seed, "held release", 1).index(REPLICAS)
    }

    pub(crate) fn profile(&self, place: Place, now: Instant) -> Profile {
        let mut profile = Profile::default();
        profile.name = format!("n{place}");
        profile.holds_release = self.holds_release(now) && place == self.release_holder();
        profile.keys = vec![KnownKey { name: "operator".into(), node: None, key: OPERATOR_KEY }];
        profile.tenants = Some(self.configured().map(|tenant| (tenant, tenant_keys(1))).collect());
        profile
    }

    /// The next step in adding, rekeying and removing an edge, rotating a node's key, and replacing a tenant's key.
    pub(crate) fn key_request(&self, directory: &Directory) -> Option<Request> {
        let roster = &directory.roster;
        if !directory.is_extended() || !Random::new(self.seed, "keys", 0).chance(500_000) {
            return None;
        }
        let listed = roster.peers.get("edge");
        if listed.is_some_and(|edge| edge.keys == EDGE_KEYS[1..]) {
            return Some(Request::RemovePeer { name: "edge".into(), keys: Vec::new() });
        }
        if !roster.withdrawn.contains(&EDGE_KEYS[1]) {
            let mut edge = PeerEntry::default();
            (edge.name, edge.keys, edge.is_edge) =
                ("edge".into(), vec![EDGE_KEYS[usize::from(listed.is_some())]], true);
            return Some(Request::SetPeer(edge));
        }
        let node = &directory.nodes[&NodeId(NODE as u16)];
        if node.state == NodeState::Active && node.keys.len() != 1 {
            let keys = NODE_KEYS[usize::from(!node.keys.is_empty())..].into();
            return Some(Request::AddNode(NodeEntry { keys, ..node.clone() }));
        }
        let (name, keys) = (directory.tenant(TENANT)?.name.clone(), tenant_keys(2));
        (roster.tenants.get(&TENANT) != Some(&keys)).then_some(Request::SetTenant { id: TENANT, name, keys })
    }
}

impl World<'_> {
    /// Records that the release is held, or reloads the node once it is not.
    pub(crate) fn follow_hold(&mut self) {
        let holder = self.cluster.setup.release_holder();
        let profile = self.cluster.setup.profile(holder, self.now);
        if profile.holds_release {
            self.record(Record::ReleaseHeld(NodeId(holder as u16)));
        } else if let Some(agent) = self.agent_mut(holder) {
            agent.set_profile(profile);
        }
    }

    /// A dead node holds the upgrade back until it is removed, and nothing else may.
    pub(crate) fn extension_wait(&self, directory: &Directory) -> Option<String> {
        let is_dead = |node: &NodeEntry| {
            node.state != NodeState::Removed && self.cluster.machines[usize::from(node.id.0)].is_dead
        };
        (!directory.is_upgraded() && !directory.nodes.values().any(is_dead))
            .then(|| "the directory is not upgraded".into())
    }
}
