//! TCP links between replicas and edges.
//!
//! The one law: **a frame that is not whole and right never reaches the node** (length, digest, cluster and receiver
//! are checked by core), and a link that carries one is closed. Sending never blocks: a full queue drops, and core
//! sends again. A socket is not read while the pool has no buffer for what comes.
//!
//! A replica dials those with a higher id, an edge dials all replicas. A link that broke is dialled again, or, by
//! the side that does not dial, probed until the peer has dialled: if that is *refused*, the peer's process is gone and
//! the node hears [`tigerchat_core::io::Event::PeerReset`]. One probe is not enough: the sockets of a process that is
//! killed close one after the other, and its listener may be the last. Whom nobody dials for long dials himself: he may be no
//! member any more, and has to be told.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{SocketAddr, TcpListener as StdListener};
use std::time::{Duration, Instant};

use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use tigerchat_core::pool::Pool;
use tigerchat_core::types::Address;
use tigerchat_core::wire::frame::{FRAME_HEADER, Frame};
use zerocopy::IntoBytes;

use crate::net::frame_decoder::{self, Next};
use crate::net::sockets::{Listener, Readiness};

/// Bytes that wait for one peer's socket; beyond it frames are dropped.
const QUEUE_MAX: usize = 16 << 20;
/// Buffers of the pool that frames hold while they wait for sockets, those of all peers together: the pool has so many of
/// each class for them.
pub const WAITING_MAX: usize = 512;
/// The frames of one peer may hold this part of those that are left: however many peers hang, the others are reached.
const SHARE: usize = 16;
/// Bytes read from a socket at a time.
const READ: usize = 256 * 1024;
const SLICES: usize = 64;
const REDIAL_FIRST: Duration = Duration::from_millis(2);
const REDIAL_MAX: Duration = Duration::from_millis(100);

/// Whoever is there dials us within this, if it ever will.
const UNDIALLED: Duration = Duration::from_secs(3);

/// Tokens of links begin here.
pub const FIRST_TOKEN: usize = 1000;
/// And end before here.
pub const LAST_TOKEN: usize = 1 << 20;

/// What peers brought.
#[derive(Debug)]
pub enum Arrived {
    Frame { from: Address, frame: Frame },
    Reset(Address),
}

#[derive(Debug)]
pub struct Peers {
    me: Address,
    pool: Pool,
    payload_max: usize,
    listener: Option<Listener>,
    links: BTreeMap<usize, Link>,
    next: usize,
    /// Which link leads to whom.
    routes: BTreeMap<Address, usize>,
    /// Whom we dial, and those whom we only probe.
    known: Vec<Known>,
    unroutable: u64,
    dropped: u64,
    refused: u64,
}

#[derive(Debug)]
struct Known {
    address: Address,
    socket: SocketAddr,
    /// Whoever started this process said so: that counts for more than what the members' log says, which is of another
    /// cluster after a restore.
    is_told: bool,
    dials: bool,
    /// When to dial (or probe) next; none while a link is up or being made.
    due: Option<Instant>,
    wait: Duration,
    was_up: bool,
    /// Since when there is no link to it.
    missed: Instant,
}

impl Known {
    fn try_later(&mut self) {
        self.due = Some(Instant::now() + self.wait);
        self.wait = (self.wait * 2).min(REDIAL_MAX);
    }
}

#[derive(Debug)]
struct Link {
    stream: TcpStream,
    /// Who is at the other end, as far as it said.
    peer: Option<Address>,
    /// Index of whom we dialled.
    dialled: Option<usize>,
    connected: bool,
    /// Room for what was read; of it, `used..filled` is still to be looked at.
    input: Vec<u8>,
    used: usize,
    filled: usize,
    output: VecDeque<Frame>,
    /// Bytes in `output`, and buffers.
    queued: usize,
    waiting: usize,
    /// Bytes of the first frame that went out.
    sent: usize,
    wants_write: bool,
    starved: bool,
    /// The peer says no more: it was announced, and maybe not read up to there yet.
    ended: bool,
}

