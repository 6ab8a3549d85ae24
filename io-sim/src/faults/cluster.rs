//! What a seed decides about a cluster with a directory, and how the other settings of its run are fitted to that.
//!
//! Faults and calls are further apart than in other runs, because the balancer needs seconds for each step.

use std::time::Duration;

use tigerchat_core::chat::Limits;
use tigerchat_core::directory::agent::AgentConfig;
use tigerchat_core::directory::{NodeEntry, NodeId, Sizes};
use tigerchat_core::types::{Address, ReplicaId, TenantId};
use tigerchat_core::vsr::replica::ShardConfig;

use super::mix::{Mix, Operation, Workload};
use super::recipe::Recipe;
use super::simulation::Topology;
use super::{ClockSteps, Clocks, Drawn, Plan, Shape};
use crate::operator::upgrade::Rolling;
use crate::world::network::Place;
use crate::world::node_clock::STEPS;
use crate::world::random::{ALWAYS, Ppm, Random};

/// The replicas of each shard. The first nodes have those of shard 1.
pub(crate) const REPLICAS: usize = 3;
/// The residents' tenants: those that exist from the start, and those that the operator creates, in this order.
pub(crate) const EXISTING: [TenantId; 2] = [TenantId(11), TenantId(12)];
pub(crate) const CREATED: [TenantId; 2] = [TenantId(17), TenantId(18)];
/// The factor by which the fault phase, and the time between two faults of a kind, are longer.
pub(crate) const PACE: u32 = 4;
/// The share of runs that keep their corruption. No disk is wiped in them, because it might hold the last intact copy.
const WITH_CORRUPTION: Ppm = 350_000;
/// About the time that an operation takes.
const OPERATION_TIME: Duration = Duration::from_secs(4);
/// The least size of a log that has workloads and mirrors. A mirror never catches up if it wraps in each round trip.
const MIRRORED_SLOTS_MIN: u32 = 32;

/// What happens to a cluster after it has healed and settled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LaterPhase {
    /// The clients rest for so long that edges close the shards that they do not need.
    Rest,
    /// The operator restarts or wipes nodes in turn.
    Restarts,
    /// One shard is down.
    Outage,
}

impl LaterPhase {
    fn sample(plan: &Plan, topology: &Topology, random: &mut Random) -> Option<Self> {
        match random.below(100) {
            0..2 => topology.has("directory.rest").then_some(Self::Rest),
            2..27 => (plan.fails_nodes() && topology.has("directory.restarts")).then_some(Self::Restarts),
            27..60 => topology.has("directory.outage").then_some(Self::Outage),
            _ => None,
        }
    }
}

impl Plan {
    pub(super) fn fails_nodes(&self) -> bool {
        self.crashes > 0 || self.partitions > 0
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeSetup {
    pub(crate) zone: &'static str,
    pub(crate) has_edge: bool,
    /// The operator adds it during the run.
    pub(crate) is_late: bool,
}

/// The configuration of a cluster with a directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Setup {
    pub(crate) seed: u64,
    pub(crate) mix: Mix,
    pub(crate) nodes: Vec<NodeSetup>,
    pub(crate) has_edge_node: bool,
    /// `None` for a single-shard cluster that the operator migrates.
    pub(crate) first_shards: Option<u32>,
    pub(crate) added_shards: u32,
    /// The second tenant of [`EXISTING`] has rooms before the migration, but no node's configuration lists it.
    has_unlisted_tenant: bool,
    /// For each of [`CREATED`], its number of shards and whether they are dedicated.
    pub(crate) created: [(usize, bool); 2],
    /// The node that the operator removes, and the one that may die.
    pub(crate) retires: Option<Place>,
    pub(crate) dies: Option<Place>,
    /// A node without a cached directory formats a replica of shard 1, even if it is not a voter.
    pub(crate) joins_first_shard: bool,
    /// The time under faults before the first operation, or before healing.
    pub(crate) fault_time: Duration,
    pub(crate) later_phase: Option<LaterPhase>,
    /// The last nodes, which are installed when the operator adds their region.
    pub(crate) standby_nodes: usize,
    /// It has the faults that need a directory.
    pub(crate) has_faults: bool,
    pub(crate) has_rivals: bool,
    /// The number of splits, and whether a resident reads the change stream.
    pub(crate) splits: usize,
    pub(crate) has_backend: bool,
    /// Seconds by which all clocks are ahead at the start.
    pub(crate) ahead_s: i64,
    /// The workloads in addition to the residents, and the tenants of their users.
    has_users: bool,
    pub(crate) has_model: bool,
    pub(crate) other_tenants: Vec<TenantId>,
    pub(super) chunk: usize,
}

impl Setup {
    /// The cluster of a seed of the `cluster` plan.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        crate::Simulation::cluster(seed).configure().1.expect("the plan has a directory")
    }

