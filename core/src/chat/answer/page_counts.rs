//! The counts of a read marker at a page's newest entry. With them, an edge resolves a marker anywhere in the page.
//!
//! Invariant: a page has counts only if they are exact, and they cost no block that the page does not read anyway.

use crate::chat::Chat;
use crate::chat::ids::RoomId;
use crate::chat::tables::{MemberRow, records};
use crate::store::history::record::Record;

#[derive(Clone, Copy)]
pub(crate) struct PageCounts {
    /// The position before the room's first entry.
    base: u64,
    /// The lowest position that is unread, has none of the member's messages after it, and follows every counted entry.
    from: u64,
    /// The messages up to the newest counted entry, or zero if there is none.
    ordinal: u64,
    own: u64,
}

impl PageCounts {
    /// Returns `None` if the user has no marker, or the shard's edges do not use counts.
    pub(crate) fn new(chat: &Chat, id: RoomId, row: &MemberRow) -> Option<Self> {
        (chat.rules().resolves_markers && row.role().is_member()).then(|| Self {
            base: chat.base(id),
            from: row.last_own.get().max(row.read.get() + 1),
            ordinal: 0,
            own: row.own.get(),
        })
    }

    /// Counts an entry that the page covers. Entries may come in any order.
    pub(crate) fn cover(&mut self, record: &Record<'_>) {
        if record.seq >= self.from {
            self.from = record.seq + 1;
            self.ordinal = (record.seq - self.base).saturating_sub(records::others(record));
        }
    }

    /// The numbers for the answer's head.
    pub(crate) fn numbers(self) -> Option<[u64; 2]> {
        (self.ordinal > 0).then_some([self.ordinal, self.own])
    }
}
