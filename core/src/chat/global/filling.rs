//! The wait of a new copy for the room's members and settings.
//!
//! Invariant: a copy that begins with items of state takes no write until it has all of them. They arrive in the order of their
//! hashes, so a part may lack a ban or a membership of any age.

use crate::chat::ids::RoomId;
use crate::chat::state::{Chat, Turn};
use crate::chat::tables::{CopyState, GlobalRow, Row as _};
use crate::wire::global::{Place, REGIONS_MAX, RoomIdentity};

impl Chat {
    /// Notes that the items of a batch have been imported up to `place`.
    pub(super) fn note_filling(&mut self, turn: Turn, id: RoomId, place: Place, theirs: &RoomIdentity) {
        if place.is_after_state() && !theirs.is_partial {
            self.end_filling(turn, id);
        } else {
            self.end_exhausted_filling(turn, id);
        }
    }

    /// Ends the wait if no attached peer has more state, because each complete copy was lost or detached.
    pub(super) fn end_exhausted_filling(&mut self, turn: Turn, id: RoomId) {
        let row = GlobalRow::at(&self.forest, id);
        let mut peers = (0..REGIONS_MAX).filter(|at| row.roles.is_linked(*at));
        if peers.all(|at| row.imported[at].is_after_state()) {
            self.end_filling(turn, id);
        }
    }

    fn end_filling(&mut self, turn: Turn, id: RoomId) {
        if !GlobalRow::at(&self.forest, id).state().has(CopyState::IS_PARTIAL) {
            return;
        }

        let row = GlobalRow::at_mut(&mut self.forest, id);
        row.state_mut().flags &= !CopyState::IS_PARTIAL;

        // A peer that has read the partial state must read the state again.
        row.note_retraction();
        self.notify_relays(turn, id);
    }
}
