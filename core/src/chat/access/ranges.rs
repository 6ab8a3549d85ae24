//! The bucket ranges of a shard, which decide whose rooms it creates.
//!
//! Invariant: once the system room `buckets` exists, a room is created only within its tenant's range (I59). A tenant
//! without a range may add rooms only if it has some, which is the case while a directory takes over an existing shard.
//!
//! A tenant's range is the title of the immutable system room `buckets.TENANT`, as in `0-1023`.

use alloc::format;
use core::ops::RangeInclusive;

use crate::chat::{Chat, tables};
use crate::errors::ErrorCode;
use crate::shard::map::{RANGES_ROOM, SYSTEM, bucket_of};
use crate::types::TenantId;

impl Chat {
    /// Whether the shard refuses rooms outside its ranges.
    #[must_use]
    pub fn has_ranges(&self) -> bool {
        self.rooms.find(&self.forest, SYSTEM, RANGES_ROOM).is_some()
    }

    /// The buckets that this shard has of a tenant.
    #[must_use]
    pub fn range_of(&self, tenant: TenantId) -> Option<RangeInclusive<u16>> {
        let id = self.rooms.find(&self.forest, SYSTEM, &format!("{RANGES_ROOM}.{}", tenant.0))?;
        let (first, last) = tables::settings(&self.forest, id)?.title.get().split_once('-')?;
        Some(first.parse().ok()?..=last.parse().ok()?)
    }

    /// The tenants that have rooms here, but no range.
    pub fn tenants_without_range(&self) -> impl Iterator<Item = TenantId> {
        self.quotas
            .tenants_with_rooms()
            .filter(|tenant| *tenant != SYSTEM && self.range_of(*tenant).is_none())
    }

    /// The error for a room that is not here. An edge that has missed the arrival of a directory asks shard 1 for
    /// every room, and its clients must not conclude that the room does not exist.
    pub(in crate::chat) fn missing_room(&self, tenant: TenantId, room: &str) -> ErrorCode {
        self.check_range(tenant, room).err().unwrap_or(ErrorCode::RoomUnknown)
    }

    pub(in crate::chat) fn check_range(&self, tenant: TenantId, room: &str) -> Result<(), ErrorCode> {
        let is_ours = || match self.range_of(tenant) {
            Some(range) => range.contains(&bucket_of(room)),
            None => self.quotas.tenants_with_rooms().any(|other| other == tenant),
        };
        if tenant == SYSTEM || !self.has_ranges() || is_ours() { Ok(()) } else { Err(ErrorCode::WrongShard) }
    }
}
