//! Changing the members, as an op of the log: asked for by an operator, proposed by the primary, executed by all.
//!
//! The one law: **there is one chain of configurations, and of two that follow one another any two quorums share a
//! voter** (H57). What makes it so:
//! - The primary proposes a change only once an entry that carries its own view *and* its own config number is
//!   committed, so what earlier primaries proposed is decided, and a quorum acts by the newest members.
//! - Nothing follows a change in the pipeline: later entries are counted by the new members alone.
//! - Who leaves by a change is not counted for it, nor is it by a later primary that finds the change in its log: so what
//!   was committed before it is on as many disks of those who stay.
//! - A promotion names the disk that has caught up. Another one under that id ends when it hears of the vote (H23).
//! - Votes and acknowledgements count only between replicas of one config number. Whoever is behind is told, and
//!   takes the new members over once they are in its superblock.
//! - A view in which a replica may have spoken under other members is left: it never speaks twice for one view.

use alloc::vec::Vec;

use super::upgrade::Known;
use crate::errors::ErrorCode;
use crate::io::{Effect, Effects, Fatal};
use crate::machine::Machine;
use crate::shard::membership::{Change, Members, Role};
use crate::types::{Address, EdgeId, ReplicaId};
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::log::pipeline::Pending;
use crate::vsr::log::progress::Acked;
use crate::vsr::replica::{Ignored, Replica, Status, Timer};
use crate::wire::codec::Reader;
use crate::wire::entry::{ENTRY_HEADER, RequestKind, Requests};
use crate::wire::flags::members::{BOOTSTRAPPING, FROM_PRIMARY};
use crate::wire::frame::{Command, Frame};

#[derive(Debug, Default)]
pub(in crate::vsr) struct Reconfiguration {
    /// What the executed part of the log says last; `None`: the members are those of format.
    logged: Option<Members>,
    /// Primary: the op of the change that it proposed in this view.
    proposed: Option<u64>,
    /// Primary: who leaves by it, and so is not counted for it.
    leaving: Option<ReplicaId>,
    /// Primary: the last entry that earlier views left, as long as it may be a change that nobody here has looked at.
    inherited: Option<u64>,
    /// The view and config number of the last entry executed.
    settled: (u64, u32),
    /// Of who was removed while it was away: so often it tells the others before it ends.
    farewells: u32,
}

/// About a second of pings.
const FAREWELLS: u32 = 10;

impl Reconfiguration {
    /// The view is over, and with it what its primary had in mind.
    pub(in crate::vsr) fn leave_view(&mut self) {
        (self.proposed, self.leaving, self.inherited) = (None, None, None);
    }

    /// A view begins with a log that ends in this op.
    pub(in crate::vsr) fn begin_view(&mut self, head: u64) {
        self.inherited = Some(head);
    }

    /// Whether it is not known yet whose copies of an op count.
    pub(in crate::vsr) fn is_unread(&self, op: u64) -> bool {
        self.inherited == Some(op)
    }

    pub(in crate::vsr) fn counts(&self, replica: ReplicaId) -> bool {
        self.leaving != Some(replica)
    }

    /// An entry was made with a change (or, if empty, with none).
    pub(in crate::vsr) fn was_proposed(&mut self, op: u64, body: &[u8]) {
        if !body.is_empty() {
            self.proposed = Some(op);
        }
    }

    pub(in crate::vsr) fn note_executed(&mut self, view: u64, config: u32) {
        self.settled = (view, config);
    }

    /// The config number that the executed part of the log leads to.
    pub(in crate::vsr) fn logged_number(&self) -> u32 {
        self.logged.as_ref().map_or(0, |members| members.number)
    }

    pub(in crate::vsr) fn encode(&self, out: &mut Vec<u8>) {
        if let Some(members) = &self.logged {
            members.encode(out);
        }
    }
}

