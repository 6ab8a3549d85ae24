//! The buckets of a shard, which decide whose rooms it has.
//!
//! Invariant: once the system room `buckets` exists, a room is created, changed and read only within its tenant's buckets
//! (I59). A tenant without any listed may add rooms only if it has some, as while a directory takes over an existing shard.

use alloc::format;
use core::fmt;
use core::ops::RangeInclusive;

use super::ids::RoomId;
use super::state::{Chat, Fence, Phase, Turn};
use super::tables::{self};
use crate::errors::ErrorCode;
use crate::shard::map::{DIRECTORY_ROOM, RANGES_ROOM, SYSTEM, bucket_of};
use crate::shard::splits::Buckets;
use crate::types::TenantId;

/// What a shard has of a tenant. It is the title of the immutable system room `buckets.TENANT`: `0-1023`, or after a split
/// `0-99,101-1023 7 1`.
#[derive(Debug, Default)]
pub(crate) struct Holding {
    pub(crate) buckets: Buckets,
    /// The new shard's number in the last split that has changed them, or zero.
    pub(crate) split: u32,
    /// Whether the shard may have the tenant's profiles, revocations and deletions of users.
    pub(crate) is_home: bool,
}

impl Holding {
    pub(super) fn parse(title: &str) -> Option<Self> {
        let (buckets, rest) = title.split_once(' ').unwrap_or((title, "0 1"));
        let (split, home) = rest.split_once(' ')?;
        Some(Self { buckets: Buckets::parse(buckets)?, split: split.parse().ok()?, is_home: home == "1" })
    }
}

impl fmt::Display for Holding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.buckets, self.split, u32::from(self.is_home))
    }
}

impl Turn {
    /// Whether this room has the directory's log or a range of buckets, and may therefore use the reserve of a full file.
    pub(super) fn is_for_placement(&self, tenant: TenantId, room: &str) -> bool {
        let kind = room.split('.').next().unwrap_or(room);
        self.rules.placement_uses_reserve && tenant == SYSTEM && [DIRECTORY_ROOM, RANGES_ROOM].contains(&kind)
    }
}

impl Chat {
    /// Whether the shard refuses rooms outside its ranges.
    #[must_use]
    pub fn has_ranges(&self) -> bool {
        self.rooms.find(&self.forest, SYSTEM, RANGES_ROOM).is_some()
    }

    /// Whether the file and the tables certainly take one more system room with a title.
    pub(crate) fn has_space_for_range(&self) -> bool {
        let lacks_title_row = self.rules().rooms && self.settings.is_full();
        !(self.forest.is_full() || self.rooms.is_full() || lacks_title_row)
    }

    pub(super) fn room_of_ranges(&self, tenant: TenantId) -> Option<RoomId> {
        self.rooms.find(&self.forest, SYSTEM, &format!("{RANGES_ROOM}.{}", tenant.0))
    }

    #[inline(never)]
    pub(crate) fn holding(&self, tenant: TenantId) -> Option<Holding> {
        Holding::parse(tables::settings(&self.forest, self.room_of_ranges(tenant)?)?.title.get())
    }

    /// The buckets that this shard has of a tenant, if its log names them.
    #[must_use]
    pub fn buckets_of(&self, tenant: TenantId) -> Option<Buckets> {
        self.holding(tenant).map(|it| it.buckets)
    }

    /// The first and the last of them. After a split it may lack some in between.
    #[must_use]
    pub fn range_of(&self, tenant: TenantId) -> Option<RangeInclusive<u16>> {
        let Buckets(ranges) = self.buckets_of(tenant)?;
        ranges.last().map(|last| ranges[0].0..=last.1)
    }

    /// The tenants that have buckets here, whether or not a room is in one of them.
    pub(super) fn tenants_with_range(&self) -> impl Iterator<Item = TenantId> {
        let system_rooms = self.rooms.iter().filter(|id| self.room_row(*id).tenant == SYSTEM);
        system_rooms.filter_map(|id| {
            let number = tables::room_name(&self.forest, id).strip_prefix(RANGES_ROOM)?.strip_prefix('.')?;
            let tenant = TenantId(number.parse().ok()?);
            self.buckets_of(tenant).is_none_or(|it| !it.0.is_empty()).then_some(tenant)
        })
    }

    /// The tenants that have rooms here, but no range.
    pub fn tenants_without_range(&self) -> impl Iterator<Item = TenantId> {
        self.quotas.tenants_with_rooms().filter(|tenant| *tenant != SYSTEM && self.holding(*tenant).is_none())
    }

    /// The error for a room that is not here. An edge that has missed the arrival of a directory asks shard 1 for
    /// every room, and its clients must not conclude that the room does not exist.
    pub(super) fn missing_room(&self, tenant: TenantId, room: &str) -> ErrorCode {
        self.check_range(tenant, room).err().unwrap_or(ErrorCode::RoomUnknown)
    }

    pub(super) fn check_range(&self, tenant: TenantId, room: &str) -> Result<(), ErrorCode> {
        let is_ours = || match self.buckets_of(tenant) {
            Some(buckets) => buckets.contains(bucket_of(room)),
            None => self.quotas.tenants_with_rooms().any(|other| other == tenant),
        };
        if tenant == SYSTEM || !self.has_ranges() || is_ours() { Ok(()) } else { Err(ErrorCode::WrongShard) }
    }

    /// Checks that a room's name may be read. It is `Behind` while nobody knows which shard will have it.
    pub(super) fn check_owned(&self, tenant: TenantId, room: &str) -> Result<(), ErrorCode> {
        let Fence { phase, span: (first, last), is_shedding, .. } = self.fence;
        if (phase, tenant) == (Phase::Fenced, self.fence.tenant) && (first..=last).contains(&bucket_of(room))
        {
            return Err(ErrorCode::Behind);
        }
        if is_shedding { self.check_range(tenant, room) } else { Ok(()) }
    }

    /// The same for what concerns a whole tenant. Returns the number of its last split here.
    pub(super) fn check_tenant(&self, tenant: TenantId) -> Result<u32, ErrorCode> {
        match (self.fence.phase != Phase::None).then(|| self.holding(tenant)).flatten() {
            _ if (self.fence.phase, self.fence.tenant) == (Phase::Fenced, tenant) => Err(ErrorCode::Behind),
            Some(holding) if holding.buckets.0.is_empty() => Err(ErrorCode::WrongShard),
            holding => Ok(holding.map_or(0, |it| it.split)),
        }
    }

    /// Whether a split has given this name to another shard.
    pub(super) fn has_moved(&self, tenant: TenantId, room: &str) -> bool {
        self.fence.phase != Phase::None && self.check_range(tenant, room).is_err()
    }

    /// Whether a slot has a room that waits to be shed.
    pub(super) fn is_foreign(&self, id: RoomId) -> bool {
        self.fence.is_shedding
            && self.has_moved(self.room_row(id).tenant, tables::room_name(&self.forest, id))
    }
}
