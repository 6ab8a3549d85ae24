//! The directory's state, and the changes that its log consists of.
//!
//! Invariant: a replica stays on its node, and one that is leaving stays only if its move is cancelled.
//! So a node with an older version can at worst complete that move, which the balancer then repairs.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use super::codec::{Field, fields, variants};
use super::continuity::Continuity;
use super::recovery::Recovery;
use super::regions::{RegionChange, Regions};
use super::roster::{PeerEntry, Roster, TenantKeys};
use super::splits::{SplitChange, Splitting};
use super::upgraded::{Trailing, Upgraded};
use crate::order::Collect as _;
use crate::shard::limits::{LIMITS, Limits};
use crate::shard::lineage::LogTail;
use crate::shard::map::{DIRECTORY, NODES, SYSTEM, ShardMap, TENANT_SHARDS_MAX, TenantShards, range_of};
use crate::shard::membership::{MEMBERS_MAX, Members};
use crate::store::layout::Layout;
use crate::store::superblock::ShardConfig;
use crate::types::{Address, ClusterId, ReplicaId, ShardId, TenantId};
use crate::wire::codec::Malformed;

/// A node that can host replicas: the `replica` number of its configuration. Ids are never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeId(pub u16);
fields!(NodeId: 0);

impl NodeId {
    /// The address of its agent.
    #[must_use]
    pub fn address(self) -> Address {
        Address::Replica { shard: NODES, replica: ReplicaId(self.0) }
    }

    /// The node whose agent has this address.
    #[must_use]
    pub fn of(address: Address) -> Option<Self> {
        match address {
            Address::Replica { shard: NODES, replica } => Some(Self(replica.0)),
            _ => None,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeEntry {
    pub id: NodeId,
    pub name: String,
    /// Empty for none.
    pub zone: String,
    /// Where peers reach it. Opaque to core.
    pub address: String,
    pub keys: Vec<[u8; 32]>,
    pub has_edge: bool,
    pub state: NodeState,
}
fields!(NodeEntry: id, name, zone, address, keys, has_edge, state);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodeState {
    #[default]
    Active,
    /// Its replicas are being moved away.
    Retiring,
    /// It has left, and its keys are no longer trusted.
    Removed,
}
variants!(NodeState: 1 => Active {}, 2 => Retiring {}, 3 => Removed {});

/// What all data files of a shard are formatted with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sizes {
    pipeline: u8,
    sessions: u16,
    window: u8,
    layout: Layout,
    limits: [u8; LIMITS],
    /// The memory that one replica is expected to need.
    pub memory_mib: u32,
}
fields!(Sizes: pipeline, sessions, window, layout, limits, memory_mib);
fields!(Layout: wal_slots, slot_sectors, block_sectors, blocks_max, grid_step);

impl Sizes {
    #[must_use]
    pub fn of(config: &ShardConfig, memory_mib: u32) -> Self {
        let ShardConfig { pipeline, sessions, window, layout, limits, .. } = *config;
        Self { pipeline, sessions, window, layout, limits: limits.encode(), memory_mib }
    }

    /// The configuration of a replica's data file.
    pub fn config(
        &self,
        cluster: ClusterId,
        shard: ShardId,
        replica: ReplicaId,
    ) -> Result<ShardConfig, Malformed> {
        let Self { pipeline, sessions, window, layout, .. } = *self;
        let limits = Limits::decode(&self.limits, layout.wal_slots)?;
        Ok(ShardConfig { cluster, shard, replica, pipeline, sessions, window, layout, limits })
    }
}

/// A replica, and the node that hosts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placed {
    pub id: ReplicaId,
    pub node: NodeId,
    /// A replica with a higher id replaces it, or the move that placed it was cancelled.
    pub is_leaving: bool,
}
fields!(Placed: id, node, is_leaving);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardEntry {
    pub id: ShardId,
    pub sizes: Sizes,
    /// The number of replicas that format it, with ids from 0. Zero if its data existed before the directory.
    pub founders: u8,
    /// The highest replica id that has been given out.
    pub highest: ReplicaId,
    /// In the order of their ids.
    pub replicas: Vec<Placed>,
}
fields!(ShardEntry: id, sizes, founders, highest, replicas);

impl ShardEntry {
    /// The replicas that are not leaving. Their number never changes.
    pub fn staying(&self) -> impl Iterator<Item = &Placed> {
        self.replicas.iter().filter(|placed| !placed.is_leaving)
    }

