//! The writer of answers to queries.

pub(super) mod page_counts;

use alloc::vec::Vec;

use self::page_counts::PageCounts;
use super::ids::RoomId;
use super::{Chat, NEVER_FULL};
use crate::errors::ErrorCode;
use crate::machine::PutAnswer;
use crate::pool::Full;
use crate::store::history::record::Record;
use crate::wire::chat::{ANSWER_HEAD, AnswerHead};
use crate::wire::codec::Put;
use crate::wire::global::Entry;
use crate::wire::rooms::MemberCounts;

/// The offset of the epoch in a head.
pub(super) const EPOCH_AT: usize = 4;
/// Enough bytes for the event of a typical message.
const BUFFERED_MAX: usize = 512;

/// An answer under construction: a head followed by items.
pub(super) struct Page<'a> {
    pub(super) answer: &'a mut dyn PutAnswer,
    /// Offset of the head in the answer.
    start: usize,
    pub(super) count: u32,
    /// For a member's page of entries.
    pub(super) marker_counts: Option<PageCounts>,
    /// With `marker_counts`, the ordinal of each event.
    ordinals: Vec<u64>,
}

impl Page<'_> {
    /// Appends an item. Returns false if it does not fit.
    pub(super) fn put(&mut self, parts: [&[u8]; 2]) -> bool {
        let fits = self.answer.remaining() >= parts[0].len() + parts[1].len();
        if fits {
            for part in parts {
                self.answer.put(part).expect("it fits");
            }
            self.count += 1;
        }
        fits
    }

    /// Like [`Self::put`], for an item that must be encoded first.
    pub(super) fn put_with(&mut self, encode: impl FnOnce(&mut Vec<u8>) -> Result<(), Full>) -> bool {
        let mut bytes = Vec::new();
        encode(&mut bytes).expect(NEVER_FULL);
        self.put([&bytes, &[]])
    }

    /// The bytes that are left for the next event. The first one may take the space of the counts.
    pub(super) fn space(&self) -> usize {
        let has_counts = self.marker_counts.is_some() && self.count > 0;
        let reserved = if has_counts { MemberCounts::encoded_size(self.count as usize + 1) } else { 0 };
        self.answer.remaining().saturating_sub(reserved)
    }

    /// Appends an event. Returns false if it does not fit.
    pub(super) fn put_event(&mut self, event: &Entry<'_>) -> bool {
        let fits = self.space() >= event.size();
        if fits {
            let mut out = Buffered::new(&mut *self.answer);
            event.encode(&mut out).and_then(|()| out.flush()).expect("it fits");
            self.count += 1;
        }
        fits
    }

    /// Notes that the page's range includes an entry. Call it after appending the entry, if that is not left out.
    pub(super) fn cover(&mut self, record: &Record<'_>) {
        if let Some(counts) = &mut self.marker_counts {
            counts.cover(record);
            self.ordinals.resize(self.count as usize, counts.ordinal);
        }
    }

    /// Appends the entry that was covered last, after it had been left out.
    pub(super) fn put_covered(&mut self, event: &Entry<'_>) {
        if self.put_event(event) {
            self.ordinals.extend(self.marker_counts.map(|counts| counts.ordinal));
        }
    }

    /// Writes the item count and the `more` flag into the head.
    pub(super) fn finish(self, more: bool) {
        self.finish_both(more, false);
    }

    /// Overwrites the head's last two numbers. Their meaning depends on the query.
    pub(super) fn set_numbers(&mut self, numbers: [u64; 2]) {
        let at = self.start + ANSWER_HEAD - 5 - 16;
        self.answer.patch(at, &numbers[0].to_le_bytes());
        self.answer.patch(at + 8, &numbers[1].to_le_bytes());
    }

    /// Turns the answer into a refusal. Its reader ignores the items.
    pub(super) fn set_error(&mut self, error: ErrorCode) {
        self.answer.patch(self.start, &error.code().to_le_bytes());
    }

    /// Overwrites the epoch of an answer that is about no room.
    pub(super) fn set_epoch(&mut self, number: u64) {
        self.answer.patch(self.start + EPOCH_AT, &number.to_le_bytes());
    }

    /// Overwrites `first` in an answer that is about no room. Its meaning depends on the query.
    pub(super) fn set_first(&mut self, number: u64) {
        self.answer.patch(self.start + EPOCH_AT + size_of::<u64>(), &number.to_le_bytes());
    }

    /// Like [`Self::finish`], for a page that may continue in both directions.
    pub(super) fn finish_both(self, newer: bool, older: bool) {
        if let Some(counts) = self.marker_counts.filter(|counts| counts.has_unread_entry) {
            assert_eq!(self.ordinals.len(), self.count as usize, "each event is covered");
            if self.answer.remaining() >= MemberCounts::encoded_size(self.ordinals.len()) {
                self.answer.put(&counts.member.encode(&self.ordinals)).expect("it fits");
            }
        }

        let end = self.start + ANSWER_HEAD;
        self.answer.patch(end - 5, &self.count.to_le_bytes());
        self.answer.patch(end - 1, &[AnswerHead::ends(newer, older)]);
    }
}

/// A writer that joins short writes. Each write to a pooled buffer takes an atomic operation.
struct Buffered<'a> {
    answer: &'a mut dyn PutAnswer,
    bytes: [u8; BUFFERED_MAX],
    len: usize,
}

impl<'a> Buffered<'a> {
    fn new(answer: &'a mut dyn PutAnswer) -> Self {
        Self { answer, bytes: [0; BUFFERED_MAX], len: 0 }
    }

    fn flush(&mut self) -> Result<(), Full> {
        let len = core::mem::take(&mut self.len);
        self.answer.put(&self.bytes[..len])
    }

    #[cold]
    fn put_unbuffered(&mut self, bytes: &[u8]) -> Result<(), Full> {
        self.flush()?;
        self.answer.put(bytes)
    }
}

impl Put for Buffered<'_> {
    #[inline(always)]
    fn put(&mut self, bytes: &[u8]) -> Result<(), Full> {
        let Some(space) = self.bytes[self.len..].get_mut(..bytes.len()) else {
            return self.put_unbuffered(bytes);
        };
        space.copy_from_slice(bytes);
        self.len += bytes.len();
        Ok(())
    }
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
        let room = chat.room_row(id);
        let base = chat.base(id);
        head.epoch = room.epoch;
        head.head = room.head - base;
        head.chain = room.chain;
        head.first = chat.first(id) - base;
    }

    if answer.remaining() < ANSWER_HEAD {
        return None;
    }

    let mut out: &mut dyn PutAnswer = &mut *answer;
    head.encode(&mut out).expect("it fits");
    Some(Page { answer, start, count: 0, marker_counts: None, ordinals: Vec::new() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffered_writes_of_any_size_keep_their_order() {
        for size in 0..=2 * BUFFERED_MAX {
            let parts: [&[u8]; 3] = [b"before", &[7; 2 * BUFFERED_MAX][..size], b"after"];
            let mut answer = Vec::<u8>::new();
            let mut out = Buffered::new(&mut answer);
            parts.iter().for_each(|part| out.put(part).unwrap());
            out.flush().unwrap();
            assert_eq!(answer, parts.concat());
        }
    }
}
