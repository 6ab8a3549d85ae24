//! A benchmark of idle connections on the edge alone, without sockets: heap per connection, and CPU per second.
//!
//! Each connection is a WebSocket client with its own user, subscribed to a room of ten, that answers
//! heartbeats. A chat state machine stands in for the shard. Time is simulated, and only the edge's turns count.
//!
//! `cargo run --release -p tigerchat-core --example connections -- [CONNECTIONS]...`

use std::alloc::{GlobalAlloc, Layout as Allocation, System};
use std::sync::atomic::{AtomicBool, AtomicIsize, Ordering::Relaxed};
use std::time::Duration;

use tigerchat_core::chat::{Chat, Limits};
use tigerchat_core::edge::{Edge, EdgeConfig, EdgeLimits};
use tigerchat_core::io::{EdgeEffect, EdgeEvent, Transport};
use tigerchat_core::machine::{At, Machine};
use tigerchat_core::pool::{Class, Pool};
use tigerchat_core::store::history::reader::NoBlocks;
use tigerchat_core::store::layout::Layout;
use tigerchat_core::types::{
    Address, ClusterId, ConnectionId, EdgeId, Instant, Now, ReplicaId, ShardId, UnixNanos,
};
use tigerchat_core::wire::entry::{RequestHeader, RequestKind};
use tigerchat_core::wire::flags::{committed::RESET, pong_client::NORMAL};
use tigerchat_core::wire::frame::{Command, Frame, FrameHeader};
use zerocopy::FromBytes;

const CLUSTER: ClusterId = ClusterId(1);
const SHARD: ShardId = ShardId(1);
const EDGE: EdgeId = EdgeId(1);
const REPLICA: Address = Address::Replica { shard: SHARD, replica: ReplicaId(0) };
const ENTRY_MAX: usize = 256 * 1024;
const ROOM_SIZE: u64 = 10;
/// Connections that open in one turn.
const BATCH: u64 = 500;
const PING: Duration = Duration::from_secs(25);

/// Counts the bytes that are allocated and freed while `IN_EDGE` is set.
struct Counting;

static IN_EDGE: AtomicBool = AtomicBool::new(false);
static HEAP: AtomicIsize = AtomicIsize::new(0);

// SAFETY: every call is passed to the system's allocator unchanged.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Allocation) -> *mut u8 {
        if IN_EDGE.load(Relaxed) {
            HEAP.fetch_add(layout.size().cast_signed(), Relaxed);
        }
        // SAFETY: the caller upholds the allocator's contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Allocation) {
        if IN_EDGE.load(Relaxed) {
            HEAP.fetch_sub(layout.size().cast_signed(), Relaxed);
        }
        // SAFETY: the caller upholds the allocator's contract.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

fn in_edge<T>(work: impl FnOnce() -> T) -> T {
    IN_EDGE.store(true, Relaxed);
    let result = work();
    IN_EDGE.store(false, Relaxed);
    result
}

/// One replica that answers at once.
struct Shard {
    chat: Chat,
    pool: Pool,
    op: u64,
    follower: u128,
}

impl Shard {
    fn new(connections: u32) -> Self {
        let layout = Layout {
            wal_slots: 1024,
            slot_sectors: 64,
            block_sectors: 16,
            blocks_max: 1 << 20,
            grid_step: 1024,
        };
        let limits =
            Limits { present: connections, rooms: connections / ROOM_SIZE as u32 + 1, ..Limits::default() };
        let pool = Pool::lazy(&[Class { size: 512, count: 4096 }, Class { size: ENTRY_MAX, count: 256 }]);
        Self { chat: Chat::with_seed(limits, &layout, 7), pool, op: 0, follower: 0 }
    }