impl Peers {
    /// `known`: every replica's address, and whether this process dials it.
    pub fn new(
        me: Address,
        pool: Pool,
        payload_max: usize,
        listener: Option<StdListener>,
        known: Vec<(Address, SocketAddr, bool)>,
        registry: &Registry,
        listener_token: Token,
    ) -> io::Result<Self> {
        let listener =
            listener.map(|listener| Listener::new(listener, listener_token, registry)).transpose()?;
        let now = Instant::now();
        let known = known
            .into_iter()
            .map(|(address, socket, dials)| Known {
                address,
                socket,
                is_told: true,
                dials,
                due: Some(if dials { now } else { now + UNDIALLED }),
                wait: REDIAL_FIRST,
                was_up: false,
                missed: now,
            })
            .collect();
        Ok(Self {
            me,
            pool,
            payload_max,
            listener,
            links: BTreeMap::new(),
            next: FIRST_TOKEN,
            routes: BTreeMap::new(),
            known,
            unroutable: 0,
            dropped: 0,
            refused: 0,
        })
    }

    pub fn me(&self) -> Address {
        self.me
    }

    /// A replica is reached there from now on, unless this process was started with another address of it: those that this
    /// process has to dial are dialled.
    pub fn learn(&mut self, address: Address, socket: SocketAddr, dials: bool) {
        let due = dials.then(Instant::now);
        match self.known.iter_mut().find(|known| known.address == address) {
            Some(known) if known.is_told => {
                if known.dials != dials {
                    (known.dials, known.due) = (dials, due);
                }
            }
            Some(known) if known.socket == socket && known.dials == dials => {}
            Some(known) => (known.socket, known.dials, known.due) = (socket, dials, due),
            None => {
                let (is_told, wait, was_up, missed) = (false, REDIAL_FIRST, false, Instant::now());
                self.known.push(Known { address, socket, is_told, dials, due, wait, was_up, missed });
            }
        }
    }

    /// These are no replicas of ours any more: nobody is dialled who is not in `members`.
    pub fn keep(&mut self, is_member: impl Fn(Address) -> bool) {
        for known in self.known.iter_mut().filter(|known| !is_member(known.address)) {
            (known.dials, known.due, known.was_up) = (false, None, false);
        }
    }

    /// Frames that found no link, frames that found a full queue, links closed for what they carried.
    pub fn counters(&self) -> (u64, u64, u64) {
        (self.unroutable, self.dropped, self.refused)
    }

    pub fn send(&mut self, to: Address, frame: Frame) {
        let waiting: usize = self.links.values().map(|link| link.waiting).sum();
        let Some(link) = self.routes.get(&to).and_then(|token| self.links.get_mut(token)) else {
            self.unroutable += 1;
            return;
        };
        let share = (WAITING_MAX - waiting) / SHARE;
        if !link.has_room(&frame, share) {
            // Perhaps only since it was written to last. If the link is broken, `flush` finds out.
            let _ = link.write();
        }
        if !link.has_room(&frame, share) {
            self.dropped += 1;
            return;
        }
        link.queued += frame.header.size.get() as usize;
        link.waiting += usize::from(frame.payload.is_some());
        link.output.push_back(frame);
    }

    /// Writes what waits, to all peers.
    pub fn flush(&mut self, registry: &Registry) {
        let mut broken = Vec::new();
        for (token, link) in &mut self.links {
            if link.connected && link.write().is_err() {
                broken.push(*token);
                continue;
            }
            let wants_write = !link.connected || !link.output.is_empty();
            if wants_write != link.wants_write {
                link.wants_write = wants_write;
                let interest =
                    if wants_write { Interest::READABLE | Interest::WRITABLE } else { Interest::READABLE };
                let _ = registry.reregister(&mut link.stream, Token(*token), interest);
            }
        }
        broken.into_iter().for_each(|token| self.close(token, registry));
    }

    /// When to call [`Self::dial`], [`Self::retry_starved`] and [`Self::accept_late`] next.
    pub fn deadline(&self) -> Option<Instant> {
        let starved =
            self.links.values().any(|link| link.starved).then(|| Instant::now() + Duration::from_millis(1));
        let late = self.listener.as_ref().and_then(Listener::deadline);
        self.known.iter().filter_map(|known| known.due).chain(starved).chain(late).min()
    }

    /// Dials and probes whom it is time to.
    pub fn dial(&mut self, registry: &Registry, arrived: &mut Vec<Arrived>) {
        let now = Instant::now();
        for at in 0..self.known.len() {
            let known = &mut self.known[at];
            if known.due.is_none_or(|due| due > now) {
                continue;
            }
            known.due = None;
            match TcpStream::connect(known.socket) {
                Ok(stream) => {
                    let token = self.add(stream, false, registry);
                    self.dialled(at, token, arrived);
                }
                Err(error) => self.not_reached(at, error.kind() == ErrorKind::ConnectionRefused, arrived),
            }
        }
    }

