//! Where things run. A *place* is an event loop with one replica or one edge. Its *host* is the first place of its
//! process.
//!
//! Without a directory, every place is its own host. With one, the host runs the node's agent and any edge, and each data
//! file on that node gets a further place.
//!
//! Invariant: hosts come first, those that can have replicas before the others, and a place is never given to another replica.

use std::collections::BTreeSet;

use tigerchat_core::edge::Edge;
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_core::shard::membership::Members;
use tigerchat_core::types::{ReplicaId, ShardId};
use tigerchat_core::vsr::replica::ShardConfig;

use crate::nemesis::staged::quorum_crash::NewViews;
use crate::observe::observer::Watch;
use crate::world::network::Place;
use crate::world::process::{Process, Role};
use crate::world::random::Ppm;
use crate::world::{SHARD, World};

/// The most places of a run that is not large.
pub(crate) const PLACES_MAX: usize = 256;
pub(crate) const LARGE_PLACES_MAX: usize = 2_048;
/// The share of faults that go to the directory or to the users' shard, before any shard is chosen.
const AT_KEY_SHARDS: Ppm = 400_000;

/// The replicas of one shard.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) config: ShardConfig,
    pub(crate) places: Vec<Place>,
    /// Those that have left `places` with a file that was ahead of a fork, or because the shard was removed.
    pub(crate) abandoned: Vec<Place>,
    /// The number of ops that its histories have executed.
    pub(crate) executed: usize,
    /// The same for the clusters that restores have replaced.
    pub(crate) executed_before_restore: usize,
    /// Views in which some replica was normal. Those of the first shard are in [`World::views`].
    pub(crate) views: BTreeSet<u64>,
    pub(crate) new_views: NewViews,
}

impl Group {
    pub(crate) fn new(config: ShardConfig) -> Self {
        Self {
            config,
            places: Vec::new(),
            abandoned: Vec::new(),
            executed: 0,
            executed_before_restore: 0,
            views: BTreeSet::new(),
            new_views: NewViews::default(),
        }
    }
}

