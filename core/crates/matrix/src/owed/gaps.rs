//! Entries that have expired unread. Any of them may have been an erasure, and the cluster no longer tells which.
//!
//! Invariant: a gap stays due until the operator settles it, and nothing is redacted for it before that.

use serde::{Deserialize, Serialize};

use super::{expiry, redactions};
use crate::failure::{Code, Result};
use crate::links::Context;
use crate::links::mappings::{BATCH, Mapping};
use crate::output::Direction;
use crate::recovery::unplaced;
use crate::shared::Shared;

/// Each number is the first entry that it does not cover.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Gap {
    /// The entries whose erasure may have been missed.
    end: u64,
    /// Those about which the operator has decided.
    settled: u64,
    /// Those that are to be redacted. It is zero once they are.
    redacting: u64,
    /// The erased entries that a rebuild may have failed to map.
    #[serde(default, skip_serializing_if = "is_zero")]
    unmapped: u64,
    /// The erasures of such entries that are noted. A link reads them again after a rebuild.
    #[serde(default, skip_serializing_if = "is_zero")]
    counted: u64,
    /// Whether one of those erasures has not opened the gap yet, because no event was unplaced.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    is_waiting: bool,
}

fn is_zero(value: &u64) -> bool {
    *value == 0
}

impl Gap {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn is_due(self) -> bool {
        self.end > self.settled || self.redacting > 0
    }

    /// An erasure opens the gap once, as soon as an event is unplaced.
    fn note_erasure(&mut self, erasure: u64, erased: u64, has_unplaced: bool) {
        self.is_waiting |= erasure >= self.counted || erased >= self.unmapped;
        self.unmapped = self.unmapped.max(erased + 1);
        self.counted = self.counted.max(erasure + 1);

        if has_unplaced {
            self.open_if_waiting();
        }
    }

    /// The event that an unmapped erasure has meant may still be fetched, and a rebuild may see it first.
    fn end_redaction(&mut self, has_unplaced: bool) {
        self.redacting = 0;
        self.is_waiting |= self.unmapped > 0 && !has_unplaced;
    }

    fn open_if_waiting(&mut self) {
        if self.is_waiting {
            self.open_for_unmapped();
        }
    }

    /// Opens the gap for the unmapped erasures, even if the operator has settled earlier ones.
    fn open_for_unmapped(&mut self) {
        self.is_waiting = false;
        if self.unmapped > 0 {
            self.end = self.end.max(self.unmapped);
            self.settled = self.settled.min(self.unmapped - 1);
        }
    }

    /// A restore of the cluster brings back the entries from `first` on, or uses their numbers again.
    pub(crate) fn limit(&mut self, first: u64) {
        self.end = self.end.min(first);
        self.settled = self.settled.min(first);
        self.redacting = self.redacting.min(first);
        self.unmapped = self.unmapped.min(first);
        self.counted = self.counted.min(first);
    }
}

/// Notes that the link cannot read the entries before `first`.
pub(crate) fn note(cx: &Context, first: u64) {
    let known = cx.record().gap.end.max(cx.record().recovery.last_sent + 1);
    if first > known && keeps_events_before(cx, first) {
        cx.update(|it| it.gap.end = first);
    }
}

/// Takes the erasure of an entry that has expired. If a rebuild could not map that, any unplaced event may show its text.
pub(crate) fn note_unmapped_erasure(cx: &Context, erasure: u64, erased: u64) {
    let has_unplaced = unplaced::has_any(cx);
    let may_get_unplaced = cx.record().recovery.expired_until > 0;
    if cx.mapping(erased).is_some() || !(has_unplaced || may_get_unplaced) {
        return;
    }

    cx.update(|it| it.gap.note_erasure(erasure, erased, has_unplaced));
}

/// The erased entry may have an event in a replaced room, and may expire before the bot can read that room.
pub(crate) fn note_erasure_in_unmatched_room(cx: &Context, erasure: u64, erased: u64) {
    if cx.mapping(erased).is_none() && cx.record().replaced.iter().any(|it| it.is_unmatched) {
        cx.update(|it| it.gap.note_erasure(erasure, erased, false));
    }
}

/// An event was listed as unplaced after the rebuild. An earlier erasure may have meant it.
pub(crate) fn note_late_event(cx: &Context) {
    cx.update(|it| it.gap.open_for_unmapped());
}

/// A rebuild may have found an event that an earlier one lacked, and the link may not read its erasure again.
pub(crate) fn note_rebuild(cx: &Context) {
    if unplaced::has_any(cx) {
        cx.update(|it| it.gap.open_if_waiting());
    }
}

