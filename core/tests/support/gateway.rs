//! A single-threaded harness of edges in front of a test cluster, driven by raw client bytes.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::support::cluster::{CLUSTER, Cluster, SHARD};
use tigerchat_core::edge::{Edge, EdgeConfig, EdgeLimits, EdgeTimeouts, TokenEntry};
use tigerchat_core::io::*;
use tigerchat_core::node::{Node, NodeEvent};
use tigerchat_core::pool::{Class, Pool, SharedBuffer};
use tigerchat_core::types::*;
use tigerchat_core::wire::chat::Query;
use tigerchat_core::wire::entry::Digest;
use tigerchat_core::wire::frame::{Command, Frame};

pub(crate) struct Side {
    pub(crate) now: Now,
    pub(crate) sent: Vec<(Address, Address, Frame)>,
    pub(crate) output: Vec<(ConnectionId, Vec<u8>)>,
    pub(crate) closed: Vec<(ConnectionId, CloseCode)>,
    /// Buffers queued for clients that have stopped reading.
    pub(crate) unread: BTreeMap<ConnectionId, Vec<SharedBuffer>>,
    around_turn: fn(bool),
}

impl Clock for Side {
    fn now(&self) -> Now {
        self.now
    }
}
impl Network for Side {
    fn send(&mut self, from: Address, to: Address, frame: Frame) {
        (self.around_turn)(false);
        self.sent.push((from, to, frame));
        (self.around_turn)(true);
    }
}
impl Storage for Side {
    fn submit(&mut self, _: FileId, _: DiskOp) {}
    fn turn_ended(&mut self) {}
}
impl Clients for Side {
    fn send(&mut self, to: ConnectionId, bytes: SharedBuffer) {
        (self.around_turn)(false);
        self.output.push((to, bytes.to_vec()));
        if let Some(unread) = self.unread.get_mut(&to) {
            unread.push(bytes);
        }
        (self.around_turn)(true);
    }
    fn close(&mut self, to: ConnectionId, why: CloseCode) {
        self.closed.push((to, why));
        self.unread.remove(&to);
    }
}
impl Io for Side {
    fn clients(&mut self) -> &mut dyn Clients {
        self
    }
    fn stop(&mut self, _: FileId, _: Fatal) {}
}

pub(crate) struct Harness {
    pub(crate) cluster: Cluster,
    /// Shards 2 and up. Each believes that it is shard 1, so their frames are renumbered on the way.
    pub(crate) others: Vec<Cluster>,
    /// The bytes of events that each edge has been sent.
    pub(crate) fed: BTreeMap<usize, usize>,
    pub(crate) edges: Vec<(Address, Node, Side)>,
    /// Bytes that each client has received and the test has not inspected yet.
    pub(crate) read: BTreeMap<ConnectionId, Vec<u8>>,
    /// Clients whose sockets do not drain.
    pub(crate) stuck: Vec<ConnectionId>,
    /// Called with true when an edge's turn begins, and with false when it ends or calls into the harness.
    pub(crate) around_turn: fn(bool),
    /// Receives the clients' output in place of `read`, for tests that produce too much to keep.
    pub(crate) tap: Option<Tap>,
    /// The replicas know only the queries of release 0.1.0.
    pub(crate) has_old_replicas: bool,
    /// The number of queries that the edges have sent.
    pub(crate) queries: usize,
}

pub(crate) type Tap = Box<dyn FnMut(ConnectionId, Vec<u8>)>;

pub(crate) fn limits() -> EdgeLimits {
    EdgeLimits { send_queue: 4096, ..EdgeLimits::for_shard(2 * 4032, 4) }
}

impl Harness {
    pub(crate) fn new() -> Self {
        Self::with_slots(32)
    }

    pub(crate) fn with_slots(wal_slots: u32) -> Self {
        Self::on(Cluster::with_slots(3, wal_slots))
    }

