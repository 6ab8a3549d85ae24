//! Three replicas and an edge on one thread, with disks and links in memory and simulated time.

use std::hint::black_box;
use std::mem::take;
use std::time::Duration;

use tigerchat_core::chat::{Chat, Limits};
use tigerchat_core::edge::{Edge, EdgeConfig, EdgeLimits, EdgeTimeouts};
use tigerchat_core::io::{
    Clients, Clock, CloseCode, DiskOp, EdgeEvent, Event, Fatal, FileId, Io, Network, Storage,
};
use tigerchat_core::node::{Node, NodeEvent};
use tigerchat_core::pool::{Pool, SharedBuffer};
use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::layout::{Layout, SUPERBLOCK_ZONE};
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::types::{
    Address, ClusterId, ConnectionId, EdgeId, Instant, Now, ReplicaId, ShardId, UnixNanos,
};
use tigerchat_core::vsr::replica::{Replica, ShardConfig, StartOptions, pool_classes};
use tigerchat_core::wire::frame::{Command, Frame};
use tigerchat_core::wire::rooms::{Asker, RoomQuery};

const CLUSTER: ClusterId = ClusterId(1);
const SHARD: ShardId = ShardId(1);
const FILE: FileId = FileId(0);
const REPLICAS: u16 = 3;
/// The edge's place among the hosts.
const EDGE: usize = REPLICAS as usize;
/// The time that a frame or a disk operation takes.
const STEP: Duration = Duration::from_micros(100);
const STEPS_MAX: u32 = 100_000;
/// A `dev` shard, whose short log makes checkpoints frequent.
pub(crate) const LAYOUT: Layout =
    Layout { wal_slots: 256, slot_sectors: 16, block_sectors: 16, blocks_max: 1 << 16, grid_step: 64 };

/// What one turn has asked for. It is carried out after the turn, so that it is not counted.
struct Outbox {
    now: Now,
    frames: Vec<(Address, Address, Frame)>,
    disk_ops: Vec<DiskOp>,
    output: Vec<(ConnectionId, SharedBuffer)>,
}

impl Clock for Outbox {
    fn now(&self) -> Now {
        self.now
    }
}

impl Network for Outbox {
    fn send(&mut self, from: Address, to: Address, frame: Frame) {
        self.frames.push((from, to, frame));
    }
}

impl Storage for Outbox {
    fn submit(&mut self, _: FileId, op: DiskOp) {
        self.disk_ops.push(op);
    }

    fn turn_ended(&mut self) {}
}

impl Clients for Outbox {
    fn send(&mut self, to: ConnectionId, bytes: SharedBuffer) {
        self.output.push((to, bytes));
    }

    fn close(&mut self, to: ConnectionId, why: CloseCode) {
        panic!("{to:?} was closed with {why:?}");
    }
}

impl Io for Outbox {
    fn clients(&mut self) -> &mut dyn Clients {
        self
    }

    fn stop(&mut self, _: FileId, why: Fatal) {
        panic!("a replica stopped: {why}");
    }
}

struct Host {
    node: Node,
    disk: Vec<u8>,
    inbox: Vec<NodeEvent<'static>>,
}

impl Host {
    fn bytes(&mut self, offset: u64, len: usize) -> &mut [u8] {
        &mut self.disk[offset as usize..][..len]
    }

    fn complete(&mut self, op: DiskOp) {
        let (token, data) = match op {
            DiskOp::Read { token, offset, mut into } => {
                let len = into.len();
                into.bytes_mut().copy_from_slice(self.bytes(offset, len));
                (token, Some(into.seal()))
            }
            DiskOp::Write { token, offset, data, .. } => {
                self.bytes(offset, data.len()).copy_from_slice(&data);
                (token, None)
            }
            DiskOp::Discard { token, offset, len } => {
                self.bytes(offset, len as usize).fill(0);
                (token, None)
            }
            DiskOp::Sync { token } => (token, None),
        };
        self.inbox.push(NodeEvent::Replica(FILE, Event::Stored { token, result: Ok(data) }));
    }
}

