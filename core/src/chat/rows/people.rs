//! The rows of a user: their blocks and counts, and their own settings and mentions in each room.
//!
//! A list of mentions keeps those of erased messages, so that an erasure visits no user. Queries leave them out.

use alloc::vec::Vec;

use super::members::user_prefix;
use super::packed::{Packed as _, packed};
use super::{Tag, message_of};
use crate::chat::ids::{Person, RoomId, Seq};
use crate::chat::tables::{self, number};
use crate::chat::{Chat, NEVER_FULL, SECOND, StoredName};
use crate::store::rows::{Bytes, Life, Owner, Source, concat, pack, unpack};
use crate::wire::people::{News, PersonEvent, PersonId, Personal, person_id};
use crate::wire::rooms::Membership;

/// A value takes no further mention beyond this size.
const PERSONAL_BYTES: usize = 220;
/// How long a version outlasts the last block, so that an edge that has missed its end still sees a change.
const VERSION_KEPT: u64 = 3_600 * SECOND;

/// The flags of a [`PersonalHead`].
const SILENCED: u8 = 1;
const ONLY_MENTIONS: u8 = 16;
const BLOCKED: u8 = 2;

packed! {
    /// The counts of a user. The empty name has the tenant's own counts.
    pub(crate) struct Counts {
        /// The users whom a user has blocked, or the bytes of a tenant's profiles and blocks.
        used: u64,
        blocked_by: u64,
        /// It changes with the user's blocks on the tenant's first shard. Without any, it is zero after a while.
        version: u64,
    }

    /// One user's block of another.
    pub(crate) struct BlockRow {
        is_on: bool,
        /// The time of its last change on the tenant's first shard.
        stamp: u64,
    }

    /// The start of a stored [`Personal`]. The sequence of the last mention follows, and then the distance to each
    /// earlier mention.
    struct PersonalHead {
        flags: u8,
        hidden_below: u64,
    }

    /// A user who has hidden or silenced a room, or wants only its mentions.
    pub(crate) struct QuietRow {
        /// The user is not notified while the room has had fewer messages than this.
        below: u64,
        /// It is stored only if it is set.
        only_mentions: bool,
    }
}

#[inline(never)]
pub(in crate::chat) fn person_key(tag: Tag, Person { tenant, user }: Person<'_>, rest: &[u8]) -> Bytes {
    id_key(tag, &person_id(tenant, user), rest)
}

pub(in crate::chat) fn id_key(tag: Tag, person: &PersonId, rest: &[u8]) -> Bytes {
    concat(&[&[tag as u8], person, rest])
}

fn decode_personal(mut value: &[u8]) -> Personal {
    let PersonalHead { flags, hidden_below } = PersonalHead::take(&mut value);
    let mut mentions = Vec::<u64>::new();
    while !value.is_empty() {
        let [step] = unpack(&mut value);
        mentions.push(mentions.last().map_or(step, |later| later.saturating_sub(step)));
    }
    mentions.reverse();
    Personal {
        hidden_below,
        only_mentions: flags & ONLY_MENTIONS != 0,
        is_silenced: flags & SILENCED != 0,
        is_blocked: flags & BLOCKED != 0,
        mentions,
    }
}

impl Chat {
    pub(in crate::chat) fn counts(&self, source: &mut Source<'_>, person: Person<'_>) -> Counts {
        self.counts_of(source, &person_id(person.tenant, person.user))
    }

    pub(in crate::chat) fn counts_of(&self, source: &mut Source<'_>, person: &PersonId) -> Counts {
        Counts::unpack(&self.row_or_empty(source, &id_key(Tag::Counts, person, &[])))
    }

    pub(in crate::chat) fn change_counts(
        &mut self,
        person: Person<'_>,
        change: &dyn Fn(&mut Counts),
    ) -> Counts {
        self.change_counts_of(&person_id(person.tenant, person.user), change)
    }

    pub(in crate::chat) fn change_counts_of(
        &mut self,
        person: &PersonId,
        change: &dyn Fn(&mut Counts),
    ) -> Counts {
        let mut counts = self.counts_of(&mut Source::fetched(), person);
        let key = id_key(Tag::Counts, person, &[]);
        change(&mut counts);

        if counts == Counts::default() {
            self.forest.rows.remove(&key);
        } else {
            let life = match (counts.used, counts.blocked_by) {
                (0, 0) => Life { until_s: self.second_after(VERSION_KEPT), ..Life::default() },
                _ => Life::ENDLESS,
            };
            self.forest.rows.put(&key, life, &counts.pack());
        }
        counts
    }

    /// Whether a block is in force, and the stamp of its last change.
    pub(in crate::chat) fn block(
        &self,
        source: &mut Source<'_>,
        blocker: Person<'_>,
        user: &str,
    ) -> BlockRow {
        BlockRow::unpack(&self.row_or_empty(source, &person_key(Tag::Block, blocker, user.as_bytes())))
    }

