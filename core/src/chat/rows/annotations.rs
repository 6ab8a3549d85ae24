//! The edits of a message and the reactions to it, which are in the legacy table or on disk.
//!
//! While the table is being moved to disk, one message can have annotations in both places.

use alloc::borrow::Cow;
use alloc::vec::Vec;

use super::blocked_reactions::ReactionReader;
use super::messages::{EDITED, EmojiCount, REACTED, REACTED_EARLIER, Summary, part_key};
use super::packed::{Packed as _, packed};
use super::{Tag, key_of, number_of};
use crate::chat::ids::{MessageId, Position};
use crate::chat::tables::{AnnotationRow, Demand, Row as _, Text};
use crate::chat::{Chat, Turn};
use crate::errors::ErrorCode;
use crate::store::rows::{Bytes, Map, Source, concat};
use crate::wire::chat::Publish;
use crate::wire::rooms::{EMOJI_MAX, KIND_EDIT, KIND_REACTION, fingerprint, plain_emoji};

/// The different emoji of a message among which the most frequent are chosen.
const RANKED_MAX: usize = 4096;

/// An emoji with its count, and whether the user who asks is among them.
pub(crate) struct Reaction {
    pub(crate) text: Text<EMOJI_MAX>,
    pub(crate) count: u32,
    pub(crate) is_own: bool,
}

packed! {
    /// The sum of all forms of one emoji, while reactions are being ranked. The form to show follows.
    struct EmojiGroup {
        count: u64,
        is_own: bool,
    }
}

impl Chat {
    /// Checks that a message can get another edit. Only the legacy table has a limit.
    pub(in crate::chat) fn check_edit_space(
        &self,
        turn: Turn,
        entry: &Publish<'_>,
        message: MessageId,
    ) -> Result<(), ErrorCode> {
        if !self.has_rows() {
            self.legacy.annotations.check_edit_count(message, &self.limits)?;
        }
        self.check_annotation_space(turn, entry)
    }

    /// Checks that the author of an entry can add an edit or a reaction. Only the legacy table has a limit.
    pub(in crate::chat) fn check_annotation_space(
        &self,
        turn: Turn,
        entry: &Publish<'_>,
    ) -> Result<(), ErrorCode> {
        if self.has_rows() {
            return Ok(());
        }
        let demand = Demand { context: turn.context, tenant: entry.tenant, user: entry.user, rows: 1 };
        self.legacy.annotations.check_space(&self.forest, &self.quotas, demand)
    }

    /// Stores the edit that will be the room's next entry.
    pub(in crate::chat) fn store_edit(&mut self, message: MessageId, entry: &Publish<'_>) {
        let position = self.next_entry(message.room).position;
        if self.has_rows() {
            self.add_part(message, KIND_EDIT, position, &entry.key.0, entry.user);
        } else {
            self.legacy.annotations.add(
                &mut self.forest,
                &mut self.quotas,
                entry,
                message,
                position,
                &entry.key.0,
            );
        }
    }

    pub(in crate::chat) fn remove_edit(&mut self, message: MessageId, position: Position) {
        let is_it = |slot: &u32| AnnotationRow::at(&self.forest, *slot).edit == position.0;
        let slot = self.legacy.annotations.edit_slots(message).find(is_it);
        if let Some(slot) = slot {
            self.legacy.annotations.remove(&mut self.forest, &mut self.quotas, slot);
        }

        self.forest.rows.remove(&part_key(message, KIND_EDIT, position));
        self.change_summary(message, &mut |summary| summary.last_edit = Position::NONE);
    }

    /// The position of a message's latest edit that is not erased.
    pub(in crate::chat) fn latest_edit(
        &self,
        source: &mut Source<'_>,
        message: MessageId,
        summary: &Summary,
    ) -> Option<Position> {
        if summary.shows(EDITED) && self.is_global(message.room) {
            return self.winning_edit(source, message).map(|(_, position)| position);
        }

        let mut latest = summary.shows(EDITED).then_some(summary.last_edit);
        if latest.take_if(|position| *position == Position::NONE).is_some() {
            let prefix = key_of(Tag::Part as u8, message, &[KIND_EDIT]);
            source.scan(&self.forest, &prefix, &[], &mut |key, _| {
                latest = Some(Position(!number_of(key)));
                false
            });
        }

        let slots = self.legacy.annotations.edit_slots(message);
        latest.max(slots.map(|slot| Position(AnnotationRow::at(&self.forest, slot).edit.get())).max())
    }

    /// The fingerprint by which emoji are compared.
    pub(in crate::chat) fn emoji_fingerprint(&self, emoji: &str) -> u64 {
        fingerprint(&self.comparable_emoji(emoji))
    }

