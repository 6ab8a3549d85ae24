//! Bootstrap: a new shard starts only after all of its initial voters have been up.
//!
//! Invariant: a freshly formatted replica does not participate until every other voter has confirmed, after
//! the formatting, that it has no history either (H23). The superblock records the stage:
//!
//! | stage | reached | in this stage the replica |
//! |---|---|---|
//! | `Formatted` | by `format` or `restore` | polls all other voters |
//! | `Ready` | when all others report `Formatted` or `Ready` | polls again |
//! | `Born` | when all others report `Ready`, or any voter already participates | operates normally |
//!
//! A participating replica thus knows that every voter was durably `Ready`. If a `Formatted` replica sees
//! one, its disk has replaced an earlier disk, and it exits with an error. See
//! `docs/internals/vsr/startup.md`.
//!
//! The stage travels in the flags of pings and pongs; any other frame implies `Born`. `Born` is permanent,
//! so it always counts. An earlier stage counts only in an answer to this process's nonce, because an
//! answer sent to a previous disk proves nothing.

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

/// The answers that a bootstrapping replica has collected.
#[derive(Debug)]
pub(in crate::vsr) struct BootstrapPoll {
    /// A nonce chosen by this process, which proves that an answer is fresh.
    nonce: u128,
    /// The stage that each voter reported.
    stages: ByMember<Option<Birth>>,
    /// The nonce and stage of each voter's last ping, so that each triggers at most one ping in return.
    asked_by: ByMember<Option<(u128, Birth)>>,
}

impl BootstrapPoll {
    /// Whether all other voters reported `Ready` to this process, so that no replica has a history. A
    /// replica that finished bootstrap because a peer participates may instead be running on a rolled-back
    /// disk.
    pub(in crate::vsr) fn all_peers_were_ready(&self) -> bool {
        self.stages.values().all(|stage| is_enough(*stage, true))
    }
}

impl<M: Machine> Replica<M> {
    /// Whether this replica is still bootstrapping.
    pub(in crate::vsr) fn is_bootstrapping(&self) -> bool {
        self.bootstrap_poll().is_some()
    }

    fn bootstrap_poll(&self) -> Option<&BootstrapPoll> {
        self.recovery.as_ref()?.bootstrap_poll.as_ref()
    }

    /// Announces our stage, which is now durable, and polls the other voters.
    pub(in crate::vsr) fn poll_bootstrap(&mut self, effects: &mut Effects) {
        if let Some(recovery) = self.recovery.as_mut().filter(|recovery| recovery.bootstrap_poll.is_none()) {
            let nonce = u128::from(self.random.next_u64()) << 64 | u128::from(self.random.next_u64());
            let others = || self.members.voters().filter(|id| *id != self.me);
            let (stages, asked_by) = (ByMember::new(others(), &None), ByMember::new(others(), &None));
            recovery.bootstrap_poll = Some(BootstrapPoll { nonce, stages, asked_by });
        }
        self.poll_bootstrap_again(effects);
    }

