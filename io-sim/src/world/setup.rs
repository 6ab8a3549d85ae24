//! The initial state of a run: processes, freshly formatted disks and their configuration.
//!
//! Invariant: sizes and limits are small, so that runs reach them.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tigerchat_core::chat::Limits;
use tigerchat_core::edge::{EdgeConfig, EdgeLimits, EdgeTimeouts};
use tigerchat_core::pool::{Class, Pool};
use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::layout::{Layout, PAYLOAD, SECTOR};
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::types::{EdgeId, ReplicaId};
use tigerchat_core::vsr::replica::{ShardConfig, pool_classes};

use crate::disk::Disk;
use crate::faults::{DiskErrors, Drawn, Shape};
use crate::operator::membership::id_of;
use crate::operator::retention::small_grid;
use crate::workload::users::IN_FLIGHT_MAX;
use crate::workload::{residents, tenants};
use crate::world::cipher::StandIn;
use crate::world::clock::Skew;
use crate::world::cluster::Machine;
use crate::world::network::Place;
use crate::world::node_clock::MachineClock;
use crate::world::process::{Process, Role};
use crate::world::random::Random;
use crate::world::{CLUSTER, SHARD, World};

impl World<'_> {
    /// Adds a process for each replica and each edge.
    pub(super) fn add_processes(&mut self) {
        for place in 0..self.replicas() + self.edges() {
            let (skew, replica) = (Skew::draw(self.drawn.clocks.as_ref(), &mut self.random), id_of(place));
            if let Some(edge) = place.checked_sub(self.replicas()) {
                self.add_place(
                    Process::new(Role::Edge(edge), edge_pool(1, &self.drawn.shape), None, skew),
                    None,
                );
                self.edge_places.push(place);
            } else {
                self.add_replica(
                    ShardConfig { replica, ..self.config.clone() },
                    self.first_members(replica),
                    skew,
                    None,
                );
            }
        }
    }

    /// Adds the machines of a cluster with a directory. Their agents format the replicas.
    pub(super) fn add_machines(&mut self) {
        let setup = self.cluster.setup.clone();
        let boots_with_step = self.drawn.clocks.is_some().then(|| self.random.index(setup.probe()));
        for host in 0..=setup.probe() {
            let skew = Skew::draw(self.drawn.clocks.as_ref(), &mut self.random);
            let mut process = Process::new(
                Role::Edge(host),
                edge_pool(usize::from(setup.size().1).max(8), &self.drawn.shape),
                None,
                skew,
            );
            process.clock = Some(Rc::new(RefCell::new(MachineClock::new(
                skew,
                setup.ahead_s,
                boots_with_step == Some(host),
            ))));
            self.add_place(process, None);
            self.cluster.machines.push(Machine::default());
        }
        self.edge_places = setup.edges();
        self.edge_places.retain(|place| !setup.standby().contains(place));
    }

    /// Adds a place with a freshly formatted disk.
    pub(super) fn add_replica(
        &mut self,
        config: ShardConfig,
        members: Members,
        skew: Skew,
        host: Option<Place>,
    ) -> Place {
        let place = self.processes.len();
        let sealing = self.drawn.shape.sealed.then(|| Arc::new(StandIn::new(place as u64, &self.ledger)));
        let pool = Pool::lazy(&pool_classes(&config, INCOMING));
        let mut process = Process::new(Role::Replica(config.replica), pool, None, skew).sealed(sealing);
        (process.shard, process.first_members) = (config.shard, members);
        self.add_place(process, host);
        let random = Random::new(self.seed, "disk", place as u64);
        let mut disk = Disk::new(config.layout.file_size_max(), self.drawn.disk.clone(), random);
        disk.format(&self.formatted(place));
        disk.faults = self.drawn.disk_errors.clone().map(|errors| {
            // Read errors count as corruption, so only victims have them.
            if self.is_victim(place) { errors } else { DiskErrors { read: 0, misdirected_read: 0, ..errors } }
        });
        self.processes[place].disk = Some(disk);
        place
    }

    /// The members with which a replica of the first shard is formatted. One that joins later knows none.
    pub(crate) fn first_members(&self, id: ReplicaId) -> Members {
        let quorums = self.drawn.shape.quorums();
        let first =
            Members::first(quorums.replicas, quorums.replication).expect("only safe quorums are drawn");
        if first.get(id).is_some() { first } else { Members::unknown() }
    }

    /// The bytes that `format` writes.
    pub(crate) fn formatted(&self, place: Place) -> Vec<u8> {
        let process = &self.processes[place];
        let config = ShardConfig { replica: self.id_at(place), ..self.groups[&process.shard].config.clone() };
        let envelope = process.sealing.as_deref().map(StandIn::envelope);
        Superblock { envelope, ..Superblock::format(config, process.first_members.clone()) }.zone()
    }
}

