//! Restoration of the in-memory chat state from a checkpoint's table rows.
//!
//! Invariant: rows that do not form a valid state are rejected. They come from a disk or a peer, so every count
//! is checked against the limits, and every reference against its target, before use.
//!
//! Restoring writes no rows: the next checkpoint must not depend on how often a replica restarted.

use zerocopy::IntoBytes as _;

use super::ids::RoomId;
use super::names::is_stored_name;
use super::rows::notes::ErasingNote;
use super::rows::packed::Packed as _;
use super::rows::{Note, message_of};
use super::tables::{
    self, AnnotationRow, AuthorRow, Counters, Details, GlobalRow, KeyRow, MemberRow, Origin, PersonRow,
    RevocationRow, Row as _, SettingsRow, StayRow, Table, TenantRow, ThreadRow, lane, number, require,
};
use super::{Chat, is_room_id, is_room_name, legacy};
use crate::store::history::record::SEQ_MAX;
use crate::types::TenantId;
use crate::wire::codec::Malformed;
use crate::wire::entry::Digest;
use crate::wire::rooms::{Role, RoomKind};
use crate::wire::rules::Rules;

/// Rebuilds the in-memory tables of an otherwise empty `Chat` from its forest.
pub(super) fn restore(chat: &mut Chat) -> Result<(), Malformed> {
    reindex(chat)?;
    restore_rows(chat)?;
    check_history(chat)?;
    require(implied_records(chat) <= chat.forest.alive_at_most())
}

/// The part of [`restore`] that does not look at history, and so also works between checkpoints.
pub(super) fn reindex(chat: &mut Chat) -> Result<(), Malformed> {
    assert!(chat.forest.residency().evicted() == 0, "empty indexes are filled from all rooms");
    reindex_resident(chat, &[])
}

/// Like [`reindex`], but the index of names, the quotas and the sums of bytes already count the evicted rows. `key_tags`
/// has, by slot, the tags of the keys that would need an evicted name.
pub(super) fn reindex_resident(chat: &mut Chat, key_tags: &[u32]) -> Result<(), Malformed> {
    let counters = *Counters::at(&chat.forest, 0);
    require(counters.frozen_until() == 0 || Rules::of(counters.release()).time_resets)?;
    chat.forest.hurry_until(counters.hurry.get());
    chat.date_keys();
    chat.release = counters.release();
    chat.forest.allows_sector_maps = Rules::of(chat.release).sector_maps;
    chat.dedup.restore_horizon(counters.horizon.get());
    chat.retention.clock = counters.clock.get();
    chat.retention.hand = counters.hand.get();

    restore_rooms(chat)?;
    restore_retention(chat)?;
    restore_presence(chat)?;

    if chat.is_extended() {
        restore_extended(chat)?;
    }

    restore_long_names(chat)?;
    chat.changes.restore(&chat.forest, chat.rooms.len())?;
    restore_usage(chat);

    chat.stored.add_resident_rows(&chat.forest, chat.rooms.len())?;
    restore_keys(chat, key_tags)?;
    restore_threads(chat)
}

/// Tells the forest which rooms have ended, and checks the notes of tasks.
fn restore_rows(chat: &mut Chat) -> Result<(), Malformed> {
    for id in chat.rooms.ids() {
        if let (room, base @ 1..) = (number(&chat.forest, id), chat.base(id)) {
            chat.forest.rows.end_room(room, base);
        }
    }

    for (key, value) in chat.forest.rows.notes(&[Note::Erasing as u8]) {
        let id = message_of(&key[1..]).room;
        let end = ErasingNote::unpack(value).end;
        require(chat.rooms.has_slot(id) && end <= chat.next_entry(id).position)?;
    }

    // The op that begins the author index also enables rows.
    require(chat.has_rows() || !chat.rules().indexes_authors)?;
    require(chat.indexing().end.0 <= chat.rooms.len())?;

    chat.defer_erasures();
    chat.load_fence();
    require(chat.clock_lead() <= i64::MAX as u64 && (!chat.has_rows() || chat.rules().rows))
}