    /// Whom we dialled will be heard of by this link; if there is none, they are dialled again.
    fn dialled(&mut self, at: usize, token: Option<usize>, arrived: &mut Vec<Arrived>) {
        match token.and_then(|token| self.links.get_mut(&token)) {
            Some(link) => link.dialled = Some(at),
            None => self.not_reached(at, false, arrived),
        }
    }

    fn not_reached(&mut self, at: usize, refused: bool, arrived: &mut Vec<Arrived>) {
        let known = &mut self.known[at];
        if refused && std::mem::take(&mut known.was_up) {
            arrived.push(Arrived::Reset(known.address));
        }
        if known.dials || known.was_up {
            known.try_later();
        } else {
            known.due = Some(Instant::now() + UNDIALLED);
        }
    }

    /// Lets in those who came when the system had no socket for them.
    pub fn accept_late(&mut self, registry: &Registry) {
        if self.listener.as_ref().is_some_and(Listener::is_due) {
            self.accept(registry);
        }
    }

    pub fn accept(&mut self, registry: &Registry) {
        while let Some((stream, from)) = self.listener.as_mut().and_then(Listener::accept) {
            if !from.ip().is_loopback() || self.links.len() >= LAST_TOKEN - FIRST_TOKEN {
                self.refused += 1;
                continue;
            }
            self.add(stream, true, registry);
        }
    }

    /// One that no link has. They begin anew within a day when somebody who is away is dialled ten times a second.
    fn free_token(&mut self) -> usize {
        loop {
            let token = self.next;
            self.next = if token + 1 == LAST_TOKEN { FIRST_TOKEN } else { token + 1 };
            if !self.links.contains_key(&token) {
                return token;
            }
        }
    }

    /// None: the operating system does not watch one more socket.
    fn add(&mut self, mut stream: TcpStream, connected: bool, registry: &Registry) -> Option<usize> {
        let token = self.free_token();
        let _ = stream.set_nodelay(true);
        registry.register(&mut stream, Token(token), Interest::READABLE | Interest::WRITABLE).ok()?;
        let link = Link {
            stream,
            peer: None,
            dialled: None,
            connected,
            input: vec![0; READ.max(FRAME_HEADER + self.payload_max)],
            used: 0,
            filled: 0,
            output: VecDeque::new(),
            queued: 0,
            waiting: 0,
            sent: 0,
            wants_write: true,
            starved: false,
            ended: false,
        };
        self.links.insert(token, link);
        Some(token)
    }

    /// A socket has something, or has room.
    pub fn ready(
        &mut self,
        token: usize,
        readiness: Readiness,
        registry: &Registry,
        arrived: &mut Vec<Arrived>,
    ) {
        let Some(link) = self.links.get_mut(&token) else { return };
        link.ended |= readiness.ended;
        if !link.connected && !self.finish_dial(token, registry, arrived) {
            return;
        }
        if readiness.readable {
            self.read(token, registry, arrived);
        }
    }

    /// Links that waited for a buffer.
    pub fn retry_starved(&mut self, registry: &Registry, arrived: &mut Vec<Arrived>) {
        let starved: Vec<usize> =
            self.links.iter().filter(|(_, link)| link.starved).map(|(token, _)| *token).collect();
        starved.into_iter().for_each(|token| self.read(token, registry, arrived));
    }

    fn finish_dial(&mut self, token: usize, registry: &Registry, arrived: &mut Vec<Arrived>) -> bool {
        let link = self.links.get_mut(&token).expect("looked at");
        let error = link.stream.take_error().ok().flatten();
        if error.is_none() && link.stream.peer_addr().is_err() {
            return false;
        }
        let dialled = link.dialled;
        if let Some(error) = error {
            self.links.remove(&token);
            if let Some(at) = dialled {
                self.not_reached(at, error.kind() == ErrorKind::ConnectionRefused, arrived);
            }
            return false;
        }
        let Some(at) = dialled else { return false };
        let known = &mut self.known[at];
        let is_linked = self.routes.contains_key(&known.address);
        if !known.dials && (is_linked || known.missed.elapsed() < UNDIALLED) {
            // Only a probe: somebody is there, and will dial us, or is about to end.
            if !is_linked {
                known.try_later();
            }
            let mut link = self.links.remove(&token).expect("looked at");
            let _ = registry.deregister(&mut link.stream);
            return false;
        }
        (known.was_up, known.wait) = (true, REDIAL_FIRST);
        let address = known.address;
        link.connected = true;
        link.peer = Some(address);
        self.routes.insert(address, token);
        true
    }

