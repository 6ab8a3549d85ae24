//! All orders of one `tigerctl recover`, in any state of the regions.
//!
//! Invariant: each order is applied to a copy of the directory while it is planned. So whatever the directory would
//! refuse is refused before the first order is given.

use alloc::format;
use alloc::vec::Vec;

use super::{Change, Directory, DirectoryLog, NodeId, Observed, Recovery, Refusal, RegionChange};
use crate::errors::ErrorCode;
use crate::shard::lineage::{LogTail, Survivor};
use crate::shard::map::DIRECTORY;
use crate::types::{ClusterId, ShardId};

/// What a shard continues from.
#[derive(Clone, Copy, Debug)]
pub enum ForkSource<'a> {
    /// A data file on a node that [can host](RecoveryPlanner::can_host) the new group.
    InPlace(NodeId, &'a Survivor),
    /// A file that the operator sends to the first node of the new group.
    Upload(&'a Survivor),
    Empty,
}

#[derive(Debug)]
pub struct RecoveryOrders {
    /// The recovery of the directory's own group, which goes first.
    pub directory: Option<Recovery>,
    /// The log that this recovery continues.
    pub log: DirectoryLog,
    /// For the coordinator. One that `log` has already changes nothing.
    pub shards: Vec<Recovery>,
}

#[derive(Debug)]
pub struct RecoveryPlanner {
    /// The id in the configuration.
    cluster: ClusterId,
    original: DirectoryLog,
    /// The log with the orders so far.
    planned: DirectoryLog,
    observed: Observed,
    /// The nodes that can get the directory or an upload. They are in one region.
    hosts: Vec<NodeId>,
    /// The sources may commit until they are forked, and so leave any tail behind.
    has_running_sources: bool,
    /// The id of the directory's fork, if its group is lost.
    directory_fork: Option<ClusterId>,
    unix_seconds: u64,
    shards: Vec<Recovery>,
}

impl RecoveryPlanner {
    /// Begins the plan for the `lost` shards, among which may be the directory. `id` must be random.
    pub fn new(
        cluster: ClusterId,
        log: DirectoryLog,
        mut observed: Observed,
        lost: &[ShardId],
        id: ClusterId,
        unix_seconds: u64,
    ) -> Result<Self, Refusal> {
        let directory = log.directory();
        let is_up = |node: &NodeId| directory.is_active(*node) && observed.live(*node).is_some();
        let mut hosts: Vec<NodeId> = directory.nodes.keys().copied().filter(is_up).collect();
        if hosts.iter().any(|node| !directory.is_standby(*node)) {
            hosts.retain(|node| !directory.is_standby(*node));
        }
        let Some(&host) = hosts.first() else {
            let cause = "none of the directory's nodes answers: start one, even without its data, or use `tigerchat restore`";
            return Err(Refusal::new(ErrorCode::RecoveryImpossible, cause));
        };

        let mut planned = log.clone();
        let mut has_running_sources = false;
        if let Some(region) = directory.standby().filter(|_| directory.is_lost(host)) {
            if !directory.shards.keys().all(|shard| lost.contains(shard)) {
                let cause = format!(
                    "only {} answers, which a promotion has given up: start a node of the other region, or recover \
                     all shards at once",
                    region.name
                );
                return Err(Refusal::new(ErrorCode::RecoveryImpossible, cause));
            }

            // A region that has never learned of the promotion still runs its replicas, whose votes were given up.
            for node in observed.nodes.values_mut() {
                has_running_sources |= !core::mem::take(&mut node.report.replicas).is_empty();
            }
            append(
                &mut planned,
                &Change::Region { change: RegionChange::Promote { name: region.name.clone(), id } },
            );
        }

        let directory_fork = lost.contains(&DIRECTORY).then_some(id);
        Ok(Self {
            cluster,
            original: log,
            planned,
            observed,
            hosts,
            has_running_sources,
            directory_fork,
            unix_seconds,
            shards: Vec::new(),
        })
    }

    fn directory(&self) -> &Directory {
        self.planned.directory()
    }

    /// The region that becomes the active one again, because the one that was promoted over it does not answer.
    #[must_use]
    pub fn reclaimed_region(&self) -> Option<&str> {
        self.directory().active_region().filter(|_| self.original.directory().is_lost(self.hosts[0]))
    }

    /// Whether a file can be forked on this node. Any other node's file must be uploaded.
    #[must_use]
    pub fn can_host(&self, node: NodeId) -> bool {
        !self.directory().is_lost(node)
    }

    /// Plans the recovery of a shard that holds rooms. `id` must be random.
    pub fn add(&mut self, shard: ShardId, id: ClusterId, source: ForkSource<'_>) -> Result<(), Refusal> {
        let host = self.hosts[self.shards.len() % self.hosts.len()];
        let nothing = Survivor::default();
        let first = match source {
            ForkSource::InPlace(node, survivor) => (node, survivor),
            ForkSource::Upload(survivor) => (host, survivor),
            ForkSource::Empty => (host, &nothing),
        };

        // The directory's own recovery is planned last, but takes effect first.
        let generation = match self.directory_fork {
            Some(_) => self.directory().next_generation(self.unix_seconds),
            None => self.directory().position().0,
        };
        let id = self.directory().fork_rank_in(generation).next_id(self.cluster, id);

        let mut recovery =
            Recovery::plan(self.directory(), &self.observed, (shard, id), first, self.unix_seconds)?;
        match source {
            ForkSource::InPlace(..) if self.has_running_sources => recovery.plan.tail = LogTail::default(),
            ForkSource::InPlace(..) => {}
            ForkSource::Upload(_) => recovery.plan.source = None,
            ForkSource::Empty => recovery.plan.source = Some(recovery.plan.first),
        }

        if let Some(change) = recovery.resolve(self.directory(), &self.observed)? {
            append(&mut self.planned, &change);
        }
        self.shards.push(recovery);
        Ok(())
    }

    pub fn finish(self) -> Result<RecoveryOrders, Refusal> {
        // While a region is lost, a new coordinator would fork displaced shards by itself, and nodes would make mirrors
        // of the files that the plan needs. So the shards' forks take effect together with that of the directory.
        let has_lost_region = self.directory().standby().is_some_and(|it| it.lost.is_some());
        let log = if has_lost_region { self.planned } else { self.original };
        let Some(id) = self.directory_fork else {
            return Ok(RecoveryOrders { directory: None, log, shards: self.shards });
        };

        let first = (self.hosts[0], &Survivor::default());
        let mut recovery =
            Recovery::plan(log.directory(), &self.observed, (DIRECTORY, id), first, self.unix_seconds)?;
        recovery.plan.source = None;
        recovery.resolve(log.directory(), &self.observed)?;
        Ok(RecoveryOrders { directory: Some(recovery), log, shards: self.shards })
    }
}

fn append(log: &mut DirectoryLog, change: &Change) {
    log.append(log.directory().version + 1, &change.encode());
}
