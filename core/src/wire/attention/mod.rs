//! The formats of thread markers and of the marks on a reader's messages. See `docs/internals/attention.md`.
//!
//! Invariant: an edge of version 0.1.2 ignores all that a replica sends in these formats.

mod events;
mod pages;

pub(crate) use self::events::{AttentionEvent, LABEL, Mentioned, ThreadRead};
pub(crate) use self::pages::{Mark, PageMarks, PageOptions};

/// Stands for a user where a collision could only mark or count a message wrongly. It is never zero.
pub(crate) fn user_hash(user: &str) -> u64 {
    crate::store::rows::stored_hash(user.as_bytes()) | 1
}
