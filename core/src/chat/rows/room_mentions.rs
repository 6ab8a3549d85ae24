//! The messages that mention their whole room.
//!
//! Invariant: a mention of a room writes no member's row. Queries add it to each member's own mentions.

use super::messages::{MENTIONS_ROOM, Summary};
use super::packed::{Packed as _, packed};
use super::{Tag, key_of, number_of};
use crate::chat::Chat;
use crate::chat::ids::{MessageId, Position};
use crate::chat::tables::{Details, HAS_MENTIONS, HAS_ROOM_MENTIONS, Row as _};
use crate::store::rows::{Source, concat};
use crate::wire::attention::user_hash;
use crate::wire::people::{MENTIONS_KEPT, Personal};

packed! {
    struct RoomMentionRow {
        /// The hash of the message's author.
        author: u64,
    }
}

impl Chat {
    /// Makes the message that has just been appended mention its room.
    #[cold]
    pub(in crate::chat) fn mention_room(&mut self, message: MessageId, author: &str) {
        let summary = self.new_summary(message);
        self.put_summary(message, Summary { flags: summary.flags | MENTIONS_ROOM, ..summary });

        let life = self.life_of(message);
        let row = RoomMentionRow { author: user_hash(author) };
        self.forest.rows.put(&key_of(Tag::RoomMention as u8, message, &[]), life, &row.pack());
        Details::at_mut(&mut self.forest, message.room).kind |= HAS_MENTIONS | HAS_ROOM_MENTIONS;
    }

    /// The hash of a message's author, if the message mentions its room.
    pub(in crate::chat) fn room_mentioner(&self, source: &mut Source<'_>, message: MessageId) -> Option<u64> {
        if !self.summary(source, message).shows(MENTIONS_ROOM) {
            return None;
        }
        self.row(source, &key_of(Tag::RoomMention as u8, message, &[]))
            .map(|row| RoomMentionRow::unpack(&row).author)
    }

    /// Adds the last mentions of the room after a user's marker to the user's own mentions.
    pub(in crate::chat) fn add_room_mentions(
        &self,
        source: &mut Source<'_>,
        marker: MessageId,
        user: &str,
        personal: &mut Personal,
    ) {
        let id = marker.room;
        let end = self.next_entry(id).position;
        if !self.details(id).has_room_mentions() || marker.position.next() >= end {
            return;
        }

        let prefix = concat(&[&[Tag::RoomMention as u8], &id.to_be_bytes()]);
        let mut left = MENTIONS_KEPT;
        source.scan_back(&self.forest, &prefix, &end.0.to_be_bytes(), &mut |key, value| {
            let position = Position(number_of(key));
            let is_unread = position > marker.position;
            if is_unread && RoomMentionRow::unpack(value).author != user_hash(user) {
                personal.set_mention(self.seq_of(id.at(position)).0, true);
                left -= 1;
            }
            is_unread && left > 0
        });
    }
}
