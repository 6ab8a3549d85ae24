//! View change: electing the next primary and choosing the log of its view.
//!
//! Invariant: no message for a view is sent before that view is in the durable superblock (H02, H03, H10),
//! and a replica never reports two different logs for one view (H09). A restarted replica therefore votes
//! only in views above the one on its disk.
//!
//! ```text
//! backup: primary timeout ─ start_view_change(v) to all; stays normal in its view (H18)
//!   quorum asks for v     ─ status view_change, superblock(view = v) durable ─ do_view_change to its primary
//! primary of v: quorum of do_view_change ─ choose log ─ repair it ─ superblock(log_view = v, suffix) durable
//!                         ─ normal; start_view(v) to all
//! backup: start_view(v)   ─ install the suffix, superblock(view = log_view = v, suffix) durable ─ normal
//! ```

mod choice;
mod report;
mod start_view;
mod votes;

use alloc::vec::Vec;
use core::fmt;

use rand_chacha::rand_core::Rng;

use super::do_view_change::DoViewChange;
use crate::io::Effects;
use crate::machine::Machine;
use crate::shard::SUFFIX_MAX;
use crate::shard::membership::{ByMember, Members};
use crate::types::{Address, Instant, ReplicaId};
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::replica::{Replica, Status, Timer};
use crate::vsr::transitions::stages;
use crate::wire::entry::EntryHeader;
use crate::wire::frame::Frame;

#[derive(Debug)]
pub(in crate::vsr) struct ViewChange {
    /// The view that we ask for. Zero or an old view if we ask for none.
    asked: u64,
    /// The view that our primary asked us to lead in a leader transfer.
    planned: u64,
    /// The highest view that each replica asks for, and when it last did.
    votes: ByMember<Vote>,
    /// The `do_view_change` of each replica, for the view that we are to lead.
    dvcs: ByMember<Option<DoViewChange>>,
    /// Our `do_view_change` for this view. It is kept so that every copy reports the same log (H09).
    sent: Option<Frame>,
    /// The view found on disk at startup. An earlier process may have voted in it.
    startup_view: u64,
    pub(in crate::vsr) stage: Stage,
    /// Matches a `start_view` to our `request_start_view`. Zero before the first request.
    nonce: u128,
    /// The earliest time of another `request_start_view`.
    next_request_at: Option<Instant>,
    /// Number of `request_start_view` messages sent.
    start_view_requests: u32,
    /// The number of views entered since this replica was last normal.
    rounds: u32,
    /// The journal has a chosen log that the superblock does not describe yet.
    has_unadopted_log: bool,
}

/// A replica's request for a view. It repeats the request for as long as it wants the view.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Vote {
    view: u64,
    at: Instant,
}

stages! {
    /// Progress of this replica into its view. In any stage it may also ask for a later view (`asked`).
    pub(in crate::vsr) enum Stage {
        /// No view change is in progress: the replica has the log of its view.
        Idle => [Silent],
        /// Sends nothing for the view: the view is not durable yet, an earlier process may have voted in it
        /// (H09), or this replica is not a voter.
        Silent => [Silent, Choosing, Installing],
        /// Has reported its log. The new primary chooses among a quorum's logs; backups await `start_view`.
        Choosing => [Silent, Choosing, Repairing],
        /// New primary: the log is chosen, but some entries are missing here.
        Repairing => [Silent, Installing],
        /// The new log is being written to the superblock.
        Installing => [Silent, Idle],
    }
}

impl ViewChange {
    pub(in crate::vsr) fn new(members: &Members) -> Self {
        Self {
            asked: 0,
            planned: 0,
            votes: ByMember::new(members.voters(), &Vote::default()),
            dvcs: ByMember::new(members.voters(), &None),
            sent: None,
            startup_view: 0,
            stage: Stage::Idle,
            nonce: 0,
            next_request_at: None,
            start_view_requests: 0,
            rounds: 0,
            has_unadopted_log: false,
        }
    }

    /// Discards the votes and logs that were received under the previous membership.
    pub(in crate::vsr) fn restart(&mut self, members: &Members) {
        self.votes = ByMember::new(members.voters(), &Vote::default());
        self.dvcs = ByMember::new(members.voters(), &None);
    }

