//! The simulation run: one event queue, and the processes, links, disks and users that the events affect.
//!
//! Invariant: events are handled in order of (virtual time, sequence number), and nothing happens outside an
//! event. There are no ticks, so idle time costs nothing.

mod agents;
pub(crate) mod caches;
pub mod cipher;
pub mod clock;
pub(crate) mod cluster;
pub mod connections;
pub(crate) mod digest;
pub(crate) mod lifecycle;
pub mod links;
pub mod network;
pub(crate) mod node_clock;
pub(crate) mod pacing;
pub(crate) mod places;
pub mod process;
pub(crate) mod queue;
pub mod random;
pub(crate) mod routing;
pub(crate) mod setup;
pub(crate) mod sockets;
mod tuning;
mod turn;
mod upkeep;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use tigerchat_core::chat::Chat;
use tigerchat_core::io::DiskOp;
use tigerchat_core::shard::map::SYSTEM;
use tigerchat_core::store::layout::{Layout, SECTOR, SUPERBLOCK_ZONE};
use tigerchat_core::types::{Address, ClusterId, EdgeId, Instant, ShardId};
use tigerchat_core::vsr::diagnostics::marks::Marks;
use tigerchat_core::vsr::replica::{Replica, ReplicaInfo, ShardConfig};
use tigerchat_core::wire::entry::Digest;
use tigerchat_core::wire::frame::{Command, FRAME_HEADER};

use crate::Observer;
use crate::disk::{DiskCounts, Done, Step, Ticket};
use crate::drills::Drill;
use crate::faults::Drawn;
use crate::faults::cluster::Setup;
use crate::nemesis::Trouble;
use crate::nemesis::crash_points::{CrashPoints, Point, Struck, Zone};
use crate::nemesis::disk_rollback::Snapshot;
use crate::nemesis::frame_injection::Outsider;
use crate::nemesis::held_frames::HeldFrames;
use crate::nemesis::lost_disks::LostDisks;
use crate::nemesis::scheduler::FaultScheduler;
use crate::nemesis::staged::abandoned_view::AbandonedView;
use crate::nemesis::staged::stale_ack::StaleAck;
use crate::nemesis::staged::stale_primary::StalePrimary;
use crate::nemesis::torn_writes::TornWrites;
use crate::observe::durability::Evidence;
use crate::observe::histories::{Histories, History};
use crate::observe::history::clients::ClientObserver;
use crate::observe::history::{Final, Observation, What};
use crate::observe::observer::{DiskBlocks, EdgeWatch, Watch, final_of};
use crate::observe::situations::Situations;
use crate::observe::trace::{Sight, Tell, Tracer};
use crate::operator::edge_limit::EdgeLimitOperator;
use crate::operator::erase::EraseOperator;
use crate::operator::retention::RetentionOperator;
use crate::operator::upgrade::UpgradeWatch;
use crate::report::Fate;
use crate::run::traffic::Traffic;
use crate::workload::api::attachments;
use crate::workload::relays::{self, region::Region};
use crate::workload::residents;
use crate::workload::users::Users;
use crate::workload::webhooks::{self, Attempt};
use crate::workload::{api, applications, tenants, views};
use crate::world::cipher::Ledger;
use crate::world::clock::wall;
use crate::world::cluster::Cluster;
use crate::world::connections::{Connections, Crossing};
use crate::world::digest::TraceDigest;
use crate::world::links::{Links, SignedFrame};
use crate::world::network::{Arriving, Network, Place};
use crate::world::places::Group;
use crate::world::process::{Bytes, Inbound, Process, Role};
use crate::world::queue::{Queue, Scheduled};
use crate::world::random::Random;
use crate::world::setup::shard_config;

/// The id of the simulated cluster.
pub const CLUSTER: ClusterId = ClusterId(0x7167_6572_c4a7);
/// The id of its first shard, which has the rooms of the [`Users`].
pub const SHARD: ShardId = ShardId(1);
/// The polling interval for a write that a drill holds back.
const HELD: Duration = Duration::from_millis(1);

