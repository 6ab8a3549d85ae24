//! The entries whose events a rebuild has not found. A restored homeserver may fetch those from other servers later.
//!
//! Invariant: such an event gets its entry back, and never a second one.

use serde::{Deserialize, Serialize};

use super::entries::{self, NANOSECONDS_PER_MS, mapping_for};
use super::{events, unplaced};
use crate::chat::{Entry, MESSAGE};
use crate::failure::Result;
use crate::links::Context;
use crate::links::mappings::{BATCH, SEEN_FOR};
use crate::matrix::event::Event;
use crate::outbound::erasures;
use crate::store::Table;

#[derive(Debug, Serialize, Deserialize)]
struct Unmatched {
    seq: u64,
    /// Unix milliseconds. A restore of the cluster uses sequence numbers again, but not times.
    time: u64,
}

fn table(cx: &Context) -> Table<'_, Unmatched> {
    cx.table("unmatched")
}

/// Takes an entry that the link has reached, under the key of its row in the survey.
pub(super) fn note(cx: &Context, key: &str, entry: &Entry) {
    if cx.mapping(entry.seq).is_none() && !cx.names.is_local(&entry.author) {
        table(cx).put(key, &Unmatched { seq: entry.seq, time: entry.time / NANOSECONDS_PER_MS });
    }
}

/// Whether an entry waits for this event.
pub(crate) fn awaits(cx: &Context, event: &Event) -> bool {
    entries::unreached_content(cx, event).is_some() || table(cx).get(&entries::key_of(event)).is_some()
}

/// Maps an unseen event to the entry that waits for it. Returns whether there was one.
pub(crate) async fn recognize(cx: &Context, event: &Event) -> Result<bool> {
    // The link has yet to reach the entry, and so its erasure too.
    if let Some((seq, mapping)) = entries::unreached_content(cx, event) {
        events::restore_late_mapping(cx, seq, mapping, event);
        return Ok(true);
    }

    let key = entries::key_of(event);
    let Some(unmatched) = table(cx).get(&key) else { return Ok(false) };
    let has_crossed = match_entry(cx, &unmatched, event).await?;
    table(cx).delete(&key);
    Ok(has_crossed)
}

/// Returns false if a restore of the cluster has lost the entry.
async fn match_entry(cx: &Context, unmatched: &Unmatched, event: &Event) -> Result<bool> {
    let Unmatched { seq, time } = *unmatched;
    let Some(entry) = cx.entry(seq).await? else {
        let has_expired = seq < cx.record().next;
        if has_expired {
            unplaced::note_late(cx, event).await?;
        }
        return Ok(has_expired);
    };
    if entry.time / NANOSECONDS_PER_MS != time {
        return Ok(false);
    }
    events::restore_late_mapping(cx, seq, mapping_for(&entry), event);

    // It is read again, because the link may have passed an erasure while there was no mapping.
    let is_erased = cx.entry(seq).await?.is_some_and(|it| it.erased);
    let has_lost_message = entry.kind != MESSAGE && cx.mapping(entry.parent).is_some_and(|it| it.is_redacted);
    if is_erased || has_lost_message {
        erasures::redact_with_children(cx, seq).await?;
    }
    Ok(true)
}

/// Forgets some entries whose events would be too old to be handled.
pub(crate) fn drop_expired(cx: &Context) {
    for (key, unmatched) in table(cx).from("", BATCH) {
        if unmatched.time + SEEN_FOR < cx.unix() {
            table(cx).delete(&key);
        }
    }
}
