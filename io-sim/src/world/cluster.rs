//! What a run has in addition when its processes are nodes with an agent.
//!
//! Invariant: only the data files, the cached directory and the clock's anchor survive the end of a node's process.

use std::cell::RefMut;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tigerchat_core::directory::Directory;
use tigerchat_core::directory::agent::Agent;

use crate::faults::cluster::Setup;
use crate::nemesis::directory::{Faults, wrong_map};
use crate::observe::directory::Seen;
use crate::observe::history::clients::ClientEvent;
use crate::observe::record::{Phase, Record};
use crate::observe::rests::RestOffers;
use crate::operator::placement::{Operator, Task};
use crate::operator::witnesses::Witnesses;
use crate::run::operations::Operations;
use crate::workload::residents::Residents;
use crate::world::World;
use crate::world::network::Place;
use crate::world::node_clock::MachineClock;
use crate::world::queue::Scheduled;
use crate::world::upkeep::Outbox;

pub(crate) struct Cluster {
    pub(crate) setup: Setup,
    pub(crate) phase: Phase,
    /// By host: the nodes by id, then any edge-only node, then the probe. Empty in a run without agents.
    pub(crate) machines: Vec<Machine>,
    pub(crate) residents: Residents,
    pub(crate) operator: Operator,
    pub(crate) operations: Operations,
    pub(crate) faults: Faults,
    pub(crate) seen: Seen,
    /// The old files whose lost changes a rejoin has repeated, until they become mirrors or are set aside.
    pub(crate) settled_files: BTreeSet<Place>,
    pub(crate) witnesses: Witnesses,
    pub(crate) rest_offers: RestOffers,
}

#[derive(Default)]
pub(crate) struct Machine {
    pub(crate) agent: Option<Agent>,
    pub(crate) outbox: Outbox,
    /// The version of the directory by which it routes frames.
    pub(crate) routes: Arc<Directory>,
    /// It crashes after this many of its agent's outputs that touch files.
    pub(crate) trap: Option<u32>,
    pub(crate) cached: Vec<u8>,
    /// The position of the directory that is recorded beside its configuration.
    pub(crate) reached: (u64, u64),
    /// It is meant to run: it has been installed, and has neither died nor been switched off.
    pub(crate) is_installed: bool,
    pub(crate) is_dead: bool,
    /// An accident keeps it from starting.
    pub(crate) is_held_down: bool,
    /// An accident has cut it off from the operator.
    pub(crate) is_out_of_reach: bool,
}

#[derive(Debug)]
pub(crate) enum ClusterEvent {
    Task(Task),
    Operator,
    Fault,
    /// The crash points begin to count.
    Aim,
    Death,
    Undrain(Place),
    Probe(wrong_map::Stage),
}

impl Cluster {
    pub(crate) fn new(setup: Setup, seed: u64) -> Self {
        let (machines, residents, operator, seen) = Default::default();
        Self {
            faults: Faults::new(&setup, seed),
            setup,
            phase: Phase::Faults,
            machines,
            residents,
            operator,
            seen,
            rest_offers: RestOffers::new(),
            settled_files: BTreeSet::new(),
            witnesses: Witnesses::default(),
            operations: Operations::default(),
        }
    }
}

impl World<'_> {
    pub(crate) fn agent(&self, host: Place) -> Option<&Agent> {
        self.cluster.machines.get(host)?.agent.as_ref()
    }

    pub(crate) fn agent_mut(&mut self, host: Place) -> Option<&mut Agent> {
        self.cluster.machines.get_mut(host)?.agent.as_mut()
    }

    pub(crate) fn clock(&self, host: Place) -> RefMut<'_, MachineClock> {
        self.processes[host].clock.as_ref().expect("it is a node").borrow_mut()
    }

    /// Whether this place's process knows a directory. It then outlives a replica that fails.
    pub(crate) fn knows_directory(&self, place: Place) -> bool {
        self.agent(self.host_of(place)).is_some_and(|agent| agent.directory().exists())
    }

    /// Makes a machine part of the run, and starts it soon.
    pub(crate) fn install(&mut self, host: Place) {
        self.cluster.machines[host].is_installed = true;
        let delay = self.random.duration(&(Duration::ZERO..=Duration::from_millis(20)));
        self.start_after(host, delay);
    }

    pub(crate) fn after(&mut self, delay: Duration, event: ClusterEvent) {
        self.queue.push(self.now.after(delay), Scheduled::Cluster(event));
    }

    pub(crate) fn run_for(&mut self, time: Duration) {
        self.run_until(self.now.after(time));
    }

    pub(super) fn handle_in_cluster(&mut self, event: ClusterEvent) {
        match event {
            ClusterEvent::Task(task) => self.adopt(task),
            ClusterEvent::Operator => self.operate_cluster(),
            ClusterEvent::Fault => self.inject_directory_fault(),
            ClusterEvent::Death if self.healed => {}
            ClusterEvent::Death => self.kill_node(),
            ClusterEvent::Aim => self.arm_crash_points(),
            ClusterEvent::Undrain(place) => self.set_draining(place, false),
            ClusterEvent::Probe(stage) => self.probe(stage),
        }
    }

    pub(crate) fn enter(&mut self, phase: Phase) {
        self.cluster.phase = phase;
        self.record(Record::Phase(phase));
    }

    pub(crate) fn record(&mut self, record: Record) {
        if self.has_agents() {
            self.observe_client(ClientEvent::Cluster(self.now, record));
        }
    }

    /// Whether a replica is a mirror. It promises nothing yet, and is observed from its first turn as a voter.
    pub(crate) fn is_copying(&self, place: Place) -> bool {
        self.replica(place).is_some_and(|it| it.is_mirror())
    }
}
