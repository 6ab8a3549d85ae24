//! Reading and writing a user's place in a room, in the table of release 2 or on disk.
//!
//! On disk, the row by user has the whole state. The row by room, in its *roster*, has only what `members` shows.

use alloc::borrow::ToOwned as _;
use alloc::string::String;
use alloc::vec::Vec;

use zerocopy::FromZeros as _;

use super::{Note, Tag, key_of, place_of};
use crate::chat::tables::{self, Details, HAS_MEMBER_ROWS, MemberRow, Name, RoomId, Row as _, Table, number};
use crate::chat::{Chat, SECOND, StoredName};
use crate::store::rows::{Bytes, Life, Owner, Source, concat, pack, unpack};
use crate::types::TenantId;
use crate::wire::rooms::{Role, fingerprint};

/// The rows of a roster that a command or a step of a task looks at.
pub(crate) const ROSTER_STEP: usize = 256;
/// An erasure is still counted this long after it was made, even if retention has removed it.
const ERASURES_KEPT: u64 = 30 * 86_400 * SECOND;

/// A copy of a user's state in a room. Store it before anything else changes that.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Member {
    /// Its `room` and `user` are set only in the table.
    pub(crate) row: MemberRow,
    /// `seen` includes the unread messages that were erased up to this position.
    pub(crate) through: u64,
    place: Place,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Nowhere,
    Table(u32),
    /// With its role, and what the roster has.
    Disk(Role, Option<[u64; 3]>),
}

impl Default for Member {
    fn default() -> Self {
        Self { row: MemberRow::new_zeroed(), through: 0, place: Place::Nowhere }
    }
}

impl Member {
    pub(crate) fn is_in_table(&self) -> bool {
        matches!(self.place, Place::Table(_))
    }

    /// Whether it is more than a guest of slow mode.
    pub(crate) fn is_listed(&self) -> bool {
        self.row.role() != Role::None || self.row.shown_mute() > 0
    }

    fn listed(&self) -> Option<[u64; 3]> {
        self.is_listed().then(|| [self.row.role.into(), self.row.muted_until.get(), self.row.read.get()])
    }
}

/// A room's numbers of users.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Census {
    /// Members and banned users.
    pub(crate) roles: u64,
    pub(crate) members: u64,
    pub(crate) owners: u64,
}

impl Census {
    fn with(self, role: Role, change: i64) -> Self {
        let add = |count: u64, counts: bool| count.saturating_add_signed(if counts { change } else { 0 });
        let (roles, members) = (add(self.roles, role != Role::None), add(self.members, role.is_member()));
        Self { roles, members, owners: add(self.owners, role == Role::Owner) }
    }
}

pub(super) fn user_prefix(tag: Tag, tenant: TenantId, user: &str) -> Bytes {
    concat(&[&[tag as u8], &tenant.0.to_be_bytes(), StoredName::of(user).as_bytes(), &[0]])
}

/// Moves a time that is neither unset nor endless.
fn shifted(time: u64, lead: i64) -> u64 {
    if (1..u64::MAX).contains(&time) { time.saturating_add_signed(lead).min(u64::MAX - 1) } else { time }
}

impl Chat {
    /// Whether a room may have rows of users. Most open rooms have none.
    pub(in crate::chat) fn has_members(&self, id: RoomId) -> bool {
        self.is_extended() && Details::at(&self.forest, id).has_members()
    }

    pub(super) fn user_key(&self, tag: Tag, id: RoomId, user: &str) -> Bytes {
        concat(&[
            &user_prefix(tag, self.room_row(id).tenant, user),
            &id.to_be_bytes(),
            &self.base(id).to_be_bytes(),
        ])
    }

    pub(in crate::chat) fn room_key(&self, tag: Tag, id: RoomId, rest: &[u8]) -> Bytes {
        key_of(tag as u8, (id, self.base(id)), rest)
    }

    /// Whether the room that a key names still exists.
    pub(in crate::chat) fn is_current(&self, (id, base): (RoomId, u64)) -> bool {
        id < self.rooms.len() && self.base(id) == base && !self.details(id).has(tables::DELETED)
    }

    /// A user's row, without the erasures since it was stored.
    #[inline(never)]
    pub(in crate::chat) fn standing(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        user: &str,
    ) -> Option<Member> {
        let details = self.details(id);
        if let Some(slot) = (details.members > 0).then(|| self.members.find(&self.forest, id, user)).flatten()
        {
            return Some(self.table_member(slot));
        }
        let value = details
            .has(HAS_MEMBER_ROWS)
            .then(|| self.row(source, &self.user_key(Tag::Membership, id, user)))??;
        Some(self.decode_member(&value))
    }

    /// A user's row, with the right number of unread messages.
    #[inline(never)]
    pub(in crate::chat) fn member(&self, source: &mut Source<'_>, id: RoomId, user: &str) -> Option<Member> {
        let mut member = self.standing(source, id, user)?;
        self.count_erasures(source, (id, user), &mut member);
        Some(member)
    }

