//! What a replica sends to mirrors: its position, committed entries, and blocks.
//!
//! Invariant: it uses only buffers and reads that the members can spare, so a slow mirror delays only itself.

use alloc::collections::VecDeque;
use core::time::Duration;

use super::{OUTSIDE, SILENT};
use crate::io::Effects;
use crate::machine::Machine;
use crate::store::grid::block::BlockRef;
use crate::store::layout::SECTOR;
use crate::types::{Instant, ReplicaId};
use crate::vsr::log::journal::SlotState;
use crate::vsr::replica::{Replica, Status};
use crate::wire::codec::Reader;
use crate::wire::flags::block::OFFER;
use crate::wire::flags::mirror::{CURRENT, HAS_STATE};
use crate::wire::flags::ping::WANTS_PURGE;
use crate::wire::frame::{Command, Frame, FrameHeader};

/// The most blocks that one mirror may wait for.
const BLOCKS_MAX: usize = 8192;

/// A mirror that has asked this replica for something.
#[derive(Debug, Default)]
pub(super) struct Follower {
    pub(super) id: ReplicaId,
    /// From its last probe: the time, the view of the handover that it is ready for, and the newest release that it runs.
    probed: Instant,
    ready_for: u64,
    release: u32,
    /// Its stream, when that was last renewed, and the next op.
    stream: u128,
    renewed: Instant,
    next: u64,
    /// Bytes since the stream's start.
    sent: u64,
    granted: u64,
    blocks: VecDeque<BlockRef>,
}

impl Follower {
    pub(super) fn is_ready_for(&self, view: u64, now: Instant) -> bool {
        self.ready_for == view && now.since(self.probed) < SILENT
    }
}

impl<M: Machine> Replica<M> {
    fn follower(&mut self, id: ReplicaId) -> &mut Follower {
        let all = &mut self.mirroring.followers;
        let at = all.iter().position(|it| it.id == id).unwrap_or(all.len());
        all.extend((at == all.len()).then(|| Follower { id, ..Follower::default() }));
        &mut all[at]
    }

    /// The op through which this replica's own log is certainly the committed one.
    pub(in crate::vsr) fn committed_through(&self) -> u64 {
        if self.is_mirror() { self.journal.head } else { self.executed_or_inherited() }
    }

    /// The last executed op, or a later one that this member has copied as a mirror. After a restart, a member executes
    /// nothing until its group has a primary. That may need the vote of a mirror which still lacks those entries.
    fn executed_or_inherited(&self) -> u64 {
        let executed = self.commit_min();
        let Some(handover) = self.mirroring.copies.handover else { return executed };

        let has_taken_over = self.members.number > handover.config && self.view >= handover.view;
        if self.status != Status::ViewChange || !has_taken_over {
            return executed;
        }

        let is_inherited =
            |op: &u64| self.journal.header(*op).is_some_and(|it| it.view.get() < handover.view);
        (executed + 1..=self.journal.head).take_while(is_inherited).last().unwrap_or(executed)
    }

    /// Whether every mirror has announced that it runs this release.
    pub(in crate::vsr) fn mirrors_run(&self, release: u32) -> bool {
        let runs =
            |id: &ReplicaId| self.mirroring.followers.iter().any(|it| it.id == *id && it.release >= release);
        self.mirroring.copies.mirrors.iter().all(runs)
    }

    /// Whether this member would know of a newer commit.
    fn is_current(&self) -> bool {
        let (heard, needed) = self.quorum_heard(self.peer_timeout());
        let hears_primary =
            self.is_primary() || self.is_reachable(self.primary_of(self.view), self.peer_timeout());
        self.status == Status::Normal
            && heard >= needed
            && hears_primary
            && !self.is_execution_stalled()
            && !self.is_sealed()
    }

    /// A probe, or the answer to one.
    pub(super) fn copy_position(&self, command: Command) -> Frame {
        let mut frame = self.frame(command);
        let (flags, head) = match &self.mirror {
            Some(mirror) => (self.mirror_flags(mirror), self.writes.durable_op()),
            None => (if self.is_current() { CURRENT } else { 0 }, self.executed_or_inherited()),
        };
        let (state, purge) = (
            if self.has_complete_state() { HAS_STATE } else { 0 },
            if self.asks_for_purge() { WANTS_PURGE } else { 0 },
        );
        // A log that starts at a checkpoint may have only the header of its first op.
        let lacks_first = self.journal.get(self.journal.low).is_none_or(|it| it.state() != SlotState::Clean);
        (frame.header.config, frame.header.op, frame.header.flags) =
            (OUTSIDE.into(), head.into(), (flags | state | purge).into());
        frame.header.set_checkpoint_op(self.superblock.durable().checkpoint.op());
        frame.header.set_lowest_linked_op(self.journal.low + u64::from(lacks_first));
        frame
    }

