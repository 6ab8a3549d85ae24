//! A user's state in a room, which is in the legacy table or on disk.
//!
//! On disk, the row by user has the whole state. The row by room, in its *roster*, has only what `members` shows.

use alloc::borrow::ToOwned as _;
use alloc::string::String;
use alloc::vec::Vec;

use zerocopy::FromZeros as _;

use super::authors::{IndexWriter, author_id};
use super::packed::{Packed as _, packed};
use super::{Note, Tag, key_of, message_of};
use crate::chat::ids::{MessageId, Person, Position, RoomId, Seq, StoredRoom};
use crate::chat::legacy::Members;
use crate::chat::tables::{self, Demand, HAS_MEMBER_ROWS, MemberRow, Name, Row as _, number};
use crate::chat::{Chat, SECOND, StoredName, Turn};
use crate::errors::ErrorCode;
use crate::store::rows::{Bytes, Life, Owner, Source, concat};
use crate::types::TenantId;
use crate::wire::people::names;
use crate::wire::rooms::{Role, RoomKind, fingerprint};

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
    pub(crate) through: Position,
    storage: MemberStorage,
    /// What [`Self::last_message`] is for the row on disk.
    stored_message: Position,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MemberStorage {
    Nowhere,
    Table(u32),
    /// With its role, and what the roster has.
    Disk(Role, Option<RosterRow>),
}

impl Default for Member {
    fn default() -> Self {
        Self {
            row: MemberRow::new_zeroed(),
            through: Position::NONE,
            storage: MemberStorage::Nowhere,
            stored_message: Position::NONE,
        }
    }
}

impl Member {
    pub(crate) fn is_in_table(&self) -> bool {
        matches!(self.storage, MemberStorage::Table(_))
    }

    /// Whether it is more than a guest of slow mode.
    pub(crate) fn is_listed(&self) -> bool {
        self.row.role() != Role::None || self.row.shown_mute() > 0
    }

    /// The message for which this row stands in the author index. The row of a user who is no member may expire.
    pub(super) fn last_message(&self) -> Position {
        if self.row.role().is_member() { Position(self.row.last_own.get()) } else { Position::NONE }
    }

    fn listed(&self) -> Option<RosterRow> {
        self.is_listed().then(|| RosterRow {
            role: self.row.role,
            muted_until: self.row.muted_until.get(),
            read: Position(self.row.read.get()),
        })
    }

    /// The position after which erasures may still lower the number of unread messages.
    fn counted_through(&self) -> Position {
        self.through.max(Position(self.row.read.get()))
    }
}

packed! {
    /// The row by user. See [`MemberRow`] and [`Member`] for the fields. Mutes and pauses are on the rows' clock.
    struct MembershipRow {
        role: u8,
        muted_until: u64,
        read: Position,
        joined: u64,
        seen: u64,
        own: u64,
        last_own: Position,
        last_time: u64,
        through: Position,
    }

    /// The row by room. It is the start of a [`MembershipRow`], and is decoded as one.
    struct RosterRow {
        role: u8,
        muted_until: u64,
        read: Position,
    }

    /// A room's numbers of users.
    pub(crate) struct Census {
        /// Members and banned users.
        roles: u64,
        members: u64,
        owners: u64,
    }

    /// The erasure of a message. The fingerprints of the members who ignore the message follow.
    struct ErasureRow {
        message: Position,
        /// The fingerprint of the message's author.
        author: u64,
    }
}

/// The rows of a room's legacy table that a sweep examines.
#[derive(Clone, Copy)]
pub(crate) enum Guests<'a> {
    One(&'a str),
    Few,
    All,
}

impl Census {
    fn with(self, role: Role, change: i64) -> Self {
        let add = |count: u64, counts: bool| count.saturating_add_signed(if counts { change } else { 0 });
        let roles = add(self.roles, role != Role::None);
        let members = add(self.members, role.is_member());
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
        self.details(id).has_members()
    }

    pub(in crate::chat) fn user_key(&self, tag: Tag, id: RoomId, user: &str) -> Bytes {
        concat(&[
            &user_prefix(tag, self.room_row(id).tenant, user),
            &id.to_be_bytes(),
            &self.base(id).to_be_bytes(),
        ])
    }

    pub(in crate::chat) fn room_key(&self, tag: Tag, id: RoomId, rest: &[u8]) -> Bytes {
        key_of(tag as u8, self.entry_at(id, Seq(0)), rest)
    }

