//! The authorization gate: the check of a command against its token, by the method table.
//!
//! Invariant: every command that needs a user passes it, on every transport, before it has any effect.

use super::Auth;
use super::user::User;
use crate::chat::{direct_id, is_vault};
use crate::edge::api::{
    Access, Command, EncryptionRequest, GlobalRequest, Method, PeopleRequest, Refusal, Request, Right,
};
use crate::errors::ErrorCode;
use crate::wire::rooms::{Role, RoomKind};

/// Returns the user that a command runs as. For a direct room, it also sets the command's `room`.
pub(crate) fn authorize(auth: &Auth, user: User, command: &mut Command<'_>) -> Result<User, Refusal> {
    let user = user.acting_as(command.acting.as_deref())?;
    if auth.restricts_immutable && !user.is_admin && makes_immutable(&command.request) {
        return forbid("only a server token that acts as itself may make a room immutable");
    }
    if is_vault(&command.room) && !suits_vault(&command.request) {
        return forbid("a vault is a private room of one user, without other members or settings");
    }
    match &command.request {
        Request::DirectOpen { users, is_encrypted } => {
            command.room = direct_id(&user.together_with(users), *is_encrypted).into();
        }
        Request::Encryption(EncryptionRequest::RemoveDevice { user: Some(owner), .. })
            if **owner != *user.name =>
        {
            return require_server(user);
        }
        Request::People(
            PeopleRequest::SetProfile { .. } | PeopleRequest::Block { .. } | PeopleRequest::Blocks(..),
        )
        | Request::Encryption(EncryptionRequest::SetDevice { .. } | EncryptionRequest::RemoveDevice { .. })
            if user.is_server() && !user.may_everywhere(Right::Write) =>
        {
            return forbid("a server token needs the right `write` for the pattern `*` for this method");
        }
        Request::Encryption(EncryptionRequest::RemoveDevice { .. }) => {
            if auth.restricts_device_removal && !user.may_everywhere(Right::Write) {
                return forbid("removing a device needs the right `write` for the pattern `*`");
            }
            if !user.may_anywhere(Right::Write) {
                return forbid("removing a device needs the right `write`");
            }
        }
        Request::People(PeopleRequest::SetProfile { user: owner, .. }) if !user.is_admin => {
            if owner.as_ref().is_some_and(|owner| **owner != *user.name) {
                return forbid("another user's profile needs a server token that acts as itself");
            }
            if auth.reserved_profiles.contains(&user.tenant) {
                return forbid(
                    "in this tenant, only a server token that acts as itself may change a profile",
                );
            }
        }
        Request::Forward(original) if !user.may(&original.room, Right::Read) => {
            return forbid("the token lacks the right `read` in `from_room`");
        }
        Request::Global(GlobalRequest::Update(..)) if !user.is_admin => {
            return forbid(
                "only a server token that acts as itself may add or detach a region, or name a new home",
            );
        }
        Request::People(PeopleRequest::Export { .. })
            if user.is_admin && !user.may_everywhere(Right::Read) =>
        {
            return forbid("`user_export` needs the right `read` for the pattern `*`");
        }
        _ => {}
    }
    require_access(user, command)
}

/// Checks what the method table demands of the token.
fn require_access(user: User, command: &Command<'_>) -> Result<User, Refusal> {
    let right = match command.method.row().access {
        Access::Any => return Ok(user),
        Access::Backend if user.is_admin => return Ok(user),
        Access::Backend => return forbid("`changes` needs a server token that acts as itself"),
        Access::Server => return require_server(user),
        Access::Relay if !user.is_relay() => {
            return forbid("this method needs a server token with the claim `relay` that acts as itself");
        }
        Access::Relay if command.method == Method::Export && user.may(&command.room, Right::Manage) => {
            Right::Read
        }
        Access::Read => Right::Read,
        Access::WriteOrManage if user.may(&command.room, Right::Manage) => Right::Manage,
        Access::Write | Access::WriteOrManage => Right::Write,
        Access::ManageOthers if joins_or_leaves(&user, &command.request) => Right::Read,
        Access::Manage | Access::ManageOthers | Access::Relay => Right::Manage,
    };
    match right {
        _ if user.may(&command.room, right) => Ok(user),
        Right::Read => forbid("the token lacks the right `read` in this room"),
        Right::Write => forbid("the token lacks the right `write` in this room"),
        Right::Manage => forbid("the token lacks the right `manage` in this room"),
    }
}

/// Webhooks and inboxes leave vaults out, so users must not be able to talk in one.
fn suits_vault(request: &Request<'_>) -> bool {
    match request {
        Request::RoomCreate(room, _) => {
            room.kind == RoomKind::Private
                && room.members.is_empty()
                && room.regions.is_empty()
                && !makes_immutable(request)
        }
        Request::RoomOpen | Request::RoomUpdate { .. } | Request::Member(..) => false,
        _ => true,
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
        (false, _) => forbid("this method needs a server token that acts as itself"),
        (_, false) => forbid("this method needs the right `manage` for the pattern `*`"),
        _ => Ok(user),
    }
}

fn forbid(cause: &'static str) -> Result<User, Refusal> {
    Err(Refusal::because(ErrorCode::Forbidden, cause))
}