    /// Records the view found on disk at startup, for which an earlier process may have reported another log (H09).
    pub(in crate::vsr) fn never_vote_in(&mut self, view: u64) {
        self.startup_view = view;
    }

    /// Records that the primary asked us to lead this view.
    pub(in crate::vsr) fn plan(&mut self, view: u64) {
        self.planned = view;
    }

    /// Stops asking for a view.
    pub(in crate::vsr) fn withdraw(&mut self) {
        self.asked = 0;
        self.planned = 0;
    }

    /// The view that we ask for; not above our own when we ask for none.
    pub(in crate::vsr) fn asked(&self) -> u64 {
        self.asked
    }

    /// Whether `replica` sent a `do_view_change` for the view that we are to lead.
    pub(in crate::vsr) fn has_voted(&self, replica: ReplicaId) -> bool {
        self.dvcs.get(replica).is_some_and(Option::is_some)
    }

    pub(in crate::vsr) fn is_repairing(&self) -> bool {
        self.stage == Stage::Repairing
    }
}

impl fmt::Display for ViewChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let senders: Vec<u16> =
            self.dvcs.iter().filter(|(_, dvc)| dvc.is_some()).map(|(id, _)| id.0).collect();
        write!(
            f,
            "{:?}, asks for view {}, votes {:?}, logs of {senders:?}",
            self.stage, self.asked, self.votes
        )
    }
}

impl<M: Machine> Replica<M> {
    pub(in crate::vsr) fn note_primary_alive(&mut self) {
        let gap = self.detector.on_primary_seen(self.now.mono);
        if !self.follow_awake_primary() && gap >= self.timeouts.heartbeat / 2 {
            // A busy primary sends more often. Only gaps as long as heartbeats are useful samples.
            self.detector.note_heartbeat(gap.min(self.timeouts.primary_silent.most));
        }
        self.view_change.withdraw();
        let silence = self.detector.with_jitter(self.primary_timeout());
        self.timers.set(Timer::PrimarySilent, self.deadline_in(silence));
    }

    pub(in crate::vsr) fn on_primary_silent(&mut self, effects: &mut Effects) {
        if self.is_backup() {
            self.mark(Mark::AskPrimarySilent);
            self.ask_view_change(self.view + 1, effects);
        }
    }

    /// Restarts the timeouts of a newly promoted voter. They may have expired without effect while it was a
    /// standby, and the next view change may need its vote.
    pub(in crate::vsr) fn watch_as_voter(&mut self) {
        match self.status {
            Status::Normal if !self.timers.is_set(Timer::PrimarySilent) => {
                self.timers.set(Timer::PrimarySilent, self.deadline_in(self.primary_timeout()));
            }
            Status::ViewChange if !self.timers.is_set(Timer::ViewChange) => self.set_view_change_timer(),
            _ => {}
        }
    }

    /// A connection reset suggests that the primary's process has exited, so the timeout is cut short.
    pub(in crate::vsr) fn on_peer_reset(&mut self, peer: Address) {
        if let Address::Edge(edge) = peer {
            return self.on_edge_reset(edge);
        }
        if peer != self.peer(self.primary_of(self.view)) || self.primary_of(self.view) == self.me {
            return;
        }

        self.mark(Mark::AskPrimaryReset);
        let soon = self.deadline_in(self.timeouts.primary_reset);
        match self.status {
            Status::Normal => self.timers.set_if_earlier(Timer::PrimarySilent, soon),
            Status::ViewChange => self.timers.set_if_earlier(Timer::ViewChange, soon),
            Status::Recovering | Status::RecoveringHead => {}
        }
    }

    /// Enters a later view. [`Self::view_change_settled`] continues once the view is durable.
    pub(in crate::vsr) fn enter_view_change(&mut self, view: u64) {
        assert!(view > self.view, "the view must increase (I07)");

        self.end_view();
        self.view = view;
        self.view_change.rounds += 1;
        self.superblock.change(|superblock| superblock.view = view);
        // As the next primary, this replica may overwrite the entries that witness a loss before it adopts a log.
        self.witness_lost_entries();
        self.set_view_change_timer();
        self.debug_assert_transition();
    }