    fn frame(
        &self,
        command: Command,
        payload: &[u8],
        set: impl FnOnce(&mut FrameHeader),
    ) -> EdgeEvent<'static> {
        let mut header = FrameHeader::new(command, CLUSTER, SHARD);
        (header.op, header.commit) = (self.op.into(), self.op.into());
        set(&mut header);
        let mut draft = self.pool.draft(payload.len()).expect("a buffer");
        draft.extend(payload).expect("measured");
        let mut frame = Frame { header, payload: (!payload.is_empty()).then(|| draft.seal()) };
        frame.seal(REPLICA, Address::Edge(EDGE), 1, 1);
        EdgeEvent::Received { from: REPLICA, frame }
    }

    fn receive(&mut self, frame: &Frame, now: Now, events: &mut Vec<EdgeEvent<'_>>) {
        let asked = &frame.header;
        match asked.command() {
            Command::Request => self.execute(frame.body(), now, events),
            Command::Query => {
                let mut answer = Vec::new();
                self.chat.query(frame.body(), &mut NoBlocks, &mut answer).expect("all data is in memory");
                events.push(self.frame(Command::Answer, &answer, |header| header.set_answer_to(asked)));
            }
            Command::Follow => {
                self.follower = asked.follow_id();
                events.push(self.frame(Command::Committed, &[], |header| {
                    header.set_follow_id(self.follower);
                    header.flags = RESET.into();
                }));
            }
            Command::PingClient => events.push(self.frame(Command::PongClient, &[], |header| {
                header.set_primary(ReplicaId(0));
                header.set_ping_time(now.mono);
                header.flags = NORMAL.into();
            })),
            _ => {}
        }
    }

    fn execute(&mut self, body: &[u8], now: Now, events: &mut Vec<EdgeEvent<'_>>) {
        let (request, commands) = RequestHeader::read_from_prefix(body).expect("a request has a header");
        self.op += 1;
        let (mut outcomes, mut feed, mut session) = (Vec::new(), Vec::new(), self.op);
        if request.kind.get() == RequestKind::Commands as u32 {
            session = request.session.get();
            let at = At { op: self.op, index: 0, time: now.wall.0 };
            self.chat.apply(at, session, commands, &mut outcomes, &mut feed);
        }
        events.push(self.frame(Command::Reply, &outcomes, |header| {
            header.set_request_number(request.number.get());
            header.set_request_digest(request.digest.get());
            header.set_session(session);
        }));
        events.push(self.frame(Command::Committed, &feed, |header| {
            header.set_follow_id(self.follower);
            header.set_first_op(self.op);
        }));
    }
}

struct Bench {
    edge: Edge,
    shard: Shard,
    now: Now,
    /// Time spent in the edge, and its longest turn.
    busy: Duration,
    longest: Duration,
    heartbeats: u64,
}

impl Bench {
    fn new(connections: u32) -> Self {
        let limits = EdgeLimits { connections, ping: PING, ..EdgeLimits::for_shard(ENTRY_MAX, 8) };
        let (replicas, tokens) = (vec![ReplicaId(0)], Vec::new());
        let config = EdgeConfig {
            cluster: CLUSTER,
            edge: EDGE,
            shard: SHARD,
            replicas,
            tokens,
            demo: true,
            limits,
            hears_once: false,
        };
        let now = Now { mono: Instant(1), wall: UnixNanos(1_700_000_000_000_000_000) };
        let edge = in_edge(|| Edge::new(config, Pool::lazy(&limits.pool_classes(64)), [7; 32], now));
        let (busy, longest) = Default::default();
        Self { edge, shard: Shard::new(connections), now, busy, longest, heartbeats: 0 }
    }

