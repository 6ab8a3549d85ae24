//! The errors that an application sees.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use super::json;
use crate::errors::ErrorCode;

/// An error from the server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ServerError {
    /// Its number in the registry. See [`Self::kind`].
    pub code: u32,
    pub name: String,
    pub temporary: bool,
    pub message: String,
    pub action: String,
    #[serde(deserialize_with = "json::number")]
    pub retry_after_ms: u64,
    /// The position that the error refers to.
    #[serde(deserialize_with = "json::optional_number")]
    pub seq: Option<u64>,
    /// The member of the command that is at fault.
    pub member: Option<String>,
    /// `Some(false)` if the key was never committed, and never will be.
    pub committed: Option<bool>,
    /// With error 13018, the region that can execute the command.
    pub home: Option<String>,
    /// The value of the limit that an upload exceeds.
    pub limit: Option<String>,
    /// With error 14008, the cluster's id and the recoveries that led to it.
    pub(super) cluster: Option<String>,
    pub(super) forks: Vec<Fork>,
}

/// A recovered shard, and the last op that it has certainly kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fork {
    pub(super) shard: u32,
    #[serde(deserialize_with = "json::number")]
    pub(super) op: u64,
}

impl ServerError {
    /// The registry's variant, or `None` for an error of a newer server.
    #[must_use]
    pub fn kind(&self) -> Option<ErrorCode> {
        ErrorCode::from_code(self.code)
    }

    /// Whether a command that got this error may have been executed anyway (H47).
    #[must_use]
    pub fn leaves_doubt(&self) -> bool {
        use ErrorCode::{KeyTooOld, RateLimited, RoomChanged, SlowMode, TooManyInFlight, UpgradePending};
        match self.kind() {
            Some(RateLimited | RoomChanged | SlowMode | TooManyInFlight | UpgradePending) => false,
            Some(ErrorCode::ClockUncertain | ErrorCode::StampAhead | ErrorCode::PeersAwaited) => false,
            Some(KeyTooOld) => self.committed != Some(false),
            _ => self.temporary,
        }
    }
}

impl From<ErrorCode> for ServerError {
    fn from(code: ErrorCode) -> Self {
        let entry = code.entry();
        let (name, message, action) = (entry.name.into(), entry.message.into(), entry.action.into());
        Self { code: entry.code, name, temporary: entry.temporary, message, action, ..Self::default() }
    }
}

impl fmt::Display for ServerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: {}", self.code, self.name, self.message)?;
        if self.action.is_empty() { Ok(()) } else { write!(f, " ({})", self.action) }
    }
}

impl core::error::Error for ServerError {}

/// Why a write, a call, a subscription or the whole session failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Failure {
    /// The server refused. The command had no effect.
    Refused(Box<ServerError>),
    /// An earlier attempt may have taken effect, and this error prevents finding out.
    Uncertain(Box<ServerError>),
    /// A call was not answered in time. It may have taken effect.
    TimedOut,
    /// There was no connection for a call that is never resent. If it was lost in mid-call, the call may have
    /// taken effect.
    Disconnected,
    /// The session has ended. A write stays in the outbox's store.
    Closed,
    /// The outbox's store failed, as its driver describes. A write that it already holds stays there.
    Store(String),
    /// Too many writes or calls are waiting.
    QueueFull,
    /// The command cannot be sent, for this reason.
    Invalid(&'static str),
    /// This entry does not match the room's hash chain.
    ChainBroken { seq: u64 },
    /// A new token belongs to another user, who must not send the first user's outbox.
    UserChanged,
    /// The server closed the connection with a code that forbids reconnecting.
    Rejected { close_code: u16 },
    /// The application has cancelled the write. It had no effect.
    Cancelled,
    /// The application has no more tokens, because the user has logged out.
    LoggedOut,
}

impl Failure {
    /// The server's error, if there is one.
    #[must_use]
    pub fn server_error(&self) -> Option<&ServerError> {
        match self {
            Self::Refused(error) | Self::Uncertain(error) => Some(error),
            _ => None,
        }
    }

    /// The failure for a final error, after attempts that may or may not have taken effect.
    #[must_use]
    pub fn of(error: ServerError, is_in_doubt: bool) -> Self {
        if is_in_doubt { Self::Uncertain(error.into()) } else { Self::Refused(error.into()) }
    }
}

impl From<ErrorCode> for Failure {
    fn from(code: ErrorCode) -> Self {
        Self::of(code.into(), false)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(error) => error.fmt(f),
            Self::Uncertain(error) => write!(f, "{error}; an earlier attempt may have taken effect"),
            Self::TimedOut => f.write_str("no edge answered in time"),
            Self::Disconnected => f.write_str("there is no connection, and this command is never resent"),
            Self::Closed => f.write_str("the client is closed"),
            Self::Store(what) => write!(f, "the outbox cannot be stored: {what}"),
            Self::QueueFull => f.write_str("too many commands are waiting for their outcome"),
            Self::Invalid(reason) => f.write_str(reason),
            Self::ChainBroken { seq } => write!(f, "entry {seq} does not match the room's hash chain"),
            Self::Cancelled => f.write_str("the write was cancelled"),
            Self::LoggedOut => f.write_str("the user has logged out"),
            Self::UserChanged => f.write_str("the new token belongs to another user"),
            Self::Rejected { close_code } => {
                write!(
                    f,
                    "the server closed the connection with code {close_code}, which forbids reconnecting"
                )
            }
        }
    }
}

impl core::error::Error for Failure {}
