//! The `start_view_change` message, with which replicas vote to leave a view.
//!
//! Invariant: a vote alone changes no view, so one replica with a bad link cannot depose a primary (H18).

use super::Vote;
use crate::io::Effects;
use crate::machine::Machine;
use crate::types::ReplicaId;
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::replica::{Ignored, Replica, Status, Timer};
use crate::wire::flags::start_view_change::PLANNED;
use crate::wire::frame::{Command, Frame};

impl<M: Machine> Replica<M> {
    /// Asks all replicas for a view. Our own view does not change until a quorum asks too.
    pub(in crate::vsr) fn ask_view_change(&mut self, view: u64, effects: &mut Effects) {
        let recovering = matches!(self.status, Status::Recovering | Status::RecoveringHead);
        if recovering || self.is_alone() || !self.members.is_voter(self.me) {
            return;
        }

        self.view_change.asked = view;
        self.view_change.votes.set(self.me, Vote { view, at: self.now.mono });
        self.send_start_view_change(effects);
        self.count_votes();
    }

    /// Repeats our request after the votes were discarded.
    pub(in crate::vsr) fn ask_view_change_again(&mut self, effects: &mut Effects) {
        if self.view_change.asked > self.view {
            self.ask_view_change(self.view_change.asked, effects);
        }
    }

    pub(super) fn send_start_view_change(&mut self, effects: &mut Effects) {
        debug_assert!(self.view_change.asked > self.view, "a replica asks only for a later view");

        let mut frame = self.frame(Command::StartViewChange);
        frame.header.op = self.view_change.asked.into();
        let planned = self.view_change.asked == self.view_change.planned;
        frame.header.flags = if planned { PLANNED } else { 0 }.into();
        self.broadcast(&frame, effects);

        let again = self.jittered(self.resend_after());
        self.timers.set(Timer::ViewChange, self.deadline_in(again));
    }

    /// Records a peer's vote for a view, and decides whether to vote for that view too.
    pub(in crate::vsr) fn on_start_view_change(
        &mut self,
        from: ReplicaId,
        frame: &Frame,
        effects: &mut Effects,
    ) {
        let wanted = frame.header.op.get();
        if wanted <= self.view {
            self.ignore(Ignored::OldView);
            if self.status == Status::Normal {
                self.send_pong(from, 0, effects);
            }
            return;
        }
        if matches!(self.status, Status::Recovering | Status::RecoveringHead) {
            return self.ignore(Ignored::NotNow);
        }

        let at = self.now.mono;
        if self.view_change.votes.get(from).is_some_and(|vote| vote.view <= wanted) {
            self.view_change.votes.set(from, Vote { view: wanted, at });
        }

        // A backup with a live primary does not join (H18), unless the primary itself asks or the sender
        // has already left our view. That sender cannot return, and would stay alone in the newer view
        // forever.
        let abdicates = from == self.primary_of(self.view) && frame.header.view.get() == self.view;
        let gone_ahead = frame.header.view.get() > self.view;
        let asking = self.view_change.asked > self.view;
        // The sender is the target of a leader transfer (H58).
        let planned = frame.header.flags.get() & PLANNED != 0
            && from == self.primary_of(wanted)
            && frame.header.view.get() == self.view;
        let joins = self.status == Status::ViewChange || asking || abdicates || gone_ahead || planned;

        if joins && self.view_change.asked < wanted {
            if self.status == Status::Normal {
                self.mark(Mark::AskedToo);
            }
            self.ask_view_change(wanted, effects);
        } else {
            self.count_votes();
        }
    }

    /// Enters the view that we ask for, once a quorum asks for it or a later one.
    fn count_votes(&mut self) {
        let asked = self.view_change.asked;
        let quorum = usize::from(self.members.quorums().view_change);
        let now = self.now.mono;
        let counts = |(id, vote): &(ReplicaId, &Vote)| {
            vote.view >= asked
                && (*id == self.me || now.since(vote.at) < self.protocol_timeouts.vote_lifetime)
        };
        let reached = self.view_change.votes.iter().filter(counts).count() >= quorum;

        if asked > self.view && reached {
            self.enter_view_change(asked);
        }
    }

    /// A replica with an uncertain head may be the only one that entered its view. It cannot go back, so
    /// the old primary cannot give it the head. It therefore asks the others for a later view. This does
    /// not vote on a log: only replicas with a certain head do that.
    pub(super) fn ask_for_a_view_beyond(&mut self, effects: &mut Effects) {
        if self.view == self.log_view || !self.members.is_voter(self.me) {
            return;
        }
        self.mark(Mark::HeadAsksBeyond);
        let mut frame = self.frame(Command::StartViewChange);
        frame.header.op = (self.view + 1).into();
        self.broadcast(&frame, effects);
    }
}
