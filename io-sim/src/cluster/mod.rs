//! A cluster run: the production node, agent and edge on several machines, with many shards and a directory.
//!
//! Invariant: as in an ordinary run, everything is an event in one queue, and the run is a function of its seed.
//!
//! A run has these [`Phase`]s: faults and an operator's changes, healing, an outage of one shard in an otherwise
//! healthy cluster, healing again, and a quiet time in which nothing may change. Some runs then have an accident.

mod accident;
mod app;
mod clients;
mod clocks;
mod faults;
mod hosting;
mod machine;
mod network;
mod observe;
mod operator;
mod probe;
pub mod record;
mod rolling;
mod roster;
mod setup;

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use tigerchat_core::directory::balancer;
use tigerchat_core::io::FileId;
use tigerchat_core::types::{ConnectionId, Instant};
use tigerchat_core::wire::entry::Digest;

use self::clients::{Client, ToClient};
use self::faults::Faults;
use self::machine::{Input, Machine};
use self::network::Network;
use self::observe::Seen;
use self::operator::{Operator, Task};
use self::record::{Phase, Record};
pub use self::setup::Setup;
use crate::disk::Ticket;
use crate::world::digest::TraceDigest;
use crate::world::network::Place;
use crate::world::process::Bytes;
use crate::world::queue::{HasTurn, Queue};
use crate::world::random::{Ppm, Random};

/// The longest wait for the placement to converge. A leader transfer that failed repeatedly is barred for a long time.
const SETTLE_MAX: Duration = Duration::from_secs(120);
/// The interval at which the run looks whether it has settled, and how often in a row it must have.
const POLL: Duration = Duration::from_millis(200);
const SETTLED_POLLS: u32 = 3;
/// Longer than an edge keeps a shard open that it does not need.
const REST: Duration = Duration::from_secs(75);
const OUTAGE: Duration = Duration::from_millis(2_500);
/// The chance of each frame fault while clients subscribe for the last time, and for how long.
const LAST_FRAME_FAULTS: (Ppm, Duration) = (30_000, Duration::from_millis(100));
/// Longer than the balancer bars a first transfer.
const QUIET: Duration = Duration::from_secs(3);

/// Receives each record as it is made. Returning `Break` stops the run.
pub type Recorder<'a> = dyn FnMut(Instant, &Record) -> ControlFlow<()> + 'a;

/// The totals of a run.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Totals {
    pub digest: Digest,
    pub events: u64,
    pub virtual_time: Duration,
    /// Frames that were dropped, delayed, reordered or duplicated at random.
    pub frame_faults: u64,
}

#[derive(Debug)]
enum Event {
    Turn(Place),
    Frame {
        from: Place,
        to: Place,
        bytes: Bytes,
    },
    Disk {
        place: Place,
        file: FileId,
        ticket: Ticket,
    },
    /// An input for one life of a process.
    Input {
        place: Place,
        life: u64,
        input: Input,
    },
    Start(Place),
    ToClient(ConnectionId, ToClient),
    ClientTimer(usize),
    Task(Task),
    Operator,
    Fault,
    Undrain(Place),
    Probe(probe::Stage),
}

impl HasTurn for Event {
    fn turn(place: Place) -> Self {
        Self::Turn(place)
    }
}

struct Cluster<'a> {
    now: Instant,
    setup: Setup,
    phase: Phase,
    queue: Queue<Event>,
    /// The nodes by id, then any edge-only node, then the probe.
    machines: Vec<Machine>,
    network: Network,
    clients: Vec<Client>,
    connections: u64,
    /// The beginnings of frames that clients have received in part.
    unread: BTreeMap<ConnectionId, Vec<u8>>,
    operator: Operator,
    faults: Faults,
    /// When the last fault before the latest healing is over.
    faults_end: Instant,
    seen: Seen,
    /// The stream for scheduling and for the seeds of processes.
    random: Random,
    events: u64,
    trace: TraceDigest,
    is_stopped: bool,
    recorder: &'a mut Recorder<'a>,
}

/// Runs the cluster of a seed.
pub fn run<'a>(seed: u64, recorder: &'a mut Recorder<'a>) -> Totals {
    let mut cluster = Cluster::new(Setup::draw(seed), recorder);
    cluster.run_phases();
    Totals {
        digest: cluster.trace.finish(cluster.events, cluster.now),
        events: cluster.events,
        virtual_time: cluster.now.since(Instant(0)),
        frame_faults: cluster.network.faults,
    }
}

impl<'a> Cluster<'a> {
    fn new(setup: Setup, recorder: &'a mut Recorder<'a>) -> Self {
        let (seed, places) = (setup.seed, setup.probe() + 1);
        let mut random = Random::new(seed, "cluster scheduling", 0);
        Self {
            now: Instant(0),
            phase: Phase::Faults,
            queue: Queue::new(places),
            machines: (0..places).map(|_| Machine::new(&mut random)).collect(),
            network: Network::new(&setup),
            clients: Client::all(&setup),
            connections: 0,
            unread: BTreeMap::new(),
            operator: Operator::default(),
            faults: Faults::new(seed),
            faults_end: Instant(0),
            seen: Seen::default(),
            random,
            events: 0,
            trace: TraceDigest::new(seed),
            is_stopped: false,
            recorder,
            setup,
        }
    }

