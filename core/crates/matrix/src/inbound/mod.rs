//! The task that carries a Matrix room's events to TigerChat.
//!
//! It reads the timeline from a stored position, because a homeserver that crashes loses transactions. A transaction wakes
//! it, and names the events that federation has inserted behind that position. `late_events` finds those without one.
//!
//! Invariant: events are handled one at a time, and one counts as seen only when its effect is committed or refused.

pub(crate) mod backfill;
pub(crate) mod commands;
pub(crate) mod late_events;
pub(crate) mod late_redactions;
pub(crate) mod members;
pub(crate) mod messages;
pub(crate) mod pacing;
pub(crate) mod queue;
pub(crate) mod refusals;
pub(crate) mod search_schedule;
pub(crate) mod stalled;
pub(crate) mod upgrades;

use alloc::vec::Vec;

use self::late_events::LateEvent;
use crate::failure::Result;
use crate::links::{Context, Next};
use crate::matrix::event::Event;
use crate::matrix::state::TOMBSTONE_EVENT;
use crate::matrix::{LEVELS_EVENT, MEMBER_EVENT, MESSAGE_EVENT, NAME_EVENT, REACTION_EVENT};
use crate::outbound::{mentions, sending};
use crate::output::{Direction, Report};
use crate::owed::{accounts, redactions};
use crate::recovery::{anchors, events, resumption, returned, unmatched, unplaced};
use crate::remote::files;
use crate::scheduler::NEVER;
use crate::text::POLL_EVENTS;

pub(crate) async fn step(cx: &Context) -> Result<Next> {
    if !cx.link.is_checked.get() {
        if cx.link.owed.borrow().is_stopped {
            late_redactions::read_replaced(cx).await?;
            late_redactions::read_ahead(cx).await?;
        }
        return Ok(Next::Wait(NEVER));
    }
    match advance(cx).await {
        // The other task ends the link.
        Err(failure) if failure.is_room_gone() => cx.wake_direction(Direction::ToMatrix),
        Err(failure) if failure.is_refusal() => {
            cx.compare_soon();
            return Err(failure);
        }
        Err(failure) if failure.is_lack_of_capacity() => {
            late_redactions::read_ahead(cx).await?;
            return Err(failure);
        }
        result => return result,
    }
    Ok(Next::Wait(cx.now() + cx.timing.pause_max))
}

async fn advance(cx: &Context) -> Result<Next> {
    late_redactions::read_replaced(cx).await?;

    let (announced, from) = (queue::end(cx, &cx.link), cx.record().token.clone());
    let page = cx.timeline(&cx.matrix_room(), from, false).await?;
    anchors::note_read(cx, &page);
    resumption::redact_returned(cx, page.events.iter().flatten()).await?;

    let late = late_events::find(cx, &page).await?;
    if let Some(deadline) = backfill::pending_until(cx, &late) {
        cx.wait(deadline).await;
        return Ok(Next::Continue);
    }

    let mut in_order = Vec::from_iter(page.events.iter().map(Option::as_ref));
    for LateEvent { event, before, .. } in late.iter().rev() {
        if cx.names.is_ours(&event.sender) {
            returned::adopt(cx, event).await?;
        } else if events::is_unaccounted(cx, event) && !unmatched::awaits(cx, event) {
            // An older database lacks the trace of an event that has an entry.
            cx.mark_seen(&event.id);
        }
        in_order.insert(*before, Some(event));
    }

    let is_in_page = |id: &str| in_order.iter().flatten().any(|it| it.id == id);
    for event in &in_order {
        let Some(event) = event else {
            cx.totals.borrow_mut().malformed += 1;
            cx.report(Report::Malformed);
            continue;
        };
        if let Some(position) = queue::position(cx, &event.id) {
            // What its server has sent before it may be behind the position.
            handle_announced(cx, position, |id, server| server == event.server() && !is_in_page(id)).await?;
        } else if events::may_have_expired(cx, event)
            && !cx.has_seen(&event.id)
            && !unmatched::awaits(cx, event)
        {
            unplaced::note_late(cx, event).await?;
            cx.mark_seen(&event.id);
        }
        if !cx.link.is_checked.get() {
            return Ok(Next::Continue);
        }
        handle(cx, event).await?;
        if late.first().is_some_and(|it| it.is_at_limit && it.event.id == event.id) {
            cx.add_chat_notice("Some Matrix messages have arrived too late to be copied to this room.");
        }
    }
    if page.end.is_some() {
        cx.update(|it| it.token.clone_from(&page.end));
        let is_short = (1..cx.timing.page).contains(&page.events.len());
        if !is_short || queue::first_before(cx, 0, announced).is_some() {
            return Ok(Next::Continue);
        }
    }
    handle_announced(cx, announced, |_, _| true).await?;
    queue::drop_expired(cx);
    unmatched::drop_expired(cx);
    upgrades::redact_strays(cx).await?;
    let wake_at = pacing::release(cx).await?.min(cx.now() + cx.timing.scan).min(search_schedule::due_at(cx));
    Ok(if cx.forget_seen() { Next::Wait(wake_at) } else { Next::Continue })
}

