//! Which shard a room is on.
//!
//! Invariant: a room's bucket never changes, and only a [split](super::splits) gives a bucket to another shard (I59).

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;

use super::fork_id::ForkRank;
use super::splits::Splits;
use crate::types::{ReplicaId, ShardId, TenantId};
use crate::wire::entry::Digest;

/// The number of buckets that a tenant's rooms are hashed to.
pub const BUCKETS: u16 = 4096;
/// The most shards of one tenant.
pub const TENANT_SHARDS_MAX: usize = 256;
/// The most shards that a tenant gets if nobody names a number.
pub const TENANT_SHARDS_DEFAULT: usize = 16;

/// The replication group that holds the directory. It has no tenants.
pub const DIRECTORY: ShardId = ShardId(0);
/// The shard that every cluster starts with.
pub const FIRST_SHARD: ShardId = ShardId(1);
/// Not a shard: the frames between the agents of nodes carry this number, and a node's id in place of a replica's.
pub const NODES: ShardId = ShardId(u32::MAX);

/// The tenant of the rooms that the cluster keeps for itself. No configuration can name it.
pub const SYSTEM: TenantId = TenantId(0);
/// The system room that exists once a shard accepts only its own ranges. With `.TENANT` it holds that tenant's range.
pub const RANGES_ROOM: &str = "buckets";
/// With `.CLUSTER`, the system room that holds the directory's log.
pub const DIRECTORY_ROOM: &str = "directory";

/// A room's bucket: the first 12 bits of the SHA-256 of its name.
#[must_use]
pub fn bucket_of(room: &str) -> u16 {
    let [high, low, ..] = Digest::of(room.as_bytes()).0;
    u16::from_be_bytes([high, low]) >> 4
}

/// The buckets of the shard at `index` among a tenant's `count` shards.
#[must_use]
pub fn range_of(index: usize, count: usize) -> Range<u16> {
    let bound = |index: usize| (index * usize::from(BUCKETS) / count) as u16;
    bound(index)..bound(index + 1)
}

/// The one of a tenant's shards that has the room, before any split. See [`ShardMap::shard_of`].
///
/// # Panics
/// If `shards` is empty.
#[must_use]
pub fn shard_among(shards: &[ShardId], room: &str) -> ShardId {
    match shards {
        [only] => *only,
        _ => shards[((usize::from(bucket_of(room)) + 1) * shards.len() - 1) / usize::from(BUCKETS)],
    }
}

/// What an edge needs of the directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShardMap {
    pub tenants: BTreeMap<TenantId, TenantShards>,
    /// Each shard's replicas, oldest first.
    pub replicas: BTreeMap<ShardId, Vec<ReplicaId>>,
    pub(crate) mirrors: BTreeMap<ShardId, Vec<ReplicaId>>,
    pub(crate) splits: Splits,
    pub(crate) fork_rank: ForkRank,
    /// The shards began as those of a backup, each from a moment of its own.
    pub(crate) is_restored: bool,
    /// The edge is in the standby region, and so sends no webhooks.
    pub(crate) is_standby: bool,
    /// Tenants that are not listed are on the first shard, as they were before the cluster had a directory.
    pub is_migrating: bool,
    /// The directory has been set up. Until then, an edge of a new cluster is not ready.
    pub is_complete: bool,
    /// Every node has run a binary of release 3 without holding it, so no replica of an earlier one is left.
    pub is_extended: bool,
    /// The same holds for release 4, and for every edge.
    #[doc(hidden)]
    pub is_upgraded: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantShards {
    /// Before any split, in the order of their bucket ranges. The first also holds the tenant's revocations.
    pub shards: Vec<ShardId>,
    pub is_dedicated: bool,
}

impl ShardMap {
    /// The shard of a room. `None` if its tenant has no shards.
    #[must_use]
    pub fn shard_of(&self, tenant: TenantId, room: &str) -> Option<ShardId> {
        match self.shards_of(tenant) {
            [] => None,
            [_, _, ..] if self.splits.has(tenant) => self.splits.shard_of(tenant, bucket_of(room)),
            shards => Some(shard_among(shards, room)),
        }
    }

    /// A tenant's shards. Empty if it has none.
    #[must_use]
    pub fn shards_of(&self, tenant: TenantId) -> &[ShardId] {
        match self.tenants.get(&tenant) {
            Some(placed) => &placed.shards,
            None if self.is_migrating => &[FIRST_SHARD],
            None => &[],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values are the first three digits of `printf NAME | sha256sum`.
    #[test]
    fn h59_buckets_are_fixed() {
        assert_eq!(["", "abc", "general"].map(bucket_of), [0xe3b, 0xba7, 0x0fe]);
    }

    #[test]
    fn h59_every_room_goes_to_the_one_shard_whose_range_has_its_bucket() {
        for count in (1..=TENANT_SHARDS_DEFAULT).chain([TENANT_SHARDS_MAX]) {
            let ranges: Vec<Range<u16>> = (0..count).map(|index| range_of(index, count)).collect();
            assert!(ranges.iter().cloned().flatten().eq(0..BUCKETS));
            let shards: Vec<ShardId> = (0..count as u32).map(ShardId).collect();
            for room in (0..20_000).map(|number| alloc::format!("room-{number}")) {
                assert!(ranges[shard_among(&shards, &room).0 as usize].contains(&bucket_of(&room)));
            }
        }
    }
}