    /// The room with whose slot and base some bytes of a key begin, if it still exists.
    pub(in crate::chat) fn current_room(&self, key: &[u8]) -> Option<RoomId> {
        let MessageId { room: id, position: Position(base) } = message_of(key);
        (self.rooms.has_slot(id) && self.base(id) == base && !self.details(id).has(tables::DELETED))
            .then_some(id)
    }

    /// Fetches what reading a user's state needs, and storing it with the same role.
    pub(in crate::chat) fn fetch_member(&self, source: &mut Source<'_>, id: RoomId, user: &str) {
        let Some(member) = self.standing(source, id, user) else { return };
        if member.is_in_table() {
            // Storing the member moves it to disk, where it is counted.
            self.disk_census(source, id);
        }
        if member.row.role().is_member() {
            self.fetch_erasures(source, id, member.counted_through());
        }
    }

    /// A user's row, without the erasures since it was stored.
    pub(in crate::chat) fn standing(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        user: &str,
    ) -> Option<Member> {
        let details = self.details(id);
        if let Some(slot) =
            (details.members > 0).then(|| self.legacy.members.find(&self.forest, id, user)).flatten()
        {
            return Some(self.table_member(slot));
        }

        let value = details
            .has(HAS_MEMBER_ROWS)
            .then(|| self.row(source, &self.user_key(Tag::Membership, id, user)))??;
        Some(self.decode_member(&value))
    }

    /// A user's row, with the right number of unread messages.
    pub(in crate::chat) fn member(&self, source: &mut Source<'_>, id: RoomId, user: &str) -> Option<Member> {
        let mut member = self.standing(source, id, user)?;
        self.count_erasures(source, id, user, &mut member);
        Some(member)
    }

    pub(in crate::chat) fn table_member(&self, slot: u32) -> Member {
        self.without_ended_mute(Member {
            row: *MemberRow::at(&self.forest, slot),
            through: Position::NONE,
            storage: MemberStorage::Table(slot),
            stored_message: Position::NONE,
        })
    }

