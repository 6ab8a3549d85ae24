//! Direct rooms that have lost a user, and their [successors](crate::wire::people::direct).
//!
//! Invariant: opening a direct room never adds a user to an existing room.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use crate::chat::ids::RoomId;
use crate::chat::rows::Tag;
use crate::chat::rows::packed::{Packed as _, packed};
use crate::chat::tables::{self, MemberRow};
use crate::chat::{Chat, Turn};
use crate::errors::ErrorCode;
use crate::store::rows::{Bytes, Life, Source, concat};
use crate::types::TenantId;
use crate::wire::chat::Publish;
use crate::wire::people::direct::{Detour, direct_ids};
use crate::wire::rooms::{DIRECT, MemberList, RoomKind, Subject, Variant};

/// Sixteen users, and the one who opened their room.
const DIRECT_USERS_MAX: usize = 17;

packed! {
    /// The numbers of users whom a direct room has lost.
    pub(crate) struct Absences {
        deleted: u8,
        left: u8,
    }
}

/// A change of a direct room's users.
#[derive(Clone, Copy)]
pub(crate) enum Turnover {
    Deleted,
    Left,
    /// The backend has added a user.
    Returned,
}

/// The row outlives its room, because the successor must still be found after that room's deletion.
fn superseded_key(tenant: TenantId, room: &str) -> Bytes {
    concat(&[&[Tag::Superseded as u8], &tenant.0.to_be_bytes(), room.as_bytes()])
}

impl Chat {
    pub(in crate::chat) fn direct_users(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
    ) -> Vec<(String, MemberRow)> {
        self.roster(source, id, "", DIRECT_USERS_MAX, &|_, role| role.is_member())
    }

    /// Whether a direct room's id is derived from exactly these users.
    pub(in crate::chat) fn is_room_of(&self, id: RoomId, users: &[(String, MemberRow)]) -> bool {
        let mut names = BTreeSet::new();
        names.extend(users.iter().map(|(user, _)| &**user));
        let generations = if self.rules().accounts { usize::MAX } else { 1 };
        let name = tables::room_name(&self.forest, id);
        direct_ids(&names, self.details(id).is_encrypted()).take(generations).any(|it| it == name)
    }

    /// The absences since release 4. A room of another kind has none.
    pub(in crate::chat) fn absences(&self, source: &mut Source<'_>, id: RoomId) -> Absences {
        if self.details(id).kind() != RoomKind::Direct {
            return Absences::default();
        }
        Absences::unpack(&self.row_or_empty(source, &self.room_key(Tag::Absences, id, &[])))
    }

    /// The number of a direct room's deleted users. Only its id shows that it has lost any before release 4.
    pub(in crate::chat) fn deleted_users(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        users: &[(String, MemberRow)],
    ) -> u8 {
        if self.is_room_of(id, users) {
            return 0;
        }
        let absences = self.absences(source, id);
        if absences == Absences::default() { 1 } else { absences.deleted }
    }

    /// Whether a direct room was opened for more than two users.
    pub(in crate::chat) fn is_group(&self, id: RoomId) -> bool {
        let source = &mut Source::fetched();
        let absences = self.absences(source, id);
        self.census(source, id).members + u64::from(absences.deleted) + u64::from(absences.left) > 2
    }

    /// Counts a change of a room's users, if it is a direct room.
    pub(in crate::chat) fn count_turnover(&mut self, id: RoomId, turnover: Turnover) {
        if !self.rules().accounts || self.details(id).kind() != RoomKind::Direct {
            return;
        }

        let mut absences = self.absences(&mut Source::fetched(), id);
        match turnover {
            Turnover::Deleted => absences.deleted = absences.deleted.saturating_add(1),
            Turnover::Left => absences.left = absences.left.saturating_add(1),
            Turnover::Returned if absences.left > 0 => absences.left -= 1,
            Turnover::Returned => absences.deleted = absences.deleted.saturating_sub(1),
        }

        let key = self.room_key(Tag::Absences, id, &[]);
        let life = self.life_in(id);
        self.forest.rows.put(&key, life, &absences.pack());
    }

    /// Fetches what [`Self::detour`] reads besides the blocks and the caller's role.
    pub(in crate::chat) fn fetch_succession(
        &self,
        source: &mut Source<'_>,
        subject: Subject<'_>,
        id: Option<RoomId>,
    ) {
        if subject.room.starts_with(DIRECT) {
            self.row_or_empty(source, &superseded_key(subject.tenant, subject.room));
        }
        if let Some(id) = id {
            self.absences(source, id);
        }
    }

    /// Decides whether the opening of a direct room continues elsewhere, and supersedes the room if that is due.
    pub(in crate::chat) fn detour(
        &mut self,
        turn: Turn,
        entry: &Publish<'_>,
        existing: Option<RoomId>,
        members: MemberList<'_>,
        variant: Option<Variant>,
    ) -> Result<Option<Detour>, ErrorCode> {
        let Some(variant @ (Variant::FollowsSuccessor | Variant::WantsSuccessor)) = variant else {
            return Ok(None);
        };
        let source = &mut Source::fetched();
        let key = superseded_key(entry.tenant, entry.room);
        if self.row(source, &key).is_some() {
            return Ok(Some(Detour::Superseded));
        }

        let Some(id) = existing else { return Ok(None) };
        let may_create = || members.iter().try_for_each(|(user, _)| self.may_add(turn, entry, user));
        match self.reader(id, entry.user, turn.context.is_admin) {
            Err(ErrorCode::NotMember) => may_create()?,
            Err(error) => return Err(error),
            Ok(_) => {
                // The other users of a group must not draw a user who has left into its successor.
                let absences = self.absences(source, id);
                if absences.deleted == 0 || absences.left > 0 || may_create().is_err() {
                    return Ok(None);
                }
                if variant == Variant::FollowsSuccessor {
                    return Ok(Some(Detour::HasDeletedUsers));
                }
            }
        }

        self.check_entry(turn, entry)?;
        self.forest.rows.put(&key, Life::ENDLESS, &[]);
        Ok(Some(Detour::Superseded))
    }
}
