//! New rooms: those that are opened on first use, and those that are created with settings and members.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use zerocopy::IntoBytes as _;
use zerocopy::little_endian::U64;

use crate::chat::ids::{Person, RoomId};
use crate::chat::rows::global::{DELETIONS_MAX, ended_key, unique_number};
use crate::chat::rows::members::Member;
use crate::chat::rows::new_rows::NewRows;
use crate::chat::rows::{Claim, MEMBER_BYTES};
use crate::chat::tables::{self, CopyState, Details, GlobalRow, Name, Origin, Room, Row as _, Table, Text};
use crate::chat::{Chat, Done, NEVER_FULL, Refusal, Turn, is_room_name, is_vault};
use crate::errors::ErrorCode;
use crate::store::rows::{Source, concat, pack};
use crate::types::TenantId;
use crate::wire::chat::{Outcome, Publish, RoomEvent};
use crate::wire::entry::Digest;
use crate::wire::global::Roles;
use crate::wire::people::REPORTS;
use crate::wire::rooms::{MemberList, Role, RoomKind, Settings, Subject, Variant};

/// What a command asks of a room that it creates.
#[derive(Clone, Copy)]
pub(crate) struct NewRoom<'a> {
    pub(crate) kind: RoomKind,
    pub(crate) settings: &'a Settings<'a>,
    pub(crate) members: MemberList<'a>,
    /// The regions of a global room.
    pub(crate) regions: Option<Roles>,
    pub(crate) is_encrypted: bool,
    pub(crate) variant: Option<Variant>,
}

/// Only this many rooms have their names in the table of names, which is never evicted.
const RESIDENT_NAMES: u32 = 1 << 17;

impl Chat {
    pub(in crate::chat) fn open(&mut self, turn: Turn, subject: Subject<'_>, feed: &mut Vec<u8>) -> Done {
        let Subject { tenant, room: name, user } = subject;
        turn.check_names(name, user)?;

        let id = match self.rooms.find(&self.forest, tenant, name) {
            Some(id) => self.reader(id, user, turn.context.is_admin).map(|_| id),
            None if !is_room_name(name) && turn.rules.hides_direct_rooms => {
                Err(self.absent_room(turn, tenant, name))
            }
            None if !is_room_name(name) => Err(ErrorCode::RoomUnknown),
            None => {
                let is_possible = self.check_new_room(turn, tenant, name, self.creator(turn, user));
                is_possible.map(|()| self.insert_room(turn, subject, feed))
            }
        };

        Ok(self.at_head(turn, id.map_err(|error| turn.refused(error))?))
    }

    /// Fetches the blocks that [`Self::create`] checks.
    pub(in crate::chat) fn fetch_creation(
        &self,
        source: &mut Source<'_>,
        creator: Subject<'_>,
        members: MemberList<'_>,
    ) {
        for (name, _) in members.iter() {
            self.fetch_may_add(source, creator, name);
        }
        for (blocker, user) in members.pair() {
            self.block(source, Person { tenant: creator.tenant, user: blocker }, user);
        }
    }

