//! The WebSocket and line connections of one event loop.
//!
//! Invariant: the work of a turn is proportional to the connections that are active in it. The edge's output is written
//! unchanged, because core encodes the WebSocket frames.

mod connection;
mod output;
pub(crate) mod stream;
pub(crate) mod worker;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use mio::event::Event;
use mio::{Interest, Registry, Token};
use tigerchat_core::edge::{ConnectionMap, Encoding};
use tigerchat_core::io::{CloseCode, Transport};
use tigerchat_core::pool::SharedBuffer;
use tigerchat_core::types::ConnectionId;

use self::connection::{Connection, Needs};
use self::stream::Stream;
use super::turn::{ClientEvent, Turn};

/// Bytes per read.
pub(crate) const READ: usize = 64 * 1024;
/// Bytes of input per turn, after which the other connections are read in the next one.
pub(crate) const INPUT_MAX: usize = 1 << 20;
/// Sockets that are written in one turn, after which the others wait for the next one.
pub(crate) const WRITES_MAX: usize = 256;
/// If one socket has been given this many bytes since its last write, no write waits. The edge would otherwise outrun the
/// sockets, and take their clients for slow.
const DEFERRED_BYTES_MAX: usize = 16 * 1024;
/// How long a closing client may pause in reading its last output.
const FLUSH: Duration = Duration::from_secs(10);
/// How long a client has to close its half after we have closed ours.
const LINGER: Duration = Duration::from_secs(2);

/// A connection whose handshakes are complete.
#[derive(Debug)]
pub(crate) struct Handoff {
    pub stream: Stream,
    pub transport: Transport,
    pub encoding: Encoding,
    /// The frame limit. It holds for the life of the connection, because the client is told it.
    pub frame_max: usize,
    /// What the client sent right behind its handshake.
    pub early_input: Vec<u8>,
}

#[derive(Debug)]
pub(crate) enum Command {
    Adopt(Box<Handoff>),
    Send(SharedBuffer),
    Close(CloseCode),
    /// Read a paused line connection again.
    Resume,
}

/// A connection's poll token is its id.
#[derive(Debug)]
pub(crate) struct Sockets {
    registry: Registry,
    entries: ConnectionMap<Entry>,
    /// Connections that may have input, in the order in which they are read.
    to_read: Vec<ConnectionId>,
    to_write: Vec<ConnectionId>,
    /// A connection in `to_write` has reached [`DEFERRED_BYTES_MAX`].
    must_write_all: bool,
    /// When closing connections are dropped.
    timeouts: BTreeSet<(Instant, ConnectionId)>,
    buffer: Box<[u8]>,
}

#[derive(Debug)]
struct Entry {
    connection: Connection,
    is_to_read: bool,
    is_to_write: bool,
    /// The bytes that it has been given since its last write.
    deferred: usize,
    polls_writable: bool,
    timeout: Option<Instant>,
}

fn token(id: ConnectionId) -> Token {
    Token(usize::try_from(id.0).expect("ids count connections"))
}

impl Sockets {
    pub(crate) fn new(registry: Registry) -> Self {
        let (entries, to_read, to_write, timeouts) = Default::default();
        Self {
            registry,
            entries,
            to_read,
            to_write,
            must_write_all: false,
            timeouts,
            buffer: vec![0; READ].into(),
        }
    }

    /// Takes a connection from the HTTP thread.
    pub(crate) fn adopt(&mut self, id: ConnectionId, handoff: Handoff, turn: &mut Turn) {
        let mut connection = Connection::new(id, handoff, turn);
        let registered = self.registry.register(connection.socket(), token(id), Interest::READABLE);
        let entry = Entry {
            connection,
            is_to_read: false,
            is_to_write: false,
            deferred: 0,
            polls_writable: false,
            timeout: None,
        };
        self.entries.insert(id, entry);
        match registered {
            // The TLS session may hold input and output that the socket will not report.
            Ok(()) => self.schedule(id, true),
            Err(_) => self.drop_connection(id, turn),
        }
    }

    pub(crate) fn send(&mut self, id: ConnectionId, bytes: SharedBuffer) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        entry.deferred += bytes.len();
        self.must_write_all |= !entry.polls_writable && entry.deferred >= DEFERRED_BYTES_MAX;
        entry.connection.send(bytes);

