//! An operator's requests, and the first change of a directory. Each becomes one change, or is refused with its cause.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use super::balancer::{balance_new, place};
use super::codec::Field as _;
use super::observed::{NodeReport, Observed, Sighting};
use super::recovery::Recovery;
use super::regions::RegionRequest;
use super::roster::{PeerEntry, TenantKeys};
use super::splits::{self, SplitPart};
use super::state::{Change, Directory, NewShard, NodeEntry, NodeId, NodeState, Settings, Sizes, TenantEntry};
use crate::errors::ErrorCode;
use crate::order;
use crate::shard::map::{DIRECTORY, FIRST_SHARD, SYSTEM, TENANT_SHARDS_MAX};
use crate::types::{ReplicaId, ShardId, TenantId};

/// The most shards that one change adds, so that it fits in a message.
const SHARDS_AT_ONCE: u32 = 256;
/// The longest name, zone or address, in bytes.
const TEXT_MAX: usize = 300;
/// Reports must be able to show a step's effect before the next one.
const STEP_PAUSE_MIN: Duration = Duration::from_millis(500);
const REPLACE_AFTER_MIN: Duration = Duration::from_secs(2);
const WAIT_MAX: Duration = Duration::from_secs(30 * 86_400);

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Request {
    /// Adds shards, each with as many replicas as the first shard has.
    AddShards {
        count: u32,
        sizes: Sizes,
    },
    RemoveShard(ShardId),
    /// Gives a tenant the shards with the fewest tenants or, if dedicated, shards that have none.
    CreateTenant {
        id: TenantId,
        name: String,
        shards: usize,
        is_dedicated: bool,
    },
    /// Adds a node, updates it, or ends its retirement.
    AddNode(NodeEntry),
    RetireNode(NodeId),
    Configure(Settings),
    /// Recovers a shard that holds rooms.
    Recover(Recovery),
    Region {
        name: String,
        request: RegionRequest,
    },
    /// Moves a part of a tenant to a new shard.
    Split {
        tenant: TenantId,
        part: SplitPart,
        is_dedicated: bool,
    },
    CancelSplit(TenantId),
    /// Adds or updates an edge-only node or an operator.
    SetPeer(PeerEntry),
    /// Removes one, and also withdraws the keys that configurations give it.
    RemovePeer {
        name: String,
        keys: Vec<[u8; 32]>,
    },
    /// Sets the name and the keys of a tenant that has its shards.
    SetTenant {
        id: TenantId,
        name: String,
        keys: TenantKeys,
    },
}

/// Why a request cannot be carried out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub code: ErrorCode,
    pub cause: String,
}

impl Refusal {
    pub(super) fn new(code: ErrorCode, cause: impl Into<String>) -> Self {
        Self { code, cause: cause.into() }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: {}", self.code.code(), self.code.entry().name, self.cause)
    }
}

impl core::error::Error for Refusal {}

pub(super) fn invalid<T>(cause: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::new(ErrorCode::PlacementInvalid, cause))
}

pub(super) fn check_texts<const N: usize>(texts: [&str; N]) -> Result<(), Refusal> {
    if texts.iter().all(|text| text.len() <= TEXT_MAX) {
        return Ok(());
    }
    invalid(format!("expected names, zones and addresses of at most {TEXT_MAX} bytes"))
}

