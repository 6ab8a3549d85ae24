//! Reactions to messages.

use alloc::borrow::Cow;
use alloc::vec::Vec;

use super::merging::SHARED_REACTIONS_MAX;
use crate::chat::rows::messages::{MessageId, REACTED, REACTED_EARLIER, Summary};
use crate::chat::rows::{Tag, key_of};
use crate::chat::tables::{self, AnnotationRow, EDITS, RoomId, Row as _, Text};
use crate::chat::{Chat, Refusal, StoredName, Turn};
use crate::errors::ErrorCode;
use crate::store::rows::{Map, Source, concat, pack, unpack};
use crate::wire::chat::{Outcome, Publish};
use crate::wire::rooms::{EMOJI_MAX, KIND_REACTION, fingerprint, plain_emoji};

/// Maximum reactions of one user to one message.
const OWN_REACTIONS_MAX: usize = 16;

/// The different emoji of a message among which the most frequent are chosen.
const RANKED_MAX: usize = 4096;

/// An emoji with its count, and whether the user who asks is among them.
pub(crate) struct Reaction {
    pub(crate) text: Text<EMOJI_MAX>,
    pub(crate) count: u32,
    pub(crate) is_own: bool,
}

impl Chat {
    pub(in crate::chat) fn react(
        &mut self,
        turn: Turn,
        entry: &Publish<'_>,
        id: RoomId,
        read_at: (u64, u64),
        (emoji, is_on): (&str, bool),
        feed: &mut Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        self.writer(turn, id, entry.user)?;
        if !(1..=EMOJI_MAX).contains(&emoji.len()) {
            return Err(ErrorCode::Malformed.into());
        }
        let (message, compared) = ((id, self.target(id, entry.parent, read_at)?), self.compared(emoji));
        let (in_table, on_disk) = (
            self.table_reactions(message, entry.user),
            self.own_emoji(&mut Source::fetched(), message, entry.user),
        );
        if is_on
            == (in_table.iter().any(|(_, other)| *other == compared)
                || on_disk.contains(&compared.to_be_bytes()))
        {
            return Ok(self.keep_unchanged(turn, id, entry)?);
        }
        self.check_entry(turn, entry)?;
        if !is_on {
            self.remove_reaction(message, entry.user, compared);
        } else if in_table.len() + on_disk.len()
            >= tables::global(&self.forest, id)
                .map_or(OWN_REACTIONS_MAX, |it| SHARED_REACTIONS_MAX / it.roles.count())
        {
            return Err(ErrorCode::MessageLimit.into());
        } else if self.has_rows() {
            self.set_reaction(message, entry.user, compared, Some(emoji.as_bytes()));
        } else {
            self.check_annotation(turn, entry)?;
            self.add_annotation(id, entry, message.1, 0, emoji.as_bytes());
        }
        if self.has_rows() {
            self.add_part(message, (KIND_REACTION, self.room_row(id).head + 1), &entry.key.0, entry.user);
        }
        Ok(self.append(turn, entry, id, feed))
    }

    /// Removes a user's reaction by its fingerprint, if they have it.
    pub(super) fn remove_reaction(&mut self, message: MessageId, user: &str, emoji: u64) {
        for (slot, _) in self.table_reactions(message, user).into_iter().filter(|(_, other)| *other == emoji)
        {
            self.annotations.remove(&mut self.forest, &mut self.quotas, slot);
            if self.has_rows() {
                self.change_summary(message, &mut |summary| summary.flags |= REACTED_EARLIER);
            }
        }
        self.set_reaction(message, user, emoji, None);
    }

    /// The fingerprint by which emoji are compared.
    fn compared(&self, emoji: &str) -> u64 {
        fingerprint(&self.plain(emoji))
    }

    fn plain<'a>(&self, emoji: &'a str) -> Cow<'a, str> {
        if self.rules().plain_emoji { plain_emoji(emoji) } else { emoji.into() }
    }

    /// The slots and fingerprints of a user's reactions to a message in the table.
    pub(in crate::chat) fn table_reactions(&self, (id, message): MessageId, user: &str) -> Vec<(u32, u64)> {
        let user = &*StoredName::of(user);
        let group = self.annotations.group(user);
        let rows = self
            .annotations
            .slots_of(id, message, (group, group))
            .map(|slot| (slot, AnnotationRow::at(&self.forest, slot)));
        rows.filter(|(_, row)| row.user.get() == user)
            .map(|(slot, row)| (slot, self.compared(row.detail.get())))
            .collect()
    }

    /// A message's `limit` most frequent reactions, in that order. Of several forms of one emoji, the last in byte order is
    /// shown.
    pub(super) fn reactions(
        &self,
        source: &mut Source<'_>,
        (message, summary): (MessageId, &Summary),
        user: &str,
        limit: usize,
    ) -> Vec<Reaction> {
        // The count, whether it is the user's own, and the text, by the plain emoji.
        let mut groups = Map::new();
        let mut add = |text: &str, count: u64, is_own: bool| {
            let key = concat(&[self.plain(text).as_bytes()]);
            let mut shown = groups.get(&key).map_or(&[][..], |group| group);
            let [sum, own] = unpack(&mut shown);
            groups.insert(
                key,
                concat(&[
                    &pack(&[sum.saturating_add(count), own | u64::from(is_own)]),
                    shown.max(text.as_bytes()),
                ]),
            );
            groups.len() < RANKED_MAX
        };
        if summary.shows(REACTED) {
            let own = self.own_emoji(source, message, user);
            source.scan(
                &self.forest,
                &key_of(Tag::Emoji as u8, message, &[]),
                &[],
                &mut |emoji, mut text| {
                    let [count] = unpack(&mut text);
                    add(
                        core::str::from_utf8(text).unwrap_or_default(),
                        count,
                        own.iter().any(|it| it == emoji),
                    )
                },
            );
        }
        let mut counted = Map::new();
        for slot in self.annotations.slots_of(message.0, message.1, (EDITS + 1, u32::MAX)) {
            let AnnotationRow { detail, user: by, .. } = AnnotationRow::at(&self.forest, slot);
            let is_new = counted
                .insert(concat(&[by.bytes(), &[0], self.plain(detail.get()).as_bytes()]), pack(&[]))
                .is_none();
            add(detail.get(), is_new.into(), by.get() == user);
        }
        let mut ranked: Vec<Reaction> = Vec::new();
        for mut text in groups.values().map(|group| &**group) {
            let [count, own] = unpack(&mut text);
            let at = ranked.partition_point(|other| u64::from(other.count) >= count);
            ranked.insert(
                at,
                Reaction {
                    text: Text::new(&text[..text.len().min(EMOJI_MAX)]),
                    count: count as u32,
                    is_own: own > 0,
                },
            );
            ranked.truncate(limit);
        }
        ranked
    }
}
