//! A single-threaded test cluster: in-memory disks, in-order frame delivery and manually advanced time. It
//! tests one behavior at a time; randomized fault injection is in `io-sim`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tigerchat_core::chat::{Chat, Limits};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::io::*;
use tigerchat_core::machine::Machine as _;
use tigerchat_core::node::{Node, NodeEvent};
use tigerchat_core::shard::membership::{Change, Members};
use tigerchat_core::shard::release::Releases;
use tigerchat_core::store::home::Home;
use tigerchat_core::store::layout::{Layout, SECTOR, SUPERBLOCK_ZONE};
use tigerchat_core::store::sealing::Sealing;
use tigerchat_core::store::superblock::{OpenError, Superblock};
use tigerchat_core::types::*;
use tigerchat_core::vsr::lifecycle::growth::MemoryClaims;
use tigerchat_core::vsr::replica::{
    ProtocolTimeouts, Replica, ReplicaInfo, ShardConfig, StartOptions, Status, Timeouts,
};
use tigerchat_core::wire::chat::{Command as ChatCommand, Key, Outcome, Publish};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::entry::{REQUEST_HEADER, RequestHeader, RequestKind};
use tigerchat_core::wire::frame::{Command, Frame, FrameHeader};
use zerocopy::IntoBytes;

use super::cipher::Key as NodeKey;
pub(crate) use super::node_io::NodeIo;
use super::page_cache::reach;

pub(crate) const CLUSTER: ClusterId = ClusterId(0xC1);
pub(crate) const SHARD: ShardId = ShardId(1);
pub(crate) const EDGE: EdgeId = EdgeId(77);
const FILE: FileId = FileId(0);
/// The time in which the scrubber reads a whole disk.
pub(crate) const SCRUB_CYCLE: Duration = Duration::from_secs(5);

pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Option<Node>>,
    pub(crate) io: Vec<NodeIo>,
    pub(crate) config: ShardConfig,
    pub(crate) wire: VecDeque<(Address, Address, Frame)>,
    pub(crate) now: Now,
    /// Links that are cut, in one direction.
    pub(crate) cut: Vec<(Address, Address)>,
    /// Records undelivered frames if set. Optional because the frames hold buffers.
    pub(crate) missed: Option<Vec<Frame>>,
    /// Commands whose frames every link drops.
    pub(crate) lost: Vec<Command>,
    pub(crate) to_edge: Vec<Frame>,
    /// Nodes whose disks complete no operations.
    pub(crate) stalled: Vec<usize>,
    /// Nodes whose superblock writes are held back.
    pub(crate) superblock_held: Vec<usize>,
    /// Nodes whose log writes are held back.
    pub(crate) log_held: Vec<usize>,
    /// Nodes whose block writes are held back.
    pub(crate) blocks_held: Vec<usize>,
    /// Nodes whose disks are full: the log is preallocated, but blocks get no space.
    pub(crate) full: Vec<usize>,
    /// Full disks also refuse writes to space that is already allocated.
    pub(crate) full_refuses_overwrites: bool,
    /// Wall clock offset per node, in milliseconds.
    pub(crate) clocks: Vec<(usize, i64)>,
    /// The file identity of each node that checks it.
    pub(crate) file_identities: Vec<(usize, Home)>,
    /// How often each initial voter was reformatted. It varies the random seed from one file to the next.
    pub(crate) formats: Vec<u8>,
    /// The releases that each node's binary supports. By default only the first, so that no upgrade takes an op.
    pub(crate) binaries: Vec<Releases>,
    /// The bytes by which the tables of a replica may grow by themselves.
    pub(crate) memory_budget: u64,
    /// Whether replicas ignore replayed frames. Frames that a test builds itself are not tracked.
    pub(crate) rejects_replays: bool,
    /// Takes effect when a node is next started.
    pub(crate) protocol_timeouts: ProtocolTimeouts,
    pub(crate) counter: u64,
    pub(crate) session: u64,
    pub(crate) number: u64,
    /// Called with true before and with false after each turn of a node.
    pub(crate) around_turn: fn(bool),
    /// The constructors of the first replicas' state machines.
    pub(crate) machines: Vec<fn(Limits, &Layout) -> Chat>,
}

