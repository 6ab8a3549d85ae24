//! One machine: its files, its process with a node and an agent, and that process's turn.
//!
//! Invariant: only the data files, the cached directory and the clock's anchor survive the end of a process.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tigerchat_core::clock::ClockState;
use tigerchat_core::directory::agent::Agent;
use tigerchat_core::directory::{Directory, DirectoryLog};
use tigerchat_core::edge::Edge;
use tigerchat_core::io::{
    Clients, Clock, CloseCode, DiskError, DiskOp, EdgeEvent, Event as ReplicaEvent, Fatal, FileId, Io,
    Network, Storage, Token, Transport,
};
use tigerchat_core::node::{Node, NodeEvent};
use tigerchat_core::pool::{Class, Pool, SharedBuffer};
use tigerchat_core::shard::map::NODES;
use tigerchat_core::shard::membership::Members;
use tigerchat_core::types::{Address, ConnectionId, EdgeId, Instant, Now, ReplicaId, ShardId};
use tigerchat_core::wire::frame::Frame;

use super::clients::ToClient;
use super::clocks::MachineClock;
use super::record::Record;
use super::setup::{REPLICAS, edge_config};
use super::{Cluster, Event};
use crate::disk::Disk;
use crate::world::network::Place;
use crate::world::process::{Bytes, checked};
use crate::world::random::Random;

/// Names a replica and its data file.
pub(super) type Key = (ShardId, ReplicaId);

/// The longest time from an input to its turn.
const TURN: Duration = Duration::from_micros(300);

pub(super) struct Machine {
    pub(super) clock: MachineClock,
    pub(super) files: BTreeMap<Key, Disk>,
    pub(super) cached: Vec<u8>,
    /// The position of the directory that is recorded beside its configuration.
    pub(super) reached: (u64, u64),
    pub(super) process: Option<Process>,
    /// The number of starts.
    pub(super) life: u64,
    /// It is meant to run: it has been installed, and has neither died nor been switched off.
    pub(super) is_installed: bool,
    pub(super) is_dead: bool,
}

pub(super) struct Process {
    pub(super) node: Node,
    pub(super) agent: Agent,
    /// The version of the directory by which it routes frames.
    pub(super) routes: Arc<Directory>,
    pub(super) replicas: Vec<HostedReplica>,
    pub(super) connections: BTreeSet<ConnectionId>,
    pub(super) inbox: Vec<Input>,
    pub(super) paused_until: Instant,
    /// It crashes after this many of its agent's outputs that touch files.
    pub(super) trap: Option<u32>,
    /// The buffers of the edge and the agent.
    pool: Pool,
}

/// A replica that is running.
pub(super) struct HostedReplica {
    pub(super) file: FileId,
    pub(super) key: Key,
    pub(super) pool: Pool,
}

#[derive(Debug)]
pub(super) enum Input {
    Frame(Bytes),
    Stored { file: FileId, token: Token, result: Result<Option<SharedBuffer>, DiskError> },
    Reset(Address),
    Opened(ConnectionId),
    Text(ConnectionId, String),
    Drained(ConnectionId, usize),
    Closed(ConnectionId),
}

impl Machine {
    pub(super) fn new(random: &mut Random) -> Self {
        let (clock, files) = (MachineClock::new(random), BTreeMap::new());
        Self {
            clock,
            files,
            cached: Vec::new(),
            reached: (0, 0),
            process: None,
            life: 0,
            is_installed: false,
            is_dead: false,
        }
    }

    pub(super) fn agent(&self) -> Option<&Agent> {
        self.process.as_ref().map(|process| &process.agent)
    }

    pub(super) fn edge_address(&self) -> Option<Address> {
        Some(self.process.as_ref()?.node.edge()?.address())
    }
}

impl Process {
    pub(super) fn key_of(&self, file: FileId) -> Option<Key> {
        self.replicas.iter().find(|hosted| hosted.file == file).map(|hosted| hosted.key)
    }