        // A full socket reports when it takes more.
        if !entry.polls_writable && !std::mem::replace(&mut entry.is_to_write, true) {
            self.to_write.push(id);
        }
    }

    pub(crate) fn close(&mut self, id: ConnectionId, why: CloseCode) {
        if self.entries.get_mut(&id).is_some_and(|entry| entry.connection.close(why)) {
            self.set_timeout(id, FLUSH);
            self.schedule(id, true);
        }
    }

    pub(crate) fn resume(&mut self, id: ConnectionId) {
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.connection.is_paused = false;
            self.schedule(id, true);
        }
    }

    /// Notes a readiness event.
    pub(crate) fn ready(&mut self, event: &Event) {
        let has_input = event.is_readable() || event.is_read_closed() || event.is_error();
        self.schedule(ConnectionId(event.token().0 as u64), has_input);
    }

    /// Has a connection written, and optionally read, at the next opportunity.
    fn schedule(&mut self, id: ConnectionId, reads: bool) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        if reads && !std::mem::replace(&mut entry.is_to_read, true) {
            self.to_read.push(id);
        }
        // Input may cause a pong, and a failed socket is noticed by writing to it.
        if !std::mem::replace(&mut entry.is_to_write, true) {
            self.to_write.push(id);
        }
    }

    pub(crate) fn has_input(&self) -> bool {
        !self.to_read.is_empty()
    }

    /// After [`Self::write`], whether it has left connections for the next turn.
    pub(crate) fn has_output(&self) -> bool {
        !self.to_write.is_empty()
    }

    /// Reads connections in turn, until all have had their share or the turn is full.
    pub(crate) fn read(&mut self, turn: &mut Turn) {
        let (mut done, waiting) = (0, self.to_read.len());
        while done < waiting && turn.arena.len() < INPUT_MAX {
            let id = self.to_read[done];
            done += 1;
            let Some(entry) = self.entries.get_mut(&id) else { continue };
            entry.is_to_read = false;
            match entry.connection.read(&mut self.buffer, turn) {
                Needs::Dropping => self.drop_connection(id, turn),
                needs => self.schedule(id, needs == Needs::AnotherRead),
            }
        }
        self.to_read.drain(..done);
    }

    /// Writes a turn's share of the output, with one system call per client, and drops the connections whose time is over.
    pub(crate) fn write(&mut self, turn: &mut Turn) {
        let most = if std::mem::take(&mut self.must_write_all) { usize::MAX } else { WRITES_MAX };
        let earlier_events = turn.events.len();
        let mut done = 0;
        // A connection that was only read has no output, and so adds no event.
        while done < self.to_write.len() && turn.events.len() - earlier_events < most {
            self.write_one(self.to_write[done], turn);
            done += 1;
        }
        self.to_write.drain(..done);

        while let Some((_, id)) = self.timeouts.first().filter(|(at, _)| *at <= Instant::now()) {
            self.drop_connection(*id, turn);
        }
    }

    fn write_one(&mut self, id: ConnectionId, turn: &mut Turn) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        entry.is_to_write = false;
        entry.deferred = 0;
        let (needs, drained) = entry.connection.write();
        if drained > 0 && entry.connection.is_open() {
            turn.events.push((id, ClientEvent::Drained(drained)));
        }
        let is_full = needs == Needs::Writability;
        if std::mem::replace(&mut entry.polls_writable, is_full) != is_full {
            let interest = if is_full { Interest::READABLE | Interest::WRITABLE } else { Interest::READABLE };
            if self.registry.reregister(entry.connection.socket(), token(id), interest).is_err() {
                return self.drop_connection(id, turn);
            }
        }
        match needs {
            Needs::Dropping => self.drop_connection(id, turn),
            Needs::LingerTimeout => self.set_timeout(id, LINGER),
            // A slow reader that makes progress does not time out.
            _ if drained > 0 && entry.timeout.is_some() => self.set_timeout(id, FLUSH),
            _ => {}
        }
    }

    /// When [`Self::write`] must be called without a readiness event.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        if self.has_output() { Some(Instant::now()) } else { self.timeouts.first().map(|(at, _)| *at) }
    }

    fn set_timeout(&mut self, id: ConnectionId, after: Duration) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        let at = Instant::now() + after;
        if let Some(earlier) = entry.timeout.replace(at) {
            self.timeouts.remove(&(earlier, id));
        }
        self.timeouts.insert((at, id));
    }

    fn drop_connection(&mut self, id: ConnectionId, turn: &mut Turn) {
        let Some(mut entry) = self.entries.remove(&id) else { return };
        if let Some(at) = entry.timeout {
            self.timeouts.remove(&(at, id));
        }
        if entry.connection.is_open() {
            turn.events.push((id, ClientEvent::Closed));
        }
        let _ = self.registry.deregister(entry.connection.socket());
    }

    #[cfg(test)]
    pub(crate) fn socket(&mut self, id: ConnectionId) -> &mio::net::TcpStream {
        self.entries.get_mut(&id).expect("it is open").connection.socket()
    }

    /// Bytes of pending output.
    #[cfg(test)]
    pub(crate) fn unwritten(&self) -> usize {
        self.entries.iter().map(|(_, entry)| entry.connection.output.bytes()).sum()
    }
}