    pub(super) fn sample(recipe: &Recipe, topology: &Topology) -> Self {
        let Recipe { ref plan, seed, .. } = *recipe;
        let mut random = Random::new(seed, "cluster setup", 0);
        let mix = topology.mix_of(recipe);
        let needs_standby = mix.does(Operation::Switch) || mix.does(Operation::Promotion);
        let later_phase = LaterPhase::sample(plan, topology, &mut random);
        let mut has = |part, chance| random.chance(chance) && topology.has(part);
        // Only the residents have no keys or tokens with the true time.
        let is_ahead = has("directory.wrong-time", plan.clocks) && mix.workloads.is_empty();
        let mut setup = Self {
            seed,
            has_faults: plan.fails_nodes() && topology.has("directory.faults"),
            later_phase,
            has_rivals: has("directory.rivals", 500_000),
            has_users: mix.has(Workload::Users),
            has_model: mix.has(Workload::Model),
            mix,
            ahead_s: *random.pick(&STEPS[2..]) * i64::from(is_ahead),
            has_edge_node: random.chance(300_000),
            joins_first_shard: random.chance(500_000),
            chunk: *random.pick(&[64, 512, 4096]),
            ..Self::default()
        };
        setup.sample_shards(topology, &mut Random::new(seed, "cluster setup", 1));
        setup.sample_nodes(topology, &mut Random::new(seed, "cluster setup", 2));
        let mut random = Random::new(seed, "cluster setup", 4);
        if needs_standby || topology.regions == Some(2) {
            setup.standby_nodes = REPLICAS + usize::from(random.chance(200_000));
            setup.nodes.extend((0..setup.standby_nodes).map(|at| NodeSetup {
                zone: "",
                has_edge: at != 1,
                is_late: true,
            }));
        }
        if setup.mix.does(Operation::Split) {
            setup.splits = topology.splits.unwrap_or(*random.pick(&[1, 1, 2, 3])).into();
        }
        setup
    }

    fn sample_shards(&mut self, topology: &Topology, random: &mut Random) {
        let (first, added) = (random.chance(600_000).then(|| random.within(1..=3)), random.within(1..=3));
        let total = topology.shards.map_or(first.unwrap_or(1) + added, u64::from);
        // The users' checkers compare ops, so their tenants must have one shard.
        let first = first.map(|first| if self.has_users { 1 } else { first.min(total) });
        let added = total - first.unwrap_or(1);
        self.has_unlisted_tenant = random.chance(400_000) && first.is_none();
        let is_dedicated = random.chance(600_000) && added > 0;
        let third = random.within(1..=if is_dedicated { added } else { total });
        let fourth = random.within(1..=if is_dedicated { total - third } else { total });
        (self.first_shards, self.added_shards) = (first.map(|first| first as u32), added as u32);
        self.created = [(third as usize, is_dedicated), (fourth as usize, false)];
    }

    fn sample_nodes(&mut self, topology: &Topology, random: &mut Random) {
        let (count, zones) =
            (usize::from(topology.nodes.unwrap_or(*random.pick(&[3, 4, 4, 5, 5]))), random.below(4));
        let node = |id: usize| NodeSetup {
            zone: match zones {
                0 => ["a", "b", "c"][id % 3],
                1 => ["a", "a", "b", "c", ""][random.index(5)],
                _ => "",
            },
            has_edge: id == 0 || random.chance(800_000),
            is_late: id >= REPLICAS && random.chance(600_000) && topology.has("directory.late-nodes"),
        };
        self.nodes = (0..count).map(node).collect();
        // Two nodes may leave, and an edge must remain.
        let first = random.index(count);
        let leavers = [first, (first + 1 + random.index(count - 1)) % count];
        let (retires, dies) = match (count - REPLICAS, random.below(5)) {
            (0, _) | (_, 0) => (None, None),
            (2.., 1 | 2) => (Some(leavers[0]), Some(leavers[1])),
            (_, 1 | 3) => (Some(leavers[0]), None),
            _ => (None, Some(leavers[1])),
        };
        self.retires = retires.filter(|_| topology.has("directory.retirement"));
        self.dies = dies.filter(|_| topology.has("directory.death"));
        self.nodes[(0..).find(|id| !leavers.contains(id)).expect("there are three")].has_edge = true;
    }

