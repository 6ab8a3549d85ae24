//! The rows of a user: their blocks and counts, and their own settings and mentions in each room.
//!
//! A list of mentions keeps those of erased messages, so that an erasure visits no user. Queries leave them out.

use alloc::vec::Vec;

use super::members::user_prefix;
use super::messages::ERASED;
use super::{Tag, place_of};
use crate::chat::tables::{self, RoomId, number};
use crate::chat::{Chat, NEVER_FULL, SECOND, StoredName};
use crate::store::rows::{Bytes, Life, Owner, Source, concat, pack, unpack};
use crate::types::TenantId;
use crate::wire::people::{News, PersonEvent, Personal, person_id};
use crate::wire::rooms::Membership;

/// A value takes no further mention beyond this size.
const PERSONAL_BYTES: usize = 220;
/// How long a version outlasts the last block, so that an edge that has missed its end still sees a change.
const VERSION_KEPT: u64 = 3_600 * SECOND;

/// A tenant, and one of its users. The empty name has the tenant's own counts.
pub(crate) type Person<'a> = (TenantId, &'a str);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    /// The users whom a user has blocked, or the bytes of a tenant's profiles and blocks.
    pub(crate) used: u64,
    pub(crate) blocked_by: u64,
    /// It changes with the user's blocks on the tenant's first shard. Without any, it is zero after a while.
    pub(crate) version: u64,
}

#[inline(never)]
pub(in crate::chat) fn person_key(tag: Tag, (tenant, user): Person<'_>, rest: &[u8]) -> Bytes {
    concat(&[&[tag as u8], &person_id(tenant, user), rest])
}

#[inline(never)]
fn decode_personal(mut value: &[u8]) -> Personal {
    let ([flags, hidden_below], mut mentions) = (unpack(&mut value), Vec::<u64>::new());
    while !value.is_empty() {
        let [step] = unpack(&mut value);
        mentions.push(mentions.last().map_or(step, |later| later.saturating_sub(step)));
    }
    mentions.reverse();
    Personal { hidden_below, is_silenced: flags & 1 != 0, is_blocked: flags & 2 != 0, mentions }
}

impl Chat {
    #[inline(never)]
    pub(in crate::chat) fn counts(&self, source: &mut Source<'_>, person: Person<'_>) -> Counts {
        let row = self.row(source, &person_key(Tag::Counts, person, &[]));
        let [used, blocked_by, version] = unpack(&mut &row.unwrap_or_default()[..]);
        Counts { used, blocked_by, version }
    }

    #[inline(never)]
    pub(in crate::chat) fn change_counts(
        &mut self,
        person: Person<'_>,
        change: &dyn Fn(&mut Counts),
    ) -> Counts {
        let (mut counts, key) =
            (self.counts(&mut Source::fetched(), person), person_key(Tag::Counts, person, &[]));
        change(&mut counts);
        if counts == Counts::default() {
            self.forest.rows.remove(&key);
        } else {
            let life = match (counts.used, counts.blocked_by) {
                (0, 0) => Life { until_s: self.second_after(VERSION_KEPT), ..Life::default() },
                _ => Life::ENDLESS,
            };
            self.forest.rows.put(&key, life, &pack(&[counts.used, counts.blocked_by, counts.version]));
        }
        counts
    }

    /// Whether a block is in force, and the stamp of its last change.
    #[inline(never)]
    pub(in crate::chat) fn block(
        &self,
        source: &mut Source<'_>,
        blocker: Person<'_>,
        user: &str,
    ) -> (bool, u64) {
        let row =
            self.has_rows().then(|| self.row(source, &person_key(Tag::Block, blocker, user.as_bytes())));
        let [is_on, stamp] = unpack(&mut &row.flatten().unwrap_or_default()[..]);
        (is_on > 0, stamp)
    }

