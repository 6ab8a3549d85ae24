//! What the change stream needs beyond history: when each room last changed, and the latest deletions.
//!
//! Invariant: every change of a later op has a later time than [`Changes::latest`]. A deletion is listed, or its tenant's
//! horizon has reached it.

use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::{Row as _, Slots, Text, require};
use crate::chat::ids::RoomId;
use crate::store::forest::Forest;
use crate::store::pages::TableShape;
use crate::types::TenantId;
use crate::wire::chat::ROOM_NAME_MAX;
use crate::wire::codec::Malformed;

/// The room slots that a pass skips at once if none of them has changed.
pub(crate) const GROUP: u32 = 64;
/// Tenants whose ids differ by a multiple of this share a horizon.
const HORIZONS: u32 = 128;
/// How long a deletion is listed, in nanoseconds.
const DELETIONS_KEPT: u64 = 30 * 86_400 * 1_000_000_000;
/// The most deletions that expire in one op.
const EXPIRY_STEPS: usize = 64;

/// The times of a room's last changes. Zero stands for any time before the table was added.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct ChangeRow {
    pub(crate) created: U64,
    pub(crate) entry: U64,
    pub(crate) cut: U64,
}

#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct DeletionRow {
    pub(crate) time: U64,
    pub(crate) epoch: U64,
    pub(crate) tenant: U32,
    pub(crate) name: Text<ROOM_NAME_MAX>,
}

/// The time of the last deletion that was dropped from the list. The last row has the time when the table was added.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct HorizonRow(U64);

pub(crate) fn change_shapes(rooms: u32, deletions: u32) -> [TableShape; 3] {
    [ChangeRow::shape(rooms), DeletionRow::shape(deletions), HorizonRow::shape(HORIZONS + 1)]
}

/// Whether the shard has these tables, and not only their placeholders.
pub(crate) fn has_changes(forest: &Forest) -> bool {
    forest.slots(HorizonRow::TABLE) > 1
}

pub(crate) fn deletion_horizon(forest: &Forest, tenant: TenantId) -> u64 {
    HorizonRow::at(forest, tenant.0 % HORIZONS).0.get()
}

/// When the tables were added.
pub(crate) fn tracked_since(forest: &Forest) -> u64 {
    HorizonRow::at(forest, HORIZONS).0.get()
}

/// The list has every deletion after this time.
pub(crate) fn deletions_complete_since(forest: &Forest) -> u64 {
    (0..=HORIZONS).map(|slot| HorizonRow::at(forest, slot).0.get()).max().unwrap_or(0)
}

pub(crate) struct Changes {
    /// The latest time in any of the rows.
    pub(crate) latest: u64,
    /// A bound on the times of each [`GROUP`] of rooms. Empty if the shard lacks the tables.
    pub(crate) groups: Vec<u64>,
    /// The times and slots of the deletions, oldest first.
    pub(crate) deletions: VecDeque<(u64, u32)>,
    slots: Slots,
}

impl Changes {
    pub(crate) fn new(forest: &Forest) -> Self {
        let rooms = if has_changes(forest) { forest.slots(ChangeRow::TABLE) } else { 0 };
        let groups = vec![0; rooms.div_ceil(GROUP) as usize];
        Self {
            latest: 0,
            groups,
            deletions: VecDeque::new(),
            slots: Slots::new(forest.slots(DeletionRow::TABLE)),
        }
    }

    pub(crate) fn grow(&mut self, forest: &Forest) {
        if self.are_tracked() {
            self.groups.resize(forest.slots(ChangeRow::TABLE).div_ceil(GROUP) as usize, 0);
            self.slots.grow(forest.slots(DeletionRow::TABLE));
        }
    }

    /// Starts with tables that have just been added.
    pub(crate) fn begin(forest: &mut Forest, time: u64) -> Self {
        HorizonRow(time.into()).put(forest, HORIZONS);
        Self { latest: time, ..Self::new(forest) }
    }

    pub(crate) fn are_tracked(&self) -> bool {
        !self.groups.is_empty()
    }

    /// Sets one of a room's times, if changes are tracked.
    pub(crate) fn stamp(
        &mut self,
        forest: &mut Forest,
        id: RoomId,
        time: u64,
        field: impl FnOnce(&mut ChangeRow) -> &mut U64,
    ) {
        if self.are_tracked() {
            field(ChangeRow::at_mut(forest, id)).set(time);
            self.index(id, time);
        }
    }

    fn index(&mut self, id: RoomId, time: u64) {
        let group = &mut self.groups[(id.0 / GROUP) as usize];
        *group = time.max(*group);
        self.latest = time.max(self.latest);
    }

    /// Lists a deletion. The oldest gives way in a full table, so that deleting always works.
    pub(crate) fn note_deletion(&mut self, forest: &mut Forest, id: RoomId, row: &DeletionRow) {
        if !self.are_tracked() {
            return;
        }

        if self.slots.is_full() {
            self.drop_oldest(forest);
        }

        let slot = self.slots.take();
        ChangeRow::clear(forest, id);
        row.put(forest, slot);
        self.latest = row.time.get();
        self.deletions.push_back((self.latest, slot));
    }

    pub(crate) fn expire(&mut self, forest: &mut Forest, now: u64) {
        let old = self.deletions.iter().take_while(|(time, _)| now.saturating_sub(*time) > DELETIONS_KEPT);
        for _ in 0..old.take(EXPIRY_STEPS).count() {
            self.drop_oldest(forest);
        }
    }

    fn drop_oldest(&mut self, forest: &mut Forest) {
        let (time, slot) = self.deletions.pop_front().expect("the caller has seen one");
        let tenant = DeletionRow::at(forest, slot).tenant.get();
        HorizonRow(time.into()).put(forest, tenant % HORIZONS);
        DeletionRow::clear(forest, slot);
        self.slots.release(slot);
    }

    /// Indexes the rows of a checkpoint that has this many room slots in use.
    pub(crate) fn restore(&mut self, forest: &Forest, rooms: u32) -> Result<(), Malformed> {
        if !self.are_tracked() {
            return Ok(());
        }
        self.latest = HorizonRow::all(forest).map(|(_, row)| row.0.get()).max().ok_or(Malformed)?;

        for (id, row) in ChangeRow::all(forest) {
            require(id.0 < rooms)?;
            self.index(id, row.created.get().max(row.entry.get()).max(row.cut.get()));
        }
        for (slot, row) in DeletionRow::all(forest) {
            require(row.name.is_valid() && self.slots.take_at(slot))?;
            self.latest = self.latest.max(row.time.get());
            self.deletions.push_back((row.time.get(), slot));
        }

        self.deletions.make_contiguous().sort_unstable();
        Ok(())
    }
}
