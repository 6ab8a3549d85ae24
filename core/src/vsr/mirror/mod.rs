//! Mirrors: replicas outside the membership that copy a shard's committed log. See `docs/internals/vsr/mirrors.md`.
//!
//! Invariant: a mirror's log is a prefix of the committed log, and nothing that a mirror sends counts toward a quorum or
//! holds up a commit.
//!
//! | module | job |
//! |---|---|
//! | `sources` | where the other copies stand, and which one to ask |
//! | `pull`, `window`, `backlog` | the mirror's end of a stream of entries |
//! | `serve` | the other end, on a member or on another mirror |
//! | `handover` | the entry that makes the mirrors the members |
//! | `branch` | the mirrors that become a new shard |

mod backlog;
mod branch;
mod handover;
mod pull;
mod serve;
mod sources;
mod window;

use alloc::vec::Vec;
use core::time::Duration;

pub(crate) use self::branch::RELATIVE;
pub(crate) use self::handover::commit_in_handover;
pub(in crate::vsr) use self::pull::Mirror;
pub(crate) use self::pull::MirrorProgress;
use self::serve::Follower;
use crate::io::Effects;
use crate::machine::Machine;
use crate::shard::lineage::Handover;
use crate::store::superblock::ShardConfig;
use crate::types::{Address, ReplicaId, ShardId};
use crate::vsr::replica::{Ignored, Replica, Status, Timer};
use crate::wire::frame::{Command, Frame};

/// The config number of every frame between a mirror and another replica. No membership has it.
pub(in crate::vsr) const OUTSIDE: u32 = u32::MAX;
/// A mirror that is further behind refuses reads, because its rights may be out of date.
pub(crate) const LAG_MAX: Duration = Duration::from_secs(5);
/// How often a mirror asks the other copies for their positions.
pub(in crate::vsr) const PROBE_EVERY: Duration = Duration::from_millis(200);
/// A copy counts as unreachable after this long without a position.
const SILENT: Duration = Duration::from_secs(1);

/// What the directory says about a shard's copies. It is empty without a standby region or a split.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Copies {
    pub(crate) members: Vec<ReplicaId>,
    pub(crate) mirrors: Vec<ReplicaId>,
    /// The handover in progress, or else the one that has made this replica a member.
    pub(crate) handover: Option<Handover>,
    /// The first members of a shard that a split has created, if `handover` is for them.
    pub(crate) founders: Vec<ReplicaId>,
    /// During a split, the other shard, and its replicas in this region with the bit [`RELATIVE`].
    pub(crate) other: ShardId,
    pub(crate) relatives: Vec<ReplicaId>,
    /// The replica was recovered from a file from before a split, and still has rooms of the other shard.
    pub(crate) has_missed_split: bool,
}

impl Copies {
    fn all(&self) -> impl Iterator<Item = ReplicaId> {
        self.members.iter().chain(&self.mirrors).copied()
    }

    fn has(&self, id: ReplicaId) -> bool {
        self.all().any(|other| other == id) || self.relatives.contains(&id)
    }
}

/// What every replica keeps about mirrors.
#[derive(Debug, Default)]
pub(in crate::vsr) struct Mirroring {
    copies: Copies,
    followers: Vec<Follower>,
    /// The digest of the sizes in the frames of a split's other shard.
    other_sizes: u16,
}

impl<M: Machine> Replica<M> {
    /// Whether this replica is a mirror, and so no member of its shard.
    #[must_use]
    pub fn is_mirror(&self) -> bool {
        self.mirror.is_some()
    }

    pub(crate) fn set_copies(&mut self, copies: Copies) {
        if copies == self.mirroring.copies {
            return;
        }
        self.mirroring.followers.retain(|it| copies.has(it.id));
        if let Some(mirror) = &mut self.mirror {
            mirror.sources.keep(&copies, (self.config.shard, self.me));
            self.timers.set_if_earlier(Timer::Ping, self.now.mono);
        }
        self.mirroring.other_sizes = ShardConfig { shard: copies.other, ..self.config.clone() }.sizes();
        self.mirroring.copies = copies;
    }

    /// Whether frames to this replica are [outside](OUTSIDE) the membership.
    pub(in crate::vsr) fn is_outside(&self, id: ReplicaId) -> bool {
        let Copies { members, mirrors, .. } = &self.mirroring.copies;
        let others = if mirrors.contains(&self.me) { members } else { mirrors };
        self.is_mirror() || self.is_relative(id) || (others.contains(&id) && self.members.get(id).is_none())
    }

    /// Sends a frame to the copies that a broadcast does not reach.
    pub(in crate::vsr) fn send_outside(&self, frame: &Frame, effects: &mut Effects) {
        for id in self.mirroring.copies.all().filter(|id| *id != self.me && self.is_outside(*id)) {
            self.send(id, frame.clone(), effects);
        }
    }

    /// Handles a frame of which the sender or the receiver is a mirror.
    #[inline(never)]
    pub(in crate::vsr) fn on_outside_frame(
        &mut self,
        (shard, id): (ShardId, ReplicaId),
        frame: &Frame,
        effects: &mut Effects,
    ) {
        let header = &frame.header;
        if self.windows.is_repeat(Address::Replica { shard, replica: id }, header) {
            return self.ignore(Ignored::SaidAgain);
        }
        let sizes = if shard == self.config.shard { self.sizes } else { self.mirroring.other_sizes };
        let Some(from) =
            self.copy_at(shard, id).filter(|_| !self.is_foreign(header) && header.sizes.get() == sizes)
        else {
            return self.ignore(Ignored::Stranger);
        };
        if self.status == Status::Recovering {
            return self.ignore(Ignored::NotNow);
        }
        // The members already address a mirror that is late for its handover as one of them.
        match (header.command(), header.config.get() == OUTSIDE, self.is_mirror()) {
            (Command::Ping, true, _) => self.on_probe(from, frame, effects),
            (Command::Follow, true, _) => self.on_credit(from, frame),
            (Command::RequestBlocks, true, _) => self.queue_blocks(from, frame, effects),
            (Command::RequestPrepare, true, _) if header.entry_digest() != 0 => {
                self.on_request_prepare(from, frame, effects);
            }
            (Command::Pong, true, true) => self.on_source_position(from, header, effects),
            (Command::Prepare, _, true) => self.on_mirrored_entry(frame, effects),
            (Command::Block, _, true) => self.on_block(from, frame, effects),
            (Command::Checkpoint, _, true) => self.on_source_checkpoint(from, header, effects),
            (Command::Signal, ..) if self.counts(self.peer(from), frame) => {
                self.on_signal(None, frame, effects);
            }
            _ => self.ignore(Ignored::NotNow),
        }
    }
}
