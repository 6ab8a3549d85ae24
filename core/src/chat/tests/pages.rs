//! Tests of paged queries against a list model, with history in the memtable, in runs and under compaction.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use proptest::prelude::*;

use super::disk::Disk;
use super::*;
use crate::machine::Unanswered;
use crate::wire::page::{PageQuery, Span};

/// A block source that counts distinct blocks.
struct Counted<'a> {
    disk: &'a mut Disk,
    seen: Vec<BlockRef>,
}

impl Blocks for Counted<'_> {
    fn get(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        if !self.seen.contains(reference) {
            self.seen.push(*reference);
        }
        self.disk.get(reference)
    }
}

/// A block source with a partial cache, which records the blocks that a reader announces.
struct Fetched<'a> {
    disk: &'a mut Disk,
    here: BTreeSet<BlockRef>,
    named: Vec<BlockRef>,
    /// The cached blocks that were actually read.
    used: BTreeSet<BlockRef>,
}

impl Blocks for Fetched<'_> {
    fn get(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        let is_here = self.here.contains(reference);
        self.used.extend(is_here.then_some(*reference));
        if is_here { self.disk.get(reference) } else { None }
    }

    fn expect(&mut self, reference: &BlockRef) {
        self.named.push(*reference);
    }
}

/// Repeats a query, each time fetching the blocks announced by the last attempt. Returns the number of waits,
/// of blocks fetched and of blocks used.
fn fetch_page(chat: &Chat, query: PageQuery<'_>, bytes: usize, disk: &mut Disk) -> (usize, usize, usize) {
    let mut encoded = Vec::new();
    Query::Page(query).encode(&mut encoded).unwrap();
    let pool = crate::pool::Pool::new(&[crate::pool::Class { size: bytes, count: 1 }]);
    let mut blocks = Fetched { disk, here: BTreeSet::new(), named: Vec::new(), used: BTreeSet::new() };
    for waits in 0.. {
        let mut answer = pool.draft(bytes).unwrap();
        blocks.used.clear();
        match chat.query(&encoded, &mut blocks, &mut answer) {
            Ok(()) => return (waits, blocks.here.len(), blocks.used.len()),
            Err(Unanswered::Needs(reference)) => {
                assert!(blocks.named.len() <= 24, "bounded: {}", blocks.named.len());
                blocks.here.insert(reference);
                blocks.here.extend(blocks.named.drain(..));
            }
            Err(Unanswered::Malformed) => panic!("what is referenced is ours"),
        }
    }
    unreachable!("an answer comes")
}

/// A decoded page.
struct Asked {
    head: AnswerHead,
    /// Thread number (zero if none) and room sequence, sorted by sequence.
    messages: Vec<(u64, u64)>,
    /// Sequence, reply count and last reply of each message that has replies.
    replied: Vec<(u64, u64, u64)>,
    blocks: usize,
}

fn ask_page(chat: &Chat, query: PageQuery<'_>, bytes: usize, disk: &mut Disk) -> Asked {
    let mut encoded = Vec::new();
    Query::Page(query).encode(&mut encoded).unwrap();
    let pool = crate::pool::Pool::new(&[crate::pool::Class { size: bytes, count: 1 }]);
    let mut answer = pool.draft(bytes).unwrap();
    let mut blocks = Counted { disk, seen: Vec::new() };
    chat.query(&encoded, &mut blocks, &mut answer).expect("all blocks are here");
    let blocks = blocks.seen.len();
    let mut reader = Reader::new(answer.bytes());
    let head = AnswerHead::decode(&mut reader).unwrap();
    let (mut messages, mut replied) = (Vec::new(), Vec::new());
    for _ in 0..head.count {
        let Ok(RoomEvent::Message(message)) = RoomEvent::decode(&mut reader) else { panic!("a message") };
        let Thread { seq, replies, last_reply } = message.thread;
        messages.push((seq, message.seq));
        if replies > 0 {
            replied.push((message.seq, replies, last_reply));
        }
    }
    assert!(reader.is_empty());
    messages.sort_unstable_by_key(|(_, seq)| *seq);
    replied.sort_unstable();
    Asked { head, messages, replied, blocks }
}

