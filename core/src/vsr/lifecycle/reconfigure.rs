//! Reconfiguration: membership changes, requested by an operator and replicated as ops of the log.
//!
//! Invariant: configurations form a single chain, and any two quorums of consecutive configurations share a
//! voter (H57). These rules ensure it:
//! - The primary proposes a change only after committing an entry with its own view *and* config number.
//!   Earlier proposals are then decided, and a quorum uses the newest membership.
//! - No entry follows a change in the pipeline. Only the new members count for later entries.
//! - A departing voter does not count towards the change that removes it, even under a later primary. So
//!   earlier commits are on a full quorum of the remaining disks. It does count if every quorum has that
//!   property anyway, as with 3 of 4 voters. The change would otherwise need all three that stay.
//! - A promotion names the disk that caught up. Another disk with that id exits when it learns of it (H23).
//! - Votes and acknowledgements count only between replicas with the same config number. A replica that is
//!   behind is sent the membership, and adopts it once it is in its superblock.
//! - A replica leaves a view in which it may have voted under another membership, so it never votes twice.

use alloc::vec::Vec;

use super::upgrade::Known;
use crate::errors::ErrorCode;
use crate::io::{Effect, Effects, Fatal};
use crate::machine::Machine;
use crate::shard::membership::{Change, Members, Role};
use crate::types::{Address, EdgeId, Now, ReplicaId};
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::edges::limit::RaiseEdges;
use crate::vsr::log::pipeline::Pending;
use crate::vsr::log::progress::Acked;
use crate::vsr::replica::{Ignored, Replica, Status, Timer};
use crate::wire::codec::Reader;
use crate::wire::entry::{ENTRY_HEADER, RequestKind, Requests};
use crate::wire::flags::members::{BOOTSTRAPPING, FROM_PRIMARY};
use crate::wire::frame::{Command, Frame};

#[derive(Debug, Default)]
pub(in crate::vsr) struct Reconfiguration {
    /// The newest membership in the executed log. `None` means the one set by `format`.
    logged: Option<Members>,
    /// Primary: the op of the change that it proposed in this view.
    proposed: Option<u64>,
    /// Primary: the voter that the change removes, which does not count towards it.
    leaving: Option<ReplicaId>,
    /// Primary: the last entry from earlier views, until it has been checked for a reconfiguration.
    inherited: Option<u64>,
    /// The view and config number of the last entry executed.
    settled: (u64, u32),
    /// How many more times a replica that was removed while down announces the membership before it exits.
    removal_announcements: u32,
}

/// About a second of pings.
const REMOVAL_ANNOUNCEMENTS: u32 = 10;

impl Reconfiguration {
    /// Forgets the primary's pending change when its view ends.
    pub(in crate::vsr) fn leave_view(&mut self) {
        (self.proposed, self.leaving, self.inherited) = (None, None, None);
    }

    /// Starts a view whose log ends at `head`.
    pub(in crate::vsr) fn begin_view(&mut self, head: u64) {
        self.inherited = Some(head);
    }

    /// Whether `op` may be a reconfiguration, so that its quorum is not known yet.
    pub(in crate::vsr) fn is_unread(&self, op: u64) -> bool {
        self.inherited == Some(op)
    }

    pub(in crate::vsr) fn counts(&self, replica: ReplicaId) -> bool {
        self.leaving != Some(replica)
    }

    /// Records that an entry carries a reconfiguration. An empty body is a no-op.
    pub(in crate::vsr) fn was_proposed(&mut self, op: u64, body: &[u8]) {
        if !body.is_empty() {
            self.proposed = Some(op);
        }
    }

    pub(in crate::vsr) fn note_executed(&mut self, view: u64, config: u32) {
        self.settled = (view, config);
    }

    pub(in crate::vsr) fn logged(&self) -> Option<&Members> {
        self.logged.as_ref()
    }