/// What a power loss may keep or drop: the sector count of each unflushed and each in-flight write, in order.
pub(crate) struct Undurable {
    pub(crate) written: Vec<usize>,
    pub(crate) in_flight: Vec<usize>,
}

pub(crate) fn replica(at: usize) -> Address {
    Address::Replica { shard: SHARD, replica: ReplicaId(at as u16) }
}

impl Cluster {
    pub(crate) fn new(replicas: u8) -> Self {
        Self::with_slots(replicas, 32)
    }

    pub(crate) fn with_slots(replicas: u8, wal_slots: u32) -> Self {
        Self::of(&Members::first(replicas, replicas / 2 + 1).unwrap(), wal_slots, Limits::tiny())
    }

    /// Three replicas that track at most `present` users.
    pub(crate) fn with_present(present: u32) -> Self {
        Self::with_limits(Limits { present, ..Limits::tiny() })
    }

    /// The same cluster on binaries that upgrade it to the newest release.
    pub(crate) fn upgraded(mut self) -> Self {
        for at in 0..self.nodes.len() {
            self.crash(at);
            self.binaries[at] = Releases::OURS;
            self.start(at);
        }
        self
    }

    pub(crate) fn with_limits(limits: Limits) -> Self {
        Self::of(&Members::first(3, 2).unwrap(), 32, limits)
    }

    /// A cluster with a replication quorum of `copies` and the matching view-change quorum.
    pub(crate) fn with_copies(replicas: u8, copies: u8) -> Self {
        Self::of(&Members::first(replicas, copies).unwrap(), 32, Limits::tiny())
    }

    fn of(members: &Members, wal_slots: u32, limits: Limits) -> Self {
        let replicas = members.quorums().replicas;
        let blocks_max = 1024 * limits.keys.div_ceil(Limits::tiny().keys);
        let config = ShardConfig {
            cluster: CLUSTER,
            shard: SHARD,
            replica: ReplicaId(0),
            pipeline: 4,
            sessions: 4,
            window: 4,
            layout: Layout { wal_slots, slot_sectors: 2, block_sectors: 2, blocks_max, grid_step: 16 },
            limits,
        };
        let now = Now { mono: Instant(1_000_000_000), wall: UnixNanos(1_700_000_000_000_000_000) };
        let io = (0..replicas)
            .map(|at| NodeIo::formatted(&config, ReplicaId(u16::from(at)), members.clone(), now))
            .collect();
        let mut cluster = Self {
            nodes: (0..replicas).map(|_| None).collect(),
            io,
            config,
            wire: VecDeque::new(),
            now,
            cut: Vec::new(),
            missed: None,
            lost: Vec::new(),
            to_edge: Vec::new(),
            stalled: Vec::new(),
            superblock_held: Vec::new(),
            log_held: Vec::new(),
            blocks_held: Vec::new(),
            full: Vec::new(),
            full_refuses_overwrites: false,
            clocks: Vec::new(),
            file_identities: Vec::new(),
            formats: vec![0; usize::from(replicas)],
            memory_budget: 0,
            binaries: vec![Releases { newest: FIRST_RELEASE, ..Releases::OURS }; usize::from(replicas)],
            rejects_replays: false,
            protocol_timeouts: ProtocolTimeouts::default(),
            counter: 0,
            session: 0,
            number: 0,
            around_turn: |_| {},
            machines: vec![Chat::new, Chat::packed],
        };
        for at in 0..usize::from(replicas) {
            cluster.start(at);
        }
        cluster.settle();
        cluster
    }

    /// The same cluster with a primary, a session and a room.
    pub(crate) fn with_room(mut self) -> Self {
        self.pass(Duration::from_millis(50));
        self.register();
        self.open_room();
        self
    }

