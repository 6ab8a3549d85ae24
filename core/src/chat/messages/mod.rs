//! Messages, and their *annotations*: edits and reactions.
//!
//! Invariant: no edit or reaction follows the erasure of its message.

pub(super) mod annotated;
mod edits;
pub(super) mod erase;

mod handshakes;
mod merging;
mod publish;
mod reactions;

use super::tables::{AnnotationRow, Name, RoomId, Table, Text};
use super::{Chat, Refusal, Turn};
use crate::errors::ErrorCode;
use crate::wire::chat::Publish;

impl Chat {
    /// Checks the message of an edit or a reaction, which the edge read at `epoch` and `head`. Returns its position.
    fn target(&self, id: RoomId, seq: u64, (epoch, head): (u64, u64)) -> Result<u64, Refusal> {
        let (room, details) = (self.room_row(id), self.details(id));
        let (base, first) = (details.base.get(), self.first(id));
        let position = base.saturating_add(seq);
        if epoch != room.epoch {
            Err(ErrorCode::EpochMismatch.into())
        } else if position < first {
            Err(Refusal(ErrorCode::PositionGone, first - base))
        } else if position > room.head {
            Err(Refusal(ErrorCode::PositionAhead, room.head - base))
        } else if details.last_erasure.get() > base.saturating_add(head) {
            Err(ErrorCode::RoomChanged.into())
        } else {
            Ok(position)
        }
    }

    /// Checks that the table of release 2 has space.
    fn check_annotation(&self, turn: Turn, entry: &Publish<'_>) -> Result<(), ErrorCode> {
        if self.annotations.slots.is_full() {
            return Err(ErrorCode::TooManyAnnotations);
        }
        self.check_quota(turn, (Table::Annotations, 1), entry.tenant, entry.user)
    }

    fn add_annotation(&mut self, id: RoomId, entry: &Publish<'_>, message: u64, edit: u64, detail: &[u8]) {
        let (room, detail, user) = ((id + 1).into(), Text::new(detail), Name::of_user(entry.user));
        let row = AnnotationRow { room, message: message.into(), edit: edit.into(), detail, user };
        self.annotations.insert(&mut self.forest, &row);
        self.quotas.add(Table::Annotations, entry.tenant, entry.user, 1);
    }
}
