//! Faults at rare branches of replication: as a replica comes to one, it falls, or those fall on whom it leans there.
//!
//! Crashes at any time meet a branch that one world of a hundred takes in one world of ten thousand. Here the branch itself
//! brings the fault, so that what a replica decided there is put to use before anybody repairs it: by a new view, or by its
//! own next start. Or it is the last thing that goes wrong: whoever waits there for something that does not come waits for
//! ever, if nobody else moves.

use std::time::Duration;

use tigerchat_core::types::Instant;
use tigerchat_core::vsr::diagnostics::marks::{Mark, Marks};

use crate::nemesis::Trouble;
use crate::world::network::Place;
use crate::world::random::{Ppm, Random};
use crate::world::{Event, World};

/// Branches that less than one world of ten takes, and that decide what a replica says of itself or waits for.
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

/// Who is struck.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whom {
    Itself,
    Primary,
    /// All but itself: who is left is what it decided.
    Others,
    Everybody,
}

/// One of the ways in which a branch is struck.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum How {
    Crash,
    PowerCut,
    Isolation,
}

/// Worlds that have such faults, of those in which somebody falls.
const WORLDS: Ppm = 500_000;
/// Of the rare branches that such a world takes.
const STRUCK: Ppm = 600_000;
/// Strikes in a world at most: what is always down serves nothing.
const MOST: u64 = 5;

/// Strikes after which a world is healed, once a third of its trouble is over.
const LAST: Ppm = 250_000;

/// How many strikes there may be.
pub(crate) fn draw(chance: Ppm, seed: u64) -> u64 {
    let random = &mut Random::new(seed, "branches", 0);
    let drawn = random.chance(WORLDS) && random.chance(chance);
    if drawn { random.within(1..=MOST) } else { 0 }
}

impl World<'_> {
    /// A replica has come to these since it was last looked at.
    pub(crate) fn meet_branches(&mut self, place: Place, reached: Marks) {
        if self.drawn.branches == 0 || self.healed || reached == Marks::default() {
            return;
        }
        if !RARE.iter().any(|mark| reached.has(*mark)) || !self.random.chance(STRUCK) {
            return;
        }
        self.drawn.branches -= 1;
        let whom = *self.random.pick(&[Whom::Itself, Whom::Primary, Whom::Others, Whom::Everybody]);
        let how = *self.random.pick(&[How::Crash, How::PowerCut, How::Isolation]);
        // At once, or when what it decided is under way.
        let after = if self.random.chance(300_000) { 0 } else { self.random.within(50..=15_000) };
        let at = self.now.after(Duration::from_micros(after));
        self.schedule(at, Event::Trouble(Trouble::Branch(place, whom, how)));
    }

    pub(crate) fn strike_at_branch(&mut self, place: Place, whom: Whom, how: How) {
        let may_end = self.now > Instant(0).after(self.drawn.faulty_for / 3) && !self.is_young();
        let last = may_end && self.random.chance(LAST);
        // Mostly what was decided there is left to itself.
        if !last || self.random.chance(400_000) {
            self.strike(place, whom, how);
        }
        if last {
            self.heal();
        }
    }

    fn strike(&mut self, place: Place, whom: Whom, how: How) {
        let struck: Vec<Place> = match whom {
            Whom::Itself => vec![place],
            Whom::Primary => self.primary().into_iter().collect(),
            Whom::Others => (0..self.replicas()).filter(|other| *other != place).collect(),
            Whom::Everybody => (0..self.replicas()).collect(),
        };
        for one in &struck {
            match how {
                // Of several there would be no world left.
                How::Isolation if struck.len() == 1 => self.isolate(*one),
                How::PowerCut | How::Crash if self.random.chance(500_000) => {
                    self.fall(*one, how == How::PowerCut);
                }
                _ => self.fall_and_rise(*one, how == How::PowerCut),
            }
        }
    }
}
