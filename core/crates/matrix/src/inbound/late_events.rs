//! The search for events that federation has inserted behind a link's position.
//!
//! A transaction names such an event, but can be delayed or lost. A server's own events are in the order of its sending, so a
//! late event lies between the position and the last handled event of its server.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::queue;
use crate::failure::Result;
use crate::links::{Context, Link};
use crate::matrix::Timeline;
use crate::matrix::event::Event;
use crate::recovery::resumption::is_outdated;

/// How many events are read without a sign of a late one.
pub(crate) const ROUTINE_REACH: usize = 100;
/// How many events are read at most for the last handled event of a server.
const REACH_MAX: usize = 1_000;
/// That event is usually among the first few.
const FIRST_PAGE: usize = 10;
const LATER_PAGE: usize = 100;
/// The homeserver may ask other servers for an earlier page. Without a limit, a dead one would block the link.
const ATTEMPTS_MAX: u32 = 3;

#[derive(Debug, Default)]
pub(crate) struct Search {
    /// When the next routine search is due.
    due_at: u64,
    failures: u32,
    /// No search begins until then, because the last attempts have failed.
    paused_until: u64,
}

/// Has the link search before it reads on, because a transaction may be lost.
pub(crate) fn search_soon(link: &Link) {
    link.late_events.borrow_mut().due_at = 0;
}

pub(super) fn due_at(cx: &Context) -> u64 {
    let search = cx.link.late_events.borrow();
    search.due_at.max(search.paused_until)
}

/// Returns the late events to handle before a page that has just been read, oldest first.
pub(super) async fn before(cx: &Context, page: &Timeline) -> Result<Vec<Event>> {
    if cx.now() < cx.link.late_events.borrow().paused_until {
        return Ok(Vec::new());
    }

    // Transactions come in the order of arrival. So whatever precedes an announced event is announced too, or lost.
    let is_unannounced = |it: &&Event| is_new(cx, it) && queue::position(cx, &it.id).is_none();
    let servers = page.events.iter().flatten().filter(is_unannounced).map(Event::server).collect();
    if cx.now() < due_at(cx) {
        let found = find(cx, servers, 0).await;
        return count_attempt(cx, found);
    }

    cx.link.late_events.borrow_mut().due_at = cx.now() + cx.timing.compare;
    let found = find(cx, servers, ROUTINE_REACH).await;
    // The search stays due until all that it finds has been handled.
    if !found.as_ref().is_ok_and(Vec::is_empty) {
        search_soon(&cx.link);
    }
    count_attempt(cx, found)
}

fn count_attempt(cx: &Context, found: Result<Vec<Event>>) -> Result<Vec<Event>> {
    let mut search = cx.link.late_events.borrow_mut();
    search.failures = if found.is_ok() { 0 } else { search.failures + 1 };
    if search.failures < ATTEMPTS_MAX {
        return found;
    }

    search.failures = 0;
    search.paused_until = cx.now() + cx.timing.compare;
    Ok(Vec::new())
}

/// Returns the late events among the `reach` events before the position, and those of `servers`, oldest first.
pub(crate) async fn find(cx: &Context, servers: BTreeSet<&str>, reach: usize) -> Result<Vec<Event>> {
    let newest_first = read_backward(cx, servers, reach).await?;

    // What precedes every seen event may be older than the link, whatever its sender's clock showed.
    let within_link = newest_first.into_iter().rev().skip_while(|it| !cx.has_seen(&it.id));
    // A repeated state event could undo a later decision, so only its transaction counts.
    let is_due = |it: &Event| it.state_key().is_none() || queue::position(cx, &it.id).is_some();
    Ok(within_link.filter(|it| is_new(cx, it) && is_due(it) && !is_outdated(cx, it)).collect())
}

async fn read_backward(cx: &Context, mut servers: BTreeSet<&str>, reach: usize) -> Result<Vec<Event>> {
    let mut events = Vec::new();
    let mut count = 0;
    let mut position = cx.record().token.clone();

    while let Some(from) = position.filter(|_| count < if servers.is_empty() { reach } else { REACH_MAX }) {
        let limit = if count == 0 { reach.max(FIRST_PAGE) } else { LATER_PAGE };
        let page = cx.earlier_events(&cx.matrix_room(), from, limit).await?;
        count += limit;

        let has_left_link = page.events.iter().flatten().all(|it| is_outdated(cx, it));
        position = page.end.filter(|_| !has_left_link);
        for event in page.events.into_iter().flatten() {
            if cx.has_seen(&event.id) {
                servers.remove(event.server());
            }
            events.push(event);
        }
    }
    Ok(events)
}

/// Whether it comes from another server, and is still to be handled.
fn is_new(cx: &Context, event: &Event) -> bool {
    !cx.names.is_local(&event.sender) && !cx.has_seen(&event.id)
}
