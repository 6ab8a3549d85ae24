//! What waits for a shard: the recipient of each write's outcome, and the purpose of each read.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::edge::api::{
    Conditions, EncryptedEdit, Mentions, MessageFile, Method, NewDownload, Reaction, ReplyTo,
};
use crate::edge::auth::User;
use crate::types::{ConnectionId, Instant, ShardId, TenantId};
use crate::wire::attachments::AttachmentId;
use crate::wire::attention::PageOptions;
use crate::wire::chat::Key;
use crate::wire::people::Place;
use crate::wire::receipt::Attestation;

/// The recipient of a command's outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Waiter {
    pub(crate) connection: ConnectionId,
    /// The client's command id, or zero if it has none.
    pub(crate) id: u64,
    pub(crate) what: Waiting,
}

/// The waiter for commands whose outcome no client awaits.
pub(crate) const NOBODY: Waiter = Waiter { connection: ConnectionId(0), id: 0, what: Waiting::Nobody };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Waiting {
    /// The reply to a command.
    Reply(Method),
    /// The line protocol's `join`: subscribe once the room is open.
    Join,
    /// A line client's presence, which its next `users` must include. It has no answer.
    Enter,
    /// The copy of a block, a mark or a withdrawal of quotes, or a write for a comparison, a deletion or a sweep. The waiter's `id` is the number of that work.
    Copy,
    Comparison,
    Deletion,
    Sweep,
    /// No client is notified, as for presence commands.
    Nobody,
}

impl Waiting {
    pub(crate) fn has_client(self) -> bool {
        matches!(self, Self::Reply(_) | Self::Join | Self::Enter)
    }

    pub(crate) fn opens_room(self) -> bool {
        matches!(self, Self::Join | Self::Reply(Method::RoomOpen | Method::RoomCreate | Method::DirectOpen))
    }
}

/// What an answer is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A subscription's next page, or its first.
    Subscription {
        room: usize,
    },
    /// A page of a room, or of the thread with this parent.
    History {
        to: ReplyTo,
        thread: u64,
        is_current: bool,
        is_merged: bool,
        options: PageOptions,
        epoch: Option<u64>,
    },
    /// A command that is [`Held`], or else `presence`.
    Command(ReplyTo),
    /// The parent of a connection's reply, which waits under this number.
    Parent {
        connection: ConnectionId,
        number: u64,
    },
    /// One shard's page for a `rooms` command.
    Rooms {
        gather: u64,
    },
    /// One shard's page for the `changes` command with this tenant and number.
    Changes((TenantId, u64)),
    /// The shard's unfinished deletions of users, and a page for the one with this number.
    Deletions,
    Deletion(u64),
    /// The request with this number, in the comparison after a fork.
    Comparison(u64),
    /// A page of garbage, for the sweep's step with this number.
    Sweep(u64),
    /// A user's bytes of attachments, for the check of an upload with this number.
    Usage(u64),
    /// A page of a connected user's memberships.
    Memberships,
    /// A page of the shard's revocations, from this cursor.
    Revocations {
        from: u32,
    },
    /// The next page of a room's roster.
    Roster {
        room: usize,
    },
    /// The reactions to one of the messages of a round of summaries.
    Totals {
        room: usize,
        round: u64,
        index: usize,
    },
    /// A read for the webhook with this number.
    Webhook(u32, WebhookRead),
    /// The names of authors, which the sender of this shard's webhooks wants under this number.
    Authors(ShardId, u64),
    /// Learns the shard's commit number for the suspended reads.
    Barrier,
}

impl Purpose {
    /// Whether the read waits at the edge for a place in the window.
    pub(super) fn is_windowed(self) -> bool {
        use Purpose::{Memberships, Revocations, Roster, Subscription};
        matches!(self, Subscription { .. } | Roster { .. } | Memberships | Revocations { .. })
    }
}

/// What a webhook reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WebhookRead {
    Candidates,
    Cursor,
    Ledger,
    ChangedRooms,
    Deletions,
    Page,
    Offline,
}

/// A command that waits for the answer to a read.
#[derive(Debug)]
pub(crate) struct Held {
    pub(crate) user: User,
    pub(crate) room: Arc<str>,
    pub(crate) conditions: Conditions,
    pub(crate) step: Step,
}

/// What follows the answer.
#[derive(Debug)]
pub(crate) enum Step {
    Erase { key: Option<Key>, seq: u64 },
    Edit { key: Option<Key>, seq: u64, body: Vec<u8>, mentions: Mentions },
    React(Reaction, Option<Key>),
    Delete(Option<Key>),
    Open(Waiting),
    Signal(Box<str>),
    Read,
    MarkedEntry { thread: Option<u64>, seq: Option<u64> },
    KeySearch(KeySearch),
    Receipt(Signatures),
    Members { limit: u32 },
    Info,
    Batch,
    Inbox,
    Report { key: Option<Key>, reason: Box<str>, marked_epoch: Option<u64> },
    Profiles(Box<[u8]>),
    DirectUsers { users: Box<[u8]>, is_encrypted: bool },
    Devices(Box<[u8]>),
    Package,
    Download(Box<NewDownload>),
    Forward { original: AttachmentId, to_room: Box<str> },
    RemoveFile(MessageFile, Option<Key>, Option<Box<EncryptedEdit>>),
    Reactions,
    Blocks,
    Export { user: Box<str>, reads: u32 },
    ExportCheck { user: Box<str>, from: Place, index: u16 },
    Deletion,
}

impl Held {
    /// The message that an edit or a reaction is for. Such commands of one connection keep their order.
    pub(super) fn target(&self) -> Option<(&str, u64)> {
        match self.step {
            Step::Edit { seq, .. } | Step::React(Reaction { seq, .. }, _) => Some((&self.room, seq)),
            _ => None,
        }
    }
}

#[derive(Debug)]
pub(crate) struct KeySearch {
    pub(crate) key: Key,
    /// The publish, to tell a retry from a reused key.
    pub(crate) content: (u8, u64, Vec<u8>),
    /// The range from the key's time on is searched first, and then the time by which a key may be early.
    pub(crate) is_before_key: bool,
    pub(crate) reads: u32,
    /// Retention may have removed the message.
    pub(crate) has_gap: bool,
}

/// The signatures that have been collected for a receipt.
#[derive(Debug, Default)]
pub(crate) struct Signatures {
    /// The sequence that the client has asked for, or zero for the room's head.
    pub(crate) wanted: u64,
    /// The room's epoch, once an answer has fixed the statement.
    pub(crate) epoch: Option<u64>,
    pub(crate) signatures: Vec<Attestation>,
    pub(crate) answers: usize,
    /// When the first answer arrived.
    pub(crate) since: Option<Instant>,
}