/// All retained replies of a thread: numbers and sequences.
pub(super) fn ask_thread(
    chat: &Chat,
    tenant: TenantId,
    room: &str,
    parent: u64,
    disk: &mut Disk,
) -> Result<Vec<(u64, u64)>, ErrorCode> {
    let mut all: Vec<(u64, u64)> = Vec::new();
    loop {
        let span = all.last().map_or(Span::Newest, |_| Span::Before(all[0].0));
        let query = PageQuery { tenant, room, thread: parent, span, limit: 5 };
        let page = ask_page(chat, query, 1 << 16, disk);
        if let Some(error) = page.head.error {
            return Err(error);
        }
        all.splice(0..0, page.messages);
        if !page.head.older {
            assert_eq!(page.head.thread, [all[0].0, all.last().unwrap().0]);
            return Ok(all);
        }
    }
}

/// Position, number in the thread, sequence, time.
type Placed = (u64, u64, u64, u64);

/// The model of a room: each message's parent, reply number and time.
#[derive(Debug, Default)]
struct Model {
    sent: Vec<(u64, u64, u64)>,
    kept: u64,
}

impl Model {
    fn first(&self) -> u64 {
        let head = self.sent.len() as u64;
        if self.kept == 0 { 1 } else { head.saturating_sub(self.kept) + 1 }
    }

    /// The retained messages of the room or a thread: position, number, sequence, time.
    fn line(&self, thread: u64) -> Vec<Placed> {
        let all = (1..).zip(&self.sent).filter(|(seq, _)| *seq >= self.first());
        let of = all.filter(|(_, (parent, ..))| thread == 0 || *parent == thread);
        of.map(|(seq, (_, number, time))| (if thread == 0 { seq } else { *number }, *number, seq, *time))
            .collect()
    }

    /// A message's reply count and last reply, including replies that retention removed.
    fn replies(&self, parent: u64) -> (u64, u64) {
        let of = (1..).zip(&self.sent).filter(|(_, (of, ..))| *of == parent);
        of.fold((0, 0), |(count, _), (seq, _)| (count + 1, seq))
    }

    /// The expected page if only `limit` bounds it, or the expected error.
    fn page(&self, thread: u64, span: Span, limit: usize) -> Result<Page, ErrorCode> {
        let (line, head) = (self.line(thread), self.sent.len() as u64);
        if thread > head {
            return Err(ErrorCode::ParentUnknown);
        }
        if thread > 0 && thread < self.first() && line.is_empty() {
            return Err(ErrorCode::PositionGone);
        }
        let end = if thread == 0 { head } else { self.replies(thread).0 } + 1;
        let first = line.first().map_or(end, |it| it.0);
        if let Span::From(at) | Span::Before(at) | Span::Around(at) = span {
            if at < first {
                return Err(ErrorCode::PositionGone);
            }
            if at > end || (at == end && matches!(span, Span::Around(_))) {
                return Err(ErrorCode::PositionAhead);
            }
        }
        let before = |is: &dyn Fn(&Placed) -> bool| line.iter().take_while(|it| is(it)).count();
        let (at, newer, older) = match span {
            Span::Newest => (line.len(), 0, limit),
            Span::From(at) => (before(&|it| it.0 < at), limit, 0),
            Span::Before(at) => (before(&|it| it.0 < at), 0, limit),
            Span::Around(at) => (before(&|it| it.0 < at), limit - limit / 2, limit / 2),
            Span::Since { since, .. } => (before(&|it| it.3 < since), limit, 0),
            Span::Until(until) => (before(&|it| it.3 < until), 0, limit),
        };
        let until = match span {
            Span::Since { until: Some(until), .. } => before(&|it| it.3 < until).max(at),
            _ => line.len(),
        };
        let messages = line.iter().map(|it| (it.1, it.2)).collect();
        Ok(Page { line: messages, at, low: at.saturating_sub(older), high: (at + newer).min(until), until })
    }
}