/// Handles the events that were announced before the position `end`, if `is_due` agrees to their id and server.
async fn handle_announced(cx: &Context, end: u64, is_due: impl Fn(&str, &str) -> bool) -> Result {
    let mut from = 0;
    while let Some((position, (id, server))) =
        queue::first_before(cx, from, end).filter(|_| cx.link.is_checked.get())
    {
        from = position + 1;
        if !is_due(&id, &server) {
            continue;
        }
        let event = if cx.has_seen(&id) { None } else { cx.event(&cx.matrix_room(), &id).await? };
        // A transaction can be older than the link.
        let since = cx.record().since_event;
        if let Some(event) = event.filter(|it| it.time() >= since) {
            handle(cx, &event).await?;
        }
        conclude(cx, &id).await?;
    }
    Ok(())
}

async fn handle(cx: &Context, event: &Event) -> Result {
    if !cx.has_seen(&event.id) {
        members::doubt_entry(cx, &cx.link, event);
        accounts::note_departure(cx, event);
        mentions::note_member(cx, event);
        if !cx.names.is_ours(&event.sender) {
            carry(cx, event).await?;
        } else if !sending::recognize(cx, event) {
            redactions::redact(cx, &cx.matrix_room(), &event.id, &event.sender).await?;
        }
        cx.mark_seen(&event.id);
    }
    conclude(cx, &event.id).await
}

/// Carries the relations that have waited for an event. That is seen by now, because its mapping may expire meanwhile.
async fn conclude(cx: &Context, event: &str) -> Result {
    while let Some((key, id)) = queue::first_held(cx, event).filter(|_| cx.has_seen(event)) {
        if let Some(relation) = cx.event(&cx.matrix_room(), &id).await? {
            carry(cx, &relation).await?;
        }
        queue::release(cx, &key);
    }
    queue::remove(cx, event);
    Ok(())
}

async fn carry(cx: &Context, event: &Event) -> Result {
    anchors::note_handled(cx, event);
    let is_joined = unmatched::recognize(cx, event).await?;
    // Expiry drops a mapping even if the redaction of its event is still owed.
    let has_crossed = is_joined || cx.mapping_of(&event.id).is_some() || redactions::is_due(cx, &event.id);

    let is_live = event.redacted_by().is_none();
    let kind = if POLL_EVENTS.contains(&&*event.kind) { MESSAGE_EVENT } else { &event.kind };
    match (kind, event.state_key()) {
        _ if has_crossed => {}
        (MESSAGE_EVENT | "m.sticker" | REACTION_EVENT, None)
            if is_live && pacing::follows_waiting(cx, event) => {}
        (MESSAGE_EVENT | "m.sticker", None) if is_live => messages::message(cx, event).await?,
        (REACTION_EVENT, None) if is_live => messages::reaction(cx, event).await?,
        ("m.room.redaction", None) => messages::redaction(cx, event).await?,
        (MEMBER_EVENT, Some(_)) => members::membership(cx, event).await?,
        (LEVELS_EVENT, Some("")) => members::levels(cx, event).await?,
        (NAME_EVENT, Some("")) if is_live => messages::name(cx, event).await?,
        (TOMBSTONE_EVENT, Some("")) => upgrades::follow(cx, event).await?,
        ("m.room.encryption", Some("")) => {
            cx.link.is_checked.set(false);
            cx.compare_soon();
        }
        ("m.room.join_rules" | "m.room.history_visibility" | "m.room.guest_access", Some("")) => {
            cx.compare_soon();
        }
        _ => {}
    }

    // An attempt from before a restart may still be committed, so a waiting message keeps its intent.
    if !pacing::is_waiting(cx, event) {
        commands::finish(cx, event);
        files::forget(cx, &event.id);
    }
    Ok(())
}
