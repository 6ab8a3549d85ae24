//! The initial state of a run: processes, freshly formatted disks and their configuration.
//!
//! Invariant: sizes and limits are small, so that runs reach them.

use std::sync::Arc;
use std::time::Duration;

use tigerchat_core::chat::Limits;
use tigerchat_core::edge::{EdgeConfig, EdgeLimits, EdgeTimeouts};
use tigerchat_core::pool::{Class, Pool};
use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::layout::{Layout, PAYLOAD};
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::types::{EdgeId, ReplicaId};
use tigerchat_core::vsr::replica::{ShardConfig, pool_classes};

use crate::disk::Disk;
use crate::faults::{DiskErrors, Drawn, Shape};
use crate::operator::retention::small_grid;
use crate::workload::tenants;
use crate::workload::users::IN_FLIGHT_MAX;
use crate::world::cipher::{Ledger, StandIn};
use crate::world::clock::Skew;
use crate::world::network::Place;
use crate::world::process::{Process, Role};
use crate::world::random::Random;
use crate::world::{CLUSTER, SHARD};

pub(crate) fn replica_process(
    place: Place,
    config: &ShardConfig,
    drawn: &Drawn,
    skew: Skew,
    (seed, ledger): (u64, &Arc<Ledger>),
) -> Process {
    let id = ReplicaId(u16::try_from(place).expect("few replicas"));
    let config = ShardConfig { replica: id, ..config.clone() };
    let random = Random::new(seed, "disk", place as u64);
    let mut disk = Disk::new(config.layout.file_size_max(), drawn.disk.clone(), random);
    let sealing = drawn.shape.sealed.then(|| Arc::new(StandIn::new(place as u64, ledger)));
    disk.format(&formatted(place, &config, drawn, sealing.as_deref()));
    disk.faults = drawn.disk_errors.clone().map(|errors| {
        let victim = drawn
            .damage
            .as_ref()
            .is_some_and(|damage| damage.victims.iter().any(|victim| usize::from(*victim) == place));
        // Read errors count as corruption, so only victims have them.
        if victim { errors } else { DiskErrors { read: 0, misdirected_read: 0, ..errors } }
    });
    let pool = Pool::lazy(&pool_classes(&config, INCOMING));
    Process::new(Role::Replica(id), pool, Some(disk), skew).sealed(sealing)
}

/// The bytes that `format` writes for an initial member, or for a replica that joins later.
pub(crate) fn formatted(
    place: Place,
    config: &ShardConfig,
    drawn: &Drawn,
    sealing: Option<&StandIn>,
) -> Vec<u8> {
    let id = ReplicaId(u16::try_from(place).expect("few replicas"));
    let quorums = drawn.shape.quorums();
    let first = Members::first(quorums.replicas, quorums.replication).expect("only safe quorums are drawn");
    let members = if first.get(id).is_some() { first } else { Members::unknown() };
    let config = ShardConfig { replica: id, ..config.clone() };
    let envelope = sealing.map(StandIn::envelope);
    Superblock { envelope, ..Superblock::format(config, members) }.zone()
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

/// The defaults, except that a run cannot wait a minute for space in the presence table.
pub(crate) fn edge_timeouts() -> EdgeTimeouts {
    let mut timeouts = EdgeTimeouts::default();
    timeouts.presence_retry = Duration::from_millis(500);
    timeouts
}

pub(crate) fn edge_classes() -> Vec<Class> {
    vec![Class { size: 512, count: 512 }, Class { size: 4096, count: 128 }, Class { size: 16384, count: 32 }]
}
