//! Releases: the versioned rules by which ops execute, and the upgrade from one release to the next.
//!
//! Invariant: an op executes under the release in its entry, never under the binary's own (I26, H60). A
//! binary supports a range of releases, and an entry beyond that range never enters its log.
//!
//! The active release is that of the newest entry, so logs, suffixes, superblocks and checkpoints all carry
//! it. The primary raises it with an op once every member supports the next one.

use core::time::Duration;

use crate::io::{Effect, Effects, Fatal};
use crate::machine::Machine;
use crate::shard::membership::ByMember;
use crate::types::{Instant, ReplicaId};
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::log::pipeline::Pending;
use crate::vsr::replica::{Replica, Status};
use crate::wire::entry::{EntryHeader, RequestHeader, RequestKind, Requests};
use crate::wire::flags::ping::ACKNOWLEDGED;
use crate::wire::frame::{Command, FrameHeader};
use crate::wire::rules::Rules;

// Paths that release 0.1.0 published.
#[doc(hidden)]
pub use crate::shard::release::{Releases, WrongRelease};

/// What a member's newest process reported: the release that it supports, and the view and op it
/// acknowledged.
#[derive(Clone, Copy, Debug, Default)]
struct MemberReport {
    incarnation: u64,
    newest: u32,
    at: Instant,
    acknowledged: (u64, u64),
}

/// A member's status, as shown to an operator.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::vsr) struct Known {
    /// The op that its current process acknowledged to us as primary. Earlier processes do not count.
    pub(in crate::vsr) acknowledged: u64,
    /// The newest release that it supports; zero if it has not reported.
    pub(in crate::vsr) runs: u32,
    /// Time since its last frame; `None` if there was none.
    pub(in crate::vsr) silent: Option<Duration>,
}

#[derive(Debug)]
pub(in crate::vsr) struct Release {
    pub(in crate::vsr) binary: Releases,
    /// A replica that holds its release still lets the shard rise to this one.
    lowest_held: u32,
    /// The directory has placed replicas that will copy this log, and that have not reported their releases here.
    awaits_replicas: bool,
    reports: ByMember<MemberReport>,
    /// Op and release of the first entry in this view that was rejected as too new.
    beyond: Option<(u64, u32)>,
    /// The release that this replica would need to continue. Once set, the replica exits.
    needed: Option<u32>,
}

impl Release {
    pub(in crate::vsr) fn new(binary: Releases, members: impl Iterator<Item = ReplicaId>) -> Self {
        Self {
            binary,
            lowest_held: 0,
            awaits_replicas: false,
            reports: ByMember::new(members, &MemberReport::default()),
            beyond: None,
            needed: None,
        }
    }

    pub(in crate::vsr) fn reshape(&mut self, members: impl Iterator<Item = ReplicaId>) {
        self.reports.reshape(members);
    }

    /// Forgets the rejected entry, which the next view may drop.
    pub(in crate::vsr) fn leave_view(&mut self) {
        self.beyond = None;
    }

    /// The newest release that a member supports; zero if it has not reported.
    pub(in crate::vsr) fn reported_release(&self, member: ReplicaId) -> u32 {
        self.reports.get(member).map_or(0, |report| report.newest)
    }
}

fn is_acknowledgement(header: &FrameHeader) -> bool {
    match header.command() {
        Command::PrepareOk => true,
        Command::Ping | Command::Pong => header.flags.get() & ACKNOWLEDGED != 0,
        _ => false,
    }
}

/// The rise in release between consecutive entries, 0 or 1. `None` if they cannot be consecutive.
pub(in crate::vsr) fn step(lower: &EntryHeader, upper: &EntryHeader) -> Option<u32> {
    upper.release.get().checked_sub(lower.release.get()).filter(|step| *step <= 1)
}

impl<M: Machine> Replica<M> {
    /// The active release: that of the last executed op.
    #[must_use]
    pub fn release(&self) -> u32 {
        self.applied.header().release.get()
    }

    /// The release of the newest entry, executed or not.
    fn release_of_head(&self) -> u32 {
        self.journal.header(self.journal.head).map_or(self.release(), |head| head.release.get())
    }

    /// Limits [`Releases::hold`] to this release and later ones. Call it before the first turn.
    #[doc(hidden)]
    pub fn hold_no_release_below(&mut self, release: u32) {
        self.release.lowest_held = release;
    }

    /// While this is set, the shard does not move past release 3, which every node that can host such replicas runs.
    pub(crate) fn set_awaits_replicas(&mut self, awaits: bool) {
        self.release.awaits_replicas = awaits;
    }

    /// The release that our frames advertise.
    pub(in crate::vsr) fn advertised_release(&self) -> u32 {
        let binary = self.release.binary;
        if binary.hold {
            self.release_of_head().max(self.release.lowest_held).min(binary.newest)
        } else {
            binary.newest
        }
    }

