//! The shares of the data file. Bytes are counted once a command with terms has had an effect.

use crate::chat::ids::RoomId;
use crate::chat::tables::{self, BytesRow, Row as _, StoredBytes, number};
use crate::chat::{Chat, Turn};
use crate::wire::chat::{Command, KIND_MESSAGE, Publish};
use crate::wire::rooms::{Action, KIND_EDIT, KIND_MEMBER, KIND_REACTION};
use crate::wire::shares::{Excess, Terms};

/// What is charged for the row of a reply, an edit or a reaction, and for those of a member.
const ROW: u64 = 100;
const MEMBER: u64 = 150;
/// What each entry from before the count is assumed to take.
const EARLIER_ENTRY: u64 = 256;
/// The table takes at most one in this many of the spare blocks.
const SPARE_SHARE: u64 = 2;

impl Chat {
    /// The bytes that tenants divide. They fit the file, with the reserves for checkpoints and compaction.
    pub(super) fn shared_bytes(&self) -> u64 {
        let file = self.file_bytes();
        let tables = self.forest.pages().stored_bytes();
        let reserved = 2 * (tables + self.forest.shape().interval_bytes_max);
        (file.saturating_sub(reserved) / 5 * 3).max(file / 16)
    }

    pub(in crate::chat) fn file_bytes(&self) -> u64 {
        let grid = &self.forest.shape().grid;
        grid.blocks_max * grid.body_max() as u64
    }

    /// A tenant's share of the bytes, whatever the others use.
    pub(in crate::chat) fn tenant_bytes(&self, turn: Turn) -> u64 {
        turn.terms.unwrap_or(Terms::SOLE).of_tenant(self.shared_bytes(), 0)
    }

    /// The share of bytes that is used up, if it applies to this action.
    pub(in crate::chat) fn byte_excess(&self, turn: &Turn, action: &Action<'_>) -> Option<Excess> {
        let terms = turn.terms?;
        let (Action::Plain(Command::Publish(entry)) | Action::Entry(entry, _)) = action else { return None };

        let size = self.shared_bytes();
        let used = self.stored.of_tenant(entry.tenant);
        let most = if turn.context.is_admin { u64::MAX } else { terms.of_user(size) };
        Some(if terms == Terms::REMOVED {
            Excess::Removed
        } else if terms.limits_tenant() && used >= terms.of_tenant(size, self.stored.total - used) {
            Excess::TenantBytes
        } else if used >= most && self.stored.of_user(entry.tenant, entry.user) >= most {
            Excess::UserBytes
        } else {
            return None;
        })
    }

    /// Adds the table if it fits.
    #[cold]
    pub(in crate::chat) fn start_counting(&mut self) {
        let mut shapes = self.forest.tables().collect();
        tables::add_bytes_shape(&mut shapes, self.limits.rooms);
        let rules = self.rules();
        if !self.is_extended() || !tables::add_late(&mut self.forest, rules, &shapes, SPARE_SHARE) {
            return;
        }

        self.long_names.slots.grow(self.forest.slots(tables::LongNameRow::TABLE));
        for id in self.rooms.ids() {
            let entries = self.room_row(id).head + 1 - self.forest.first(number(&self.forest, id));
            BytesRow::at_mut(&mut self.forest, id).bytes = (entries * EARLIER_ENTRY).into();
        }

        self.stored = StoredBytes::default();
        self.stored.add_resident_rows(&self.forest, self.rooms.len()).expect("the rows are new");
    }

    /// Charges an entry's author for its record and for the rows that it causes.
    pub(in crate::chat) fn charge_entry(&mut self, id: RoomId, entry: &Publish<'_>, record: usize) {
        let rows = match entry.kind {
            KIND_MESSAGE | KIND_EDIT | KIND_REACTION if entry.parent > 0 => ROW,
            KIND_MEMBER => MEMBER,
            _ => 0,
        };
        self.charge(id, entry, record as u64 + rows);
    }

    pub(in crate::chat) fn charge_members(&mut self, id: RoomId, entry: &Publish<'_>, members: usize) {
        self.charge(id, entry, members as u64 * MEMBER);
    }

    pub(in crate::chat) fn charge(&mut self, id: RoomId, entry: &Publish<'_>, bytes: u64) {
        if self.stored.are_counted() {
            self.stored.charge(&mut self.forest, id, entry.tenant, entry.user, bytes);
        }
    }
}
