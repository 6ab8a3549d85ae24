//! A minimal WebSocket client. It writes many frames per system call, and recognizes replies by their first bytes.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::time::Duration;

use mio::unix::SourceFd;
use mio::{Interest, Registry, Token};
use tigerchat_commands::cli::Encoding;
use tigerchat_core::errors::ErrorCode;

use super::encoding::{self, CONNECT, Member, Reply, TOKEN};
use super::socket::{Edge, Socket};

/// How long the edge may leave a client waiting.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(20);
const INPUT_MAX: usize = 256 * 1024;
/// The first bytes of WebSocket frames.
const TEXT: u8 = 0x81;
const BINARY: u8 = 0x82;
const CLOSE: u8 = 0x88;
const PING: u8 = 0x89;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientError {
    #[error("{edge}: cannot connect to an edge: {source}")]
    Connect { edge: SocketAddr, source: io::Error },
    #[error("{0}: expected a WebSocket upgrade, found another response: if the edge requires TLS, add --tls")]
    NoUpgrade(SocketAddr),
    #[error("the connection to the edge failed: {0}")]
    Io(#[from] io::Error),
    #[error("the edge closed the connection")]
    Closed,
    #[error("interrupted")]
    Interrupted,
    #[error("expected frames below 64 KiB, found a larger one")]
    FrameTooLarge,
    #[error("a message was not acknowledged, or did not reach all subscribers, in {} s", SILENCE_MAX.as_secs())]
    Stalled,
    #[error("{0}: use a token from `tigerchat token --server`, or fewer --rooms")]
    Quota(ErrorCode),
    #[error("expected {expected}, found {reply}")]
    Reply { expected: &'static str, reply: String },
}

impl ClientError {
    /// The readable part of a frame: all of JSON, and the strings of Protobuf.
    pub(crate) fn reply(expected: &'static str, frame: &[u8]) -> Self {
        if String::from_utf8_lossy(frame).contains(ErrorCode::QuotaExceeded.entry().name) {
            return Self::Quota(ErrorCode::QuotaExceeded);
        }
        let is_unreadable = |c: char| c.is_control() || c == char::REPLACEMENT_CHARACTER;
        Self::Reply { expected, reply: String::from_utf8_lossy(frame).replace(is_unreadable, " ") }
    }
}

/// One connection to an edge.
pub(crate) struct Client {
    socket: Socket,
    encoding: Encoding,
    input: Vec<u8>,
    filled: usize,
    output: Vec<u8>,
    /// The command that is being encoded.
    payload: Vec<u8>,
}

impl Client {
    pub(crate) fn connect(edge: &Edge, token: &str, encoding: Encoding) -> Result<Self, ClientError> {
        let mut client = Self::open(edge, encoding)?;
        client.ask(CONNECT, TOKEN, &[token])?;
        Ok(client)
    }

    /// Opens a WebSocket, without logging in.
    pub(crate) fn open(edge: &Edge, encoding: Encoding) -> Result<Self, ClientError> {
        let fail = |source| ClientError::Connect { edge: edge.address, source };
        let mut socket = Socket::connect(edge, SILENCE_MAX).map_err(fail)?;
        let host = edge.host();
        let request = format!(
            "GET /v1/ws HTTP/1.1\r\nHost: {host}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
             Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\
             Sec-WebSocket-Protocol: {}\r\n\r\n",
            encoding::subprotocol(encoding)
        );
        socket.write(&mut request.into_bytes()).map_err(fail)?;
        let (input, output, payload) = (vec![0; INPUT_MAX], Vec::new(), Vec::new());
        let mut client = Self { socket, encoding, input, filled: 0, output, payload };
        loop {
            client.read()?;
            let Some(end) = client.input[..client.filled].windows(4).position(|four| four == b"\r\n\r\n")
            else {
                continue;
            };
            if !client.input.starts_with(b"HTTP/1.1 101") {
                return Err(ClientError::NoUpgrade(edge.address));
            }
            client.input.copy_within(end + 4..client.filled, 0);
            client.filled -= end + 4;
            return Ok(client);
        }
    }

    /// Makes the connection non-blocking, for an event loop.
    pub(crate) fn register(&self, registry: &Registry, token: Token) -> Result<(), ClientError> {
        self.socket.stream.set_nonblocking(true)?;
        let interest = Interest::READABLE | Interest::WRITABLE;
        Ok(registry.register(&mut SourceFd(&self.socket.stream.as_raw_fd()), token, interest)?)
    }

    /// Sends a command for each of the values of its one parameter, and waits for all results.
    pub(crate) fn ask(
        &mut self,
        method: Member,
        parameter: Member,
        values: &[&str],
    ) -> Result<(), ClientError> {
        for (id, value) in (1..).zip(values) {
            self.command(id, method, &[(parameter, value)])?;
        }
        self.flush()?;
        let (encoding, mut results) = (self.encoding, 0);
        while results < values.len() {
            self.frames(&mut |frame| {
                match encoding::reply(encoding, frame, method) {
                    Reply::Result(_) => results += 1,
                    Reply::Push | Reply::KeepAlive => {}
                    Reply::Unexpected => return Err(ClientError::reply(method.0, frame)),
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    pub(crate) fn command(
        &mut self,
        id: u64,
        method: Member,
        parameters: &[(Member, &str)],
    ) -> Result<(), ClientError> {
        self.payload.clear();
        encoding::command(self.encoding, &mut self.payload, id, method, parameters);
        frame(&mut self.output, self.encoding, &self.payload)
    }

    /// Queues a command that is encoded already.
    pub(crate) fn send(&mut self, command: &str) -> Result<(), ClientError> {
        frame(&mut self.output, self.encoding, command.as_bytes())
    }

    pub(crate) fn flush(&mut self) -> Result<(), ClientError> {
        Ok(self.socket.write(&mut self.output)?)
    }

    fn read(&mut self) -> Result<(), ClientError> {
        match self.socket.read(&mut self.input[self.filled..])? {
            0 => Err(ClientError::Closed),
            len => {
                self.filled += len;
                Ok(())
            }
        }
    }

    /// Requests a page of history in JSON, and returns the raw reply.
    fn history(&mut self, room: &str, position: &str) -> Result<String, ClientError> {
        let command = format!(r#"{{"id":5,"history":{{"room":"{room}",{position}}}}}"#);
        self.send(&command)?;
        self.flush()?;
        loop {
            let mut found = None;
            self.frames(&mut |frame| {
                if frame != b"{}" {
                    found = Some(String::from_utf8_lossy(frame).into_owned());
                }
                Ok(())
            })?;
            match found {
                Some(reply) if reply.starts_with(r#"{"id":5,"history""#) => return Ok(reply),
                Some(reply) => return Err(ClientError::Reply { expected: "a page of history", reply }),
                None => {}
            }
        }
    }

    /// How many messages a page of a room has.
    pub(crate) fn page(&mut self, room: &str, from: u64, limit: u32) -> Result<usize, ClientError> {
        let reply = self.history(room, &format!(r#""from":"{from}","limit":{limit}"#))?;
        Ok(reply.matches(r#""salt":"#).count())
    }

    /// The newest sequence of a room.
    pub(crate) fn head(&mut self, room: &str) -> Result<u64, ClientError> {
        let reply = self.history(room, r#""limit":1"#)?;
        let after = reply.split_once(r#""head":""#).and_then(|(_, after)| after.split_once('"'));
        let head = after.and_then(|(head, _)| head.parse().ok());
        head.ok_or(ClientError::Reply { expected: "the room's head", reply })
    }

    /// Reads once, and passes each complete message to `take`. Returns whether more input may be waiting.
    pub(crate) fn frames(
        &mut self,
        take: &mut dyn FnMut(&[u8]) -> Result<(), ClientError>,
    ) -> Result<bool, ClientError> {
        self.read()?;
        // TLS returns a record at a time, so a short read does not show that the socket is empty.
        let may_have_more = self.filled == self.input.len() || self.socket.has_tls();
        let mut start = 0;
        loop {
            let rest = &self.input[start..self.filled];
            let (len, header) = match rest {
                [_, 126, high, low, ..] => (usize::from(u16::from_be_bytes([*high, *low])), 4),
                [_, 127, ..] => return Err(ClientError::FrameTooLarge),
                [_, len, ..] if *len < 126 => (usize::from(*len), 2),
                _ => break,
            };
            let Some(payload) = rest.get(header..header + len) else { break };
            match rest[0] {
                PING => frame(&mut self.output, self.encoding, encoding::keep_alive(self.encoding))?,
                CLOSE => return Err(ClientError::Closed),
                _ => take(payload)?,
            }
            start += header + len;
        }
        self.input.copy_within(start..self.filled, 0);
        self.filled -= start;
        Ok(may_have_more)
    }
}

pub(crate) fn unless_blocked<T>(result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result {
        Err(ClientError::Io(error)) if error.kind() == ErrorKind::WouldBlock => Ok(None),
        result => result.map(Some),
    }
}

/// Appends a masked frame. The mask of zeroes leaves the payload as it is.
fn frame(output: &mut Vec<u8>, encoding: Encoding, payload: &[u8]) -> Result<(), ClientError> {
    output.push(if encoding == Encoding::Json { TEXT } else { BINARY });
    match u16::try_from(payload.len()).map_err(|_| ClientError::FrameTooLarge)?.to_be_bytes() {
        [0, len @ ..=125] => output.push(0x80 | len),
        [high, low] => output.extend_from_slice(&[0x80 | 126, high, low]),
    }
    output.extend_from_slice(&[0; 4]);
    output.extend_from_slice(payload);
    Ok(())
}
