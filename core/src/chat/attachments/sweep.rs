//! The search for garbage: first the uploads that are due, then erased messages, the rooms that were cut, the postponed
//! attachments of erased users, and the unused uploads of deleted users and rooms.
//!
//! Invariant: an object is removed only by the shard that has its bucket. The other side of a split just drops its rows.

use alloc::vec::Vec;

use zerocopy::IntoBytes as _;

use crate::chat::answer::{begin, refuse};
use crate::chat::ids::{MessageId, Position, RoomId};
use crate::chat::rows::attachments::{Attachment, AttachmentIndex, TENANT, Uploaded, id_of};
use crate::chat::rows::packed::Packed as _;
use crate::chat::rows::{Tag, key_of, message_of, number_of, tenant_of};
use crate::chat::state::Phase;
use crate::chat::tables::number;
use crate::chat::{Chat, SECOND};
use crate::errors::ErrorCode;
use crate::machine::{PutAnswer, Unanswered};
use crate::store::history::reader::Blocks;
use crate::store::rows::{Bytes, Source, concat};
use crate::types::TenantId;
use crate::wire::attachments::{ATTACHMENTS_MAX, Garbage, REMOVE, REMOVE_OR_POSTPONE, Sweep};
use crate::wire::codec::Put as _;

/// What one page examines at most: slots, and those among them whose rows are read.
const SLOTS_MAX: u32 = 8_192;
const SEEKS_MAX: u32 = 32;
const DUE: u8 = Tag::Due as u8;
const DETACHED: u8 = Tag::Detached as u8;
const ATTACHED: u8 = Tag::Attached as u8;
const POSTPONED: u8 = Tag::Postponed as u8;
const ERASED_OWNER: u8 = Tag::ErasedOwner as u8;
const UNUSED: u8 = Tag::Unused as u8;
/// The unused uploads that one page examines at most.
const UPLOADS_MAX: usize = 128;
/// The bytes of a tenant and an owner in a key.
const OWNER_BYTES: usize = 12;

struct Search<'a, 'b> {
    chat: &'a Chat,
    source: Source<'b>,
    sweep: &'a Sweep,
    garbage: Vec<u8>,
    /// The number of items that still fit.
    left: usize,
    wants_op: bool,
}

