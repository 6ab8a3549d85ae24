//! Rooms, and the queries that describe them.

pub(super) mod create;
mod delete;
mod quotes;
mod reports;
mod settings;

use zerocopy::IntoBytes as _;

use super::Chat;
use super::answer::Page;
use super::ids::RoomId;
use super::tables::{self, RoomText};
use crate::store::rows::Source;
use crate::types::TenantId;
use crate::wire::codec::Put as _;
use crate::wire::global::CopyInfo;
use crate::wire::people::Personal;
use crate::wire::rooms::{RoomInfo, RoomKind, Settings};

/// The room slots that one answer examines, so that it does not delay commits.
const SLOTS_MAX: u32 = 4096;

pub(super) fn info(
    chat: &Chat,
    source: &mut Source<'_>,
    id: RoomId,
    user: &str,
    copy: Option<CopyInfo>,
    mut page: Page<'_>,
) {
    let details = chat.details(id);
    let row = tables::settings(&chat.forest, id);
    let row = row.as_ref();
    let is_unconfirmed = tables::global(&chat.forest, id)
        .is_some_and(|it| it.state().has(tables::CopyState::MADE_IMMUTABLE) && it.awaits_immutable());
    let shows_texts = details.has_settings() && !chat.withholds(id);
    let [title, meta] = RoomText::ALL.map(|field| shows_texts.then(|| chat.room_text(source, id, field)));
    let settings = Settings {
        title: title.as_deref(),
        meta: meta.as_deref(),
        slow_s: Some(details.slow_s.get()),
        retain_bytes: details.has_settings().then(|| row.map_or(0, |row| row.retain_bytes.get())),
        retain_until_read: Some(details.has(tables::UNTIL_READ)),
        is_immutable: details.has(tables::IMMUTABLE) && !is_unconfirmed,
    };

    let state = chat.membership(id, chat.member(source, id, user).as_ref());
    page.put_with(|out| RoomInfo { kind: details.kind(), settings, state }.encode(out));

    let personal = chat.shown_personal(source, id, user, &state);
    if personal != Personal::default() || copy.is_some() || details.is_encrypted() {
        page.put_with(|out| personal.encode(out));
    }
    if let Some(copy) = copy {
        page.put([copy.as_bytes(), &[]]);
    } else if details.is_encrypted() {
        page.put([chat.encryption(source, id, user).as_bytes(), &[]]);
    }

    let mut numbers = [0; 2];
    if details.kind() == RoomKind::Direct {
        let users = chat.direct_users(source, id);
        numbers[0] = chat.deleted_users(source, id, &users).into();
    }
    if details.is_encrypted() {
        let limit = chat.policy(id).most().filter(|_| !details.has(tables::IMMUTABLE));
        // One more than the limit, because an older replica leaves this at zero.
        numbers[1] = u64::from(limit.unwrap_or(0)) + 1;
    }
    page.set_numbers(numbers);
    page.finish(false);
}

pub(super) fn changed(chat: &Chat, tenant: TenantId, since: u64, from: u32, mut page: Page<'_>) {
    let end = chat.rooms.len().min(from.saturating_add(SLOTS_MAX));
    let has_changed = |id: &RoomId| {
        let room = chat.room_row(*id);
        let details = chat.details(*id);
        let is_empty = room.head == details.base.get();
        // The time of the last message is kept while a room has members. Retention has a bound for all rooms.
        let is_exact = details.last_message.get() == room.head && details.has_members();
        let latest = || if is_exact { details.last_time.get() } else { chat.latest_time(*id) };
        room.tenant == tenant && !is_empty && latest() >= since && !chat.is_foreign(*id)
    };

    let name = |id: RoomId| tables::room_name(&chat.forest, id).as_bytes();
    let next =
        (from..end).map(RoomId).filter(has_changed).find(|id| !page.put_with(|out| out.put_short(name(*id))));
    let next = next.map_or(end, |id| id.0);

    page.set_numbers([next.into(), 0]);
    page.finish(next < chat.rooms.len());
}
