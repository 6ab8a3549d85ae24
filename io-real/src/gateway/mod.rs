//! The sockets of clients: WebSocket and HTTP on one listener, the line protocol on another.
//!
//! Invariant: the edge receives only complete frames and lines, of at most twice the announced limit. Longer ones are
//! dropped unread and reported. The edge's output is written unchanged, because core encodes the WebSocket frames.

mod connection;
pub mod http;

use std::collections::BTreeMap;
use std::io;
use std::net::TcpListener as StdListener;
use std::time::{Duration, Instant};

use mio::{Interest, Registry, Token};
use tigerchat_core::io::{CloseCode, Transport};
use tigerchat_core::pool::SharedBuffer;
use tigerchat_core::types::ConnectionId;

use self::connection::{Client, ReadStatus};
use crate::net::sockets::{self, Listener, Readiness};

/// The first poll token that clients use.
pub const FIRST_TOKEN: usize = 1 << 20;
/// Connections accepted beyond the edge's limit, so that the edge can tell them that it is full.
pub const REFUSED: usize = 8;
/// The time allowed for a complete HTTP request, and for any pause in reading the response.
const HANDSHAKE: Duration = Duration::from_secs(10);

/// An event of a client connection. Frames are ranges of [`Turn::arena`], so they need no allocation.
#[derive(Debug)]
pub enum ClientEvent {
    Opened { connection: ConnectionId, transport: Transport, token: Option<String> },
    Frame { connection: ConnectionId, start: usize, end: usize },
    TooLarge { connection: ConnectionId },
    Drained { connection: ConnectionId, bytes: usize },
    Closed { connection: ConnectionId },
}

/// The client events of one turn of the event loop.
#[derive(Debug, Default)]
pub struct Turn {
    pub events: Vec<ClientEvent>,
    pub arena: Vec<u8>,
}

/// What a listener serves besides the client protocol.
#[derive(Clone, Debug, Default)]
pub struct Site {
    /// The page at `/`, if there is one.
    pub page: Option<&'static str>,
    /// The port that `Host` and `Origin` must name, if they are checked.
    pub checked_port: Option<u16>,
    /// `/metrics` is served on the admin port instead.
    pub hides_metrics: bool,
}

#[derive(Debug)]
pub struct Clients {
    ws: Option<Listener>,
    line: Option<Listener>,
    list: BTreeMap<usize, Client>,
    next: usize,
    frame_max: usize,
    connections_max: usize,
    site: Site,
    /// What the probes and `/metrics` report. The event loop updates it periodically.
    pub ready: bool,
    pub metrics: String,
    touched: Vec<usize>,
    /// Clients with unread input, for which edge-triggered polling will not report readiness again.
    unread: Vec<usize>,
    checked_at: Instant,
}

impl Clients {
    pub fn new(
        ws: Option<(StdListener, Token)>,
        line: Option<(StdListener, Token)>,
        frame_max: usize,
        connections_max: usize,
        site: Site,
        registry: &Registry,
    ) -> io::Result<Self> {
        let listen = |door: Option<(StdListener, Token)>| {
            door.map(|(listener, token)| Listener::new(listener, token, registry)).transpose()
        };
        let (ws, line) = (listen(ws)?, listen(line)?);
        let (list, touched, unread) = (BTreeMap::new(), Vec::new(), Vec::new());
        let (next, ready, metrics, checked_at) = (FIRST_TOKEN, false, String::new(), Instant::now());
        Ok(Self {
            ws,
            line,
            list,
            next,
            frame_max,
            connections_max,
            site,
            ready,
            metrics,
            touched,
            unread,
            checked_at,
        })
    }

    /// An open WebSocket keeps the frame limit that it was given.
    pub fn set_limits(&mut self, frame_max: usize, connections_max: usize) {
        (self.frame_max, self.connections_max) = (frame_max, connections_max);
    }

    pub fn accept(&mut self, line: bool, registry: &Registry, turn: &mut Turn) {
        loop {
            let listener = if line { &mut self.line } else { &mut self.ws };
            let Some((mut stream, _)) = listener.as_mut().and_then(Listener::accept) else { return };
            if self.list.len() >= self.connections_max + REFUSED {
                continue;
            }
            let token = self.next;
            self.next += 1;
            let _ = stream.set_nodelay(true);
            if registry.register(&mut stream, Token(token), Interest::READABLE).is_err() {
                continue;
            }
            // The edge pings WebSockets, but a line client may be silent for days.
            if line && sockets::keep_alive(&stream).is_err() {
                continue;
            }
            let client = Client::new(stream, line);
            if line {
                let connection = ConnectionId(token as u64);
                turn.events.push(ClientEvent::Opened { connection, transport: Transport::Line, token: None });
            }
            self.list.insert(token, client);
        }
    }

