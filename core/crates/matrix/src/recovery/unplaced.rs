//! The events of Matrix users that a rebuild cannot map, because their entries have expired or their room is deleted.
//! They are listed by sender, so that the deletion of that user or of the room still reaches them.

use alloc::format;
use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::{Survey, anchors, entries, events, unmatched};
use crate::chat::{Entry, MESSAGE};
use crate::failure::Result;
use crate::inbound::{commands, pacing, refusals};
use crate::keys::{Key, digest};
use crate::links::Context;
use crate::matrix::event::Event;
use crate::owed::users::UserErasure;
use crate::owed::{gaps, redactions, users};
use crate::store::{Table, ordered};

const UNPLACED: &str = "unplaced";

#[derive(Debug, Serialize, Deserialize)]
struct Unplaced {
    room: String,
    event: String,
    sender: String,
    /// Unix milliseconds.
    time: Option<u64>,
}

fn of_user<'a>(cx: &'a Context, user: &str) -> Table<'a, Unplaced> {
    cx.table(&format!("{UNPLACED}/{}", ordered(digest(&[user]))))
}

/// Takes a Matrix user's event for which the survey has found no entry.
pub(super) fn note(cx: &Context, survey: &Survey, event: &Event) {
    keep_with_target(cx, event);

    let may_have_crossed =
        survey.is_room_gone || (cx.record().since_event..=survey.expired_until).contains(&event.time());
    if may_have_crossed && is_unplaced(cx, event) {
        pacing::give_up(cx, event);
        list(cx, survey.matrix_room(cx), event);
    }
}

/// Takes an event that may have crossed and expired, and that the homeserver has shown only after the rebuild.
/// The link may have handled its erasure, or the deletion of its sender, since then.
pub(crate) async fn note_late(cx: &Context, event: &Event) -> Result {
    if redact_after_target(cx, event.room(), event).await? {
        return Ok(());
    }

    keep_with_target(cx, event);
    if event.time() < cx.record().since_event || !is_unplaced(cx, event) {
        return Ok(());
    }

    list(cx, event.room().into(), event);
    gaps::note_late_event(cx);
    match users::erasure_of(cx, &event.sender) {
        Some(erasure) => redact_of_user(cx, &event.sender, erasure).await,
        None => Ok(()),
    }
}

/// Joins an entry with its listed event, if the command of an earlier process was committed only after the survey.
/// Returns whether the entry has a mapping.
pub(crate) async fn place(cx: &Context, entry: &Entry, key: Key) -> Result<bool> {
    let rows = of_user(cx, &entry.author);
    let mapping = cx.mapping(entry.seq);
    let row = match &mapping {
        // An earlier attempt may have failed after it had stored the mapping.
        Some(mapping) => rows.get(&mapping.event),
        None => {
            let mut all = rows.from("", usize::MAX).into_iter().map(|(_, row)| row);
            all.find(|row| Key::event_of(&row.event) == key.event)
        }
    };
    let Some(row) = row else { return Ok(mapping.is_some()) };

    if mapping.is_none() {
        let event = cx.event(&row.room, &row.event).await?;
        let Some(event) = event.filter(|it| is_unplaced(cx, it)) else { return Ok(false) };
        events::restore_late_mapping(cx, entry.seq, entries::mapping_for(entry), &event);
    }

    // It is read again, because the other task may have passed a redaction before there was a mapping.
    match cx.event(&row.room, &row.event).await? {
        Some(event) if event.redacted_by().is_some() => commands::give_up(cx, entry).await?,
        Some(event) => unmatched::repeat_erasures(cx, entry, &event).await?,
        None => {}
    }
    rows.delete(&row.event);
    Ok(true)
}

/// The erasure of a mapped message reaches its edits and reactions, even those without an entry.
fn keep_with_target(cx: &Context, event: &Event) {
    let Some(("m.replace" | "m.annotation", target)) = event.relation() else { return };
    let Some((message, mapping)) = cx.mapping_of(target) else { return };
    if mapping.kind == MESSAGE && cx.mapping_of(&event.id).is_none() {
        refusals::keep_with_message(cx, event, message);
    }
}

/// Redacts a Matrix user's edit or reaction that has no entry, and whose message is redacted. Returns whether it is one.
pub(crate) async fn redact_after_target(cx: &Context, room: &str, event: &Event) -> Result<bool> {
    let target = match event.relation() {
        Some(("m.replace", target)) => target,
        // The message may only have expired, which spares the reactions of an existing Matrix room's own users.
        Some(("m.annotation", target)) if cx.record().is_created => target,
        _ => return Ok(false),
    };
    let may_have_crossed = event.time() >= cx.record().since_event && !cx.names.is_ours(&event.sender);
    let is_target_redacted =
        anchors::was_redacted(cx, target) || cx.mapping_of(target).is_some_and(|it| it.1.is_redacted);
    if !(may_have_crossed && is_target_redacted && is_unplaced(cx, event)) {
        return Ok(false);
    }

    redactions::redact(cx, room, &event.id, &event.sender).await?;
    of_user(cx, &event.sender).delete(&event.id);
    Ok(true)
}

fn is_unplaced(cx: &Context, event: &Event) -> bool {
    event.is_content() && event.redacted_by().is_none() && cx.mapping_of(&event.id).is_none()
}

fn list(cx: &Context, room: String, event: &Event) {
    let row =
        Unplaced { room, event: event.id.clone(), sender: event.sender.clone(), time: Some(event.time()) };
    of_user(cx, &event.sender).put(&event.id, &row);
    users::note(cx, &event.sender);
}

pub(crate) fn has_any(cx: &Context) -> bool {
    cx.table::<Unplaced>(UNPLACED).first().is_some()
}

pub(crate) async fn redact_of_user(cx: &Context, user: &str, erasure: UserErasure) -> Result {
    redact(cx, of_user(cx, user), Some(erasure)).await
}

/// An existing Matrix room keeps what its own users have written.
pub(crate) async fn redact_with_room(cx: &Context) -> Result {
    if cx.record().is_created { redact(cx, cx.table(UNPLACED), None).await } else { Ok(()) }
}

async fn redact(cx: &Context, rows: Table<'_, Unplaced>, only: Option<UserErasure>) -> Result {
    let mut after = String::new();
    while let Some((key, Unplaced { room, event, sender, time })) = rows.after(&after, 1).pop() {
        if only.is_none_or(|it| it.covers(time)) {
            redactions::redact(cx, &room, &event, &sender).await?;
            rows.delete(&key);
        }
        after = key;
    }
    Ok(())
}
