//! Changes of a user's role, bans and mutes. `access/rights.rs` enforces them.

use alloc::vec::Vec;

use crate::chat::tables::{MemberRow, RoomId, Row as _};
use crate::chat::{Chat, Refusal, SECOND, Turn, is_user_name};
use crate::errors::ErrorCode;
use crate::wire::chat::{Outcome, Publish};
use crate::wire::rooms::{Membership, Role, RoomKind};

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
        if !is_user_name(user) {
            return Err(ErrorCode::UserNameInvalid.into());
        }
        let slot = self.members.find(&self.forest, id, user);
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
        MemberRow::at_mut(&mut self.forest, slot).muted_until = mute.unwrap_or(muted_until).into();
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
        if !is_allowed || self.details(id).kind() == RoomKind::Direct {
            return Err(ErrorCode::Forbidden);
        }
        let is_owner = |slot: &u32| MemberRow::at(&self.forest, *slot).role() == Role::Owner;
        let loses_owner = old == Role::Owner && new != Role::Owner;
        if loses_owner && self.members.in_room(id, 0).filter(is_owner).nth(1).is_none() {
            return Err(ErrorCode::LastOwner);
        }
        Ok(())
    }

    /// Sets a role. A new member has read everything so far.
    pub(in crate::chat) fn put_role(&mut self, turn: Turn, id: RoomId, slot: u32, role: Role) {
        let (head, ordinal) = (self.room_row(id).head, self.ordinal(id));
        let row = MemberRow::at_mut(&mut self.forest, slot);
        if role.is_member() && !row.role().is_member() {
            (row.joined, row.read, row.seen) = (turn.time.into(), head.into(), ordinal.into());
        }
        row.role = role as u8;
    }
}
