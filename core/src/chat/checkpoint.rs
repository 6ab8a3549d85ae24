//! Restoration of the in-memory chat state from a checkpoint's table rows.
//!
//! Invariant: rows that do not form a valid state are rejected. They come from a disk or a peer, so every count
//! is checked against the limits, and every reference against its target, before use.
//!
//! Restoring writes no rows: the next checkpoint must not depend on how often a replica restarted.

use super::Chat;
use super::managed::{self, lane, number, rows};
use super::names::{is_room_id, is_room_name};
use super::tables;
use crate::shard::limits::Limits;
use crate::store::history::record::SEQ_MAX;
use crate::store::sector::is_zero;
use crate::wire::codec::Malformed;
use crate::wire::entry::Digest;

/// Rebuilds the in-memory tables of an otherwise empty `Chat` from its forest.
pub(super) fn restore(chat: &mut Chat) -> Result<(), Malformed> {
    reindex(chat)?;
    check_history(chat)?;
    require(claimed(chat)? <= chat.forest.alive_at_most())
}

/// The part of [`restore`] that does not look at history, and so also works between checkpoints.
pub(super) fn reindex(chat: &mut Chat) -> Result<(), Malformed> {
    let counters = tables::counters(&chat.forest)?;
    chat.forest.hurry_until(counters.hurry);
    chat.date_keys();
    chat.release = counters.release;
    chat.dedup.restore_horizon(counters.horizon);
    (chat.retention.clock, chat.retention.hand) = (counters.clock, counters.hand);
    restore_rooms(chat)?;
    restore_retention(chat)?;
    restore_presence(chat)?;
    managed::restore(chat)?;
    restore_keys(chat)?;
    restore_threads(chat)
}

/// Checks that history holds the messages of each room and the replies of each thread.
fn check_history(chat: &Chat) -> Result<(), Malformed> {
    let (forest, oldest) = (&chat.forest, chat.forest.oldest());
    for id in 0..chat.rooms.len() {
        // History must reach back to the anchor at the cut, or to the first message.
        let room = number(forest, id);
        require(
            tables::room(forest, id).head == 0 || oldest[room as usize] <= (forest.first(room) - 1).max(1),
        )?;
    }
    for slot in 0..chat.limits.threads {
        let lane = lane(forest, slot);
        let (first, oldest) = (forest.first(lane), oldest[lane as usize]);
        require(first == 1 || oldest < first)?;
        require(tables::thread(forest, slot)?.is_none() || oldest <= first)?;
    }
    Ok(())
}

/// The number of history records that the room and thread rows imply. Each row has already been validated. No
/// index records where a room ends, so only this sum reveals a head that is too high.
fn claimed(chat: &Chat) -> Result<u64, Malformed> {
    // Includes the anchor record at the cut.
    let up_to = |last: u64, room: u32| last + 2 - chat.forest.first(room).max(2);
    let rooms =
        (0..chat.rooms.len()).map(|id| up_to(tables::room(&chat.forest, id).head, number(&chat.forest, id)));
    let mut sum = rooms.fold(0, u64::saturating_add);
    for slot in 0..chat.limits.threads {
        let Some(thread) = tables::thread(&chat.forest, slot)? else { continue };
        sum = sum.saturating_add(up_to(thread.base.get() + thread.count.get(), lane(&chat.forest, slot)));
    }
    Ok(sum)
}

/// Checks that the slots in use are contiguous.
fn restore_rooms(chat: &mut Chat) -> Result<(), Malformed> {
    for id in 0..chat.limits.rooms {
        let first = chat.forest.first(number(&chat.forest, id));
        let Some((room, name)) = tables::checked_room(&chat.forest, id)? else {
            require(first == 1)?;
            continue;
        };
        require(id == chat.rooms.len() && room.head < SEQ_MAX && first <= room.head + 1)?;
        require(room.head > 0 || room.chain == Digest::ZERO)?;
        let details = rows::details(&chat.forest, id);
        require(id < chat.formatted.rooms || details.has(rows::RENAMED))?;
        if details.has(rows::DELETED) {
            chat.rooms.restore(None);
            continue;
        }
        require(if chat.is_managed() { is_room_id(name) } else { is_room_name(name) })?;
        require(chat.rooms.find(&chat.forest, room.tenant, name).is_none())?;
        chat.rooms.restore(Some((room.tenant, name)));
    }
    require(tables::is_blank_behind_names(&chat.forest, chat.rooms.len().min(chat.formatted.rooms)))
}