    pub(crate) fn on(cluster: Cluster) -> Self {
        let mut harness = Self {
            cluster: cluster.rejecting_replays(),
            others: Vec::new(),
            fed: BTreeMap::new(),
            edges: Vec::new(),
            read: BTreeMap::new(),
            stuck: Vec::new(),
            around_turn: |_| {},
            tap: None,
            has_old_replicas: false,
            queries: 0,
        };
        harness.add_edge(501);
        harness.add_edge(502);
        harness.pass(500);
        harness
    }

    pub(crate) fn add_edge(&mut self, id: u64) {
        self.add_edge_with(id, limits());
    }

    pub(crate) fn add_edge_with(&mut self, id: u64, limits: EdgeLimits) {
        self.add_edge_with_timeouts(id, limits, EdgeTimeouts::default());
    }

    pub(crate) fn add_edge_with_timeouts(&mut self, id: u64, limits: EdgeLimits, timeouts: EdgeTimeouts) {
        let token = TokenEntry { tenant: TenantId(1), user: "tok".into(), digest: Digest::of(b"secret").0 };
        let config = EdgeConfig {
            cluster: CLUSTER,
            edge: EdgeId(id),
            shard: SHARD,
            replicas: (0..3).take(self.cluster.formats.len()).map(ReplicaId).collect(),
            tokens: vec![token],
            demo: true,
            limits,
            hears_once: self.cluster.rejects_replays,
        };
        let pool = Pool::new(&limits.pool_classes(16));
        let now = self.cluster.now;
        let mut node = Node::new();
        node.set_edge(Edge::with_timeouts(config, timeouts, pool, [id as u8; 32], now));
        let (sent, output, closed, unread) = (Vec::new(), Vec::new(), Vec::new(), BTreeMap::new());
        let side = Side { now, sent, output, closed, unread, around_turn: |_| {} };
        self.edges.push((Address::Edge(EdgeId(id)), node, side));
    }

    pub(crate) fn edge(&mut self, edge: usize) -> &mut Edge {
        self.edges[edge].1.edge_mut().unwrap()
    }

    pub(crate) fn closed(&self, edge: usize) -> &[(ConnectionId, CloseCode)] {
        &self.edges[edge].2.closed
    }

