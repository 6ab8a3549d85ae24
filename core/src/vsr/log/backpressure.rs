//! Room in the log, for the shard: how far entries may run ahead of the work of checkpoints.
//!
//! The wall is [`Journal::has_room`](super::journal::Journal::has_room): nothing overwrites what no checkpoint has. A
//! shard that runs into it stands still until a quorum has ended its checkpoint, and where disks are slow together that
//! takes as long as all that was left of the work. (Measured: 2 to 6 s, once in a while, at full load on one disk.) So
//! entries are held back before that, each a little: **while a replica works at a checkpoint, its room grows with the work**.
//!
//! ```text
//!        C(k)              C(k+1)                           C(k+2)
//!  ───────┼───────────────────┼───────────────────────────────┼──▶ op
//!  work k │◀ a quarter ▶◀ as much of the interval as of the work ▶│ the wall, until the checkpoint is named
//! ```
//!
//! A primary makes no entry beyond its own room, nor beyond what a quorum has room for; backups say theirs with each
//! acknowledgement. It is a hint: it holds entries back, and nothing else follows from it. Work that stands still (a
//! full disk, a block that nobody has) is no reason to wait: then there is room up to the wall, and whoever stands before
//! that is dealt with as ever (repair, transfer). A primary that stands there alone gives up the lead; where a quorum does,
//! requests wait until one of them has room.

use super::progress::Acked;
use crate::machine::Machine;
use crate::vsr::checkpoint::pacer::STILL;
use crate::vsr::replica::Replica;

impl<M: Machine> Replica<M> {
    /// Up to which op this replica would have the log go on now.
    pub(in crate::vsr) fn room(&self) -> u64 {
        let (wall, work) = (self.journal.wall(), self.work_under_way());
        if work.is_some_and(|work| work.stands_still(self.now.mono)) {
            return wall;
        }
        let done = |whole| work.map_or(whole, |work| work.done(whole));
        wall.min(self.op_expected_at(|whole| whole.div_ceil(4) + done(whole)))
    }

    /// Primary: up to which op a quorum, and it itself, would have the log go on. Who has not said anything of late has room
    /// up to its wall: what it said may have got lost. (Found by the simulator: seed 45.) Beyond the walls of a quorum
    /// nothing can be committed, by no primary: what can't be is not begun, and nobody gives up the lead for it (H35).
    pub(in crate::vsr) fn room_of_shard(&self) -> u64 {
        let own = self.room();
        let mut rooms = [0; 7];
        let counted = self.members.voters().filter(|id| self.reconfiguration.counts(*id));
        let said = counted.map(|id| match self.progress.of(id) {
            _ if id == self.me => own,
            Some(said) if said.room > 0 && self.now.mono.since(said.room_at) <= STILL => said.room,
            Some(said) => said.checkpoint.map_or(u64::MAX, |checkpoint| self.journal.wall_after(checkpoint)),
            None => u64::MAX,
        });
        rooms.iter_mut().zip(said).for_each(|(into, room)| *into = room);
        rooms.sort_unstable_by(|a, b| b.cmp(a));
        own.min(rooms[usize::from(self.members.quorums().replication) - 1])
    }

    /// Primary: requests wait before our own wall, while a quorum of the others has room. Our checkpoint does not get on: the disk
    /// takes no more blocks, maybe, though the log, which has its place, can still be written.
    pub(in crate::vsr) fn stands_before_wall(&self) -> bool {
        let next = self.journal.head + 1;
        let has_room = |acked: &Acked| {
            acked.checkpoint.is_some_and(|checkpoint| next <= self.journal.wall_after(checkpoint))
        };
        self.pipeline.has_queued() && !self.journal.has_room(next) && self.others_do(has_room)
    }

    /// Entries that may be in flight: all of the pipeline, unless a backup that follows is about to fall behind what
    /// the log holds. Rather than losing it to a state transfer, commits wait a little for it. One that does not
    /// follow (dead, hung, its disk full) slows nobody down.
    pub(in crate::vsr) fn pipeline_allowed(&self) -> u64 {
        let (now, slots) = (self.now.mono, self.journal.slots());
        let follows = |acked: &&Acked| acked.op > 0 && now.since(acked.at) < self.resend_after() * 2;
        let followers = self.progress.all().iter().filter(|(id, _)| *id != self.me).map(|(_, acked)| acked);
        let lag = followers.filter(follows).map(|acked| self.journal.head.saturating_sub(acked.op)).max();
        match lag.unwrap_or(0) {
            lag if lag > slots * 3 / 4 => 0,
            lag if lag > slots / 2 => 1,
            _ => u64::from(self.config.pipeline),
        }
    }

    /// Backup: whether the primary may be waiting for room that there is now.
    pub(in crate::vsr) fn has_more_room(&self) -> bool {
        let may_wait = self.acks.op_limit() < self.journal.head + u64::from(self.config.pipeline);
        may_wait && self.room() > self.acks.op_limit()
    }
}
