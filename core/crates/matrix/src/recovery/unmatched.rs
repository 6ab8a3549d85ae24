//! The entries whose events a rebuild has not found. A restored homeserver may fetch those from other servers later.
//!
//! Invariant: such an event gets its entry back, and never a second one.

use alloc::string::String;

use serde::{Deserialize, Serialize};
use serde_json::json;
use tigerchat_protocol::errors::ErrorCode;

use super::entries::{self, FoundEntry, NANOSECONDS_PER_MS, mapping_for};
use super::{events, resumption, unplaced};
use crate::chat::{EDIT, Entry, MESSAGE, REACTION};
use crate::failure::Result;
use crate::links::Context;
use crate::links::mappings::{BATCH, SEEN_FOR};
use crate::matrix::event::Event;
use crate::outbound::erasures;
use crate::owed::redactions;
use crate::store::{Table, number_of, ordered};

#[derive(Debug, Serialize, Deserialize)]
struct Unmatched {
    seq: u64,
    /// Unix milliseconds. A restore of the cluster uses sequence numbers again, but not times.
    time: u64,
    /// It is a message, an edit or an added reaction. Any other entry can match only a redaction.
    is_content: bool,
    /// The sequence of the message that an edit or a reaction changes, or zero.
    changed: u64,
}

impl Unmatched {
    fn is_erased(&self, cx: &Context) -> bool {
        was_erased(cx, self.seq) || was_erased(cx, self.changed)
    }
}

/// The row of an unmatched entry by sequence. It stays after the entry's event has arrived, because the message's edits
/// and reactions may arrive later, and must know of its erasure.
#[derive(Debug, Serialize, Deserialize)]
struct Place {
    /// The key of the entry's [`Unmatched`] row.
    key: String,
    time: u64,
    /// The link has read its erasure. This is used only once the entry has expired and cannot be read.
    is_erased: bool,
    /// Unix milliseconds.
    waits_until: u64,
}

/// What has become of an entry.
pub(super) enum Fate {
    Kept(Entry),
    Expired,
    /// A restore of the cluster has lost it.
    Lost,
}

/// By the key of the entry's row in the survey.
fn table(cx: &Context) -> Table<'_, Unmatched> {
    cx.table("unmatched")
}

/// By sequence.
fn places(cx: &Context) -> Table<'_, Place> {
    cx.table("unmatched-places")
}

/// Lists the entries that have no mapping at the end of a rebuild.
pub(super) fn note_all(cx: &Context) {
    let waits_until = cx.unix() + SEEN_FOR;
    let mut after = String::new();

    while let Some((key, found)) = entries::next_found(cx, &after) {
        let FoundEntry { seq, time, is_erased, .. } = found;
        if !found.is_expected && cx.mapping(seq).is_none() {
            let is_content = found.mapping.is_some();
            let changed = found.mapping.filter(|it| it.kind != MESSAGE).map_or(0, |it| it.parent);

            forget(cx, seq);
            table(cx).put(&key, &Unmatched { seq, time, is_content, changed });
            places(cx).put(&ordered(seq), &Place { key: key.clone(), time, is_erased, waits_until });
        }
        after = key;
    }
}

fn forget(cx: &Context, seq: u64) {
    let Some(place) = places(cx).get(&ordered(seq)) else { return };
    places(cx).delete(&ordered(seq));

    // After a fork, the same event may have an entry at another sequence.
    if table(cx).get(&place.key).is_some_and(|it| it.seq == seq) {
        table(cx).delete(&place.key);
    }
}

/// Records the erasure of the entry at `seq`, if that waits for its event.
pub(crate) async fn note_erasure(cx: &Context, seq: u64) -> Result {
    if places(cx).get(&ordered(seq)).is_none() {
        return Ok(());
    }

    let erased = cx.entry(seq).await?;
    let Some(place) = places(cx).get(&ordered(seq)) else { return Ok(()) };
    if erased.is_some_and(|it| it.time / NANOSECONDS_PER_MS != place.time) {
        // A restore of the cluster has lost the entry that waited.
        forget(cx, seq);
    } else {
        places(cx).put(&ordered(seq), &Place { is_erased: true, ..place });
    }
    Ok(())
}

fn was_erased(cx: &Context, seq: u64) -> bool {
    places(cx).get(&ordered(seq)).is_some_and(|it| it.is_erased)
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

/// Whether an entry waits for this event, and the link has read its erasure or that of its message.
pub(crate) fn awaits_erased(cx: &Context, event: &Event) -> bool {
    find(cx, event).is_some_and(|it| it.is_erased(cx))
}

/// Joins an event with the entry that waits for it. Returns whether there was one.
pub(crate) async fn recognize(cx: &Context, event: &Event) -> Result<bool> {
    let Some(unmatched) = find(cx, event) else { return Ok(false) };
    let fate = fate_of(cx, &unmatched).await?;
    let is_erased = unmatched.is_erased(cx);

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

async fn restore(cx: &Context, entry: &Entry, event: &Event) -> Result {
    events::restore_late_mapping(cx, entry.seq, mapping_for(entry), event);
    repeat_erasures(cx, entry, event).await
}

/// Makes up for the erasures that have found no mapping for this entry.
pub(super) async fn repeat_erasures(cx: &Context, entry: &Entry, event: &Event) -> Result {
    // It is read again, because the link may have passed an erasure since the first read.
    let is_erased = match cx.entry(entry.seq).await? {
        Some(entry) => entry.erased,
        None => entry.erased || was_erased(cx, entry.seq),
    };
    if is_erased || follows_its_message(cx, entry).await? {
        erasures::redact_with_children(cx, entry.seq).await?;
    } else if event.redacted_by().is_some() && entry.kind != REACTION {
        // The redaction may have come first, and found no mapping.
        resumption::erase_if_removed(cx, event).await?;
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

/// Forgets some entries that have waited long enough.
pub(crate) fn drop_expired(cx: &Context) {
    for _ in 0..BATCH {
        let Some((seq, _)) = places(cx).first().filter(|it| it.1.waits_until <= cx.unix()) else { return };
        forget(cx, number_of(&seq));
    }
}