    pub(in crate::chat) fn has_blocked(
        &self,
        source: &mut Source<'_>,
        blocker: Person<'_>,
        user: &str,
    ) -> bool {
        self.block(source, blocker, user).0
    }

    #[inline(never)]
    pub(in crate::chat) fn personal(&self, source: &mut Source<'_>, id: RoomId, user: &str) -> Personal {
        let row = self.has_rows().then(|| self.row(source, &self.user_key(Tag::Personal, id, user)));
        decode_personal(&row.flatten().unwrap_or_default())
    }

    /// The rooms in which a user has such a row, in order from a slot on.
    pub(in crate::chat) fn personal_rooms(
        &self,
        source: &mut Source<'_>,
        (tenant, user): Person<'_>,
        from: RoomId,
    ) -> Vec<RoomId> {
        let mut found = Vec::new();
        source.scan(
            &self.forest,
            &user_prefix(Tag::Personal, tenant, user),
            &from.to_be_bytes(),
            &mut |room, _| {
                found.push(place_of(room).0);
                true
            },
        );
        found
    }

    /// A user's row with only the mentions that are unread and not erased.
    #[inline(never)]
    pub(in crate::chat) fn shown_personal(
        &self,
        source: &mut Source<'_>,
        (id, user): (RoomId, &str),
        state: &Membership,
    ) -> Personal {
        let (mut personal, details) = (self.personal(source, id, user), self.details(id));
        personal.mentions.retain(|seq| {
            let position = details.base.get().saturating_add(*seq);
            *seq > state.read
                && (details.last_erasure < position
                    || self.summary(source, (id, position)).flags & ERASED == 0)
        });
        personal
    }

    pub(in crate::chat) fn life_in(&self, id: RoomId) -> Life {
        Life::of(Owner::Room(number(&self.forest, id), self.base(id)))
    }

    #[inline(never)]
    pub(in crate::chat) fn put_personal(&mut self, id: RoomId, user: &str, personal: &Personal) {
        let (key, life) = (self.user_key(Tag::Personal, id, user), self.life_in(id));
        if *personal == Personal::default() {
            return self.forest.rows.remove(&key);
        }
        let flags = u64::from(personal.is_silenced) | u64::from(personal.is_blocked) << 1;
        let (mut value, mut later) = (pack(&[flags, personal.hidden_below]), 0);
        for seq in personal.mentions.iter().rev() {
            if value.len() < PERSONAL_BYTES {
                value.extend_from_slice(&pack(&[seq.abs_diff(later)]));
            }
            later = *seq;
        }
        self.forest.rows.put(&key, life, &value);
    }

    /// Changes a user's own settings, and tells their edges unless there neither were nor are any.
    #[inline(never)]
    pub(in crate::chat) fn change_personal(
        &mut self,
        (id, user): (RoomId, &str),
        feed: &mut Vec<u8>,
        change: &dyn Fn(&mut Personal),
    ) {
        let before = self.personal(&mut Source::fetched(), id, user);
        let mut after = before.clone();
        change(&mut after);
        if after != before {
            self.put_personal(id, user, &after);
            let (key, life) =
                (self.room_key(Tag::Quiet, id, StoredName::of(user).as_bytes()), self.life_in(id));
            match if after.is_silenced { u64::MAX } else { after.hidden_below } {
                0 => self.forest.rows.remove(&key),
                below => self.forest.rows.put(&key, life, &pack(&[below])),
            }
        } else if after == Personal::default() {
            return;
        }
        self.announce_personal(id, user, News::Settings(Personal { mentions: Vec::new(), ..after }), feed);
    }

    #[inline(never)]
    pub(in crate::chat) fn announce_personal(&self, id: RoomId, user: &str, news: News, feed: &mut Vec<u8>) {
        let (tenant, room) = (self.room_row(id).tenant, tables::room_name(&self.forest, id));
        PersonEvent { tenant, room, user, news }.encode(feed).expect(NEVER_FULL);
    }
}
