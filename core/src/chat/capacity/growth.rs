//! The growth that a primary proposes for the tables in memory. Only the resulting command changes the state.

use alloc::vec::Vec;

use crate::chat::tables::{self, Row as _, SettingsRow, TABLE_MAX};
use crate::chat::{Chat, NEVER_FULL};
use crate::wire::rooms::{Action, Capacity, Context, RoomCommand};
use crate::wire::shares::{Resource, percent_of};

/// The bytes of memory that are budgeted for one slot, in all tables and indexes. Settings count as they are written.
const ROOM: u64 = 800;
/// The same for a replica of an earlier build, which packs no rows and copies its tables to grow them.
const UNPACKED_ROOM: u64 = 7_500;
const PRESENT: u64 = 500;
const REVOCATION: u64 = 300;
/// The use of a table, or of a tenant's share, at which it grows by half. Warnings begin above it.
const GROWS_AT_PERCENT: u8 = 70;
/// A tenant's share makes a table grow only from this use of the table on, so that a small quota stays a limit.
const SHARED_AT_PERCENT: u8 = 33;
/// Tables stop growing at one part in this many of the data file, which reserves twice their size.
const FILE_PART: u64 = 6;

impl Chat {
    fn room_memory(&self) -> u64 {
        if self.rules().packed_rooms { ROOM } else { UNPACKED_ROOM }
    }

    /// The memory that full tables take beyond those of `format`.
    pub(in crate::chat) fn added_memory(&self) -> u64 {
        let now = tables::capacity(&self.forest);
        let first = self.formatted;
        u64::from(now.rooms - first.rooms) * self.room_memory()
            + self.forest.packed_memory(SettingsRow::TABLE) as u64
            + u64::from(now.present - first.present) * PRESENT
            + u64::from(now.revocations) * REVOCATION
    }

    pub(in crate::chat) fn growth_command(&self, mut spare: u64) -> Option<Vec<u8>> {
        let has_space = self.forest.pages().stored_bytes() <= self.file_bytes() / FILE_PART;
        if !self.rules().automatic_growth || !self.is_extended() || !has_space {
            return None;
        }

        let is_above = |used: u32, size: u32, percent| u64::from(used) >= percent_of(size.into(), percent);
        let is_short = |resource| {
            self.shares().iter().any(|it| it.resource == resource && it.is_above(GROWS_AT_PERCENT))
        };
        let sizes = tables::capacity(&self.forest);
        let mut raise = |used: u32, size: u32, bytes: u64, shared: Option<Resource>| {
            let is_due = is_above(used, size, GROWS_AT_PERCENT)
                || (is_above(used, size, SHARED_AT_PERCENT) && shared.is_some_and(is_short));
            let added = size.div_ceil(2).min(TABLE_MAX.saturating_sub(sizes.threads + size));
            let left = spare.checked_sub(u64::from(added) * bytes).filter(|_| is_due && added > 0);
            spare = left.unwrap_or(spare);
            left.map_or(0, |_| size + added)
        };

        let mut wanted = Capacity {
            revocations: raise(self.revocations.len(), sizes.revocations, REVOCATION, None),
            present: raise(self.presence.stay_count(), sizes.present, PRESENT, Some(Resource::Present)),
            rooms: raise(self.rooms.count(), sizes.rooms, self.room_memory(), Some(Resource::Rooms)),
            ..Capacity::default()
        };

        // Asking for the rooms that there are makes up for a table of settings that began smaller.
        let [settings, _] = tables::side_sizes(&self.forest);
        let missing = u64::from(sizes.rooms.saturating_sub(settings)) * self.room_memory();
        if (1..=spare).contains(&missing) && is_above(self.settings.taken(), settings, GROWS_AT_PERCENT) {
            wanted.rooms = wanted.rooms.max(sizes.rooms);
        }

        (wanted != Capacity::default()).then(|| {
            let mut bytes = Vec::new();
            RoomCommand { context: Context::default(), action: Action::Grow(wanted) }
                .encode(&mut bytes)
                .expect(NEVER_FULL);
            bytes
        })
    }
}