impl<M: Machine> Replica<M> {
    /// An operator asks for a change, or (without payload) who the members are.
    pub(in crate::vsr) fn on_reconfigure(&mut self, operator: EdgeId, frame: &Frame, effects: &mut Effects) {
        if self.members.is_unknown() {
            return self.ignore(Ignored::NotNow);
        }
        let result = if frame.payload.is_none() {
            Ok(())
        } else {
            let Ok(change) = Change::decode(frame.body()) else { return self.ignore(Ignored::Malformed) };
            self.request_change(frame.header.op.get(), &change)
        };
        if let Some(mut answer) = self.members_frame(true) {
            answer.header.set_answer_to(&frame.header);
            answer.header.set_error(result.err());
            let primary = if self.is_primary() { FROM_PRIMARY } else { 0 };
            let bootstrapping = if self.calls_roll() { BOOTSTRAPPING } else { 0 };
            answer.header.flags = (primary | bootstrapping).into();
            effects.push(Effect::Send { to: Address::Edge(operator), frame: answer });
        }
    }

    /// Accepts a change for the log, or says why not. `base` is the config number that its author saw.
    fn request_change(&mut self, base: u64, change: &Change) -> Result<(), ErrorCode> {
        if !self.is_primary() {
            return Err(ErrorCode::NoLeader);
        }
        if self.is_changing() || self.is_upgrading() {
            return Err(ErrorCode::ChangeInFlight);
        }
        if base != u64::from(self.members.number) {
            return Err(ErrorCode::ConfigChanged);
        }
        let mut next = self.members.after(change, self.me, self.view)?;
        if let Change::Promote { id } = change
            && !self.follows(*id)
        {
            return Err(ErrorCode::NotCaughtUp);
        }
        if let Change::Promote { id } = change
            && !self.runs_release(*id, self.release())
        {
            return Err(ErrorCode::ReleaseUnfit);
        }
        if let Err(why) = self.check_quorum_without(change.leaving(), &next) {
            self.mark(Mark::ChangeRefused);
            return Err(why);
        }
        if self.reconfiguration.settled != (self.view, self.members.number) {
            self.mark(Mark::ChangeTooEarly);
            self.enqueue_settling();
            return Err(ErrorCode::PrimaryNotSettled);
        }
        if let Change::Promote { id } = change {
            next.bind(*id, self.progress.of(*id).and_then(|acked| acked.disk));
        }
        let mut body = Vec::new();
        next.encode(&mut body);
        self.enqueue(Pending::Reconfigure { body });
        if !self.is_changing() {
            return Err(ErrorCode::Overloaded);
        }
        self.reconfiguration.leaving = change.leaving();
        Ok(())
    }

    /// From its request to the moment when this replica acts by the new members.
    #[must_use]
    pub fn is_changing(&self) -> bool {
        let waits = |pending: &Pending| matches!(pending, Pending::Reconfigure { body } if !body.is_empty());
        self.is_between_members() || self.pipeline.queued().any(waits)
    }

    /// A change is in the log and this replica does not act by it yet, or what earlier views left (a change, maybe)
    /// is not executed: nothing may follow it.
    pub(in crate::vsr) fn is_between_members(&self) -> bool {
        let number = self.members.number;
        self.reconfiguration.proposed.is_some()
            || self.reconfiguration.logged.as_ref().is_some_and(|logged| logged.number > number)
            || self.superblock.wanted().members.number > number
            || self.commit_min() < self.progress.view_start()
    }

    /// Whether a replica's log is durable nearly to the head, and it acts by our members.
    pub(in crate::vsr) fn follows(&self, id: ReplicaId) -> bool {
        let pipeline = u64::from(self.config.pipeline);
        let near = self.commit_max.saturating_sub(pipeline);
        let heard = self.peer_heard.get(id).is_some_and(|at| self.now.mono.since(*at) < self.peer_patience());
        // What it had acknowledged may have been on a disk that it has no more: so what it says of its log counts too.
        let has_it = |acked: &Acked| acked.op >= near && acked.op > 0 && acked.lag <= pipeline;
        id == self.me || (heard && self.progress.of(id).is_some_and(has_it))
    }

