//! Read queries (history, presence, retention), answered from this replica's applied state.
//!
//! Invariant: a page has no gaps and reports what it omits: `more` if messages follow it, and `position_gone`
//! with the oldest retained sequence if retention removed the requested position.

use alloc::vec::Vec;

use super::Chat;
use super::history as message;
use super::managed::{self, number, rows};
use super::pages;
use super::rooms::RoomId;
use super::tables;
use crate::errors::ErrorCode;
use crate::machine::{PutAnswer, Unanswered};
use crate::store::grid::block::BlockRef;
use crate::store::history::reader::{self, Blocks, Direction, Ended};
use crate::types::TenantId;
use crate::wire::chat::{ANSWER_HEAD, AnswerHead, Query, RoomEvent};
use crate::wire::codec::Malformed;
use crate::wire::presence::PresenceQuery;
use crate::wire::retention::RETAINED;
use crate::wire::rooms::{Asker, RoomQuery};

/// Maximum number of blocks read for one answer, because all of them must be in memory at once. An answer that
/// needs another block ends early with `more`.
pub(super) const BLOCKS_MAX: u32 = 24;

/// An answer under construction: a head followed by items.
pub(super) struct Page<'a> {
    pub(super) answer: &'a mut dyn PutAnswer,
    /// Offset of the head in the answer.
    start: usize,
    pub(super) count: u32,
}

impl Page<'_> {
    /// Appends an item. Returns false if it does not fit.
    pub(super) fn put(&mut self, parts: [&[u8]; 2]) -> bool {
        let fits = self.answer.remaining() >= parts[0].len() + parts[1].len();
        if fits {
            for part in parts {
                self.answer.put(part).expect("there is room");
            }
            self.count += 1;
        }
        fits
    }

    /// Appends an event. Returns false if it does not fit.
    pub(super) fn put_event(&mut self, event: &RoomEvent<'_>) -> bool {
        let fits = self.answer.remaining() >= event.size();
        if fits {
            let mut out: &mut dyn PutAnswer = &mut *self.answer;
            event.encode(&mut out).expect("there is room");
            self.count += 1;
        }
        fits
    }

    /// Writes the item count and the `more` flag into the head.
    pub(super) fn finish(self, more: bool) {
        let end = self.start + ANSWER_HEAD;
        self.answer.patch(end - 5, &self.count.to_le_bytes());
        self.answer.patch(end - 1, &[u8::from(more)]);
    }

    /// Writes the numbers of a thread's oldest retained reply and its last reply into the head.
    pub(super) fn of_thread(&mut self, ends: [u64; 2]) {
        let at = self.start + ANSWER_HEAD - 5 - 16;
        self.answer.patch(at, &ends[0].to_le_bytes());
        self.answer.patch(at + 8, &ends[1].to_le_bytes());
    }

    /// Like [`Self::finish`], for a page that may continue in both directions.
    pub(super) fn finish_both(self, newer: bool, older: bool) {
        let end = self.start + ANSWER_HEAD;
        self.answer.patch(end - 5, &self.count.to_le_bytes());
        self.answer.patch(end - 1, &[AnswerHead::ends(newer, older)]);
    }
}

/// A block source with a budget of reads.
pub(super) struct Few<'a> {
    blocks: &'a mut dyn Blocks,
    left: u32,
    /// Blocks announced as needed so far, including the one that is missing.
    expected: u32,
    /// A block was requested after the budget ran out.
    pub(super) is_exhausted: bool,
}

impl<'a> Few<'a> {
    pub(super) fn new(blocks: &'a mut dyn Blocks, left: u32) -> Self {
        Self { blocks, left, expected: 0, is_exhausted: false }
    }
}

impl Blocks for Few<'_> {
    fn get(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        self.is_exhausted = self.left == 0;
        self.left = self.left.checked_sub(1)?;
        self.blocks.get(reference)
    }

    fn expect(&mut self, reference: &BlockRef) {
        if !self.is_exhausted && self.expected <= self.left {
            self.expected += 1;
            self.blocks.expect(reference);
        }
    }
}

