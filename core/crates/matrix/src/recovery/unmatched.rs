//! The entries whose events a rebuild has not found. A restored homeserver may fetch those from other servers later.
//!
//! Invariant: such an event gets its entry back, and never a second one.

use alloc::string::String;

use serde::{Deserialize, Serialize};
use serde_json::json;
use tigerchat_protocol::errors::ErrorCode;

use super::entries::{self, NANOSECONDS_PER_MS, mapping_for};
use super::{events, unplaced};
use crate::chat::{EDIT, Entry, REACTION};
use crate::failure::Result;
use crate::links::Context;
use crate::links::mappings::{BATCH, SEEN_FOR};
use crate::matrix::event::Event;
use crate::outbound::erasures;
use crate::owed::redactions;
use crate::store::{Table, ordered};

#[derive(Debug, Serialize, Deserialize)]
struct Unmatched {
    seq: u64,
    /// Unix milliseconds. A restore of the cluster uses sequence numbers again, but not times.
    time: u64,
    /// Otherwise it may stand for a redaction.
    is_content: bool,
    /// It counts only once the entry has expired.
    is_erased: bool,
    /// Unix milliseconds.
    waits_until: u64,
}

/// What has become of an entry.
enum Fate {
    Kept(Entry),
    Expired,
    /// A restore of the cluster has lost it.
    Lost,
}

/// By the key of the entry's row in the survey.
fn table(cx: &Context) -> Table<'_, Unmatched> {
    cx.table("unmatched")
}

/// Those keys by sequence.
fn keys(cx: &Context) -> Table<'_, String> {
    cx.table("unmatched-keys")
}

/// Lists the entries that have no mapping at the end of a rebuild.
pub(super) fn note_all(cx: &Context) {
    let waits_until = cx.unix() + SEEN_FOR;
    let mut after = String::new();

    while let Some((key, found)) = entries::next_found(cx, &after) {
        if !found.is_expected && cx.mapping(found.seq).is_none() {
            if let Some(lost) = keys(cx).get(&ordered(found.seq)) {
                table(cx).delete(&lost);
            }

            let is_content = found.mapping.is_some();
            let is_erased = found.is_erased;
            table(cx).put(
                &key,
                &Unmatched { seq: found.seq, time: found.time, is_content, is_erased, waits_until },
            );
            keys(cx).put(&ordered(found.seq), &key);
        }
        after = key;
    }
}

pub(crate) fn note_erasure(cx: &Context, seq: u64) {
    let Some(key) = keys(cx).get(&ordered(seq)) else { return };
    if let Some(unmatched) = table(cx).get(&key).filter(|it| it.seq == seq) {
        table(cx).put(&key, &Unmatched { is_erased: true, ..unmatched });
    }
}

fn find(cx: &Context, event: &Event) -> Option<Unmatched> {
    let unmatched = table(cx).get(&entries::key_of(event))?;
    let fits = if event.is_content() { unmatched.is_content } else { event.state_key().is_none() };
    fits.then_some(unmatched)
}

/// Whether an entry waits for this event.
pub(crate) fn awaits(cx: &Context, event: &Event) -> bool {
    find(cx, event).is_some()
}

/// Joins an event with the entry that waits for it. Returns whether there was one.
pub(crate) async fn recognize(cx: &Context, event: &Event) -> Result<bool> {
    let Some(unmatched) = find(cx, event) else { return Ok(false) };
    let fate = fate_of(cx, &unmatched).await?;
    // The link may have passed an erasure during that read.
    let is_erased = find(cx, event).is_some_and(|it| it.is_erased);

    match &fate {
        Fate::Lost => {}
        _ if !event.is_content() => events::note_carried_redaction(cx, event),
        Fate::Kept(entry) => restore(cx, entry, event).await?,
        Fate::Expired if is_erased => redactions::redact(cx, event.room(), &event.id, &event.sender).await?,
        Fate::Expired => unplaced::note_late(cx, event).await?,
    }

    table(cx).delete(&entries::key_of(event));
    Ok(!matches!(fate, Fate::Lost))
}

async fn fate_of(cx: &Context, unmatched: &Unmatched) -> Result<Fate> {
    let entry = match cx.history(None, json!({"from": unmatched.seq, "limit": 1})).await {
        Err(failure) if failure.kind() == Some(ErrorCode::PositionGone) => return Ok(Fate::Expired),
        Err(failure) if failure.kind() == Some(ErrorCode::PositionAhead) => None,
        page => page?.messages.pop(),
    };

    let is_same = |it: &Entry| it.seq == unmatched.seq && it.time / NANOSECONDS_PER_MS == unmatched.time;
    Ok(entry.filter(is_same).map_or(Fate::Lost, Fate::Kept))
}

/// Stores the mapping, and makes up for the erasures that have found none.
async fn restore(cx: &Context, entry: &Entry, event: &Event) -> Result {
    events::restore_late_mapping(cx, entry.seq, mapping_for(entry), event);

    // It is read again, because the link may have passed an erasure since the first read.
    let is_erased = match cx.entry(entry.seq).await? {
        Some(entry) => entry.erased,
        None => entry.erased || find(cx, event).is_some_and(|it| it.is_erased),
    };
    if is_erased || follows_its_message(cx, entry).await? {
        erasures::redact_with_children(cx, entry.seq).await?;
    }
    Ok(())
}

/// Whether an edit or a reaction must go with its message, which is redacted.
async fn follows_its_message(cx: &Context, entry: &Entry) -> Result<bool> {
    if !cx.mapping(entry.parent).is_some_and(|it| it.is_redacted) {
        return Ok(false);
    }

    Ok(match entry.kind {
        EDIT => true,
        // The message may only have expired, which spares the reactions of an existing Matrix room's own users.
        REACTION => cx.record().is_created || cx.entry(entry.parent).await?.is_some_and(|it| it.erased),
        _ => false,
    })
}

/// Forgets some entries that have their events, or have waited long enough.
pub(crate) fn drop_expired(cx: &Context) {
    for _ in 0..BATCH {
        let Some((seq, key)) = keys(cx).first() else { return };
        if table(cx).get(&key).is_some_and(|it| it.waits_until > cx.unix()) {
            return;
        }

        table(cx).delete(&key);
        keys(cx).delete(&seq);
    }
}