    /// A shard before bootstrap: freshly formatted files, and no replica has ever started.
    pub(crate) fn before_bootstrap(replicas: u8) -> Self {
        let mut cluster = Self::new(replicas);
        (0..usize::from(replicas)).for_each(|at| cluster.format(at));
        cluster
    }

    /// Stops a node and gives it a freshly formatted file for an initial voter.
    pub(crate) fn format(&mut self, at: usize) {
        let voters = u8::try_from(self.formats.len()).unwrap();
        self.put(at, Members::first(voters, voters / 2 + 1).unwrap());
    }

    /// Like `format`, for a replica that joins an existing shard.
    pub(crate) fn format_to_join(&mut self, at: usize) {
        self.put(at, Members::unknown());
    }

    pub(crate) fn put(&mut self, at: usize, members: Members) {
        self.crash(at);
        let config = ShardConfig { replica: ReplicaId(at as u16), ..self.config.clone() };
        self.io[at] = NodeIo::on(&Superblock::format(config, members), self.now);
        self.formats.get_mut(at).into_iter().for_each(|formats| *formats += 1);
    }

    /// The same cluster with replay protection enabled, as in production.
    pub(crate) fn rejecting_replays(self) -> Self {
        Self { rejects_replays: true, ..self }.reformatted()
    }

    /// The same cluster on new files, so that a changed configuration takes effect.
    pub(crate) fn reformatted(mut self) -> Self {
        for at in 0..self.nodes.len() {
            self.crash(at);
            let members = self.io[at].members();
            self.io[at] = NodeIo::formatted(&self.config, ReplicaId(at as u16), members, self.now);
        }
        (0..self.nodes.len()).for_each(|at| self.start(at));
        self.settle();
        self
    }

    /// The same cluster on new files, each encrypted with its key 1.
    pub(crate) fn sealed(mut self) -> Self {
        for at in 0..self.nodes.len() {
            self.crash(at);
            let config = ShardConfig { replica: ReplicaId(at as u16), ..self.config.clone() };
            let envelope = Some(NodeKey::new(1).envelope());
            let superblock = Superblock { envelope, ..Superblock::born(config, self.io[at].members()) };
            self.io[at] = NodeIo::on(&superblock, self.now);
        }
        (0..self.nodes.len()).for_each(|at| self.start(at));
        self.settle();
        self
    }

    pub(crate) fn start(&mut self, at: usize) {
        self.try_start(at).unwrap();
    }

    pub(crate) fn try_start(&mut self, at: usize) -> Result<(), OpenError> {
        let now = self.time_of(at);
        let io = &mut self.io[at];
        io.now = now;
        let mut effects = Vec::new();
        let zone = io.disk[..SUPERBLOCK_ZONE].to_vec();
        // All replicas must reach the same state, however they keep it in memory.
        let new_machine = self.machines.get(at).copied().unwrap_or(Chat::new);
        let machine = new_machine(self.config.limits, &self.config.layout);
        let timeouts = Timeouts { scrub_cycle: SCRUB_CYCLE, ..Timeouts::default() };
        let mut seed = [at as u8 + 1 + 16 * self.formats.get(at).unwrap_or(&0); 32];
        if at >= self.formats.len() {
            // Each joining disk must generate a distinct id.
            seed[..8].copy_from_slice(&now.mono.0.to_le_bytes());
        }
        let home = self.file_identities.iter().find(|(of, _)| *of == at).map(|(_, home)| *home);
        let envelope = Superblock::open(&zone)?.envelope;
        let sealing = envelope.map(|envelope| Arc::new(NodeKey::of(&envelope)) as Arc<dyn Sealing>);
        let (binary, hears_once) = (self.binaries[at], self.rejects_replays);
        let file_size = io.written;
        let start = StartOptions {
            timeouts,
            binary,
            sealing,
            home,
            hears_once,
            file_size,
            ..StartOptions::with_seed(seed)
        };
        let pool = io.pool.clone();
        let mut replica =
            Replica::open_with(&zone, machine, pool, start, self.protocol_timeouts, now, &mut effects)?;
        replica.grow_within(self.memory_budget, MemoryClaims::default(), 0);
        let mut node = Node::new();
        node.add_replica(FILE, replica, effects, io);
        self.nodes[at] = Some(node);
        self.io[at].stopped = None;
        Ok(())
    }

