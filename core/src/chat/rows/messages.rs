//! The rows of a message: its summary, its replies, and its *parts*, which are its edits and reactions.

use alloc::vec::Vec;

use super::{ANNOTATIONS, Note, THREADS, Tag, key_of, number_of, place_of};
use crate::chat::tables::{self, HAS_PARTS, HAS_THREADS, RoomId, number, records};
use crate::chat::{Chat, StoredName};
use crate::store::history::record::{Record, State};
use crate::store::rows::{Bytes, Life, Owner, Source, concat, pack, unpack};
use crate::wire::rooms::{KIND_EDIT, KIND_REACTION};

/// A room's slot and a message's position.
pub(crate) type MessageId = (RoomId, u64);

/// The kind of part that lists one user's reactions. Edits and reactions have the kind of their entry.
const OWN: u8 = 0;

/// The flags of a [`Summary`].
pub(crate) const ERASED: u64 = 1;
pub(crate) const EDITED: u64 = 2;
pub(crate) const REACTED: u64 = 4;
/// It has had reactions before release 3. Only history knows their positions.
pub(crate) const REACTED_EARLIER: u64 = 8;
pub(crate) const MENTIONS: u64 = 16;
pub(crate) const ATTACHED: u64 = 32;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Summary {
    pub(crate) flags: u64,
    /// The position of its latest edit. Zero if the parts must be asked.
    pub(crate) last_edit: u64,
    /// Of a thread that has no lane, including the replies that retention has removed.
    pub(crate) replies: u64,
    pub(crate) last_reply: u64,
}

impl Summary {
    fn decode(mut value: &[u8]) -> Self {
        let [flags, last_edit, replies, last_reply] = unpack(&mut value);
        Self { flags, last_edit, replies, last_reply }
    }

    /// Whether it has parts of one of these kinds to show.
    pub(crate) fn shows(&self, flags: u64) -> bool {
        self.flags & flags != 0 && self.flags & ERASED == 0
    }
}

/// The key of an edit or a reaction. The latest is the first.
pub(crate) fn part_key(message: MessageId, kind: u8, position: u64) -> Bytes {
    key_of(Tag::Part as u8, message, &concat(&[&[kind], &(!position).to_be_bytes()]))
}

/// The position of a part's entry, from its key after the message.
pub(crate) fn part_position(key: &[u8]) -> Option<u64> {
    key.split_first()
        .filter(|(kind, _)| matches!(**kind, KIND_EDIT | KIND_REACTION))
        .map(|(_, position)| !number_of(position))
}

fn own_key(message: MessageId, user: &str) -> Bytes {
    key_of(Tag::Part as u8, message, &concat(&[&[OWN], StoredName::of(user).as_bytes()]))
}

pub(crate) fn emoji_key(message: MessageId, emoji: u64) -> Bytes {
    key_of(Tag::Emoji as u8, message, &emoji.to_be_bytes())
}

impl Chat {
    /// The life of a row that ends when retention removes an entry.
    pub(in crate::chat) fn life_of(&self, (id, position): MessageId) -> Life {
        Life::of(Owner::Entry(number(&self.forest, id), position))
    }

    #[inline(never)]
    pub(in crate::chat) fn summary(&self, source: &mut Source<'_>, message: MessageId) -> Summary {
        let row = self.has_rows().then(|| self.row(source, &key_of(Tag::Message as u8, message, &[])));
        Summary::decode(&row.flatten().unwrap_or_default())
    }

    /// The summary of a message that the current command has added. No block can have it.
    pub(in crate::chat) fn new_summary(&self, message: MessageId) -> Summary {
        let row = Source::fetched().get(&self.forest, &key_of(Tag::Message as u8, message, &[]));
        Summary::decode(&row.unwrap_or_default())
    }