    /// Records in the superblock that the log has faulty entries, so that a restart cannot forget it (H32).
    pub(in crate::vsr) fn witness_lost_entries(&mut self) {
        if self.view_change.has_unadopted_log {
            return;
        }

        if let Some(lost) = self.journal.last_lost().filter(|op| *op > self.superblock.wanted().witness) {
            self.superblock.change(|superblock| superblock.witness = lost);
        }
    }

    /// Checks what holds whenever this replica has entered a view change or completed one.
    fn debug_assert_transition(&self) {
        debug_assert!(self.log_view <= self.view, "the log is not from a later view");
        debug_assert!(self.superblock.durable().view <= self.view, "the view never decreases (I07)");
        debug_assert!(self.commit_min() <= self.commit_max, "every executed op is committed");
        debug_assert!(self.pipeline.entries_in_flight() == 0, "the pipeline ends with its view");

        if self.status == Status::Normal {
            debug_assert!(self.view_change.stage == Stage::Idle, "the view change has ended");
            debug_assert!(self.superblock.durable().log_view == self.view, "the view's log is durable (H03)");
        } else {
            debug_assert!(self.view_change.stage != Stage::Idle, "a view change is in progress");
        }
    }

    /// Moves to the view of a checkpoint that is being installed, since no older log may be ours
    /// afterwards.
    pub(in crate::vsr) fn follow_to(&mut self, view: u64) {
        if view <= self.view || self.is_mirror() {
            return;
        }

        self.mark(Mark::EnterByCheckpoint);
        if self.is_head_uncertain() {
            // We still have no vote until a `start_view` of this or a later view gives us the head.
            self.view = view;
            return self.superblock.change(|superblock| superblock.view = view);
        }
        self.enter_view_change(view);
    }

    /// Drops all state that belongs to the view that ends.
    fn end_view(&mut self) {
        self.enter(Status::ViewChange);
        self.view_change.sent = None;
        self.view_change.asked = 0;
        self.view_change.dvcs.fill(&None);

        self.reconfiguration.leave_view();
        self.release.leave_view();
        self.pipeline.clear();
        self.edges.last_seen.clear();
        self.reorder_buffer.clear();
        self.reads.drop_waiting();
        self.repair.leave_view();

        for timer in [Timer::Heartbeat, Timer::PrimarySilent, Timer::Resend, Timer::Lease] {
            self.timers.clear(timer);
        }
    }

    /// Starts the timeout of a view change. It doubles after each failure, so that a slow cluster does not elect
    /// forever (H17). It is capped, so that a healed cluster resumes service soon.
    fn set_view_change_timer(&mut self) {
        if self.view_change.rounds >= 4 {
            self.mark(Mark::TriedInVain);
        }

        let failed_views = self.view_change.rounds.saturating_sub(1);
        let timeout = self.view_change_timeout();
        let timeout_max = timeout.max(self.protocol_timeouts.view_change_backoff_max);
        let doubled = timeout * (1 << failed_views.min(4));
        let timeout = self.jittered(doubled.min(timeout_max));
        self.timers.set(Timer::ViewChange, self.deadline_in(timeout));
    }

    pub(in crate::vsr) fn on_view_change_timer(&mut self, effects: &mut Effects) {
        match self.status {
            Status::ViewChange => {
                self.request_start_view(effects);
                let asked = self.view_change.asked.max(self.view + 1);
                self.ask_view_change(asked, effects);
            }
            Status::Normal if self.view_change.asked > self.view => self.send_start_view_change(effects),
            Status::RecoveringHead => {
                self.ask_for_a_view_beyond(effects);
                self.request_start_view(effects);
            }
            Status::Normal | Status::Recovering => {}
        }
    }

    /// Continues the view change after the superblock became durable.
    pub(in crate::vsr) fn view_change_settled(&mut self, effects: &mut Effects) {
        self.finish_recovery(effects);
        let durable = self.superblock.durable();
        if durable.view != self.view {
            return;
        }

        match self.view_change.stage {
            Stage::Silent if self.view <= self.view_change.startup_view => self.mark(Mark::SpokeBefore),
            Stage::Silent | Stage::Choosing => self.send_do_view_change(effects),
            Stage::Installing if durable.log_view == self.view => self.begin_view(effects),
            Stage::Idle | Stage::Repairing | Stage::Installing => {}
        }
    }