    /// Starts a replica with the next id, on a file formatted for joining.
    pub(crate) fn join(&mut self) -> ReplicaId {
        let (at, id) = (self.nodes.len(), ReplicaId(self.nodes.len() as u16));
        self.io.push(NodeIo::formatted(&self.config, id, Members::unknown(), self.now));
        self.nodes.push(None);
        self.binaries.push(self.binaries[0]);
        self.start(at);
        self.settle();
        id
    }

    /// Requests a membership change once. Returns its error, if any.
    pub(crate) fn change_once(&mut self, change: &Change) -> Option<ErrorCode> {
        self.reconfigure(&change.encode())
    }

    /// Sends the primary a `reconfigure` frame with this payload. Returns its error, if any.
    pub(crate) fn reconfigure(&mut self, bytes: &[u8]) -> Option<ErrorCode> {
        self.to_edge.clear();
        if !self.post_reconfigure(bytes) {
            return Some(ErrorCode::NoLeader);
        }
        self.settle();
        let answer = self.to_edge.iter().find(|frame| frame.header.command() == Command::Members)?;
        ErrorCode::from_code(u32::try_from(answer.header.a.get()).unwrap())
    }

    /// Queues the membership change request for the primary. Returns false if there is none.
    pub(crate) fn post_change(&mut self, change: &Change) -> bool {
        self.post_reconfigure(&change.encode())
    }

    fn post_reconfigure(&mut self, bytes: &[u8]) -> bool {
        let Some(primary) = self.primary() else { return false };
        let mut frame =
            Frame { header: FrameHeader::new(Command::Reconfigure, CLUSTER, SHARD), payload: None };
        let mut draft = self.io[primary].pool.draft(bytes.len()).expect("pool");
        draft.extend(bytes).unwrap();
        frame.payload = Some(draft.seal());
        frame.header.op = u64::from(self.replica(primary).members().number).into();
        self.counter += 1;
        frame.seal(Address::Edge(EDGE), replica(primary), 1, self.counter);
        self.wire.push_back((Address::Edge(EDGE), replica(primary), frame));
        true
    }

    /// Requests a leader transfer to `target`. Returns its error, if any.
    pub(crate) fn transfer_leader(&mut self, target: usize) -> Option<ErrorCode> {
        let Some(primary) = self.primary() else { return Some(ErrorCode::NoLeader) };
        let mut frame = Frame { header: FrameHeader::new(Command::HandOver, CLUSTER, SHARD), payload: None };
        frame.header.a = (target as u64 + 1).into();
        self.counter += 1;
        frame.seal(Address::Edge(EDGE), replica(primary), 1, self.counter);
        self.to_edge.clear();
        self.wire.push_back((Address::Edge(EDGE), replica(primary), frame));
        let (from, to, frame) = self.wire.pop_back().expect("just put there");
        self.deliver(from, to, frame);
        let frames = self.collect();
        let answer = frames.iter().rfind(|(_, to, frame)| {
            frame.header.command() == Command::HandOver && *to == Address::Edge(EDGE)
        });
        let error = answer.map(|(_, _, frame)| frame.header.a.get()).expect("answered at once");
        self.wire.extend(frames);
        ErrorCode::from_code(u32::try_from(error).unwrap())
    }

    /// Requests a membership change, retrying while the error is temporary.
    pub(crate) fn change(&mut self, change: &Change) -> Option<ErrorCode> {
        let mut error = None;
        for _ in 0..40 {
            error = self.change_once(change);
            if error.is_none_or(|error| !error.entry().temporary) {
                break;
            }
            self.pass(Duration::from_millis(50));
        }
        self.pass(Duration::from_millis(100));
        error
    }

