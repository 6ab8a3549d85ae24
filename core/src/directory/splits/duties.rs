//! A steward's part in splits.
//!
//! Invariant: it compares the shard's state with all splits, and not only with the open one. So a shard that is recovered
//! from an older file gives up the same rooms again.

use alloc::string::ToString;
use alloc::vec::Vec;
use core::time::Duration;

use super::SplitStage;
use crate::chat::{Chat, Holding, Phase};
use crate::directory::observed::ReplicaReport;
use crate::directory::state::Directory;
use crate::machine::Machine as _;
use crate::types::{Instant, ShardId, TenantId};
use crate::vsr::replica::Replica;
use crate::wire::rooms::Action;
use crate::wire::splits::SplitStep;

/// How long rooms may stay frozen before the coordinator gives up waiting.
const FROZEN_MAX: Duration = Duration::from_secs(10);

/// What a replica's state says about the open split.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Progress {
    Fenced,
    Overdue,
    Cancelled,
    Settled,
    Purged,
}

impl Progress {
    /// The progress, and the op of the fence. The format of a report is fixed, so they travel in its `strays`.
    pub(super) fn of(report: &ReplicaReport, to: ShardId) -> Option<(Self, u64)> {
        let [progress, shard, high, low] = *report.strays.first_chunk()?;
        let progress = *[Self::Fenced, Self::Overdue, Self::Cancelled, Self::Settled, Self::Purged]
            .get(progress.0 as usize)?;
        (shard.0 == to.0).then_some((progress, u64::from(high.0) << 32 | u64::from(low.0)))
    }
}

#[derive(Debug, Default)]
pub(in crate::directory) struct Duties {
    /// The split that may have frozen rooms, and since when.
    frozen: Option<(ShardId, Instant)>,
}

impl Duties {
    /// Whether clients are waiting.
    pub(in crate::directory) fn are_urgent(&self) -> bool {
        self.frozen.is_some()
    }

    /// Passes on the command that the shard lacks, if there is one.
    pub(in crate::directory) fn command(
        directory: &Directory,
        replica: &Replica<Chat>,
        submit: &mut dyn FnMut(Action<'_>),
    ) {
        let (shard, chat) = (replica.config().shard, replica.machine());
        if !chat.rules().splits {
            return;
        }
        for it in directory.splits().iter().rev().filter(|it| it.from == shard || it.to == shard) {
            if let Some(old) = chat.holding(it.tenant).filter(|old| old.split < it.to.0) {
                let is_home = directory.tenant(it.tenant).is_some_and(|tenant| tenant.shards[0] == shard);
                let holding =
                    &Holding { buckets: directory.buckets_on(it.tenant, shard), split: it.to.0, is_home }
                        .to_string();
                let is_new = old.split < shard.0
                    && directory
                        .splitting
                        .done
                        .origin(shard)
                        .is_some_and(|origin| origin.tenant == it.tenant);
                return submit(Action::Split(it.tenant, SplitStep::Settle { holding, is_new }));
            }
        }
        let (fence, open) = (chat.fence(), directory.open_split());
        let is_wanted = fence.to > directory.highest_shard
            || fence.to == shard
            || open.is_some_and(|it| it.split.to == fence.to && it.stage != SplitStage::Cancelling);
        if fence.phase == Phase::Fenced && !is_wanted {
            return submit(Action::Split(TenantId(0), SplitStep::Cancel { to: fence.to }));
        }
        let Some(open) = open.filter(|it| it.split.from == shard && it.split.to > fence.to) else { return };
        let (tenant, to, span) = (open.split.tenant, open.split.to, open.split.span);
        match (open.stage, directory.founding(to)) {
            (SplitStage::Cancelling, _) => submit(Action::Split(tenant, SplitStep::Cancel { to })),
            (SplitStage::Fencing, Some(it)) if !replica.is_branch_ready(it.terms.view) => {}
            (SplitStage::Fencing | SplitStage::Decided, _) => {
                submit(Action::Split(tenant, SplitStep::Fence { to, span }));
            }
            _ => {}
        }
    }

    /// Hurries what the open split waits for, and returns the replica's [`Progress`].
    pub(in crate::directory) fn attend(
        &mut self,
        now: Instant,
        directory: &Directory,
        replica: &mut Replica<Chat>,
    ) -> Vec<TenantId> {
        let (shard, fence) = (replica.config().shard, *replica.machine().fence());
        let Some((to, stage)) = directory
            .open_split()
            .filter(|_| directory.is_splitting(shard))
            .map(|it| (it.split.to, it.stage))
        else {
            self.frozen = None;
            replica.await_purge(None);
            return Vec::new();
        };
        let (phase, op) = if fence.to == to { (fence.phase, fence.op) } else { (Phase::None, 0) };
        let is_purged = replica.await_purge(match phase {
            // The copies begin with a checkpoint, and a purge makes some.
            Phase::None if replica.machine().forest().number() == 0 => Some(1),
            Phase::Settled if !fence.is_shedding => Some(fence.shed_at),
            _ => None,
        });
        let since = self.frozen.filter(|it| it.0 == to).map_or(now, |it| it.1);
        self.frozen = matches!(stage, SplitStage::Fencing | SplitStage::Decided).then_some((to, since));
        let progress = match phase {
            Phase::Cancelled => Progress::Cancelled,
            Phase::Settled if is_purged => Progress::Purged,
            Phase::Settled => Progress::Settled,
            _ if now.since(since) >= FROZEN_MAX => Progress::Overdue,
            Phase::Fenced | Phase::Branched => Progress::Fenced,
            Phase::None => return Vec::new(),
        };
        [progress as u32, to.0, (op >> 32) as u32, op as u32].map(TenantId).into()
    }
}
