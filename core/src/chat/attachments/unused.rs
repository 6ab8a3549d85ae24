//! The uploads that no message names yet: their bytes, and their end before they are due.
//!
//! Invariant: an upload that has ended can never be named. A slot's next room has another epoch, and an owner's generation
//! is kept for as long as the owner has an unused upload.

use zerocopy::IntoBytes as _;

use crate::chat::answer::begin;
use crate::chat::rows::attachments::Attachment;
use crate::chat::rows::{Claim, Tag};
use crate::chat::tables::DELETED;
use crate::chat::{Chat, Done, Turn};
use crate::errors::ErrorCode;
use crate::machine::{PutAnswer, Unanswered};
use crate::store::history::reader::Blocks;
use crate::store::rows::{Bytes, Life, Source, concat};
use crate::types::TenantId;
use crate::wire::attachments::AttachmentId;
use crate::wire::rooms::{Subject, fingerprint};

#[inline(never)]
fn unused_key(tenant: TenantId, owner: u64, id: &AttachmentId) -> Bytes {
    concat(&[&[Tag::Unused as u8], &tenant.0.to_be_bytes(), &owner.to_be_bytes(), id.as_bytes()])
}

impl Chat {
    /// Lists a new upload among its owner's unused ones. Returns the attachment to store.
    pub(super) fn track_upload(
        &mut self,
        tenant: TenantId,
        id: &AttachmentId,
        upload: Attachment,
    ) -> Attachment {
        let mut counts = self.uploaded(&mut Source::fetched(), tenant, upload.owner);
        assert!(counts.count > 0, "the upload is counted first");
        counts.unused_bytes = counts.unused_bytes.saturating_add(upload.size);
        self.put_uploaded(tenant, upload.owner, counts);

        let epoch = self.room_row(upload.room).epoch;
        let upload = Attachment { epoch, generation: counts.generation, ..upload };
        self.forest.rows.put(&unused_key(tenant, upload.owner, id), Life::ENDLESS, &upload.to_row());
        upload
    }

    /// Undoes [`Self::track_upload`], if the attachment is tracked.
    pub(super) fn untrack_upload(
        &mut self,
        tenant: TenantId,
        id: &AttachmentId,
        upload: Attachment,
    ) -> Attachment {
        if upload.is_tracked() {
            let mut counts = self.uploaded(&mut Source::fetched(), tenant, upload.owner);
            counts.unused_bytes = counts.unused_bytes.saturating_sub(upload.size);
            self.put_uploaded(tenant, upload.owner, counts);
            self.forest.rows.remove(&unused_key(tenant, upload.owner, id));
        }
        Attachment { epoch: 0, generation: 0, ..upload }
    }

    /// Whether the user or the room of an unused upload has been deleted.
    pub(super) fn is_orphaned_upload(
        &self,
        source: &mut Source<'_>,
        tenant: TenantId,
        upload: &Attachment,
    ) -> bool {
        let has_room =
            || !self.details(upload.room).has(DELETED) && self.room_row(upload.room).epoch == upload.epoch;
        (upload.is_tracked() && !has_room())
            || self.uploaded(source, tenant, upload.owner).generation != upload.generation
    }

    /// Whether a message may still name an upload.
    pub(super) fn awaits_message(
        &self,
        source: &mut Source<'_>,
        tenant: TenantId,
        upload: &Attachment,
    ) -> bool {
        upload.is_unused()
            && !upload.is_removed()
            && !self.is_due(upload.due_s)
            && !self.is_orphaned_upload(source, tenant, upload)
    }

    /// It succeeds for any id, so that it is safe to repeat and reveals nothing.
    pub(super) fn cancel_upload(&mut self, turn: Turn, subject: Subject<'_>, id: &AttachmentId) -> Done {
        let room = self.checked_room(turn, subject)?;
        self.reader(room, subject.user, turn.context.is_admin).map_err(|error| turn.refused(error))?;

        let upload = self.attachment(&mut Source::fetched(), subject.tenant, id);
        let is_own = |it: &Attachment| it.owner == fingerprint(subject.user) && it.room == room;

        if let Some(upload) = upload.filter(|it| is_own(it) && it.is_unused() && !it.is_removed()) {
            self.check_row_space(Claim::Ordinary).map_err(|error| turn.refused(error))?;
            let upload = self.untrack_upload(subject.tenant, id, upload);
            self.put_removed(subject.tenant, id, upload);
        }
        Ok(turn.outcome())
    }

    pub(in crate::chat) fn has_unused_uploads(
        &self,
        source: &mut Source<'_>,
        tenant: TenantId,
        user: &str,
    ) -> bool {
        self.uploaded(source, tenant, fingerprint(user)).count > 0
    }

    #[cold]
    pub(in crate::chat) fn end_uploads(&mut self, turn: Turn, subject: Subject<'_>) -> Result<(), ErrorCode> {
        if !turn.rules.tracked_uploads {
            return Err(ErrorCode::UpgradePending);
        }

        let owner = fingerprint(subject.user);
        let mut counts = self.uploaded(&mut Source::fetched(), subject.tenant, owner);
        if counts.count > 0 {
            self.check_row_space(Claim::Reserve)?;
            counts.generation += 1;
            self.put_uploaded(subject.tenant, owner, counts);
        }
        Ok(())
    }
}

/// Answers with the bytes of a user's attachments, and of the unused ones.
#[cold]
pub(in crate::chat) fn usage(
    chat: &Chat,
    tenant: TenantId,
    owner: u64,
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<(), Unanswered> {
    let source = &mut Source::new(blocks);
    let counts = chat.uploaded(source, tenant, owner);
    source.check()?;

    if let Some(mut page) = begin(chat, None, None, answer) {
        page.set_numbers([counts.bytes, counts.unused_bytes]);
        page.finish(false);
    }
    Ok(())
}