    pub(in crate::chat) fn has_blocked(
        &self,
        source: &mut Source<'_>,
        blocker: Person<'_>,
        user: &str,
    ) -> bool {
        self.block(source, blocker, user).is_on
    }

    /// Passes the names and stamps of a user's blocks to `sink`, in order from the one after `after`.
    pub(in crate::chat) fn scan_blocks(
        &self,
        source: &mut Source<'_>,
        blocker: Person<'_>,
        after: &str,
        sink: &mut dyn FnMut(&str, u64) -> bool,
    ) {
        let prefix = person_key(Tag::Block, blocker, &[]);
        let from = concat(&[after.as_bytes(), &[0]]);
        source.scan(&self.forest, &prefix, &from, &mut |user, value| {
            let BlockRow { is_on, stamp } = BlockRow::unpack(value);
            !is_on || sink(core::str::from_utf8(user).unwrap_or_default(), stamp)
        });
    }

    pub(in crate::chat) fn personal(&self, source: &mut Source<'_>, id: RoomId, user: &str) -> Personal {
        decode_personal(&self.row_or_empty(source, &self.user_key(Tag::Personal, id, user)))
    }

    /// The rooms in which a user has such a row, in order from a slot on.
    pub(in crate::chat) fn personal_rooms(
        &self,
        source: &mut Source<'_>,
        Person { tenant, user }: Person<'_>,
        from: RoomId,
    ) -> Vec<RoomId> {
        let mut found = Vec::new();
        source.scan(
            &self.forest,
            &user_prefix(Tag::Personal, tenant, user),
            &from.to_be_bytes(),
            &mut |room, _| {
                found.push(message_of(room).room);
                true
            },
        );
        found
    }

    /// A user's row with only the mentions that are unread and not erased.
    pub(in crate::chat) fn shown_personal(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        user: &str,
        state: &Membership,
    ) -> Personal {
        let mut personal = self.personal(source, id, user);
        self.add_room_mentions(source, self.entry_at(id, Seq(state.read)), user, &mut personal);

        let details = self.details(id);
        personal.mentions.retain(|seq| {
            let message = self.entry_at(id, Seq(*seq));
            *seq > state.read
                && (details.last_erasure < message.position.0 || !self.is_erased_message(source, message))
        });
        personal
    }

    pub(in crate::chat) fn life_in(&self, id: RoomId) -> Life {
        Life::of(Owner::Room(number(&self.forest, id), self.base(id)))
    }

    pub(in crate::chat) fn put_personal(&mut self, id: RoomId, user: &str, personal: &Personal) {
        let key = self.user_key(Tag::Personal, id, user);
        let life = self.life_in(id);
        if *personal == Personal::default() {
            return self.forest.rows.remove(&key);
        }

        let flags =
            if personal.is_silenced { SILENCED } else { 0 } | if personal.is_blocked { BLOCKED } else { 0 };
        let flags = flags | if personal.only_mentions { ONLY_MENTIONS } else { 0 };
        let mut value = PersonalHead { flags, hidden_below: personal.hidden_below }.pack();
        let mut later = 0;

        for seq in personal.mentions.iter().rev() {
            if value.len() < PERSONAL_BYTES {
                value.extend_from_slice_copy(&pack(&[seq.abs_diff(later)]));
            }
            later = *seq;
        }

        self.forest.rows.put(&key, life, &value);
    }

    /// Changes a user's own settings, and tells their edges unless there neither were nor are any.
    pub(in crate::chat) fn change_personal(
        &mut self,
        id: RoomId,
        user: &str,
        feed: &mut Vec<u8>,
        change: &dyn Fn(&mut Personal),
    ) {
        let before = self.personal(&mut Source::fetched(), id, user);
        let mut after = before.clone();
        change(&mut after);

        if after != before {
            self.put_personal(id, user, &after);
            let key = self.room_key(Tag::Quiet, id, StoredName::of(user).as_bytes());
            let life = self.life_in(id);
            match if after.is_silenced { u64::MAX } else { after.hidden_below } {
                below if after.only_mentions => {
                    self.forest.rows.put(&key, life, &QuietRow { below, only_mentions: true }.pack());
                }
                0 => self.forest.rows.remove(&key),
                below => self.forest.rows.put(&key, life, &pack(&[below])),
            }
        } else if after == Personal::default() {
            return;
        }

        self.announce_personal(id, user, News::Settings(Personal { mentions: Vec::new(), ..after }), feed);
    }

    pub(in crate::chat) fn announce_personal(&self, id: RoomId, user: &str, news: News, feed: &mut Vec<u8>) {
        let tenant = self.room_row(id).tenant;
        let room = tables::room_name(&self.forest, id);
        PersonEvent { tenant, room, user, news }.encode(feed).expect(NEVER_FULL);
    }
}