    /// The summaries of a room's messages from one position to another, in order.
    pub(in crate::chat) fn summaries(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        (first, last): (u64, u64),
    ) -> Vec<(u64, Summary)> {
        let (prefix, mut found) = (concat(&[&[Tag::Message as u8], &id.to_be_bytes()]), Vec::new());
        source.scan(&self.forest, &prefix, &first.to_be_bytes(), &mut |position, value| {
            found.push((number_of(position), Summary::decode(value)));
            number_of(position) < last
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
        let Summary { flags, last_edit, replies, last_reply } = summary;
        let life = self.life_of((message.0, self.room_row(message.0).head + 1));
        self.forest.rows.put(
            &key_of(Tag::Message as u8, message, &[]),
            life,
            &pack(&[flags, last_edit, replies, last_reply]),
        );
    }

    /// Numbers the reply at a position.
    pub(in crate::chat) fn add_reply_row(&mut self, parent: MessageId, position: u64) -> u64 {
        let mut number = 0;
        self.change_summary(parent, &mut |summary| {
            number = summary.replies + 1;
            (summary.replies, summary.last_reply) = (number, position);
        });
        let life =
            Life { class: if number == 1 { THREADS } else { 0 }, ..self.life_of((parent.0, position)) };
        self.forest.rows.put(
            &key_of(Tag::Reply as u8, parent, &number.to_be_bytes()),
            life,
            &pack(&[position]),
        );
        self.flag_room(parent.0, HAS_THREADS);
        number
    }

    /// The position of a reply by its number, or zero if retention has removed it.
    pub(in crate::chat) fn reply_position(
        &self,
        source: &mut Source<'_>,
        parent: MessageId,
        number: u64,
    ) -> u64 {
        let row = self.row(source, &key_of(Tag::Reply as u8, parent, &number.to_be_bytes()));
        unpack::<1>(&mut &row.unwrap_or_default()[..])[0]
    }

    /// Lists an edit or a reaction with its idempotency key and its author, so that its message's erasure finds it.
    #[inline(never)]
    pub(in crate::chat) fn add_part(
        &mut self,
        message: MessageId,
        (kind, position): (u8, u64),
        key: &[u8],
        author: &str,
    ) {
        let life = Life { class: ANNOTATIONS, ..self.life_of((message.0, position)) };
        self.forest.rows.put(
            &part_key(message, kind, position),
            life,
            &concat(&[key, StoredName::of(author).as_bytes()]),
        );
        let is_latest = position > self.room_row(message.0).head;
        self.change_summary(message, &mut |summary| {
            if kind == KIND_EDIT && (is_latest || summary.last_edit > 0 || summary.flags & EDITED == 0) {
                summary.last_edit = summary.last_edit.max(position);
            }
            summary.flags |= if kind == KIND_EDIT { EDITED } else { REACTED };
        });
        self.flag_room(message.0, HAS_PARTS);
    }

    /// The fingerprints of a user's reactions to a message.
    pub(in crate::chat) fn own_emoji(
        &self,
        source: &mut Source<'_>,
        message: MessageId,
        user: &str,
    ) -> Vec<[u8; 8]> {
        let row = self.has_rows().then(|| self.row(source, &own_key(message, user)));
        row.flatten().unwrap_or_default().as_chunks().0.to_vec()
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
        let (source, life) = (&mut Source::fetched(), self.life_of(message));
        let mut own = self.own_emoji(source, message, user);
        match (own.iter().position(|other| *other == emoji.to_be_bytes()), text) {
            (None, Some(_)) => own.push(emoji.to_be_bytes()),
            (Some(at), None) => drop(own.remove(at)),
            _ => return,
        }
        self.forest.rows.put(&own_key(message, user), life, own.as_flattened());
        let key = emoji_key(message, emoji);
        let row = self.row(source, &key).unwrap_or_default();
        let mut shown = &row[..];
        match unpack::<1>(&mut shown)[0].saturating_add_signed(if text.is_some() { 1 } else { -1 }) {
            0 => self.forest.rows.remove(&key),
            count => self.forest.rows.put(
                &key,
                life,
                &concat(&[&pack(&[count]), shown.max(text.unwrap_or_default())]),
            ),
        }
        self.flag_room(message.0, HAS_PARTS);
    }

    /// Whether the parts of an erased message still wait for their own erasure.
    pub(in crate::chat) fn erases_parts(&self, message: MessageId) -> bool {
        self.forest.rows.note(&key_of(Note::Erasing as u8, message, &[])).is_some()
    }

    /// Tells the forest the oldest op whose erasure still has such parts, and to keep their rows if their room is cut.
    pub(in crate::chat) fn defer_erasures(&mut self) {
        let (mut oldest, mut holds) = (u64::MAX, Vec::<(u32, u64)>::new());
        for (key, mut note) in self.forest.rows.notes(&[Note::Erasing as u8]) {
            let (room, [op, cut]) = (number(&self.forest, place_of(&key[1..]).0), unpack(&mut note));
            let earlier = holds.pop_if(|hold| hold.0 == room).map_or(cut, |hold| hold.1);
            holds.push((room, cut.min(earlier)));
            oldest = oldest.min(op);
        }
        self.forest.defer_erasures((!holds.is_empty()).then_some(oldest));
        self.forest.rows.hold(holds);
    }

    /// Whether a record is such a part, and still has its content.
    pub(in crate::chat) fn hides(&self, record: &Record<'_>) -> bool {
        let waits = |id| self.erases_parts((id, self.base(id).saturating_add(record.parent)));
        matches!(records::kind(record), Some(KIND_EDIT | KIND_REACTION))
            && record.state == State::Whole
            && tables::room_of(&self.forest, record.room).is_some_and(waits)
    }
}
