//! The removal of one file from a message that stays.
//!
//! Invariant: the file ends in the same op as the edit that takes it out of the body, and that edit undoes no other.
//! In a global room, the region with the file's rows ends it in the op that imports the edit.

use alloc::vec::Vec;

use crate::chat::entries::Stored;
use crate::chat::ids::{MessageId, RoomId, Seq};
use crate::chat::messages::ReadAt;
use crate::chat::rows::attachments::Attachment;
use crate::chat::rows::messages::FILE_REMOVED;
use crate::chat::{Chat, Refusal, Turn, name_excess, tables};
use crate::errors::ErrorCode;
use crate::store::history::reader::Blocks;
use crate::store::rows::Source;
use crate::types::TenantId;
use crate::wire::attachments::{AttachmentId, FileRemoval};
use crate::wire::chat::{JSON, Outcome, Publish};
use crate::wire::rooms::{Guard, Role, Variant, fingerprint};

impl Chat {
    #[cold]
    pub(in crate::chat) fn remove_file(
        &mut self,
        turn: Turn,
        entry: &Publish<'_>,
        room: RoomId,
        removal: FileRemoval<'_>,
        guard: Option<&Guard<'_>>,
        feed: &mut Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        if !turn.rules.content {
            return Err(ErrorCode::UpgradePending.into());
        }

        let variant = guard.and_then(|it| it.variant);
        let is_own = removal.author == fingerprint(entry.user);
        self.require_role(turn, room, entry.user, if is_own { Role::None } else { Role::Moderator })?;
        self.require_mutable(room)?;
        self.check_basis(room, guard.and_then(|it| it.basis))?;
        if self.details(room).is_encrypted() {
            // The author supplies this edit, which can have any text.
            self.writer(turn, room, entry.user)?;
        }
        self.check_removal_edit(turn, room, &Publish { body: removal.body, ..*entry })?;

        let source = &mut Source::fetched();
        let read_at = ReadAt { epoch: removal.epoch, head: Seq(removal.head) };
        let message = self.target(room, Seq(entry.parent), read_at)?;
        if self.summary(source, message).last_edit > self.entry_at(room, read_at.head).position {
            return Err(ErrorCode::RoomChanged.into());
        }

        let ids = AttachmentId::all(removal.ids);
        let reaches_peers =
            tables::global(&self.forest, room).is_some_and(tables::GlobalRow::are_peers_upgraded);
        if self.file_of(entry.tenant, message, &ids[0]).is_none() {
            if variant != Some(Variant::NamesFile) || !self.is_remote_file(source, message, &ids[0]) {
                return Err(ErrorCode::AttachmentUnknown.into());
            }
            if !reaches_peers {
                return Err(ErrorCode::UpgradePending.into());
            }
        }

        self.end_files(entry.tenant, message, ids);
        if reaches_peers {
            self.record_removal(message, self.next_entry(room), ids);
        }
        self.store_edit(message, entry);
        self.index_copy(removal.author, Some(removal.person), entry.user, self.next_entry(room));
        Ok(self.append_as(turn, entry, Stored { body: Some(removal.body), ..Stored::default() }, room, feed))
    }

    fn file_of(&self, tenant: TenantId, message: MessageId, id: &AttachmentId) -> Option<Attachment> {
        self.attachment(&mut Source::fetched(), tenant, id)
            .filter(|it| it.message() == message && !it.is_removed())
    }

    /// A body can name any id, so only this message's files are removed.
    #[cold]
    pub(in crate::chat) fn end_files(&mut self, tenant: TenantId, message: MessageId, ids: &[AttachmentId]) {
        for id in ids {
            if let Some(attachment) = self.file_of(tenant, message, id) {
                self.put_removed(tenant, id, attachment);
                self.change_summary(message, &mut |summary| summary.flags |= FILE_REMOVED);
            }
        }
    }

    fn check_removal_edit(&self, turn: Turn, room: RoomId, edit: &Publish<'_>) -> Result<(), ErrorCode> {
        if edit.body.len() + name_excess(edit.user, JSON) > self.limits.body_max as usize {
            return Err(ErrorCode::BodyTooLarge);
        }
        if self.is_global(room) {
            self.check_global_size(edit)?;
        }
        self.check_entry(turn, edit)
    }

    /// Whether a message's file was removed from it. `None` if the room or a block is missing.
    #[doc(hidden)]
    pub fn has_removed_file(
        &self,
        tenant: TenantId,
        room: &str,
        seq: u64,
        id: &str,
        blocks: &mut dyn Blocks,
    ) -> Option<bool> {
        let source = &mut Source::new(blocks);
        let message = self.entry_at(self.rooms.find(&self.forest, tenant, room)?, Seq(seq));
        let is_removed = self.summary(source, message).shows(FILE_REMOVED)
            && self.attachment(source, tenant, &AttachmentId::parse(id)?).is_none_or(|it| it.is_removed());
        source.check().ok().map(|()| is_removed)
    }
}
