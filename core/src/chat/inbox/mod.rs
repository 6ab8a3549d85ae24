//! The inbox: a user's rooms by their last message, with unread counts.

pub(super) mod read_markers;

use alloc::vec::Vec;

use super::answer::Page;
use super::history::budget::{BLOCKS_MAX, Needed};
use super::messages::annotated::annotate;
use super::tables::{self, RoomId, records};
use super::{Chat, NEVER_FULL, history};
use crate::machine::Unanswered;
use crate::store::history::reader::Blocks;
use crate::types::TenantId;
use crate::wire::chat::{KIND_MESSAGE, RoomEvent};
use crate::wire::rooms::InboxItem;

pub(super) fn answer(
    chat: &Chat,
    (tenant, user): (TenantId, &str),
    (before, limit): (u64, u32),
    blocks: &mut dyn Blocks,
    mut page: Page<'_>,
) -> Result<(), Unanswered> {
    let (mut rooms, mut unread) = (Vec::new(), 0_u64);
    for (slot, id, row) in chat.members.of_user(&chat.forest, (tenant, user), 0) {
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
        if !page.put_with(|out| item.encode(out).map(|()| out.append(&mut last))) {
            break;
        }
    }
    page.set_numbers([unread, 0]);
    let more = (page.count as usize) < rooms.len();
    page.finish(more);
    Ok(())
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
