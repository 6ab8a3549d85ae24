//! The rows of a message: its summary, and its *parts*, which are its edits and reactions.

use alloc::vec::Vec;

use super::notes::ErasingNote;
use super::packed::{Packed as _, packed};
use super::{ANNOTATIONS, Note, Tag, key_of, message_of, number_of};
use crate::chat::ids::{MessageId, Position, RoomId, Seq};
use crate::chat::names::is_alias;
use crate::chat::tables::{self, HAS_PARTS, number, records};
use crate::chat::{Chat, StoredName, is_long_name};
use crate::store::history::record::{Record, State};
use crate::store::rows::{Bytes, Life, Owner, Source, concat};
use crate::wire::chat::SHORT_NAME_MAX;
use crate::wire::rooms::{KIND_EDIT, KIND_REACTION};

/// The kind of part that lists one user's reactions. Edits and reactions have the kind of their entry.
const OWN: u8 = 0;
/// The kind of part that has the long name of a user who reacts, by its alias.
const LONG_NAME: u8 = 1;

/// The flags of a [`Summary`].
pub(crate) const ERASED: u64 = 1;
pub(crate) const EDITED: u64 = 2;
pub(crate) const REACTED: u64 = 4;
/// It has had reactions before release 3. Only history knows their positions.
pub(crate) const REACTED_EARLIER: u64 = 8;
pub(crate) const MENTIONS: u64 = 16;
pub(crate) const MENTIONS_ROOM: u64 = 1024;
pub(crate) const ATTACHED: u64 = 32;
pub(crate) const FILE_REMOVED: u64 = 512;

packed! {
    /// What has become of a message.
    pub(crate) struct Summary {
        flags: u64,
        /// The position of its latest edit, or none if the parts must be searched.
        last_edit: Position,
        /// The replies of a thread that has no lane, including those that retention has removed.
        replies: u64,
        last_reply: Position,
        /// Those of a thread with a lane too. It is stored only if it is not zero, because release 3 lacks it.
        erased_replies: u64,
    }

    /// The number of a message's reactions with one emoji. The emoji's text follows.
    pub(super) struct EmojiCount {
        count: u64,
    }
}

impl Summary {
    /// Whether it has parts of one of these kinds to show.
    pub(crate) fn shows(&self, flags: u64) -> bool {
        self.flags & flags != 0 && self.flags & ERASED == 0
    }
}

/// The key of an edit or a reaction. The latest is the first.
pub(crate) fn part_key(message: MessageId, kind: u8, position: Position) -> Bytes {
    key_of(Tag::Part as u8, message, &concat(&[&[kind], &(!position.0).to_be_bytes()]))
}

/// The position of a part's entry, from its key after the message.
pub(crate) fn part_position(key: &[u8]) -> Option<Position> {
    key.split_first()
        .filter(|(kind, _)| matches!(**kind, KIND_EDIT | KIND_REACTION))
        .map(|(_, position)| Position(!number_of(position)))
}

pub(super) fn own_key(message: MessageId, user: &str) -> Bytes {
    key_of(Tag::Part as u8, message, &concat(&[&[OWN], StoredName::of(user).as_bytes()]))
}

/// The start of the keys that list each user's reactions to a message. The user's stored name follows.
pub(crate) fn reactors_prefix(message: MessageId) -> Bytes {
    own_key(message, "")
}

fn long_name_key(message: MessageId, alias: &[u8]) -> Bytes {
    key_of(Tag::Part as u8, message, &concat(&[&[LONG_NAME], alias]))
}

fn emoji_key(message: MessageId, emoji: u64) -> Bytes {
    key_of(Tag::Emoji as u8, message, &emoji.to_be_bytes())
}

impl Chat {
    /// The life of a row that ends when retention removes an entry.
    pub(in crate::chat) fn life_of(&self, entry: MessageId) -> Life {
        Life::of(Owner::Entry(number(&self.forest, entry.room), entry.position.0))
    }

