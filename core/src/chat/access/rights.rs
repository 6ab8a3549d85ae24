//! What a user may do in a room (I28).
//!
//! Invariant: rights are checked against the state at the command's own position in the log, and for a query
//! against the state that answers it. No edge's view of a membership decides them.

use crate::chat::ids::{Person, RoomId};
use crate::chat::rows::members::Member;
use crate::chat::tables::{self, STAYS_READER};
use crate::chat::{Chat, Turn};
use crate::errors::ErrorCode;
use crate::store::rows::Source;
use crate::wire::chat::Publish;
use crate::wire::rooms::{Role, RoomKind, Subject};

/// A user who may read a room.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Actor {
    /// The user's row, without the erasures since it was stored.
    pub(crate) member: Option<Member>,
    muted_until: u64,
    stays_reader: bool,
    /// An administrator ranks as an owner.
    pub(crate) role: Role,
}

impl Actor {
    /// Checks that the user is not muted.
    pub(in crate::chat) fn require_voice(&self, turn: Turn) -> Result<(), ErrorCode> {
        if !turn.context.is_admin && self.muted_until > turn.now { Err(ErrorCode::Muted) } else { Ok(()) }
    }
}

impl Chat {
    /// Fetches the role, ban and mute of a command's user, which [`Self::reader`] checks and the user's entries update.
    pub(in crate::chat) fn fetch_actor(&self, source: &mut Source<'_>, id: RoomId, user: &str) {
        self.fetch_member(source, id, user);
    }

    /// Checks that the user of a command may read a room.
    pub(in crate::chat) fn reader(&self, id: RoomId, user: &str, is_admin: bool) -> Result<Actor, ErrorCode> {
        self.reader_in(&mut Source::fetched(), id, user, is_admin)
    }

    pub(in crate::chat) fn reader_in(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        user: &str,
        is_admin: bool,
    ) -> Result<Actor, ErrorCode> {
        let details = self.details(id);
        let mut actor = Actor::default();
        if details.has_members()
            && let Some(member) = self.standing(source, id, user)
        {
            let row = &member.row;
            let muted_until = row.muted_until.get();
            actor = Actor {
                member: Some(member),
                muted_until,
                stays_reader: row.has(STAYS_READER),
                role: row.role(),
            };
        }

        match actor.role {
            _ if is_admin => Ok(Actor { role: Role::Owner, ..actor }),
            Role::Banned => Err(ErrorCode::Banned),
            Role::None if details.kind() != RoomKind::Open => Err(ErrorCode::NotMember),
            _ => Ok(actor),
        }
    }

    /// Checks that a user may add messages, edits and reactions to a room.
    pub(in crate::chat) fn writer(&self, turn: Turn, id: RoomId, user: &str) -> Result<Actor, ErrorCode> {
        let actor = self.reader(id, user, turn.context.is_admin)?;

        if actor.role == Role::Reader || (actor.role == Role::None && actor.stays_reader) {
            return Err(ErrorCode::Forbidden);
        }

        if actor.role != Role::None {
            self.require_unblocked(turn, id, user)?;
        }

        actor.require_voice(turn).map(|()| actor)
    }

    /// Checks that the other user of a pair's direct room has not blocked this one.
    pub(in crate::chat) fn require_unblocked(
        &self,
        turn: Turn,
        id: RoomId,
        user: &str,
    ) -> Result<(), ErrorCode> {
        let applies = !turn.context.is_admin && self.details(id).kind() == RoomKind::Direct;
        if applies && self.personal(&mut Source::fetched(), id, user).is_blocked {
            Err(ErrorCode::Blocked)
        } else {
            Ok(())
        }
    }

    /// Fetches what [`Self::may_add`] reads.
    pub(in crate::chat) fn fetch_may_add(&self, source: &mut Source<'_>, author: Subject<'_>, user: &str) {
        self.block(source, Person { tenant: author.tenant, user }, author.user);
    }

    /// Checks that a user has not blocked the author of an entry that would make them a member.
    pub(in crate::chat) fn may_add(
        &self,
        turn: Turn,
        entry: &Publish<'_>,
        user: &str,
    ) -> Result<(), ErrorCode> {
        let is_blocked = !turn.context.is_admin
            && self.has_blocked(&mut Source::fetched(), Person { tenant: entry.tenant, user }, entry.user);
        if is_blocked { Err(ErrorCode::Blocked) } else { Ok(()) }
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
        if turn.rules.mute_suspends_role && role != Role::None { actor.require_voice(turn) } else { Ok(()) }
    }

    pub(in crate::chat) fn require_mutable(&self, id: RoomId) -> Result<(), ErrorCode> {
        if self.details(id).has(tables::IMMUTABLE) { Err(ErrorCode::RoomImmutable) } else { Ok(()) }
    }
}
