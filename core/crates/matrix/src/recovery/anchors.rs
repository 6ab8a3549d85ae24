//! The detection of a restored homeserver, by the newest events that a link knows of.
//!
//! Invariant: an anchor is replaced only just after it has been confirmed, so no newer event hides a loss.

use alloc::format;
use alloc::string::String;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::failure::{Code, Result, unless_refused};
use crate::inbound::late_redactions;
use crate::links::Context;
use crate::links::mappings::Mapping;
use crate::matrix::event::Event;
use crate::matrix::{MEMBER_EVENT, REDACTION_EVENT, Request, Timeline};
use crate::output::Direction;
use crate::scheduler::Task;
use crate::shared::Port;
use crate::store::Table;

/// The last event that the link has read, has sent, and has redacted.
const READ: &str = "read";
const SENT: &str = "sent";
const REDACTED: &str = "redacted";
/// A confirmation holds for this fraction of the time between two pings. No homeserver is restored that fast.
const CONFIRMATIONS_PER_PROBE: u64 = 5;

#[derive(Debug, Serialize, Deserialize)]
struct Anchor {
    room: String,
    event: String,
}

/// The name for the last event that the link has read apart from its position, in the Matrix room with this index.
fn ahead_in(room: usize) -> String {
    format!("ahead-{room}")
}

fn anchors(cx: &Context) -> Table<'_, Anchor> {
    cx.table("anchors")
}

pub(super) fn was_redacted(cx: &Context, event: &str) -> bool {
    cx.table::<bool>("redactions").get(event).is_some()
}

/// The Matrix user who had redacted this event when the link saw it.
pub(super) fn remover_in_matrix(cx: &Context, event: &str) -> Option<String> {
    cx.table("removers").get(event)
}

/// Takes a mapping that is about to be dropped. If its event is redacted, that must not return with a restore.
pub(crate) fn note_dropped(cx: &Context, mapping: &Mapping) {
    if mapping.is_redacted {
        cx.table("redactions").put(&mapping.event, &true);
    }
}

/// Takes an event that is about to be carried or matched. If it is redacted already, it must not return with a restore.
pub(crate) fn note_handled(cx: &Context, event: &Event) {
    let Some(remover) = event.redacted_by().filter(|_| event.is_content()) else { return };

    cx.table("redactions").put(&event.id, &true);
    if !cx.names.is_ours(remover) {
        cx.table("removers").put(&event.id, &String::from(remover));
    }
}

/// Takes the next page of the timeline. Its last event stands for all that the page shows.
pub(crate) fn note_read(cx: &Context, page: &Timeline) {
    let Some(last) = page.events.iter().flatten().last() else { return };
    anchors(cx).put(READ, &Anchor { room: cx.matrix_room(), event: last.id.clone() });

    let ahead = ahead_in(cx.room_index());
    for name in [SENT, REDACTED, &ahead] {
        let Some(anchor) = anchors(cx).get(name) else { continue };
        let shows = |it: &Event| {
            // A user's redaction of the same event may be older than the bridge's, and may have had no effect.
            let is_own_redaction = it.redacts() == Some(&anchor.event) && cx.names.is_ours(&it.sender);
            if name == REDACTED { is_own_redaction } else { it.id == anchor.event }
        };
        if page.events.iter().flatten().any(shows) {
            anchors(cx).delete(name);
        }
    }
}

/// Takes a page that is read only for redactions, so that the link's position does not pass it.
pub(crate) fn note_ahead(cx: &Context, page: &Timeline) {
    let Some(last) = page.events.iter().flatten().last() else { return };
    let name = ahead_in(cx.index_of(last));
    anchors(cx).put(&name, &Anchor { room: last.room().into(), event: last.id.clone() });
}

/// Sends a request. If it reads or extends a link's timeline, the homeserver must first show the link's anchors.
pub(crate) async fn send_guarded(port: &Port, request: Request) -> Result<String> {
    let link = match port.task {
        Task::Link(id, _) => port.links.borrow().get(&id).cloned(),
        _ => None,
    };
    let is_guarded = matches!(
        request,
        Request::Send { .. } | Request::Redact { .. } | Request::Messages { .. } | Request::Member { .. }
    );
    let Some(link) = link.filter(|_| is_guarded) else { return port.send_unguarded(request).await };
    let cx = &Context { port: port.clone(), link };

    confirm(cx).await?;
    let response = cx.send_unguarded(request.clone()).await;
    match &response {
        Ok(body) => note_response(cx, request, body),
        Err(failure) if failure.is(Code::HomeserverUnavailable) => cx.link.confirmed_until.set(0),
        Err(_) => {}
    }
    response
}

