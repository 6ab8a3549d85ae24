//! A key in the directory, whose replacement a fork loses.
//!
//! Invariant: no other operator changes the keys of its owner, so only the procedure after the fork can replace it again.

use tigerchat_core::directory::{Directory, PeerEntry, Request, TenantKeys};
use tigerchat_core::types::TenantId;

use crate::faults::cluster::CREATED;
use crate::observe::reconciliation::ReplacedKey;
use crate::operator::console::Console;
use crate::world::World;

type Key = [u8; 32];

#[derive(Debug)]
enum KeyOwner {
    Tenant { id: TenantId, name: String },
    Operator { name: String },
}

impl KeyOwner {
    /// The request that makes this the only key.
    fn request(&self, key: Key) -> Request {
        match self {
            Self::Tenant { id, name } => {
                let mut keys = TenantKeys::default();
                keys.settings = format!("key {}", key[0]);
                keys.digests = vec![key];
                Request::SetTenant { id: *id, name: name.clone(), keys }
            }
            Self::Operator { name } => {
                let mut peer = PeerEntry::default();
                peer.name.clone_from(name);
                peer.keys = vec![key];
                peer.is_operator = true;
                Request::SetPeer(peer)
            }
        }
    }

    fn has_key(&self, directory: &Directory, key: &Key) -> bool {
        match self {
            Self::Tenant { id, .. } => {
                directory.roster.tenants.get(id).is_some_and(|it| it.digests.contains(key))
            }
            Self::Operator { name } => {
                directory.roster.peers.get(name).is_some_and(|it| it.keys.contains(key))
            }
        }
    }
}

pub(super) struct KeyReplacement {
    owner: KeyOwner,
    leaked: Key,
    new: Key,
}

impl KeyReplacement {
    /// Lists the key that will leak. `None` if the run has stopped.
    pub(super) fn begin(console: &mut Console<'_, '_>) -> Option<Self> {
        let tenant = console.world.cluster.seen.directory.tenant(CREATED[0]);
        let owner = match tenant.filter(|_| console.random.below(2) == 0) {
            Some(tenant) => KeyOwner::Tenant { id: tenant.id, name: tenant.name.clone() },
            None => KeyOwner::Operator { name: format!("operator{}", console.world.now.0) },
        };

        let leaked = console.random.bytes();
        console.world.request_until_done(&owner.request(leaked))?;
        Some(Self { owner, leaked, new: console.random.bytes() })
    }

    /// Asks the nodes that are cut off for the replacement, once.
    pub(super) fn replace(&self, console: &mut Console<'_, '_>) {
        let request = self.owner.request(self.new);
        let world = &mut *console.world;
        if let Some(&host) =
            console.nodes.iter().find(|it| world.agent(**it).is_some_and(|it| it.coordinates()))
        {
            let answer = world.request_at(host, &request);
            console.note(format!("the key of {:?} is replaced: {answer:?}", self.owner));
        }
    }

    /// `None` if no node within reach had cached the replacement.
    pub(super) fn inspect(&self, world: &World<'_>) -> Option<ReplacedKey> {
        world.replaced_directories().find(|it| self.owner.has_key(it, &self.new))?;
        let is_listed = self.owner.has_key(&world.cluster.seen.directory, &self.leaked);
        Some(ReplacedKey { owner: format!("{:?}", self.owner), is_listed })
    }
}
