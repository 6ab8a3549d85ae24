//! The author index: the rooms in which a user has written. See `docs/internals/storage/authors.md`.
//!
//! Invariant: for each entry with text, its author has a row or a membership in its room that names its position or a
//! later one, unless the room has yet to be indexed (I130). The index may name too much, but never too little.

use alloc::vec::Vec;
use core::ops::Range;

use super::notes::IndexingNote;
use super::packed::Packed as _;
use super::people::id_key;
use super::{Note, Tag, message_of, number_of};
use crate::chat::Chat;
use crate::chat::ids::{AuthorId, MessageId, Person, Position, RoomId};
use crate::chat::tables::number;
use crate::shard::map::SYSTEM;
use crate::store::rows::{Bytes, Source, concat, stored_hash};
use crate::types::TenantId;
use crate::wire::chat::{KIND_MESSAGE, MessageEvent};
use crate::wire::people::{PersonId, person_id};
use crate::wire::rooms::{Finding, KIND_EDIT, KIND_REACTION, fingerprint};

/// The bytes of a key up to the room's slot, and of a whole key.
const PREFIX_BYTES: usize = 9;
const KEY_BYTES: usize = PREFIX_BYTES + 5;
/// The author under which all copies are listed again, each with the id of its real author. No fingerprint is zero.
const ANY_AUTHOR: u64 = 0;

/// What has written a row. Rows are written without being read, and positions ascend only for the same writer. Each
/// writer therefore has its own row.
#[derive(Clone, Copy)]
pub(crate) enum IndexWriter {
    Append = 0,
    /// The end of a membership, whose row had the position of the member's last message.
    Departure = 1,
    /// The indexing of the history of earlier releases.
    Backfill = 2,
}

pub(crate) fn author_id(tenant: TenantId, user: &str) -> AuthorId {
    AuthorId(stored_hash(user.as_bytes()) ^ u64::from(tenant.0))
}

fn author_key(author: AuthorId, id: RoomId, writer: IndexWriter) -> [u8; KEY_BYTES] {
    let mut key = [Tag::Author as u8; KEY_BYTES];
    key[1..PREFIX_BYTES].copy_from_slice(&author.0.to_be_bytes());
    key[PREFIX_BYTES..KEY_BYTES - 1].copy_from_slice(&id.to_be_bytes());
    key[KEY_BYTES - 1] = writer as u8;
    key
}

pub(crate) fn titled_key(setter: &PersonId, id: RoomId) -> Bytes {
    id_key(Tag::Titled, setter, &id.to_be_bytes())
}

/// `author` is a fingerprint, because an import does not know a long name. An edit's slot and position follow.
fn copies_prefix(author: u64) -> Bytes {
    concat(&[&[Tag::Copied as u8], &author.to_be_bytes()])
}

/// Whether an entry still has text that its author wrote.
pub(crate) fn has_text(entry: &MessageEvent<'_>) -> bool {
    if matches!(entry.kind, KIND_MESSAGE | KIND_EDIT | KIND_REACTION) {
        return entry.erased.is_none();
    }
    let Finding::Entry { texts, .. } = Finding::of(entry) else { return false };
    texts.iter().any(|text| *text != 0 && *text != fingerprint(""))
}

impl Chat {
    /// The system's rooms have no users to export or delete.
    pub(in crate::chat) fn indexes_authors_of(&self, tenant: TenantId) -> bool {
        self.rules().indexes_authors && tenant != SYSTEM
    }

    /// Records an author's latest entry in a room. The row ends when that entry is cut.
    pub(in crate::chat) fn index_author(&mut self, author: AuthorId, entry: MessageId, writer: IndexWriter) {
        let room = number(&self.forest, entry.room);
        self.forest.rows.put_pointer(&author_key(author, entry.room, writer), room, entry.position.0);
    }

    /// Records that a user has set a room's title or `meta`, which outlive their entries.
    pub(in crate::chat) fn index_setter(&mut self, setter: &PersonId, id: RoomId) {
        let life = self.life_in(id);
        self.forest.rows.put(&titled_key(setter, id), life, &[]);
    }

