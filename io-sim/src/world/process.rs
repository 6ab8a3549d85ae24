//! A simulated event loop: a production [`Node`] with its own pool and, for a replica, its own disk. Without a directory it
//! is a whole process.
//!
//! Invariant: a turn's effects are collected first and then carried out one by one, so a process can crash
//! between any two. The node cannot tell, because it never branches on the result of an effect.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use tigerchat_core::clock::ClockState;
use tigerchat_core::directory::Order;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::io::{
    Clients, Clock, CloseCode, DiskError, DiskOp, EdgeEvent, Event, Fatal, FileId, Io, Network, Storage,
    Token, Transport,
};
use tigerchat_core::node::{Node, NodeEvent};
use tigerchat_core::pool::{Pool, SharedBuffer};
use tigerchat_core::shard::membership::Members;
use tigerchat_core::shard::release::Releases;
use tigerchat_core::store::sealing::Sealing;
use tigerchat_core::types::{Address, ConnectionId, Instant, Now, ReplicaId, ShardId};
use tigerchat_core::wire::frame::{Command, FRAME_HEADER, Frame, FrameHeader};
use zerocopy::IntoBytes;

use crate::disk::Disk;
use crate::nemesis::crash_points::{Point, Zone};
use crate::observe::history::CallId;
use crate::workload::edge_options::call_of;
use crate::world::SHARD;
use crate::world::cipher::StandIn;
use crate::world::clock::Skew;
use crate::world::network::Place;
use crate::world::node_clock::MachineClock;
use crate::world::tuning::IS_IN_TURN;

/// The one data file of a replica's process.
pub const FILE: FileId = FileId(0);

/// Bytes in flight, shared by all copies of a frame.
pub type Bytes = Rc<[u8]>;

/// What a process does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Replica(ReplicaId),
    /// The n-th edge. It gets a new id at each start. With a directory, the main loop of the n-th machine.
    Edge(usize),
}

/// One process, up or down.
#[derive(Debug)]
pub struct Process {
    pub role: Role,
    /// Its address, as long as it is up.
    pub address: Option<Address>,
    pub node: Option<Node>,
    /// Reused across restarts. All its buffers are free while the process is down.
    pub pool: Pool,
    pub disk: Option<Disk>,
    /// The cipher of its disk, if that is encrypted.
    pub sealing: Option<Arc<StandIn>>,
    pub skew: Skew,
    /// The releases that its binary supports.
    pub binary: Releases,
    /// The number of starts, which identifies events meant for an earlier life.
    pub life: u64,
    pub inbox: Vec<Inbound>,
    /// It is paused until this time.
    pub paused_until: Instant,
    pub trap: Option<Trap>,
    /// The crash points of the inputs in its inbox, while targeted faults remain.
    pub handled: Vec<Point>,
    /// The number of frames dropped for lack of a buffer.
    pub starved: u64,
    /// The senders of corrupt frames. Their connections are reset.
    pub refused: Vec<Place>,
    /// For an edge, where it sent its last follow request.
    pub(crate) follows: Option<Place>,
    /// The first place of its process, and for that place, the others.
    pub(crate) host: Place,
    pub(crate) guests: Vec<Place>,
    /// For a replica, its shard, and the members with which its file is formatted.
    pub(crate) shard: ShardId,
    pub(crate) first_members: Members,
    /// On a node with an agent, the clock that its loops share.
    pub(crate) clock: Option<Rc<RefCell<MachineClock>>>,
    /// Its replica has failed in this turn, and its process continues without it.
    pub(crate) failure: Option<Fatal>,
    acts: Vec<Act>,
    /// The code of each [`Act::Close`] of its last turn.
    close_codes: Vec<(ConnectionId, CloseCode)>,
    /// The calls among the inputs of its last turn.
    pub(crate) calls_read: Vec<(ConnectionId, CallId)>,
}

/// Where a process is going to crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trap {
    pub at: TrapAt,
    pub power: bool,
}

/// A point between two effects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrapAt {
    /// After this many effects.
    Effects(u32),
    /// Right after sending this many frames of this command.
    Sent(Command, u32),
    /// After submitting this many writes, before they are flushed.
    Written(u32),
}