    fn run_phases(&mut self) {
        self.enter(Phase::Faults);
        self.set_up_clocks();
        for place in (0..self.setup.probe()).filter(|place| !self.setup.is_late(*place)).collect::<Vec<_>>() {
            self.install(place);
        }
        self.setup.configured().chain(self.setup.unlisted()).for_each(|tenant| self.start_clients(tenant));
        self.schedule_tasks();
        self.after(Duration::ZERO, Event::Fault);
        self.run_for(self.setup.fault_time);
        self.heal();
        self.enter(Phase::Healing);
        self.settle();
        self.correct_time();
        if self.setup.rests {
            self.run_for(REST);
            (0..self.setup.probe()).for_each(|place| self.break_connections(place));
            self.settle();
        }
        self.roll_through_nodes();
        self.begin_outage();
        self.run_for(OUTAGE);
        self.heal();
        self.enter(Phase::Finishing);
        self.network.chance = LAST_FRAME_FAULTS.0;
        self.finish_clients();
        self.run_for(LAST_FRAME_FAULTS.1);
        self.network.heal();
        self.settle();
        self.enter(Phase::Quiet);
        self.run_for(QUIET);
        self.enter(Phase::Listing);
        self.list_all_rooms();
        self.run_for(Duration::from_millis(500));
        if !self.is_stopped {
            self.record(Record::End(Box::new(self.snapshot())));
        }
        self.run_accident();
    }

    fn enter(&mut self, phase: Phase) {
        self.phase = phase;
        self.record(Record::Phase(phase));
    }

    /// Runs until nothing is left to do, or records what is left and stops the run.
    fn settle(&mut self) {
        self.run_for(self.faults_end.since(self.now));
        let (end, mut polls) = (self.now.after(SETTLE_MAX), 0);
        while polls < SETTLED_POLLS && !self.is_stopped {
            self.run_for(POLL);
            let (placement, clients) = (self.placement_waits(), self.client_waits());
            polls = if placement.is_empty() && clients.is_empty() { polls + 1 } else { 0 };
            if polls == 0 && self.now >= end {
                self.record(Record::Unsettled { placement, clients });
                self.is_stopped = true;
            }
        }
    }

    /// What the operator and the balancer still have to do.
    fn placement_waits(&self) -> Vec<String> {
        let Some(agent) = self.coordinator().and_then(|place| self.machines[place].agent()) else {
            return vec!["no node coordinates".into()];
        };
        let (directory, observed) = (agent.directory(), agent.observed());
        let plan = balancer::plan(directory, &observed);
        // The plan is empty until the coordinator misses the node's heartbeats.
        let unnoticed = directory.nodes.values().filter(|node| {
            self.machines[usize::from(node.id.0)].is_dead
                && observed.live(node.id).is_some()
                && directory.replicas_on(node.id).next().is_some()
        });
        let requests = self.open_requests(agent).into_iter().map(|request| format!("{request:?}"));
        plan.waits
            .into_iter()
            .chain(plan.next.map(|step| step.reason))
            .chain(requests)
            .chain(unnoticed.map(|node| format!("the dead node {} counts as live", node.name)))
            .chain(self.extension_wait(directory))
            .collect()
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.now.after(time);
        while !self.is_stopped {
            let Some((at, event)) = self.queue.next_until(end) else { return self.now = end };
            self.now = at;
            self.events += 1;
            let (kind, one, two) = fingerprint(&event);
            self.trace.add(at, kind, one, two);
            self.handle(event);
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Turn(place) => self.turn(place),
            Event::Frame { from, to, bytes } => self.deliver(from, to, bytes),
            Event::Disk { place, file, ticket } => self.on_disk(place, file, ticket),
            Event::Input { place, life, input } if self.machines[place].life == life => {
                self.inform(place, input);
            }
            Event::Input { .. } => {}
            Event::Start(place) => self.start(place),
            Event::ToClient(connection, what) => self.reach_client(connection, what),
            Event::ClientTimer(client) => self.wake_client(client),
            Event::Task(task) => self.adopt(task),
            Event::Operator => self.operate(),
            Event::Fault => self.inject_fault(),
            Event::Undrain(place) => self.set_draining(place, false),
            Event::Probe(stage) => self.probe(stage),
        }
    }

    fn after(&mut self, delay: Duration, event: Event) {
        self.queue.push(self.now.after(delay), event);
    }

    fn record(&mut self, record: Record) {
        self.is_stopped = self.is_stopped || (self.recorder)(self.now, &record).is_break();
    }
}

/// What the trace digest takes of an event.
fn fingerprint(event: &Event) -> (u64, u64, u64) {
    let beginning = |bytes: &[u8]| bytes.first_chunk().map_or(0, |digest| u64::from_le_bytes(*digest));
    match event {
        Event::Turn(place) => (1, *place as u64, 0),
        Event::Frame { to, bytes, .. } => (2, *to as u64, beginning(bytes)),
        Event::Disk { place, file, .. } => (3, *place as u64, file.0.into()),
        Event::Input { place, life, .. } => (4, *place as u64, *life),
        Event::ToClient(connection, ToClient::Bytes(bytes)) => (5, connection.0, bytes.len() as u64),
        _ => (6, 0, 0),
    }
}
