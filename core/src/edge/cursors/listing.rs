//! The counts of a connection's last page of `rooms`, with which the shard resolves a read marker at a listed position.
//!
//! Invariant: a marker names the op of the listing, so the shard never uses these counts for a later room of the same name.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::edge::api::InboxRoom;
use crate::types::{ShardId, TenantId};
use crate::wire::rooms::{FeedCounts, Subject};

#[derive(Debug, Default)]
pub(crate) struct Listing {
    /// Only those in which the marker can move.
    rooms: Vec<ListedRoom>,
}

#[derive(Debug)]
struct ListedRoom {
    tenant: TenantId,
    name: Box<str>,
    shard: ShardId,
    op: u64,
    /// No later entry up to `head` is a message, so the counts hold for every user.
    last_message: u64,
    head: u64,
    /// The number of messages up to `head`.
    ordinal: u64,
}

impl Listing {
    /// `op_of` gives the op at which a shard has answered.
    pub(crate) fn replace(
        &mut self,
        tenant: TenantId,
        rooms: &[InboxRoom<'_>],
        op_of: &dyn Fn(ShardId) -> u64,
    ) {
        self.rooms.clear();
        for room in rooms.iter().filter(|room| room.item.state.read < room.item.state.head) {
            let state = room.item.state;
            let last = room.last.as_ref().filter(|_| !room.details.skips_messages);
            self.rooms.push(ListedRoom {
                tenant,
                name: room.item.room.into(),
                shard: room.shard,
                op: op_of(room.shard),
                last_message: last.map_or(state.head, |(message, _)| message.seq),
                head: state.head,
                ordinal: state.ordinal,
            });
        }
    }

    /// The counts for a marker from a room's listed message to its listed head, and an op at which that room existed.
    pub(crate) fn counts(&self, shard: ShardId, subject: Subject<'_>, seq: u64) -> Option<(FeedCounts, u64)> {
        let room = self.rooms.iter().find(|it| it.tenant == subject.tenant && *it.name == *subject.room)?;
        if room.shard != shard || !(room.last_message..=room.head).contains(&seq) {
            return None;
        }

        Some((FeedCounts { ordinal: room.ordinal, entries: room.head - seq, own: 0 }, room.op))
    }
}