fn is_marker_query(frame: &Frame) -> bool {
    let (_, query) = Asker::split(frame.body());
    frame.header.command() == Command::Query
        && matches!(RoomQuery::decode(query), Ok(RoomQuery::Marker { .. }))
}

/// Callgrind counts what runs inside this function, and nothing else.
#[inline(never)]
fn counted(turn: &mut dyn FnMut()) {
    turn();
    // Prevents a tail call.
    black_box(());
}

pub(crate) struct Cluster {
    layout: Layout,
    /// How often a replica has been started.
    starts: u8,
    hosts: Vec<Host>,
    outbox: Outbox,
    /// The number of queries that the edge has sent for read markers.
    pub(crate) marker_queries: u64,
    /// The connections whose output is kept.
    pub(crate) recorded: Vec<ConnectionId>,
    /// What the recorded connections have received.
    pub(crate) received: Vec<u8>,
    pub(crate) is_counting: bool,
    pub(crate) grid_bytes_read: usize,
}

impl Cluster {
    pub(crate) fn new(layout: Layout, timeouts: EdgeTimeouts) -> Self {
        let now = Now { mono: Instant(1_000_000_000), wall: UnixNanos(1_700_000_000_000_000_000) };
        let outbox = Outbox { now, frames: Vec::new(), disk_ops: Vec::new(), output: Vec::new() };
        let mut cluster = Self {
            layout,
            starts: 0,
            hosts: Vec::new(),
            outbox,
            marker_queries: 0,
            recorded: Vec::new(),
            received: Vec::new(),
            is_counting: false,
            grid_bytes_read: 0,
        };
        (0..REPLICAS).for_each(|replica| cluster.format(ReplicaId(replica)));
        cluster.start_replicas();
        cluster.add_edge(timeouts);
        cluster.run_until(|it| it.edge().is_ready() && it.replicas().all(|replica| replica.release() >= 2));
        cluster
    }

    fn config(&self, replica: ReplicaId) -> ShardConfig {
        ShardConfig {
            cluster: CLUSTER,
            shard: SHARD,
            replica,
            pipeline: 8,
            sessions: 64,
            window: 8,
            layout: self.layout,
            limits: Limits::dev(),
        }
    }

    fn format(&mut self, replica: ReplicaId) {
        let members = Members::first(REPLICAS as u8, 2).expect("a majority");
        let zone = Superblock::born(self.config(replica), members).zone();
        // Memory that is never written is never mapped.
        let mut host = Host { node: Node::new(), disk: vec![0; 256 << 20], inbox: Vec::new() };
        host.bytes(0, zone.len()).copy_from_slice(&zone);
        self.hosts.push(host);
    }

    /// Starts the replicas from their disks, in place of any that are running.
    pub(crate) fn start_replicas(&mut self) {
        for at in 0..REPLICAS {
            let config = self.config(ReplicaId(at));
            let pool = Pool::lazy(&pool_classes(&config, 64));
            let chat = Chat::new(config.limits, &config.layout);
            self.starts += 1;
            let start = StartOptions::with_seed([self.starts; 32]);

            let host = &mut self.hosts[usize::from(at)];
            let mut effects = Vec::new();
            let zone = &host.disk[..SUPERBLOCK_ZONE];
            let replica = Replica::open(zone, chat, pool, start, self.outbox.now, &mut effects);
            host.node = Node::new();
            host.node.add_replica(FILE, replica.expect("the file opens"), effects, &mut self.outbox);
            self.outbox.disk_ops.drain(..).for_each(|op| host.complete(op));
        }
    }

