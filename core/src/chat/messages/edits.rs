//! Edits of messages.
//!
//! Invariant: every retained edit has a row, so erasing a message erases all of its edits.

use alloc::vec::Vec;

use crate::chat::tables::{AnnotationRow, EDITS, RoomId, Row as _};
use crate::chat::{Chat, Refusal, Turn};
use crate::errors::ErrorCode;
use crate::wire::chat::{Outcome, Publish};

/// A message has at most one edit for this many erasures that can be pending, so that it can always be erased.
const ERASURES_PER_EDIT: u32 = 4;

impl Chat {
    pub(in crate::chat) fn edit(
        &mut self,
        turn: Turn,
        entry: &Publish<'_>,
        id: RoomId,
        read_at: (u64, u64),
        feed: &mut Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        self.writer(turn, id, entry.user)?;
        self.require_mutable(id)?;
        let message = self.target(id, entry.parent, read_at)?;
        if self.edits(id, message).count() >= (self.limits.erasures / ERASURES_PER_EDIT) as usize {
            return Err(ErrorCode::MessageLimit.into());
        }
        self.check_annotation(turn, entry).and(self.check_entry(turn, entry))?;
        self.add_annotation(id, entry, message, self.room_row(id).head + 1, &entry.key.0);
        Ok(self.append(turn, entry, id, feed))
    }

    /// The positions of a message's edits.
    pub(in crate::chat) fn edits(&self, id: RoomId, message: u64) -> impl Iterator<Item = u64> {
        let slots = self.annotations.slots_of(id, message, (EDITS, EDITS));
        slots.map(|slot| AnnotationRow::at(&self.forest, slot).edit_position())
    }
}
