//! The names of regions, and their roles in a room.

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

pub(crate) const REGIONS_MAX: usize = 4;
const NAME_MAX: usize = 30;

/// A name, padded with zeros. The empty one stands for none.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, FromBytes, IntoBytes, Immutable, KnownLayout,
)]
#[repr(C)]
pub(crate) struct Region([u8; NAME_MAX]);

impl Region {
    #[inline(never)]
    pub(crate) fn new(name: &str) -> Option<Self> {
        let mut region = Self::default();
        region.0.get_mut(..name.len())?.copy_from_slice(name.as_bytes());
        let is_plain = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
        (is_plain && region.is_set()).then_some(region)
    }

    pub(crate) fn is_set(&self) -> bool {
        self.0[0] != 0
    }

    #[inline(never)]
    pub(crate) fn name(&self) -> &str {
        core::str::from_utf8(&self.0).unwrap_or_default().trim_end_matches('\0')
    }
}

/// A room's regions as one copy knows them. The numbers are indexes of `regions`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
pub(crate) struct Roles {
    pub(crate) regions: [Region; REGIONS_MAX],
    pub(crate) own: u8,
    pub(crate) home: u8,
    /// A bit for each.
    pub(crate) detached: u8,
}

impl Roles {
    pub(crate) fn count(&self) -> usize {
        self.regions.iter().take_while(|it| it.is_set()).count()
    }

    pub(crate) fn is_valid(&self) -> bool {
        let count = self.count();
        let is_named =
            |(at, it): (usize, &Region)| Region::new(it.name()) == Some(*it) && self.find(it) == Some(at);
        count > 1
            && usize::from(self.own.max(self.home)) < count
            && self.regions[..count].iter().enumerate().all(is_named)
    }

    #[inline(never)]
    pub(crate) fn find(&self, region: &Region) -> Option<usize> {
        self.regions[..self.count()].iter().position(|it| it == region)
    }

    pub(crate) fn find_peer(&self, region: &Region) -> Option<usize> {
        self.find(region).filter(|at| *at != usize::from(self.own))
    }

    pub(crate) fn name(&self, at: impl Into<usize>) -> &str {
        self.regions.get(at.into()).map_or("", Region::name)
    }

    pub(crate) fn is_detached(&self, at: impl Into<usize>) -> bool {
        self.detached >> at.into() & 1 != 0
    }

    /// Whether this copy exchanges entries with a region.
    pub(crate) fn is_linked(&self, at: usize) -> bool {
        at < self.count()
            && at != usize::from(self.own)
            && !self.is_detached(at)
            && !self.is_detached(self.own)
    }

    /// A bit for each region with which this copy exchanges entries.
    pub(crate) fn linked(&self) -> u8 {
        (0..REGIONS_MAX).filter(|at| self.is_linked(*at)).map(|at| 1 << at).sum()
    }

    /// Whether two copies have the same regions, apart from those that only one of them knows to be added.
    pub(crate) fn agrees_with(&self, other: &Self) -> bool {
        let shared = self.count().min(other.count());
        self.regions[..shared] == other.regions[..shared]
    }
}

/// The part of `room_create` or `room_update` that is about regions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
pub(crate) struct RegionChange {
    /// Those of a new room, or those that an existing room is to have attached. They are sorted.
    pub(crate) regions: [Region; REGIONS_MAX],
    pub(crate) detach: Region,
    pub(crate) home: Region,
}

/// Why such a change is refused. The outcome has it in `seq`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnfitRegions {
    NotGlobal = 1,
    Unknown = 2,
    Own = 3,
    Home = 4,
    UntilRead = 5,
    Omitted = 6,
    Returning = 7,
    TooMany = 8,
    Outdated = 9,
}

/// The last item of the answer that describes a global room.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
pub(crate) struct CopyInfo {
    pub(crate) roles: Roles,
    /// For each region, the entries that it has not confirmed, and the time of the first.
    pub(crate) lags: [[U64; 2]; REGIONS_MAX],
}
