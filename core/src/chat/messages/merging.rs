//! Reactions and erasures in a global room.
//!
//! Invariant: their result depends only on the set of entries, and not on the order in which those arrive.

use zerocopy::IntoBytes as _;

use super::erase::has_parts;
use crate::chat::ids::{MessageId, Position, RoomId, Seq};
use crate::chat::rows::global::{Trace, latest_key, ranked_key};
use crate::chat::rows::messages::{ERASED, part_key};
use crate::chat::state::{Chat, Turn};
use crate::chat::tables::RoomText;
use crate::errors::ErrorCode;
use crate::store::rows::Source;
use crate::wire::chat::{Command, KIND_MESSAGE, Publish};
use crate::wire::global::{EntryId, Fact, Field};
use crate::wire::rooms::{Action, Change, KIND_EDIT, KIND_REACTION, KIND_ROOM};

/// The reactions of one user to one message that all regions may add together, and those that fit their row. Only a region
/// that has lost entries can exceed its part.
pub(super) const SHARED_REACTIONS_MAX: usize = 24;
const STORED_REACTIONS_MAX: usize = 29;

impl Chat {
    /// Applies a reaction if it is the last of its user and emoji. Returns whether that has changed the message.
    pub(in crate::chat) fn merge_reaction(
        &mut self,
        message: MessageId,
        user: &str,
        entry: EntryId,
        fact: &Fact<'_>,
    ) -> bool {
        let source = &mut Source::fetched();
        if entry < self.setter_of(source, &latest_key(message, user, fact.number)) {
            return false;
        }

        self.note_latest(message, user, entry, fact.number);
        let own = self.own_emoji(source, message, user);
        let is_on = fact.code > 0 && !fact.text.is_empty();
        let changes =
            is_on != own.contains(&fact.number.to_be_bytes()) && (!is_on || own.len() < STORED_REACTIONS_MAX);

        if changes {
            self.set_reaction(message, user, fact.number, is_on.then_some(fact.text.as_bytes()));
        }
        changes
    }

    /// Notes the last reaction of a user with an emoji or, without either, the last edit, which gives the mentions.
    pub(in crate::chat) fn note_latest(
        &mut self,
        message: MessageId,
        user: &str,
        entry: EntryId,
        emoji: u64,
    ) {
        let life = self.life_of(message);
        self.forest.rows.put(&latest_key(message, user, emoji), life, entry.as_bytes());
    }

    /// Whether an entry's content is gone, also if it went with its message.
    pub(in crate::chat) fn has_lost_content(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        trace: &Trace,
    ) -> bool {
        trace.was_erased || trace.is_announced || self.is_of_erased(source, id, trace)
    }

    pub(in crate::chat) fn is_of_erased(&self, source: &mut Source<'_>, id: RoomId, trace: &Trace) -> bool {
        trace.is_part() && self.summary(source, id.at(trace.parent)).flags & ERASED != 0
    }

    /// Erases an entry that a user has erased in another region.
    pub(in crate::chat) fn erase_merged(
        &mut self,
        turn: Turn,
        entry: MessageId,
        trace: &Trace,
        user: &str,
    ) -> Result<(), ErrorCode> {
        let flags = self.summary(&mut Source::fetched(), entry).flags;
        self.reserve_erasure(entry, user, has_parts(flags))?;
        if trace.kind == KIND_MESSAGE {
            self.erase_rows(turn, entry, flags, has_parts(flags));
            if trace.parent != Position::NONE && flags & ERASED == 0 {
                self.uncount_reply(entry.room.at(trace.parent));
            }
        } else {
            self.mark_erased(entry);
        }
        self.retract(entry);
        self.erase_key(entry, trace.author(), trace.key);
        Ok(())
    }

    /// Removes the edit, reaction, title or `meta` that an erased entry has set, unless a later entry has replaced it.
    #[cold]
    pub(super) fn retract(&mut self, entry: MessageId) {
        let source = &mut Source::fetched();
        let MessageId { room: id, position } = entry;
        let Some(trace) = self.trace(source, entry) else { return };

        let message = id.at(trace.parent);
        match trace.kind {
            KIND_EDIT => {
                self.forest.rows.remove(&part_key(message, KIND_EDIT, position));
                self.forest.rows.remove(&ranked_key(message, Some(trace.id)));
            }
            KIND_REACTION => {
                let emoji = self.emoji_of(source, entry);
                if self.setter_of(source, &latest_key(message, trace.author(), emoji)) == trace.id {
                    self.set_reaction(message, trace.author(), emoji, None);
                }
                self.forest.rows.drop_removed_text();
            }
            KIND_ROOM => _ = self.retract_texts(id, trace.id),
            _ => {}
        }
    }

    /// The entries that have set a room's title and `meta`.
    pub(in crate::chat) fn text_setters(&self, source: &mut Source<'_>, id: RoomId) -> [EntryId; 2] {
        [Field::Title, Field::Meta]
            .map(|field| self.setter_of(source, &self.version_key(id, &Fact::of(field, 0))))
    }

    /// Clears the title and `meta` that an entry has set. They outlive it, so it may have expired. Returns whether there
    /// was any such text.
    pub(in crate::chat) fn retract_texts(&mut self, id: RoomId, entry: EntryId) -> bool {
        if !self.details(id).has_settings() {
            return false;
        }

        let is_its = self.text_setters(&mut Source::fetched(), id).map(|setter| setter == entry);
        let had_text =
            RoomText::ALL.into_iter().any(|field| is_its[field as usize] && self.has_room_text(id, field));
        if is_its.contains(&true) {
            self.put_room_texts(id, is_its.map(|clears| clears.then_some("")));
        }
        had_text
    }

    /// Fetches the entry, the role or the room's ids that a client's command names.
    #[cold]
    pub(in crate::chat) fn fetch_named(&self, source: &mut Source<'_>, id: RoomId, action: &Action<'_>) {
        match *action {
            Action::Entry(_, Change::Member { user, .. })
            | Action::Entry(Publish { user, .. }, Change::Depart) => {
                self.rank_of_role(source, id, user);
            }
            Action::Delete(..) => drop(self.identity(source, id)),
            _ => {}
        }

        let seq = match action.carrier() {
            Command::Publish(entry) if entry.parent > 0 => entry.parent,
            Command::Erase(erase) => erase.seq,
            _ => return,
        };
        self.fetch_target(source, self.entry_at(id, Seq(seq)));
    }

    /// Fetches an entry, and all that its erasure would change.
    pub(in crate::chat) fn fetch_target(&self, source: &mut Source<'_>, entry: MessageId) {
        self.summary(source, entry);
        let Some(trace) = self.trace(source, entry) else { return };

        let id = entry.room;
        if trace.is_part() || trace.parent != Position::NONE {
            self.summary(source, id.at(trace.parent));
        }
        if trace.kind == KIND_REACTION {
            let emoji = self.emoji_of(source, entry);
            self.fetch_merged_reaction(source, id.at(trace.parent), trace.author(), emoji);
        }

        if trace.kind == KIND_ROOM {
            self.text_setters(source, id);
        }
    }

    pub(in crate::chat) fn fetch_merged_reaction(
        &self,
        source: &mut Source<'_>,
        message: MessageId,
        user: &str,
        emoji: u64,
    ) {
        self.setter_of(source, &latest_key(message, user, emoji));
        self.fetch_emoji(source, message, user, emoji);
    }
}