pub(super) fn query(
    chat: &Chat,
    query: &[u8],
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<(), Unanswered> {
    let (asker, query) = Asker::split(query);
    match RoomQuery::decode(query) {
        // The replica replaces the page with its signature.
        Ok(RoomQuery::Receipt { tenant, room, seq }) => {
            let id = readable(chat, asker, (tenant, room), answer);
            return id.map_or(Ok(()), |id| history(chat, id, (seq, 1), blocks, answer));
        }
        Ok(query) => return managed::answer(chat, asker, query, blocks, answer),
        Err(Malformed) => {}
    }
    let (query, presence_page) = (Query::decode(query).ok(), PresenceQuery::decode(query).ok());
    let room = match (query, &presence_page) {
        (Some(Query::Retention { tenant, room: "" }), _) => {
            retention(chat, tenant, None, answer);
            return Ok(());
        }
        (Some(Query::Page(page)), _) => (page.tenant, page.room),
        (Some(Query::History { tenant, room, .. } | Query::Presence { tenant, room }), _)
        | (Some(Query::Retention { tenant, room }), _) => (tenant, room),
        (None, Some(page)) => (page.tenant, page.room),
        (None, None) => {
            refuse(chat, ErrorCode::Malformed, None, answer);
            return Ok(());
        }
    };
    let Some(id) = readable(chat, asker, room, answer) else { return Ok(()) };
    match (query, asker) {
        (Some(Query::History { from, limit, .. }), _) => {
            return history(chat, id, (from, limit), blocks, answer);
        }
        (Some(Query::Page(page)), Some(Asker { user, wants_annotations: true, .. })) => {
            return chat.annotated_page((id, user), &page, blocks, answer);
        }
        (Some(Query::Page(page)), _) => return pages::answer(chat, id, &page, blocks, answer),
        (Some(Query::Retention { tenant, .. }), _) => retention(chat, tenant, Some(id), answer),
        (Some(Query::Presence { .. }) | None, _) => presence(chat, id, presence_page.as_ref(), answer),
    }
    Ok(())
}

/// Finds a room that the asker may read, or writes a refusal that tells nothing about it (I28).
pub(super) fn readable(
    chat: &Chat,
    asker: Option<Asker<'_>>,
    (tenant, room): (TenantId, &str),
    answer: &mut dyn PutAnswer,
) -> Option<RoomId> {
    let Asker { user, is_admin, .. } = asker.unwrap_or_default();
    // A query without an asker is from a binary that knows no newer error.
    let known = |error| if asker.is_some() { error } else { ErrorCode::Forbidden };
    let id = chat.rooms.find(&chat.forest, tenant, room).ok_or_else(|| chat.missing_room(tenant, room));
    let id = id.and_then(|id| chat.reader(id, user, is_admin).map(|_| id).map_err(known));
    id.inspect_err(|error| refuse(chat, *error, None, answer)).ok()
}

fn history(
    chat: &Chat,
    id: RoomId,
    (from, limit): (u64, u32),
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<(), Unanswered> {
    let (first, head) = (chat.first(id), tables::room(&chat.forest, id).head);
    let from = if from == 0 { 0 } else { from.saturating_add(rows::base(&chat.forest, id)) };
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
    let mut messages = reader::Page::new(number(&chat.forest, id), from, Direction::Up, limit, first, head);
    let mut few = Few::new(blocks, BLOCKS_MAX);
    let (mut next, mut is_whole) = (from, Ok(()));
    let ended = messages.go_on(&chat.forest.view(), &mut few, &mut |record| {
        match message::event(&chat.forest, record) {
            Ok(event) if page.put_event(&RoomEvent::Message(event)) => next = record.seq + 1,
            Ok(_) => return false,
            Err(Malformed) => {
                is_whole = Err(Malformed);
                return false;
            }
        }
        true
    })?;
    is_whole?;
    match ended {
        // The first block holds at least one message, so the page is not empty.
        Ended::Needs(_) if few.is_exhausted => {}
        Ended::Needs(reference) => return Err(Unanswered::Needs(reference)),
        Ended::Done => {}
    }
    page.finish(next <= head);
    Ok(())
}

/// Allocates in order to sort, which is acceptable because reads are not on the commit path.
fn presence(chat: &Chat, id: RoomId, query: Option<&PresenceQuery<'_>>, answer: &mut dyn PutAnswer) {
    let Some(mut page) = begin(chat, None, Some(id), answer) else { return };
    let all = sorted(chat, id);
    let (mut names, mut limit) = (&all[..], usize::MAX);
    if let Some(query) = query {
        page.of_thread([all.len() as u64, 0]);
        (names, limit) = (&all[all.partition_point(|name| *name <= query.after)..], query.limit as usize);
    }
    let written = names.iter().take(limit).take_while(|name| {
        let len = u8::try_from(name.len()).expect("names are short");
        page.put([&[len], name.as_bytes()])
    });
    let more = written.count() < names.len();
    page.finish(more);
}

fn retention(chat: &Chat, tenant: TenantId, id: Option<RoomId>, answer: &mut dyn PutAnswer) {
    let Some(mut page) = begin(chat, None, id, answer) else { return };
    let mut bytes = Vec::with_capacity(RETAINED);
    chat.retained(tenant, id).encode(&mut bytes).expect("a Vec is never full");
    page.put([&bytes, &[]]);
    page.finish(false);
}

/// The users present in a room, sorted by name.
pub(super) fn sorted(chat: &Chat, id: RoomId) -> Vec<&str> {
    let mut names: Vec<_> = chat.presence.in_room(id).collect();
    names.sort_unstable();
    names
}

pub(super) fn refuse(chat: &Chat, error: ErrorCode, room: Option<RoomId>, answer: &mut dyn PutAnswer) {
    if let Some(page) = begin(chat, Some(error), room, answer) {
        page.finish(false);
    }
}

/// Writes the head. Returns `None` if even the head does not fit.
pub(super) fn begin<'a>(
    chat: &Chat,
    error: Option<ErrorCode>,
    room: Option<RoomId>,
    answer: &'a mut dyn PutAnswer,
) -> Option<Page<'a>> {
    let start = answer.len();
    let mut head = AnswerHead::bare(error);
    if let Some(id) = room {
        let (room, base) = (tables::room(&chat.forest, id), rows::base(&chat.forest, id));
        (head.epoch, head.head, head.chain) = (room.epoch, room.head - base, room.chain);
        head.first = chat.first(id) - base;
    }
    if answer.remaining() < ANSWER_HEAD {
        return None;
    }
    let mut out: &mut dyn PutAnswer = &mut *answer;
    head.encode(&mut out).expect("there is room");
    Some(Page { answer, start, count: 0 })
}
