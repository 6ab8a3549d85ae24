//! A replica's report of its log to the primary of a new view.

use zerocopy::IntoBytes;

use super::Stage;
use crate::io::Effects;
use crate::machine::Machine;
use crate::shard::SUFFIX_MAX;
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::log::journal::{Slot, SlotState};
use crate::vsr::replica::{Replica, Status};
use crate::vsr::view::do_view_change::DoViewChange;
use crate::wire::entry::ENTRY_HEADER;
use crate::wire::frame::{Command, Frame};

impl<M: Machine> Replica<M> {
    /// Reports our log. The report never changes within a view (H09).
    pub(super) fn send_do_view_change(&mut self, effects: &mut Effects) {
        debug_assert!(
            self.superblock.durable().view == self.view,
            "a log is reported only in a durable view (H02)"
        );
        if !self.members.is_voter(self.me) || self.awaits_rollback_check() {
            return;
        }

        let primary = self.primary_of(self.view);
        if primary == self.me {
            let mine = self.report_log();
            if !self.view_change.has_voted(primary) {
                self.view_change.dvcs.set(primary, Some(mine));
            }
            self.view_change.stage.enter(Stage::Choosing);
            return self.choose_log(effects);
        }

        if self.view_change.sent.is_none() {
            let mine = self.report_log();
            let Some(mut frame) = self.suffix_frame(Command::DoViewChange, &mine) else { return };
            frame.header.set_once_held_op(mine.former_head);
            self.view_change.sent = Some(frame);
        }

        self.view_change.stage.enter(Stage::Choosing);
        if let Some(frame) = self.view_change.sent.clone() {
            self.send(primary, frame, effects);
        }
    }

    /// Resends our vote and our log with each round of pings until the view starts. Either may be lost, or
    /// arrive before the receiver has our membership, which would otherwise cost a full view change
    /// timeout. See the test `h57_a_promotion_in_every_order`.
    pub(in crate::vsr) fn repeat_for_view(&mut self, effects: &mut Effects) {
        if self.view_change.stage != Stage::Choosing {
            return;
        }

        // A vote for a later view has its own timer, and counts for this view too.
        if self.view_change.asked <= self.view {
            let mut vote = self.frame(Command::StartViewChange);
            vote.header.op = self.view.into();
            self.broadcast(&vote, effects);
        }
        if let Some(log) = self.view_change.sent.clone() {
            self.send(self.primary_of(self.view), log, effects);
        }
    }

    /// The newest headers of our log, and for each whether we have its entry or never had it.
    pub(super) fn report_log(&mut self) -> DoViewChange {
        // As after a restart, an installed log belongs to its view even if we were never normal in it.
        let log_view = self.superblock.durable().log_view;
        let former_head = self.rollback_check.former_head(log_view);
        let headers = self.journal.suffix(SUFFIX_MAX);

        let mut present = 0;
        let mut nack = 0;
        for (at, header) in headers.iter().enumerate() {
            let op = header.op.get();
            let state = self.journal.get(op).map_or(SlotState::Reserved, Slot::state);
            let is_present = state == SlotState::Clean || op <= self.journal.base;
            // A corrupt or lost entry may have been acknowledged, so it is not nacked (H27).
            let never_had = state == SlotState::Dirty && op > former_head;
            present |= u128::from(is_present) << at;
            nack |= u128::from(!is_present && never_had) << at;
        }

        if self.status == Status::ViewChange {
            let known = present | nack;
            if nack != 0 {
                self.mark(Mark::NackSaid);
            }
            if known.count_ones() as usize != headers.len() {
                self.mark(Mark::FaultySaid);
            }
        }

        DoViewChange { log_view, commit: self.commit_max, present, nack, headers, former_head }
    }

    /// Encodes a log as a `do_view_change` or a `start_view`. Returns `None` if no buffer is free.
    pub(super) fn suffix_frame(&self, command: Command, log: &DoViewChange) -> Option<Frame> {
        let mut draft = self.pool.draft(2 * size_of::<u128>() + log.headers.len() * ENTRY_HEADER)?;
        draft.extend(&log.present.to_le_bytes()).expect("measured");
        draft.extend(&log.nack.to_le_bytes()).expect("measured");
        for header in &log.headers {
            draft.extend(header.as_bytes()).expect("measured");
        }

        let mut frame = self.frame(command);
        frame.header.op = log.head().into();
        frame.header.set_log_view(log.log_view);
        frame.header.set_checkpoint_op(self.superblock.durable().checkpoint.op());
        frame.header.commit = log.commit.into();
        frame.payload = Some(draft.seal());
        Some(frame)
    }
}
