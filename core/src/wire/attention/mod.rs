//! The formats of thread markers and of the marks on a reader's messages. See `docs/internals/attention.md`.
//!
//! Invariant: an edge of version 0.1.2 ignores all that a replica sends in these formats.

mod events;
mod pages;

pub(crate) use self::events::{AttentionEvent, LABEL, Mentioned, ThreadRead};
pub(crate) use self::pages::{Mark, PageMarks, PageOptions};

/// Stands for a user where a collision could only mark or count a message wrongly. It is never zero.
pub(crate) fn user_hash(user: &str) -> u64 {
    // FNV-1a. An edge computes it for each subscriber of a message with mentions.
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    user.bytes().fold(0xcbf2_9ce4_8422_2325, step) | 1
}
