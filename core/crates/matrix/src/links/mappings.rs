//! The map between a room's entries and Matrix events, and the list of events that have been handled.
//!
//! Invariant: a mapping is stored by whichever task first learns of it, and is never replaced by another for the same entry.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::Context;
use crate::chat::{MESSAGE, REACTION};
use crate::keys::digest;
use crate::matrix::event::Event;
use crate::owed::users;
use crate::store::{Table, number_of, ordered};
use crate::text::plain_emoji;

/// For how long a handled event is recognized, in milliseconds. One with a mapping is recognized for as long as that stays.
pub(crate) const SEEN_FOR: u64 = 30 * 24 * 3_600_000;
/// The most rows that one call removes.
pub(crate) const BATCH: usize = 500;
/// The digits of a chain value that a mapping keeps.
const CHAIN_DIGITS: usize = 16;
pub(crate) const SEEN: &str = "seen";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mapping {
    pub(crate) event: String,
    /// An index into the link's Matrix rooms.
    pub(crate) room: usize,
    /// The event's.
    pub(crate) sender: String,
    /// The entry's author. It is stored only if the bot has sent the event for them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) author: Option<String>,
    /// The entry's, as are the next two.
    pub(crate) kind: u8,
    pub(crate) parent: u64,
    pub(crate) chain: String,
    /// When it was written, in Unix milliseconds. Mappings of earlier releases lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) time: Option<u64>,
    /// The root of the Matrix thread that a message is in.
    pub(crate) thread: Option<String>,
    /// For a reaction, from [`reaction_of`].
    pub(crate) reaction: u64,
    pub(crate) is_redacted: bool,
    /// An event for each further file of a message. It is empty for one that is in flight, or was refused.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) further: Vec<String>,
}

impl Mapping {
    pub(crate) fn events(&self) -> impl Iterator<Item = &String> {
        [&self.event].into_iter().chain(&self.further).filter(|it| !it.is_empty())
    }

    pub(crate) fn has_chain(&self, chain: &str) -> bool {
        chain.starts_with(&self.chain)
    }
}

/// A user's reaction with one emoji, without its text.
pub(crate) fn reaction_of(user: &str, emoji: &str) -> u64 {
    digest(&[user, &plain_emoji(emoji)])
}

fn pair(parent: u64, other: u64) -> String {
    format!("{}/{}", ordered(parent), ordered(other))
}