/// An entry of the event queue.
#[derive(Debug)]
pub enum Event {
    /// A process handles its inbox and its deadlines.
    Turn(Place),
    /// A frame reaches its receiver.
    Arrival {
        from: Place,
        to: Place,
        command: Command,
        bytes: Bytes,
        connection: Option<u32>,
        /// Identifies the frame in traces.
        number: u64,
    },
    /// Like `Arrival`, on a signed link. `bytes` is what the network made of `sent`.
    SignedArrival {
        from: Place,
        sent: Box<SignedFrame>,
        bytes: Bytes,
        connection: Option<u32>,
        number: u64,
    },
    Disk {
        place: Place,
        ticket: Ticket,
        /// The zone, if the operation is a write.
        write: Option<Zone>,
    },
    /// A process learns that a peer's connection was reset.
    Reset {
        place: Place,
        peer: Place,
        address: Address,
    },
    Start {
        place: Place,
        life: u64,
    },
    /// A replica that stayed down after healing starts, once `goal` ops are executed or at `until`.
    Latecomer {
        place: Place,
        goal: usize,
        until: Instant,
    },
    /// Something arrives over a user's connection.
    Crossing(Crossing),
    /// A user's timer fires.
    User(usize),
    Trouble(Trouble),
    /// A webhook's request or its answer arrives.
    Webhook(Box<Attempt>),
    /// A removal of attachments reaches the store, or its outcome the edge.
    Removal(Box<attachments::Attempt>),
}

/// The entire state of one simulation run.
pub struct World<'a> {
    /// The current virtual time.
    pub now: Instant,
    /// The configuration of the run.
    pub drawn: Drawn,
    /// Indexed by [`Place`].
    pub processes: Vec<Process>,
    pub network: Network,
    /// Present in runs with signed links.
    pub(crate) links: Option<Links>,
    pub(crate) pacing: pacing::Pacing,
    pub(crate) tuning: tuning::Tuning,
    pub users: Users,
    pub(crate) connections: Connections,
    /// The random stream for faults and scheduling.
    pub(crate) random: Random,
    /// The replicas that are permanently healed.
    pub(crate) core: BTreeSet<Place>,
    pub(crate) healed: bool,
    pub(crate) scheduler: FaultScheduler,
    pub(crate) lost: LostDisks,
    pub(crate) snapshot: Option<Snapshot>,
    pub crashes: u64,
    /// Disk operations submitted, except during recovery, which reads the log once per start however often a
    /// crash interrupts it.
    disk_work: u64,
    pub(crate) crash_points: CrashPoints,
    /// How often each targeted fault was injected.
    pub struck: Struck,
    /// The branches that any replica has reached in any of its lives.
    pub marks: Marks,
    pub(crate) stale_primary: Option<StalePrimary>,
    pub(crate) stale_ack: Option<StaleAck>,
    pub(crate) held_frames: HeldFrames,
    /// In a scenario, the ids of unanswered presence queries.
    pub(crate) presence_queries: BTreeSet<u128>,
    pub(crate) torn_writes: Option<TornWrites>,
    pub(crate) situations: Situations,
    pub(crate) drill: Drill,
    pub(crate) abandoned_view: Option<AbandonedView>,
    pub(crate) outsider: Outsider,
    pub(crate) erase_operator: EraseOperator,
    pub(crate) edge_limit_operator: Option<EdgeLimitOperator>,
    /// Present while a large run counts its traffic.
    pub(crate) traffic: Option<Traffic>,
    pub(crate) retention_operator: RetentionOperator,
    /// Views in which some replica of the first shard was normal.
    pub views: BTreeSet<u64>,
    pub(crate) groups: BTreeMap<ShardId, Group>,
    /// The places that clients dial.
    pub(crate) edge_places: Vec<Place>,
    pub(crate) cluster: Cluster,
    /// Present if this is one region of a run with global rooms.
    pub(crate) region: Option<Region>,
    seed: u64,
    ledger: Arc<Ledger>,
    pub(crate) upgrade: UpgradeWatch,
    /// The first buffer leak that was found.
    pub leak: Option<String>,
    /// The observer has stopped the run.
    pub stopped: bool,
    pub events: u64,
    trace: TraceDigest,
    pub(crate) config: ShardConfig,
    pub(crate) watches: Vec<Watch>,
    pub(crate) evidence: Evidence,
    pub(crate) histories: Histories,
    edge_watches: Vec<EdgeWatch>,
    pub(crate) queue: Queue,
    arrivals: Vec<Arriving>,
    pub(crate) tracer: Option<Tracer<'a>>,
    observer: &'a mut Observer<'a>,
    pub(crate) client_observer: Option<&'a mut ClientObserver<'a>>,
}

