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
//!
//! The log with the highest `log_view`, then the highest op, is chosen (H01, H27). An op not known to be
//! committed is kept if a replica has it and truncated if a nack quorum never had it. Otherwise the choice
//! waits.

use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use rand_chacha::rand_core::Rng;
use zerocopy::IntoBytes;

use super::do_view_change::{DoViewChange, decode_suffix};
use crate::io::Effects;
use crate::machine::Machine;
use crate::shard::SUFFIX_MAX;
use crate::shard::membership::{ByMember, Members};
use crate::types::{Address, Instant, ReplicaId};
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::log::journal::SlotState;
use crate::vsr::replica::{Ignored, Replica, Status, Timer};
use crate::vsr::transitions::stages;
use crate::wire::entry::{ENTRY_HEADER, EntryHeader};
use crate::wire::flags::start_view_change::PLANNED;
use crate::wire::frame::{Command, Frame};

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
    sent: Option<Frame>,
    /// The view found on disk at startup. An earlier process may have voted in it.
    spent: u64,
    pub(in crate::vsr) stage: Stage,
    /// Matches a `start_view` to our request. The next field is the earliest time of another request.
    nonce: u128,
    asked_for_view_at: Option<Instant>,
    /// Number of `request_start_view` messages sent.
    start_view_requests: u32,
    rounds: u32,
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

/// The decision on an op that may or may not be committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Keep,
    Truncate,
    Unknown,
}

impl ViewChange {
    pub(in crate::vsr) fn new(members: &Members) -> Self {
        Self {
            asked: 0,
            planned: 0,
            votes: ByMember::new(members.voters(), &Vote::default()),
            dvcs: ByMember::new(members.voters(), &None),
            sent: None,
            spent: 0,
            stage: Stage::Idle,
            nonce: 0,
            asked_for_view_at: None,
            start_view_requests: 0,
            rounds: 0,
        }
    }

    /// Discards the votes and logs that were received under the previous membership.
    pub(in crate::vsr) fn restart(&mut self, members: &Members) {
        self.votes = ByMember::new(members.voters(), &Vote::default());
        self.dvcs = ByMember::new(members.voters(), &None);
    }

    pub(in crate::vsr) fn never_vote_in(&mut self, view: u64) {
        self.spent = view;
    }

    /// Records that the primary asked us to lead this view.
    pub(in crate::vsr) fn plan(&mut self, view: u64) {
        self.planned = view;
    }

    /// Stops asking for a view.
    pub(in crate::vsr) fn withdraw(&mut self) {
        (self.asked, self.planned) = (0, 0);
    }

    /// The view that we ask for; not above our own when we ask for none.
    pub(in crate::vsr) fn asked(&self) -> u64 {
        self.asked
    }

