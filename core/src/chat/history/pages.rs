//! Paged history queries: over a room or a thread, from any position or time, in either direction.
//!
//! Invariant: a page is contiguous and reports whether more messages exist at each end. It reads at most
//! `BLOCKS_MAX` blocks of history, and ends early if it needs another or the answer buffer is full. It always holds at
//! least one message, if any matches.
//!
//! | purpose | maximum blocks |
//! |---|---|
//! | finding a time, per time given | 3 |
//! | finding the start of a thread whose parent retention removed | 4 |
//! | a thread's lane entries | one more than they fill, per part of history crossed; half the remaining budget |
//! | a room's messages | the same |
//! | skipping a wave of other entries | about 4/3 of the binary logarithm of the blocks that it fills |
//! | a thread's messages | one per message |

mod merged;
mod waves;

use alloc::vec::Vec;
use core::ops::Range;

use self::waves::Wave;
use super::budget::{BlockBudget, or_partial};
use crate::chat::answer::page_counts::PageCounts;
use crate::chat::answer::{Page, begin, refuse};
use crate::chat::ids::{Position, RoomId};
use crate::chat::rows::messages::Summary;
use crate::chat::tables::records::{self, RoomFields};
use crate::chat::tables::{HAS_THREADS, lane, number};
use crate::chat::{Chat, NEVER_FULL, legacy};
use crate::errors::ErrorCode;
use crate::machine::{PutAnswer, Unanswered};
use crate::store::history::reader::{self, Blocks, Direction, Seek};
use crate::store::history::record::Record;
use crate::wire::codec::{Malformed, Reader};
use crate::wire::global::{Entry, Order};
use crate::wire::page::{PageQuery, Span};

/// Maximum number of replies looked up for one page of a thread.
const REPLIES_MAX: u32 = 256;

/// Maximum number of entries that a page reads in one direction, if only its messages count. It may skip more.
const COVERED_MAX: u32 = 4096;

/// What a page's limit counts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Counted {
    Entries,
    Messages,
    /// The messages without a parent.
    Roots,
}

impl Counted {
    pub(crate) fn includes(self, is_message: bool, has_parent: bool) -> bool {
        match self {
            Self::Entries => true,
            Self::Messages => is_message,
            Self::Roots => is_message && !has_parent,
        }
    }
}

