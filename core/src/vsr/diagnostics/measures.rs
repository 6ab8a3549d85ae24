//! What monitoring reads from a replica: latencies, counts of repairs, and how far it and its peers are behind.

use core::time::Duration;

use crate::machine::Machine;
use crate::metrics::Histogram;
use crate::types::ReplicaId;
use crate::vsr::replica::Replica;

/// Measurements since the replica was opened. Its logic never reads them.
#[derive(Clone, Copy, Debug, Default)]
pub struct Measures {
    /// On the primary, from a request's arrival to its entry.
    pub batch_wait: Histogram,
    /// From the entry to its quorum.
    pub quorum: Histogram,
    /// From the quorum to the reply.
    pub commit: Histogram,
    /// View changes that ended with this replica in the new view.
    pub view_changes: u64,
    /// Log entries that peers sent on request.
    pub entries_repaired: u64,
    /// Damaged blocks that were replaced with a peer's copy.
    pub blocks_repaired: u64,
    /// Checkpoints that were installed from a peer.
    pub state_transfers: u64,
}

impl<M: Machine> Replica<M> {
    /// Whether the disk has recently refused a write for lack of space.
    #[must_use]
    pub fn lacks_disk_space(&self) -> bool {
        self.is_own_disk_full()
    }

    pub(crate) fn ping_interval(&self) -> Duration {
        self.timeouts.ping
    }

    /// The op that this replica must execute to be level with the primary, or `None` while it cannot know.
    #[must_use]
    pub fn catch_up_target(&self) -> Option<u64> {
        if self.awaits_rollback_check() {
            return None;
        }
        if self.is_primary() {
            return Some(self.commit_max);
        }
        // After a restart, `commit_max` is only what the replica knew before.
        let durable = self.progress.of(self.primary_of(self.view))?.log?.durable;
        self.is_backup().then_some(self.commit_max.max(durable))
    }

    /// Whether `member` has sent a frame within the given time, and how many committed ops its log lacks.
    #[must_use]
    pub fn member_progress(&self, member: ReplicaId, within: Duration) -> (bool, u64) {
        if member == self.me {
            return (true, self.commit_max.saturating_sub(self.writes.durable_op()));
        }
        let acked = self.progress.of(member).copied().unwrap_or_default();
        if self.is_reachable(member, within + self.idle_allowance()) {
            // A report is up to one ping old, so it is compared with the commit number of its time.
            return (true, acked.lag);
        }
        (false, self.commit_max.saturating_sub(acked.log.map_or(0, |log| log.durable)))
    }
}
