//! The delay before the objects of expired messages and deleted rooms are removed, during which a backup can bring them back.
//!
//! Invariant: an attachment is postponed at most once, and the erasure of its message or of its owner does not wait.

use zerocopy::IntoBytes as _;

use crate::chat::ids::MessageId;
use crate::chat::rows::attachments::{Attachment, AttachmentIndex, attachment_key, due_key};
use crate::chat::rows::packed::Packed as _;
use crate::chat::rows::{Claim, Tag, key_of};
use crate::chat::{Chat, Done, SECOND, Turn};
use crate::store::rows::{Bytes, Life, Source, concat};
use crate::types::TenantId;
use crate::wire::attachments::AttachmentId;
use crate::wire::rooms::{Subject, fingerprint};

#[inline(never)]
fn owner_key(tag: Tag, tenant: TenantId, owner: u64, rest: &[u8]) -> Bytes {
    concat(&[&[tag as u8], &tenant.0.to_be_bytes(), &owner.to_be_bytes(), rest])
}

impl Chat {
    pub(super) fn is_postponed(
        &self,
        source: &mut Source<'_>,
        tenant: TenantId,
        owner: u64,
        id: &AttachmentId,
    ) -> bool {
        self.row(source, &owner_key(Tag::Postponed, tenant, owner, id.as_bytes())).is_some()
    }

    /// Takes an attachment from its message, and makes it due after the delay. Returns false if another edge was first.
    pub(super) fn postpone(&mut self, tenant: TenantId, id: &AttachmentId, delay_s: u32) -> bool {
        let source = &mut Source::fetched();
        let Some(old) = self.attachment(source, tenant, id) else { return false };
        if old.is_removed() || self.is_postponed(source, tenant, old.owner, id) {
            return false;
        }

        // Another edge may still send a command that drops the old due time.
        let due_s = self.second_after(u64::from(delay_s) * SECOND).max(old.due_s + 1);
        let index = AttachmentIndex { tenant }.pack();
        let rows = &mut self.forest.rows;
        rows.remove(&key_of(Tag::Attached as u8, old.message(), id.as_bytes()));
        rows.remove(&due_key(old.due_s, id));

        rows.put(&attachment_key(tenant, id), Life::ENDLESS, &Attachment { due_s, ..old }.to_row());
        rows.put(&due_key(due_s, id), Life::ENDLESS, &index);
        rows.put(&owner_key(Tag::Postponed, tenant, old.owner, id.as_bytes()), Life::ENDLESS, &index);
        rows.put(&key_of(Tag::Expired as u8, old.message(), id.as_bytes()), Life::ENDLESS, &index);
        true
    }

    /// Drops the delay's rows for an attachment that has just been forgotten.
    pub(super) fn forget_delay(&mut self, tenant: TenantId, attachment: &Attachment, id: &AttachmentId) {
        let owner = attachment.owner;
        let source = &mut Source::fetched();
        if self.is_postponed(source, tenant, owner, id) {
            self.forest.rows.remove(&key_of(Tag::Expired as u8, attachment.message(), id.as_bytes()));
            self.forest.rows.remove(&owner_key(Tag::Postponed, tenant, owner, id.as_bytes()));
        }
        if self.uploaded(source, tenant, owner).bytes == 0 {
            self.forest.rows.remove(&owner_key(Tag::ErasedOwner, tenant, owner, &[]));
        }
    }

    /// Ends the delay for a message that is erased after it has expired. Its summary, which showed whether it has files, is
    /// gone by then.
    pub(in crate::chat) fn erase_expired_files(&mut self, turn: Turn, message: MessageId) {
        if turn.rules.recorded_stores
            && !self.is_retained(message)
            && self.store_record(&mut Source::fetched()).is_set()
        {
            self.detach_files(message);
        }
    }

    pub(in crate::chat) fn has_files(&self, source: &mut Source<'_>, tenant: TenantId, user: &str) -> bool {
        self.uploaded(source, tenant, fingerprint(user)).bytes > 0
    }

    /// Ends the delay for a user who is being erased. The deletion's search cannot find these files, whose messages are gone.
    #[cold]
    pub(in crate::chat) fn erase_delayed_files(&mut self, turn: Turn, subject: Subject<'_>) -> Done {
        self.end_uploads(turn, subject).map_err(|error| turn.refused(error))?;
        if self.has_files(&mut Source::fetched(), subject.tenant, subject.user) {
            self.check_row_space(Claim::Reserve).map_err(|error| turn.refused(error))?;
            let key = owner_key(Tag::ErasedOwner, subject.tenant, fingerprint(subject.user), &[]);
            self.forest.rows.put(&key, Life::ENDLESS, &[]);
        }
        Ok(turn.outcome())
    }
}
