//! The replication progress of each member, and of the view as a whole.
//!
//! The primary commits by it. Backups keep it too: pings report each peer's log and checkpoint, which repair
//! needs.
//!
//! Invariant: on the primary, every acknowledgement that is counted was made in the current view.

use crate::shard::membership::{ByMember, DiskId, Members};
use crate::types::{Instant, ReplicaId};
use crate::wire::fields::BackupStorage;

/// The part of the log that a member can serve.
#[derive(Clone, Copy, Debug)]
pub(in crate::vsr) struct LogRange {
    /// The lowest linked op.
    pub(in crate::vsr) low: u64,
    /// The highest durable op.
    pub(in crate::vsr) durable: u64,
}

/// What one member has reported of its log.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::vsr) struct Acked {
    /// The highest op that it has acknowledged in this view.
    pub(in crate::vsr) op: u64,
    /// When `op` last rose.
    pub(in crate::vsr) at: Instant,
    /// The soft op limit in its last acknowledgement, or zero before the first.
    pub(in crate::vsr) soft_limit: u64,
    /// When the member's last acknowledgement arrived.
    pub(in crate::vsr) soft_limit_at: Instant,
    /// The op of its checkpoint.
    pub(in crate::vsr) checkpoint: Option<u64>,
    /// The range in the member's last ping or pong.
    pub(in crate::vsr) log: Option<LogRange>,
    /// How many committed ops its log lacked when it reported `log`.
    pub(in crate::vsr) lag: u64,
    /// The disk that acknowledged last, if it was formatted to join the shard.
    pub(in crate::vsr) disk: Option<DiskId>,
    /// Subscribers wait for it to learn of commits.
    pub(in crate::vsr) has_subscribers: bool,
}

/// What each member has reported in this view.
#[derive(Debug)]
pub(in crate::vsr) struct Progress {
    acked: ByMember<Acked>,
    advanced_at: Instant,
    view_start: u64,
    /// The commit number has risen since the last prepare or notice.
    pub(super) has_news: bool,
}

impl Progress {
    pub(in crate::vsr) fn new(members: &Members) -> Self {
        let acked = ByMember::new(members.ids(), &Acked::default());
        Self { acked, advanced_at: Instant::default(), view_start: 0, has_news: false }
    }

    /// Forgets all reports as this replica becomes the primary of a log that ends at `head`.
    pub(in crate::vsr) fn begin_view(&mut self, head: u64, now: Instant) {
        self.acked.fill(&Acked::default());
        self.view_start = head;
        self.advanced_at = now;
    }

    /// Adopts new members, and withdraws the peers' acknowledgements above `commit_max`.
    ///
    /// An uncommitted entry may belong to a view that is over. An acknowledgement that a member gave before
    /// it had a vote, perhaps two changes ago, must not complete a quorum now. A member that still has the
    /// entry acknowledges it again.
    pub(in crate::vsr) fn reshape(&mut self, members: &Members, me: ReplicaId, commit_max: u64) {
        self.acked.reshape(members.ids());
        for id in members.ids().filter(|id| *id != me) {
            let acked = self.acked.get_mut(id).expect("reshaped");
            acked.op = acked.op.min(commit_max);
        }
    }

    /// What `member` has reported, or `None` if it is not a member.
    pub(in crate::vsr) fn of(&self, member: ReplicaId) -> Option<&Acked> {
        self.acked.get(member)
    }

    pub(in crate::vsr) fn all(&self) -> &ByMember<Acked> {
        &self.acked
    }

    /// Records that `member` has the log durable through `op`. Returns whether that is more than was known.
    pub(in crate::vsr) fn on_ack(&mut self, member: ReplicaId, op: u64, now: Instant) -> bool {
        let Some(acked) = self.acked.get_mut(member).filter(|acked| acked.op < op) else { return false };
        acked.op = op;
        acked.at = now;
        true
    }

    /// Records the soft op limit and the disk that came with an acknowledgement.
    pub(in crate::vsr) fn on_storage(&mut self, member: ReplicaId, storage: BackupStorage, now: Instant) {
        if let Some(acked) = self.acked.get_mut(member) {
            acked.soft_limit = storage.op_limit;
            acked.soft_limit_at = now;
            acked.disk = storage.disk;
        }
    }

    /// Records whether subscribers follow the feed of `member`.
    pub(super) fn on_audience(&mut self, member: ReplicaId, has_subscribers: bool) {
        if let Some(acked) = self.acked.get_mut(member) {
            acked.has_subscribers = has_subscribers;
        }
    }

    /// Records the range of the log that a ping or pong reported.
    pub(in crate::vsr) fn on_position(&mut self, member: ReplicaId, log: LogRange, commit_max: u64) {
        if let Some(acked) = self.acked.get_mut(member) {
            acked.log = Some(log);
            acked.lag = commit_max.saturating_sub(log.durable);
        }
    }

    /// Records the checkpoint that a ping or pong reported.
    pub(in crate::vsr) fn on_checkpoint(&mut self, member: ReplicaId, op: u64) {
        if let Some(acked) = self.acked.get_mut(member) {
            acked.checkpoint = Some(op);
        }
    }

    /// When the commit number last rose, or an idle primary got something to commit. Stalls are timed from
    /// here.
    pub(in crate::vsr) fn advanced_at(&self) -> Instant {
        self.advanced_at
    }

    pub(in crate::vsr) fn on_advanced(&mut self, now: Instant) {
        self.advanced_at = now;
    }

    /// The op that the primary must have executed before it admits requests: the head when its view began.
    pub(in crate::vsr) fn view_start(&self) -> u64 {
        self.view_start
    }

    /// Holds requests back until `op` has been executed as well.
    pub(in crate::vsr) fn raise_view_start(&mut self, op: u64) {
        self.view_start = self.view_start.max(op);
    }

    #[cfg(test)]
    pub(in crate::vsr) fn all_mut(&mut self) -> &mut ByMember<Acked> {
        &mut self.acked
    }
}
