//! The loss of a whole cluster, and the steps of `tigerchat init --restore` on new machines at its addresses.
//!
//! Invariant: the new cluster gets nothing from the old one but the backup and the operator's copy of the directory.

use std::ops::RangeInclusive;
use std::time::Duration;

use tigerchat_core::directory::{DirectoryLog, Founding, NodeId};
use tigerchat_core::fork::reconcile::amend_backup;
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_core::types::{ClusterId, ReplicaId};
use tigerchat_core::vsr::replica::ShardConfig;
use tigerchat_core::wire::stores::Origin;

use super::ClusterBackup;
use crate::faults::cluster::REPLICAS;
use crate::faults::mix::Operation;
use crate::observe::record::Record;
use crate::operator::console::Console;
use crate::operator::witnesses::Witnesses;
use crate::run::operations::LOOK;
use crate::workload::notices::{Fork, Notice};
use crate::world::World;
use crate::world::cluster::Machine;
use crate::world::network::Place;
use crate::world::places::Group;
use crate::world::random::Random;

/// The age of the backup when the cluster is lost.
const BACKUP_AGE: RangeInclusive<Duration> = Duration::from_millis(200)..=Duration::from_millis(1_500);
/// The time without any cluster. The old cluster's last replies and requests arrive meanwhile.
const OUTAGE: Duration = Duration::from_secs(1);

impl World<'_> {
    pub(crate) fn run_restore(&mut self, random: &mut Random) {
        let Some(mut backup) = self.back_up_cluster(Operation::Restore, random) else { return };
        self.run_for(random.duration(&BACKUP_AGE));

        self.record(Record::Note("all machines are lost".into()));
        let machines = Vec::from_iter(0..self.cluster.machines.len());
        self.hold_down(&machines);
        self.run_for(OUTAGE);
        amend_backup(&mut backup.directory, &self.newest_directory_log());

        let cluster = self.new_cluster_id(random);
        let heads = backup.shards.iter().map(|(shard, it)| (*shard, it.head()));
        for (shard, op) in [(DIRECTORY, 0)].into_iter().chain(heads) {
            self.announce(Notice::Forked(Fork {
                cause: Operation::Restore,
                shard,
                op,
                certain_op: op,
                cluster,
            }));
        }

        self.discard_machines();
        self.found_from_backup(cluster, backup);
        self.run_for(LOOK);
        self.disturb_stage(&Vec::from_iter(0..REPLICAS));
        self.await_step("the start of the restored cluster", |world| world.has_all_leaders());
        self.await_step("the takeover of the store", |world| world.tidy_store());

        // The shards are from different moments, so the edges must compare what they have in common.
        let nodes = self.active_nodes();
        Console::new(self, &nodes).await_comparison();
        self.end_operation(Operation::Restore, None);
    }

    /// An id whose uploads can be told from those of this cluster and of the original.
    pub(super) fn new_cluster_id(&self, random: &mut Random) -> ClusterId {
        let Origin(origin) = Origin::of(self.config.cluster);
        let origin = origin.wrapping_add(random.within(1..=1_000) as u16);
        ClusterId(u128::from(random.u64()) << 16 | u128::from(origin))
    }

    /// Leaves each host without files, and forgets what the run knew of the old cluster.
    fn discard_machines(&mut self) {
        for host in 0..self.cluster.machines.len() {
            self.wipe(host);
            self.processes[host].guests.clear();
            self.cluster.machines[host] = Machine::default();
        }

        self.cluster.seen.forget_cluster();
        self.cluster.operator.forget_cluster();
        self.cluster.settled_files.clear();
        self.cluster.witnesses = Witnesses::default();
    }

    /// Writes the data files and the directory of a new cluster, and starts its machines.
    pub(super) fn found_from_backup(&mut self, cluster: ClusterId, backup: ClusterBackup) {
        self.config.cluster = cluster;
        for group in self.groups.values_mut() {
            let executed = group.executed_before_restore + group.executed;
            *group = Group::new(ShardConfig { cluster, ..group.config.clone() });
            group.executed_before_restore = executed;
        }

        let nodes = Vec::from_iter(0..self.cluster.setup.standby().start);
        let log = self.restored_directory(&backup, &nodes);
        for &host in &nodes {
            self.observe_log(host, log.bytes());
            let machine = &mut self.cluster.machines[host];
            machine.cached = log.bytes().into();
            machine.reached = log.directory().position();
        }

        let founders = self.first_members(ReplicaId(0));
        for (shard, mut files) in backup.shards {
            files.set_members(founders.clone());
            for placed in &log.directory().shards[&shard].replicas {
                let config = ShardConfig { cluster, replica: placed.id, ..files.config().clone() };
                let place = self.format_file(placed.node.0.into(), config, founders.clone());
                self.restore_replica(place, &files);
            }
        }

        let edge_nodes = self.nodes()..self.hosts();
        nodes.into_iter().chain(edge_nodes).for_each(|host| self.install(host));
    }

    fn restored_directory(&self, backup: &ClusterBackup, nodes: &[Place]) -> DirectoryLog {
        let setup = &self.cluster.setup;
        let config = setup.agent_config(0, NodeId(0).address(), &self.config, None);
        let founders = self.first_members(ReplicaId(0));
        let founding = Founding {
            nodes: nodes.iter().map(|host| setup.entry(*host)).collect(),
            voters: founders.voters().collect(),
            highest: founders.highest,
            first_sizes: config.sizes,
            directory_sizes: config.directory_sizes,
            shards: None,
            memory_mib: 0,
        };

        let change = founding.restoring(backup.directory.directory()).expect("the backup can be restored");
        let mut log = DirectoryLog::default();
        log.append(1, &change.encode());
        assert!(log.directory().exists(), "the restored directory is invalid");
        log
    }
}
