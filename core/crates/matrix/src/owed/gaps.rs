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

/// Each field is the first entry that it does not cover.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Gap {
    /// The entries whose erasure may have been missed.
    end: u64,
    /// Those about which the operator has decided.
    settled: u64,
    /// Those that are to be redacted. It is zero once they are.
    redacting: u64,
}

impl Gap {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn is_due(self) -> bool {
        self.end > self.settled || self.redacting > 0
    }

    /// Takes a new erasure. An earlier decision of the operator does not cover it.
    fn open_for(&mut self, seq: u64) {
        self.end = self.end.max(seq + 1);
        self.settled = self.settled.min(seq);
    }

    /// A restore of the cluster brings back the entries from `first` on, or uses their numbers again.
    pub(crate) fn limit(&mut self, first: u64) {
        self.end = self.end.min(first);
        self.settled = self.settled.min(first);
        self.redacting = self.redacting.min(first);
    }
}

/// Notes that the link cannot read the entries before `first`.
pub(crate) fn note(cx: &Context, first: u64) {
    let known = cx.record().gap.end.max(cx.record().recovery.last_sent + 1);
    if first > known && keeps_events_before(cx, first) {
        cx.update(|it| it.gap.end = first);
    }
}

/// Takes an erased entry that has expired. If a rebuild could not map it, any of the unplaced events may show its text.
pub(crate) fn note_unmapped_erasure(cx: &Context, seq: u64) {
    if cx.mapping(seq).is_none() && unplaced::has_any(cx) {
        cx.update(|it| it.gap.open_for(seq));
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
        cx.update(|it| it.gap.redacting = 0);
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
    fn an_erasure_within_a_settled_gap_opens_it_again() {
        let mut gap = Gap { end: 51, settled: 51, redacting: 0 };
        assert!(!gap.is_due());

        gap.open_for(20);
        assert!(gap.is_due());
        assert_eq!((gap.end, gap.redacting), (51, 0));
    }
}
