//! The encodings of a connection, and the framing of its output.
//!
//! Invariant: all output is written as JSON or as a line first, and converted here. So an encoding adds no logic,
//! and a shared frame is converted once.

use alloc::vec::Vec;

use super::refusal::Refusal;
use super::{line, text};
use crate::errors::ErrorCode;
use crate::io::Transport;
use crate::types::ClusterId;
use crate::wire::proto;

/// Bytes reserved before the payload for the longest header.
const HEADER_MAX: usize = 10;
const WS_TEXT: u8 = 0x81;
const WS_BINARY: u8 = 0x82;

/// The encoding of a connection that is opened as [`Transport::WebSocket`].
///
/// A *stream* follows one room for a client that cannot send. The IO layer sends its `connect` and `subscribe` as
/// JSON, and receives [`Record`]s. The edge closes it when the subscription ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Encoding {
    #[default]
    Json,
    /// Binary WebSocket messages, in both directions.
    Protobuf,
    /// A stream of server-sent events.
    EventStream,
    /// A stream of Protobuf frames.
    ProtobufStream,
}

impl Encoding {
    pub(super) fn is_stream(self) -> bool {
        matches!(self, Self::EventStream | Self::ProtobufStream)
    }

    /// What a silent client is sent. A WebSocket gets an empty frame, which scripts in a browser can see, and a
    /// ping, which browsers answer. HTTP/2 has its own pings for gRPC.
    pub(super) fn heartbeat(self) -> &'static [u8] {
        match self {
            Self::Json => b"\x81\x02{}\x89\x00",
            Self::Protobuf => b"\x82\x00\x89\x00",
            Self::EventStream => b"\0\0\0\0\x03:\n\n",
            Self::ProtobufStream => b"",
        }
    }
}

/// One item of a stream's output: a flag byte, a big-endian length of four bytes, and the payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// The payload is a JSON frame with an error, whatever the encoding.
    pub is_error: bool,
    pub payload: &'a [u8],
}

impl<'a> Record<'a> {
    /// The first record of `bytes` and what follows it, or `None` if it is incomplete.
    #[must_use]
    pub fn split(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let ([flag, len @ ..], rest) = bytes.split_first_chunk::<5>()?;
        let (payload, rest) = rest.split_at_checked(u32::from_be_bytes(*len) as usize)?;
        Some((Self { is_error: *flag != 0, payload }, rest))
    }
}

/// All that decides the bytes of a frame. Connections with the same format can share them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Format {
    pub(super) transport: Transport,
    pub(super) encoding: Encoding,
}

impl Format {
    /// The number of values of [`Self::index`].
    pub(super) const SHARED: usize = 6;

    /// A number for each format in which subscribers get messages. Lines may have a timestamp.
    pub(super) fn index(self, is_timed: bool) -> usize {
        if self.transport == Transport::Line { usize::from(is_timed) } else { 2 + self.encoding as usize }
    }

    /// Makes a frame of what `write` appends to `out`.
    pub(super) fn frame(
        self,
        out: &mut Vec<u8>,
        cluster: ClusterId,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> &[u8] {
        out.clear();
        out.extend_from_slice(&[0; HEADER_MAX]);
        write(out);
        self.finish(out, cluster)
    }

    fn finish(self, out: &mut Vec<u8>, cluster: ClusterId) -> &[u8] {
        match (self.transport, self.encoding) {
            (Transport::Http | Transport::Line, _) => {
                if self.transport == Transport::Line {
                    line::output::blank_controls(out, HEADER_MAX);
                }
                out.push(b'\n');
                &out[HEADER_MAX..]
            }
            (_, Encoding::Json) => websocket(out, WS_TEXT),
            (_, Encoding::Protobuf) => {
                to_protobuf(out);
                websocket(out, WS_BINARY)
            }
            (_, encoding) => {
                let is_error = content(&out[HEADER_MAX..]).0 == "error";
                match encoding {
                    _ if is_error => {}
                    Encoding::EventStream => to_server_sent_event(out, cluster),
                    _ => to_protobuf(out),
                }
                let [a, b, c, d] =
                    u32::try_from(out.len() - HEADER_MAX).expect("a bounded page").to_be_bytes();
                with_header(out, &[u8::from(is_error), a, b, c, d])
            }
        }
    }
}

/// Only a stored body that claims to be JSON and is not can fail. The client gets an error in its place.
fn to_protobuf(out: &mut Vec<u8>) {
    if proto::frame_from_json(out, HEADER_MAX).is_err() {
        out.truncate(HEADER_MAX);
        Refusal::from(ErrorCode::Internal).write(out, Transport::WebSocket, 0);
        proto::frame_from_json(out, HEADER_MAX).expect("the schema has errors");
    }
}

fn with_header<'a>(out: &'a mut [u8], header: &[u8]) -> &'a [u8] {
    let start = HEADER_MAX - header.len();
    out[start..HEADER_MAX].copy_from_slice(header);
    &out[start..]
}

