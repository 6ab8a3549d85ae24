//! When a link searches for [late events](super::late_events), and how far back.

use crate::links::{Context, Link};

/// The fewest and the most events that a routine search reads. The latter limits every search.
pub(super) const REACH_MIN: usize = 100;
pub(super) const REACH_MAX: usize = 1_000;
/// The homeserver may ask other servers for an earlier page. Without a limit, a dead one would block the link.
const ATTEMPTS_MAX: u32 = 3;

#[derive(Debug, Default)]
pub(crate) struct SearchSchedule {
    /// When the next routine search is due.
    due_at: u64,
    /// The number of events before the position in which the homeserver may be filling a gap, and until when.
    unsettled: usize,
    settles_at: u64,
    failures: u32,
    /// No search begins until then, because the last attempts have failed.
    paused_until: u64,
}

/// The result of a search that has not failed.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) events_read: usize,
    /// Another server had a new event.
    pub(super) has_news: bool,
    pub(super) has_found: bool,
}

/// Has the link search before it reads on, because a transaction may be lost.
pub(crate) fn search_soon(link: &Link) {
    link.search_schedule.borrow_mut().due_at = 0;
}

pub(super) fn due_at(cx: &Context) -> u64 {
    let schedule = cx.link.search_schedule.borrow();
    schedule.due_at.max(schedule.paused_until)
}

/// Notes a page that the link has read. If a search is due, returns the number of events that it reads at least.
pub(super) fn begin(cx: &Context, page_length: usize, has_news: bool) -> Option<usize> {
    let is_routine = cx.now() >= due_at(cx);
    let mut schedule = cx.link.search_schedule.borrow_mut();
    let mut reach = page_length;

    if is_routine {
        reach += schedule.unsettled.max(REACH_MIN);
        let interval = if cx.now() < schedule.settles_at { cx.timing.scan } else { cx.timing.compare };
        schedule.due_at = cx.now() + interval;
    }
    if schedule.unsettled > 0 {
        schedule.unsettled = REACH_MAX.min(schedule.unsettled + page_length);
    }

    let is_paused = cx.now() < schedule.paused_until;
    (!is_paused && (is_routine || has_news)).then_some(reach)
}

pub(super) fn finish(cx: &Context, outcome: &Outcome) {
    let mut schedule = cx.link.search_schedule.borrow_mut();
    schedule.failures = 0;

    if outcome.has_news || outcome.has_found {
        schedule.unsettled = schedule.unsettled.max(outcome.events_read);
        schedule.settles_at = cx.now() + cx.timing.scan;
        // The search is due until all that it finds has been handled.
        schedule.due_at = if outcome.has_found { 0 } else { schedule.due_at.min(schedule.settles_at) };
    } else if cx.now() >= schedule.settles_at {
        schedule.unsettled = 0;
    }
}

/// Counts a failure, after which the search is due again.
pub(super) fn has_failed_too_often(cx: &Context) -> bool {
    let mut schedule = cx.link.search_schedule.borrow_mut();
    schedule.due_at = 0;
    schedule.failures = (schedule.failures + 1) % ATTEMPTS_MAX;
    if schedule.failures == 0 {
        schedule.paused_until = cx.now() + cx.timing.compare;
    }
    schedule.failures == 0
}
