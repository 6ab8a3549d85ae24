//! The rows of a room's members, and of the users who are banned, muted or slowed down there.

pub(super) mod listing;
mod roles_and_bans;
mod slow_mode;

use alloc::vec::Vec;

use super::tables::{self, Details, MemberRow, Name, RoomId, Row as _, Table};
use super::{Chat, NEVER_FULL, SECOND, Turn};
use crate::errors::ErrorCode;
use crate::types::TenantId;
use crate::wire::rooms::{Role, STRICT_RELEASE, ShardEvent};

/// The most mutes that one op clears.
const MUTES_ENDED_MAX: usize = 64;

impl Chat {
    /// Checks that `creator`'s rooms can have `count` more rows.
    pub(super) fn check_members_of(
        &self,
        turn: Turn,
        (tenant, creator): (TenantId, &str),
        count: u32,
    ) -> Result<(), ErrorCode> {
        if count > Table::Members.size(&self.forest) - self.members.len() {
            return Err(ErrorCode::TooManyMembers);
        }
        self.check_quota(turn, (Table::Members, count), tenant, creator)
    }

    /// Makes sure that there is space for a user's new row.
    fn reserve_member(&mut self, turn: Turn, id: RoomId, user: &str) -> Result<(), ErrorCode> {
        let (tenant, creator) = (self.room_row(id).tenant, tables::creator(&self.forest, id));
        self.check_members_of(turn, (tenant, creator.get()), 1)?;
        self.reserve_names([user])
    }

    /// Adds a row without a role. The caller has checked that there is space.
    pub(super) fn add_member(&mut self, id: RoomId, user: &str) -> u32 {
        let (tenant, slot) = (self.room_row(id).tenant, self.members.slots.take());
        self.members.insert(slot, (tenant, id), user);
        self.long_names.acquire(&mut self.forest, user);
        self.quotas.add(Table::Members, tenant, tables::creator(&self.forest, id).get(), 1);
        let row = MemberRow::at_mut(&mut self.forest, slot);
        (row.room, row.user) = ((id + 1).into(), Name::of_user(user));
        Details::at_mut(&mut self.forest, id).members += 1;
        slot
    }

    pub(super) fn remove_member(&mut self, id: RoomId, slot: u32) {
        let (tenant, user) = (self.room_row(id).tenant, MemberRow::at(&self.forest, slot).user);
        self.put_mute(slot, 0);
        self.members.remove(slot, (tenant, id), user.get());
        self.long_names.release(&mut self.forest, user.get());
        self.quotas.add(Table::Members, tenant, tables::creator(&self.forest, id).get(), -1);
        MemberRow::clear(&mut self.forest, slot);
        Details::at_mut(&mut self.forest, id).members -= 1;
    }

    fn put_mute(&mut self, slot: u32, until: u64) {
        let row = MemberRow::at_mut(&mut self.forest, slot);
        self.members.track_mute(slot, core::mem::replace(&mut row.muted_until, until.into()).get(), until);
    }

    /// Clears some of the mutes that have ended, and frees the rows that had nothing else. Edges know their ends.
    pub(super) fn end_mutes(&mut self, now: u64) {
        for _ in 0..if self.release >= STRICT_RELEASE { MUTES_ENDED_MAX } else { 0 } {
            let Some(&(_, slot)) = self.members.mutes.first().filter(|(until, _)| *until <= now) else {
                return;
            };
            let id = MemberRow::at(&self.forest, slot).room.get() - 1;
            self.put_mute(slot, 0);
            if self.is_expired(now, id, slot) {
                self.remove_member(id, slot);
            }
        }
    }

    /// Notifies the edges of a user's state.
    pub(super) fn announce_member(&self, id: RoomId, user: &str, feed: &mut Vec<u8>) {
        let (tenant, room) = (self.room_row(id).tenant, tables::room_name(&self.forest, id));
        let state = self.membership(id, self.members.find(&self.forest, id, user));
        let may_read = self.reader(id, user, false).is_ok();
        ShardEvent::Member { tenant, room, user, state, may_read }.encode(feed).expect(NEVER_FULL);
    }

    /// Whether a row is obsolete: its user has no role, and is neither muted nor slowed down.
    fn is_expired(&self, now: u64, id: RoomId, slot: u32) -> bool {
        let row = MemberRow::at(&self.forest, slot);
        let pause = u64::from(self.details(id).slow_s.get()) * SECOND;
        row.role() == Role::None && row.shown_mute().max(row.last_time.get().saturating_add(pause)) <= now
    }

    /// Moves mutes and the pauses of slow mode back with the shard's time, so that each keeps what was left of it.
    pub(super) fn set_members_back(&mut self, from: u64, to: u64, feed: &mut Vec<u8>) {
        for &(id, slot) in &self.members.by_room {
            let MemberRow { muted_until, last_time, user, .. } = *MemberRow::at(&self.forest, slot);
            if last_time.get() > to {
                MemberRow::at_mut(&mut self.forest, slot).last_time =
                    last_time.get().saturating_sub(from - to).into();
            }
            if (to..u64::MAX).contains(&muted_until.get()) {
                let left = muted_until.get().saturating_sub(from);
                MemberRow::at_mut(&mut self.forest, slot).muted_until = (to + left).into();
                self.announce_member(id, self.user_name(user.get()), feed);
            }
        }
    }
}
