//! Releases: by which rules an op is executed, and how a shard moves on to the next ones.
//!
//! The one law: **an op is executed under the release that its entry carries, never under the binary's own** (I26,
//! H60). A binary knows a range of releases; an entry beyond it never enters its log.
//!
//! The release in force is that of the newest entry, so it is wherever entries are named: in logs, suffixes,
//! superblocks and checkpoints. The primary raises it by an op once every member runs the next one.

use core::time::Duration;

use crate::io::{Effect, Effects, Fatal};
use crate::machine::Machine;
use crate::shard::membership::ByMember;
use crate::types::{Instant, ReplicaId};
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::log::pipeline::Pending;
use crate::vsr::replica::{Replica, Status};
use crate::wire::entry::{EntryHeader, RequestHeader, RequestKind, Requests};
use crate::wire::frame::{Command, FrameHeader};

// Paths that release 0.1.0 published.
#[doc(hidden)]
pub use crate::shard::release::{Releases, WrongRelease};

/// What the newest process of a member said of its binary, and what it acknowledged: the view, and the op.
#[derive(Clone, Copy, Debug, Default)]
struct Said {
    incarnation: u64,
    newest: u32,
    at: Instant,
    acknowledged: (u64, u64),
}

/// What an operator is told of a member.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::vsr) struct Known {
    /// By its process that runs now, to us who lead. What one before it acknowledged says nothing of how far this one is.
    pub(in crate::vsr) acknowledged: u64,
    /// The newest release that it said it runs; zero when it was not heard.
    pub(in crate::vsr) runs: u32,
    /// How long ago it was heard; none when it was not.
    pub(in crate::vsr) silent: Option<Duration>,
}

#[derive(Debug)]
pub(in crate::vsr) struct Release {
    pub(in crate::vsr) binary: Releases,
    said: ByMember<Said>,
    /// An entry of this view that was not let in.
    beyond: Option<(u64, u32)>,
    /// This replica can't go on: the release that it would have to run.
    needed: Option<u32>,
}

impl Release {
    pub(in crate::vsr) fn new(binary: Releases, members: impl Iterator<Item = ReplicaId>) -> Self {
        Self { binary, said: ByMember::new(members, &Said::default()), beyond: None, needed: None }
    }

    pub(in crate::vsr) fn reshape(&mut self, members: impl Iterator<Item = ReplicaId>) {
        self.said.reshape(members);
    }

    /// The view is over: what was not let in may be gone in the next.
    pub(in crate::vsr) fn leave_view(&mut self) {
        self.beyond = None;
    }

    /// The newest release that a member said it runs; zero when it was not heard.
    pub(in crate::vsr) fn said_by(&self, member: ReplicaId) -> u32 {
        self.said.get(member).map_or(0, |said| said.newest)
    }
}

/// By how much the release rises from an entry to the one after it: by none or one. None: these are no neighbours.
pub(in crate::vsr) fn step(lower: &EntryHeader, upper: &EntryHeader) -> Option<u32> {
    upper.release.get().checked_sub(lower.release.get()).filter(|step| *step <= 1)
}

impl<M: Machine> Replica<M> {
    /// The release in force: that of the last executed op.
    #[must_use]
    pub fn release(&self) -> u32 {
        self.applied.header().release.get()
    }

    /// That of the newest entry, executed or not.
    fn release_of_head(&self) -> u32 {
        self.journal.header(self.journal.head).map_or(self.release(), |head| head.release.get())
    }

    /// What our frames say that this binary runs.
    pub(in crate::vsr) fn release_to_say(&self) -> u32 {
        let binary = self.release.binary;
        if binary.hold { self.release_of_head().min(binary.newest) } else { binary.newest }
    }

    /// Of two processes of a member one counts, whatever overtook what: the one that [`Windows`](crate::replay::Windows) lets
    /// through (a disk that was formatted anew begins with low incarnations), or the newer one where these are not kept.
    pub(in crate::vsr) fn note_release(&mut self, from: ReplicaId, header: &FrameHeader) {
        let (incarnation, newest, at) = (header.incarnation.get(), header.release.get(), self.now.mono);
        let one_counts = self.windows.holds().1 > 0;
        let counts = |known: &&mut Said| one_counts || incarnation >= known.incarnation;
        let Some(known) = self.release.said.get_mut(from).filter(counts) else { return };
        let mut acknowledged = if incarnation == known.incarnation { known.acknowledged } else { (0, 0) };
        if header.command() == Command::PrepareOk {
            acknowledged = acknowledged.max((header.view.get(), header.op.get()));
        }
        *known = Said { incarnation, newest, at, acknowledged };
    }