    #[inline(never)]
    pub(in crate::chat) fn summary(&self, source: &mut Source<'_>, message: MessageId) -> Summary {
        Summary::unpack(&self.row_or_empty(source, &key_of(Tag::Message as u8, message, &[])))
    }

    /// The summary of a message that the current command has added. No block can have it.
    pub(in crate::chat) fn new_summary(&self, message: MessageId) -> Summary {
        let row = Source::partial().get(&self.forest, &key_of(Tag::Message as u8, message, &[]));
        Summary::unpack(&row.unwrap_or_default())
    }

    /// The summaries of a room's messages from one position to another, in order.
    pub(in crate::chat) fn summaries(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        first: Position,
        last: Position,
    ) -> Vec<(Position, Summary)> {
        let prefix = concat(&[&[Tag::Message as u8], &id.to_be_bytes()]);
        let mut found = Vec::new();
        let from = first.0.to_be_bytes();
        let end = (last.0 + 1).to_be_bytes();
        source.scan_range(&self.forest, &prefix, &from[..]..&end[..], &mut |key, value| {
            let position = Position(number_of(key));
            found.push((position, Summary::unpack(value)));
            position < last
        });
        found
    }

    /// Changes a summary. It outlives all that has been added to the message so far, and the room's next entry.
    #[inline(never)]
    pub(in crate::chat) fn change_summary(
        &mut self,
        message: MessageId,
        change: &mut dyn FnMut(&mut Summary),
    ) {
        let mut summary = self.summary(&mut Source::fetched(), message);
        change(&mut summary);
        self.put_summary(message, summary);
    }

    pub(in crate::chat) fn put_summary(&mut self, message: MessageId, summary: Summary) {
        let life = self.life_of(self.next_entry(message.room));
        let value = summary.pack();
        let length = value.len() - usize::from(summary.erased_replies == 0);
        self.forest.rows.put(&key_of(Tag::Message as u8, message, &[]), life, &value[..length]);
    }

    /// Lists an edit or a reaction with its idempotency key and its author, so that its message's erasure finds it.
    #[inline(never)]
    pub(in crate::chat) fn add_part(
        &mut self,
        message: MessageId,
        kind: u8,
        position: Position,
        key: &[u8],
        author: &str,
    ) {
        let life = Life { class: ANNOTATIONS, ..self.life_of(message.room.at(position)) };
        self.forest.rows.put(
            &part_key(message, kind, position),
            life,
            &concat(&[key, StoredName::of(author).as_bytes()]),
        );

        // An edit that moves here from the legacy table may be older than the edits on disk.
        let is_latest = position > self.newest_entry(message.room).position;
        self.change_summary(message, &mut |summary| {
            if kind == KIND_EDIT
                && (is_latest || summary.last_edit != Position::NONE || summary.flags & EDITED == 0)
            {
                summary.last_edit = summary.last_edit.max(position);
            }
            summary.flags |= if kind == KIND_EDIT { EDITED } else { REACTED };
        });

        self.flag_room(message.room, HAS_PARTS);
    }

    /// The fingerprints of a user's reactions to a message.
    pub(in crate::chat) fn own_emoji(
        &self,
        source: &mut Source<'_>,
        message: MessageId,
        user: &str,
    ) -> Vec<[u8; 8]> {
        self.row_or_empty(source, &own_key(message, user)).as_chunks().0.to_vec()
    }

    /// The name of a user who has a reaction to a message. Release 3 has not kept long names.
    pub(in crate::chat) fn reactor_name(
        &self,
        source: &mut Source<'_>,
        message: MessageId,
        stored: &[u8],
    ) -> Option<Bytes> {
        if !is_alias(stored) {
            return Some(concat(&[stored]));
        }
        let (start, rest) = self.first_rows(source, &long_name_key(message, stored), &[], 1).pop()?;
        Some(concat(&[&start, &rest]))
    }

