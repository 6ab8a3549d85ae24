//! The rollback check: a restarted replica asks its peers what they remember of it.
//!
//! A data file cannot show that a newer version of it existed. A restored volume snapshot looks like a
//! normal restart, but lacks what the replica acknowledged since. Only its peers know.
//!
//! Invariant: until its peers have answered, a replica does not acknowledge, vote on a log, adopt a log or
//! confirm reads (H23).
//!
//! | peers remember | the replica |
//! |---|---|
//! | a later incarnation, view, log view or checkpoint | exits: no modeled fault loses a superblock |
//! | a longer log than its disk has | continues, and never nacks those ops |
//! | nothing newer | continues |
//!
//! Peers remember only facts that were durable at the sender, so a crash never looks like a rollback. They
//! keep them in memory, and only for voters: a standby counts towards no quorum and may start afresh. A
//! promoted standby therefore repeats the check, since its disk may be an old snapshot of one that already
//! had this vote. The check travels in pings and pongs. For the rationale and the cases it misses, see
//! `docs/internals/decisions/0014-copies.md`.

use crate::io::{Effect, Effects, Fatal};
use crate::machine::Machine;
use crate::pool::SharedBuffer;
use crate::shard::membership::{ByMember, Members};
use crate::store::superblock::Superblock;
use crate::types::{Instant, ReplicaId};
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::replica::{Ignored, Replica, Status, Timer};
use crate::vsr::transitions::stages;
use crate::vsr::view::do_view_change::DoViewChange;
use crate::wire::codec::{Malformed, Reader};
use crate::wire::entry::EntryHeader;
use crate::wire::flags::ping::{NORMAL, ROLLBACK_CHECK_PENDING};
use crate::wire::frame::{Command, Frame, FrameHeader, NUMBER_MAX};

stages! {
    /// The answers that the rollback check waits for.
    pub(in crate::vsr) enum Stage {
        /// All other voters, since each may remember something different.
        AllVoters => [Quorum, Refused],
        /// Enough voters to form a quorum with this replica. It could not commit or elect without them
        /// anyway.
        Quorum => [AnyVoter, Refused],
        AnyVoter => [Refused],
        /// The data file was rolled back, and the replica exits.
        Refused => [],
    }
}

/// What a replica reported about itself. All of it was durable at the time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct PeerReport {
    incarnation: u64,
    view: u64,
    /// Its log view, and the op up to which it had that log.
    log: (u64, u64),
    checkpoint: u64,
}

/// What this replica remembers of its peers, and the state of its own rollback check.
#[derive(Debug)]
pub(in crate::vsr) struct RollbackCheck {
    /// The newest report of each voter, kept for that voter's next restart.
    reports: ByMember<PeerReport>,
    poll: Option<Poll>,
    /// The log view and op up to which peers say this replica once had the log. Its disk may have less.
    former_head: (u64, u64),
    /// Beyond this op, that log was replaced by the log of a newer view.
    ours_through: u64,
    /// The op up to which the disk had that log when the check began.
    found_head: u64,
}

#[derive(Debug)]
struct Poll {
    stage: Stage,
    since: Instant,
    /// True for the check at startup, false for the check after a promotion.
    starts: bool,
    /// The superblock's values when the check began.
    found: PeerReport,
    /// Which other voters have answered.
    answered: ByMember<bool>,
    /// The incarnation of each voter that last triggered an extra ping from us.
    asked_back: ByMember<u64>,
}

impl PeerReport {
    /// Encoded size in a pong.
    const BYTES: usize = 5 * 8;

    /// What a frame reports about its sender. `None` if the frame is not binding.
    fn of(header: &FrameHeader) -> Option<Self> {
        let (view, op) = (header.view.get(), header.op.get());
        let flags = header.flags.get();
        let (log, checkpoint) = match header.command() {
            Command::Ping | Command::Pong if flags & ROLLBACK_CHECK_PENDING != 0 => return None,
            Command::Ping | Command::Pong if flags & NORMAL != 0 => ((view, op), header.checkpoint_op()),
            Command::Ping | Command::Pong => ((0, 0), header.checkpoint_op()),
            Command::PrepareOk => ((view, op), 0),
            Command::Commit => ((view, 0), header.checkpoint_op()),
            Command::DoViewChange => ((header.log_view(), 0), header.checkpoint_op()),
            _ => return None,
        };
        Some(Self { incarnation: header.incarnation.get(), view, log, checkpoint })
    }