/// An expected page: all messages of the room or thread, the requested position and the requested range.
struct Page {
    line: Vec<(u64, u64)>,
    at: usize,
    low: usize,
    high: usize,
    until: usize,
}

impl Page {
    /// Whether a page is a contiguous part of the expected range at the requested position, with correct end
    /// flags.
    fn agrees(&self, asked: &Asked) -> bool {
        let got = &asked.messages;
        let low = match got.first() {
            Some(first) => self.line.iter().position(|it| it == first).unwrap(),
            None => self.at,
        };
        let high = low + got.len();
        self.line[low..high] == got[..]
            && (self.low..=self.at).contains(&low)
            && (self.at..=self.high).contains(&high)
            && (got.is_empty() == (self.low == self.high))
            && (asked.head.older, asked.head.more) == (low > 0, high < self.until)
    }
}

/// Publishes to two rooms that share blocks. Each script entry is `(back, other, restart)`.
fn populate(kept: u64, script: &[(u64, bool, u8)]) -> (Harness, Model) {
    let mut shard = Harness::new(Limits { room_messages: kept as u32, ..Limits::tiny() });
    shard.open("r");
    shard.open("other");
    let mut model = Model { kept, ..Model::default() };
    for (number, (back, other, restart)) in script.iter().enumerate() {
        let head = model.sent.len() as u64;
        let room = if *other { "other" } else { "r" };
        // Pick one of a few existing parents.
        let parent = if *back == 0 || head == 0 || *other {
            0
        } else {
            (head / 8 * 8 + 1).saturating_sub((back - 1) * 8).max(model.first()).min(head)
        };
        let key = Key::new(NOW_MS, [number as u8, (number >> 8) as u8, 0, 0, 0, 0, 0, 0, 0, 0]);
        let outcome = shard.one(publish(Publish { room, parent, ..message(key, &[7; 300]) }));
        assert_eq!(outcome.error, None);
        if !*other {
            let of = if parent == 0 { 0 } else { model.replies(parent).0 + 1 };
            model.sent.push((parent, of, outcome.time));
        }
        if *restart == 0 {
            shard.restart();
        }
    }
    (shard, model)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_page_matches_the_model_and_its_block_budget(
        kept in prop_oneof![Just(0u64), Just(30), 3u64..60],
        script in prop::collection::vec((0u64..4, prop::bool::weighted(0.3), 0u8..12), 1..260),
        asked in prop::collection::vec((0u64..7, any::<prop::sample::Index>(), any::<prop::sample::Index>(), 1usize..30), 40),
        small in 700usize..3000,
    ) {
        let (mut shard, model) = populate(kept, &script);
        let head = model.sent.len() as u64;
        for (kind, one, other, limit) in asked {
            let thread = if limit % 2 == 0 { 0 } else { other.index(head as usize + 2) as u64 };
            let at = one.index(if thread == 0 { head as usize + 3 } else { 12 }) as u64;
            let time = |index: &prop::sample::Index| {
                NOW_MS * 1_000_000 + index.index(shard.op as usize + 3) as u64 * SECOND + u64::from(limit % 3 == 0)
            };
            let (since, until) = (time(&one), time(&other));
            let span = match kind {
                0 => Span::Newest,
                1 => Span::From(at),
                2 => Span::Before(at),
                3 => Span::Around(at),
                4 => Span::Since { since, until: None },
                5 => Span::Since { since, until: Some(until) },
                _ => Span::Until(until),
            };
            let query = PageQuery { tenant: TENANT, room: "r", thread, span, limit: limit as u32 };
            let expected = model.page(thread, span, limit);
            for bytes in [1 << 20, small] {
                let asked = ask_page(&shard.chat, query, bytes, &mut shard.disk);
                match &expected {
                    Err(error) => prop_assert_eq!(asked.head.error, Some(*error), "{:?}", query),
                    Ok(page) => {
                        prop_assert_eq!(asked.head.error, None, "{:?}", query);
                        prop_assert!(page.agrees(&asked), "{:?}: {:?} {:?}", query, asked.head, asked.messages);
                        // The page is complete unless bytes or blocks ran out.
                        let is_complete = asked.messages.len() == page.high - page.low;
                        prop_assert!(is_complete || bytes == small || asked.blocks >= 20, "{:?}", query);
                        for (seq, replies, last) in asked.replied {
                            prop_assert_eq!((replies, last), model.replies(seq));
                        }
                    }
                }
                prop_assert!(asked.blocks <= 24, "{} blocks for {:?}", asked.blocks, query);
                // Blocks are fetched in batches: one wait for messages and one for lane entries, per direction.
                // Only a time lookup proceeds block by block.
                let (waits, fetched, used) = fetch_page(&shard.chat, query, bytes, &mut shard.disk);
                let times = match span {
                    Span::Since { until: Some(_), .. } => 2,
                    Span::Since { .. } | Span::Until(_) => 1,
                    _ => 0,
                };
                let most = 3 * times + if thread == 0 { 1 } else { 4 + 4 };
                prop_assert!(waits <= most, "{} waits for {:?}", waits, query);
                let is_cut = bytes == small || asked.blocks >= 20;
                prop_assert!(is_cut || fetched == used, "{} of {} for {:?}", used, fetched, query);
            }
        }
    }
}