/// Buffers per size class for incoming frames.
const INCOMING: usize = 32;

pub(crate) fn shard_config(shape: &Shape) -> ShardConfig {
    let mut config = ample_config(shape);
    if shape.spare_blocks > 0 {
        config.layout.blocks_max = small_grid(&config.limits, config.layout, shape.spare_blocks);
    }
    config
}

fn ample_config(shape: &Shape) -> ShardConfig {
    ShardConfig {
        cluster: CLUSTER,
        shard: SHARD,
        replica: ReplicaId(0),
        pipeline: shape.pipeline,
        sessions: shape.sessions,
        window: shape.window,
        layout: Layout {
            wal_slots: shape.wal_slots,
            slot_sectors: shape.slot_sectors,
            block_sectors: shape.block_sectors,
            blocks_max: BLOCKS_MAX,
            grid_step: 16,
        },
        limits: Limits {
            room_messages: shape.room_messages,
            room_age_s: shape.room_age_s,
            keys: shape.keys,
            fan_out: shape.fan_out,
            names: shape.names,
            ..Limits::tiny()
        },
    }
}

/// More than three times what the largest checkpoint interval can write, so no run fills the grid.
const BLOCKS_MAX: u32 = 4096;

/// Uses small limits, so that runs reach them.
pub(crate) fn edge_config(edge: EdgeId, drawn: &Drawn) -> EdgeConfig {
    let shape = &drawn.shape;
    let entry_max = shape.slot_sectors as usize * PAYLOAD;
    let limits = EdgeLimits {
        frame: 4096,
        body: 1024,
        inflight: IN_FLIGHT_MAX,
        questions: 4,
        subscriptions: 8,
        send_queue: 8192,
        ping: Duration::from_secs(2),
        ..EdgeLimits::for_shard(entry_max, shape.window)
    };
    EdgeConfig {
        cluster: CLUSTER,
        edge,
        shard: SHARD,
        replicas: (0..u16::from(shape.replicas)).map(ReplicaId).collect(),
        tokens: tenants::token_entries(),
        demo: true,
        limits,
        hears_once: drawn.hears_once,
    }
}

/// The residents follow more rooms than other users, and must not run into a limit while one shard is down.
pub(super) fn admit_residents(config: &mut EdgeConfig) {
    config.tokens.extend(residents::token_entries());
    config.limits =
        EdgeLimits { inflight: 64, questions: 16, subscriptions: 32, send_queue: 65_536, ..config.limits };
}

/// A relay's batches need frames of the production size.
pub(super) fn admit_relays(config: &mut EdgeConfig) {
    config.limits = EdgeLimits { frame: 65_536, questions: 16, send_queue: 262_144, ..config.limits };
}

/// The defaults, except that a run cannot wait a minute for space in the presence table.
pub(crate) fn edge_timeouts() -> EdgeTimeouts {
    let mut timeouts = EdgeTimeouts::default();
    timeouts.presence_retry = Duration::from_millis(500);
    timeouts
}

fn edge_pool(shards: usize, shape: &Shape) -> Pool {
    let largest = shape.slot_sectors.max(4) as usize * SECTOR;
    Pool::lazy(
        &[(512, 512), (4096, 128), (largest, 32)].map(|(size, count)| Class { size, count: count * shards }),
    )
}
