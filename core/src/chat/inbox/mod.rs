//! The inbox: a user's rooms by their last message, with unread counts.

pub(super) mod read_markers;

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::answer::Page;
use super::history::budget::{BLOCKS_MAX, Needed};
use super::members::listing::name_of;
use super::messages::annotated::annotate;
use super::tables::{self, MemberRow, RoomId, Row as _, records};
use super::{Chat, NEVER_FULL, history, matches_pattern};
use crate::machine::Unanswered;
use crate::pool::Full;
use crate::store::history::reader::Blocks;
use crate::types::TenantId;
use crate::wire::chat::{KIND_MESSAGE, RoomEvent};
use crate::wire::codec::Put as _;
use crate::wire::rooms::{InboxItem, RoomKind};

/// Sixteen users, and the one who opened their room.
const DIRECT_USERS_MAX: usize = 17;

/// With a token's patterns, it leaves out the other rooms, and names the users of direct rooms.
pub(super) fn answer(
    chat: &Chat,
    (tenant, user): (TenantId, &str),
    (before, limit, patterns): (u64, u32, Option<&str>),
    blocks: &mut dyn Blocks,
    mut page: Page<'_>,
) -> Result<(), Unanswered> {
    let (mut rooms, mut unread) = (Vec::new(), 0_u64);
    for (slot, id, row) in chat.members.of_user(&chat.forest, (tenant, user), 0) {
        let name = tables::room_name(&chat.forest, id);
        if patterns.is_some_and(|all| !all.split(' ').any(|pattern| matches_pattern(pattern, name))) {
            continue;
        }
        let time = chat.details(id).last_time.get().max(row.joined.get());
        unread = unread.saturating_add(chat.membership(id, Some(slot)).unread());
        if row.role().is_member() && time < before {
            rooms.push((time, id, slot));
        }
    }
    rooms.sort_unstable_by(|a, b| b.cmp(a));
    let last_of = |id| Some(chat.details(id).last_message.get()).filter(|last| *last >= chat.first(id));
    let mut needed = Needed::default();
    let fitting = rooms.iter().take(limit as usize).take_while(|(_, id, _)| {
        let fits = needed.0.len() + 2 <= BLOCKS_MAX as usize;
        if let Some(last) = last_of(*id).filter(|_| fits) {
            [last].into_iter().chain(chat.edits(*id, last).max()).for_each(|at| needed.add(chat, *id, at));
        }
        fits
    });
    for &(time, id, slot) in &rooms[..fitting.count()] {
        let mut last = Vec::new();
        if let Some(position) = last_of(id) {
            last_message(chat, (id, position), user, blocks, &mut last)
                .inspect_err(|_| needed.announce(blocks))?;
        }
        let (room, kind) = (tables::room_name(&chat.forest, id), chat.details(id).kind());
        let title = tables::settings(&chat.forest, id).map_or("", |settings| settings.title.get());
        let (state, has_last) = (chat.membership(id, Some(slot)), !last.is_empty());
        let item = InboxItem { room, kind, title, time, state, has_last };
        if patterns.is_some() && kind == RoomKind::Direct {
            put_users(chat, id, &mut last).expect(NEVER_FULL);
        }
        if !page.put_with(|out| item.encode(out).map(|()| out.append(&mut last))) {
            break;
        }
    }
    page.set_numbers([unread, 0]);
    let more = (page.count as usize) < rooms.len();
    page.finish_both(more, patterns.is_some());
    Ok(())
}

/// Encodes the number of a direct room's users, and their names in order.
fn put_users(chat: &Chat, id: RoomId, out: &mut Vec<u8>) -> Result<(), Full> {
    let rows = chat.members.in_room(id, 0).map(|slot| MemberRow::at(&chat.forest, slot));
    let members = rows.filter(|row| row.role().is_member()).take(DIRECT_USERS_MAX);
    let names: BTreeSet<&[u8]> = members.map(|row| name_of(chat, row)).collect();
    out.put_u8(names.len() as u8)?;
    names.into_iter().try_for_each(|name| out.put_short(name))
}

/// Encodes the entry at a position and its latest edit, if it is a message.
fn last_message(
    chat: &Chat,
    at: (RoomId, u64),
    user: &str,
    blocks: &mut dyn Blocks,
    out: &mut Vec<u8>,
) -> Result<(), Unanswered> {
    history::read_one(chat, at, blocks, |record| {
        let message = records::event(&chat.forest, record)?;
        if message.kind == KIND_MESSAGE {
            RoomEvent::Message(message).encode(out).expect(NEVER_FULL);
        }
        Ok(())
    })?;
    if out.is_empty() { Ok(()) } else { annotate(chat, at, (user, 0), blocks, out) }
}
