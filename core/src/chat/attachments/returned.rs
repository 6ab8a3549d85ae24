//! The uploads of messages that a restore or a fork has lost, and that return from a peer of their global room.
//!
//! Invariant: no sweep lists an unused upload while a peer may still return its message. A batch has no list of
//! attachments, so the ids in the body decide, as they do for a download in another region.

use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use zerocopy::IntoBytes as _;

use super::ROW_BYTES;
use crate::chat::Chat;
use crate::chat::ids::RoomId;
use crate::chat::rows::attachments::{Attachment, id_of};
use crate::chat::rows::packed::Packed as _;
use crate::chat::rows::{Claim, Tag, tenant_of};
use crate::chat::tables::{GlobalRow, Row as _};
use crate::errors::ErrorCode;
use crate::store::history::reader::Blocks;
use crate::store::rows::Source;
use crate::types::TenantId;
use crate::wire::attachments::{ATTACHMENTS_MAX, AttachmentId};
use crate::wire::chat::KIND_MESSAGE;
use crate::wire::global::{HAS_NO_FILES, IS_ERASED, Item};
use crate::wire::hex::{self, Hex};
use crate::wire::rooms::fingerprint;

/// The most ids of one body that are looked up. A body may also quote the files of other messages.
const CANDIDATES_MAX: usize = 4 * ATTACHMENTS_MAX;

/// The distinct ids in the body of an intact message that was written in the region `own`, and that may have files.
#[inline(never)]
fn candidates(item: &Item<'_>, own: u8) -> Vec<AttachmentId> {
    let mut ids = Vec::new();
    let may_have_files = item.head.kind == KIND_MESSAGE && !item.has(IS_ERASED | HAS_NO_FILES);
    if !may_have_files || item.id().region() != usize::from(own) {
        return ids;
    }

    for digits in item.content.split(|byte| !byte.is_ascii_hexdigit()) {
        let digits = core::str::from_utf8(digits).unwrap_or_default();
        let mut id = AttachmentId::default();
        let is_id = hex::decode_into(digits, id.as_mut_bytes()).is_some() && id.is_global();
        if is_id && ids.len() < CANDIDATES_MAX && !ids.contains(&id) {
            ids.push(id);
        }
    }
    ids
}

impl Chat {
    /// Fetches what [`Self::returned_uploads`] and [`Self::attach`] read.
    pub(in crate::chat) fn fetch_returned_uploads(
        &self,
        source: &mut Source<'_>,
        tenant: TenantId,
        item: &Item<'_>,
        own: u8,
    ) {
        for id in candidates(item, own) {
            self.attachment(source, tenant, &id);
            self.fetch_counts(source, tenant, fingerprint(item.author));
        }
    }

    /// The unused uploads that an imported message takes back. They may be due, because the message named them in time.
    pub(in crate::chat) fn returned_uploads(
        &self,
        room: RoomId,
        item: &Item<'_>,
    ) -> Result<Vec<AttachmentId>, ErrorCode> {
        let mut ids = Vec::new();
        if !self.rules().global_guarantees {
            return Ok(ids);
        }

        let source = &mut Source::fetched();
        let tenant = self.room_row(room).tenant;
        let is_usable = |it: Attachment| {
            it.is_unused() && !it.is_removed() && it.room == room && it.owner == fingerprint(item.author)
        };
        for id in candidates(item, GlobalRow::at(&self.forest, room).roles.own) {
            if ids.len() < ATTACHMENTS_MAX
                && self.attachment(source, tenant, &id).is_some_and(is_usable)
                && self.has_scope(source, room, id.scope)
            {
                ids.push(id);
            }
        }

        if !ids.is_empty() {
            self.check_row_space(Claim::Bulk(ids.len() as u64 * ROW_BYTES))?;
        }
        Ok(ids)
    }

    /// Whether an unused upload must stay, because a peer may have its message. Only queries may ask.
    pub(super) fn holds_upload(
        &self,
        source: &mut Source<'_>,
        tenant: TenantId,
        id: &AttachmentId,
        upload: &Attachment,
    ) -> bool {
        upload.is_unused()
            && !upload.is_removed()
            && self.may_regain_entries(upload.room)
            && self.has_bucket_of(tenant, id)
            && self.has_scope(source, upload.room, id.scope)
    }

    /// The size of each of a tenant's uploads that wait for a peer, by its id. `None` if a block is missing.
    #[doc(hidden)]
    pub fn held_uploads(&self, tenant: TenantId, blocks: &mut dyn Blocks) -> Option<Vec<(String, u64)>> {
        let mut held = Vec::new();
        if !self.rooms.ids().any(|room| self.may_regain_entries(room)) {
            return Some(held);
        }

        let source = &mut Source::new(blocks);
        for (key, value) in self.first_rows(source, &[Tag::Attachment as u8], &[], usize::MAX) {
            let id = id_of(&key);
            let upload = Attachment::unpack(&value);
            if tenant_of(&key) == tenant && self.holds_upload(source, tenant, &id, &upload) {
                held.push((Hex(id.as_bytes()).to_string(), upload.size));
            }
        }
        source.check().ok().map(|()| held)
    }
}
