//! One connection to another node, from the TCP connect through the handshake to frames.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use tigerchat_core::link::{self, BATCH_HEADER_MAX, Channel, EdgeNonce, HEARTBEAT, HELLO, Hello, Peer};
use tigerchat_core::types::Address;
use tigerchat_core::wire::frame::{FRAME_HEADER, Frame};

use super::control::{self, CONTROL_HELLO};
use super::error::LinkError;
use super::frame_decoder::{self, Guard, Hosts, Next, Receiver, SKIPPED_MAX};
use super::output::Output;
use super::tls::Credentials;
use super::transport::Transport;
use crate::crypto::entropy;
use crate::crypto::signing::PublicKey;
use crate::work::Work;

/// An authenticated link that has sent nothing for this long sends a heartbeat. It is below every node's limit for silence,
/// and above the interval of an idle shard's pings.
const HEARTBEAT_MAX: Duration = Duration::from_millis(750);
/// A heartbeat may leave this much earlier, so that all links use a turn that the loop takes anyway.
const HEARTBEAT_EARLY: Duration = Duration::from_millis(90);
/// The least size of an open link's input buffer.
const INPUT_MIN: usize = 256 * 1024;
const _: () = assert!(INPUT_MIN >= BATCH_HEADER_MAX && SKIPPED_MAX >= crate::shard::PAYLOAD_MAX);
/// Bytes that one link may deliver in one turn, so that it cannot starve the others.
const TURN_BYTES: usize = 2 << 20;

/// What the network delivered.
#[derive(Debug)]
pub enum Arrived {
    Frame {
        from: Address,
        to: Address,
        frame: Frame,
    },
    /// This replica's process is gone: its link broke, and its host refuses new connections.
    Reset(Address),
}

/// How a process presents itself on new links.
#[derive(Clone, Debug, Default)]
pub struct Identity {
    /// Without credentials, links are plain TCP.
    pub credentials: Option<Arc<Credentials>>,
    pub edge: Option<EdgeNonce>,
}

/// How long a link may be unresponsive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkTimeouts {
    /// For the TCP connect and the handshake together.
    pub connect: Duration,
    /// For an open, authenticated link. It detects a host that vanished without a reset.
    pub silent: Duration,
}

impl Default for LinkTimeouts {
    fn default() -> Self {
        Self { connect: Duration::from_secs(2), silent: Duration::from_secs(3) }
    }
}

/// The node that an outgoing connection is meant for.
#[derive(Clone, Debug)]
pub(crate) struct Expected {
    pub node: String,
    pub replicas: Vec<Address>,
}

/// Why input is left that the socket will not announce again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Backlog {
    /// The pool had no buffer.
    Starved,
    /// The link has used its share of the turn.
    Preempted,
}

#[derive(Debug)]
enum Stage {
    Connecting,
    /// Waiting for TLS and then for the peer's hello. Holds our own.
    Handshake(Hello),
    Open(Guard<PublicKey>),
    /// The peer asked for the control channel, which takes the connection over.
    Control,
}

#[derive(Debug)]
pub(crate) struct Link {
    pub remote: SocketAddr,
    /// Present if this side connected.
    pub expected: Option<Expected>,
    /// As it was when the link was created. A reload does not change the key that a link signs with.
    pub identity: Identity,
    pub output: Output,
    pub backlog: Option<Backlog>,
    /// Frames that were skipped, until the owner of the link counts them.
    pub skipped: u64,
    pub created: Instant,
    transport: Transport,
    stage: Stage,
    /// Received bytes, of which `..filled` are not decoded yet. Small until the peer is authenticated.
    input: Vec<u8>,
    filled: usize,
    last_received: Instant,
    last_sent: Instant,
}

impl Link {
    pub(crate) fn connect(remote: SocketAddr, expected: Expected, identity: Identity) -> io::Result<Self> {
        Ok(Self::new(TcpStream::connect(remote)?, remote, Some(expected), identity))
    }

    pub(crate) fn accept(socket: TcpStream, remote: SocketAddr, identity: Identity) -> Self {
        let mut link = Self::new(socket, remote, None, identity);
        link.begin();
        link
    }

    fn new(socket: TcpStream, remote: SocketAddr, expected: Option<Expected>, identity: Identity) -> Self {
        let _ = socket.set_nodelay(true);
        let transport = Transport::new(socket, identity.credentials.as_ref(), expected.is_some());
        let now = Instant::now();
        Self {
            remote,
            expected,
            identity,
            output: Output::default(),
            backlog: None,
            skipped: 0,
            created: now,
            transport,
            stage: Stage::Connecting,
            input: vec![0; HELLO],
            filled: 0,
            last_received: now,
            last_sent: now,
        }
    }