    pub(in crate::chat) fn create(
        &mut self,
        turn: Turn,
        entry: &Publish<'_>,
        existing: Option<RoomId>,
        room: &NewRoom<'_>,
        feed: &mut Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        let NewRoom { kind, settings, members, regions, is_encrypted, variant } = *room;
        let tenant = entry.tenant;
        let user = entry.user;
        let is_direct = kind == RoomKind::Direct;
        if is_room_name(entry.room) == is_direct || entry.room == REPORTS {
            return Err(ErrorCode::RoomNameInvalid.into());
        }

        if is_direct && let Some(detour) = self.detour(turn, entry, existing, members, variant)? {
            return Ok(detour.outcome(turn.outcome()));
        }
        if let Some(id) = existing {
            return Ok(self.reopen(turn, id, user, is_direct)?);
        }

        let mut roles: BTreeMap<&str, Role> =
            members.iter().filter(|(_, role)| *role != Role::None).collect();
        roles.keys().try_for_each(|member| turn.check_user(member))?;
        roles
            .iter()
            .filter(|(_, role)| role.is_member())
            .try_for_each(|(name, _)| self.may_add(turn, entry, name))?;

        if !turn.context.is_admin {
            roles.insert(user, if is_direct { Role::Member } else { Role::Owner });
        }

        let creator = self.creator(turn, user);
        self.check_settings(None, settings)?;
        self.check_new_room(turn, tenant, entry.room, creator)?;
        self.check_member_space(turn, Person { tenant, user: creator }, roles.len() as u32)?;
        self.check_entry(turn, entry)?;

        let bytes: u64 = roles.keys().map(|name| MEMBER_BYTES + 2 * name.len() as u64).sum();
        self.check_row_space(Claim::Bulk(if regions.is_some() { 2 * bytes } else { bytes }))?;
        regions.map_or(Ok(()), |_| self.add_global_table(turn))?;

        let id = self.insert_room(turn, Subject { tenant, room: entry.room, user }, feed);
        Details::at_mut(&mut self.forest, id).kind =
            kind as u8 | if is_encrypted { tables::ENCRYPTED } else { 0 };

        if let Some(regions) = regions {
            let mut row =
                GlobalRow { room: unique_number(turn, &entry.salt), roles: regions, ..GlobalRow::default() };
            if turn.rules.global_guarantees {
                *row.state_mut() = CopyState::new(self.creation_fingerprint(entry, room, &roles));
            }
            row.put(&mut self.forest, id);
        }

        self.charge_members(id, entry, roles.len());
        self.put_settings(turn, id, settings);
        self.put_setter(turn, id, entry.user, settings);
        if turn.rules.vaults && is_vault(entry.room) {
            self.lift_message_limit(id);
        }

        let outcome = self.append(turn, entry, id, feed);
        for (name, role) in roles {
            let mut member = Member::default();
            self.put_role(turn, id, &mut member.row, role);
            self.store_member(id, name, &member);
            self.announce_member(id, name, feed);
        }

        if is_direct {
            self.apply_pair_blocks(id, members, feed);
        }
        Ok(outcome)
    }

    /// The outcome of a creation whose room exists.
    fn reopen(&self, turn: Turn, id: RoomId, user: &str, is_direct: bool) -> Result<Outcome, ErrorCode> {
        if !is_direct {
            return Err(ErrorCode::RoomExists);
        }
        self.reader(id, user, turn.context.is_admin)?;
        self.require_unblocked(turn, id, user)?;
        Ok(self.unchanged(turn, id))
    }

    fn apply_pair_blocks(&mut self, id: RoomId, members: MemberList<'_>, feed: &mut Vec<u8>) {
        let tenant = self.room_row(id).tenant;
        for (blocker, user) in members.pair() {
            if self.has_blocked(&mut Source::fetched(), Person { tenant, user: blocker }, user) {
                self.change_personal(id, user, feed, &|personal| personal.is_blocked = true);
            }
        }
    }