    #[must_use]
    pub fn replica(&self, id: ReplicaId) -> Option<&Placed> {
        self.replicas.iter().find(|placed| placed.id == id)
    }

    #[must_use]
    pub fn is_moving(&self) -> bool {
        self.replicas.iter().any(|placed| placed.is_leaving)
    }

    pub(super) fn last_founder(&self) -> Option<ReplicaId> {
        self.founders.checked_sub(1).map(|last| ReplicaId(last.into()))
    }

    /// The members with which a replica's missing data file is formatted.
    #[must_use]
    pub fn first_members(&self, replica: ReplicaId) -> Members {
        let founders = Members::first(self.founders, self.founders / 2 + 1);
        founders.filter(|members| members.get(replica).is_some()).unwrap_or_else(Members::unknown)
    }
}

/// A shard in a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewShard {
    pub id: ShardId,
    /// `None` for those of the shard before it in the list.
    pub sizes: Option<Sizes>,
    /// The shard has data files already, and this is the highest id that it has used.
    pub existing: Option<ReplicaId>,
    pub replicas: Vec<(ReplicaId, NodeId)>,
}
fields!(NewShard: id, sizes, existing, replicas);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantEntry {
    pub id: TenantId,
    pub name: String,
    /// Before any split, in the order of their bucket ranges.
    pub shards: Vec<ShardId>,
    pub is_dedicated: bool,
    /// The version of the directory that added it.
    pub since: u64,
    /// All of its shards have their ranges in their logs, and edges serve it.
    pub is_ready: bool,
}

impl TenantEntry {
    /// The buckets that a shard has of this tenant, before any split. See [`Directory::buckets_on`].
    #[must_use]
    pub fn range_on(&self, shard: ShardId) -> Option<Range<u16>> {
        self.shards.iter().position(|other| *other == shard).map(|index| range_of(index, self.shards.len()))
    }
}

/// The balancer's settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    pub is_paused: bool,
    /// The zone that should have the leaders. Empty for none.
    pub preferred_zone: String,
    /// A replica is replaced when it or its node has been down for this long.
    pub replace_after: Duration,
    /// The wait after each step.
    pub step_pause: Duration,
}
fields!(Settings: is_paused, preferred_zone, replace_after, step_pause);

impl Default for Settings {
    fn default() -> Self {
        let (replace_after, step_pause) = (Duration::from_secs(600), Duration::from_secs(1));
        Self { is_paused: false, preferred_zone: String::new(), replace_after, step_pause }
    }
}

