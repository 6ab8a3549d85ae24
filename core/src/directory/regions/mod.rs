//! The standby region: its nodes, each shard's mirrors, and the changes that move shards between the regions.
//!
//! Invariant: all members of a shard are in one region, and all its mirrors in the other. The directory records which region
//! should be active, and the coordinator takes each shard there by itself, so a command has only one step to lose.
//!
//! | module | job |
//! |---|---|
//! | `requests` | an operator's requests |
//! | `steps` | what the coordinator does next |
//! | `status` | how far the mirrors have got |

mod requests;
mod status;
mod steps;

use alloc::string::String;
use alloc::vec::Vec;

pub use self::requests::RegionRequest;
pub use self::status::{MirrorReport, ShardCopy};
pub(super) use self::steps::{later_view, next_step, waits};
use super::codec::{fields, variants};
use super::state::{Directory, NodeEntry, NodeId, NodeState, Placed, ShardEntry, require};
use crate::shard::lineage::{Handover, MirrorTerms};
use crate::shard::map::DIRECTORY;
use crate::types::{ClusterId, ReplicaId, ShardId};
use crate::vsr::mirror::Copies;
use crate::wire::codec::Malformed;

/// The region that is not active.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Standby {
    pub name: String,
    /// All other nodes are in the active region.
    pub nodes: Vec<NodeId>,
    /// A promotion has given it up, and the ids of its forks derive from this one. It runs no replica until it rejoins.
    pub lost: Option<ClusterId>,
}
fields!(Standby: name, nodes, lost);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Regions {
    /// Empty until the first standby is added.
    active: String,
    standby: Option<Standby>,
    /// The version of the last promotion.
    pub(super) promoted: u64,
    /// In the order of their shards.
    shards: Vec<Mirrored>,
}
fields!(Regions: active, standby, promoted, shards);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Mirrored {
    shard: ShardId,
    /// In the order of their ids.
    mirrors: Vec<Placed>,
    /// The handover in progress, and the one that the members have come by.
    pending: Option<Handover>,
    done: Option<Handover>,
    /// The former mirrors of a shard that has forked from one of them.
    spent: Vec<Placed>,
}
fields!(Mirrored: shard, mirrors, pending, done, spent);
fields!(Handover: config, view);

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RegionChange {
    /// Adds the standby region, or further nodes to it.
    Add { active: String, name: String, nodes: Vec<NodeEntry> },
    /// Removes it with its nodes.
    Remove,
    /// Places mirrors with the next ids, and drops the one that they replace.
    Mirror { shard: ShardId, replaces: Option<ReplicaId>, nodes: Vec<NodeId> },
    /// Exchanges the active and the standby region.
    Switch,
    /// Lets the members with this config number hand the shard over to its mirrors, which begin in `view`.
    BeginHandover { shard: ShardId, config: u32, view: u64 },
    /// Members and mirrors have changed places, or else that config number has passed without it.
    EndHandover { shard: ShardId, is_done: bool },
    /// Makes a region the active one, and gives the other up.
    Promote { name: String, id: ClusterId },
    /// The replicas of the lost region start again, as mirrors.
    Rejoin,
}
variants!(RegionChange:
    1 => Add { active, name, nodes },
    2 => Remove {},
    3 => Mirror { shard, replaces, nodes },
    4 => Switch {},
    5 => BeginHandover { shard, config, view },
    6 => EndHandover { shard, is_done },
    7 => Promote { name, id },
    8 => Rejoin {},
);

impl Regions {
    fn of(&self, shard: ShardId) -> Option<&Mirrored> {
        self.shards.binary_search_by_key(&shard, |it| it.shard).ok().map(|at| &self.shards[at])
    }

    fn of_mut(&mut self, shard: ShardId) -> &mut Mirrored {
        let at = self.shards.partition_point(|it| it.shard < shard);
        if self.of(shard).is_none() {
            self.shards.insert(at, Mirrored { shard, ..Mirrored::default() });
        }
        &mut self.shards[at]
    }
}

impl Directory {
    /// The name of the active region, once the cluster has had a second.
    #[must_use]
    pub fn active_region(&self) -> Option<&str> {
        Some(self.regions.active.as_str()).filter(|name| !name.is_empty())
    }

    #[must_use]
    pub fn standby(&self) -> Option<&Standby> {
        self.regions.standby.as_ref()
    }

    #[must_use]
    pub fn is_standby(&self, node: NodeId) -> bool {
        self.standby().is_some_and(|it| it.nodes.contains(&node))
    }

    #[must_use]
    pub fn region_of(&self, node: NodeId) -> Option<&str> {
        self.standby()
            .filter(|it| it.nodes.contains(&node))
            .map(|it| it.name.as_str())
            .or(self.active_region())
    }

    /// Names a region in a message, if there are two.
    pub(super) fn in_region(&self, is_standby: bool) -> String {
        let name = self.standby().map(|it| if is_standby { &it.name } else { &self.regions.active });
        name.map(|name| alloc::format!(" in the region {name}")).unwrap_or_default()
    }