    #[inline(never)]
    pub(in crate::chat) fn table_member(&self, slot: u32) -> Member {
        self.without_ended_mute(Member {
            row: *MemberRow::at(&self.forest, slot),
            through: 0,
            place: Place::Table(slot),
        })
    }

    #[inline(never)]
    pub(in crate::chat) fn decode_member(&self, mut value: &[u8]) -> Member {
        let [role, muted_until, read, joined, seen, own, last_own, last_time, through] = unpack(&mut value);
        let (mut member, lead) = (Member { through, ..Member::default() }, -self.clock_lead().cast_signed());
        let row = &mut member.row;
        (row.role, row.read, row.joined, row.seen) = (role as u8, read.into(), joined.into(), seen.into());
        (row.own, row.last_own) = (own.into(), last_own.into());
        (row.muted_until, row.last_time) =
            (shifted(muted_until, lead).into(), shifted(last_time, lead).into());
        member.place = Place::Disk(member.row.role(), member.listed());
        self.without_ended_mute(member)
    }

    fn without_ended_mute(&self, mut member: Member) -> Member {
        if member.row.muted_until > 0
            && member.row.muted_until <= self.forest.rows.clock().saturating_sub(self.clock_lead())
        {
            member.row.muted_until.set(0);
        }
        member
    }

    /// Stores a changed copy. From release 3 on, that moves it to disk.
    #[inline(never)]
    pub(in crate::chat) fn store_member(&mut self, id: RoomId, user: &str, member: &Member) {
        if self.has_rows() {
            if let Place::Table(slot) = member.place {
                self.remove_table_member(id, slot);
            }
            return self.write_member(id, user, member);
        }
        let slot = if let Place::Table(slot) = member.place { slot } else { self.add_table_member(id, user) };
        MemberRow { room: (id + 1).into(), user: Name::of_user(user), ..member.row }
            .put(&mut self.forest, slot);
    }

    fn write_member(&mut self, id: RoomId, user: &str, member: &Member) {
        let (row, lead) = (&member.row, self.clock_lead().cast_signed());
        let (old, was_listed) =
            if let Place::Disk(role, listed) = member.place { (role, listed) } else { (Role::None, None) };
        let [muted_until, last_time] = [row.muted_until, row.last_time].map(|time| shifted(time.get(), lead));
        let mut life = Life::of(Owner::Room(number(&self.forest, id), self.base(id)));
        self.flag_room(id, HAS_MEMBER_ROWS);
        if old != row.role() || self.noted(Note::Roles).is_none() {
            self.change_census(id, life, (old, row.role()));
        }
        if row.role() == Role::None && row.shown_mute() < u64::MAX {
            let paused_until = last_time.saturating_add(u64::from(self.details(id).slow_s.get()) * SECOND);
            life = Life { until_s: muted_until.max(paused_until).div_ceil(SECOND), ..Life::default() };
        }
        let (role, read, joined, seen) = (row.role.into(), row.read.get(), row.joined.get(), row.seen.get());
        let numbers = [
            role,
            muted_until,
            read,
            joined,
            seen,
            row.own.get(),
            row.last_own.get(),
            last_time,
            member.through,
        ];
        let key = self.user_key(Tag::Membership, id, user);
        self.forest.rows.put(&key, life, &pack(&numbers));
        if member.listed() != was_listed {
            let key = self.room_key(Tag::Roster, id, user.as_bytes());
            if member.is_listed() {
                self.forest.rows.put(&key, life, &pack(&numbers[..3]));
            } else {
                self.forest.rows.remove(&key);
            }
        }
    }

    fn change_census(&mut self, id: RoomId, life: Life, (old, new): (Role, Role)) {
        let before = self.disk_census(&mut Source::fetched(), id);
        let (Census { roles, members, owners }, key) =
            (before.with(old, -1).with(new, 1), self.room_key(Tag::Census, id, &[]));
        self.forest.rows.put(&key, life, &pack(&[roles, members, owners]));
        self.add_to_note(Note::Roles, roles.wrapping_sub(before.roles).cast_signed());
    }

    #[inline(never)]
    pub(in crate::chat) fn disk_census(&self, source: &mut Source<'_>, id: RoomId) -> Census {
        let row = self
            .may_have(id, HAS_MEMBER_ROWS)
            .then(|| self.row(source, &self.room_key(Tag::Census, id, &[])));
        let [roles, members, owners] = unpack(&mut &row.flatten().unwrap_or_default()[..]);
        Census { roles, members, owners }
    }

    #[inline(never)]
    pub(in crate::chat) fn census(&self, source: &mut Source<'_>, id: RoomId) -> Census {
        let roles = self.members.in_room(id, 0).map(|slot| MemberRow::at(&self.forest, slot).role());
        roles.fold(self.disk_census(source, id), |census, role| census.with(role, 1))
    }

    /// The caller has checked that there is space. Names are short before release 3.
    fn add_table_member(&mut self, id: RoomId, user: &str) -> u32 {
        let (tenant, slot) = (self.room_row(id).tenant, self.members.slots.take());
        self.members.insert(slot, (tenant, id), user);
        self.quotas.add(Table::Members, tenant, tables::creator(&self.forest, id).get(), 1);
        Details::at_mut(&mut self.forest, id).members += 1;
        slot
    }

