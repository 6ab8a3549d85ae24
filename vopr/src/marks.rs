//! Branch coverage: which rare branches of replication (marks) a swarm reached.

use std::fmt;

use serde::{Serialize, Serializer};
use tigerchat_core::vsr::diagnostics::marks::{Mark, Marks};

use crate::swarm::saved::{Counts, padded};

/// Marks that no seed can reach, with the reason. Reaching one fails the swarm: the reason is then wrong.
pub const UNREACHABLE: &[(Mark, &str)] = &[
    (Mark::PrepareUnlinked, "a backup in normal status has a prefix of its primary's log"),
    (Mark::StateDiffers, "execution is deterministic, as the checkpoint checker verifies"),
    (Mark::TransferWrong, "checkpoints of one op are equal, and every block is verified by digest"),
];

/// Marks that few seeds reach, with the swarm size from which they are required.
pub const SELDOM_REACHED: &[(Mark, usize)] = &[
    (Mark::PrepareOfAnotherLog, 10_000),
    (Mark::ChoiceWaits, 10_000),
    (Mark::WriteOvertaken, 10_000),
    (Mark::CheckpointStuck, 10_000),
    (Mark::AbdicateSlowDisk, 10_000),
    (Mark::HandOverOther, 10_000),
    (Mark::ChangeInherited, 10_000),
    (Mark::SuccessorPromoted, 10_000),
    (Mark::MembersWait, 10_000),
    (Mark::DisksFull, 10_000),
    (Mark::SessionUnknown, 10_000),
    (Mark::TransferBusy, 10_000),
    (Mark::ResealOvertaken, 10_000),
    (Mark::AbdicationPassed, 10_000),
    (Mark::ReleaseBeyond, 10_000),
    (Mark::ReleaseEnds, 10_000),
    (Mark::AbdicateNoProgress, 30_000),
    (Mark::StartAsItWas, 30_000),
    (Mark::PrimaryBehind, 30_000),
    (Mark::TransferForLog, 30_000),
];

/// Marks that at least this percentage of seeds must reach, because they need more than occasional testing.
pub const OFTEN_REACHED: &[(Mark, u64)] = &[(Mark::TransferDone, 33)];

/// The swarm size from which an unreached mark is a failure.
pub const JUDGED_FROM: usize = 1_000;

/// How many seeds reached each mark.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reached {
    seeds: Vec<u64>,
}

impl Default for Reached {
    fn default() -> Self {
        Self { seeds: vec![0; Mark::ALL.len()] }
    }
}

impl Reached {
    /// The marks of one run.
    #[must_use]
    pub fn by_one(marks: Marks) -> Self {
        Self { seeds: Mark::ALL.iter().map(|mark| u64::from(marks.has(*mark))).collect() }
    }

    pub fn merge(&mut self, other: &Self) {
        self.seeds.iter_mut().zip(&other.seeds).for_each(|(seeds, more)| *seeds += more);
    }

    /// The coverage failures of a swarm of `seeds` seeds: required marks that no seed reached, and
    /// [`UNREACHABLE`] marks that some did.
    #[must_use]
    pub fn missing(&self, seeds: usize) -> Vec<String> {
        let judged = |mark| {
            let rare = SELDOM_REACHED.iter().find(|(rare, _)| *rare == mark);
            seeds >= rare.map_or(JUDGED_FROM, |(_, from)| *from)
        };
        let wrong = self.counts().filter(|(mark, _)| judged(*mark)).filter_map(|(mark, seeds)| {
            match (seeds, reason(mark)) {
                (0, None) => Some(format!("never reached: {}", mark.told())),
                (1.., Some(why)) => Some(format!(
                    "reached by {seeds} seeds: {}; it is listed as unreachable: {why}",
                    mark.told()
                )),
                _ => None,
            }
        });
        wrong.collect()
    }

    /// The [`OFTEN_REACHED`] marks that too few of `seeds` seeds reached.
    #[must_use]
    pub fn rare(&self, seeds: usize) -> Vec<String> {
        let often = OFTEN_REACHED.iter().filter(|_| seeds >= JUDGED_FROM);
        let rare = often.filter_map(|(mark, percent)| {
            let reached = self.seeds[*mark as usize];
            let wanted = percent * seeds as u64 / 100;
            let text = mark.told();
            (reached < wanted).then(|| format!("reached by {reached} seeds, not {wanted} of {seeds}: {text}"))
        });
        rare.collect()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.seeds.iter().all(|seeds| *seeds == 0)
    }