/// An input for a process's next turn.
#[derive(Debug)]
pub enum Inbound {
    Frame { from: Place, bytes: Bytes },
    Stored { token: Token, result: Result<Option<SharedBuffer>, DiskError> },
    Reset(Address),
    Opened { connection: ConnectionId, transport: Transport },
    Said { connection: ConnectionId, bytes: Vec<u8> },
    Drained { connection: ConnectionId, bytes: usize },
    Closed { connection: ConnectionId },
}

/// An effect that a node requested.
#[derive(Debug)]
pub enum Act {
    Send { to: Address, command: Command, bytes: Bytes },
    Submit(DiskOp),
    Flush,
    Client { to: ConnectionId, bytes: Vec<u8> },
    Close { to: ConnectionId },
    Stop(Fatal),
}

impl Act {
    pub(crate) fn send(to: Address, frame: &Frame) -> Self {
        let bytes = match frame.body() {
            [] => frame.header.as_bytes().into(),
            body => [frame.header.as_bytes(), body].concat().into(),
        };
        Self::Send { to, command: frame.header.command(), bytes }
    }
}

impl Process {
    #[must_use]
    pub fn new(role: Role, pool: Pool, disk: Option<Disk>, skew: Skew) -> Self {
        Self {
            role,
            address: None,
            node: None,
            pool,
            disk,
            sealing: None,
            skew,
            binary: Releases::OURS,
            life: 0,
            inbox: Vec::new(),
            paused_until: Instant(0),
            trap: None,
            handled: Vec::new(),
            starved: 0,
            refused: Vec::new(),
            follows: None,
            host: 0,
            guests: Vec::new(),
            shard: SHARD,
            first_members: Members::unknown(),
            clock: None,
            failure: None,
            acts: Vec::new(),
            close_codes: Vec::new(),
            calls_read: Vec::new(),
        }
    }

    /// Sets the cipher of its disk.
    #[must_use]
    pub fn sealed(mut self, sealing: Option<Arc<StandIn>>) -> Self {
        self.sealing = sealing;
        self
    }

    /// # Panics
    /// If plaintext would be written to an encrypted disk.
    pub fn must_seal(&self, op: &DiskOp, zone: Option<Zone>) {
        if let (Some(sealing), DiskOp::Write { data, offset, .. }) = (&self.sealing, op)
            && zone != Some(Zone::Superblock)
        {
            assert!(sealing.sealed(data), "{:?} writes unencrypted data at offset {offset}", self.role);
        }
    }

    /// The cipher, as the trait object that core takes.
    #[must_use]
    pub fn sealing(&self) -> Option<&dyn Sealing> {
        self.sealing.as_deref().map(|sealing| sealing as &dyn Sealing)
    }

    #[must_use]
    pub fn is_up(&self) -> bool {
        self.node.is_some()
    }

    /// Its clocks at a virtual time.
    pub(crate) fn time(&self, now: Instant) -> Now {
        self.clock.as_ref().map_or_else(|| self.skew.read(now), |clock| clock.borrow_mut().read(now))
    }

    fn io(&mut self, now: Instant) -> TurnIo {
        let io = TurnIo::new(self.time(now), std::mem::take(&mut self.acts));
        TurnIo { clock: self.clock.as_ref().map(|clock| clock.borrow().node.state()), ..io }
    }

    /// Passes on an agent's order. Returns effects like those of a turn.
    pub(crate) fn obey(&mut self, now: Instant, order: &Order) -> Vec<Act> {
        let mut io = self.io(now);
        self.node.iter_mut().for_each(|node| node.obey(order, &mut io));
        io.acts
    }

    /// Takes some frames out of the inbox, whatever their address.
    pub(crate) fn take_frames(&mut self, is_wanted: impl Fn(&[u8]) -> bool) -> Vec<Frame> {
        let Self { pool, starved, refused, inbox, .. } = self;
        let (mut gate, mut frames) = (Gate { address: None, pool, starved, refused }, Vec::new());
        inbox.retain(|inbound| match inbound {
            Inbound::Frame { from, bytes } if is_wanted(bytes) => {
                frames.extend(gate.admit(*from, bytes));
                false
            }
            _ => true,
        });
        frames
    }

