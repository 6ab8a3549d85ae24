//! Paged history queries: over a room or a thread, from any position or time, in either direction.
//!
//! Invariant: a page is contiguous and reports whether more messages exist at each end. It reads at most
//! [`BLOCKS_MAX`] blocks, and ends early if it needs another or the answer buffer is full. It always holds at
//! least one message, if any matches.
//!
//! | purpose | maximum blocks |
//! |---|---|
//! | finding a time, per time given | 3 |
//! | finding the start of a thread whose parent retention removed | 4 |
//! | a thread's lane entries | one more than they fill, per part of history crossed; half the remaining budget |
//! | a room's messages | the same |
//! | a thread's messages | one per message |

use alloc::vec::Vec;

use super::Chat;
use super::answer::{BLOCKS_MAX, Page, begin};
use super::history as message;
use super::managed::{lane, number, room_of, rows};
use super::rooms::RoomId;
use super::{tables, threads};
use crate::errors::ErrorCode;
use crate::machine::{PutAnswer, Unanswered};
use crate::store::grid::block::BlockRef;
use crate::store::history::reader::{self, Blocks, Direction, Ended, Seek, Sought};
use crate::store::history::record::Record;
use crate::wire::chat::RoomEvent;
use crate::wire::codec::Malformed;
use crate::wire::page::{PageQuery, Span};

/// Maximum number of replies looked up for one page of a thread.
const REPLIES_MAX: u32 = 256;

/// A block source with a budget of distinct blocks.
struct Few<'a> {
    blocks: &'a mut dyn Blocks,
    seen: Vec<BlockRef>,
    most: usize,
    /// Unread blocks announced so far as needed later.
    expected: usize,
    /// A block was requested after the budget ran out.
    is_exhausted: bool,
}

impl Blocks for Few<'_> {
    fn get(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        let is_known = self.seen.contains(reference);
        self.is_exhausted = !is_known && self.seen.len() >= self.most;
        if self.is_exhausted {
            return None;
        }
        if !is_known {
            self.seen.push(*reference);
        }
        self.blocks.get(reference)
    }

    fn expect(&mut self, reference: &BlockRef) {
        let is_known = self.seen.contains(reference);
        if is_known || !self.is_exhausted && self.seen.len() + self.expected < self.most {
            self.expected += usize::from(!is_known);
            self.blocks.expect(reference);
        }
    }
}

/// The sequence being paged, numbered `first` to `last`: a room's messages or a thread's replies.
struct Line {
    room: RoomId,
    /// The thread's lane, and the lane number just before its first reply.
    lane: Option<(u32, u64)>,
    is_thread: bool,
    first: u64,
    last: u64,
}

/// The requested range: up to `newer` messages starting at `at`, and up to `older` messages before `at`.
struct PageRange {
    at: u64,
    newer: u32,
    older: u32,
    /// Exclusive upper bound.
    until: u64,
}

/// The range returned, `low` to `high` inclusive. Empty if `high` is `low - 1`.
struct Got {
    low: u64,
    high: u64,
}

type Refused<T> = Result<Result<T, ErrorCode>, Unanswered>;

pub(super) fn answer(
    chat: &Chat,
    id: RoomId,
    query: &PageQuery<'_>,
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<(), Unanswered> {
    answer_within(chat, (id, BLOCKS_MAX as usize), query, blocks, answer)
}

/// Answers from at most `most` blocks.
pub(super) fn answer_within(
    chat: &Chat,
    (id, most): (RoomId, usize),
    query: &PageQuery<'_>,
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<(), Unanswered> {
    let query = &in_positions(query, rows::base(&chat.forest, id));
    let mut few = Few { blocks, seen: Vec::new(), most, expected: 0, is_exhausted: false };
    let line = match Line::of(chat, id, query.thread, &mut few)? {
        Ok(line) => line,
        Err(error) => {
            if let Some(page) = begin(chat, Some(error), Some(id), answer) {
                page.finish_both(false, false);
            }
            return Ok(());
        }
    };
    let wish = line.wish(chat, query, &mut few)?;
    let Some(mut page) = begin(chat, wish.as_ref().err().copied(), Some(id), answer) else { return Ok(()) };
    if line.is_thread {
        page.of_thread([line.first, line.last]);
    }
    let Ok(wish) = wish else {
        page.finish_both(false, false);
        return Ok(());
    };
    let got = line.take(chat, &wish, &mut few, &mut page)?;
    page.finish_both(got.high < line.last.min(wish.until - 1), got.low > line.first);
    Ok(())
}

/// The query with positions in place of the room's sequences.
fn in_positions<'a>(query: &PageQuery<'a>, base: u64) -> PageQuery<'a> {
    if query.thread > 0 {
        return PageQuery { thread: query.thread.saturating_add(base), ..*query };
    }
    let span = match query.span {
        Span::From(at) => Span::From(at.saturating_add(base)),
        Span::Before(at) => Span::Before(at.saturating_add(base)),
        Span::Around(at) => Span::Around(at.saturating_add(base)),
        by_time => by_time,
    };
    PageQuery { span, ..*query }
}

