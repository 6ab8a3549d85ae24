//! The hash chain over a room's messages. The formula is in `docs/reference/chat-format.md`.
//!
//! Invariant: a body enters the chain only through its salted digest. The chain therefore still verifies after
//! a body is erased, and the erased body cannot be guessed from what remains.

use crate::sha256::Pieces;

use crate::wire::chat::MessageEvent;
use crate::wire::entry::Digest;

const DOMAIN: &[u8; 20] = b"tigerchat.v1.message";

/// Computes the chain value of `message` from that of its predecessor (`previous`, zero for the first message).
/// Ignores `message.chain`: compare it with the result to verify a history.
#[must_use]
pub fn next(previous: Digest, message: &MessageEvent<'_>) -> Digest {
    let body = message.erased.unwrap_or_else(|| salted(&message.salt, message.body));
    link(previous, message, &body)
}

/// `SHA-256(salt ‖ body)`: the form in which a body enters the chain.
pub(super) fn salted(salt: &[u8; 16], body: &[u8]) -> Digest {
    let mut pieces = Pieces::new();
    pieces.put(salt);
    pieces.put(body);
    Digest(pieces.finalize())
}

/// Computes the chain value from the body's salted digest.
pub(super) fn link(previous: Digest, message: &MessageEvent<'_>, body: &Digest) -> Digest {
    let mut pieces = Pieces::new();
    pieces.put(DOMAIN);
    // One call per field instead of a loop, so that fixed-size fields are copied with a constant length.
    let mut field = |field: &[u8]| {
        pieces.put(&u32::try_from(field.len()).expect("names are short").to_le_bytes());
        pieces.put(field);
    };
    field(&message.tenant.0.to_le_bytes());
    field(message.room.as_bytes());
    field(&message.epoch.to_le_bytes());
    field(&message.seq.to_le_bytes());
    field(&previous.0);
    field(message.author.as_bytes());
    field(&message.time.to_le_bytes());
    field(&message.key.0);
    field(&message.parent.to_le_bytes());
    field(&[message.kind]);
    field(message.content_type.as_bytes());
    field(&body.0);
    Digest(pieces.finalize())
}
