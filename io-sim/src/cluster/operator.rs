//! The operator: it has wishes at random times, and repeats their requests until the directory shows them.

use std::time::Duration;

use tigerchat_core::directory::agent::{Agent, Outcome, Proposal};
use tigerchat_core::directory::{NodeId, NodeState, Refusal, Request, Settings, ShardEntry};
use tigerchat_core::errors::ErrorCode;

use super::record::Record;
use super::setup::CREATED;
use super::{Cluster, Event};
use crate::world::network::Place;
use crate::world::random::Random;

const INTERVAL: Duration = Duration::from_millis(100);
/// It looks at the verdict once in this many intervals.
const STATUS_EVERY: usize = 4;
const STEP_PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) enum Task {
    Migrate,
    AddShards,
    CreateTenants,
    AddNode(Place),
    Retire(Place),
    Drain(Place, Duration),
    Pause(bool),
    PreferZone(&'static str),
}

#[derive(Default)]
pub(super) struct Operator {
    migrates: bool,
    adds_shards: bool,
    creates_tenants: bool,
    added: Vec<Place>,
    retired: Option<Place>,
    pub(super) settings: Settings,
    /// Requests take turns, so that one which is refused does not hold up the others.
    turns: usize,
    /// Its last proposal, and the machine that made it.
    proposal: Option<(Place, Proposal)>,
}

impl Cluster<'_> {
    pub(super) fn schedule_tasks(&mut self) {
        let (mut random, ms) = (Random::new(self.setup.seed, "cluster operator", 0), Duration::from_millis);
        let settings = &mut self.operator.settings;
        (settings.step_pause, settings.replace_after) = (STEP_PAUSE, ms(random.within(2_000..=4_000)));
        let (nodes, time) = (self.setup.nodes.len(), self.setup.fault_time);
        let mut early = vec![Task::AddShards, Task::CreateTenants];
        early.extend(self.setup.migrates().then_some(Task::Migrate));
        early.extend((0..nodes).filter(|place| self.setup.is_late(*place)).map(Task::AddNode));
        let mut later = Vec::from_iter(self.setup.retires.map(Task::Retire));
        if random.chance(400_000) {
            later.push(Task::Drain(random.index(nodes), ms(random.within(500..=3_000))));
        }
        if random.chance(300_000) {
            later.extend([Task::Pause(true), Task::Pause(false)]);
        }
        if random.chance(400_000) {
            later.push(Task::PreferZone(self.setup.nodes[random.index(nodes)].zone));
        }
        for (tasks, within) in [(early, time / 2), (later, time - ms(1))] {
            tasks
                .into_iter()
                .for_each(|task| self.after(random.duration(&(ms(500)..=within)), Event::Task(task)));
        }
        self.after(INTERVAL, Event::Operator);
    }

    pub(super) fn adopt(&mut self, task: Task) {
        self.record(Record::Note(format!("the operator decides: {task:?}")));
        match task {
            Task::Migrate => self.operator.migrates = true,
            Task::AddShards => self.operator.adds_shards = true,
            Task::CreateTenants => self.operator.creates_tenants = true,
            Task::AddNode(place) => {
                self.operator.added.push(place);
                self.install(place);
            }
            Task::Retire(place) => self.operator.retired = Some(place),
            Task::Drain(place, time) => {
                self.set_draining(place, true);
                self.after(time, Event::Undrain(place));
            }
            Task::Pause(is_paused) => self.operator.settings.is_paused = is_paused,
            Task::PreferZone(zone) => self.operator.settings.preferred_zone = zone.into(),
        }
    }

    pub(super) fn set_draining(&mut self, place: Place, is_draining: bool) {
        self.with_io(place, |process, io| {
            process.agent.set_draining(is_draining);
            match process.node.edge_mut().filter(|_| !process.agent.is_retired()) {
                Some(edge) if is_draining => edge.begin_drain(io.now, STEP_PAUSE),
                Some(edge) => edge.end_drain(),
                None => {}
            }
        });
        self.plan_turn(place, self.now);
    }

    /// A running machine that believes that it coordinates. Several may, and they take turns.
    pub(super) fn coordinator(&self) -> Option<Place> {
        let count = self.machines.len();
        (0..count).map(|at| (at + self.operator.turns) % count).find(|place| {
            let process = self.machines[*place].process.as_ref();
            process.is_some_and(|process| process.paused_until <= self.now && process.agent.coordinates())
        })
    }

    /// The requests for the wishes that an agent's directory does not show yet.
    pub(super) fn open_requests(&self, agent: &Agent) -> Vec<Request> {
        let (directory, operator, setup) = (agent.directory(), &self.operator, &self.setup);
        let mut requests = Vec::new();
        if directory.settings != operator.settings {
            requests.push(Request::Configure(operator.settings.clone()));
        }
        let wanted = setup.first_shards.unwrap_or(1) + setup.added_shards;
        let count = wanted.saturating_sub(directory.data_shards().count() as u32);
        // Shards that are added earlier to a new cluster go to its configured tenants.
        if operator.adds_shards && count > 0 && (directory.is_complete || setup.migrates()) {
            requests.push(Request::AddShards { count, sizes: setup.sizes() });
        }
        let stuck = directory.data_shards().filter(|shard| self.cannot_start(agent, shard));
        requests.extend(stuck.map(|shard| Request::RemoveShard(shard.id)));
        // The migration does not find an unlisted tenant that has no room yet.
        let unlisted = setup.unlisted().map(|id| (id, (1, false)));
        let next = CREATED
            .into_iter()
            .zip(setup.created)
            .chain(unlisted)
            .find(|(id, _)| directory.tenant(*id).is_none());
        if let Some((id, (shards, is_dedicated))) = next.filter(|_| operator.creates_tenants) {
            requests.push(Request::CreateTenant { id, name: format!("t{}", id.0), shards, is_dedicated });
        }
        let state_of = |place: Place| directory.nodes.get(&NodeId(place as u16)).map(|node| node.state);
        let unknown = operator.added.iter().filter(|place| state_of(**place).is_none());
        requests.extend(unknown.map(|place| Request::AddNode(setup.entry(*place))));
        let retired = operator.retired.filter(|place| state_of(*place) == Some(NodeState::Active));
        requests.extend(retired.map(|place| Request::RetireNode(NodeId(place as u16))));
        requests.extend(setup.key_request(directory).filter(|_| operator.creates_tenants));
        requests
    }

    /// Whether a shard was placed on a node that died before the shard could start, so that it must be removed.
    fn cannot_start(&self, agent: &Agent, shard: &ShardEntry) -> bool {
        let is_dead = |node: NodeId| {
            self.machines[usize::from(node.0)].is_dead && agent.observed().live(node).is_none()
        };
        shard.replicas.iter().any(|placed| is_dead(placed.node))
            && !self.has_started(shard)
            && agent.directory().tenants_on(shard.id).next().is_none()
            && agent.observed().leader(shard).is_none()
    }

    pub(super) fn operate(&mut self) {
        self.after(INTERVAL, Event::Operator);
        self.operator.turns += 1;
        self.follow_directory();
        self.follow_hold();
        if self.operator.turns.is_multiple_of(STATUS_EVERY) {
            self.record_verdict();
        }
        if let Some((place, proposal)) = &self.operator.proposal
            && let Some(outcome) = self.machines[*place].agent().map(|agent| agent.outcome(proposal))
            && outcome != Outcome::Pending
        {
            self.operator.proposal = None;
            self.record(Record::Note(format!("the operator's proposal is {outcome:?}")));
        }
        let Some(place) = self.coordinator() else { return };
        let agent = self.machines[place].agent().expect("it coordinates");
        let (exists, requests) = (agent.directory().exists(), self.open_requests(agent));
        let request = requests.get(self.operator.turns / 2 % requests.len().max(1));
        let agent = &mut self.machines[place].process.as_mut().expect("it coordinates").agent;
        let answer = match request {
            Some(request) if exists => agent.request(request),
            _ if self.operator.migrates => agent.found(),
            _ => return,
        };
        match answer {
            Ok(None)
            | Err(Refusal {
                code: ErrorCode::DirectoryUnavailable | ErrorCode::PlacementImpossible, ..
            }) => {}
            Ok(Some(proposal)) => {
                self.operator.proposal = Some((place, proposal));
                self.plan_turn(place, self.now);
            }
            Err(refusal) => panic!("node {place} refuses {request:?}: {refusal}"),
        }
    }

    /// Starts the clients of new tenants, and switches off a node that has been removed.
    fn follow_directory(&mut self) {
        let directory = self.seen.directory.clone();
        directory.tenants.iter().for_each(|tenant| self.start_clients(tenant.id));
        for node in directory.nodes.values().filter(|node| node.state == NodeState::Removed) {
            let place = usize::from(node.id.0);
            if std::mem::take(&mut self.machines[place].is_installed) {
                self.record(Record::Note(format!("the operator switches node {place} off")));
                let machine = &self.machines[place];
                if machine.agent().is_some_and(Agent::is_retired) {
                    self.record(Record::Retired {
                        node: node.id,
                        files: machine.files.keys().copied().collect(),
                    });
                }
                self.end_process(place, false);
            }
        }
    }
}
