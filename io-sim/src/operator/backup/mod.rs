//! Backups of a cluster under its faults, and the clusters that are restored from them.
//!
//! Invariant: a backup has only committed ops, so the checkers know what a restore brings back.

mod copy;
mod restore;
pub(crate) mod shard;

use std::collections::BTreeMap;
use std::time::Duration;

use tigerchat_core::directory::{DirectoryLog, Request};
use tigerchat_core::types::ShardId;
use tigerchat_core::vsr::replica::Status;

use self::shard::ShardBackup;
use crate::faults::cluster::CREATED;
use crate::faults::mix::Operation;
use crate::observe::record::Record;
use crate::workload::notices::Notice;
use crate::world::World;
use crate::world::network::Place;
use crate::world::random::Random;

/// The longest time between the copies of two shards.
const BETWEEN_SHARDS: Duration = Duration::from_millis(100);

struct ClusterBackup {
    directory: DirectoryLog,
    shards: BTreeMap<ShardId, ShardBackup>,
}

impl World<'_> {
    /// Begins an operation with the steps of `tigerctl backup`: each shard at its own moment, and then the directory.
    /// `None` if the run has stopped.
    fn back_up_cluster(&mut self, operation: Operation, random: &mut Random) -> Option<ClusterBackup> {
        self.cluster.faults.spares_files = true;
        if !self.await_directory()
            || !self.await_step("the shards and tenants of a backup", |world| world.has_final_tenants())
        {
            return None;
        }
        self.set_tenant_rules();
        self.announce(Notice::Begun(operation));

        let mut shards = BTreeMap::new();
        for shard in Vec::from_iter(self.cluster.seen.directory.data_shards().map(|it| it.id)) {
            self.run_for(random.duration(&(Duration::ZERO..=BETWEEN_SHARDS)));

            let mut backup = None;
            self.await_step("the backup of a shard", |world| {
                backup = world.back_up_shard(shard);
                backup.is_some()
            });
            let backup = backup?;
            self.record(Record::Note(format!("shard {} is backed up to op {}", shard.0, backup.head())));
            shards.insert(shard, backup);
        }
        Some(ClusterBackup { directory: self.newest_directory_log(), shards })
    }

    fn newest_directory_log(&self) -> DirectoryLog {
        DirectoryLog::decode(&self.cluster.seen.log).expect("an agent stores a valid log")
    }

    /// Whether the operator has added all its shards and tenants, and each shard has a leader.
    fn has_final_tenants(&self) -> bool {
        let Some(agent) = self.coordinators().next().and_then(|host| self.agent(host)) else { return false };
        let changes_shards = |request: &Request| {
            matches!(
                request,
                Request::AddShards { .. } | Request::RemoveShard(_) | Request::CreateTenant { .. }
            )
        };

        let directory = &self.cluster.seen.directory;
        directory.is_complete
            && directory.open_split().is_none()
            && directory.data_shards().count() >= usize::from(self.cluster.setup.size().1)
            && CREATED.iter().all(|tenant| directory.tenant(*tenant).is_some())
            && !self.open_requests(agent).iter().any(changes_shards)
            && self.has_all_leaders()
    }

    fn has_all_leaders(&self) -> bool {
        self.cluster.seen.directory.shards.keys().all(|shard| self.current_leader(*shard).is_some())
    }

    /// A shard's primary, if it serves and has executed as much as any running replica.
    pub(crate) fn current_leader(&self, shard: ShardId) -> Option<Place> {
        self.groups.get(&shard)?;
        let primary = self.primary_of(shard)?;
        let state = self.view_of(primary).filter(|it| it.status == Status::Normal && !it.state_lost)?;

        let voters = self.voters_of(shard, self.replica(primary)?.members());
        let running = Vec::from_iter(voters.iter().filter_map(|place| self.view_of(*place)));
        let is_newest = running.iter().all(|it| it.view <= state.view && it.commit <= state.commit);
        (is_newest && 2 * running.len() > voters.len()).then_some(primary)
    }

    /// Copies the leader's file, or else that of a voter that has caught up.
    pub(crate) fn back_up_shard(&self, shard: ShardId) -> Option<ShardBackup> {
        let leader = self.current_leader(shard)?;
        let state = self.view_of(leader)?;
        let mut sources = self.voters_of(shard, self.replica(leader)?.members());
        sources.retain(|place| self.view_of(*place).is_some_and(|it| it.commit == state.commit));
        sources.sort_by_key(|place| *place != leader);

        let mut backup = sources.into_iter().find_map(|place| self.back_up_replica(place))?;
        backup.truncate(state.commit);
        Some(backup)
    }
}
