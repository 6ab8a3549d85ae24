//! Observations of the applications that run on the client session, and the history of their rooms.
//!
//! A message or an edit is identified by its body, which no other of the run has. An erased entry has an empty body.

use super::UserId;
use super::teams::TeamEvent;

/// What an application is told about a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    Stored {
        epoch: u64,
        seq: u64,
    },
    Refused,
    /// It may have been stored. `code` is the error that ended the attempts.
    Uncertain {
        code: u32,
    },
}

/// A step of a subscription, as its application sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Feed {
    /// The application subscribed, after this epoch and sequence if it has a position.
    Requested {
        after: Option<(u64, u64)>,
    },
    /// The session has begun or resumed it.
    Subscribed {
        epoch: u64,
        next: u64,
    },
    Entry {
        epoch: u64,
        seq: u64,
        body: String,
    },
    /// The session reported that retention removed these entries.
    Skipped {
        from: u64,
        to: u64,
    },
    /// The session reported that the room was deleted.
    Deleted,
    /// The session reported a restored cluster.
    Restored,
    /// The session reported that a recovery has retracted the entries from this one on.
    Retracted {
        from: u64,
    },
    /// The session ended it, with this error number or else 0.
    Failed {
        code: u32,
        reason: String,
    },
    /// The application ended it.
    Dropped,
}

/// Something that happened to an application or in one of its rooms.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SessionEvent {
    /// A room changed: `Appended`, `Trimmed`, `Unobserved` or `Deleted`.
    History(TeamEvent),
    /// The outbox accepted a message.
    Queued {
        user: UserId,
        room: String,
        body: String,
    },
    Resolved {
        body: String,
        outcome: Outcome,
    },
    Feed {
        user: UserId,
        room: String,
        step: Feed,
    },
    /// The message is in a pipeline, and so may be overtaken.
    #[doc(hidden)]
    Pipelined {
        body: String,
    },
    /// A store has gone back in time, and has lost this unresolved message.
    #[doc(hidden)]
    Abandoned {
        body: String,
    },
    /// A store has gone back to a time when it had this message, possibly without the key under which it was last sent.
    #[doc(hidden)]
    Requeued {
        body: String,
        lacks_key: bool,
    },
    /// A key of a message that names no epoch was refused as too old. Only the current room can be searched for it.
    ForgottenWithoutEpoch {
        body: String,
    },
    /// The current bodies of a room's messages, after healing.
    #[doc(hidden)]
    Audited {
        room: String,
        bodies: Vec<String>,
    },
    /// The workload has found a violation.
    #[doc(hidden)]
    Violated {
        checker: &'static str,
        what: String,
    },
    /// A frame or a step, for the reader of a replay.
    #[doc(hidden)]
    Note(String),
}
