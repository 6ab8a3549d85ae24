//! Validation and indexing of the rows of release 2, after the rooms have been restored.

use zerocopy::{FromZeros as _, IntoBytes as _};

use super::rows::{self, Annotation, Details, Member, Origin, Revocation, Row as _, Settings};
use super::{Table, capacity};
use crate::chat::checkpoint::require;
use crate::chat::rooms::RoomId;
use crate::chat::{Chat, Limits, is_user_name, tables};
use crate::store::forest::Forest;
use crate::types::TenantId;
use crate::wire::codec::Malformed;
use crate::wire::rooms::{ROOMS_RELEASE, Role, RoomKind};

impl Chat {
    /// Checks that the forest has the tables that its sizes imply. Call before any row is read.
    pub(in crate::chat) fn check_tables(formatted: Limits, forest: &Forest) -> bool {
        if forest.tables().count() == forest.shape().tables.len() {
            return forest.steps().next().is_none() && forest.rooms() == forest.shape().rooms;
        }
        let sizes = capacity::capacity(forest);
        let expected = capacity::shapes(formatted, forest, sizes, forest.slots(rows::SETTINGS));
        let has_sizes = sizes.to_array().into_iter().all(|size| size <= 1 << 24);
        has_sizes && forest.tables().eq(expected) && forest.rooms() == sizes.rooms + sizes.threads
    }

    /// The room of a row, which stores it plus one.
    fn room_of_row(&self, stored: u32) -> Result<RoomId, Malformed> {
        let exists =
            |id: &u32| *id < self.rooms.len() && !rows::details(&self.forest, *id).has(rows::DELETED);
        stored.checked_sub(1).filter(exists).ok_or(Malformed)
    }
}

pub(in crate::chat) fn restore(chat: &mut Chat) -> Result<(), Malformed> {
    if chat.is_managed() {
        require(chat.release >= ROOMS_RELEASE)?;
        check_rooms(chat)?;
        restore_settings(chat)?;
        restore_members(chat)?;
        restore_annotations(chat)?;
        for (slot, row) in Revocation::all(&chat.forest) {
            require(row.user.is_valid() && chat.managed.revocations.restore(slot, row))?;
            chat.managed.usage.add(Table::Revocations, TenantId(row.tenant.get()), "", 1);
        }
    }
    for id in (0..chat.rooms.len()).filter(|id| !rows::details(&chat.forest, *id).has(rows::DELETED)) {
        let (tenant, usage) = (tables::room(&chat.forest, id).tenant, &mut chat.managed.usage);
        usage.add(Table::Rooms, tenant, rows::creator(&chat.forest, id).get(), 1);
        usage.add(Table::Present, tenant, "", chat.presence.in_room(id).count() as i32);
    }
    Ok(())
}

fn check_rooms(chat: &Chat) -> Result<(), Malformed> {
    for (id, details) in Details::all(&chat.forest) {
        require(id < chat.rooms.len() && details.flags <= rows::ALL_FLAGS)?;
        RoomKind::from_code(details.kind)?;
        let (head, base) = (tables::room(&chat.forest, id).head, details.base.get());
        require(
            base < chat.forest.first(super::number(&chat.forest, id)) && details.others.get() <= head - base,
        )?;
        require(details.last_message.get().max(details.last_erasure.get()) <= head)?;
        let flags = rows::DELETED | rows::RENAMED;
        let deleted = Details { flags, base: head.into(), ..Details::new_zeroed() };
        require(!details.has(rows::DELETED) || details.as_bytes() == deleted.as_bytes())?;
        let slot = details.settings.get().checked_sub(1);
        require(slot.is_none_or(|slot| slot < chat.forest.slots(rows::SETTINGS)))?;
        require(slot.is_none_or(|slot| Settings::at(&chat.forest, slot).room.get() == id + 1))?;
        require(slot.is_some() || !details.has(rows::BY_BYTES))?;
    }
    for (id, origin) in Origin::all(&chat.forest) {
        chat.room_of_row(id + 1)?;
        require(origin.name.is_valid() && origin.creator.is_valid())?;
    }
    Ok(())
}

fn restore_settings(chat: &mut Chat) -> Result<(), Malformed> {
    for (slot, row) in Settings::all(&chat.forest) {
        let id = chat.room_of_row(row.room.get())?;
        require(rows::details(&chat.forest, id).settings.get() == slot + 1)?;
        require(row.chunks.iter().all(|chunk| chunk.from.get() <= tables::room(&chat.forest, id).head))?;
        require(row.title.is_valid() && row.meta.is_valid() && chat.managed.settings.take_at(slot))?;
    }
    Ok(())
}

fn restore_members(chat: &mut Chat) -> Result<(), Malformed> {
    for (slot, row) in Member::all(&chat.forest) {
        let (id, role) = (chat.room_of_row(row.room.get())?, Role::from_code(row.role)?);
        let (room, base) = (tables::room(&chat.forest, id), rows::base(&chat.forest, id));
        require(!role.is_member() || (base..=room.head).contains(&row.read.get()))?;
        require(row.seen.get().max(row.own.get()) <= chat.ordinal(id) && row.last_own.get() <= room.head)?;
        require(row.user.is_valid() && is_user_name(row.user.get()))?;
        require(chat.managed.members.restore(&chat.forest, slot, id, row.user.get()))?;
        chat.managed.usage.add(Table::Members, room.tenant, rows::creator(&chat.forest, id).get(), 1);
    }
    let count = |id| chat.managed.members.in_room(id, 0).count();
    require(
        (0..chat.rooms.len()).all(|id| count(id) == rows::details(&chat.forest, id).members.get() as usize),
    )
}

fn restore_annotations(chat: &mut Chat) -> Result<(), Malformed> {
    for (slot, row) in Annotation::all(&chat.forest) {
        let id = chat.room_of_row(row.room.get())?;
        let (room, message) = (tables::room(&chat.forest, id), row.message.get());
        require((rows::base(&chat.forest, id) + 1..=room.head).contains(&message))?;
        let is_possible = match row.edit.get() {
            0 => row.detail.is_valid(),
            edit => (message + 1..=room.head).contains(&edit) && row.detail.bytes().len() == 16,
        };
        require(is_possible && row.user.is_valid() && is_user_name(row.user.get()))?;
        require(chat.managed.annotations.restore(slot, row))?;
        chat.managed.usage.add(Table::Annotations, room.tenant, row.user.get(), 1);
    }
    Ok(())
}
