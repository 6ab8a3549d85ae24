//! What a user may do in a room (I28).
//!
//! Invariant: rights are checked against the state at the command's own position in the log, and for a query
//! against the state that answers it. No edge's view of a membership decides them.

use super::Refusal;
use super::rows::{self, Member, Row as _};
use crate::chat::Chat;
use crate::chat::Turn;
use crate::chat::rooms::RoomId;
use crate::errors::ErrorCode;
use crate::wire::rooms::{Role, RoomKind};

pub(super) const SECOND: u64 = 1_000_000_000;

/// A user who may read a room.
#[derive(Clone, Copy, Debug)]
pub(in crate::chat) struct Actor {
    /// The user's row in the room, if there is one.
    pub(in crate::chat) slot: Option<u32>,
    /// An administrator ranks as an owner.
    pub(in crate::chat) role: Role,
}

impl Chat {
    /// Checks that a user may read a room.
    pub(in crate::chat) fn reader(&self, id: RoomId, user: &str, is_admin: bool) -> Result<Actor, ErrorCode> {
        let details = rows::details(&self.forest, id);
        let slot =
            (details.members.get() > 0).then(|| self.managed.members.find(&self.forest, id, user)).flatten();
        let role = slot.map_or(Role::None, |slot| Member::at(&self.forest, slot).role());
        match role {
            _ if is_admin => Ok(Actor { slot, role: Role::Owner }),
            Role::Banned => Err(ErrorCode::Banned),
            Role::None if details.kind() != RoomKind::Open => Err(ErrorCode::NotMember),
            _ => Ok(Actor { slot, role }),
        }
    }

    /// Checks that a user may add messages, edits and reactions to a room.
    pub(in crate::chat) fn writer(&self, turn: Turn, id: RoomId, user: &str) -> Result<Actor, ErrorCode> {
        let actor = self.reader(id, user, turn.context.is_admin)?;
        let is_muted = |slot| Member::at(&self.forest, slot).muted_until.get() > turn.now;
        if actor.role == Role::Reader {
            Err(ErrorCode::Forbidden)
        } else if !turn.context.is_admin && actor.slot.is_some_and(is_muted) {
            Err(ErrorCode::Muted)
        } else {
            Ok(actor)
        }
    }

    /// Checks that a user has at least this role.
    pub(in crate::chat) fn require_role(
        &self,
        turn: Turn,
        id: RoomId,
        user: &str,
        role: Role,
    ) -> Result<(), ErrorCode> {
        let actor = self.reader(id, user, turn.context.is_admin)?;
        if actor.role >= role { Ok(()) } else { Err(ErrorCode::Forbidden) }
    }

    pub(in crate::chat) fn require_mutable(&self, id: RoomId) -> Result<(), ErrorCode> {
        if rows::details(&self.forest, id).has(rows::IMMUTABLE) {
            Err(ErrorCode::RoomImmutable)
        } else {
            Ok(())
        }
    }

    /// The last check of a publish. A refusal for slow mode has the milliseconds to wait. A user who is not a
    /// member gets a row here, which remembers the time of their message.
    pub(in crate::chat) fn pass_slow_mode(
        &mut self,
        turn: Turn,
        id: RoomId,
        user: &str,
        actor: Actor,
    ) -> Result<(), Refusal> {
        let pause = u64::from(rows::details(&self.forest, id).slow_s.get()) * SECOND;
        if pause == 0 || actor.role >= Role::Moderator {
            return Ok(());
        }
        let Some(slot) = actor.slot else {
            self.sweep_guests(turn, id);
            self.check_new_members(turn, id, 1)?;
            self.add_member(id, user);
            return Ok(());
        };
        match (Member::at(&self.forest, slot).last_time.get().saturating_add(pause)).saturating_sub(turn.now)
        {
            0 => Ok(()),
            wait => Err(Refusal(ErrorCode::SlowMode, wait.div_ceil(1_000_000))),
        }
    }
}
