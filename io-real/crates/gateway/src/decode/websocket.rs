//! The frames of a WebSocket client. tungstenite parses and validates them.
//!
//! Its buffers grow to the largest message and never shrink, so a connection keeps a parser only while a message is
//! incomplete.

use std::io::{self, Cursor, ErrorKind, Read, Write};

use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::OpCode;
use tungstenite::protocol::{Role, WebSocketConfig, WebSocketContext};
use tungstenite::{Error, Message};

use super::{Decoded, INVALID_UTF8, NORMAL_CLOSURE, PROTOCOL_ERROR};

/// tungstenite clears its buffer before each read, so a short input gets a short one.
const READ_BUFFER_MIN: usize = 512;
const READ_BUFFER_MAX: usize = 4096;
/// The longest frame header, in bytes.
const HEADER_MAX: usize = 14;

#[derive(Debug)]
pub struct Decoder {
    message_max: usize,
    incomplete: Option<Box<Parser>>,
    has_ended: bool,
}

#[derive(Debug)]
struct Parser {
    context: WebSocketContext,
    position: Position,
}

impl Decoder {
    pub fn new(message_max: usize) -> Self {
        Self { message_max, incomplete: None, has_ended: false }
    }

    /// Decodes the next bytes of the stream. Everything after `TooLarge` or `End` is ignored.
    pub fn feed(&mut self, bytes: &[u8], mut found: impl FnMut(Decoded<'_>)) {
        if self.has_ended {
            return;
        }
        let mut parser = self.incomplete.take().map_or_else(|| self.parser(bytes.len()), |parser| *parser);
        let mut input = Input(bytes);
        let last = loop {
            match parser.context.read(&mut input) {
                Ok(Message::Text(text)) => found(Decoded::Text(text.as_bytes())),
                Ok(Message::Binary(bytes)) => found(Decoded::Binary(&bytes)),
                Ok(Message::Ping(bytes)) => found(Decoded::Ping(&bytes)),
                Ok(Message::Pong(_)) => found(Decoded::Pong),
                Ok(Message::Close(frame)) => {
                    break Decoded::End(frame.map_or(NORMAL_CLOSURE, |frame| frame.code.into()));
                }
                Err(Error::Io(_)) => {
                    parser.position.advance(bytes);
                    self.incomplete = (!parser.position.is_between_messages()).then(|| Box::new(parser));
                    return;
                }
                Err(Error::Capacity(_)) => break Decoded::TooLarge,
                Err(Error::Utf8(_)) => break Decoded::End(INVALID_UTF8),
                Ok(Message::Frame(_)) | Err(_) => break Decoded::End(PROTOCOL_ERROR),
            }
        };
        self.has_ended = true;
        found(last);
    }

    /// Whether it holds memory for an incomplete message.
    #[cfg(test)]
    pub(crate) fn is_buffering(&self) -> bool {
        self.incomplete.is_some()
    }

    fn parser(&self, input: usize) -> Parser {
        let config = WebSocketConfig::default()
            .read_buffer_size(input.clamp(READ_BUFFER_MIN, READ_BUFFER_MAX))
            .write_buffer_size(0)
            .max_message_size(Some(self.message_max))
            .max_frame_size(Some(self.message_max));
        Parser { context: WebSocketContext::new(Role::Server, Some(config)), position: Position::default() }
    }
}

/// Where a stream of valid frames stands. tungstenite does not expose whether it holds part of a message.
#[derive(Debug, Default)]
struct Position {
    header: [u8; HEADER_MAX],
    header_len: usize,
    payload_left: u64,
    awaits_continuation: bool,
}

impl Position {
    fn advance(&mut self, mut bytes: &[u8]) {
        loop {
            let payload =
                usize::try_from(self.payload_left).map_or(bytes.len(), |left| left.min(bytes.len()));
            self.payload_left -= payload as u64;
            bytes = &bytes[payload..];
            if bytes.is_empty() {
                return;
            }
            let (before, added) = (self.header_len, bytes.len().min(HEADER_MAX - self.header_len));
            self.header_len += added;
            self.header[before..self.header_len].copy_from_slice(&bytes[..added]);
            let mut cursor = Cursor::new(&self.header[..self.header_len]);
            let Ok(Some((header, payload))) = FrameHeader::parse(&mut cursor) else { return };
            bytes = &bytes[cursor.position() as usize - before..];
            (self.header_len, self.payload_left) = (0, payload);
            if let OpCode::Data(_) = header.opcode {
                self.awaits_continuation = !header.is_final;
            }
        }
    }

    fn is_between_messages(&self) -> bool {
        self.header_len == 0 && self.payload_left == 0 && !self.awaits_continuation
    }
}

/// The stream that tungstenite reads. Its automatic replies are discarded: the connection sends its own, within its limits.
struct Input<'a>(&'a [u8]);

impl Read for Input<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.0.is_empty() { Err(ErrorKind::WouldBlock.into()) } else { self.0.read(into) }
    }
}

impl Write for Input<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A client frame with a mask of zeros.
    fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
        let length = match u8::try_from(payload.len()) {
            Ok(short @ ..126) => vec![0x80 | short],
            _ => [&[0x80 | 126][..], &u16::try_from(payload.len()).unwrap().to_be_bytes()].concat(),
        };
        [&[first][..], &length, &[0; 4], payload].concat()
    }

    fn decode(stream: &[u8], piece: usize) -> Vec<String> {
        let (mut decoder, mut all) = (Decoder::new(1000), Vec::new());
        stream.chunks(piece).for_each(|bytes| decoder.feed(bytes, |found| all.push(format!("{found:?}"))));
        all
    }

    #[test]
    fn a_parser_is_kept_exactly_while_a_message_is_incomplete() {
        let messages = [
            frame(0x81, &[b'x'; 300]),
            [frame(0x01, b"ab"), frame(0x89, b"p"), frame(0x00, b""), frame(0x80, b"c")].concat(),
            frame(0x81, b""),
        ];
        let mut decoder = Decoder::new(1000);
        for message in &messages {
            for (at, byte) in message.iter().enumerate() {
                decoder.feed(&[*byte], |_| {});
                assert_eq!(decoder.is_buffering(), at + 1 < message.len(), "byte {at} of {message:?}");
            }
        }
        let expected =
            [Decoded::Text(&[b'x'; 300]), Decoded::Ping(b"p"), Decoded::Text(b"abc"), Decoded::Text(b"")];
        for piece in 1..40 {
            assert_eq!(decode(&messages.concat(), piece), expected.map(|found| format!("{found:?}")));
        }
    }

    #[test]
    fn each_violation_ends_the_stream_with_its_close_code() {
        for (bytes, expected) in [
            (frame(0x81, b"\xFF"), Decoded::End(INVALID_UTF8)),
            (vec![0x81, 1, b'x'], Decoded::End(PROTOCOL_ERROR)),
            (frame(0x83, b""), Decoded::End(PROTOCOL_ERROR)),
            (frame(0xC1, b""), Decoded::End(PROTOCOL_ERROR)),
            (frame(0x80, b""), Decoded::End(PROTOCOL_ERROR)),
            (frame(0x88, &1005_u16.to_be_bytes()), Decoded::End(PROTOCOL_ERROR)),
            (frame(0x88, &4000_u16.to_be_bytes()), Decoded::End(4000)),
            (frame(0x88, b""), Decoded::End(NORMAL_CLOSURE)),
            (frame(0x81, &[b'x'; 1001]), Decoded::TooLarge),
        ] {
            assert_eq!(decode(&[bytes, frame(0x81, b"later")].concat(), 3), [format!("{expected:?}")]);
        }
    }
}
