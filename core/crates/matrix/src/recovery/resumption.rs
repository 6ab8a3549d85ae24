//! The last pass of a recovery over the timeline. It finds the link's position there, and repeats lost redactions.
//!
//! Invariant: an event that may have been handled is not handled again, unless the room's log proves that it has no entry.

use super::{Survey, anchors, events, unplaced};
use crate::chat::REACTION;
use crate::failure::Result;
use crate::inbound::{messages, queue};
use crate::links::Context;
use crate::links::mappings::SEEN_FOR;
use crate::matrix::Timeline;
use crate::matrix::event::Event;
use crate::matrix::state::TOMBSTONE_EVENT;
use crate::outbound::sending;
use crate::owed::redactions;

pub(super) async fn pass_page(cx: &Context, survey: &mut Survey, page: &Timeline) -> Result {
    if !survey.has_backlog {
        set_position(cx, survey);
    }

    let room = survey.matrix_room(cx);
    for event in page.events.iter().flatten() {
        events::match_fetched(cx, survey, event).await?;
        repeat_lost_redaction(cx, &room, event).await?;
        unplaced::redact_after_target(cx, &room, event).await?;
    }

    for event in page.events.iter().flatten() {
        if !cx.has_seen(&event.id) && !is_outdated(cx, event) {
            if was_handled(cx, survey, event) {
                cx.mark_seen(&event.id);
            } else {
                survey.has_backlog = true;
            }
        }
        // A held relation is already seen, so it crosses only if the link reads its target again.
        survey.has_backlog |= queue::first_held(cx, &event.id).is_some();
        survey.horizon.take_if(|it| it.event == event.id);
    }

    // An outdated event needs a row only if the link reads its page again.
    if survey.has_backlog || page.end.is_none() {
        let outdated = page.events.iter().flatten().filter(|it| is_outdated(cx, it));
        outdated.for_each(|it| cx.mark_seen(&it.id));
    }
    Ok(())
}

fn set_position(cx: &Context, survey: &Survey) {
    let room = survey.matrix_room(cx);
    let is_current = survey.room == cx.room_index();
    cx.update(|record| {
        if is_current {
            record.token.clone_from(&survey.token);
        } else if let Some(replaced) = record.replaced.iter_mut().find(|it| it.id == room) {
            replaced.token.clone_from(&survey.token);
        }
    });
}

/// Takes events that the link has read in its current Matrix room. A restored homeserver may fetch a handled event again
/// after the resumption, and without its redaction.
pub(crate) async fn redact_returned(cx: &Context, events: impl Iterator<Item = &Event>) -> Result {
    let room = cx.matrix_room();
    for event in events {
        if cx.has_seen(&event.id) && !redactions::is_due(cx, &event.id) {
            repeat_lost_redaction(cx, &room, event).await?;
        }
    }
    Ok(())
}

async fn repeat_lost_redaction(cx: &Context, room: &str, event: &Event) -> Result {
    if event.redacted_by().is_some() || !is_redaction_lost(cx, event) {
        return Ok(());
    }

    // In this order, because a repeated page would skip a redacted event.
    erase_if_removed(cx, event).await?;
    redactions::redact(cx, room, &event.id, &event.sender).await
}

fn is_redaction_lost(cx: &Context, event: &Event) -> bool {
    let was_redacted = cx.mapping_of(&event.id).is_some_and(|(_, it)| it.is_redacted && it.event == event.id);
    was_redacted || anchors::was_redacted(cx, &event.id)
}

/// Erases an event's entry if the homeserver has lost a Matrix user's redaction before it could cross.
pub(super) async fn erase_if_removed(cx: &Context, event: &Event) -> Result {
    let Some((seq, mapping)) = cx.mapping_of(&event.id) else { return Ok(()) };
    let is_replaced =
        mapping.kind == REACTION && cx.live_reaction(mapping.parent, mapping.reaction) != Some(seq);
    let is_in_force = !is_replaced && cx.record().ending.is_none();
    let Some(remover) = anchors::remover_in_matrix(cx, &event.id).filter(|_| is_in_force) else {
        return Ok(());
    };

    // The cluster judges who may erase a TigerChat user's entry.
    let user = cx.names.is_ours(&event.sender).then_some(remover.as_str());
    match messages::erase_as(cx, user, seq).await {
        // The entry has gone with its room, and the link can end only after this pass.
        Err(failure) if failure.is_room_gone() => Ok(()),
        result => result.map(drop),
    }
}

/// Whether it is older than the link, or than the list of handled events.
pub(crate) fn is_outdated(cx: &Context, event: &Event) -> bool {
    event.time() < cx.record().since_event.max(cx.unix().saturating_sub(SEEN_FOR))
}

fn was_handled(cx: &Context, survey: &Survey, event: &Event) -> bool {
    if cx.names.is_ours(&event.sender) {
        return !sending::has_mark(cx, event) || cx.mapping_of(&event.id).is_some();
    }
    if !cx.record().recovery.is_database_behind || event.kind == TOMBSTONE_EVENT {
        return false;
    }
    if event.is_content() && event.time() <= survey.expired_until {
        return true;
    }
    // Repeating a kick or the end of a ban could undo a later decision. Those of the outage are still to be carried.
    if event.state_key().is_some() && event.time() <= survey.expired_until.min(survey.active_until) {
        return true;
    }
    if redactions::is_due(cx, &event.id) {
        return true;
    }

    let Some(horizon) = &survey.horizon else { return false };
    // Federation inserts events into the past, and a relation waits for its target.
    let may_be_waiting =
        event.state_key().is_none() && event.time().saturating_add(cx.timing.hold) > horizon.time;
    !may_be_waiting
}
