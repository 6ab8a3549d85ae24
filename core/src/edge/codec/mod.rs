//! The encodings of the client protocol, and the framing of output.
//!
//! Invariant: a codec converts between bytes and the types of `api`, and decides nothing. JSON and Protobuf share
//! one description of all output, in `fields`.

pub(crate) mod documents;
mod fields;
mod json;
pub(crate) mod line;
mod protobuf;
#[cfg(test)]
mod tests;
mod text;

use alloc::vec::Vec;

use super::api::{Command, Output, Push, Refusal, Reply};
use crate::io::Transport;
use crate::types::ClusterId;

/// Bytes reserved before the payload for the longest header.
const HEADER_MAX: usize = 10;
const WS_TEXT: u8 = 0x81;
const WS_BINARY: u8 = 0x82;
/// The first byte of a binary command with an id. No JSON text has it.
const ID_KEY: u8 = 0x08;

/// The encoding of a connection that is opened as [`Transport::WebSocket`] or [`Transport::Http`].
///
/// A *stream* follows one room for a client that cannot send. The IO layer sends its `connect` and `subscribe` as
/// JSON, and receives [`Record`]s. The edge closes it when the subscription ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Encoding {
    #[default]
    Json,
    /// Binary WebSocket messages, in both directions. Over HTTP, each reply is a [`Record`].
    Protobuf,
    /// A stream of server-sent events.
    EventStream,
    /// A stream of Protobuf frames. Its commands may also be binary, with the id first.
    ProtobufStream,
}

impl Encoding {
    /// Passes a frame's command to `serve`, with its id, which is zero if it has no valid one.
    pub(crate) fn decode(self, bytes: &[u8], serve: &mut dyn FnMut(u64, Result<Command<'_>, Refusal>)) {
        match (self, bytes) {
            (Self::Protobuf, _) | (Self::ProtobufStream, [ID_KEY, ..]) => protobuf::decode(bytes, serve),
            _ => json::decode(bytes, serve),
        }
    }

    pub(crate) fn is_stream(self) -> bool {
        matches!(self, Self::EventStream | Self::ProtobufStream)
    }

    /// What a silent client is sent. A WebSocket gets an empty frame, which scripts in a browser can see, and a
    /// ping, which browsers answer. HTTP/2 has its own pings for gRPC.
    pub(crate) fn heartbeat(self) -> &'static [u8] {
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
pub(crate) struct Format {
    pub(crate) transport: Transport,
    pub(crate) encoding: Encoding,
    /// Lines show each message with its time.
    pub(crate) is_timed: bool,
}

impl Format {
    /// The number of values of [`Self::index`].
    pub(crate) const SHARED: usize = 6;

    /// A number for each format in which subscribers get messages. Lines may have a timestamp.
    pub(crate) fn index(self) -> usize {
        if self.transport == Transport::Line {
            usize::from(self.is_timed)
        } else {
            2 + self.encoding as usize
        }
    }
}

/// The writer of frames. It reuses one buffer, so JSON and lines need no allocation.
#[derive(Debug)]
pub(crate) struct Encoder {
    buffer: Vec<u8>,
    /// Part of the id of a server-sent event.
    cluster: ClusterId,
}

impl Encoder {
    pub(crate) fn new(cluster: ClusterId) -> Self {
        Self { buffer: Vec::new(), cluster }
    }

    /// Passes each frame of an output to `send`. Only the line protocol can have more than one.
    pub(crate) fn frames(&mut self, format: Format, output: &Output<'_>, send: &mut dyn FnMut(&[u8])) {
        if format.transport != Transport::Line {
            return send(self.frame(format, output));
        }
        line::encode(&mut self.buffer, output, format.is_timed, send);
    }

    /// The frame of a push, which subscribers can share.
    pub(crate) fn push(&mut self, format: Format, room: &str, push: Push<'_>) -> &[u8] {
        self.frame(format, &Output::Push(room, push))
    }

    fn frame(&mut self, format: Format, output: &Output<'_>) -> &[u8] {
        let (out, is_error) = (&mut self.buffer, matches!(output, Output::Error(..)));
        out.clear();
        out.extend_from_slice(&[0; HEADER_MAX]);
        match (format.transport, format.encoding) {
            (Transport::Line, _) => line::encode(out, output, format.is_timed, &mut |_| {}),
            (Transport::WebSocket, Encoding::Protobuf) => protobuf::encode(out, output),
            (Transport::WebSocket, Encoding::ProtobufStream) | (Transport::Http, Encoding::Protobuf)
                if !is_error =>
            {
                protobuf::encode(out, output);
            }
            (Transport::WebSocket, Encoding::EventStream) if !is_error => {
                server_sent_event(out, output, self.cluster);
            }
            _ => json::encode(out, output),
        }
        match (format.transport, format.encoding) {
            (Transport::Line, _) => out,
            (Transport::Http, encoding) if encoding != Encoding::Protobuf => {
                out.push(b'\n');
                &out[HEADER_MAX..]
            }
            (_, Encoding::Json) => websocket(out, WS_TEXT),
            (Transport::WebSocket, Encoding::Protobuf) => websocket(out, WS_BINARY),
            _ => {
                let len = u32::try_from(out.len() - HEADER_MAX).expect("a bounded page");
                let [a, b, c, d] = len.to_be_bytes();
                with_header(out, &[u8::from(is_error), a, b, c, d])
            }
        }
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

/// An entry has the default type. Its `id`, and that of `subscribe` and `summary`, is the position to resume from.
fn server_sent_event(out: &mut Vec<u8>, output: &Output<'_>, cluster: ClusterId) {
    if !matches!(output, Output::Push(_, Push::Event(..) | Push::EventAfter(..) | Push::Mention(..))) {
        text::print(out, format_args!("event: {}\n", fields::name(output)));
    }

    let mut write_id = |seq: u64, epoch: u64, counted: Option<u64>| {
        text::print(out, format_args!("id: {seq}-{epoch}-{:032x}", cluster.0));
        if let Some(counted) = counted.filter(|counted| *counted < seq) {
            text::print(out, format_args!("-{counted}"));
        }
        out.push(b'\n');
    };
    match *output {
        Output::Push(_, Push::Event(_, entry)) => write_id(entry.seq, entry.epoch, None),
        Output::Push(_, Push::EventAfter(_, entry, counted)) => {
            write_id(entry.seq, entry.epoch, Some(counted));
        }
        Output::Push(_, Push::Mention(_, entry, counted)) => write_id(entry.seq, entry.epoch, counted),
        Output::Push(_, Push::Summary(it, _)) => write_id(it.seq, it.epoch, Some(it.counted)),
        Output::Reply(.., Reply::Subscribed { head, next, counted, .. }) => {
            write_id(next.saturating_sub(1), head.epoch, *counted);
        }
        _ => {}
    }

    let start = out.len();
    let Ok(()) = json::object(out, |out| fields::content(out, output));
    // A body may have line breaks between its tokens.
    for line in out.split_off(start).split(|byte| b"\r\n".contains(byte)) {
        [b"data: ", line, b"\n"].into_iter().for_each(|part| out.extend_from_slice(part));
    }
    out.push(b'\n');
}
