//! What a user may do in a room (I28).
//!
//! Invariant: rights are checked against the state at the command's own position in the log, and for a query
//! against the state that answers it. No edge's view of a membership decides them.

use crate::chat::tables::{self, MemberRow, RoomId, Row as _, STAYS_READER};
use crate::chat::{Chat, Turn};
use crate::errors::ErrorCode;
use crate::wire::rooms::{Role, RoomKind};

/// A user who may read a room.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Actor {
    /// The user's row in the room, if there is one.
    pub(crate) slot: Option<u32>,
    /// An administrator ranks as an owner.
    pub(crate) role: Role,
}

impl Chat {
    /// Checks that a user may read a room.
    pub(in crate::chat) fn reader(&self, id: RoomId, user: &str, is_admin: bool) -> Result<Actor, ErrorCode> {
        let details = self.details(id);
        let slot = (details.members.get() > 0).then(|| self.members.find(&self.forest, id, user)).flatten();
        let role = slot.map_or(Role::None, |slot| MemberRow::at(&self.forest, slot).role());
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
        let stays_reader = |slot| MemberRow::at(&self.forest, slot).has(STAYS_READER);
        if actor.role == Role::Reader || (actor.role == Role::None && actor.slot.is_some_and(stays_reader)) {
            return Err(ErrorCode::Forbidden);
        }
        self.require_voice(turn, actor).map(|()| actor)
    }

    /// Checks that a user is not muted.
    pub(in crate::chat) fn require_voice(&self, turn: Turn, actor: Actor) -> Result<(), ErrorCode> {
        let is_muted = |slot| MemberRow::at(&self.forest, slot).muted_until.get() > turn.now;
        if !turn.context.is_admin && actor.slot.is_some_and(is_muted) {
            Err(ErrorCode::Muted)
        } else {
            Ok(())
        }
    }

    /// Checks that a user has at least this role. A mute suspends what a role allows.
    pub(in crate::chat) fn require_role(
        &self,
        turn: Turn,
        id: RoomId,
        user: &str,
        role: Role,
    ) -> Result<(), ErrorCode> {
        let actor = self.reader(id, user, turn.context.is_admin)?;
        if actor.role < role {
            return Err(ErrorCode::Forbidden);
        }
        if turn.is_strict() && role != Role::None { self.require_voice(turn, actor) } else { Ok(()) }
    }

    pub(in crate::chat) fn require_mutable(&self, id: RoomId) -> Result<(), ErrorCode> {
        if self.details(id).has(tables::IMMUTABLE) { Err(ErrorCode::RoomImmutable) } else { Ok(()) }
    }
}