fn keeps_events_before(cx: &Context, end: u64) -> bool {
    let is_removed = |it: &Mapping| it.is_redacted || (cx.record().redacts_expired && cx.owns(it));
    let mut from = 0;
    loop {
        let mut batch = cx.mappings_from(from, BATCH);
        batch.retain(|it| it.0 < end);
        let Some((last, _)) = batch.last() else { return unplaced::has_any(cx) };
        if !batch.iter().all(|it| is_removed(&it.1)) {
            return true;
        }
        from = last + 1;
    }
}

pub(crate) fn settle(shared: &Shared, room: &str, redacts: bool) -> Result {
    let links = shared.links.borrow();
    let link = links.values().rfind(|it| it.room == room && it.record().gap.is_due());
    let link =
        link.ok_or_else(|| Code::NoGap.failure("the room has no gap: `status` lists those that have"))?;

    link.update(shared, |it| {
        it.gap.settled = it.gap.end;
        it.gap.redacting = if redacts { it.gap.end } else { 0 };
    });
    shared.restarts.borrow_mut().insert(link.id);
    Ok(())
}

/// Redacts a page of what the operator has ordered, and wakes the task for the next.
pub(crate) async fn redact_page(cx: &Context) -> Result {
    let end = cx.record().gap.redacting;
    if end == 0 {
        return Ok(());
    }

    let mut page = cx.mappings_from(cx.link.owed.borrow().next_in_gap, cx.timing.page);
    page.retain(|it| it.0 < end);
    for (seq, mapping) in &page {
        if cx.owns(mapping) {
            expiry::redact(cx, *seq).await?;
        }
        cx.link.owed.borrow_mut().next_in_gap = seq + 1;
    }

    if page.is_empty() {
        unplaced::redact_with_room(cx).await?;
        let has_unplaced = unplaced::has_any(cx);
        cx.update(|it| it.gap.end_redaction(has_unplaced));
    }
    cx.wake_direction(Direction::ToMatrix);
    Ok(())
}

/// Whether an ending link must stay in its Matrix rooms.
pub(crate) fn holds_link(cx: &Context) -> bool {
    cx.record().gap.is_due() && !redactions::is_abandoned(cx)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_that_a_rebuild_finds_after_the_redaction_opens_the_gap_again() {
        let mut gap = Gap::default();
        gap.note_erasure(60, 20, true);
        gap.settled = gap.end;
        gap.end_redaction(false);
        assert!(!gap.is_due());

        gap.open_if_waiting();
        assert!(gap.is_due());
    }

    #[test]
    fn a_new_erasure_within_a_settled_gap_opens_it_again() {
        let mut gap = Gap { end: 51, settled: 51, ..Gap::default() };
        gap.note_erasure(60, 20, true);
        assert!(gap.is_due());
        assert_eq!((gap.end, gap.redacting), (51, 0));
    }

    #[test]
    fn an_erasure_opens_the_gap_once_unless_a_fork_reuses_its_number() {
        let mut gap = Gap::default();
        gap.note_erasure(60, 20, true);
        gap.settled = gap.end;

        gap.note_erasure(60, 20, true);
        assert!(!gap.is_due());

        gap.limit(55);
        gap.note_erasure(60, 20, true);
        assert!(gap.is_due());
    }

    #[test]
    fn an_erasure_that_found_no_unplaced_event_opens_the_gap_later() {
        let mut gap = Gap::default();
        gap.note_erasure(60, 20, false);
        assert!(!gap.is_due());

        let mut after_rebuild = gap;
        after_rebuild.open_if_waiting();
        assert!(after_rebuild.is_due());

        gap.note_erasure(60, 20, true);
        assert!(gap.is_due());
    }

    #[test]
    fn a_rebuild_does_not_reopen_what_a_late_event_has_opened() {
        let mut gap = Gap::default();
        gap.note_erasure(60, 20, false);
        gap.open_for_unmapped();
        assert!(gap.is_due());
        gap.settled = gap.end;

        gap.open_if_waiting();
        gap.note_erasure(60, 20, true);
        assert!(!gap.is_due());
    }

    #[test]
    fn a_late_event_opens_no_gap_without_an_unmapped_erasure() {
        let mut gap = Gap { end: 51, settled: 51, ..Gap::default() };
        gap.open_for_unmapped();
        assert!(!gap.is_due());
    }
}