/// One entry of the directory's log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// The first entry. With `spreads`, configured tenants without rooms get all shards, and otherwise the first.
    Found {
        nodes: Vec<NodeEntry>,
        shards: Vec<NewShard>,
        spreads: bool,
        restored: Vec<TenantEntry>,
    },
    /// Every tenant that had rooms before the directory is listed.
    Complete,
    /// Adds a node, or replaces what is known of it.
    SetNode {
        node: NodeEntry,
    },
    SetNodeState {
        node: NodeId,
        state: NodeState,
    },
    AddShards {
        shards: Vec<NewShard>,
    },
    /// Removes a shard that has no tenant.
    RemoveShard {
        shard: ShardId,
    },
    AddTenant {
        id: TenantId,
        name: String,
        shards: Vec<ShardId>,
        is_dedicated: bool,
    },
    TenantReady {
        id: TenantId,
    },
    /// Places a replica with the next id on `to`, and marks `replica` as leaving.
    Move {
        shard: ShardId,
        replica: ReplicaId,
        to: NodeId,
    },
    /// Forgets a replica that has left its shard. Its node deletes the data file.
    Drop {
        shard: ShardId,
        replica: ReplicaId,
    },
    /// Takes a move back: `source` stays, and `target` leaves in its place.
    CancelMove {
        shard: ShardId,
        source: ReplicaId,
        target: ReplicaId,
    },
    Configure {
        settings: Settings,
    },
    /// Every node knows the kinds of change that follow this one in the list.
    Extend,
    /// Adds an edge-only node or an operator, or replaces what is known of it.
    SetPeer {
        peer: PeerEntry,
    },
    /// Withdraws its listed keys, and these.
    RemovePeer {
        name: String,
        keys: Vec<[u8; 32]>,
    },
    /// Keeps the key of an edge or operator that only configurations list, for verification.
    NoteKey {
        name: String,
        key: [u8; 32],
    },
    SetTenant {
        id: TenantId,
        name: String,
        keys: TenantKeys,
    },
    /// The first entry of a cluster that is restored with its tenants' keys. It includes [`Self::Extend`].
    Restore {
        nodes: Vec<NodeEntry>,
        shards: Vec<NewShard>,
        restored: Vec<TenantEntry>,
        keys: Vec<(TenantId, TenantKeys)>,
    },
    /// Names this beginning of the cluster, so that nodes of another one are refused.
    Begun {
        id: u64,
    },
    /// Replaces all replicas of a shard.
    Recover {
        recovery: Recovery,
    },
    /// The replicas of a recovered shard up to this id have become voters.
    Established {
        shard: ShardId,
        through: ReplicaId,
    },
    Region {
        change: RegionChange,
    },
    Split {
        change: SplitChange,
    },
    /// Each node replaces its log with a [`Self::Snapshot`]. These nodes have learned of all dropped replicas.
    Compact {
        nodes: Vec<NodeId>,
    },
    /// The first entry of a log that was compacted, or restored with splits: the encoded directory, the number of
    /// compactions, and the dropped replicas whose files may be left.
    Snapshot {
        state: Vec<u8>,
        compactions: u64,
        dropped: Vec<(NodeId, (ShardId, ReplicaId))>,
    },
    /// Every node runs this shard release, and knows the kinds of change that follow this one in the list.
    #[doc(hidden)]
    Upgrade {
        release: u32,
    },
    /// [`Self::Recover`], with the entries that the fork keeps after its op.
    #[doc(hidden)]
    RecoverWithTail {
        recovery: Recovery,
        tail: LogTail,
    },
}
fields!(TenantEntry: id, name, shards, is_dedicated, since, is_ready);
variants!(Change:
    1 => Found { nodes, shards, spreads, restored },
    2 => Complete {},
    3 => SetNode { node },
    4 => SetNodeState { node, state },
    5 => AddShards { shards },
    6 => RemoveShard { shard },
    7 => AddTenant { id, name, shards, is_dedicated },
    8 => TenantReady { id },
    9 => Move { shard, replica, to },
    10 => Drop { shard, replica },
    11 => Configure { settings },
    12 => Extend {},
    13 => SetPeer { peer },
    14 => RemovePeer { name, keys },
    15 => NoteKey { name, key },
    16 => SetTenant { id, name, keys },
    17 => Restore { nodes, shards, restored, keys },
    24 => CancelMove { shard, source, target },
    40 => Begun { id },
    41 => Recover { recovery },
    42 => Established { shard, through },
    50 => Region { change },
    51 => Split { change },
    52 => Compact { nodes },
    53 => Snapshot { state, compactions, dropped },
    60 => Upgrade { release },
    65 => RecoverWithTail { recovery, tail },
);

impl Change {
    /// Whether it may be written only after [`Self::Extend`].
    #[must_use]
    pub fn needs_extension(&self) -> bool {
        // A recovery cannot wait for the nodes that it gives up. The command checks those that answer.
        self.encode()[0] > Self::Extend.encode()[0] && !matches!(self, Self::Recover { .. })
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.to_bytes()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        Self::from_bytes(bytes)
    }
}

/// The result of a prefix of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Directory {
    /// The number of changes. Zero means that the cluster has no directory.
    pub version: u64,
    pub nodes: BTreeMap<NodeId, NodeEntry>,
    /// The directory's own group included.
    pub shards: BTreeMap<ShardId, ShardEntry>,
    /// In the order in which they were added.
    pub tenants: Vec<TenantEntry>,
    pub settings: Settings,
    pub highest_shard: ShardId,
    /// See [`Change::Found`] and [`Change::Complete`].
    pub spreads: bool,
    pub is_complete: bool,
    pub(super) continuity: Continuity,
    pub(super) regions: Regions,
    pub(super) splitting: Splitting,
    is_extended: bool,
    pub roster: Roster,
    pub(super) upgraded: Trailing<Upgraded>,
}
fields!(Directory:
    version, nodes, shards, tenants, settings, highest_shard, spreads, is_complete, continuity, regions,
    splitting, is_extended, roster, upgraded
);

