//! Faults at rare branches of replication: when a replica takes one, it fails, or the peers it relies on do.
//!
//! Random crashes hit a branch that one run in 100 takes in only one run in 10,000. Here the branch triggers
//! the fault, so a new view or a restart depends on the replica's decision before anything repairs it.
//! Alternatively the run is healed at that moment, which exposes a replica that waits forever unless
//! something else changes.

use std::time::Duration;

use tigerchat_core::types::Instant;
use tigerchat_core::vsr::diagnostics::marks::{Mark, Marks};

use crate::nemesis::Trouble;
use crate::world::network::Place;
use crate::world::random::{Ppm, Random};
use crate::world::{Event, World};

/// Branches that under 10% of runs take, and that decide what a replica reports or waits for.
const RARE: [Mark; 45] = [
    Mark::RecoverLostWrite,
    Mark::RecoverDirty,
    Mark::RecoverFaulty,
    Mark::RecoverStateLost,
    Mark::RecoverWitnessPastHead,
    Mark::HeadToldByOther,
    Mark::HeadAsksBeyond,
    Mark::EnterByCheckpoint,
    Mark::FaultySaid,
    Mark::ChoseHigherLogView,
    Mark::Truncated,
    Mark::ChoiceWaits,
    Mark::CantLead,
    Mark::StartWithoutRoom,
    Mark::StartAsItWas,
    Mark::PrepareOfAnotherLog,
    Mark::WriteOvertaken,
    Mark::EntryRotten,
    Mark::HeadersAsked,
    Mark::AskedBeyond,
    Mark::PrimaryBehind,
    Mark::TransferGivenUp,
    Mark::TransferLost,
    Mark::TransferGone,
    Mark::TransferOlder,
    Mark::TransferForLog,
    Mark::TransferBusy,
    Mark::TransferInViewChange,
    Mark::BlockRotten,
    Mark::SuperblockRotten,
    Mark::CheckpointStuck,
    Mark::CheckpointAwaited,
    Mark::AbdicateNoProgress,
    Mark::AbdicateSlowDisk,
    Mark::AbdicationPassed,
    Mark::HandOverOther,
    Mark::HandOverTimedOut,
    Mark::ChangeTooEarly,
    Mark::MembersLearned,
    Mark::MembersElsewhere,
    Mark::MembersStay,
    Mark::MembersLeave,
    Mark::MembersWait,
    Mark::SuccessorPromoted,
    Mark::ReleaseBeyond,
];

/// The targets of the fault, relative to the replica that took the branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whom {
    Itself,
    Primary,
    /// All other replicas, so that only this replica's decision remains.
    Others,
    Everybody,
}

/// The fault that is injected at a branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum How {
    Crash,
    PowerCut,
    Isolation,
}

/// The share of runs with such faults, among those with crashes.
const RUNS: Ppm = 500_000;
/// The share of rare branches that trigger a fault in such a run.
const FAULT_CHANCE: Ppm = 600_000;
/// The most faults per run. A shard that is always down tests nothing.
const MOST: u64 = 5;

/// The share of these faults that heal the run, once a third of the fault phase is over.
const LAST: Ppm = 250_000;

/// The number of faults that this run may inject at rare branches.
pub(crate) fn sample(chance: Ppm, seed: u64) -> u64 {
    let random = &mut Random::new(seed, "branches", 0);
    let drawn = random.chance(RUNS) && random.chance(chance);
    if drawn { random.within(1..=MOST) } else { 0 }
}

impl World<'_> {
    /// Takes the branches that a replica has reached since the last check, and may schedule a fault.
    pub(crate) fn target_branches(&mut self, place: Place, reached: Marks) {
        if self.drawn.branches == 0 || self.healed || reached == Marks::default() || self.is_in_model_phase()
        {
            return;
        }
        if !RARE.iter().any(|mark| reached.has(*mark)) || !self.random.chance(FAULT_CHANCE) {
            return;
        }
        self.drawn.branches -= 1;
        let whom = *self.random.pick(&[Whom::Itself, Whom::Primary, Whom::Others, Whom::Everybody]);
        let how = *self.random.pick(&[How::Crash, How::PowerCut, How::Isolation]);
        // Either at once, or while the effects of the decision are in flight.
        let after = if self.random.chance(300_000) { 0 } else { self.random.within(50..=15_000) };
        let at = self.now.after(Duration::from_micros(after));
        self.schedule(at, Event::Trouble(Trouble::Branch(place, whom, how)));
    }

    pub(crate) fn inject_at_branch(&mut self, place: Place, whom: Whom, how: How) {
        let may_end = self.now > Instant(0).after(self.drawn.faulty_for / 3) && !self.needs_more_wraps();
        // The operator of a cluster with a directory has tasks until the planned end.
        let last = may_end && !self.has_agents() && self.random.chance(LAST);
        // A run that is healed here usually gets no fault, so the decision has to play out alone.
        if !last || self.random.chance(400_000) {
            self.crash_targets(place, whom, how);
        }
        if last {
            self.heal();
        }
    }

    fn crash_targets(&mut self, place: Place, whom: Whom, how: How) {
        let targets: Vec<Place> = match whom {
            Whom::Itself => vec![place],
            Whom::Primary => self.primary_of(self.shard_at(place)).into_iter().collect(),
            Whom::Others => self.peers_of(&[place]),
            Whom::Everybody => self.replicas_of(self.shard_at(place)).collect(),
        };
        for one in &targets {
            match how {
                // Isolating several replicas would leave no working shard.
                How::Isolation if targets.len() == 1 => self.isolate(*one),
                How::PowerCut | How::Crash if self.random.chance(500_000) => {
                    self.crash_and_restart(*one, how == How::PowerCut);
                }
                _ => self.crash_and_restart_now(*one, how == How::PowerCut),
            }
        }
    }
}
