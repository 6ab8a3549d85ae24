//! The lists of a room's members and of a user's rooms.

use alloc::vec::Vec;

use crate::chat::Chat;
use crate::chat::answer::Page;
use crate::chat::tables::{self, MemberRow, RoomId, Row as _};
use crate::types::TenantId;
use crate::wire::codec::Put as _;
use crate::wire::rooms::{MemberItem, Role};

/// Lists all but the guests of slow mode. It sorts only the names of one page.
pub(crate) fn members(chat: &Chat, id: RoomId, (after, limit): (&str, u32), mut page: Page<'_>) {
    let all = chat.members.in_room(id, 0).map(|slot| MemberRow::at(&chat.forest, slot));
    let mut listed: Vec<&MemberRow> =
        all.filter(|row| row.role() != Role::None || row.shown_mute() > 0).collect();
    page.set_numbers([listed.iter().filter(|row| row.role().is_member()).count() as u64, 0]);
    listed.retain(|row| name_of(chat, row) > after.as_bytes());
    let left = listed.len();
    if left > limit as usize {
        listed.select_nth_unstable_by_key(limit as usize, |row| name_of(chat, row));
        listed.truncate(limit as usize);
    }
    listed.sort_unstable_by_key(|row| name_of(chat, row));
    let base = chat.base(id);
    let written = listed.into_iter().take_while(|row| put_member(chat, &mut page, row, base));
    let more = written.count() < left;
    page.finish(more);
}

pub(crate) fn offline(chat: &Chat, id: RoomId, limit: u32, mut page: Page<'_>) {
    let (details, all) = (chat.details(id), chat.members.in_room(id, 0));
    page.set_numbers([details.members.get().into(), 0]);
    let mut absent = all
        .map(|slot| MemberRow::at(&chat.forest, slot))
        .filter(|row| row.role().is_member() && !chat.presence.has(id, row.user.get()));
    let more = absent.any(|row| page.count == limit || !put_member(chat, &mut page, row, details.base.get()));
    page.finish(more);
}

pub(crate) fn memberships(chat: &Chat, user: (TenantId, &str), from: u32, mut page: Page<'_>) {
    let next = chat.members.of_user(&chat.forest, user, from).find(|(slot, id, _)| {
        !page.put_with(|out| {
            out.put_short(tables::room_name(&chat.forest, *id).as_bytes())?;
            chat.membership(*id, Some(*slot)).encode(out)
        })
    });
    page.set_numbers([next.map_or(0, |(slot, ..)| slot.into()), 0]);
    page.finish(next.is_some());
}

pub(crate) fn name_of<'a>(chat: &'a Chat, row: &'a MemberRow) -> &'a [u8] {
    chat.long_names.resolve_bytes(&chat.forest, row.user.bytes())
}

fn put_member(chat: &Chat, page: &mut Page<'_>, row: &MemberRow, base: u64) -> bool {
    let (user, role, muted_until) = (chat.user_name(row.user.get()), row.role(), row.shown_mute());
    let read = if role.is_member() { row.read.get() - base } else { 0 };
    page.put_with(|out| MemberItem { user, role, muted_until, read }.encode(out))
}