impl Line {
    /// The room's number in history.
    fn number(&self, chat: &Chat) -> u32 {
        number(&chat.forest, self.room)
    }

    fn of(chat: &Chat, id: RoomId, parent: u64, few: &mut Few<'_>) -> Refused<Self> {
        let (first, head) = (chat.first(id), tables::room(&chat.forest, id).head);
        if parent == 0 {
            return Ok(Ok(Self { room: id, lane: None, is_thread: false, first, last: head }));
        }
        if parent > head {
            return Ok(Err(ErrorCode::ParentUnknown));
        }
        let found = chat.threads.find(&chat.forest, id, parent);
        // A thread may still have a row after retention has removed all its replies.
        let Some((slot, row)) = found.filter(|(_, row)| row.last.get() >= first) else {
            let nothing = Self { room: id, lane: None, is_thread: true, first: 1, last: 0 };
            return Ok(if parent < first { Err(ErrorCode::PositionGone) } else { Ok(nothing) });
        };
        let (lane, base) = (lane(&chat.forest, slot), row.base.get());
        let begins = chat.forest.first(lane) - base;
        let lane = Some((lane, base));
        let mut line = Self { room: id, lane, is_thread: true, first: begins, last: row.count.get() };
        if parent < first {
            // Retention may have removed some replies: start at the time of the room's oldest message.
            let since = time_of(chat, id, first, few)?;
            line.first = line.seek(chat, since, few)?;
        }
        Ok(Ok(line))
    }

    /// The number of the first message published at or after `time`.
    fn seek(&self, chat: &Chat, time: u64, few: &mut Few<'_>) -> Result<u64, Unanswered> {
        if self.is_thread && self.lane.is_none() {
            return Ok(self.first);
        }
        let (room, base) = self.lane.unwrap_or((self.number(chat), 0));
        let mut seek = Seek::new(room, time, base + self.first, base + self.last);
        match seek.look(&chat.forest.view(), few)? {
            Sought::Seq(seq) => Ok(seq - base),
            Sought::Needs(reference) => Err(Unanswered::Needs(reference)),
        }
    }

    fn wish(&self, chat: &Chat, query: &PageQuery<'_>, few: &mut Few<'_>) -> Refused<PageRange> {
        let (limit, end) = (query.limit, self.last + 1);
        let (at, newer, older) = match query.span {
            Span::Newest => (end, 0, limit),
            Span::From(at) => (at, limit, 0),
            Span::Before(at) => (at, 0, limit),
            Span::Around(at) => (at, limit - limit / 2, limit / 2),
            Span::Since { since, .. } => (self.seek(chat, since, few)?, limit, 0),
            Span::Until(until) => (self.seek(chat, until, few)?, 0, limit),
        };
        let until = match query.span {
            Span::Since { until: Some(until), .. } => self.seek(chat, until, few)?,
            _ => end,
        };
        let highest = if matches!(query.span, Span::Around(_)) { self.last } else { end };
        if at < self.first {
            return Ok(Err(ErrorCode::PositionGone));
        }
        if at > highest {
            return Ok(Err(ErrorCode::PositionAhead));
        }
        Ok(Ok(PageRange { at, newer, older, until: until.max(at) }))
    }

    /// Writes the requested range to the answer: newer messages ascending, then older ones descending.
    fn take(
        &self,
        chat: &Chat,
        wish: &PageRange,
        few: &mut Few<'_>,
        page: &mut Page<'_>,
    ) -> Result<Got, Unanswered> {
        let PageRange { at, newer, older, until } = *wish;
        // If both directions are requested, reserve half of the blocks and bytes for the older messages.
        let kept = if newer > 0 && older > 0 { few.left() / 2 } else { 0 };
        let room = if kept > 0 { page.answer.remaining() / 2 } else { 0 };
        few.most -= kept;
        let up = self.go(chat, (at, Direction::Up), (newer, until), few, (page, room));
        few.most += kept;
        if let (Err(Unanswered::Needs(_)), false) = (&up, self.is_thread) {
            // Announce the blocks of the descending pass too: finding them needs no message contents.
            let (first, last) = (self.first, until - 1);
            let down = reader::Page::new(self.number(chat), at - 1, Direction::Down, older, first, last);
            down.expect(&chat.forest.view(), few);
        }
        let up = up?;
        let down = self.go(chat, (at - 1, Direction::Down), (older, until), few, (page, 0))?;
        Ok(Got { low: at - down, high: at + up - 1 })
    }

