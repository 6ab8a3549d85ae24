//! Redactions, which stay in the database while the homeserver refuses them.

use alloc::format;
use alloc::string::String;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::pages::{self, Listed};
use crate::failure::{Code, Failure, Result, unless_refused};
use crate::keys::digest;
use crate::links::{Context, Link};
use crate::matrix::event::Event;
use crate::matrix::{REDACTION_EVENT, Request};
use crate::output::Direction;
use crate::recovery::registry;
use crate::scheduler::NEVER;
use crate::shared::Shared;

const OWED: &str = "owed";
/// The Matrix rooms to which the bot has been invited back.
const READMISSIONS: &str = "readmissions";
const ABANDONED: &str = "abandoned";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Redaction {
    room: String,
    /// The sender of the event to redact.
    sender: String,
}

pub(super) fn count(shared: &Shared, link: &Link) -> u64 {
    link.table(shared, "counts").get(OWED).unwrap_or(0)
}

pub(crate) fn is_due(cx: &Context, event: &str) -> bool {
    cx.table::<Redaction>(OWED).get(event).is_some()
}

pub(super) fn is_stored(shared: &Shared, listed: &Listed) -> bool {
    let links = shared.links.borrow();
    links.get(&listed.link).is_some_and(|it| it.table::<Redaction>(shared, OWED).get(&listed.event).is_some())
}

/// Makes a redaction due, unless its link has ended.
pub(super) fn store(shared: &Shared, listed: &Listed) {
    if let Some(link) = shared.links.borrow().get(&listed.link)
        && !is_stored(shared, listed)
    {
        link.table(shared, OWED).put(&listed.event, &listed.redaction);
        link.table(shared, "counts").put(OWED, &(count(shared, link) + 1));
    }
}

/// Redacts an event of `sender`, now or as soon as the homeserver allows it.
pub(crate) async fn redact(cx: &Context, room: &str, event: &str, sender: &str) -> Result {
    let redaction = Redaction { room: room.into(), sender: sender.into() };
    if attempt(cx, event, &redaction).await? || cx.table::<Redaction>(OWED).get(event).is_some() {
        return Ok(());
    }

    let listed = Listed { link: cx.link.id, event: event.into(), redaction };
    store(cx, &listed);
    pages::add(cx, listed);
    cx.wake_direction(Direction::ToMatrix);
    Ok(())
}

/// Returns whether the event is gone.
async fn attempt(cx: &Context, event: &str, Redaction { room, sender }: &Redaction) -> Result<bool> {
    let refusal = match cx.redact(room, event).await {
        Err(failure) if failure.is_refusal() => failure,
        result => return result.map(|()| true),
    };
    if refusal.errcode == "M_NOT_FOUND" {
        return Ok(true);
    }
    cx.link.owed.borrow_mut().last_refusal = Some(refusal);

    // A ghost needs no power for its own event.
    if cx.names.is_ours(sender) && *sender != cx.names.bot() {
        let request = Request::Send {
            sender: sender.clone(),
            room: room.clone(),
            kind: REDACTION_EVENT,
            transaction: format!("redact-own-{:x}", digest(&[event])),
            content: json!({"redacts": event}),
            time: None,
        };
        if unless_refused(cx.execute(request).await)?.is_some() {
            return Ok(true);
        }
    }

    // A moderator of the Matrix room may have done it.
    Ok(cx.event(room, event).await?.is_some_and(|it| it.redacted_by().is_some()))
}

/// Takes the refused redactions in turn, until one is refused again.
pub(crate) async fn retry(cx: &Context) -> Result {
    while cx.now() >= retry_at(cx) {
        let owed = cx.table::<Redaction>(OWED);
        let next = owed.after(&cx.link.owed.borrow().last_retried, 1).pop();
        let Some((event, redaction)) = next.or_else(|| owed.first()) else { break };
        accept_invitation(cx, &redaction.room).await?;

        if attempt(cx, &event, &redaction).await? {
            owed.delete(&event);
            cx.table("counts").put(OWED, &(count(cx, &cx.link) - 1));
        } else {
            cx.link.owed.borrow_mut().retry_at = cx.now() + cx.timing.pause_max;
        }
        cx.link.owed.borrow_mut().last_retried = event;
    }
    Ok(())
}

pub(crate) fn retry_at(cx: &Context) -> u64 {
    if count(cx, &cx.link) == 0 { NEVER } else { cx.link.owed.borrow().retry_at }
}

/// The error of a link that owes redactions.
pub(crate) fn failure(shared: &Shared, link: &Link) -> Option<Failure> {
    let count = Some(count(shared, link)).filter(|it| *it > 0)?;
    let (_, first) = link.table::<Redaction>(shared, OWED).first()?;
    let progress = link.owed.borrow();
    let cause = progress.last_refusal.as_ref().map(|it| format!(" ({})", it.message)).unwrap_or_default();

    Some(Code::RedactionRefused.failure(format_args!(
        "redactions are due: {count}. Let {} redact in {}{cause}",
        shared.names.bot(),
        first.room
    )))
}

/// Fails while an ending link must stay in its Matrix rooms.
pub(crate) async fn settle(cx: &Context) -> Result {
    retry(cx).await?;
    if is_abandoned(cx) {
        return Ok(());
    }
    failure(cx, &cx.link).map_or(Ok(()), Err)?;

    // A new database would take a listed redaction for due, and the bot cannot check it once it has left.
    let has_owed = cx.table::<u64>("counts").get(OWED).is_some();
    if has_owed { registry::flush(cx).await } else { Ok(()) }
}

pub(super) fn is_abandoned(cx: &Context) -> bool {
    cx.table::<bool>("flags").get(ABANDONED).is_some()
}

pub(crate) fn abandon(shared: &Shared, room: &str) {
    for link in shared.links.borrow().values().filter(|it| it.room == room && it.record().ending.is_some()) {
        link.table(shared, "flags").put(ABANDONED, &true);
        shared.restarts.borrow_mut().insert(link.id);
    }
}

/// Takes any announced event. The bot also returns to a replaced room, or to that of an ending link, to redact or to match.
pub(crate) fn note_invitation(shared: &Shared, event: &Event) {
    if event.membership() != Some((&shared.names.bot(), "invite")) {
        return;
    }
    for link in shared.links.borrow().values() {
        let is_own = link.record().matrix_rooms.iter().any(|it| it == event.room());
        let is_unmatched = link.record().replaced.iter().any(|it| it.is_unmatched && it.id == event.room());
        let may_need_room = link.record().recovery.is_database_behind || count(shared, link) > 0;
        if is_unmatched || (is_own && may_need_room) {
            link.table(shared, READMISSIONS).put(event.room(), &true);
        }
    }
}

pub(crate) async fn accept_invitation(cx: &Context, room: &str) -> Result {
    let invitations = cx.table::<bool>(READMISSIONS);
    if invitations.get(room).is_some() {
        let join = Request::Join { sender: cx.names.bot(), room: room.into(), via: None };
        unless_refused(cx.execute(join).await)?;
        invitations.delete(room);
    }
    Ok(())
}
