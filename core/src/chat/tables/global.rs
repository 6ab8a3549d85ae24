//! The table of global rooms, which a shard adds with its first one. It has a row for each room slot.

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use super::Row as _;
use crate::chat::ids::RoomId;
use crate::store::forest::Forest;
use crate::wire::global::{Place, REGIONS_MAX, Roles};
use crate::wire::rules::Rules;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
pub(crate) struct GlobalRow {
    /// The room's random id, which all copies of one creation share. Zero for any other room.
    pub(crate) room: U64,
    pub(crate) roles: Roles,
    /// Bit 0: the copy has members or settings whose entries it never had. The other bits count how often it has made its
    /// peers read the state again, as after clearing a title for an erasure that it did not keep.
    pub(crate) gaps: u8,
    /// The highest stamp.
    pub(crate) highest: U64,
    /// The run of this region's entries, and the op at which it began.
    pub(crate) run: [u8; 8],
    pub(crate) run_since: U64,
    /// The position at which retention by bytes would cut.
    pub(crate) wanted_cut: U64,
    /// By region: how far its copy has been imported, and the sequence up to which it has this one. The place of this
    /// region itself holds the [`CopyState`], and its sequence holds [`Self::caught_up_at`].
    pub(crate) imported: [Place; REGIONS_MAX],
    pub(crate) confirmed: [U64; REGIONS_MAX],
}

/// What a copy keeps from release 4 on. It is all zeros in a copy of release 3.
#[derive(Clone, Copy, Debug, Default, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
pub(crate) struct CopyState {
    /// The fingerprint of the room's creation, or zero if it is unknown.
    pub(crate) creation: U64,
    /// A bit for each region that is taken to run release 4. Its latest batch decides.
    pub(crate) upgraded: u8,
    /// A bit for each region that is known to have had the room.
    pub(crate) present: u8,
    /// A bit for each region whose copy has been imported up to the entry that made it immutable.
    pub(crate) immutable: u8,
    pub(crate) flags: u8,
    /// A bit for each attached peer with which the copy has not caught up since a restore or a fork.
    pub(crate) awaited: u8,
    /// A bit for each peer whose copy has been imported from its start since then.
    pub(crate) restarted: u8,
    /// Like `awaited`, but also set in an immutable room, which withholds no text. The bits of detached peers do not count.
    pub(crate) behind: u8,
    /// A bit for each peer whose latest batch has ended before its head.
    pub(crate) ahead: u8,
}

impl CopyState {
    /// A row has the ids of equal creations.
    pub(crate) const HAS_MERGED: u8 = 1;
    /// The room has become immutable after its creation.
    pub(crate) const BECAME_IMMUTABLE: u8 = 2;
    /// This region has executed the command that made the room immutable.
    pub(crate) const MADE_IMMUTABLE: u8 = 4;
    /// The copy has records of erasures that it has offered to its peers neither as entries nor as state.
    pub(crate) const HAS_DROPPED_ERASURES: u8 = 8;
    /// The copy is new, and has only a part of the members and settings.
    pub(crate) const IS_PARTIAL: u8 = 16;

    pub(crate) fn new(creation: U64) -> Self {
        Self { creation, upgraded: u8::MAX, ..Self::default() }
    }

    pub(crate) fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }
}

impl GlobalRow {
    pub(crate) fn state(&self) -> &CopyState {
        zerocopy::transmute_ref!(&self.imported[usize::from(self.roles.own)])
    }

    pub(crate) fn state_mut(&mut self) -> &mut CopyState {
        zerocopy::transmute_mut!(&mut self.imported[usize::from(self.roles.own)])
    }

    /// The timestamp at which the copy last stopped withholding its text, or zero.
    pub(crate) fn caught_up_at(&self) -> u64 {
        self.confirmed[usize::from(self.roles.own)].get()
    }

    pub(crate) fn set_caught_up_at(&mut self, time: u64) {
        self.confirmed[usize::from(self.roles.own)].set(time);
    }

    pub(crate) fn are_peers_upgraded(&self) -> bool {
        self.roles.linked() & !self.state().upgraded == 0
    }

    /// Whether a peer is known to have had the room. Release 3 has left only its positions as evidence.
    pub(crate) fn is_present(&self, peer: usize) -> bool {
        self.state().present >> peer & 1 != 0
            || self.confirmed[peer] > 0
            || self.imported[peer] != Place::default()
    }

    /// Whether retention keeps what a region lacks.
    pub(crate) fn waits_for(&self, at: usize, rules: &Rules) -> bool {
        self.roles.is_linked(at) && (self.is_present(at) || !rules.global_guarantees)
    }

    /// Whether the room has become immutable, but a peer may still send edits and erasures from before that.
    pub(crate) fn awaits_immutable(&self) -> bool {
        self.state().has(CopyState::BECAME_IMMUTABLE) && self.roles.linked() & !self.state().immutable != 0
    }

    pub(crate) fn note_retraction(&mut self) {
        self.gaps = (self.gaps | 1).wrapping_add(2);
    }
}

/// The global rooms in slot order. It skips the pages that have never had one.
pub(crate) fn global_rooms(forest: &Forest) -> impl Iterator<Item = RoomId> {
    let slots = (forest.slots(GlobalRow::TABLE) > 0).then(|| forest.used_slots(GlobalRow::TABLE));
    slots.into_iter().flatten().map(RoomId).filter(|id| has_global_row(forest, *id))
}

/// The global rooms that are in memory. They include all that wait for a peer, and all that a peer lags behind.
pub(crate) fn resident_global_rooms(forest: &Forest) -> impl Iterator<Item = (RoomId, &GlobalRow)> {
    global_rooms(forest)
        .filter(|id| !super::has_evicted_rows(forest, *id))
        .map(|id| (id, GlobalRow::at(forest, id)))
}

/// Whether a room is global, without loading it. A row of zeros is never evicted.
pub(crate) fn has_global_row(forest: &Forest, id: RoomId) -> bool {
    forest.is_evicted(GlobalRow::TABLE, id.0) || global(forest, id).is_some()
}

pub(crate) fn global(forest: &Forest, id: RoomId) -> Option<&GlobalRow> {
    (forest.slots(GlobalRow::TABLE) > 0).then(|| GlobalRow::at(forest, id)).filter(|row| row.room != 0)
}

/// The position of the first entry that a peer may lack, which retention must keep.
pub(crate) fn held_from(forest: &Forest, id: RoomId, rules: &Rules) -> u64 {
    let Some(row) = global(forest, id) else { return u64::MAX };
    let confirmed = (0..REGIONS_MAX).filter(|at| row.waits_for(*at, rules)).map(|at| row.confirmed[at].get());
    confirmed.min().map_or(u64::MAX, |seq| super::base(forest, id) + seq + 1)
}
