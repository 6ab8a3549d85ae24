//! The `cluster-placement` checker (I62): after healing the balancer comes to rest and stays there, with every shard on
//! distinct live nodes and zones, and with replicas and leaders spread evenly. A new cluster starts with even replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use io_sim::cluster::record::{Phase, Record, Snapshot};
use tigerchat_core::directory::{Directory, NodeId, NodeState, ShardEntry};
use tigerchat_core::types::{Instant, ReplicaId, ShardId};

use super::matching::most_even;
use super::{Checker, Run, require};

/// Of every shard of a cluster run.
const REPLICAS: usize = 3;
/// The directory's own group does not count toward a node's share.
const DIRECTORY: ShardId = ShardId(0);
/// A new cluster waits 10 s for a missing node. The margin is for the drift of clocks.
const WAIT_FOR_NODES: Duration = Duration::from_secs(9);

#[derive(Debug, Default)]
pub(super) struct Placement {
    started: Option<Instant>,
    is_founded: bool,
}

struct End<'a> {
    directory: &'a Directory,
    snapshot: &'a Snapshot,
    /// The nodes that are active and have not died: those of the active region, and those of the standby.
    live: Vec<NodeId>,
    standby: Vec<NodeId>,
}

fn hosts(shard: &ShardEntry) -> impl Iterator<Item = NodeId> {
    shard.replicas.iter().map(|placed| placed.node)
}

/// A node that starts without a directory may format this replica, and does not delete it unless it was placed.
fn is_stray(node: NodeId, file: (ShardId, ReplicaId)) -> bool {
    usize::from(node.0) >= REPLICAS && file == (ShardId(1), ReplicaId(node.0))
}

/// Checks the first directory of a new cluster that cannot have given up waiting for a node.
fn check_first(directory: &Directory) -> Result<(), String> {
    let zones = || directory.nodes.values().map(|node| &node.zone).filter(|zone| !zone.is_empty());
    let shares_zones = BTreeSet::from_iter(zones()).len() < zones().count();

    let placed = || directory.shards.values().filter(|shard| shard.id != DIRECTORY).flat_map(hosts);
    let counts = Vec::from_iter(directory.nodes.keys().map(|node| placed().filter(|it| it == node).count()));
    let spread = counts.iter().max().unwrap_or(&0) - counts.iter().min().unwrap_or(&0);
    require(shares_zones || spread <= 1, || {
        format!("the nodes of a new cluster start with {counts:?} replicas")
    })
}

