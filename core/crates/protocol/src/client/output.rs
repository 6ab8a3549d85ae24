//! What a session asks of its driver, and what it reports to the application.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use super::entry::Entry;
use super::failure::{Failure, ServerError};
use super::frames::{Limits, Membership, Receipt};
use super::json::{self, Json};
use super::summary::Summary;

/// Identifies a write, a call or a subscription. Later ones have higher numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ticket(pub u64);

/// A write as the outbox's store holds it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuedWrite {
    pub ticket: Ticket,
    pub method: String,
    pub params: Json,
    /// `None` until just before its first send.
    #[serde(default, serialize_with = "json::write_optional_hex", deserialize_with = "json::optional_hex")]
    pub key: Option<[u8; 16]>,
}

/// An effect of a session. The driver carries them out in order.
#[derive(Clone, PartialEq, Eq)]
pub enum Output {
    /// Get a token, and pass it to [`Session::on_token`](super::Session::on_token).
    NeedToken,
    /// Open a WebSocket to the edge with this index.
    Dial(usize),
    /// Drop the connection or the attempt to open it, and report nothing more from it.
    HangUp,
    /// Send a text frame.
    Send(String),
    /// Add or replace a write in the outbox's store. It must be durable before any later output takes effect.
    Save(QueuedWrite),
    /// Remove a write from the store.
    Remove(Ticket),
    State(State),
    /// The outcome of a write.
    Written(Ticket, Result<Receipt, Failure>),
    /// The outcome of a call.
    Answered(Ticket, Result<Json, Failure>),
    /// News of a subscription. After a failure it has ended.
    Room(Ticket, Result<Update, Failure>),
    /// The user's state in a room of their inbox, or `None` if they are no longer a member or have hidden it.
    Inbox(String, Option<Membership>),
}

impl fmt::Debug for Output {
    /// Omits the text of frames, which may hold a token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NeedToken => f.write_str("NeedToken"),
            Self::Dial(edge) => write!(f, "Dial({edge})"),
            Self::HangUp => f.write_str("HangUp"),
            Self::Send(text) => write!(f, "Send({} bytes)", text.len()),
            Self::Save(write) => write!(f, "Save({:?})", write.ticket),
            Self::Remove(ticket) => write!(f, "Remove({ticket:?})"),
            Self::State(state) => write!(f, "State({state:?})"),
            Self::Written(ticket, result) => write!(f, "Written({ticket:?}, {result:?})"),
            Self::Answered(ticket, result) => write!(f, "Answered({ticket:?}, {result:?})"),
            Self::Room(ticket, update) => write!(f, "Room({ticket:?}, {update:?})"),
            Self::Inbox(room, state) => write!(f, "Inbox({room}, {state:?})"),
        }
    }
}

/// News for the application that a driver may ignore.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Notice {
    /// A write got this temporary error, and waits for its next attempt.
    Delayed(Ticket, ServerError),
    /// The user's blocks may have changed.
    BlocksChanged,
    /// The user is no longer a member of this room.
    Removed(String),
    /// The user has moved the marker of a thread: in this session, or elsewhere while it subscribes to the room.
    ThreadRead { room: String, thread: u64 },
}

/// The state of the connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    /// The first attempt is in progress.
    Connecting,
    Connected(Connected),
    /// The connection or an attempt has failed, and another attempt follows.
    Reconnecting(Cause),
    /// The session has ended, with [`Failure::Closed`] if the application closed it.
    Closed(Failure),
}

/// An established connection.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Connected {
    /// The index of its edge.
    pub edge: usize,
    pub user: String,
    /// The cluster's id. Store it with any position that outlives the session.
    pub cluster: String,
    pub limits: Limits,
    /// What the server can do beyond the first protocol, such as `conditions`.
    pub features: Vec<String>,
}

/// Why a connection or an attempt ended.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// The transport failed, as its driver describes.
    Transport(String),
    /// The server sent this WebSocket close code.
    CloseCode(u16),
    /// The application could not provide a token, as it describes.
    NoToken(String),
    Server(Box<ServerError>),
    TimedOut,
    /// The server sent something that the protocol does not allow.
    Protocol,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Transport(what) => f.write_str(what),
            Self::CloseCode(code) => write!(f, "the server closed the connection with code {code}"),
            Self::NoToken(what) => write!(f, "cannot get a token: {what}"),
            Self::Server(error) => error.fmt(f),
            Self::TimedOut => f.write_str("the edge did not answer in time"),
            Self::Protocol => f.write_str("the server sent an invalid frame"),
        }
    }
}

/// News of a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Update {
    /// The subscription has begun or resumed. `next` is the first entry that can follow.
    Subscribed { epoch: u64, next: u64, head: u64 },
    /// The next entry of the room.
    Entry(Entry),
    /// The subscription has caught up. It comes again after each resume.
    Live,
    /// What follows does not continue what came before.
    Discontinuity(Discontinuity),
    /// A user has entered or left. It may repeat what is known.
    Presence { user: String, present: bool },
    /// The users who are present, in ascending order. It replaces any earlier list.
    Present(Vec<String>),
    /// The number of users who are present. While `counts_only`, no single changes arrive.
    PresenceCount { users: u64, counts_only: bool },
    /// A signal, such as that a user is typing.
    Signal { user: String, body: Json },
    /// Another member has read up to `seq`. It may repeat what is known.
    Marker { user: String, seq: u64 },
    /// The totals of entries that were left out.
    Summary(Summary),
    /// Another connection of the user has read the replies to `thread` up to `seq`, which leaves `unread` of them.
    ThreadRead { thread: u64, seq: u64, unread: u64 },
}

/// A break in a room's history that resuming cannot hide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Discontinuity {
    /// Retention removed the entries from `from` to `to` before they were received. The next ones follow.
    Retention { from: u64, to: u64 },
    /// The room was deleted, and the subscription ends. Any room of that name is now another room.
    Deleted,
    /// The cluster was restored from a backup, so positions may now name other entries. Drop the local copy. The
    /// subscription begins again with the last entries if it first did so, and otherwise at the head.
    Restored,
    /// A recovery of the room's shard has retracted the entries from `from` on. Drop them and their effects. The
    /// subscription continues at `from`, with what the room has there now.
    Retracted { from: u64 },
}