    fn add_edge(&mut self, timeouts: EdgeTimeouts) {
        let limits = EdgeLimits::for_shard(self.layout.entry_max(), 8);
        let config = EdgeConfig {
            cluster: CLUSTER,
            edge: EdgeId(1),
            shard: SHARD,
            replicas: (0..REPLICAS).map(ReplicaId).collect(),
            tokens: Vec::new(),
            demo: true,
            limits,
            hears_once: true,
        };
        let mut node = Node::new();
        node.set_edge(Edge::with_timeouts(
            config,
            timeouts,
            Pool::lazy(&limits.pool_classes(64)),
            [7; 32],
            self.now(),
        ));
        self.hosts.push(Host { node, disk: Vec::new(), inbox: Vec::new() });
    }

    pub(crate) fn now(&self) -> Now {
        self.outbox.now
    }

    pub(crate) fn edge(&self) -> &Edge {
        self.hosts[EDGE].node.edge().expect("it was added")
    }

    pub(crate) fn replicas(&self) -> impl Iterator<Item = &Replica<Chat>> {
        self.hosts.iter().filter_map(|host| host.node.replica(FILE))
    }

    /// Runs one turn of the edge with events from its clients.
    pub(crate) fn send<'a>(&mut self, events: impl Iterator<Item = EdgeEvent<'a>>) {
        self.turn(EDGE, events.map(NodeEvent::Edge).collect());
    }

    /// Runs turns until `is_done`, and until nothing is in flight.
    pub(crate) fn run_until(&mut self, mut is_done: impl FnMut(&mut Self) -> bool) {
        for _ in 0..STEPS_MAX {
            if self.hosts.iter().all(|host| host.inbox.is_empty()) && is_done(self) {
                return;
            }
            let now = &mut self.outbox.now;
            (now.mono, now.wall.0) = (now.mono.after(STEP), now.wall.0 + STEP.as_nanos() as u64);
            for at in 0..self.hosts.len() {
                let (now, host) = (self.now().mono, &mut self.hosts[at]);
                if !host.inbox.is_empty() || host.node.deadline().is_some_and(|deadline| deadline <= now) {
                    let events = take(&mut host.inbox);
                    self.turn(at, events);
                }
            }
        }
        panic!("the workload is stuck");
    }

    /// Runs until the recorded connections have received `marker` this many `times`, and no error.
    pub(crate) fn run_until_received(&mut self, marker: &str, times: usize) {
        self.run_until(|cluster| {
            let replies = String::from_utf8_lossy(&cluster.received);
            assert!(!replies.contains(r#""error""#), "{replies}");
            replies.matches(marker).count() == times
        });
    }

    fn turn(&mut self, at: usize, mut events: Vec<NodeEvent<'_>>) {
        let mut turn = || self.hosts[at].node.turn(&mut self.outbox, events.drain(..));
        if self.is_counting {
            counted(&mut turn);
        } else {
            turn();
        }
        for op in self.outbox.disk_ops.drain(..) {
            if let DiskOp::Read { offset, into, .. } = &op
                && *offset >= self.layout.grid().offset
            {
                self.grid_bytes_read += into.len();
            }
            self.hosts[at].complete(op);
        }
        for (from, to, frame) in self.outbox.frames.drain(..) {
            self.marker_queries += u64::from(is_marker_query(&frame));
            let (to, event) = match to {
                Address::Replica { replica, .. } => {
                    (usize::from(replica.0), NodeEvent::Replica(FILE, Event::Received { from, frame }))
                }
                _ => (EDGE, NodeEvent::Edge(EdgeEvent::Received { from, frame })),
            };
            self.hosts[to].inbox.push(event);
        }
        for (connection, bytes) in self.outbox.output.drain(..) {
            if self.recorded.contains(&connection) {
                self.received.extend_from_slice(&bytes);
            }
            self.hosts[EDGE]
                .inbox
                .push(NodeEvent::Edge(EdgeEvent::Drained { connection, bytes: bytes.len() }));
        }
    }
}