    /// Runs one turn over the inbox. The caller carries out the effects and returns the list with
    /// [`Process::recycle`].
    pub fn turn(&mut self, now: Instant) -> Vec<Act> {
        let mut io = self.io(now);
        let Some(node) = &mut self.node else { return Vec::new() };
        let mut inbox = std::mem::take(&mut self.inbox);
        self.calls_read.clear();
        self.calls_read.extend(inbox.iter().filter_map(|inbound| match inbound {
            Inbound::Said { connection, bytes } => Some((*connection, call_of(bytes)?)),
            _ => None,
        }));
        let mut gate = Gate {
            address: self.address,
            pool: &self.pool,
            starved: &mut self.starved,
            refused: &mut self.refused,
        };
        let is_edge = matches!(self.role, Role::Edge(_));
        let events = inbox.iter_mut().filter_map(|inbound| event_of(inbound, is_edge, &mut gate));
        IS_IN_TURN.set(true);
        node.turn(&mut io, events);
        IS_IN_TURN.set(false);
        inbox.clear();
        self.inbox = inbox;
        self.close_codes = io.close_codes;
        io.acts
    }

    /// The code with which its last turn closed a connection.
    pub(crate) fn close_code(&self, connection: ConnectionId) -> Option<CloseCode> {
        self.close_codes.iter().find(|(closed, _)| *closed == connection).map(|(_, code)| *code)
    }

    /// Asks the replica to transfer leadership. Returns its answer, and effects like those of a turn.
    pub fn hand_over(
        &mut self,
        now: Instant,
        target: Option<ReplicaId>,
    ) -> (Result<(), ErrorCode>, Vec<Act>) {
        let mut io = self.io(now);
        let node = self.node.as_mut().ok_or(ErrorCode::NoLeader);
        let result = node.and_then(|node| node.hand_over(FILE, target, &mut io));
        (result, io.acts)
    }

    /// Takes back the list that [`Process::turn`] handed out.
    pub fn recycle(&mut self, mut acts: Vec<Act>) {
        acts.clear();
        self.acts = acts;
    }

    /// The node's next deadline, in virtual time.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.node.as_ref()?.deadline().map(|at| self.skew.world(at))
    }

    /// Kills the process. Returns an error message if it leaked buffers.
    pub fn end(&mut self, power: bool) -> Option<String> {
        self.node = None;
        self.address = None;
        self.inbox.clear();
        self.acts.clear();
        self.handled.clear();
        (self.trap, self.failure) = (None, None);
        self.paused_until = Instant(0);
        if let Some(disk) = &mut self.disk {
            if power { disk.power_lost() } else { disk.process_ended() }
        }
        let leaked = !self.pool.is_full();
        leaked.then(|| {
            format!("{:?} ended without returning all buffers to its pool: {:?}", self.role, self.pool)
        })
    }
}

/// Converts an input to an event, borrowing or taking its contents.
fn event_of<'a>(inbound: &'a mut Inbound, is_edge: bool, gate: &mut Gate<'_>) -> Option<NodeEvent<'a>> {
    let event = match inbound {
        Inbound::Frame { from, bytes } => {
            let frame = gate.admit(*from, bytes)?;
            let from = frame.header.from()?;
            if is_edge {
                NodeEvent::Edge(EdgeEvent::Received { from, frame })
            } else {
                NodeEvent::Replica(FILE, Event::Received { from, frame })
            }
        }
        Inbound::Stored { token, result } => {
            let result = std::mem::replace(result, Ok(None));
            NodeEvent::Replica(FILE, Event::Stored { token: *token, result })
        }
        Inbound::Reset(peer) if is_edge => NodeEvent::Edge(EdgeEvent::PeerReset(*peer)),
        Inbound::Reset(peer) => NodeEvent::Replica(FILE, Event::PeerReset(*peer)),
        Inbound::Opened { connection, transport } => {
            let (connection, transport) = (*connection, *transport);
            NodeEvent::Edge(EdgeEvent::Opened { connection, transport, token: None })
        }
        Inbound::Said { connection, bytes } => {
            NodeEvent::Edge(EdgeEvent::Frame { connection: *connection, bytes })
        }
        Inbound::Drained { connection, bytes } => {
            NodeEvent::Edge(EdgeEvent::Drained { connection: *connection, bytes: *bytes })
        }
        Inbound::Closed { connection } => NodeEvent::Edge(EdgeEvent::Closed { connection: *connection }),
    };
    Some(event)
}