    /// Fits a run's configuration to this cluster.
    pub(super) fn fit(&mut self, drawn: &mut Drawn) {
        let (mut random, ms) = (Random::new(self.seed, "cluster setup", 3), Duration::from_millis);
        drawn.shape = Shape {
            replicas: REPLICAS as u8,
            replication_quorum: 2,
            edges: self.edges().iter().filter(|place| !self.standby().contains(place)).count() as u8,
            sessions: 24,
            // Sessions rest only with the longer lease, which is the default.
            session_lease: ms(*Random::new(self.seed, "session lease", 0).pick(&[2_000, 5_000])),
            ping: ms(300),
            // The residents' checkers expect every message to stay.
            spare_blocks: 0,
            room_messages: 0,
            room_age_s: 0,
            keys: 2_048,
            names: true,
            ..drawn.shape
        };
        self.fit_operations(drawn);
        // Its token has the true time.
        self.has_backend = self.splits > 0 && self.ahead_s == 0 && drawn.clocks.is_none();
        (self.fault_time, drawn.hears_once) = (drawn.faulty_for, true);
        // The balancer changes the members, and replaces a node that stays down.
        (drawn.members, drawn.heirs, drawn.broken) = (None, None, false);
        (drawn.timing.latecomer, drawn.timing.wraps) = (false, 0);
        drawn.apart.iter_mut().for_each(|apart| apart.for_good = false);
        drawn.bandwidth.iter_mut().for_each(|link| link.rate *= u64::from(PACE));
        // The verdict on a cluster with a larger offset is never healthy.
        let steps = Some(ClockSteps {
            every: ms(700),
            most: Duration::from_secs(STEPS[4].unsigned_abs()),
            back: 200_000,
        });
        drawn.clocks = drawn.clocks.take().map(|_| Clocks { offset: ms(20), drift: 200, steps });
        // Some faults outlast the wait before a replica is replaced.
        let longer = *random.pick(&[1, 2, 4, 8]);
        let times = [
            drawn.crashes.as_mut().map(|it| &mut it.down),
            drawn.partitions.as_mut().map(|it| &mut it.lasting),
            drawn.pauses.as_mut().map(|it| &mut it.lasting),
            drawn.stalls.as_mut().map(|it| &mut it.lasting),
        ];
        for time in times.into_iter().flatten() {
            *time = *time.start()..=(*time.end() * longer).min(ms(5_000));
        }
        let (victim, slow) =
            (self.dies.unwrap_or(random.index(self.standby().start)), random.index(self.nodes.len()));
        // After a switch, a promotion would continue from the victim's files alone.
        let promotes_victim = self.mix.does(Operation::Switch) && self.mix.does(Operation::Promotion);
        drawn.damage.take_if(|_| !random.chance(WITH_CORRUPTION) || promotes_victim);
        drawn.damage.iter_mut().for_each(|damage| damage.victims = vec![victim as u8]);
        drawn.slow_disk.iter_mut().for_each(|disk| disk.replica = slow as u8);
        let work = &mut drawn.work;
        (work.operations, work.burst) = (work.operations.div_ceil(3), work.burst.min(4));
        work.think = self.expected_time() * u32::from(work.users * work.burst) / work.operations.max(1);
        if !self.has_users {
            (work.users, work.operations, work.line, work.hostile) = (0, 0, false, false);
            (drawn.erasures, drawn.keeping) = (None, None);
        }
    }

