//! Edits of messages.
//!
//! Invariant: every retained edit has a row, so erasing a message erases all of its edits.

use alloc::vec::Vec;

use crate::chat::rows::messages::{EDITED, MessageId, Summary};
use crate::chat::rows::{Tag, key_of, number_of};
use crate::chat::tables::{AnnotationRow, EDITS, RoomId, Row as _};
use crate::chat::{Chat, Refusal, Turn};
use crate::errors::ErrorCode;
use crate::store::rows::Source;
use crate::wire::chat::{Outcome, Publish};
use crate::wire::rooms::KIND_EDIT;

/// Release 2 erases all edits at once, so it allows one for this many erasures that can be pending.
const ERASURES_PER_EDIT: u32 = 4;

impl Chat {
    pub(in crate::chat) fn edit(
        &mut self,
        turn: Turn,
        entry: &Publish<'_>,
        id: RoomId,
        (read_at, basis): ((u64, u64), Option<u64>),
        feed: &mut Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        self.writer(turn, id, entry.user)?;
        self.require_mutable(id)?;
        let message = self.target(id, entry.parent, read_at)?;
        if self.has_rows() {
            self.check_entry(turn, entry)?;
            self.check_basis(id, basis)?;
            self.add_part((id, message), (KIND_EDIT, self.room_row(id).head + 1), &entry.key.0, entry.user);
            return Ok(self.append(turn, entry, id, feed));
        }
        if self.table_edits(id, message).count() >= (self.limits.erasures / ERASURES_PER_EDIT) as usize {
            return Err(ErrorCode::MessageLimit.into());
        }
        self.check_annotation(turn, entry).and(self.check_entry(turn, entry))?;
        self.add_annotation(id, entry, message, self.room_row(id).head + 1, &entry.key.0);
        Ok(self.append(turn, entry, id, feed))
    }

    /// The position of a message's latest edit that is not erased.
    pub(in crate::chat) fn latest_edit(
        &self,
        source: &mut Source<'_>,
        message: MessageId,
        summary: &Summary,
    ) -> Option<u64> {
        if summary.shows(EDITED) && self.is_global(message.0) {
            return self.winning_edit(source, message).map(|(_, position)| position);
        }
        let mut latest = Some(summary.last_edit).filter(|_| summary.shows(EDITED));
        if latest.take_if(|position| *position == 0).is_some() {
            source.scan(
                &self.forest,
                &key_of(Tag::Part as u8, message, &[KIND_EDIT]),
                &[],
                &mut |position, _| {
                    latest = Some(!number_of(position));
                    false
                },
            );
        }
        latest.max(self.table_edits(message.0, message.1).max())
    }

    /// The positions of a message's edits in the table.
    pub(super) fn table_edits(&self, id: RoomId, message: u64) -> impl Iterator<Item = u64> {
        let slots = self.annotations.slots_of(id, message, (EDITS, EDITS));
        slots.map(|slot| AnnotationRow::at(&self.forest, slot).edit.get())
    }
}