/// Checks that history holds the messages of each room and the replies of each thread.
fn check_history(chat: &Chat) -> Result<(), Malformed> {
    let forest = &chat.forest;
    let oldest = chat.forest.oldest();
    for id in chat.rooms.ids() {
        // History must reach back to the anchor at the cut, or to the first message.
        let room = number(forest, id);
        require(chat.room_row(id).head == 0 || oldest[room as usize] <= (forest.first(room) - 1).max(1))?;
    }

    for slot in 0..chat.limits.threads {
        let lane = lane(forest, slot);
        let first = forest.first(lane);
        let oldest = oldest[lane as usize];
        require(first == 1 || oldest < first)?;
        require(ThreadRow::get(forest, slot).is_none() || oldest <= first)?;
    }
    Ok(())
}

/// The number of history records that the room and thread rows imply. Each row has already been validated. No
/// index records where a room ends, so only this sum reveals a head that is too high.
fn implied_records(chat: &Chat) -> u64 {
    // Includes the anchor record at the cut.
    let up_to = |last: u64, room: u32| last + 2 - chat.forest.first(room).max(2);
    let rooms = chat.rooms.ids().map(|id| up_to(chat.room_row(id).head, number(&chat.forest, id)));
    let mut sum = rooms.fold(0, u64::saturating_add);

    for slot in 0..chat.limits.threads {
        let Some(thread) = ThreadRow::get(&chat.forest, slot) else { continue };
        sum = sum.saturating_add(up_to(thread.base.get() + thread.count.get(), lane(&chat.forest, slot)));
    }
    sum
}

/// Checks that the slots in use are contiguous.
fn restore_rooms(chat: &mut Chat) -> Result<(), Malformed> {
    for id in (0..chat.limits.rooms).map(RoomId) {
        // Only an existing room has an origin.
        if chat.forest.is_evicted(Origin::TABLE, id.0) {
            require(id.0 == chat.rooms.len() && !chat.details(id).has(tables::DELETED))?;
            chat.rooms.restore_evicted();
            continue;
        }

        let first = chat.forest.first(number(&chat.forest, id));
        let Some((room, name)) = tables::checked_room(&chat.forest, id)? else {
            require(first == 1)?;
            continue;
        };

        require(id.0 == chat.rooms.len() && room.head < SEQ_MAX && first <= room.head + 1)?;
        require(room.head > 0 || room.chain == Digest::ZERO)?;

        let details = chat.details(id);
        require(id.0 < chat.formatted.rooms || details.has(tables::RENAMED))?;
        if details.has(tables::DELETED) {
            chat.rooms.restore(None);
            continue;
        }

        require(if chat.is_extended() { is_room_id(name) } else { is_room_name(name) })?;
        // The search could meet an evicted name with the same hash.
        require(
            chat.forest.residency().evicted() > 0
                || chat.rooms.find(&chat.forest, room.tenant, name).is_none(),
        )?;
        chat.rooms.restore(Some((room.tenant, name)));
    }

    require(tables::is_blank_behind_names(&chat.forest, chat.rooms.len().min(chat.formatted.rooms)))
}

/// Restores retention rules and marks. Only existing rooms may have them.
fn restore_retention(chat: &mut Chat) -> Result<(), Malformed> {
    for id in chat.rooms.ids() {
        chat.restore_retention(id)?;
    }
    let rows = chat.forest.used_slots(tables::RETENTION).filter(|_| chat.limits.marks > 0);
    for slot in rows.filter(|slot| *slot >= chat.rooms.len()) {
        require(tables::marks(&chat.forest, RoomId(slot)).is_blank())?;
    }
    require(TenantRow::all(&chat.forest).all(|(slot, row)| chat.retention.restore_tenant(slot, row)))
}

/// Key rows are contiguous too: slots are filled in order and then reused, never freed.
fn restore_keys(chat: &mut Chat, key_tags: &[u32]) -> Result<(), Malformed> {
    require(AuthorRow::all(&chat.forest).all(|(slot, row)| chat.dedup.restore_author(slot, row)))?;
    for (slot, &used) in KeyRow::all(&chat.forest) {
        let flags = if chat.rules().keys_outlive_rooms { tables::KEY_FLAGS } else { 0 };
        require(slot == chat.dedup.len() && used.flags & !flags == 0)?;
        require(used.flags == 0 || used.has(tables::NAMED))?;
        let id = (!used.has(tables::FINAL)).then(|| RoomId(used.room.get()));
        if let Some(id) = id {
            let least = u64::from(!used.has(tables::NO_ENTRY));
            require(chat.rooms.has_slot(id) && (least..=chat.room_row(id).head).contains(&used.seq.get()))?;
        }
        let name = id.map_or(Some(""), |id| tables::resident_name(&chat.forest, id));
        let tag = if used.has(tables::NAMED) {
            used.tag.get()
        } else {
            name.map_or_else(|| key_tags[slot as usize], tables::name_tag)
        };
        require(chat.dedup.restore_used(&chat.forest, used, tag, id.map(|id| chat.key_scope(id))))?;
    }

    require(chat.dedup.finish_restore(&chat.forest))
}