    /// Runs turns until these events have no more consequences.
    fn run(&mut self, mut events: Vec<EdgeEvent<'_>>) {
        while !events.is_empty() {
            // Allocated outside the edge, as the event loop's list would be.
            let mut effects = Vec::with_capacity(64 * BATCH as usize);
            let began = std::time::Instant::now();
            in_edge(|| {
                events.drain(..).for_each(|event| self.edge.on_event(self.now, event, &mut effects));
                self.edge.turn_ended(self.now, &mut effects);
            });
            (self.busy, self.longest) = (self.busy + began.elapsed(), self.longest.max(began.elapsed()));
            for effect in effects {
                match effect {
                    EdgeEffect::Send { frame, .. } => self.shard.receive(&frame, self.now, &mut events),
                    EdgeEffect::Client { to: connection, bytes } => {
                        events.push(EdgeEvent::Drained { connection, bytes: bytes.len() });
                        if bytes.ends_with(b"\x89\x00") {
                            self.heartbeats += 1;
                            events.push(EdgeEvent::Frame { connection, bytes: b"{}" });
                        }
                    }
                    EdgeEffect::Close { to, why } => panic!("{to:?} was closed with {why:?}"),
                }
            }
        }
    }

    fn pass(&mut self, time: Duration) {
        let end = self.now.mono.after(time);
        while let Some((at, _)) = self.edge.deadline().filter(|(at, _)| *at <= end) {
            self.now.mono = self.now.mono.max(at);
            self.run(vec![EdgeEvent::Elapsed]);
        }
        self.now.mono = end;
    }

    /// Opens the connections evenly over one ping interval.
    fn connect(&mut self, connections: u64) {
        for first in (0..connections).step_by(BATCH as usize) {
            let frames = |id| {
                let room = id / ROOM_SIZE;
                let frames = [
                    format!(r#"{{"id":1,"connect":{{"token":"demo:user-{id}"}}}}"#),
                    format!(r#"{{"id":2,"room_open":{{"room":"room-{room}"}}}}"#),
                    format!(r#"{{"id":3,"subscribe":{{"room":"room-{room}"}}}}"#),
                ];
                (ConnectionId(id), frames)
            };
            let clients: Vec<_> = (first..connections.min(first + BATCH)).map(frames).collect();
            let opened =
                |connection| EdgeEvent::Opened { connection, transport: Transport::WebSocket, token: None };
            self.run(clients.iter().map(|(connection, _)| opened(*connection)).collect());
            for step in 0..3 {
                let frames =
                    clients.iter().map(|(connection, frames)| (*connection, frames[step].as_bytes()));
                self.run(frames.map(|(connection, bytes)| EdgeEvent::Frame { connection, bytes }).collect());
            }
            self.pass(PING.mul_f64(BATCH as f64 / connections as f64));
        }
    }
}

fn main() {
    let sizes: Vec<u32> = std::env::args().skip(1).map(|size| size.parse().expect("a number")).collect();
    println!(
        "connections | heap, bytes each | connect, µs each | idle CPU, ms/s | idle CPU, ns/s each | longest idle turn, ms"
    );
    for connections in if sizes.is_empty() { vec![5_000, 50_000, 500_000] } else { sizes } {
        HEAP.store(0, Relaxed);
        let (mut bench, count) = (Bench::new(connections), f64::from(connections));
        bench.pass(Duration::from_secs(1));
        bench.connect(connections.into());
        assert_eq!(bench.edge.stats().subscriptions, u64::from(connections));
        let connect = bench.busy.as_secs_f64() * 1e6 / count;
        (bench.busy, bench.longest, bench.heartbeats) = Default::default();
        let idle = 4 * PING;
        bench.pass(idle);
        assert!(bench.heartbeats >= 3 * u64::from(connections), "{} heartbeats", bench.heartbeats);
        let (heap, cpu) = (HEAP.load(Relaxed) as f64 / count, bench.busy.div_duration_f64(idle));
        let (total, each, longest) = (cpu * 1e3, cpu * 1e9 / count, bench.longest.as_secs_f64() * 1e3);
        println!(
            "{connections:>11} | {heap:>16.0} | {connect:>16.1} | {total:>14.3} | {each:>19.1} | {longest:>21.2}"
        );
    }
}
