//! The rows that the commands of a global room read.

use zerocopy::IntoBytes as _;

use crate::chat::global::{Arrival, mention_list};
use crate::chat::rows::global::{ended_key, latest_key, ranked_key};
use crate::chat::rows::messages::{MessageId, emoji_key};
use crate::chat::state::Chat;
use crate::chat::tables::RoomId;
use crate::store::rows::Source;
use crate::wire::chat::Command;
use crate::wire::global::{Batch, Field, IS_UNANNOUNCED, Item};
use crate::wire::rooms::{Action, KIND_EDIT, KIND_REACTION, KIND_ROOM, Subject};

/// The latest edits of a message that are fetched, because earlier commands of the entry may erase some.
const EDITS_FETCHED: usize = 16;

impl Chat {
    /// The entry that a client's command names.
    #[cold]
    pub(super) fn fetch_named(&self, source: &mut Source<'_>, id: RoomId, action: &Action<'_>) {
        let seq = match action.carrier() {
            Command::Publish(entry) if entry.parent > 0 => entry.parent,
            Command::Erase(erase) => erase.seq,
            _ => return,
        };
        self.fetch_target(source, (id, seq.saturating_add(self.base(id))));
    }

    /// An entry, and all that its erasure would change.
    #[inline(never)]
    fn fetch_target(&self, source: &mut Source<'_>, entry: MessageId) {
        self.summary(source, entry);
        let (id, Some(trace)) = (entry.0, self.trace(source, entry)) else { return };
        self.is_of_erased(source, id, &trace);
        if trace.kind == KIND_REACTION {
            let emoji = self.emoji_of(source, entry);
            self.fetch_reaction(source, (id, trace.parent), trace.author(), emoji);
        }
        if trace.kind == KIND_ROOM {
            self.text_setters(source, id);
        }
    }

    #[inline(never)]
    fn fetch_reaction(&self, source: &mut Source<'_>, message: MessageId, user: &str, emoji: u64) {
        self.setter_of(source, &latest_key(message, user, emoji));
        self.own_emoji(source, message, user);
        self.row(source, &emoji_key(message, emoji));
    }

    /// Returns whether an item may name an entry that is yet to be added, whose rows are in no block.
    #[cold]
    pub(super) fn fetch_import(
        &self,
        source: &mut Source<'_>,
        (id, subject): (Option<RoomId>, Subject<'_>),
        batch: &[u8],
    ) -> bool {
        let Ok(batch) = Batch::decode(batch) else { return false };
        self.row(source, &ended_key(subject.tenant, subject.room, batch.head.after.room.as_bytes()));
        let (id, mut names_new) = (id.filter(|id| self.is_global(*id)), false);
        if let Some(id) = id {
            self.disk_census(source, id);
            self.text_setters(source, id);
        }
        for item in batch.items() {
            let target = id.and_then(|id| self.fetch_item(source, id, &item));
            names_new |= target.is_none() && (item.head.target.stamp() > 0 || item.has(IS_UNANNOUNCED));
            let list = mention_list(&item);
            if !list.is_empty() || item.head.kind == KIND_EDIT {
                let parent = id.zip(target).map_or(0, |(id, position)| position - self.base(id));
                self.fetch_mentions(source, &Arrival::new(subject, &item).action(parent), &list);
            }
        }
        names_new
    }

    /// Returns the position of the item's target.
    fn fetch_item(&self, source: &mut Source<'_>, id: RoomId, item: &Item<'_>) -> Option<u64> {
        if let Some(own) = self.position_of(source, id, item.id()).filter(|_| item.has(IS_UNANNOUNCED)) {
            self.fetch_target(source, (id, own));
        }
        self.last_of_run(source, id, item.id());
        self.has_tombstone(source, id, item.id());
        self.fetch_member(source, id, item.author);
        let target = self.position_of(source, id, item.head.target);
        for fact in item.facts() {
            match (fact.field, target) {
                (Field::Reaction, Some(message)) => {
                    self.fetch_reaction(source, (id, message), item.author, fact.number);
                }
                (Field::Reaction | Field::Mention, _) => {}
                _ => drop(self.setter_of(source, &self.version_key(id, &fact))),
            }
            if !fact.user().is_empty() {
                self.fetch_member(source, id, fact.text);
                self.personal(source, id, fact.text);
            }
        }
        self.fetch_target(source, (id, target?));
        if item.head.kind == KIND_EDIT {
            self.setter_of(source, &latest_key((id, target?), "", 0));
            source.cover(&self.forest, &ranked_key((id, target?), None), &[], EDITS_FETCHED);
        }
        target
    }
}
