//! The search for events that federation has inserted behind a link's position, or has yet to fetch.
//!
//! The transaction that names a late event can be delayed or lost. After an outage, the homeserver also has gaps, which it
//! fills only when a client reads backward, and without any transaction. A server's own events are in the order of its
//! sending, so both kinds lie between its new event and its last handled one.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use super::queue;
use super::search_schedule::{self, Outcome, REACH_MAX, REACH_MIN};
use crate::failure::Result;
use crate::links::Context;
use crate::matrix::Timeline;
use crate::matrix::event::Event;
use crate::recovery::resumption::is_outdated;

/// A server's last handled event is usually among the first few before its new one.
const FIRST_PAGE: usize = 10;
const LATER_PAGE: usize = 100;

/// An event that a page lacks.
#[derive(Debug)]
pub(super) struct LateEvent {
    pub(super) event: Event,
    /// The index of the page's event that follows it.
    pub(super) before: usize,
}

/// What a search reads at least.
#[derive(Debug, Default)]
struct Scope {
    /// Back to the last handled event of each.
    servers: BTreeSet<String>,
    events: usize,
}

/// Returns the late events just before the link's position, oldest first.
pub(crate) async fn find_recent(cx: &Context) -> Result<Vec<Event>> {
    let position = cx.record().token.clone();
    let events = read_backward(cx, position, Scope { events: REACH_MIN, ..Scope::default() }).await?;
    Ok(select(cx, events, &Timeline::default()).into_iter().map(|it| it.event).collect())
}

/// Returns the late events to handle with a page that has just been read, oldest first.
pub(super) async fn find(cx: &Context, page: &Timeline) -> Result<Vec<LateEvent>> {
    let servers = servers_with_news(cx, page);
    let has_news = !servers.is_empty();
    let Some(reach) = search_schedule::begin(cx, page.events.len(), has_news) else { return Ok(Vec::new()) };

    // Only a page that spans a gap makes the homeserver fill it at once.
    let end = page.end.clone().or_else(|| cx.record().token.clone());
    let events = match read_backward(cx, end, Scope { servers, events: reach }).await {
        Ok(events) => events,
        Err(_) if search_schedule::has_failed_too_often(cx) => return Ok(Vec::new()),
        Err(failure) => return Err(failure),
    };

    let events_read = events.len();
    let late = select(cx, events, page);
    search_schedule::finish(cx, &Outcome { events_read, has_news, has_found: !late.is_empty() });
    Ok(late)
}

fn servers_with_news(cx: &Context, page: &Timeline) -> BTreeSet<String> {
    let in_page = page.events.iter().flatten().filter(|it| is_new(cx, it)).map(|it| it.server().into());
    in_page.chain(queue::first_servers(cx)).filter(|it| *it != cx.names.server).collect()
}

/// Returns the events before a position, newest first.
async fn read_backward(cx: &Context, mut position: Option<String>, mut scope: Scope) -> Result<Vec<Event>> {
    let mut events = Vec::new();
    let mut count = 0;

    while let Some(from) = position {
        let limit = if count == 0 { LATER_PAGE.min(scope.events + FIRST_PAGE) } else { LATER_PAGE };
        let page = cx.earlier_events(&cx.matrix_room(), from, limit).await?;
        count += limit;

        let has_left_link = page.events.iter().flatten().all(|it| is_outdated(cx, it));
        for event in page.events.into_iter().flatten() {
            if cx.has_seen(&event.id) {
                scope.servers.remove(event.server());
            }
            events.push(event);
        }

        let is_enough = count >= REACH_MAX || (count >= scope.events && scope.servers.is_empty());
        position = page.end.filter(|_| !has_left_link && !is_enough);
    }
    Ok(events)
}

/// Picks the events that are still to be handled and that the page lacks.
fn select(cx: &Context, newest_first: Vec<Event>, page: &Timeline) -> Vec<LateEvent> {
    let index_in_page =
        |id: &str| page.events.iter().position(|it| it.as_ref().is_some_and(|it| it.id == id));
    let mut late = Vec::new();
    let mut before = 0;

    // What precedes every known event may be older than the link, whatever its sender's clock showed.
    let is_known = |it: &Event| cx.has_seen(&it.id) || index_in_page(&it.id).is_some();
    for event in newest_first.into_iter().rev().skip_while(|it| !is_known(it)) {
        // A repeated state event could undo a later decision, so it counts only once it is announced.
        let is_due = event.state_key().is_none() || queue::position(cx, &event.id).is_some();
        match index_in_page(&event.id) {
            Some(index) => before = index + 1,
            None if is_due && is_new(cx, &event) && !is_outdated(cx, &event) => {
                late.push(LateEvent { event, before });
            }
            None => {}
        }
    }
    late
}

/// Whether it comes from another server, and is still to be handled.
fn is_new(cx: &Context, event: &Event) -> bool {
    !cx.names.is_local(&event.sender) && !cx.has_seen(&event.id)
}
