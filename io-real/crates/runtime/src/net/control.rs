//! The control channel: lines of JSON over the peer port's mutual TLS, for operator commands and audit heads.
//!
//! It begins like a peer link. The connecting side then sends [`CONTROL_HELLO`] in place of a link's hello, and the
//! event loop passes the authenticated connection to a thread, where calls may block.

use std::fmt;
use std::io::{self, ErrorKind, IoSlice};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::link::{HELLO, Peer, Rejection};
use tigerchat_core::wire::frame::Frame;

use super::endpoint::Endpoint;
use super::error::LinkError;
use super::tls::Credentials;
use super::transport::Transport;
use crate::crypto::signing::PublicKey;

/// `TCTL`, version 1, and zeros.
pub(crate) const CONTROL_HELLO: [u8; HELLO] = {
    let mut hello = [0; HELLO];
    (hello[0], hello[1], hello[2], hello[3], hello[4]) = (b'T', b'C', b'T', b'L', 1);
    hello
};
const MESSAGE_MAX: usize = 1 << 20;

/// What the links of a node need from its control service. No method may block.
pub trait Supervisor: Send + Sync {
    /// Whether a frame from a key with the role `operator` may take effect.
    fn admits(&self, peer: &Peer, frame: &Frame) -> bool;
    fn accept(self: Arc<Self>, channel: Channel, key: PublicKey);
    fn peer_refused(&self, code: ErrorCode, error: &LinkError, address: SocketAddr, node: Option<&str>);
}

/// As a supertrait, `Debug` would put the formatting code for all of a node's state into the binary.
impl fmt::Debug for dyn Supervisor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Supervisor")
    }
}

#[derive(Debug)]
pub struct Channel {
    poll: Poll,
    transport: Transport,
    input: Vec<u8>,
}

impl Channel {
    /// The socket must not be registered with another poll.
    pub(super) fn new(mut transport: Transport) -> io::Result<Self> {
        let poll = Poll::new()?;
        poll.registry().register(transport.socket(), Token(0), Interest::READABLE | Interest::WRITABLE)?;
        Ok(Self { poll, transport, input: Vec::new() })
    }

    /// Connects to the node of this name, trying each of its addresses.
    pub fn connect(
        node: &str,
        endpoint: &Endpoint,
        credentials: &Arc<Credentials>,
        deadline: Instant,
    ) -> Result<Self, LinkError> {
        let mut result = Err(LinkError::ConnectTimeout);
        let sockets = endpoint.resolve()?;
        for (tried, socket) in sockets.iter().enumerate() {
            let share = deadline.saturating_duration_since(Instant::now()) / (sockets.len() - tried) as u32;
            result = Self::connect_to(node, *socket, credentials, Instant::now() + share);
            if !result.as_ref().is_err_and(|error| error.rejection().is_none()) {
                break;
            }
        }
        result
    }

    fn connect_to(
        node: &str,
        socket: SocketAddr,
        credentials: &Arc<Credentials>,
        deadline: Instant,
    ) -> Result<Self, LinkError> {
        let stream = TcpStream::connect(socket)?;
        let _ = stream.set_nodelay(true);
        let mut channel = Self::new(Transport::new(stream, Some(credentials), true))?;
        while channel.transport.socket().peer_addr().is_err() {
            channel.transport.socket().take_error()?.map_or(Ok(()), Err)?;
            channel.wait(deadline)?;
        }
        channel.write(&CONTROL_HELLO, deadline)?;
        while channel.input.len() < HELLO {
            channel.fill(deadline)?;
        }
        channel.input.drain(..HELLO);
        let peer = channel.transport.peer_key().and_then(|key| credentials.peer(&key));
        let found = peer.expect("TLS delivers data only from a listed key").name;
        if found != node {
            return Err(LinkError::WrongNode { expected: node.into(), found });
        }
        Ok(channel)
    }

    pub fn send(&mut self, message: &impl Serialize, deadline: Instant) -> Result<(), LinkError> {
        let mut line = serde_json::to_vec(message).map_err(io::Error::other)?;
        line.push(b'\n');
        self.write(&line, deadline)
    }

    pub fn receive<T: DeserializeOwned>(&mut self, deadline: Instant) -> Result<T, LinkError> {
        let mut searched = 0;
        loop {
            if let Some(at) = self.input[searched..].iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.input.drain(..=searched + at).collect();
                return serde_json::from_slice(&line).map_err(|_| Rejection::Malformed.into());
            }
            searched = self.input.len();
            if searched > MESSAGE_MAX {
                return Err(Rejection::Malformed.into());
            }
            self.fill(deadline)?;
        }
    }

    fn write(&mut self, mut bytes: &[u8], deadline: Instant) -> Result<(), LinkError> {
        while !bytes.is_empty() {
            match self.transport.write(&[IoSlice::new(bytes)])? {
                0 => self.wait(deadline)?,
                taken => bytes = &bytes[taken..],
            }
        }
        // What the socket does not take now is written while the next message is awaited.
        self.transport.flush()
    }

    /// Reads at least one byte.
    fn fill(&mut self, deadline: Instant) -> Result<(), LinkError> {
        let mut buffer = [0; 16 * 1024];
        loop {
            let read = self.transport.read(&mut buffer)?;
            if read > 0 {
                self.input.extend_from_slice(&buffer[..read]);
                return Ok(());
            }
            self.transport.flush()?;
            self.wait(deadline)?;
        }
    }

    fn wait(&mut self, deadline: Instant) -> io::Result<()> {
        let left = deadline.checked_duration_since(Instant::now()).ok_or(ErrorKind::TimedOut)?;
        match self.poll.poll(&mut Events::with_capacity(1), Some(left)) {
            Err(error) if error.kind() != ErrorKind::Interrupted => Err(error),
            _ => Ok(()),
        }
    }
}
