//! Checkpoints are compared: who executed the log otherwise than the others is found out while these are there, and not when
//! it leads or one of its blocks is to repair theirs (H39, I12).
//!
//! The one law: **a replica ends when a majority of the voters has one other state at an op than it has.** Where there is no
//! such majority nobody knows who is right, and all go on: the next replica that tells decides it.
//!
//! Each tells the others of a checkpoint once, when its superblock names it. Who has another one of the same op answers with
//! its own, so that it does not matter which of them was away, or whose frame was lost.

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
    /// Zero: none was told.
    op: u64,
    /// Half of the digest of its checkpoint's root, which names all blocks.
    root: u128,
}

impl State {
    fn differs(self, other: Self) -> bool {
        self.op == other.op && self.root != other.root
    }
}

/// See the module.
#[derive(Debug)]
pub(in crate::vsr) struct Comparison {
    /// The newest and the one before: others may be an interval behind.
    ours: [State; 2],
    /// What each told last.
    theirs: ByMember<State>,
}

impl Comparison {
    pub(in crate::vsr) fn new(members: &Members) -> Self {
        Self { ours: <[State; 2]>::default(), theirs: ByMember::new(members.ids(), &State::default()) }
    }

    pub(in crate::vsr) fn reshape(&mut self, members: &Members) {
        self.theirs.reshape(members.ids());
    }

    /// Ours of the same op, if it is another one.
    fn against(&self, theirs: State) -> Option<State> {
        self.ours.into_iter().find(|ours| ours.differs(theirs))
    }

    /// Voters who told of the same state.
    fn agree(&self, members: &Members, state: State) -> usize {
        let told = |id: &ReplicaId| self.theirs.get(*id) == Some(&state);
        members.voters().filter(told).count()
    }
}

impl<M: Machine> Replica<M> {
    /// The superblock is durable: if it names another checkpoint, the others are told.
    pub(in crate::vsr) fn compare_settled(&mut self, effects: &mut Effects) {
        let superblock = self.superblock.durable();
        let checkpoint = &superblock.checkpoint;
        let newest = State { op: checkpoint.op(), root: checkpoint.root.digest.half() };
        let speaks = self.status != Status::Recovering && !self.recalls() && !superblock.transferring;
        if !speaks || newest == self.comparison.ours[0] || checkpoint.number == 0 {
            return;
        }
        self.comparison.ours = [newest, self.comparison.ours[0]];
        self.broadcast(&self.checkpoint_frame(newest, 0), effects);
        // They may differ among each other too: whichever of their states most have counts.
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

    /// Somebody has another state than ours at the same op: perhaps a majority has.
    fn note_difference(&mut self, theirs: State, effects: &mut Effects) {
        self.mark(Mark::StateDiffers);
        self.ignore(Ignored::Mismatch);
        if 2 * self.comparison.agree(&self.members, theirs) > self.members.voters().count() {
            effects.push(Effect::Stop(Fatal::StateDiffers));
        }
    }
}
