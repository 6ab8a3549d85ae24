//! The `matrix-orders` checker (I136): the bridge redacts an event only on an order.

use std::collections::BTreeMap;

use io_sim::application::number;
use serde_json::Value;

use super::{End, Verdict, require};
use crate::homeserver::rooms::{EPOCH_MS, Event, MESSAGE, REACTION};
use crate::host::names;
use crate::ledger::LOBBY;
use crate::obstacles::DELETED_USER;
use crate::scenario::LinkState;

const NAME: &str = "matrix-orders";

fn is_of_bridge(user: &str) -> bool {
    user == names().bot() || user.starts_with("@_tc_")
}

/// Returns the number of redactions for each kind of order.
pub(super) fn check(end: &End<'_>) -> Verdict<BTreeMap<&'static str, u64>> {
    let mut counts = BTreeMap::new();
    for event in end.run.homeserver.rooms.events.iter().filter(|it| [MESSAGE, REACTION].contains(&it.kind)) {
        if event.redacted_by.as_deref().is_some_and(is_of_bridge) {
            let order = order_for(end, event);
            require(NAME, order.is_some(), || format!("the bridge has redacted {event:?} without an order"))?;
            *counts.entry(order.unwrap_or_default()).or_default() += 1;
        }
    }
    Ok(counts)
}

fn order_for(end: &End<'_>, event: &Event) -> Option<&'static str> {
    let run = end.run;
    let room = run.matrix_rooms.iter().position(|it| it.contains(&event.room))?;
    let target = event.relation("m.replace").or(event.relation("m.annotation"));
    let parents = target.map(|it| run.host.entries_of(it)).unwrap_or_default();
    let own = run.host.entries_of(&event.id);
    let mut entries = own.iter().chain(&parents).copied();

    let is_copy = is_of_bridge(&event.sender);
    let redacts_expired = run.ledger.obstacles.redacts_expired == Some(room);
    let mut all_events = run.homeserver.rooms.events.iter().chain(&run.homeserver.lost);
    let concerns_deleted_user =
        is_of_deleted_user(event) || all_events.any(|it| target == Some(&it.id) && is_of_deleted_user(it));

    if entries.clone().any(|seq| end.was_erased(room, seq))
        || end.has_lost_redaction(event)
        || follows_removed_message(end, room, event)
        || (run.ledger.obstacles.deletes_user && concerns_deleted_user)
        || run.ledger.obstacles.deleted_matrix_user == Some(&event.sender)
        || (event.kind == REACTION && parents.iter().any(|it| was_withdrawn(end, room, *it, event)))
        || (run.links[room] == LinkState::Deleted && (is_copy || !run.adopts))
    {
        Some("redactions after an erasure")
    } else if redacts_expired && entries.any(|seq| seq < run.ledger.writes.first[room]) {
        Some("redactions after expiry")
    } else if is_copy {
        (own.is_empty() || has_twin(end, event)).then_some("redactions of leftovers")
    } else {
        was_breach(end, room, event).then_some("redactions after a breach")
    }
}

/// A message that is removed in Matrix takes its edits with it, and its reactions in a room that the bridge has created.
/// That holds also if it never had an entry, which a rebuild cannot tell.
fn follows_removed_message(end: &End<'_>, room: usize, event: &Event) -> bool {
    let is_created = !(room == LOBBY && end.run.adopts);
    let target = event.relation("m.replace").or(event.relation("m.annotation").filter(|_| is_created));
    let mut events = end.run.homeserver.rooms.events.iter().chain(&end.run.homeserver.lost);
    events.any(|it| target == Some(&it.id) && it.redacted_by.is_some())
}

pub(super) fn is_of_deleted_user(event: &Event) -> bool {
    // The further files of a message have no text that names the author.
    let names_user = event.content["tigerchat.entry"]["author"] == DELETED_USER
        || event.content.to_string().contains(&format!("<{DELETED_USER}>"));
    let is_by_bot = event.sender == names().bot() && names_user;
    is_by_bot || names().ghost(DELETED_USER).as_ref() == Some(&event.sender)
}

/// Whether another event of the bridge has stood for the same entry and file. A rebuild keeps only one of them.
fn has_twin(end: &End<'_>, event: &Event) -> bool {
    let place = |it: &Event| ["seq", "file"].map(|name| it.content["tigerchat.entry"][name].clone());
    let mut others =
        end.run.homeserver.rooms.events.iter().filter(|it| it.id != event.id && is_of_bridge(&it.sender));
    others.any(|it| {
        it.time == event.time && place(it) == place(event) && !end.run.host.entries_of(&it.id).is_empty()
    })
}

/// Whether its sender has taken a reaction to this message back, or one of their entries for it was erased.
fn was_withdrawn(end: &End<'_>, room: usize, message: u64, reaction: &Event) -> bool {
    let is_sender =
        |user: &str| user == reaction.sender || names().ghost(user).as_ref() == Some(&reaction.sender);
    let is_sibling = |entry: &Value| {
        entry["kind"] == 4
            && number(&entry["parent"]) == message
            && entry["author"].as_str().is_some_and(is_sender)
    };

    end.run.ledger.writes.of_room(room).any(|write| {
        let erases_sibling =
            write.is_erasure && end.run.backend.logs[room].get(&write.target).is_some_and(is_sibling);
        erases_sibling || (write.target == message && write.withdrawn_by.as_deref().is_some_and(is_sender))
    })
}

fn was_breach(end: &End<'_>, room: usize, event: &Event) -> bool {
    let rooms = &end.run.homeserver.rooms;
    let written = |it: &Event| it.time.unwrap_or(EPOCH_MS + it.stored_at);
    let follows_closely = |it: &Event| {
        it.sender == event.sender
            && it.id != event.id
            && it.kind == MESSAGE
            && written(it).abs_diff(written(event)) < 1_000
    };
    let original = event.relation("m.replace").and_then(|it| rooms.find(it));
    // The rules of a lost history cannot be read any more.
    let is_before_fork = end.run.ledger.writes.forked_at.last().is_some_and(|it| event.stored_at <= *it);

    end.refusals(event).any(|refusal| match &*refusal.name {
        "slow_mode" => rooms.of(&event.room).chain(&end.run.homeserver.lost).any(follows_closely),
        "forbidden" | "not_member" | "banned" | "muted" => {
            is_before_fork
                || original.is_some_and(|it| it.sender != event.sender)
                || !could_write(end, room, &event.sender, written(event))
        }
        _ => false,
    })
}

/// Whether the room's log shows that the user could write at this time, in Unix milliseconds.
fn could_write(end: &End<'_>, room: usize, user: &str, time: u64) -> bool {
    let mut has_role = room == LOBBY;
    let mut is_muted = false;
    for (expected, (seq, entry)) in (1..).zip(&end.run.backend.logs[room]) {
        let body = &entry["body"];
        if *seq != expected || (entry["kind"] == 5 && body.is_null()) {
            return false;
        }
        if number(&entry["time"]) / 1_000_000 >= time {
            break;
        }

        has_role |= *seq == 1 && body["members"].to_string().contains(user);
        if entry["kind"] == 5 && body["user"] == user {
            // A reader who leaves an open room and joins it again is still a reader.
            let is_granted =
                |role| matches!(role, "member" | "moderator") && (has_role || entry["author"] != user);
            has_role = body["role"].as_str().map_or(has_role, is_granted);
            is_muted = body.get("muted").map_or(is_muted, |it| *it != false);
        }
    }
    has_role && !is_muted
}
