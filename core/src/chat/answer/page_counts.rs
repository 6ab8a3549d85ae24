//! The counts with which an edge resolves a read marker anywhere in a page.
//!
//! Invariant: they cost no block that the page does not read anyway.

use crate::chat::Chat;
use crate::chat::ids::RoomId;
use crate::chat::tables::{MemberRow, records};
use crate::store::history::record::Record;
use crate::wire::rooms::MemberCounts;

/// The most entries that one scan reads. A marker that was set further before the member's last message has an inexact count.
pub(crate) const SCAN_RECORDS: u32 = 8192;

#[derive(Clone, Copy)]
pub(crate) struct PageCounts {
    /// The position before the room's first entry.
    base: u64,
    pub(super) member: MemberCounts,
    /// The ordinal of the entry that was covered last.
    pub(super) ordinal: u64,
    /// Otherwise no marker in the page would move.
    pub(super) has_unread_entry: bool,
}

impl PageCounts {
    /// Returns `None` if the user has no marker that could move, or the shard's edges do not use counts.
    pub(crate) fn new(chat: &Chat, id: RoomId, row: &MemberRow) -> Option<Self> {
        let read = row.read.get();
        if !(chat.rules().resolves_markers && row.role().is_member() && read < chat.room_row(id).head) {
            return None;
        }

        let base = chat.base(id);
        let last_own = row.last_own.get();
        // The row's number also has the erased messages after the marker.
        let is_exact = chat.details(id).last_erasure.get() <= read
            && last_own.saturating_sub(read) <= SCAN_RECORDS.into();
        let member = MemberCounts {
            own: row.own.get(),
            last_own: last_own.saturating_sub(base),
            read: read.saturating_sub(base),
            seen: is_exact.then_some(row.seen.get()),
        };
        Some(Self { base, member, ordinal: 0, has_unread_entry: false })
    }

    pub(super) fn cover(&mut self, record: &Record<'_>) {
        let seq = record.seq - self.base;
        self.ordinal = seq.saturating_sub(records::others(record));
        self.has_unread_entry |= seq > self.member.read;
    }
}
