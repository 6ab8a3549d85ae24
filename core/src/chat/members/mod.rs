//! Members: their table, the changes of roles, and read markers.
//!
//! Invariant: a message writes only its author's row. Everyone else's unread count is the difference between the
//! room's number of messages and the number in their row.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::rights::SECOND;
use super::rows::{self, Details, Member, Name, Row as _};
use super::{Refusal, Table};
use crate::chat::index::{Hash, Index, Slots};
use crate::chat::rooms::RoomId;
use crate::chat::{Chat, Done, NEVER_FULL, Turn, check_names, is_user_name, tables};
use crate::errors::ErrorCode;
use crate::store::forest::Forest;
use crate::types::TenantId;
use crate::wire::chat::{Outcome, Publish};
use crate::wire::rooms::{Marker, Membership, Role, RoomKind, ShardEvent, Subject};

/// Rows that are examined for expiry before a guest gets one.
const SWEEP_STEPS: usize = 4;

pub(super) struct Members {
    slots: Slots,
    /// By room and user.
    index: Index,
    by_room: BTreeSet<(RoomId, u32)>,
    /// By a hash of tenant and user.
    by_user: BTreeSet<(u32, u32)>,
    seed: u64,
}

impl Members {
    pub(super) fn new(limit: u32, seed: u64) -> Self {
        let (by_room, by_user) = Default::default();
        Self { slots: Slots::new(limit), index: Index::new(limit), by_room, by_user, seed }
    }

    pub(super) fn len(&self) -> u32 {
        self.slots.taken()
    }

    pub(super) fn find(&self, forest: &Forest, room: RoomId, user: &str) -> Option<u32> {
        self.index.find(self.hash(room, user), |slot| {
            let row = Member::at(forest, slot);
            row.room.get() == room + 1 && row.user.bytes() == user.as_bytes()
        })
    }

    /// The slots of a room's rows, ascending from `from`.
    pub(super) fn in_room(&self, room: RoomId, from: u32) -> impl Iterator<Item = u32> {
        self.by_room.range((room, from)..=(room, u32::MAX)).map(|(_, slot)| *slot)
    }

    /// A user's rows with their slots and rooms, ascending from slot `from`.
    pub(super) fn of_user<'a>(
        &'a self,
        forest: &'a Forest,
        (tenant, user): (TenantId, &'a str),
        from: u32,
    ) -> impl Iterator<Item = (u32, RoomId, &'a Member)> {
        let hash = self.hash(tenant.0, user);
        self.by_user.range((hash, from)..=(hash, u32::MAX)).filter_map(move |(_, slot)| {
            let row = Member::at(forest, *slot);
            let id = row.room.get() - 1;
            let is_theirs = row.user.bytes() == user.as_bytes() && tables::room(forest, id).tenant == tenant;
            is_theirs.then_some((*slot, id, row))
        })
    }

    /// Indexes a row from a checkpoint. Returns false if the user has one in that room already.
    pub(super) fn restore(&mut self, forest: &Forest, slot: u32, room: RoomId, user: &str) -> bool {
        let is_new = self.find(forest, room, user).is_none() && self.slots.take_at(slot);
        if is_new {
            self.insert(slot, (tables::room(forest, room).tenant, room), user);
        }
        is_new
    }

    fn insert(&mut self, slot: u32, (tenant, room): (TenantId, RoomId), user: &str) {
        self.index.insert(self.hash(room, user), slot);
        self.by_room.insert((room, slot));
        self.by_user.insert((self.hash(tenant.0, user), slot));
    }

    fn remove(&mut self, slot: u32, (tenant, room): (TenantId, RoomId), user: &str) {
        self.index.remove(self.hash(room, user), slot);
        self.by_room.remove(&(room, slot));
        self.by_user.remove(&(self.hash(tenant.0, user), slot));
        self.slots.release(slot);
    }

    fn hash(&self, number: u32, user: &str) -> u32 {
        Hash::new(self.seed).number(u64::from(number)).bytes(user.as_bytes()).finish()
    }
}

impl Chat {
    /// The number of messages that a room has had.
    pub(super) fn ordinal(&self, id: RoomId) -> u64 {
        let details = rows::details(&self.forest, id);
        tables::room(&self.forest, id).head - details.base.get() - details.others.get()
    }

    /// The state of the user with this row, or of one without a row.
    pub(super) fn membership(&self, id: RoomId, slot: Option<u32>) -> Membership {
        let (base, ordinal) = (rows::base(&self.forest, id), self.ordinal(id));
        let (first, head) = (self.first(id) - base, tables::room(&self.forest, id).head - base);
        let stranger =
            Membership { first, head, ordinal, read: head, seen: ordinal, ..Membership::default() };
        let Some(row) = slot.map(|slot| Member::at(&self.forest, slot)) else { return stranger };
        let stranger = Membership { role: row.role(), muted_until: row.muted_until.get(), ..stranger };
        if row.role().is_member() {
            Membership { read: row.read.get() - base, seen: row.seen.get(), ..stranger }
        } else {
            stranger
        }
    }