impl std::fmt::Debug for World<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "World(at {:?}, {} events)", self.now, self.events)
    }
}

impl<'a> World<'a> {
    /// Creates a run with the start of every process scheduled.
    #[must_use]
    pub fn new(drawn: Drawn, seed: u64, observer: &'a mut Observer<'a>) -> Self {
        Self::with_cluster(drawn, None, seed, observer)
    }

    /// The configuration of the first shard. A cluster needs larger tables.
    fn first_config(drawn: &Drawn, setup: Option<&Setup>) -> ShardConfig {
        let mut config = shard_config(&drawn.shape);
        if setup.is_some() {
            config.limits.rooms = 256;
            config.limits.tenants = 20;
        }
        if drawn.is_large() {
            config.limits.present = crate::faults::large::PRESENT;
            // The first shard stores the directory's first entry, which lists all nodes.
            config.limits.body_max = tigerchat_core::wire::chat::BODY_MAX as u32;
        }
        config
    }

    pub(crate) fn with_cluster(
        drawn: Drawn,
        setup: Option<Setup>,
        seed: u64,
        observer: &'a mut Observer<'a>,
    ) -> Self {
        let config = Self::first_config(&drawn, setup.as_ref());
        let places =
            setup.as_ref().map_or(drawn.replicas() + usize::from(drawn.shape.edges), |it| it.probe() + 1);
        let network = Network::new(places, &drawn, Random::new(seed, "network", 0));
        let mut world = Self {
            now: Instant(0),
            users: Users::sample(&drawn, seed, setup.is_some()),
            pacing: pacing::Pacing::sample(&drawn, seed),
            tuning: tuning::Tuning::default(),
            crash_points: CrashPoints::default(),
            connections: Connections::new(drawn.own_lines.then(|| Random::new(seed, "connections", 0))),
            drawn,
            processes: Vec::new(),
            network,
            links: None,
            random: Random::new(seed, "world", 0),
            core: BTreeSet::new(),
            healed: false,
            scheduler: FaultScheduler::default(),
            lost: LostDisks::default(),
            snapshot: None,
            crashes: 0,
            disk_work: 0,
            struck: Struck::default(),
            marks: Marks::default(),
            stale_primary: None,
            stale_ack: None,
            held_frames: HeldFrames::default(),
            presence_queries: BTreeSet::new(),
            torn_writes: None,
            situations: Situations::default(),
            drill: Drill::default(),
            abandoned_view: None,
            outsider: Outsider::default(),
            erase_operator: EraseOperator::default(),
            edge_limit_operator: None,
            traffic: None,
            retention_operator: RetentionOperator::new(seed),
            views: BTreeSet::new(),
            groups: [(SHARD, Group::new(config.clone()))].into(),
            edge_places: Vec::new(),
            cluster: Cluster::new(setup.unwrap_or_default(), seed),
            region: None,
            seed,
            ledger: Ledger::new(seed),
            upgrade: UpgradeWatch::new(seed),
            leak: None,
            stopped: false,
            events: 0,
            trace: TraceDigest::new(seed),
            config,
            watches: Vec::new(),
            evidence: Evidence::default(),
            histories: Histories::default(),
            edge_watches: std::iter::repeat_with(EdgeWatch::default).take(places).collect(),
            queue: Queue::new(0),
            arrivals: Vec::new(),
            tracer: None,
            observer,
            client_observer: None,
        };
        world.populate();
        world
    }

    /// Adds the processes, and schedules their starts.
    fn populate(&mut self) {
        if self.cluster.setup.nodes.is_empty() {
            self.add_processes();
        } else {
            self.add_machines();
            self.add_cluster_users(self.seed);
            self.pacing = pacing::Pacing::of_cluster(self.seed);
        }
        if self.drawn.is_large() {
            self.pacing = pacing::Pacing::of_servers();
        }
        let (binary, nodes) = (self.first_binary(), self.nodes());
        self.processes[..nodes].iter_mut().for_each(|process| process.binary = binary);
        for place in 0..self.processes.len() {
            let at = self.soon(Duration::from_millis(3));
            self.schedule(at, Event::Start { place, life: 0 });
        }
    }