    /// Writes up to `limit` messages starting at `from`, and returns how many it wrote.
    fn go(
        &self,
        chat: &Chat,
        (from, direction): (u64, Direction),
        (limit, until): (u32, u64),
        few: &mut Few<'_>,
        (page, room): (&mut Page<'_>, usize),
    ) -> Result<u64, Unanswered> {
        let mut count = 0;
        if !self.is_thread {
            let mut put = |record: &Record<'_>| {
                let is_put = put(chat, record, page, room)?;
                count += u64::from(is_put);
                Ok(is_put)
            };
            let pages = reader::Page::new(self.number(chat), from, direction, limit, self.first, until - 1);
            self.read(chat, pages, few, &mut put)?;
            return Ok(count);
        }
        let (first, head) = (chat.first(self.room), tables::room(&chat.forest, self.room).head);
        // Reserve half of the budget for the messages, however many parts of history the lane spans.
        let kept = few.left().div_ceil(2);
        few.most -= kept;
        let replies = self.replies(chat, (from, direction), (limit, until), few);
        few.most += kept;
        let replies = replies?;
        for (nth, seq) in replies.iter().copied().enumerate() {
            let mut is_put = false;
            let mut put = |record: &Record<'_>| {
                is_put = put(chat, record, page, room)?;
                Ok(is_put)
            };
            let message = |seq| reader::Page::new(self.number(chat), seq, Direction::Up, 1, first, head);
            if let Err(why) = self.read(chat, message(seq), few, &mut put) {
                // Announce the blocks of the remaining replies too, whose positions are already known.
                let view = chat.forest.view();
                replies[nth + 1..].iter().for_each(|seq| message(*seq).expect(&view, few));
                return Err(why);
            }
            if !is_put {
                break;
            }
            count += 1;
        }
        Ok(count)
    }

    /// The room sequences of the replies on a page of a thread.
    fn replies(
        &self,
        chat: &Chat,
        (from, direction): (u64, Direction),
        (limit, until): (u32, u64),
        few: &mut Few<'_>,
    ) -> Result<Vec<u64>, Unanswered> {
        let mut seqs = Vec::new();
        let Some((lane, base)) = self.lane else { return Ok(seqs) };
        let limit = limit.min(REPLIES_MAX);
        let (first, last) = (base + self.first, base + until - 1);
        let entries = reader::Page::new(lane, base + from, direction, limit, first, last);
        self.read(chat, entries, few, &mut |record| {
            seqs.push(threads::named(record)?);
            Ok(true)
        })?;
        Ok(seqs)
    }

    /// Passes records to `sink` until it returns false or the block budget runs out.
    fn read(
        &self,
        chat: &Chat,
        mut page: reader::Page,
        few: &mut Few<'_>,
        sink: &mut dyn FnMut(&Record<'_>) -> Result<bool, Malformed>,
    ) -> Result<(), Unanswered> {
        let mut is_whole = Ok(());
        let ended = page.go_on(&chat.forest.view(), few, &mut |record| match sink(record) {
            Ok(more) => more,
            Err(Malformed) => {
                is_whole = Err(Malformed);
                false
            }
        })?;
        is_whole?;
        match ended {
            Ended::Needs(reference) if !few.is_exhausted => Err(Unanswered::Needs(reference)),
            Ended::Needs(_) | Ended::Done => Ok(()),
        }
    }
}

impl Few<'_> {
    fn left(&self) -> usize {
        self.most - self.seen.len()
    }
}

/// Appends a message if it is the page's first, or if at least `room` bytes remain free afterwards.
fn put(chat: &Chat, record: &Record<'_>, page: &mut Page<'_>, room: usize) -> Result<bool, Malformed> {
    let mut event = message::event(&chat.forest, record)?;
    let (id, base) = (room_of(&chat.forest, record.room).ok_or(Malformed)?, record.seq - event.seq);
    if let Some((_, thread)) = chat.threads.find(&chat.forest, id, record.seq) {
        (event.thread.replies, event.thread.last_reply) = (thread.count.get(), thread.last.get() - base);
    }
    let leaves_room = page.count == 0 || page.answer.remaining() >= room + event.size();
    Ok(leaves_room && page.put_event(&RoomEvent::Message(event)))
}

/// The timestamp of a message.
fn time_of(chat: &Chat, room: RoomId, seq: u64, few: &mut Few<'_>) -> Result<u64, Unanswered> {
    let mut time = None;
    let mut page = reader::Page::new(number(&chat.forest, room), seq, Direction::Up, 1, seq, seq);
    let ended = page.go_on(&chat.forest.view(), few, &mut |record| {
        time = Some(record.time);
        true
    })?;
    match ended {
        Ended::Needs(reference) => Err(Unanswered::Needs(reference)),
        Ended::Done => time.ok_or(Unanswered::Malformed),
    }
}