pub(super) fn require(holds: bool) -> Result<(), Malformed> {
    if holds { Ok(()) } else { Err(Malformed) }
}

impl Directory {
    #[must_use]
    pub fn exists(&self) -> bool {
        self.version > 0
    }

    /// Whether the log may have kinds of change that release 0.1.1 does not know.
    #[must_use]
    pub fn is_extended(&self) -> bool {
        self.is_extended
    }

    /// The node of this name that has not been removed.
    #[must_use]
    pub fn node_named(&self, name: &str) -> Option<&NodeEntry> {
        self.nodes.values().find(|node| node.name == name && node.state != NodeState::Removed)
    }

    #[must_use]
    pub fn tenant(&self, id: TenantId) -> Option<&TenantEntry> {
        self.tenants.iter().find(|tenant| tenant.id == id)
    }

    pub fn tenants_on(&self, shard: ShardId) -> impl Iterator<Item = &TenantEntry> {
        self.tenants.iter().filter(move |tenant| tenant.shards.contains(&shard))
    }

    /// The shards that hold rooms: all but the directory's own group.
    pub fn data_shards(&self) -> impl Iterator<Item = &ShardEntry> {
        self.shards.values().filter(|shard| shard.id != DIRECTORY)
    }

    /// All shards, and the new one of a split that is not decided.
    pub(super) fn hosted_shards(&self) -> impl Iterator<Item = &ShardEntry> {
        self.shards.values().chain(self.tentative())
    }

    /// A shard's members and mirrors.
    pub(super) fn placed<'a>(&'a self, shard: &'a ShardEntry) -> impl Iterator<Item = &'a Placed> {
        shard.replicas.iter().chain(self.mirrors_of(shard.id))
    }

    /// The replicas that a node hosts, also mirrors and those that are leaving.
    pub fn replicas_on(&self, node: NodeId) -> impl Iterator<Item = (&ShardEntry, &Placed)> {
        let all =
            self.hosted_shards().flat_map(|shard| self.placed(shard).map(move |placed| (shard, placed)));
        all.filter(move |(_, placed)| placed.node == node)
    }

    /// The node that hosts a replica, or that an agent's address names.
    #[must_use]
    pub fn host_of(&self, address: Address) -> Option<NodeId> {
        let Address::Replica { shard, replica } = address else { return None };
        let placed =
            || self.placed(self.hosted_shard(shard)?).find(|it| it.id == replica && !self.is_lost(it.node));
        NodeId::of(address).or_else(|| Some(placed()?.node))
    }

    /// What an edge needs of it.
    #[must_use]
    pub fn shard_map(&self) -> ShardMap {
        let placed = |it: &TenantEntry| {
            (it.id, TenantShards { shards: it.shards.clone(), is_dedicated: it.is_dedicated })
        };
        let ids = |shard: &ShardEntry| (shard.id, shard.replicas.iter().map(|placed| placed.id).collect());
        ShardMap {
            tenants: self.tenants.iter().filter(|tenant| tenant.is_ready).map(placed).collect_map(),
            replicas: self.data_shards().map(ids).collect_map(),
            mirrors: self
                .data_shards()
                .map(|it| (it.id, self.running(self.mirrors_of(it.id))))
                .filter(|(_, ids)| !ids.is_empty())
                .collect_map(),
            splits: self.splitting.done.clone(),
            fork_rank: self.fork_rank(),
            is_restored: self.has_restored_shards(),
            is_standby: false,
            is_migrating: self.exists() && !self.spreads && !self.is_complete,
            is_complete: self.is_complete,
            is_extended: self.is_extended,
            is_upgraded: self.is_upgraded(),
        }
    }

