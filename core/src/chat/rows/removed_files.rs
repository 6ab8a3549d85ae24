//! The records of the files that edits have removed from the messages of a global room.
//!
//! Invariant: a removal travels with its edit, even if that edit is erased or superseded. Only the region where the message
//! was sent has the file's rows, so the other regions judge by these records.

use zerocopy::IntoBytes as _;

use crate::chat::ids::MessageId;
use crate::chat::rows::{Tag, key_of};
use crate::chat::{Chat, tables};
use crate::store::rows::{Bytes, Source, concat};
use crate::wire::attachments::AttachmentId;

/// It stands in the place of a fact's field.
const REMOVED_FILE: u8 = 0x80;

/// A message has a row for each removed id. An edit has one without an id, whose value is its ids.
fn removal_key(entry: MessageId, id: &[u8]) -> Bytes {
    key_of(Tag::Fact as u8, entry, &concat(&[&[REMOVED_FILE], id]))
}

impl Chat {
    #[cold]
    pub(in crate::chat) fn record_removal(
        &mut self,
        message: MessageId,
        edit: MessageId,
        ids: &[AttachmentId],
    ) {
        let life = self.life_of(edit);
        self.forest.rows.put(&removal_key(edit, &[]), life, ids.as_bytes());
        for id in ids {
            self.forest.rows.put(&removal_key(message, id.as_bytes()), life, &[]);
        }
    }

    /// The encoded ids of the files that an edit has removed.
    pub(in crate::chat) fn files_removed_by(
        &self,
        source: &mut Source<'_>,
        edit: MessageId,
    ) -> Option<Bytes> {
        self.row(source, &removal_key(edit, &[]))
    }

    pub(in crate::chat) fn has_removal_of(
        &self,
        source: &mut Source<'_>,
        message: MessageId,
        id: &AttachmentId,
    ) -> bool {
        self.row(source, &removal_key(message, id.as_bytes())).is_some()
    }

    pub(in crate::chat) fn has_any_removal(&self, source: &mut Source<'_>, message: MessageId) -> bool {
        !self.first_rows(source, &removal_key(message, &[]), &[], 1).is_empty()
    }

    /// Whether a message was sent in another region, and may still have this file.
    #[cold]
    pub(in crate::chat) fn is_remote_file(
        &self,
        source: &mut Source<'_>,
        message: MessageId,
        id: &AttachmentId,
    ) -> bool {
        let Some(row) = tables::global(&self.forest, message.room) else { return false };
        let is_removed = self.has_removal_of(source, message, id);
        self.trace(source, message).is_some_and(|it| it.id.region() != usize::from(row.roles.own))
            && !is_removed
    }
}
