//! Matrix events that the cluster has refused.
//!
//! Invariant: such an event is redacted only if the room's log proves that it broke a rule when it was written, or if its
//! message is erased.

use alloc::format;

use serde_json::json;
use tigerchat_protocol::errors::ErrorCode;

use super::commands;
use crate::chat::{Entry, MEMBER, SETTINGS, unless_denied};
use crate::failure::{Failure, Result, unless_refused};
use crate::links::Context;
use crate::links::mappings::Mapping;
use crate::matrix::event::Event;
use crate::output::{Direction, Report};
use crate::owed::redactions;

/// The most pages of history that are searched for a change of the rules.
const PAGES_MAX: usize = 20;
const FORKED_AT: &str = "forked-at";

/// Notifies the Matrix room of a refusal.
pub(super) async fn refuse(cx: &Context, event: &Event, what: &str, failure: Failure) -> Result {
    let text = format!("TigerChat has refused {what} of {}: {failure}", event.sender);
    unless_refused(cx.notify(&cx.matrix_room(), &event.id, &text).await)?;
    report(cx, event, failure);
    Ok(())
}

fn report(cx: &Context, event: &Event, failure: Failure) {
    cx.totals.borrow_mut().refused[Direction::FromMatrix as usize] += 1;
    cx.report(Report::Refused(event.id.clone(), failure));
}

/// Gives up a message, or an edit or a reaction for the message `parent`.
pub(super) async fn give_up(cx: &Context, event: &Event, parent: Option<u64>, failure: Failure) -> Result {
    // The other task may have found an earlier attempt's entry meanwhile.
    if cx.mapping_of(&event.id).is_some() {
        return Ok(());
    }
    commands::note_refusal(cx, event, &failure);
    if let Some(parent) = parent {
        keep_with_message(cx, event, parent);
    }

    // Another error can hide that the message is erased.
    let original = parent.and_then(|it| cx.mapping(it)).filter(|it| it.sender == event.sender);
    let is_erased =
        failure.kind() == Some(ErrorCode::MessageErased) || original.is_some_and(|it| it.is_redacted);
    let is_ordered = is_erased || was_breach(cx, event, &failure).await?;
    match event.relation() {
        _ if failure.kind() == Some(ErrorCode::PositionGone) => report(cx, event, failure),
        Some(("m.annotation", _)) if !is_ordered => report(cx, event, failure),
        Some(("m.annotation", _)) => refuse(cx, event, "a reaction", failure).await?,
        Some(("m.replace", _)) => refuse(cx, event, "an edit", failure).await?,
        _ => refuse(cx, event, "a message", failure).await?,
    }

    if is_ordered {
        redactions::redact(cx, event.room(), &event.id, &event.sender).await?;
    }
    Ok(())
}

pub(crate) fn keep_with_message(cx: &Context, event: &Event, parent: u64) {
    let mapping = Mapping { room: cx.index_of(event), sender: event.sender.clone(), ..Mapping::default() };
    cx.uncarried(parent).put(&event.id, &mapping);
}

/// The log no longer tells which rules held before now.
pub(crate) fn note_fork(cx: &Context) {
    cx.table("counts").put(FORKED_AT, &cx.unix());
}

/// Whether the rule that refuses the event now has held since the event was written.
pub(super) async fn was_breach(cx: &Context, event: &Event, failure: &Failure) -> Result<bool> {
    let setting = match failure.kind() {
        Some(ErrorCode::Forbidden | ErrorCode::NotMember | ErrorCode::Banned | ErrorCode::Muted) => None,
        Some(ErrorCode::RoomImmutable) => Some("immutable"),
        Some(ErrorCode::SlowMode) => Some("slow_mode"),
        _ => return Ok(false),
    };
    if cx.table::<u64>("counts").get(FORKED_AT).is_some_and(|it| event.time() <= it) {
        return Ok(false);
    }
    let may_have_changed = |entry: &Entry| match entry.kind {
        MEMBER if entry.erased => true,
        // Joining an open room takes no right away.
        MEMBER
            if entry.author == event.sender
                && entry.body()["role"].as_str().is_none_or(|it| it == "member") =>
        {
            false
        }
        MEMBER => entry.body()["user"] == event.sender,
        SETTINGS => setting.is_some_and(|it| entry.erased || entry.body().get(it).is_some()),
        _ => false,
    };

    // Backward from the head, to the first entry that is older than the event.
    let mut query = json!({"limit": cx.timing.page});
    for _ in 0..PAGES_MAX {
        let page = unless_denied(cx.history(None, query.clone()).await)?.unwrap_or_default();
        for entry in page.messages.iter().rev() {
            if entry.time / 1_000_000 < event.time() {
                return Ok(true);
            }
            if may_have_changed(entry) {
                return Ok(false);
            }
        }
        let Some(oldest) = page.messages.first().filter(|it| it.seq > page.first) else { break };
        query["before"] = oldest.seq.into();
    }
    Ok(false)
}