    /// Applies the next change. One that would break an invariant is an error, after which the state is unspecified.
    pub fn apply(&mut self, change: &Change) -> Result<(), Malformed> {
        require(
            self.exists()
                != matches!(change, Change::Found { .. } | Change::Restore { .. } | Change::Snapshot { .. }),
        )?;
        require(self.is_upgraded() || !change.needs_upgrade())?;
        self.version += 1;
        match change {
            Change::Found { nodes, shards, spreads, restored } => {
                self.spreads = *spreads;
                self.found(nodes, shards, restored)?;
            }
            Change::Restore { nodes, shards, restored, keys } => {
                (self.spreads, self.is_extended) = (true, true);
                self.roster.tenants.extend(keys.iter().cloned());
                self.found(nodes, shards, restored)?;
            }
            Change::Complete => self.is_complete = true,
            Change::SetNode { node } => self.set_node(node)?,
            Change::SetNodeState { node, state } => {
                self.set_node(&NodeEntry {
                    state: *state,
                    ..self.nodes.get(node).ok_or(Malformed)?.clone()
                })?;
            }
            Change::AddShards { shards } => self.add_shards(shards)?,
            Change::RemoveShard { shard } => {
                require(
                    shard.0 > 1 && !self.is_splitting(*shard) && self.tenants_on(*shard).next().is_none(),
                )?;
                self.shards.remove(shard).ok_or(Malformed)?;
            }
            Change::AddTenant { id, name, shards, is_dedicated } => {
                let (id, name, shards, is_dedicated) = (*id, name.clone(), shards.clone(), *is_dedicated);
                let since = self.version;
                self.add_tenant(TenantEntry { id, name, shards, is_dedicated, since, is_ready: false })?;
            }
            Change::TenantReady { id } => {
                self.tenants.iter_mut().find(|tenant| tenant.id == *id).ok_or(Malformed)?.is_ready = true;
            }
            Change::Move { shard, replica, to } => self.begin_move(*shard, *replica, *to)?,
            Change::CancelMove { shard, source, target } => self.cancel_move(*shard, *source, *target)?,
            Change::Drop { shard, replica } => {
                let shard = self.shards.get_mut(shard).ok_or(Malformed)?;
                require(shard.replica(*replica).is_some_and(|placed| placed.is_leaving))?;
                shard.replicas.retain(|placed| placed.id != *replica);
            }
            Change::Configure { settings } => self.settings = settings.clone(),
            Change::Extend | Change::Recover { .. } | Change::RecoverWithTail { .. } => {
                self.is_extended = true;
            }
            Change::Upgrade { release } => self.upgrade(*release)?,
            Change::Begun { .. } | Change::Established { .. } | Change::Compact { .. } => {}
            Change::Snapshot { state, .. } => return self.load(state),
            Change::Split { change } => self.apply_split(change)?,
            Change::Region { change } => self.apply_region(change)?,
            Change::SetPeer { peer } => self.roster.set_peer(peer),
            Change::RemovePeer { name, keys } => self.roster.remove_peer(name, keys),
            Change::NoteKey { name, key } => self.roster.note(name, None, &[*key]),
            Change::SetTenant { id, name, keys } => self.set_tenant(*id, name, keys)?,
        }
        self.apply_continuity(change)
    }

    /// Takes the state of a snapshot, and checks what lookups rely on.
    fn load(&mut self, state: &[u8]) -> Result<(), Malformed> {
        *self = Self::from_bytes(state)?;
        for shard in self.hosted_shards() {
            shard.sizes.config(ClusterId(0), shard.id, shard.highest)?;
            require(
                !shard.replicas.is_empty() && self.placed(shard).all(|it| self.nodes.contains_key(&it.node)),
            )?;
        }
        for TenantEntry { shards, .. } in &self.tenants {
            require(
                (1..=TENANT_SHARDS_MAX).contains(&shards.len())
                    && shards.iter().all(|it| self.shards.contains_key(it)),
            )?;
        }
        require(
            self.shards.iter().all(|(id, it)| *id == it.id) && self.nodes.iter().all(|(id, it)| *id == it.id),
        )?;
        require(
            self.splitting.done.is_valid()
                && (1..1 << 62).contains(&self.version)
                && self.shards.contains_key(&DIRECTORY),
        )
    }

    fn found(
        &mut self,
        nodes: &[NodeEntry],
        shards: &[NewShard],
        restored: &[TenantEntry],
    ) -> Result<(), Malformed> {
        nodes.iter().try_for_each(|node| self.set_node(node))?;
        self.add_shards(shards)?;
        for tenant in restored {
            self.add_tenant(TenantEntry { since: 1, is_ready: false, ..tenant.clone() })?;
        }
        require(self.shards.contains_key(&DIRECTORY))
    }