    /// The newest config number in the executed log.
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
    /// Handles an operator's request: a change, a higher limit on edges or, without a payload, a query for the membership.
    pub(in crate::vsr) fn on_reconfigure(&mut self, operator: EdgeId, frame: &Frame, effects: &mut Effects) {
        if self.members.is_unknown() && !self.is_mirror() {
            return self.ignore(Ignored::NotNow);
        }
        let result = if frame.payload.is_none() {
            Ok(())
        } else if let Some(RaiseEdges(limit)) = RaiseEdges::decode(frame.body()) {
            self.request_edge_limit(limit)
        } else {
            let Ok(change) = Change::decode(frame.body()) else { return self.ignore(Ignored::Malformed) };
            self.request_change(frame.header.op.get(), &change)
        };
        if let Some(mut answer) = self.members_frame(true) {
            answer.header.set_answer_to(&frame.header);
            answer.header.set_error(result.err());
            let primary = if self.is_primary() { FROM_PRIMARY } else { 0 };
            let bootstrapping = if self.is_bootstrapping() { BOOTSTRAPPING } else { 0 };
            answer.header.flags = (primary | bootstrapping).into();
            effects.push(Effect::Send { to: Address::Edge(operator), frame: answer });
        }
    }

    /// Queues a change that is based on the membership in use. It is refused as an operator's request would be.
    pub(crate) fn change_members(&mut self, now: Now, change: &Change) -> Result<(), ErrorCode> {
        self.now = now;
        self.request_change(self.members.number.into(), change)
    }

    /// On the primary, whether a member is alive and close to the commit number.
    pub(crate) fn is_caught_up(&self, id: ReplicaId) -> bool {
        self.follows(id)
    }

    /// Whether this is an idle primary, and a member that is alive and reports a recent log is still not caught up.
    pub(crate) fn lacks_acknowledgement(&self) -> bool {
        let is_idle = self.journal.head == self.commit_min() && !self.is_changing() && !self.is_upgrading();
        let is_alive =
            |id| self.peer_seen_at.get(id).is_some_and(|at| self.now.mono.since(*at) < self.peer_timeout());
        let is_recent = |id| self.progress.of(id).is_some_and(|it| it.lag <= u64::from(self.config.pipeline));
        self.is_primary()
            && is_idle
            && self.members.ids().any(|id| is_alive(id) && is_recent(id) && !self.follows(id))
    }

