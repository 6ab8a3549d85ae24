//! The index of rooms by tenant and name.
//!
//! Invariant: a room's sequences run from 1 without gaps. Tables hold them as [positions](super::managed).
//!
//! A shard has many rooms and most are idle, so a room's state is kept only in forest rows ([`super::tables`]).
//! The forest also tracks which of its messages are retained.

use alloc::collections::BTreeSet;

use super::index::{Hash, Index};
use super::tables;
use crate::store::forest::Forest;
use crate::types::TenantId;
use crate::wire::entry::Digest;

/// A room's slot. A new room takes the lowest one that a deleted room has left, or else the next.
pub(super) type RoomId = u32;

/// A room's state, without its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Room {
    pub(super) tenant: TenantId,
    /// The op that created it.
    pub(super) epoch: u64,
    /// Position of the newest entry, or the base if there is none.
    pub(super) head: u64,
    /// Chain value at `head`.
    pub(super) chain: Digest,
}

pub(super) struct Rooms {
    /// The number of slots that have ever been used, and those among them whose room was deleted.
    len: u32,
    free: BTreeSet<RoomId>,
    index: Index,
    seed: u64,
    limit: u32,
}

impl Rooms {
    pub(super) fn new(limit: u32, seed: u64) -> Self {
        Self { len: 0, free: BTreeSet::new(), index: Index::new(limit), seed, limit }
    }

    pub(super) fn len(&self) -> u32 {
        self.len
    }

    /// The rooms that exist.
    pub(super) fn iter(&self) -> impl Iterator<Item = RoomId> {
        (0..self.len).filter(|id| !self.free.contains(id))
    }

    pub(super) fn count(&self) -> u32 {
        self.len - self.free.len() as u32
    }

    pub(super) fn is_full(&self) -> bool {
        self.count() == self.limit
    }

    pub(super) fn find(&self, forest: &Forest, tenant: TenantId, name: &str) -> Option<RoomId> {
        self.index.find(self.hash(tenant, name.as_bytes()), |id| {
            tables::room(forest, id).tenant == tenant
                && tables::room_name_bytes(forest, id) == Some(name.as_bytes())
        })
    }

    /// Prefetches the room's index cell ([`super::ahead`]) and returns its hash.
    pub(super) fn prefetch(&self, tenant: TenantId, name: &str) -> u32 {
        let hash = self.hash(tenant, name.as_bytes());
        self.index.prefetch(hash);
        hash
    }

    /// The room that most likely has this hash.
    pub(super) fn guess(&self, hash: u32) -> Option<RoomId> {
        self.index.guess(hash)
    }

    /// Indexes a new room. The caller writes its rows, and guarantees that the name is valid and new and that the
    /// table is not full.
    pub(super) fn add(&mut self, tenant: TenantId, name: &str) -> RoomId {
        let id = self.free.pop_first().unwrap_or(self.len);
        self.index.insert(self.hash(tenant, name.as_bytes()), id);
        self.len = self.len.max(id + 1);
        id
    }

    pub(super) fn remove(&mut self, tenant: TenantId, name: &str, id: RoomId) {
        self.index.remove(self.hash(tenant, name.as_bytes()), id);
        self.free.insert(id);
    }

    /// Restores the next slot from a checkpoint, with its room unless that was deleted.
    pub(super) fn restore(&mut self, room: Option<(TenantId, &str)>) {
        match room {
            Some((tenant, name)) => self.index.insert(self.hash(tenant, name.as_bytes()), self.len),
            None => drop(self.free.insert(self.len)),
        }
        self.len += 1;
    }

    fn hash(&self, tenant: TenantId, name: &[u8]) -> u32 {
        Hash::new(self.seed).number(u64::from(tenant.0)).bytes(name).finish()
    }
}
