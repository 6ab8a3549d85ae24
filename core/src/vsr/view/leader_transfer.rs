//! Leader transfer: a primary hands leadership to a chosen replica without a visible outage.
//!
//! Invariant: a transfer runs every step of an ordinary view change (H58), so it is equally safe whatever
//! its outcome. It only arranges that the target leads the next view, that no entry is in flight, and that
//! all replicas join at once.
//!
//! ```text
//! primary: stops preparing (requests queue), commits and executes the entries in flight
//!          ─ hand_over(v', head) → target
//! target:  caught up, healthy, clock agrees? ─ start_view_change(v', planned) → all
//!          otherwise ─ hand_over(refused) → primary
//! all:     join at once; an ordinary view change follows
//! primary: on refusal or timeout, resumes as before
//! ```

mod state;

pub use self::state::HandOvers;
pub(in crate::vsr) use self::state::LeaderTransfer;
use self::state::{Outcome, Transfer};
use crate::errors::ErrorCode;
use crate::io::{Effect, Effects};
use crate::machine::Machine;
use crate::types::{Address, EdgeId, Now, ReplicaId};
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::replica::{Ignored, Replica, Timer};
use crate::wire::flags::hand_over::REFUSED;
use crate::wire::frame::{Command, Frame};

impl<M: Machine> Replica<M> {
    #[must_use]
    pub fn hand_overs(&self) -> HandOvers {
        self.leader_transfer.totals()
    }

    /// Whether a transfer that this replica started is still in progress.
    #[must_use]
    pub fn is_handing_over(&self) -> bool {
        self.leader_transfer.is_active()
    }

    /// Starts a transfer of leadership to `target`, or to the most up-to-date voter if it is `None`.
    ///
    /// # Errors
    /// This replica keeps its role and returns:
    /// - `NoLeader` if it is not the primary;
    /// - `ChangeInFlight` during another transfer, a reconfiguration or an abdication;
    /// - `PrimaryNotSettled` until it has executed the entries of earlier views;
    /// - `ReplicaUnknown` if the target is this replica or not a voter;
    /// - `NotCaughtUp` if the target lags, or no voter is caught up.
    pub fn hand_over(
        &mut self,
        now: Now,
        target: Option<ReplicaId>,
        effects: &mut Effects,
    ) -> Result<(), ErrorCode> {
        self.now = now;
        if !self.is_primary() {
            return Err(ErrorCode::NoLeader);
        }
        if self.leader_transfer.is_active() || self.is_changing() || self.view_change.asked() > self.view {
            return Err(ErrorCode::ChangeInFlight);
        }
        if self.commit_min() < self.progress.view_start() {
            return Err(ErrorCode::PrimaryNotSettled);
        }

        let target = target.or_else(|| self.best_successor()).ok_or(ErrorCode::NotCaughtUp)?;
        if target == self.me || !self.members.is_voter(target) {
            return Err(ErrorCode::ReplicaUnknown);
        }
        if !self.follows(target) {
            return Err(ErrorCode::NotCaughtUp);
        }

        let leads = |view: &u64| self.primary_of(*view) == target;
        let view = (self.view + 1..).find(leads).expect("every voter leads some view");
        let until = self.deadline_in(self.protocol_timeouts.leader_transfer);
        self.leader_transfer.start(Transfer { target, view, until });
        self.timers.set(Timer::HandOver, until);
        self.leader_transfer_turn(effects);
        Ok(())
    }

    /// The caught-up voter with the highest acknowledged op.
    fn best_successor(&self) -> Option<ReplicaId> {
        let others = self.members.voters().filter(|id| *id != self.me && self.follows(*id));
        others.max_by_key(|id| self.progress.of(*id).map(|acked| acked.op))
    }

    /// Handles an operator's request for a transfer, with or without a target.
    pub(in crate::vsr) fn on_leader_transfer_request(
        &mut self,
        operator: EdgeId,
        frame: &Frame,
        effects: &mut Effects,
    ) {
        let target = frame.header.transfer_target();
        let error = self.hand_over(self.now, target, effects).err();
        let mut answer = self.frame(Command::HandOver);
        answer.header.set_answer_to(&frame.header);
        answer.header.set_error(error);
        effects.push(Effect::Send { to: Address::Edge(operator), frame: answer });
    }