impl World<'_> {
    /// Adds a place to a host's process, or with `None`, a new host.
    pub(crate) fn add_place(&mut self, mut process: Process, host: Option<Place>) -> Place {
        let place = self.processes.len();
        let most = if self.drawn.is_large() { LARGE_PLACES_MAX } else { PLACES_MAX };
        assert!(place < most, "the balancer keeps moving replicas");
        process.host = host.unwrap_or(place);
        if let Role::Replica(_) = process.role {
            self.group_mut(process.shard).places.push(place);
        }
        if let Some(host) = host {
            process.clock.clone_from(&self.processes[host].clock);
            self.processes[host].guests.push(place);
            self.network.add_place(host);
        }
        self.histories.add_place(process.shard);
        self.processes.push(process);
        self.watches.push(Watch::default());
        self.queue.add_place();
        self.evidence.add_place();
        self.situations.add_place();
        place
    }

    /// Whether processes are nodes with an agent. The cluster then has a directory, or gets one during the run.
    pub(crate) fn has_agents(&self) -> bool {
        !self.cluster.machines.is_empty()
    }

    /// The number of hosts that faults can hit.
    pub(crate) fn hosts(&self) -> usize {
        if self.has_agents() { self.cluster.setup.probe() } else { self.processes.len() }
    }

    /// The number of hosts that can have replicas.
    pub(crate) fn nodes(&self) -> usize {
        if self.has_agents() { self.cluster.setup.nodes.len() } else { self.replicas() }
    }

    pub(crate) fn host_of(&self, place: Place) -> Place {
        self.processes[place].host
    }

    /// All places of this place's process.
    pub(crate) fn places_with(&self, place: Place) -> Vec<Place> {
        let host = self.host_of(place);
        [&[host][..], &self.processes[host].guests].concat()
    }

    /// Those of them that have a disk, even a lost one.
    pub(crate) fn disks_with(&self, place: Place) -> Vec<Place> {
        self.places_with(place).into_iter().filter(|it| self.processes[*it].disk.is_some()).collect()
    }

    /// The places of the data files that a host has now.
    pub(crate) fn files_on(&self, host: Place) -> Vec<Place> {
        self.disks_with(host).into_iter().filter(|it| !self.lost.has_no_disk(*it)).collect()
    }

    /// The place that a replica has on a node.
    pub(crate) fn guest(&self, host: Place, key: (ShardId, ReplicaId)) -> Option<Place> {
        self.processes[host].guests.iter().copied().find(|place| self.key_at(*place) == key)
    }

    pub(crate) fn shard_at(&self, place: Place) -> ShardId {
        self.processes[place].shard
    }

    pub(crate) fn running_edges(&self) -> impl Iterator<Item = &Edge> {
        self.processes.iter().filter_map(|one| one.node.as_ref()?.edge())
    }

    pub(crate) fn edge_at(&mut self, place: Place) -> Option<&mut Edge> {
        self.processes[place].node.as_mut()?.edge_mut()
    }

    pub(crate) fn id_at(&self, place: Place) -> ReplicaId {
        let Role::Replica(id) = self.processes[place].role else { panic!("place {place} has no replica") };
        id
    }

    pub(crate) fn key_at(&self, place: Place) -> (ShardId, ReplicaId) {
        (self.shard_at(place), self.id_at(place))
    }

    pub(crate) fn group_mut(&mut self, shard: ShardId) -> &mut Group {
        self.groups.get_mut(&shard).expect("a shard gets its group with its first replica")
    }

    /// The shards that have replicas. A node that was down when it was removed keeps the files of removed shards.
    pub(crate) fn shards(&self) -> Vec<ShardId> {
        let is_installed =
            |place| self.cluster.machines.get(self.host_of(place)).is_none_or(|it| it.is_installed);
        let has_file = |group: &Group| {
            group.places.iter().any(|place| !self.lost.has_no_disk(*place) && is_installed(*place))
        };
        self.groups.iter().filter(|(_, group)| has_file(group)).map(|(shard, _)| *shard).collect()
    }

    pub(crate) fn replicas_of(&self, shard: ShardId) -> impl Iterator<Item = Place> + Clone {
        self.groups[&shard].places.iter().copied()
    }

    /// The other replicas of the shard of these.
    pub(crate) fn peers_of(&self, some: &[Place]) -> Vec<Place> {
        let shard = some.first().map_or(SHARD, |place| self.shard_at(*place));
        self.replicas_of(shard).filter(|place| !some.contains(place)).collect()
    }

    /// The place of a member. A new node may have formatted a file with the same id before it knew the directory.
    pub(crate) fn member(&self, shard: ShardId, id: ReplicaId) -> Option<Place> {
        let placed = self.cluster.seen.directory.shards.get(&shard).and_then(|it| it.replica(id));
        let is_there = |place: &Place| placed.is_none_or(|it| usize::from(it.node.0) == self.host_of(*place));
        self.replicas_of(shard).find(|place| self.id_at(*place) == id && is_there(place))
    }

    pub(crate) fn voters_of(&self, shard: ShardId, members: &Members) -> Vec<Place> {
        members.voters().filter_map(|id| self.member(shard, id)).collect()
    }

    /// The primary of a shard's highest view, if it is up. The directory's is on the coordinator.
    pub(crate) fn primary_of(&self, shard: ShardId) -> Option<Place> {
        let views = self.current_replicas(shard).filter_map(|place| Some((self.view_of(place)?, place)));
        views.filter(|(view, _)| view.is_primary).max_by_key(|(view, _)| view.view).map(|(_, place)| place)
    }

    /// The membership with the highest config number that any running replica uses.
    pub(crate) fn members_of(&self, shard: ShardId) -> Option<&Members> {
        let all = self.current_replicas(shard).filter_map(|place| Some(self.replica(place)?.members()));
        all.filter(|members| !members.is_unknown()).max_by_key(|members| members.number)
    }

    /// The healed replicas that are members. These must converge.
    pub(crate) fn core_of(&self, shard: ShardId) -> BTreeSet<Place> {
        let is_healed = |place: &Place| self.core.contains(place);
        match self.members_of(shard) {
            Some(members) => {
                members.ids().filter_map(|id| self.member(shard, id)).filter(is_healed).collect()
            }
            None => self.current_replicas(shard).filter(is_healed).collect(),
        }
    }

    /// The same for all shards.
    pub(crate) fn all_core_members(&self) -> Vec<Place> {
        self.shards().into_iter().flat_map(|shard| self.core_of(shard)).collect()
    }

    /// The target of a fault.
    pub(crate) fn some_shard(&mut self) -> ShardId {
        let mut shards = self.shards();
        if shards.len() < 2 {
            return SHARD;
        }

        // The files of both may be missing.
        let is_key = |shard: &ShardId| [DIRECTORY, SHARD].contains(shard);
        if self.random.chance(AT_KEY_SHARDS) && shards.iter().any(is_key) {
            shards.retain(is_key);
        }
        *self.random.pick(&shards)
    }

    pub(crate) fn some_primary(&mut self) -> Option<Place> {
        let shard = self.some_shard();
        self.primary_of(shard)
    }

    pub(crate) fn some_replica(&mut self, shard: ShardId) -> Place {
        *self.random.pick(&self.groups[&shard].places)
    }

    pub(crate) fn some_edge(&mut self) -> Place {
        *self.random.pick(&self.edge_places)
    }

    /// One of a host's replicas, or the host if it has no other place.
    pub(crate) fn some_place_on(&mut self, host: Place) -> Place {
        let guests = &self.processes[host].guests;
        if guests.is_empty() { host } else { *self.random.pick(guests) }
    }
}