    /// Sends trace events to `emit`.
    pub fn show(&mut self, emit: Tell<'a>) {
        self.tracer = Some(Tracer::new(emit, self.processes.len()));
    }

    /// Handles events up to `end`, or until the observer stops the run.
    pub fn run_until(&mut self, end: Instant) {
        self.run_while(end, |_| true);
    }

    /// Like [`Self::run_until`], but returns as soon as `continues` is false.
    pub(crate) fn run_while(&mut self, end: Instant, continues: impl Fn(&Self) -> bool) {
        while !self.stopped {
            if !continues(self) {
                return;
            }
            let Some((at, event)) = self.queue.next_until(end) else { break };
            self.now = at;
            match event {
                Scheduled::Event(event) => self.handle(event),
                Scheduled::EdgeLimit => {
                    self.count(11, 1, 0);
                    self.step_edge_limit_operator();
                }
                Scheduled::Cluster(event) => {
                    self.count(11, 0, 0);
                    self.handle_in_cluster(event);
                }
            }
            if self.tracer.is_some() {
                self.trace_changes();
            }
        }
        self.now = self.now.max(end);
    }

    /// Queues an event for `at`, or for now if that is in the past.
    pub fn schedule(&mut self, at: Instant, event: Event) {
        self.queue.push(at.max(self.now), event);
    }

    /// A random time between now and `most` from now.
    pub fn soon(&mut self, most: Duration) -> Instant {
        self.now.after(self.random.duration(&(Duration::ZERO..=most)))
    }

    /// Passes an observation to the observer.
    pub fn observe(&mut self, what: What) {
        if self.stopped {
            return;
        }
        if let Some(region) = self.region.as_ref().filter(|it| it.is_peer()) {
            return region.observe(what);
        }
        self.situations.observe(&what);
        let seen = Observation { at: self.now, what };
        self.stopped = (self.observer)(&seen) == ControlFlow::Break(());
    }

    #[must_use]
    pub fn replicas(&self) -> usize {
        self.drawn.replicas()
    }

    #[must_use]
    pub fn edges(&self) -> usize {
        usize::from(self.drawn.shape.edges)
    }

    /// The state of a replica, if it is up.
    #[must_use]
    pub fn view_of(&self, place: Place) -> Option<ReplicaInfo> {
        Some(self.replica(place)?.observe())
    }

    pub(crate) fn replica(&self, place: Place) -> Option<&Replica<Chat>> {
        self.processes[place].node.as_ref()?.replica(process::FILE)
    }

    /// Whether each shard's healed replicas have committed their entire logs, up to the same op.
    #[must_use]
    pub fn has_converged(&self) -> bool {
        let agrees = |shard| {
            let mut commits = self
                .core_of(shard)
                .into_iter()
                .map(|place| self.view_of(place).map(|view| (view.op, view.commit)));
            let first = commits.next().flatten();
            first.is_some_and(|(op, commit)| op == commit) && commits.all(|other| other == first)
        };
        self.shards().into_iter().all(agrees) && self.is_upgrade_complete()
    }

    /// Whether the run is at rest: the healed replicas have converged under a healed primary, edges are idle
    /// and know their sessions, no session of a dead edge remains (none expires during a view change), and no
    /// disk is stalled (pending writes hold buffers).
    #[must_use]
    pub(crate) fn has_settled(&self) -> bool {
        let is_present =
            |client| self.processes.iter().any(|one| one.address == Some(Address::Edge(EdgeId(client))));
        let mut members = self.all_core_members().into_iter().filter_map(|place| self.replica(place));

        self.has_converged()
            && self.has_sound_primary()
            && self.edges_know_their_sessions()
            && self.running_edges().all(|edge| edge.is_idle())
            && self.no_disk_is_stalled()
            && members.all(|one| one.sessions().iter().all(|session| is_present(session.client)))
    }

    fn no_disk_is_stalled(&self) -> bool {
        let disks =
            self.all_core_members().into_iter().filter_map(|place| self.processes[place].disk.as_ref());
        disks.into_iter().all(|disk| disk.stalled_until <= self.now)
    }

    /// Whether the primary is a healed replica. Any other may be unable to serve until its peers notice.
    pub(crate) fn has_sound_primary(&self) -> bool {
        self.primary().is_some_and(|place| self.core.contains(&place))
    }

