//! One client connection: decodes its bytes into frames, and queues its output.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::Shutdown;
use std::time::{Duration, Instant};

use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use tigerchat_core::io::{CloseCode, Transport};
use tigerchat_core::pool::SharedBuffer;
use tigerchat_core::types::ConnectionId;
use tungstenite::protocol::{Role, WebSocket, WebSocketConfig};

use super::http::{self, Head, Parsed};
use super::{ClientEvent, Site, Turn};

const READ: usize = 64 * 1024;
/// Reads per client and turn, so that no client can monopolize the loop.
const READS: usize = 4;
const SLICES: usize = 64;
/// Frames of up to this multiple of the announced limit are read, so that the edge can name the command it refuses.
const FRAMES_READ: usize = 2;
/// How long a client that has half-closed its connection, as `nc -N` does, still receives replies.
const HALF_CLOSED_GRACE: Duration = Duration::from_secs(1);
const HISTORY_EXPECTED: &[u8] =
    b"expected /v1/rooms/ROOM/history?NAME=NUMBER&..., with thread, from, before, around, since_time, until_time, limit \
      or consistency=local|linearizable\n";

/// The result of reading a client's socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadStatus {
    All,
    /// Its share of the turn is used up; the rest waits in the socket.
    More,
    End,
}

#[derive(Debug)]
pub(super) struct Client {
    stream: TcpStream,
    stage: Stage,
    /// Bytes that were read but not parsed yet.
    input: Vec<u8>,
    output: VecDeque<Output>,
    /// How many bytes of the first output were written.
    sent: usize,
    /// The newest control frame, while an earlier one is still queued. Only the last of a series must be sent.
    control: Vec<u8>,
    since: Instant,
    /// When the end of its stream was read.
    half_closed_at: Option<Instant>,
    writes: bool,
    pub(super) touched: bool,
    /// Its socket held more input than its share of the turn.
    pub(super) has_unread_input: bool,
    closing: bool,
    /// The edge knows of this connection.
    known: bool,
    /// It sent more than will be parsed. Input is discarded until it closes the connection.
    overrun: bool,
}

#[derive(Debug)]
enum Stage {
    /// Waiting for a complete HTTP head.
    Head,
    /// Waiting for a command's body.
    Body(Head),
    /// Collecting the edge's output as the body of the response.
    Answering(Vec<u8>),
    WebSocket(Box<WebSocket<Pipe>>),
    /// `skipping`: a line was too long, and input is discarded up to its end.
    Line {
        skipping: bool,
    },
    /// Nothing more is read.
    Ending,
}

#[derive(Debug)]
enum Output {
    /// Output of the edge, which counts toward its limit for this client.
    Shared(SharedBuffer),
    /// Output of the gateway: handshakes, HTTP responses, close frames.
    Own(Vec<u8>),
    /// A pong, or the reply to a close frame. At most one is queued, because the edge's limit does not count them.
    Control(Vec<u8>),
}

/// The in-memory stream that tungstenite reads and writes. Parsing resumes wherever the bytes ended.
#[derive(Debug, Default)]
pub(super) struct Pipe {
    input: Vec<u8>,
    used: usize,
    output: Vec<u8>,
}

impl Read for Pipe {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let rest = &self.input[self.used..];
        if rest.is_empty() {
            return Err(ErrorKind::WouldBlock.into());
        }
        let len = rest.len().min(into.len());
        into[..len].copy_from_slice(&rest[..len]);
        self.used += len;
        if self.used == self.input.len() {
            self.input.clear();
            self.used = 0;
        }
        Ok(len)
    }
}

