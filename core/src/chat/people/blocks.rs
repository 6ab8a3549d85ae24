//! Changes and lists of blocks. The rules for members, rooms and mentions enforce them.
//!
//! Invariant: in the direct rooms of a pair, a user's own row says whether the other has blocked them.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use crate::chat::answer::Page;
use crate::chat::ids::{Person, RoomId};
use crate::chat::rows::packed::Packed as _;
use crate::chat::rows::people::{BlockRow, id_key, person_key};
use crate::chat::rows::{Claim, Note, Tag, tenant_of};
use crate::chat::{Chat, NEVER_FULL, SECOND, Turn};
use crate::errors::ErrorCode;
use crate::store::rows::{Life, Source};
use crate::wire::people::direct::direct_ids;
use crate::wire::people::{News, PersonEvent, PersonId, person_id};

const BLOCKS_MAX: u64 = 5_000;
/// What a block's rows take beyond the name.
const BLOCK_BYTES: i64 = 80;
/// How long a copy remembers the end of a block, so that an older copy that arrives late has no effect. From release 4 on
/// the first shard does too, so that a comparison does not take such a copy for a lost block.
const ENDS_KEPT: u64 = 3_600 * SECOND;

/// A user who blocks another. A repair gives no name unless the two have a direct room on this shard.
#[derive(Clone, Copy)]
pub(super) struct Blocker<'a> {
    pub(super) id: PersonId,
    pub(super) name: &'a str,
}

impl<'a> From<Person<'a>> for Blocker<'a> {
    fn from(person: Person<'a>) -> Self {
        Self { id: person_id(person.tenant, person.user), name: person.user }
    }
}

impl Chat {
    fn pair_rooms(&self, blocker: Blocker<'_>, user: &str) -> Vec<RoomId> {
        let mut users = BTreeSet::new();
        users.extend([blocker.name, user]);
        let names = direct_ids(&users, false).chain(direct_ids(&users, true));
        names.filter_map(|name| self.rooms.find(&self.forest, tenant_of(&blocker.id), &name)).collect()
    }

    pub(super) fn fetch_block(&self, source: &mut Source<'_>, blocker: Blocker<'_>, user: &str) {
        self.row_or_empty(source, &id_key(Tag::Block, &blocker.id, user.as_bytes()));
        self.counts_of(source, &blocker.id);
        for name in [user, ""] {
            self.counts(source, Person { tenant: tenant_of(&blocker.id), user: name });
        }
        for id in self.pair_rooms(blocker, user) {
            self.personal(source, id, user);
        }
    }

    pub(super) fn set_block(
        &mut self,
        turn: Turn,
        blocker: Person<'_>,
        user: &str,
        is_on: bool,
        stamp: u64,
        feed: &mut Vec<u8>,
    ) -> Result<(), ErrorCode> {
        turn.check_user(user)?;
        let BlockRow { is_on: was_on, stamp: last } = self.block(&mut Source::fetched(), blocker, user);
        let is_copy = stamp > 0;
        if user == blocker.user {
            return Err(ErrorCode::Malformed);
        }
        if (is_copy && stamp <= last) || (!is_copy && is_on == was_on) {
            return Ok(());
        }

        if is_on && !is_copy {
            if self.counts(&mut Source::fetched(), blocker).used >= BLOCKS_MAX {
                return Err(ErrorCode::TooManyBlocks);
            }
            turn.check_reserve().and(self.check_people_bytes(turn, blocker.tenant, 2))?;
        }

        self.check_row_space(Claim::Ordinary)?;
        let ended = Life {
            until_s: if is_copy || turn.rules.repairs { self.second_after(ENDS_KEPT) } else { 0 },
            ..Life::default()
        };
        let key = person_key(Tag::Block, blocker, user.as_bytes());
        let value = BlockRow { is_on, stamp: if is_copy { stamp } else { turn.time } }.pack();

        self.forest.rows.put(&key, if is_on { Life::ENDLESS } else { ended }, &value);
        if is_on != was_on {
            self.count_block(blocker.into(), user, is_on, (!is_copy).then_some(turn.time), feed);
        }
        Ok(())
    }

