//! What the bridge asks of its host, and what it reports.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::matrix::Request;

#[derive(Debug)]
pub enum Output {
    /// A frame for the cluster.
    Chat(String),
    /// A request for the homeserver. The host must answer each, also after a timeout.
    Matrix(u64, Request),
    /// A command got no answer, so the connection to the cluster counts as closed.
    Reconnect,
    /// The result of the `link` with this ticket.
    Linked(u64, Result<LinkStatus, Failure>),
    /// Something that happened in the room of this name.
    Report(String, Report),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    ToMatrix,
    FromMatrix,
}

impl Direction {
    pub const BOTH: [Self; 2] = [Self::ToMatrix, Self::FromMatrix];

    #[must_use]
    pub fn name(self) -> &'static str {
        ["to_matrix", "from_matrix"][self as usize]
    }
}

/// None has a user's text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    Blocked(Direction, Failure),
    Resumed(Direction),
    /// The cluster has refused this Matrix event.
    Refused(String, Failure),
    /// The homeserver has refused this entry.
    Skipped(u64, Failure),
    /// The homeserver could not invite, remove or ban this user.
    MemberUnchanged(String, Failure),
    /// A Matrix event could not be read.
    Malformed,
    /// Entries have expired before they were sent.
    Gap,
    /// A restore or a recovery has lost entries that were bridged.
    Lost,
    /// The link follows an upgrade of the Matrix room to this one.
    Upgraded(String),
    /// The room was deleted, so its link ends.
    Deleted,
    Unlinked,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkStatus {
    pub room: String,
    pub matrix_room: String,
    /// The alias of a created room, or what `link` was given.
    pub address: String,
    pub private: bool,
    /// `up`, `waiting`, `blocked` or `unlinking`.
    pub state: String,
    /// Entries that wait for Matrix, and events that wait for TigerChat.
    pub entries_behind: u64,
    pub events_behind: u64,
    /// For how long either direction has had work left.
    pub lag_ms: u64,
    /// Why it is blocked.
    pub error: Option<Failure>,
    /// The last error since the start, also if it has passed.
    pub last_error: Option<Failure>,
}

/// Counts since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Messages, edits and reactions, by [`Direction`].
    pub carried: [u64; 2],
    pub refused: [u64; 2],
    pub malformed: u64,
    pub gaps: u64,
}