impl End<'_> {
    fn zone(&self, node: NodeId) -> &str {
        &self.directory.nodes[&node].zone
    }

    /// A node without a zone shares it with no other.
    fn count_zones(&self, nodes: impl Iterator<Item = NodeId>) -> usize {
        let zone = |node| (self.zone(node), self.zone(node).is_empty().then_some(node));
        nodes.map(zone).collect::<BTreeSet<_>>().len()
    }

    /// The difference between the live nodes that occur most and least often.
    fn spread(&self, nodes: &[NodeId]) -> usize {
        let counts = || self.live.iter().map(|live| nodes.iter().filter(|node| *node == live).count());
        counts().max().unwrap_or(0) - counts().min().unwrap_or(0)
    }

    /// Checks a shard's replicas, and returns the node of its leader.
    fn check_shard(&self, shard: &ShardEntry) -> Result<NodeId, String> {
        let (id, nodes) =
            (shard.id.0, BTreeSet::from_iter(hosts(shard).filter(|node| self.live.contains(node))));
        require(nodes.len() == REPLICAS && shard.replicas.len() == REPLICAS, || {
            format!("shard {id} ends on {} live nodes: {:?}", nodes.len(), shard.replicas)
        })?;
        let (zones, most) =
            (self.count_zones(hosts(shard)), self.count_zones(self.live.iter().copied()).min(REPLICAS));
        require(zones == most, || format!("shard {id} ends in {zones} zones, but could be in {most}"))?;
        let (ids, mut leaders) =
            (BTreeSet::from_iter(shard.replicas.iter().map(|placed| placed.id)), Vec::new());
        for placed in &shard.replicas {
            let running = self.snapshot.nodes[&placed.node].replicas.iter();
            let replica =
                running.into_iter().find(|replica| (replica.shard, replica.id) == (shard.id, placed.id));
            let replica =
                replica.ok_or_else(|| format!("replica {} of shard {id} does not run", placed.id.0))?;
            require(BTreeSet::from_iter(replica.members.iter().copied()) == ids, || {
                format!(
                    "replica {} of shard {id} has the members {:?}, but {ids:?} are placed",
                    placed.id.0, replica.members
                )
            })?;
            leaders.extend(replica.is_primary.then_some(placed.node));
        }
        require(leaders.len() == 1, || format!("shard {id} ends with {} leaders", leaders.len()))
            .map(|()| leaders[0])
    }

    fn check_nodes(&self) -> Result<(), String> {
        if let Some(node) = self.directory.nodes.values().find(|node| node.state == NodeState::Retiring) {
            return Err(format!("node {} is still being removed", node.id.0));
        }
        for id in self.live.iter().chain(&self.standby) {
            let (node, newest) = (&self.snapshot.nodes[id], self.directory.version);
            require(node.version == newest, || {
                format!("node {} ends with version {} of {newest}", id.0, node.version)
            })?;
            let is_placed = |(shard, replica): (ShardId, ReplicaId)| {
                let members = self.directory.shards.get(&shard).into_iter().flat_map(|shard| &shard.replicas);
                let mut all = members.chain(self.directory.mirrors_of(shard));
                all.any(|placed| (placed.id, placed.node) == (replica, *id))
            };
            let files = node.files.iter().copied().filter(|file| !is_stray(*id, *file));
            let running = node.replicas.iter().map(|replica| (replica.shard, replica.id));
            if let Some((shard, replica)) = files.chain(running).find(|replica| !is_placed(*replica)) {
                return Err(format!("node {} still has replica {} of shard {}", id.0, replica.0, shard.0));
            }
        }
        Ok(())
    }

    /// The nodes that may lead a shard: those in the preferred zone, if it has any there.
    fn candidates(&self, shard: &ShardEntry) -> Vec<NodeId> {
        let zone = &self.directory.settings.preferred_zone;
        let preferred =
            Vec::from_iter(hosts(shard).filter(|node| !zone.is_empty() && self.zone(*node) == zone));
        if preferred.is_empty() { hosts(shard).collect() } else { preferred }
    }

    fn check(&self) -> Result<(), String> {
        let mut leaders = BTreeMap::new();
        for shard in self.directory.shards.values() {
            let leader = self.check_shard(shard)?;
            require(self.candidates(shard).contains(&leader), || {
                format!(
                    "the leader of shard {} ends on node {}, outside the preferred zone",
                    shard.id.0, leader.0
                )
            })?;
            leaders.extend((shard.id != DIRECTORY).then_some((shard.id.0, leader)));
        }
        self.check_nodes()?;
        let shards = || self.directory.shards.values().filter(|shard| shard.id != DIRECTORY);
        let replicas = self.spread(&Vec::from_iter(shards().flat_map(hosts)));
        let shares_zones = self.count_zones(self.live.iter().copied()) < self.live.len();
        require(shares_zones || replicas <= 1, || {
            format!("one node ends with {replicas} more replicas than another")
        })?;
        let best = self.spread(&most_even(&Vec::from_iter(shards().map(|shard| self.candidates(shard)))));
        let spread = self.spread(&Vec::from_iter(leaders.values().copied()));
        require(spread <= best, || {
            format!(
                "one node ends with {spread} more leaders than another, where {best} is possible: {leaders:?}"
            )
        })
    }
}

impl Checker for Placement {
    fn name(&self) -> &'static str {
        "cluster-placement"
    }

    fn check(&mut self, run: &Run, record: &Record) -> Result<(), String> {
        let started = *self.started.get_or_insert(run.now);
        match record {
            Record::Directory(directory) if !self.is_founded => {
                self.is_founded = true;
                let has_all_nodes = directory.spreads && run.now.since(started) < WAIT_FOR_NODES;
                if has_all_nodes { check_first(directory) } else { Ok(()) }
            }
            Record::Unsettled { placement, .. } if !placement.is_empty() => {
                Err(format!("long after healing, the placement has not converged: {}", placement.join("; ")))
            }
            Record::Step { .. } | Record::Directory(_) | Record::Leader { .. } | Record::Members { .. }
                if matches!(run.phase, Phase::Quiet | Phase::Listing) =>
            {
                Err(format!("the placement changes after it has converged: {record}"))
            }
            Record::Retired { node, files } => {
                require(files.iter().all(|file| is_stray(*node, *file)), || {
                    format!("node {} was removed, but still has the files {files:?}", node.0)
                })
            }
            Record::End(snapshot) => {
                let active = run.directory.nodes.values().filter(|node| node.state == NodeState::Active);
                let alive = active.map(|node| node.id).filter(|id| snapshot.nodes.contains_key(id));
                let (standby, live) = alive.partition(|id| run.directory.is_standby(*id));
                End { directory: &run.directory, snapshot, live, standby }.check()
            }
            _ => Ok(()),
        }
    }
}