    /// Passes the inbox to the agent and the node, and runs the node's turn.
    fn turn(&mut self, io: &mut TurnIo) {
        let (mut inbox, mut events) = (std::mem::take(&mut self.inbox), Vec::new());
        for input in &mut inbox {
            let event = match input {
                Input::Frame(bytes) => {
                    events.extend(self.admit(io.now, bytes));
                    continue;
                }
                Input::Stored { file, token, result } => {
                    let (token, result) = (*token, std::mem::replace(result, Ok(None)));
                    events.push(NodeEvent::Replica(*file, ReplicaEvent::Stored { token, result }));
                    continue;
                }
                Input::Reset(peer) => {
                    let is_peer = |hosted: &&HostedReplica| !matches!(*peer, Address::Replica { shard, .. } if shard != hosted.key.0);
                    let reset = |hosted: &HostedReplica| {
                        NodeEvent::Replica(hosted.file, ReplicaEvent::PeerReset(*peer))
                    };
                    events.extend(self.replicas.iter().filter(is_peer).map(reset));
                    EdgeEvent::PeerReset(*peer)
                }
                &mut Input::Opened(connection) => {
                    EdgeEvent::Opened { connection, transport: Transport::WebSocket, token: None }
                }
                Input::Text(connection, text) => {
                    EdgeEvent::Frame { connection: *connection, bytes: text.as_bytes() }
                }
                &mut Input::Drained(connection, bytes) => EdgeEvent::Drained { connection, bytes },
                &mut Input::Closed(connection) => EdgeEvent::Closed { connection },
            };
            events.push(NodeEvent::Edge(event));
        }
        self.node.turn(io, events.into_iter());
    }

    /// Decodes a frame into the pool of its receiver. One for the agent is handled at once.
    fn admit(&mut self, now: Now, bytes: &[u8]) -> Option<NodeEvent<'static>> {
        let (header, body) = checked(bytes).expect("the network does not corrupt frames");
        let (from, to, is_for_agent) = (header.from()?, header.to()?, header.shard.get() == NODES.0);
        let hosted = match to {
            Address::Replica { shard, replica } if !is_for_agent => {
                Some(self.replicas.iter().find(|hosted| hosted.key == (shard, replica))?)
            }
            _ => None,
        };
        let mut payload = None;
        if !body.is_empty() {
            let mut draft = hosted.map_or(&self.pool, |hosted| &hosted.pool).draft(body.len())?;
            draft.extend(body).expect("measured");
            payload = Some(draft.seal());
        }
        let frame = Frame::join(header, payload).expect("the network does not corrupt frames");
        match hosted {
            Some(hosted) => Some(NodeEvent::Replica(hosted.file, ReplicaEvent::Received { from, frame })),
            None if is_for_agent => {
                self.agent.on_frame(now, from, &frame);
                None
            }
            None => Some(NodeEvent::Edge(EdgeEvent::Received { from, frame })),
        }
    }
}