    /// Accepts the connections that had to wait because no file descriptor was free.
    pub fn accept_late(&mut self, registry: &Registry, turn: &mut Turn) {
        for line in [false, true] {
            let listener = if line { &self.line } else { &self.ws };
            if listener.as_ref().is_some_and(Listener::is_due) {
                self.accept(line, registry, turn);
            }
        }
    }

    /// When to call [`Self::accept_late`].
    pub fn deadline(&self) -> Option<Instant> {
        [&self.ws, &self.line].into_iter().flatten().filter_map(Listener::deadline).min()
    }

    pub fn ready(&mut self, token: usize, readiness: Readiness, registry: &Registry, turn: &mut Turn) {
        let Some(client) = self.list.get_mut(&token) else { return };
        let mut alive = true;
        if readiness.readable && !client.has_unread_input {
            let probes = (self.ready, self.metrics.as_str());
            let status = client.read(ConnectionId(token as u64), self.frame_max, &self.site, probes, turn);
            alive = status != ReadStatus::End;
            if status == ReadStatus::More {
                client.has_unread_input = true;
                self.unread.push(token);
            }
        }
        if readiness.writable || !alive || client.has_output() {
            self.touch(token);
        }
        if !alive {
            self.close_socket(token, registry, turn);
        }
    }

    /// Continues reading from the clients that used up their share of the last turn.
    pub fn resume_reads(&mut self, registry: &Registry, turn: &mut Turn) {
        for token in std::mem::take(&mut self.unread) {
            if let Some(client) = self.list.get_mut(&token) {
                client.has_unread_input = false;
            }
            self.ready(token, Readiness { readable: true, ..Readiness::default() }, registry, turn);
        }
    }

    pub fn has_unheard(&self) -> bool {
        !self.unread.is_empty()
    }

    fn touch(&mut self, token: usize) {
        if let Some(client) = self.list.get_mut(&token)
            && !client.touched
        {
            client.touched = true;
            self.touched.push(token);
        }
    }

    pub fn send(&mut self, to: ConnectionId, bytes: SharedBuffer) {
        let Ok(token) = usize::try_from(to.0) else { return };
        self.touch(token);
        if let Some(client) = self.list.get_mut(&token) {
            client.send(bytes);
        }
    }

    pub fn close(&mut self, to: ConnectionId, why: CloseCode) {
        let Ok(token) = usize::try_from(to.0) else { return };
        self.touch(token);
        if let Some(client) = self.list.get_mut(&token) {
            client.close(why);
        }
    }

    /// Writes pending output, with one system call per client. The edge learns the byte counts in the next turn.
    pub fn flush(&mut self, registry: &Registry, turn: &mut Turn) {
        let mut touched = std::mem::take(&mut self.touched);
        for token in touched.drain(..) {
            let Some(client) = self.list.get_mut(&token) else { continue };
            client.touched = false;
            let connection = ConnectionId(token as u64);
            match client.write() {
                Ok(0) => {}
                Ok(bytes) => turn.events.push(ClientEvent::Drained { connection, bytes }),
                Err(_) => {
                    self.close_socket(token, registry, turn);
                    continue;
                }
            }
            if client.is_done() {
                self.close_socket(token, registry, turn);
            } else {
                client.reregister(Token(token), registry);
            }
        }
        self.touched = touched;
    }

    fn close_socket(&mut self, token: usize, registry: &Registry, turn: &mut Turn) {
        if let Some(client) = self.list.remove(&token)
            && client.drop_socket(registry)
        {
            turn.events.push(ClientEvent::Closed { connection: ConnectionId(token as u64) });
        }
    }

    /// Closes connections whose request or response has stalled, and half-closed ones whose time for replies is over.
    pub fn close_expired(&mut self, registry: &Registry, turn: &mut Turn) {
        if self.checked_at.elapsed() < Duration::from_secs(1) {
            return;
        }
        self.checked_at = Instant::now();
        let late = self.list.iter().filter(|(_, client)| client.is_late(HANDSHAKE)).map(|(token, _)| *token);
        let late: Vec<usize> = late.collect();
        late.into_iter().for_each(|token| self.close_socket(token, registry, turn));
    }

    /// Whether any output is pending. The next [`Self::flush`] tries to write it, even without a readiness event.
    pub fn has_pending_output(&mut self) -> bool {
        let waiting = self.list.iter().filter(|(_, client)| client.has_output());
        let waiting: Vec<usize> = waiting.map(|(token, _)| *token).collect();
        waiting.iter().for_each(|token| self.touch(*token));
        !waiting.is_empty()
    }
}