    /// Restarts a node on an older image of its disk.
    pub(crate) fn roll_back(&mut self, at: usize, older: Vec<u8>) {
        self.crash(at);
        self.io[at].disk = older;
        self.start(at);
    }

    /// Kills the process and drops its in-flight disk operations. Completed writes survive, flushed or not.
    pub(crate) fn crash(&mut self, at: usize) {
        self.nodes[at] = None;
        self.io[at].submitted.clear();
        self.io[at].sent.clear();
    }

    /// Cuts the power. Of unflushed and in-flight writes, the disk keeps the sectors for which `keeps(write,
    /// sector)` is true. Both indexes start at 0.
    pub(crate) fn lose_power(&mut self, at: usize, keeps: impl Fn(usize, usize) -> bool) {
        let NodeIo { disk, cache, submitted, .. } = &mut self.io[at];
        for op in submitted.drain(..) {
            if let DiskOp::Write { offset, data, .. } = op {
                cache.write(disk, usize::try_from(offset).unwrap(), &data, false);
            }
        }
        cache.cut(disk, keeps);
        self.crash(at);
    }

    pub(crate) fn undurable(&self, at: usize) -> Undurable {
        let in_flight = self.io[at].submitted.iter().filter_map(|op| match op {
            DiskOp::Write { data, .. } => Some(data.len() / SECTOR),
            _ => None,
        });
        Undurable { written: self.io[at].cache.unflushed(), in_flight: in_flight.collect() }
    }

    pub(crate) fn view(&self, at: usize) -> ReplicaInfo {
        self.nodes[at].as_ref().unwrap().replica(FILE).unwrap().observe()
    }

    /// The file offset of the root block of the checkpoint in a node's superblock.
    pub(crate) fn root_of(&self, at: usize) -> usize {
        let root = Superblock::open(&self.io[at].disk).unwrap().checkpoint.root;
        usize::try_from(self.config.layout.grid().offset_of(root.address)).unwrap()
    }

    pub(crate) fn replica(&self, at: usize) -> &Replica<Chat> {
        self.nodes[at].as_ref().unwrap().replica(FILE).unwrap()
    }

    pub(crate) fn state(&self, at: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.replica(at).machine().encode(&mut bytes);
        bytes
    }

    /// What a node's clocks show.
    fn time_of(&self, at: usize) -> Now {
        let ahead = self.clocks.iter().find(|(of, _)| *of == at).map_or(0, |(_, ahead)| *ahead);
        let wall = self.now.wall.0.checked_add_signed(ahead * 1_000_000).expect("after 1970");
        Now { wall: UnixNanos(wall), ..self.now }
    }

    pub(crate) fn turn(&mut self, at: usize, event: Option<Event>) {
        (self.io[at].now, self.io[at].left) = (self.time_of(at), None);
        let Some(node) = &mut self.nodes[at] else { return };
        (self.around_turn)(true);
        node.turn(&mut self.io[at], event.into_iter().map(|event| NodeEvent::Replica(FILE, event)));
        (self.around_turn)(false);
        // No input may push a queue over its limit (I21).
        let loads = node.replica(FILE).into_iter().flat_map(Replica::loads);
        loads.for_each(|load| assert!(load.holds <= load.limit, "replica {at}: {load:?}"));
        // A checkpoint could write to the space that is being discarded.
        let discards = self.io[at].submitted.iter().any(|op| matches!(op, DiskOp::Discard { .. }));
        let works = node.replica(FILE).is_some_and(Replica::is_checkpointing);
        assert!(!(discards && works), "replica {at} gives room back while it makes a checkpoint");
    }

    /// Asks the process to shut down gracefully.
    pub(crate) fn shut_down(&mut self, at: usize) {
        self.io[at].now = self.time_of(at);
        if let Some(node) = &mut self.nodes[at] {
            node.give_up_lead(&mut self.io[at]);
        }
    }

