//! Clients' sockets: WebSocket and HTTP on one listener, the line protocol on another.
//!
//! The one law: **the edge gets whole frames and lines, never longer than twice the announced limit**; what is longer is
//! dropped unread and reported. What the edge says is written as it is: WebSocket frames come from core encoded.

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

use self::connection::{Client, Heard};
use crate::net::sockets::{self, Listener, Readiness};

/// Tokens of clients begin here.
pub const FIRST_TOKEN: usize = 1 << 20;
/// So many beyond the edge's own limit are let in, to be told that there are too many.
pub const REFUSED: usize = 8;
/// A request must be there as a whole within this, and its answer be taken without a longer break.
const HANDSHAKE: Duration = Duration::from_secs(10);

/// What clients did. Frames lie in a buffer of the turn, so that nothing is allocated for each.
#[derive(Debug)]
pub enum Said {
    Opened { connection: ConnectionId, transport: Transport, token: Option<String> },
    Frame { connection: ConnectionId, start: usize, end: usize },
    TooLarge { connection: ConnectionId },
    Drained { connection: ConnectionId, bytes: usize },
    Closed { connection: ConnectionId },
}

/// What clients did in this turn.
#[derive(Debug, Default)]
pub struct Turn {
    pub said: Vec<Said>,
    pub arena: Vec<u8>,
}

/// What a listener serves besides the envelope.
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
    /// What probes and `/metrics` answer; written by the loop now and then.
    pub ready: bool,
    pub metrics: String,
    touched: Vec<usize>,
    /// Clients whose sockets still hold something that will not be announced again.
    unheard: Vec<usize>,
    looked: Instant,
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
        let (list, touched, unheard) = (BTreeMap::new(), Vec::new(), Vec::new());
        let (next, ready, metrics, looked) = (FIRST_TOKEN, false, String::new(), Instant::now());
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
            unheard,
            looked,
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
            // The edge asks WebSockets for signs of life; who speaks in lines may say nothing for days.
            if line && sockets::keep_alive(&stream).is_err() {
                continue;
            }
            let client = Client::new(stream, line);
            if line {
                let connection = ConnectionId(token as u64);
                turn.said.push(Said::Opened { connection, transport: Transport::Line, token: None });
            }
            self.list.insert(token, client);
        }
    }

    /// Lets in those who came when the system had no socket for them.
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
        if readiness.readable && !client.waits_to_be_heard {
            let probes = (self.ready, self.metrics.as_str());
            let heard = client.read(ConnectionId(token as u64), self.frame_max, &self.site, probes, turn);
            alive = heard != Heard::End;
            if heard == Heard::More {
                client.waits_to_be_heard = true;
                self.unheard.push(token);
            }
        }
        if readiness.writable || !alive || client.has_output() {
            self.touch(token);
        }
        if !alive {
            self.close_socket(token, registry, turn);
        }
    }

    /// Goes on with clients that had more to say than their share of the last turn.
    pub fn hear_on(&mut self, registry: &Registry, turn: &mut Turn) {
        for token in std::mem::take(&mut self.unheard) {
            if let Some(client) = self.list.get_mut(&token) {
                client.waits_to_be_heard = false;
            }
            self.ready(token, Readiness { readable: true, ..Readiness::default() }, registry, turn);
        }
    }

    pub fn has_unheard(&self) -> bool {
        !self.unheard.is_empty()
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

    /// Writes what waits, one system call for each client with news. What went out is told to the edge next turn.
    pub fn flush(&mut self, registry: &Registry, turn: &mut Turn) {
        let mut touched = std::mem::take(&mut self.touched);
        for token in touched.drain(..) {
            let Some(client) = self.list.get_mut(&token) else { continue };
            client.touched = false;
            let connection = ConnectionId(token as u64);
            match client.write() {
                Ok(0) => {}
                Ok(bytes) => turn.said.push(Said::Drained { connection, bytes }),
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
            turn.said.push(Said::Closed { connection: ConnectionId(token as u64) });
        }
    }

    /// Lets go those whose request never comes, or whose answer is not taken, and those who have said all and were answered.
    pub fn look_after(&mut self, registry: &Registry, turn: &mut Turn) {
        if self.looked.elapsed() < Duration::from_secs(1) {
            return;
        }
        self.looked = Instant::now();
        let late = self.list.iter().filter(|(_, client)| client.is_late(HANDSHAKE)).map(|(token, _)| *token);
        let late: Vec<usize> = late.collect();
        late.into_iter().for_each(|token| self.close_socket(token, registry, turn));
    }

    /// Whether anything still waits to go out. The next [`Self::flush`] writes it, though no socket says that it has room.
    pub fn has_last_words(&mut self) -> bool {
        let waiting = self.list.iter().filter(|(_, client)| client.has_output());
        let waiting: Vec<usize> = waiting.map(|(token, _)| *token).collect();
        waiting.iter().for_each(|token| self.touch(*token));
        !waiting.is_empty()
    }
}
