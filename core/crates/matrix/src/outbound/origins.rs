//! How each Matrix user has become a member of an open room, as the room's log shows it.
//!
//! Invariant: a member of unknown origin is neither invited into an existing Matrix room, nor removed with the link.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tigerchat_protocol::errors::ErrorCode;

use crate::chat::{Entry, MEMBER, SETTINGS, unless_denied};
use crate::failure::Result;
use crate::links::Context;
use crate::store::Table;

/// The most entries before the link's position that are read.
const ENTRIES_MAX: u64 = 20_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Origin {
    Application,
    /// The membership mirrors presence in a Matrix room.
    Matrix,
}

fn origins(cx: &Context) -> Table<'_, Origin> {
    cx.table("origins")
}

/// Whether the bot may invite a member. An existing room may have a history that is not meant for them.
pub(super) fn may_invite(cx: &Context, user: &str) -> bool {
    cx.record().is_created || origins(cx).get(user) == Some(Origin::Application)
}

/// Takes each entry, in order.
pub(crate) fn note(cx: &Context, entry: &Entry) {
    if cx.record().is_private || !matches!(entry.kind, MEMBER | SETTINGS) {
        return;
    }

    let body = entry.body();
    let founders = body["members"].as_array().into_iter().flatten();
    for change in founders.chain([&body]) {
        let user = change.as_str().or(change["user"].as_str());
        let Some(user) = user.filter(|it| cx.names.is_matrix_user(it)) else { continue };
        let known = origins(cx).get(user);

        match change["role"].as_str() {
            Some("none" | "banned") => origins(cx).delete(user),
            None if change.get("muted").is_some() => {}
            _ if cx.names.is_matrix_user(&entry.author) => {
                origins(cx).put(user, &known.unwrap_or(Origin::Matrix));
            }
            Some("moderator" | "owner") => origins(cx).put(user, &Origin::Application),
            // To restrict a visitor, or to lift that restriction, does not add them.
            _ => origins(cx).put(user, &known.unwrap_or(Origin::Application)),
        }
    }
}

/// Reads the entries before the link's position, once for each history of the cluster.
pub(crate) async fn read_earlier(cx: &Context) -> Result {
    let progress = cx.table::<u64>("origins-from");
    let cluster = cx.record().cluster.clone();
    if cx.record().is_private {
        return Ok(());
    }

    let end = cx.record().next;
    if progress.get(&cluster).is_none() {
        while let Some((user, _)) = origins(cx).first() {
            origins(cx).delete(&user);
        }
        progress.put(&cluster, &end.saturating_sub(ENTRIES_MAX).max(1));
    }

    while let Some(from) = progress.get(&cluster).filter(|it| *it != u64::MAX) {
        let next = match cx.history(None, json!({"from": from, "limit": 200})).await {
            Err(failure) if failure.kind() == Some(ErrorCode::PositionGone) => failure.seq,
            page => {
                let entries = page?.messages;
                entries.iter().filter(|it| it.seq < end).for_each(|it| note(cx, it));
                entries.last().map_or(end, |it| it.seq + 1)
            }
        };
        progress.put(&cluster, &if next < end { next } else { u64::MAX });
    }
    Ok(())
}

/// Ends the memberships that mirror presence. Each user leaves by their own command, so a restriction stays.
pub(crate) async fn end_mirrored(cx: &Context) -> Result {
    // After a restore of the homeserver, a link can end again while the room has a newer link.
    while let Some((user, origin)) = origins(cx).first().filter(|_| cx.link_of(&cx.link.room).is_none()) {
        if origin == Origin::Matrix && cx.standing(&user).await?.is_member() {
            unless_denied(cx.command::<Value>(Some(&user), "member_remove", json!({"user": user})).await)?;
        }
        origins(cx).delete(&user);
    }
    Ok(())
}
