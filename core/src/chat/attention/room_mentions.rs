//! Mentions of a whole room, and the event that tells edges whom an entry mentions.
//!
//! Invariant: a mention of a room writes no member's row. Queries add it to each member's own mentions.

use alloc::vec::Vec;

use crate::chat::Chat;
use crate::chat::ids::{MessageId, Position, RoomId, Seq};
use crate::chat::rows::messages::{MENTIONS_ROOM, Summary};
use crate::chat::rows::packed::{Packed as _, packed};
use crate::chat::rows::{Tag, key_of, number_of};
use crate::chat::tables::{Details, HAS_MENTIONS, HAS_ROOM_MENTIONS, Row as _};
use crate::store::rows::{Source, concat};
use crate::wire::attention::{Mentioned, user_hash};
use crate::wire::chat::Publish;
use crate::wire::people::{MENTIONS_KEPT, Personal};
use crate::wire::rooms::KIND_EDIT;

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

    /// Inserts the [`Mentioned`] event of the message or edit that has just been appended, at `start` of its events.
    #[cold]
    pub(in crate::chat) fn announce_mentions(
        &self,
        id: RoomId,
        entry: &Publish<'_>,
        start: usize,
        feed: &mut Vec<u8>,
    ) {
        if !self.details(id).has_mentions() {
            return;
        }

        let own = self.newest_entry(id);
        let message = if entry.kind == KIND_EDIT { self.entry_at(id, Seq(entry.parent)) } else { own };
        // The rows of a new message are in no block, and those of an edited message have been fetched.
        let source = &mut Source::partial();
        let mentioned = Mentioned {
            epoch: self.room_row(id).epoch,
            seq: self.seq_of(own).0,
            message: self.seq_of(message).0,
            all_but: self.room_mentioner(source, message).unwrap_or(0),
            users: self.mentioned(source, message).iter().map(|(user, _)| user_hash(user)).collect(),
        };

        if mentioned.all_but != 0 || !mentioned.users.is_empty() {
            let later = feed.split_off(start);
            mentioned.encode(entry.tenant, entry.room, feed);
            feed.extend_from_slice(&later);
        }
    }
}