    fn of_superblock(superblock: &Superblock) -> Self {
        let Superblock { incarnation, view, log_view, checkpoint, .. } = superblock;
        let (log, checkpoint) = ((*log_view, 0), checkpoint.op());
        Self { incarnation: *incarnation, view: *view, log, checkpoint }
    }

    /// Takes the maximum of each field.
    fn add(&mut self, other: &Self) {
        self.incarnation = self.incarnation.max(other.incarnation);
        self.view = self.view.max(other.view);
        self.log = self.log.max(other.log);
        self.checkpoint = self.checkpoint.max(other.checkpoint);
    }

    /// Whether this shows a later superblock than `other`, ignoring incarnations.
    fn is_beyond(&self, other: &Self) -> bool {
        self.view > other.view || self.log.0 > other.log.0 || self.checkpoint > other.checkpoint
    }

    fn encode(&self) -> [u8; Self::BYTES] {
        let fields = [self.incarnation, self.view, self.log.0, self.log.1, self.checkpoint];
        let mut bytes = [0; Self::BYTES];
        for (into, field) in bytes.as_chunks_mut::<8>().0.iter_mut().zip(fields) {
            into.copy_from_slice(&field.to_le_bytes());
        }
        bytes
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes);
        let mut next = || reader.u64().ok().filter(|number| *number <= NUMBER_MAX).ok_or(Malformed);
        let (incarnation, view, log, checkpoint) = (next()?, next()?, (next()?, next()?), next()?);
        Ok(Self { incarnation, view, log, checkpoint })
    }
}

impl RollbackCheck {
    pub(in crate::vsr) fn new(members: &Members) -> Self {
        let reports = ByMember::new(members.voters(), &PeerReport::default());
        Self { reports, poll: None, former_head: (0, 0), ours_through: u64::MAX, found_head: 0 }
    }

    pub(in crate::vsr) fn reshape(&mut self, members: &Members, me: ReplicaId) {
        let others = || members.voters().filter(|id| *id != me);
        self.reports.reshape(members.voters());
        if let Some(poll) = &mut self.poll {
            poll.answered.reshape(others());
            poll.asked_back.reshape(others());
        }
    }

    /// The op up to which this replica once had the log of `log_view`, excluding what was replaced.
    pub(in crate::vsr) fn former_head(&self, log_view: u64) -> u64 {
        if self.former_head.0 == log_view { self.former_head.1.min(self.ours_through) } else { 0 }
    }
}

impl<M: Machine> Replica<M> {
    /// Whether this replica's rollback check is pending.
    pub(in crate::vsr) fn awaits_rollback_check(&self) -> bool {
        self.rollback_check.poll.is_some()
    }

    /// Starts the check after recovery of an existing replica. Every ping carries the request from now on.
    /// Beyond `ours_through`, the log of a newer view was being installed.
    pub(in crate::vsr) fn begin_rollback_check(&mut self, ours_through: u64) {
        self.ask_all(true, ours_through);
    }

    /// Starts the check after a promotion. The disk may be a snapshot from before an earlier promotion.
    pub(in crate::vsr) fn check_rollback_as_voter(&mut self) {
        if self.recovery.is_none() && !self.awaits_rollback_check() {
            self.mark(Mark::RecallAsVoter);
            self.ask_all(false, u64::MAX);
        }
    }

    fn ask_all(&mut self, starts: bool, ours_through: u64) {
        let others = || self.members.voters().filter(|id| *id != self.me);
        if others().next().is_none() {
            return;
        }
        let found = PeerReport::of_superblock(self.superblock.durable());
        let (answered, asked_back) = (ByMember::new(others(), &false), ByMember::new(others(), &0));
        let (stage, since) = (Stage::AllVoters, self.now.mono);
        (self.rollback_check.former_head, self.rollback_check.ours_through) = (found.log, ours_through);
        self.rollback_check.found_head = self.journal.durable_through(self.journal.base);
        self.rollback_check.poll = Some(Poll { stage, since, starts, found, answered, asked_back });
        self.timers.set(Timer::Recall, self.deadline_in(self.timeouts.heartbeat));
    }

    /// How many more voters must answer before the rollback check completes. Zero if none is pending.
    #[must_use]
    pub fn recall_waits_for(&self) -> usize {
        let Some(poll) = &self.rollback_check.poll else { return 0 };
        let quorums = self.members.quorums();
        let all = poll.answered.values().count();
        let needed = match poll.stage {
            Stage::AllVoters => all,
            Stage::Quorum => usize::from(quorums.replication.min(quorums.view_change) - 1).max(1),
            Stage::AnyVoter => 1,
            Stage::Refused => return all.max(1),
        };
        needed.min(all).saturating_sub(poll.answered.values().filter(|answered| **answered).count())
    }