    /// Notifies the target once no entry is in flight. This repeats until it leads or the transfer times
    /// out.
    pub(in crate::vsr) fn leader_transfer_turn(&mut self, effects: &mut Effects) {
        let Some(transfer) = self.leader_transfer.unsent() else { return };
        if self.commit_min() == self.journal.head {
            let mut frame = self.frame(Command::HandOver);
            frame.header.op = transfer.view.into();
            frame.header.set_transfer_head(self.journal.head);
            frame.header.set_head_digest(self.applied.digest().half());
            self.send(transfer.target, frame, effects);
            self.timers.set(Timer::HandOver, self.deadline_in(self.resend_after()).min(transfer.until));
            self.leader_transfer.sent();
        }
    }

    /// Abandons the transfer at its deadline. Before that, makes the next turn notify the target again.
    pub(in crate::vsr) fn on_leader_transfer_timer(&mut self) {
        let Some(transfer) = self.leader_transfer.active() else { return };
        if self.now.mono >= transfer.until {
            self.mark(Mark::HandOverTimedOut);
            self.leader_transfer.finish(Outcome::GivenUp);
        } else {
            self.timers.set(Timer::HandOver, transfer.until);
            self.leader_transfer.resend();
        }
    }

    /// Records the outcome of the transfer when a new view starts.
    pub(in crate::vsr) fn end_leader_transfer(&mut self) {
        if let Some(transfer) = self.leader_transfer.active() {
            let done = transfer.view == self.view;
            self.mark(if done { Mark::HandOverDone } else { Mark::HandOverOther });
            self.leader_transfer.finish(if done { Outcome::Done } else { Outcome::GivenUp });
        }
    }

    /// Handles a `hand_over`: the primary's offer to this replica, or the target's refusal of our own offer.
    pub(in crate::vsr) fn on_leader_transfer(
        &mut self,
        from: ReplicaId,
        frame: &Frame,
        effects: &mut Effects,
    ) {
        let header = &frame.header;
        let view = header.op.get();
        let head = header.transfer_head();
        if !self.check_view(from, header.view.get(), effects) {
            return;
        }

        if header.flags.get() & REFUSED != 0 {
            let ours = self.leader_transfer.active().filter(|ours| ours.target == from && ours.view == view);
            if ours.is_some() && self.is_primary() {
                self.mark(Mark::HandOverRefused);
                self.leader_transfer.finish(Outcome::Refused);
            }
            return;
        }

        let intended =
            from == self.primary_of(self.view) && view > self.view && self.primary_of(view) == self.me;
        if !intended || !self.is_backup() {
            return self.ignore(Ignored::NotNow);
        }

        // The primary has executed its entire log, and ours is a prefix of it.
        self.commit_max = self.commit_max.max(header.commit.get());
        if self.is_fit_to_lead(head, header.head_digest()) {
            self.mark(Mark::HandOverTaken);
            self.view_change.plan(view);
            self.ask_view_change(view, effects);
        } else {
            self.mark(Mark::HandOverDeclined);
            let mut answer = self.frame(Command::HandOver);
            answer.header.op = view.into();
            answer.header.flags = REFUSED.into();
            self.send(from, answer, effects);
        }
    }

    /// Whether this replica has the given log durable and intact, and is otherwise healthy.
    fn is_fit_to_lead(&mut self, head: u64, digest: u128) -> bool {
        let has_log = self.journal.head == head
            && self.journal.digest(head).is_some_and(|ours| ours.half() == digest)
            && self.writes.durable_op() == head
            && self.first_missing() > head;
        let is_healthy = self.sync.is_none()
            && !self.state_lost
            && !self.awaits_rollback_check()
            && !self.writes.is_refused()
            && self.superblock.is_settled();
        has_log && is_healthy && self.clock_disagreement().is_none()
    }
}
