//! Edits of messages.
//!
//! Invariant: every retained edit has a row, so erasing a message erases all of its edits.

use alloc::vec::Vec;

use super::ReadAt;
use crate::chat::ids::{RoomId, Seq};
use crate::chat::{Chat, Refusal, Turn};
use crate::wire::chat::{Outcome, Publish};

impl Chat {
    pub(in crate::chat) fn edit(
        &mut self,
        turn: Turn,
        entry: &Publish<'_>,
        id: RoomId,
        read_at: ReadAt,
        basis: Option<u64>,
        feed: &mut Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        self.writer(turn, id, entry.user)?;
        self.require_mutable(id)?;

        let message = self.target(id, Seq(entry.parent), read_at)?;
        self.check_edit_space(turn, entry, message)?;
        self.check_entry(turn, entry)?;
        self.check_basis(id, basis)?;

        self.store_edit(message, entry);
        Ok(self.append(turn, entry, id, feed))
    }
}
