//! Splits: the move of some of a tenant's buckets to a new shard. See `docs/internals/splits.md`.
//!
//! Invariant: a split is either decided or cancelled, and never both. Until it is decided, its new shard is not among the
//! directory's shards, so nothing but its hosts and its source knows of it. One split runs at a time.
//!
//! | module | job |
//! |---|---|
//! | `requests` | an operator's requests |
//! | `steps` | what the coordinator does next |
//! | `duties` | what a steward does and reports |
//! | `recovered` | shards that are recovered from a copy from before a split |

mod duties;
mod recovered;
mod requests;
mod steps;
#[cfg(test)]
mod tests;

use alloc::string::String;
use alloc::vec::Vec;

pub(super) use self::duties::Duties;
pub(super) use self::recovered::{has_missed_split, missing_range};
pub use self::requests::SplitPart;
pub(super) use self::requests::{resolve, resolve_cancel};
pub(super) use self::steps::next;
use super::codec::{fields, variants};
use super::state::{Directory, NodeId, Placed, ShardEntry, require};
use crate::shard::lineage::Handover;
use crate::shard::map::{NODES, TENANT_SHARDS_MAX};
use crate::shard::splits::{Buckets, RANGES_MAX, Split, Splits};
use crate::types::{ReplicaId, ShardId, TenantId};
use crate::vsr::mirror::{Copies, RELATIVE};
use crate::wire::codec::Malformed;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum SplitStage {
    /// The new shard's replicas mirror the source.
    Copying,
    /// The source freezes the rooms, and the new shard elects a primary.
    Fencing,
    /// It waits until the standby region knows that the split can no longer be cancelled.
    Decided,
    /// Edges use the new shard, and each shard removes the other's rooms.
    Clearing,
    Cancelling,
}
variants!(SplitStage: 1 => Copying {}, 2 => Fencing {}, 3 => Decided {}, 4 => Clearing {}, 5 => Cancelling {});

/// The split in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OpenSplit {
    pub split: Split,
    pub stage: SplitStage,
    /// The version that began the stage.
    since: u64,
    is_dedicated: bool,
    /// The new shard, until the split is decided.
    pub shard: Option<ShardEntry>,
}
fields!(OpenSplit: split, stage, since, is_dedicated, shard);

/// What the first replicas of a new shard need in order to vote, however late they start.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Founding {
    shard: ShardId,
    terms: Handover,
    founders: Vec<ReplicaId>,
}
fields!(Founding: shard, terms, founders);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Splitting {
    pub(super) done: Splits,
    open: Option<OpenSplit>,
    foundings: Vec<Founding>,
    /// Why the last split was cancelled, if it was.
    failure: String,
}
fields!(Splitting: done, open, foundings, failure);
fields!(Splits: all, starts);
fields!(Split: tenant, from, to, span, op, forks);

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SplitChange {
    /// Places the next shard's replicas and mirrors on these nodes.
    Begin {
        tenant: TenantId,
        from: ShardId,
        span: (u16, u16),
        is_dedicated: bool,
        nodes: Vec<NodeId>,
    },
    /// Lets the source commit the fence. The new shard's config numbers begin above `config`, and its views at `view`.
    Fence {
        config: u32,
        view: u64,
    },
    /// It includes [`Self::Switch`], unless there is a standby region.
    Decide {
        op: u64,
    },
    Switch,
    Cancel {
        cause: String,
    },
    End,
}
variants!(SplitChange:
    1 => Begin { tenant, from, span, is_dedicated, nodes },
    2 => Fence { config, view },
    3 => Decide { op },
    4 => Switch {},
    5 => Cancel { cause },
    6 => End {},
);

impl Directory {
    #[must_use]
    pub fn open_split(&self) -> Option<&OpenSplit> {
        self.splitting.open.as_ref()
    }

    /// The splits whose new shards serve, oldest first.
    #[must_use]
    pub fn splits(&self) -> &[Split] {
        &self.splitting.done.all
    }

    /// Why the last split was cancelled. It is empty if it was not.
    #[must_use]
    pub fn split_failure(&self) -> &str {
        &self.splitting.failure
    }

    /// The buckets that a shard has of a tenant.
    #[must_use]
    pub fn buckets_on(&self, tenant: TenantId, shard: ShardId) -> Buckets {
        self.splitting.done.buckets((tenant, self.tenant(tenant).map_or(&[], |it| &it.shards)), shard)
    }

    /// The new shard of a split that is not decided.
    pub(super) fn tentative(&self) -> Option<&ShardEntry> {
        self.open_split()?.shard.as_ref()
    }

    /// A shard, or the new one of a split that is not decided.
    #[must_use]
    pub fn hosted_shard(&self, id: ShardId) -> Option<&ShardEntry> {
        self.shards.get(&id).or(self.tentative().filter(|it| it.id == id))
    }

    pub(super) fn is_splitting(&self, shard: ShardId) -> bool {
        self.open_split().is_some_and(|it| it.split.from == shard || it.split.to == shard)
    }

    /// Whether a shard's replicas copy a split's source, and cannot have voted.
    pub(super) fn is_copying(&self, shard: ShardId) -> bool {
        self.tentative().is_some_and(|it| it.id == shard) && self.founding(shard).is_none()
    }

    fn founding(&self, shard: ShardId) -> Option<&Founding> {
        self.splitting.foundings.iter().rfind(|it| it.shard == shard)
    }

    fn has_running_standby(&self) -> bool {
        self.standby().is_some_and(|it| it.lost.is_none())
    }

