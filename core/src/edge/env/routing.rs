//! The shards and the quotas of each tenant.

use alloc::collections::BTreeMap;

use crate::errors::ErrorCode;
use crate::shard::map::{FIRST_SHARD, ShardMap, shard_among};
use crate::types::{ShardId, TenantId};
use crate::wire::rooms::Quotas;

#[derive(Debug)]
pub(crate) struct Routing {
    /// `None` in a cluster without a directory, where all rooms are on the configured shard.
    map: Option<ShardMap>,
    configured: ShardId,
    quotas: BTreeMap<TenantId, Quotas>,
}

impl Routing {
    pub(super) fn new(configured: ShardId) -> Self {
        Self { map: None, configured, quotas: BTreeMap::new() }
    }

    pub(crate) fn map(&self) -> Option<&ShardMap> {
        self.map.as_ref()
    }

    pub(crate) fn replace_map(&mut self, map: ShardMap) -> Option<ShardMap> {
        self.map.replace(map)
    }

    pub(crate) fn shards_of(&self, tenant: TenantId) -> &[ShardId] {
        self.map.as_ref().map_or(core::slice::from_ref(&self.configured), |map| map.shards_of(tenant))
    }

    /// The shard of a room.
    pub(crate) fn route(&self, tenant: TenantId, room: &str) -> Result<ShardId, ErrorCode> {
        let shards = Some(self.shards_of(tenant)).filter(|shards| !shards.is_empty());
        shards.map(|shards| shard_among(shards, room)).ok_or(ErrorCode::TenantUnplaced)
    }

    /// The shard that has a tenant's revocations.
    pub(crate) fn home(&self, tenant: TenantId) -> Result<ShardId, ErrorCode> {
        self.shards_of(tenant).first().copied().ok_or(ErrorCode::TenantUnplaced)
    }

    /// The number under which clients give their floor for a shard. Without a directory, the only shard is the first.
    pub(crate) fn floor_name(&self, shard: ShardId) -> ShardId {
        if self.map.is_some() { shard } else { FIRST_SHARD }
    }

    pub(crate) fn set_quotas(&mut self, quotas: BTreeMap<TenantId, Quotas>) {
        self.quotas = quotas;
    }

    pub(crate) fn quotas(&self, tenant: TenantId) -> Quotas {
        let mut quotas = self.quotas.get(&tenant).copied().unwrap_or_default();
        if self.map().and_then(|map| map.tenants.get(&tenant)).is_some_and(|it| it.is_dedicated) {
            quotas.tenant_percent = 0;
        }
        quotas
    }
}
