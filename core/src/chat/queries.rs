//! The answers to the queries of release 2 that need no history.

use alloc::vec::Vec;

use super::rows::{self, Member, Revocation, Row as _};
use super::{inbox, search};
use crate::chat::answer::{Page, begin, readable, refuse};
use crate::chat::rooms::RoomId;
use crate::chat::{Chat, NEVER_FULL, tables};
use crate::errors::ErrorCode;
use crate::machine::{PutAnswer, Unanswered};
use crate::pool::Full;
use crate::store::history::reader::Blocks;
use crate::types::TenantId;
use crate::wire::codec::Put as _;
use crate::wire::rooms::{Asker, MemberItem, Role, RoomInfo, RoomQuery, Settings, ShardEvent};

/// The room slots that one answer examines, so that it does not delay commits.
const SLOTS_MAX: u32 = 4096;

pub(in crate::chat) fn answer(
    chat: &Chat,
    asker: Option<Asker<'_>>,
    query: RoomQuery<'_>,
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<(), Unanswered> {
    if !chat.is_managed() && !matches!(query, RoomQuery::FindKey { .. } | RoomQuery::Capacity) {
        refuse(chat, ErrorCode::UpgradePending, None, answer);
        return Ok(());
    }
    let user = asker.unwrap_or_default().user;
    let id = match query {
        RoomQuery::Members { tenant, room, .. }
        | RoomQuery::Marker { tenant, room, .. }
        | RoomQuery::FindKey { tenant, room, .. }
        | RoomQuery::Offline { tenant, room, .. }
        | RoomQuery::Info { tenant, room } => {
            let Some(id) = readable(chat, asker, (tenant, room), answer) else { return Ok(()) };
            Some(id)
        }
        _ => None,
    };
    if let (RoomQuery::Marker { seq, .. }, Some(id)) = (query, id) {
        return search::marker(chat, (id, user), seq, blocks, answer);
    }
    let Some(page) = begin(chat, None, id, answer) else { return Ok(()) };
    match (query, id) {
        (RoomQuery::FindKey { key, since, until, .. }, Some(id)) => {
            return search::find_key(chat, (id, user, key), (since, until), blocks, page);
        }
        (RoomQuery::Inbox { tenant, before, limit }, _) => {
            return inbox::answer(chat, (tenant, user), (before, limit), blocks, page);
        }
        (RoomQuery::Members { after, limit, .. }, Some(id)) => members(chat, id, (after, limit), page),
        (RoomQuery::Info { .. }, Some(id)) => info(chat, id, user, page),
        (RoomQuery::Memberships { tenant, from }, _) => memberships(chat, (tenant, user), from, page),
        (RoomQuery::Revocations { from }, _) => revocations(chat, from, page),
        (RoomQuery::Changed { tenant, since, from }, _) => changed(chat, tenant, (since, from), page),
        (RoomQuery::Offline { limit, .. }, Some(id)) => offline(chat, id, limit, page),
        _ => capacity(chat, page),
    }
    Ok(())
}

/// Appends an item. Returns false if it does not fit.
pub(super) fn put(page: &mut Page<'_>, encode: impl FnOnce(&mut Vec<u8>) -> Result<(), Full>) -> bool {
    let mut bytes = Vec::new();
    encode(&mut bytes).expect(NEVER_FULL);
    page.put([&bytes, &[]])
}

/// Lists all but the guests of slow mode. It sorts only the names of one page.
fn members(chat: &Chat, id: RoomId, (after, limit): (&str, u32), mut page: Page<'_>) {
    let all = chat.managed.members.in_room(id, 0).map(|slot| Member::at(&chat.forest, slot));
    let mut listed: Vec<&Member> =
        all.filter(|row| row.role() != Role::None || row.muted_until.get() > 0).collect();
    page.of_thread([listed.iter().filter(|row| row.role().is_member()).count() as u64, 0]);
    listed.retain(|row| row.user.bytes() > after.as_bytes());
    let left = listed.len();
    if left > limit as usize {
        listed.select_nth_unstable_by_key(limit as usize, |row| row.user.bytes());
        listed.truncate(limit as usize);
    }
    listed.sort_unstable_by_key(|row| row.user.bytes());
    let base = rows::base(&chat.forest, id);
    let written = listed.into_iter().take_while(|row| {
        let (user, role, muted_until) = (row.user.get(), row.role(), row.muted_until.get());
        let read = if role.is_member() { row.read.get() - base } else { 0 };
        put(&mut page, |out| MemberItem { user, role, muted_until, read }.encode(out))
    });
    let more = written.count() < left;
    page.finish(more);
}

fn info(chat: &Chat, id: RoomId, user: &str, mut page: Page<'_>) {
    let (details, row) = (rows::details(&chat.forest, id), rows::settings(&chat.forest, id));
    let settings = Settings {
        title: row.map(|row| row.title.get()),
        meta: row.map(|row| row.meta.get()),
        slow_s: Some(details.slow_s.get()),
        retain_bytes: row.map(|row| row.retain_bytes.get()),
        retain_until_read: Some(details.has(rows::UNTIL_READ)),
        is_immutable: details.has(rows::IMMUTABLE),
    };
    let state = chat.membership(id, chat.managed.members.find(&chat.forest, id, user));
    put(&mut page, |out| RoomInfo { kind: details.kind(), settings, state }.encode(out));
    page.finish(false);
}

fn memberships(chat: &Chat, user: (TenantId, &str), from: u32, mut page: Page<'_>) {
    let next = chat.managed.members.of_user(&chat.forest, user, from).find(|(slot, id, _)| {
        !put(&mut page, |out| {
            out.put_short(tables::room_name(&chat.forest, *id).as_bytes())?;
            chat.membership(*id, Some(*slot)).encode(out)
        })
    });
    page.of_thread([next.map_or(0, |(slot, ..)| slot.into()), 0]);
    page.finish(next.is_some());
}

fn revocations(chat: &Chat, from: u32, mut page: Page<'_>) {
    let next = chat.managed.revocations.slots.iter().skip_while(|slot| *slot < from).find(|slot| {
        let row = Revocation::at(&chat.forest, *slot);
        let (tenant, user, before_ms) = (TenantId(row.tenant.get()), row.user.get(), row.before.get());
        !put(&mut page, |out| ShardEvent::Revoked { tenant, user, before_ms }.encode(out))
    });
    page.of_thread([next.unwrap_or(0).into(), chat.managed.members.len().into()]);
    page.finish(next.is_some());
}

fn changed(chat: &Chat, tenant: TenantId, (since, from): (u64, u32), mut page: Page<'_>) {
    let end = chat.rooms.len().min(from.saturating_add(SLOTS_MAX));
    let has_changed = |id: &RoomId| {
        let (room, details) = (tables::room(&chat.forest, *id), rows::details(&chat.forest, *id));
        let is_empty = room.head == details.base.get();
        // The time of the last message is kept while a room has members. Retention has a bound for all rooms.
        let is_exact = details.last_message.get() == room.head && details.members.get() > 0;
        let latest = || if is_exact { details.last_time.get() } else { chat.latest_time(*id) };
        room.tenant == tenant && !is_empty && latest() >= since
    };
    let name = |id: RoomId| tables::room_name(&chat.forest, id).as_bytes();
    let next = (from..end).filter(has_changed).find(|id| !put(&mut page, |out| out.put_short(name(*id))));
    let next = next.unwrap_or(end);
    page.of_thread([next.into(), 0]);
    page.finish(next < chat.rooms.len());
}

fn offline(chat: &Chat, id: RoomId, limit: u32, mut page: Page<'_>) {
    let (details, all) = (rows::details(&chat.forest, id), chat.managed.members.in_room(id, 0));
    page.of_thread([details.members.get().into(), 0]);
    let mut absent = all
        .map(|slot| Member::at(&chat.forest, slot))
        .filter(|row| row.role().is_member() && !chat.presence.has(id, row.user.get()));
    let more = absent.any(|row| {
        let (user, role, muted_until) = (row.user.get(), row.role(), row.muted_until.get());
        let item = MemberItem { user, role, muted_until, read: row.read.get() - details.base.get() };
        page.count == limit || !put(&mut page, |out| item.encode(out))
    });
    page.finish(more);
}

fn capacity(chat: &Chat, mut page: Page<'_>) {
    for sizes in [chat.capacity(), chat.occupancy()] {
        put(&mut page, |out| sizes.encode(out));
    }
    page.finish(false);
}
