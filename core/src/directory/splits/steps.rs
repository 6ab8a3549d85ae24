//! The coordinator's steps through a split. Each follows from the directory and the reports alone.

use alloc::format;
use alloc::string::String;

use super::duties::Progress;
use super::{OpenSplit, SplitChange, SplitStage};
use crate::directory::balancer::{Action, Step, mirror_defect};
use crate::directory::observed::Observed;
use crate::directory::regions::{MirrorReport, ShardCopy, later_view};
use crate::directory::state::{Change, Directory, NodeId, Placed, ShardEntry};

/// The new shard's config numbers begin this far above the source's, which may still change its members before the fence.
const CONFIG_STRIDE: u32 = 10_000;

/// A change, or what the split waits for.
type Next = Result<SplitChange, String>;

struct Planner<'a> {
    directory: &'a Directory,
    observed: &'a Observed,
    open: &'a OpenSplit,
    source: &'a ShardEntry,
    target: &'a ShardEntry,
}

pub(in crate::directory) fn next(directory: &Directory, observed: &Observed) -> Option<Result<Step, String>> {
    let open = directory.open_split()?;
    let (source, target) = (directory.hosted_shard(open.split.from)?, directory.hosted_shard(open.split.to)?);
    let title = format!("the split of shard {} into shard {}", source.id.0, target.id.0);
    Some(match (Planner { directory, observed, open, source, target }).next() {
        Err(wait) => Err(format!("{title} waits for {wait}")),
        Ok(change) => {
            let reason = match &change {
                SplitChange::Cancel { cause } => format!("cancel {title}, because {cause}"),
                SplitChange::Fence { .. } => format!("freeze the rooms for {title}"),
                SplitChange::End => format!("end {title}"),
                _ => format!("move the rooms in {title}"),
            };
            Ok(Step { action: Action::Change(Change::Split { change }), reason })
        }
    })
}

impl Planner<'_> {
    fn next(&self) -> Next {
        let mut reports = self.all().filter_map(|(shard, it)| self.progress(shard, it));
        let settled = reports.find(|(it, op)| *it >= Progress::Settled && *op > 0);
        let source = self.observed.leader(self.source).and_then(|(_, it)| Progress::of(it, self.target.id));
        match (self.open.stage, source, settled) {
            (SplitStage::Copying, ..) => self.fence(),
            (SplitStage::Fencing | SplitStage::Cancelling, _, Some((_, op))) => {
                Ok(SplitChange::Decide { op })
            }
            (SplitStage::Fencing, Some((Progress::Fenced | Progress::Overdue, op @ 1..)), _)
                if self.has_branched(op) =>
            {
                Ok(SplitChange::Decide { op })
            }
            (SplitStage::Fencing, Some((Progress::Overdue | Progress::Cancelled, _)), _) => {
                Ok(SplitChange::Cancel { cause: "the new shard or its mirrors did not start in time".into() })
            }
            (SplitStage::Fencing, ..) => Err("the fence, and a leader of the new shard".into()),
            // The rooms must not stay frozen for a standby that has gone.
            (SplitStage::Decided, Some((Progress::Overdue, _)), _) => Ok(SplitChange::Switch),
            (SplitStage::Decided, ..) if self.standby_knows() => Ok(SplitChange::Switch),
            (SplitStage::Decided, ..) => Err("the standby region".into()),
            (SplitStage::Clearing, ..) => self.end(),
            (SplitStage::Cancelling, Some((Progress::Cancelled, _)), _) => Ok(SplitChange::End),
            (SplitStage::Cancelling, ..) => Err("its source to commit the cancellation".into()),
        }
    }

    fn all(&self) -> impl Iterator<Item = (&ShardEntry, &Placed)> {
        [self.source, self.target]
            .into_iter()
            .flat_map(|shard| self.directory.placed(shard).map(move |it| (shard, it)))
    }

    fn progress(&self, shard: &ShardEntry, placed: &Placed) -> Option<(Progress, u64)> {
        Progress::of(self.observed.replica(shard.id, placed)?, self.target.id)
    }

    fn name(&self, placed: &Placed) -> &str {
        &self.directory.nodes[&placed.node].name
    }

    fn fence(&self) -> Next {
        let Self { directory, observed, source, target, .. } = *self;
        let mut behind = None;
        for placed in directory.placed(target) {
            let is_short = observed.is_short(placed.node);
            if is_short || mirror_defect(directory, observed, target, placed) {
                let what = if is_short { "is short of disk space" } else { "has failed or is being removed" };
                return Ok(SplitChange::Cancel { cause: format!("node {} {what}", self.name(placed)) });
            }
            if !observed.replica(target.id, placed).and_then(MirrorReport::of).is_some_and(|it| it.is_close())
            {
                behind = Some(placed);
            }
        }
        match (behind, observed.leader(source)) {
            (Some(placed), _) if observed.live(placed.node).is_none() => {
                Err(format!("node {}, which is down", self.name(placed)))
            }
            (Some(placed), _) => Err(format!("the copy on node {}", self.name(placed))),
            (_, None) => Err("a leader of its source".into()),
            (_, Some((_, leader))) => Ok(SplitChange::Fence {
                config: leader.config.saturating_add(CONFIG_STRIDE),
                view: later_view(leader.view),
            }),
        }
    }

    /// Whether the new shard could take writes, also after a promotion of the standby.
    fn has_branched(&self, op: u64) -> bool {
        let is_copied = |shard| ShardCopy::of(self.directory, self.observed, shard).copied >= op;
        self.observed.leader(self.target).is_some()
            && (!self.directory.has_running_standby() || (is_copied(self.source) && is_copied(self.target)))
    }

    /// A promotion needs a majority of the new shard's mirrors, so it finds the decision on one of their nodes.
    fn standby_knows(&self) -> bool {
        let knows =
            |node: NodeId| self.observed.live(node).is_some_and(|it| it.report.version >= self.open.since);
        let mirrors = self.directory.mirrors_of(self.target.id);
        !self.directory.has_running_standby()
            || 2 * mirrors.iter().filter(|it| knows(it.node)).count() > mirrors.len()
    }

    /// A replica that is down has its purge when it returns.
    fn end(&self) -> Next {
        if self.observed.leader(self.source).and(self.observed.leader(self.target)).is_none() {
            return Err("a leader of each shard".into());
        }
        for (shard, placed) in self.all() {
            let runs = self.observed.replica(shard.id, placed).is_some_and(|it| it.failed_for.is_zero());
            if runs
                && !placed.is_leaving
                && !matches!(self.progress(shard, placed), Some((Progress::Purged, _)))
            {
                return Err(format!(
                    "node {} to remove the other's rooms from the file of shard {}",
                    self.name(placed),
                    shard.id.0
                ));
            }
        }
        Ok(SplitChange::End)
    }
}
