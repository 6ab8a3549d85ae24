//! One user's membership and power level in the Matrix room.
//!
//! A change is made from the user's standing as it is now, so it can be repeated, and an erased entry loses nothing.
//!
//! Invariant: a Matrix user who is no member of a private room leaves its Matrix room before any later entry is sent.

use alloc::string::String;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tigerchat_protocol::errors::ErrorCode;

use super::ghosts;
use crate::chat::{Entry, Standing, unless_denied};
use crate::failure::{Code, Result, unless_refused};
use crate::inbound::{self, commands};
use crate::links::{Context, Link};
use crate::matrix::event::is_present;
use crate::matrix::state::{level, level_for, user_level};
use crate::matrix::{Change, LEVELS_EVENT, MEMBER_EVENT};
use crate::output::{Direction, Report};
use crate::scheduler::Task;
use crate::shared::Shared;
use crate::store::Table;

/// The users to look at before the next entry, and those to look at when no entry is left.
const URGENT: &str = "urgent";
const DEFERRED: &str = "deferred";

/// Why a user is looked at, which decides what may be done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Cause {
    /// Only bans, levels and the privacy of the room are enforced.
    Doubt,
    /// A member is also invited, and a ban is lifted.
    Added,
    /// A user who is no member also leaves an open room, and a ban is lifted.
    Removed,
    /// A user who is in the Matrix room of an open room also becomes a member.
    Present,
}

/// What TigerChat has decided about a user. In an existing Matrix room the bridge lifts only that, and not what the room's own
/// moderators have decided.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Imposed {
    Ban,
    Level,
}

fn imposed(cx: &Context, what: Imposed) -> Table<'_, bool> {
    cx.table(["bans", "levels"][what as usize])
}

fn is_imposed(cx: &Context, what: Imposed, id: &str) -> bool {
    cx.record().is_created || imposed(cx, what).get(id).is_some()
}

pub(crate) fn note_imposed(cx: &Context, what: Imposed, id: &str, holds: bool) {
    match (holds, imposed(cx, what).get(id)) {
        (true, None) => imposed(cx, what).put(id, &true),
        (false, Some(_)) => imposed(cx, what).delete(id),
        _ => {}
    }
}

/// Stores that a user must be looked at. Ghosts can wait, because they read nothing, and may have entries left to send.
pub(crate) fn schedule(shared: &Shared, link: &Link, user: &str, cause: Cause) {
    let is_urgent = shared.names.is_matrix_user(user) && cause != Cause::Present;
    let table = link.table::<(Cause, u64)>(shared, if is_urgent { URGENT } else { DEFERRED });
    let earlier = table.get(user).filter(|_| cause == Cause::Doubt);
    table.put(user, &(earlier.map_or(cause, |it| it.0), shared.random()));
    shared.wake(Task::Link(link.id, Direction::ToMatrix));
}

pub(super) fn has_urgent(cx: &Context) -> bool {
    cx.table::<(Cause, u64)>(URGENT).first().is_some()
}

pub(super) async fn apply_urgent(cx: &Context) -> Result {
    while apply_first(cx, URGENT).await? {}
    Ok(())
}

/// Returns whether a user was waiting.
pub(super) async fn apply_deferred(cx: &Context) -> Result<bool> {
    apply_first(cx, DEFERRED).await
}

