//! The handover: a reconfiguration that replaces all members with the mirrors.
//!
//! Invariant: the old members never adopt the new membership. They prepare nothing after its entry, in any view, but stay
//! a group that can repair and serve the log. A mirror becomes a voter only when it has that entry durable. So there are
//! never two writers, and every quorum of the new members has all that the old ones committed.

use crate::io::Effects;
use crate::machine::Machine;
use crate::shard::SUFFIX_MAX;
use crate::vsr::replica::Replica;

impl<M: Machine> Replica<M> {
    /// Whether this member has executed a handover, so that its group has ended.
    pub(crate) fn is_sealed(&self) -> bool {
        self.reconfiguration.logged().is_some_and(|next| self.members.hands_over_to(next))
    }

    /// Primary: proposes the directory's handover once a majority of the mirrors is ready. If it is not wanted any more,
    /// uses up its config number instead, so that no primary can propose it later.
    pub(crate) fn decide_handover(&mut self, is_wanted: bool) {
        let (copies, now) = (&self.mirroring.copies, self.now.mono);
        let Some(handover) = copies.handover.filter(|it| it.config == self.members.number) else { return };
        let ready = self.mirroring.followers.iter().filter(|it| it.is_ready_for(handover.view, now)).count();
        let next = if is_wanted {
            self.members.handed_to(&copies.mirrors).filter(|_| 2 * ready > copies.mirrors.len())
        } else {
            Some(self.members.renewed())
        };
        if let Some(next) = next.filter(|_| !self.is_changing() && !self.is_upgrading()) {
            // If it is refused, the steward's next tick tries again.
            let _ = self.propose_members(&next);
        }
    }

    /// Makes this mirror a voter if its log says so. Returns whether it does, because no further entry may be appended.
    ///
    /// An earlier membership may have this id too, so the directory names the config number. While it lists the replica as a
    /// mirror, a later one may belong to a handover that this node does not know of.
    pub(super) fn take_over(&mut self) -> bool {
        if !self.superblock.wanted().members.is_mirror {
            return true;
        }
        let copies = &self.mirroring.copies;
        let Some(handover) = copies.handover else { return false };
        let logged = self.reconfiguration.logged().filter(|it| it.number > handover.config).cloned();
        let Some(mut members) = logged.or_else(|| self.founding_members(handover.config)) else {
            return false;
        };
        let last = if copies.members.contains(&self.me) { u32::MAX } else { handover.config + 1 };
        if !members.is_voter(self.me) || !(handover.config + 1..=last).contains(&members.number) {
            return false;
        }
        let head = self.journal.head;
        if self.has_complete_state() && self.commit_min().min(self.writes.durable_op()) == head {
            let suffix = self.journal.suffix(SUFFIX_MAX);
            members.history = self.history_id();
            self.superblock.change(|it| {
                (it.log_view, it.view) = (suffix[0].view.get(), suffix[0].view.get().max(handover.view));
                if members.list().len() == 1 {
                    // A lone replica never changes views.
                    it.log_view = it.view;
                }
                (it.members, it.suffix, it.commit, it.witness, it.disk) = (members, suffix, head, head, None);
            });
        }
        true
    }

    /// Continues as a voter would after a restart on the superblock that [`Self::take_over`] has written.
    pub(in crate::vsr) fn begin_as_voter(&mut self, effects: &mut Effects) {
        let superblock = self.superblock.durable();
        (self.mirror, self.view, self.log_view) = (None, superblock.view, superblock.log_view);
        self.enter_as_restarted();
        self.begin_rollback_check(u64::MAX);
        self.begin(false, effects);
    }
}