    /// Takes what the nodes have sent off the wire, undelivered.
    pub(crate) fn collect(&mut self) -> Vec<(Address, Address, Frame)> {
        for at in 0..self.nodes.len() {
            self.wire.extend(self.io[at].sent.drain(..));
        }
        self.wire.drain(..).collect()
    }

    /// Delivers frames until none are left, without completing disk operations.
    pub(crate) fn settle_frames(&mut self) {
        loop {
            let frames = self.collect();
            if frames.is_empty() {
                return;
            }
            frames.into_iter().for_each(|(from, to, frame)| self.deliver(from, to, frame));
        }
    }

    /// Completes one disk operation of a node; false when there is none.
    pub(crate) fn complete_one(&mut self, at: usize) -> bool {
        if self.io[at].submitted.is_empty() {
            return false;
        }
        let op = self.io[at].submitted.remove(0);
        let event = self.complete(at, op);
        self.turn(at, Some(event));
        true
    }

    /// Delivers a hand-built frame as if it came from a peer.
    pub(crate) fn forge(&mut self, from: usize, to: usize, command: Command, set: impl FnOnce(&mut Frame)) {
        let mut frame = Frame { header: FrameHeader::new(command, CLUSTER, SHARD), payload: None };
        set(&mut frame);
        self.counter += 1;
        frame.seal(replica(from), replica(to), 1, self.counter);
        self.deliver(replica(from), replica(to), frame);
    }

    /// Advances time without delivering frames or completing disk operations.
    pub(crate) fn advance_clock(&mut self, time: Duration) {
        for _ in 0..time.as_millis() {
            self.now.mono.0 += 1_000_000;
            for at in 0..self.nodes.len() {
                self.turn(at, None);
            }
        }
    }

    /// The first disk operation of a node that is not held back.
    fn next_op(&self, at: usize) -> Option<usize> {
        let hot = self.config.layout.hot_size();
        let is_held = |op: &DiskOp| match op {
            DiskOp::Write { offset, .. } if *offset < SUPERBLOCK_ZONE as u64 => {
                self.superblock_held.contains(&at)
            }
            DiskOp::Write { offset, .. } if *offset < hot => self.log_held.contains(&at),
            DiskOp::Write { .. } => self.blocks_held.contains(&at),
            DiskOp::Read { .. } | DiskOp::Sync { .. } | DiskOp::Discard { .. } => false,
        };
        let submitted = self.io[at].submitted.iter();
        submitted.take_while(|_| !self.stalled.contains(&at)).position(|op| !is_held(op))
    }

    /// Delivers frames and completes disk operations until the cluster is idle, without advancing time.
    pub(crate) fn settle(&mut self) {
        for _ in 0..100_000 {
            let mut idle = true;
            for at in 0..self.nodes.len() {
                while let Some(next) = self.next_op(at) {
                    idle = false;
                    let op = self.io[at].submitted.remove(next);
                    let event = self.complete(at, op);
                    self.turn(at, Some(event));
                }
                self.wire.extend(self.io[at].sent.drain(..));
            }
            while let Some((from, to, frame)) = self.wire.pop_front() {
                idle = false;
                self.deliver(from, to, frame);
            }
            if idle {
                return;
            }
        }
        panic!("the cluster never settles");
    }

