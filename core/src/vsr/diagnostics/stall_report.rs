//! A text report of what a replica is waiting for, to diagnose a stalled shard.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use crate::machine::Machine;
use crate::vsr::replica::{Replica, Status};

impl<M: Machine> Replica<M> {
    fn slot_of(&self, op: u64) -> String {
        self.journal.get(op).map_or_else(
            || "no slot".into(),
            |slot| {
                let (entry, writing) = (slot.entry.is_some(), slot.writing.is_some());
                format!("{:?}, in memory {entry}, being written {writing}", slot.state())
            },
        )
    }

    /// Describes this replica's position and everything that it is waiting for.
    #[must_use]
    pub fn waits_for(&self) -> String {
        let now = self.observe();
        let mut waits: Vec<String> = Vec::new();
        let next = now.commit + 1;
        let missing = self.waits_to_begin_for();
        if !missing.is_empty() {
            waits.push(format!(
                "for replicas {missing:?}: a new shard starts only after all its voters have been up"
            ));
        }
        let answers = self.recall_waits_for();
        if answers > 0 {
            waits.push(format!("for {answers} more of the other voters to answer its rollback check"));
        }
        if now.commit < now.commit_max.min(now.op) {
            waits.push(format!("to execute op {next} ({:?}; {})", self.commit.stage, self.slot_of(next)));
        }
        if self.journal.low > next {
            waits.push(format!("for headers below {}", self.journal.low));
        }
        if now.commit_max < now.op && now.is_primary {
            waits.push(format!(
                "for a quorum of op {} (acknowledged {:?})",
                now.commit_max + 1,
                self.progress.all()
            ));
        }
        if now.is_primary && self.pipeline.has_queued() && !self.journal.has_slot_for(now.op + 1) {
            waits.push(format!(
                "for space in the log (requests queued; acknowledged {:?})",
                self.progress.all()
            ));
        }
        if self.waits_for_space() {
            waits.push("for disk space on a quorum (edges reject new writes)".into());
        }
        let forest = self.machine.forest();
        if forest.is_full() {
            let (free, wanted, used) =
                (forest.free_set().free(), forest.blocks_wanted(0), forest.free_set().used());
            waits.push(format!(
                "for space in its grid ({used} blocks in use, {free} free, {wanted} must be free)"
            ));
        }
        if self.writes.durable_op() < now.op {
            let op = self.writes.durable_op() + 1;
            waits.push(format!("for op {op} to be durable here ({})", self.slot_of(op)));
        }
        if !self.superblock.is_settled() {
            waits.push("for its superblock to be written".into());
        }
        if self.is_checkpointing() {
            waits.push(format!("for its checkpoint to be written ({})", self.checkpoint_stage()));
        }
        if self.state_lost {
            waits.push("for a peer's checkpoint to replace its corrupt one".into());
        }
        if let Some(sync) = &self.sync {
            waits.push(format!("for a state transfer ({sync})"));
        }
        if now.status != Status::Normal {
            waits.push(format!("{:?}: {}", now.status, self.view_change));
        }
        let waits = if waits.is_empty() { "nothing".into() } else { waits.join(", ") };
        format!(
            "view {} (log {}), op {}, commit {} of {}, checkpoint {}, waits {waits}",
            now.view, now.log_view, now.op, now.commit, now.commit_max, now.checkpoint
        )
    }
}
