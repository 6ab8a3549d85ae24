//! The reactions that a reader does not see, because they have blocked the users who made them.

use core::ops::Bound;

use super::messages::own_key;
use super::number_of;
use crate::chat::ids::{MessageId, Person};
use crate::chat::{Chat, StoredName};
use crate::store::rows::{Bytes, Map, Source, concat};

/// The user who reads a page's reactions.
pub(crate) struct ReactionReader<'a> {
    pub(super) user: &'a str,
    /// The stored names of the users whom they have blocked, once a reaction has needed them.
    blocked: Option<Map>,
}

impl<'a> ReactionReader<'a> {
    pub(crate) fn new(user: &'a str) -> Self {
        Self { user, blocked: None }
    }

    pub(super) fn blocked_names(&mut self, chat: &Chat, source: &mut Source<'_>, message: MessageId) -> &Map {
        self.blocked.get_or_insert_with(|| {
            let person = Person { tenant: chat.room_row(message.room).tenant, user: self.user };
            let mut blocked = Map::new();
            if chat.counts(source, person).used > 0 {
                chat.scan_blocks(source, person, "", &mut |user, _| {
                    blocked.insert(concat(&[StoredName::of(user).as_bytes()]), Bytes::new());
                    true
                });
            }
            blocked
        })
    }
}

impl Chat {
    /// The number of these users' reactions to a message, by the fingerprint of the emoji. It skips ahead in both lists of
    /// names, so the shorter list bounds its cost.
    pub(super) fn count_reactions_of(&self, source: &mut Source<'_>, message: MessageId, users: &Map) -> Map {
        let mut counts = Map::new();
        let mut next = users.keys().next();
        while let Some(from) = next.take() {
            source.scan(&self.forest, &own_key(message, ""), from, &mut |user, own| {
                for emoji in own.chunks(size_of::<u64>()).filter(|_| users.contains_key(user)) {
                    let count = counts.get(emoji).map_or(0, |count| number_of(count)) + 1;
                    counts.insert(concat(&[emoji]), concat(&[&count.to_be_bytes()]));
                }
                next = users
                    .range::<[u8], _>((Bound::Excluded(user), Bound::Unbounded))
                    .next()
                    .map(|(name, _)| name);
                false
            });
        }
        counts
    }
}