impl Context {
    fn entries(&self) -> Table<'_, Mapping> {
        self.table("entries")
    }

    pub(crate) fn mapping(&self, seq: u64) -> Option<Mapping> {
        self.entries().get(&ordered(seq))
    }

    pub(crate) fn last_mapping(&self) -> Option<(u64, Mapping)> {
        self.entries().last().map(|(key, mapping)| (number_of(&key), mapping))
    }

    pub(crate) fn mapping_before(&self, seq: u64) -> Option<(u64, Mapping)> {
        self.entries().last_before(&ordered(seq)).map(|(key, mapping)| (number_of(&key), mapping))
    }

    pub(crate) fn mapping_of(&self, event: &str) -> Option<(u64, Mapping)> {
        let seq = self.table("events").get(event)?;
        Some((seq, self.mapping(seq)?))
    }

    /// The index of the Matrix room that is in use.
    pub(crate) fn room_index(&self) -> usize {
        self.record().matrix_rooms.len() - 1
    }

    /// The index of an event's Matrix room.
    pub(crate) fn index_of(&self, event: &Event) -> usize {
        self.record().matrix_rooms.iter().rposition(|it| it == event.room()).unwrap_or(self.room_index())
    }

    pub(crate) fn room_of(&self, mapping: &Mapping) -> String {
        self.record().matrix_rooms.get(mapping.room).cloned().unwrap_or_default()
    }

    pub(crate) fn author_of(&self, mapping: &Mapping) -> Option<String> {
        mapping.author.clone().or_else(|| self.names.name_of(&mapping.sender))
    }

    /// Whether its events end with the TigerChat room. An existing Matrix room keeps what its own users have written.
    pub(crate) fn owns(&self, mapping: &Mapping) -> bool {
        self.record().is_created || self.names.is_ours(&mapping.sender)
    }

    pub(crate) fn mappings_from(&self, seq: u64, limit: usize) -> Vec<(u64, Mapping)> {
        let rows = self.entries().from(&ordered(seq), limit);
        rows.into_iter().map(|(key, mapping)| (number_of(&key), mapping)).collect()
    }

    /// Returns whether the entry had no mapping yet.
    pub(crate) fn add_mapping(&self, seq: u64, mut mapping: Mapping) -> bool {
        if self.mapping(seq).is_some() {
            return false;
        }
        mapping.author.take_if(|_| mapping.sender != self.names.bot());
        if let Some(author) = self.author_of(&mapping) {
            users::note(self, &author);
        }

        mapping.chain = mapping.chain.chars().take(CHAIN_DIGITS).collect();
        self.entries().put(&ordered(seq), &mapping);
        self.table("events").put(&mapping.event, &seq);
        if mapping.kind != MESSAGE {
            self.table("children").put(&pair(mapping.parent, seq), &seq);
        }
        if mapping.kind == REACTION && self.live_reaction(mapping.parent, mapping.reaction) < Some(seq) {
            self.table("reactions").put(&pair(mapping.parent, mapping.reaction), &seq);
        }
        self.totals.borrow_mut().carried[usize::from(!self.names.is_ours(&mapping.sender))] += 1;
        true
    }

    /// Adds the event of a message's next file. Returns whether this many were known before it.
    pub(crate) fn add_further(&self, seq: u64, known: usize, event: &str) -> bool {
        let Some(mut mapping) = self.mapping(seq).filter(|it| it.further.len() == known) else {
            return false;
        };
        mapping.further.push(event.into());
        self.entries().put(&ordered(seq), &mapping);
        if !event.is_empty() {
            self.table("events").put(event, &seq);
        }
        true
    }

    /// Adds the event of a file that the mapping has left out. Returns false if it has one, or is redacted.
    pub(crate) fn fill_mapping(&self, seq: u64, file: usize, event: &str) -> bool {
        let Some(mut mapping) = self.mapping(seq).filter(|it| !it.is_redacted) else { return false };
        let slot = if file == 0 { Some(&mut mapping.event) } else { mapping.further.get_mut(file - 1) };
        let Some(slot) = slot.filter(|it| it.is_empty()) else { return false };

        *slot = event.into();
        self.entries().put(&ordered(seq), &mapping);
        self.table("events").put(event, &seq);
        true
    }

    /// The entry of a reaction that has not been taken back.
    pub(crate) fn live_reaction(&self, parent: u64, reaction: u64) -> Option<u64> {
        self.table("reactions").get(&pair(parent, reaction))
    }

    /// The next edits and reactions of a message.
    pub(crate) fn children(&self, parent: u64, after: u64) -> Vec<u64> {
        let rows =
            self.table::<u64>(&format!("children/{}", ordered(parent))).from(&ordered(after + 1), BATCH);
        rows.into_iter().map(|it| it.1).collect()
    }

    /// By event, the edits and reactions of a message that are only in Matrix. Its erasure redacts them too.
    pub(crate) fn uncarried(&self, parent: u64) -> Table<'_, Mapping> {
        self.table(&format!("uncarried/{}", ordered(parent)))
    }

    /// Notes that an entry's event is redacted, or with `is_redacted` false only that a reaction has been taken back.
    pub(crate) fn retire(&self, seq: u64, is_redacted: bool) {
        let Some(mut mapping) = self.mapping(seq) else { return };
        if self.live_reaction(mapping.parent, mapping.reaction) == Some(seq) {
            self.table::<u64>("reactions").delete(&pair(mapping.parent, mapping.reaction));
        }
        mapping.is_redacted |= is_redacted;
        self.entries().put(&ordered(seq), &mapping);
    }

    pub(crate) fn drop_mapping(&self, seq: u64, mapping: &Mapping) {
        self.retire(seq, false);
        self.entries().delete(&ordered(seq));
        mapping.events().for_each(|event| self.table::<u64>("events").delete(event));
        self.table::<u64>("children").delete(&pair(mapping.parent, seq));

        // After a fork, another message gets this sequence number.
        let uncarried = self.uncarried(seq);
        while let Some((event, _)) = uncarried.first() {
            uncarried.delete(&event);
        }
    }

    pub(crate) fn has_seen(&self, event: &str) -> bool {
        self.table::<u64>(SEEN).get(event).is_some()
    }

    pub(crate) fn mark_seen(&self, event: &str) {
        let now = self.unix();
        self.table(SEEN).put(event, &now);
        self.table("seen-at").put(&format!("{}/{event}", ordered(now)), &now);
    }

    pub(crate) fn mark_unseen(&self, event: &str) {
        let Some(at) = self.table::<u64>(SEEN).get(event) else { return };
        self.table::<u64>(SEEN).delete(event);
        self.table::<u64>("seen-at").delete(&format!("{}/{event}", ordered(at)));
    }

    /// Forgets some old events, and returns whether that was all.
    pub(crate) fn forget_seen(&self) -> bool {
        let by_time = self.table::<u64>("seen-at");
        for _ in 0..BATCH {
            let Some((key, _)) = by_time.first().filter(|it| it.1 + SEEN_FOR < self.unix()) else {
                return true;
            };
            by_time.delete(&key);
            self.table::<u64>(SEEN).delete(key.split_once('/').map_or("", |it| it.1));
        }
        false
    }
}