impl Write for Pipe {
    /// Takes one control frame, which replaces the previous one.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.output.clear();
        self.output.extend_from_slice(bytes);
        Ok(bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Output {
    fn bytes(&self) -> &[u8] {
        match self {
            Self::Shared(message) => message,
            Self::Own(bytes) | Self::Control(bytes) => bytes,
        }
    }
}

impl Client {
    pub(super) fn new(stream: TcpStream, line: bool) -> Self {
        let stage = if line { Stage::Line { skipping: false } } else { Stage::Head };
        Self {
            stream,
            stage,
            input: Vec::new(),
            output: VecDeque::new(),
            sent: 0,
            control: Vec::new(),
            since: Instant::now(),
            half_closed_at: None,
            writes: false,
            touched: false,
            has_unread_input: false,
            closing: false,
            known: line,
            overrun: false,
        }
    }

    /// Reads the available input, up to the client's share of the turn.
    pub(super) fn read(
        &mut self,
        me: ConnectionId,
        frame_max: usize,
        site: &Site,
        probes: (bool, &str),
        turn: &mut Turn,
    ) -> ReadStatus {
        let mut buffer = [0; READ];
        for _ in 0..READS {
            match self.stream.read(&mut buffer) {
                Ok(0) => return self.on_end_of_stream(),
                Ok(len) => {
                    if !self.take(&buffer[..len], me, frame_max, site, probes, turn) {
                        return ReadStatus::End;
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return ReadStatus::All,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => return ReadStatus::End,
            }
        }
        ReadStatus::More
    }

    fn on_end_of_stream(&mut self) -> ReadStatus {
        match self.stage {
            Stage::Line { .. } | Stage::Answering(_) => {}
            // The client still waits for the rest of its output.
            Stage::Ending if self.has_output() => return ReadStatus::All,
            _ => return ReadStatus::End,
        }
        self.half_closed_at.get_or_insert_with(Instant::now);
        ReadStatus::All
    }

    fn take(
        &mut self,
        bytes: &[u8],
        me: ConnectionId,
        frame_max: usize,
        site: &Site,
        probes: (bool, &str),
        turn: &mut Turn,
    ) -> bool {
        match &mut self.stage {
            _ if self.overrun => return true,
            Stage::Ending | Stage::Answering(_) => return true,
            Stage::WebSocket(socket) => socket.get_mut().input.extend_from_slice(bytes),
            _ => self.input.extend_from_slice(bytes),
        }
        loop {
            match &mut self.stage {
                Stage::Head => match http::parse(&self.input) {
                    Parsed::Partial => return true,
                    Parsed::Bad => {
                        self.answer("400 Bad Request", "text/plain", b"expected an HTTP request\n");
                        return true;
                    }
                    Parsed::NoLength => {
                        self.overrun = true;
                        let what = b"expected the length of the body in Content-Length, found chunks\n";
                        self.answer("411 Length Required", "text/plain", what);
                        return true;
                    }
                    Parsed::Head(head) => {
                        self.input.drain(..head.len);
                        self.route(head, me, frame_max, site, probes, turn);
                    }
                },
                Stage::Body(head) => {
                    if self.input.len() < head.content_length {
                        return true;
                    }
                    let body: Vec<u8> = self.input.drain(..head.content_length).collect();
                    let token = head.bearer.take();
                    self.command(me, token, &body, turn);
                }
                Stage::Line { .. } => return self.lines(me, frame_max, turn),
                Stage::WebSocket(_) => return self.frames(me, turn),
                Stage::Ending | Stage::Answering(_) => return true,
            }
        }
    }

    fn route(
        &mut self,
        head: Head,
        me: ConnectionId,
        frame_max: usize,
        site: &Site,
        probes: (bool, &str),
        turn: &mut Turn,
    ) {
        if let Some(port) = site.checked_port
            && !is_here(&head, port)
        {
            let error = tigerchat_core::errors::ErrorCode::HostRefused;
            return self.answer("403 Forbidden", "text/plain", format!("{error}\n").as_bytes());
        }
        match (head.method.as_str(), head.path.as_str()) {
            ("GET", "/v1/ws") if head.upgrade.is_some() => {
                self.output.push_back(Output::Own(http::switching(&head).into_bytes()));
                let read_max = frame_max * FRAMES_READ;
                let config = WebSocketConfig::default()
                    .read_buffer_size(4096)
                    .write_buffer_size(0)
                    .max_message_size(Some(read_max))
                    .max_frame_size(Some(read_max));
                let input = std::mem::take(&mut self.input);
                let pipe = Pipe { input, ..Pipe::default() };
                let socket = WebSocket::from_raw_socket(pipe, Role::Server, Some(config));
                self.stage = Stage::WebSocket(Box::new(socket));
                self.open(me, Transport::WebSocket, head.bearer, turn);
            }
            ("POST", "/v1/rpc") if head.content_length <= frame_max => self.stage = Stage::Body(head),
            ("POST", "/v1/rpc") => {
                let error = tigerchat_core::errors::ErrorCode::FrameTooLarge;
                self.overrun = true;
                self.answer("413 Content Too Large", "text/plain", format!("{error}\n").as_bytes());
            }
            ("GET", path) if path.starts_with("/v1/rooms/") => match http::history_command(&head) {
                Some(command) => self.command(me, head.bearer, command.as_bytes(), turn),
                None => self.answer("404 Not Found", "text/plain", HISTORY_EXPECTED),
            },
            ("GET", "/") if site.page.is_some() => {
                let page = site.page.unwrap_or_default();
                self.answer("200 OK", "text/html; charset=utf-8", page.as_bytes());
            }
            ("GET", "/livez") => self.answer("200 OK", "text/plain", b"ok\n"),
            ("GET", "/readyz") if probes.0 => self.answer("200 OK", "text/plain", b"ok\n"),
            ("GET", "/readyz") => {
                self.answer("503 Service Unavailable", "text/plain", b"no session with the shard yet\n");
            }
            ("GET", "/metrics") if !site.hides_metrics => {
                self.answer("200 OK", "text/plain; version=0.0.4", probes.1.as_bytes());
            }
            _ => self.answer(
                "404 Not Found",
                "text/plain",
                b"expected /v1/ws, /v1/rpc or /v1/rooms/ROOM/history\n",
            ),
        }
    }

    fn open(
        &mut self,
        connection: ConnectionId,
        transport: Transport,
        token: Option<String>,
        turn: &mut Turn,
    ) {
        self.known = true;
        turn.events.push(ClientEvent::Opened { connection, transport, token });
    }

    /// One command over HTTP.
    fn command(&mut self, connection: ConnectionId, token: Option<String>, body: &[u8], turn: &mut Turn) {
        self.stage = Stage::Answering(Vec::new());
        self.open(connection, Transport::Http, token, turn);
        push_frame(connection, body, turn);
    }

    fn answer(&mut self, status: &str, content_type: &str, body: &[u8]) {
        self.output.push_back(Output::Own(http::answer(status, content_type, body)));
        (self.stage, self.closing, self.since) = (Stage::Ending, true, Instant::now());
    }

    fn lines(&mut self, me: ConnectionId, frame_max: usize, turn: &mut Turn) -> bool {
        let Stage::Line { skipping } = &mut self.stage else { return true };
        let mut start = 0;
        while let Some(len) = self.input[start..].iter().position(|byte| *byte == b'\n') {
            let line = &self.input[start..start + len];
            start += len + 1;
            if std::mem::take(skipping) {
                continue;
            }
            if len > frame_max {
                turn.events.push(ClientEvent::TooLarge { connection: me });
            } else {
                push_frame(me, line, turn);
            }
        }
        self.input.drain(..start);
        if self.input.len() > frame_max {
            // The line may never end, so discard what has arrived.
            if !std::mem::replace(skipping, true) {
                turn.events.push(ClientEvent::TooLarge { connection: me });
            }
            self.input.clear();
        }
        true
    }

    fn frames(&mut self, me: ConnectionId, turn: &mut Turn) -> bool {
        let Stage::WebSocket(socket) = &mut self.stage else { return true };
        let mut beats = false;
        let alive = loop {
            match socket.read() {
                Ok(tungstenite::Message::Text(text)) => push_frame(me, text.as_bytes(), turn),
                // A binary frame is not a command. Invalid UTF-8 makes the edge report that.
                Ok(tungstenite::Message::Binary(_)) => push_frame(me, b"\xFF", turn),
                Ok(tungstenite::Message::Ping(_) | tungstenite::Message::Pong(_)) => beats = true,
                Ok(_) => {}
                Err(tungstenite::Error::Io(error)) if error.kind() == ErrorKind::WouldBlock => break true,
                Err(tungstenite::Error::Capacity(_)) => {
                    // The rest of the frame cannot be skipped. The edge reports the error and disconnects.
                    turn.events.push(ClientEvent::TooLarge { connection: me });
                    (self.overrun, self.since) = (true, Instant::now());
                    break true;
                }
                Err(_) => break false,
            }
        };
        if beats {
            // Any frame counts as activity, and some clients send only pings.
            push_frame(me, b"{}", turn);
        }
        let control = std::mem::take(&mut socket.get_mut().output);
        if !control.is_empty() {
            self.control = control;
            self.place_control();
        }
        alive
    }

    /// Queues the pending control frame. Called between turns, so it never splits a frame of the edge.
    fn place_control(&mut self) {
        let waits = self.output.iter().any(|output| matches!(output, Output::Control(_)));
        if !waits && !self.control.is_empty() {
            self.output.push_back(Output::Control(std::mem::take(&mut self.control)));
        }
    }

    pub(super) fn send(&mut self, bytes: SharedBuffer) {
        match &mut self.stage {
            Stage::Answering(body) => body.extend_from_slice(&bytes),
            Stage::Ending => {}
            _ => self.output.push_back(Output::Shared(bytes)),
        }
    }

    /// Closes the connection for the edge, after its pending output.
    pub(super) fn close(&mut self, why: CloseCode) {
        match std::mem::replace(&mut self.stage, Stage::Ending) {
            Stage::Answering(body) => {
                let status = match why {
                    CloseCode::DONE if !body.is_empty() => "200 OK",
                    CloseCode::UNAUTHENTICATED => "401 Unauthorized",
                    // The command's outcome is unknown, so the client must retry with the same idempotency key.
                    _ => "503 Service Unavailable",
                };
                self.output.push_back(Output::Own(http::answer(status, "application/json", &body)));
            }
            Stage::WebSocket(_) => {
                let [high, low] = why.0.to_be_bytes();
                self.output.push_back(Output::Own(vec![0x88, 2, high, low]));
            }
            _ => {}
        }
        (self.closing, self.known) = (true, false);
        (self.since, self.half_closed_at) = (Instant::now(), None);
    }

    /// Writes pending output. Returns how many of the edge's bytes were written.
    pub(super) fn write(&mut self) -> io::Result<usize> {
        let mut shared = 0;
        while !self.output.is_empty() {
            let mut slices = [IoSlice::new(&[]); SLICES];
            let mut skip = self.sent;
            let mut count = 0;
            for output in self.output.iter().take(SLICES) {
                slices[count] = IoSlice::new(&output.bytes()[std::mem::take(&mut skip)..]);
                count += 1;
            }
            match self.stream.write_vectored(&slices[..count]) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(len) => shared += self.wrote(len),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(shared)
    }

    fn wrote(&mut self, mut len: usize) -> usize {
        if matches!(self.stage, Stage::Ending) && !self.overrun {
            // A slow reader that makes progress does not time out.
            self.since = Instant::now();
        }
        let mut shared = 0;
        while len > 0 {
            let Some(output) = self.output.front() else { break };
            let part = len.min(output.bytes().len() - self.sent);
            if matches!(output, Output::Shared(_)) {
                shared += part;
            }
            self.sent += part;
            len -= part;
            if self.sent == output.bytes().len() {
                let sent = self.output.pop_front();
                self.sent = 0;
                if matches!(sent, Some(Output::Control(_))) {
                    self.place_control();
                }
            }
        }
        shared
    }

    pub(super) fn has_output(&self) -> bool {
        !self.output.is_empty()
    }

    /// Whether the socket can be closed. Closing with unread input would reset the connection and could lose our last
    /// output, so in that case only the write half is shut down, and the client has until its timeout.
    pub(super) fn is_done(&self) -> bool {
        let is_flushed = self.closing && self.output.is_empty();
        if is_flushed && self.overrun {
            let _ = self.stream.shutdown(Shutdown::Write);
        }
        is_flushed && !self.overrun
    }

    pub(super) fn is_late(&self, timeout: Duration) -> bool {
        let waits = matches!(self.stage, Stage::Head | Stage::Body(_) | Stage::Ending);
        waits && self.since.elapsed() >= timeout
            || self.half_closed_at.is_some_and(|at| at.elapsed() >= HALF_CLOSED_GRACE)
    }

    /// Polls for writability only while output is pending.
    pub(super) fn reregister(&mut self, token: Token, registry: &Registry) {
        let writes = self.has_output();
        if writes != self.writes {
            self.writes = writes;
            let interest = if writes { Interest::READABLE | Interest::WRITABLE } else { Interest::READABLE };
            let _ = registry.reregister(&mut self.stream, token, interest);
        }
    }

    /// Closes the socket. Returns whether the edge must be notified.
    pub(super) fn drop_socket(mut self, registry: &Registry) -> bool {
        let _ = self.write();
        let _ = registry.deregister(&mut self.stream);
        let _ = self.stream.shutdown(Shutdown::Write);
        self.known
    }
}

fn push_frame(connection: ConnectionId, bytes: &[u8], turn: &mut Turn) {
    let start = turn.arena.len();
    turn.arena.extend_from_slice(bytes);
    turn.events.push(ClientEvent::Frame { connection, start, end: turn.arena.len() });
}

/// Whether a request names the local listener. Pages of other sites must not reach a demo edge.
fn is_here(head: &Head, port: u16) -> bool {
    let hosts = ["127.0.0.1", "localhost", "[::1]"];
    let host =
        head.host.as_deref().is_some_and(|host| hosts.iter().any(|one| host == format!("{one}:{port}")));
    let origin = head
        .origin
        .as_deref()
        .is_none_or(|origin| hosts.iter().any(|one| origin == format!("http://{one}:{port}")));
    host && origin
}

#[cfg(test)]
mod tests;