/// The entry point for frames: it applies the production checks and copies payloads into the process's pool.
struct Gate<'a> {
    address: Option<Address>,
    pool: &'a Pool,
    starved: &'a mut u64,
    refused: &'a mut Vec<Place>,
}

impl Gate<'_> {
    fn admit(&mut self, from: Place, bytes: &[u8]) -> Option<Frame> {
        let Some((header, payload)) = checked(bytes) else {
            self.refused.push(from);
            return None;
        };
        if self.address.is_some() && header.to() != self.address {
            return None;
        }
        let payload = if payload.is_empty() {
            None
        } else {
            let Some(mut draft) = self.pool.draft(payload.len()) else {
                *self.starved += 1;
                return None;
            };
            draft.extend(payload).ok()?;
            Some(draft.seal())
        };
        let frame = Frame::join(header, payload).ok();
        if frame.is_none() {
            self.refused.push(from);
        }
        frame
    }
}

pub(crate) fn checked(bytes: &[u8]) -> Option<(FrameHeader, &[u8])> {
    let (header, payload) = bytes.split_first_chunk::<FRAME_HEADER>()?;
    Some((FrameHeader::decode(header, payload.len()).ok()?, payload))
}

/// The IO implementation during a turn, which only records effects.
#[derive(Debug)]
struct TurnIo {
    now: Now,
    clock: Option<ClockState>,
    acts: Vec<Act>,
    close_codes: Vec<(ConnectionId, CloseCode)>,
}

impl TurnIo {
    fn new(now: Now, acts: Vec<Act>) -> Self {
        Self { now, clock: None, acts, close_codes: Vec::new() }
    }
}

impl Clock for TurnIo {
    fn now(&self) -> Now {
        self.now
    }
    fn clock_state(&self) -> Option<ClockState> {
        self.clock
    }
}

impl Network for TurnIo {
    fn send(&mut self, _: Address, to: Address, frame: Frame) {
        self.acts.push(Act::send(to, &frame));
    }
}

impl Storage for TurnIo {
    fn submit(&mut self, _: FileId, op: DiskOp) {
        self.acts.push(Act::Submit(op));
    }
    fn turn_ended(&mut self) {
        self.acts.push(Act::Flush);
    }
}

impl Clients for TurnIo {
    fn send(&mut self, to: ConnectionId, bytes: SharedBuffer) {
        // Consecutive sends are coalesced into one write, as in production.
        match self.acts.last_mut() {
            Some(Act::Client { to: last, bytes: before }) if *last == to => before.extend_from_slice(&bytes),
            _ => self.acts.push(Act::Client { to, bytes: bytes.to_vec() }),
        }
    }
    fn close(&mut self, to: ConnectionId, code: CloseCode) {
        self.close_codes.push((to, code));
        self.acts.push(Act::Close { to });
    }
}

impl Io for TurnIo {
    fn clients(&mut self) -> &mut dyn Clients {
        self
    }
    fn stop(&mut self, _: FileId, why: Fatal) {
        self.acts.push(Act::Stop(why));
    }
}

/// Adds a replica to a new node. Returns the effects of opening it, like those of a turn.
pub fn add_replica(
    node: &mut Node,
    replica: tigerchat_core::vsr::replica::Replica<tigerchat_core::chat::Chat>,
    effects: tigerchat_core::io::Effects,
    now: Now,
) -> Vec<Act> {
    let mut io = TurnIo::new(now, Vec::new());
    node.add_replica(FILE, replica, effects, &mut io);
    io.acts
}