    /// Lowers the number of required answers after a timeout, and asks again.
    pub(in crate::vsr) fn on_rollback_check_timer(&mut self, effects: &mut Effects) {
        let Some(poll) = &mut self.rollback_check.poll else { return };
        // A quorum may never answer: of five replicas, two may be down and the link to a third cut.
        let is_overdue = self.now.mono.since(poll.since) >= self.protocol_timeouts.rollback_check;
        match poll.stage {
            Stage::AllVoters => poll.stage.enter(Stage::Quorum),
            Stage::Quorum if is_overdue => poll.stage.enter(Stage::AnyVoter),
            Stage::Quorum | Stage::AnyVoter | Stage::Refused => {}
        }
        let again = if is_overdue { self.timeouts.ping } else { self.timeouts.heartbeat };
        self.timers.set(Timer::Recall, self.deadline_in(again));
        self.request_rollback_check(effects);
        self.try_finish_rollback_check(effects);
    }

    /// Pings the voters that have not answered.
    pub(in crate::vsr) fn request_rollback_check(&self, effects: &mut Effects) {
        let Some(poll) = &self.rollback_check.poll else { return };
        for (id, _) in poll.answered.iter().filter(|(_, answered)| !**answered) {
            self.ping(id, effects);
        }
    }

    fn try_finish_rollback_check(&mut self, effects: &mut Effects) {
        if self.recall_waits_for() > 0 {
            return;
        }
        if self.rollback_check.poll.take().is_none() {
            return;
        }
        self.timers.clear(Timer::Recall);
        // Send what the check held back: an acknowledgement or a `do_view_change`.
        self.acks.request();
        self.view_change_settled(effects);
        if self.status != Status::Normal {
            self.request_start_view(effects);
        }
    }

    /// Records what a voter's frame reports about its sender.
    pub(in crate::vsr) fn remember(&mut self, from: ReplicaId, header: &FrameHeader) {
        if let Some(reported) = PeerReport::of(header)
            && let Some(known) = self.rollback_check.reports.get_mut(from)
        {
            known.add(&reported);
        }
    }

    /// Whether this replica remembers a later view, log view or checkpoint of `of` than `superblock` has.
    #[must_use]
    pub fn heard_beyond(&self, of: ReplicaId, superblock: &Superblock) -> bool {
        self.rollback_check
            .reports
            .get(of)
            .is_some_and(|reported| reported.is_beyond(&PeerReport::of_superblock(superblock)))
    }

    /// Whether the pong must carry what we remember of the sender: it asks, or we know a later incarnation
    /// of it. If the ping is merely a delayed one from a dead process, the answer tells the current process
    /// nothing new.
    pub(in crate::vsr) fn needs_rollback_report(&self, from: ReplicaId, ping: &FrameHeader) -> bool {
        let later = |reported: &PeerReport| reported.incarnation > ping.incarnation.get();
        ping.flags.get() & ROLLBACK_CHECK_PENDING != 0
            || self.rollback_check.reports.get(from).is_some_and(later)
    }

    /// Encodes what we remember of a replica, for a pong. `None` without a buffer; the peer asks again.
    pub(in crate::vsr) fn rollback_report_of(&self, of: ReplicaId) -> Option<SharedBuffer> {
        let reported = self.rollback_check.reports.get(of).copied().unwrap_or_default();
        let mut draft = self.pool.draft(PeerReport::BYTES)?;
        draft.extend(&reported.encode()).ok()?;
        Some(draft.seal())
    }

    /// Pings a peer that has just started and whose answer we need, once per incarnation of that peer.
    pub(in crate::vsr) fn ask_back(&mut self, from: ReplicaId, ping: &FrameHeader, effects: &mut Effects) {
        let (incarnation, comes) = (ping.incarnation.get(), ping.flags.get() & ROLLBACK_CHECK_PENDING != 0);
        let Some(poll) = self.rollback_check.poll.as_mut().filter(|_| comes) else { return };
        let is_missing = poll.answered.get(from) == Some(&false);
        if is_missing && poll.asked_back.get(from) != Some(&incarnation) {
            poll.asked_back.set(from, incarnation);
            self.ping(from, effects);
        }
    }