#[test]
fn a_page_of_a_room_takes_one_block_more_than_it_fills_for_each_part_and_three_for_each_time() {
    let script: Vec<(u64, bool, u8)> = (0..400).map(|at| (0, false, u8::from(at % 40 != 39))).collect();
    let (mut shard, _) = populate(0, &script);
    let parts = shard.chat.forest().tree().runs().count() + 1;
    let mut read = 0;
    for at in (1..=400).step_by(7) {
        let time = NOW_MS * 1_000_000 + at * SECOND;
        let seeks = |span: Span| match span {
            Span::Since { until: Some(_), .. } => 6,
            Span::Since { .. } | Span::Until(_) => 3,
            _ => 0,
        };
        for span in [
            Span::Newest,
            Span::From(at),
            Span::Before(at),
            Span::Around(at),
            Span::Since { since: time, until: Some(time + 20 * SECOND) },
            Span::Until(time),
        ] {
            let query = PageQuery { tenant: TENANT, room: "r", thread: 0, span, limit: 10 };
            let asked = ask_page(&shard.chat, query, 1 << 20, &mut shard.disk);
            // A one-sector block holds eight of these messages.
            let fills = asked.messages.len().div_ceil(8);
            assert!(asked.blocks <= fills + parts.min(2) * 2 + seeks(span), "{} for {span:?}", asked.blocks);
            read += asked.blocks;
        }
    }
    assert!(read > 100, "most of it is stored in blocks");
}