    /// Records a member's release. Frames of two of its processes may interleave. The one that
    /// [`Windows`](crate::replay::Windows) accepts counts, since a reformatted disk restarts with low
    /// incarnations. Without replay protection, the higher incarnation counts.
    pub(in crate::vsr) fn note_release(&mut self, from: ReplicaId, header: &FrameHeader) {
        let (incarnation, newest, at) = (header.incarnation.get(), header.newest_release(), self.now.mono);
        let one_counts = self.windows.holds().1 > 0;
        let counts = |known: &&mut MemberReport| one_counts || incarnation >= known.incarnation;
        let Some(known) = self.release.reports.get_mut(from).filter(counts) else { return };
        let mut acknowledged = if incarnation == known.incarnation { known.acknowledged } else { (0, 0) };
        if is_acknowledgement(header) {
            acknowledged = acknowledged.max((header.view.get(), header.op.get()));
        }
        *known = MemberReport { incarnation, newest, at, acknowledged };
    }

    pub(in crate::vsr) fn known_of(&self, member: ReplicaId) -> Known {
        if member == self.me {
            let (acknowledged, runs) = (self.writes.durable_op(), self.advertised_release());
            return Known { acknowledged, runs, silent: Some(Duration::ZERO) };
        }
        let Some(report) = self.release.reports.get(member).filter(|report| report.newest > 0) else {
            return Known::default();
        };
        let (view, op) = report.acknowledged;
        let acknowledged = if self.is_primary() && view == self.view { op } else { 0 };
        Known { acknowledged, runs: report.newest, silent: Some(self.now.mono.since(report.at)) }
    }

    /// Whether a member has advertised support for a release.
    pub(in crate::vsr) fn runs_release(&self, member: ReplicaId, release: u32) -> bool {
        let report =
            if member == self.me { self.advertised_release() } else { self.release.reported_release(member) };
        report >= release
    }

    /// Whether an upgrade is queued, or is in the log and not executed.
    pub(in crate::vsr) fn is_upgrading(&self) -> bool {
        let waits = self.pipeline.queued().any(|pending| matches!(pending, Pending::Upgrade));
        waits || self.release_of_head() > self.release()
    }

    /// Whether every member recently advertised the release after that of the head.
    fn all_run_next(&self) -> bool {
        let next = self.release_of_head() + 1;
        let now = self.now.mono;
        let timeout = self.peer_timeout();
        let recent = |id: ReplicaId| {
            id == self.me || self.release.reports.get(id).is_some_and(|report| now.since(report.at) < timeout)
        };
        let members_run = self.members.ids().all(|id| self.runs_release(id, next) && recent(id));
        let others_run = self.mirrors_run(next) && !self.release.awaits_replicas;

        // Every binary that has mirrors, splits and forks runs release 3, so up to that release only the members count.
        members_run && (others_run || !Rules::of(next - 1).mirrors)
    }

    /// Proposes an upgrade if all members support it. Runs with each round of pings.
    pub(in crate::vsr) fn consider_upgrade(&mut self) {
        let next = self.release_of_head() + 1;
        if !self.is_primary() || self.advertised_release() < next {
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

    /// Drops a queued upgrade if a member was downgraded in the meantime.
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

    /// Whether an entry's release may follow that of `before`: the same, or the next with an upgrade
    /// request in the entry. Anything else comes from a faulty primary.
    pub(in crate::vsr) fn follows_release(before: &EntryHeader, header: &EntryHeader, body: &[u8]) -> bool {
        let upgrades = |(request, _): (RequestHeader, _)| request.kind.get() == RequestKind::Upgrade as u32;
        match step(before, header) {
            Some(0) => true,
            Some(_) => Requests::new(body).any(upgrades),
            None => false,
        }
    }

    /// Rejects an entry of our view that this binary cannot run. A view change may still drop it. If it
    /// commits, this replica must exit.
    pub(in crate::vsr) fn refuse_release(&mut self, header: &EntryHeader) {
        self.mark(Mark::ReleaseBeyond);
        let (op, release) = (header.op.get(), header.release.get());
        if self.release.beyond.is_none_or(|(known, _)| op < known) {
            self.release.beyond = Some((op, release));
        }
    }

    /// Exits at the end of this turn, because the log would need an entry that this binary cannot run.
    pub(in crate::vsr) fn require_release_of(&mut self, header: &EntryHeader) {
        self.release.needed = Some(header.release.get());
    }

    /// Stops the replica if its binary is too old. Returns whether it did.
    pub(in crate::vsr) fn stop_if_release_too_new(&mut self, effects: &mut Effects) -> bool {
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
