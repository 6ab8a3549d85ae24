//! The authorization gate: the check of a command against its token, by the method table.
//!
//! Invariant: every command that needs a user passes it, on every transport, before it has any effect.

use super::Auth;
use super::user::User;
use crate::chat::direct_room_id;
use crate::edge::api::{Access, Command, Refusal, Request, Right};
use crate::errors::ErrorCode;
use crate::wire::rooms::Role;

/// Returns the user that a command runs as. For a direct room, it also sets the command's `room`.
pub(crate) fn authorize(auth: &Auth, user: User, command: &mut Command<'_>) -> Result<User, Refusal> {
    let user = user.acting_as(command.acting.as_deref())?;
    if auth.restricts_immutable && !user.is_admin && makes_immutable(&command.request) {
        return forbid("only a server token that acts as itself may make a room immutable");
    }
    if let Request::DirectOpen { users } = &command.request {
        command.room = direct_room_id(&user.together_with(users)).into();
    }
    let right = match command.method.row().access {
        Access::Any => return Ok(user),
        Access::Backend if user.is_admin => return Ok(user),
        Access::Backend => return forbid("`changes` needs a server token that acts as itself"),
        Access::Server => return require_server(user),
        Access::Read => Right::Read,
        Access::WriteOrManage if user.may(&command.room, Right::Manage) => Right::Manage,
        Access::Write | Access::WriteOrManage => Right::Write,
        Access::ManageOthers if joins_or_leaves(&user, &command.request) => Right::Read,
        Access::Manage | Access::ManageOthers => Right::Manage,
    };
    match right {
        _ if user.may(&command.room, right) => Ok(user),
        Right::Read => forbid("the token lacks the right `read` in this room"),
        Right::Write => forbid("the token lacks the right `write` in this room"),
        Right::Manage => forbid("the token lacks the right `manage` in this room"),
    }
}

fn makes_immutable(request: &Request<'_>) -> bool {
    match request {
        Request::RoomCreate(room, _) => room.settings.get().is_immutable,
        Request::RoomUpdate { settings, .. } => settings.get().is_immutable,
        _ => false,
    }
}

pub(crate) fn joins_or_leaves(sender: &User, request: &Request<'_>) -> bool {
    let Request::Member(it, _) = request else { return false };
    *it.user == *sender.name
        && it.mute_s.is_none()
        && matches!(it.role, None | Some(Role::None | Role::Member))
}

fn require_server(user: User) -> Result<User, Refusal> {
    match (user.is_admin, user.may_everywhere(Right::Manage)) {
        (false, _) => forbid("`revoke` needs a server token that acts as itself"),
        (_, false) => forbid("`revoke` needs the right `manage` for the pattern `*`"),
        _ => Ok(user),
    }
}

fn forbid(cause: &'static str) -> Result<User, Refusal> {
    Err(Refusal::because(ErrorCode::Forbidden, cause))
}
