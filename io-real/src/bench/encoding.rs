//! The few commands and replies of a load, in JSON and in Protobuf.
//!
//! They are written by hand: the generated types would cost the load generator time, and the binary space.

use std::io::Write;

use tigerchat_commands::cli::Encoding;

/// A member's name in JSON, and its field number in `proto/tigerchat.proto`.
pub(crate) type Member = (&'static str, u8);

pub(crate) const PUBLISH: Member = ("publish", 5);
pub(crate) const CONNECT: Member = ("connect", 6);
pub(crate) const SUBSCRIBE: Member = ("subscribe", 9);
pub(crate) const ROOM_OPEN: Member = ("room_open", 22);
pub(crate) const TOKEN: Member = ("token", 1);
pub(crate) const ROOM: Member = ("room", 1);
pub(crate) const KEY: Member = ("key", 2);
pub(crate) const BODY: Member = ("body", 4);
const PUSH: Member = ("push", 4);

/// The Protobuf tag of `id`, and the wire type of strings and messages.
const ID_TAG: u8 = 1 << 3;
const LENGTH_DELIMITED: u64 = 2;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    /// The result of the expected method, with the command's id.
    Result(u64),
    Push,
    KeepAlive,
    /// An error, or the result of another method.
    Unexpected,
}

pub(crate) fn subprotocol(encoding: Encoding) -> &'static str {
    match encoding {
        Encoding::Json => "tigerchat.v1.json",
        Encoding::Protobuf => "tigerchat.v1.bin",
    }
}

pub(crate) fn keep_alive(encoding: Encoding) -> &'static [u8] {
    match encoding {
        Encoding::Json => b"{}",
        Encoding::Protobuf => b"",
    }
}

/// Appends a command. Its parameters are text that needs no escaping, except that a body is JSON already.
pub(crate) fn command(
    encoding: Encoding,
    out: &mut Vec<u8>,
    id: u64,
    method: Member,
    parameters: &[(Member, &str)],
) {
    if encoding == Encoding::Json {
        write!(out, r#"{{"id":{id},"{}":"#, method.0).expect("a vector grows");
        for (at, (member, value)) in parameters.iter().enumerate() {
            let quote = if *member == BODY { "" } else { "\"" };
            for part in [if at == 0 { "{\"" } else { ",\"" }, member.0, "\":", quote, value, quote] {
                out.extend_from_slice(part.as_bytes());
            }
        }
        return out.extend_from_slice(b"}}");
    }
    out.push(ID_TAG);
    put_varint(out, id);
    let size = |(_, value): &(Member, &str)| 1 + prost::length_delimiter_len(value.len()) + value.len();
    put_head(out, method, parameters.iter().map(size).sum());
    for (member, value) in parameters {
        put_head(out, *member, value.len());
        out.extend_from_slice(value.as_bytes());
    }
}

/// Recognizes a frame by its first bytes. The edge writes `id` first.
pub(crate) fn reply(encoding: Encoding, frame: &[u8], method: Member) -> Reply {
    let read = if encoding == Encoding::Json { json_head } else { protobuf_head };
    match (read(frame, method), read(frame, PUSH)) {
        (Some(id), _) => Reply::Result(id),
        (_, Some(_)) => Reply::Push,
        _ if frame == keep_alive(encoding) => Reply::KeepAlive,
        _ => Reply::Unexpected,
    }
}

/// The frame's id, or 0 without one, if `member` is its content.
fn json_head(frame: &[u8], member: Member) -> Option<u64> {
    let (id, rest) = match frame.strip_prefix(br#"{"id":"#) {
        Some(rest) => {
            let (digits, rest) = rest.split_at(rest.iter().position(|byte| *byte == b',')?);
            (str::from_utf8(digits).ok()?.parse().ok()?, rest)
        }
        None => (0, frame),
    };
    rest.get(2..)?.strip_prefix(member.0.as_bytes())?.starts_with(b"\"").then_some(id)
}

fn protobuf_head(frame: &[u8], member: Member) -> Option<u64> {
    let (id, rest) = frame.strip_prefix(&[ID_TAG]).map_or(Some((0, frame)), take_varint)?;
    (take_varint(rest)?.0 == tag(member)).then_some(id)
}

fn tag(member: Member) -> u64 {
    u64::from(member.1) << 3 | LENGTH_DELIMITED
}

fn put_head(out: &mut Vec<u8>, member: Member, len: usize) {
    put_varint(out, tag(member));
    put_varint(out, len as u64);
}

fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

fn take_varint(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (digits, rest) = bytes.split_at(bytes.iter().position(|byte| *byte < 0x80)? + 1);
    Some((digits.iter().rev().fold(0, |value, byte| value << 7 | u64::from(byte & 0x7f)), rest))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tigerchat_core::wire::proto;

    use super::*;

    #[test]
    fn both_encodings_give_the_command_that_the_schema_describes() {
        let (key, text) = ("0".repeat(32), "x".repeat(200));
        let body = format!("\"{text}\"");
        let expected = json!({"room": "a", "key": key, "body": text});
        for encoding in [Encoding::Json, Encoding::Protobuf] {
            let mut bytes = Vec::new();
            command(encoding, &mut bytes, 300, PUBLISH, &[(ROOM, "a"), (KEY, &key), (BODY, &body)]);
            if encoding == Encoding::Protobuf {
                bytes = proto::command_to_json(&bytes).unwrap();
            }
            let command: Value = serde_json::from_slice(&bytes).unwrap();
            assert_eq!((&command["id"], &command["publish"]), (&json!(300), &expected), "{encoding:?}");
        }
    }

    #[test]
    fn replies_are_recognized_in_both_encodings() {
        for (text, expected) in [
            (r#"{"id":300,"room_open":{"head":"1"}}"#, Reply::Result(300)),
            (r#"{"push":{"room":"a","live":{"seq":"1"}}}"#, Reply::Push),
            (r#"{"id":300,"error":{"code":11013}}"#, Reply::Unexpected),
            ("{}", Reply::KeepAlive),
        ] {
            let mut frame = text.as_bytes().to_vec();
            assert_eq!(reply(Encoding::Json, &frame, ROOM_OPEN), expected);
            proto::frame_from_json(&mut frame, 0).unwrap();
            assert_eq!(reply(Encoding::Protobuf, &frame, ROOM_OPEN), expected);
        }
    }
}