    pub(crate) fn register(&mut self, registry: &Registry, token: Token) -> io::Result<()> {
        registry.register(self.transport.socket(), token, Interest::READABLE | Interest::WRITABLE)
    }

    pub(crate) fn is_connecting(&self) -> bool {
        matches!(self.stage, Stage::Connecting)
    }

    pub(crate) fn is_open(&self) -> bool {
        matches!(self.stage, Stage::Open(_))
    }

    pub(crate) fn is_control(&self) -> bool {
        matches!(self.stage, Stage::Control)
    }

    /// Takes the connection off the event loop. Returns it with the peer's key.
    pub(crate) fn into_control(
        mut self,
        registry: &Registry,
    ) -> Result<(control::Channel, PublicKey), LinkError> {
        self.write()?;
        registry.deregister(self.transport.socket())?;
        let key = self.transport.peer_key().expect("TLS delivers data only after a client certificate");
        Ok((control::Channel::new(self.transport)?, key))
    }

    /// The authenticated peer and its key.
    pub(crate) fn peer(&self) -> Option<(&Peer, &PublicKey)> {
        let Stage::Open(Guard::Secure(channel, key)) = &self.stage else { return None };
        Some((channel.peer(), key))
    }

    /// The replicas and the edge at the other end. On a plain link they become known as they send.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = Address> {
        let (plain, secure) = match &self.stage {
            Stage::Open(Guard::Plain(senders)) => (senders.as_slice(), None),
            Stage::Open(Guard::Secure(channel, _)) => (&[][..], Some(channel.addresses())),
            _ => (&[][..], None),
        };
        plain.iter().copied().chain(secure.into_iter().flatten())
    }

    /// Whether the TCP connection of an outgoing link is established. Call it when the socket is ready.
    pub(crate) fn finish_connect(&mut self) -> Result<bool, LinkError> {
        let socket = self.transport.socket();
        match socket.take_error()?.map_or_else(|| socket.peer_addr(), Err) {
            Ok(_) => self.begin(),
            Err(error) if error.kind() == ErrorKind::NotConnected => return Ok(false),
            Err(error) => return Err(error.into()),
        }
        Ok(true)
    }

    fn begin(&mut self) {
        let Some(credentials) = &self.identity.credentials else {
            let senders = self.expected.as_ref().map(|expected| expected.replicas.clone());
            self.stage = Stage::Open(Guard::Plain(senders.unwrap_or_default()));
            return;
        };
        let Credentials { cluster, wants_signatures, .. } = **credentials;
        let hello = Hello { cluster, challenge: entropy(), wants_signatures, edge: self.identity.edge };
        // rustls holds it back until the handshake is complete.
        self.output.push_control(hello.encode().to_vec());
        self.stage = Stage::Handshake(hello);
    }

    /// Reads until the socket would block, or sets `backlog`.
    pub(crate) fn read(
        &mut self,
        receivers: &[Receiver],
        hosts: &mut Hosts,
        arrived: &mut Vec<Arrived>,
    ) -> Result<(), LinkError> {
        let mut budget = TURN_BYTES;
        self.backlog = None;
        loop {
            self.decode(receivers, hosts, arrived)?;
            if self.backlog.is_some() || self.is_connecting() || self.is_control() {
                return Ok(());
            }
            if budget == 0 {
                self.backlog = Some(Backlog::Preempted);
                return Ok(());
            }
            let read = self.transport.read(&mut self.input[self.filled..])?;
            if read == 0 {
                return Ok(());
            }
            (self.filled, self.last_received) = (self.filled + read, Instant::now());
            budget = budget.saturating_sub(read);
        }
    }

    fn decode(
        &mut self,
        receivers: &[Receiver],
        hosts: &mut Hosts,
        arrived: &mut Vec<Arrived>,
    ) -> Result<(), LinkError> {
        if self.expected.is_none()
            && matches!(self.stage, Stage::Handshake(_))
            && self.input[..self.filled] == CONTROL_HELLO
        {
            self.stage = Stage::Control;
        }
        if let Stage::Handshake(ours) = self.stage
            && let Ok(theirs) = self.input[..self.filled].try_into()
        {
            self.stage = Stage::Open(self.authenticate(&ours, &Hello::decode(theirs)?)?);
            self.filled = 0;
        }
        let Stage::Open(guard) = &mut self.stage else { return Ok(()) };
        if self.input.len() == HELLO {
            self.input = vec![0; INPUT_MIN];
        }
        let mut used = 0;
        loop {
            used += match frame_decoder::next(&self.input[used..self.filled], guard, receivers, hosts)? {
                Next::Partial => break,
                Next::Starved => {
                    // The silence is ours: nothing is read until there is a buffer.
                    (self.backlog, self.last_received) = (Some(Backlog::Starved), Instant::now());
                    break;
                }
                Next::Skipped(len) => {
                    self.skipped += 1;
                    len
                }
                Next::Batch(len) => len,
                Next::Frame { from, to, frame } => {
                    let len = frame.header.size.get() as usize;
                    arrived.push(Arrived::Frame { from, to, frame });
                    len
                }
            };
        }
        if used > 0 {
            self.input.copy_within(used..self.filled, 0);
            self.filled -= used;
        } else if self.filled == self.input.len() {
            // The decoder refuses any frame that this cannot hold.
            self.input.resize(FRAME_HEADER + SKIPPED_MAX, 0);
        }
        Ok(())
    }

    fn authenticate(&self, ours: &Hello, theirs: &Hello) -> Result<Guard<PublicKey>, LinkError> {
        let credentials = self.identity.credentials.as_ref().expect("only TLS links have a handshake");
        let key = self.transport.peer_key().expect("TLS delivers data only after a client certificate");
        let peer = credentials.peer(&key).ok_or_else(|| LinkError::UnknownKey(Box::new(key)))?;
        if let Some(expected) = self.expected.as_ref().filter(|expected| expected.node != peer.name) {
            return Err(LinkError::WrongNode { expected: expected.node.clone(), found: peer.name });
        }
        let channel = Channel::new(&credentials.signer.public().to_bytes(), ours, peer, theirs)?;
        Ok(Guard::Secure(Box::new(channel), key))
    }

    /// Writes what [`seal`] has queued.
    pub(crate) fn write(&mut self) -> Result<(), LinkError> {
        if !self.is_connecting() && self.output.write(&mut self.transport)? {
            Work::LinkWrite.count();
            self.last_sent = Instant::now();
        }
        Ok(())
    }

    /// When the link is given up unless it makes progress, and with which error.
    pub(crate) fn expiry(&self, timeouts: &LinkTimeouts) -> Option<(Instant, LinkError)> {
        let handshake = self.created + timeouts.connect;
        match self.stage {
            Stage::Open(Guard::Plain(_)) => None,
            Stage::Open(Guard::Secure(..)) => Some((self.last_received + timeouts.silent, LinkError::Silent)),
            _ if self.expected.is_some() => Some((handshake, LinkError::ConnectTimeout)),
            _ => Some((handshake, LinkError::HandshakeTimeout)),
        }
    }

    pub(crate) fn next_heartbeat(&self, timeouts: &LinkTimeouts) -> Option<Instant> {
        let every = HEARTBEAT_MAX.min(timeouts.silent / 4);
        (self.peer().is_some() && self.output.is_empty()).then(|| self.last_sent + every)
    }

    pub(crate) fn heartbeat(&mut self, now: Instant, timeouts: &LinkTimeouts) {
        let early = HEARTBEAT_EARLY.min(timeouts.silent / 32);
        if self.next_heartbeat(timeouts).is_some_and(|due| due <= now + early) {
            self.output.push_control(HEARTBEAT.to_vec());
        }
    }
}

/// Queues the new frames of `links` for writing, with one signature for all of them. After a key rotation, links that were
/// opened with the previous key need a second one.
pub(crate) fn seal<'a>(links: impl Iterator<Item = &'a mut Link>) {
    let mut links: Vec<&mut Link> = links.filter(|link| !link.output.is_empty()).collect();
    let key = |link: &Link| link.identity.credentials.as_ref().map(|own| own.signer.public().to_bytes());
    links.sort_by_key(|link| key(link));
    for links in links.chunk_by_mut(|a, b| key(a) == key(b)) {
        if let Some(credentials) = links[0].identity.credentials.clone() {
            let batches = links.iter_mut().flat_map(|link| match &mut link.stage {
                Stage::Open(Guard::Secure(channel, _)) => link.output.batch(channel),
                _ => &mut [],
            });
            link::sign(batches, &credentials.signer);
        }
        links.iter_mut().for_each(|link| link.output.queue_batches());
    }
}
