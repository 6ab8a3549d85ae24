//! Messages that were written slowly enough for slow mode, but arrive faster, and those whose file is late.
//! Each sender's wait in a queue of their own.
//!
//! Invariant: a sender's messages and edits keep their order, and an edit or a reaction follows its message.

use alloc::format;
use alloc::string::String;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::refusals;
use crate::chat::number_in;
use crate::failure::{Failure, Result};
use crate::keys::digest;
use crate::links::{Context, Link};
use crate::matrix::event::Event;
use crate::remote::files;
use crate::scheduler::NEVER;
use crate::shared::Shared;
use crate::store::{Table, number_of, ordered};

/// The tolerance in judging a sender's pace, in milliseconds.
const SLACK: u64 = 500;
const PACED: &str = "paced";

#[derive(Debug, Serialize, Deserialize)]
struct Waiting {
    room: String,
    event: String,
}

fn queue<'a>(cx: &'a Context, sender: &str) -> Table<'a, Waiting> {
    cx.table(&format!("{PACED}/{}", ordered(digest(&[sender]))))
}

/// By sender, when their queue continues, in Unix milliseconds.
fn pauses(cx: &Context) -> Table<'_, u64> {
    cx.table("paced-until")
}

/// By event, the sender in whose queue it is.
fn places(cx: &Context) -> Table<'_, String> {
    cx.table("paced-events")
}

pub(crate) fn length(shared: &Shared, link: &Link) -> u64 {
    link.table(shared, "counts").get(PACED).unwrap_or(0)
}

fn append(cx: &Context, sender: &str, event: &Event) {
    if places(cx).get(&event.id).is_some() {
        return;
    }
    let position = queue(cx, sender).last().map_or(0, |it| number_of(&it.0) + 1);
    queue(cx, sender)
        .put(&ordered(position), &Waiting { room: event.room().into(), event: event.id.clone() });
    places(cx).put(&event.id, &sender.into());
    cx.table("counts").put(PACED, &(length(cx, &cx.link) + 1));
}

/// Queues a message, an edit or a reaction if it must follow a waiting message. Returns whether it waits.
pub(super) fn follows_waiting(cx: &Context, event: &Event) -> bool {
    let sender = places(cx).get(&event.id).or_else(|| match event.relation() {
        // An earlier edit may still wait, although its message has crossed.
        Some(("m.replace", target)) if cx.mapping_of(target).is_some() => Some(event.sender.clone()),
        Some(("m.replace" | "m.annotation", target)) => places(cx).get(target),
        _ => Some(event.sender.clone()),
    });
    let is_behind = |sender: &String| queue(cx, sender).first().is_some_and(|it| it.1.event != event.id);
    sender.filter(is_behind).inspect(|sender| append(cx, sender, event)).is_some()
}

/// Takes a message that slow mode has refused. Returns false if it was written too fast.
pub(super) async fn postpone(cx: &Context, event: &Event, refusal: &Failure) -> Result<bool> {
    let info: Value = cx.command(None, "room_info", json!({"consistency": "linearizable"})).await?;
    let pause = number_in(&info["slow_mode"]) * 1_000;
    let last = cx.link.last_messages.borrow().get(&event.sender).copied();
    let was_fast = last.is_some_and(|it| event.time().abs_diff(it).saturating_add(SLACK) < pause);
    if super::commands::is_given_up(cx, event)
        || (was_fast && refusals::was_breach(cx, event, refusal).await?)
    {
        return Ok(false);
    }

    super::commands::finish(cx, event);
    // Slow mode may be turned off sooner.
    delay(cx, event, refusal.retry_after_ms.min(cx.timing.scan));
    Ok(true)
}

/// Has a message tried again after this many milliseconds.
pub(super) fn delay(cx: &Context, event: &Event, pause: u64) {
    append(cx, &event.sender, event);
    pauses(cx).put(&event.sender, &(cx.unix() + pause.max(1)));
}

pub(super) fn is_waiting(cx: &Context, event: &Event) -> bool {
    places(cx).get(&event.id).is_some()
}

/// Takes an event out of its queue, because it may have crossed since the database was copied.
pub(crate) fn give_up(cx: &Context, event: &Event) {
    let Some(sender) = places(cx).get(&event.id) else { return };
    let mut waiting = queue(cx, &sender).from("", usize::MAX).into_iter();
    let Some((key, _)) = waiting.find(|it| it.1.event == event.id) else { return };

    remove(cx, &sender, &key, &event.id);
    super::commands::finish(cx, event);
}

fn remove(cx: &Context, sender: &str, key: &str, event: &str) {
    queue(cx, sender).delete(key);
    places(cx).delete(event);
    files::forget(cx, event);
    cx.table("counts").put(PACED, &(length(cx, &cx.link) - 1));
}

/// Carries the events whose pause is over. Returns when the next pause ends.
pub(super) async fn release(cx: &Context) -> Result<u64> {
    let mut next = NEVER;
    for (sender, until) in pauses(cx).from("", usize::MAX) {
        if until <= cx.unix() {
            release_queue(cx, &sender, until).await?;
        }
        next = next.min(pauses(cx).get(&sender).map_or(NEVER, |it| cx.now() + it.saturating_sub(cx.unix())));
    }
    Ok(next)
}

async fn release_queue(cx: &Context, sender: &str, until: u64) -> Result {
    while let Some((key, waiting)) = queue(cx, sender).first() {
        let event = cx.event(&waiting.room, &waiting.event).await?;
        if let Some(event) = &event {
            super::carry(cx, event).await?;
        }
        if pauses(cx).get(sender) != Some(until) {
            return Ok(());
        }

        remove(cx, sender, &key, &waiting.event);
        match &event {
            Some(event) => super::commands::finish(cx, event),
            // A restored homeserver may fetch it again, and the search for late events must then take it.
            None => cx.mark_unseen(&waiting.event),
        }
    }
    pauses(cx).delete(sender);
    Ok(())
}
