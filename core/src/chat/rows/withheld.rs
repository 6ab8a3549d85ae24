//! Whether a copy of a global room withholds its text. `global/withholding.rs` begins and ends that wait.

use super::Note;
use super::notes::HistoryNote;
use super::packed::Packed as _;
use crate::chat::ids::RoomId;
use crate::chat::state::Chat;
use crate::chat::tables::{self, CopyState, GlobalRow, Row as _};

impl Chat {
    /// Whether clients may get no text of a room. Only queries may ask, because this replica knows of a restore before
    /// the state does.
    pub(in crate::chat) fn withholds(&self, id: RoomId) -> bool {
        let Some(row) = tables::global(&self.forest, id) else { return false };
        row.state().awaited != 0 || (self.has_unrecorded_loss() && self.erasing_peers(id) != 0)
    }

    /// Whether a peer may still return entries that a restore or a fork has lost. Only queries may ask.
    pub(in crate::chat) fn may_regain_entries(&self, id: RoomId) -> bool {
        let Some(row) = tables::global(&self.forest, id) else { return false };
        let behind = if self.has_unrecorded_loss() { u8::MAX } else { row.state().behind };
        row.state().awaited != 0 || behind & row.roles.linked() != 0
    }

    fn has_unrecorded_loss(&self) -> bool {
        self.is_other_history(self.history_id) || self.has_inherited_copies()
    }

    /// Whether the global rooms come from another log, although the state has no id that would show that. Release 3 records
    /// none, and release 4 records it only after the shard's first global room.
    pub(in crate::chat) fn has_inherited_copies(&self) -> bool {
        let has_older_copies = self.had_copies_at_upgrade || !self.rules().global_guarantees;
        let is_inherited = if has_older_copies {
            self.is_restored
        } else {
            self.inherited_op > 0 && self.first_copy_op <= self.inherited_op
        };
        is_inherited && self.history_note().is_none()
    }

    /// Whether this region has been detached from a global room.
    pub(in crate::chat) fn is_detached_copy(&self, id: RoomId) -> bool {
        tables::global(&self.forest, id).is_some_and(|row| row.roles.is_detached(row.roles.own))
    }

    pub(in crate::chat) fn history_note(&self) -> Option<HistoryNote> {
        self.forest.rows.note(&[Note::History as u8]).map(HistoryNote::unpack)
    }

    pub(in crate::chat) fn is_other_history(&self, id: u32) -> bool {
        id != 0 && self.history_note().is_some_and(|note| note.id != u64::from(id))
    }

    /// A bit for each region whose erasures the copy takes.
    pub(in crate::chat) fn erasing_peers(&self, id: RoomId) -> u8 {
        if self.guarantees_immutable(id) { 0 } else { GlobalRow::at(&self.forest, id).roles.linked() }
    }

    /// Whether this region has confirmed that the room is immutable. Only a peer that has lost entries still edits or erases.
    pub(in crate::chat) fn guarantees_immutable(&self, id: RoomId) -> bool {
        let row = GlobalRow::at(&self.forest, id);
        row.state().has(CopyState::MADE_IMMUTABLE) && !row.awaits_immutable()
    }
}
