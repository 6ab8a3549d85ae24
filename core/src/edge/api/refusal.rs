//! Errors as clients receive them: a registry code, with the details of this occurrence.

use core::time::Duration;

use crate::errors::ErrorCode;
use crate::io::CloseCode;

/// `Ok` if a command has been answered, or waits for its shard. The router sends the refusal.
pub(crate) type Served = Result<(), Refusal>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) error: ErrorCode,
    /// The sequence that the error refers to, or zero.
    pub(crate) seq: u64,
    pub(crate) retry_after: Option<Duration>,
    /// The member at fault. `cause` continues a sentence that begins with its name.
    pub(crate) member: Option<&'static str>,
    /// Replaces the registry's message.
    pub(crate) cause: Option<&'static str>,
    pub(crate) place: Option<Place>,
    /// The key was never committed, and never will be.
    pub(crate) is_not_committed: bool,
}

/// Where in a member the cause lies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// An offset in its JSON.
    Byte(u32),
    /// An index in its list. The cause is then a sentence of its own.
    Item(u32),
}

impl From<ErrorCode> for Refusal {
    fn from(error: ErrorCode) -> Self {
        Self {
            error,
            seq: 0,
            retry_after: None,
            member: None,
            cause: None,
            place: None,
            is_not_committed: false,
        }
    }
}

impl Refusal {
    pub(crate) fn at(error: ErrorCode, seq: u64) -> Self {
        Self { seq, ..error.into() }
    }

    pub(crate) fn because(error: ErrorCode, cause: &'static str) -> Self {
        Self { cause: Some(cause), ..error.into() }
    }

    pub(crate) fn malformed(cause: &'static str) -> Self {
        Self::because(ErrorCode::Malformed, cause)
    }

    pub(crate) fn of_member(member: &'static str, cause: &'static str) -> Self {
        Self { member: Some(member), ..Self::malformed(cause) }
    }

    pub(crate) fn in_item(self, member: &'static str, index: u32) -> Self {
        Self { member: Some(member), place: Some(Place::Item(index)), ..self }
    }

    pub(crate) fn kind_is_fixed() -> Self {
        Self::of_member("kind", "is not the room's, and cannot be changed")
    }

    pub(crate) fn no_cursor() -> Self {
        Self::of_member("after", "must be the whole `cursor` of a reply")
    }

    pub(crate) fn long_name_pending() -> Self {
        let cause =
            "a user name of more than 64 bytes needs shard release 3, which is not known to be in force";
        Self::because(ErrorCode::UpgradePending, cause)
    }

    pub(crate) fn not_committed() -> Self {
        let cause = "the idempotency key is too old, and the message was not committed; a key must begin with the time \
                     (UUIDv7), so a random UUIDv4 does not work";
        Self { is_not_committed: true, ..Self::because(ErrorCode::KeyTooOld, cause) }
    }

    pub(crate) fn action(&self, usual: &'static str) -> &'static str {
        match (self.error, self.member) {
            _ if self.is_not_committed => "send it with a new key",
            (ErrorCode::ClusterReplaced, Some("after")) => {
                "discard the cursor, and rebuild your copy from `start`"
            }
            _ => usual,
        }
    }

    /// For a cursor of the change stream that is of another history.
    pub(crate) fn void_cursor(cause: &'static str) -> Self {
        Self { member: Some("after"), ..Self::because(ErrorCode::ClusterReplaced, cause) }
    }

    pub(crate) fn recovered(error: ErrorCode) -> Self {
        Self::because(error, "a shard was recovered, and its latest entries may be lost")
    }

    pub(crate) fn bad_id() -> Self {
        Self::of_member("id", "must be a whole number above zero")
    }

    pub(crate) fn clock_uncertain() -> Self {
        Self::after(ErrorCode::ClockUncertain, Duration::from_secs(1))
    }

    /// It is temporary, because the client's next token may have another key.
    pub(crate) fn withdrawn() -> Self {
        Self::because(ErrorCode::Disconnected, "the token's signing key or tenant has been removed")
    }

    pub(crate) fn rate_limited(wait: Duration) -> Self {
        Self::after(ErrorCode::RateLimited, wait)
    }

    pub(crate) fn after(error: ErrorCode, wait: Duration) -> Self {
        Self { retry_after: Some(wait), ..error.into() }
    }

    /// The close code that follows this refusal of an HTTP command, or of a token in a header.
    pub(crate) fn close_code(&self) -> CloseCode {
        match self.error {
            ErrorCode::Unauthenticated | ErrorCode::TokenExpired | ErrorCode::TokenRevoked => {
                CloseCode::UNAUTHENTICATED
            }
            ErrorCode::SigningKeyPending | ErrorCode::ClockUncertain => CloseCode::KEY_PENDING,
            ErrorCode::RateLimited => CloseCode::RATE_LIMITED,
            _ => CloseCode::DONE,
        }
    }
}
