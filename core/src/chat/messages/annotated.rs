//! Messages in their current state, with their latest edit and their reactions.

use alloc::vec::Vec;

use crate::chat::history::budget::{BLOCKS_MAX, Needed};
use crate::chat::history::pages::{self, Counted};
use crate::chat::tables::{RoomId, records};
use crate::chat::{Chat, NEVER_FULL, history};
use crate::machine::{PutAnswer, Unanswered};
use crate::pool::Full;
use crate::store::history::reader::Blocks;
use crate::store::history::record::Record;
use crate::wire::chat::{AnswerHead, KIND_MESSAGE, MessageEvent, RoomEvent};
use crate::wire::codec::Reader;
use crate::wire::page::PageQuery;
use crate::wire::rooms::Annotation;

/// The blocks that a page leaves for its edits.
const FOR_EDITS: usize = 8;
/// Maximum different reactions shown for a message.
const REACTIONS_SHOWN: usize = 32;

impl Chat {
    /// Answers with a page, followed by the annotations of its messages that have any. Its limit counts messages,
    /// and is halved until they fit.
    pub(in crate::chat) fn annotated_page(
        &self,
        (id, user): (RoomId, &str),
        query: &PageQuery<'_>,
        blocks: &mut dyn Blocks,
        answer: &mut dyn PutAnswer,
    ) -> Result<(), Unanswered> {
        let (base, mut limit, mut shown) = (self.base(id), query.limit, REACTIONS_SHOWN);
        loop {
            let mut page = Bounded(Vec::new(), answer.remaining() / 2);
            let most = BLOCKS_MAX - FOR_EDITS as u32;
            pages::answer(
                self,
                (id, most, Counted::Messages),
                &PageQuery { limit, ..*query },
                blocks,
                &mut page,
            )?;
            let mut reader = Reader::new(&page.0);
            AnswerHead::decode(&mut reader)?;
            let (mut count, mut positions, mut needed) = (0, Vec::new(), Needed::default());
            while let Ok(RoomEvent::Message(message)) = RoomEvent::decode(&mut reader) {
                let position = base + message.seq;
                count += u32::from(message.kind == KIND_MESSAGE);
                if self.annotations.slots_of(id, position, (0, u32::MAX)).next().is_some() {
                    positions.push(position);
                    self.edits(id, position).max().inspect(|edit| needed.add(self, id, *edit));
                }
            }
            if needed.0.len() <= FOR_EDITS {
                for position in positions {
                    let annotated = annotate(self, (id, position), (user, shown), blocks, &mut page.0);
                    annotated.inspect_err(|_| needed.announce(blocks))?;
                }
                if page.0.len() <= answer.remaining() {
                    answer.put(&page.0).expect("it fits");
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

/// Encodes the annotation of the message at a position, with at most `shown` reactions.
pub(crate) fn annotate(
    chat: &Chat,
    (id, position): (RoomId, u64),
    (user, shown): (&str, usize),
    blocks: &mut dyn Blocks,
    out: &mut Vec<u8>,
) -> Result<(), Unanswered> {
    let (seq, mut reactions) = (position - chat.base(id), chat.reactions(id, position, user));
    reactions.truncate(shown);
    let mut encode = |edit: Option<MessageEvent<'_>>| {
        Annotation { seq, reactions: reactions.clone(), edit }.encode(out).expect(NEVER_FULL);
    };
    let Some(edit) = chat.edits(id, position).max() else {
        encode(None);
        return Ok(());
    };
    let decode = |record: &Record<'_>| records::event(&chat.forest, record).map(|edit| encode(Some(edit)));
    history::read_one(chat, (id, edit), blocks, decode)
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