    fn comparable_emoji<'a>(&self, emoji: &'a str) -> Cow<'a, str> {
        if self.rules().plain_emoji { plain_emoji(emoji) } else { emoji.into() }
    }

    /// The fingerprints of a user's reactions to a message, in big-endian order.
    pub(in crate::chat) fn own_reactions(
        &self,
        source: &mut Source<'_>,
        message: MessageId,
        user: &str,
    ) -> Vec<[u8; 8]> {
        let mut own = self.own_emoji(source, message, user);
        for slot in self.legacy.annotations.own_slots(&self.forest, message, user) {
            own.push(self.table_emoji(slot).to_be_bytes());
        }
        own
    }

    /// The fingerprint of the reaction in a slot of the legacy table.
    pub(in crate::chat) fn table_emoji(&self, slot: u32) -> u64 {
        self.emoji_fingerprint(AnnotationRow::at(&self.forest, slot).detail.get())
    }

    /// Stores the reaction, or its withdrawal, that will be the room's next entry.
    pub(in crate::chat) fn store_reaction(
        &mut self,
        message: MessageId,
        entry: &Publish<'_>,
        emoji: &str,
        is_on: bool,
    ) {
        let fingerprint = self.emoji_fingerprint(emoji);
        if !is_on {
            self.remove_reaction(message, entry.user, fingerprint);
        } else if self.has_rows() {
            self.set_reaction(message, entry.user, fingerprint, Some(emoji.as_bytes()));
        } else {
            self.legacy.annotations.add(
                &mut self.forest,
                &mut self.quotas,
                entry,
                message,
                Position::NONE,
                emoji.as_bytes(),
            );
        }

        // A withdrawal's entry has the emoji too, so the message's erasure must find it.
        if self.has_rows() {
            let position = self.next_entry(message.room).position;
            self.add_part(message, KIND_REACTION, position, &entry.key.0, entry.user);
        }
    }

    /// Removes a user's reaction by its fingerprint, if they have it.
    pub(in crate::chat) fn remove_reaction(&mut self, message: MessageId, user: &str, emoji: u64) {
        for slot in self.legacy.annotations.own_slots(&self.forest, message, user) {
            if self.table_emoji(slot) != emoji {
                continue;
            }
            self.legacy.annotations.remove(&mut self.forest, &mut self.quotas, slot);
            if self.has_rows() {
                self.change_summary(message, &mut |summary| summary.flags |= REACTED_EARLIER);
            }
        }

        self.set_reaction(message, user, emoji, None);
    }

    /// The flags of a message's summary, as they will be once its reactions have moved to disk.
    pub(in crate::chat) fn message_flags(&self, source: &mut Source<'_>, message: MessageId) -> u64 {
        let in_table = self.has_rows() && self.legacy.annotations.reaction_slots(message).next().is_some();
        self.summary(source, message).flags | if in_table { REACTED_EARLIER } else { 0 }
    }

    /// A message's `limit` most frequent reactions, in that order. Of several forms of one emoji, the last in byte order is
    /// shown.
    pub(in crate::chat) fn reactions(
        &self,
        source: &mut Source<'_>,
        message: MessageId,
        summary: &Summary,
        reader: &mut ReactionReader<'_>,
        limit: usize,
    ) -> Vec<Reaction> {
        let user = reader.user;
        // A map of bytes shares its code with the rows, which keeps the binary small.
        let mut groups = Map::new();
        let mut add = |text: &str, count: u64, is_own: bool| {
            let key = concat(&[self.comparable_emoji(text).as_bytes()]);
            let mut shown = groups.get(&key).map_or(&[][..], |group| group);
            let old = EmojiGroup::take(&mut shown);
            let new = EmojiGroup { count: old.count.saturating_add(count), is_own: old.is_own || is_own };
            groups.insert(key, concat(&[&new.pack(), shown.max(text.as_bytes())]));
            groups.len() < RANKED_MAX
        };

        if summary.shows(REACTED) {
            let own = self.own_emoji(source, message, user);
            let blocked = reader.blocked_names(self, source, message);
            let hidden = self.count_reactions_of(source, message, blocked);
            let prefix = key_of(Tag::Emoji as u8, message, &[]);
            source.scan(&self.forest, &prefix, &[], &mut |emoji, mut text| {
                let EmojiCount { count } = EmojiCount::take(&mut text);
                let count = count.saturating_sub(hidden.get(emoji).map_or(0, |count| number_of(count)));
                let is_own = own.iter().any(|it| it == emoji);
                count == 0 || add(core::str::from_utf8(text).unwrap_or_default(), count, is_own)
            });
        }

        // Release 2 let a user add several forms of one emoji, which count once.
        let mut counted = Map::new();
        for slot in self.legacy.annotations.reaction_slots(message) {
            let AnnotationRow { detail, user: by, .. } = AnnotationRow::at(&self.forest, slot);
            if reader.blocked_names(self, source, message).contains_key(by.bytes()) {
                continue;
            }

            let key = concat(&[by.bytes(), &[0], self.comparable_emoji(detail.get()).as_bytes()]);
            let is_new = counted.insert(key, Bytes::new()).is_none();
            add(detail.get(), is_new.into(), by.get() == user);
        }

        most_frequent(&groups, limit)
    }
}

/// Ranks the [`EmojiGroup`]s in a map.
fn most_frequent(groups: &Map, limit: usize) -> Vec<Reaction> {
    let mut ranked: Vec<Reaction> = Vec::new();
    for mut text in groups.values().map(|group| &**group) {
        let EmojiGroup { count, is_own } = EmojiGroup::take(&mut text);
        let text = Text::new(&text[..text.len().min(EMOJI_MAX)]);
        let at = ranked.partition_point(|other| u64::from(other.count) >= count);
        ranked.insert(at, Reaction { text, count: count as u32, is_own });
        ranked.truncate(limit);
    }
    ranked
}
