//! The ids of a global room's erased entries, which last as long as the room.
//!
//! Invariant: they are stored among the versions of members and settings, so a peer that gets the room's state in place of
//! expired entries gets them too (I80).

use zerocopy::IntoBytes as _;

use super::{Tag, number_of};
use crate::chat::ids::RoomId;
use crate::chat::state::Chat;
use crate::store::rows::{Bytes, Source, concat};
use crate::wire::entry::Digest;
use crate::wire::global::EntryId;

/// What a record's key has in the place of a field. The room's base follows, which tells the rooms of one slot apart.
pub(crate) const ERASURE_RECORD: u8 = 0x80;

impl Chat {
    fn erasure_record_key(&self, id: RoomId, entry: EntryId) -> Bytes {
        let cursor = number_of(&Digest::of(entry.as_bytes()).0) >> 1 | 1;
        let base = self.base(id).to_be_bytes();
        concat(&[&[Tag::Version as u8], &id.to_be_bytes(), &cursor.to_be_bytes(), &[ERASURE_RECORD], &base])
    }

    pub(in crate::chat) fn has_erasure_record(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        entry: EntryId,
    ) -> bool {
        self.row(source, &self.erasure_record_key(id, entry)).is_some_and(|row| EntryId::of(&row) == entry)
    }

    pub(in crate::chat) fn put_erasure_record(&mut self, id: RoomId, entry: EntryId) {
        if self.rules().global_guarantees && entry.stamp() > 0 {
            let key = self.erasure_record_key(id, entry);
            let life = self.life_in(id);
            self.forest.rows.put(&key, life, entry.as_bytes());
        }
    }
}