    pub(super) fn set_node(&mut self, node: &NodeEntry) -> Result<(), Malformed> {
        require(self.nodes.get(&node.id).is_none_or(|old| old.state != NodeState::Removed))?;
        require(self.node_named(&node.name).is_none_or(|other| other.id == node.id))?;
        require(node.state != NodeState::Removed || self.replicas_on(node.id).next().is_none())?;
        self.track_keys(node);
        self.nodes.insert(node.id, node.clone());
        Ok(())
    }

    pub(super) fn is_active(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.state == NodeState::Active)
    }

    fn add_shards(&mut self, shards: &[NewShard]) -> Result<(), Malformed> {
        let mut last = None;
        for NewShard { id, sizes, existing, replicas } in shards {
            let sizes = sizes.as_ref().or(last).ok_or(Malformed)?;
            let (&(newest, _), count) = (replicas.last().ok_or(Malformed)?, replicas.len());
            require(
                (self.shards.is_empty() || *id > self.highest_shard) && *id != NODES && count < MEMBERS_MAX,
            )?;
            require(
                replicas.is_sorted_by(|a, b| a.0 < b.0)
                    && replicas.iter().all(|(_, node)| self.is_active(*node)),
            )?;
            require(existing.map_or(usize::from(newest.0) + 1 == count, |highest| highest >= newest))?;
            sizes.config(ClusterId(0), *id, newest)?;
            let replicas =
                replicas.iter().map(|&(id, node)| Placed { id, node, is_leaving: false }).collect();
            let (founders, highest) = existing.map_or((count as u8, newest), |highest| (0, highest));
            self.shards
                .insert(*id, ShardEntry { id: *id, sizes: sizes.clone(), founders, highest, replicas });
            (last, self.highest_shard) = (Some(sizes), *id);
        }
        Ok(())
    }

    fn add_tenant(&mut self, tenant: TenantEntry) -> Result<(), Malformed> {
        let is_free = |shard: &ShardId| {
            let fits = |other: &TenantEntry| !other.is_dedicated && !tenant.is_dedicated;
            *shard != DIRECTORY && self.shards.contains_key(shard) && self.tenants_on(*shard).all(fits)
        };
        require(tenant.id != SYSTEM && self.tenant(tenant.id).is_none())?;
        require((1..=TENANT_SHARDS_MAX).contains(&tenant.shards.len()))?;
        require(tenant.shards.is_sorted_by(|a, b| a < b) && tenant.shards.iter().all(is_free))?;
        self.tenants.push(tenant);
        Ok(())
    }

    fn cancel_move(&mut self, shard: ShardId, source: ReplicaId, target: ReplicaId) -> Result<(), Malformed> {
        require(self.is_extended() && source < target)?;
        let shard = self.shards.get_mut(&shard).ok_or(Malformed)?;
        for (id, is_leaving) in [(target, true), (source, false)] {
            let placed = shard.replicas.iter_mut().find(|it| it.id == id && it.is_leaving != is_leaving);
            placed.ok_or(Malformed)?.is_leaving = is_leaving;
        }
        let node = shard.replica(source).ok_or(Malformed)?.node;
        require(shard.staying().filter(|placed| placed.node == node).count() == 1)
    }

    fn begin_move(&mut self, shard: ShardId, replica: ReplicaId, node: NodeId) -> Result<(), Malformed> {
        require(self.is_active(node) && !self.is_handing_over(shard))?;
        require(self.shards.get(&shard).is_some_and(|it| self.is_displaced(it) == self.is_standby(node)))?;
        let shard = self.shards.get_mut(&shard).ok_or(Malformed)?;
        let old = shard.replicas.iter_mut().find(|placed| placed.id == replica && !placed.is_leaving);
        old.ok_or(Malformed)?.is_leaving = true;
        require(shard.staying().all(|placed| placed.node != node))?;
        shard.highest = ReplicaId(shard.highest.0.checked_add(1).ok_or(Malformed)?);
        shard.replicas.push(Placed { id: shard.highest, node, is_leaving: false });
        Ok(())
    }
}