    pub(crate) fn complete(&mut self, at: usize, op: DiskOp) -> Event {
        if let DiskOp::Write { token, offset, .. } = op
            && self.full.contains(&at)
            && (self.full_refuses_overwrites || offset >= self.config.layout.hot_size())
        {
            return Event::Stored { token, result: Err(DiskError::Full) };
        }
        let NodeIo { disk, cache, written, .. } = &mut self.io[at];
        let (token, read) = match op {
            DiskOp::Read { token, offset, mut into } => {
                let from = usize::try_from(offset).unwrap();
                let len = into.len();
                reach(disk, from + len);
                into.bytes_mut().copy_from_slice(&disk[from..from + len]);
                (token, Some(into.seal()))
            }
            DiskOp::Write { token, offset, data, durable } => {
                *written = (*written).max(offset + data.len() as u64);
                cache.write(disk, usize::try_from(offset).unwrap(), &data, durable);
                (token, None)
            }
            DiskOp::Sync { token } => {
                cache.flush();
                (token, None)
            }
            DiskOp::Discard { token, offset, len } => {
                let zeros = vec![0; usize::try_from(len).unwrap()];
                cache.write(disk, usize::try_from(offset).unwrap(), &zeros, false);
                (token, None)
            }
        };
        Event::Stored { token, result: Ok(read) }
    }

    pub(crate) fn deliver(&mut self, from: Address, to: Address, frame: Frame) {
        if self.cut.contains(&(from, to)) || self.lost.contains(&frame.header.command()) {
            self.missed.iter_mut().for_each(|missed| missed.push(frame.clone()));
            return;
        }
        match to {
            Address::Edge(_) => self.to_edge.push(frame),
            Address::Replica { replica, .. } => {
                let at = usize::from(replica.0);
                if at >= self.nodes.len() {
                    return;
                }
                let header =
                    FrameHeader::decode(frame.header.as_bytes().try_into().unwrap(), 1 << 20).unwrap();
                let payload = frame.payload.map(|payload| {
                    let mut draft = self.io[at].pool.draft(payload.len()).expect("pool");
                    draft.extend(&payload).unwrap();
                    draft.seal()
                });
                let frame = Frame::join(header, payload).unwrap();
                self.turn(at, Some(Event::Received { from, frame }));
            }
        }
    }

    /// Lets time pass, a millisecond at a time.
    pub(crate) fn pass(&mut self, time: Duration) {
        for _ in 0..time.as_millis() {
            self.now.mono.0 += 1_000_000;
            self.now.wall.0 += 1_000_000;
            for at in 0..self.nodes.len() {
                self.turn(at, None);
            }
            self.settle();
        }
    }

    pub(crate) fn primary(&self) -> Option<usize> {
        let live = (0..self.nodes.len()).filter(|at| self.nodes[*at].is_some());
        live.filter(|at| self.view(*at).is_primary).max_by_key(|at| self.view(*at).view)
    }

    pub(crate) fn send_request(&mut self, kind: RequestKind, commands: &[u8]) {
        self.post_request(kind, commands);
        self.settle();
    }

    /// Puts a request on the wire to the primary, if there is one.
    pub(crate) fn post_request(&mut self, kind: RequestKind, commands: &[u8]) {
        let request = RequestHeader {
            client: EDGE.0.into(),
            session: if kind == RequestKind::Register { 0 } else { self.session }.into(),
            number: if kind == RequestKind::Register { 0 } else { self.number }.into(),
            size: u32::try_from(commands.len()).unwrap().into(),
            kind: (kind as u32).into(),
            digest: RequestHeader::digest_of(commands).into(),
        };
        let payload = [request.as_bytes(), commands].concat();
        let Some(primary) = self.primary() else { return };
        let Some(mut draft) = self.io[primary].pool.draft(REQUEST_HEADER + commands.len()) else {
            return;
        };
        draft.extend(&payload).unwrap();
        let mut frame =
            Frame { header: FrameHeader::new(Command::Request, CLUSTER, SHARD), payload: Some(draft.seal()) };
        self.counter += 1;
        frame.seal(Address::Edge(EDGE), replica(primary), 1, self.counter);
        self.wire.push_back((Address::Edge(EDGE), replica(primary), frame));
    }

    /// Renews the session's lease.
    pub(crate) fn ping(&mut self) {
        let Some(primary) = self.primary() else { return };
        let mut frame =
            Frame { header: FrameHeader::new(Command::PingClient, CLUSTER, SHARD), payload: None };
        frame.header.a = self.session.into();
        self.counter += 1;
        frame.seal(Address::Edge(EDGE), replica(primary), 1, self.counter);
        self.wire.push_back((Address::Edge(EDGE), replica(primary), frame));
        self.settle();
    }

