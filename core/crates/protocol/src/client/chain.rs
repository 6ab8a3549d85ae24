//! Verification of a room's hash chain from the JSON form of its entries.

use alloc::string::String;
use alloc::vec;

use super::entry::Entry;
use crate::chain::{self, Chained};
use crate::hex;
use crate::key::Key;
use crate::types::TenantId;

/// Whether an entry's chain value follows from its content and from `previous`, the chain value of the entry
/// before it (zeros before the first).
#[must_use]
pub fn verify_chain(tenant: TenantId, room: &str, previous: &[u8; 32], entry: &Entry) -> bool {
    let message = Chained {
        tenant,
        room,
        epoch: entry.epoch,
        seq: entry.seq,
        author: &entry.author,
        time: entry.time,
        key: Key(entry.key),
        parent: entry.parent.unwrap_or(0),
        kind: entry.kind.into(),
        content_type: &entry.content_type,
    };
    let matches_digest = |content: [u8; 32]| chain::link(previous, &message, &content) == entry.chain;
    let matches = |body: &[u8]| matches_digest(chain::salted(&entry.salt.unwrap_or_default(), body));

    let Some(body) = &entry.body else {
        return entry.content.is_some_and(matches_digest);
    };
    if entry.content_type == "application/json" {
        return matches(body.as_str().as_bytes());
    }

    // Other text arrives as a string, and bytes that are not text as a string of hexadecimal digits.
    body.parse::<String>().is_ok_and(|text| {
        let mut bytes = vec![0; text.len() / 2];
        let is_binary =
            hex::decode_into(&text, &mut bytes).is_some() && core::str::from_utf8(&bytes).is_err();
        matches(text.as_bytes()) || (is_binary && matches(&bytes))
    })
}
