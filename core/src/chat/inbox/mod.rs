//! Answers that show messages in their current state: the inbox, and pages with annotations.
//!
//! Invariant: like every answer, these need at most [`BLOCKS_MAX`] blocks, and end early otherwise.

use alloc::vec::Vec;

use super::queries::put;
use super::{number, rows};
use crate::chat::answer::{BLOCKS_MAX, Page};
use crate::chat::rooms::RoomId;
use crate::chat::{Chat, NEVER_FULL, history, pages, tables};
use crate::machine::{PutAnswer, Unanswered};
use crate::pool::Full;
use crate::store::grid::block::BlockRef;
use crate::store::history::reader::{self, Blocks, Direction, Ended};
use crate::types::TenantId;
use crate::wire::chat::{AnswerHead, KIND_MESSAGE, MessageEvent, RoomEvent};
use crate::wire::codec::{Malformed, Reader};
use crate::wire::page::PageQuery;
use crate::wire::rooms::{Annotation, InboxItem};

/// The blocks that a page leaves for its edits.
const FOR_EDITS: usize = 8;
/// Maximum different reactions shown for a message.
const REACTIONS_SHOWN: usize = 32;

/// The distinct blocks that reads would need.
#[derive(Default)]
struct Needed(Vec<BlockRef>);

impl Blocks for Needed {
    fn get(&mut self, _: &BlockRef) -> Option<&[u8]> {
        None
    }

    fn expect(&mut self, reference: &BlockRef) {
        if !self.0.contains(reference) {
            self.0.push(*reference);
        }
    }
}

impl Needed {
    fn add(&mut self, chat: &Chat, id: RoomId, position: u64) {
        single(chat, id, position).expect(&chat.forest.view(), self);
    }

    /// Lets the source fetch the blocks together.
    fn announce(&self, blocks: &mut dyn Blocks) {
        self.0.iter().for_each(|reference| blocks.expect(reference));
    }
}

fn single(chat: &Chat, id: RoomId, position: u64) -> reader::Page {
    reader::Page::new(number(&chat.forest, id), position, Direction::Up, 1, position, position)
}

/// Passes the retained entry at a position to `sink`.
fn read(
    chat: &Chat,
    (id, position): (RoomId, u64),
    blocks: &mut dyn Blocks,
    mut sink: impl FnMut(MessageEvent<'_>),
) -> Result<(), Unanswered> {
    let mut found = Err(Malformed);
    let ended = single(chat, id, position).go_on(&chat.forest.view(), blocks, &mut |record| {
        found = history::event(&chat.forest, record).map(&mut sink);
        false
    })?;
    match ended {
        Ended::Needs(reference) => Err(Unanswered::Needs(reference)),
        Ended::Done => Ok(found?),
    }
}

/// Encodes the annotation of the message at a position, with at most `shown` reactions.
fn annotate(
    chat: &Chat,
    (id, position): (RoomId, u64),
    (user, shown): (&str, usize),
    blocks: &mut dyn Blocks,
    out: &mut Vec<u8>,
) -> Result<(), Unanswered> {
    let (seq, mut reactions) = (position - rows::base(&chat.forest, id), chat.reactions(id, position, user));
    reactions.truncate(shown);
    let mut encode = |edit: Option<MessageEvent<'_>>| {
        Annotation { seq, reactions: reactions.clone(), edit }.encode(out).expect(NEVER_FULL);
    };
    match chat.last_edit(id, position) {
        Some(edit) => read(chat, (id, edit), blocks, |edit| encode(Some(edit))),
        None => {
            encode(None);
            Ok(())
        }
    }
}

