//! The rows that begin with the entry that is being executed. No fetch could predict them, and no block has them, so
//! reading one is not a [miss](crate::chat::misses).

use super::{Tag, key_of, message_of, number_of};
use crate::chat::Chat;
use crate::chat::ids::{MessageId, Position, RoomId};
use crate::store::rows::{Bytes, Map, concat};

/// The bytes of a room's slot and base, with which the keys by user end.
const ROOM_BYTES: usize = 12;

/// Rows of which none was stored before the current entry.
#[derive(Clone, Copy)]
pub(crate) enum NewRows {
    /// All rows of a room.
    Room(RoomId),
    /// A room's members, roster and census.
    Members(RoomId),
    /// A room's ignored messages.
    Ignored(RoomId),
    /// The rows of an entry, and of the later entries of its room.
    EntriesFrom(MessageId),
    /// A room's erasures from a position on.
    ErasuresFrom(MessageId),
    /// The mentions of a message.
    Mentions(MessageId),
}

impl NewRows {
    fn key(self) -> Bytes {
        match self {
            Self::Room(id) => concat(&[&[0], &id.to_be_bytes()]),
            Self::Members(id) => concat(&[&[1], &id.to_be_bytes()]),
            Self::Ignored(id) => concat(&[&[70], &id.to_be_bytes()]),
            Self::EntriesFrom(entry) => concat(&[&[2], &entry.room.to_be_bytes()]),
            Self::ErasuresFrom(entry) => concat(&[&[3], &entry.room.to_be_bytes()]),
            Self::Mentions(message) => key_of(4, message, &[]),
        }
    }

    fn first_position(self) -> Position {
        match self {
            Self::EntriesFrom(entry) | Self::ErasuresFrom(entry) => entry.position,
            _ => Position::NONE,
        }
    }

    #[inline(never)]
    fn is_in(self, noted: &Map) -> bool {
        noted.get(&*self.key()).is_some_and(|first| Position(number_of(first)) <= self.first_position())
    }
}

impl Chat {
    #[inline(never)]
    pub(in crate::chat) fn note_new_rows(&mut self, new: NewRows) {
        let rows = &mut self.forest.rows;
        if rows.fetched.is_some() && !new.is_in(&rows.misses.new_rows) {
            rows.misses.new_rows.insert(new.key(), concat(&[&new.first_position().0.to_be_bytes()]));
        }
    }
}

/// Whether the row with this key, or the range that begins with it, is among the noted [`NewRows`].
pub(crate) fn is_new(noted: &Map, key: &[u8]) -> bool {
    let has_tag = |tags: &[Tag]| tags.iter().any(|tag| *tag as u8 == key[0]);
    let is_by_user = has_tag(&[Tag::Membership, Tag::Personal, Tag::ThreadMarkers]);
    let entry = message_of(&key[if is_by_user { key.len().saturating_sub(ROOM_BYTES) } else { 1 }..]);

    let group = if has_tag(&[Tag::Membership, Tag::Roster, Tag::Census]) {
        NewRows::Members(entry.room)
    } else if has_tag(&[Tag::Message, Tag::Reply, Tag::Part, Tag::Emoji, Tag::Mention, Tag::Trace, Tag::Fact])
    {
        NewRows::EntriesFrom(entry)
    } else if has_tag(&[Tag::Ignored]) {
        NewRows::Ignored(entry.room)
    } else if has_tag(&[Tag::Erasure]) {
        NewRows::ErasuresFrom(entry)
    } else if has_tag(&[
        Tag::Personal,
        Tag::Quiet,
        Tag::ThreadMarkers,
        Tag::Setter,
        Tag::Absences,
        Tag::Merged,
        Tag::Run,
        Tag::Version,
        Tag::Basis,
    ]) {
        NewRows::Room(entry.room)
    } else {
        return false;
    };

    group.is_in(noted)
        || NewRows::Room(entry.room).is_in(noted)
        || (has_tag(&[Tag::Mention]) && NewRows::Mentions(entry).is_in(noted))
}
