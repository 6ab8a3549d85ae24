//! The counts of a connection's last pages, from which the edge resolves read markers.
//!
//! Invariant: within a room's epoch, the counts at a position never change, so no page needs invalidation. A marker
//! names that epoch, and the shard checks it. A fork keeps the epoch, but closes the connection.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::types::TenantId;
use crate::wire::chat::{AnswerHead, KIND_MESSAGE, Query};
use crate::wire::global::Entry;
use crate::wire::rooms::{Asker, Marker, Subject};

#[derive(Debug, Default)]
pub(crate) struct CountedPages {
    /// The oldest is first.
    pages: Vec<CountedPage>,
}

#[derive(Debug)]
struct CountedPage {
    tenant: TenantId,
    room: Box<str>,
    user: Box<str>,
    /// The sequence of the oldest entry.
    first: u64,
    /// The marker at the newest entry.
    last: Marker,
    messages: Vec<PageMessage>,
}

#[derive(Debug)]
struct PageMessage {
    /// The low bits of the sequence, which are unique within a page.
    seq: u16,
    is_own: bool,
}

impl CountedPages {
    /// Remembers the answer to a query, if it is a room's page with counts.
    pub(crate) fn remember<'a>(
        &mut self,
        query: &[u8],
        head: &AnswerHead,
        entries: impl Iterator<Item = Entry<'a>>,
        pages_max: usize,
    ) {
        let Some(page) = CountedPage::of(query, head, entries) else { return };
        if self.pages.len() >= pages_max {
            self.pages.remove(0);
        }
        self.pages.push(page);
    }

    /// The resolved marker at a sequence, if a page covers it.
    pub(crate) fn marker(&self, subject: Subject<'_>, seq: u64) -> Option<Marker> {
        let mut covering = self.pages.iter().rev().filter(|page| (page.first..=page.last.seq).contains(&seq));
        covering.find(|page| page.subject() == subject).map(|page| page.marker(seq))
    }

    /// Forgets the pages of a room that has been replaced.
    pub(crate) fn forget(&mut self, epoch: u64) {
        self.pages.retain(|page| page.last.epoch != epoch);
    }
}

impl CountedPage {
    fn of<'a>(query: &[u8], head: &AnswerHead, entries: impl Iterator<Item = Entry<'a>>) -> Option<Self> {
        let [ordinal, own] = head.thread;
        if ordinal == 0 || head.error.is_some() {
            return None;
        }

        let (asker, query) = Asker::split(query);
        let user = asker?.user;
        let (tenant, room) = match Query::decode(query).ok()? {
            Query::History { tenant, room, .. } => (tenant, room),
            Query::Page(page) if page.thread == 0 => (page.tenant, page.room),
            _ => return None,
        };

        let mut first = u64::MAX;
        let mut last = Marker { epoch: head.epoch, seq: 0, ordinal, own };
        let mut messages = Vec::new();
        for entry in entries.take(head.count as usize) {
            first = first.min(entry.seq);
            last.seq = last.seq.max(entry.seq);
            if entry.kind == KIND_MESSAGE {
                messages.push(PageMessage { seq: entry.seq as u16, is_own: entry.author == user });
            }
        }

        let has_unique_bits = last.seq.checked_sub(first)? <= u64::from(u16::MAX);
        has_unique_bits.then(|| Self { tenant, room: room.into(), user: user.into(), first, last, messages })
    }

    fn subject(&self) -> Subject<'_> {
        Subject { tenant: self.tenant, room: &self.room, user: &self.user }
    }

    fn marker(&self, seq: u64) -> Marker {
        let mut marker = Marker { seq, ..self.last };
        for message in &self.messages {
            let offset = message.seq.wrapping_sub(self.first as u16);
            if self.first + u64::from(offset) > seq {
                marker.ordinal = marker.ordinal.saturating_sub(1);
                marker.own = marker.own.saturating_sub(u64::from(message.is_own));
            }
        }
        marker
    }
}