    /// The first shard's primary of the highest view, if it is up.
    #[must_use]
    pub fn primary(&self) -> Option<Place> {
        self.primary_of(SHARD)
    }

    /// What the given replicas hold, and which users are connected to which rooms.
    #[must_use]
    pub fn end(&self, places: &BTreeSet<Place>) -> Final {
        let mut replicas = self.final_state(SHARD, places).replicas;
        for replica in replicas.iter_mut().filter(|_| self.has_agents()) {
            let is_of_users = |tenant| tenant != SYSTEM && !residents::owns(tenant);
            replica.rooms.retain(|room| is_of_users(tenants::split(&room.room).0));
        }
        for replica in &mut replicas {
            replica.rooms.retain(|room| !applications::owns(tenants::split(&room.room).0));
            replica.rooms.retain(|room| tenants::split(&room.room).0 != relays::TENANT);
        }
        for replica in replicas.iter_mut().filter(|_| self.users.api.is_some()) {
            replica.rooms.retain(|room| !api::is_model_room(&room.room));
        }
        for replica in replicas.iter_mut().filter(|_| self.users.views.is_some()) {
            replica.rooms.retain(|room| tenants::split(&room.room).0 != views::TENANT);
        }
        for replica in replicas.iter_mut().filter(|_| self.users.webhooks.is_some()) {
            replica.rooms.retain(|room| !webhooks::is_control_room(tenants::split(&room.room).1));
        }
        Final { replicas, connected: self.users.connected(&self.connections) }
    }

    /// All rooms of these replicas.
    pub(crate) fn final_state(&self, shard: ShardId, places: &BTreeSet<Place>) -> Final {
        let (mut blocks, mut interner) = (self.blocks_of(shard), self.users.interner.clone());
        let replicas = places.iter().filter_map(|place| match self.processes[*place].role {
            Role::Replica(id) => Some(final_of(id, self.replica(*place)?, &mut blocks, &mut interner)),
            Role::Edge(_) => None,
        });
        Final { replicas: replicas.collect(), connected: Vec::new() }
    }

