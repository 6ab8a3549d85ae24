//! The records of a run with global rooms. A region is its index in [`REGIONS`].

use std::fmt;

use serde_json::Value;

use super::history::{Final, What};

pub const REGIONS: [&str; 3] = ["eu", "us", "ap"];

/// The kinds of entry, as clients see them.
pub mod kind {
    pub const MESSAGE: u64 = 1;
    pub const ERASURE: u64 = 2;
    pub const EDIT: u64 = 3;
    pub const REACTION: u64 = 4;
    pub const MEMBER: u64 = 5;
    pub const SETTINGS: u64 = 6;
}

/// An entry's `origin.id`, which sorts in the merged order.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id(pub u128);

impl fmt::Debug for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// An entry of one copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    pub seq: u64,
    pub id: Id,
    pub kind: u64,
    pub author: String,
    pub parent: u64,
    pub is_superseded: bool,
    /// `None` if it is erased.
    pub body: Option<String>,
    /// The view of the op that has added it to this copy, if that op is known and of shard release 4 or later.
    #[doc(hidden)]
    pub view: Option<u64>,
}

/// What a region answers about a room at the end.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Audit {
    pub region: usize,
    pub room: String,
    /// `room_info`, for a member who is only ever mentioned.
    pub info: Value,
    pub members: Value,
    /// All pages of the merged order, without and with `current`.
    pub merged: Vec<Value>,
    pub current: Vec<Value>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    Partition {
        to: usize,
    },
    RelayCrash {
        to: usize,
    },
    ClockAhead {
        ms: u64,
    },
    /// The region is cut off, and the operator begins to detach it.
    Death,
}

/// Something that happened in one region.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GlobalEvent {
    Replica(What),
    ReplicasEnded(Final),
    /// The committed state of a copy has changed. The changes of one turn end with `Inspected`.
    Appended {
        room: String,
        entry: Entry,
    },
    Rewritten {
        room: String,
        entry: Entry,
    },
    Trimmed {
        room: String,
        first: u64,
    },
    Created {
        room: String,
        epoch: u64,
    },
    Deleted {
        room: String,
    },
    Inspected {
        room: String,
    },
    /// A backup has the state reported so far. Each region numbers its backups from 0.
    BackedUp,
    Restored {
        backup: usize,
    },
    Fault(Fault),
    DeletionRequested {
        room: String,
    },
    /// A user's or the operator's write has succeeded.
    Acknowledged {
        method: &'static str,
        request: Value,
        reply: Value,
    },
    /// A command of any client, or of a relay, has failed.
    Refused {
        client: String,
        error: String,
    },
    /// A user was sent this entry, in a push or as the last of a page.
    Received {
        user: &'static str,
        room: String,
        epoch: u64,
        seq: u64,
    },
    /// A user's subscription has ended because of a ban or a removal.
    Expelled {
        user: &'static str,
    },
    /// A relay has stored a peer's position in this region, at this op.
    Confirmed {
        room: String,
        peer: usize,
        op: u64,
    },
    /// The report of a relay that reads this region.
    Relay {
        to: usize,
        report: String,
    },
    Healed,
    /// The run has not come to rest, for this reason.
    Unsettled(String),
    /// At rest, the answers of all surviving regions.
    End(Vec<Audit>),
    /// The room's shard has a new history, which shares only these events with the one before.
    #[doc(hidden)]
    Forked {
        room: String,
        kept: Vec<GlobalEvent>,
    },
    /// An event of a history that a fork has replaced. Each room numbers its histories from 0.
    #[doc(hidden)]
    Abandoned {
        room: String,
        history: usize,
        event: Box<GlobalEvent>,
    },
    /// Whether the room's shard has recorded the id of its log, and so would notice a restore or a fork.
    #[doc(hidden)]
    NoticesLoss {
        room: String,
        notices_loss: bool,
    },
    /// An audit has confirmed something, which a swarm counts under this name.
    #[doc(hidden)]
    Checked(&'static str),
    /// A relay has a batch for a peer.
    #[doc(hidden)]
    Exported {
        room: String,
        to: usize,
    },
    /// That batch has the members and settings in place of entries.
    #[doc(hidden)]
    StateSent {
        room: String,
        to: usize,
    },
    /// A peer keeps refusing this region's room as another of that name, and the operator deletes one.
    #[doc(hidden)]
    Conflict {
        room: String,
        peer: usize,
    },
}

impl fmt::Display for GlobalEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Acknowledged { method, request, reply } => write!(f, "{method} {request} gets {reply}"),
            Self::ReplicasEnded(_) => f.write_str("the replicas are at rest"),
            Self::End(_) => f.write_str("all copies have been read"),
            Self::Forked { room, kept } => write!(f, "{room} forks, and keeps {} events", kept.len()),
            Self::Abandoned { history, event, .. } => {
                write!(f, "in the abandoned history {history}: {event}")
            }
            _ => write!(f, "{self:?}"),
        }
    }
}