    /// The form in which a message shows the emoji with this fingerprint.
    pub(in crate::chat) fn emoji_text(
        &self,
        source: &mut Source<'_>,
        message: MessageId,
        emoji: u64,
    ) -> Bytes {
        let row = self.row_or_empty(source, &emoji_key(message, emoji));
        let mut text = &row[..];
        EmojiCount::take(&mut text);
        concat(&[text])
    }

    /// Fetches what [`Self::set_reaction`] reads.
    #[inline(never)]
    pub(in crate::chat) fn fetch_emoji(
        &self,
        source: &mut Source<'_>,
        message: MessageId,
        user: &str,
        emoji: u64,
    ) {
        self.own_emoji(source, message, user);
        self.row(source, &emoji_key(message, emoji));
    }

    /// Adds a user's reaction with this text, or removes it, unless that is already so. `emoji` is its fingerprint.
    #[inline(never)]
    pub(in crate::chat) fn set_reaction(
        &mut self,
        message: MessageId,
        user: &str,
        emoji: u64,
        text: Option<&[u8]>,
    ) {
        let source = &mut Source::fetched();
        let life = self.life_of(message);
        let mut own = self.own_emoji(source, message, user);
        match (own.iter().position(|other| *other == emoji.to_be_bytes()), text) {
            (None, Some(_)) => own.push(emoji.to_be_bytes()),
            (Some(at), None) => drop(own.remove(at)),
            _ => return,
        }

        self.forest.rows.put(&own_key(message, user), life, own.as_flattened());
        if is_long_name(user) && self.rules().content {
            // The longest names do not fit a value, so the key ends with a name's start.
            let (start, rest) = user.as_bytes().split_at(SHORT_NAME_MAX);
            let key = concat(&[&long_name_key(message, StoredName::of(user).as_bytes()), start]);
            self.forest.rows.put(&key, life, rest);
        }

        let key = emoji_key(message, emoji);
        let row = self.row(source, &key).unwrap_or_default();
        let mut shown = &row[..];

        match EmojiCount::take(&mut shown).count.saturating_add_signed(if text.is_some() { 1 } else { -1 }) {
            0 => self.forest.rows.remove(&key),
            count => self.forest.rows.put(
                &key,
                life,
                &concat(&[&EmojiCount { count }.pack(), shown.max(text.unwrap_or_default())]),
            ),
        }

        self.flag_room(message.room, HAS_PARTS);
    }

    /// Whether the parts of an erased message still wait for their own erasure.
    pub(in crate::chat) fn erases_parts(&self, message: MessageId) -> bool {
        self.forest.rows.note(&key_of(Note::Erasing as u8, message, &[])).is_some()
    }

    /// Tells the forest the oldest op whose erasure still has such parts, and to keep their rows if their room is cut.
    pub(in crate::chat) fn defer_erasures(&mut self) {
        let mut oldest = u64::MAX;
        let mut holds = Vec::<(u32, u64)>::new();
        for (key, note) in self.forest.rows.notes(&[Note::Erasing as u8]) {
            let room = number(&self.forest, message_of(&key[1..]).room);
            let ErasingNote { op, cut: Position(cut), .. } = ErasingNote::unpack(note);
            let earlier = holds.pop_if(|hold| hold.0 == room).map_or(cut, |hold| hold.1);
            holds.push((room, cut.min(earlier)));
            oldest = oldest.min(op);
        }

        self.forest.defer_erasures((!holds.is_empty()).then_some(oldest));
        self.forest.rows.hold(holds);
    }

    /// Whether a record is such a part, and still has its content.
    pub(in crate::chat) fn hides(&self, record: &Record<'_>) -> bool {
        let waits = |id| self.erases_parts(self.entry_at(id, Seq(record.parent)));
        matches!(records::kind(record), Some(KIND_EDIT | KIND_REACTION))
            && record.state == State::Whole
            && tables::room_of(&self.forest, record.room).is_some_and(waits)
    }
}