    /// Records an edit of another user's message. It has that author's text, and retention removes it after the message.
    #[cold]
    pub(in crate::chat) fn index_copy(
        &mut self,
        author: u64,
        person: Option<PersonId>,
        editor: &str,
        edit: MessageId,
    ) {
        if self.rules().content && author != fingerprint(editor) {
            let key = |author| {
                concat(&[&copies_prefix(author), &edit.room.to_be_bytes(), &edit.position.0.to_be_bytes()])
            };
            let life = self.life_of(edit);
            self.forest.rows.put(&key(author), life, &[]);
            if let Some(person) = person {
                self.forest.rows.put(&key(ANY_AUTHOR), life, &person);
            }
        }
    }

    /// The positions in a range at which others have edited a user's messages.
    pub(in crate::chat) fn copies_of(
        &self,
        source: &mut Source<'_>,
        user: &str,
        id: RoomId,
        range: Range<u64>,
    ) -> Vec<u64> {
        let prefix = concat(&[&copies_prefix(fingerprint(user)), &id.to_be_bytes()]);
        let mut found = Vec::new();
        source.scan(&self.forest, &prefix, &range.start.to_be_bytes(), &mut |rest, _| {
            let position = Some(number_of(rest)).filter(|it| range.contains(it));
            found.extend(position);
            position.is_some()
        });
        found
    }

    /// Visits the position of each edit of another user's message in a range, with the id of that message's author.
    pub(in crate::chat) fn scan_copies(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        range: Range<u64>,
        visit: &mut dyn FnMut(u64, &[u8]),
    ) {
        let prefix = concat(&[&copies_prefix(ANY_AUTHOR), &id.to_be_bytes()]);
        source.scan(&self.forest, &prefix, &range.start.to_be_bytes(), &mut |rest, person| {
            let position = number_of(rest);
            if position < range.end {
                visit(position, person);
            }
            position < range.end
        });
    }

    /// A room's oldest entry that has not been cut. Unlike [`Self::first`], it does not depend on the retention rules.
    pub(in crate::chat) fn first_uncut(&self, id: RoomId) -> Position {
        Position(self.forest.first(number(&self.forest, id)))
    }

    /// The progress of the backfill. Without a note, no room is known to be indexed.
    pub(in crate::chat) fn indexing(&self) -> IndexingNote {
        let unbegun = IndexingNote { end: RoomId(self.rooms.len()), ..IndexingNote::default() };
        self.forest.rows.note(&[Note::Indexing as u8]).map_or(unbegun, IndexingNote::unpack)
    }

    /// The slots in which the index may lack some of a tenant's authors.
    fn unindexed_slots(&self, tenant: TenantId) -> Range<u32> {
        let IndexingNote { room, end, .. } = self.indexing();
        if self.indexes_authors_of(tenant) { room.0..end.0 } else { 0..self.rooms.len() }
    }

    /// The first `limit` slots from `from` on that may have a user's text, in order. Some may be of other tenants.
    pub(in crate::chat) fn slots_to_search(
        &self,
        source: &mut Source<'_>,
        person: Person<'_>,
        from: RoomId,
        limit: usize,
    ) -> Vec<RoomId> {
        let unindexed = self.unindexed_slots(person.tenant);
        let mut found = Vec::from_iter((unindexed.start.max(from.0)..unindexed.end).take(limit).map(RoomId));

        let mut add_from = |prefix: &[u8], counts: &dyn Fn(&[u8]) -> bool| {
            source.scan(&self.forest, prefix, &from.to_be_bytes(), &mut |rest, value| {
                let id = message_of(rest).room;
                let at = found.partition_point(|other| *other < id);
                if at < limit && found.get(at) != Some(&id) && self.rooms.has_slot(id) && counts(value) {
                    found.truncate(limit - 1);
                    found.insert(at, id);
                }
                at < limit
            });
        };

        let Person { tenant, user } = person;
        if self.indexes_authors_of(tenant) {
            add_from(
                &author_key(author_id(tenant, user), from, IndexWriter::Append)[..PREFIX_BYTES],
                &|_| true,
            );
            add_from(&id_key(Tag::Titled, &person_id(tenant, user), &[]), &|_| true);
            add_from(&copies_prefix(fingerprint(user)), &|_| true);
            add_from(&super::members::user_prefix(Tag::Membership, tenant, user), &|value| {
                self.decode_member(value).last_message() > Position::NONE
            });
        }
        found
    }
}