#[test]
fn h48_replies_are_numbered_and_expired_threads_free_their_slots() {
    let mut shard = Harness::new(Limits { room_messages: 6, threads: 2, ..Limits::tiny() });
    shard.open("r");
    let mut number = 0;
    let mut send = |shard: &mut Harness, parent| {
        number += 1;
        let outcome = shard.one(publish(Publish { parent, ..message(key(0, number), b"hi") }));
        let sent = match shard.events()[..] {
            [RoomEvent::Message(message)] => (message.parent, message.thread),
            _ => (parent, Thread::default()),
        };
        assert_eq!(sent.0, parent);
        (outcome.error, sent.1.seq)
    };
    assert_eq!(send(&mut shard, 1), (Some(ErrorCode::ParentUnknown), 0), "there is none");
    for parent in [0, 0, 0] {
        assert_eq!(send(&mut shard, parent), (None, 0));
    }
    assert_eq!(send(&mut shard, 1), (None, 1));
    assert_eq!(send(&mut shard, 2), (None, 1));
    assert_eq!(send(&mut shard, 1), (None, 2));
    shard.restart();
    assert_eq!(send(&mut shard, 3), (Some(ErrorCode::TooManyThreads), 0));
    assert_eq!(send(&mut shard, 4), (Some(ErrorCode::TooManyThreads), 0), "a reply may be answered too");
    assert_eq!(send(&mut shard, 2), (None, 2));
    // Retention has removed message 1, but its replies remain.
    assert_eq!(send(&mut shard, 1), (Some(ErrorCode::ParentUnknown), 0));
    let thread = |shard: &mut Harness| ask_thread(&shard.chat, TENANT, "r", 1, &mut shard.disk);
    assert_eq!(thread(&mut shard), Ok(vec![(1, 4), (2, 6)]));
    for _ in 0..4 {
        send(&mut shard, 0);
        shard.restart();
    }
    assert_eq!(thread(&mut shard), Ok(vec![(2, 6)]), "the first is gone");
    for _ in 0..3 {
        send(&mut shard, 0);
    }
    assert_eq!(thread(&mut shard), Err(ErrorCode::PositionGone));
    assert_eq!(shard.chat.usage().threads, 0);
    // The lane is reused, and none of its old records is visible.
    let head = 14;
    assert_eq!(send(&mut shard, head), (None, 1));
    shard.restart();
    assert_eq!(send(&mut shard, head), (None, 2));
    assert_eq!(ask_thread(&shard.chat, TENANT, "r", head, &mut shard.disk), Ok(vec![(1, 15), (2, 16)]));
    let before_threads = Limits { threads: 0, ..Limits::tiny() };
    let mut shard = Harness::new(before_threads);
    shard.open("r");
    assert_eq!(send(&mut shard, 0), (None, 0));
    assert_eq!(send(&mut shard, 1), (Some(ErrorCode::TooManyThreads), 0));
    shard.restart();
}

/// One reply per checkpoint interval, so the lane entries alone span more blocks than a page may read.
#[test]
fn a_thread_page_is_never_empty_however_many_parts_its_replies_span() {
    // As in production, sixteen runs are merged into one.
    let layout = Layout { wal_slots: 128, blocks_max: 4000, ..LAYOUT };
    let limits = Limits::tiny();
    let mut shard = Harness { chat: Chat::new(limits, &layout), ..Harness::new(limits) };
    shard.open("r");
    let (mut least, mut longest) = (usize::MAX, 0);
    for number in 0..150_u8 {
        let sent = Publish { parent: u64::from(number > 0), ..message(key(0, number), &[7; 300]) };
        assert_eq!(shard.one(publish(sent)).error, None);
        shard.op += 1;
        shard.disk.pass_through(&mut shard.chat, shard.op);
        let replies = u64::from(number);
        for at in (2..=replies).rev().step_by(9) {
            for (span, limit) in [(Span::Before(at), 100), (Span::Around(at), 3), (Span::Around(at), 100)] {
                let query = PageQuery { tenant: TENANT, room: "r", thread: 1, span, limit };
                let asked = ask_page(&shard.chat, query, 1 << 20, &mut shard.disk);
                assert!(asked.blocks <= 24);
                let has_it = asked.messages.iter().any(|(nth, _)| *nth == at);
                assert!(has_it || span == Span::Before(at), "{replies} replies, {query:?}");
                let count = asked.messages.len();
                (least, longest) = (least.min(count), longest.max(asked.blocks));
                assert!(count > 0, "{replies} replies, {query:?}");
            }
        }
    }
    assert!(longest >= 20 && least < 12, "{longest} blocks, {least} messages");
}
