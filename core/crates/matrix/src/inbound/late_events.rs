//! The search for events that federation has inserted behind a link's position, or has yet to fetch.
//!
//! The transaction that names a late event can be delayed or lost. After an outage, the homeserver also has gaps, which it
//! fills only when a client reads backward, and without any transaction. A server's own events are in the order of its
//! sending, so both kinds lie between its new event and its last handled one.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use super::queue;
use super::search_schedule::{self, Outcome, REACH_MAX, REACH_MIN, Reach};
use crate::failure::Result;
use crate::links::Context;
use crate::matrix::Timeline;
use crate::matrix::event::Event;
use crate::recovery::resumption::{is_outdated, redact_returned};
use crate::recovery::returned::is_returned;

/// A server's last handled event is usually among the first few before its new one.
const FIRST_PAGE: usize = 10;
const LATER_PAGE: usize = 100;

/// An event that a page lacks.
#[derive(Debug)]
pub(super) struct LateEvent {
    pub(super) event: Event,
    /// The index of the page's event that follows it.
    pub(super) before: usize,
    /// No known event precedes it within the search's limit, so earlier ones are probably missed.
    pub(super) is_at_limit: bool,
}

/// The events before a position.
#[derive(Debug, Default)]
struct Earlier {
    newest_first: Vec<Event>,
    /// The search has reached its limit.
    is_cut_short: bool,
}

/// Returns the late events just before the link's position, oldest first.
pub(crate) async fn find_recent(cx: &Context) -> Result<Vec<Event>> {
    let position = cx.record().token.clone();
    let reach = Reach { events: REACH_MIN, back_to: None };
    let earlier = read_backward(cx, position, reach, BTreeSet::new()).await?;
    search_schedule::note_success(cx);
    Ok(select(cx, &earlier, &Timeline::default()).into_iter().map(|it| it.event).collect())
}

/// Returns as many events before a position as a search may read, oldest first.
pub(super) async fn read_before(cx: &Context, position: Option<String>) -> Result<Vec<Event>> {
    let reach = Reach { events: REACH_MAX, back_to: None };
    let earlier = read_backward(cx, position, reach, BTreeSet::new()).await?;
    Ok(earlier.newest_first.into_iter().rev().collect())
}

/// Returns the late events to handle with a page that has just been read, oldest first.
pub(super) async fn find(cx: &Context, page: &Timeline) -> Result<Vec<LateEvent>> {
    let servers = servers_with_news(cx, page);
    let has_news = !servers.is_empty();
    let is_routine = cx.now() >= search_schedule::due_at(cx);
    if !is_routine && !has_news {
        return Ok(Vec::new());
    }
    if search_schedule::is_paused(cx) {
        search_schedule::skip(cx);
        return Ok(Vec::new());
    }

    let mut reach = if is_routine { search_schedule::begin_routine(cx) } else { Reach::default() };
    reach.events += page.events.len();
    // Only a page that spans a gap makes the homeserver fill it at once.
    let end = page.end.clone().or_else(|| cx.record().token.clone());
    let earlier = match read_backward(cx, end, reach, servers).await {
        Ok(earlier) => earlier,
        // Local events need not wait, and the next routine search reaches as far.
        Err(_) if !has_news => return Ok(Vec::new()),
        Err(_) if search_schedule::has_failed_too_often(cx) => {
            search_schedule::skip(cx);
            return Ok(Vec::new());
        }
        Err(failure) => return Err(failure),
    };
    search_schedule::note_success(cx);

    redact_returned(cx, earlier.newest_first.iter().filter(|it| index_in(page, it).is_none())).await?;

    let late = select(cx, &earlier, page);
    let outcome = Outcome { read: &earlier.newest_first, is_routine, has_news, has_found: !late.is_empty() };
    search_schedule::finish(cx, &outcome);
    Ok(late)
}

fn servers_with_news(cx: &Context, page: &Timeline) -> BTreeSet<String> {
    let in_page = page.events.iter().flatten().filter(|it| is_new(cx, it)).map(|it| it.server().into());
    in_page.chain(queue::first_servers(cx)).filter(|it| *it != cx.names.server).collect()
}

/// Reads as far as `reach`, and back to the last handled event of each server.
async fn read_backward(
    cx: &Context,
    mut position: Option<String>,
    mut reach: Reach,
    mut servers: BTreeSet<String>,
) -> Result<Earlier> {
    let mut earlier = Earlier::default();
    let mut count = 0;

    while let Some(from) = position {
        let limit = if count == 0 { LATER_PAGE.min(reach.events + FIRST_PAGE) } else { LATER_PAGE };
        let page = cx.earlier_events(&cx.matrix_room(), from, limit).await?;
        count += limit;

        let has_left_link = page.events.iter().flatten().all(|it| is_outdated(cx, it));
        for event in page.events.into_iter().flatten() {
            if cx.has_seen(&event.id) {
                servers.remove(event.server());
            }
            reach.back_to.take_if(|it| *it == event.id);
            earlier.newest_first.push(event);
        }

        let is_enough = count >= reach.events && reach.back_to.is_none() && servers.is_empty();
        earlier.is_cut_short = count >= REACH_MAX && page.end.is_some();
        position = page.end.filter(|_| !has_left_link && !is_enough && !earlier.is_cut_short);
    }
    Ok(earlier)
}

/// Picks the events that are still to be handled and that the page lacks.
fn select(cx: &Context, earlier: &Earlier, page: &Timeline) -> Vec<LateEvent> {
    let mut late = Vec::new();
    let mut before = 0;

    // What precedes every known event may be older than the link, whatever its sender's clock showed.
    let is_within_link = ends_within_link(cx, earlier);
    let mut follows_known = false;

    for event in earlier.newest_first.iter().rev() {
        if let Some(index) = index_in(page, event) {
            before = index + 1;
            follows_known = true;
        } else if was_handled(cx, event) {
            follows_known = true;
        } else if (follows_known || is_within_link) && is_due(cx, event) {
            let is_at_limit = !follows_known && late.is_empty();
            late.push(LateEvent { event: event.clone(), before, is_at_limit });
        }
    }
    late
}

/// Whether the search has reached its limit before the link's first event, which has exactly the time `since_event`.
fn ends_within_link(cx: &Context, earlier: &Earlier) -> bool {
    let since = cx.record().since_event;
    earlier.is_cut_short && since > 0 && earlier.newest_first.iter().all(|it| it.time() > since)
}

/// It also knows most events that have left the list of handled ones. Only the homeserver's own clock is trusted.
fn was_handled(cx: &Context, event: &Event) -> bool {
    let since = cx.record().since_event;
    let is_first_notice = event.sender == cx.names.bot() && event.time() == since;
    let has_local_proof = is_first_notice || (cx.names.is_local(&event.sender) && event.time() > since);
    cx.has_seen(&event.id)
        || (is_outdated(cx, event) && (has_local_proof || cx.mapping_of(&event.id).is_some()))
}

/// A repeated state event could undo a later decision, so it counts only once it is announced.
fn is_due(cx: &Context, event: &Event) -> bool {
    let counts = event.state_key().is_none() || queue::position(cx, &event.id).is_some();
    counts && (is_new(cx, event) || is_returned(cx, event)) && !is_outdated(cx, event)
}

fn index_in(page: &Timeline, event: &Event) -> Option<usize> {
    page.events.iter().position(|it| it.as_ref().is_some_and(|it| it.id == event.id))
}

/// Whether it comes from another server, and is still to be handled.
fn is_new(cx: &Context, event: &Event) -> bool {
    !cx.names.is_local(&event.sender) && !cx.has_seen(&event.id)
}
