//! The hash chain over a room's messages, in the server's types. The formula is in `tigerchat_protocol::chain`.

use tigerchat_protocol::chain::{self, Chained};

use crate::wire::chat::MessageEvent;
use crate::wire::entry::Digest;

/// Computes the chain value of `message` from that of its predecessor (`previous`, zero for the first message).
/// Ignores `message.chain`: compare it with the result to verify a history.
#[must_use]
pub fn next(previous: Digest, message: &MessageEvent<'_>) -> Digest {
    let body = message.erased.unwrap_or_else(|| salted(&message.salt, message.body));
    link(previous, message, &body)
}

/// `SHA-256(salt ‖ body)`: the form in which a body enters the chain.
pub(super) fn salted(salt: &[u8; 16], body: &[u8]) -> Digest {
    Digest(chain::salted(salt, body))
}

/// Computes the chain value from the body's salted digest.
pub(super) fn link(previous: Digest, message: &MessageEvent<'_>, body: &Digest) -> Digest {
    let MessageEvent { tenant, room, epoch, seq, author, time, key, parent, kind, content_type, .. } =
        *message;
    let chained = Chained { tenant, room, epoch, seq, author, time, key, parent, kind, content_type };
    Digest(chain::link(&previous.0, &chained, &body.0))
}