    /// Runs one turn with these events, and then the turns that report what the sockets have accepted.
    pub(crate) fn turn<'a>(&mut self, edge: usize, events: impl IntoIterator<Item = EdgeEvent<'a>>) {
        let mut drained = self.one_turn(edge, events);
        while !drained.is_empty() {
            drained = self.one_turn(edge, drained);
        }
    }

    fn one_turn<'a>(
        &mut self,
        edge: usize,
        events: impl IntoIterator<Item = EdgeEvent<'a>>,
    ) -> Vec<EdgeEvent<'static>> {
        let (_, node, side) = &mut self.edges[edge];
        side.now = self.cluster.now;
        side.around_turn = self.around_turn;
        (self.around_turn)(true);
        node.turn(side, events.into_iter().map(NodeEvent::Edge));
        (self.around_turn)(false);
        let mut drained = Vec::new();
        for (connection, bytes) in side.output.drain(..) {
            if !self.stuck.contains(&connection) {
                drained.push(EdgeEvent::Drained { connection, bytes: bytes.len() });
            }
            match &mut self.tap {
                Some(tap) => tap(connection, bytes),
                None => self.read.entry(connection).or_default().extend(bytes),
            }
        }
        drained
    }

    pub(crate) fn settle(&mut self) {
        for _ in 0..100_000 {
            for edge in 0..self.edges.len() {
                let mut sent = std::mem::take(&mut self.edges[edge].2.sent);
                if self.has_old_replicas {
                    sent.iter_mut().for_each(|(from, to, frame)| hide_new_query(*from, *to, frame));
                }
                for (_, _, frame) in sent {
                    self.queries += usize::from(frame.header.command() == Command::Query);
                    let other = (frame.header.shard.get() as usize).checked_sub(2);
                    other
                        .map_or(&mut self.cluster, |at| &mut self.others[at])
                        .wire
                        .push_back(renumbered(frame, SHARD));
                }
            }
            let mut frames = Vec::new();
            for (shard, cluster) in (1..).zip(std::iter::once(&mut self.cluster).chain(&mut self.others)) {
                cluster.settle();
                frames.extend(cluster.to_edge.drain(..).map(|frame| renumbered(frame, ShardId(shard)).2));
            }
            if frames.is_empty() && self.edges.iter().all(|(_, _, side)| side.sent.is_empty()) {
                return;
            }
            for frame in frames {
                let (from, to) = (frame.header.from().unwrap(), frame.header.to().unwrap());
                if let Some(edge) = self.edges.iter().position(|(address, _, _)| *address == to) {
                    let events =
                        if frame.header.command() == Command::Committed { frame.body().len() } else { 0 };
                    *self.fed.entry(edge).or_default() += events;
                    self.turn(edge, Some(EdgeEvent::Received { from, frame }));
                }
            }
        }
        panic!("edges and replicas answer each other for ever, and no time passes");
    }

    pub(crate) fn pass(&mut self, millis: u64) {
        self.pass_in_steps(millis, Duration::from_millis(1));
    }

    /// Advances a long time, running the edges only once per step.
    pub(crate) fn pass_in_steps(&mut self, steps: u64, step: Duration) {
        for _ in 0..steps {
            self.cluster.pass(step);
            self.others.iter_mut().for_each(|other| other.pass(step));
            for edge in 0..self.edges.len() {
                self.turn(edge, None);
            }
            self.settle();
        }
    }

    pub(crate) fn open(&mut self, edge: usize, id: u64, transport: Transport) -> ConnectionId {
        let connection = ConnectionId(id);
        self.turn(edge, Some(EdgeEvent::Opened { connection, transport, token: None }));
        connection
    }

    pub(crate) fn send(&mut self, edge: usize, connection: ConnectionId, text: &str) {
        self.turn(edge, Some(EdgeEvent::Frame { connection, bytes: text.as_bytes() }));
        self.settle();
    }

    /// Sends these frames or lines in one turn, as one write would.
    pub(crate) fn pipe<S: AsRef<[u8]>>(&mut self, edge: usize, connection: ConnectionId, frames: &[S]) {
        self.turn(edge, frames.iter().map(|frame| EdgeEvent::Frame { connection, bytes: frame.as_ref() }));
        self.settle();
    }

    /// Sends one frame, and returns all that the client receives within a few milliseconds.
    pub(crate) fn ask(&mut self, edge: usize, connection: ConnectionId, text: &str) -> String {
        self.send(edge, connection, text);
        self.pass(5);
        self.frames(connection).concat()
    }

    /// Makes a client that had stopped reading read again.
    pub(crate) fn resume_reading(&mut self, edge: usize, connection: ConnectionId) {
        self.stuck.retain(|stuck| *stuck != connection);
        let bytes = self.edges[edge].2.unread.remove(&connection).unwrap().iter().map(|one| one.len()).sum();
        self.turn(edge, Some(EdgeEvent::Drained { connection, bytes }));
    }

    /// Makes a client stop reading, so that its output pins the edge's buffers.
    pub(crate) fn stop_reading(&mut self, edge: usize, connection: ConnectionId) {
        self.stuck.push(connection);
        self.edges[edge].2.unread.insert(connection, Vec::new());
    }

    /// The buffers that a client has been sent since it stopped reading.
    pub(crate) fn unread_buffers(&self, edge: usize, connection: ConnectionId) -> usize {
        self.edges[edge].2.unread[&connection].len()
    }

    /// Payloads of the WebSocket frames received since the last call. An incomplete frame is kept for the next.
    pub(crate) fn frames(&mut self, connection: ConnectionId) -> Vec<String> {
        let bytes = self.read.remove(&connection).unwrap_or_default();
        let (frames, rest) = split_frames(&bytes);
        if !rest.is_empty() {
            self.read.insert(connection, rest.to_vec());
        }
        frames
    }

    pub(crate) fn lines(&mut self, connection: ConnectionId) -> Vec<String> {
        let bytes = self.read.remove(&connection).unwrap_or_default();
        String::from_utf8(bytes).unwrap().lines().map(String::from).collect()
    }

    /// A connected WebSocket client in `general`.
    pub(crate) fn client(&mut self, edge: usize, id: u64, name: &str) -> ConnectionId {
        let connection = self.open(edge, id, Transport::WebSocket);
        self.send(edge, connection, &format!(r#"{{"id":1,"connect":{{"token":"demo:{name}"}}}}"#));
        self.send(edge, connection, r#"{"id":2,"room_open":{"room":"general"}}"#);
        self.send(edge, connection, r#"{"id":3,"subscribe":{"room":"general"}}"#);
        self.pass(5);
        let frames = self.frames(connection);
        assert!(
            frames.iter().any(|frame| frame.starts_with(r#"{"id":3,"subscribe":{"epoch""#)),
            "{frames:?}"
        );
        connection
    }

    pub(crate) fn key(&self, number: u32) -> String {
        format!("{:012x}{number:020x}", self.cluster.now.wall.0 / 1_000_000)
    }

    pub(crate) fn publish(&mut self, edge: usize, connection: ConnectionId, id: u32, key: &str, text: &str) {
        let publish = format!(
            r#"{{"id":{id},"publish":{{"room":"general","key":"{key}","body":{{"text":"{text}"}}}}}}"#
        );
        self.send(edge, connection, &publish);
    }
}

pub(crate) fn renumbered(mut frame: Frame, shard: ShardId) -> (Address, Address, Frame) {
    let is_changed = std::mem::replace(&mut frame.header.shard, shard.0.into()) != shard.0;
    let (from, to) = (frame.header.from().unwrap(), frame.header.to().unwrap());
    if is_changed {
        frame.seal(from, to, frame.header.incarnation.get(), frame.header.counter.get());
    }
    (from, to, frame)
}

pub(crate) fn seqs(frames: &[String]) -> Vec<u64> {
    frames
        .iter()
        .filter_map(|frame| frame.split_once(r#""event":{"seq":""#))
        .map(|(_, rest)| rest.split_once('"').unwrap().0.parse().unwrap())
        .collect()
}

/// The payloads of the complete text frames, and the bytes after them. Ping frames are skipped.
pub(crate) fn split_frames(mut rest: &[u8]) -> (Vec<String>, &[u8]) {
    let mut frames = Vec::new();
    while rest.len() >= 2 {
        if let Some(after_ping) = rest.strip_prefix(b"\x89\x00") {
            rest = after_ping;
            continue;
        }
        assert_eq!(rest[0], 0x81, "an unmasked text frame");
        let (len, header) = match rest[1] {
            126 => (usize::from(u16::from_be_bytes([rest[2], rest[3]])), 4),
            127 => (usize::try_from(u64::from_be_bytes(rest[2..10].try_into().unwrap())).unwrap(), 10),
            len => (usize::from(len), 2),
        };
        if rest.len() < header + len {
            break;
        }
        frames.push(String::from_utf8(rest[header..header + len].to_vec()).unwrap());
        rest = &rest[header + len..];
    }
    (frames, rest)
}

/// Gives a query that release 0.1.0 does not know a kind that no replica knows.
fn hide_new_query(from: Address, to: Address, frame: &mut Frame) {
    if frame.header.command() == Command::Query && Query::decode(frame.body()).is_err() {
        let mut draft = Pool::new(&[Class { size: 512, count: 1 }]).draft(512).unwrap();
        draft.extend(frame.body()).unwrap();
        draft.bytes_mut()[0] = u8::MAX;
        (frame.payload, frame.header.payload_digest) = (Some(draft.seal()), Digest::ZERO);
        frame.seal(from, to, frame.header.incarnation.get(), frame.header.counter.get());
    }
}