pub(in crate::chat) fn sweep(
    chat: &Chat,
    sweep: &Sweep,
    cursor: &[u8],
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<(), Unanswered> {
    if chat.fence.phase == Phase::Fenced {
        refuse(chat, ErrorCode::SplitInProgress, None, answer);
        return Ok(());
    }

    let Some(mut page) = begin(chat, None, None, answer) else { return Ok(()) };
    let mut source = Source::new(blocks);
    let store = if chat.rules().recorded_stores { chat.describe_store(&mut source) } else { Vec::new() };
    let half = page.answer.remaining().saturating_sub(store.len()) / 2;
    let left = (sweep.space.get() as usize).min(half) / size_of::<Garbage>();
    let mut search = Search { chat, source, sweep, garbage: Vec::new(), left, wants_op: false };
    let mut stored = Vec::new();
    let mut next = None;
    let prefix = concat(&[&[Tag::Uploaded as u8], &TENANT.to_be_bytes()]);

    for (key, value) in search.rows(&prefix, &[], if cursor.is_empty() { half / 16 } else { 1 }) {
        stored.extend_from_slice(&tenant_of(&key).0.to_le_bytes());
        stored.extend_from_slice(&Uploaded::unpack(&value).bytes.to_le_bytes());
    }

    // Without any attachment, no room needs a visit.
    let last = if stored.is_empty() { DETACHED } else { UNUSED };
    let (first, mut from) = cursor.split_first().map_or((DUE, cursor), |(tag, from)| (*tag, from));
    for tag in
        [DUE, DETACHED, ATTACHED, ERASED_OWNER, UNUSED].into_iter().filter(|tag| (first..=last).contains(tag))
    {
        next = match tag {
            DUE => search.due(from),
            DETACHED => search.detached(from),
            ATTACHED => search.cut(from),
            ERASED_OWNER => search.of_erased_owners(from),
            _ => search.orphaned(from),
        };
        if let Some(key) = &mut next {
            key.insert(0, tag);
            break;
        }
        from = &[];
    }

    search.source.check()?;
    for part in [&next.unwrap_or_default()[..], &stored, &search.garbage, &store] {
        page.put_with(|out| out.put_long(part));
    }

    page.finish_both(false, search.wants_op);
    Ok(())
}

/// Each search continues from a key without its tag, and returns the next one unless it has ended.
impl Search<'_, '_> {
    fn rows(&mut self, prefix: &[u8], from: &[u8], most: usize) -> Vec<(Bytes, Bytes)> {
        self.chat.first_rows(&mut self.source, prefix, from, most)
    }

    /// Lets the edge postpone the removal of a file of this message, unless the message was erased.
    fn allow_delay(&mut self, garbage: &mut Garbage, message: MessageId) {
        if self.chat.rules().recorded_stores
            && garbage.removes == REMOVE
            && !self.chat.is_detached(&mut self.source, message)
        {
            garbage.removes = REMOVE_OR_POSTPONE;
        }
    }

    /// An attachment that is to be removed, by a key that ends with its id.
    fn removal(&self, key: &[u8], value: &[u8]) -> Garbage {
        let id = id_of(key);
        let tenant = AttachmentIndex::unpack(value).tenant;
        let removes = self.chat.has_bucket_of(tenant, &id).into();
        Garbage { tenant: tenant.0.into(), id, removes, forgets: 1, ..Garbage::default() }
    }

    fn add(&mut self, garbage: &Garbage) {
        self.garbage.extend_from_slice(garbage.as_bytes());
        self.left = self.left.saturating_sub(1);
    }

    fn due(&mut self, from: &[u8]) -> Option<Bytes> {
        let chat = self.chat;
        for (key, value) in self.rows(&[DUE], from, self.left + 1) {
            let due_s = number_of(&key);
            if !chat.is_due(due_s) {
                self.wants_op = due_s <= self.sweep.now.get().saturating_add(chat.clock_lead()) / SECOND;
                break;
            }

            if self.left == 0 {
                return Some(key);
            }

            // One that has been forgotten is removed again, because its URL could still be used after the first time.
            let mut garbage = Garbage { due_s: due_s.into(), ..self.removal(&key, &value) };
            let tenant = TenantId(garbage.tenant.get());
            let is_inherited = garbage.id.origin != self.sweep.origin;
            let checks_owner = chat.rules().recorded_stores && self.sweep.checks_owners();
            match chat.attachment(&mut self.source, tenant, &garbage.id) {
                Some(it) if chat.serves_attachment(&mut self.source, &it) => {
                    garbage.removes = 0;
                    garbage.forgets = 0;
                }
                // Like an erasure, a removal is never postponed.
                Some(it) if it.is_removed() => {}
                // It stays due. It counts as an item, because only a full page has a cursor.
                Some(it) if chat.holds_upload(&mut self.source, tenant, &garbage.id, &it) => {
                    self.left -= 1;
                    continue;
                }
                // This cluster was restored from a backup, and the original may have used the upload since. An edge
                // that checks owners leaves the removal due until the cluster has taken the object over.
                Some(it) if it.is_unused() && is_inherited && !checks_owner => {
                    garbage.removes = 0;
                }
                Some(it)
                    if !it.is_unused()
                        && !chat.is_postponed(&mut self.source, tenant, it.owner, &garbage.id) =>
                {
                    self.allow_delay(&mut garbage, it.message());
                }
                _ => {}
            }

            self.add(&garbage);
        }
        None
    }

    fn detached(&mut self, from: &[u8]) -> Option<Bytes> {
        for (key, _) in self.rows(&[DETACHED], from, self.left + 1) {
            let message = message_of(&key);
            let mut attached = self.rows(&key_of(ATTACHED, message, &[]), &[], ATTACHMENTS_MAX);
            attached.extend(self.rows(&key_of(Tag::Expired as u8, message, &[]), &[], ATTACHMENTS_MAX));
            if self.left <= attached.len() {
                return Some(key);
            }
            for (key, value) in attached {
                self.add(&self.removal(&key, &value));
            }
            self.add(&Garbage {
                slot: message.room.0.into(),
                position: message.position.0.into(),
                ..Garbage::default()
            });
        }
        None
    }

    fn of_erased_owners(&mut self, from: &[u8]) -> Option<Bytes> {
        let (first_owner, first_id) = from.split_at(from.len().min(OWNER_BYTES));
        let owners = self.rows(&[ERASED_OWNER], first_owner, SEEKS_MAX as usize + 1);

        for (owner, _) in owners.iter().take(SEEKS_MAX as usize) {
            let from = if owner[..] == *first_owner { first_id } else { &[] };
            for (id, value) in self.rows(&concat(&[&[POSTPONED], owner]), from, self.left + 1) {
                if self.left == 0 {
                    return Some(concat(&[owner, &id]));
                }
                self.add(&self.removal(&id, &value));
            }
        }
        owners.get(SEEKS_MAX as usize).map(|(owner, _)| owner.clone())
    }

    fn orphaned(&mut self, from: &[u8]) -> Option<Bytes> {
        // In a restored cluster, such an edge would remove an upload that the original has used.
        if !self.sweep.checks_owners() {
            return None;
        }

        for (at, (key, value)) in self.rows(&[UNUSED], from, UPLOADS_MAX + 1).into_iter().enumerate() {
            if self.left == 0 || at == UPLOADS_MAX {
                return Some(key);
            }

            let tenant = tenant_of(&key);
            let upload = Attachment::unpack(&value);
            if !self.chat.is_due(upload.due_s)
                && self.chat.is_orphaned_upload(&mut self.source, tenant, &upload)
                && !self.chat.holds_upload(&mut self.source, tenant, &id_of(&key), &upload)
            {
                self.add(&self.removal(&key, &AttachmentIndex { tenant }.pack()));
            }
        }
        None
    }

    /// A deleted room is cut at its end, and the positions of its slot continue.
    fn cut(&mut self, from: &[u8]) -> Option<Bytes> {
        let chat = self.chat;
        let mut seeks = 0;
        let (start, mut from) =
            from.split_first_chunk().map_or((0, from), |(id, from)| (u32::from_be_bytes(*id), from));

        for id in (start..chat.rooms.len()).map(RoomId) {
            if seeks == SEEKS_MAX || id.0 - start == SLOTS_MAX {
                return Some(concat(&[&id.to_be_bytes()]));
            }

            let first = chat.first(id);
            let cut = chat.forest.first(number(&chat.forest, id));
            if first > cut || (cut > 1 && chat.cuts.may_be_after(id, self.sweep.since.get())) {
                seeks += 1;
                let rows = self.rows(&concat(&[&[ATTACHED], &id.to_be_bytes()]), from, self.left + 1);
                for (key, value) in rows.iter().take_while(|(key, _)| number_of(key) < first) {
                    if self.left == 0 {
                        return Some(concat(&[&id.to_be_bytes(), key]));
                    }
                    let mut garbage = self.removal(key, value);
                    self.allow_delay(&mut garbage, id.at(Position(number_of(key))));
                    self.add(&garbage);
                }
            }
            from = &[];
        }
        None
    }
}
