//! Reactions to messages.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::chat::tables::{AnnotationRow, EDITS, RoomId, Row as _};
use crate::chat::{Chat, Refusal, Turn};
use crate::errors::ErrorCode;
use crate::wire::chat::{Outcome, Publish};
use crate::wire::rooms::EMOJI_MAX;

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
        let (message, annotations) = (self.target(id, entry.parent, read_at)?, &self.annotations);
        let (group, row) =
            (annotations.group(entry.user), |slot: &u32| AnnotationRow::at(&self.forest, *slot));
        let own = annotations.slots_of(id, message, (group, group));
        let own: Vec<u32> = own.filter(|slot| row(slot).user.get() == entry.user).collect();
        let existing = own.iter().copied().find(|slot| row(slot).detail.get() == emoji);
        if existing.is_some() == is_on {
            return Ok(self.unchanged(turn, id));
        }
        self.check_entry(turn, entry)?;
        match existing {
            Some(slot) => self.annotations.remove(&mut self.forest, &mut self.quotas, slot),
            None if own.len() >= OWN_REACTIONS_MAX => return Err(ErrorCode::MessageLimit.into()),
            None => {
                self.check_annotation(turn, entry)?;
                self.add_annotation(id, entry, message, 0, emoji.as_bytes());
            }
        }
        Ok(self.append(turn, entry, id, feed))
    }

    /// A message's reactions with their counts and whether `user` is among them, the most frequent first.
    pub(super) fn reactions(&self, id: RoomId, message: u64, user: &str) -> Vec<(&str, u32, bool)> {
        let mut counts: BTreeMap<&str, (u32, bool)> = BTreeMap::new();
        for slot in self.annotations.slots_of(id, message, (EDITS + 1, u32::MAX)) {
            let row = AnnotationRow::at(&self.forest, slot);
            let (count, is_own) = counts.entry(row.detail.get()).or_default();
            (*count, *is_own) = (*count + 1, *is_own || row.user.bytes() == user.as_bytes());
        }
        let mut all: Vec<_> =
            counts.into_iter().map(|(emoji, (count, is_own))| (emoji, count, is_own)).collect();
        all.sort_by_key(|(_, count, _)| core::cmp::Reverse(*count));
        all
    }
}