    /// Polls all peers. This repeats periodically, because some may not be up yet.
    pub(in crate::vsr) fn poll_bootstrap_again(&mut self, effects: &mut Effects) {
        if let Some(roll) = self.bootstrap_poll() {
            let ping = self.stage_frame(Command::Ping, roll.nonce);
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

    /// Handles a member's frame if either side is bootstrapping. Returns true if the frame was consumed.
    pub(in crate::vsr) fn handle_bootstrap_frame(
        &mut self,
        from: ReplicaId,
        frame: &Frame,
        effects: &mut Effects,
    ) -> bool {
        let Some(reported) = stage_of(&frame.header) else {
            self.ignore(Ignored::Malformed);
            return true;
        };
        match (self.is_bootstrapping(), reported) {
            (false, Birth::Born) => return false,
            // A non-voter participates without bootstrap, so its stage proves nothing.
            (true, Birth::Born) if self.members.is_voter(from) => self.on_peer_bootstrapped(effects),
            (true, Birth::Born) => self.ignore(Ignored::NotNow),
            (false, _) if frame.header.command() == Command::Ping => {
                self.send_pong(from, frame.header.probe(), effects);
            }
            (false, _) => self.ignore(Ignored::NotNow),
            (true, _) => self.on_bootstrap_poll(from, reported, frame, effects),
        }
        true
    }

    /// Handles a ping or pong from another bootstrapping replica.
    fn on_bootstrap_poll(&mut self, from: ReplicaId, reported: Birth, frame: &Frame, effects: &mut Effects) {
        let nonce = frame.header.probe();
        let own = self.superblock.durable();
        let is_ready = own.birth == Birth::Ready;
        // Different quorums would allow split brain, and of two different initial logs one would be lost.
        if frame.header.bootstrap_digest() != own.beginning() {
            return effects.push(Effect::Stop(Fatal::BegunOtherwise));
        }
        let Some(roll) = self.recovery.as_mut().and_then(|recovery| recovery.bootstrap_poll.as_mut()) else {
            return;
        };
        if frame.header.command() == Command::Pong {
            if nonce != roll.nonce {
                return self.ignore(Ignored::Duplicate);
            }
            // Stages never go back, but answers may be reordered.
            if roll.stages.get(from) != Some(&Some(Birth::Ready)) {
                roll.stages.set(from, Some(reported));
            }
            return self.advance_bootstrap();
        }
        // The peer has come up or advanced, and we need its answer. Ask once per such change.
        let missing = !roll.stages.get(from).is_some_and(|stage| is_enough(*stage, is_ready));
        let again = missing && is_enough(Some(reported), is_ready);
        let is_new = roll.asked_by.get(from) != Some(&Some((nonce, reported)));
        roll.asked_by.set(from, Some((nonce, reported)));
        let poll_nonce = roll.nonce;
        let pong = self.stage_frame(Command::Pong, nonce);
        self.send(from, pong, effects);
        if again && is_new {
            let ping = self.stage_frame(Command::Ping, poll_nonce);
            self.send(from, ping, effects);
        }
    }

    /// Advances to the next stage if all other voters are far enough. The stage counts once it is durable.
    fn advance_bootstrap(&mut self) {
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

    /// A peer already participates, so all voters were `Ready`. A disk that is not has replaced one that
    /// was.
    pub(in crate::vsr) fn on_peer_bootstrapped(&mut self, effects: &mut Effects) {
        if self.superblock.durable().birth == Birth::Formatted {
            return self.stop_as_reformatted(effects);
        }
        if self.superblock.wanted().birth != Birth::Born {
            self.mark(Mark::BornLate);
            self.superblock.change(|superblock| superblock.birth = Birth::Born);
        }
    }

    /// Exits, because this disk lacks what an earlier disk with our id may have acknowledged.
    pub(in crate::vsr) fn stop_as_reformatted(&mut self, effects: &mut Effects) {
        self.mark(Mark::BirthRefused);
        effects.push(Effect::Stop(Fatal::FormattedAnew));
    }

    /// The voters whose answers this replica needs to finish bootstrap. Empty if it needs none.
    #[must_use]
    pub fn waits_to_begin_for(&self) -> Vec<ReplicaId> {
        let Some(roll) = self.bootstrap_poll() else { return Vec::new() };
        let is_ready = self.superblock.durable().birth == Birth::Ready;
        let missing = |id: &ReplicaId| roll.stages.get(*id).is_some_and(|stage| !is_enough(*stage, is_ready));
        self.members.voters().filter(missing).collect()
    }
}

/// Whether a peer's reported stage lets us advance.
fn is_enough(stage: Option<Birth>, we_are_ready: bool) -> bool {
    if we_are_ready { stage == Some(Birth::Ready) } else { stage.is_some() }
}

/// The bootstrap stage of a frame's sender, or `None` if the code is invalid.
fn stage_of(header: &FrameHeader) -> Option<Birth> {
    match header.command() {
        Command::Ping | Command::Pong => {
            // Ignore the other bits: they have other meanings, and later builds may add more.
            Birth::from_code(u8::try_from(header.flags.get() >> STAGE_SHIFT & STAGE_BITS).ok()?)
        }
        _ => Some(Birth::Born),
    }
}