    pub(in crate::vsr) fn known_of(&self, member: ReplicaId) -> Known {
        if member == self.me {
            let (acknowledged, runs) = (self.writes.durable_op(), self.release_to_say());
            return Known { acknowledged, runs, silent: Some(Duration::ZERO) };
        }
        let Some(said) = self.release.said.get(member).filter(|said| said.newest > 0) else {
            return Known::default();
        };
        let (view, op) = said.acknowledged;
        let acknowledged = if self.is_primary() && view == self.view { op } else { 0 };
        Known { acknowledged, runs: said.newest, silent: Some(self.now.mono.since(said.at)) }
    }

    /// Whether a member's binary runs a release, as far as this replica heard.
    pub(in crate::vsr) fn runs_release(&self, member: ReplicaId, release: u32) -> bool {
        let said = if member == self.me { self.release_to_say() } else { self.release.said_by(member) };
        said >= release
    }

    /// An upgrade waits for its entry or is in the log and not executed.
    pub(in crate::vsr) fn is_upgrading(&self) -> bool {
        let waits = self.pipeline.queued().any(|pending| matches!(pending, Pending::Upgrade));
        waits || self.release_of_head() > self.release()
    }

    /// Every member runs the release after that of the head, as its running process said just now.
    fn all_run_next(&self) -> bool {
        let next = self.release_of_head() + 1;
        let (now, patience) = (self.now.mono, self.peer_patience());
        let recent = |id: ReplicaId| {
            id == self.me || self.release.said.get(id).is_some_and(|said| now.since(said.at) < patience)
        };
        self.members.ids().all(|id| self.runs_release(id, next) && recent(id))
    }

    /// With each round of pings: perhaps the shard can move on.
    pub(in crate::vsr) fn consider_upgrade(&mut self) {
        let next = self.release_of_head() + 1;
        if !self.is_primary() || self.release_to_say() < next {
            return;
        }
        if !self.all_run_next() {
            return self.mark(Mark::UpgradeWaits);
        }
        if !self.is_changing() && !self.leader_transfer.is_active() && !self.is_upgrading() {
            self.mark(Mark::UpgradeProposed);
            self.enqueue(Pending::Upgrade);
        }
    }

    /// Before an entry is made: some member may have gone back meanwhile.
    pub(in crate::vsr) fn reconsider_upgrade(&mut self) {
        let waits = self.pipeline.queued().any(|pending| matches!(pending, Pending::Upgrade));
        if waits && !self.all_run_next() {
            self.drop_upgrades();
        }
    }

    /// Whether this binary can hold an entry in its log.
    pub(in crate::vsr) fn can_run(&self, header: &EntryHeader) -> bool {
        header.release.get() <= self.release.binary.newest
    }

    /// Whether an entry may come after `before` by its release: of the same one, or the next one with an upgrade among
    /// its requests. A primary that skips one, or moves on and does not say so, is broken.
    pub(in crate::vsr) fn follows_release(before: &EntryHeader, header: &EntryHeader, body: &[u8]) -> bool {
        let upgrades = |(request, _): (RequestHeader, _)| request.kind.get() == RequestKind::Upgrade as u32;
        match step(before, header) {
            Some(0) => true,
            Some(_) => Requests::new(body).any(upgrades),
            None => false,
        }
    }

    /// An entry of our view that this binary can't run. Others may decide that it was never there; once it is
    /// committed, this replica is of no use any more.
    pub(in crate::vsr) fn refuse_release(&mut self, header: &EntryHeader) {
        self.mark(Mark::ReleaseBeyond);
        let (op, release) = (header.op.get(), header.release.get());
        if self.release.beyond.is_none_or(|(known, _)| op < known) {
            self.release.beyond = Some((op, release));
        }
    }

    /// This replica would have to have an entry in its log that it can't run: it ends, as this turn does.
    pub(in crate::vsr) fn end_for(&mut self, header: &EntryHeader) {
        self.release.needed = Some(header.release.get());
    }

    /// Says whether this replica ends because its binary is too old.
    pub(in crate::vsr) fn ends_for_release(&mut self, effects: &mut Effects) -> bool {
        if let Some((op, release)) = self.release.beyond
            && self.status == Status::Normal
            && op <= self.commit_max
        {
            self.release.needed = Some(release);
        }
        let Some(needed) = self.release.needed else { return false };
        self.mark(Mark::ReleaseEnds);
        let Releases { oldest, newest, .. } = self.release.binary;
        effects.push(Effect::Stop(Fatal::Release(WrongRelease { needed, oldest, newest })));
        true
    }
}