async fn apply_first(cx: &Context, table: &str) -> Result<bool> {
    let table = cx.table::<(Cause, u64)>(table);
    let Some((user, row)) = table.first() else { return Ok(false) };
    match apply(cx, &user, row.0).await {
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
    let content = match cx.state(MEMBER_EVENT, &id).await {
        // It is no valid Matrix id.
        Err(failure) if failure.errcode == "M_INVALID_PARAM" => return Ok(()),
        content => content?,
    };
    let (standing, membership) =
        (cx.standing(user).await?, content["membership"].as_str().unwrap_or_default());
    let (is_ghost, is_private, is_created) = (id != user, cx.record().is_private, cx.record().is_created);
    compare_when_unmuted(cx, &standing);
    let was_ours = is_imposed(cx, Imposed::Ban, &id);
    if membership == "ban"
        && !standing.is_banned()
        && was_ours
        && matches!(cause, Cause::Added | Cause::Removed)
    {
        change(cx, &id, Change::Unban).await?;
    } else if standing.is_banned() || membership != "ban" {
        note_imposed(cx, Imposed::Ban, &id, standing.is_banned());
    }
    let is_unwanted = match cause {
        Cause::Removed => true,
        _ => !is_ghost && (is_private || (is_created && membership == "invite")),
    };
    let mut is_in = is_present(membership);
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
    } else if standing.is_member() && cause == Cause::Added && is_ghost && membership != "join" {
        is_in = unless_refused(ghosts::join(cx, user, &id).await)?.is_some();
    } else if standing.is_member() && cause == Cause::Added && !is_in {
        invite(cx, &id).await?;
    } else if !standing.is_member() && cause == Cause::Present && membership == "join" {
        return add_present(cx, user).await;
    }
    if is_ghost && !is_in {
        return Ok(());
    }
    apply_level(cx, &id, &standing).await
}

/// The end of a mute has no entry.
pub(super) fn compare_when_unmuted(cx: &Context, standing: &Standing) {
    if standing.muted && standing.muted_until > 0 {
        let ends_at = cx.now() + standing.muted_until.saturating_sub(cx.unix()) + cx.timing.pause_max / 8;
        cx.link.compare_at.set(cx.link.compare_at.get().min(ends_at));
    }
}

async fn change(cx: &Context, id: &str, change: Change) -> Result {
    match cx.change_member(id, change).await {
        Err(failure) if failure.is_refusal() => {
            let is_secret = change != Change::Unban && cx.record().is_private && !cx.names.is_ours(id);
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

/// It needs the user's own server, which must not stop the room. A later comparison tries again.
async fn invite(cx: &Context, id: &str) -> Result {
    let Err(failure) = cx.change_member(id, Change::Invite).await else {
        cx.link.failed_invitations.borrow_mut().remove(id);
        return Ok(());
    };
    if failure.is(Code::HomeserverRateLimited) {
        return Err(failure);
    }
    let mut failed = cx.link.failed_invitations.borrow_mut();
    let (count, at) = failed.entry(id.into()).or_default();
    (*count, *at) = (*count + 1, cx.now());
    // Without an answer, the fault may be that of the bridge's own homeserver.
    if failure.errcode.is_empty() && *count == 1 {
        return Err(failure);
    }
    cx.report(Report::MemberUnchanged(id.into(), failure));
    Ok(())
}

/// The expected head keeps this from undoing a removal that has not been carried yet.
async fn add_present(cx: &Context, user: &str) -> Result {
    let members = json!({"user": user, "expect_seq": cx.record().next - 1});
    match cx.command::<Value>(Some(user), "member_set", members).await {
        Err(failure) if failure.kind() == Some(ErrorCode::RateLimited) => Ok(()),
        result => match unless_denied(result)? {
            Some(_) => inbound::members::set_name(cx, user).await,
            None => Ok(()),
        },
    }
}

pub(super) async fn apply_level(cx: &Context, id: &str, standing: &Standing) -> Result {
    let mut levels = cx.state(LEVELS_EVENT, "").await?;
    if set_level(cx, &mut levels, id, standing) {
        unless_refused(cx.set_state(LEVELS_EVENT, levels).await)?;
    }
    Ok(())
}

/// Returns whether it has changed `levels`.
pub(super) fn set_level(cx: &Context, levels: &mut Value, id: &str, standing: &Standing) -> bool {
    let (bot, current) = (cx.link.bot_level.get(), level(&levels["users"][id]));
    let wanted = level_for(standing, bot);
    let is_theirs = wanted.is_none() && !is_imposed(cx, Imposed::Level, id);
    if wanted.is_some() || current.is_none() {
        note_imposed(cx, Imposed::Level, id, wanted.is_some());
    }
    if current == wanted || is_theirs || user_level(levels, id) >= bot {
        return false;
    }
    let Some(users) = levels.as_object_mut().map(|it| it.entry("users").or_insert_with(|| json!({}))) else {
        return false;
    };
    let Some(users) = users.as_object_mut() else { return false };
    match wanted {
        Some(level) => users.insert(String::from(id), level.into()),
        None => users.remove(id),
    };
    true
}
