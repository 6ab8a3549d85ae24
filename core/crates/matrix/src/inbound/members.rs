//! Memberships, power levels and display names on their way to TigerChat.
//!
//! Invariant: each change is a command of the user who made it, so nobody can lift their own ban or mute by leaving.

use alloc::collections::BTreeSet;

use serde_json::{Value, json};
use tigerchat_protocol::errors::ErrorCode;

use super::commands::{self, Command, Outcome};
use super::refusals::refuse;
use crate::chat::{MEMBER, unless_denied};
use crate::failure::{Code, Result};
use crate::links::{Context, Link};
use crate::matrix::Request;
use crate::matrix::event::{Event, is_present};
use crate::matrix::state::{MODERATOR, user_level};
use crate::outbound::levels::note_silenced;
use crate::outbound::members::{Cause, note_carried_ban, schedule};
use crate::remote::{self, Job};
use crate::shared::{Port, Shared};
use crate::text;

/// The most users whose roles one event changes.
const LEVEL_CHANGES_MAX: u8 = 100;
/// The age in milliseconds from which an event counts as backlog, and the most pages of history that are compared with it.
const BACKLOG_AGE: u64 = 1_000;
const BACKLOG_PAGES: usize = 100;

/// Has anyone who enters a private room looked at. Even the bot's own invitation can arrive after their removal.
pub(super) fn doubt_entry(shared: &Shared, link: &Link, event: &Event) {
    let entering =
        event.membership().filter(|(user, it)| is_present(it) && shared.names.is_matrix_user(user));
    if let Some((user, _)) = entering.filter(|_| link.record().is_private) {
        schedule(shared, link, user, Cause::Doubt);
    }
}

async fn execute(cx: &Context, event: &Event, method: &str, members: Value, part: u8) -> Result<Outcome> {
    commands::execute(cx, event, Command { method, members, part, mapping: None }).await
}

pub(super) async fn membership(cx: &Context, event: &Event) -> Result {
    let Some((id, membership)) = event.membership() else { return Ok(()) };
    let Some(user) = cx.names.name_of(id) else {
        cx.compare_soon();
        return Ok(());
    };
    match membership {
        "join" if id == event.sender => join(cx, event).await,
        "leave" if id == event.sender => leave(cx, event).await,
        "leave" | "ban" => moderate(cx, event, &user, membership == "ban").await,
        _ => Ok(()),
    }
}

async fn join(cx: &Context, event: &Event) -> Result {
    let (user, is_new) = (&event.sender, event.previous()["membership"] != "join");
    let standing = cx.standing(user).await?;
    if standing.is_banned() || standing.muted {
        schedule(cx, &cx.link, user, Cause::Doubt);
    }
    if !standing.is_member() && (standing.is_banned() || cx.record().is_private) {
        return Ok(());
    }
    if is_new || event.previous()["displayname"] != event.content()["displayname"] {
        copy_name(cx, user).await?;
    }
    if is_new && !standing.is_member() {
        match execute(cx, event, "member_set", json!({"user": user}), 0).await {
            // One user's coming and going must not hold the room up. A comparison adds them later.
            Err(failure)
                if failure.kind() == Some(ErrorCode::RateLimited) || failure.is_lack_of_capacity() => {}
            result => drop(result?),
        }
    }
    Ok(())
}

async fn leave(cx: &Context, event: &Event) -> Result {
    if !cx.standing(&event.sender).await?.is_member() {
        return Ok(());
    }
    if event.time().saturating_add(BACKLOG_AGE) < cx.unix() && was_added_after(cx, event).await? {
        schedule(cx, &cx.link, &event.sender, Cause::Added);
        return Ok(());
    }
    execute(cx, event, "member_remove", json!({"user": event.sender}), 0).await.map(drop)
}

