//! Creating, updating and deleting rooms.
//!
//! Invariant: a deleted room keeps no row in any table but that of idempotency keys and, until they are swept,
//! its threads. Its messages are cut as by retention.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use zerocopy::FromZeros as _;

use super::rows::{self, Details, Name, Origin, Row as _, Text};
use super::{Refusal, Table};
use crate::chat::rooms::{Room, RoomId};
use crate::chat::{Chat, Done, NEVER_FULL, Turn, check_names, is_room_name, is_user_name, tables};
use crate::errors::ErrorCode;
use crate::types::TenantId;
use crate::wire::chat::{Outcome, Publish, RoomEvent};
use crate::wire::entry::Digest;
use crate::wire::rooms::{META_MAX, MemberList, Role, RoomKind, Settings, ShardEvent, Subject, TITLE_MAX};

impl Chat {
    /// Checks that `creator` may add a room.
    pub(in crate::chat) fn check_new_room(
        &self,
        turn: Turn,
        (tenant, room): (TenantId, &str),
        creator: &str,
    ) -> Result<(), ErrorCode> {
        self.check_range(tenant, room)?;
        if self.rooms.is_full() {
            return Err(ErrorCode::TooManyRooms);
        }
        if self.forest.is_full() {
            return Err(ErrorCode::StorageFull);
        }
        self.check_quota(turn, (Table::Rooms, 1), tenant, creator)
    }

