//! Acknowledgements of durable entries, and the quorum that commits them.
//!
//! Invariant: `prepare_ok` is sent only after the entry and all earlier ones are durable here (H04), in a
//! view that is already durable (H03). An acknowledgement therefore covers the log up to its op.

use crate::io::Effects;
use crate::machine::Machine;
use crate::types::ReplicaId;
use crate::vsr::replica::{Ignored, Replica, Status};
use crate::wire::fields::BackupStorage;
use crate::wire::flags::audience::HAS_SUBSCRIBERS;
use crate::wire::frame::{Command, Frame};

impl<M: Machine> Replica<M> {
    /// Advances `durable_op` and acknowledges the new entries.
    pub(in crate::vsr) fn advance_durable(&mut self, effects: &mut Effects) {
        if self.journal.low > self.writes.durable_op() + 1 {
            // Headers are missing, so the next slot is not known to belong to this log.
            return;
        }
        self.writes.advance(self.journal.durable_through(self.writes.durable_op()));

        // A replica whose state is lost or being replaced does not count towards a quorum (H36).
        let settled =
            self.superblock.durable().log_view == self.view && self.sync.is_none() && !self.state_lost;
        if self.status != Status::Normal || !settled || self.is_mirror() {
            return;
        }

        // A new view may install a log that goes beyond our op limit.
        let through = self.writes.durable_op().min(self.journal.op_limit());
        if self.is_primary() {
            self.note_acked(self.me, through);
            self.count_quorum();
        } else if !self.awaits_rollback_check() {
            // Always clear the flag: one acknowledgement serves both purposes.
            let due = self.acks.take_due() || self.soft_op_limit_rose();
            if due || (through > self.acks.acknowledged() && !self.defer_ack(through)) {
                self.send_prepare_ok(through, effects);
            }
        }
    }

    fn send_prepare_ok(&mut self, through: u64, effects: &mut Effects) {
        debug_assert!(through <= self.writes.durable_op(), "only durable entries are acknowledged (H04)");
        debug_assert!(self.superblock.durable().log_view == self.view, "the view's log is durable (H03)");

        let Some(digest) = self.journal.digest(through) else { return };
        let mut frame = self.frame(Command::PrepareOk);
        frame.header.op = through.into();
        frame.header.set_entry_digest(digest.half());
        frame.header.flags = if self.feed.has_subscribers() { HAS_SUBSCRIBERS } else { 0 }.into();

        let op_limit = self.soft_op_limit();
        self.acks.sent(through, op_limit);
        self.end_deferral();
        let disk = self.superblock.durable().disk;
        frame.header.set_backup_storage(BackupStorage { op_limit, disk });

        self.send(self.primary_of(self.view), frame, effects);
    }

    /// Primary: counts a backup's acknowledgement.
    pub(in crate::vsr) fn on_prepare_ok(&mut self, from: ReplicaId, frame: &Frame, effects: &mut Effects) {
        let header = &frame.header;
        if !self.check_view(from, header.view.get(), effects) || !self.is_primary() {
            return self.ignore(Ignored::NotNow);
        }

        // The digest covers the entire log up to this op (H08).
        let op = header.op.get();
        let is_our_log = self.journal.digest(op).is_some_and(|digest| digest.half() == header.entry_digest());
        if !is_our_log {
            return self.ignore(Ignored::Mismatch);
        }

        self.progress.on_audience(from, header.flags.get() & HAS_SUBSCRIBERS != 0);
        self.progress.on_storage(from, header.backup_storage(), self.now.mono);
        self.note_acked(from, op);
        self.count_quorum();
    }

    fn note_acked(&mut self, replica: ReplicaId, op: u64) {
        let now = self.now.mono;
        if self.progress.on_ack(replica, op, now) {
            self.detector.note_acked(replica, op, now);
            self.detector.note_answered(replica, now);
        }
    }

    /// The highest op that a replication quorum of the voters has reached, where `op_of` gives each voter's op.
    pub(super) fn reached_by_quorum(&self, op_of: impl Fn(ReplicaId) -> u64) -> u64 {
        // A shard has at most seven voters.
        let mut ops = [0; 7];
        let counted = self.members.voters().filter(|id| self.reconfiguration.counts(*id));
        ops.iter_mut().zip(counted).for_each(|(op, id)| *op = op_of(id));

        ops.sort_unstable_by(|a, b| b.cmp(a));
        ops[usize::from(self.members.quorums().replication) - 1]
    }

    /// Commits the ops that a replication quorum has durable.
    fn count_quorum(&mut self) {
        debug_assert!(self.status == Status::Normal, "nothing commits during a view change");
        let mut committed = self.reached_by_quorum(|id| self.progress.of(id).map_or(0, |acked| acked.op));

        // Only the new members may count entries that follow a reconfiguration. This replica may have
        // received such entries from an earlier primary without having adopted that membership yet (H57).
        let is_of_newer_members =
            |op| self.journal.header(op).is_some_and(|header| header.config.get() > self.members.number);
        let must_wait = |op| is_of_newer_members(op) || self.reconfiguration.is_unread(op);
        while committed > self.commit_max && must_wait(committed) {
            committed -= 1;
        }

        if committed > self.commit_max {
            self.pipeline.on_committed(self.commit_max + 1..=committed, self.now.mono);
            self.progress.on_advanced(self.now.mono);
            self.commit_max = committed;
            self.progress.has_news = true;
        }
    }
}