    pub(super) fn on_probe(&mut self, from: ReplicaId, probe: &Frame, effects: &mut Effects) {
        let (header, now, flags) = (&probe.header, self.now.mono, probe.header.flags.get());
        self.checkpointing.purging.is_asked |=
            flags & WANTS_PURGE != 0 && header.checkpoint_op() >= self.machine.forest().latest_purge().0;
        let is_near = flags & HAS_STATE != 0 && header.op.get() >= self.journal.low;
        let follower = self.follower(from);
        (follower.probed, follower.release) = (now, header.newest_release());
        follower.ready_for = if is_near { header.view.get() } else { 0 };

        let mut pong = self.copy_position(Command::Pong);
        let lag = self.mirror_progress().and_then(|it| it.lag).unwrap_or(Duration::ZERO);
        pong.header.view = (lag.as_millis() as u64).into();
        pong.header.set_probe(header.probe());
        if self.is_relative(from) {
            self.limit_position(from, &mut pong.header);
        }
        self.send(from, pong, effects);
    }

    /// Hides what a split's new shard may not have. It begins with a checkpoint, because its log has another root.
    fn limit_position(&self, to: ReplicaId, pong: &mut FrameHeader) {
        let last = self.shared_with(to);
        pong.op = pong.op.get().min(last).into();
        pong.set_lowest_linked_op(pong.lowest_linked_op().max(2));
        if self.machine.fence_of(self.mirroring.copies.other).is_some() {
            pong.commit = last.into();
            pong.flags &= !(CURRENT | if pong.checkpoint_op() > last { HAS_STATE } else { 0 });
        }
    }

    pub(super) fn on_credit(&mut self, from: ReplicaId, frame: &Frame) {
        let (header, now, (arrived, window)) = (&frame.header, self.now.mono, frame.header.credit());
        let follower = self.follower(from);
        // A mirror with a new file starts with low ids again.
        if header.follow_id() < follower.stream && now.since(follower.renewed) < SILENT {
            return;
        }
        if header.follow_id() != follower.stream || header.op.get() > follower.next {
            (follower.stream, follower.next, follower.sent) = (header.follow_id(), header.op.get(), arrived);
        }
        (follower.granted, follower.renewed) = (arrived.saturating_add(window), now);
    }

    pub(super) fn queue_blocks(&mut self, from: ReplicaId, frame: &Frame, effects: &mut Effects) {
        let (grid, mut names) = (self.config.layout.grid(), Reader::new(frame.body()));
        let blocks = &mut self.follower(from).blocks;
        if frame.header.flags.get() & OFFER != 0 {
            blocks.clear();
            return self.on_request_blocks(from, frame, effects);
        }
        while let Some(block) = BlockRef::decode(&mut names, &grid).ok().filter(|_| blocks.len() < BLOCKS_MAX)
        {
            blocks.extend((!blocks.contains(&block)).then_some(block));
        }
    }

    /// Runs at the end of each turn.
    pub(in crate::vsr) fn serve_mirrors(&mut self, effects: &mut Effects) {
        for at in 0..self.mirroring.followers.len() {
            self.serve_mirror(at, effects);
        }
    }

    #[inline(never)]
    fn serve_mirror(&mut self, at: usize, effects: &mut Effects) {
        let mut it = core::mem::take(&mut self.mirroring.followers[at]);
        while it.next <= self.committed_through().min(self.shared_with(it.id))
            && it.sent < it.granted
            && self.now.mono.since(it.renewed) < SILENT
            && let Some(size) = self.journal.header(it.next).map(|header| header.size.get() as usize)
            && self.pool.has_plenty(size, 1)
            && self.pool.has_plenty(size.next_multiple_of(SECTOR), 1)
            && self.can_spare_read(it.next)
            && self.serve_entry(it.id, it.next, effects)
        {
            (it.next, it.sent) = (it.next + 1, it.sent + size as u64);
        }
        while let Some(block) = it.blocks.front().copied().filter(|block| self.can_spare_block(block)) {
            it.blocks.pop_front();
            self.serve_block(block, it.id, effects);
        }
        self.mirroring.followers[at] = it;
    }
}
