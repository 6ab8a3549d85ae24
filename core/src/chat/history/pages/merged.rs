//! Pages of a global room in the merged order. Rows give the positions, and each entry is then read by itself.

use alloc::vec::Vec;

use zerocopy::IntoBytes as _;

use super::{COVERED_MAX, Timeline, event, put};
use crate::chat::answer::page_counts::PageCounts;
use crate::chat::answer::{Page, begin};
use crate::chat::history::ascending;
use crate::chat::history::budget::BlockBudget;
use crate::chat::ids::Position;
use crate::chat::rows::global::{MERGED_REPLY, MergedEntry};
use crate::chat::rows::packed::Packed as _;
use crate::chat::state::Chat;
use crate::chat::tables::HAS_THREADS;
use crate::chat::tables::records::RoomFields;
use crate::errors::ErrorCode;
use crate::machine::{PutAnswer, Unanswered};
use crate::store::history::reader::Direction;
use crate::store::rows::{Bytes, Source, concat};
use crate::wire::chat::KIND_MESSAGE;
use crate::wire::global::{EntryId, Order};
use crate::wire::page::{PageQuery, Span};

/// Maximum number of rows that a page reads in one direction to find its first message. The counts by which a wave is
/// skipped hold only in the order of arrival.
const SEARCHED_MAX: u32 = 65_536;

/// One direction of a page: the positions, each with whether it counts, and whether more follow.
struct Half {
    entries: Vec<(u64, bool)>,
    has_more: bool,
}

impl Timeline {
    #[cold]
    pub(super) fn answer_merged(
        &self,
        chat: &Chat,
        query: &PageQuery<'_>,
        order: Order,
        marker_counts: Option<PageCounts>,
        budget: &mut BlockBudget<'_>,
        answer: &mut dyn PutAnswer,
    ) -> Result<(), Unanswered> {
        let start = budget.rows(|source| self.start(chat, source, query.span, order))?;
        let Some(mut page) = begin(chat, start.as_ref().err().copied(), Some(self.room), answer) else {
            return Ok(());
        };

        if self.parent > 0 {
            page.set_numbers([self.first, self.last]);
        }
        page.marker_counts = marker_counts;

        let Ok(start) = start else {
            page.finish(false);
            return Ok(());
        };

        let (older, until) = match query.span {
            Span::Newest | Span::Before(_) | Span::Until(_) => (query.limit, None),
            Span::Around(_) => (query.limit / 2, None),
            Span::From(_) => (0, None),
            Span::Since { until, .. } => (0, until),
        };

        let halves = [(Direction::Up, query.limit - older), (Direction::Down, older)];
        let [up, down] = budget.rows(|source| {
            halves.map(|(direction, limit)| self.half(chat, source, &start, until, direction, limit))
        })?;

        // Each direction gets half of the blocks and bytes.
        let (kept, reserved) =
            if down.entries.is_empty() { (0, 0) } else { (budget.left() / 2, page.answer.remaining() / 2) };
        budget.most -= kept;

        let has_newer = self.write_half(chat, &up, budget, &mut page, reserved)?;
        budget.most += kept;

        let has_older = self.write_half(chat, &down, budget, &mut page, 0)?;
        page.finish_both(has_newer, has_older);
        Ok(())
    }

    /// The key between the older entries of a page and the newer ones.
    fn start(
        &self,
        chat: &Chat,
        source: &mut Source<'_>,
        span: Span,
        order: Order,
    ) -> Result<Bytes, ErrorCode> {
        let at_stamp = |stamp| Ok(concat(&[EntryId::at(stamp).as_bytes()]));
        let zero = if self.parent > 0 { 0 } else { chat.base(self.room) };
        let (at, suffix): (u64, &[u8]) = match span {
            Span::Newest => return at_stamp(u64::MAX),
            Span::Since { since: stamp, .. } | Span::Until(stamp) => return at_stamp(stamp),
            Span::From(at) if order == Order::MergedAfter && at <= zero + 1 => return at_stamp(0),
            Span::From(at) if order == Order::MergedAfter => (at - 1, &[0]),
            Span::From(at) | Span::Before(at) if at == self.last + 1 => return at_stamp(u64::MAX),
            Span::From(at) | Span::Before(at) | Span::Around(at) => (at, &[]),
        };

        if at > self.last {
            return Err(ErrorCode::PositionAhead);
        }

        let position = if self.parent > 0 {
            chat.reply_position(source, self.room.at(Position(self.parent)), at)
        } else {
            Position(at)
        };

        let trace = chat.trace(source, self.room.at(position)).filter(|_| at >= self.first);
        Ok(concat(&[trace.ok_or(ErrorCode::PositionGone)?.id.as_bytes(), suffix]))
    }

    /// Entries that do not count only mark how far the page reaches, so they are listed at its ends alone.
    fn half(
        &self,
        chat: &Chat,
        source: &mut Source<'_>,
        start: &[u8],
        until: Option<u64>,
        direction: Direction,
        mut left: u32,
    ) -> Half {
        let mut half = Half { entries: Vec::new(), has_more: false };
        let mut covered = 0;
        let mut covered_max = SEARCHED_MAX;
        let first = chat.first(self.room);
        let sink = &mut |id: &[u8], value: &[u8]| {
            let MergedEntry { position: Position(position), kind } = MergedEntry::unpack(value);
            if until.is_some_and(|until| EntryId::of(id).stamp() >= until) {
                return false;
            }
            half.has_more = position >= first && (left == 0 || covered >= covered_max);
            if position >= first && !half.has_more {
                let is_reply = kind == MERGED_REPLY;
                let is_counted = self.counted.includes(is_reply || kind == KIND_MESSAGE, is_reply);
                half.entries.pop_if(|(_, was_counted)| !*was_counted && covered > 1);
                half.entries.push((position, is_counted));
                left -= u32::from(is_counted);
                covered += 1;
                if is_counted {
                    covered_max = covered_max.min(covered + COVERED_MAX);
                }
            }
            !half.has_more
        };

        let prefix = chat.merged_key(self.room, Position(self.parent), &[]);
        match direction {
            Direction::Up => source.scan(&chat.forest, &prefix, start, sink),
            Direction::Down => source.scan_back(&chat.forest, &prefix, start, sink),
        }
        half
    }

    /// Returns whether there are entries beyond those that it has written.
    fn write_half(
        &self,
        chat: &Chat,
        half: &Half,
        budget: &mut BlockBudget<'_>,
        page: &mut Page<'_>,
        reserved: usize,
    ) -> Result<bool, Unanswered> {
        let room = RoomFields::of(&chat.forest, self.room);
        let cursor = |position| ascending(chat, self.room, position, position, 1);
        for (nth, &(position, is_counted)) in half.entries.iter().enumerate() {
            let has_threads = chat.may_have(self.room, HAS_THREADS);
            let mut is_put = false;
            let thread = budget.rows(|source| {
                has_threads
                    .then(|| (Position(position), chat.summary(source, self.room.at(Position(position)))))
            })?;
            let read = self.read(chat, cursor(position), budget, &mut |record| {
                let mut entry = event(chat, &room, record, thread.as_slice())?;
                entry.message.body = if is_counted { entry.body } else { &[] };
                is_put = put(entry, page, reserved);
                if is_put {
                    page.cover(record);
                }
                Ok(false)
            });

            read.inspect_err(|_| {
                half.entries[nth + 1..]
                    .iter()
                    .for_each(|it| cursor(it.0).expect(&chat.forest.view(), budget));
            })?;
            if !is_put {
                return Ok(true);
            }
        }

        Ok(half.has_more)
    }
}