    /// Both the members now (without who leaves) and those to be must have quorums of voters that follow us.
    fn check_quorum_without(&self, leaving: Option<ReplicaId>, next: &Members) -> Result<(), ErrorCode> {
        let healthy = |members: &Members| {
            let followers = members.voters().filter(|id| Some(*id) != leaving && self.follows(*id));
            u8::try_from(followers.count()).expect("at most 7 voters")
        };
        let (now, then) = (self.members.quorums(), next.quorums());
        let decides = healthy(&self.members) >= now.replication;
        let goes_on = healthy(next) >= then.replication.max(then.view_change);
        if decides && goes_on { Ok(()) } else { Err(ErrorCode::NoHealthyQuorum) }
    }

    /// An entry of this view and these members that changes nothing.
    pub(in crate::vsr) fn enqueue_settling(&mut self) {
        let waits = |pending: &Pending| matches!(pending, Pending::Reconfigure { .. });
        let flies = self.journal.head > self.commit_min()
            && self.journal.header(self.journal.head).is_some_and(|head| head.view.get() == self.view);
        if !flies && !self.pipeline.queued().any(waits) {
            self.enqueue(Pending::Reconfigure { body: Vec::new() });
        }
    }

    /// Primary: an earlier one may have left a change at the end of the log. Who leaves by it is as little counted for it as it was
    /// there.
    pub(in crate::vsr) fn look_for_change(&mut self, effects: &mut Effects) {
        let Some(op) = self.reconfiguration.inherited.filter(|op| *op <= self.wanted_through()) else {
            return;
        };
        if op > self.commit_max {
            let entry = self.journal.get(op).and_then(|slot| slot.entry.as_ref());
            let Some(entry) = entry else { return self.read_own(op, effects) };
            let members = Requests::new(&entry[ENTRY_HEADER..]).find_map(|(request, body)| {
                let is_change = RequestKind::from_code(request.kind.get()) == Some(RequestKind::Reconfigure);
                Members::decode(&mut Reader::new(body)).ok().filter(|_| is_change)
            });
            let leaves = |next: &Members| self.members.voters().find(|id| !next.is_voter(*id));
            let newer = members.filter(|next| next.number > self.members.number);
            self.reconfiguration.leaving = newer.as_ref().and_then(leaves);
            if self.reconfiguration.leaving.is_some() {
                self.mark(Mark::ChangeInherited);
            }
        }
        self.reconfiguration.inherited = None;
    }

    /// With each round of pings: a successor that has caught up becomes a voter.
    pub(in crate::vsr) fn promote_successors(&mut self) {
        if !self.is_primary() {
            return;
        }
        let waiting = self.members.list().iter().filter(|member| member.role == Role::Successor);
        let waiting: Vec<ReplicaId> = waiting.map(|member| member.id).collect();
        let number = u64::from(self.members.number);
        // What is not possible now is tried again; one that never comes holds up no other.
        if waiting.into_iter().any(|id| self.request_change(number, &Change::Promote { id }).is_ok()) {
            self.mark(Mark::SuccessorPromoted);
        }
    }

    /// A committed change: from now on the log says so, and the superblock soon.
    pub(in crate::vsr) fn execute_reconfigure(&mut self, body: &[u8]) {
        if let Ok(members) = Members::decode(&mut Reader::new(body)) {
            self.learn_members(&members);
            self.reconfiguration.logged = Some(members);
        }
    }

    /// The members as a checkpoint has them.
    pub(in crate::vsr) fn load_members(&mut self, bytes: &[u8]) -> Result<(), crate::wire::codec::Malformed> {
        self.reconfiguration.logged = None;
        if !bytes.is_empty() {
            let members = Members::decode(&mut Reader::new(bytes))?;
            self.learn_members(&members);
            self.reconfiguration.logged = Some(members);
        }
        Ok(())
    }

    /// Who acts by members has them from a committed entry: they are a fact, also where that entry is not known yet.
    fn learn_members(&mut self, members: &Members) {
        if members.number > self.superblock.wanted().members.number {
            self.superblock.change(|superblock| superblock.members = members.clone());
        }
    }