/// A departure that has waited must not undo a later `member_set`.
async fn was_added_after(cx: &Context, event: &Event) -> Result<bool> {
    let mut query = json!({"since_time": (event.time() * 1_000_000).max(1), "limit": 200});
    for _ in 0..BACKLOG_PAGES {
        let Some(page) = unless_denied(cx.history(None, query).await)? else { break };
        let mut changes = page.messages.iter().filter(|it| it.kind == MEMBER && !commands::is_ours(cx, it));
        if changes.any(|it| it.body()["user"] == event.sender && it.body().get("muted").is_none()) {
            return Ok(true);
        }
        let Some(last) = page.messages.last().filter(|it| it.seq < page.head) else { break };
        query = json!({"from": last.seq + 1, "limit": 200});
    }
    Ok(false)
}

pub(crate) async fn copy_name(cx: &Context, user: &str) -> Result {
    if cx.names.is_local(user) {
        return set_name(cx, user).await;
    }
    remote::add(cx, user, Job::CopyName { user: user.into() });
    Ok(())
}

/// The whole tenant can read a profile, so it gets the public name, and not one that was chosen for a room.
pub(crate) async fn set_name(cx: &Port, user: &str) -> Result {
    let profile: Value = match cx.request(Request::Profile { user: user.into() }).await {
        // The user's own server may be the one that fails.
        Err(failure) if !failure.errcode.is_empty() && !failure.is(Code::HomeserverRateLimited) => {
            return Ok(());
        }
        profile => profile?,
    };
    let name = text::profile_name(profile["displayname"].as_str().unwrap_or_default());
    unless_denied(cx.ask::<Value>(None, "user_set", json!({"user": user, "name": name})).await).map(drop)
}

/// A kick, a ban, or the end of a ban.
async fn moderate(cx: &Context, event: &Event, user: &str, is_ban: bool) -> Result {
    let (standing, is_unban) = (cx.standing(user).await?, event.previous()["membership"] == "ban");
    let outcome = if is_ban {
        execute(cx, event, "member_set", json!({"user": user, "role": "banned"}), 0).await?
    } else if standing.is_banned() == is_unban && (is_unban || standing.is_member()) {
        execute(cx, event, "member_remove", json!({"user": user}), 0).await?
    } else {
        Outcome::Unchanged
    };
    if is_ban && !matches!(outcome, Outcome::Refused(_)) {
        note_carried_ban(cx, event);
    }
    let is_created = cx.record().is_created;
    match outcome {
        Outcome::Refused(failure) if is_created => {
            schedule(cx, &cx.link, user, Cause::Added);
            refuse(cx, event, "a change of a member", failure).await
        }
        // An existing room's own moderators decide who is in it, so the user has left.
        Outcome::Refused(_) if standing.is_member() && cx.names.is_matrix_user(user) => {
            unless_denied(cx.command::<Value>(Some(user), "member_remove", json!({"user": user})).await)
                .map(drop)
        }
        _ => {
            schedule(cx, &cx.link, user, Cause::Doubt);
            Ok(())
        }
    }
}

pub(super) async fn levels(cx: &Context, event: &Event) -> Result {
    let role = |levels, id| match user_level(levels, id) {
        ..0 => "reader",
        MODERATOR.. => "moderator",
        _ => "member",
    };
    let (before, after) = (event.previous(), event.content());
    let ids: BTreeSet<&str> = [before, after]
        .into_iter()
        .filter_map(|it| it["users"].as_object())
        .flatten()
        .map(|it| &**it.0)
        .collect();
    let changed = ids.into_iter().filter(|id| before.is_object() && role(before, id) != role(after, id));
    for (part, id) in (0..LEVEL_CHANGES_MAX).zip(changed) {
        let Some(user) = cx.names.name_of(id) else { continue };
        let standing = cx.standing(&user).await?;
        // A role would let them in.
        if standing.is_banned() || (!standing.is_member() && cx.record().is_private) {
            continue;
        }
        let mut members = json!({"user": user, "role": role(after, id)});
        if standing.muted && role(after, id) != "reader" {
            members["muted"] = false.into();
        }
        match execute(cx, event, "member_set", members, part).await? {
            Outcome::Refused(_) if !cx.record().is_created => {}
            Outcome::Refused(failure) => refuse(cx, event, "a change of a role", failure).await?,
            _ if role(after, id) == "reader" => note_silenced(cx, id),
            _ => {}
        }
    }
    // It restores what was refused, and notices if the bot has lost its power.
    cx.compare_soon();
    Ok(())
}
