//! The events of expired entries. The cluster no longer knows their authors, so the bridge lists them by author.
//!
//! Invariant: expiry ends a mapping only together with its events.

use alloc::format;
use alloc::string::String;

use serde_json::json;

use super::users::{self, UserErasure};
use crate::failure::{Code, Result};
use crate::keys::digest;
use crate::links::mappings::Mapping;
use crate::links::{Context, Link};
use crate::outbound::erasures;
use crate::output::Direction;
use crate::recovery::{anchors, unplaced};
use crate::scheduler::Task;
use crate::shared::Shared;
use crate::store::{Table, ordered};

/// In `counts`, the first entry that has not been handled as expired.
const POSITION: &str = "expired";
/// In `counts`, where the next call of [`advance`] begins at the latest. A running call would overwrite the position itself.
const RETURN: &str = "expired-again";
/// The users whose expired messages are to be redacted.
const ERASED_USERS: &str = "erased-users";

fn entries_of<'a>(shared: &'a Shared, link: &Link, user: &str) -> Table<'a, u64> {
    link.table(shared, &format!("expired/{}", ordered(digest(&[user]))))
}

pub(super) fn has_entries_of(shared: &Shared, link: &Link, user: &str) -> bool {
    entries_of(shared, link, user).first().is_some()
}

pub(crate) fn set_redacting(shared: &Shared, room: &str, redacts: bool) -> Result {
    let link = shared.link_of(room).filter(|it| it.room == room);
    let link = link.ok_or_else(|| Code::NotLinked.failure("the room has no link"))?;
    if link.record().redacts_expired != redacts {
        link.update(shared, |it| it.redacts_expired = redacts);
        // It also applies to what has expired already.
        link.table::<u64>(shared, "counts").delete(POSITION);
        shared.restarts.borrow_mut().insert(link.id);
    }
    Ok(())
}

/// Moves the position back to an entry that has got its mapping after its expiry, so that [`advance`] handles it.
pub(crate) fn return_to(cx: &Context, seq: u64) {
    let counts = cx.table::<u64>("counts");
    counts.put(RETURN, &counts.get(RETURN).map_or(seq, |it| it.min(seq)));
    cx.wake_direction(Direction::ToMatrix);
}

/// Handles some of the entries before `first`, and returns whether that was all.
pub(crate) async fn advance(cx: &Context, first: u64) -> Result<bool> {
    // A rebuild maps entries before the link reaches them.
    let end = first.min(cx.record().next.max(cx.record().recovery.last_sent + 1));
    let counts = cx.table::<u64>("counts");
    let mut position = counts.get(POSITION).unwrap_or(1);
    if let Some(seq) = counts.get(RETURN) {
        position = position.min(seq);
        counts.put(POSITION, &position);
        counts.delete(RETURN);
    }
    if position == end {
        return Ok(true);
    }

    let mut expired = cx.mappings_from(position, cx.timing.page);
    expired.retain(|it| it.0 < end);
    for (seq, mapping) in &expired {
        if cx.record().redacts_expired && cx.owns(mapping) {
            redact(cx, *seq).await?;
            if let Some(redacted) = cx.mapping(*seq) {
                anchors::note_dropped(cx, &redacted);
                cx.drop_mapping(*seq, &redacted);
            }
        } else if let Some(author) = cx.author_of(mapping) {
            users::note(cx, &author);
            entries_of(cx, &cx.link, &author).put(&ordered(*seq), seq);

            // The link may have executed the author's deletion while this entry was in flight.
            let erasure = users::erasure_of(cx, &author).filter(|it| it.covers(mapping.time));
            if let Some(erasure) = erasure.filter(|_| !mapping.is_redacted) {
                order_erasure(cx, &cx.link, &author, erasure);
            }
        }
        counts.put(POSITION, &(seq + 1));
    }

    let is_done = expired.len() < cx.timing.page;
    if is_done {
        // After a restore of the cluster, this moves it back.
        counts.put(POSITION, &end);
    }
    Ok(is_done && counts.get(RETURN).is_none())
}

/// Redacts an expired entry with its edits and reactions, except those of an existing Matrix room's own users.
pub(super) async fn redact(cx: &Context, seq: u64) -> Result {
    for child in cx.children(seq, 0) {
        if cx.mapping(child).is_some_and(|it| cx.owns(&it)) {
            erasures::redact(cx, child).await?;
        }
    }
    if cx.record().is_created {
        erasures::redact_uncarried(cx, seq).await?;
    }
    erasures::redact(cx, seq).await
}

pub(super) fn order_erasure(shared: &Shared, link: &Link, user: &str, erasure: UserErasure) {
    link.table(shared, ERASED_USERS).put(user, &erasure);
    shared.wake(Task::Link(link.id, Direction::ToMatrix));
}

/// Redacts the expired entries of deleted users. The room's log has an erasure for each of their other entries.
pub(crate) async fn erase_users(cx: &Context) -> Result {
    let orders = cx.table::<UserErasure>(ERASED_USERS);
    while let Some((user, erasure)) = orders.first() {
        let first = cx.history(None, json!({"limit": 1})).await?.first;
        if !advance(cx, first).await? {
            continue;
        }

        erase_user(cx, &user, erasure, first).await?;
        // The name may have been deleted again meanwhile.
        if orders.get(&user) == Some(erasure) {
            orders.delete(&user);
        }
    }
    Ok(())
}

async fn erase_user(cx: &Context, user: &str, erasure: UserErasure, first: u64) -> Result {
    let entries = entries_of(cx, &cx.link, user);
    let mut after = String::new();
    while let Some((key, seq)) = entries.after(&after, 1).pop() {
        after = key;

        // A restore of the cluster uses sequence numbers again.
        let is_listed = |it: &Mapping| seq < first && cx.author_of(it).as_deref() == Some(user);
        if let Some(mapping) = cx.mapping(seq).filter(is_listed) {
            if !erasure.covers(written_at(cx, &mapping).await?) {
                continue;
            }
            erasures::redact_with_children(cx, seq).await?;
        }
        entries.delete(&after);
    }
    unplaced::redact_of_user(cx, user, erasure).await
}

/// Unix milliseconds. `None` if an earlier release has made the mapping, and the bot cannot see the event.
async fn written_at(cx: &Context, mapping: &Mapping) -> Result<Option<u64>> {
    if mapping.time.is_some() {
        return Ok(mapping.time);
    }
    Ok(cx.event(&cx.room_of(mapping), &mapping.event).await?.map(|it| it.time()))
}
