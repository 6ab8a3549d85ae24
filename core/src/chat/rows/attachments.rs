//! The rows of attachments, and the counts of their bytes.
//!
//! Invariant: none ends with its message or its room. Only a sweep removes them, after the object has left the store.

use zerocopy::IntoBytes as _;

use super::messages::{ERASED, MessageId};
use super::{Tag, key_of};
use crate::chat::Chat;
use crate::store::rows::{Bytes, Life, Source, concat, pack, unpack};
use crate::types::TenantId;
use crate::wire::attachments::AttachmentId;

/// The owner under which a whole tenant is counted. No fingerprint is zero.
pub(crate) const TENANT: u64 = 0;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Attachment {
    pub(crate) size: u64,
    /// The fingerprint of the user who has uploaded it.
    pub(crate) owner: u64,
    /// The second of the rows' clock from which no message may name it.
    pub(crate) due_s: u64,
    /// The position is zero while it is unused.
    pub(crate) message: MessageId,
}

impl Attachment {
    pub(crate) fn is_unused(&self) -> bool {
        self.message.1 == 0
    }
}

#[inline(never)]
pub(crate) fn attachment_key(tenant: TenantId, id: &AttachmentId) -> Bytes {
    concat(&[&[Tag::Attachment as u8], &tenant.0.to_be_bytes(), id.as_bytes()])
}

#[inline(never)]
pub(crate) fn due_key(due_s: u64, id: &AttachmentId) -> Bytes {
    concat(&[&[Tag::Due as u8], &due_s.to_be_bytes(), id.as_bytes()])
}

/// The counts of all tenants are together, because a sweep lists them.
#[inline(never)]
fn counts_key(tenant: TenantId, owner: u64) -> Bytes {
    concat(&[&[Tag::Uploaded as u8], &owner.to_be_bytes(), &tenant.0.to_be_bytes()])
}

impl Chat {
    #[inline(never)]
    pub(in crate::chat) fn attachment(
        &self,
        source: &mut Source<'_>,
        tenant: TenantId,
        id: &AttachmentId,
    ) -> Option<Attachment> {
        let row = self.row(source, &attachment_key(tenant, id))?;
        let [size, owner, due_s, slot, position] = unpack(&mut &row[..]);
        Some(Attachment { size, owner, due_s, message: (slot as u32, position) })
    }

    #[inline(never)]
    pub(in crate::chat) fn put_attachment(&mut self, tenant: TenantId, id: &AttachmentId, it: Attachment) {
        let value = pack(&[it.size, it.owner, it.due_s, it.message.0.into(), it.message.1]);
        self.forest.rows.put(&attachment_key(tenant, id), Life::ENDLESS, &value);
        let index = match it.is_unused() {
            true => due_key(it.due_s, id),
            false => key_of(Tag::Attached as u8, it.message, id.as_bytes()),
        };
        self.forest.rows.put(&index, Life::ENDLESS, &pack(&[tenant.0.into()]));
    }

    /// An owner's bytes, with the number of a user's unused uploads or of a tenant's attachments.
    #[inline(never)]
    pub(in crate::chat) fn uploaded(
        &self,
        source: &mut Source<'_>,
        tenant: TenantId,
        owner: u64,
    ) -> [u64; 2] {
        unpack(&mut &self.row(source, &counts_key(tenant, owner)).unwrap_or_default()[..])
    }

    #[inline(never)]
    pub(in crate::chat) fn count_uploaded(&mut self, tenant: TenantId, owner: u64, bytes: i64, count: i64) {
        let ([old_bytes, old_count], key) =
            (self.uploaded(&mut Source::fetched(), tenant, owner), counts_key(tenant, owner));
        match [old_bytes.saturating_add_signed(bytes), old_count.saturating_add_signed(count)] {
            [0, 0] => self.forest.rows.remove(&key),
            counts => self.forest.rows.put(&key, Life::ENDLESS, &pack(&counts)),
        }
    }

    /// Leaves the attachments of a message that is being erased to the next sweep.
    #[cold]
    pub(in crate::chat) fn detach_files(&mut self, message: MessageId) {
        self.forest.rows.put(&key_of(Tag::Detached as u8, message, &[]), Life::ENDLESS, &[]);
    }

    pub(in crate::chat) fn is_erased_message(&self, source: &mut Source<'_>, message: MessageId) -> bool {
        self.summary(source, message).flags & ERASED != 0
    }
}