fn note_response(cx: &Context, request: Request, body: &str) {
    match request {
        Request::Send { room, kind: REDACTION_EVENT, content, .. } => {
            let event = content["redacts"].as_str().expect("the bridge has written it").into();
            note_redacted(cx, Anchor { room, event });
        }
        Request::Send { room, .. } => {
            let body: Value = serde_json::from_str(body).unwrap_or_default();
            if let Some(event) = body["event_id"].as_str() {
                anchors(cx).put(SENT, &Anchor { room, event: event.into() });
            }
        }
        Request::Redact { room, event, .. } => note_redacted(cx, Anchor { room, event }),
        // The response names no event, so the timeline is read.
        Request::Member { .. } => cx.wake_direction(Direction::FromMatrix),
        _ => {}
    }
}

fn note_redacted(cx: &Context, target: Anchor) {
    let is_repeated = was_redacted(cx, &target.event) || cx.record().recovery.is_homeserver_behind;
    cx.table("redactions").put(&target.event, &true);

    // A redaction that the homeserver accepts and never applies must not start one recovery after another.
    if !is_repeated {
        anchors(cx).put(REDACTED, &target);
    }
    cx.wake_direction(Direction::FromMatrix);
}

async fn confirm(cx: &Context) -> Result {
    if cx.now() < cx.link.confirmed_until.get() {
        return Ok(());
    }

    let ahead = ahead_in(cx.room_index());
    for name in [&ahead, READ, REDACTED, SENT] {
        confirm_one(cx, name).await?;
    }
    cx.link.confirmed_until.set(cx.now() + cx.timing.probe / CONFIRMATIONS_PER_PROBE);
    Ok(())
}

/// A replaced room's anchor is confirmed only before that room is read, so that it costs the current room nothing.
pub(crate) async fn confirm_replaced(cx: &Context, room: usize) -> Result {
    confirm_one(cx, &ahead_in(room)).await
}

async fn confirm_one(cx: &Context, name: &str) -> Result {
    let Some(anchor) = anchors(cx).get(name) else { return Ok(()) };
    if !is_lost(cx, name, &anchor).await? {
        return Ok(());
    }

    // The homeserver also hides events from a bot that was removed.
    let request = Request::GetState { room: anchor.room, kind: MEMBER_EVENT, key: cx.names.bot() };
    let member = unless_refused(cx.send_unguarded(request).await)?.unwrap_or_default();
    if serde_json::from_str::<Value>(&member).is_ok_and(|it| it["membership"] == "join") {
        begin_recovery(cx);
        return cx.restart().await;
    }
    anchors(cx).delete(name);
    Ok(())
}

async fn is_lost(cx: &Context, name: &str, anchor: &Anchor) -> Result<bool> {
    let request = Request::Event { room: anchor.room.clone(), event: anchor.event.clone() };
    let body = unless_refused(cx.send_unguarded(request).await)?;
    if name == REDACTED {
        return Ok(body.and_then(|it| Event::parse(&it)).is_some_and(|it| it.redacted_by().is_none()));
    }
    Ok(body.is_none())
}

fn begin_recovery(cx: &Context) {
    for (name, _) in anchors(cx).from("", usize::MAX) {
        anchors(cx).delete(&name);
    }
    late_redactions::forget_positions(cx);
    cx.update(|it| it.recovery.is_homeserver_behind = true);
    cx.add_notice("The bridge's homeserver has lost some events of this room. They are not copied again.");

    // The ghosts may have older names, or be missing.
    cx.profiles_read.take();
    let ghosts = cx.tables.table::<u64>("ghosts");
    for (user, _) in ghosts.from("", usize::MAX).into_iter().filter(|it| it.1 != 0) {
        ghosts.put(&user, &0);
    }
}