impl Request {
    /// The change that carries it out, or `None` if the directory is as it asks.
    pub fn resolve(&self, directory: &Directory, observed: &Observed) -> Result<Option<Change>, Refusal> {
        match self {
            Self::AddShards { count, sizes } => {
                let replicas = directory.shards.get(&FIRST_SHARD).map_or(0, |shard| shard.staying().count());
                let shards = new_shards(directory, observed, (*count, replicas), sizes)?;
                Ok(Some(Change::AddShards { shards }))
            }
            Self::RemoveShard(shard) => match directory.tenants_on(*shard).next() {
                _ if *shard <= FIRST_SHARD => invalid("the directory and shard 1 cannot be removed"),
                _ if directory.is_splitting(*shard) => {
                    Err(Refusal::new(ErrorCode::SplitInProgress, "the shard is part of a split"))
                }
                _ if !directory.shards.contains_key(shard) => {
                    invalid(format!("there is no shard {}", shard.0))
                }
                Some(tenant) => invalid(format!("shard {} has the tenant {}", shard.0, tenant.name)),
                None => Ok(Some(Change::RemoveShard { shard: *shard })),
            },
            Self::CreateTenant { id, name, shards, is_dedicated } => {
                create_tenant(directory, observed, (*id, name), (*shards, *is_dedicated))
            }
            Self::AddNode(node) => add_node(directory, node),
            Self::RetireNode(node) => retire_node(directory, *node),
            Self::SetPeer(peer) => directory.resolve_peer(peer),
            Self::RemovePeer { name, keys } => directory.resolve_removal(name, keys),
            Self::SetTenant { id, name, keys } => directory.resolve_tenant(*id, name, keys),
            Self::Recover(recovery) => recovery.resolve_request(directory, observed),
            Self::Region { name, request } => {
                Ok(request.resolve(name, directory, observed)?.map(|change| Change::Region { change }))
            }
            &Self::Split { tenant, part, is_dedicated } => {
                Ok(splits::resolve(directory, observed, (tenant, part, is_dedicated))?
                    .map(|change| Change::Split { change }))
            }
            Self::CancelSplit(tenant) => {
                Ok(splits::resolve_cancel(directory, *tenant)?.map(|change| Change::Split { change }))
            }
            Self::Configure(settings) => {
                check_texts([&settings.preferred_zone])?;
                if !(STEP_PAUSE_MIN..=WAIT_MAX).contains(&settings.step_pause) {
                    return invalid("expected a pause between steps of 500 ms to 30 days");
                }
                if !(REPLACE_AFTER_MIN..=WAIT_MAX).contains(&settings.replace_after) {
                    return invalid("expected a wait before replacement of 2 s to 30 days");
                }
                Ok((*settings != directory.settings)
                    .then(|| Change::Configure { settings: settings.clone() }))
            }
        }
    }
}

/// Places `count` shards of `replicas` replicas, one after another.
fn new_shards(
    directory: &Directory,
    observed: &Observed,
    (count, replicas): (u32, usize),
    sizes: &Sizes,
) -> Result<Vec<NewShard>, Refusal> {
    if !(1..=SHARDS_AT_ONCE).contains(&count) {
        return invalid(format!("expected 1 to {SHARDS_AT_ONCE} shards at once, found {count}"));
    }
    let (mut planned, mut shards) = (directory.clone(), Vec::new());
    for _ in 0..count {
        let nodes = place(&planned, observed, (replicas, sizes.memory_mib), (false, None))?;
        let replicas = (0..).map(ReplicaId).zip(nodes).collect();
        let id = ShardId(planned.highest_shard.0 + 1);
        let shard = NewShard { id, sizes: Some(sizes.clone()), existing: None, replicas };
        let added = planned.apply(&Change::AddShards { shards: alloc::vec![shard.clone()] });
        added.or_else(|_| invalid("the shard's sizes or its number of replicas are invalid"))?;
        shards.push(NewShard { sizes: shard.sizes.filter(|_| shards.is_empty()), ..shard });
    }
    Ok(shards)
}

fn create_tenant(
    directory: &Directory,
    observed: &Observed,
    (id, name): (TenantId, &str),
    (count, is_dedicated): (usize, bool),
) -> Result<Option<Change>, Refusal> {
    check_texts([name])?;
    if id == SYSTEM || !(1..=TENANT_SHARDS_MAX).contains(&count) {
        return invalid(format!("expected a tenant id above 0, and 1 to {TENANT_SHARDS_MAX} shards"));
    }
    if !directory.is_complete {
        return Err(Refusal::new(ErrorCode::DirectoryUnavailable, "the directory is still being set up"));
    }
    if let Some(TenantEntry { name, shards, is_dedicated: was, .. }) = directory.tenant(id) {
        let (has, kind) = (shards.len(), if *was { "dedicated" } else { "shared" });
        let cause = format!(
            "tenant {} ({name}) has {has} {kind} shards, and only `tigerctl tenant split` changes them",
            id.0
        );
        return if (has, *was) == (count, is_dedicated) { Ok(None) } else { invalid(cause) };
    }
    let is_free =
        |shard: ShardId| directory.tenants_on(shard).all(|other| !other.is_dedicated && !is_dedicated);
    let free = directory
        .data_shards()
        .filter(|shard| is_free(shard.id) && directory.open_split().is_none_or(|it| it.split.to != shard.id));
    let mut free: Vec<_> =
        free.map(|shard| (shard.id, observed.leader(shard).map(|(_, report)| report))).collect();
    if free.len() < count {
        let kind = if is_dedicated { "without a tenant" } else { "that are not dedicated" };
        let cause = format!(
            "expected {count} shards {kind}, found {}: add more with `tigerctl shard add`",
            free.len()
        );
        return Err(Refusal::new(ErrorCode::PlacementImpossible, cause));
    }
    free.retain(|(_, report)| report.is_some_and(|report| report.ranges_through > 0));
    if free.len() < count {
        let cause = format!("only {} of the shards that the tenant could have are serving", free.len());
        return Err(Refusal::new(ErrorCode::DirectoryUnavailable, cause));
    }
    order::sort_by_cached_key(&mut free, |(shard, report)| {
        // A split was made to relieve its rooms.
        let is_split_off = directory.tenants_on(*shard).next().is_some()
            && directory.splitting.done.origin(*shard).is_some();
        (is_split_off, directory.tenants_on(*shard).count(), report.map(|it| it.load), *shard)
    });
    let mut shards: Vec<ShardId> = free.iter().take(count).map(|(shard, _)| *shard).collect();
    order::sort(&mut shards);
    Ok(Some(Change::AddTenant { id, name: name.into(), shards, is_dedicated }))
}

