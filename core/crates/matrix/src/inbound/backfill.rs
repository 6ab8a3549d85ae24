//! The wait for a homeserver that is filling a gap in its timeline.
//!
//! It fetches the newest part first, and may fetch the rest in the background. Events that it has fetched get no transaction.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use super::late_events::LateEvent;
use super::queue;
use crate::links::Context;
use crate::scheduler::NEVER;

/// How many searches must have found further events before the link gives up. Time alone would also count while
/// the link is blocked, and leave none for the next gap.
const CHANGES_MIN: u32 = 12;

#[derive(Debug)]
pub(crate) struct Backfill {
    /// The first event that has looked fetched.
    witness: String,
    /// Such events of the last search. Their number would not do, because some move into the page.
    found: BTreeSet<String>,
    /// The gap counts as filled if no search has found another by then.
    stable_at: u64,
    changes: u32,
    gives_up_at: u64,
}

/// Takes the result of a search. Returns when to repeat it, if earlier events may still appear.
pub(super) fn pending_until(cx: &Context, late: &[LateEvent]) -> Option<u64> {
    let is_announced = |id: &str| queue::position(cx, id).is_some();
    let fetched = Vec::from_iter(late.iter().map(|it| &it.event.id).filter(|id| !is_announced(id)));
    let stable_at = cx.now() + cx.timing.probe;

    let mut backfill = cx.link.backfill.borrow_mut();
    // A restore of the homeserver can lose the witness.
    let is_stale =
        |it: &Backfill| it.gives_up_at + cx.timing.scan < cx.now() && !fetched.contains(&&it.witness);
    backfill.take_if(|it| is_announced(&it.witness) || cx.has_seen(&it.witness) || is_stale(it));
    if let Some(witness) = fetched.first().filter(|_| backfill.is_none()) {
        let gives_up_at = cx.now() + cx.timing.scan;
        let witness = String::clone(witness);
        *backfill = Some(Backfill { witness, found: BTreeSet::new(), stable_at, changes: 0, gives_up_at });
    }

    let backfill = backfill.as_mut()?;
    if fetched.iter().any(|it| !backfill.found.contains(*it)) {
        backfill.stable_at = stable_at;
        backfill.changes += 1;
    }
    backfill.found = fetched.into_iter().cloned().collect();

    let limit = if backfill.changes < CHANGES_MIN { NEVER } else { backfill.gives_up_at };
    Some(backfill.stable_at.min(limit)).filter(|at| cx.now() < *at)
}
