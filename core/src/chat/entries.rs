//! What release 2 records for each entry of a room.
//!
//! Invariant: a message in a room without members or a limit in bytes writes no row here.

use alloc::vec::Vec;

use super::rows::{self, Details, Member, Row as _};
use crate::chat::rooms::RoomId;
use crate::chat::{Chat, NEVER_FULL};
use crate::wire::chat::{KIND_ERASURE, KIND_MESSAGE, MessageEvent};
use crate::wire::rooms::{Membership, RoomKind, ShardEvent};

impl Chat {
    /// Counts an entry whose position has just become the room's head. Returns the room's number of entries that
    /// are not messages.
    pub(in crate::chat) fn count_entry(
        &mut self,
        id: RoomId,
        entry: &MessageEvent<'_>,
        feed: &mut Vec<u8>,
    ) -> u64 {
        if !self.is_managed() {
            return 0;
        }
        let before = *Details::at(&self.forest, id);
        let (position, has_members) = (before.base.get() + entry.seq, before.members.get() > 0);
        let author = has_members.then(|| self.managed.members.find(&self.forest, id, entry.author)).flatten();
        if entry.kind != KIND_MESSAGE {
            let details = Details::at_mut(&mut self.forest, id);
            details.others += 1;
            if entry.kind == KIND_ERASURE {
                details.last_erasure = position.into();
            }
            if !has_members {
                // The best guess, since messages were not tracked.
                details.last_message = (position - 1).into();
            }
        } else if has_members {
            let details = Details::at_mut(&mut self.forest, id);
            (details.last_message, details.last_time) = (position.into(), entry.time.into());
            if let Some(slot) = author {
                self.count_own(id, slot, position, self.reset_time.unwrap_or(entry.time));
            }
        }
        if before.has(rows::BY_BYTES) {
            self.trim_bytes(id, position, entry.body.len() as u64);
        }
        if has_members || before.kind() != RoomKind::Open {
            let (tenant, room, state) = (entry.tenant, entry.room, self.membership(id, author));
            // The entry has no retention mark yet, so it would count as expired in a room whose others are.
            let state = Membership { first: state.first.min(entry.seq), ..state };
            ShardEvent::Activity { tenant, room, author: entry.author, state }
                .encode(feed)
                .expect(NEVER_FULL);
        }
        Details::at(&self.forest, id).others.get()
    }

    /// One's own message is never unread. The marker follows it if nothing else is.
    fn count_own(&mut self, id: RoomId, slot: u32, position: u64, time: u64) {
        let ordinal = self.ordinal(id);
        let row = Member::at_mut(&mut self.forest, slot);
        (row.own, row.last_own, row.last_time) = (row.own + 1, position.into(), time.into());
        if row.role().is_member() {
            row.seen += 1;
            if row.seen.get() == ordinal {
                row.read = position.into();
            }
        }
    }
}
