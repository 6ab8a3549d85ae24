//! The lists of a room's members and of a user's rooms.

use alloc::string::String;
use alloc::vec::Vec;

use crate::chat::Chat;
use crate::chat::answer::Page;
use crate::chat::ids::{Person, RoomId};
use crate::chat::rows::members::Member;
use crate::chat::tables::{self, MemberRow};
use crate::store::rows::Source;
use crate::wire::codec::Put as _;
use crate::wire::rooms::MemberItem;

/// More items than any answer holds.
const ITEMS_MAX: usize = 8192;
/// A cursor with this bit is the slot of a room. Without it, it is a slot of the table of release 2.
const BY_ROOM: u32 = 1 << 31;

/// Lists all but the guests of slow mode.
pub(crate) fn members(
    chat: &Chat,
    source: &mut Source<'_>,
    id: RoomId,
    after: &str,
    limit: u32,
    mut page: Page<'_>,
) {
    page.set_numbers([chat.census(source, id).members, 0]);
    let limit = ITEMS_MAX.min(limit as usize);
    put_members(&chat.roster(source, id, after, limit + 1, &|_, _| true), limit, chat.base(id), page);
}

/// Up to one more than `limit` of the members who do not see the room, and the number of the room's rows.
pub(crate) fn absent(
    chat: &Chat,
    source: &mut Source<'_>,
    id: RoomId,
    limit: u32,
) -> (Vec<(String, MemberRow)>, u64) {
    let rows = u64::from(chat.details(id).members.get()) + chat.disk_census(source, id).roles;
    let most = ITEMS_MAX.min(limit as usize) + 1;
    (chat.roster(source, id, "", most, &|user, role| role.is_member() && !chat.presence.sees(id, user)), rows)
}

pub(crate) fn offline(chat: &Chat, source: &mut Source<'_>, id: RoomId, limit: u32, mut page: Page<'_>) {
    let (members, rows) = absent(chat, source, id, limit);
    page.set_numbers([rows, 0]);
    put_members(&members, ITEMS_MAX.min(limit as usize), chat.base(id), page);
}

pub(crate) fn memberships(
    chat: &Chat,
    source: &mut Source<'_>,
    person: Person<'_>,
    from: u32,
    is_personal: bool,
    mut page: Page<'_>,
) {
    let rooms: Vec<(u32, RoomId, Member)> = if chat.has_rows() || from >= BY_ROOM {
        // A list that began before the upgrade starts again.
        let rooms = chat.rooms_of(source, person, RoomId(from.saturating_sub(BY_ROOM)), ITEMS_MAX + 1);
        rooms.into_iter().map(|(id, member)| (BY_ROOM + id.0, id, member)).collect()
    } else {
        let rows =
            chat.legacy.members.of_user(&chat.forest, person.tenant, person.user, from).take(ITEMS_MAX + 1);
        rows.map(|(slot, id, _)| (slot, id, chat.table_member(slot))).collect()
    };

    let own = chat.personal_rooms(source, person, RoomId(from.saturating_sub(BY_ROOM)));
    let has_room_mentions = |id: RoomId| chat.details(id).has_room_mentions();
    let is_personal =
        is_personal && (!own.is_empty() || rooms.iter().any(|(_, id, _)| has_room_mentions(*id)));
    let next = rooms.iter().find(|(_, id, member)| {
        page.count as usize == ITEMS_MAX
            || !page.put_with(|out| {
                out.put_short(tables::room_name(&chat.forest, *id).as_bytes())?;
                let state = chat.membership(*id, Some(member));
                state.encode(out)?;
                let personal = (own.binary_search(id).is_ok() || has_room_mentions(*id))
                    .then(|| chat.shown_personal(source, *id, person.user, &state));
                if is_personal { personal.unwrap_or_default().encode(out) } else { Ok(()) }
            })
    });

    let listed = rooms.iter().take(page.count as usize);
    page.set_first(listed.map(|(_, id, _)| chat.room_row(*id).epoch).max().unwrap_or(0));
    page.set_numbers([next.map_or(0, |(cursor, ..)| (*cursor).into()), chat.counts(source, person).version]);
    page.finish_both(next.is_some(), is_personal);
}

fn put_members(members: &[(String, MemberRow)], limit: usize, base: u64, mut page: Page<'_>) {
    let written = members.iter().take(limit).take_while(|(user, row)| {
        let read = if row.role().is_member() { row.read.get().saturating_sub(base) } else { 0 };
        page.put_with(|out| {
            MemberItem { user, role: row.role(), muted_until: row.shown_mute(), read }.encode(out)
        })
    });
    let more = written.count() < members.len();
    page.finish(more);
}