    /// Sends a node a query for nonexistent data. Returns whether it answers at once.
    pub(crate) fn is_answered(&mut self, at: usize, flags: u16) -> bool {
        let mut frame = Frame { header: FrameHeader::new(Command::Query, CLUSTER, SHARD), payload: None };
        self.counter += 1;
        frame.header.nonce = u128::from(self.counter).into();
        frame.header.flags = flags.into();
        frame.seal(Address::Edge(EDGE), replica(at), 1, self.counter);
        self.to_edge.clear();
        self.deliver(Address::Edge(EDGE), replica(at), frame);
        self.settle();
        let nonce = u128::from(self.counter);
        let answers =
            |frame: &Frame| frame.header.command() == Command::Answer && frame.header.nonce == nonce;
        self.to_edge.iter().any(answers)
    }

    pub(crate) fn register(&mut self) {
        self.send_request(RequestKind::Register, &[]);
        let reply = self.to_edge.iter().rev().find(|frame| frame.header.command() == Command::Reply).unwrap();
        let session = reply.header.b.get();
        if session != self.session {
            (self.session, self.number) = (session, 0);
        }
    }

    /// Sends the next request with these commands. Returns `None` if there is no reply.
    pub(crate) fn request(&mut self, commands: &[ChatCommand<'_>]) -> Option<Vec<Outcome>> {
        self.number += 1;
        self.again(commands)
    }

    pub(crate) fn again(&mut self, commands: &[ChatCommand<'_>]) -> Option<Vec<Outcome>> {
        let mut bytes = Vec::new();
        commands.iter().for_each(|command| command.encode(&mut bytes).unwrap());
        self.again_encoded(&bytes)
    }

    pub(crate) fn request_encoded(&mut self, commands: &[u8]) -> Option<Vec<Outcome>> {
        self.number += 1;
        self.again_encoded(commands)
    }

    fn again_encoded(&mut self, commands: &[u8]) -> Option<Vec<Outcome>> {
        self.to_edge.clear();
        self.send_request(RequestKind::Commands, commands);
        let reply = self
            .to_edge
            .iter()
            .find(|frame| frame.header.command() == Command::Reply && frame.header.a.get() == self.number)?;
        let mut reader = Reader::new(reply.body());
        Some(
            std::iter::from_fn(|| (!reader.is_empty()).then(|| Outcome::decode(&mut reader).unwrap()))
                .collect(),
        )
    }

    pub(crate) fn key(&self, number: u64) -> Key {
        let mut random = [0; 10];
        random[..8].copy_from_slice(&number.to_be_bytes());
        Key::new(self.now.wall.0 / 1_000_000, random)
    }

    pub(crate) fn open_room(&mut self) {
        let open = ChatCommand::RoomOpen { tenant: TenantId(1), room: "general", user: "ada" };
        assert_eq!(self.request(&[open]).unwrap()[0].error, None);
    }

    pub(crate) fn publish(&mut self, number: u64) -> Option<Outcome> {
        let body = number.to_string();
        let publish = message_of(self.key(number), &body);
        let outcome = self.request(&[publish])?[0];
        assert_ne!(outcome.error, Some(ErrorCode::StorageFull), "the test's grid is too small for it");
        Some(outcome)
    }

    pub(crate) fn statuses(&self) -> Vec<Status> {
        (0..self.nodes.len()).map(|at| self.view(at).status).collect()
    }
}

pub(crate) fn message_of(key: Key, body: &str) -> ChatCommand<'_> {
    ChatCommand::Publish(Publish {
        tenant: TenantId(1),
        room: "general",
        user: "ada",
        key,
        kind: 1,
        parent: 0,
        expect_seq: None,
        salt: [7; 16],
        content_type: "text/plain",
        body: body.as_bytes(),
    })
}
