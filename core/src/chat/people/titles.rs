//! Who set a room's title and `meta`. Those outlive their entries, so history cannot always tell.

use crate::chat::Chat;
use crate::chat::ids::{Person, RoomId};
use crate::chat::rows::authors::titled_key;
use crate::chat::rows::{Claim, Tag};
use crate::chat::tables::{self, RoomText};
use crate::errors::ErrorCode;
use crate::store::rows::{Bytes, Source};
use crate::wire::people::person_id;
use crate::wire::rooms::Subject;

impl Chat {
    /// Whether a user set the title, and the `meta`, of a room that allows erasure.
    pub(super) fn set_by(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        Person { tenant, user }: Person<'_>,
    ) -> [bool; 2] {
        let is_mutable = !self.details(id).has(tables::IMMUTABLE);
        RoomText::ALL.map(|field| {
            let key = self.room_key(Tag::Setter, id, &[field as u8]);
            is_mutable
                && self.has_room_text(id, field)
                && self.row(source, &key).is_some_and(|it| *it == person_id(tenant, user))
        })
    }

    /// The key of a user's title row in the author index, unless the room keeps its texts.
    fn removable_title_key(&self, id: RoomId, Person { tenant, user }: Person<'_>) -> Option<Bytes> {
        let is_removable = self.indexes_authors_of(tenant) && !self.details(id).has(tables::IMMUTABLE);
        is_removable.then(|| titled_key(&person_id(tenant, user), id))
    }

    /// Whether [`Self::clear_texts`] has anything to do. A title row stays when another user replaces the title.
    pub(super) fn has_texts_to_clear(&self, source: &mut Source<'_>, id: RoomId, person: Person<'_>) -> bool {
        self.set_by(source, id, person).contains(&true)
            || self.removable_title_key(id, person).is_some_and(|key| self.row(source, &key).is_some())
    }

    /// An earlier command of the entry may set a text that is empty now.
    pub(super) fn fetch_setters(&self, source: &mut Source<'_>, Subject { tenant, room, .. }: Subject<'_>) {
        let Some(id) = self.rooms.find(&self.forest, tenant, room) else { return };
        for field in 0..2 {
            self.row(source, &self.room_key(Tag::Setter, id, &[field]));
        }
    }

    pub(super) fn clear_texts(
        &mut self,
        Subject { tenant, room, user }: Subject<'_>,
    ) -> Result<(), ErrorCode> {
        let Some(id) = self.rooms.find(&self.forest, tenant, room) else { return Ok(()) };
        if let Some(key) = self.removable_title_key(id, Person { tenant, user }) {
            self.check_row_space(Claim::Reserve)?;
            self.forest.rows.remove(&key);
        }

        let [title, meta] = self.set_by(&mut Source::fetched(), id, Person { tenant, user });
        if title || meta {
            self.put_room_texts(id, [title.then_some(""), meta.then_some("")]);
            self.forest.note_removal();
        }
        Ok(())
    }
}