    /// The superblock is durable: if it names newer members, this replica acts by them.
    pub(in crate::vsr) fn members_settled(&mut self, effects: &mut Effects) {
        if self.superblock.durable().members.number <= self.members.number {
            return;
        }
        if self.superblock.durable().has_vote_of_another_disk() {
            return self.refuse_birth(effects);
        }
        let before = core::mem::replace(&mut self.members, self.superblock.durable().members.clone());
        if !before.is_unknown() && self.members.get(self.me).is_none() {
            // Those who don't know yet may need a vote more by the old members than there is without us.
            self.members.ids().collect::<Vec<_>>().into_iter().for_each(|id| self.tell_members(id, effects));
            self.members = before;
            return self.leave_shard(effects);
        }
        self.reconfiguration.leave_view();
        self.drop_changes();
        self.progress.reshape(&self.members, self.me, self.commit_max);
        self.peer_heard.reshape(self.members.ids());
        self.release.reshape(self.members.ids());
        self.comparison.reshape(&self.members);
        self.reads.reshape(&self.members);
        self.clock.reshape(&self.members);
        self.detector.reshape(&self.members);
        self.view_change.restart(&self.members);
        self.recall.reshape(&self.members, self.me);
        let starts = self.status == Status::Recovering;
        if starts {
            self.finish_recovery(effects);
        }
        if !before.is_voter(self.me) && self.members.is_voter(self.me) {
            self.recall_as_voter();
            self.watch_as_voter();
        }
        if !starts {
            self.go_on_after(&before, effects);
        }
    }

    /// Acts by newer members than these, in its view or in the next one.
    fn go_on_after(&mut self, before: &Members, effects: &mut Effects) {
        match self.status {
            Status::Recovering => {}
            Status::RecoveringHead => self.look_for_primary(effects),
            Status::Normal if self.members.primary_of(self.view) == before.primary_of(self.view) => {
                self.mark(Mark::MembersStay);
                self.acks.request();
                self.on_heartbeat(effects);
                self.ask_view_change_again(effects);
            }
            // Whoever had no vote never spoke for its view, and the others may well stay in it.
            Status::ViewChange if !before.is_voter(self.me) && self.primary_of(self.view) != self.me => {
                self.mark(Mark::MembersWait);
            }
            Status::Normal | Status::ViewChange => self.leave_view_of(before, effects),
        }
    }

    /// In a view for which this replica may have spoken under other members it does not speak again.
    fn leave_view_of(&mut self, before: &Members, effects: &mut Effects) {
        self.mark(Mark::MembersLeave);
        if self.status == Status::Normal && before.primary_of(self.view) == self.me {
            self.say_heartbeat(effects);
        }
        self.enter_view_change(self.view + 1);
    }

    /// This replica is no member any more. It tells the others what it knows, and ends.
    fn leave_shard(&mut self, effects: &mut Effects) {
        self.mark(Mark::MembersGone);
        if self.is_primary() {
            self.say_heartbeat(effects);
        }
        effects.push(Effect::Stop(Fatal::Removed));
    }

    /// This replica finds that it was removed while it was away. Others who were away too may need a vote more by the old members
    /// than there is without us: so they are told, and then it ends.
    pub(in crate::vsr) fn take_leave(&mut self) {
        self.reconfiguration.farewells = FAREWELLS;
        self.timers.set(Timer::Ping, self.now.mono);
    }

    /// With each round of pings; says whether this replica is leaving.
    pub(in crate::vsr) fn say_farewell(&mut self, effects: &mut Effects) -> bool {
        let Some(left) = self.reconfiguration.farewells.checked_sub(1) else { return false };
        self.reconfiguration.farewells = left;
        let others: Vec<ReplicaId> = self.members.ids().collect();
        others.into_iter().for_each(|id| self.tell_members(id, effects));
        if left == 0 {
            effects.push(Effect::Stop(Fatal::Removed));
        }
        true
    }

    /// Compares config numbers with a peer: who is behind is told. Whether they are the same.
    pub(in crate::vsr) fn compare_members(
        &mut self,
        with: ReplicaId,
        number: u32,
        tells: bool,
        effects: &mut Effects,
    ) -> bool {
        if number < self.members.number {
            self.tell_members(with, effects);
        } else if number > self.superblock.wanted().members.number && !tells {
            let ask = self.frame(Command::Members);
            self.send(with, ask, effects);
        }
        number == self.members.number
    }