    /// The listed users, without those whom the creator may not add.
    pub(in crate::chat) fn without_blockers<'a>(
        &self,
        turn: Turn,
        entry: &Publish<'_>,
        members: MemberList<'_>,
        buffer: &'a mut Vec<u8>,
    ) -> MemberList<'a> {
        let allowed = members
            .iter()
            .filter(|(user, role)| !role.is_member() || self.may_add(turn, entry, user).is_ok());
        MemberList::encode(allowed, buffer).expect(NEVER_FULL)
    }

    /// Fetches the deleted rooms that [`Self::creation_fingerprint`] reads. Earlier commands of the entry may void some.
    #[cold]
    pub(in crate::chat) fn fetch_predecessors(&self, source: &mut Source<'_>, tenant: TenantId, name: &str) {
        source.cover(&self.forest, &ended_key(tenant, name, &[]), &[], 2 * DELETIONS_MAX);
    }

    /// A number that is the same for equal creations of a global room in different regions. It covers the deleted rooms of
    /// this name, so that a room never merges with a copy of its predecessor.
    #[cold]
    fn creation_fingerprint(
        &self,
        entry: &Publish<'_>,
        room: &NewRoom<'_>,
        members: &BTreeMap<&str, Role>,
    ) -> U64 {
        let mut digest = Digest::ZERO;
        let mut add = |part: &[u8]| digest = Digest::of(&concat(&[&digest.0, part]));

        let Settings { title, meta, slow_s, retain_bytes, is_immutable, .. } = *room.settings;
        add(room.regions.unwrap_or_default().regions.as_bytes());
        add(title.unwrap_or_default().as_bytes());
        add(meta.unwrap_or_default().as_bytes());
        add(&[room.kind as u8, is_immutable.into()]);
        add(&pack(&[slow_s.unwrap_or(0).into(), retain_bytes.unwrap_or(0), members.len() as u64]));
        for (user, role) in members {
            add(&concat(&[&[*role as u8], user.as_bytes()]));
        }

        let mut count = 0;
        Source::fetched().scan(
            &self.forest,
            &ended_key(entry.tenant, entry.room, &[]),
            &[],
            &mut |deleted, _| {
                add(deleted);
                count += 1;
                count < DELETIONS_MAX
            },
        );
        U64::from_bytes(*digest.0.first_chunk().expect("32 bytes")) | 1
    }

    /// Adds the table of global rooms unless the shard has it.
    #[cold]
    pub(in crate::chat) fn add_global_table(&mut self, turn: Turn) -> Result<(), ErrorCode> {
        // Tables are numbered without gaps.
        if !self.stored.are_counted() {
            self.start_counting();
        }

        let mut shapes: Vec<_> = self.forest.tables().collect();
        shapes.push(GlobalRow::shape(self.limits.rooms));

        let had_it = self.forest.slots(GlobalRow::TABLE) > 0;
        if !had_it {
            self.first_copy_op = turn.op;
        }

        let has_it = had_it
            || (self.stored.are_counted() && tables::add_late(&mut self.forest, turn.rules, &shapes, 1));
        if self.prefetched.refuses_misses {
            // A table cannot be taken back, so its first rows must stay too. The command has changed nothing else yet.
            self.forest.begin_undo_log();
        }

        if has_it { Ok(()) } else { Err(ErrorCode::StorageFull) }
    }

    /// Checks that `creator` may add a room.
    pub(in crate::chat) fn check_new_room(
        &self,
        turn: Turn,
        tenant: TenantId,
        room: &str,
        creator: &str,
    ) -> Result<(), ErrorCode> {
        self.check_range(tenant, room)?;
        if self.rooms.is_full() {
            return Err(ErrorCode::TooManyRooms);
        }
        if self.forest.is_full() && !(turn.is_for_placement(tenant, room) && self.forest.admits_erasure(0)) {
            return Err(ErrorCode::StorageFull);
        }

        if turn.rules.fair_shares {
            let excess = self.room_excess(turn, Subject { tenant, room, user: creator });
            return excess.map_or(Ok(()), |_| Err(ErrorCode::QuotaExceeded));
        }

        self.check_table_quota(turn, Table::Rooms, tenant, creator)
    }

    /// The name under which a user's new room counts: none unless users have quotas.
    fn creator<'a>(&self, turn: Turn, user: &'a str) -> &'a str {
        let is_counted = turn.context.quotas.user_percent > 0 && !turn.context.is_admin && self.is_extended();
        if is_counted { user } else { "" }
    }

    /// Adds an empty open room in the lowest free slot.
    pub(in crate::chat) fn insert_room(
        &mut self,
        turn: Turn,
        subject: Subject<'_>,
        feed: &mut Vec<u8>,
    ) -> RoomId {
        let Subject { tenant, room: name, user } = subject;
        let epoch = turn.op;
        RoomEvent::Opened { tenant, room: name, epoch }.encode(feed).expect(NEVER_FULL);

        let id = self.rooms.add(tenant, name);
        self.note_new_rows(NewRows::Room(id));

        let before = self.details(id);
        let room = Room { tenant, epoch, head: before.base.get(), chain: Digest::ZERO };
        let is_evictable = turn.rules.packed_rooms && self.is_extended() && id.0 >= RESIDENT_NAMES;
        let lacks_name_slot = before.has(tables::DELETED) || id.0 >= self.formatted.rooms;
        if is_evictable && !lacks_name_slot {
            // The table of names must still show where the earlier names end.
            tables::put_room(&mut self.forest, id, &room, &[]);
        }
        if is_evictable || lacks_name_slot {
            tables::put_nameless_room(&mut self.forest, id, &room);
            Details::at_mut(&mut self.forest, id).flags = tables::RENAMED;
            Origin::at_mut(&mut self.forest, id).name = Text::new(name);
        } else {
            tables::put_room(&mut self.forest, id, &room, name.as_bytes());
        }

        let creator = self.creator(turn, user);
        if !creator.is_empty() {
            Origin::at_mut(&mut self.forest, id).creator = Name::of_user(creator);
        }

        self.quotas.add_room(tenant, name, creator, 1);
        self.changes.stamp(&mut self.forest, id, turn.time, |row| &mut row.created);
        id
    }
}
