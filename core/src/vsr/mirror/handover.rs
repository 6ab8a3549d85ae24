//! The handover: a reconfiguration that replaces all members with the mirrors.
//!
//! Invariant: the old members never adopt the new membership. They prepare nothing after its entry, in any view, but stay
//! a group that can repair and serve the log. A mirror becomes a voter only when it has that entry durable. So there are
//! never two writers, and every quorum of the new members has all that the old ones committed.
//!
//! The old members become mirrors, which may keep only what their files prove to be committed. So the handover has an entry
//! to itself, which is prepared when all earlier ones are committed, and states that commit number.

use crate::io::Effects;
use crate::machine::Machine;
use crate::shard::SUFFIX_MAX;
use crate::shard::membership::Members;
use crate::vsr::log::pipeline::Pending;
use crate::vsr::replica::Replica;
use crate::wire::codec::Reader;
use crate::wire::entry::{ENTRY_HEADER, RequestKind, Requests};

/// Whether the body of a reconfiguration replaces all of these members.
fn is_handover(body: &[u8], members: &Members) -> bool {
    Members::decode(&mut Reader::new(body)).is_ok_and(|next| members.hands_over_to(&next))
}

/// The commit number that an entry states, if it is a handover by these members. It holds even if the entry itself was never
/// committed. Version 0.1.2 wrote zero.
pub(crate) fn commit_in_handover(entry: &[u8], members: &Members) -> Option<u64> {
    Requests::new(&entry[ENTRY_HEADER..]).find_map(|(request, body)| {
        let is_change = RequestKind::from_code(request.kind.get()) == Some(RequestKind::Reconfigure);
        (is_change && is_handover(body, members)).then(|| request.session.get())
    })
}

impl<M: Machine> Replica<M> {
    /// Whether this member has executed a handover, so that its group has ended.
    #[doc(hidden)]
    #[must_use]
    pub fn is_sealed(&self) -> bool {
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

    /// Primary: whether the oldest queued request is a handover.
    pub(in crate::vsr) fn is_handover_next(&self) -> bool {
        let next = self.pipeline.queued().next();
        matches!(next, Some(Pending::Reconfigure { body }) if is_handover(body, &self.members))
    }

    /// Primary: whether a handover holds the queue up until the entries in flight are committed.
    pub(in crate::vsr) fn is_draining_for_handover(&self) -> bool {
        self.is_handover_next() && self.commit_max < self.journal.head
    }

    /// Records the commit of the entry that is being executed, if it has sealed this member. No later entry will prove it.
    pub(in crate::vsr) fn record_seal(&mut self) {
        let op = self.commit_min() + 1;
        if self.is_sealed() && self.superblock.wanted().commit < op {
            self.superblock.change(|superblock| superblock.commit = op);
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