    /// Validates a change and queues it. `base` is the config number that the operator saw.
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
        if let Change::Promote { id } = change {
            next.bind(*id, self.progress.of(*id).and_then(|acked| acked.disk));
        }
        self.propose_members(&next)?;
        self.reconfiguration.leaving = change.leaving().filter(|_| !self.members.covers(&next));
        Ok(())
    }

    pub(in crate::vsr) fn propose_members(&mut self, next: &Members) -> Result<(), ErrorCode> {
        if self.reconfiguration.settled != (self.view, self.members.number) {
            self.mark(Mark::ChangeTooEarly);
            self.enqueue_noop();
            return Err(ErrorCode::PrimaryNotSettled);
        }
        let mut body = Vec::new();
        next.encode(&mut body);
        self.enqueue(Pending::Reconfigure { body });
        if self.is_changing() { Ok(()) } else { Err(ErrorCode::Overloaded) }
    }

    /// Whether a reconfiguration is in progress: from its request until this replica adopts the new
    /// membership. Also true while a new primary executes the entries of earlier views.
    #[must_use]
    pub fn is_changing(&self) -> bool {
        let waits = |pending: &Pending| matches!(pending, Pending::Reconfigure { body } if !body.is_empty());
        self.is_membership_unsettled() || self.pipeline.queued().any(waits)
    }

    /// Whether new entries must wait: a logged change is not adopted yet, or entries of earlier views,
    /// which may include a change, are not executed.
    pub(in crate::vsr) fn is_membership_unsettled(&self) -> bool {
        let number = self.members.number;
        self.reconfiguration.proposed.is_some()
            || self.reconfiguration.logged.as_ref().is_some_and(|logged| logged.number > number)
            || self.superblock.wanted().members.number > number
            || self.commit_min() < self.progress.view_start()
    }

    /// Whether a replica is alive and has the log durable to within one pipeline of the commit number.
    pub(in crate::vsr) fn follows(&self, id: ReplicaId) -> bool {
        let pipeline = u64::from(self.config.pipeline);
        let near = self.commit_max.saturating_sub(pipeline);
        let is_reachable =
            self.peer_seen_at.get(id).is_some_and(|at| self.now.mono.since(*at) < self.peer_timeout());
        // It may have lost the disk that acknowledged, so its reported log must be recent too.
        let has_it = |acked: &Acked| acked.op >= near && acked.op > 0 && acked.lag <= pipeline;
        id == self.me || (is_reachable && self.progress.of(id).is_some_and(has_it))
    }

    /// Checks that the current members (without `leaving`) and the next ones have quorums of caught-up
    /// voters.
    fn check_quorum_without(&self, leaving: Option<ReplicaId>, next: &Members) -> Result<(), ErrorCode> {
        let healthy = |members: &Members| {
            let followers = members.voters().filter(|id| Some(*id) != leaving && self.follows(*id));
            u8::try_from(followers.count()).expect("at most 7 voters")
        };
        let (now, then) = (self.members.quorums(), next.quorums());
        let decides = healthy(&self.members) >= now.replication;
        let keeps_quorum = healthy(next) >= then.replication.max(then.view_change);
        if decides && keeps_quorum { Ok(()) } else { Err(ErrorCode::NoHealthyQuorum) }
    }

    /// Queues a no-op entry with the current view and config number, unless one is queued or in flight.
    pub(crate) fn enqueue_noop(&mut self) {
        let waits = |pending: &Pending| matches!(pending, Pending::Reconfigure { .. });
        let has_in_flight = self.journal.head > self.commit_min()
            && self.journal.header(self.journal.head).is_some_and(|head| head.view.get() == self.view);
        if !has_in_flight && !self.pipeline.queued().any(waits) {
            self.enqueue(Pending::Reconfigure { body: Vec::new() });
        }
    }

    /// Primary: checks whether the inherited log ends in a reconfiguration. The voter that it removes must
    /// not count towards it, just as under the primary that proposed it.
    pub(in crate::vsr) fn find_inherited_change(&mut self, effects: &mut Effects) {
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
            let newer =
                members.filter(|next| next.number > self.members.number && !self.members.hands_over_to(next));
            self.reconfiguration.leaving = newer.as_ref().and_then(leaves);
            self.reconfiguration.leaving.take_if(|_| newer.is_some_and(|next| self.members.covers(&next)));
            if self.reconfiguration.leaving.is_some() {
                self.mark(Mark::ChangeInherited);
            }
        }
        self.reconfiguration.inherited = None;
    }

    /// Promotes a successor that has caught up. Runs with each round of pings.
    pub(in crate::vsr) fn promote_successors(&mut self) {
        if !self.is_primary() {
            return;
        }
        let waiting = self.members.list().iter().filter(|member| member.role == Role::Successor);
        let waiting: Vec<ReplicaId> = waiting.map(|member| member.id).collect();
        let number = u64::from(self.members.number);
        // Failures are retried in the next round. A successor that never catches up does not block others.
        if waiting.into_iter().any(|id| self.request_change(number, &Change::Promote { id }).is_ok()) {
            self.mark(Mark::SuccessorPromoted);
        }
    }

    /// Executes a committed change and starts writing it to the superblock.
    pub(in crate::vsr) fn execute_reconfigure(&mut self, body: &[u8]) {
        if let Ok(members) = Members::decode(&mut Reader::new(body)) {
            self.log_members(members);
            self.record_seal();
        }
    }

    /// Loads the membership from a checkpoint.
    pub(in crate::vsr) fn load_members(&mut self, bytes: &[u8]) -> Result<(), crate::wire::codec::Malformed> {
        self.reconfiguration.logged = None;
        if !bytes.is_empty() {
            let members = Members::decode(&mut Reader::new(bytes))?;
            self.log_members(members);
        }
        Ok(())
    }

    fn log_members(&mut self, members: Members) {
        // A former mirror that joins a fork has the old group's members in its checkpoint.
        let own = &self.superblock.wanted().members;
        if !self.is_mirror() && !own.is_unknown() && !own.hands_over_to(&members) {
            self.learn_members(&members);
        }
        self.reconfiguration.logged = Some(members);
    }

    /// The highest replica id that this replica knows.
    pub(crate) fn highest_id(&self) -> ReplicaId {
        self.reconfiguration.logged().filter(|_| self.is_mirror()).unwrap_or(&self.members).highest
    }

    /// Every membership in use comes from a committed entry, so it is final even if we lack that entry.
    fn learn_members(&mut self, members: &Members) {
        if members.number > self.superblock.wanted().members.number {
            let mut members = members.clone();
            members.history = self.history_id();
            self.superblock.change(|superblock| superblock.members = members);
        }
    }

    /// Adopts the membership of the durable superblock, if it is newer.
    pub(in crate::vsr) fn members_settled(&mut self, effects: &mut Effects) {
        if self.superblock.durable().members.number <= self.members.number {
            return;
        }
        if self.superblock.durable().has_vote_of_another_disk() {
            return self.stop_as_reformatted(effects);
        }
        let before = core::mem::replace(&mut self.members, self.superblock.durable().members.clone());
        if !before.is_unknown() && self.members.get(self.me).is_none() {
            // Members that have not learned of the change may lack a quorum of the old membership without
            // us.
            self.members.ids().collect::<Vec<_>>().into_iter().for_each(|id| self.send_members(id, effects));
            self.members = before;
            return self.leave_shard(effects);
        }
        self.reconfiguration.leave_view();
        self.drop_changes();
        self.progress.reshape(&self.members, self.me, self.commit_max);
        self.peer_seen_at.reshape(self.members.ids());
        self.release.reshape(self.members.ids());
        self.comparison.reshape(&self.members);
        self.reads.reshape(&self.members);
        self.clock.reshape(&self.members);
        self.detector.reshape(&self.members);
        self.view_change.restart(&self.members);
        self.rollback_check.reshape(&self.members, self.me);
        if self.is_mirror() {
            return self.begin_as_voter(effects);
        }
        let starts = self.status == Status::Recovering;
        if starts {
            self.finish_recovery(effects);
        }
        if !before.is_voter(self.me) && self.members.is_voter(self.me) {
            self.check_rollback_as_voter();
            self.watch_as_voter();
        }
        if !starts {
            self.resume_after_reconfiguration(&before, effects);
        }
    }

    /// Continues under the new membership, in the current view or the next.
    fn resume_after_reconfiguration(&mut self, before: &Members, effects: &mut Effects) {
        match self.status {
            Status::Recovering => {}
            Status::RecoveringHead => self.request_start_view(effects),
            Status::Normal if self.members.primary_of(self.view) == before.primary_of(self.view) => {
                self.mark(Mark::MembersStay);
                self.acks.request();
                self.on_heartbeat(effects);
                self.ask_view_change_again(effects);
            }
            // A former standby never voted in its view, and the others may well stay in it.
            Status::ViewChange if !before.is_voter(self.me) && self.primary_of(self.view) != self.me => {
                self.mark(Mark::MembersWait);
            }
            Status::Normal | Status::ViewChange => self.leave_view_of(before, effects),
        }
    }

    /// Moves to the next view, because this replica may have voted in this one under the old membership.
    fn leave_view_of(&mut self, before: &Members, effects: &mut Effects) {
        self.mark(Mark::MembersLeave);
        if self.status == Status::Normal && before.primary_of(self.view) == self.me {
            self.send_heartbeat(effects);
        }
        self.enter_view_change(self.view + 1);
    }

    /// Exits after removal from the shard. A primary first announces its commit number.
    fn leave_shard(&mut self, effects: &mut Effects) {
        self.mark(Mark::MembersGone);
        if self.is_primary() {
            self.send_heartbeat(effects);
        }
        effects.push(Effect::Stop(Fatal::Removed));
    }

    /// Starts the exit of a replica that was removed while down. It first announces the membership: others
    /// that were down too may lack a quorum of the old membership without it.
    pub(in crate::vsr) fn begin_removal_announcements(&mut self) {
        self.reconfiguration.removal_announcements = REMOVAL_ANNOUNCEMENTS;
        self.timers.set(Timer::Ping, self.now.mono);
    }

    /// Runs with each round of pings. Returns whether this replica is leaving.
    pub(in crate::vsr) fn announce_removal(&mut self, effects: &mut Effects) -> bool {
        let Some(left) = self.reconfiguration.removal_announcements.checked_sub(1) else { return false };
        self.reconfiguration.removal_announcements = left;
        let others: Vec<ReplicaId> = self.members.ids().collect();
        others.into_iter().for_each(|id| self.send_members(id, effects));
        if left == 0 {
            effects.push(Effect::Stop(Fatal::Removed));
        }
        true
    }

    /// Returns whether a peer has our config number. If not, the side that is behind gets the membership.
    pub(in crate::vsr) fn compare_members(
        &mut self,
        with: ReplicaId,
        number: u32,
        has_list: bool,
        effects: &mut Effects,
    ) -> bool {
        if number < self.members.number {
            self.send_members(with, effects);
        } else if !has_list && (number > self.superblock.wanted().members.number || self.members.is_unknown())
        {
            let ask = self.frame(Command::Members);
            self.send(with, ask, effects);
        }
        number == self.members.number
    }

    fn send_members(&mut self, to: ReplicaId, effects: &mut Effects) {
        if let Some(frame) = self.members_frame(false) {
            self.send(to, frame, effects);
        }
    }

    /// Handles a peer's membership. A frame without a payload is a request, which `compare_members`
    /// answered, unless the membership has never changed. A replica without one has the same config number then.
    pub(in crate::vsr) fn on_members(&mut self, frame: &Frame, effects: &mut Effects) {
        if frame.payload.is_none() {
            if let (Some(Address::Replica { replica, .. }), 0) = (frame.header.from(), self.members.number)
                && self.is_primary()
            {
                self.send_members(replica, effects);
            }
            return;
        }
        let is_from_primary = frame.header.primary().is_some_and(|id| frame.header.sender == u64::from(id.0));
        match Members::decode(&mut Reader::new(frame.body())) {
            // A joining replica waits for a membership that includes it.
            Ok(members) if self.members.is_unknown() && members.get(self.me).is_none() => {}
            // It trusts only the primary: a stale peer could show it as a standby when it is already a
            // voter.
            Ok(_) if self.members.is_unknown() && !is_from_primary => {}
            // A replica is promoted only after acknowledging the log, so that was another disk.
            Ok(members) if self.members.is_unknown() && members.is_voter(self.me) => {
                self.stop_as_reformatted(effects);
            }
            Ok(members) if self.is_bootstrapping() && members.number > self.members.number => {
                self.on_peer_bootstrapped(effects);
            }
            Ok(members) if self.is_sole_voter_in_newest_membership() && members.get(self.me).is_some() => {
                self.on_members_as_sole_voter(&members, effects);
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

    /// Handles the membership of another history, which is never adopted.
    pub(in crate::vsr) fn on_foreign_members(&mut self, frame: &Frame, effects: &mut Effects) {
        let members = Members::decode(&mut Reader::new(frame.body())).ok();
        let members = members.filter(|members| members.get(self.me).is_some());
        if let Some(members) = members.filter(|_| self.is_sole_voter_in_newest_membership()) {
            self.on_members_as_sole_voter(&members, effects);
        }
    }

    /// Whether this replica is the only voter in the newest membership that it knows.
    fn is_sole_voter_in_newest_membership(&self) -> bool {
        let members = &self.superblock.wanted().members;
        members.is_voter(self.me) && members.voters().count() == 1
    }

    /// A sole voter commits every change itself, so its log contains all newer memberships. If it has
    /// executed everything and still sees a newer one, another disk with our id committed it (H23).
    fn on_members_as_sole_voter(&mut self, members: &Members, effects: &mut Effects) {
        let newer = members.number > self.superblock.wanted().members.number;
        let knows_all =
            self.is_primary() && self.commit_min() >= self.progress.view_start().max(self.commit_max);
        if newer && knows_all {
            return self.stop_as_reformatted(effects);
        }
        self.ignore(Ignored::NotNow);
    }

    /// Builds a frame with our membership. For an operator or edge (`is_outside`) it adds each member's
    /// status, the active release, the op up to which erasures are complete on this disk, and the voters
    /// that bootstrap waits for.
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
            if let Some(usage) = self.edge_usage() {
                bytes.extend_from_slice(usage.encode().as_flattened());
            }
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

/// Whether the command counts only between replicas with the same membership (I29).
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
