//! Handling of full disks across the shard (H35).
//!
//! A replica whose disk is full reports that in its pings. Failed writes are retried with each ping, so the
//! report stays current. If fewer than a quorum of voters have space and requests make no progress, the
//! primary notifies the edges, which then reject new writes with an error.
//!
//! Invariant: the only effect is the rejection of writes that have not started. What an edge has already
//! sent stays in flight and commits once there is space. The log, views and reads are unaffected.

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

/// Ping intervals for which a disk-full error counts. The retry renews it if the disk is still full.
const COUNTS_FOR: u32 = 3;
/// Waiting requests count as stalled after this long without a commit.
const STALL_TIMEOUT: Duration = Duration::from_millis(250);

/// Which replicas' disks are full.
#[derive(Debug, Default)]
pub(in crate::vsr) struct Space {
    /// When our disk last reported that it is full.
    refused: Option<Instant>,
    /// Peers that recently reported a full disk, and when.
    full_peers: Vec<(ReplicaId, Instant)>,
}

impl<M: Machine> Replica<M> {
    pub(in crate::vsr) fn disk_is_full(&mut self) {
        self.fitness.space.refused = Some(self.now.mono);
    }

    /// Whether our disk recently reported that it is full.
    pub(in crate::vsr) fn is_own_disk_full(&self) -> bool {
        self.fitness.space.refused.is_some_and(|at| self.is_recent(at))
    }

    fn peer_disk_is_full(&self, peer: ReplicaId) -> bool {
        self.fitness.space.full_peers.iter().any(|(of, at)| *of == peer && self.is_recent(*at))
    }

    fn is_recent(&self, at: Instant) -> bool {
        self.now.mono.since(at) <= self.timeouts.ping * COUNTS_FOR
    }

    /// Records the disk-full flag of a ping or pong.
    pub(in crate::vsr) fn note_disk_full_flag(&mut self, from: ReplicaId, header: &FrameHeader) {
        let mut full_peers = core::mem::take(&mut self.fitness.space.full_peers);
        full_peers.retain(|(id, at)| *id != from && self.is_recent(*at));
        if header.flags.get() & DISK_FULL != 0 {
            full_peers.push((from, self.now.mono));
        }
        self.fitness.space.full_peers = full_peers;
    }

    /// The flags of a pong_client.
    pub(in crate::vsr) fn pong_client_flags(&mut self) -> u16 {
        let is_normal = if self.status == Status::Normal && !self.refuses_reads() { NORMAL } else { 0 };
        if self.lacks_quorum() {
            return is_normal | NO_QUORUM;
        }
        if !self.waits_for_space() {
            return is_normal;
        }
        self.mark(Mark::DisksFull);
        is_normal | SHARD_FULL
    }

    /// Primary: whether requests wait for disk space on a quorum. Only reachable voters count. If they are
    /// no quorum, space is not the cause.
    pub(in crate::vsr) fn waits_for_space(&self) -> bool {
        let is_stalled = |since| self.now.mono.since(since) >= STALL_TIMEOUT;
        if !self.is_primary() || !self.waits_since().is_some_and(is_stalled) {
            return false;
        }
        let is_reachable =
            |id: &ReplicaId| *id == self.me || self.is_reachable(*id, self.timeouts.ping * COUNTS_FOR);
        let has_space = |id: &ReplicaId| {
            !(if *id == self.me { self.is_own_disk_full() } else { self.peer_disk_is_full(*id) })
        };
        let (mut there, mut with_space) = (0, 0);
        for id in self.members.voters().filter(is_reachable) {
            there += 1;
            with_space += usize::from(has_space(&id));
        }
        let quorum = usize::from(self.members.quorums().replication);
        there >= quorum && with_space < quorum
    }

    /// Primary: whether another primary might find a quorum with disk space: one without us, or one with us
    /// and a reachable peer.
    pub(in crate::vsr) fn others_have_disk_space(&self) -> bool {
        let with_space = || self.members.voters().filter(|id| *id != self.me && !self.peer_disk_is_full(*id));
        let is_alive = with_space().any(|id| self.is_reachable(id, self.timeouts.ping * COUNTS_FOR));
        with_space().count() + usize::from(is_alive) >= usize::from(self.members.quorums().replication)
    }

    /// Since when an entry has waited for its commit, or a request for its entry.
    fn waits_since(&self) -> Option<Instant> {
        if self.journal.head > self.commit_max {
            return Some(self.progress.advanced_at());
        }
        let arrived = self.pipeline.queued().find_map(|pending| match pending {
            Pending::Request { arrived, .. } => Some(*arrived),
            _ => None,
        });
        arrived.map(|arrived| arrived.max(self.progress.advanced_at()))
    }
}