    pub(in crate::chat) fn remove_table_member(&mut self, id: RoomId, slot: u32) {
        let (tenant, user) = (self.room_row(id).tenant, MemberRow::at(&self.forest, slot).user);
        self.members.remove(slot, (tenant, id), user.get());
        self.long_names.release(&mut self.forest, user.get());
        self.quotas.add(Table::Members, tenant, tables::creator(&self.forest, id).get(), -1);
        MemberRow::clear(&mut self.forest, slot);
        Details::at_mut(&mut self.forest, id).members -= 1;
    }

    /// Passes a room's listed users on disk to `sink` in the order of their names, from the one after `after`.
    pub(in crate::chat) fn scan_roster(
        &self,
        source: &mut Source<'_>,
        (id, after): (RoomId, &[u8]),
        sink: &mut dyn FnMut(&str, Member) -> bool,
    ) {
        if self.may_have(id, HAS_MEMBER_ROWS) {
            source.scan(
                &self.forest,
                &self.room_key(Tag::Roster, id, &[]),
                &concat(&[after, &[0]]),
                &mut |name, value| {
                    let member = self.decode_member(value);
                    !member.is_listed() || sink(core::str::from_utf8(name).unwrap_or_default(), member)
                },
            );
        }
    }

    /// The first `limit` of a room's listed users after a name that `fit`, in order. It sorts only those.
    pub(in crate::chat) fn roster(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        (after, limit): (&str, usize),
        fits: &dyn Fn(&str, Role) -> bool,
    ) -> Vec<(String, MemberRow)> {
        let mut found: Vec<(String, MemberRow)> = Vec::new();
        let mut offer = |name: &str, member: Member| {
            let at = found.partition_point(|(other, _)| **other < *name);
            if at < limit && name > after && member.is_listed() && fits(name, member.row.role()) {
                found.truncate(limit - 1);
                found.insert(at, (name.to_owned(), member.row));
            }
            found.len() < limit
        };
        self.scan_roster(source, (id, after.as_bytes()), &mut offer);
        for slot in self.members.in_room(id, 0) {
            offer(self.user_name(MemberRow::at(&self.forest, slot).user.get()), self.table_member(slot));
        }
        found
    }

    /// A user's first `limit` rooms from the slot `from` on, in order.
    pub(in crate::chat) fn rooms_of(
        &self,
        source: &mut Source<'_>,
        (tenant, user): (TenantId, &str),
        (from, limit): (RoomId, usize),
    ) -> Vec<(RoomId, Member)> {
        let mut found = Vec::new();
        source.scan(
            &self.forest,
            &user_prefix(Tag::Membership, tenant, user),
            &from.to_be_bytes(),
            &mut |room, value| {
                let (room, member) = (place_of(room), self.decode_member(value));
                found.extend(
                    (member.is_listed() && self.is_current(room) && !self.is_foreign(room.0))
                        .then_some((room.0, member)),
                );
                found.len() < limit
            },
        );
        for (slot, id, _) in self
            .members
            .of_user(&self.forest, (tenant, user), 0)
            .filter(|row| row.1 >= from && !self.is_foreign(row.1))
        {
            found.insert(found.partition_point(|(other, _)| *other < id), (id, self.table_member(slot)));
        }
        found.truncate(limit);
        found.iter_mut().for_each(|(id, member)| self.count_erasures(source, (*id, user), member));
        found
    }

    /// Records that the room's next entry erases a message. `author` is a fingerprint.
    pub(in crate::chat) fn log_erasure(&mut self, id: RoomId, message: u64, author: u64) {
        let position = self.room_row(id).head + 1;
        let life = Life { until_s: self.second_after(ERASURES_KEPT), ..self.life_of((id, position)) };
        self.forest.rows.put(
            &key_of(Tag::Erasure as u8, (id, position), &[]),
            life,
            &pack(&[message, author]),
        );
    }

    /// The prefix and the start of the rows of a room's erasures after a position, if it may have any.
    pub(in crate::chat) fn erasures_after(&self, id: RoomId, position: u64) -> Option<(Bytes, [u8; 8])> {
        (self.has_rows() && self.details(id).last_erasure > position)
            .then(|| (concat(&[&[Tag::Erasure as u8], &id.to_be_bytes()]), (position + 1).to_be_bytes()))
    }

    /// Counts the unread messages that were erased since the row was stored as seen. An erasure so visits no member.
    #[inline(never)]
    pub(in crate::chat) fn count_erasures(
        &self,
        source: &mut Source<'_>,
        (id, user): (RoomId, &str),
        member: &mut Member,
    ) {
        let row = &mut member.row;
        let range = self.erasures_after(id, member.through.max(row.read.get()));
        if let Some((prefix, from)) = range.filter(|_| row.role().is_member()) {
            let own = fingerprint(user);
            source.scan(&self.forest, &prefix, &from, &mut |_, mut value| {
                let [message, author] = unpack(&mut value);
                row.seen += u64::from(row.read < message && author != own);
                true
            });
            member.through = self.details(id).last_erasure.get();
        }
    }
}
