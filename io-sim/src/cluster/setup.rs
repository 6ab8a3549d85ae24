//! What a seed decides before its run begins, and the configurations that follow from that.
//!
//! Tables are small and heartbeats slow, because a run has up to 21 replicas and lasts about half a minute.

use std::time::Duration;

use tigerchat_core::chat::Limits;
use tigerchat_core::directory::agent::AgentConfig;
use tigerchat_core::directory::{NodeEntry, NodeId, Sizes};
use tigerchat_core::edge::{EdgeConfig, EdgeLimits, TokenEntry};
use tigerchat_core::shard::map::FIRST_SHARD;
use tigerchat_core::store::layout::{Layout, PAYLOAD};
use tigerchat_core::types::{Address, EdgeId, ReplicaId, TenantId};
use tigerchat_core::vsr::replica::{ShardConfig, Timeouts};
use tigerchat_core::wire::entry::Digest;

use super::record::User;
use crate::world::CLUSTER;
use crate::world::network::Place;
use crate::world::random::{Ppm, Random};

/// The replicas of each shard. The first nodes have those of shard 1.
pub(super) const REPLICAS: usize = 3;
/// The users of every tenant. The first creates the private rooms.
pub(super) const NAMES: [&str; 2] = ["ada", "bob"];
/// The tenants that the operator creates, in this order. Those with lower ids exist from the start.
pub(super) const CREATED: [TenantId; 2] = [TenantId(3), TenantId(4)];
const SLOT_SECTORS: u32 = 2;
const WINDOW: u8 = 4;

#[derive(Clone, Debug)]
pub(super) struct NodeSetup {
    pub(super) zone: &'static str,
    pub(super) has_edge: bool,
    /// The operator adds it during the run.
    pub(super) is_late: bool,
}

/// The configuration of a cluster run.
#[derive(Clone, Debug)]
pub struct Setup {
    pub(super) seed: u64,
    pub(super) nodes: Vec<NodeSetup>,
    pub(super) has_edge_node: bool,
    /// `None` for a single-shard cluster that the operator migrates.
    pub(super) first_shards: Option<u32>,
    pub(super) added_shards: u32,
    /// Tenant 2 has rooms before the migration, but no node's configuration lists it.
    has_unlisted_tenant: bool,
    /// For each of [`CREATED`], its number of shards and whether they are dedicated.
    pub(super) created: [(usize, bool); 2],
    /// The node that the operator removes, and the one that may die.
    pub(super) retires: Option<Place>,
    pub(super) dies: Option<Place>,
    /// A node without a cached directory formats a replica of shard 1, even if it is not a voter.
    pub(super) joins_first_shard: bool,
    pub(super) fault_time: Duration,
    /// After healing, the clients rest for so long that edges close the shards that they do not need.
    pub(super) rests: bool,
    /// The chance of each kind of frame fault.
    pub(super) frame_faults: Ppm,
    wal_slots: u32,
    chunk: usize,
}

