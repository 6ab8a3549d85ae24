//! The index of rooms by tenant and name.
//!
//! Invariant: a room's sequences run from 1 to `head` without gaps.
//!
//! A shard has many rooms and most are idle, so a room's state is kept only in forest rows ([`super::tables`]).
//! The forest also tracks which of its messages are retained.

use super::index::{Hash, Index};
use super::tables;
use crate::store::forest::Forest;
use crate::types::TenantId;
use crate::wire::entry::Digest;

/// A room's number, in order of creation. Rooms are never removed.
pub(super) type RoomId = u32;

/// A room's state, without its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Room {
    pub(super) tenant: TenantId,
    /// The op that created it.
    pub(super) epoch: u64,
    /// Sequence of the newest message; zero: none yet.
    pub(super) head: u64,
    /// Chain value at `head`.
    pub(super) chain: Digest,
}

pub(super) struct Rooms {
    len: u32,
    index: Index,
    seed: u64,
    limit: u32,
}

impl Rooms {
    pub(super) fn new(limit: u32, seed: u64) -> Self {
        Self { len: 0, index: Index::new(limit), seed, limit }
    }

    pub(super) fn len(&self) -> u32 {
        self.len
    }

    pub(super) fn is_full(&self) -> bool {
        self.len == self.limit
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

    /// Indexes the next room. The caller writes or has read its rows, and guarantees that the name is valid and
    /// new and that the table is not full.
    pub(super) fn add(&mut self, tenant: TenantId, name: &str) -> RoomId {
        let id = self.len;
        self.index.insert(self.hash(tenant, name.as_bytes()), id);
        self.len += 1;
        id
    }

    fn hash(&self, tenant: TenantId, name: &[u8]) -> u32 {
        Hash::new(self.seed).number(u64::from(tenant.0)).bytes(name).finish()
    }
}