    /// Whether a node is in a region that a promotion has given up.
    #[must_use]
    pub fn is_lost(&self, node: NodeId) -> bool {
        self.standby().is_some_and(|it| it.lost.is_some()) && self.is_standby(node)
    }

    /// Whether a shard's members are in the standby region, as they are for a while after a switch or a promotion.
    #[must_use]
    pub fn is_displaced(&self, shard: &ShardEntry) -> bool {
        shard.replicas.first().is_some_and(|it| self.is_standby(it.node))
    }

    /// A shard's mirrors. Those in a lost region do not run.
    #[must_use]
    pub fn mirrors_of(&self, shard: ShardId) -> &[Placed] {
        self.regions.of(shard).filter(|_| self.hosted_shard(shard).is_some()).map_or(&[], |it| &it.mirrors)
    }

    #[must_use]
    pub fn is_mirror(&self, shard: ShardId, replica: ReplicaId) -> bool {
        self.mirrors_of(shard).iter().any(|it| it.id == replica)
    }

    #[must_use]
    pub fn is_handing_over(&self, shard: ShardId) -> bool {
        self.pending_handover(shard).is_some()
    }

    /// Whether a replica is certain not to be a voter.
    pub(super) fn starts_as_mirror(&self, shard: ShardId, replica: ReplicaId) -> bool {
        (self.is_mirror(shard, replica) && !self.is_handing_over(shard)) || self.is_copying(shard)
    }

    /// The terms for [making mirrors](crate::fork::make_mirror_on) of a shard's files.
    #[doc(hidden)]
    #[must_use]
    pub fn mirror_terms(&self, shard: ShardId) -> MirrorTerms {
        MirrorTerms {
            forks: self.forks_of(shard),
            // The members that a promotion has left behind start again only after a rejoin.
            saved_forks: self.has_standing_promotion(shard).into(),
            handed_over: self.regions.of(shard).and_then(|it| it.done).map(|it| it.config),
        }
    }

    pub(super) fn spent_mirrors(&self, shard: ShardId) -> &[Placed] {
        self.regions.of(shard).map_or(&[], |it| &it.spent)
    }

    /// The former mirror whose file a new member of a fork [can take](crate::fork::make_successor). Version 0.1.2 could not
    /// start on the result.
    pub(super) fn mirror_before(&self, shard: ShardId, replica: ReplicaId) -> Option<ReplicaId> {
        let is_successor = self.last_fork(shard)?.ids().skip(1).any(|id| id == replica);
        let node = self.shards.get(&shard)?.replica(replica)?.node;
        let mirror = self.spent_mirrors(shard).iter().rfind(|it| it.node == node)?;
        (is_successor && self.is_upgraded()).then_some(mirror.id)
    }

    fn pending_handover(&self, shard: ShardId) -> Option<Handover> {
        self.regions.of(shard)?.pending
    }

    pub(super) fn running(&self, placed: &[Placed]) -> Vec<ReplicaId> {
        placed.iter().filter(|it| !self.is_lost(it.node)).map(|it| it.id).collect()
    }

    /// What one of a shard's replicas needs to know of the others.
    pub(super) fn copies(&self, shard: &ShardEntry, replica: ReplicaId) -> Copies {
        let mut copies = Copies::default();
        if let Some(it) = self.regions.of(shard.id) {
            copies.handover = it.pending.or(shard.replica(replica).and(it.done));
            (copies.members, copies.mirrors) = (self.running(&shard.replicas), self.running(&it.mirrors));
        }
        self.relate(shard, replica, &mut copies);
        copies
    }

    pub(super) fn add_mirrors(&mut self, shard: ShardId, mirrors: Vec<Placed>) {
        if !mirrors.is_empty() {
            self.regions.of_mut(shard).mirrors = mirrors;
        }
    }

    /// A node's former mirrors of forked shards that have all their voters again.
    pub(super) fn spent_on(&self, node: NodeId) -> impl Iterator<Item = (ShardId, ReplicaId)> {
        let is_whole = |it: &&Mirrored| {
            self.shards
                .get(&it.shard)
                .is_none_or(|shard| shard.staying().all(|placed| self.is_established(shard.id, placed.id)))
        };
        let shards = self.regions.shards.iter().filter(is_whole);
        shards.flat_map(move |it| {
            it.spent.iter().filter(move |old| old.node == node).map(|old| (it.shard, old.id))
        })
    }

