//! The new primary's choice of a log from the reports of a quorum.
//!
//! The log with the highest `log_view`, then the highest op, is chosen (H01, H27). An op not known to be
//! committed is kept if a replica has it and truncated if a nack quorum never had it. Otherwise the choice
//! waits.

use alloc::vec::Vec;

use super::Stage;
use crate::io::Effects;
use crate::machine::Machine;
use crate::types::ReplicaId;
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::replica::{Ignored, Replica, Status};
use crate::vsr::view::do_view_change::{DoViewChange, EntryStatus, Suffix, decode_suffix};
use crate::wire::entry::EntryHeader;
use crate::wire::frame::Frame;

/// The decision on an op that may or may not be committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Keep,
    Truncate,
    Unknown,
}

impl<M: Machine> Replica<M> {
    /// Records a peer's log for a view that this replica is to lead.
    pub(in crate::vsr) fn on_do_view_change(
        &mut self,
        from: ReplicaId,
        frame: &Frame,
        effects: &mut Effects,
    ) {
        let view = frame.header.view.get();
        if view < self.view || self.primary_of(view) != self.me {
            return self.ignore(Ignored::OldView);
        }
        if matches!(self.status, Status::Recovering | Status::RecoveringHead) {
            return self.ignore(Ignored::NotNow);
        }
        if view == self.view && self.status == Status::Normal {
            self.mark(Mark::StartMissed);
            // The sender missed our `start_view`.
            return self.send_start_view(from, 0, effects);
        }

        let Some(Suffix { present, nack, headers }) = decode_suffix(frame) else {
            return self.ignore(Ignored::Malformed);
        };
        let log_view = frame.header.log_view();
        if log_view >= view {
            return self.ignore(Ignored::Malformed);
        }

        if view == self.view && self.view_change.has_voted(from) {
            self.mark(Mark::LogTwice);
        }
        if view > self.view {
            self.mark(Mark::EnterByLog);
            // The sender saw a quorum for this view.
            self.enter_view_change(view);
        }
        if self.view_change.has_voted(from) {
            return self.ignore(Ignored::Duplicate);
        }

        let former_head = frame.header.once_held_op();
        let commit = frame.header.commit.get();
        let reported = DoViewChange { log_view, commit, present, nack, headers, former_head };
        self.view_change.dvcs.set(from, Some(reported));
        self.choose_log(effects);
    }

    /// Chooses the log of the view, if the reports so far decide it.
    pub(super) fn choose_log(&mut self, effects: &mut Effects) {
        let dvcs: Vec<&DoViewChange> = self.view_change.dvcs.values().flatten().collect();
        let has_quorum = dvcs.len() >= usize::from(self.members.quorums().view_change);
        if self.view_change.stage != Stage::Choosing || !has_quorum {
            return;
        }
        debug_assert!(self.primary_of(self.view) == self.me, "only the view's primary collects logs");

        let best = dvcs.iter().max_by_key(|dvc| (dvc.log_view, dvc.head())).expect("a quorum is not empty");
        let commit = dvcs.iter().map(|dvc| dvc.commit).max().expect("a quorum is not empty");
        let mut head = best.head();

        // The coverage marks are set only if the choice does not wait.
        let digest_of_best = best.headers[0].digest();
        let chose_other = (self.journal.digest(head) != Some(digest_of_best)).then_some(Mark::ChoseOther);
        let chose_shorter = dvcs.iter().any(|dvc| dvc.head() > head).then_some(Mark::ChoseHigherLogView);
        let mut kept = None;
        let mut truncated = None;

        // A commit number beyond the log means that a disk lost entries. An absent replica may still have
        // them.
        if self.may_lack_committed_ops(best, &dvcs) || head < commit {
            return self.mark(Mark::ChoiceWaits);
        }

        // Iterate over headers, not ops: the op numbers come from a peer and may be arbitrary.
        for header in best.headers.iter().rev().filter(|header| header.op.get() > commit) {
            match self.verdict_on(header, &dvcs) {
                Verdict::Keep => kept = Some(Mark::KeptUncommitted),
                Verdict::Truncate => {
                    truncated = Some(Mark::Truncated);
                    head = header.op.get() - 1;
                    break;
                }
                Verdict::Unknown => return self.mark(Mark::ChoiceWaits),
            }
        }

        let log_view = best.log_view;
        let suffix: Vec<EntryHeader> =
            best.headers.iter().filter(|header| header.op.get() <= head).copied().collect();
        [chose_other, chose_shorter, kept, truncated].into_iter().flatten().for_each(|mark| self.mark(mark));

        if suffix.is_empty() || head < self.commit_min() {
            return self.ignore(Ignored::Unlinked);
        }
        if !self.can_run(&suffix[0]) {
            return self.require_release_of(&suffix[0]);
        }
        if self.state_lost || self.sync.is_some() || head > self.journal.base + self.journal.slots() {
            self.mark(Mark::CantLead);
            // We cannot store or execute this log, so another replica must lead (H20).
            return self.ask_view_change(self.view + 1, effects);
        }

        self.note_replaced_by(log_view, &suffix);
        self.install_suffix(&suffix);
        self.commit_max = self.commit_max.max(commit);
        // `continue_view_change` resumes from here at the end of the turn.
        self.view_change.stage.enter(Stage::Repairing);
    }

    /// Decides whether the new log keeps an entry that no report shows to be committed.
    fn verdict_on(&self, header: &EntryHeader, dvcs: &[&DoViewChange]) -> Verdict {
        // The entry predates our membership. That reconfiguration is committed and no entry of the old
        // membership follows it, so the entry is committed, even if a nack quorum of the current members
        // lacks it.
        if header.config.get() < self.members.number {
            return Verdict::Keep;
        }

        let digest = header.digest();
        let reported: Vec<EntryStatus> = dvcs.iter().map(|dvc| dvc.status_of(header, digest)).collect();
        if reported.iter().any(|status| status.is_present) {
            return Verdict::Keep;
        }

        let nacks = reported.iter().filter(|status| status.is_nacked).count();
        if nacks >= usize::from(self.members.quorums().nack) { Verdict::Truncate } else { Verdict::Unknown }
    }
}
