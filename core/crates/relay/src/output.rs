//! What a link asks of its caller, and what it reports.

use alloc::string::String;
use core::time::Duration;

use crate::frames::Failure;

/// One of a link's two connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Source,
    Destination,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// A JSON frame to send. It can contain users' messages.
    Send(Side, String),
    /// The connection has stopped answering. The link already counts it as closed.
    Reconnect(Side),
    Report(Report),
}

/// An event for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// A room makes no progress, and is tried again at intervals. An empty name stands for the list of rooms.
    Blocked {
        room: String,
        side: Side,
        failure: Failure,
    },
    Resumed {
        room: String,
    },
    /// The destination has lost entries that have expired at the source.
    Gap {
        room: String,
    },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// The list of the source's rooms has been read to its end, and its last read has succeeded.
    pub is_listed: bool,
    /// The rooms that it follows, those that have something left to carry or confirm, and those that are blocked.
    pub rooms: u64,
    pub behind: u64,
    pub blocked: u64,
    /// The longest time for which a room has not been up to date.
    pub lag: Duration,
    /// Counters: the entries that were new to the destination, refusals, and gaps.
    pub imported: u64,
    pub refusals: u64,
    pub gaps: u64,
}
