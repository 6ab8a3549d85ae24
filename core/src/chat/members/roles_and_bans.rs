//! Changes of a user's role, bans and mutes. `access/rights.rs` enforces them.

use alloc::vec::Vec;

use crate::chat::access::rights::Actor;
use crate::chat::tables::{self, HAS_NOT_READ, MemberRow, RoomId, Row as _, STAYS_READER};
use crate::chat::{Chat, Refusal, SECOND, Turn, direct_room_id};
use crate::errors::ErrorCode;
use crate::wire::chat::{Outcome, Publish};
use crate::wire::rooms::{Role, RoomKind};

/// What a command does to a user's role.
#[derive(Clone, Copy)]
struct RoleChange {
    old: Role,
    new: Role,
    /// The user joins, steps down or leaves, which takes no rank.
    is_own: bool,
    /// The command only asks that the user be there.
    only_adds: bool,
    mutes: bool,
}

impl Chat {
    pub(in crate::chat) fn set_member(
        &mut self,
        turn: Turn,
        entry: &Publish<'_>,
        id: RoomId,
        (user, role, mute_s): (&str, Option<Role>, Option<u32>),
        feed: &mut Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        let actor = self.reader(id, entry.user, turn.context.is_admin)?;
        turn.check_user(user)?;
        let slot = self.members.find(&self.forest, id, user);
        let row = slot.map(|slot| MemberRow::at(&self.forest, slot));
        let (old, muted_until, was_reader) =
            row.map_or((Role::None, 0, false), |it| (it.role(), it.muted_until.get(), it.has(STAYS_READER)));
        let (first, mutes) = (if was_reader { Role::Reader } else { Role::Member }, mute_s.is_some());
        let only_adds = turn.is_strict() && role.is_none() && !mutes;
        let new = role.unwrap_or(if only_adds && old == Role::None { first } else { old });
        let needs_no_rank = (new <= old && new != Role::Banned) || (old, new) == (Role::None, first);
        let is_own = needs_no_rank && user == entry.user && !mutes && !turn.context.is_admin;
        self.check_role_change(turn, id, actor, RoleChange { old, new, is_own, only_adds, mutes })?;
        let stays_reader = new == Role::None
            && if is_own {
                was_reader
                    || (turn.is_strict() && old == Role::Reader && self.details(id).kind() == RoomKind::Open)
            } else {
                was_reader && role.is_none() && mute_s != Some(0)
            };
        let mute = mute_s.map(|seconds| match seconds {
            0 => 0,
            u32::MAX => u64::MAX,
            _ => turn.now.saturating_add(u64::from(seconds) * SECOND),
        });
        let is_kept =
            |until| (until == 0 && muted_until <= turn.now) || (until == muted_until && turn.is_strict());
        if (new, stays_reader) == (old, was_reader) && mute.is_none_or(is_kept) {
            return Ok(self.keep_unchanged(turn, id, entry)?);
        }
        self.check_entry(turn, entry)?;
        if slot.is_none() {
            self.reserve_member(turn, id, user)?;
        }
        let body = as_reader(entry.body).filter(|_| only_adds && new == Role::Reader);
        let outcome = self.append_as(turn, entry, body.as_deref(), id, feed);
        let slot = slot.unwrap_or_else(|| self.add_member(id, user));
        self.put_role(turn, id, slot, new);
        MemberRow::at_mut(&mut self.forest, slot).set(STAYS_READER, stays_reader);
        self.put_mute(slot, mute.unwrap_or(muted_until));
        if self.is_expired(turn.now, id, slot) {
            self.remove_member(id, slot);
        }
        self.trim_read(id);
        self.announce_member(id, user, feed);
        Ok(outcome)
    }

    /// Owners change anyone, and moderators those below them. Anyone may step down, and join an open room.
    fn check_role_change(
        &self,
        turn: Turn,
        id: RoomId,
        actor: Actor,
        change: RoleChange,
    ) -> Result<(), ErrorCode> {
        let RoleChange { old, new, is_own, only_adds, mutes } = change;
        let is_direct = self.details(id).kind() == RoomKind::Direct;
        if turn.context.is_admin {
            let alters = new != old || (mutes && old == Role::None);
            let is_fixed = is_direct && alters && turn.is_strict() && self.has_own_users(id);
            return if is_fixed { Err(ErrorCode::Forbidden) } else { Ok(()) };
        }
        let outranks = actor.role == Role::Owner
            || (actor.role == Role::Moderator && (old.max(new) < Role::Moderator || only_adds));
        if !(outranks || is_own) || is_direct {
            return Err(ErrorCode::Forbidden);
        }
        if !is_own && turn.is_strict() {
            self.require_voice(turn, actor)?;
        }
        let is_owner = |slot: &u32| MemberRow::at(&self.forest, *slot).role() == Role::Owner;
        let loses_owner = old == Role::Owner && new != Role::Owner;
        if loses_owner && self.members.in_room(id, 0).filter(is_owner).nth(1).is_none() {
            return Err(ErrorCode::LastOwner);
        }
        Ok(())
    }

    /// Whether a direct room has exactly the users of its id. Release 2 let a server token change them, which that
    /// token may then undo.
    fn has_own_users(&self, id: RoomId) -> bool {
        let rows = || self.members.in_room(id, 0).map(|slot| MemberRow::at(&self.forest, slot));
        let users = rows()
            .filter(|row| row.role() == Role::Member)
            .map(|row| self.user_name(row.user.get()))
            .collect();
        rows().all(|row| matches!(row.role(), Role::Member | Role::None))
            && direct_room_id(&users) == tables::room_name(&self.forest, id)
    }

    /// Sets a role. A new member has nothing unread.
    pub(in crate::chat) fn put_role(&mut self, turn: Turn, id: RoomId, slot: u32, role: Role) {
        let (head, ordinal) = (self.room_row(id).head, self.ordinal(id));
        let row = MemberRow::at_mut(&mut self.forest, slot);
        let joins = role.is_member() && !row.role().is_member();
        let has_not_read = role.is_member() && if joins { turn.is_strict() } else { row.has(HAS_NOT_READ) };
        if joins {
            (row.joined, row.read, row.seen) = (turn.time.into(), head.into(), ordinal.into());
        }
        row.role = role as u8;
        row.set(HAS_NOT_READ, has_not_read);
    }
}

/// The entry for a user who returns as a reader. The edge writes that of a new member, because it cannot know.
fn as_reader(body: &[u8]) -> Option<Vec<u8>> {
    body.strip_suffix(br#""member"}"#).map(|start| [start, br#""reader"}"#].concat())
}
