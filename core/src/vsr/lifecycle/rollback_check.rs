//! Recall: a replica that starts asks the others what they heard of it.
//!
//! Nothing in a data file says whether there is a newer state of it: a snapshot of its volume that was put back looks like
//! the disk after a restart, and lacks what its replica has acknowledged since. Who heard that, knows. The one law: **until a
//! replica is told, it binds itself to nothing** (H23): it acknowledges nothing, votes for no log, takes over none, and confirms
//! no read.
//!
//! | the others heard | then |
//! |---|---|
//! | of a later process, a newer view or log view, a newer checkpoint | it ends, with a number: no disk within the fault model loses a superblock |
//! | of more of its log than its disk has | it goes on, and never says that it did not have that |
//! | nothing more | it goes on |
//!
//! What is remembered was durable at its sender as it was said, so no crash looks like an older file. It is remembered in
//! memory, and of voters alone: others count for nothing, and may begin anew. So who gets a vote asks once more: as a standby its
//! disk may be an older state of one that had this vote already. Questions are the pings of a replica that recalls, and
//! answers their pongs. Why so, and what is not caught: `docs/decisions/0014-copies.md`.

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
use crate::wire::flags::ping::{NORMAL, RECALLS};
use crate::wire::frame::{Command, Frame, FrameHeader, NUMBER_MAX};

stages! {
    /// Whose answers a replica that starts waits for.
    pub(in crate::vsr) enum Stage {
        /// Those of all other voters: one may have been told what another was not.
        Everybody => [Quorum, Refused],
        /// As many as make a quorum with it: without these it could neither acknowledge nor elect.
        Quorum => [Anybody, Refused],
        Anybody => [Refused],
        /// Its file is an older state of itself: it ends.
        Refused => [],
    }
}

/// What a replica said of itself, all of it durable there as it said so.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Said {
    incarnation: u64,
    view: u64,
    /// Whose log it has, and up to which op it had all of that.
    log: (u64, u64),
    checkpoint: u64,
}

/// What this replica heard of the others, and what it wants to know of itself.
#[derive(Debug)]
pub(in crate::vsr) struct Recall {
    /// What each voter said last, for its next start.
    said: ByMember<Said>,
    question: Option<Question>,
    /// Of the log of which view this replica once had all up to which op, as far as others said so. Its disk may have less.
    had: (u64, u64),
    /// Beyond this op that log was given up, for that of a newer view.
    ours_through: u64,
}

#[derive(Debug)]
struct Question {
    stage: Stage,
    since: Instant,
    /// Whether it is asked because this process starts, or because it has a vote from now on.
    starts: bool,
    /// What the superblock said then.
    found: Said,
    /// Which of the other voters said what they heard of us.
    answered: ByMember<bool>,
    /// Which process of each made us ask it once more.
    asked_back: ByMember<u64>,
}

impl Said {
    /// Its fields, as a pong has them.
    const BYTES: usize = 5 * 8;

