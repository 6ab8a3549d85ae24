//! The birth of a shard: before any of its first voters takes part, all of them have been there once.
//!
//! The one law: **a disk that is new counts for nothing until every other voter has said, since it was formatted, that it
//! has no history either** (H23). The superblock keeps how far a replica has come:
//!
//! | stage | reached when | meanwhile |
//! |---|---|---|
//! | `Formatted` | by `format` or `restore` | asks all other voters where they stand |
//! | `Ready` | all others answered that they are `Formatted` or `Ready` | asks again |
//! | `Born` | all others answered that they are `Ready`; or anybody takes part already | goes on as ever |
//!
//! So whoever takes part knows that every voter was `Ready` on its disk, and a disk that is only `Formatted` and hears
//! of somebody who takes part has taken the place of another one: it ends, with a number. Why that is enough:
//! `docs/protocol.md`, "Birth".
//!
//! Words are the flags of pings and pongs; every other frame of a replica says that it takes part. That counts whenever it
//! is said, for it stays true. That somebody does not take part yet counts only as the answer to a question of this
//! process: what was said to a disk before ours is of no worth.

use alloc::vec::Vec;

use rand_chacha::rand_core::Rng;

use crate::io::{Effect, Effects, Fatal};
use crate::machine::Machine;
use crate::shard::membership::ByMember;
use crate::store::superblock::Birth;
use crate::types::ReplicaId;
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::replica::{Ignored, Replica};
use crate::wire::flags::ping::{STAGE_BITS, STAGE_SHIFT};
use crate::wire::frame::{Command, Frame, FrameHeader};

/// What a replica that does not take part yet heard of the others.
#[derive(Debug)]
pub(in crate::vsr) struct RollCall {
    /// Drawn by this process: what answers it was said since.
    question: u128,
    /// How far each was as it answered.
    heard: ByMember<Option<Birth>>,
    /// With which of its questions, and at which stage, each made us ask it once more.
    asked_by: ByMember<Option<(u128, Birth)>>,
}

impl RollCall {
    /// Whether all others answered this process that they do not take part yet either. Then nobody had a history, and we had none:
    /// whoever is born because somebody takes part may have been born before, and its disk be older than that.
    pub(in crate::vsr) fn found_nobody_born(&self) -> bool {
        self.heard.values().all(|heard| is_enough(*heard, true))
    }
}

impl<M: Machine> Replica<M> {
    /// Whether this replica does not take part yet, and asks the others where they stand.
    pub(in crate::vsr) fn calls_roll(&self) -> bool {
        self.roll_call().is_some()
    }

    fn roll_call(&self) -> Option<&RollCall> {
        self.recovery.as_ref()?.roll_call.as_ref()
    }

    /// What the superblock says of our birth is durable: tells the others, asks them, and goes on if all have answered.
    pub(in crate::vsr) fn call_roll(&mut self, effects: &mut Effects) {
        if let Some(recovery) = self.recovery.as_mut().filter(|recovery| recovery.roll_call.is_none()) {
            let question = u128::from(self.random.next_u64()) << 64 | u128::from(self.random.next_u64());
            let others = || self.members.voters().filter(|id| *id != self.me);
            let (heard, asked_by) = (ByMember::new(others(), &None), ByMember::new(others(), &None));
            recovery.roll_call = Some(RollCall { question, heard, asked_by });
        }
        self.call_roll_again(effects);
    }

    /// Asks all others where they stand: after a while once more, for they may not have been there.
    pub(in crate::vsr) fn call_roll_again(&mut self, effects: &mut Effects) {
        if let Some(roll) = self.roll_call() {
            let ping = self.stage_frame(Command::Ping, roll.question);
            self.broadcast(&ping, effects);
        }
    }

    fn stage_frame(&self, command: Command, nonce: u128) -> Frame {
        let mut frame = self.frame(command);
        frame.header.flags = (u16::from(self.superblock.durable().birth as u8) << STAGE_SHIFT).into();
        frame.header.set_probe(nonce);
        frame.header.set_bootstrap_digest(self.superblock.durable().beginning());
        frame
    }

    /// A frame of a member. Returns whether one of the two does not take part yet: then it means nothing else.
    pub(in crate::vsr) fn is_about_birth(
        &mut self,
        from: ReplicaId,
        frame: &Frame,
        effects: &mut Effects,
    ) -> bool {
        let Some(said) = stage_of(&frame.header) else {
            self.ignore(Ignored::Malformed);
            return true;
        };
        match (self.calls_roll(), said) {
            (false, Birth::Born) => return false,
            // Others than voters need nobody's word to take part: theirs says nothing.
            (true, Birth::Born) if self.members.is_voter(from) => self.hear_of_history(effects),
            (true, Birth::Born) => self.ignore(Ignored::NotNow),
            (false, _) if frame.header.command() == Command::Ping => {
                self.send_pong(from, frame.header.probe(), effects);
            }
            (false, _) => self.ignore(Ignored::NotNow),
            (true, _) => self.on_roll_call(from, said, frame, effects),
        }
        true
    }

