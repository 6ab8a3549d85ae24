//! The events that a restored homeserver fetches again, on a link that is blocked or ending and so does not advance in its timeline.
//!
//! Invariant: no message is copied here. An event is recorded so that later removals reach it, or is redacted.

use alloc::vec::Vec;

use super::{late_events, queue, search_schedule};
use crate::failure::{Result, unless_refused};
use crate::links::Context;
use crate::links::mappings::SEEN_FOR;
use crate::matrix::event::Event;
use crate::outbound::sending;
use crate::owed::redactions;
use crate::recovery::resumption::is_outdated;
use crate::recovery::{anchors, events, returned, unmatched, unplaced};

/// Gives each returned event its mapping, or lists it by sender. It redacts second copies, and events of erased entries.
pub(crate) async fn handle_returned(cx: &Context) -> Result {
    unmatched::drop_expired(cx);

    for event in candidates(cx).await?.iter().filter(|it| !cx.has_seen(&it.id)) {
        if returned::is_returned(cx, event) {
            adopt_or_redact(cx, event).await?;
        } else if unmatched::awaits(cx, event) {
            join(cx, event).await?;
        } else if events::may_have_expired(cx, event) && is_unknown(cx, event) {
            unplaced::note_late(cx, event).await?;
            cx.mark_seen(&event.id);
        }
    }
    Ok(())
}

/// Redacts the returned events of a deleted room. An existing Matrix room keeps what its own users have written, unless that
/// has been erased.
pub(crate) async fn redact_with_room(cx: &Context) -> Result {
    for event in candidates(cx).await?.iter().filter(|it| !cx.has_seen(&it.id)) {
        let has_crossed = unmatched::awaits(cx, event) || events::may_have_expired(cx, event);
        let is_due = returned::is_returned(cx, event)
            || unmatched::awaits_erased(cx, event)
            || (has_crossed && cx.record().is_created);

        if is_due && event.redacted_by().is_none() {
            redactions::redact(cx, event.room(), &event.id, &event.sender).await?;
            cx.mark_seen(&event.id);
        }
    }
    Ok(())
}

/// The content before the link's position, and that of Matrix users at the room's end. An event may be listed twice.
async fn candidates(cx: &Context) -> Result<Vec<Event>> {
    // Only a rebuild leaves the link without a record of an event that has crossed.
    if cx.record().recovery.rebuilt_at.is_none_or(|at| at + SEEN_FOR <= cx.unix()) {
        return Ok(Vec::new());
    }

    // A homeserver that cannot read backward must not keep a link from ending.
    let mut events = Vec::new();
    match unless_refused(read_candidates(cx, &mut events).await) {
        Ok(_) => search_schedule::note_success(cx),
        Err(_) if search_schedule::has_failed_too_often(cx) => {}
        Err(failure) => return Err(failure),
    }

    events.retain(|it| it.is_content() && !is_outdated(cx, it));
    Ok(events)
}

/// If the second read fails, `events` still has those of the first.
async fn read_candidates(cx: &Context, events: &mut Vec<Event>) -> Result {
    let position = cx.record().token.clone();
    events.extend(late_events::read_before(cx, position).await?);

    // After the position, an unknown event of the bridge is in flight or a stray.
    let end = cx.timeline(&cx.matrix_room(), None, true).await?.start;
    let latest = late_events::read_before(cx, end).await?;
    events.extend(latest.into_iter().filter(|it| !cx.names.is_ours(&it.sender)));
    Ok(())
}

fn is_unknown(cx: &Context, event: &Event) -> bool {
    cx.mapping_of(&event.id).is_none() && queue::position(cx, &event.id).is_none()
}

async fn adopt_or_redact(cx: &Context, event: &Event) -> Result {
    returned::adopt(cx, event).await?;
    if !sending::recognize(cx, event) {
        redactions::redact(cx, event.room(), &event.id, &event.sender).await?;
    }
    cx.mark_seen(&event.id);
    Ok(())
}

async fn join(cx: &Context, event: &Event) -> Result {
    anchors::note_handled(cx, event);

    // A mapped event stays unseen, so that a link that resumes carries the relations that it holds for it.
    if unmatched::recognize(cx, event).await? && cx.mapping_of(&event.id).is_none() {
        cx.mark_seen(&event.id);
    }
    Ok(())
}
