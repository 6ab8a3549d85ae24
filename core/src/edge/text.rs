//! Writing of JSON and plain text for clients.
//!
//! The encoders write directly into a reusable buffer. An event is encoded once per encoding and shared, so a
//! warm edge does not allocate. 64-bit numbers are JSON strings; digests and keys are hexadecimal.

use alloc::vec::Vec;

use crate::types::{ClusterId, ShardId};
use crate::wire::chat::{MessageEvent, Outcome};

pub(super) fn text(out: &mut Vec<u8>, text: &str) {
    out.extend_from_slice(text.as_bytes());
}

pub(super) fn number(out: &mut Vec<u8>, mut value: u64) {
    let mut digits = [0; 20];
    let mut at = digits.len();
    loop {
        at -= 1;
        digits[at] = b'0' + u8::try_from(value % 10).expect("a digit");
        value /= 10;
        if value == 0 {
            break;
        }
    }
    out.extend_from_slice(&digits[at..]);
}

/// Writes a 64-bit number as a JSON string.
pub(super) fn big(out: &mut Vec<u8>, value: u64) {
    out.push(b'"');
    number(out, value);
    out.push(b'"');
}

pub(super) fn hex(out: &mut Vec<u8>, bytes: &[u8]) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let start = out.len();
    out.resize(start + 2 * bytes.len(), 0);
    for (digits, byte) in out[start..].as_chunks_mut().0.iter_mut().zip(bytes) {
        *digits = [DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]];
    }
}

/// A JSON string.
pub(super) fn string(out: &mut Vec<u8>, value: &str) {
    out.push(b'"');
    for byte in value.bytes() {
        match byte {
            b'"' | b'\\' => out.extend_from_slice(&[b'\\', byte]),
            b'\n' => out.extend_from_slice(b"\\n"),
            0..0x20 => {
                out.extend_from_slice(b"\\u00");
                hex(out, &[byte]);
            }
            _ => out.push(byte),
        }
    }
    out.push(b'"');
}

pub(super) fn id(out: &mut Vec<u8>, id: u64) {
    if id > 0 {
        text(out, "\"id\":");
        number(out, id);
        out.push(b',');
    }
}

/// Writes the member `cluster`.
pub(super) fn cluster(out: &mut Vec<u8>, id: ClusterId) {
    member(out, "cluster").push(b'"');
    hex(out, &id.0.to_be_bytes());
    out.push(b'"');
}

pub(super) fn flag(out: &mut Vec<u8>, value: bool) {
    text(out, if value { "true" } else { "false" });
}

/// Starts the next item of the open array or object.
pub(super) fn item(out: &mut Vec<u8>) -> &mut Vec<u8> {
    if !matches!(out.last(), Some(b'{' | b'[')) {
        out.push(b',');
    }
    out
}

/// Starts the next member of the open object. Its value follows.
pub(super) fn member<'a>(out: &'a mut Vec<u8>, name: &str) -> &'a mut Vec<u8> {
    string(item(out), name);
    out.push(b':');
    out
}

/// Starts a reply, and the object of its method.
pub(super) fn open_reply<'a>(out: &'a mut Vec<u8>, command: u64, method: &str) -> &'a mut Vec<u8> {
    out.push(b'{');
    id(out, command);
    out.push(b'"');
    text(out, method);
    text(out, "\":{");
    out
}

/// Writes the members `op` and `shard`. An op means nothing without its shard.
pub(super) fn op(out: &mut Vec<u8>, shard: ShardId, op: u64) {
    text(item(out), "\"op\":");
    big(out, op);
    text(out, ",\"shard\":");
    number(out, shard.0.into());
}

pub(super) fn published(
    out: &mut Vec<u8>,
    (command, method): (u64, &str),
    shard: ShardId,
    outcome: &Outcome,
) {
    text(open_reply(out, command, method), "\"seq\":");
    big(out, outcome.seq);
    op(out, shard, outcome.op);
    text(out, ",\"index\":");
    number(out, u64::from(outcome.index));
    text(out, ",\"time\":");
    big(out, outcome.time);
    text(out, ",\"epoch\":");
    big(out, outcome.epoch);
    text(out, ",\"chain\":\"");
    hex(out, &outcome.chain.0);
    text(out, if outcome.duplicate { "\",\"duplicate\":true}}" } else { "\",\"duplicate\":false}}" });
}

/// Writes a message as a JSON object.
pub(super) fn event(out: &mut Vec<u8>, shard: ShardId, message: &MessageEvent<'_>) {
    text(out, "{\"seq\":");
    big(out, message.seq);
    text(out, ",\"epoch\":");
    big(out, message.epoch);
    op(out, shard, message.op);
    text(out, ",\"index\":");
    number(out, u64::from(message.index));
    text(out, ",\"time\":");
    big(out, message.time);
    text(out, ",\"author\":");
    string(out, message.author);
    text(out, ",\"key\":\"");
    hex(out, &message.key.0);
    text(out, "\",\"kind\":");
    number(out, u64::from(message.kind));
    if message.parent > 0 {
        text(out, ",\"parent\":");
        big(out, message.parent);
        if message.thread.seq > 0 {
            text(out, ",\"thread_seq\":");
            big(out, message.thread.seq);
        }
    }
    if message.thread.replies > 0 {
        text(out, ",\"replies\":");
        big(out, message.thread.replies);
        text(out, ",\"last_reply\":");
        big(out, message.thread.last_reply);
    }
    text(out, ",\"chain\":\"");
    hex(out, &message.chain.0);
    if let Some(digest) = &message.erased {
        text(out, "\",\"erased\":true,\"content\":\"");
        hex(out, &digest.0);
        text(out, "\",\"content_type\":");
        string(out, message.content_type);
        return out.push(b'}');
    }
    text(out, "\",\"salt\":\"");
    hex(out, &message.salt);
    text(out, "\",\"content_type\":");
    string(out, message.content_type);
    text(out, ",\"body\":");
    body(out, message);
    out.push(b'}');
}

/// Writes a JSON body verbatim, other text as a string, and binary data in hexadecimal.
fn body(out: &mut Vec<u8>, message: &MessageEvent<'_>) {
    match core::str::from_utf8(message.body) {
        Ok(json) if message.content_type == super::JSON => text(out, json),
        Ok(plain) => string(out, plain),
        Err(_) => {
            out.push(b'"');
            hex(out, message.body);
            out.push(b'"');
        }
    }
}
