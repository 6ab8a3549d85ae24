//! Reactions to messages.

use alloc::borrow::Cow;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::chat::tables::{AnnotationRow, EDITS, REACTION, RoomId, Row as _};
use crate::chat::{Chat, Refusal, StoredName, Turn};
use crate::errors::ErrorCode;
use crate::wire::chat::{Outcome, Publish};
use crate::wire::rooms::{EMOJI_MAX, STRICT_RELEASE, plain_emoji};

/// Maximum reactions of one user to one message.
const OWN_REACTIONS_MAX: usize = 16;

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
        let (message, plain) = (self.target(id, entry.parent, read_at)?, self.compared(emoji));
        let own = self.own_reactions(id, message, entry.user);
        let same: Vec<u32> = own.iter().filter(|(_, other)| *other == plain).map(|(slot, _)| *slot).collect();
        let is_at_limit = own.len() >= OWN_REACTIONS_MAX;
        if same.is_empty() != is_on {
            return Ok(self.keep_unchanged(turn, id, entry)?);
        }
        self.check_entry(turn, entry)?;
        let position = self.room_row(id).head + 1;
        if is_on {
            if is_at_limit {
                return Err(ErrorCode::MessageLimit.into());
            }
            self.check_annotation(turn, entry)?;
            let place = if turn.is_strict() { REACTION | position } else { 0 };
            self.add_annotation(id, entry, message, place, emoji.as_bytes());
        }
        same.into_iter().for_each(|slot| self.end_reaction(turn, slot, position));
        Ok(self.append(turn, entry, id, feed))
    }

    /// The form in which emoji are compared.
    fn compared<'a>(&self, emoji: &'a str) -> Cow<'a, str> {
        if self.release >= STRICT_RELEASE { plain_emoji(emoji) } else { emoji.into() }
    }

    /// The slots of a user's reactions to a message, with their emoji as they are compared.
    pub(super) fn own_reactions(&self, id: RoomId, message: u64, user: &str) -> Vec<(u32, Cow<'_, str>)> {
        let user = &*StoredName::of(user);
        let group = self.annotations.group(user);
        let slots = self.annotations.slots_of(id, message, (group, group));
        let rows = slots.map(|slot| (slot, AnnotationRow::at(&self.forest, slot)));
        rows.filter(|(_, row)| row.user.get() == user)
            .map(|(slot, row)| (slot, self.compared(row.detail.get())))
            .collect()
    }

    /// A message's reactions with their counts and whether `user` is among them, the most frequent first. Of several
    /// forms of one emoji, the last in byte order is shown.
    pub(super) fn reactions(&self, id: RoomId, message: u64, user: &str) -> Vec<(&str, u32, bool)> {
        let user = &*StoredName::of(user);
        let mut groups: BTreeMap<Cow<'_, str>, (&str, BTreeSet<&[u8]>)> = BTreeMap::new();
        for slot in self.annotations.slots_of(id, message, (EDITS + 1, u32::MAX)) {
            let row = AnnotationRow::at(&self.forest, slot);
            let (shown, users) = groups.entry(self.compared(row.detail.get())).or_default();
            *shown = row.detail.get().max(shown);
            users.insert(row.user.bytes());
        }
        let counted =
            groups.into_values().map(|(emoji, by)| (emoji, by.len() as u32, by.contains(user.as_bytes())));
        let mut all: Vec<_> = counted.collect();
        all.sort_by_key(|(_, count, _)| core::cmp::Reverse(*count));
        all
    }
}
