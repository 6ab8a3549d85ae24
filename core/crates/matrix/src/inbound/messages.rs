//! Messages, edits, reactions, redactions and names on their way to TigerChat.

use alloc::string::String;
use alloc::vec::Vec;
use core::task::Poll;

use serde_json::{Value, json};
use tigerchat_protocol::errors::ErrorCode;

use super::commands::{self, Command, Outcome};
use super::refusals::{give_up, keep_with_message, refuse};
use super::{pacing, queue};
use crate::chat::{EDIT, MENTIONS_MAX, MESSAGE, REACTION, unless_denied};
use crate::failure::{Code, Result};
use crate::links::Context;
use crate::links::mappings::{Mapping, reaction_of};
use crate::matrix::event::Event;
use crate::output::Report;
use crate::recovery::unplaced;
use crate::{media, text};

fn mapping(cx: &Context, event: &Event, kind: u8, parent: u64) -> Mapping {
    let (id, sender) = (event.id.clone(), event.sender.clone());
    // The clock of the sender's server may be ahead.
    let time = Some(event.time().min(cx.unix()));
    Mapping { event: id, room: cx.index_of(event), sender, kind, parent, time, ..Mapping::default() }
}

fn message_of(cx: &Context, event: &str) -> Option<(u64, Mapping)> {
    cx.mapping_of(event).filter(|it| it.1.kind == MESSAGE)
}

/// The message that an edit or a reaction is for. If that may still come, the relation is held.
/// If it is gone, no later erasure would reach the relation.
async fn target(cx: &Context, event: &Event, id: &str) -> Result<Option<(u64, Mapping)>> {
    if cx.mapping_of(id).is_none() {
        let is_redacted = unplaced::redact_after_target(cx, &cx.matrix_room(), event).await?;
        if !is_redacted && !cx.has_seen(id) {
            queue::hold(cx, event, id);
        }
    }
    Ok(message_of(cx, id))
}

async fn body(cx: &Context, content: &Value) -> Option<Value> {
    let body = text::from_matrix(content, cx.logged_in().await.body_max);
    if body.is_none() {
        cx.totals.borrow_mut().malformed += 1;
        cx.report(Report::Malformed);
    }
    body
}

pub(super) async fn message(cx: &Context, event: &Event) -> Result {
    let thread = match event.relation() {
        Some(("m.replace", original)) => return edit(cx, event, original).await,
        Some(("m.thread", root)) => Some(root),
        _ => None,
    };
    let Some(body) = body(cx, event.content()).await else { return Ok(()) };
    let mut members = json!({"body": body});
    let Poll::Ready(file) = media::from_matrix(cx, event).await? else {
        pacing::delay(cx, event, cx.timing.pause_max / 5);
        return Ok(());
    };
    if let Some(file) = &file {
        members["attachments"] = json!([file["id"]]);
        members["body"] = text::with_files(event.content(), json!([file]), cx.logged_in().await.body_max);
    }
    let parent = parent_of(cx, event, thread);
    // A reply has the same key with and without its parent, because a retry may find that the parent has expired.
    let mut publish = |parent: u64| {
        members["parent"] = parent.into();
        let mapping = Mapping { thread: thread.map(String::from), ..mapping(cx, event, MESSAGE, parent) };
        Command { method: "publish", members: members.clone(), part: 0, mapping: Some(mapping) }
    };
    let result = write(cx, event, event.content(), publish(parent)).await;
    if result.as_ref().is_err_and(|it| it.is_lack_of_capacity()) {
        cx.link.waiting_file.replace(file.map(|it| (event.id.clone(), it)));
    }
    let mut outcome = result?;
    if matches!(&outcome, Outcome::Refused(it) if matches!(it.kind(), Some(ErrorCode::ParentUnknown | ErrorCode::PositionGone)))
    {
        outcome = write(cx, event, event.content(), publish(0)).await?;
    }
    let Outcome::Refused(failure) = outcome else { return Ok(()) };
    if failure.kind() == Some(ErrorCode::SlowMode) && pacing::postpone(cx, event, &failure).await? {
        return Ok(());
    }
    give_up(cx, event, None, failure).await
}

/// A thread's history has only the replies to its root, so the root comes before the message that is answered.
fn parent_of(cx: &Context, event: &Event, thread: Option<&str>) -> u64 {
    let relation = &event.content()["m.relates_to"];
    let answered =
        relation["m.in_reply_to"]["event_id"].as_str().filter(|_| relation["is_falling_back"] != true);
    let answered = answered.and_then(|id| message_of(cx, id));

    let root = thread.or_else(|| answered.as_ref()?.1.thread.as_deref()).and_then(|id| message_of(cx, id));
    root.or(answered).map_or(0, |it| it.0)
}

/// Executes a `publish` or an `edit` with the mentions of `content`, or without them if the cluster does not take them.
async fn write(cx: &Context, event: &Event, content: &Value, command: Command<'_>) -> Result<Outcome> {
    let ids = content["m.mentions"]["user_ids"].as_array().into_iter().flatten();
    let users = Vec::from_iter(ids.filter_map(|it| cx.names.name_of(it.as_str()?)).take(MENTIONS_MAX));
    let replaces_list = command.method == "edit" && content["m.mentions"].is_object();
    if users.is_empty() && !replaces_list {
        return commands::execute(cx, event, command).await;
    }

    let mut mentioning = command.clone();
    mentioning.members["mentions"] = users.into();
    let result = commands::execute(cx, event, mentioning).await;
    let (Ok(Outcome::Refused(failure)) | Err(failure)) = &result else { return result };
    match failure.kind() {
        Some(
            ErrorCode::Malformed
            | ErrorCode::UserNameInvalid
            | ErrorCode::BodyTooLarge
            | ErrorCode::FrameTooLarge
            | ErrorCode::Unsupported
            | ErrorCode::UpgradePending,
        ) => commands::execute(cx, event, command).await,
        _ => result,
    }
}

