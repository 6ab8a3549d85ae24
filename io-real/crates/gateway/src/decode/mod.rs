//! Decoders that turn a client's bytes into messages. They do no IO, and the fuzz targets compile them too.
//!
//! Invariant: the result does not depend on how the bytes are split into reads, and a decoder holds no buffer between two
//! messages.

pub mod history;
pub mod lines;
pub mod websocket;

/// What a decoder found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decoded<'a> {
    /// A WebSocket text message, or a line without its terminator.
    Text(&'a [u8]),
    Binary(&'a [u8]),
    Ping(&'a [u8]),
    Pong,
    /// A message beyond the limit. The next line can be read; the rest of a WebSocket stream cannot.
    TooLarge,
    /// The connection must close, with this WebSocket close code: the client asked for it, or broke the protocol.
    End(u16),
}

/// The close codes of RFC 6455 that the decoders report.
pub(crate) const NORMAL_CLOSURE: u16 = 1000;
pub(crate) const PROTOCOL_ERROR: u16 = 1002;
pub(crate) const INVALID_UTF8: u16 = 1007;
