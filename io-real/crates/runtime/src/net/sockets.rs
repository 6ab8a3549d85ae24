//! Listeners, socket options and the limit on open files.
//!
//! Readiness is edge-triggered, so a socket that is reported ready must be drained until `WouldBlock`, or remembered.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener as StdListener};
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use mio::net::{TcpListener, TcpStream};
use mio::{Interest, Registry, Token};
use rustix::net::sockopt;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Client sockets beyond the connection limit that always fit: for probes, and to tell clients that the edge is full.
pub const REFUSED: u32 = 8;
/// Descriptors that the clients of an edge never get: links to replicas, listeners, files (those of a whole `dev` cluster
/// too), and a few for clients that are being refused.
pub const RESERVED_FOR_EDGE: u64 = 48 + REFUSED as u64;
/// The same for a node, which also accepts links from edges, handshakes and admin requests.
pub const RESERVED_FOR_NODE: u64 = RESERVED_FOR_EDGE + 200;
/// The same for each further event loop of an edge.
pub const RESERVED_PER_LOOP: u64 = 3;
const SILENCE: Duration = Duration::from_secs(60);
/// The delay before accepting again after file descriptors ran out.
const AGAIN: Duration = Duration::from_millis(100);

#[derive(Debug, thiserror::Error)]
#[error("expected a limit of more than {reserved} open files, found {files}: raise `ulimit -n`")]
pub struct TooFewFiles {
    reserved: u64,
    files: u64,
}

/// Raises the limit on open files as far as the system allows, and returns how many clients fit in it.
pub fn client_capacity(reserved: u64) -> Result<u32, TooFewFiles> {
    let limit = getrlimit(Resource::Nofile);
    // Systems without a hard limit refuse this, and the limit stays as it was.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    match files.saturating_sub(reserved) {
        0 => Err(TooFewFiles { reserved, files }),
        clients => Ok(u32::try_from(clients).unwrap_or(u32::MAX)),
    }
}

/// Enables TCP keepalive: probes start after a minute of silence, and three unanswered ones close the connection.
pub fn keep_alive(stream: &impl AsFd) -> io::Result<()> {
    sockopt::set_tcp_keepidle(stream, SILENCE)?;
    sockopt::set_tcp_keepintvl(stream, SILENCE / 6)?;
    sockopt::set_tcp_keepcnt(stream, 3)?;
    Ok(sockopt::set_socket_keepalive(stream, true)?)
}

/// A listener that retries failed accepts, because edge-triggered polling does not report them again.
#[derive(Debug)]
pub(crate) struct Listener {
    listener: TcpListener,
    /// When to retry after a failed accept.
    again: Option<Instant>,
}

impl Listener {
    pub(crate) fn new(listener: StdListener, token: Token, registry: &Registry) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        let mut listener = TcpListener::from_std(listener);
        registry.register(&mut listener, token, Interest::READABLE)?;
        Ok(Self { listener, again: None })
    }

    /// The next pending connection. Call it until it returns `None`.
    pub(crate) fn accept(&mut self) -> Option<(TcpStream, SocketAddr)> {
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

    /// When to call [`Self::accept`] without a readiness event.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.again
    }

    pub(crate) fn is_due(&self) -> bool {
        self.again.is_some_and(|at| at <= Instant::now())
    }
}
