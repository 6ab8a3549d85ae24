//! Directories and reports for tests.

use alloc::vec::Vec;
use alloc::{format, vec};
use core::time::Duration;

use super::agent::{Agent, AgentConfig};
use super::*;
use crate::pool::{Class, Pool};
use crate::shard::limits::Limits;
use crate::shard::lineage::Survivor;
use crate::shard::map::{DIRECTORY, FIRST_SHARD};
use crate::store::layout::Layout;
use crate::store::superblock::ShardConfig;
use crate::types::{ClusterId, Now, ReplicaId, ShardId, TenantId};

pub(super) fn sizes() -> Sizes {
    let layout = Layout { wal_slots: 32, slot_sectors: 2, block_sectors: 1, blocks_max: 4096, grid_step: 16 };
    let (cluster, shard, replica, limits) = (ClusterId(1), ShardId(1), ReplicaId(0), Limits::tiny());
    Sizes::of(
        &ShardConfig { cluster, shard, replica, pipeline: 4, sessions: 8, window: 2, layout, limits },
        100,
    )
}

pub(crate) fn node(id: u16, zone: &str) -> NodeEntry {
    NodeEntry { id: NodeId(id), name: format!("n{id}"), zone: zone.into(), ..NodeEntry::default() }
}

/// Nodes in these zones, of which the first three have all shards.
pub(super) fn founding(zones: &[&str], shards: u32) -> Founding {
    Founding {
        nodes: (0..).zip(zones).map(|(id, zone)| node(id, zone)).collect(),
        voters: (0..3).map(ReplicaId).collect(),
        highest: ReplicaId(2),
        first_sizes: sizes(),
        directory_sizes: sizes(),
        shards: Some((shards, sizes())),
        memory_mib: u64::MAX,
    }
}

/// A complete directory, and the reports of a healthy cluster in which each shard's first replica leads.
pub(crate) fn cluster(zones: &[&str], shards: u32) -> (Directory, Observed) {
    let (mut directory, mut observed) = (Directory::default(), Observed::default());
    directory.apply(&founding(zones, shards).change().unwrap()).unwrap();
    directory.apply(&Change::Complete).unwrap();
    for node in directory.nodes.keys() {
        let report = |(shard, placed): (&ShardEntry, &Placed)| ReplicaReport {
            shard: shard.id,
            id: placed.id,
            condition: Condition::Serving,
            leads_for: (placed.id == ReplicaId(0)).then_some(Duration::from_secs(3_600)),
            highest: shard.highest,
            voters: (0..3).map(ReplicaId).collect(),
            caught_up: (0..3).map(ReplicaId).collect(),
            ranges_through: directory.version,
            ..ReplicaReport::default()
        };
        let replicas = directory.replicas_on(*node).map(report).collect();
        let report = NodeReport { memory_mib: u64::MAX, replicas, ..NodeReport::default() };
        observed
            .nodes
            .insert(*node, Sighting { silent: Duration::ZERO, up_for: Some(Duration::MAX), report });
    }
    (directory, observed)
}

/// A directory whose only shard serves a tenant.
pub(crate) fn with_ready_tenant() -> Directory {
    let (mut directory, observed) = cluster(&["", "", ""], 1);
    let id = TenantId(1);
    let request = Request::CreateTenant { id, name: "t1".into(), shards: 1, is_dedicated: false };
    let change = request.resolve(&directory, &observed).unwrap().unwrap();
    directory.apply(&change).unwrap();
    directory.apply(&Change::TenantReady { id }).unwrap();
    directory
}

/// Restarts a shard without data on the first node.
pub(crate) fn restart_empty(directory: &mut Directory, shard: ShardId) {
    let source = (NodeId(0), &Survivor::default());
    let fork = (shard, ClusterId(u128::MAX / 2));
    let mut recovery = Recovery::plan(directory, &Observed::default(), fork, source, 1).unwrap();
    recovery.plan.source = Some(recovery.plan.first);
    directory.apply(&Change::Recover { recovery }).unwrap();
}

/// Recovers a shard from the first node. Returns the change which records that the fork serves.
pub(crate) fn recover(directory: &mut Directory, shard: ShardId, time: u64) -> Change {
    let source = (NodeId(0), &Survivor::default());
    let fork = (shard, ClusterId(u128::MAX / 2));
    let recovery = Recovery::plan(directory, &Observed::default(), fork, source, time).unwrap();
    let through = recovery.plan.first;
    directory.apply(&Change::Recover { recovery }).unwrap();
    Change::Established { shard, through }
}

/// The log of a cluster with three nodes and one shard, with these further changes.
pub(crate) fn log_with(changes: &[Change]) -> DirectoryLog {
    let first = [founding(&["", "", ""], 1).change().unwrap(), Change::Complete, Change::Extend];
    let mut log = DirectoryLog::default();
    for change in first.iter().chain(changes) {
        log.append(log.directory().version + 1, &change.encode());
    }

    assert!(!log.is_stuck());
    log
}

/// A first recovery of the directory of [`log_with`].
pub(crate) fn directory_recovery(generation: u64) -> Change {
    let log = log_with(&[]);
    let source = (NodeId(0), &Survivor::default());
    let planned =
        Recovery::plan(log.directory(), &Observed::default(), (DIRECTORY, ClusterId(77)), source, 1);
    Change::Recover { recovery: Recovery { generation, ..planned.unwrap() } }
}

/// The agent of a node that has cached these changes.
pub(crate) fn agent(node: u16, changes: &[Change]) -> Agent {
    let config = AgentConfig {
        cluster: ClusterId(1),
        address: NodeId(node).address(),
        nodes: Vec::new(),
        tenants: Vec::new(),
        shards: Some(1),
        sizes: sizes(),
        directory_sizes: sizes(),
        first: None,
        memory_mib: u64::MAX,
        chunk: 4096,
    };
    Agent::new(config, log_with(changes), Pool::new(&[Class { size: 8192, count: 64 }]), Now::default())
}

/// They move the first replica of the first shard from `n0` to `n3`.
pub(crate) fn replacement() -> Vec<Change> {
    let shard = FIRST_SHARD;
    let replica = ReplicaId(0);
    vec![
        Change::SetNode { node: node(3, "") },
        Change::Move { shard, replica, to: NodeId(3) },
        Change::Drop { shard, replica },
    ]
}

/// After [`replacement`], they split a new tenant between the first shard and a second one on the same nodes.
pub(crate) fn split() -> Vec<Change> {
    let tenant = TenantId(1);
    let from = FIRST_SHARD;
    let nodes = (1..4).map(NodeId).collect();
    let steps = [
        SplitChange::Begin { tenant, from, span: (0, 9), is_dedicated: false, nodes },
        SplitChange::Fence { config: 1, view: 1 },
        SplitChange::Decide { op: 9 },
        SplitChange::End,
    ];

    let mut changes = vec![
        Change::AddTenant { id: tenant, name: "acme".into(), shards: [from].into(), is_dedicated: false },
        Change::TenantReady { id: tenant },
    ];
    changes.extend(steps.map(|change| Change::Split { change }));
    changes
}
