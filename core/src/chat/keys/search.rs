//! The search of history for an idempotency key that the shard has forgotten.

use crate::chat::answer::Page;
use crate::chat::ids::RoomId;
use crate::chat::tables::{Counters, Row as _, number};
use crate::chat::{Chat, history};
use crate::machine::Unanswered;
use crate::store::history::reader::{Blocks, Seek};
use crate::wire::chat::Key;

/// A user's key, and the span of time in which to look for its entry.
#[derive(Clone, Copy)]
pub(crate) struct KeySearch<'a> {
    pub(crate) user: &'a str,
    pub(crate) key: Key,
    pub(crate) since: u64,
    pub(crate) until: u64,
}

pub(crate) fn find_key(
    chat: &Chat,
    id: RoomId,
    KeySearch { user, key, since, until }: KeySearch<'_>,
    blocks: &mut dyn Blocks,
    mut page: Page<'_>,
) -> Result<(), Unanswered> {
    let first = chat.first(id);
    let head = chat.room_row(id).head;
    // No entry was accepted later than the horizon allows, but a frozen timestamp does not tell when that was.
    let latest = key.unix_ms().saturating_add(chat.limits.key_horizon_ms + 1).saturating_mul(1_000_000);
    let until = until.min(latest.max(Counters::at(&chat.forest, 0).frozen_until()));
    let from = history::seek(chat, Seek::new(number(&chat.forest, id), since, first, head), blocks)?;
    let mut next = since;
    let is_cut_short = history::scan(chat, id, from, head, blocks, |_, entry| {
        next = entry.time + 1;
        if entry.key == key && entry.author == user {
            page.put_event(&entry.into());
        }
        page.count == 0 && entry.time < until
    })?;

    page.set_numbers([next, 0]);
    let may_be_removed = from == first && first > chat.base(id) + 1;
    page.finish_both(is_cut_short, may_be_removed);
    Ok(())
}
