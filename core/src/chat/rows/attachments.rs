//! The rows of attachments, and the counts of their bytes.
//!
//! Invariant: none ends with its message or its room. Only a sweep removes them, after the object has left the store.

use alloc::vec::Vec;

use zerocopy::{FromBytes as _, IntoBytes as _};

use super::messages::ERASED;
use super::packed::{Packed as _, packed};
use super::{Tag, key_of};
use crate::chat::Chat;
use crate::chat::ids::{MessageId, Position, RoomId};
use crate::store::rows::{Bytes, Life, Source, concat};
use crate::types::TenantId;
use crate::wire::attachments::{ATTACHMENTS_MAX, AttachmentId};

/// The owner under which a whole tenant is counted. No fingerprint is zero.
pub(crate) const TENANT: u64 = 0;
/// The `due_s` of an attachment that was removed from its message.
const REMOVED: u64 = u64::MAX;
/// The second under which a sweep finds such an attachment. The row of its upload's due time stays, because until then
/// the object can be put again.
const DUE_AT_ONCE: u64 = 1;

packed! {
    pub(crate) struct Attachment {
        size: u64,
        /// The fingerprint of the user who has uploaded it.
        owner: u64,
        /// The second of the rows' clock from which no message may name it. Once it is postponed, the end of the delay.
        due_s: u64,
        room: RoomId,
        /// The position of its message, or none while it is unused.
        position: Position,
        /// Its room's epoch while it is tracked, and otherwise zero.
        epoch: u64,
        /// Its owner's generation at the upload, while it is tracked.
        generation: u64,
    }

    /// A row that lists an attachment by its due time or by its message.
    pub(crate) struct AttachmentIndex {
        tenant: TenantId,
    }

    /// What a user or a tenant has uploaded.
    pub(crate) struct Uploaded {
        bytes: u64,
        /// The number of a user's unused uploads, or of all of a tenant's attachments.
        count: u64,
        /// The bytes of a user's tracked uploads.
        unused_bytes: u64,
        /// Each deletion of the user raises it, which ends the earlier unused uploads.
        generation: u64,
    }
}

/// Leaves out the two fields that release 4 has added if they are zero, so that earlier releases write their own format.
fn without_empty_additions(value: &[u8]) -> &[u8] {
    value.strip_suffix(&[0, 0]).unwrap_or(value)
}

impl Attachment {
    pub(crate) fn to_row(self) -> Bytes {
        concat(&[without_empty_additions(&self.pack())])
    }

    /// Whether it is listed and counted among its owner's unused uploads. No upload from before release 4 is.
    pub(crate) fn is_tracked(&self) -> bool {
        self.epoch != 0
    }

    pub(crate) fn is_unused(&self) -> bool {
        self.position == Position::NONE
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.due_s == REMOVED
    }

    pub(crate) fn message(&self) -> MessageId {
        self.room.at(self.position)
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

/// The id with which a key ends.
pub(crate) fn id_of(key: &[u8]) -> AttachmentId {
    AttachmentId::read_from_suffix(key).map(|it| it.1).unwrap_or_default()
}

impl Chat {
    /// Up to `most` keys after a prefix, each with its value.
    #[inline(never)]
    pub(in crate::chat) fn first_rows(
        &self,
        source: &mut Source<'_>,
        prefix: &[u8],
        from: &[u8],
        most: usize,
    ) -> Vec<(Bytes, Bytes)> {
        let mut rows = Vec::new();
        source.scan(&self.forest, prefix, from, &mut |key, value| {
            rows.push((concat(&[key]), concat(&[value])));
            rows.len() < most
        });
        rows
    }

    pub(in crate::chat) fn attachment(
        &self,
        source: &mut Source<'_>,
        tenant: TenantId,
        id: &AttachmentId,
    ) -> Option<Attachment> {
        self.row(source, &attachment_key(tenant, id)).map(|row| Attachment::unpack(&row))
    }

    /// The files of a message. A sweep takes them once the message is erased, has expired, or belongs to another shard.
    pub(in crate::chat) fn files_of(&self, source: &mut Source<'_>, message: MessageId) -> Vec<AttachmentId> {
        let prefix = key_of(Tag::Attached as u8, message, &[]);
        self.first_rows(source, &prefix, &[], ATTACHMENTS_MAX).iter().map(|(key, _)| id_of(key)).collect()
    }

    pub(in crate::chat) fn put_attachment(&mut self, tenant: TenantId, id: &AttachmentId, it: Attachment) {
        self.forest.rows.put(&attachment_key(tenant, id), Life::ENDLESS, &it.to_row());
        let index = match it.is_unused() {
            true => due_key(it.due_s, id),
            false => key_of(Tag::Attached as u8, it.message(), id.as_bytes()),
        };
        self.forest.rows.put(&index, Life::ENDLESS, &AttachmentIndex { tenant }.pack());
    }

    /// Takes an attachment from its message, and leaves it to the next sweep.
    pub(in crate::chat) fn put_removed(&mut self, tenant: TenantId, id: &AttachmentId, it: Attachment) {
        let rows = &mut self.forest.rows;
        rows.put(&attachment_key(tenant, id), Life::ENDLESS, &Attachment { due_s: REMOVED, ..it }.to_row());
        rows.remove(&key_of(Tag::Attached as u8, it.message(), id.as_bytes()));
        rows.put(&due_key(DUE_AT_ONCE, id), Life::ENDLESS, &AttachmentIndex { tenant }.pack());
    }

    pub(in crate::chat) fn uploaded(
        &self,
        source: &mut Source<'_>,
        tenant: TenantId,
        owner: u64,
    ) -> Uploaded {
        Uploaded::unpack(&self.row_or_empty(source, &counts_key(tenant, owner)))
    }

    pub(in crate::chat) fn count_uploaded(&mut self, tenant: TenantId, owner: u64, bytes: i64, count: i64) {
        let old = self.uploaded(&mut Source::fetched(), tenant, owner);
        let new = Uploaded {
            bytes: old.bytes.saturating_add_signed(bytes),
            count: old.count.saturating_add_signed(count),
            ..old
        };
        self.put_uploaded(tenant, owner, new);
    }

    pub(in crate::chat) fn put_uploaded(&mut self, tenant: TenantId, owner: u64, new: Uploaded) {
        let key = counts_key(tenant, owner);
        if new.bytes == 0 && new.count == 0 {
            self.forest.rows.remove(&key);
        } else {
            self.forest.rows.put(&key, Life::ENDLESS, without_empty_additions(&new.pack()));
        }
    }

    /// Leaves the attachments of a message that is being erased to the next sweep.
    #[cold]
    pub(in crate::chat) fn detach_files(&mut self, message: MessageId) {
        self.forest.rows.put(&key_of(Tag::Detached as u8, message, &[]), Life::ENDLESS, &[]);
    }

    /// Whether a message that still has attachments was erased. Unlike the message's summary, this outlasts a cut.
    pub(in crate::chat) fn is_detached(&self, source: &mut Source<'_>, message: MessageId) -> bool {
        self.row(source, &key_of(Tag::Detached as u8, message, &[])).is_some()
    }

    pub(in crate::chat) fn is_erased_message(&self, source: &mut Source<'_>, message: MessageId) -> bool {
        self.summary(source, message).flags & ERASED != 0
    }
}