    /// Tells the edges a user's state.
    pub(super) fn announce_member(&self, id: RoomId, user: &str, feed: &mut Vec<u8>) {
        let (tenant, room) = (tables::room(&self.forest, id).tenant, tables::room_name(&self.forest, id));
        let state = self.membership(id, self.managed.members.find(&self.forest, id, user));
        let may_read = self.reader(id, user, false).is_ok();
        ShardEvent::Member { tenant, room, user, state, may_read }.encode(feed).expect(NEVER_FULL);
    }

    /// Moves mutes and the pauses of slow mode back with the shard's time, so that each keeps what was left of it.
    pub(in crate::chat) fn set_members_back(&mut self, from: u64, to: u64, feed: &mut Vec<u8>) {
        for &(id, slot) in &self.managed.members.by_room {
            let Member { muted_until, last_time, user, .. } = *Member::at(&self.forest, slot);
            if last_time.get() > to {
                Member::at_mut(&mut self.forest, slot).last_time =
                    last_time.get().saturating_sub(from - to).into();
            }
            if (to..u64::MAX).contains(&muted_until.get()) {
                let left = muted_until.get().saturating_sub(from);
                Member::at_mut(&mut self.forest, slot).muted_until = (to + left).into();
                self.announce_member(id, user.get(), feed);
            }
        }
    }

    /// Checks that `creator`'s rooms can have `count` more rows.
    pub(super) fn check_members_of(
        &self,
        turn: Turn,
        (tenant, creator): (TenantId, &str),
        count: u32,
    ) -> Result<(), ErrorCode> {
        if count > self.capacity().members - self.managed.members.len() {
            return Err(ErrorCode::TooManyMembers);
        }
        self.check_quota(turn, (Table::Members, count), tenant, creator)
    }

    pub(super) fn check_new_members(&self, turn: Turn, id: RoomId, count: u32) -> Result<(), ErrorCode> {
        let (tenant, creator) = (tables::room(&self.forest, id).tenant, rows::creator(&self.forest, id));
        self.check_members_of(turn, (tenant, creator.get()), count)
    }

    /// Adds a row without a role. The caller has checked that there is space.
    pub(super) fn add_member(&mut self, id: RoomId, user: &str) -> u32 {
        let (tenant, slot) = (tables::room(&self.forest, id).tenant, self.managed.members.slots.take());
        self.managed.members.insert(slot, (tenant, id), user);
        self.managed.usage.add(Table::Members, tenant, rows::creator(&self.forest, id).get(), 1);
        let row = Member::at_mut(&mut self.forest, slot);
        (row.room, row.user) = ((id + 1).into(), Name::new(user));
        Details::at_mut(&mut self.forest, id).members += 1;
        slot
    }

    pub(super) fn remove_member(&mut self, id: RoomId, slot: u32) {
        let (tenant, user) = (tables::room(&self.forest, id).tenant, Member::at(&self.forest, slot).user);
        self.managed.members.remove(slot, (tenant, id), user.get());
        self.managed.usage.add(Table::Members, tenant, rows::creator(&self.forest, id).get(), -1);
        Member::clear(&mut self.forest, slot);
        Details::at_mut(&mut self.forest, id).members -= 1;
    }

    /// Sets a role. A new member has read everything so far.
    pub(super) fn put_role(&mut self, turn: Turn, id: RoomId, slot: u32, role: Role) {
        let (head, ordinal) = (tables::room(&self.forest, id).head, self.ordinal(id));
        let row = Member::at_mut(&mut self.forest, slot);
        if role.is_member() && !row.role().is_member() {
            (row.joined, row.read, row.seen) = (turn.time.into(), head.into(), ordinal.into());
        }
        row.role = role as u8;
    }

    /// Whether a row no longer says anything: its user has no role, and is neither muted nor slowed down.
    fn is_expired(&self, turn: Turn, id: RoomId, slot: u32) -> bool {
        let row = Member::at(&self.forest, slot);
        let pause = u64::from(rows::details(&self.forest, id).slow_s.get()) * SECOND;
        row.role() == Role::None
            && row.muted_until.get().max(row.last_time.get().saturating_add(pause)) <= turn.now
    }

    /// Removes the expired ones among a few rows of a room. The time picks where to start.
    pub(super) fn sweep_guests(&mut self, turn: Turn, id: RoomId) {
        let members = &self.managed.members;
        let last = members.by_room.range(..=(id, u32::MAX)).next_back().map_or(0, |(_, slot)| *slot);
        let first = members.in_room(id, 0).next().unwrap_or(last);
        let from = first + Hash::new(0).number(turn.time).finish() % (last - first + 1);
        let mut slots: Vec<u32> =
            members.in_room(id, from).chain(members.in_room(id, 0)).take(SWEEP_STEPS).collect();
        slots.sort_unstable();
        slots.dedup();
        slots.retain(|slot| self.is_expired(turn, id, *slot));
        slots.into_iter().for_each(|slot| self.remove_member(id, slot));
    }