    /// Becomes normal, now that the view's log is durable.
    fn begin_view(&mut self, effects: &mut Effects) {
        self.log_view = self.view;
        self.enter(Status::Normal);
        self.debug_assert_transition();

        if self.primary_of(self.view) == self.me {
            self.become_primary(effects);
            self.broadcast_start_view(effects);
        } else {
            self.become_backup();
        }
    }

    /// Replaces the top of the log, and counts its durable entries again from the checkpoint.
    fn install_suffix(&mut self, suffix: &[EntryHeader]) {
        self.journal.install(suffix, self.commit_min());
        self.view_change.has_unadopted_log = true;
        debug_assert!(self.journal.head >= self.commit_min(), "no executed entry is truncated");
        debug_assert!(
            self.journal.head <= self.journal.base + self.journal.slots(),
            "the log fits its slots"
        );

        self.writes.reset(self.journal.base);
        self.writes.defer();
    }

    /// New primary: repairs the chosen log, and adopts it for the view once all of it is durable.
    pub(in crate::vsr) fn continue_view_change(&mut self, effects: &mut Effects) {
        if !self.view_change.is_repairing() {
            return;
        }

        let low = self.journal.low;
        let first = self.commit_min() + 1;
        if low <= self.writes.durable_op() + 1 {
            self.writes.advance(self.journal.durable_through(self.writes.durable_op()));
        }

        if low > first || self.writes.durable_op() < self.journal.head {
            self.mark(Mark::LogRepaired);
            return self.repair_turn(effects);
        }
        self.adopt_log(effects);
    }

    /// Durably makes the journal's contents the log of our view.
    fn adopt_log(&mut self, effects: &mut Effects) {
        self.view_change.stage.enter(Stage::Installing);

        let view = self.view;
        let suffix = self.journal.suffix(SUFFIX_MAX);
        self.note_replaced_by(view, &suffix);
        self.view_change.has_unadopted_log = false;

        let commit = self.commit_max;
        let witness = self.journal.witness();
        self.superblock.change(|superblock| {
            superblock.view = view;
            superblock.log_view = view;
            superblock.suffix = suffix;
            superblock.witness = witness;
            superblock.commit = superblock.commit.max(commit);
        });

        if self.superblock.is_settled() {
            self.mark(Mark::StartAsItWas);
            // No write is needed: an uncertain head turned out to match the superblock.
            self.view_change_settled(effects);
        }
    }

    pub(in crate::vsr) fn become_primary(&mut self, effects: &mut Effects) {
        self.end_leader_transfer();
        self.view_change.rounds = 0;
        self.view_change.asked = 0;

        let now = self.now.mono;
        self.progress.begin_view(self.journal.head, now);
        self.reconfiguration.begin_view(self.progress.view_start());
        self.edges.announced = false;
        // Each peer gets a full timeout before its silence is a reason to abdicate.
        self.peer_seen_at.fill(&now);
        self.detector.begin_view(now);
        self.fitness.begin_view(now);
        self.restart_leases();

        self.advance_durable(effects);
        self.timers.set(Timer::Heartbeat, self.deadline_in(self.timeouts.heartbeat));
        self.timers.set(Timer::Resend, self.deadline_in(self.resend_after()));
    }

    pub(in crate::vsr) fn become_backup(&mut self) {
        self.end_leader_transfer();
        self.view_change.rounds = 0;
        self.view_change.asked = 0;

        self.acks.begin_view();
        self.detector.begin_view_as_backup(self.random.next_u32() % 512, self.now.mono);
        self.detector.expect_heartbeats(self.timeouts.heartbeat);
        self.note_primary_alive();
    }

    /// Whether this replica may have acknowledged entries beyond the head that it recovered (H24).
    fn is_head_uncertain(&self) -> bool {
        self.status == Status::RecoveringHead
    }
}
