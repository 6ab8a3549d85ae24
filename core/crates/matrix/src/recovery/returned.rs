//! The link's own events that a restored homeserver fetches from other servers after a rebuild.
//!
//! Invariant: such an event is left as a stray only if its entry has another event, or is still to be sent.

use serde_json::json;
use tigerchat_protocol::errors::ErrorCode;

use super::entries::mapping_for;
use super::events;
use super::unmatched::{self, Fate};
use crate::chat::{Entry, REACTION, number_in};
use crate::failure::Result;
use crate::links::Context;
use crate::links::mappings::Mapping;
use crate::matrix::event::Event;
use crate::outbound::erasures;
use crate::outbound::sending::{self, MARK};
use crate::owed::{expiry, gaps};

/// Whether the link has sent this event, and has no record of handling it.
pub(crate) fn is_returned(cx: &Context, event: &Event) -> bool {
    cx.names.is_ours(&event.sender) && sending::has_mark(cx, event) && !cx.has_seen(&event.id)
}

/// Maps the event if it is its entry's only one, and marks it as seen unless it is a stray. The mark comes last, so that
/// the search finds the event again after a failure.
pub(crate) async fn adopt(cx: &Context, event: &Event) -> Result {
    let seq = number_in(&event.content()[MARK]["seq"]);
    let stays = match fate_of(cx, event, seq).await? {
        Fate::Kept(entry) => adopt_kept(cx, event, &entry).await?,
        Fate::Expired => adopt_expired(cx, event, seq),
        // Lost messages stay in Matrix.
        Fate::Lost => true,
    };

    if stays {
        cx.mark_seen(&event.id);
    }
    Ok(())
}

async fn fate_of(cx: &Context, event: &Event, seq: u64) -> Result<Fate> {
    let entry = match cx.history(None, json!({"from": seq, "limit": 1})).await {
        Err(failure) if failure.kind() == Some(ErrorCode::PositionGone) => {
            // A restore of the cluster uses sequence numbers again, but not times.
            let is_replaced = cx.mapping(seq).and_then(|it| it.time).is_some_and(|it| it != event.time());
            return Ok(if is_replaced { Fate::Lost } else { Fate::Expired });
        }
        Err(failure) if failure.kind() == Some(ErrorCode::PositionAhead) => None,
        page => page?.messages.pop(),
    };

    let is_same = |it: &Entry| it.seq == seq && events::shows(cx, event, it);
    Ok(entry.filter(is_same).map_or(Fate::Lost, Fate::Kept))
}

async fn adopt_kept(cx: &Context, event: &Event, entry: &Entry) -> Result<bool> {
    let is_due = entry.seq >= cx.record().next && entry.seq > cx.record().recovery.last_sent;
    let mapping = Mapping { reaction: events::reaction_in(cx, event), ..mapping_for(entry) };
    let is_mapped = cx.mapping_of(&event.id).is_some() || (!is_due && store(cx, event, entry.seq, mapping));
    if !is_mapped {
        return Ok(false);
    }

    unmatched::repeat_erasures(cx, entry, event).await?;
    if entry.kind == REACTION {
        erasures::compare_reactions(cx, entry).await?;
    }
    Ok(true)
}

fn adopt_expired(cx: &Context, event: &Event, seq: u64) -> bool {
    if cx.mapping_of(&event.id).is_some() {
        return true;
    }
    if !store(cx, event, seq, events::mapping_without_entry(cx, event)) {
        return false;
    }

    expiry::return_to(cx, seq);
    gaps::note_late_event(cx);
    true
}

/// Returns false if the entry has another event for the same file. A message's files may return in any order.
fn store(cx: &Context, event: &Event, seq: u64, mapping: Mapping) -> bool {
    let file = number_in(&event.content()[MARK]["file"]) as usize;
    let mapping = events::with_event(cx.index_of(event), mapping, event);
    events::restore_file(cx, seq, file, mapping) || cx.fill_mapping(seq, file, &event.id)
}
