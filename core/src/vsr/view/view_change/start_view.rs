//! The `start_view` message, which gives a backup the log of a view, and the requests for it.

use core::time::Duration;

use rand_chacha::rand_core::Rng;

use super::Stage;
use crate::io::Effects;
use crate::machine::Machine;
use crate::types::ReplicaId;
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::replica::{Ignored, Replica, Status, Timer};
use crate::vsr::view::do_view_change::{Suffix, decode_suffix};
use crate::wire::frame::{Command, Frame};

impl<M: Machine> Replica<M> {
    pub(super) fn broadcast_start_view(&mut self, effects: &mut Effects) {
        let Some(frame) = self.start_view_frame() else { return self.ignore(Ignored::NoRoom) };
        self.broadcast(&frame, effects);
    }

    /// Sends `start_view` to one replica, with the nonce of its request or zero.
    pub(super) fn send_start_view(&mut self, to: ReplicaId, nonce: u128, effects: &mut Effects) {
        let Some(mut frame) = self.start_view_frame() else { return self.ignore(Ignored::NoRoom) };
        frame.header.set_question_id(nonce);
        self.send(to, frame, effects);
    }

    fn start_view_frame(&mut self) -> Option<Frame> {
        debug_assert!(self.status == Status::Normal, "a view is announced only once its log is durable");
        let log = self.report_log();
        self.suffix_frame(Command::StartView, &log)
    }

    /// Whether this replica still needs the log that a `start_view` carries.
    fn wants_start_view(&self, frame: &Frame) -> bool {
        let view = frame.header.view.get();
        let asked = self.view_change.nonce != 0 && frame.header.question_id() == self.view_change.nonce;
        match self.status {
            Status::Recovering => false,
            // Only an answer to our own request is recent enough to give the head.
            Status::RecoveringHead => asked,
            Status::Normal => view > self.view,
            Status::ViewChange => view > self.log_view && self.view_change.stage != Stage::Installing,
        }
    }

    /// Installs the log of a view that has started. The replica becomes normal once that log is durable.
    pub(in crate::vsr) fn on_start_view(&mut self, from: ReplicaId, frame: &Frame, effects: &mut Effects) {
        let view = frame.header.view.get();
        if self.awaits_rollback_check() {
            // Keep our log: it is the evidence of a rollback, also at the next restart.
            return self.ignore(Ignored::NotNow);
        }

        // Any normal replica may send `start_view`, since all logs of a view share their start. But only
        // the primary knows where the log ends, which a replica with an uncertain head needs.
        let sent_by_primary = from == self.primary_of(view);
        if view < self.view || self.sync.is_some() || (!sent_by_primary && self.is_head_uncertain()) {
            if self.is_head_uncertain() && !sent_by_primary {
                self.mark(Mark::HeadToldByOther);
            }
            return self.ignore(Ignored::OldView);
        }
        if !self.wants_start_view(frame) {
            if self.is_head_uncertain() {
                self.mark(Mark::HeadToldUnasked);
            }
            return self.ignore(Ignored::NotNow);
        }

        let Some(Suffix { headers, .. }) = decode_suffix(frame) else {
            return self.ignore(Ignored::Malformed);
        };
        let head = headers[0].op.get();
        let commit_min = self.commit_min();
        let contradicts = headers
            .iter()
            .any(|header| header.op.get() == commit_min && header.digest() != self.applied.digest());
        if head < commit_min || contradicts {
            return self.ignore(Ignored::Mismatch);
        }
        if !self.can_run(&headers[0]) {
            return self.require_release_of(&headers[0]);
        }

        if self.status != Status::RecoveringHead && view > self.view {
            self.mark(Mark::EnterByStart);
            self.enter_view_change(view);
        }
        if head > self.journal.base + self.journal.slots() {
            self.mark(Mark::StartWithoutRoom);
            // The log does not fit. Transfer state first, then ask again.
            return self.start_sync(from, effects);
        }

        if self.is_head_uncertain() {
            self.mark(Mark::HeadTold);
        } else if !sent_by_primary {
            self.mark(Mark::StartRelayed);
        }

        self.end_view();
        self.view = view;
        self.note_replaced_by(view, &headers);
        self.install_suffix(&headers);
        self.mark_former_entries_lost();
        self.commit_max = self.commit_max.max(frame.header.commit.get().min(head));
        self.set_view_change_timer();
        self.adopt_log(effects);
        self.debug_assert_transition();
    }

    /// Whether a frame belongs to our view. An older view is answered with ours; a newer one is requested.
    pub(in crate::vsr) fn check_view(&mut self, from: ReplicaId, view: u64, effects: &mut Effects) -> bool {
        if view < self.view {
            self.ignore(Ignored::OldView);
            if self.status == Status::Normal {
                self.send_pong(from, 0, effects);
            }
            return false;
        }
        if view > self.view {
            self.ignore(Ignored::NewerView);
            self.on_view_seen(view, effects);
            return false;
        }
        true
    }

    /// Requests the `start_view` of a newer view, or of our own if it started without us.
    pub(in crate::vsr) fn on_view_seen(&mut self, view: u64, effects: &mut Effects) {
        let primary = self.primary_of(view);
        if primary == self.me || view < self.view || self.sync.is_some() {
            return;
        }
        if self.view_change.next_request_at.is_some_and(|again| self.now.mono < again) {
            return;
        }
        self.view_change.next_request_at = Some(self.deadline_in(Duration::from_millis(10)));

        if self.view_change.nonce == 0 {
            self.view_change.nonce = u128::from(self.random.next_u64()) + 1;
        }
        let mut frame = self.frame(Command::RequestStartView);
        frame.header.set_question_id(self.view_change.nonce);
        frame.header.op = view.into();

        self.view_change.start_view_requests = self.view_change.start_view_requests.wrapping_add(1);
        // Every second request goes to a random peer, in case the link from the primary is down.
        let relay = self.view_change.start_view_requests.is_multiple_of(2) && !self.is_head_uncertain();
        let to = if relay { self.random_peer() } else { primary };
        self.send(to, frame, effects);
    }

    /// Asks the primary of our view whether the view has begun.
    pub(in crate::vsr) fn request_start_view(&mut self, effects: &mut Effects) {
        self.on_view_seen(self.view, effects);
        if self.status == Status::RecoveringHead {
            let again = self.jittered(self.resend_after());
            self.timers.set(Timer::ViewChange, self.deadline_in(again));
        }
    }

    pub(in crate::vsr) fn on_request_start_view(
        &mut self,
        from: ReplicaId,
        frame: &Frame,
        effects: &mut Effects,
    ) {
        if self.status != Status::Normal || frame.header.op.get() > self.view {
            return self.ignore(Ignored::NotNow);
        }
        self.send_start_view(from, frame.header.question_id(), effects);
    }
}