fn restore_presence(chat: &mut Chat) -> Result<(), Malformed> {
    for (slot, row) in PersonRow::all(&chat.forest) {
        room_of_row(chat, RoomId(row.room.get()))?;
        require(chat.presence.restore_person(slot, row))?;
    }
    require(StayRow::all(&chat.forest).all(|(slot, row)| chat.presence.restore_stay(slot, row)))?;
    require(chat.presence.is_restored())
}

fn restore_threads(chat: &mut Chat) -> Result<(), Malformed> {
    let limit = chat.limits.threads;
    for slot in 0..limit {
        let first = chat.forest.first(lane(&chat.forest, slot));
        require(first < SEQ_MAX)?;
        let Some(thread) = ThreadRow::get(&chat.forest, slot) else { continue };
        let id = RoomId(thread.room.get());
        require(chat.rooms.has_slot(id))?;
        require(thread.is_possible(chat.room_row(id).head))?;
        let last = thread.base.get() + thread.count.get();
        require((thread.base.get() + 1..=last).contains(&first))?;
        require(chat.legacy.threads.restore(slot, id, thread.parent.get(), &chat.forest))?;
        thread.count_usage(&chat.forest, &mut chat.quotas, 1);
    }

    require(limit == 0 || legacy::hand(&chat.forest, limit)? < limit)
}

fn restore_extended(chat: &mut Chat) -> Result<(), Malformed> {
    require(chat.rules().rooms)?;
    check_rooms(chat)?;
    restore_settings(chat)?;
    restore_members(chat)?;
    restore_annotations(chat)?;

    for (slot, row) in RevocationRow::all(&chat.forest) {
        require(row.user.is_valid() && chat.revocations.restore(slot, row))?;
        chat.quotas.add(Table::Revocations, TenantId(row.tenant.get()), "", 1);
    }
    Ok(())
}

fn restore_long_names(chat: &mut Chat) -> Result<(), Malformed> {
    let members = chat.legacy.members.slots.iter().map(|slot| MemberRow::at(&chat.forest, slot).user.bytes());
    let present = chat.rooms.iter().flat_map(|id| chat.presence.in_room(id)).map(str::as_bytes);
    require(chat.long_names.restore(&chat.forest, members.chain(present)))
}

fn restore_usage(chat: &mut Chat) {
    for id in chat.rooms.iter() {
        let tenant = chat.room_row(id).tenant;
        let usage = &mut chat.quotas;
        usage.add_resident_room(&chat.forest, id, 1);
        chat.presence.in_room(id).for_each(|user| usage.add(Table::Present, tenant, user, 1));
    }
}

/// Checks that the room which a row names exists.
fn room_of_row(chat: &Chat, id: RoomId) -> Result<RoomId, Malformed> {
    require(chat.rooms.has_slot(id) && !chat.details(id).has(tables::DELETED)).map(|()| id)
}