    /// Removes all expired rows of a room.
    pub(super) fn sweep_all_guests(&mut self, turn: Turn, id: RoomId) {
        let slots = self.managed.members.in_room(id, 0).filter(|slot| self.is_expired(turn, id, *slot));
        slots.collect::<Vec<u32>>().into_iter().for_each(|slot| self.remove_member(id, slot));
    }

    pub(super) fn set_member(
        &mut self,
        turn: Turn,
        entry: &Publish<'_>,
        id: RoomId,
        (user, role, mute_s): (&str, Option<Role>, Option<u32>),
        feed: &mut Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        let actor = self.reader(id, entry.user, turn.context.is_admin)?;
        if !is_user_name(user) {
            return Err(ErrorCode::UserNameInvalid.into());
        }
        let slot = self.managed.members.find(&self.forest, id, user);
        let Membership { role: old, muted_until, .. } = self.membership(id, slot);
        let new = role.unwrap_or(old);
        if !turn.context.is_admin {
            self.check_role_change(id, actor.role, (user == entry.user, mute_s.is_some()), (old, new))?;
        }
        let mute = mute_s.map(|seconds| match seconds {
            0 => 0,
            u32::MAX => u64::MAX,
            _ => turn.now.saturating_add(u64::from(seconds) * SECOND),
        });
        if new == old && mute.is_none_or(|until| until == 0 && muted_until <= turn.now) {
            return Ok(self.unchanged(turn, id));
        }
        self.check_entry(turn, entry)?;
        if slot.is_none() {
            self.check_new_members(turn, id, 1)?;
        }
        let outcome = self.append(turn, entry, id, feed);
        let slot = slot.unwrap_or_else(|| self.add_member(id, user));
        self.put_role(turn, id, slot, new);
        Member::at_mut(&mut self.forest, slot).muted_until = mute.unwrap_or(muted_until).into();
        if self.is_expired(turn, id, slot) {
            self.remove_member(id, slot);
        }
        self.trim_read(id);
        self.announce_member(id, user, feed);
        Ok(outcome)
    }

    /// Owners change anyone, and moderators those below them. Anyone may step down, and join an open room.
    fn check_role_change(
        &self,
        id: RoomId,
        actor: Role,
        (is_self, mutes): (bool, bool),
        (old, new): (Role, Role),
    ) -> Result<(), ErrorCode> {
        let steps_down = new <= old && new != Role::Banned;
        let joins = old == Role::None && new == Role::Member;
        let is_allowed = actor == Role::Owner
            || (actor == Role::Moderator && old < Role::Moderator && new < Role::Moderator)
            || (is_self && !mutes && (steps_down || joins));
        if !is_allowed || rows::details(&self.forest, id).kind() == RoomKind::Direct {
            return Err(ErrorCode::Forbidden);
        }
        let is_owner = |slot: &u32| Member::at(&self.forest, *slot).role() == Role::Owner;
        let loses_owner = old == Role::Owner && new != Role::Owner;
        if loses_owner && self.managed.members.in_room(id, 0).filter(is_owner).nth(1).is_none() {
            return Err(ErrorCode::LastOwner);
        }
        Ok(())
    }

    /// Moves a member's read marker, never back. The outcome's `seq` is the marker, and its `time` the number of
    /// unread messages.
    pub(in crate::chat) fn mark_read(
        &mut self,
        turn: Turn,
        Subject { tenant, room, user }: Subject<'_>,
        marker: Marker,
        feed: &mut Vec<u8>,
    ) -> Done {
        check_names(turn, room, user)?;
        let id = self.find(turn, tenant, room)?;
        let actor = self.reader(id, user, false).map_err(|error| turn.refused(error))?;
        let slot = actor.slot.filter(|_| actor.role.is_member()).ok_or(turn.refused(ErrorCode::NotMember))?;
        let (epoch, before) = (tables::room(&self.forest, id).epoch, self.membership(id, Some(slot)));
        if marker.epoch != epoch {
            return Err(turn.refused(ErrorCode::EpochMismatch));
        }
        if marker.seq > before.head {
            return Err(Outcome { seq: before.head, ..turn.refused(ErrorCode::PositionAhead) });
        }
        if marker.seq > before.read {
            let base = rows::base(&self.forest, id);
            let row = Member::at_mut(&mut self.forest, slot);
            let seen = marker.ordinal.saturating_add(row.own.get().saturating_sub(marker.own));
            (row.read, row.seen) =
                ((base + marker.seq).into(), seen.clamp(before.seen, before.ordinal).into());
            self.trim_read(id);
            self.announce_member(id, user, feed);
        }
        let state = self.membership(id, Some(slot));
        Ok(Outcome { seq: state.read, time: state.unread(), epoch, ..turn.outcome() })
    }
}
