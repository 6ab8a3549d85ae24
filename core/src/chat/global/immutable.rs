//! The confirmation that a global room has become immutable.
//!
//! Invariant: the command succeeds only when each peer has returned its entry. A copy is imported in order, so all edits
//! and erasures of that peer have then arrived, and the home takes no more (I103).

use crate::chat::ids::RoomId;
use crate::chat::state::Chat;
use crate::chat::tables::{self, GlobalRow, Row as _};
use crate::errors::ErrorCode;
use crate::wire::chat::{Outcome, Publish};
use crate::wire::global::{Field, Item};
use crate::wire::rooms::KIND_ROOM;

impl Chat {
    /// The outcome of an update with `immutable`, or of its retry. Edges and clients of all releases know the error, and
    /// that the command may have had its effect.
    #[cold]
    pub(in crate::chat) fn confirm_immutable(&self, entry: &Publish<'_>, outcome: Outcome) -> Outcome {
        let id = self.rooms.find(&self.forest, entry.tenant, entry.room);
        let awaits_peers =
            id.and_then(|id| tables::global(&self.forest, id)).is_some_and(GlobalRow::awaits_immutable);
        Outcome { error: outcome.error.or(awaits_peers.then_some(ErrorCode::OutcomeUnknown)), ..outcome }
    }

    /// Notes if a peer's copy is immutable from this item on. An item of state comes before the entries, and so does not count.
    pub(super) fn note_immutable_peer(&mut self, id: RoomId, peer: u8, item: &Item<'_>) {
        let sets_it = item.head.kind == KIND_ROOM && item.facts().any(|fact| fact.field == Field::Immutable);
        if sets_it && self.rules().global_guarantees {
            GlobalRow::at_mut(&mut self.forest, id).state_mut().immutable |= 1 << peer;
        }
    }
}