    /// A block source over a shard's disks. A block is identical on each, but may be corrupt on some.
    pub(crate) fn blocks_of(&self, shard: ShardId) -> DiskBlocks<'_> {
        let disk = |place: Place| {
            let process = &self.processes[place];
            Some((process.disk.as_ref()?, process.sealing()))
        };
        let mut blocks = DiskBlocks::new(self.layout(), self.replicas_of(shard).filter_map(disk).collect());
        (blocks.cluster, blocks.shard) = (self.config.cluster, shard);
        blocks
    }

    /// Reports what each replica is waiting for, to diagnose a stalled run.
    pub(crate) fn report_waits(&mut self) {
        for place in 0..self.processes.len() {
            let Role::Replica(replica) = self.processes[place].role else { continue };
            let what = self.replica(place).map_or_else(|| "down".to_owned(), Replica::waits_for);
            self.observe_at(place, What::Waits { replica, what });
        }
    }

    /// A digest over all events so far.
    #[must_use]
    pub fn digest(&self) -> Digest {
        self.trace.finish(self.events, self.now)
    }

    /// Frames that found no buffer at their receiver.
    #[must_use]
    pub fn starved(&self) -> u64 {
        self.processes.iter().map(|process| process.starved).sum()
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Turn(place) => {
                self.count(1, place as u64, self.processes[place].inbox.len() as u64);
                self.turn(place);
            }
            Event::Arrival { from, to, command, bytes, connection, number } => {
                self.count(2, (from as u64) << 32 | to as u64, header_summary(&bytes));
                let received = self.network.carries(from, to, connection) && self.processes[to].is_up();
                self.deliver((from, to), command, received.then_some(bytes), number);
            }
            Event::SignedArrival { from, sent, bytes, connection, number } => {
                let (to, command) = (sent.to, sent.frame_header().command());
                self.count(9, (from as u64) << 32 | to as u64, header_summary(sent.frame()));
                let received = self.network.carries(from, to, connection) && self.processes[to].is_up();
                let frame = if received { self.admit(from, &sent, &bytes) } else { None };
                self.deliver((from, to), command, frame, number);
            }
            Event::Disk { place, ticket, write } => self.on_disk(place, ticket, write),
            Event::Reset { place, peer, address } => {
                self.count(4, place as u64, peer as u64);
                if !self.processes[peer].is_up() && self.network.is_up(peer, place) {
                    self.inform(place, Inbound::Reset(address));
                }
            }
            Event::Start { place, life } => {
                if !self.processes[place].is_up() && self.processes[place].life == life {
                    self.count(5, place as u64, life);
                    self.start_with_faults(place);
                }
            }
            Event::Latecomer { place, goal, until } => self.poll_latecomer(place, goal, until),
            Event::Crossing(crossing) => {
                self.count(6, crossing.connection.0, 0);
                self.cross(crossing);
            }
            Event::User(user) => {
                self.count(7, user as u64, 0);
                self.wake_user(user);
            }
            Event::Webhook(attempt) => {
                self.count(10, 0, 0);
                self.on_attempt(attempt);
            }
            Event::Removal(attempt) => {
                self.count(10, 1, 0);
                self.on_removal(attempt);
            }
            Event::Trouble(fault) => {
                self.count(8, 0, 0);
                self.inject(fault);
            }
        }
    }

    /// Passes a frame to its receiver, or counts it as lost.
    fn deliver(&mut self, (from, to): (Place, Place), command: Command, frame: Option<Bytes>, number: u64) {
        match frame.filter(|frame| self.accepts((from, to), frame)) {
            Some(bytes) if !self.arrives_at(to, Point::Receive(command)) => {
                if command == Command::Query && self.shard_at(to) == SHARD {
                    self.watch_query(to, &bytes);
                }
                if let Some(bytes) = self.hold_frame(from, to, command, bytes) {
                    self.inform(to, Inbound::Frame { from, bytes });
                }
            }
            _ => {
                self.network.lost(command);
                self.see(|| Sight::Unheard { number });
            }
        }
    }

    /// Counts an event and adds it to the trace digest.
    fn count(&mut self, kind: u64, one: u64, two: u64) {
        self.events += 1;
        self.trace.add(self.now, kind, one, two);
    }

    fn on_disk(&mut self, place: Place, ticket: Ticket, write: Option<Zone>) {
        self.count(3, place as u64, 0);
        let disk = self.processes[place].disk.as_ref();
        let is_cached =
            || disk.is_some_and(|disk| disk.is_being_written(zone_range(&self.config.layout, write)));
        if self.drill.holds(place, write, is_cached) {
            return self.schedule(self.now.after(HELD), Event::Disk { place, ticket, write });
        }
        if write.is_some_and(|zone| self.tear_write(place, ticket, zone)) {
            return;
        }
        let disk = self.processes[place].disk.as_mut().expect("only replicas have disks");
        match disk.step(self.now, ticket) {
            Some(Step::Wait(at)) => self.schedule(at, Event::Disk { place, ticket, write }),
            Some(Step::Done(Done { token, result })) => {
                let durable = write.filter(|_| result.is_ok());
                if durable.is_none_or(|zone| !self.arrives_at(place, Point::Durable(zone))) {
                    self.inform(place, Inbound::Stored { token, result });
                }
            }
            None => {}
        }
    }

    /// Sends a frame of an operator over the network path of the process `from`.
    pub(crate) fn send(&mut self, from: Place, to: Address, command: Command, bytes: Bytes) {
        let signed = self.sign_as_operator(from, to, &bytes);
        self.transmit(from, to, command, bytes, signed);
    }

    fn transmit(
        &mut self,
        from: Place,
        to: Address,
        command: Command,
        bytes: Bytes,
        signed: Option<SignedFrame>,
    ) {
        // In production, the receiver of a longer frame closes the connection.
        let (payload, most) = (bytes.len() - FRAME_HEADER, self.config.layout.entry_max());
        assert!(payload <= most, "{command:?} has a payload of {payload} bytes, but the limit is {most}");
        self.drill.observe_frame(from, to, command, &bytes);
        let to = self.route(from, to, &bytes);
        if command == Command::Follow {
            self.processes[from].follows = to;
        }
        let Some(to) = to.filter(|_| !self.drill.loses(command)) else {
            return self.network.lost(command);
        };
        self.count_frame(from, to, command, &bytes);
        assert_eq!(signed.is_some(), self.links.is_some(), "a run signs all frames or none");
        if let Some(signed) = &signed {
            self.outsider.record(command, signed);
        } else if self.drawn.outsider.is_some() && !routing::is_for_agent(self.config.cluster, &bytes) {
            self.outsider.record_frame(from, to, &bytes);
        }
        let bytes = signed.as_ref().map_or(bytes, |signed| signed.bytes.clone());
        self.record_stale_ack((from, to), command, &bytes, signed.as_ref());
        let mut arrivals = std::mem::take(&mut self.arrivals);
        let len = bytes.len();
        if let Some(fate) = self.network.send(self.now, (from, to), command, bytes, &mut arrivals) {
            self.trace_sent((from, to), command, len, (fate, None));
        }
        for Arriving { at, bytes, connection, fate } in arrivals.drain(..) {
            let number = self.trace_sent((from, to), command, bytes.len(), (fate, Some(at)));
            let event = match signed.clone().map(Box::new) {
                Some(sent) => Event::SignedArrival { from, sent, bytes, connection, number },
                None => Event::Arrival { from, to, command, bytes, connection, number },
            };
            self.schedule(at, event);
        }
        self.arrivals = arrivals;
    }

    pub(crate) fn layout(&self) -> Layout {
        self.config.layout
    }

    /// Sectors corrupted, sectors repaired and failed operations, summed over all disks.
    #[must_use]
    pub fn disk_counts(&self) -> DiskCounts {
        self.disk_counts_of(0..self.processes.len())
    }

    pub(crate) fn disk_counts_of(&self, places: impl Iterator<Item = Place>) -> DiskCounts {
        let disks = places.filter_map(|place| self.processes[place].disk.as_ref());
        disks.fold(DiskCounts::default(), |sum, disk| DiskCounts {
            damaged: sum.damaged + disk.counts.damaged,
            repaired: sum.repaired + disk.counts.repaired,
            errors: sum.errors + disk.counts.errors,
        })
    }

    /// The numbers of frames sent and of disk operations submitted, or the first history's share of them by ops.
    pub(crate) fn effort(&self) -> (u64, u64) {
        let all: usize = self.groups.values().map(|it| it.executed_before_restore + it.executed).sum();
        let first = self.histories.executed(History::FIRST).len();
        let share = |work: u64| work * first.max(1) as u64 / all.max(first).max(1) as u64;
        (share(self.network.counts().total(Fate::Sent) / self.drawn.size_factor()), share(self.disk_work))
    }

    /// Reports the offset of a replica's wall clock.
    pub(crate) fn report_clock(&mut self, place: Place) {
        if let Role::Replica(replica) = self.processes[place].role {
            let shown = self.processes[place].skew.read(self.now).wall;
            let ahead = i128::from(shown.0) - i128::from(wall(self.now).0);
            // A node does not follow the steps of its clock.
            let ahead = ahead + i128::from(self.cluster.setup.ahead_s) * 1_000_000_000;
            self.observe_at(
                place,
                What::Clock { replica, ahead: i64::try_from(ahead).expect("a year at most") },
            );
        }
    }
}

/// The sectors of the superblock or log zone; empty for any other.
fn zone_range(layout: &Layout, zone: Option<Zone>) -> Range<usize> {
    match zone {
        Some(Zone::Superblock) => 0..SUPERBLOCK_ZONE / SECTOR,
        Some(Zone::Log) => {
            SUPERBLOCK_ZONE / SECTOR..usize::try_from(layout.hot_size()).expect("small") / SECTOR
        }
        Some(Zone::Grid) | None => 0..0,
    }
}

/// The zone of a write; `None` for other operations.
pub(crate) fn zone_of(layout: &Layout, op: &DiskOp) -> Option<Zone> {
    match op {
        DiskOp::Write { offset, .. } => Some(Zone::of(layout, *offset)),
        DiskOp::Read { .. } | DiskOp::Sync { .. } | DiskOp::Discard { .. } => None,
    }
}

/// A summary of a frame's header. It leaves out the checksum, which depends on the build.
fn header_summary(bytes: &[u8]) -> u64 {
    let (words, _) = bytes.get(size_of::<Digest>()..FRAME_HEADER).unwrap_or_default().as_chunks();
    words.iter().fold(bytes.len() as u64, |sum, word| sum.rotate_left(7) ^ u64::from_le_bytes(*word))
}
