//! The options of a page, and the marks that end a user's page.

use alloc::vec::Vec;

use crate::pool::Full;
use crate::wire::codec::{Malformed, Put, Reader};
use crate::wire::rooms::{Annotation, MemberCounts};

const OPTIONS: u8 = 60;
/// It is neither an event, an annotation nor the prefix of [`MemberCounts`].
const MARKS: &[u8] = b"\xff\xff\xff\xff\xff\xff\xff\xff\x00\xfe";
const MENTIONED: u8 = 0x80;

/// The prefix of a query for a page. It follows the asker, and is left out if it has no option.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PageOptions {
    pub(crate) omits_replies: bool,
    /// The asker's marker replaces the span.
    pub(crate) is_around_unread: bool,
}

impl PageOptions {
    pub(crate) fn encode(self, out: &mut impl Put) -> Result<(), Full> {
        if self == Self::default() {
            return Ok(());
        }
        out.put(&[OPTIONS, self.omits_replies.into(), self.is_around_unread.into()])
    }

    /// Splits a query into its options and the rest.
    pub(crate) fn split(query: &[u8]) -> (Self, &[u8]) {
        match query {
            [OPTIONS, replies @ (0 | 1), unread @ (0 | 1), rest @ ..] => {
                (Self { omits_replies: *replies == 1, is_around_unread: *unread == 1 }, rest)
            }
            _ => (Self::default(), query),
        }
    }
}

/// What an entry is to one reader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Mark {
    pub(crate) seq: u64,
    pub(crate) is_mentioned: bool,
    pub(crate) unread_replies: u8,
}

/// The end of a user's page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PageMarks {
    /// The marker that the page is around.
    pub(crate) read: Option<u64>,
    /// Only the entries that have a mark.
    pub(crate) marks: Vec<Mark>,
}

impl PageMarks {
    pub(crate) fn of(&self, seq: u64) -> Mark {
        self.marks.iter().find(|mark| mark.seq == seq).copied().unwrap_or_default()
    }

    pub(crate) fn encoded(&self) -> Vec<u8> {
        if *self == Self::default() {
            return Vec::new();
        }

        let mut bytes = Vec::from(MARKS);
        bytes.extend_from_slice(&self.read.unwrap_or(u64::MAX).to_le_bytes());
        for mark in &self.marks {
            assert!(mark.unread_replies < MENTIONED, "few replies are counted");
            bytes.extend_from_slice(&mark.seq.to_le_bytes());
            bytes.push(mark.unread_replies | if mark.is_mentioned { MENTIONED } else { 0 });
        }
        bytes
    }

    /// Skips a page's entries, annotations and counts. Fails if the page has no marks.
    pub(crate) fn find(mut items: Reader<'_>, entries: u32) -> Result<Self, Malformed> {
        for _ in 0..entries {
            items.long()?;
        }
        while !items.rest().starts_with(MARKS) {
            if MemberCounts::is_next(&items) {
                items.take(MemberCounts::encoded_size(entries as usize))?;
            } else {
                Annotation::decode(&mut items)?;
            }
        }

        items.take(MARKS.len())?;
        let read = Some(items.u64()?).filter(|read| *read != u64::MAX);
        let mut marks = Vec::new();
        while !items.is_empty() {
            let seq = items.u64()?;
            let bits = items.u8()?;
            marks.push(Mark { seq, is_mentioned: bits & MENTIONED != 0, unread_replies: bits & !MENTIONED });
        }
        Ok(Self { read, marks })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::chat::RoomEvent;

    #[test]
    fn an_earlier_edge_takes_the_marks_for_no_item() {
        let bytes = PageMarks { read: Some(0), marks: [Mark::default(); 200].into() }.encoded();
        assert!(RoomEvent::decode(&mut Reader::new(&bytes)).is_err());
        assert!(Annotation::decode(&mut Reader::new(&bytes)).is_err());
    }
}