pub(super) fn answer(
    chat: &Chat,
    (tenant, user): (TenantId, &str),
    (before, limit): (u64, u32),
    blocks: &mut dyn Blocks,
    mut page: Page<'_>,
) -> Result<(), Unanswered> {
    let (mut rooms, mut unread) = (Vec::new(), 0_u64);
    for (slot, id, row) in chat.managed.members.of_user(&chat.forest, (tenant, user), 0) {
        let time = rows::details(&chat.forest, id).last_time.get().max(row.joined.get());
        unread = unread.saturating_add(chat.membership(id, Some(slot)).unread());
        if row.role().is_member() && time < before {
            rooms.push((time, id, slot));
        }
    }
    rooms.sort_unstable_by(|a, b| b.cmp(a));
    let last_of =
        |id| Some(rows::details(&chat.forest, id).last_message.get()).filter(|last| *last >= chat.first(id));
    let mut needed = Needed::default();
    let fitting = rooms.iter().take(limit as usize).take_while(|(_, id, _)| {
        let fits = needed.0.len() + 2 <= BLOCKS_MAX as usize;
        for position in
            last_of(*id).filter(|_| fits).into_iter().flat_map(|at| [Some(at), chat.last_edit(*id, at)])
        {
            position.into_iter().for_each(|position| needed.add(chat, *id, position));
        }
        fits
    });
    for &(time, id, slot) in &rooms[..fitting.count()] {
        let mut last = Vec::new();
        if let Some(position) = last_of(id) {
            last_message(chat, (id, position), user, blocks, &mut last)
                .inspect_err(|_| needed.announce(blocks))?;
        }
        let (room, kind) = (tables::room_name(&chat.forest, id), rows::details(&chat.forest, id).kind());
        let title = rows::settings(&chat.forest, id).map_or("", |settings| settings.title.get());
        let (state, has_last) = (chat.membership(id, Some(slot)), !last.is_empty());
        let item = InboxItem { room, kind, title, time, state, has_last };
        if !put(&mut page, |out| item.encode(out).map(|()| out.append(&mut last))) {
            break;
        }
    }
    page.of_thread([unread, 0]);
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
    read(chat, at, blocks, |message| {
        if message.kind == KIND_MESSAGE {
            RoomEvent::Message(message).encode(out).expect(NEVER_FULL);
        }
    })?;
    if out.is_empty() { Ok(()) } else { annotate(chat, at, (user, 0), blocks, out) }
}

/// An answer in memory with a limit on its size.
struct Bounded(Vec<u8>, usize);

impl PutAnswer for Bounded {
    fn remaining(&self) -> usize {
        self.1 - self.0.len()
    }

    fn put(&mut self, bytes: &[u8]) -> Result<(), Full> {
        if bytes.len() > self.remaining() {
            return Err(Full);
        }
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn patch(&mut self, at: usize, bytes: &[u8]) {
        self.0.patch(at, bytes);
    }

    fn len(&self) -> usize {
        self.0.len()
    }
}

impl Chat {
    /// Answers with a page, followed by the annotations of its messages that have any. The page is halved until
    /// they fit.
    pub(in crate::chat) fn annotated_page(
        &self,
        (id, user): (RoomId, &str),
        query: &PageQuery<'_>,
        blocks: &mut dyn Blocks,
        answer: &mut dyn PutAnswer,
    ) -> Result<(), Unanswered> {
        let (base, mut limit, mut shown) = (rows::base(&self.forest, id), query.limit, REACTIONS_SHOWN);
        loop {
            let mut page = Bounded(Vec::new(), answer.remaining() / 2);
            let most = BLOCKS_MAX as usize - FOR_EDITS;
            pages::answer_within(self, (id, most), &PageQuery { limit, ..*query }, blocks, &mut page)?;
            let mut reader = Reader::new(&page.0);
            let count = AnswerHead::decode(&mut reader)?.count;
            let (mut positions, mut needed) = (Vec::new(), Needed::default());
            while let Ok(RoomEvent::Message(message)) = RoomEvent::decode(&mut reader) {
                positions
                    .extend(Some(base + message.seq).filter(|position| self.is_annotated(id, *position)));
            }
            positions
                .iter()
                .filter_map(|at| self.last_edit(id, *at))
                .for_each(|edit| needed.add(self, id, edit));
            if needed.0.len() <= FOR_EDITS {
                for position in positions {
                    let annotated = annotate(self, (id, position), (user, shown), blocks, &mut page.0);
                    annotated.inspect_err(|_| needed.announce(blocks))?;
                }
                if page.0.len() <= answer.remaining() {
                    answer.put(&page.0).expect("there is room");
                    return Ok(());
                }
            }
            match (count, shown) {
                (2.., _) => limit = count / 2,
                (_, 1..) => shown /= 2,
                // A message and an edit of the largest size fit any answer.
                _ => return Err(Unanswered::Malformed),
            }
        }
    }
}
