//! The table of global rooms, which a shard adds with its first one. It has a row for each room slot.

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use super::Row as _;
use crate::chat::ids::RoomId;
use crate::store::forest::Forest;
use crate::wire::global::{Place, REGIONS_MAX, Roles};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
pub(crate) struct GlobalRow {
    /// The room's random id, which is the same in all copies. Zero for any other room.
    pub(crate) room: U64,
    pub(crate) roles: Roles,
    /// Bit 0: the copy has members or settings whose entries it never had. The other bits count the titles and `meta` that
    /// it has cleared for an erasure that it did not keep.
    pub(crate) gaps: u8,
    /// The highest stamp.
    pub(crate) highest: U64,
    /// The run of this region's entries, and the op at which it began.
    pub(crate) run: [u8; 8],
    pub(crate) run_since: U64,
    /// The position at which retention by bytes would cut.
    pub(crate) wanted_cut: U64,
    /// By region: how far its copy has been imported, and the sequence up to which it has this one.
    pub(crate) imported: [Place; REGIONS_MAX],
    pub(crate) confirmed: [U64; REGIONS_MAX],
}

impl GlobalRow {
    pub(crate) fn note_retraction(&mut self) {
        self.gaps = (self.gaps | 1).wrapping_add(2);
    }
}

pub(crate) fn global(forest: &Forest, id: RoomId) -> Option<&GlobalRow> {
    (forest.slots(GlobalRow::TABLE) > 0).then(|| GlobalRow::at(forest, id)).filter(|row| row.room != 0)
}

/// The position of the first entry that a peer may lack, which retention must keep.
pub(crate) fn held_from(forest: &Forest, id: RoomId) -> u64 {
    let Some(row) = global(forest, id) else { return u64::MAX };
    let confirmed = (0..REGIONS_MAX).filter(|at| row.roles.is_linked(*at)).map(|at| row.confirmed[at].get());
    confirmed.min().map_or(u64::MAX, |seq| super::base(forest, id) + seq + 1)
}