    pub(in crate::chat) fn decode_member(&self, value: &[u8]) -> Member {
        let stored = MembershipRow::unpack(value);
        let lead = -self.clock_lead().cast_signed();
        let row = MemberRow {
            role: stored.role,
            muted_until: shifted(stored.muted_until, lead).into(),
            joined: stored.joined.into(),
            read: stored.read.0.into(),
            seen: stored.seen.into(),
            own: stored.own.into(),
            last_own: stored.last_own.0.into(),
            last_time: shifted(stored.last_time, lead).into(),
            ..MemberRow::new_zeroed()
        };

        let mut member = Member { row, through: stored.through, ..Member::default() };
        member.stored_message = member.last_message();
        member.storage = MemberStorage::Disk(row.role(), member.listed());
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
    pub(in crate::chat) fn store_member(&mut self, id: RoomId, user: &str, member: &Member) {
        if self.has_rows() {
            if let MemberStorage::Table(slot) = member.storage {
                self.remove_table_member(slot);
            }
            return self.write_member(id, user, member);
        }

        let slot = if let MemberStorage::Table(slot) = member.storage {
            slot
        } else {
            self.legacy.members.add(&mut self.forest, &mut self.quotas, id, user)
        };

        MemberRow { room: StoredRoom::of(id), user: Name::of_user(user), ..member.row }
            .put(&mut self.forest, slot);
    }

    fn write_member(&mut self, id: RoomId, user: &str, member: &Member) {
        let row = &member.row;
        let lead = self.clock_lead().cast_signed();
        let (old, was_listed) = if let MemberStorage::Disk(role, listed) = member.storage {
            (role, listed)
        } else {
            (Role::None, None)
        };

        let [muted_until, last_time] = [row.muted_until, row.last_time].map(|time| shifted(time.get(), lead));
        let mut life = Life::of(Owner::Room(number(&self.forest, id), self.base(id)));
        self.flag_room(id, HAS_MEMBER_ROWS);

        if old != row.role() || self.noted(Note::Roles).is_none() {
            self.change_census(id, life, old, row.role());
        }
        if row.role() == Role::None && row.shown_mute() < u64::MAX {
            // A guest's row is needed only until the mute and the pause of slow mode have ended.
            let paused_until = last_time.saturating_add(u64::from(self.details(id).slow_s.get()) * SECOND);
            life = Life { until_s: muted_until.max(paused_until).div_ceil(SECOND), ..Life::default() };
        }

        if (old.is_member() || member.is_in_table()) && !row.role().is_member() {
            self.remove_thread_markers(id, user);
        }
        if member.last_message() < member.stored_message {
            self.index_departure(user, id.at(member.stored_message));
        }

        let read = Position(row.read.get());
        let stored = MembershipRow {
            role: row.role,
            muted_until,
            read,
            joined: row.joined.get(),
            seen: row.seen.get(),
            own: row.own.get(),
            last_own: Position(row.last_own.get()),
            last_time,
            through: member.through,
        };

        let key = self.user_key(Tag::Membership, id, user);
        self.forest.rows.put(&key, life, &stored.pack());
        if member.listed() != was_listed {
            let key = self.room_key(Tag::Roster, id, user.as_bytes());
            if member.is_listed() {
                self.forest.rows.put(&key, life, &RosterRow { role: row.role, muted_until, read }.pack());
            } else {
                self.forest.rows.remove(&key);
            }
        }
    }

    #[cold]
    fn index_departure(&mut self, user: &str, last_message: MessageId) {
        let tenant = self.room_row(last_message.room).tenant;
        if self.indexes_authors_of(tenant) {
            self.index_author(author_id(tenant, user), last_message, IndexWriter::Departure);
        }
    }

    fn change_census(&mut self, id: RoomId, life: Life, old: Role, new: Role) {
        let before = self.disk_census(&mut Source::fetched(), id);
        let after = before.with(old, -1).with(new, 1);
        let key = self.room_key(Tag::Census, id, &[]);
        self.forest.rows.put(&key, life, &after.pack());
        self.add_to_note(Note::Roles, after.roles.wrapping_sub(before.roles).cast_signed());
    }

    pub(in crate::chat) fn disk_census(&self, source: &mut Source<'_>, id: RoomId) -> Census {
        if !self.may_have(id, HAS_MEMBER_ROWS) {
            return Census::default();
        }
        Census::unpack(&self.row_or_empty(source, &self.room_key(Tag::Census, id, &[])))
    }

    pub(in crate::chat) fn census(&self, source: &mut Source<'_>, id: RoomId) -> Census {
        let roles = self.legacy.members.in_room(id, 0).map(|slot| MemberRow::at(&self.forest, slot).role());
        roles.fold(self.disk_census(source, id), |census, role| census.with(role, 1))
    }

    /// Checks that the rooms of `creator` can have more users with a state. Only the legacy table has a limit.
    pub(in crate::chat) fn check_member_space(
        &self,
        turn: Turn,
        creator: Person<'_>,
        rows: u32,
    ) -> Result<(), ErrorCode> {
        if self.has_rows() {
            return Ok(());
        }
        let demand = Demand { context: turn.context, tenant: creator.tenant, user: creator.user, rows };
        self.legacy.members.check_space(&self.forest, &self.quotas, demand)
    }

    /// Removes the state of guests who are no longer muted or slowed down. Rows on disk end by themselves.
    pub(in crate::chat) fn sweep_guests(&mut self, turn: Turn, id: RoomId, guests: Guests<'_>) {
        let slots = match guests {
            _ if self.has_rows() => return,
            Guests::One(user) => self.legacy.members.find(&self.forest, id, user).as_slice().to_vec(),
            Guests::Few => self.legacy.members.sample(id, turn.time),
            Guests::All => self.legacy.members.in_room(id, 0).collect(),
        };

        for slot in slots {
            if Members::is_expired(&self.forest, slot, turn.now) {
                self.remove_table_member(slot);
            }
        }
    }

    /// Removes the users of a room that is being deleted. Rows on disk end with the room, and are only uncounted.
    pub(in crate::chat) fn remove_members(&mut self, id: RoomId) {
        for slot in self.legacy.members.in_room(id, 0).collect::<Vec<u32>>() {
            self.remove_table_member(slot);
        }
        if let roles @ 1.. = self.disk_census(&mut Source::fetched(), id).roles {
            self.add_to_note(Note::Roles, -roles.cast_signed());
        }
    }

    fn remove_table_member(&mut self, slot: u32) {
        self.legacy.members.remove(&mut self.forest, &mut self.quotas, &mut self.long_names, slot);
    }

    /// Fetches a room's census and, if the command `walks` the roster and the room is small enough, the roster.
    pub(in crate::chat) fn fetch_roster(&self, source: &mut Source<'_>, id: RoomId, walks: bool) {
        let is_small = self.disk_census(source, id).roles <= ROSTER_STEP as u64;
        // While the block of the census is missing, every room looks small.
        if is_small && walks && source.check().is_ok() {
            // The check of a direct room's users skips guests, of which release 2 allowed any number.
            let needs_all = self.rules().refuses_missed_rows && self.details(id).kind() == RoomKind::Direct;
            let limit = if needs_all { usize::MAX } else { ROSTER_STEP };
            source.cover(&self.forest, &self.room_key(Tag::Roster, id, &[]), &[], limit);
        }
    }

    /// Passes a room's listed users on disk to `sink` in the order of their names, from the one after `after`.
    pub(in crate::chat) fn scan_roster(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        after: &[u8],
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
        after: &str,
        limit: usize,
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

        self.scan_roster(source, id, after.as_bytes(), &mut offer);
        for slot in self.legacy.members.in_room(id, 0) {
            offer(self.user_name(MemberRow::at(&self.forest, slot).user.get()), self.table_member(slot));
        }
        found
    }

    /// A user's first `limit` rooms from the slot `from` on, in order.
    pub(in crate::chat) fn rooms_of(
        &self,
        source: &mut Source<'_>,
        Person { tenant, user }: Person<'_>,
        from: RoomId,
        limit: usize,
    ) -> Vec<(RoomId, Member)> {
        let mut found = Vec::new();
        source.scan(
            &self.forest,
            &user_prefix(Tag::Membership, tenant, user),
            &from.to_be_bytes(),
            &mut |room, value| {
                // The room's other rows load while `current_room` waits for its details.
                let slot = message_of(room).room;
                if self.rooms.has_slot(slot) {
                    tables::prefetch_room(&self.forest, slot, &self.limits);
                }

                let member = self.decode_member(value);
                let id = self.current_room(room).filter(|id| member.is_listed() && !self.is_foreign(*id));
                found.extend(id.map(|id| (id, member)));
                found.len() < limit
            },
        );

        for (slot, id, _) in self
            .legacy
            .members
            .of_user(&self.forest, tenant, user, 0)
            .filter(|row| row.1 >= from && !self.is_foreign(row.1))
        {
            found.insert(found.partition_point(|(other, _)| *other < id), (id, self.table_member(slot)));
        }

        found.truncate(limit);
        found.iter_mut().for_each(|(id, member)| self.count_erasures(source, *id, user, member));
        found
    }

    /// Records that the room's next entry erases a message. `author` is a fingerprint.
    pub(in crate::chat) fn log_erasure(&mut self, message: MessageId, author: u64, ignoring: &[u8]) {
        let erasure = self.next_entry(message.room);
        let life = Life { until_s: self.second_after(ERASURES_KEPT), ..self.life_of(erasure) };
        let mut row = ErasureRow { message: message.position, author }.pack();
        names(ignoring).for_each(|user| row.extend_from_slice_copy(&fingerprint(user).to_be_bytes()));
        self.forest.rows.put(&key_of(Tag::Erasure as u8, erasure, &[]), life, &row);
    }

    /// Fetches what [`Self::count_erasures`] reads for a member who has counted up to a position.
    pub(in crate::chat) fn fetch_erasures(&self, source: &mut Source<'_>, id: RoomId, after: Position) {
        if let Some((prefix, from)) = self.erasures_after(id, after) {
            source.cover(&self.forest, &prefix, &from, usize::MAX);
        }
    }

    /// The prefix and the start of the rows of a room's erasures after a position, if it may have any.
    fn erasures_after(&self, id: RoomId, position: Position) -> Option<(Bytes, [u8; 8])> {
        (self.has_rows() && self.details(id).last_erasure > position.0)
            .then(|| (concat(&[&[Tag::Erasure as u8], &id.to_be_bytes()]), position.next().0.to_be_bytes()))
    }

    /// Counts the unread messages that were erased since the row was stored as seen. An erasure so visits no member.
    pub(in crate::chat) fn count_erasures(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        user: &str,
        member: &mut Member,
    ) {
        let range = self.erasures_after(id, member.counted_through());
        let row = &mut member.row;
        if let Some((prefix, from)) = range.filter(|_| row.role().is_member()) {
            let own = fingerprint(user);
            source.scan(&self.forest, &prefix, &from, &mut |_, mut value| {
                let ErasureRow { message, author } = ErasureRow::take(&mut value);
                let was_seen = author == own || value.as_chunks().0.contains(&own.to_be_bytes());
                row.seen += u64::from(Position(row.read.get()) < message && !was_seen);
                true
            });
            member.through = Position(self.details(id).last_erasure.get());
        }
    }
}
