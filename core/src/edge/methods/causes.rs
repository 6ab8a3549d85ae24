//! The causes of a shard's refusals. An outcome has only a code, so the cause follows from the refused action.

use super::{file_removal, messages};
use crate::chat::global_excess;
use crate::edge::api::Refusal;
use crate::errors::ErrorCode;
use crate::wire::chat::{Command as ChatCommand, JSON, Outcome, Publish};
use crate::wire::people::{PersonChange, REPORTS};
use crate::wire::rooms::{Action, Change, DIRECT, fingerprint};
use crate::wire::shares::Excess;

pub(super) const OTHER_EPOCH: &str = "the room has another epoch than the one that this command was for";

/// The refusal of a write, with the cause that its error has for this kind of action.
pub(crate) fn refusal_of_write(error: ErrorCode, outcome: &Outcome, action: &Action<'_>) -> Refusal {
    let seq = outcome.seq;
    let cause = match (error, action) {
        (ErrorCode::Malformed, Action::Entry(_, Change::Update(_))) => return Refusal::kind_is_fixed(),
        (ErrorCode::ParentUnknown, _) => {
            return Refusal { cause: messages::explain_parent(seq), ..error.into() };
        }
        (ErrorCode::RegionInvalid, _) => {
            return Refusal { cause: super::global::explain_regions(seq), ..error.into() };
        }
        (ErrorCode::RoomExists, Action::Global(..)) => {
            Some("this region has another room of that name, which was not created equal")
        }
        (ErrorCode::OutcomeUnknown, Action::Entry(_, Change::Update(_))) => {
            let cause = "this region's copy is immutable, but a peer has yet to confirm that; `room_info` shows which one lags";
            return Refusal::because(error, cause);
        }
        (ErrorCode::RoomDeleted, Action::Global(..)) => None,
        (ErrorCode::BodyTooLarge, Action::Global(..)) => {
            Some("an entry is larger than this region's limit for bodies")
        }
        (ErrorCode::RoomChanged, Action::Plain(_)) => {
            Some("the parent was written while this reply was on its way; nothing was done")
        }
        (ErrorCode::RoomChanged, Action::Entry(_, Change::RemoveFile(_))) => {
            Some("an edit or an erasure came first; nothing was done")
        }
        (ErrorCode::AttachmentUnknown, Action::Entry(_, Change::RemoveFile(_))) => {
            Some("the message has no such file")
        }
        (ErrorCode::Forbidden, Action::Plain(ChatCommand::Publish(_))) if seq > 0 => {
            return Refusal::because(
                error,
                "mentioning the room needs a moderator, an owner or a server token",
            );
        }
        (ErrorCode::Forbidden, _) => missing_role(action),
        (ErrorCode::EpochMismatch, _) => Some(OTHER_EPOCH),
        (ErrorCode::MessageLimit, Action::Entry(_, Change::Edit { .. })) => {
            Some("the message has reached its limit of edits")
        }
        (ErrorCode::MessageLimit, _) => Some("the user has reached their limit of reactions to this message"),
        (ErrorCode::BodyTooLarge, _) if global_excess(action.subject().user, JSON) > 0 => Some(
            "the body is too large for this author: the bytes of a user name beyond 104 count toward its limit, and in a global room those beyond 80",
        ),
        (ErrorCode::QuotaExceeded, _) => {
            Some(Excess::of(outcome).map_or_else(|| exceeded_quota(action), exceeded_share))
        }
        (ErrorCode::RoomDeleted, _) => {
            Some("the key was used in a room of this name that has been deleted since")
        }
        _ => None,
    };
    Refusal { cause, ..Refusal::at(error, seq) }
}

fn exceeded_share(excess: Excess) -> &'static str {
    match excess {
        Excess::Removed => "the tenant has been removed, and can add nothing",
        Excess::TenantRooms => "the tenant has used up its share of rooms",
        Excess::UserRooms => "the user has used up their share of rooms",
        Excess::UserDirectRooms => {
            "the tenant is short of rooms, and the user has used up their share of direct rooms"
        }
        Excess::TenantBytes => "the tenant has used up its share of stored bytes",
        Excess::UserReserve => {
            "the user has used up today's share of the reserve for moderation; a server token can still do this"
        }
        Excess::UserBytes => "the user has used up their share of stored bytes",
    }
}

/// For an outcome that does not name the share.
fn exceeded_quota(action: &Action<'_>) -> &'static str {
    match action {
        Action::Person(_, PersonChange::Device(..)) => {
            "the tenant has used up its share of devices and key packages"
        }
        Action::Person(..) => "the tenant has used up its share of profiles and blocks",
        Action::Global(..) => "the tenant has used up its share of stored bytes or of rooms",
        Action::Revoke(..) => "the tenant has used up its share of revocations",
        Action::Entry(_, Change::Edit { .. } | Change::React { .. }) => {
            "the tenant or the user has used up their share of edits and reactions"
        }
        Action::Entry(_, Change::Create { .. }) => {
            "the tenant or the user has no share left for this room and its members"
        }
        Action::Plain(ChatCommand::RoomOpen { .. }) => {
            "the tenant or the user has used up their share of rooms"
        }
        Action::Plain(ChatCommand::Publish(Publish { parent: 1.., .. })) => {
            "the share of threads is used up or, in slow mode, that of members"
        }
        _ => "the tenant or the room's creator has used up their share of members",
    }
}

fn missing_role(action: &Action<'_>) -> Option<&'static str> {
    Some(match action {
        Action::Entry(entry, Change::RemoveFile(removal)) if removal.author == fingerprint(entry.user) => {
            "the role `reader` cannot edit an encrypted message: erase the message"
        }
        Action::Entry(_, Change::RemoveFile(_)) => file_removal::AUTHOR_OR_MODERATOR,
        Action::Person(_, PersonChange::Device(..)) => {
            "this device was removed: add a new one, with another id"
        }
        Action::Moderate(_) => messages::MODERATORS_ONLY,
        Action::Entry(_, Change::Edit { epoch: 0, .. }) => messages::AUTHOR_ONLY,
        Action::Plain(ChatCommand::Publish(_))
        | Action::Entry(_, Change::Edit { .. } | Change::React { .. }) => {
            "the role `reader` does not allow writing, and leaving the room does not end it"
        }
        Action::Entry(entry, Change::Update(settings)) if entry.room == REPORTS && settings.is_immutable => {
            "the room of reports cannot become immutable once it has had a quote"
        }
        Action::Entry(entry, Change::Member { .. }) if entry.room == REPORTS => {
            "the room of reports has no members"
        }
        Action::Entry(entry, Change::Member { .. }) if entry.room.starts_with(DIRECT) => {
            "the users of a direct room and their roles are fixed, except that a user may leave a group"
        }
        Action::Entry(_, Change::Member { .. }) => {
            "this needs an owner, or a moderator if the old and the new role are lower"
        }
        Action::Entry(_, Change::Update(_)) => {
            "settings need an owner; a moderator can set slow mode and clear `title` and `meta`"
        }
        Action::Delete(..) => "only an owner may delete a room",
        _ => return None,
    })
}