impl Cluster<'_> {
    /// Makes a machine part of the run, and starts it soon.
    pub(super) fn install(&mut self, place: Place) {
        self.machines[place].is_installed = true;
        let delay = self.random.duration(&(Duration::ZERO..=Duration::from_millis(20)));
        self.after(delay, Event::Start(place));
    }

    /// Starts the process of an installed machine, unless it runs.
    pub(super) fn start(&mut self, place: Place) {
        let machine = &mut self.machines[place];
        if !machine.is_installed || machine.process.is_some() {
            return;
        }
        let (now, edge) = (machine.clock.start_process(self.now), EdgeId(self.random.u64() | 1));
        let log = DirectoryLog::decode(&machine.cached).expect("the cached log is replaced atomically");
        let (id, routes) = (self.setup.node_id(place), log.directory().clone());
        let has_first = machine.reached == (0, 0) && (place < REPLICAS || self.setup.joins_first_shard);
        let first = id.filter(|_| has_first).map(|id| ReplicaId(id.0));
        let config = self.setup.agent_config(place, id.map_or(Address::Edge(edge), |id| id.address()), first);
        let pool =
            Pool::lazy(&[(512, 2048), (4096, 512), (16384, 256)].map(|(size, count)| Class { size, count }));
        let mut node = Node::new();
        if self.setup.has_edge(place) {
            let mut edge = Edge::new(edge_config(edge), pool.clone(), self.random.bytes(), now);
            edge.filter_feeds();
            edge.align_ticks();
            node.set_edge(edge);
        }
        let mut agent = Agent::new(config, log, pool.clone(), now);
        agent.set_profile(self.setup.profile(place, self.now));
        machine.life += 1;
        machine.process = Some(Process {
            node,
            agent,
            routes,
            replicas: Vec::new(),
            connections: BTreeSet::new(),
            inbox: Vec::new(),
            paused_until: Instant(0),
            trap: None,
            pool,
        });
        machine.process.iter_mut().for_each(|process| process.agent.set_reached(machine.reached));
        self.record(Record::Note(format!("machine {place} starts")));
        if let Some(id) = first {
            let voters = Members::first(REPLICAS as u8, 2).filter(|members| members.get(id).is_some());
            self.open_replica(place, self.setup.shard_config(id), voters.unwrap_or_else(Members::unknown));
        }
        self.run_agent(place);
        self.plan_turn(place, self.now);
    }

    /// Ends a process. With `power`, its disks lose power and its peers get no connection resets.
    pub(super) fn end_process(&mut self, place: Place, power: bool) {
        let machine = &mut self.machines[place];
        let edge = machine.edge_address();
        let Some(process) = machine.process.take() else { return };
        machine.files.values_mut().for_each(if power { Disk::power_lost } else { Disk::process_ended });
        machine.clock.end_process(power);
        self.queue.forget_turn(place);
        for connection in process.connections {
            self.send_to_client(connection, ToClient::Closed);
        }
        let replicas = process
            .replicas
            .iter()
            .map(|hosted| Address::Replica { shard: hosted.key.0, replica: hosted.key.1 });
        for address in replicas.chain(edge).filter(|_| !power) {
            self.reset_peers(place, address);
        }
    }

    pub(super) fn inform(&mut self, place: Place, input: Input) {
        let Some(process) = &mut self.machines[place].process else { return };
        let is_open = match input {
            Input::Closed(connection) => process.connections.remove(&connection),
            Input::Text(connection, _) | Input::Drained(connection, _) => {
                process.connections.contains(&connection)
            }
            _ => true,
        };
        if is_open {
            process.inbox.push(input);
            let delay = self.random.duration(&(Duration::ZERO..=TURN));
            self.plan_turn(place, self.now.after(delay));
        }
    }

    pub(super) fn plan_turn(&mut self, place: Place, at: Instant) {
        if let Some(process) = &self.machines[place].process {
            self.queue.plan_turn(place, at.max(process.paused_until));
        }
    }

    pub(super) fn turn(&mut self, place: Place) {
        if self.machines[place].process.as_ref().is_none_or(|process| process.paused_until > self.now) {
            return self.plan_turn(place, self.now);
        }
        self.compare_clocks(place);
        self.with_io(place, Process::turn);
        self.observe_replicas(place);
        self.run_agent(place);
        let Machine { process: Some(process), clock, .. } = &self.machines[place] else { return };
        let agent = process.agent.deadline();
        let deadline = clock.skew.world(process.node.deadline().map_or(agent, |node| node.min(agent)));
        // A deadline that stays in the past must not stop virtual time.
        self.plan_turn(place, deadline.max(self.now.after(Duration::from_micros(20))));
    }

    /// Calls into a process, and carries out the effects.
    pub(super) fn with_io(&mut self, place: Place, call: impl FnOnce(&mut Process, &mut TurnIo)) {
        let Machine { process: Some(process), clock, .. } = &mut self.machines[place] else { return };
        let mut io = TurnIo { now: clock.read(self.now), clock: clock.node.state(), acts: Vec::new() };
        call(process, &mut io);
        let mut stops = Vec::new();
        for act in io.acts {
            match act {
                Act::Send(to, frame) => self.send(place, to, &frame),
                Act::Submit(file, op) => self.submit(place, file, op),
                Act::Client(connection, what) => {
                    if let (ToClient::Closed, Some(process)) = (&what, &mut self.machines[place].process) {
                        process.connections.remove(&connection);
                    }
                    self.send_to_client(connection, what);
                }
                Act::Stop(file, why) => stops.push((file, why)),
            }
        }
        stops.into_iter().for_each(|(file, why)| self.on_fatal(place, file, why));
    }
}

enum Act {
    Send(Address, Frame),
    Submit(FileId, DiskOp),
    Client(ConnectionId, ToClient),
    Stop(FileId, Fatal),
}

/// The IO of a process, which only collects effects.
pub(super) struct TurnIo {
    pub(super) now: Now,
    clock: ClockState,
    acts: Vec<Act>,
}

impl Clock for TurnIo {
    fn now(&self) -> Now {
        self.now
    }
    fn clock_state(&self) -> Option<ClockState> {
        Some(self.clock)
    }
}

impl Network for TurnIo {
    fn send(&mut self, _: Address, to: Address, frame: Frame) {
        self.acts.push(Act::Send(to, frame));
    }
}

impl Storage for TurnIo {
    fn submit(&mut self, file: FileId, op: DiskOp) {
        self.acts.push(Act::Submit(file, op));
    }
    /// A simulated flush begins when its writes complete.
    fn turn_ended(&mut self) {}
}

impl Clients for TurnIo {
    fn send(&mut self, to: ConnectionId, bytes: SharedBuffer) {
        match self.acts.last_mut() {
            Some(Act::Client(last, ToClient::Bytes(before))) if *last == to => {
                before.extend_from_slice(&bytes);
            }
            _ => self.acts.push(Act::Client(to, ToClient::Bytes(bytes.to_vec()))),
        }
    }
    fn close(&mut self, to: ConnectionId, _: CloseCode) {
        self.acts.push(Act::Client(to, ToClient::Closed));
    }
}

impl Io for TurnIo {
    fn clients(&mut self) -> &mut dyn Clients {
        self
    }
    fn stop(&mut self, file: FileId, why: Fatal) {
        self.acts.push(Act::Stop(file, why));
    }
}