    fn counts(&self) -> impl Iterator<Item = (Mark, u64)> {
        Mark::ALL.iter().copied().zip(self.seeds.iter().copied())
    }
}

fn reason(mark: Mark) -> Option<&'static str> {
    UNREACHABLE.iter().find(|(unreachable, _)| *unreachable == mark).map(|(_, why)| *why)
}

impl Serialize for Reached {
    /// A map from each mark's description to the number of seeds that reached it.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.counts().map(|(mark, seeds)| (mark.told(), seeds)))
    }
}

impl fmt::Display for Reached {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:>7}  branches reached", "seeds")?;
        for (mark, seeds) in self.counts() {
            let text = mark.told();
            match reason(mark) {
                Some(why) => writeln!(f, "{:>7}  {text} (unreachable: {why})", "-")?,
                None if seeds == 0 => writeln!(f, "{:>7}  {text}", "-")?,
                None => writeln!(f, "{seeds:>7}  {text}")?,
            }
        }
        Ok(())
    }
}

impl Counts for Reached {
    fn to_counts(&self) -> Vec<u64> {
        self.seeds.clone()
    }

    fn from_counts(counts: &[u64]) -> Self {
        Self { seeds: padded::<{ Mark::ALL.len() }>(counts).to_vec() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All reachable marks except `left_out`.
    fn all_but(left_out: Option<Mark>) -> Reached {
        let mut marks = Marks::default();
        let reachable = Mark::ALL.iter().filter(|mark| reason(**mark).is_none());
        reachable.filter(|mark| Some(**mark) != left_out).for_each(|mark| marks.set(*mark));
        Reached::by_one(marks)
    }

    #[test]
    fn a_mark_that_no_seed_reached_is_missing() {
        assert_eq!(all_but(None).missing(JUDGED_FROM), [""; 0]);
        let mut lacking = all_but(Some(Mark::Truncated));
        let sentence = "never reached: view change: an op that a nack quorum never had goes";
        assert_eq!(lacking.missing(JUDGED_FROM), [sentence]);
        lacking.merge(&all_but(None));
        assert_eq!(lacking.missing(JUDGED_FROM), [""; 0]);
        assert!(
            lacking.to_string().contains("      1  view change: an op that a nack quorum never had goes\n")
        );
        assert!(lacking.to_string().contains("      2  view change: an op that may be committed stays\n"));
    }

    #[test]
    fn a_common_mark_that_few_seeds_reach_is_reported() {
        let mut reached = all_but(None);
        let sentence = "reached by 1 seeds, not 330 of 1000: transfer: a peer's state is installed";
        assert_eq!(reached.rare(JUDGED_FROM), [sentence]);
        assert_eq!(reached.rare(JUDGED_FROM - 1), [""; 0]);
        (1..330).for_each(|_| reached.merge(&all_but(None)));
        assert_eq!(reached.rare(JUDGED_FROM), [""; 0]);
    }

    #[test]
    fn reaching_an_unreachable_mark_is_reported() {
        for (mark, why) in UNREACHABLE {
            let mut reached = all_but(None);
            let mut marks = Marks::default();
            marks.set(*mark);
            reached.merge(&Reached::by_one(marks));
            let sentence = format!("reached by 1 seeds: {}; it is listed as unreachable: {why}", mark.told());
            assert_eq!(reached.missing(JUDGED_FROM), [sentence]);
        }
    }

    #[test]
    fn rare_marks_are_required_only_in_larger_swarms() {
        for (mark, from) in SELDOM_REACHED {
            let lacking = all_but(Some(*mark));
            assert_eq!(lacking.missing(from - 1), [""; 0]);
            assert_eq!(lacking.missing(*from), [format!("never reached: {}", mark.told())]);
        }
        assert_eq!(all_but(Some(Mark::Truncated)).missing(JUDGED_FROM - 1), [""; 0]);
    }
}
