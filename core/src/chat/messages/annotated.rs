//! Messages in their current state, with their latest edit and their reactions.

use alloc::vec::Vec;

use crate::chat::history::budget::Needed;
use crate::chat::history::pages::{self, Paging};
use crate::chat::ids::{Position, RoomId};
use crate::chat::rows::annotations::Reaction;
use crate::chat::rows::blocked_reactions::ReactionReader;
use crate::chat::rows::messages::Summary;
use crate::chat::tables::{HAS_PARTS, records};
use crate::chat::{Chat, NEVER_FULL, history};
use crate::machine::{PutAnswer, Unanswered};
use crate::pool::Full;
use crate::store::history::reader::Blocks;
use crate::store::history::record::Record;
use crate::store::rows::Source;
use crate::wire::chat::{AnswerHead, KIND_MESSAGE, MessageEvent, RoomEvent};
use crate::wire::codec::Reader;
use crate::wire::page::PageQuery;
use crate::wire::rooms::Annotation;

/// Maximum blocks for a page's edits, besides those of its messages.
const FOR_EDITS: usize = 8;
/// Maximum different reactions shown for a message.
const REACTIONS_SHOWN: usize = 32;

impl Chat {
    /// Answers with a page, followed by the annotations of its messages that have any. Its limit counts messages,
    /// and is halved until they fit.
    pub(in crate::chat) fn annotated_page(
        &self,
        id: RoomId,
        user: &str,
        paging: Paging,
        query: &PageQuery<'_>,
        blocks: &mut dyn Blocks,
        answer: &mut dyn PutAnswer,
    ) -> Result<(), Unanswered> {
        let left = answer.remaining() / 2;
        // Without edits and reactions the first attempt fits, so it needs no copy.
        if !self.may_have(id, HAS_PARTS) && self.legacy.annotations.len() == 0 {
            return pages::answer(self, id, paging, query, blocks, &mut Bounded { answer, left });
        }

        let base = self.base(id);
        let mut limit = query.limit;
        let mut shown = REACTIONS_SHOWN;
        loop {
            let mut page = Vec::<u8>::new();
            let mut bounded = Bounded { answer: &mut page, left };
            pages::answer(self, id, paging, &PageQuery { limit, ..*query }, blocks, &mut bounded)?;

            let mut reader = Reader::new(&page);
            AnswerHead::decode(&mut reader)?;

            let mut positions = Vec::new();
            let mut needed = Needed::default();
            let mut rest = reader.rest().len();
            while let Ok(RoomEvent::Message(message)) = RoomEvent::decode(&mut reader) {
                let is_shown = paging.counted.includes(message.kind == KIND_MESSAGE, message.parent > 0);
                positions.extend(is_shown.then_some(Position(base + message.seq)));
                rest = reader.rest().len();
            }

            // The counts for read markers follow the annotations.
            let counts = page.split_off(page.len() - rest);

            let count = positions.len() as u32;
            let mut source = Source::new(blocks);
            let annotated = self.annotated(&mut source, id, &positions, user, shown);
            source.check()?;

            annotated.iter().filter_map(|it| it.edit).for_each(|edit| needed.add(self, id, edit));
            if needed.blocks <= FOR_EDITS {
                for message in annotated {
                    message.encode(self, id, blocks, &mut page).inspect_err(|_| needed.announce(blocks))?;
                }
                if count > 1 || page.len() + counts.len() <= answer.remaining() {
                    page.extend_from_slice(&counts);
                }
                if page.len() <= answer.remaining() {
                    answer.put(&page).expect("it fits");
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

    /// The messages at these positions that have an edit or reactions, of which at most `shown` are listed.
    fn annotated(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        positions: &[Position],
        user: &str,
        shown: usize,
    ) -> Vec<Annotated> {
        let mut all = Vec::new();
        let has_parts = self.may_have(id, HAS_PARTS);
        let mut reader = ReactionReader::new(user);
        for &position in positions {
            let summary = if has_parts { self.summary(source, id.at(position)) } else { Summary::default() };
            let edit = self.latest_edit(source, id.at(position), &summary);
            let reactions = self.reactions(source, id.at(position), &summary, &mut reader, shown);
            all.extend((edit.is_some() || !reactions.is_empty()).then_some(Annotated {
                position,
                edit,
                reactions,
            }));
        }
        all
    }
}

/// The positions of a message and of its latest edit, and its reactions.
pub(crate) struct Annotated {
    pub(crate) position: Position,
    pub(crate) edit: Option<Position>,
    pub(crate) reactions: Vec<Reaction>,
}

impl Annotated {
    pub(crate) fn encode(
        &self,
        chat: &Chat,
        id: RoomId,
        blocks: &mut dyn Blocks,
        out: &mut Vec<u8>,
    ) -> Result<(), Unanswered> {
        let mut encode = |edit: Option<MessageEvent<'_>>| {
            let reactions = self.reactions.iter().map(|it| (it.text.get(), it.count, it.is_own)).collect();
            Annotation { seq: chat.seq_of(id.at(self.position)).0, reactions, edit }
                .encode(out)
                .expect(NEVER_FULL);
        };

        let Some(edit) = self.edit else {
            encode(None);
            return Ok(());
        };

        let decode =
            |record: &Record<'_>| records::event(&chat.forest, record).map(|edit| encode(Some(edit)));
        history::read_one(chat, id, edit.0, blocks, decode)
    }
}

/// An answer with a lower limit on its size.
pub(crate) struct Bounded<'a> {
    pub(crate) answer: &'a mut dyn PutAnswer,
    pub(crate) left: usize,
}

impl PutAnswer for Bounded<'_> {
    fn remaining(&self) -> usize {
        self.left
    }

    fn put(&mut self, bytes: &[u8]) -> Result<(), Full> {
        self.left = self.left.checked_sub(bytes.len()).ok_or(Full)?;
        self.answer.put(bytes)
    }

    fn patch(&mut self, at: usize, bytes: &[u8]) {
        self.answer.patch(at, bytes);
    }

    fn len(&self) -> usize {
        self.answer.len()
    }
}
