//! When a link searches for [late events](super::late_events), and how far back.
//!
//! Invariant: if another server's event is carried, a later search reads back to that server's previous one, or to the limit.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::links::{Context, Link};
use crate::matrix::event::Event;
use crate::store::Table;

/// The fewest and the most events that a routine search reads. The latter limits every search.
pub(super) const REACH_MIN: usize = 100;
pub(super) const REACH_MAX: usize = 1_000;
/// The homeserver may ask other servers for an earlier page. Without a limit, a dead one would block the link.
const ATTEMPTS_MAX: u32 = 3;
const UNSETTLED: &str = "unsettled";

#[derive(Debug, Default)]
pub(crate) struct SearchSchedule {
    /// When the next routine search is due.
    due_at: u64,
    /// Until then, the homeserver may be filling a gap. `None` after a restart.
    settles_at: Option<u64>,
    failures: u32,
    /// No search begins until then, because the last attempts have failed.
    paused_until: u64,
}

/// The part of the timeline that may have a gap. It is stored, so that a restart does not forget it.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Unsettled {
    /// A count of events would not do, because the fetched events add to it.
    After(String),
    /// Events were carried without a search, or the homeserver was restored.
    Unknown,
}

/// What a search reads at least.
#[derive(Debug, Default)]
pub(super) struct Reach {
    pub(super) events: usize,
    pub(super) back_to: Option<String>,
}

/// The result of a search that has not failed.
#[derive(Debug)]
pub(super) struct Outcome<'a> {
    /// Newest first.
    pub(super) read: &'a [Event],
    pub(super) is_routine: bool,
    /// Another server had a new event.
    pub(super) has_news: bool,
    pub(super) has_found: bool,
}

fn stored(cx: &Context) -> Table<'_, Unsettled> {
    cx.table("search")
}

/// Has the link search before it reads on, because a transaction may be lost.
pub(crate) fn search_soon(link: &Link) {
    link.search_schedule.borrow_mut().due_at = 0;
}

/// When the next routine search is due.
pub(super) fn due_at(cx: &Context) -> u64 {
    let schedule = cx.link.search_schedule.borrow();
    schedule.due_at.max(schedule.paused_until)
}

pub(super) fn is_paused(cx: &Context) -> bool {
    cx.now() < cx.link.search_schedule.borrow().paused_until
}

/// Schedules the next routine search, and returns the reach of this one.
pub(super) fn begin_routine(cx: &Context) -> Reach {
    let unsettled = stored(cx).get(UNSETTLED);
    let mut schedule = cx.link.search_schedule.borrow_mut();
    if unsettled.is_some() {
        schedule.settles_at.get_or_insert(cx.now() + cx.timing.scan);
    }

    let is_settling = schedule.settles_at.is_some_and(|at| cx.now() < at);
    schedule.due_at = cx.now() + if is_settling { cx.timing.scan } else { cx.timing.compare };

    match unsettled {
        None => Reach { events: REACH_MIN, back_to: None },
        Some(Unsettled::After(event)) => Reach { events: REACH_MIN, back_to: Some(event) },
        Some(Unsettled::Unknown) => Reach { events: REACH_MAX, back_to: None },
    }
}

pub(super) fn finish(cx: &Context, outcome: &Outcome<'_>) {
    let unsettled = stored(cx).get(UNSETTLED);
    let mut schedule = cx.link.search_schedule.borrow_mut();

    // The first search after a pause may itself start the homeserver's fetch.
    let is_overdue = matches!(unsettled, Some(Unsettled::Unknown));
    if !(outcome.has_news || outcome.has_found || is_overdue) {
        if unsettled.is_some() && schedule.settles_at.is_some_and(|at| cx.now() >= at) {
            stored(cx).delete(UNSETTLED);
        }
        return;
    }

    let has_read_all = match &unsettled {
        Some(Unsettled::After(event)) => outcome.is_routine || outcome.read.iter().any(|it| it.id == *event),
        Some(Unsettled::Unknown) => outcome.is_routine,
        None => true,
    };
    if let Some(oldest) = outcome.read.last().filter(|_| has_read_all) {
        stored(cx).put(UNSETTLED, &Unsettled::After(oldest.id.clone()));
    }

    let settles_at = cx.now() + cx.timing.scan;
    schedule.settles_at = Some(settles_at);
    // The search is due until all that it finds has been handled.
    schedule.due_at = if outcome.has_found { 0 } else { schedule.due_at.min(settles_at) };
}

/// Notes that another server's event is about to be carried without a search.
pub(super) fn skip(cx: &Context) {
    stored(cx).put(UNSETTLED, &Unsettled::Unknown);
}

/// Has the link search as far back as it can, because a restored homeserver may have gaps anywhere.
pub(crate) fn after_restore(cx: &Context) {
    stored(cx).put(UNSETTLED, &Unsettled::Unknown);
    search_soon(&cx.link);
}

/// Only failures in a row pause the searches.
pub(super) fn note_success(cx: &Context) {
    cx.link.search_schedule.borrow_mut().failures = 0;
}

/// Counts the failure of a search that the link must wait for. A routine search is then due again.
pub(crate) fn has_failed_too_often(cx: &Context) -> bool {
    let mut schedule = cx.link.search_schedule.borrow_mut();
    schedule.due_at = 0;
    schedule.failures = (schedule.failures + 1) % ATTEMPTS_MAX;
    if schedule.failures == 0 {
        schedule.paused_until = cx.now() + cx.timing.compare;
    }
    schedule.failures == 0
}