pub(super) fn add_node(directory: &Directory, node: &NodeEntry) -> Result<Option<Change>, Refusal> {
    let (node, known) =
        (NodeEntry { state: NodeState::Active, ..node.clone() }, directory.nodes.get(&node.id));
    check_texts([&node.name, &node.zone, &node.address])?;
    if let Some(other) = known.filter(|known| known.name != node.name || known.state == NodeState::Removed) {
        let next = directory.nodes.keys().map(|id| u32::from(id.0) + 1).max().unwrap_or(0);
        return invalid(format!(
            "id {} was given to node {}, and ids are never reused: the next is {next}",
            node.id.0, other.name
        ));
    }
    directory.check_identity(&node.name, Some(node.id), &node.keys)?;
    Ok((known != Some(&node)).then_some(Change::SetNode { node }))
}

fn retire_node(directory: &Directory, node: NodeId) -> Result<Option<Change>, Refusal> {
    let Some(entry) = directory.nodes.get(&node) else {
        return invalid(format!("there is no node {}", node.0));
    };
    let near =
        directory.nodes.values().filter(|other| directory.is_standby(other.id) == directory.is_standby(node));
    let left = near.filter(|other| other.id != node && other.state == NodeState::Active).count();
    let needed = directory.shards.values().map(|shard| shard.staying().count()).max().unwrap_or(0);
    if entry.state == NodeState::Active && left < needed {
        let cause = format!(
            "a shard's {needed} replicas need {needed} nodes, and {left} would be left{}: add a node first",
            directory.in_region(directory.is_standby(node))
        );
        return Err(Refusal::new(ErrorCode::PlacementImpossible, cause));
    }
    Ok((entry.state == NodeState::Active)
        .then_some(Change::SetNodeState { node, state: NodeState::Retiring }))
}

/// The first change of a restored cluster whose shards know of splits.
fn with_splits(restore: &Change, old: &Directory) -> Result<Change, Refusal> {
    let mut new = Directory::default();
    new.apply(restore).or_else(|_| invalid("the backup's shards are invalid"))?;
    (new.tenants, new.splitting.done, new.highest_shard) =
        (old.tenants.clone(), old.splitting.done.clone(), old.highest_shard);
    new.tenants.iter_mut().for_each(|it| (it.since, it.is_ready) = (1, false));

    // The new cluster has no forks, so each split must itself say which ops both of its sides still have.
    for split in &mut new.splitting.done.all {
        let of_source = old.forks_of(split.from).into_iter().skip(split.forks as usize);
        let later_forks = of_source.chain(old.forks_of(split.to));
        split.op = later_forks.map(|plan| plan.fork.op).fold(split.op, u64::min);
        split.forks = 0;
    }
    Ok(Change::Snapshot { state: new.to_bytes(), compactions: 0, dropped: Vec::new() })
}

/// What a cluster's directory starts from.
#[derive(Clone, Debug)]
pub struct Founding {
    /// Every voter of the first shard is on the node that has its id.
    pub nodes: Vec<NodeEntry>,
    pub voters: Vec<ReplicaId>,
    pub highest: ReplicaId,
    pub first_sizes: Sizes,
    pub directory_sizes: Sizes,
    /// For a new cluster, its number of shards and their sizes.
    pub shards: Option<(u32, Sizes)>,
    /// What each voter's node is assumed to have.
    pub memory_mib: u64,
}

