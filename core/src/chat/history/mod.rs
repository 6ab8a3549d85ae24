//! Reads of a room's history.
//!
//! Invariant: an answer has no gaps and reports what it omits: `more` if messages follow it, and `position_gone`
//! with the oldest retained sequence if retention removed the requested position.

pub(super) mod budget;
pub(super) mod pages;

use self::budget::{BLOCKS_MAX, ReadBudget, or_partial};
use super::Chat;
use super::answer::page_counts::{PageCounts, SCAN_RECORDS};
use super::answer::{begin, refuse};
use super::ids::RoomId;
use super::tables::{number, records};
use crate::errors::ErrorCode;
use crate::machine::{PutAnswer, Unanswered};
use crate::store::history::reader::{self, Blocks, Direction, Ended, Seek, Sought};
use crate::store::history::record::Record;
use crate::wire::chat::MessageEvent;
use crate::wire::codec::Malformed;
use crate::wire::entry::Digest;

/// The blocks of one [`scan`]. The other blocks are for a search by time.
const SCAN_BLOCKS: u32 = BLOCKS_MAX - 3;

/// Answers with up to `limit` messages from a sequence on, or with the newest if that is zero.
pub(super) fn from_sequence(
    chat: &Chat,
    id: RoomId,
    from: u64,
    limit: u32,
    marker_counts: Option<PageCounts>,
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<(), Unanswered> {
    let first = chat.first(id);
    let head = chat.room_row(id).head;
    let from = if from == 0 { 0 } else { from.saturating_add(chat.base(id)) };
    let refused = match from {
        0 => None,
        gone if gone < first => Some(ErrorCode::PositionGone),
        ahead if ahead > head + 1 => Some(ErrorCode::PositionAhead),
        _ => None,
    };

    if let Some(error) = refused {
        refuse(chat, error, Some(id), answer);
        return Ok(());
    }

    let from = if from == 0 { (head + 1).saturating_sub(u64::from(limit)).max(first) } else { from };
    let Some(mut page) = begin(chat, None, Some(id), answer) else { return Ok(()) };
    page.marker_counts = marker_counts;

    let mut budget = ReadBudget::new(blocks, BLOCKS_MAX);
    let mut next = from;
    let result = read(chat, &mut ascending(chat, id, from, head, limit), &mut budget, |record| {
        let fits = page.put_event(&records::entry(&chat.forest, record)?);
        if fits {
            page.cover(record);
            next += 1;
        }
        Ok(fits)
    });

    // The first block holds at least one message, so a partial page is not empty.
    or_partial(result, budget.is_exhausted)?;
    page.finish(next <= head);
    Ok(())
}

/// Passes entries from `first` to `last` to `sink` until it returns false. Returns whether a limit ended the scan.
pub(super) fn scan(
    chat: &Chat,
    id: RoomId,
    first: u64,
    last: u64,
    blocks: &mut dyn Blocks,
    mut sink: impl FnMut(&Record<'_>, MessageEvent<'_>) -> bool,
) -> Result<bool, Unanswered> {
    let mut cursor = ascending(chat, id, first, last, SCAN_RECORDS);
    let mut budget = ReadBudget::new(blocks, SCAN_BLOCKS);
    let mut wants_more = true;
    let result = read(chat, &mut cursor, &mut budget, |record| {
        wants_more = sink(record, records::event(&chat.forest, record)?);
        Ok(wants_more)
    });
    or_partial(result, budget.is_exhausted).map(|()| wants_more && cursor.next().is_some())
}

/// A cursor over up to `limit` of a room's entries, from position `first` to `last`.
pub(super) fn ascending(chat: &Chat, id: RoomId, first: u64, last: u64, limit: u32) -> reader::Page {
    reader::Page::new(number(&chat.forest, id), first, Direction::Up, limit, first, last)
}

/// Passes the cursor's records to `sink` until it returns false or fails.
pub(super) fn read(
    chat: &Chat,
    cursor: &mut reader::Page,
    blocks: &mut dyn Blocks,
    mut sink: impl FnMut(&Record<'_>) -> Result<bool, Malformed>,
) -> Result<(), Unanswered> {
    let mut wants_more = Ok(true);
    let ended = cursor.go_on(&chat.forest.view(), blocks, &mut |record| {
        let is_hidden = record.parent > 0 && chat.hides(record);
        wants_more =
            if is_hidden { sink(&record.to_erased(&Digest::of(record.content))) } else { sink(record) };
        wants_more == Ok(true)
    })?;

    match wants_more.and(Ok(ended))? {
        Ended::Needs(reference) => Err(Unanswered::Needs(reference)),
        Ended::Done => Ok(()),
    }
}

/// What `decode` makes of the record at a position.
pub(super) fn read_one<T>(
    chat: &Chat,
    id: RoomId,
    position: u64,
    blocks: &mut dyn Blocks,
    mut decode: impl FnMut(&Record<'_>) -> Result<T, Malformed>,
) -> Result<T, Unanswered> {
    let mut found = Err(Malformed);
    read(chat, &mut ascending(chat, id, position, position, 1), blocks, |record| {
        found = decode(record);
        Ok(false)
    })?;
    Ok(found?)
}

/// The position that a search by time arrives at.
pub(super) fn seek(chat: &Chat, mut seek: Seek, blocks: &mut dyn Blocks) -> Result<u64, Unanswered> {
    match seek.look(&chat.forest.view(), blocks)? {
        Sought::Seq(position) => Ok(position),
        Sought::Needs(reference) => Err(Unanswered::Needs(reference)),
    }
}
