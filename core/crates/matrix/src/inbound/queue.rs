//! The ids of Matrix events that wait: those that transactions have announced, and relations that came before their target.

use alloc::borrow::ToOwned as _;
use alloc::format;
use alloc::string::String;

use super::{late_redactions, members};
use crate::keys::digest;
use crate::links::mappings::{BATCH, SEEN};
use crate::links::{Context, Link};
use crate::matrix::event::Event;
use crate::output::Direction;
use crate::owed::redactions;
use crate::remote::invitations;
use crate::scheduler::Task;
use crate::shared::Shared;
use crate::store::{number_of, ordered};

/// By position, and by id.
const QUEUE: &str = "queue";
const POSITIONS: &str = "positions";
const HELD: &str = "held";
/// Beyond this, events are found only in the timeline.
const LENGTH_MAX: u64 = 100_000;

/// An event's id and its sender's server.
type Announced = (String, String);

/// Takes an event of a transaction. Transactions are repeated and their ids used again, so only the event's id counts.
pub(crate) fn announce(shared: &Shared, event: &Event) {
    redactions::note_invitation(shared, event);
    late_redactions::announce(shared, event);
    invitations::note_received(shared, event);

    let Some(link) = shared.link_of(event.room()).filter(|it| it.room != event.room()) else { return };
    let positions = link.table::<u64>(shared, POSITIONS);
    if link.table::<u64>(shared, SEEN).get(&event.id).is_some() || positions.get(&event.id).is_some() {
        return;
    }
    if event.membership() == Some((&shared.names.bot(), "invite")) {
        link.expect_invitation(shared);
    }
    members::doubt_entry(shared, &link, event);
    if shared.names.is_ours(&event.sender) {
        return;
    }
    if length(shared, &link) < LENGTH_MAX {
        let position = end(shared, &link);
        link.table(shared, QUEUE).put(&ordered(position), &(event.id.clone(), event.server().to_owned()));
        link.table(shared, "counts").put(QUEUE, &(position + 1));
        positions.put(&event.id, &position);
    }
    shared.wake(Task::Link(link.id, Direction::FromMatrix));
}

/// The position of the next event that is announced.
pub(super) fn end(shared: &Shared, link: &Link) -> u64 {
    link.table(shared, "counts").get(QUEUE).unwrap_or(0)
}

pub(crate) fn length(shared: &Shared, link: &Link) -> u64 {
    let first = link.table::<Announced>(shared, QUEUE).first();
    first.map_or(0, |(key, _)| end(shared, link).saturating_sub(number_of(&key)))
}

pub(super) fn position(cx: &Context, event: &str) -> Option<u64> {
    cx.table(POSITIONS).get(event)
}

pub(super) fn first_before(cx: &Context, from: u64, end: u64) -> Option<(u64, Announced)> {
    let first = cx.table(QUEUE).from(&ordered(from), 1).pop();
    first.map(|(key, event)| (number_of(&key), event)).filter(|it| it.0 < end)
}

/// The servers of the events that have waited longest.
pub(super) fn first_servers(cx: &Context) -> impl Iterator<Item = String> {
    cx.table::<Announced>(QUEUE).from("", BATCH).into_iter().map(|(_, (_, server))| server)
}

pub(super) fn remove(cx: &Context, event: &str) {
    if let Some(position) = position(cx, event) {
        cx.table::<Announced>(QUEUE).delete(&ordered(position));
        cx.table::<u64>(POSITIONS).delete(event);
    }
}

/// Keeps a relation until its target has been handled, in the order of their arrival.
pub(super) fn hold(cx: &Context, relation: &Event, target: &str) {
    let number: u64 = cx.table("counts").get(HELD).unwrap_or(0);
    cx.table("counts").put(HELD, &(number + 1));
    let key = format!("{}/{}", ordered(digest(&[target])), ordered(number));
    cx.table(HELD).put(&key, &(relation.id.clone(), cx.unix()));
}

/// The first relation that waits for this event, with its key.
pub(crate) fn first_held(cx: &Context, target: &str) -> Option<(String, String)> {
    let target = ordered(digest(&[target]));
    let first = cx.table::<(String, u64)>(HELD).from(&target, 1).pop();
    first.filter(|it| it.0.starts_with(&target)).map(|(key, (event, _))| (key, event))
}

pub(super) fn release(cx: &Context, key: &str) {
    cx.table::<(String, u64)>(HELD).delete(key);
}

/// Drops some relations whose target has not come. Most belong to messages from before the link.
pub(super) fn drop_expired(cx: &Context) {
    for (key, (_, at)) in cx.table::<(String, u64)>(HELD).from("", BATCH) {
        if at + cx.timing.hold < cx.unix() {
            release(cx, &key);
        }
    }
}