async fn edit(cx: &Context, event: &Event, original: &str) -> Result {
    let Some((seq, message)) = target(cx, event, original).await? else { return Ok(()) };
    let content = &text::new_content(event.content(), message.parent > 0);
    let Some(mut body) = body(cx, content).await else { return Ok(()) };
    if text::is_file(content)
        && let Some(files) = cx.entry(seq).await?.map(|it| media::files_of(&it)).filter(|it| !it.is_empty())
    {
        body = text::with_files(content, files.into(), cx.logged_in().await.body_max);
    }
    let (members, mapping) = (json!({"seq": seq, "body": body}), Some(mapping(cx, event, EDIT, seq)));
    match write(cx, event, content, Command { method: "edit", members, part: 0, mapping }).await? {
        Outcome::Refused(failure) => give_up(cx, event, Some(seq), failure).await,
        Outcome::Unchanged => {
            // It has no mapping, and must still go with its message.
            keep_with_message(cx, event, seq);
            Ok(())
        }
        Outcome::Done => Ok(()),
    }
}

pub(super) async fn reaction(cx: &Context, event: &Event) -> Result {
    let emoji = event.content()["m.relates_to"]["key"].as_str();
    let (Some(("m.annotation", id)), Some(emoji)) = (event.relation(), emoji) else { return Ok(()) };
    let Some((seq, _)) = target(cx, event, id).await? else { return Ok(()) };
    let mapping =
        Some(Mapping { reaction: reaction_of(&event.sender, emoji), ..mapping(cx, event, REACTION, seq) });
    let members = json!({"seq": seq, "emoji": emoji});
    match commands::execute(cx, event, Command { method: "react", members, part: 0, mapping }).await? {
        Outcome::Refused(failure) => give_up(cx, event, Some(seq), failure).await,
        Outcome::Unchanged => {
            let failure = Code::ReactionRepeated.failure("the user already has this reaction");
            give_up(cx, event, Some(seq), failure).await
        }
        Outcome::Done => {
            cx.settle_spelling(seq, emoji);
            Ok(())
        }
    }
}

/// A homeserver also passes on redactions that it has not applied, so the cluster judges each.
pub(super) async fn redaction(cx: &Context, event: &Event) -> Result {
    let Some((seq, mapping)) = event.redacts().and_then(|it| cx.mapping_of(it)) else { return Ok(()) };
    let is_own = mapping.sender == event.sender;
    if mapping.kind == REACTION && cx.live_reaction(mapping.parent, mapping.reaction) != Some(seq) {
        return Ok(());
    }
    let mut outcome = None;
    if mapping.kind == REACTION && is_own {
        let Some(entry) = cx.entry(seq).await?.filter(|it| !it.erased) else { return Ok(()) };
        let members = json!({"seq": mapping.parent, "emoji": entry.body()["emoji"], "remove": true});
        outcome = Some(
            commands::execute(cx, event, Command { method: "react", members, part: 0, mapping: None })
                .await?,
        );
    }
    // A muted user cannot take a reaction back, but can erase it.
    if matches!(outcome, None | Some(Outcome::Refused(_))) {
        let erase = Command { method: "erase", members: json!({"seq": seq}), part: 1, mapping: None };
        outcome = Some(commands::execute(cx, event, erase).await?);
    }
    match outcome {
        Some(Outcome::Refused(failure)) if failure.kind() != Some(ErrorCode::PositionGone) => {
            if erase_removed(cx, seq, &mapping).await? {
                return Ok(());
            }
            refuse(cx, event, "a removal", failure).await
        }
        _ => {
            cx.retire(seq, is_own);
            Ok(())
        }
    }
}

/// A Matrix room decides about its own users' messages, also where its moderator has no role in TigerChat.
/// Returns whether the entry is erased.
async fn erase_removed(cx: &Context, seq: u64, mapping: &Mapping) -> Result<bool> {
    if cx.names.is_ours(&mapping.sender) {
        return Ok(false);
    }
    let target = cx.event(&cx.room_of(mapping), &mapping.event).await?;
    if target.is_none_or(|it| it.redacted_by().is_none()) {
        return Ok(false);
    }

    erase_as(cx, None, seq).await
}

/// Erases the entry of an event that was redacted in Matrix, as a user or as the bridge. Returns whether the cluster
/// has agreed.
pub(crate) async fn erase_as(cx: &Context, user: Option<&str>, seq: u64) -> Result<bool> {
    let erasure = unless_denied(cx.command::<Value>(user, "erase", json!({"seq": seq})).await)?;

    // A ghost's message can have more events than the redacted one. The erasure's entry redacts them all.
    Ok(erasure.inspect(|_| cx.retire(seq, user.is_none())).is_some())
}

pub(super) async fn name(cx: &Context, event: &Event) -> Result {
    let members = json!({"title": text::title(event.content()["name"].as_str().unwrap_or_default())});
    let update = Command { method: "room_update", members, part: 0, mapping: None };
    let outcome = commands::execute(cx, event, update).await?;
    // The comparison restores the name. An existing room's own moderators may name it as they like.
    cx.compare_soon();
    match outcome {
        Outcome::Refused(failure) if cx.record().is_created => refuse(cx, event, "a new name", failure).await,
        _ => Ok(()),
    }
}