    /// Sets a block like a copy, on any shard.
    pub(super) fn repair_block(
        &mut self,
        blocker: Blocker<'_>,
        user: &str,
        is_on: bool,
        stamp: u64,
        is_home: bool,
        feed: &mut Vec<u8>,
    ) {
        let source = &mut Source::fetched();
        let key = id_key(Tag::Block, &blocker.id, user.as_bytes());
        let old = BlockRow::unpack(&self.row_or_empty(source, &key));
        // An earlier repair lacks the blocker's name if the pair's room was created after its search.
        if old.is_on && self.has_open_pair_room(source, blocker, user) {
            self.mark_pair_rooms(blocker, user, true, feed);
        }
        if stamp <= old.stamp {
            return;
        }

        let ended = Life { until_s: self.second_after(ENDS_KEPT), ..Life::default() };
        self.forest.rows.put(
            &key,
            if is_on { Life::ENDLESS } else { ended },
            &BlockRow { is_on, stamp }.pack(),
        );
        if is_on != old.is_on {
            // Any other version makes edges read the list again.
            let version = is_home.then(|| self.counts_of(source, &blocker.id).version + 1);
            self.count_block(blocker, user, is_on, version, feed);
        }
    }

    /// Updates all that follows from a block. The list has a `version` only on the tenant's first shard.
    fn count_block(
        &mut self,
        blocker: Blocker<'_>,
        user: &str,
        is_on: bool,
        version: Option<u64>,
        feed: &mut Vec<u8>,
    ) {
        let tenant = tenant_of(&blocker.id);
        let change = if is_on { 1 } else { -1 };
        self.add_people_bytes(tenant, change * (BLOCK_BYTES + user.len() as i64));
        self.change_counts(Person { tenant, user }, &|it| {
            it.blocked_by = it.blocked_by.saturating_add_signed(change);
        });

        let counts = self.change_counts_of(&blocker.id, &|it| {
            it.used = it.used.saturating_add_signed(change);
            it.version = version.unwrap_or(0);
        });

        if version.is_some() {
            // An edge that misses the event finds the version with the user's memberships.
            self.add_to_note(Note::Roles, 0);
        }

        // Pages leave out reactions by this shard's copy, which can change after a client has heard of the list's change.
        if version.is_some() || self.rules().accounts {
            let label = blocker.name.is_empty().then(|| PersonEvent::blocker_label(blocker.id));
            let room = label.as_deref().unwrap_or_default();
            let news = News::Blocks(counts.version);
            PersonEvent { tenant, room, user: blocker.name, news }.encode(feed).expect(NEVER_FULL);
        }

        self.mark_pair_rooms(blocker, user, is_on, feed);
    }

    fn mark_pair_rooms(&mut self, blocker: Blocker<'_>, user: &str, is_on: bool, feed: &mut Vec<u8>) {
        for id in self.pair_rooms(blocker, user) {
            self.change_personal(id, user, feed, &|personal| personal.is_blocked = is_on);
        }
    }

    /// Whether the pair has a direct room in which the user is not blocked.
    pub(super) fn has_open_pair_room(
        &self,
        source: &mut Source<'_>,
        blocker: Blocker<'_>,
        user: &str,
    ) -> bool {
        self.pair_rooms(blocker, user).into_iter().any(|id| !self.personal(source, id, user).is_blocked)
    }
}

pub(super) fn list(
    chat: &Chat,
    source: &mut Source<'_>,
    blocker: Person<'_>,
    after: &str,
    limit: u32,
    mut page: Page<'_>,
) {
    let mut more = false;
    chat.scan_blocks(source, blocker, after, &mut |user, _| {
        more = page.count >= limit || !page.put([&[user.len() as u8], user.as_bytes()]);
        !more
    });
    page.finish(more);
}