/// The sequence being paged, numbered `first` to `last`: a room's messages or a thread's replies.
struct Timeline {
    room: RoomId,
    /// The lane of a thread from before release 3, and the lane number just before its first reply.
    lane: Option<(u32, u64)>,
    /// The position of a thread's parent, or zero for a room.
    parent: u64,
    counted: Counted,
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

/// How a page is made, apart from what its query says.
#[derive(Clone, Copy)]
pub(crate) struct Paging {
    /// The most blocks of history to read.
    pub(crate) blocks_max: u32,
    pub(crate) counted: Counted,
    pub(crate) order: Order,
    pub(crate) marker_counts: Option<PageCounts>,
    /// The sequence of a read marker. The page is then around the next entry, whatever its query's span.
    pub(crate) read: Option<u64>,
}

/// The part of a page in one direction.
#[derive(Clone, Copy)]
struct Leg {
    from: u64,
    direction: Direction,
    limit: u32,
    /// Exclusive upper bound.
    until: u64,
    /// The bytes of the answer that are left for the other direction.
    reserved: usize,
}

type Refused<T> = Result<Result<T, ErrorCode>, Unanswered>;

/// Answers with a page of a room or a thread.
pub(crate) fn answer(
    chat: &Chat,
    id: RoomId,
    Paging { blocks_max, counted, order, marker_counts, read }: Paging,
    query: &PageQuery<'_>,
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<(), Unanswered> {
    let query = &in_positions(query, chat.base(id));
    let mut budget = BlockBudget::new(blocks, blocks_max);
    let timeline = match Timeline::of(chat, id, query.thread, &mut budget)? {
        Ok(timeline) => Timeline { counted, ..timeline },
        Err(error) => {
            refuse(chat, error, Some(id), answer);
            return Ok(());
        }
    };

    let span = read.map_or(Ok(query.span), |read| timeline.span_after(chat, read, &mut budget))?;
    let query = &PageQuery { span, ..*query };
    if order != Order::Arrival && chat.is_global(id) {
        return timeline.answer_merged(chat, query, order, marker_counts, &mut budget, answer);
    }

    let range = timeline.range(chat, query, &mut budget)?;
    let Some(mut page) = begin(chat, range.as_ref().err().copied(), Some(id), answer) else { return Ok(()) };

    if timeline.parent > 0 {
        page.set_numbers([timeline.first, timeline.last]);
    }
    page.marker_counts = marker_counts;

    let Ok(range) = range else {
        page.finish_both(false, false);
        return Ok(());
    };

    let written = timeline.write(chat, &range, &mut budget, &mut page)?;
    page.finish_both(written.end <= timeline.last.min(range.until - 1), written.start > timeline.first);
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

impl Timeline {
    /// The room's number in history.
    fn number(&self, chat: &Chat) -> u32 {
        number(&chat.forest, self.room)
    }

    fn of(chat: &Chat, id: RoomId, parent: u64, budget: &mut BlockBudget<'_>) -> Refused<Self> {
        let first = chat.first(id);
        let head = chat.room_row(id).head;
        let counted = Counted::Entries;
        if parent == 0 {
            return Ok(Ok(Self { room: id, lane: None, parent, counted, first, last: head }));
        }
        if parent > head {
            return Ok(Err(ErrorCode::ParentUnknown));
        }

        let found = chat.legacy.threads.find(&chat.forest, id, parent);
        // A thread may still have a row after retention has removed all its replies.
        let Some((slot, row)) = found.filter(|(_, row)| row.last.get() >= first) else {
            let summary = budget.rows(|source| chat.summary(source, id.at(Position(parent))))?;
            let mut timeline =
                Self { room: id, lane: None, parent, counted, first: 1, last: summary.replies };
            if parent < first {
                timeline.first = timeline.reply_from(chat, first, budget)?;
            }
            return Ok(if parent.max(summary.last_reply.0) < first {
                Err(ErrorCode::PositionGone)
            } else {
                Ok(timeline)
            });
        };

        let lane = lane(&chat.forest, slot);
        let base = row.base.get();
        let begins = chat.forest.first(lane) - base;
        let lane = Some((lane, base));
        let mut timeline = Self { room: id, lane, parent, counted, first: begins, last: row.count.get() };

        if parent < first {
            // Retention may have removed some replies: start at the time of the room's oldest message.
            let since = super::read_one(chat, id, first, budget, |record| Ok(record.time))?;
            timeline.first = timeline.seek(chat, since, budget)?;
        }

        Ok(Ok(timeline))
    }

    /// The span around the first entry after a marker, or the newest entries if there is none.
    fn span_after(&self, chat: &Chat, read: u64, budget: &mut BlockBudget<'_>) -> Result<Span, Unanswered> {
        let position = (chat.base(self.room) + read + 1).max(chat.first(self.room));
        let at = if position > chat.room_row(self.room).head {
            return Ok(Span::Newest);
        } else if self.parent == 0 {
            position
        } else if self.lane.is_none() {
            self.reply_from(chat, position, budget)?
        } else {
            let time = super::read_one(chat, self.room, position, budget, |record| Ok(record.time))?;
            self.seek(chat, time, budget)?
        };
        Ok(if at > self.last { Span::Newest } else { Span::Around(at) })
    }

    /// The number of the first message published at or after `time`.
    fn seek(&self, chat: &Chat, time: u64, budget: &mut BlockBudget<'_>) -> Result<u64, Unanswered> {
        if self.parent > 0 && self.lane.is_none() {
            if self.last == 0 {
                return Ok(self.first);
            }
            let seek =
                Seek::new(self.number(chat), time, chat.first(self.room), chat.room_row(self.room).head);
            return self.reply_from(chat, super::seek(chat, seek, budget)?, budget);
        }

        let (room, base) = self.lane.unwrap_or((self.number(chat), 0));
        Ok(super::seek(chat, Seek::new(room, time, base + self.first, base + self.last), budget)? - base)
    }

    /// In a thread without a lane, the number of the first reply at or after a position.
    fn reply_from(
        &self,
        chat: &Chat,
        position: u64,
        budget: &mut BlockBudget<'_>,
    ) -> Result<u64, Unanswered> {
        let mut low = self.first;
        let mut high = self.last + 1;
        while low < high {
            let middle = low.midpoint(high);
            let found = budget
                .rows(|source| chat.reply_position(source, self.room.at(Position(self.parent)), middle))?;
            (low, high) = if found < Position(position) { (middle + 1, high) } else { (low, middle) };
        }
        Ok(low)
    }

    fn range(&self, chat: &Chat, query: &PageQuery<'_>, budget: &mut BlockBudget<'_>) -> Refused<PageRange> {
        let limit = query.limit;
        let end = self.last + 1;
        let (at, newer, older) = match query.span {
            Span::Newest => (end, 0, limit),
            Span::From(at) => (at, limit, 0),
            Span::Before(at) => (at, 0, limit),
            Span::Around(at) => (at, limit - limit / 2, limit / 2),
            Span::Since { since, .. } => (self.seek(chat, since, budget)?, limit, 0),
            Span::Until(until) => (self.seek(chat, until, budget)?, 0, limit),
        };

        let until = match query.span {
            Span::Since { until: Some(until), .. } => self.seek(chat, until, budget)?,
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
    /// Returns the part that was written.
    fn write(
        &self,
        chat: &Chat,
        range: &PageRange,
        budget: &mut BlockBudget<'_>,
        page: &mut Page<'_>,
    ) -> Result<Range<u64>, Unanswered> {
        let PageRange { at, newer, older, until } = *range;
        // If both directions are requested, reserve half of the blocks and bytes for the older messages.
        let kept = if newer > 0 && older > 0 { budget.left() / 2 } else { 0 };
        let reserved = if kept > 0 { page.answer.remaining() / 2 } else { 0 };

        budget.most -= kept;
        let leg = Leg { from: at, direction: Direction::Up, limit: newer, until, reserved };
        let up = self.write_from(chat, leg, budget, page);
        budget.most += kept;

        if let (Err(Unanswered::Needs(_)), false) = (&up, self.parent > 0) {
            // Announce the blocks of the descending pass too: finding them needs no message contents.
            let first = self.first;
            let last = until - 1;
            let down = reader::Page::new(self.number(chat), at - 1, Direction::Down, older, first, last);
            down.expect(&chat.forest.view(), budget);
        }

        let up = up?;
        let leg = Leg { from: at - 1, direction: Direction::Down, limit: older, until, reserved: 0 };
        let down = self.write_from(chat, leg, budget, page)?;
        Ok(at - down..at + up)
    }

    /// Writes the messages of one direction, and returns how many it wrote.
    fn write_from(
        &self,
        chat: &Chat,
        leg: Leg,
        budget: &mut BlockBudget<'_>,
        page: &mut Page<'_>,
    ) -> Result<u64, Unanswered> {
        if self.parent == 0 {
            return self.write_entries(chat, leg, budget, page);
        }

        let mut count = 0;
        let first = chat.first(self.room);
        let head = chat.room_row(self.room).head;

        // Reserve half of the budget for the messages, however many parts of history the lane spans.
        let kept = budget.left().div_ceil(2);
        budget.most -= kept;

        let replies = self.replies(chat, leg, budget);
        budget.most += kept;

        let replies = replies?;
        let nested = replies.iter().filter(|_| chat.may_have(self.room, HAS_THREADS));
        let threads: Vec<_> = budget.rows(|source| {
            nested.map(|at| (Position(*at), chat.summary(source, self.room.at(Position(*at))))).collect()
        })?;

        let room = RoomFields::of(&chat.forest, self.room);
        for (nth, seq) in replies.iter().copied().enumerate() {
            let mut is_put = false;
            let mut put = |record: &Record<'_>| {
                is_put = put(
                    event(chat, &room, record, threads.get(nth..=nth).unwrap_or_default())?,
                    page,
                    leg.reserved,
                );
                if is_put {
                    page.cover(record);
                }
                Ok(is_put)
            };

            let message = |seq| reader::Page::new(self.number(chat), seq, Direction::Up, 1, first, head);
            if let Err(why) = self.read(chat, message(seq), budget, &mut put) {
                // Announce the blocks of the remaining replies too, whose positions are already known.
                let view = chat.forest.view();
                replies[nth + 1..].iter().for_each(|seq| message(*seq).expect(&view, budget));
                return Err(why);
            }

            if !is_put {
                break;
            }
            count += 1;
        }
        Ok(count)
    }

    /// Like [`Self::write_from`], for a room. Entries that do not count are made up for by reading on, or skipped. They only mark
    /// how far the page reaches, so they are written at its ends alone, and without their bodies.
    fn write_entries(
        &self,
        chat: &Chat,
        leg: Leg,
        budget: &mut BlockBudget<'_>,
        page: &mut Page<'_>,
    ) -> Result<u64, Unanswered> {
        let Leg { from, direction, limit, until, reserved } = leg;
        if limit == 0 {
            return Ok(0);
        }

        let room = RoomFields::of(&chat.forest, self.room);
        let base = chat.base(self.room);
        let mut count = 0_u32;
        let mut skipped = 0;
        let mut step = limit;
        let mut left = limit;
        let mut last = Vec::new();
        let mut wave = Wave::default();

        loop {
            let before = count;
            let covered = u64::from(count) + skipped;
            let from = if direction == Direction::Up { from + covered } else { from - covered };
            let mut threads = Vec::new();

            if chat.may_have(self.room, HAS_THREADS) {
                step = step.min(COVERED_MAX);
                threads = self.threads_in(chat, Leg { from, limit: step, ..leg }, budget)?;
            }

            let entries = reader::Page::new(self.number(chat), from, direction, step, self.first, until - 1);
            self.read(chat, entries, budget, &mut |record| {
                let is_counted = self.counted.includes(records::is_message(record), record.parent > 0);
                let mut event = event(chat, &room, record, &threads)?;
                event.message.body = if is_counted { event.body } else { &[] };
                let is_left_out = !is_counted && count > 0;
                let is_put = left > 0
                    && if is_left_out { fits(&event, page, reserved) } else { put(event, page, reserved) };
                if !is_put {
                    return Ok(false);
                }

                page.cover(record);
                last.clear();
                if is_left_out {
                    event.encode(&mut last).expect(NEVER_FULL);
                }

                count += 1;
                if is_counted {
                    left -= 1;
                    wave = Wave::default();
                } else {
                    wave.extend(record, if event.parent > 0 { base + event.parent } else { 0 });
                }
                Ok(is_counted || !wave.is_long(chat))
            })?;

            if wave.is_long(chat) && count < COVERED_MAX {
                // The wave's last entry is read, because the page may end with it.
                skipped +=
                    self.rest_of_wave(chat, &core::mem::take(&mut wave), leg, budget)?.saturating_sub(1);
                step = left.saturating_add(1);
            } else if left == 0 || count - before < step || count >= COVERED_MAX {
                break;
            } else {
                step = left.max(step.saturating_mul(2).min(count).min(COVERED_MAX - count));
            }
        }

        if let Ok(last) = Entry::decode(&mut Reader::new(&last)) {
            page.put_covered(&last);
        }
        Ok(u64::from(count) + skipped)
    }

    /// The summaries of the entries that a leg of a room may read.
    fn threads_in(
        &self,
        chat: &Chat,
        leg: Leg,
        budget: &mut BlockBudget<'_>,
    ) -> Result<Vec<(Position, Summary)>, Unanswered> {
        let length = u64::from(leg.limit);
        let low = if leg.direction == Direction::Up { leg.from } else { leg.from.saturating_sub(length) };
        budget.rows(|source| chat.summaries(source, self.room, Position(low), Position(low + length)))
    }

    /// The room sequences of the replies on a page of a thread.
    fn replies(&self, chat: &Chat, leg: Leg, budget: &mut BlockBudget<'_>) -> Result<Vec<u64>, Unanswered> {
        let Leg { from, direction, limit, until, .. } = leg;
        let mut seqs = Vec::new();
        let limit = limit.min(REPLIES_MAX);
        let Some((lane, base)) = self.lane else {
            let numbers = (0..limit.into())
                .map(|nth| if direction == Direction::Up { from + nth } else { from.saturating_sub(nth) });
            let numbers = numbers.take_while(|number| (self.first..until).contains(number));
            return budget.rows(|source| {
                numbers
                    .map(|number| chat.reply_position(source, self.room.at(Position(self.parent)), number).0)
                    .collect()
            });
        };

        let first = base + self.first;
        let last = base + until - 1;
        let entries = reader::Page::new(lane, base + from, direction, limit, first, last);
        self.read(chat, entries, budget, &mut |record| {
            seqs.push(legacy::reply_position(record)?);
            Ok(true)
        })?;
        Ok(seqs)
    }

    /// Passes records to `sink` until it returns false or the block budget runs out.
    fn read(
        &self,
        chat: &Chat,
        mut page: reader::Page,
        budget: &mut BlockBudget<'_>,
        sink: &mut dyn FnMut(&Record<'_>) -> Result<bool, Malformed>,
    ) -> Result<(), Unanswered> {
        or_partial(super::read(chat, &mut page, budget, sink), budget.is_exhausted)
    }
}

/// A record with the state of its thread.
fn event<'a>(
    chat: &'a Chat,
    room: &RoomFields<'a>,
    record: &Record<'a>,
    threads: &[(Position, Summary)],
) -> Result<Entry<'a>, Malformed> {
    let mut event = records::entry_in(&chat.forest, room, record)?;
    let base = record.seq - event.seq;
    let found = threads.binary_search_by_key(&Position(record.seq), |(position, _)| *position);
    let summary = found.ok().map(|at| &threads[at].1);
    if let Some((_, thread)) = chat.legacy.threads.find(&chat.forest, room.id, record.seq) {
        event.message.thread.replies =
            thread.count.get().saturating_sub(summary.map_or(0, |it| it.erased_replies));
        event.message.thread.last_reply = thread.last.get() - base;
    } else if let Some(summary) = summary {
        event.message.thread.replies = summary.replies.saturating_sub(summary.erased_replies);
        event.message.thread.last_reply = summary.last_reply.0.saturating_sub(base);
    }
    Ok(event)
}

/// Whether at least `reserved` bytes would remain free after a message.
fn fits(event: &Entry<'_>, page: &Page<'_>, reserved: usize) -> bool {
    page.space() >= reserved + event.size()
}

/// Appends a message if it fits, or is the page's first.
fn put(event: Entry<'_>, page: &mut Page<'_>, reserved: usize) -> bool {
    (page.count == 0 || fits(&event, page, reserved)) && page.put_event(&event)
}