    fn fit_operations(&self, drawn: &mut Drawn) {
        let chance = if self.mix.does(Operation::Upgrade) { ALWAYS } else { 0 };
        drawn.rolling = Rolling::sample(chance, self.seed);

        // Operations extend the fault phase by themselves.
        let second = Duration::from_secs(1);
        let time = if self.has_operations() { drawn.faulty_for + second } else { drawn.faulty_for * PACE };
        drawn.faulty_for = time.clamp(Duration::from_millis(1_200), 30 * second);

        if self.standby_nodes > 0 && !self.mix.workloads.is_empty() {
            drawn.shape.wal_slots = drawn.shape.wal_slots.max(MIRRORED_SLOTS_MIN);
        }
    }

    /// Whether the mix has an operation, or the operator adds a standby region.
    pub(crate) fn has_operations(&self) -> bool {
        !self.mix.operations.is_empty() || self.standby_nodes > 0
    }

    /// About the length of the fault phase with its operations.
    pub(crate) fn expected_time(&self) -> Duration {
        self.fault_time + OPERATION_TIME * self.mix.operations.len() as u32
    }

    /// The numbers of nodes that can have replicas, and of shards, when all have been added.
    #[must_use]
    pub fn size(&self) -> (u8, u8) {
        (self.standby().start as u8, (self.first_shards.unwrap_or(1) + self.added_shards) as u8)
    }

    /// The number of machines that have only an edge.
    #[must_use]
    pub fn edge_nodes(&self) -> usize {
        self.probe() + 1 - self.nodes.len()
    }

    /// Whether the cluster begins with one shard and no directory.
    #[must_use]
    pub fn migrates(&self) -> bool {
        self.first_shards.is_none()
    }

    /// The last machine, which runs only while it probes with a wrong shard map.
    pub(crate) fn probe(&self) -> Place {
        self.nodes.len() + usize::from(self.has_edge_node)
    }

    pub(crate) fn node_id(&self, place: Place) -> Option<NodeId> {
        (place < self.nodes.len()).then_some(NodeId(place as u16))
    }

    pub(crate) fn standby(&self) -> std::ops::Range<Place> {
        self.nodes.len() - self.standby_nodes..self.nodes.len()
    }

    pub(crate) fn is_late(&self, place: Place) -> bool {
        self.nodes.get(place).is_some_and(|node| node.is_late)
    }

    pub(crate) fn has_edge(&self, place: Place) -> bool {
        self.nodes.get(place).is_none_or(|node| node.has_edge)
    }

    /// The machines that clients dial.
    pub(crate) fn edges(&self) -> Vec<Place> {
        (0..self.probe()).filter(|place| self.has_edge(*place)).collect()
    }

    pub(crate) fn configured(&self) -> impl Iterator<Item = TenantId> {
        self.other_tenants.iter().copied().chain(EXISTING).filter(|tenant| Some(*tenant) != self.unlisted())
    }

    pub(crate) fn unlisted(&self) -> Option<TenantId> {
        self.has_unlisted_tenant.then_some(EXISTING[1])
    }

    pub(crate) fn entry(&self, place: Place) -> NodeEntry {
        let NodeSetup { zone, has_edge, .. } = self.nodes[place];
        let (id, name) = (NodeId(place as u16), format!("n{place}"));
        NodeEntry { id, name, zone: zone.into(), has_edge, ..NodeEntry::default() }
    }

    pub(crate) fn agent_config(
        &self,
        place: Place,
        address: Address,
        shard: &ShardConfig,
        first: Option<ReplicaId>,
    ) -> AgentConfig {
        let listed = (0..self.nodes.len()).filter(|other| !self.is_late(*other) || *other == place);
        let limits = Limits { keys: 256, body_max: shard.limits.body_max, ..Limits::tiny() };
        let directory = ShardConfig { sessions: 4, limits, ..shard.clone() };
        AgentConfig {
            cluster: shard.cluster,
            address,
            nodes: listed.map(|place| self.entry(place)).collect(),
            tenants: self.configured().map(|tenant| (tenant, format!("t{}", tenant.0))).collect(),
            shards: self.first_shards,
            sizes: Sizes::of(shard, 100),
            directory_sizes: Sizes::of(&directory, 10),
            first: first.map(|id| (id, Sizes::of(shard, 100))),
            memory_mib: 10_000,
            chunk: self.chunk,
        }
    }
}
