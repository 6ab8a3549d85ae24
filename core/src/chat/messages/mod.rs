//! Messages, and their *annotations*: edits and reactions.
//!
//! Invariant: no edit or reaction follows the erasure of its message.

pub(super) mod annotated;
mod edits;
pub(super) mod erase;

mod file_removal;
mod handshakes;
mod merging;
mod publish;
pub(super) mod reactions;
pub(super) mod reactors;

use super::ids::{MessageId, Position, RoomId, Seq};
use super::{Chat, Refusal};
use crate::errors::ErrorCode;
use crate::store::rows::Source;
use crate::wire::chat::Publish;

/// The state of a room at which an edge has read the message that a command names.
#[derive(Clone, Copy)]
pub(crate) struct ReadAt {
    pub(crate) epoch: u64,
    pub(crate) head: Seq,
}

impl Chat {
    /// Checks the message of an edit or a reaction.
    fn target(&self, id: RoomId, seq: Seq, read_at: ReadAt) -> Result<MessageId, Refusal> {
        let room = self.room_row(id);
        let message = self.entry_at(id, seq);

        if read_at.epoch != room.epoch {
            Err(ErrorCode::EpochMismatch.into())
        } else if !self.is_retained(message) {
            Err(Refusal(ErrorCode::PositionGone, self.first(id) - self.base(id)))
        } else if message.position > Position(room.head) {
            Err(Refusal(ErrorCode::PositionAhead, room.head - self.base(id)))
        } else if Position(self.details(id).last_erasure.get()) > self.entry_at(id, read_at.head).position {
            // The message may have been erased since the edge read it.
            Err(ErrorCode::RoomChanged.into())
        } else {
            Ok(message)
        }
    }

    /// Fetches the summary that a reply or an edit changes.
    pub(super) fn fetch_parent(&self, source: &mut Source<'_>, id: RoomId, entry: &Publish<'_>) {
        if entry.parent > 0 {
            self.summary(source, self.entry_at(id, Seq(entry.parent)));
        }
    }
}