    /// The name under which a user's new room counts: none unless users have quotas.
    pub(in crate::chat) fn creator<'a>(&self, turn: Turn, user: &'a str) -> &'a str {
        let is_counted = turn.context.quotas.user_percent > 0 && !turn.context.is_admin && self.is_managed();
        if is_counted { user } else { "" }
    }

    /// Adds an empty open room in the lowest free slot.
    pub(in crate::chat) fn add_room(
        &mut self,
        turn: Turn,
        subject: Subject<'_>,
        feed: &mut Vec<u8>,
    ) -> RoomId {
        let (Subject { tenant, room: name, user }, epoch) = (subject, turn.op);
        RoomEvent::Opened { tenant, room: name, epoch }.encode(feed).expect(NEVER_FULL);
        let id = self.rooms.add(tenant, name);
        let before = rows::details(&self.forest, id);
        let room = Room { tenant, epoch, head: before.base.get(), chain: Digest::ZERO };
        if before.has(rows::DELETED) || id >= self.formatted.rooms {
            tables::put_nameless_room(&mut self.forest, id, &room);
            Details::at_mut(&mut self.forest, id).flags = rows::RENAMED;
            Origin::at_mut(&mut self.forest, id).name = Text::new(name);
        } else {
            tables::put_room(&mut self.forest, id, &room, name.as_bytes());
        }
        let creator = self.creator(turn, user);
        if !creator.is_empty() {
            Origin::at_mut(&mut self.forest, id).creator = Name::new(creator);
        }
        self.managed.usage.add(Table::Rooms, tenant, creator, 1);
        id
    }

    pub(super) fn create(
        &mut self,
        turn: Turn,
        entry: &Publish<'_>,
        existing: Option<RoomId>,
        (kind, settings, members): (RoomKind, &Settings<'_>, MemberList<'_>),
        feed: &mut Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        let (tenant, user, is_direct) = (entry.tenant, entry.user, kind == RoomKind::Direct);
        if is_room_name(entry.room) == is_direct {
            return Err(ErrorCode::RoomNameInvalid.into());
        }
        if let Some(id) = existing {
            let known = if is_direct {
                self.reader(id, user, turn.context.is_admin)
            } else {
                Err(ErrorCode::RoomExists)
            };
            return Ok(known.map(|_| self.unchanged(turn, id))?);
        }
        let mut roles: BTreeMap<&str, Role> =
            members.iter().filter(|(_, role)| *role != Role::None).collect();
        if !roles.keys().copied().all(is_user_name) {
            return Err(ErrorCode::UserNameInvalid.into());
        }
        if !turn.context.is_admin {
            roles.insert(user, if is_direct { Role::Member } else { Role::Owner });
        }
        let creator = self.creator(turn, user);
        self.check_settings(None, settings)?;
        self.check_new_room(turn, (tenant, entry.room), creator)?;
        self.check_members_of(turn, (tenant, creator), roles.len() as u32)?;
        self.check_entry(turn, entry)?;
        let id = self.add_room(turn, Subject { tenant, room: entry.room, user }, feed);
        Details::at_mut(&mut self.forest, id).kind = kind as u8;
        self.put_settings(turn, id, settings);
        let outcome = self.append(turn, entry, id, feed);
        for (member, role) in roles {
            let slot = self.add_member(id, member);
            self.put_role(turn, id, slot, role);
            self.announce_member(id, member, feed);
        }
        Ok(outcome)
    }

    pub(super) fn update(
        &mut self,
        turn: Turn,
        entry: &Publish<'_>,
        id: RoomId,
        settings: &Settings<'_>,
        feed: &mut Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        let is_only_slow_mode = *settings == Settings { slow_s: settings.slow_s, ..Settings::default() };
        self.require_role(
            turn,
            id,
            entry.user,
            if is_only_slow_mode { Role::Moderator } else { Role::Owner },
        )?;
        self.check_settings(Some(id), settings)?;
        self.check_entry(turn, entry)?;
        self.put_settings(turn, id, settings);
        let outcome = self.append(turn, entry, id, feed);
        self.trim_read(id);
        Ok(outcome)
    }

    fn check_settings(&self, id: Option<RoomId>, settings: &Settings<'_>) -> Result<(), ErrorCode> {
        let is_within = |text: Option<&str>, most| text.is_none_or(|text| text.len() <= most);
        if !is_within(settings.title, TITLE_MAX) || !is_within(settings.meta, META_MAX) {
            return Err(ErrorCode::BodyTooLarge);
        }
        let details = id.map_or_else(Details::new_zeroed, |id| rows::details(&self.forest, id));
        let removes =
            settings.retain_bytes.is_some_and(|bytes| bytes > 0) || settings.retain_until_read == Some(true);
        if removes && (settings.is_immutable || details.has(rows::IMMUTABLE)) {
            return Err(ErrorCode::RoomImmutable);
        }
        let lacks_row = needs_row(settings) && details.settings.get() == 0;
        if lacks_row && self.managed.settings.is_full() { Err(ErrorCode::TooManyRooms) } else { Ok(()) }
    }

    fn put_settings(&mut self, turn: Turn, id: RoomId, settings: &Settings<'_>) {
        if needs_row(settings) && rows::settings(&self.forest, id).is_none() {
            let slot = self.managed.settings.take();
            rows::Settings::at_mut(&mut self.forest, slot).room = (id + 1).into();
            Details::at_mut(&mut self.forest, id).settings = (slot + 1).into();
        }
        if settings.is_immutable {
            // What has expired must not reappear.
            self.cut_off(id);
        }
        let retain_bytes = if settings.is_immutable { Some(0) } else { settings.retain_bytes };
        let until_read = if settings.is_immutable { Some(false) } else { settings.retain_until_read };
        let details = Details::at_mut(&mut self.forest, id);
        details.flags |= if settings.is_immutable { rows::IMMUTABLE } else { 0 };
        details.slow_s = settings.slow_s.map_or(details.slow_s, Into::into);
        details.set(rows::UNTIL_READ, until_read.unwrap_or(details.has(rows::UNTIL_READ)));
        details.set(rows::BY_BYTES, retain_bytes.map_or(details.has(rows::BY_BYTES), |bytes| bytes > 0));
        if let Some(slot) = details.settings.get().checked_sub(1) {
            let row = rows::Settings::at_mut(&mut self.forest, slot);
            row.title = settings.title.map_or(row.title, Text::new);
            row.meta = settings.meta.map_or(row.meta, Text::new);
            row.retain_bytes = retain_bytes.map_or(row.retain_bytes, Into::into);
            if retain_bytes == Some(0) {
                row.chunks.zero();
            }
        }
        if settings.slow_s.is_some() {
            self.sweep_all_guests(turn, id);
        }
    }

    pub(in crate::chat) fn delete(
        &mut self,
        turn: Turn,
        Subject { tenant, room: name, user }: Subject<'_>,
        epoch: u64,
        feed: &mut Vec<u8>,
    ) -> Done {
        check_names(turn, name, user)?;
        let id = self.find(turn, tenant, name)?;
        let refused = |error| turn.refused(error);
        self.require_role(turn, id, user, Role::Owner).and(self.require_mutable(id)).map_err(refused)?;
        let (room, outcome) = (tables::room(&self.forest, id), self.at_head(turn, id));
        if room.epoch != epoch {
            return Err(refused(ErrorCode::EpochMismatch));
        }
        ShardEvent::Deleted { tenant, room: name, epoch }.encode(feed).expect(NEVER_FULL);
        self.presence.clear(&mut self.forest, id, |user| {
            self.managed.usage.add(Table::Present, tenant, "", -1);
            RoomEvent::Presence { tenant, room: name, user, present: false }.encode(feed).expect(NEVER_FULL);
        });
        for slot in self.managed.members.in_room(id, 0).collect::<Vec<u32>>() {
            self.remove_member(id, slot);
        }
        self.cut(id, room.head + 1);
        self.forget_retention(id);
        if let Some(slot) = rows::details(&self.forest, id).settings.get().checked_sub(1) {
            self.managed.settings.release(slot);
            rows::Settings::clear(&mut self.forest, slot);
        }
        self.managed.usage.forget_threads(tenant, id);
        self.managed.usage.add(Table::Rooms, tenant, rows::creator(&self.forest, id).get(), -1);
        self.rooms.remove(tenant, name, id);
        if !rows::details(&self.forest, id).has(rows::RENAMED) {
            tables::blank_name(&mut self.forest, id);
        }
        Origin::clear(&mut self.forest, id);
        let flags = rows::DELETED | rows::RENAMED;
        *Details::at_mut(&mut self.forest, id) =
            Details { flags, base: room.head.into(), ..Details::new_zeroed() };
        Ok(outcome)
    }
}

fn needs_row(settings: &Settings<'_>) -> bool {
    let has_text = [settings.title, settings.meta].into_iter().flatten().any(|text| !text.is_empty());
    has_text || settings.retain_bytes.is_some_and(|bytes| bytes > 0)
}