/// Adds the header of an unmasked, unfragmented frame.
fn websocket(out: &mut [u8], first: u8) -> &[u8] {
    let len = (out.len() - HEADER_MAX) as u64;
    let [a, b, c, d, e, f, g, h] = len.to_be_bytes();
    match len {
        0..126 => with_header(out, &[first, h]),
        126..=0xFFFF => with_header(out, &[first, 126, g, h]),
        _ => with_header(out, &[first, 127, a, b, c, d, e, f, g, h]),
    }
}

/// The name and the value of the reply, error or push in a frame that this edge has written.
fn content(frame: &[u8]) -> (&str, &str) {
    fn inside<'a>(object: &'a str, skipped: &str) -> Option<(&'a str, &'a str)> {
        let members = object.strip_prefix('{')?.strip_suffix('}')?;
        // Neither an id nor a room's name has a comma.
        let last = if members.starts_with(skipped) { members.split_once(',')?.1 } else { members };
        last.strip_prefix('"')?.split_once("\":")
    }
    let found = core::str::from_utf8(frame).ok().and_then(|frame| match inside(frame, "\"id\":")? {
        ("push", push) => inside(push, "\"room\":"),
        reply => Some(reply),
    });
    found.expect("the edge wrote it")
}

/// The first number of this name. Those that are asked for come before any text of a client.
fn number(object: &str, name: &str) -> Option<u64> {
    object.split_once(name)?.1.split('"').nth(2)?.parse().ok()
}

/// An entry has the default type. Its `id`, and that of `subscribe`, is the position to resume from.
fn to_server_sent_event(out: &mut Vec<u8>, cluster: ClusterId) {
    let json = out.split_off(HEADER_MAX);
    let (name, value) = content(&json);
    if name != "event" {
        ["event: ", name, "\n"].into_iter().for_each(|part| text::text(out, part));
    }
    let seq = match name {
        "event" => number(value, "\"seq"),
        "subscribe" => number(value, "\"next").map(|next| next.saturating_sub(1)),
        _ => None,
    };
    if let Some((seq, epoch)) = seq.and_then(|seq| Some((seq, number(value, "\"epoch")?))) {
        text::text(out, "id: ");
        for part in [seq, epoch] {
            text::number(out, part);
            out.push(b'-');
        }
        text::hex(out, &cluster.0.to_be_bytes());
        out.push(b'\n');
    }
    // A body may have line breaks between its tokens.
    for line in value.split(['\r', '\n']) {
        ["data: ", line, "\n"].into_iter().for_each(|part| text::text(out, part));
    }
    out.push(b'\n');
}

#[cfg(test)]
mod tests {
    use alloc::string::String;

    use super::*;

    fn record(json: &str) -> (bool, String) {
        let format = Format { transport: Transport::WebSocket, encoding: Encoding::EventStream };
        let mut out = Vec::new();
        let bytes = format.frame(&mut out, ClusterId(0xab), |out| text::text(out, json));
        assert_eq!(Record::split(&bytes[..bytes.len() - 1]), None);
        let (record, []) = Record::split(bytes).unwrap() else { panic!("one record") };
        (record.is_error, String::from_utf8(record.payload.into()).unwrap())
    }

    #[test]
    fn a_body_cannot_end_its_event_or_set_its_id() {
        let value = "{\"seq\":\"7\",\"epoch\":\"2\",\"body\":[\n\n{\"seq\":\"9\"}\r]}";
        let expected = "id: 7-2-000000000000000000000000000000ab\ndata: {\"seq\":\"7\",\"epoch\":\"2\",\"body\":[\ndata: \n\
                        data: {\"seq\":\"9\"}\ndata: ]}\n\n";
        assert_eq!(
            record(&alloc::format!(r#"{{"push":{{"room":"r","event":{value}}}}}"#)),
            (false, expected.into())
        );
    }

    #[test]
    fn other_frames_are_named_and_errors_stay_json() {
        let (_, subscribed) = record(r#"{"id":2,"subscribe":{"epoch":"2","next":"1"}}"#);
        assert!(subscribed.starts_with("event: subscribe\nid: 0-2-0"), "{subscribed}");
        assert_eq!(record(r#"{"push":{"going_away":{}}}"#).1, "event: going_away\ndata: {}\n\n");
        let error = r#"{"id":1,"error":{"code":10005}}"#;
        assert_eq!(record(error), (true, error.into()));
        let heartbeat = Record { is_error: false, payload: b":\n\n" };
        assert_eq!(Record::split(Encoding::EventStream.heartbeat()), Some((heartbeat, &[][..])));
    }
}
