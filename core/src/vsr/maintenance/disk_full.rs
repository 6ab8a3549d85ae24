//! Disks without room, for the shard (H35).
//!
//! A replica whose disk refuses writes for want of room says so with its pings, as long as it does: what was refused is
//! tried again with each, so that is known anew each time. Where fewer voters have room than a quorum needs, and what
//! waits gets no further, the primary tells the edges, and they refuse by number what would have to wait too.
//!
//! The one law: **nothing follows from it but refusals of what has not begun.** What an edge has sent stays under way and
//! is committed as soon as there is room; the log, views and reads know nothing of it.

use alloc::vec::Vec;
use core::time::Duration;

use crate::machine::Machine;
use crate::types::{Instant, ReplicaId};
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::log::pipeline::Pending;
use crate::vsr::replica::{Replica, Status};
use crate::wire::flags::ping::DISK_FULL;
use crate::wire::flags::pong_client::{NO_QUORUM, NORMAL, SHARD_FULL};
use crate::wire::frame::FrameHeader;

/// Pings that a refusal counts for: the next one brings another, if nothing has changed.
const COUNTS_FOR: u32 = 3;
/// Nothing was committed for so long: what waits gets no further.
const STANDS_STILL: Duration = Duration::from_millis(250);

/// Whose disks have no room.
#[derive(Debug, Default)]
pub(in crate::vsr) struct Space {
    /// When our own refused a write for it.
    refused: Option<Instant>,
    /// Peers that lately said so of theirs, and when.
    said: Vec<(ReplicaId, Instant)>,
}

impl<M: Machine> Replica<M> {
    pub(in crate::vsr) fn disk_is_full(&mut self) {
        self.fitness.space.refused = Some(self.now.mono);
    }

    /// Whether our disk has refused writes for want of room, a moment ago.
    pub(in crate::vsr) fn has_no_room(&self) -> bool {
        self.fitness.space.refused.is_some_and(|at| self.is_recent(at))
    }

    fn said_no_room(&self, peer: ReplicaId) -> bool {
        self.fitness.space.said.iter().any(|(of, at)| *of == peer && self.is_recent(*at))
    }

    fn is_recent(&self, at: Instant) -> bool {
        self.now.mono.since(at) <= self.timeouts.ping * COUNTS_FOR
    }

    /// A ping or a pong says how the disk of its sender is.
    pub(in crate::vsr) fn note_room(&mut self, from: ReplicaId, header: &FrameHeader) {
        let mut said = core::mem::take(&mut self.fitness.space.said);
        said.retain(|(id, at)| *id != from && self.is_recent(*at));
        if header.flags.get() & DISK_FULL != 0 {
            said.push((from, self.now.mono));
        }
        self.fitness.space.said = said;
    }

    /// The flags of a pong_client.
    pub(in crate::vsr) fn said_to_edges(&mut self) -> u16 {
        let is_normal = if self.status == Status::Normal && !self.state_lost { NORMAL } else { 0 };
        if self.lacks_quorum() {
            return is_normal | NO_QUORUM;
        }
        if !self.waits_for_space() {
            return is_normal;
        }
        self.mark(Mark::DisksFull);
        is_normal | SHARD_FULL
    }

    /// Primary: whether requests wait for room on the disks of a quorum. Who is away has none to give; and where too few
    /// are there, it is not for want of room that they wait.
    pub(in crate::vsr) fn waits_for_space(&self) -> bool {
        let stands_still = |since| self.now.mono.since(since) >= STANDS_STILL;
        if !self.is_primary() || !self.waits_since().is_some_and(stands_still) {
            return false;
        }
        let is_there = |id: &ReplicaId| *id == self.me || self.hears(*id, self.timeouts.ping * COUNTS_FOR);
        let has_room =
            |id: &ReplicaId| !(if *id == self.me { self.has_no_room() } else { self.said_no_room(*id) });
        let (mut there, mut with_room) = (0, 0);
        for id in self.members.voters().filter(is_there) {
            there += 1;
            with_room += usize::from(has_room(&id));
        }
        let quorum = usize::from(self.members.quorums().replication);
        there >= quorum && with_room < quorum
    }

    /// Primary: whether another one might find a quorum that has room: one without us, or with us and somebody whom we hear.
    pub(in crate::vsr) fn others_have_room(&self) -> bool {
        let with_room = || self.members.voters().filter(|id| *id != self.me && !self.said_no_room(*id));
        let is_heard = with_room().any(|id| self.hears(id, self.timeouts.ping * COUNTS_FOR));
        with_room().count() + usize::from(is_heard) >= usize::from(self.members.quorums().replication)
    }

    /// Since when nothing gets on: an entry waits to be committed, or a request for an entry.
    fn waits_since(&self) -> Option<Instant> {
        if self.journal.head > self.commit_max {
            return Some(self.progress.advanced_at());
        }
        let came = self.pipeline.queued().find_map(|pending| match pending {
            Pending::Request { came, .. } => Some(*came),
            _ => None,
        });
        came.map(|came| came.max(self.progress.advanced_at()))
    }
}
