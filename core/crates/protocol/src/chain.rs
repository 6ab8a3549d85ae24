//! The hash chain over a room's messages. The formula is in `docs/reference/chat-format.md`.
//!
//! Invariant: a body enters the chain only through its salted digest. The chain therefore still verifies after
//! a body is erased, and the erased body cannot be guessed from what remains.

use crate::key::Key;
use crate::sha256::Pieces;
use crate::types::TenantId;

const DOMAIN: &[u8; 20] = b"tigerchat.v1.message";

/// The fields of a message that the chain covers, apart from its body.
#[derive(Clone, Copy, Debug)]
pub struct Chained<'a> {
    pub tenant: TenantId,
    pub room: &'a str,
    pub epoch: u64,
    pub seq: u64,
    pub author: &'a str,
    pub time: u64,
    pub key: Key,
    pub parent: u64,
    pub kind: u8,
    pub content_type: &'a str,
}

/// `SHA-256(salt ‖ body)`: the form in which a body enters the chain.
#[must_use]
#[inline]
pub fn salted(salt: &[u8; 16], body: &[u8]) -> [u8; 32] {
    let mut pieces = Pieces::new();
    pieces.put(salt);
    pieces.put(body);
    pieces.finalize()
}

/// Computes the chain value from the predecessor's (zeros for the first message) and the body's salted digest.
#[must_use]
#[inline]
pub fn link(previous: &[u8; 32], message: &Chained<'_>, body: &[u8; 32]) -> [u8; 32] {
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
    field(previous);
    field(message.author.as_bytes());
    field(&message.time.to_le_bytes());
    field(&message.key.0);
    field(&message.parent.to_le_bytes());
    field(&[message.kind]);
    field(message.content_type.as_bytes());
    field(body);
    pieces.finalize()
}