impl Setup {
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        let mut random = Random::new(seed, "cluster setup", 0);
        let (count, zones) = (*random.pick(&[3, 4, 4, 5, 5]), random.below(4));
        let node = |id: usize| NodeSetup {
            zone: match zones {
                0 => ["a", "b", "c"][id % 3],
                1 => ["a", "a", "b", "c", ""][random.index(5)],
                _ => "",
            },
            has_edge: id == 0 || random.chance(800_000),
            is_late: id >= REPLICAS && random.chance(600_000),
        };
        let mut nodes: Vec<NodeSetup> = (0..count).map(node).collect();
        // Two nodes may leave, and an edge must remain.
        let first = random.index(count);
        let leavers = [first, (first + 1 + random.index(count - 1)) % count];
        let (retires, dies) = match (count - REPLICAS, random.below(5)) {
            (0, _) | (_, 0) => (None, None),
            (2, 1 | 2) => (Some(leavers[0]), Some(leavers[1])),
            (_, 1 | 3) => (Some(leavers[0]), None),
            _ => (None, Some(leavers[1])),
        };
        nodes[(0..).find(|id| !leavers.contains(id)).expect("there are three")].has_edge = true;
        let first_shards = random.chance(600_000).then(|| random.within(1..=3) as u32);
        let added_shards = random.within(1..=3) as u32;
        let total = u64::from(first_shards.unwrap_or(1) + added_shards);
        let is_dedicated = random.chance(600_000);
        let third = random.within(1..=if is_dedicated { added_shards.into() } else { total });
        let fourth = random.within(1..=if is_dedicated { total - third } else { total });
        Self {
            seed,
            nodes,
            has_edge_node: random.chance(300_000),
            first_shards,
            added_shards,
            has_unlisted_tenant: first_shards.is_none() && random.chance(400_000),
            created: [(third as usize, is_dedicated), (fourth as usize, false)],
            retires,
            dies,
            joins_first_shard: random.chance(500_000),
            fault_time: Duration::from_millis(random.within(6_000..=12_000)),
            frame_faults: *random.pick(&[0, 1_000, 5_000, 20_000]),
            wal_slots: *random.pick(&[16, 32, 64]),
            chunk: *random.pick(&[64, 512, 4096]),
            rests: random.chance(40_000),
        }
    }

    /// Whether the cluster begins with one shard and no directory.
    #[must_use]
    pub fn migrates(&self) -> bool {
        self.first_shards.is_none()
    }

    /// The last machine, which runs only while it probes with a wrong shard map.
    pub(super) fn probe(&self) -> Place {
        self.nodes.len() + usize::from(self.has_edge_node)
    }

    pub(super) fn node_id(&self, place: Place) -> Option<NodeId> {
        (place < self.nodes.len()).then_some(NodeId(place as u16))
    }

    pub(super) fn is_late(&self, place: Place) -> bool {
        self.nodes.get(place).is_some_and(|node| node.is_late)
    }

    pub(super) fn has_edge(&self, place: Place) -> bool {
        self.nodes.get(place).is_none_or(|node| node.has_edge)
    }

    /// The machines that clients dial.
    pub(super) fn edges(&self) -> Vec<Place> {
        (0..self.probe()).filter(|place| self.has_edge(*place)).collect()
    }

    pub(super) fn configured(&self) -> impl Iterator<Item = TenantId> + use<> {
        (1..=if self.has_unlisted_tenant { 1 } else { 2 }).map(TenantId)
    }

    pub(super) fn unlisted(&self) -> Option<TenantId> {
        self.has_unlisted_tenant.then_some(TenantId(2))
    }

    pub(super) fn entry(&self, place: Place) -> NodeEntry {
        let NodeSetup { zone, has_edge, .. } = self.nodes[place];
        let (id, name) = (NodeId(place as u16), format!("n{place}"));
        NodeEntry { id, name, zone: zone.into(), has_edge, ..NodeEntry::default() }
    }

    /// The configuration of a replica of shard 1.
    pub(super) fn shard_config(&self, replica: ReplicaId) -> ShardConfig {
        let Self { wal_slots, .. } = *self;
        ShardConfig {
            cluster: CLUSTER,
            shard: FIRST_SHARD,
            replica,
            pipeline: 4,
            sessions: 16,
            window: WINDOW,
            layout: Layout {
                wal_slots,
                slot_sectors: SLOT_SECTORS,
                block_sectors: 1,
                blocks_max: 4096,
                grid_step: 16,
            },
            limits: Limits { rooms: 96, keys: 2048, tenants: 8, fan_out: 4, ..Limits::tiny() },
        }
    }

    pub(super) fn sizes(&self) -> Sizes {
        Sizes::of(&self.shard_config(ReplicaId(0)), 100)
    }

    pub(super) fn agent_config(
        &self,
        place: Place,
        address: Address,
        first: Option<ReplicaId>,
    ) -> AgentConfig {
        let listed = (0..self.nodes.len()).filter(|other| !self.is_late(*other) || *other == place);
        let limits = Limits { keys: 256, ..Limits::tiny() };
        let directory = ShardConfig { sessions: 4, limits, ..self.shard_config(ReplicaId(0)) };
        AgentConfig {
            cluster: CLUSTER,
            address,
            nodes: listed.map(|place| self.entry(place)).collect(),
            tenants: self.configured().map(|tenant| (tenant, format!("t{}", tenant.0))).collect(),
            shards: self.first_shards,
            sizes: self.sizes(),
            directory_sizes: Sizes::of(&directory, 10),
            first: first.map(|id| (id, self.sizes())),
            memory_mib: 10_000,
            chunk: self.chunk,
        }
    }
}

pub(super) fn users() -> impl Iterator<Item = User> {
    (1..=CREATED[1].0).flat_map(|tenant| NAMES.map(|name| User { tenant: TenantId(tenant), name }))
}

pub(super) fn token(user: User) -> String {
    format!("t{}:{}", user.tenant.0, user.name)
}

pub(super) fn edge_config(edge: EdgeId) -> EdgeConfig {
    let entry = |user: User| TokenEntry {
        tenant: user.tenant,
        digest: Digest::of(token(user).as_bytes()).0,
        user: user.name.into(),
    };
    let limits = EdgeLimits::for_shard(SLOT_SECTORS as usize * PAYLOAD, WINDOW);
    EdgeConfig {
        cluster: CLUSTER,
        edge,
        shard: FIRST_SHARD,
        replicas: (0..REPLICAS as u16).map(ReplicaId).collect(),
        tokens: users().map(entry).collect(),
        demo: false,
        limits: EdgeLimits { frame: 4096, body: 1024, ping: Duration::from_secs(2), ..limits },
        hears_once: true,
    }
}

pub(super) fn timeouts() -> Timeouts {
    let (ms, mut timeouts) = (Duration::from_millis, Timeouts::default());
    (timeouts.heartbeat, timeouts.ping, timeouts.session_lease) = (ms(60), ms(300), ms(2_000));
    (timeouts.primary_silent.first, timeouts.primary_silent.least) = (ms(250), ms(200));
    timeouts
}