/// Restores retention rules and marks. Only existing rooms may have them.
fn restore_retention(chat: &mut Chat) -> Result<(), Malformed> {
    let Limits { tenants, marks, .. } = chat.limits;
    for id in 0..chat.rooms.len() {
        chat.restore_retention(id)?;
    }
    let rows = chat.forest.used_slots(tables::RETENTION).filter(|_| marks > 0);
    for id in rows.filter(|id| *id >= chat.rooms.len()) {
        require(is_zero(chat.forest.slot(tables::RETENTION, id)))?;
    }
    for slot in 0..tenants {
        let Some((tenant, policy)) = tables::tenant(&chat.forest, slot)? else { continue };
        // Tenant rows are contiguous.
        require(slot as usize == chat.retention.tenants.len())?;
        require(chat.retention.restore_tenant(tenant, policy))?;
    }
    Ok(())
}

/// Key rows are contiguous too: slots are filled in order and then reused, never freed.
fn restore_keys(chat: &mut Chat) -> Result<(), Malformed> {
    for slot in chat.forest.used_slots(tables::AUTHORS) {
        if let Some(author) = tables::author(&chat.forest, slot)? {
            require(chat.dedup.restore_author(slot, author.tenant, author.name, author.horizon))?;
        }
    }
    for slot in chat.forest.used_slots(tables::KEYS) {
        let Some(used) = tables::used(&chat.forest, slot)? else { continue };
        require(slot == chat.dedup.len() && used.room.get() < chat.rooms.len())?;
        require((1..=tables::room(&chat.forest, used.room.get()).head).contains(&used.seq.get()))?;
        require(chat.dedup.restore_used(used, rows::base(&chat.forest, used.room.get())))?;
    }
    require(chat.dedup.finish_restore())
}

fn restore_presence(chat: &mut Chat) -> Result<(), Malformed> {
    for slot in chat.forest.used_slots(tables::PEOPLE) {
        if let Some(person) = tables::person(&chat.forest, slot)? {
            require(
                person.room < chat.rooms.len()
                    && !rows::details(&chat.forest, person.room).has(rows::DELETED),
            )?;
            require(chat.presence.restore_person(slot, person.room, person.name))?;
        }
    }
    for slot in chat.forest.used_slots(tables::STAYS) {
        if let Some((person, session)) = tables::stay(&chat.forest, slot)? {
            require(chat.presence.restore_stay(slot, person, session))?;
        }
    }
    require(chat.presence.is_restored())
}

fn restore_threads(chat: &mut Chat) -> Result<(), Malformed> {
    let limit = chat.limits.threads;
    for slot in 0..limit {
        let first = chat.forest.first(lane(&chat.forest, slot));
        require(first < SEQ_MAX)?;
        let Some(thread) = tables::thread(&chat.forest, slot)? else { continue };
        require(thread.room.get() < chat.rooms.len())?;
        require(thread.is_possible(tables::room(&chat.forest, thread.room.get()).head))?;
        let last = thread.base.get() + thread.count.get();
        require((thread.base.get() + 1..=last).contains(&first))?;
        require(chat.threads.restore(slot, thread.room.get(), thread.parent.get(), &chat.forest))?;
        super::threads::count(&chat.forest, &mut chat.managed.usage, &thread, 1);
    }
    require(limit == 0 || tables::hand(&chat.forest, limit)? < limit)
}

pub(super) fn require(holds: bool) -> Result<(), Malformed> {
    if holds { Ok(()) } else { Err(Malformed) }
}