fn check_rooms(chat: &Chat) -> Result<(), Malformed> {
    for (id, details) in Details::resident_copies(&chat.forest) {
        require(chat.rooms.has_slot(id) && (chat.has_rows() || details.flags < tables::HAS_MEMBER_ROWS))?;
        RoomKind::from_code(details.created_kind() & !tables::ENCRYPTED)?;
        require(chat.has_rows() || !(details.is_encrypted() || details.has_texts_on_disk()))?;
        let head = chat.room_row(id).head;
        let base = details.base.get();
        require(base < chat.forest.first(number(&chat.forest, id)) && details.others.get() <= head - base)?;
        require(details.last_message.get().max(details.last_erasure.get()) <= head)?;
        require(!details.has(tables::DELETED) || details.as_bytes() == Details::deleted(head).as_bytes())?;
        let slot = details.settings_slot();
        require(slot.is_none_or(|slot| slot < chat.forest.slots(SettingsRow::TABLE)))?;
        let resident = slot.filter(|slot| !chat.forest.is_evicted(SettingsRow::TABLE, *slot));
        require(resident.is_none_or(|slot| SettingsRow::copy_of(&chat.forest, slot).room.id() == id))?;
        require(slot.is_some() || !details.has(tables::BY_BYTES))?;
    }

    if chat.forest.slots(GlobalRow::TABLE) > 0 {
        for id in GlobalRow::resident_slots(&chat.forest).map(RoomId) {
            let Some(row) = GlobalRow::get(&chat.forest, id) else { continue };
            let head = chat.room_row(room_of_row(chat, id)?).head;
            require(chat.has_rows() && row.room != 0 && row.roles.is_valid() && row.wanted_cut <= head)?;
            let mut peers =
                row.confirmed.iter().enumerate().filter(|(at, _)| *at != usize::from(row.roles.own));
            require(peers.all(|(_, seq)| *seq <= head - chat.base(id)))?;
        }
    }

    for (id, origin) in Origin::resident_copies(&chat.forest) {
        room_of_row(chat, id)?;
        require(origin.name.is_valid() && !origin.name.bytes().contains(&0) && origin.creator.is_valid())?;
    }
    Ok(())
}

fn restore_settings(chat: &mut Chat) -> Result<(), Malformed> {
    // An evicted row is in use, and has no texts to move.
    for slot in chat.forest.used_slots(SettingsRow::TABLE) {
        if chat.forest.is_evicted(SettingsRow::TABLE, slot) {
            require(chat.settings.take_at(slot))?;
        }
    }

    for (slot, row) in SettingsRow::resident_copies(&chat.forest) {
        let id = room_of_row(chat, row.room.id())?;
        require(chat.details(id).settings_slot() == Some(slot))?;
        require(row.chunks.iter().all(|chunk| chunk.from.get() <= chat.room_row(id).head))?;
        require(row.title.is_valid() && row.meta.is_valid() && chat.settings.take_at(slot))?;

        if row.is_movable(&chat.forest) {
            chat.unmoved_texts.insert(id.0);
        }
    }
    Ok(())
}

fn restore_members(chat: &mut Chat) -> Result<(), Malformed> {
    let flags = if chat.rules().readers_stay_readers { tables::MEMBER_FLAGS } else { 0 };
    for (slot, row) in MemberRow::all(&chat.forest) {
        let id = room_of_row(chat, row.room.id())?;
        let role = Role::from_code(row.role & !flags)?;
        let room = chat.room_row(id);
        let base = chat.base(id);
        require(!role.is_member() || (base..=room.head).contains(&row.read.get()))?;
        require(row.seen.get().max(row.own.get()) <= chat.ordinal(id) && row.last_own.get() <= room.head)?;
        require(row.user.is_valid() && is_stored_name(row.user.get()))?;
        require(chat.legacy.members.restore(&chat.forest, slot, id, row.user.get()))?;

        chat.quotas.add(Table::Members, room.tenant, tables::creator(&chat.forest, id).get(), 1);
    }

    let count = |id| chat.legacy.members.in_room(id, 0).count();
    require(chat.rooms.ids().all(|id| count(id) == chat.details(id).members.get() as usize))
}

fn restore_annotations(chat: &mut Chat) -> Result<(), Malformed> {
    for (slot, row) in AnnotationRow::all(&chat.forest) {
        let id = room_of_row(chat, row.room.id())?;
        let room = chat.room_row(id);
        let message = row.message.get();
        require((chat.base(id) + 1..=room.head).contains(&message))?;
        let is_possible = match row.edit.get() {
            0 => row.detail.is_valid(),
            edit => (message + 1..=room.head).contains(&edit) && row.detail.bytes().len() == 16,
        };
        require(is_possible && row.user.is_valid() && is_stored_name(row.user.get()))?;
        require(chat.legacy.annotations.restore(slot, row))?;
        chat.quotas.add(Table::Annotations, room.tenant, row.user.get(), 1);
    }

    Ok(())
}
