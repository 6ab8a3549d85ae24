//! Errors as clients receive them: a registry code, with the details of this occurrence.

use alloc::vec::Vec;
use core::time::Duration;

use super::text::{self, big, number, string};
use crate::errors::ErrorCode;
use crate::io::{CloseCode, Transport};

/// The pause before a retry, unless the refusal has its own.
const RETRY_AFTER: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    pub(super) error: ErrorCode,
    /// The sequence that the error refers to, or zero.
    seq: u64,
    retry_after: Option<Duration>,
    /// The JSON member at fault. `cause` continues a sentence that begins with its name.
    pub(super) member: Option<&'static str>,
    /// Replaces the registry's message.
    cause: Option<&'static str>,
    /// The key was never committed, and never will be.
    is_not_committed: bool,
}

impl From<ErrorCode> for Refusal {
    fn from(error: ErrorCode) -> Self {
        Self { error, seq: 0, retry_after: None, member: None, cause: None, is_not_committed: false }
    }
}

impl Refusal {
    pub(super) fn at(error: ErrorCode, seq: u64) -> Self {
        Self { seq, ..error.into() }
    }

    pub(super) fn because(error: ErrorCode, cause: &'static str) -> Self {
        Self { cause: Some(cause), ..error.into() }
    }

    pub(super) fn malformed(cause: &'static str) -> Self {
        Self::because(ErrorCode::Malformed, cause)
    }

    pub(super) fn of_member(member: &'static str, cause: &'static str) -> Self {
        Self { member: Some(member), ..Self::malformed(cause) }
    }

    pub(super) fn not_committed() -> Self {
        let cause = "the idempotency key is too old, and the message was not committed; a key must begin with the time \
                     (UUIDv7), so a random UUIDv4 does not work";
        Self { is_not_committed: true, ..Self::because(ErrorCode::KeyTooOld, cause) }
    }

    fn action(&self, usual: &'static str) -> &'static str {
        if self.is_not_committed { "send it with a new key" } else { usual }
    }

    pub(super) fn clock_uncertain() -> Self {
        Self::after(ErrorCode::ClockUncertain, Duration::from_secs(1))
    }

    pub(super) fn rate_limited(wait: Duration) -> Self {
        Self::after(ErrorCode::RateLimited, wait)
    }

    pub(super) fn after(error: ErrorCode, wait: Duration) -> Self {
        Self { retry_after: Some(wait), ..error.into() }
    }

    /// The close code that follows this refusal of an HTTP command, or of a token in a header.
    pub(super) fn close_code(&self) -> CloseCode {
        match self.error {
            ErrorCode::Unauthenticated | ErrorCode::TokenExpired | ErrorCode::TokenRevoked => {
                CloseCode::UNAUTHENTICATED
            }
            ErrorCode::SigningKeyPending | ErrorCode::ClockUncertain => CloseCode::KEY_PENDING,
            ErrorCode::RateLimited => CloseCode::RATE_LIMITED,
            _ => CloseCode::DONE,
        }
    }

    /// Writes `{"id":1,"error":{...}}`, or `! 13001 room_unknown: ...` as a line.
    pub(super) fn write(&self, out: &mut Vec<u8>, transport: Transport, id: u64) {
        if transport == Transport::Line { self.write_line(out) } else { self.write_json(out, id) }
    }

    fn write_json(&self, out: &mut Vec<u8>, id: u64) {
        let entry = self.error.entry();
        out.push(b'{');
        text::id(out, id);
        text::text(out, "\"error\":{\"code\":");
        number(out, u64::from(entry.code));
        text::text(out, ",\"name\":\"");
        text::text(out, entry.name);
        text::text(out, if entry.temporary { "\",\"temporary\":true" } else { "\",\"temporary\":false" });
        if entry.temporary {
            text::text(out, ",\"retry_after_ms\":");
            number(out, millis(self.retry_after.unwrap_or(RETRY_AFTER)));
        }
        if self.seq > 0 {
            text::text(out, ",\"seq\":");
            big(out, self.seq);
        }
        let message = self.cause.unwrap_or(entry.message);
        text::text(out, ",\"message\":");
        match self.member {
            Some(member) => string(out, &alloc::format!("`{member}` {message}")),
            None => string(out, message),
        }
        text::text(out, ",\"action\":");
        string(out, self.action(entry.action));
        text::text(out, if self.is_not_committed { ",\"committed\":false" } else { "" });
        if let Some(member) = self.member {
            text::text(out, ",\"member\":");
            string(out, member);
        }
        text::text(out, "}}");
    }

    fn write_line(&self, out: &mut Vec<u8>) {
        let entry = self.error.entry();
        let (message, action) = line_wording(self.error).unwrap_or((entry.message, entry.action));
        text::text(out, "! ");
        number(out, u64::from(entry.code));
        for part in [" ", entry.name, ": ", self.cause.unwrap_or(message)] {
            text::text(out, part);
        }
        if self.seq > 0 && matches!(self.error, ErrorCode::PositionGone | ErrorCode::PositionAhead) {
            let is_gone = self.error == ErrorCode::PositionGone;
            text::text(out, if is_gone { "; the oldest is #" } else { "; the newest is #" });
            number(out, self.seq);
        }
        if let Some(wait) = self.retry_after {
            text::text(out, " (retry after ");
            number(out, millis(wait));
            return text::text(out, " ms)");
        }
        for part in [" (", self.action(action), ")"] {
            text::text(out, part);
        }
    }
}

/// Rounds up, so that a client that waits this long is not early.
fn millis(wait: Duration) -> u64 {
    u64::try_from(wait.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

/// The message and action of errors whose registry text names things that only the JSON protocol has.
fn line_wording(error: ErrorCode) -> Option<(&'static str, &'static str)> {
    Some(match error {
        ErrorCode::Malformed => ("the line is not a valid command", "type help"),
        ErrorCode::UnknownMethod => ("there is no such command", "type help"),
        ErrorCode::NotConnected => ("you have not logged in", "type login TOKEN"),
        ErrorCode::AlreadyConnected => ("you have already logged in", "reconnect to log in as another user"),
        ErrorCode::FrameTooLarge => ("the line is too long", "send shorter lines"),
        ErrorCode::BodyTooLarge => ("the text is too long", "send a shorter text"),
        ErrorCode::BodyMissing => ("the command needs a text", "type help"),
        ErrorCode::TooManySubscriptions => ("you have joined too many rooms", "leave a room first"),
        ErrorCode::NotSubscribed => ("you are not in the room", "type join ROOM"),
        ErrorCode::PositionGone => ("retention removed this position", "use history, or join again"),
        ErrorCode::PositionAhead => ("there is no such message yet", "use history to see the newest"),
        ErrorCode::ClusterReplaced => ("the latest messages may be lost", "reconnect, and use history"),
        _ => return None,
    })
}
