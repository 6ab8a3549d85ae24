//! One user's membership and power level in the Matrix room.
//!
//! A change is made from the user's standing as it is now, so it can be repeated, and an erased entry loses nothing.
//!
//! Invariant: a Matrix user who is no member of a private room leaves its Matrix room before any later entry is sent.

use alloc::string::String;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tigerchat_protocol::errors::ErrorCode;

use super::{ghosts, levels, origins};
use crate::chat::{Entry, Standing, unless_denied};
use crate::failure::{Code, Result};
use crate::inbound::{self, commands};
use crate::links::{Context, Link};
use crate::matrix::event::{Event, is_present};
use crate::matrix::state::RoomState;
use crate::matrix::{Change, MEMBER_EVENT};
use crate::output::{Direction, Report};
use crate::remote::{invitations, member_lock};
use crate::scheduler::Task;
use crate::shared::Shared;
use crate::store::Table;

/// The users to look at before the next entry, and those to look at when no entry is left.
const URGENT: &str = "urgent";
const DEFERRED: &str = "deferred";
/// The users to look at when a stalled invitation has ended.
const POSTPONED: &str = "postponed";

/// Why a user is looked at, which decides what may be done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Cause {
    /// Only bans, levels and the privacy of the room are enforced.
    Doubt,
    /// A Matrix member is also invited, and a ban is lifted.
    Added,
    /// A user who is no member also leaves an open room, and a ban is lifted.
    Removed,
    /// A user who is in the Matrix room of an open room also becomes a member.
    Present,
}

/// By user, the event of a ban from Matrix that has become a ban in TigerChat.
fn carried_bans(cx: &Context) -> Table<'_, String> {
    cx.table("carried-bans")
}

pub(crate) fn note_carried_ban(cx: &Context, ban: &Event) {
    carried_bans(cx).put(ban.state_key().unwrap_or_default(), &ban.id);
}

/// An existing room keeps the bans of its own moderators.
async fn may_lift_ban(cx: &Context, id: &str) -> Result<bool> {
    if cx.record().is_created {
        return Ok(true);
    }

    let state = RoomState::read(cx, &cx.matrix_room()).await?;
    let Some(ban) = state.members.get(id) else { return Ok(false) };
    Ok(cx.names.is_ours(&ban.sender) || carried_bans(cx).get(id).as_ref() == Some(&ban.id))
}

/// Whether only members may have this membership in the Matrix room.
pub(super) fn is_for_members(cx: &Context, membership: &str) -> bool {
    let record = cx.record();
    record.is_private || (record.is_created && record.admin.is_none() && membership == "invite")
}

/// Stores that a user must be looked at. Ghosts can wait, because they read nothing, and may have entries left to send.
pub(crate) fn schedule(shared: &Shared, link: &Link, user: &str, cause: Cause) {
    let is_urgent = shared.names.is_matrix_user(user) && cause != Cause::Present;
    store(shared, link, if is_urgent { URGENT } else { DEFERRED }, user, cause);
}

pub(crate) fn postpone(cx: &Context, user: &str, cause: Cause) {
    store(cx, &cx.link, POSTPONED, user, cause);
}

fn store(shared: &Shared, link: &Link, table: &str, user: &str, cause: Cause) {
    let table = link.table::<(Cause, u64)>(shared, table);
    let earlier = table.get(user).filter(|_| cause == Cause::Doubt);
    table.put(user, &(earlier.map_or(cause, |it| it.0), shared.random()));
    shared.wake(Task::Link(link.id, Direction::ToMatrix));
}

pub(super) fn has_urgent(cx: &Context) -> bool {
    cx.table::<(Cause, u64)>(URGENT).first().is_some()
}

pub(super) async fn apply_urgent(cx: &Context) -> Result {
    while !member_lock::is_stalled(cx, &cx.link) && apply_first(cx, POSTPONED).await? {}
    while apply_first(cx, URGENT).await? {}
    Ok(())
}

/// Returns whether a user was waiting.
pub(super) async fn apply_deferred(cx: &Context) -> Result<bool> {
    // A user whose removal is postponed must not become a member for being present.
    if cx.table::<(Cause, u64)>(POSTPONED).first().is_some() {
        return Ok(!member_lock::is_stalled(cx, &cx.link));
    }
    apply_first(cx, DEFERRED).await
}

async fn apply_first(cx: &Context, table: &str) -> Result<bool> {
    let table = cx.table::<(Cause, u64)>(table);
    let Some((user, row)) = table.first() else { return Ok(false) };
    // In a private room, a Matrix user's membership decides whether they can read the next entry.
    let may_postpone = !cx.record().is_private || !cx.names.is_matrix_user(&user);
    match apply(cx, &user, row.0).await {
        Err(failure) if failure.is(Code::ServerUnavailable) && may_postpone => postpone(cx, &user, row.0),
        Err(failure) if failure.kind() == Some(ErrorCode::ExpectationFailed) => return Ok(true),
        result => result?,
    }
    // The other task may have scheduled the user again meanwhile.
    if table.get(&user) == Some(row) {
        table.delete(&user);
    }
    Ok(true)
}

