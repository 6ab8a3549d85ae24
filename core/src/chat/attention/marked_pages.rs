//! A user's page, with the marks that tell which entries mention the user and which have unread replies.
//!
//! Invariant: a page of a room without mentions and threads reads no further row, and is not copied.

use alloc::vec::Vec;

use super::thread_markers::ThreadReader;
use crate::chat::Chat;
use crate::chat::ids::{RoomId, Seq};
use crate::chat::messages::annotated::Bounded;
use crate::chat::rows::messages::{MENTIONS, MENTIONS_ROOM};
use crate::chat::rows::{Tag, key_of};
use crate::chat::tables::{HAS_THREADS, MemberRow};
use crate::machine::{PutAnswer, Unanswered};
use crate::store::history::reader::Blocks;
use crate::store::rows::Source;
use crate::wire::attention::{Mark, PageMarks, user_hash};
use crate::wire::chat::{AnswerHead, KIND_MESSAGE};
use crate::wire::codec::Reader;
use crate::wire::global::Entry;
use crate::wire::rooms::KIND_EDIT;

type WritePage<'a> = dyn Fn(&mut dyn Blocks, &mut dyn PutAnswer) -> Result<(), Unanswered> + 'a;

/// The user who reads a page.
pub(crate) struct Viewer<'a> {
    pub(crate) id: RoomId,
    pub(crate) user: &'a str,
    /// The user's row, if they are a member.
    pub(crate) member: Option<MemberRow>,
    /// The page shows messages in their current state.
    pub(crate) is_current: bool,
    /// The marker that the page is around.
    pub(crate) read: Option<u64>,
}

impl Viewer<'_> {
    /// A member's marker in a thread, or in the room if `thread` is zero.
    pub(crate) fn marker(
        &self,
        chat: &Chat,
        thread: u64,
        blocks: &mut dyn Blocks,
    ) -> Result<Option<u64>, Unanswered> {
        let Some(row) = &self.member else { return Ok(None) };
        if thread == 0 {
            return Ok(Some(row.read.get().saturating_sub(chat.base(self.id))));
        }

        let source = &mut Source::new(blocks);
        let marker = chat.thread_markers(source, self.id, self.user).of(thread);
        source.check()?;
        Ok(Some(marker))
    }

    /// Answers with the page that `write` makes, and its marks. The page is shortened until they fit.
    pub(crate) fn answer(
        &self,
        chat: &Chat,
        blocks: &mut dyn Blocks,
        answer: &mut dyn PutAnswer,
        write: &WritePage<'_>,
    ) -> Result<(), Unanswered> {
        let counts_replies = self.is_current && self.member.is_some() && chat.may_have(self.id, HAS_THREADS);
        let may_have_marks = counts_replies || self.read.is_some() || chat.details(self.id).has_mentions();
        if self.user.is_empty() || !may_have_marks {
            return write(blocks, answer);
        }

        let mut left = answer.remaining();
        loop {
            let mut page = Vec::<u8>::new();
            write(blocks, &mut Bounded { answer: &mut page, left })?;

            let mut items = Reader::new(&page);
            let count = AnswerHead::decode(&mut items)?.count;
            let marks = self.marks(chat, &mut Source::new(blocks), items, count)?.encoded();
            if page.len() + marks.len() <= answer.remaining() {
                page.extend_from_slice(&marks);
            } else if count > 1 {
                left = left.saturating_sub(marks.len());
                continue;
            }

            answer.put(&page).expect("it fits");
            return Ok(());
        }
    }

    fn marks(
        &self,
        chat: &Chat,
        source: &mut Source<'_>,
        mut entries: Reader<'_>,
        count: u32,
    ) -> Result<PageMarks, Unanswered> {
        let has_mentions = chat.details(self.id).has_mentions();
        let mut reader: Option<ThreadReader> = None;
        let mut marks = Vec::new();
        for _ in 0..count {
            let entry = Entry::decode(&mut entries)?;
            let is_mentioned = has_mentions && self.is_mentioned(chat, source, &entry);

            let mut unread_replies = 0;
            if let Some(row) = self.member.as_ref().filter(|_| self.is_current && entry.thread.replies > 0) {
                let reader =
                    reader.get_or_insert_with(|| chat.thread_reader(source, self.id, self.user, row));
                unread_replies = chat.unread_replies(source, chat.entry_at(self.id, Seq(entry.seq)), reader);
            }

            if is_mentioned || unread_replies > 0 {
                marks.push(Mark { seq: entry.seq, is_mentioned, unread_replies });
            }
        }

        source.check()?;
        Ok(PageMarks { read: self.read, marks })
    }

    fn is_mentioned(&self, chat: &Chat, source: &mut Source<'_>, entry: &Entry<'_>) -> bool {
        let seq = match entry.kind {
            KIND_MESSAGE => entry.seq,
            KIND_EDIT => entry.parent,
            _ => return false,
        };

        let message = chat.entry_at(self.id, Seq(seq));
        let summary = chat.summary(source, message);
        let key = || key_of(Tag::Mention as u8, message, self.user.as_bytes());
        let is_by_other = |author: u64| author != user_hash(self.user);
        (summary.shows(MENTIONS_ROOM) && chat.room_mentioner(source, message).is_some_and(is_by_other))
            || (summary.shows(MENTIONS) && chat.row(source, &key()).is_some())
    }
}