    /// Adds what a replica needs for splits.
    pub(super) fn relate(&self, shard: &ShardEntry, replica: ReplicaId, copies: &mut Copies) {
        let is_member = shard.replica(replica).is_some();
        let founding = self.founding(shard.id).filter(|_| self.forked_at(shard.id) == 0);
        if founding.is_some() || self.is_copying(shard.id) {
            copies.members = self.running(&shard.replicas);
        }
        if let Some(it) = founding.filter(|_| is_member && copies.handover.is_none()) {
            (copies.handover, copies.founders) = (Some(it.terms), it.founders.clone());
        }
        let open =
            self.open_split().filter(|it| it.stage <= SplitStage::Fencing && self.is_splitting(shard.id));
        if let Some(other) = open.and_then(|it| {
            self.hosted_shard(if it.split.to == shard.id { it.split.from } else { it.split.to })
        }) {
            (copies.other, copies.relatives) =
                (other.id, self.running(if is_member { &other.replicas } else { self.mirrors_of(other.id) }));
            copies.relatives.iter_mut().for_each(|id| id.0 |= RELATIVE);
        }
    }

    /// Cancels a split that is not decided.
    pub(super) fn cancel_split(&mut self, cause: &str) {
        if let Some(open) = self.splitting.open.as_mut().filter(|it| it.stage <= SplitStage::Fencing) {
            (open.stage, self.splitting.failure) = (SplitStage::Cancelling, cause.into());
        }
    }

    pub(super) fn apply_split(&mut self, change: &SplitChange) -> Result<(), Malformed> {
        use SplitStage::{Cancelling, Clearing, Copying, Decided, Fencing};
        let Some(open) = &mut self.splitting.open else { return self.begin_split(change) };
        open.since = self.version;
        match (change, open.stage) {
            (&SplitChange::Fence { config, view }, Copying) if config < u32::MAX / 2 => {
                open.stage = Fencing;
                let ShardEntry { id: shard, highest, ref replicas, .. } =
                    *open.shard.as_ref().ok_or(Malformed)?;
                let founders = replicas.iter().map(|it| it.id).collect();
                self.splitting.foundings.push(Founding { shard, terms: Handover { config, view }, founders });
                // From now on they may have voted, so they must not get empty files.
                self.establish(shard, highest);
            }
            // A recovered directory may have lost the decision. The shards' reports then restore it.
            (SplitChange::Decide { op }, Fencing | Cancelling) => {
                (open.stage, open.split.op) = (Decided, *op);
                self.shards.insert(open.split.to, open.shard.take().ok_or(Malformed)?);
                self.splitting.failure.clear();
                if !self.has_running_standby() {
                    return self.apply_split(&SplitChange::Switch);
                }
            }
            (SplitChange::Switch, Decided) => {
                open.stage = Clearing;
                let OpenSplit { split, is_dedicated, .. } = *open;
                let is_dedicated = is_dedicated && self.shared_after(&split).is_none();
                let tenant = self.tenants.iter_mut().find(|it| it.id == split.tenant).ok_or(Malformed)?;
                tenant.is_dedicated |= is_dedicated;
                self.splitting.done.add(split, &mut tenant.shards);
            }
            (SplitChange::Cancel { cause }, Copying | Fencing) => self.cancel_split(cause),
            (SplitChange::End, Clearing | Cancelling) => {
                self.splitting.open = None;
                self.splitting.foundings.retain(|it| self.shards.contains_key(&it.shard));
            }
            _ => return Err(Malformed),
        }
        Ok(())
    }

    /// The buckets that a split moves, and those that its source keeps.
    fn parts_of(&self, split: &Split) -> (Buckets, Buckets) {
        let mut kept = self.buckets_on(split.tenant, split.from);
        (kept.take(split.span), kept)
    }

    /// A shard that the tenant would still share with another after a split.
    fn shared_after(&self, split: &Split) -> Option<ShardId> {
        let stays = |shard: ShardId| shard != split.from || !self.parts_of(split).1.0.is_empty();
        self.tenant(split.tenant)?
            .shards
            .iter()
            .copied()
            .find(|it| stays(*it) && self.tenants_on(*it).count() > 1)
    }

    fn begin_split(&mut self, change: &SplitChange) -> Result<(), Malformed> {
        let &SplitChange::Begin { tenant, from, span, is_dedicated, ref nodes } = change else {
            return Err(Malformed);
        };
        let (source, to) =
            (self.shards.get(&from).ok_or(Malformed)?, ShardId(self.highest_shard.0.saturating_add(1)));
        let split = Split { tenant, from, to, span, op: 0, forks: self.forks_of(from).len() as u32 };
        let (moved, kept) = self.parts_of(&split);
        require(
            self.tenant(tenant)
                .is_some_and(|it| it.is_ready && (kept.0.is_empty() || it.shards.len() < TENANT_SHARDS_MAX)),
        )?;
        require(!moved.0.is_empty() && kept.0.len() <= RANGES_MAX && to != NODES)?;
        let (mut shard, mut mirrors) =
            (ShardEntry { id: to, founders: 0, replicas: Vec::new(), ..source.clone() }, Vec::new());
        for (at, &node) in nodes.iter().enumerate() {
            require(self.is_active(node) && !nodes[..at].contains(&node) && shard.highest.0 < RELATIVE - 1)?;
            shard.highest.0 += 1;
            let group = if self.is_standby(node) { &mut mirrors } else { &mut shard.replicas };
            group.push(Placed { id: shard.highest, node, is_leaving: false });
        }
        require(shard.replicas.len() == source.staying().count() && mirrors.len() <= shard.replicas.len())?;
        self.add_mirrors(to, mirrors);
        self.splitting.failure.clear();
        self.splitting.open = Some(OpenSplit {
            split,
            stage: SplitStage::Copying,
            since: self.version,
            is_dedicated,
            shard: Some(shard),
        });
        self.highest_shard = to;
        Ok(())
    }
}