    /// Checks what a pong's sender remembers of us. `asked` is the send time of the ping, if it was ours.
    /// Returns false if our data file was rolled back.
    pub(in crate::vsr) fn on_rollback_report(
        &mut self,
        from: ReplicaId,
        pong: &Frame,
        asked: Option<Instant>,
        effects: &mut Effects,
    ) -> bool {
        if pong.payload.is_none() {
            return true;
        }
        let Ok(reported) = PeerReport::decode(pong.body()) else {
            self.ignore(Ignored::Malformed);
            return true;
        };
        let now = PeerReport::of_superblock(self.superblock.durable());
        let (found, starts, answers) = match &self.rollback_check.poll {
            Some(poll) => (poll.found, poll.starts, asked.is_some_and(|asked| asked >= poll.since)),
            None => (now, false, false),
        };
        // Peers remember nothing that a process sends during its startup check, so a record of our
        // incarnation came from another process. That does not hold after a promotion.
        let is_other = starts && answers && reported.incarnation == now.incarnation;
        let is_later = reported.incarnation > now.incarnation || is_other;
        if is_later || reported.is_beyond(&found) {
            self.refuse_older_file(effects);
            return false;
        }
        self.note_former_head(reported.log);
        if let Some(poll) = self.rollback_check.poll.as_mut().filter(|_| answers) {
            poll.answered.set(from, true);
            self.try_finish_rollback_check(effects);
        }
        true
    }

    /// Records that this replica once had the log of `log_view` up to `op`. Answers that arrive after the
    /// check count too, since that peer may be the only one that knows.
    fn note_former_head(&mut self, (log_view, op): (u64, u64)) {
        if log_view != self.rollback_check.former_head.0 {
            return;
        }
        let is_news = op > self.rollback_check.former_head.1;
        self.rollback_check.former_head.1 = self.rollback_check.former_head.1.max(op);
        if self.rollback_check.former_head(log_view) > self.journal.head {
            self.mark(Mark::RecallShort);
        }

        if is_news && self.superblock.wanted().log_view > log_view {
            self.mark_former_entries_lost();
            self.witness_lost_entries();
        }
    }

    /// Records that `chosen` (descending) replaces our log, before the superblock says so. If ours is from
    /// an older view, whatever we had beyond the common prefix was never committed. No view change may wait
    /// for it, even if the view that `chosen` is meant for never starts.
    pub(in crate::vsr) fn note_replaced_by(&mut self, log_view: u64, chosen: &[EntryHeader]) {
        if log_view <= self.rollback_check.former_head.0 {
            return;
        }
        let is_other = |header: &&EntryHeader| {
            let ours = self.journal.digest(header.op.get());
            header.view.get() > self.rollback_check.former_head.0
                || ours.is_some_and(|ours| ours != header.digest())
        };
        let other = chosen.iter().rfind(is_other).map(|header| header.op.get() - 1);
        let shared = other.unwrap_or_else(|| chosen[0].op.get());
        self.rollback_check.ours_through = self.rollback_check.ours_through.min(shared);
    }

    /// Marks the entries that peers say this replica once had as faulty, if it lacks them. Their report is about one log
    /// view, but the entries may be in the log of any later one.
    pub(in crate::vsr) fn mark_former_entries_lost(&mut self) {
        let check = &self.rollback_check;
        let former_head = check.former_head(check.former_head.0);
        self.journal.mark_lost(check.found_head + 1..=former_head);
    }

    /// Exits, because peers remember state that this file does not have.
    fn refuse_older_file(&mut self, effects: &mut Effects) {
        self.mark(Mark::RecallRefused);
        if let Some(poll) = &mut self.rollback_check.poll
            && poll.stage != Stage::Refused
        {
            poll.stage.enter(Stage::Refused);
        }
        let starts = self.rollback_check.poll.as_ref().is_none_or(|poll| poll.starts);
        effects.push(Effect::Stop(if starts { Fatal::FileOlder } else { Fatal::FormattedAnew }));
    }

    /// Whether the best log of a view change may lack committed ops: a replica once had more of it, and too
    /// few others never did to prove that the next op is uncommitted.
    pub(in crate::vsr) fn may_lack_committed_ops(
        &self,
        best: &DoViewChange,
        shown: &[&DoViewChange],
    ) -> bool {
        let had_next = |log: &&&DoViewChange| log.log_view == best.log_view && log.former_head > best.head();
        let witnesses = shown.iter().filter(had_next).count();
        let others = shown.len() - witnesses;
        // That log may lack the change to our membership. The missing entries were then held by the old
        // members, and a nack quorum of the new ones proves nothing (H57).
        let logged = self.reconfiguration.logged_number();
        let is_of_older = best.headers[0].config.get() < self.members.number && logged < self.members.number;
        witnesses > 0 && (is_of_older || others < usize::from(self.members.quorums().nack))
    }
}