    fn tell_members(&mut self, to: ReplicaId, effects: &mut Effects) {
        if let Some(frame) = self.members_frame(false) {
            self.send(to, frame, effects);
        }
    }

    /// A peer asks (by its config number alone), or tells us.
    pub(in crate::vsr) fn on_members(&mut self, frame: &Frame, effects: &mut Effects) {
        if frame.payload.is_none() {
            return;
        }
        let is_from_primary = frame.header.primary().is_some_and(|id| frame.header.sender == u64::from(id.0));
        match Members::decode(&mut Reader::new(frame.body())) {
            // Whoever joins waits for members that it is among.
            Ok(members) if self.members.is_unknown() && members.get(self.me).is_none() => {}
            // Nor does it believe who may be behind: it would be a standby by that, and have a vote by the next.
            Ok(_) if self.members.is_unknown() && !is_from_primary => {}
            // It becomes a voter only once it has acknowledged the log: that was another disk.
            Ok(members) if self.members.is_unknown() && members.is_voter(self.me) => {
                self.refuse_birth(effects);
            }
            Ok(members) if self.calls_roll() && members.number > self.members.number => {
                self.hear_of_history(effects);
            }
            Ok(members) if self.alone_makes_members() && members.get(self.me).is_some() => {
                self.hear_of_own_members(&members, effects);
            }
            Ok(members) if !members.is_unknown() => {
                if members.number > self.superblock.wanted().members.number {
                    self.mark(Mark::MembersLearned);
                }
                self.learn_members(&members);
            }
            _ => self.ignore(Ignored::Malformed),
        }
    }

    /// Whether nobody else votes, by the newest members that we know.
    fn alone_makes_members(&self) -> bool {
        let members = &self.superblock.wanted().members;
        members.is_voter(self.me) && members.voters().count() == 1
    }

    /// The only voter commits by itself what makes others voters, so its log leads to all newer members. Where it does not,
    /// and all that is committed is executed, they are those of another disk under our id (H23).
    fn hear_of_own_members(&mut self, members: &Members, effects: &mut Effects) {
        let newer = members.number > self.superblock.wanted().members.number;
        let knows_all =
            self.is_primary() && self.commit_min() >= self.progress.view_start().max(self.commit_max);
        if newer && knows_all {
            return self.refuse_birth(effects);
        }
        self.ignore(Ignored::NotNow);
    }

    /// Our members. For an operator or an edge also what this replica knows of each of them, the release in force, up to
    /// which op erasures are gone from this replica's disk, and whom it waits for if its shard has not begun.
    pub(in crate::vsr) fn members_frame(&self, is_outside: bool) -> Option<Frame> {
        let mut bytes = Vec::new();
        self.members.encode(&mut bytes);
        if is_outside {
            for id in self.members.ids() {
                let Known { acknowledged, runs, silent } = self.known_of(id);
                let silent = silent.and_then(|silent| u32::try_from(silent.as_millis()).ok());
                bytes.extend_from_slice(&acknowledged.to_le_bytes());
                bytes.extend_from_slice(&runs.to_le_bytes());
                bytes.extend_from_slice(&silent.unwrap_or(u32::MAX).to_le_bytes());
            }
            bytes.extend_from_slice(&self.release().to_le_bytes());
            bytes.extend_from_slice(&self.cleared().to_le_bytes());
            for id in self.waits_to_begin_for() {
                bytes.extend_from_slice(&id.0.to_le_bytes());
            }
        }
        let mut draft = self.pool.draft(bytes.len())?;
        draft.extend(&bytes).expect("measured");
        let mut frame = self.frame(Command::Members);
        frame.header.op = self.journal.head.into();
        frame.header.set_primary(self.primary_of(self.view));
        frame.payload = Some(draft.seal());
        Some(frame)
    }
}

/// What counts only among replicas that act by the same members (I29).
pub(in crate::vsr) fn is_vote(command: Command) -> bool {
    matches!(
        command,
        Command::PrepareOk
            | Command::StartViewChange
            | Command::DoViewChange
            | Command::StartView
            | Command::HandOver
    )
}
