//! The history id, which distinguishes two logs that claim the same cluster and shard.
//!
//! Invariant: a replica takes no entry, vote or membership from a replica with another history id.
//!
//! A shard gets a second log if all of its voters start without their files, or if it is [forked](crate::fork). The id
//! comes from the digest of the entry that starts release 3, so replicas agree on it without a further op, and no older
//! binary is a member by then. A replica that has none yet adopts that of its peers.

use core::time::Duration;

use crate::io::Effects;
use crate::machine::Machine;
use crate::shard::lineage::HistoryId;
use crate::store::superblock::Superblock;
use crate::types::{Instant, ReplicaId};
use crate::vsr::replica::{Ignored, Replica};
use crate::wire::entry::EntryHeader;
use crate::wire::frame::{Command, Frame, FrameHeader};
use crate::wire::rules::Rules;

/// A peer of another history is reported for this long after its last frame.
pub(crate) const REPORTED: Duration = Duration::from_secs(5);

/// Distinguishes the request that records the id from the primary's other requests in the pipeline.
const RECORD_NUMBER: u64 = 1;

#[derive(Debug, Default)]
pub(in crate::vsr) struct Histories {
    identifies: bool,
    /// When a member last sent a frame of another history.
    foreign_at: Option<Instant>,
    /// The last op from before the restore or the fork of this file, or zero if the superblock no longer shows it.
    inherited_op: u64,
}

impl Histories {
    /// Takes the superblock as the replica has found it.
    pub(in crate::vsr) fn of(superblock: &Superblock) -> Self {
        // A fork skips a config number, so its members follow from no entry of its log.
        let is_forked = |head: &EntryHeader| head.config.get() + 1 < superblock.members.number;
        let is_new = |head: &&EntryHeader| superblock.incarnation == 0 || is_forked(head);
        let head = superblock.suffix.first().filter(|_| superblock.lineage > 0).filter(is_new);
        Self { inherited_op: head.map_or(0, |it| it.op.get()), ..Self::default() }
    }
}

impl<M: Machine> Replica<M> {
    /// Lets this replica give its shard a history id. Call it before the first event.
    pub fn identify_history(&mut self) {
        self.histories.identifies = true;
    }

    /// Whether a member runs on a data file of another history, and is therefore ignored.
    pub(crate) fn has_foreign_member(&self) -> bool {
        self.histories.foreign_at.is_some_and(|at| self.now.mono.since(at) < REPORTED)
    }

    pub(in crate::vsr) fn history_id(&self) -> Option<HistoryId> {
        self.superblock.wanted().members.history
    }

    pub(in crate::vsr) fn is_history_id_durable(&self) -> bool {
        self.history_id() == self.superblock.durable().members.history
    }

    pub(in crate::vsr) fn pass_history_id(&mut self) {
        let id = self.history_id().map_or(0, HistoryId::bits);
        let is_first_run = self.superblock.durable().lineage > 0 && self.incarnation() == 1;

        // A shard that is held at an earlier release could never end the wait.
        let may_wait = Rules::of(self.advertised_release()).global_guarantees && !self.is_offline();
        let inherited_op = if may_wait { self.histories.inherited_op } else { 0 };
        self.machine.set_history(id, is_first_run && may_wait, inherited_op);
    }

    /// Primary: queues the command by which the state learns of a restore or a fork. Returns false if that command is due
    /// and has no space. No request may overtake it.
    pub(in crate::vsr) fn record_history_id(&mut self) -> bool {
        if self.is_offline() {
            // A sole voter leads even then, and would append an entry that is in no file.
            return true;
        }

        self.pass_history_id();
        let Some(command) = self.machine.history_command() else { return true };
        if self.state_lost || self.commit_min() < self.progress.view_start() {
            return false;
        }
        self.pipeline.admitted(0) == Some(RECORD_NUMBER) || self.propose_own(RECORD_NUMBER, &command)
    }

    pub(in crate::vsr) fn derive_history_id(&mut self, upgrade: &EntryHeader) {
        let release = upgrade.release.get();
        let introduces_ids =
            Rules::of(release).history_ids && !Rules::of(release.saturating_sub(1)).history_ids;
        if self.histories.identifies && introduces_ids {
            self.adopt_history_id(HistoryId::of(&upgrade.digest().0));
        }
    }

    fn adopt_history_id(&mut self, id: HistoryId) {
        if self.history_id().is_none() {
            self.superblock.change(|superblock| superblock.members.history = Some(id));
        }
    }

    /// Adopts the id of a member's frame, if this replica has none.
    pub(in crate::vsr) fn learn_history_id(&mut self, header: &FrameHeader) {
        if let Some(id) = HistoryId::from_bits(header.history_bits()) {
            self.adopt_history_id(id);
        }
    }

    pub(in crate::vsr) fn is_foreign(&self, header: &FrameHeader) -> bool {
        let ids = self.history_id().zip(HistoryId::from_bits(header.history_bits()));
        ids.is_some_and(|(ours, theirs)| ours != theirs)
    }

    pub(in crate::vsr) fn on_foreign_frame(&mut self, from: ReplicaId, frame: &Frame, effects: &mut Effects) {
        let has_members = frame.header.command() == Command::Members && frame.payload.is_some();
        // A sole voter begins without asking anyone. It must still find out that its shard has grown (H23).
        self.compare_members(from, frame.header.config.get(), has_members, effects);
        if has_members {
            self.on_foreign_members(frame, effects);
        }
        if self.members.get(from).is_some() {
            self.histories.foreign_at = Some(self.now.mono);
        }
        self.ignore(Ignored::Stranger);
    }
}
