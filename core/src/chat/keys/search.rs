//! Queries that scan history: for a read marker's counts, and for an idempotency key that the shard has forgotten.
//!
//! Invariant: one answer scans at most [`RECORDS_MAX`] records in [`SCAN_BLOCKS`] blocks.

use super::number;
use super::queries::put;
use super::rows::{self, Member, Row as _};
use crate::chat::answer::{BLOCKS_MAX, Few, Page, begin, refuse};
use crate::chat::rooms::RoomId;
use crate::chat::{Chat, history, tables};
use crate::errors::ErrorCode;
use crate::machine::{PutAnswer, Unanswered};
use crate::store::history::reader::{self, Blocks, Direction, Ended, Seek, Sought};
use crate::store::history::record::Record;
use crate::wire::chat::{KIND_MESSAGE, Key, MessageEvent, RoomEvent};
use crate::wire::rooms::Marker;

const RECORDS_MAX: u32 = 8192;
/// The rest is for a search by time.
const SCAN_BLOCKS: u32 = BLOCKS_MAX - 3;

/// Passes entries from `first` to `last` to `sink` until it returns false. Returns whether a limit ended the scan.
fn scan(
    chat: &Chat,
    id: RoomId,
    (first, last): (u64, u64),
    blocks: &mut dyn Blocks,
    mut sink: impl FnMut(&Record<'_>, MessageEvent<'_>) -> bool,
) -> Result<bool, Unanswered> {
    let mut entries =
        reader::Page::new(number(&chat.forest, id), first, Direction::Up, RECORDS_MAX, first, last);
    let (mut few, mut wants_more) = (Few::new(blocks, SCAN_BLOCKS), Ok(true));
    let ended = entries.go_on(&chat.forest.view(), &mut few, &mut |record| {
        wants_more = history::event(&chat.forest, record).map(|entry| sink(record, entry));
        wants_more == Ok(true)
    })?;
    match ended {
        Ended::Needs(reference) if !few.is_exhausted => Err(Unanswered::Needs(reference)),
        _ => Ok(wants_more? && entries.next().is_some()),
    }
}

/// Resolves a sequence to the counts that a read marker needs. The entry after it gives the number of messages,
/// and the user's own later messages are counted one by one. Those beyond the scan's limit count as unread.
pub(super) fn marker(
    chat: &Chat,
    (id, user): (RoomId, &str),
    seq: u64,
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<(), Unanswered> {
    let slot = chat.managed.members.find(&chat.forest, id, user);
    let (state, base) = (chat.membership(id, slot), rows::base(&chat.forest, id));
    let seq = if seq == u64::MAX { state.head } else { seq.max(state.first - 1) };
    let Some(row) = slot.filter(|_| state.role.is_member()).map(|slot| Member::at(&chat.forest, slot)) else {
        refuse(chat, ErrorCode::NotMember, None, answer);
        return Ok(());
    };
    if seq > state.head {
        refuse(chat, ErrorCode::PositionAhead, Some(id), answer);
        return Ok(());
    }
    let epoch = tables::room(&chat.forest, id).epoch;
    let mut marker = Marker { epoch, seq, ordinal: state.ordinal, own: row.own.get() };
    if seq > state.read && seq < state.head {
        let next = base + seq + 1;
        scan(chat, id, (next, next.max(row.last_own.get())), blocks, |record, entry| {
            let is_message = entry.kind == KIND_MESSAGE;
            if record.seq == next {
                marker.ordinal = entry.seq.saturating_sub(history::others(record) + u64::from(is_message));
            }
            marker.own = marker.own.saturating_sub(u64::from(is_message && entry.author == user));
            true
        })?;
    }
    if let Some(mut page) = begin(chat, None, Some(id), answer) {
        put(&mut page, |out| marker.encode(out));
        page.finish(false);
    }
    Ok(())
}

pub(super) fn find_key(
    chat: &Chat,
    (id, user, key): (RoomId, &str, Key),
    (since, until): (u64, u64),
    blocks: &mut dyn Blocks,
    mut page: Page<'_>,
) -> Result<(), Unanswered> {
    let (first, head) = (chat.first(id), tables::room(&chat.forest, id).head);
    // No entry was accepted later than the horizon allows, but a frozen timestamp does not tell when that was.
    let latest = key.unix_ms().saturating_add(chat.limits.key_horizon_ms + 1).saturating_mul(1_000_000);
    let until = until.min(latest.max(chat.frozen_until()));
    let mut seek = Seek::new(number(&chat.forest, id), since, first, head);
    let from = match seek.look(&chat.forest.view(), blocks)? {
        Sought::Seq(position) => position,
        Sought::Needs(reference) => return Err(Unanswered::Needs(reference)),
    };
    let mut next = since;
    let is_cut_short = scan(chat, id, (from, head), blocks, |_, entry| {
        next = entry.time + 1;
        if entry.key == key && entry.author == user {
            page.put_event(&RoomEvent::Message(entry));
        }
        page.count == 0 && entry.time < until
    })?;
    page.of_thread([next, 0]);
    let may_be_removed = from == first && first > rows::base(&chat.forest, id) + 1;
    page.finish_both(is_cut_short, may_be_removed);
    Ok(())
}
