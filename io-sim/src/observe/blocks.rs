//! The residents' blocks on each shard: those from before a fork, and where they are in the end.

use std::time::Duration;

use tigerchat_core::directory::Directory;
use tigerchat_core::types::{ShardId, TenantId};

use crate::observe::record::Record;
use crate::workload::residents;
use crate::world::World;

/// Long enough for an edge to take over the comparison of another, and to finish it across regions.
const COMPARED_WITHIN_S: u32 = 60;

impl World<'_> {
    /// The blocked users and stamps on a shard's most advanced replica. `None` if they cannot be read.
    fn blocked_on(&self, shard: ShardId, tenant: TenantId) -> Option<Vec<(String, u64)>> {
        let entry = self.cluster.seen.directory.shards.get(&shard)?;
        let running = self.replicas_of(shard).filter_map(|place| self.replica(place));
        let members = running.filter(|it| entry.replica(it.config().replica).is_some());
        members.max_by_key(|it| it.observe().commit)?.machine().blocked(tenant, &mut self.blocks_of(shard))
    }

    /// Whether some shard's copy of a tenant's blocks names other users than the first shard's list.
    pub(crate) fn has_stale_block_copy(&self, tenant: TenantId) -> bool {
        let directory = &self.cluster.seen.directory;
        let shards = directory.tenant(tenant).into_iter().flat_map(|it| &it.shards);
        let lists = shards.filter_map(|shard| self.blocked_on(*shard, tenant));
        let names = lists.map(|list| Vec::from_iter(list.into_iter().map(|it| it.0)));
        Vec::from_iter(names).windows(2).any(|pair| pair[0] != pair[1])
    }

    /// Call it before a version of the directory becomes the newest. A later block may lack a copy until its client retries.
    pub(crate) fn note_blocks_before_fork(&mut self, new: &Directory) {
        let old = self.cluster.seen.directory.clone();
        for tenant in old.tenants.iter().filter(|it| residents::owns(it.id)) {
            if tenant.shards.iter().any(|shard| new.forks_of(*shard).len() > old.forks_of(*shard).len()) {
                let blocks = self.blocked_on(tenant.shards[0], tenant.id).unwrap_or_default();
                self.cluster.seen.blocks_before_fork.extend(blocks.into_iter().map(|it| (tenant.id, it)));
            }
        }
    }

    /// A record for each shard that has a copy of blocks from before a fork.
    fn block_copies(&self) -> Vec<Record> {
        let seen = &self.cluster.seen;
        let mut records = Vec::new();
        for tenant in seen.directory.tenants.iter().filter(|it| residents::owns(it.id)) {
            let mut own = self.blocked_on(tenant.shards[0], tenant.id).unwrap_or_default();
            own.retain(|it| seen.blocks_before_fork.contains(&(tenant.id, it.clone())));

            let names = |blocks: &[(String, u64)]| Vec::from_iter(blocks.iter().map(|it| it.0.clone()));
            for &shard in tenant.shards[1..].iter().filter(|_| !own.is_empty()) {
                let Some(copy) = self.blocked_on(shard, tenant.id) else { continue };
                records.push(Record::Blocks {
                    tenant: tenant.id,
                    shard,
                    listed: names(&own),
                    copied: names(&copy),
                });
            }
        }
        records
    }

    pub(crate) fn record_block_copies(&mut self) {
        let differs = |record: &Record| matches!(record, Record::Blocks { listed, copied, .. } if listed.iter().any(|it| !copied.contains(it)));
        for _ in 0..COMPARED_WITHIN_S {
            if self.stopped || !self.block_copies().iter().any(differs) {
                break;
            }
            self.run_for(Duration::from_secs(1));
        }
        if !self.stopped {
            self.block_copies().into_iter().for_each(|record| self.record(record));
        }
    }
}
