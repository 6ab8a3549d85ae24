//! The operator of a cluster with a directory: it has wishes at random times, and repeats their requests until the directory shows them.

use std::time::Duration;

use tigerchat_core::directory::agent::{Agent, Outcome, Proposal};
use tigerchat_core::directory::{NodeId, NodeState, Refusal, Request, Settings, ShardEntry};
use tigerchat_core::errors::ErrorCode;

use crate::faults::cluster::CREATED;
use crate::observe::record::Record;
use crate::operator::rivals::Rivals;
use crate::world::World;
use crate::world::cluster::ClusterEvent;
use crate::world::network::Place;
use crate::world::random::Random;

const INTERVAL: Duration = Duration::from_millis(100);
/// It looks at the verdict once in this many intervals.
const STATUS_EVERY: usize = 4;
const STEP_PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) enum Task {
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
pub(crate) struct Operator {
    migrates: bool,
    adds_shards: bool,
    creates_tenants: bool,
    added: Vec<Place>,
    retired: Option<Place>,
    pub(crate) settings: Settings,
    /// Requests take turns, so that one which is refused does not hold up the others.
    turns: usize,
    /// Its last proposal, and the machine that made it.
    proposal: Option<(Place, Proposal)>,
    pub(super) rivals: Rivals,
}

impl Operator {
    /// Drops the requests that concern the machines of a cluster that is lost.
    pub(super) fn forget_cluster(&mut self) {
        self.retired = None;
        self.proposal = None;
        self.rivals = Rivals::default();
    }
}

impl World<'_> {
    pub(crate) fn schedule_tasks(&mut self) {
        let (mut random, ms) =
            (Random::new(self.cluster.setup.seed, "cluster operator", 0), Duration::from_millis);
        let settings = &mut self.cluster.operator.settings;
        (settings.step_pause, settings.replace_after) = (STEP_PAUSE, ms(random.within(2_000..=4_000)));
        let (nodes, time) = (self.cluster.setup.standby().start, self.cluster.setup.fault_time);
        let mut early = vec![Task::AddShards, Task::CreateTenants];
        early.extend(self.cluster.setup.migrates().then_some(Task::Migrate));
        early.extend((0..nodes).filter(|place| self.cluster.setup.is_late(*place)).map(Task::AddNode));
        let mut later = Vec::from_iter(self.cluster.setup.retires.map(Task::Retire));
        if random.chance(400_000) {
            later.push(Task::Drain(random.index(nodes), ms(random.within(500..=3_000))));
        }
        if random.chance(300_000) {
            later.extend([Task::Pause(true), Task::Pause(false)]);
        }
        if random.chance(400_000) {
            later.push(Task::PreferZone(self.cluster.setup.nodes[random.index(nodes)].zone));
        }
        for (tasks, within) in [(early, time / 2), (later, time - ms(1))] {
            tasks
                .into_iter()
                .for_each(|task| self.after(random.duration(&(ms(500)..=within)), ClusterEvent::Task(task)));
        }
        self.after(INTERVAL, ClusterEvent::Operator);
    }

    pub(crate) fn adopt(&mut self, task: Task) {
        self.record(Record::Note(format!("the operator decides: {task:?}")));
        match task {
            Task::Migrate => self.cluster.operator.migrates = true,
            Task::AddShards => self.cluster.operator.adds_shards = true,
            Task::CreateTenants => self.cluster.operator.creates_tenants = true,
            Task::AddNode(place) => {
                self.cluster.operator.added.push(place);
                self.install(place);
            }
            Task::Retire(place) => self.cluster.operator.retired = Some(place),
            Task::Drain(place, time) => {
                self.set_draining(place, true);
                self.after(time, ClusterEvent::Undrain(place));
            }
            Task::Pause(is_paused) => self.cluster.operator.settings.is_paused = is_paused,
            Task::PreferZone(zone) => self.cluster.operator.settings.preferred_zone = zone.into(),
        }
    }

    pub(crate) fn set_draining(&mut self, place: Place, is_draining: bool) {
        let Some(agent) = self.agent_mut(place) else { return };
        agent.set_draining(is_draining);
        let (is_retired, now) = (agent.is_retired(), self.processes[place].time(self.now));
        match self.edge_at(place).filter(|_| !is_retired) {
            Some(edge) if is_draining => edge.begin_drain(now, STEP_PAUSE),
            Some(edge) => edge.end_drain(),
            None => {}
        }
        self.plan_turn(place, self.now);
    }

    /// The machines within reach that believe that they coordinate. They take turns at being the first.
    pub(crate) fn coordinators(&self) -> impl Iterator<Item = Place> {
        (0..self.nodes()).map(|at| (at + self.cluster.operator.turns) % self.nodes()).filter(|place| {
            self.processes[*place].paused_until <= self.now
                && !self.cluster.machines[*place].is_out_of_reach
                && self.agent(*place).is_some_and(Agent::coordinates)
        })
    }

    /// The requests for the wishes that an agent's directory does not show yet.
    pub(crate) fn open_requests(&self, agent: &Agent) -> Vec<Request> {
        let (directory, operator, setup) = (agent.directory(), &self.cluster.operator, &self.cluster.setup);
        let mut requests = Vec::new();
        if directory.settings != operator.settings {
            requests.push(Request::Configure(operator.settings.clone()));
        }
        let wanted = setup.first_shards.unwrap_or(1) + setup.added_shards;
        let count = wanted.saturating_sub(
            directory.data_shards().filter(|it| !self.cluster.seen.split_shards.contains(&it.id)).count()
                as u32,
        );
        // Shards that are added earlier to a new cluster go to its configured tenants.
        if operator.adds_shards && count > 0 && (directory.is_complete || setup.migrates()) {
            requests.push(Request::AddShards { count, sizes: agent.config().sizes.clone() });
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
            self.cluster.machines[usize::from(node.0)].is_dead && agent.observed().live(node).is_none()
        };
        shard.replicas.iter().any(|placed| is_dead(placed.node))
            && shard.founders > 0
            && !self.has_started(shard)
            && agent.directory().tenants_on(shard.id).next().is_none()
            && agent.observed().leader(shard).is_none()
    }

    pub(crate) fn operate_cluster(&mut self) {
        self.after(INTERVAL, ClusterEvent::Operator);
        self.cluster.operator.turns += 1;
        self.follow_directory();
        self.follow_hold();
        self.run_rivals();
        self.resume_faults();
        if self.cluster.operator.turns.is_multiple_of(STATUS_EVERY) {
            self.record_verdict();
        }
        if let Some((place, proposal)) = &self.cluster.operator.proposal
            && let Some(outcome) = self.agent(*place).map(|agent| agent.outcome(proposal))
            && outcome != Outcome::Pending
        {
            self.cluster.operator.proposal = None;
            self.record(Record::Note(format!("the operator's proposal is {outcome:?}")));
        }
        let Some(place) = self.coordinators().next() else { return };
        let agent = self.agent(place).expect("it coordinates");
        let (exists, requests) = (agent.directory().exists(), self.open_requests(agent));
        let request = requests.get(self.cluster.operator.turns / 2 % requests.len().max(1));
        let migrates = self.cluster.operator.migrates;
        let agent = self.agent_mut(place).expect("it coordinates");
        let answer = match request {
            Some(request) if exists => agent.request(request),
            _ if migrates => agent.found(),
            _ => return,
        };
        match answer {
            Ok(None)
            | Err(Refusal {
                code: ErrorCode::DirectoryUnavailable | ErrorCode::PlacementImpossible, ..
            }) => {}
            Ok(Some(proposal)) => {
                self.cluster.operator.proposal = Some((place, proposal));
                self.plan_turn(place, self.now);
            }
            Err(refusal) => panic!("node {place} refuses {request:?}: {refusal}"),
        }
    }

    /// Starts the clients of new tenants, and switches off a node that has been removed.
    fn follow_directory(&mut self) {
        let directory = self.cluster.seen.directory.clone();
        directory.tenants.iter().for_each(|tenant| self.start_residents(tenant.id));
        for node in directory.nodes.values().filter(|node| node.state == NodeState::Removed) {
            let place = usize::from(node.id.0);
            if std::mem::take(&mut self.cluster.machines[place].is_installed) {
                self.record(Record::Note(format!("the operator switches node {place} off")));
                if self.agent(place).is_some_and(|it| it.is_retired() && it.report().replicas.is_empty()) {
                    self.record(Record::Retired { node: node.id, files: self.keys_on(place) });
                }
                self.crash(place, false);
            }
        }
    }
}
