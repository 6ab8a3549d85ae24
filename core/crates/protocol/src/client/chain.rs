//! Verification of a room's hash chain from the JSON form of its entries.

use alloc::string::String;
use alloc::vec;

use super::entry::Entry;
use crate::chat::chain;
use crate::types::TenantId;
use crate::wire::chat::{Key, MessageEvent, Thread};
use crate::wire::entry::Digest;
use crate::wire::hex;

/// Whether an entry's chain value follows from its content and from `previous`, the chain value of the entry
/// before it (zeros before the first).
#[must_use]
pub fn verify_chain(tenant: TenantId, room: &str, previous: &[u8; 32], entry: &Entry) -> bool {
    let matches = |body: &[u8], erased: Option<Digest>| {
        let message = MessageEvent {
            tenant,
            room,
            epoch: entry.epoch,
            seq: entry.seq,
            op: entry.op,
            index: entry.index,
            time: entry.time,
            author: &entry.author,
            key: Key(entry.key),
            kind: entry.kind.into(),
            parent: entry.parent.unwrap_or(0),
            chain: Digest::ZERO,
            salt: entry.salt.unwrap_or_default(),
            content_type: &entry.content_type,
            body,
            erased,
            thread: Thread::default(),
        };
        chain::next(Digest(*previous), &message).0 == entry.chain
    };
    let Some(body) = &entry.body else {
        return entry.content.is_some_and(|content| matches(&[], Some(Digest(content))));
    };
    if entry.content_type == "application/json" {
        return matches(body.as_str().as_bytes(), None);
    }
    // Other text arrives as a string, and bytes that are not text as a string of hexadecimal digits.
    body.parse::<String>().is_ok_and(|text| {
        let mut bytes = vec![0; text.len() / 2];
        let is_binary =
            hex::decode_into(&text, &mut bytes).is_some() && core::str::from_utf8(&bytes).is_err();
        matches(text.as_bytes(), None) || (is_binary && matches(&bytes, None))
    })
}
