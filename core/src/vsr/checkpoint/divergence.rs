//! Divergence detection by comparing checkpoints. A replica that executed the log differently is found
//! while its peers are available, before it leads or supplies blocks for their repair (H39, I12).
//!
//! Invariant: a replica exits when a majority of voters agrees on a different state at the same op. Without
//! such a majority all continue, until another replica's report decides.
//!
//! Each replica announces a checkpoint once, when it becomes durable. A replica with a different one at the
//! same op answers with its own, so detection works whichever of them was down or lost a frame.

use crate::io::{Effect, Effects, Fatal};
use crate::machine::Machine;
use crate::shard::membership::{ByMember, Members};
use crate::types::ReplicaId;
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::replica::{Ignored, Replica, Status};
use crate::wire::flags::checkpoint::ANSWER;
use crate::wire::frame::{Command, Frame};

/// The state after an op.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct State {
    /// Zero if none was reported.
    op: u64,
    /// Half of the digest of the checkpoint's root, which covers all blocks.
    root: u128,
}

impl State {
    fn differs(self, other: Self) -> bool {
        self.op == other.op && self.root != other.root
    }
}

/// The latest checkpoint digests of this replica and its peers.
#[derive(Debug)]
pub(in crate::vsr) struct Comparison {
    /// Our two newest checkpoints, since peers may be one interval behind.
    ours: [State; 2],
    /// The last report of each member.
    theirs: ByMember<State>,
}

impl Comparison {
    pub(in crate::vsr) fn new(members: &Members) -> Self {
        Self { ours: <[State; 2]>::default(), theirs: ByMember::new(members.ids(), &State::default()) }
    }

    pub(in crate::vsr) fn reshape(&mut self, members: &Members) {
        self.theirs.reshape(members.ids());
    }

    /// Our state at the same op, if it differs.
    fn against(&self, theirs: State) -> Option<State> {
        self.ours.into_iter().find(|ours| ours.differs(theirs))
    }

    /// Number of voters that reported this state.
    fn agree(&self, members: &Members, state: State) -> usize {
        let reported = |id: &ReplicaId| self.theirs.get(*id) == Some(&state);
        members.voters().filter(reported).count()
    }
}

impl<M: Machine> Replica<M> {
    /// Announces the durable superblock's checkpoint, if it is new.
    pub(in crate::vsr) fn compare_settled(&mut self, effects: &mut Effects) {
        let superblock = self.superblock.durable();
        let checkpoint = &superblock.checkpoint;
        let newest = State { op: checkpoint.op(), root: checkpoint.root.digest.half() };
        let may_send =
            self.status != Status::Recovering && !self.awaits_rollback_check() && !superblock.transferring;
        if !may_send || newest == self.comparison.ours[0] || checkpoint.number == 0 {
            return;
        }
        self.comparison.ours = [newest, self.comparison.ours[0]];
        self.broadcast(&self.checkpoint_frame(newest, 0), effects);
        self.send_outside(&self.checkpoint_frame(newest, 0), effects);
        self.compare_with_sources(effects);
        // Peers may also differ from each other. Compare with their most common state.
        let different = self.comparison.theirs.values().filter(|theirs| newest.differs(**theirs));
        let agree = |theirs: &&State| self.comparison.agree(&self.members, **theirs);
        if let Some(theirs) = different.max_by_key(agree).copied() {
            self.note_difference(theirs, effects);
        }
    }

    fn checkpoint_frame(&self, state: State, flags: u16) -> Frame {
        let mut frame = self.frame(Command::Checkpoint);
        frame.header.op = state.op.into();
        frame.header.set_root_digest(state.root);
        frame.header.flags = flags.into();
        frame
    }

    /// A peer has made a checkpoint.
    pub(in crate::vsr) fn on_checkpoint(&mut self, from: ReplicaId, frame: &Frame, effects: &mut Effects) {
        let theirs = State { op: frame.header.op.get(), root: frame.header.root_digest() };
        self.comparison.theirs.set(from, theirs);
        let Some(ours) = self.comparison.against(theirs) else { return };
        if frame.header.flags.get() & ANSWER == 0 {
            self.send(from, self.checkpoint_frame(ours, ANSWER), effects);
        }
        self.note_difference(theirs, effects);
    }

    /// Handles a differing state at the same op, and exits if a majority has it.
    fn note_difference(&mut self, theirs: State, effects: &mut Effects) {
        self.mark(Mark::StateDiffers);
        self.ignore(Ignored::Mismatch);
        if 2 * self.comparison.agree(&self.members, theirs) > self.members.voters().count() {
            effects.push(Effect::Stop(Fatal::StateDiffers));
        }
    }
}