    /// What a frame says of its sender; none where that binds it to nothing.
    fn of(header: &FrameHeader) -> Option<Self> {
        let (view, op) = (header.view.get(), header.op.get());
        let flags = header.flags.get();
        let (log, checkpoint) = match header.command() {
            Command::Ping | Command::Pong if flags & RECALLS != 0 => return None,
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

    /// The most of both.
    fn add(&mut self, other: &Self) {
        self.incarnation = self.incarnation.max(other.incarnation);
        self.view = self.view.max(other.view);
        self.log = self.log.max(other.log);
        self.checkpoint = self.checkpoint.max(other.checkpoint);
    }

    /// Whether it had a later superblock than the other, whichever their processes.
    fn is_beyond(&self, other: &Self) -> bool {
        self.view > other.view || self.log.0 > other.log.0 || self.checkpoint > other.checkpoint
    }

    fn encode(&self) -> [u8; Self::BYTES] {
        let fields = [self.incarnation, self.view, self.log.0, self.log.1, self.checkpoint];
        let mut bytes = [0; Self::BYTES];
        for (into, field) in bytes.chunks_exact_mut(8).zip(fields) {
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

impl Recall {
    pub(in crate::vsr) fn new(members: &Members) -> Self {
        let said = ByMember::new(members.voters(), &Said::default());
        Self { said, question: None, had: (0, 0), ours_through: u64::MAX }
    }

    pub(in crate::vsr) fn reshape(&mut self, members: &Members, me: ReplicaId) {
        let others = || members.voters().filter(|id| *id != me);
        self.said.reshape(members.voters());
        if let Some(question) = &mut self.question {
            question.answered.reshape(others());
            question.asked_back.reshape(others());
        }
    }

    /// Up to which op this replica once had the log of that view, but for what was given up of it.
    pub(in crate::vsr) fn had(&self, log_view: u64) -> u64 {
        if self.had.0 == log_view { self.had.1.min(self.ours_through) } else { 0 }
    }
}

impl<M: Machine> Replica<M> {
    /// Whether this replica does not know yet what the others heard of it.
    pub(in crate::vsr) fn recalls(&self) -> bool {
        self.recall.question.is_some()
    }

    /// Its disk is read, and it is not new. Its pings ask from now on; the first ones leave with the turn. Beyond `ours_through`
    /// the log of a newer view was on its way in.
    pub(in crate::vsr) fn begin_recall(&mut self, ours_through: u64) {
        self.ask_all(true, ours_through);
    }

    /// This replica has a vote from now on, and its disk may be a snapshot of the time before it first had it.
    pub(in crate::vsr) fn recall_as_voter(&mut self) {
        if self.recovery.is_none() && !self.recalls() {
            self.mark(Mark::RecallAsVoter);
            self.ask_all(false, u64::MAX);
        }
    }

    fn ask_all(&mut self, starts: bool, ours_through: u64) {
        let others = || self.members.voters().filter(|id| *id != self.me);
        if others().next().is_none() {
            return;
        }
        let found = Said::of_superblock(self.superblock.durable());
        let (answered, asked_back) = (ByMember::new(others(), &false), ByMember::new(others(), &0));
        let (stage, since) = (Stage::Everybody, self.now.mono);
        (self.recall.had, self.recall.ours_through) = (found.log, ours_through);
        self.recall.question = Some(Question { stage, since, starts, found, answered, asked_back });
        self.timers.set(Timer::Recall, self.in_a(self.timeouts.heartbeat));
    }

    /// How many more of the other voters have to answer.
    #[must_use]
    pub fn recall_waits_for(&self) -> usize {
        let Some(question) = &self.recall.question else { return 0 };
        let quorums = self.members.quorums();
        let all = question.answered.values().count();
        let needed = match question.stage {
            Stage::Everybody => all,
            Stage::Quorum => usize::from(quorums.replication.min(quorums.view_change) - 1).max(1),
            Stage::Anybody => 1,
            Stage::Refused => return all.max(1),
        };
        needed.min(all).saturating_sub(question.answered.values().filter(|answered| **answered).count())
    }

    /// Somebody does not answer: fewer have to do, and they are asked once more.
    pub(in crate::vsr) fn on_recall_timer(&mut self, effects: &mut Effects) {
        let Some(question) = &mut self.recall.question else { return };
        // A quorum may never answer: of five replicas, two may be down and the link to a third cut.
        let is_overdue = self.now.mono.since(question.since) >= self.protocol_timeouts.rollback_check;
        match question.stage {
            Stage::Everybody => question.stage.enter(Stage::Quorum),
            Stage::Quorum if is_overdue => question.stage.enter(Stage::Anybody),
            Stage::Quorum | Stage::Anybody | Stage::Refused => {}
        }
        let again = if is_overdue { self.timeouts.ping } else { self.timeouts.heartbeat };
        self.timers.set(Timer::Recall, self.in_a(again));
        self.ask_for_recall(effects);
        self.perhaps_end_recall(effects);
    }

    /// Asks those who have not answered.
    pub(in crate::vsr) fn ask_for_recall(&self, effects: &mut Effects) {
        let Some(question) = &self.recall.question else { return };
        for (id, _) in question.answered.iter().filter(|(_, answered)| !**answered) {
            self.ping(id, effects);
        }
    }

    fn perhaps_end_recall(&mut self, effects: &mut Effects) {
        if self.recall_waits_for() > 0 {
            return;
        }
        if self.recall.question.take().is_none() {
            return;
        }
        self.timers.clear(Timer::Recall);
        // What waited for this: an acknowledgement, or what it has for a new view.
        self.acks.request();
        self.view_change_settled(effects);
        if self.status != Status::Normal {
            self.look_for_primary(effects);
        }
    }

    /// A frame of a voter says where it stands.
    pub(in crate::vsr) fn remember(&mut self, from: ReplicaId, header: &FrameHeader) {
        if let Some(said) = Said::of(header)
            && let Some(known) = self.recall.said.get_mut(from)
        {
            known.add(&said);
        }
    }

    /// Whether more was heard of a replica than this superblock has, whichever its process.
    #[must_use]
    pub fn heard_beyond(&self, of: ReplicaId, superblock: &Superblock) -> bool {
        self.recall.said.get(of).is_some_and(|said| said.is_beyond(&Said::of_superblock(superblock)))
    }

    /// Whether the sender of a ping is to be told what was heard of it: it asks, or there is a later process under its id.
    /// (Or that ping is a late one of a process that is gone. Who gets the answer then hears nothing new.)
    pub(in crate::vsr) fn is_to_be_told(&self, from: ReplicaId, ping: &FrameHeader) -> bool {
        let later = |said: &Said| said.incarnation > ping.incarnation.get();
        ping.flags.get() & RECALLS != 0 || self.recall.said.get(from).is_some_and(later)
    }

    /// What was heard of a replica, for a pong. None: there is no buffer, and it has to ask again.
    pub(in crate::vsr) fn what_was_heard(&self, of: ReplicaId) -> Option<SharedBuffer> {
        let said = self.recall.said.get(of).copied().unwrap_or_default();
        let mut draft = self.pool.draft(Said::BYTES)?;
        draft.extend(&said.encode()).ok()?;
        Some(draft.seal())
    }

    /// Somebody who recalls has just come: its answer is what we may be waiting for. Once for each of its processes.
    pub(in crate::vsr) fn ask_back(&mut self, from: ReplicaId, ping: &FrameHeader, effects: &mut Effects) {
        let (incarnation, comes) = (ping.incarnation.get(), ping.flags.get() & RECALLS != 0);
        let Some(question) = self.recall.question.as_mut().filter(|_| comes) else { return };
        let is_missing = question.answered.get(from) == Some(&false);
        if is_missing && question.asked_back.get(from) != Some(&incarnation) {
            question.asked_back.set(from, incarnation);
            self.ping(from, effects);
        }
    }

    /// A pong, and when its ping was sent if that is one of ours. It may say what its sender heard of us. Returns false if our
    /// file is an older state.
    pub(in crate::vsr) fn hear_of_us(
        &mut self,
        from: ReplicaId,
        pong: &Frame,
        asked: Option<Instant>,
        effects: &mut Effects,
    ) -> bool {
        if pong.payload.is_none() {
            return true;
        }
        let Ok(said) = Said::decode(pong.body()) else {
            self.ignore(Ignored::Malformed);
            return true;
        };
        let now = Said::of_superblock(self.superblock.durable());
        let (found, starts, answers) = match &self.recall.question {
            Some(question) => {
                (question.found, question.starts, asked.is_some_and(|asked| asked >= question.since))
            }
            None => (now, false, false),
        };
        // As long as it recalls, a process says nothing that is remembered: who heard of its number heard another one. But who is
        // promoted has spoken before.
        let is_other = starts && answers && said.incarnation == now.incarnation;
        let is_later = said.incarnation > now.incarnation || is_other;
        if is_later || said.is_beyond(&found) {
            self.refuse_older_file(effects);
            return false;
        }
        self.note_had(said.log);
        if let Some(question) = self.recall.question.as_mut().filter(|_| answers) {
            question.answered.set(from, true);
            self.perhaps_end_recall(effects);
        }
        true
    }

    /// Somebody heard that this replica had so much of the log of that view. It stays true: who is heard when nobody waits for
    /// its answer any more may be the only one who knows.
    fn note_had(&mut self, (log_view, op): (u64, u64)) {
        if log_view != self.recall.had.0 {
            return;
        }
        self.recall.had.1 = self.recall.had.1.max(op);
        if self.recall.had(log_view) > self.journal.head {
            self.mark(Mark::RecallShort);
        }
    }

    /// The log (descending) of this view is chosen, and takes the place of ours before our superblock says so. If ours is that of an
    /// older view, what we had beyond the part that both may share was never committed, and nobody is to wait for it: not even if
    /// the view that it is chosen for never begins.
    pub(in crate::vsr) fn give_up_for(&mut self, log_view: u64, chosen: &[EntryHeader]) {
        if log_view <= self.recall.had.0 {
            return;
        }
        let is_other = |header: &&EntryHeader| {
            let ours = self.journal.digest(header.op.get());
            header.view.get() > self.recall.had.0 || ours.is_some_and(|ours| ours != header.digest())
        };
        let other = chosen.iter().rfind(is_other).map(|header| header.op.get() - 1);
        let shared = other.unwrap_or_else(|| chosen[0].op.get());
        self.recall.ours_through = self.recall.ours_through.min(shared);
    }

    /// The others heard what this file never had.
    fn refuse_older_file(&mut self, effects: &mut Effects) {
        self.mark(Mark::RecallRefused);
        if let Some(question) = &mut self.recall.question
            && question.stage != Stage::Refused
        {
            question.stage.enter(Stage::Refused);
        }
        let starts = self.recall.question.as_ref().is_none_or(|question| question.starts);
        effects.push(Effect::Stop(if starts { Fatal::FileOlder } else { Fatal::FormattedAnew }));
    }

    /// Whether the log once went on beyond the best that is shown for a new view: somebody had more of it, and too few others
    /// never did for the next op to be surely uncommitted.
    pub(in crate::vsr) fn lacks_what_was_had(&self, best: &DoViewChange, shown: &[&DoViewChange]) -> bool {
        let had_next = |log: &&&DoViewChange| log.log_view == best.log_view && log.had > best.head();
        let witnesses = shown.iter().filter(had_next).count();
        let others = shown.len() - witnesses;
        // We act by members whose change that log may lack. Then those of before had what is missing, of whom it takes more to
        // say that it never was (H57).
        let logged = self.reconfiguration.logged_number();
        let is_of_older = best.headers[0].config.get() < self.members.number && logged < self.members.number;
        witnesses > 0 && (is_of_older || others < usize::from(self.members.quorums().nack))
    }
}