pub(super) async fn carry(cx: &Context, entry: &Entry) -> Result {
    let body = entry.body();
    let cause = match body["role"].as_str() {
        _ if commands::is_ours(cx, entry) => Cause::Doubt,
        Some("none") => Cause::Removed,
        _ => Cause::Added,
    };
    if let Some(user) = body["user"].as_str() {
        schedule(cx, &cx.link, user, cause);
    }
    apply_urgent(cx).await
}

pub(super) async fn apply(cx: &Context, user: &str, cause: Cause) -> Result {
    let Some(id) = cx.names.id_of(user) else { return Ok(()) };
    invitations::await_outdated(cx, user).await?;

    let content = match cx.state(MEMBER_EVENT, &id).await {
        // It is no valid Matrix id.
        Err(failure) if failure.errcode == "M_INVALID_PARAM" => return Ok(()),
        content => content?,
    };
    let (standing, membership) =
        (cx.standing(user).await?, content["membership"].as_str().unwrap_or_default());
    let is_ghost = id != user;
    compare_when_unmuted(cx, &standing);

    let mut is_absent = matches!(membership, "" | "leave");
    let is_readmitted = !standing.is_banned() && matches!(cause, Cause::Added | Cause::Removed);
    if membership == "ban" && is_readmitted && may_lift_ban(cx, &id).await? {
        change(cx, &id, Change::Unban).await?;
        is_absent = true;
    }

    let is_unwanted = cause == Cause::Removed || (!is_ghost && is_for_members(cx, membership));
    let is_in = is_present(membership);
    if standing.is_banned() {
        if membership != "ban" && !(is_ghost && membership.is_empty()) {
            change(cx, &id, Change::Ban).await?;
        }
    } else if !standing.is_member() && is_in && is_unwanted {
        change(cx, &id, Change::Kick).await?;
        if is_ghost {
            // The user may have been deleted.
            ghosts::update_names(cx, &[user.into()]).await?;
        }
    } else if standing.is_member() && cause == Cause::Added && !is_ghost && is_absent {
        invite(cx, &id).await?;
    } else if !standing.is_member() && cause == Cause::Present && membership == "join" {
        return add_present(cx, user).await;
    }
    if is_ghost && !is_in {
        return Ok(());
    }
    levels::apply(cx, &id, &standing).await
}

/// The end of a mute has no entry.
pub(super) fn compare_when_unmuted(cx: &Context, standing: &Standing) {
    if standing.muted && standing.muted_until > 0 {
        let ends_at = cx.now() + standing.muted_until.saturating_sub(cx.unix()) + cx.timing.pause_max / 8;
        cx.link.compare_at.set(cx.link.compare_at.get().min(ends_at));
    }
}

async fn change(cx: &Context, id: &str, change: Change) -> Result {
    member_lock::await_free(cx).await?;
    match cx.change_member(id, change).await {
        Err(failure) if failure.is_refusal() => {
            let is_secret = matches!(change, Change::Kick | Change::Ban)
                && cx.record().is_private
                && !cx.names.is_ours(id);
            if is_secret
                && is_present(cx.state(MEMBER_EVENT, id).await?["membership"].as_str().unwrap_or_default())
            {
                cx.link.is_checked.set(false);
                cx.link.compare_at.set(0);
                let cause =
                    format_args!("{id} is no member, and the bot cannot remove them from the Matrix room");
                return Err(Code::StrangerPresent.failure(cause));
            }
            cx.report(Report::MemberUnchanged(id.into(), failure));
            Ok(())
        }
        result => result,
    }
}

async fn invite(cx: &Context, id: &str) -> Result {
    if !origins::may_invite(cx, id) {
        return Ok(());
    }

    // The next message may mention them.
    cx.link.readers.borrow_mut().entry(id.into()).or_default();
    if cx.names.is_local(id) {
        return change(cx, id, Change::Invite).await;
    }
    invitations::order(cx, id);
    Ok(())
}

/// The expected head keeps this from undoing a removal that has not been carried yet.
async fn add_present(cx: &Context, user: &str) -> Result {
    let members = json!({"user": user, "expect_seq": cx.record().next - 1});
    match cx.command::<Value>(Some(user), "member_set", members).await {
        Err(failure) if failure.kind() == Some(ErrorCode::RateLimited) => Ok(()),
        result => match unless_denied(result)? {
            Some(_) => inbound::members::copy_name(cx, user).await,
            None => Ok(()),
        },
    }
}
