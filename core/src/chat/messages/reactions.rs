//! Reactions to messages.

use alloc::vec::Vec;

use super::ReadAt;
use super::merging::SHARED_REACTIONS_MAX;
use crate::chat::ids::{RoomId, Seq};
use crate::chat::tables::{self};
use crate::chat::{Chat, Refusal, Turn};
use crate::errors::ErrorCode;
use crate::store::rows::Source;
use crate::wire::chat::{Outcome, Publish};
use crate::wire::rooms::EMOJI_MAX;

/// Maximum reactions of one user to one message.
const OWN_REACTIONS_MAX: usize = 16;

/// A request to add a reaction or to withdraw it.
#[derive(Clone, Copy)]
pub(crate) struct ReactionRequest<'a> {
    pub(crate) read_at: ReadAt,
    pub(crate) emoji: &'a str,
    pub(crate) is_on: bool,
}

impl Chat {
    pub(in crate::chat) fn react(
        &mut self,
        turn: Turn,
        entry: &Publish<'_>,
        id: RoomId,
        ReactionRequest { read_at, emoji, is_on }: ReactionRequest<'_>,
        feed: &mut Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        self.writer(turn, id, entry.user)?;
        if !(1..=EMOJI_MAX).contains(&emoji.len()) {
            return Err(ErrorCode::Malformed.into());
        }

        let message = self.target(id, Seq(entry.parent), read_at)?;
        let own = self.own_reactions(&mut Source::fetched(), message, entry.user);
        if is_on == own.contains(&self.emoji_fingerprint(emoji).to_be_bytes()) {
            return Ok(self.keep_unchanged(turn, id, entry)?);
        }

        self.check_entry(turn, entry)?;
        if is_on {
            // The regions of a global room add reactions independently, so each gets a part of the limit.
            let most = tables::global(&self.forest, id)
                .map_or(OWN_REACTIONS_MAX, |it| SHARED_REACTIONS_MAX / it.roles.count());
            if own.len() >= most {
                return Err(ErrorCode::MessageLimit.into());
            }
            self.check_annotation_space(turn, entry)?;
        }

        self.store_reaction(message, entry, emoji, is_on);
        Ok(self.append(turn, entry, id, feed))
    }

    /// Fetches what [`Self::react`] reads of the message.
    pub(in crate::chat) fn fetch_reaction(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        entry: &Publish<'_>,
        emoji: &str,
    ) {
        let message = self.entry_at(id, Seq(entry.parent));
        self.summary(source, message);
        self.fetch_emoji(source, message, entry.user, self.emoji_fingerprint(emoji));
    }
}