    /// Whether this replica sent a `do_view_change` for the view that we are to lead.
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
        let soon = self.timeouts.primary_reset;
        let soon = self.deadline_in(soon);
        match self.status {
            Status::Normal => self.timers.set_if_earlier(Timer::PrimarySilent, soon),
            Status::ViewChange => self.timers.set_if_earlier(Timer::ViewChange, soon),
            Status::Recovering | Status::RecoveringHead => {}
        }
    }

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

    fn send_start_view_change(&mut self, effects: &mut Effects) {
        let mut frame = self.frame(Command::StartViewChange);
        frame.header.op = self.view_change.asked.into();
        let planned = self.view_change.asked == self.view_change.planned;
        frame.header.flags = if planned { PLANNED } else { 0 }.into();
        self.broadcast(&frame, effects);
        let again = self.jittered(self.resend_after());
        self.timers.set(Timer::ViewChange, self.deadline_in(again));
    }

    pub(in crate::vsr) fn on_start_view_change(
        &mut self,
        from: ReplicaId,
        frame: &Frame,
        effects: &mut Effects,
    ) {
        let wanted = frame.header.op.get();
        if wanted <= self.view {
            self.ignore(Ignored::OldView);
            return if self.status == Status::Normal {
                self.send_pong(from, 0, effects);
            };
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

    pub(in crate::vsr) fn enter_view_change(&mut self, view: u64) {
        assert!(view > self.view, "the view must increase (I07)");
        self.leave_normal();
        self.view = view;
        self.view_change.rounds += 1;
        self.superblock.change(|superblock| superblock.view = view);
        self.set_view_change_timer();
    }

    /// Moves to the view of a checkpoint that is being installed, since no older log may be ours
    /// afterwards.
    pub(in crate::vsr) fn follow_to(&mut self, view: u64) {
        if view <= self.view || self.is_mirror() {
            return;
        }
        self.mark(Mark::EnterByCheckpoint);
        if self.is_uncertain() {
            // We still have no vote until a `start_view` of this or a later view gives us the head.
            self.view = view;
            return self.superblock.change(|superblock| superblock.view = view);
        }
        self.enter_view_change(view);
    }

    /// Drops all state that belongs to the view that ends.
    fn leave_normal(&mut self) {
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

    /// The timeout doubles after each failed view change, so that a slow cluster does not elect forever
    /// (H17). It is capped, so that a healed cluster resumes service soon.
    fn set_view_change_timer(&mut self) {
        if self.view_change.rounds >= 4 {
            self.mark(Mark::TriedInVain);
        }
        let failed_views = self.view_change.rounds.saturating_sub(1);
        let timeout = self.view_change_timeout();
        let longer = (timeout * (1 << failed_views.min(4)))
            .min(timeout.max(self.protocol_timeouts.view_change_backoff_max));
        let timeout = self.jittered(longer);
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

    /// A replica with an uncertain head may be the only one that entered its view. It cannot go back, so
    /// the old primary cannot give it the head. It therefore asks the others for a later view. This does
    /// not vote on a log: only replicas with a certain head do that.
    fn ask_for_a_view_beyond(&mut self, effects: &mut Effects) {
        if self.view == self.log_view || !self.members.is_voter(self.me) {
            return;
        }
        self.mark(Mark::HeadAsksBeyond);
        let mut frame = self.frame(Command::StartViewChange);
        frame.header.op = (self.view + 1).into();
        self.broadcast(&frame, effects);
    }

    /// Continues the view change after the superblock became durable.
    pub(in crate::vsr) fn view_change_settled(&mut self, effects: &mut Effects) {
        self.finish_recovery(effects);
        let durable = self.superblock.durable();
        if durable.view != self.view {
            return;
        }
        match self.view_change.stage {
            Stage::Silent if self.view <= self.view_change.spent => self.mark(Mark::SpokeBefore),
            Stage::Silent | Stage::Choosing => self.send_do_view_change(effects),
            Stage::Installing if durable.log_view == self.view => self.begin_view(effects),
            Stage::Idle | Stage::Repairing | Stage::Installing => {}
        }
    }

    /// Becomes normal, now that the view's log is durable.
    fn begin_view(&mut self, effects: &mut Effects) {
        self.log_view = self.view;
        self.enter(Status::Normal);
        if self.primary_of(self.view) == self.me {
            self.become_primary(effects);
            self.start_view_for(None, effects);
        } else {
            self.become_backup();
        }
    }

    /// Reports our log. The report never changes within a view (H09).
    fn send_do_view_change(&mut self, effects: &mut Effects) {
        if !self.members.is_voter(self.me) || self.awaits_rollback_check() {
            return;
        }
        let primary = self.primary_of(self.view);
        if primary == self.me {
            let mine = self.my_log();
            if !self.view_change.has_voted(primary) {
                self.view_change.dvcs.set(primary, Some(mine));
            }
            self.view_change.stage.enter(Stage::Choosing);
            return self.choose_log(effects);
        }
        if self.view_change.sent.is_none() {
            let mine = self.my_log();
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

    fn my_log(&mut self) -> DoViewChange {
        // As after a restart, an installed log belongs to its view even if we were never normal in it.
        let log_view = self.superblock.durable().log_view;
        let had = self.rollback_check.former_head(log_view);
        let headers = self.journal.suffix(SUFFIX_MAX);
        let (mut present, mut nack) = (0, 0);
        for (at, header) in headers.iter().enumerate() {
            let op = header.op.get();
            let state =
                self.journal.get(op).map_or(SlotState::Reserved, crate::vsr::log::journal::Slot::state);
            let here = state == SlotState::Clean || op <= self.journal.base;
            present |= u128::from(here) << at;
            nack |= u128::from(!here && state == SlotState::Dirty && op > had) << at;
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
        DoViewChange { log_view, commit: self.commit_max, present, nack, headers, former_head: had }
    }

    fn suffix_frame(&self, command: Command, log: &DoViewChange) -> Option<Frame> {
        let mut draft = self.pool.draft(32 + log.headers.len() * ENTRY_HEADER)?;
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
            // It missed our start_view.
            return self.start_view_for(Some((from, 0)), effects);
        }
        let Some((present, nack, headers)) = decode_suffix(frame) else {
            return self.ignore(Ignored::Malformed);
        };
        let (log_view, commit) = (frame.header.log_view(), frame.header.commit.get());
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
        let had = frame.header.once_held_op();
        let reported = DoViewChange { log_view, commit, present, nack, headers, former_head: had };
        self.view_change.dvcs.set(from, Some(reported));
        self.choose_log(effects);
    }

    fn choose_log(&mut self, effects: &mut Effects) {
        let dvcs: Vec<&DoViewChange> = self.view_change.dvcs.values().flatten().collect();
        if self.view_change.stage != Stage::Choosing
            || dvcs.len() < usize::from(self.members.quorums().view_change)
        {
            return;
        }
        let best = dvcs.iter().max_by_key(|dvc| (dvc.log_view, dvc.head())).expect("a quorum is not empty");
        let commit = dvcs.iter().map(|dvc| dvc.commit).max().expect("a quorum is not empty");
        let mut head = best.head();
        let mut marks = [None; 4];
        let digest_of_best = best.headers[0].digest();
        marks[0] = (self.journal.digest(head) != Some(digest_of_best)).then_some(Mark::ChoseOther);
        let longer = dvcs.iter().any(|dvc| dvc.head() > head);
        marks[1] = longer.then_some(Mark::ChoseHigherLogView);
        // A commit number beyond the log means that a disk lost entries. An absent replica may still have
        // them.
        if self.may_lack_committed_ops(best, &dvcs) || head < commit {
            return self.mark(Mark::ChoiceWaits);
        }
        // Iterate over headers, not ops: the op numbers come from a peer and may be arbitrary.
        for header in best.headers.iter().rev().filter(|header| header.op.get() > commit) {
            match self.verdict_on(header, &dvcs) {
                Verdict::Keep => marks[2] = Some(Mark::KeptUncommitted),
                Verdict::Truncate => {
                    marks[3] = Some(Mark::Truncated);
                    head = header.op.get() - 1;
                    break;
                }
                Verdict::Unknown => return self.mark(Mark::ChoiceWaits),
            }
        }
        let log_view = best.log_view;
        let suffix: Vec<EntryHeader> =
            best.headers.iter().filter(|header| header.op.get() <= head).copied().collect();
        marks.into_iter().flatten().for_each(|mark| self.mark(mark));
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

    fn verdict_on(&self, header: &EntryHeader, dvcs: &[&DoViewChange]) -> Verdict {
        // The entry predates our membership. That reconfiguration is committed and no entry of the old
        // membership follows it, so the entry is committed, even if a nack quorum of the current members
        // lacks it.
        if header.config.get() < self.members.number {
            return Verdict::Keep;
        }
        let digest = header.digest();
        let reported: Vec<(bool, bool)> = dvcs.iter().map(|dvc| dvc.status_of(header, digest)).collect();
        if reported.iter().any(|(present, _)| *present) {
            return Verdict::Keep;
        }
        let nacks = reported.iter().filter(|(_, nack)| *nack).count();
        if nacks >= usize::from(self.members.quorums().nack) { Verdict::Truncate } else { Verdict::Unknown }
    }

    fn install_suffix(&mut self, suffix: &[EntryHeader]) {
        self.journal.install(suffix, self.commit_min());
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
        self.adopt_log(self.view, effects);
    }

    /// Durably makes the journal's contents the log of `view`.
    fn adopt_log(&mut self, view: u64, effects: &mut Effects) {
        self.view_change.stage.enter(Stage::Installing);
        let suffix = self.journal.suffix(SUFFIX_MAX);
        let (commit, witness) = (self.commit_max, self.journal.durable_through(self.journal.base));
        self.superblock.change(|superblock| {
            (superblock.view, superblock.log_view) = (view, view);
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

    /// Sends `start_view` to one replica that asked (with its nonce), or to all.
    fn start_view_for(&mut self, to: Option<(ReplicaId, u128)>, effects: &mut Effects) {
        let log = self.my_log();
        let Some(mut frame) = self.suffix_frame(Command::StartView, &log) else {
            return self.ignore(Ignored::NoRoom);
        };
        match to {
            Some((replica, nonce)) => {
                frame.header.set_question_id(nonce);
                self.send(replica, frame, effects);
            }
            None => self.broadcast(&frame, effects),
        }
    }

    pub(in crate::vsr) fn on_start_view(&mut self, from: ReplicaId, frame: &Frame, effects: &mut Effects) {
        let view = frame.header.view.get();
        if self.awaits_rollback_check() {
            // Keep our log: it is the evidence of a rollback, also at the next restart.
            return self.ignore(Ignored::NotNow);
        }
        // Any normal replica may send `start_view`, since all logs of a view share their start. But only
        // the primary knows where the log ends, which a replica with an uncertain head needs.
        let sent_by_primary = from == self.primary_of(view);
        if view < self.view || self.sync.is_some() || (!sent_by_primary && self.is_uncertain()) {
            if self.is_uncertain() && !sent_by_primary {
                self.mark(Mark::HeadToldByOther);
            }
            return self.ignore(Ignored::OldView);
        }
        let asked = self.view_change.nonce != 0 && frame.header.question_id() == self.view_change.nonce;
        let wanted = match self.status {
            Status::Recovering => false,
            // Only an answer to our own request is recent enough to give the head.
            Status::RecoveringHead => asked,
            Status::Normal => view > self.view,
            Status::ViewChange => view > self.log_view && self.view_change.stage != Stage::Installing,
        };
        if !wanted {
            if self.is_uncertain() {
                self.mark(Mark::HeadToldUnasked);
            }
            return self.ignore(Ignored::NotNow);
        }
        let Some((_, _, headers)) = decode_suffix(frame) else { return self.ignore(Ignored::Malformed) };
        let (head, commit_min) = (headers[0].op.get(), self.commit_min());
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
        if self.is_uncertain() {
            self.mark(Mark::HeadTold);
        } else if !sent_by_primary {
            self.mark(Mark::StartRelayed);
        }
        self.leave_normal();
        self.view = view;
        self.install_suffix(&headers);
        self.commit_max = self.commit_max.max(frame.header.commit.get().min(head));
        self.set_view_change_timer();
        self.adopt_log(view, effects);
    }

    /// Requests the `start_view` of a newer view, or of our own if it started without us.
    pub(in crate::vsr) fn on_view_seen(&mut self, view: u64, effects: &mut Effects) {
        let primary = self.primary_of(view);
        if primary == self.me || view < self.view || self.sync.is_some() {
            return;
        }
        if self.view_change.asked_for_view_at.is_some_and(|again| self.now.mono < again) {
            return;
        }
        self.view_change.asked_for_view_at = Some(self.deadline_in(Duration::from_millis(10)));
        if self.view_change.nonce == 0 {
            self.view_change.nonce = u128::from(self.random.next_u64()) + 1;
        }
        let mut frame = self.frame(Command::RequestStartView);
        frame.header.set_question_id(self.view_change.nonce);
        frame.header.op = view.into();
        self.view_change.start_view_requests = self.view_change.start_view_requests.wrapping_add(1);
        // Every second request goes to a random peer, in case the link from the primary is down.
        let relay = self.view_change.start_view_requests.is_multiple_of(2) && !self.is_uncertain();
        let to = if relay { self.random_peer() } else { primary };
        self.send(to, frame, effects);
    }

    fn is_uncertain(&self) -> bool {
        self.status == Status::RecoveringHead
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
        self.start_view_for(Some((from, frame.header.question_id())), effects);
    }
}