    fn read(&mut self, token: usize, registry: &Registry, arrived: &mut Vec<Arrived>) {
        let (me, max) = (self.me, self.payload_max);
        let Some(link) = self.links.get_mut(&token) else { return };
        let known_before = link.peer;
        let result = link.read(me, max, &self.pool, arrived);
        if let (None, Some(peer)) = (known_before, link.peer) {
            self.routes.insert(peer, token);
            if let Some(known) = self.known.iter_mut().find(|known| known.address == peer) {
                (known.was_up, known.due, known.wait) = (true, None, REDIAL_FIRST);
            }
        }
        if let Err(error) = result {
            self.refused += u64::from(error.kind() == ErrorKind::InvalidData);
            self.close(token, registry);
        }
    }

    fn close(&mut self, token: usize, registry: &Registry) {
        let Some(mut link) = self.links.remove(&token) else { return };
        let _ = registry.deregister(&mut link.stream);
        let Some(peer) = link.peer else { return };
        if self.routes.get(&peer) == Some(&token) {
            self.routes.remove(&peer);
            if let Some(known) = self.known.iter_mut().find(|known| known.address == peer) {
                (known.due, known.missed) = (Some(Instant::now()), Instant::now());
            }
        }
    }
}

impl Link {
    fn read(&mut self, me: Address, max: usize, pool: &Pool, arrived: &mut Vec<Arrived>) -> io::Result<()> {
        self.starved = false;
        self.parse(me, max, pool, arrived)?;
        while !self.starved {
            match self.stream.read(&mut self.input[self.filled..]) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(len) => {
                    self.filled += len;
                    let all = self.filled < self.input.len();
                    self.parse(me, max, pool, arrived)?;
                    if all && !self.ended {
                        return Ok(());
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Takes whole frames from the front of the input.
    fn parse(&mut self, me: Address, max: usize, pool: &Pool, arrived: &mut Vec<Arrived>) -> io::Result<()> {
        loop {
            match frame_decoder::next(&self.input[self.used..self.filled], me, self.peer, max, pool) {
                Ok(Next::Partial) => break,
                Ok(Next::Starved) => {
                    self.starved = true;
                    break;
                }
                Ok(Next::Frame { from, frame, len }) => {
                    self.peer = Some(from);
                    self.used += len;
                    arrived.push(Arrived::Frame { from, frame });
                }
                Err(frame_decoder::Refused) => return Err(ErrorKind::InvalidData.into()),
            }
        }
        self.input.copy_within(self.used..self.filled, 0);
        (self.filled, self.used) = (self.filled - self.used, 0);
        Ok(())
    }

    /// Whether a frame may wait here, beside frames that hold less than `share` buffers.
    fn has_room(&self, frame: &Frame, share: usize) -> bool {
        let fits = self.queued + frame.header.size.get() as usize <= QUEUE_MAX;
        fits && (frame.payload.is_none() || self.waiting < share)
    }

    fn write(&mut self) -> io::Result<()> {
        while !self.output.is_empty() {
            let mut slices = [IoSlice::new(&[]); SLICES];
            let mut count = 0;
            let mut skip = self.sent;
            for frame in &self.output {
                if count + 2 > SLICES {
                    break;
                }
                for part in [frame.header.as_bytes(), frame.body()] {
                    let rest = part.get(skip..).unwrap_or(&[]);
                    skip = skip.saturating_sub(part.len());
                    if !rest.is_empty() {
                        slices[count] = IoSlice::new(rest);
                        count += 1;
                    }
                }
            }
            match self.stream.write_vectored(&slices[..count]) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(len) => self.wrote(len),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn wrote(&mut self, len: usize) {
        self.sent += len;
        while let Some(size) = self.output.front().map(|frame| frame.header.size.get() as usize) {
            if self.sent < size {
                return;
            }
            self.sent -= size;
            self.queued -= size;
            let frame = self.output.pop_front().expect("looked at");
            self.waiting -= usize::from(frame.payload.is_some());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    use mio::{Events, Poll};
    use tigerchat_core::pool::Class;
    use tigerchat_core::types::{ClusterId, ReplicaId, ShardId};
    use tigerchat_core::wire::frame::{Command, FrameHeader};

    const LISTENER: Token = Token(1);

    fn address(replica: u16) -> Address {
        Address::Replica { shard: ShardId(1), replica: ReplicaId(replica) }
    }

    fn frame(from: u16, to: u16) -> Frame {
        let header = FrameHeader::new(Command::Ping, ClusterId(7), ShardId(1));
        let mut frame = Frame { header, payload: None };
        frame.seal(address(from), address(to), 1, 1);
        frame
    }

    /// One side of a link: a listener of replica `me`, or somebody who dials.
    struct Side {
        poll: Poll,
        peers: Peers,
        arrived: Vec<Arrived>,
    }

    impl Side {
        fn new(me: u16, listener: Option<StdListener>, known: Vec<(Address, SocketAddr, bool)>) -> Self {
            let poll = Poll::new().unwrap();
            let pool = Pool::new(&[Class { size: 4096, count: 8 }]);
            let peers =
                Peers::new(address(me), pool, 4096, listener, known, poll.registry(), LISTENER).unwrap();
            Self { poll, peers, arrived: Vec::new() }
        }

        fn turn(&mut self) {
            let mut events = Events::with_capacity(16);
            self.poll.poll(&mut events, Some(Duration::from_millis(2))).unwrap();
            let registry = self.poll.registry();
            self.peers.dial(registry, &mut self.arrived);
            for event in &events {
                match event.token() {
                    LISTENER => self.peers.accept(registry),
                    Token(token) => {
                        self.peers.ready(token, Readiness::from(event), registry, &mut self.arrived);
                    }
                }
            }
            self.peers.flush(registry);
        }

        fn until(&mut self, other: &mut Option<&mut Side>, done: impl Fn(&Self) -> bool) {
            let began = Instant::now();
            while !done(self) {
                assert!(began.elapsed() < Duration::from_secs(10), "nothing happens: {:?}", self.arrived);
                self.turn();
                if let Some(other) = other {
                    other.turn();
                }
            }
        }
    }

    fn listening(me: u16) -> (Side, SocketAddr) {
        let listener = StdListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let socket = listener.local_addr().unwrap();
        (Side::new(me, Some(listener), Vec::new()), socket)
    }

    #[test]
    fn frames_arrive_whole_and_a_peer_whose_process_is_gone_is_reported_once() {
        let (mut upper, socket) = listening(1);
        let mut lower = Side::new(0, None, vec![(address(1), socket, true)]);
        lower.until(&mut Some(&mut upper), |side| side.peers.routes.contains_key(&address(1)));
        lower.peers.send(address(1), frame(0, 1));
        upper.until(&mut Some(&mut lower), |side| !side.arrived.is_empty());
        assert!(matches!(&upper.arrived[..], [Arrived::Frame { from, .. }] if *from == address(0)));
        drop(upper);
        lower.until(&mut None, |side| !side.arrived.is_empty());
        assert!(matches!(&lower.arrived[..], [Arrived::Reset(peer)] if *peer == address(1)));
        for _ in 0..100 {
            lower.turn();
        }
        assert_eq!(lower.arrived.len(), 1, "once");
    }

    #[test]
    fn a_link_that_is_up_stays_when_tokens_begin_anew() {
        let (mut upper, socket) = listening(1);
        let mut lower = Side::new(0, None, vec![(address(1), socket, true)]);
        lower.until(&mut Some(&mut upper), |side| side.peers.routes.contains_key(&address(1)));
        lower.peers.next = lower.peers.routes[&address(1)];
        let other = TcpStream::connect(socket).unwrap();
        assert!(lower.peers.add(other, false, lower.poll.registry()).is_some());
        assert_eq!(lower.peers.links.len(), 2);
        lower.peers.send(address(1), frame(0, 1));
        upper.until(&mut Some(&mut lower), |side| !side.arrived.is_empty());
    }

    /// So a killed process looks: its connections end before its listener.
    #[test]
    fn a_peer_whose_listener_outlives_its_link_is_probed_until_it_is_gone() {
        let dying = StdListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let listener = StdListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let socket = listener.local_addr().unwrap();
        let known = vec![(address(0), dying.local_addr().unwrap(), false)];
        let mut side = Side::new(1, Some(listener), known);
        let mut link = std::net::TcpStream::connect(socket).unwrap();
        link.write_all(frame(0, 1).header.as_bytes()).unwrap();
        side.until(&mut None, |side| side.arrived.len() == 1);
        drop(link);
        side.until(&mut None, |side| side.peers.routes.is_empty());
        for _ in 0..10 {
            side.turn();
        }
        assert_eq!(side.arrived.len(), 1, "somebody is there");
        drop(dying);
        side.until(&mut None, |side| side.arrived.len() == 2);
        assert!(matches!(side.arrived[1], Arrived::Reset(peer) if peer == address(0)));
    }

    /// Who was replaced while it was away has the highest id, and nobody knows it any more.
    #[test]
    fn whom_nobody_dials_dials_himself() {
        let (mut lower, socket) = listening(0);
        let mut gone = Side::new(2, None, vec![(address(0), socket, false)]);
        gone.until(&mut Some(&mut lower), |side| side.peers.routes.contains_key(&address(0)));
        gone.peers.send(address(0), frame(2, 0));
        lower.until(&mut Some(&mut gone), |side| !side.arrived.is_empty());
    }

    #[test]
    fn a_link_that_ends_right_behind_its_last_frame_is_closed_without_a_write() {
        let (mut side, socket) = listening(1);
        let mut link = std::net::TcpStream::connect(socket).unwrap();
        link.write_all(frame(0, 1).header.as_bytes()).unwrap();
        drop(link);
        side.until(&mut None, |side| side.arrived.len() == 1);
        side.until(&mut None, |side| side.peers.links.is_empty());
    }

    #[test]
    fn a_peer_whose_socket_could_not_be_watched_is_dialled_again() {
        let (mut upper, socket) = listening(1);
        let mut lower = Side::new(0, None, vec![(address(1), socket, true)]);
        // As `dial` leaves it when the socket was refused.
        lower.peers.known[0].due = None;
        lower.peers.dialled(0, None, &mut lower.arrived);
        lower.until(&mut Some(&mut upper), |side| side.peers.routes.contains_key(&address(1)));
        assert!(lower.arrived.is_empty(), "nobody was gone");
    }

    /// So a stopped process looks: its system takes what there is room for, and answers.
    #[test]
    fn h19_a_peer_that_hangs_does_not_use_up_the_pool() {
        let hanging = StdListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let mut side = Side::new(0, None, vec![(address(1), hanging.local_addr().unwrap(), true)]);
        side.until(&mut None, |side| side.peers.routes.contains_key(&address(1)));
        let pool = Pool::new(&[Class { size: 16 * 1024, count: 2 * WAITING_MAX / SHARE }]);
        for number in 0..2_000 {
            let mut draft = pool.draft(16 * 1024).unwrap_or_else(|| panic!("no buffer for frame {number}"));
            draft.resize(16 * 1024);
            let header = FrameHeader::new(Command::Prepare, ClusterId(7), ShardId(1));
            let mut frame = Frame { header, payload: Some(draft.seal()) };
            frame.seal(address(0), address(1), 1, number);
            side.peers.send(address(1), frame);
            side.peers.flush(side.poll.registry());
        }
        assert!(side.peers.dropped > 0, "all of it found room in the socket");
    }

    #[test]
    fn half_a_frame_waits_and_garbage_ends_the_link_that_carried_it_alone() {
        let (mut side, socket) = listening(1);
        let mut good = std::net::TcpStream::connect(socket).unwrap();
        let bytes = frame(0, 1);
        let bytes = bytes.header.as_bytes();
        good.write_all(&bytes[..100]).unwrap();
        let mut bad = std::net::TcpStream::connect(socket).unwrap();
        bad.write_all(&[0xAB; 512]).unwrap();
        let mut misdirected = std::net::TcpStream::connect(socket).unwrap();
        misdirected.write_all(frame(0, 2).header.as_bytes()).unwrap();
        side.until(&mut None, |side| side.peers.refused == 2);
        assert!(side.arrived.is_empty(), "nothing of it reached the node");
        good.write_all(&bytes[100..]).unwrap();
        side.until(&mut None, |side| side.arrived.len() == 1);
    }
}
