//! Observations of rooms with members: their history, and what their users receive. The simulator reports only history
//! and receipts in this form, because the reference model judges the rest.
//!
//! Rooms are qualified by tenant. An entry is reported when it is first executed, so before any user can receive
//! it. Only entries that are executed in the same turn as their room's deletion are not reported.

use std::collections::BTreeMap;

use tigerchat_core::wire::chat::Key;
use tigerchat_core::wire::entry::Digest;

/// An entry of a room, without its body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub room: String,
    pub epoch: u64,
    pub seq: u64,
    pub op: u64,
    pub author: String,
    pub key: Key,
    pub kind: u8,
    pub parent: u64,
}

/// A user's state in one room of their inbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InboxRoom {
    pub role: String,
    pub head: u64,
    pub read: u64,
    pub unread: u64,
}

/// The final answer to a publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PublishResult {
    Stored {
        epoch: u64,
        seq: u64,
    },
    /// `key_too_old` with `committed: false`.
    NotCommitted,
    /// `key_too_old` without `committed`.
    Unknown,
    /// The user may read the room, but not write to it.
    ReadOnly,
}

/// Something that happened in a team's room. `floor` is the highest op that the user had seen before the call.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TeamEvent {
    /// The shard appended an entry.
    Appended { entry: Entry, body: String },
    /// The chain value of an entry that has been appended.
    Chained { room: String, epoch: u64, seq: u64, chain: Digest },
    /// A user got a receipt. `signers` are the replicas whose signatures are valid, and `voters` is the lowest number that the
    /// shard has had.
    Receipt { room: String, epoch: u64, seq: u64, chain: Digest, signers: Vec<u16>, voters: usize },
    /// Retention moved the start of a room's history.
    Trimmed { room: String, epoch: u64, first: u64 },
    /// A replica may have added and removed entries at these positions in one turn, so that they were never reported.
    #[doc(hidden)]
    Unobserved { room: String, epoch: u64, seqs: std::ops::Range<u64> },
    /// A room existed at op `after`, and no longer does at op `by`.
    Deleted { room: String, epoch: u64, after: u64, by: u64 },
    /// An entry reached a user. A push has the epoch of its subscription.
    Received { user: String, entry: Entry, subscription: Option<u64> },
    /// Something else about a room reached a user, from the state at an op between `floor` and `op`.
    Disclosed { user: String, room: String, what: String, floor: u64, op: u64 },
    /// A publish was answered.
    Answered { user: String, room: String, key: Key, floor: u64, result: PublishResult },
    /// A read marker was acknowledged at `op`.
    Marked { user: String, room: String, seq: u64, op: u64 },
    /// At quiescence: a reply to `rooms` with its total, and the last `room_changed` of each room on the
    /// connection. `tenant` is the prefix of the user's rooms.
    Inbox {
        user: String,
        tenant: String,
        listed: BTreeMap<String, InboxRoom>,
        total: u64,
        pushed: BTreeMap<String, InboxRoom>,
    },
}
