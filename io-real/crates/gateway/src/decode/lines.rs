//! The lines of a line-protocol client, without telnet negotiation and without a leading byte order mark.

use super::{Decoded, PROTOCOL_ERROR};

/// How the protocols of a browser begin. Any web page can make a browser send a request with a body of its choice to this
/// port, and the lines of that body must not run as commands.
const FOREIGN: [&[u8]; 10] = [
    b"GET /",
    b"HEAD /",
    b"POST /",
    b"PUT /",
    b"PATCH /",
    b"DELETE /",
    b"OPTIONS /",
    b"CONNECT /",
    b"PRI * ",
    b"\x16\x03",
];
const BYTE_ORDER_MARK: &[u8] = b"\xEF\xBB\xBF";

/// Telnet commands (RFC 854). UTF-8 never contains `IAC`.
const IAC: u8 = 255;
const SUBNEGOTIATION_END: u8 = 240;
const SUBNEGOTIATION: u8 = 250;

#[derive(Debug)]
pub struct Decoder {
    line_max: usize,
    line: Vec<u8>,
    telnet: Telnet,
    is_first: bool,
    /// The current line is too long, and is discarded up to its end.
    is_skipping: bool,
    has_ended: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Telnet {
    Data,
    Command,
    Option,
    Subnegotiation,
    SubnegotiationCommand,
}

impl Decoder {
    pub fn new(line_max: usize) -> Self {
        let (line, telnet) = (Vec::new(), Telnet::Data);
        Self { line_max, line, telnet, is_first: true, is_skipping: false, has_ended: false }
    }

    /// Decodes the next bytes of the stream. Everything after `End` is ignored.
    pub fn feed(&mut self, bytes: &[u8], mut found: impl FnMut(Decoded<'_>)) {
        for byte in bytes {
            if self.has_ended {
                break;
            }
            self.telnet = match (self.telnet, *byte) {
                (Telnet::Data, IAC) => Telnet::Command,
                (Telnet::Data, byte) => self.data(byte, &mut found),
                (Telnet::Command, IAC) => self.data(IAC, &mut found),
                (Telnet::Command, SUBNEGOTIATION) => Telnet::Subnegotiation,
                (Telnet::Command, 251..) => Telnet::Option,
                (Telnet::Command, SUBNEGOTIATION_END..) | (Telnet::Option, _) => Telnet::Data,
                // Not telnet but Latin-1, which the edge refuses by name.
                (Telnet::Command, byte) => {
                    self.data(IAC, &mut found);
                    self.data(byte, &mut found)
                }
                (Telnet::Subnegotiation, IAC) => Telnet::SubnegotiationCommand,
                (Telnet::SubnegotiationCommand, SUBNEGOTIATION_END) => Telnet::Data,
                (Telnet::Subnegotiation | Telnet::SubnegotiationCommand, _) => Telnet::Subnegotiation,
            };
        }
        if self.line.is_empty() {
            self.line = Vec::new();
        }
    }

    /// Ends the stream. A last line counts even without a line break.
    pub fn finish(&mut self, mut found: impl FnMut(Decoded<'_>)) {
        if !self.line.is_empty() {
            self.end_line(&mut found);
        }
        self.has_ended = true;
    }

    fn data(&mut self, byte: u8, found: &mut impl FnMut(Decoded<'_>)) -> Telnet {
        // In character mode, telnet sends the Enter key as CR NUL.
        if byte == b'\n' || (byte == 0 && self.line.last() == Some(&b'\r')) {
            self.end_line(found);
        } else if self.line.len() == self.line_max {
            self.line.clear();
            self.is_skipping = true;
            found(Decoded::TooLarge);
        } else if !self.is_skipping {
            self.line.push(byte);
            if self.is_first && FOREIGN.contains(&self.line.as_slice()) {
                (self.line, self.has_ended) = (Vec::new(), true);
                found(Decoded::End(PROTOCOL_ERROR));
            }
        }
        Telnet::Data
    }

    fn end_line(&mut self, found: &mut impl FnMut(Decoded<'_>)) {
        let unmarked = self.line.strip_prefix(BYTE_ORDER_MARK).filter(|_| self.is_first);
        if !self.is_skipping {
            found(Decoded::Text(unmarked.unwrap_or(&self.line)));
        }
        self.line.clear();
        (self.is_first, self.is_skipping) = (false, false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The same for every way to split the stream.
    fn decode(stream: &[u8]) -> Vec<String> {
        let in_pieces = |piece| {
            let (mut decoder, mut all) = (Decoder::new(20), Vec::new());
            let mut note = |found: Decoded<'_>| match found {
                Decoded::Text(line) => all.push(line.escape_ascii().to_string()),
                other => all.push(format!("{other:?}")),
            };
            stream.chunks(piece).for_each(|bytes| decoder.feed(bytes, &mut note));
            decoder.finish(&mut note);
            all
        };
        let whole = in_pieces(stream.len());
        (1..8).for_each(|piece| assert_eq!(in_pieces(piece), whole, "in pieces of {piece}"));
        whole
    }

    #[test]
    fn a_last_line_needs_no_line_break_and_a_first_one_may_have_a_byte_order_mark() {
        assert_eq!(decode(b"\xEF\xBB\xBFjoin r\r\n\nsend hello"), ["join r\\r", "", "send hello"]);
    }

    #[test]
    fn telnet_negotiation_is_skipped() {
        let stream =
            b"\xFF\xFD\x03\xFF\xFB\x0A\xFF\xFA\x1F\x00\x0A\xFF\xFF\xFF\xF0log\xFF\xF1in t\r\0a\xFF\n";
        assert_eq!(decode(stream), ["login t\\r", "a\\xff"]);
    }

    #[test]
    fn a_long_line_is_reported_once_and_the_next_one_is_read() {
        let stream = [&[b'x'; 20][..], b"\n", &[b'y'; 70], b"\nnext\n", &[b'z'; 21]].concat();
        assert_eq!(decode(&stream), [&"x".repeat(20), "TooLarge", "next", "TooLarge"]);
    }

    #[test]
    fn a_stream_that_begins_like_http_or_tls_yields_no_line() {
        let long_target = format!("POST /{} HTTP/1.1\r\n\r\njoin h\n", "a".repeat(100));
        for stream in
            [&b"POST / HTTP/1.1\r\n\r\njoin h\n"[..], long_target.as_bytes(), b"\x16\x03\x01\njoin h\n"]
        {
            assert_eq!(decode(stream), ["End(1002)"]);
        }
        assert_eq!(decode(b"join h\nGET / is text\n"), ["join h", "GET / is text"]);
    }
}