    /// Another one that does not take part yet asks, or answers.
    fn on_roll_call(&mut self, from: ReplicaId, said: Birth, frame: &Frame, effects: &mut Effects) {
        let nonce = frame.header.probe();
        let own = self.superblock.durable();
        let is_ready = own.birth == Birth::Ready;
        // With other quorums two halves of the shard could go on, each for itself; of two logs one would win.
        if frame.header.bootstrap_digest() != own.beginning() {
            return effects.push(Effect::Stop(Fatal::BegunOtherwise));
        }
        let Some(roll) = self.recovery.as_mut().and_then(|recovery| recovery.roll_call.as_mut()) else {
            return;
        };
        if frame.header.command() == Command::Pong {
            if nonce != roll.question {
                return self.ignore(Ignored::Duplicate);
            }
            // Nobody goes back; but answers may overtake each other.
            if roll.heard.get(from) != Some(&Some(Birth::Ready)) {
                roll.heard.set(from, Some(said));
            }
            return self.grow_up();
        }
        // It is there, or further than we know: its answer is what we wait for. Once for each of its news.
        let missing = !roll.heard.get(from).is_some_and(|heard| is_enough(*heard, is_ready));
        let again = missing && is_enough(Some(said), is_ready);
        let news = roll.asked_by.get(from) != Some(&Some((nonce, said)));
        roll.asked_by.set(from, Some((nonce, said)));
        let question = roll.question;
        let pong = self.stage_frame(Command::Pong, nonce);
        self.send(from, pong, effects);
        if again && news {
            let ping = self.stage_frame(Command::Ping, question);
            self.send(from, ping, effects);
        }
    }

    /// The next stage, if all others have come far enough. It counts once it is durable.
    fn grow_up(&mut self) {
        if !self.superblock.is_settled() || !self.waits_to_begin_for().is_empty() {
            return;
        }
        let next = match self.superblock.durable().birth {
            Birth::Formatted => Birth::Ready,
            Birth::Ready | Birth::Born => {
                self.mark(Mark::BornWithAll);
                Birth::Born
            }
        };
        self.superblock.change(|superblock| superblock.birth = next);
    }

    /// Somebody takes part already. Then all voters were ready; and whose disk is not took the place of one that was.
    pub(in crate::vsr) fn hear_of_history(&mut self, effects: &mut Effects) {
        if self.superblock.durable().birth == Birth::Formatted {
            return self.refuse_birth(effects);
        }
        if self.superblock.wanted().birth != Birth::Born {
            self.mark(Mark::BornLate);
            self.superblock.change(|superblock| superblock.birth = Birth::Born);
        }
    }

    /// This disk lacks what another one under our id may have acknowledged.
    pub(in crate::vsr) fn refuse_birth(&mut self, effects: &mut Effects) {
        self.mark(Mark::BirthRefused);
        effects.push(Effect::Stop(Fatal::FormattedAnew));
    }

    /// The voters of whom this replica has to hear before it takes part in its new shard; none if it does, or is about to.
    #[must_use]
    pub fn waits_to_begin_for(&self) -> Vec<ReplicaId> {
        let Some(roll) = self.roll_call() else { return Vec::new() };
        let is_ready = self.superblock.durable().birth == Birth::Ready;
        let missing = |id: &ReplicaId| roll.heard.get(*id).is_some_and(|heard| !is_enough(*heard, is_ready));
        self.members.voters().filter(missing).collect()
    }
}

/// Whether who said this is as far as it must be for us to go on.
fn is_enough(heard: Option<Birth>, we_are_ready: bool) -> bool {
    if we_are_ready { heard == Some(Birth::Ready) } else { heard.is_some() }
}

/// How far the sender of a frame is. None: no stage that there is.
fn stage_of(header: &FrameHeader) -> Option<Birth> {
    match header.command() {
        Command::Ping | Command::Pong => {
            // Other bits say other things, and later builds may say more.
            Birth::from_code(u8::try_from(header.flags.get() >> STAGE_SHIFT & STAGE_BITS).ok()?)
        }
        _ => Some(Birth::Born),
    }
}
