//! What the operating system says of sockets.
//!
//! The one law: **it says everything once** (`EPOLLET`), so what was announced is taken to its end, or remembered.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener as StdListener};
use std::time::{Duration, Instant};

use mio::event::Event;
use mio::net::{TcpListener, TcpStream};
use mio::{Interest, Registry, Token};
use rustix::net::sockopt;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::gateway::REFUSED;

/// Descriptors that clients never get: links to replicas, listeners, files, also those of a whole cluster in one process; and
/// a few for clients who are told that there are too many.
const OURS: u64 = 48 + REFUSED as u64;
const SILENCE: Duration = Duration::from_secs(60);
/// How long those who came wait where the system had no socket for them.
const AGAIN: Duration = Duration::from_millis(100);

/// What a socket is ready for.
#[derive(Clone, Copy, Debug, Default)]
pub struct Readiness {
    pub readable: bool,
    pub writable: bool,
    /// The other side has said its last. It may lie behind bytes that are still to be read.
    pub ended: bool,
}

impl From<&Event> for Readiness {
    fn from(event: &Event) -> Self {
        let ended = event.is_read_closed() || event.is_error();
        Self { readable: event.is_readable() || ended, writable: event.is_writable(), ended }
    }
}

/// How many clients this process has descriptors for, once it may open as many files as the system lets it.
pub fn room_for_clients() -> Result<u32, String> {
    let limit = getrlimit(Resource::Nofile);
    // Where that is refused, as on systems without a hard limit, it stays as it was.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    match files.saturating_sub(OURS) {
        0 => Err(format!(
            "expected to be let open more than {OURS} files, found a limit of {files}: `ulimit -n`"
        )),
        clients => Ok(u32::try_from(clients).unwrap_or(u32::MAX)),
    }
}

/// Asks the system to look whether the other side is still there, after a minute in which nothing came, and to end the
/// connection if three questions find no answer.
pub fn keep_alive(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_tcp_keepidle(stream, SILENCE)?;
    sockopt::set_tcp_keepintvl(stream, SILENCE / 6)?;
    sockopt::set_tcp_keepcnt(stream, 3)?;
    Ok(sockopt::set_socket_keepalive(stream, true)?)
}

/// A listener that forgets nobody who came.
#[derive(Debug)]
pub struct Listener {
    listener: TcpListener,
    /// When to look again for those whom the system could not give a socket.
    again: Option<Instant>,
}

impl Listener {
    pub fn new(listener: StdListener, token: Token, registry: &Registry) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        let mut listener = TcpListener::from_std(listener);
        registry.register(&mut listener, token, Interest::READABLE)?;
        Ok(Self { listener, again: None })
    }

    /// The next one who came. To be called until there is none.
    pub fn accept(&mut self) -> Option<(TcpStream, SocketAddr)> {
        self.again = None;
        loop {
            let error = match self.listener.accept() {
                Ok(accepted) => return Some(accepted),
                Err(error) => error,
            };
            match error.kind() {
                ErrorKind::WouldBlock => return None,
                ErrorKind::Interrupted | ErrorKind::ConnectionAborted => {}
                _ => {
                    self.again = Some(Instant::now() + AGAIN);
                    return None;
                }
            }
        }
    }

    /// When to call [`Self::accept`] without being told that somebody came.
    pub fn deadline(&self) -> Option<Instant> {
        self.again
    }

    pub fn is_due(&self) -> bool {
        self.again.is_some_and(|at| at <= Instant::now())
    }
}
