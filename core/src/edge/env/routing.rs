//! The shards and the quotas of each tenant.

use alloc::vec::Vec;

use litemap::LiteMap;

use crate::edge::api::Floors;
use crate::errors::ErrorCode;
use crate::order::Collect as _;
use crate::shard::map::{FIRST_SHARD, ShardMap};
use crate::shard::splits::Splits;
use crate::types::{ShardId, TenantId};
use crate::wire::rooms::Quotas;
use crate::wire::shares::Terms;

#[derive(Debug)]
pub(crate) struct Routing {
    /// `None` in a cluster without a directory, where all rooms are on the configured shard.
    map: Option<ShardMap>,
    configured: ShardId,
    quotas: LiteMap<TenantId, Quotas>,
    /// The tenants' percentages of bytes and connections. Empty without fair shares.
    shares: LiteMap<TenantId, Quotas>,
    /// How many of those tenants each shard has, sorted.
    sharers: Vec<(ShardId, u16)>,
}

impl Routing {
    pub(super) fn new(configured: ShardId) -> Self {
        Self { map: None, configured, quotas: LiteMap::new(), shares: LiteMap::new(), sharers: Vec::new() }
    }

    pub(crate) fn map(&self) -> Option<&ShardMap> {
        self.map.as_ref()
    }

    pub(crate) fn replace_map(&mut self, map: ShardMap) -> Option<ShardMap> {
        let old = self.map.replace(map);
        self.count_sharers();
        old
    }

    pub(crate) fn shards_of(&self, tenant: TenantId) -> &[ShardId] {
        self.map.as_ref().map_or(core::slice::from_ref(&self.configured), |map| map.shards_of(tenant))
    }

    /// The shard of a room.
    pub(crate) fn route(&self, tenant: TenantId, room: &str) -> Result<ShardId, ErrorCode> {
        self.map
            .as_ref()
            .map_or(Some(self.configured), |map| map.shard_of(tenant, room))
            .ok_or(ErrorCode::TenantUnplaced)
    }

    pub(crate) fn splits(&self) -> &Splits {
        static NONE: Splits = Splits { all: Vec::new(), starts: Vec::new() };
        self.map.as_ref().map_or(&NONE, |map| &map.splits)
    }

    /// Whether a client may have seen more of a room than its floor for that room's shard says. A bare floor may be the op
    /// of any shard, and an unknown shard may come from a split that this edge has missed.
    pub(crate) fn doubts(&self, tenant: TenantId, floors: &Floors) -> bool {
        let is_unknown = |(shard, _): &(ShardId, u64)| {
            !self.shards_of(tenant).contains(shard) && self.splits().last(tenant, *shard) == 0
        };
        (floors.is_bare && self.splits().has(tenant)) || floors.others().iter().any(is_unknown)
    }

    /// The shard that has a tenant's revocations.
    pub(crate) fn home(&self, tenant: TenantId) -> Result<ShardId, ErrorCode> {
        self.shards_of(tenant).first().copied().ok_or(ErrorCode::TenantUnplaced)
    }

    /// The number under which clients give their floor for a shard. Without a directory, the only shard is the first.
    pub(crate) fn floor_name(&self, shard: ShardId) -> ShardId {
        if self.map.is_some() { shard } else { FIRST_SHARD }
    }

    pub(crate) fn set_quotas(&mut self, quotas: LiteMap<TenantId, Quotas>) {
        self.quotas = quotas;
    }

    pub(crate) fn quotas(&self, tenant: TenantId) -> Quotas {
        self.on_shards(tenant, self.quotas.get(&tenant).copied().unwrap_or_default())
    }

    /// A tenant may fill its dedicated shards.
    fn on_shards(&self, tenant: TenantId, quotas: Quotas) -> Quotas {
        let is_dedicated =
            || self.map().and_then(|map| map.tenants.get(&tenant)).is_some_and(|it| it.is_dedicated);
        if quotas.tenant_percent > 0 && is_dedicated() {
            Quotas { tenant_percent: 0, ..quotas }
        } else {
            quotas
        }
    }

    pub(crate) fn set_shares(&mut self, shares: &[(TenantId, Quotas)]) {
        self.shares = shares.iter().copied().collect_lite_map();
        self.count_sharers();
    }

    fn count_sharers(&mut self) {
        let mut sharers: Vec<(ShardId, u16)> = Vec::new();
        for shard in self.sharing_tenants().flat_map(|tenant| self.shards_of(tenant)) {
            match sharers.binary_search_by_key(shard, |it| it.0) {
                Ok(at) => sharers[at].1 = sharers[at].1.saturating_add(1),
                Err(at) => sharers.insert(at, (*shard, 1)),
            }
        }
        self.sharers = sharers;
    }

    pub(crate) fn sharing_tenants(&self) -> impl Iterator<Item = TenantId> {
        self.shares.keys().copied()
    }

    /// The terms on which a tenant shares this edge.
    pub(crate) fn edge_terms(&self, tenant: TenantId) -> Option<Terms> {
        let tenants = u16::try_from(self.shares.len()).unwrap_or(u16::MAX);
        (tenants > 0).then(|| terms(tenants, self.shares.get(&tenant).copied()))
    }

    pub(crate) fn shard_terms(&self, tenant: TenantId, shard: ShardId) -> Option<Terms> {
        (!self.shares.is_empty()).then(|| {
            let tenants =
                self.sharers.binary_search_by_key(&shard, |it| it.0).map_or(1, |at| self.sharers[at].1);
            terms(tenants, self.shares.get(&tenant).map(|it| self.on_shards(tenant, *it)))
        })
    }
}

fn terms(tenants: u16, share: Option<Quotas>) -> Terms {
    share.map_or(Terms::REMOVED, |Quotas { tenant_percent, user_percent }| Terms {
        tenants,
        tenant_percent,
        user_percent,
    })
}
