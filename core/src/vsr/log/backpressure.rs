//! Backpressure: how far the log may run ahead of checkpoint work.
//!
//! The hard op limit is [`Journal::has_slot_for`](super::journal::Journal::has_slot_for): no entry is overwritten
//! before a checkpoint covers it. A shard that reaches the limit stalls until a quorum finishes its
//! checkpoint, which takes seconds if the disks are slow at the same time. To avoid that, entries are
//! delayed slightly and earlier, by a soft limit that advances with the progress of the checkpoint:
//!
//! ```text
//!        C(k)                C(k+1)                            C(k+2)
//!  ───────┼─────────────────────┼─────────────────────────────────┼──▶ op
//!  work k │◀ 1/4 interval ▶◀ interval × fraction of work done ▶   │ op limit until C(k) is durable
//! ```
//!
//! A primary prepares nothing beyond its own soft limit or that of a quorum. Backups report theirs with
//! each acknowledgement. The soft limit is a hint that only delays entries. If checkpoint work stalls (a
//! full disk, a block that no replica has), the hard limit applies instead, and a replica that reaches it
//! catches up by repair or state transfer. A primary that alone is at the limit abdicates. If a quorum is
//! at the limit, requests wait.

use super::progress::Acked;
use crate::machine::Machine;
use crate::shard::batching;
use crate::vsr::checkpoint::pacer::STALL_TIMEOUT;
use crate::vsr::replica::{Replica, Timer};

impl<M: Machine> Replica<M> {
    /// The soft op limit of this replica.
    pub(in crate::vsr) fn soft_op_limit(&self) -> u64 {
        let op_limit = self.journal.op_limit();
        let work = self.checkpoint_progress();
        if work.is_some_and(|work| work.is_stalled(self.now.mono)) {
            return op_limit;
        }

        let done = |total| work.map_or(total, |work| work.done(total));
        op_limit.min(self.op_expected_at(|total| total.div_ceil(4) + done(total)))
    }

    /// Primary: the highest op that both this replica and a quorum allow. A peer without a recent report is
    /// assumed to allow its hard limit, because the report may have been lost. No primary could commit
    /// beyond a quorum's hard limits, so such entries are not prepared and cause no abdication (H35).
    pub(in crate::vsr) fn shard_soft_op_limit(&self) -> u64 {
        let own = self.soft_op_limit();
        let of_quorum = self.reached_by_quorum(|id| match self.progress.of(id) {
            _ if id == self.me => own,
            Some(acked)
                if acked.soft_limit > 0 && self.now.mono.since(acked.soft_limit_at) <= STALL_TIMEOUT =>
            {
                acked.soft_limit
            }
            Some(acked) => {
                acked.checkpoint.map_or(u64::MAX, |checkpoint| self.journal.op_limit_after(checkpoint))
            }
            None => u64::MAX,
        });
        own.min(of_quorum)
    }

    /// Primary: whether requests wait at our own op limit while a quorum of peers has space. Our checkpoint
    /// is then stuck, for example because a full disk rejects new blocks while the preallocated log stays
    /// writable.
    pub(in crate::vsr) fn is_alone_at_op_limit(&self) -> bool {
        let next = self.journal.head + 1;
        let has_space = |acked: &Acked| {
            acked.checkpoint.is_some_and(|checkpoint| next <= self.journal.op_limit_after(checkpoint))
        };
        self.pipeline.has_queued()
            && !self.journal.has_slot_for(next)
            && self.holds_for_peer_quorum(has_space)
    }

    /// How many entries may be in flight. This is the full pipeline unless a live backup is about to fall
    /// out of the log's range; commits then slow down to spare it a state transfer. A backup that makes no
    /// progress (crashed, hung, disk full) does not slow the shard.
    pub(in crate::vsr) fn pipeline_allowed(&self) -> u64 {
        let now = self.now.mono;
        let follows = |acked: &&Acked| acked.op > 0 && now.since(acked.at) < self.resend_after() * 2;
        let followers = self.progress.all().iter().filter(|(id, _)| *id != self.me).map(|(_, acked)| acked);
        let lag = followers.filter(follows).map(|acked| self.journal.head.saturating_sub(acked.op)).max();

        let slots = self.journal.slots();
        match lag.unwrap_or(0) {
            lag if lag > slots * 3 / 4 => 0,
            lag if lag > slots / 2 => 1,
            _ => u64::from(self.config.pipeline),
        }
    }

    /// Primary: whether an entry that is not full may follow those in flight. See [`batching`].
    pub(super) fn may_prepare_small_entry(&mut self) -> bool {
        let in_flight = self.journal.head - self.commit_max;
        let spacing_min = self.protocol_timeouts.batch;
        if in_flight == 0 || spacing_min.is_zero() {
            return in_flight < 2;
        }

        let quorum_time = self.quorum_time().unwrap_or_default();
        let spacing = batching::spacing(spacing_min, quorum_time, self.config.pipeline.into());
        let due = self.detector.sent_at(self.journal.head).map(|at| at.after(spacing));
        let Some(due) = due.filter(|due| *due > self.now.mono) else { return true };

        // This causes a turn in time, unless a prepare has postponed the heartbeat by then.
        self.timers.set_if_earlier(Timer::Heartbeat, due);
        false
    }

    /// Backup: whether our soft limit has risen and the primary may be waiting for it.
    pub(in crate::vsr) fn soft_op_limit_rose(&self) -> bool {
        let may_wait = self.acks.op_limit() < self.journal.head + u64::from(self.config.pipeline);
        may_wait && self.soft_op_limit() > self.acks.op_limit()
    }
}