impl Founding {
    /// The first change, for a cluster whose first shard is running. The directory's group goes on the same nodes.
    pub fn change(&self) -> Result<Change, Refusal> {
        self.change_for(None, &|_| None)
    }

    /// Like [`Self::change`], but new shards also go on the nodes that have a memory `budget`. Given the first shard's
    /// leader, they are placed so that the balancer has nothing to do.
    pub(super) fn change_for(
        &self,
        first_leader: Option<NodeId>,
        budget: &dyn Fn(NodeId) -> Option<u64>,
    ) -> Result<Change, Refusal> {
        let (mut directory, mut shards) = self.begin()?;
        let replicas = self.hosts().into_iter().map(|node| (ReplicaId(node.0), node)).collect();
        let first = NewShard {
            id: FIRST_SHARD,
            sizes: Some(self.first_sizes.clone()),
            existing: Some(self.highest),
            replicas,
        };
        let added = directory.apply(&Change::AddShards { shards: alloc::vec![first.clone()] });
        added.or_else(|_| invalid("the first shard's sizes are invalid"))?;
        shards.push(first);
        if let Some((count @ 2.., sizes)) = &self.shards {
            let observed = self.assumed(budget);
            let mut new = new_shards(&directory, &observed, (count - 1, self.voters.len()), sizes)?;
            if let Some(leader) = first_leader {
                balance_new(directory, observed, leader, &mut new);
            }
            shards.extend(new);
        }
        Ok(Change::Found {
            nodes: self.nodes.clone(),
            shards,
            spreads: self.shards.is_some(),
            restored: Vec::new(),
        })
    }

    /// The first change, for a cluster that is restored from a backup of all shards of `old`. Each shard's replicas get
    /// the ids from 0, on the nodes of `voters`. `shards`, `first_sizes` and `highest` are not used.
    pub fn restoring(&self, old: &Directory) -> Result<Change, Refusal> {
        let (_, mut shards) = self.begin()?;
        let NewShard { replicas, .. } = shards[0].clone();
        shards.extend(old.data_shards().map(|shard| NewShard {
            id: shard.id,
            sizes: Some(shard.sizes.clone()),
            existing: replicas.last().map(|(id, _)| *id),
            replicas: replicas.clone(),
        }));
        let (nodes, restored, keys) = (self.nodes.clone(), old.tenants.clone(), old.restored_keys());
        if !old.splits().is_empty() || !old.split_failure().is_empty() || old.open_split().is_some() {
            return with_splits(&Change::Restore { nodes, shards, restored: Vec::new(), keys }, old);
        }
        Ok(if keys.is_empty() {
            Change::Found { nodes, shards, spreads: true, restored }
        } else {
            Change::Restore { nodes, shards, restored, keys }
        })
    }

    fn hosts(&self) -> Vec<NodeId> {
        let mut hosts: Vec<NodeId> = self.voters.iter().map(|id| NodeId(id.0)).collect();
        order::sort(&mut hosts);
        hosts
    }

    /// A directory that has only its own group, and that group.
    fn begin(&self) -> Result<(Directory, Vec<NewShard>), Refusal> {
        let replicas = (0..).map(ReplicaId).zip(self.hosts()).collect();
        let shards = alloc::vec![NewShard {
            id: DIRECTORY,
            sizes: Some(self.directory_sizes.clone()),
            existing: None,
            replicas
        }];
        let (mut directory, nodes) = (Directory::default(), self.nodes.clone());
        let found = directory.apply(&Change::Found {
            nodes,
            shards: shards.clone(),
            spreads: false,
            restored: Vec::new(),
        });
        found.or_else(|_| invalid("every voter of shard 1 must be listed under [nodes]"))?;
        Ok((directory, shards))
    }

    /// The voters' nodes are up, because the first shard has started. Another node is up if it has a `budget`.
    fn assumed(&self, budget: &dyn Fn(NodeId) -> Option<u64>) -> Observed {
        let hosts = self.hosts();
        let mut observed = Observed::default();
        for node in self.nodes.iter().map(|node| node.id) {
            let known = if hosts.contains(&node) { Some(self.memory_mib) } else { budget(node) };
            let Some(memory_mib) = known else { continue };

            let report = NodeReport { memory_mib, ..NodeReport::default() };
            observed
                .nodes
                .insert(node, Sighting { silent: Duration::ZERO, up_for: Some(Duration::MAX), report });
        }
        observed
    }
}