    /// Follows the fork of a shard that had the members `old`. Returns those whose files are to be set aside.
    pub(super) fn fork_regions(&mut self, shard: ShardId, old: Vec<Placed>) -> Vec<Placed> {
        let Some(first) = old.first().filter(|_| shard != DIRECTORY && !self.regions.active.is_empty())
        else {
            return old;
        };
        let (has_moved, is_lost) = (
            self.is_standby(first.node) != self.is_displaced(&self.shards[&shard]),
            self.is_lost(first.node),
        );
        let it = self.regions.of_mut(shard);
        (it.pending, it.done) = (None, None);
        if !has_moved {
            return old;
        }
        it.spent.append(&mut it.mirrors);
        let (kept, abandoned) = old.into_iter().partition(|placed| is_lost && !placed.is_leaving);
        it.mirrors = kept;
        abandoned
    }

    pub(super) fn apply_region(&mut self, change: &RegionChange) -> Result<(), Malformed> {
        require(self.standby().is_some() || matches!(change, RegionChange::Add { .. }))?;
        if !matches!(change, RegionChange::Mirror { .. }) {
            self.cancel_split("the regions have changed");
        }
        match change {
            RegionChange::Add { active, name, nodes } => self.add_region((active, name), nodes)?,
            RegionChange::Remove => {
                require(self.shards.keys().all(|shard| !self.is_handing_over(*shard)))?;
                self.regions.shards.iter_mut().for_each(|it| it.mirrors.clear());
                for node in self.regions.standby.take().unwrap_or_default().nodes {
                    require(self.replicas_on(node).next().is_none())?;
                    self.nodes.get_mut(&node).ok_or(Malformed)?.state = NodeState::Removed;
                }
            }
            RegionChange::Mirror { shard, replaces, nodes } => {
                self.place_mirrors(*shard, *replaces, nodes)?;
            }
            RegionChange::Switch => {
                require(self.standby().is_some_and(|it| it.lost.is_none()))?;
                self.exchange_regions();
            }
            &RegionChange::BeginHandover { shard, config, view } => {
                let entry = self.shards.get(&shard).filter(|it| !it.is_moving()).ok_or(Malformed)?;
                require(
                    self.mirrors_of(shard).len() == entry.replicas.len()
                        && !self.is_handing_over(shard)
                        && config < u32::MAX,
                )?;
                // From now on a mirror may have voted, so it must not get an empty file.
                self.establish(shard, entry.highest);
                self.regions.of_mut(shard).pending = Some(Handover { config, view });
            }
            RegionChange::EndHandover { shard, is_done } => {
                let (entry, it) = (self.shards.get_mut(shard).ok_or(Malformed)?, self.regions.of_mut(*shard));
                let handover = it.pending.take().ok_or(Malformed)?;
                if *is_done {
                    core::mem::swap(&mut entry.replicas, &mut it.mirrors);
                    it.done = Some(handover);
                }
            }
            RegionChange::Promote { name, id } => {
                if *name != self.regions.active {
                    self.exchange_regions();
                }
                require(*name == self.regions.active)?;
                self.regions.promoted = self.version;
                self.regions.standby.iter_mut().for_each(|it| it.lost = Some(*id));
            }
            RegionChange::Rejoin => self.regions.standby.iter_mut().for_each(|it| it.lost = None),
        }
        Ok(())
    }

    fn add_region(
        &mut self,
        (active, name): (&String, &String),
        nodes: &[NodeEntry],
    ) -> Result<(), Malformed> {
        require(!active.is_empty() && active != name && self.active_region().is_none_or(|it| it == active))?;
        self.regions.active.clone_from(active);
        for node in nodes {
            require(!self.nodes.contains_key(&node.id))?;
            self.set_node(node)?;
        }
        let standby =
            self.regions.standby.get_or_insert_with(|| Standby { name: name.clone(), ..Standby::default() });
        standby.nodes.extend(nodes.iter().map(|node| node.id));
        require(standby.name == *name)
    }

    fn exchange_regions(&mut self) {
        let others = self.nodes.keys().copied().filter(|node| !self.is_standby(*node)).collect();
        if let Some(standby) = &mut self.regions.standby {
            core::mem::swap(&mut standby.name, &mut self.regions.active);
            standby.nodes = others;
        }
    }

    fn place_mirrors(
        &mut self,
        shard: ShardId,
        replaces: Option<ReplicaId>,
        nodes: &[NodeId],
    ) -> Result<(), Malformed> {
        let is_displaced = self.is_displaced(self.shards.get(&shard).ok_or(Malformed)?);
        require(nodes.iter().all(|node| self.is_active(*node) && self.is_standby(*node) != is_displaced))?;
        require(shard != DIRECTORY && !self.is_handing_over(shard))?;
        let (entry, mirrors) =
            (self.shards.get_mut(&shard).ok_or(Malformed)?, &mut self.regions.of_mut(shard).mirrors);
        mirrors.retain(|it| Some(it.id) != replaces);
        for &node in nodes {
            require(mirrors.iter().all(|it| it.node != node))?;
            entry.highest = ReplicaId(entry.highest.0.checked_add(1).ok_or(Malformed)?);
            mirrors.push(Placed { id: entry.highest, node, is_leaving: false });
        }
        require(mirrors.len() <= entry.staying().count())
    }
}
