//! Which features met which operations, and how many of the model's replies met faults.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use io_sim::faults::mix::Operation;
use io_sim::observe::tally::{Feature, Tally};
use serde::{Deserialize, Serialize};
use tigerchat_core::types::TenantId;

use super::{JUDGED_FROM, snake};

/// The swarm size from which every pair is required. About one seed in a thousand has the rarest.
const PAIRS_JUDGED_FROM: usize = 10_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Meetings {
    /// The number of runs, by names such as `erasure+split`.
    pairs: BTreeMap<String, u64>,
    /// The model's completed audits, by the name of the operation before them.
    #[serde(default)]
    audits: BTreeMap<String, u64>,
    /// The successful replies that the model has judged.
    replies: u64,
    replies_during_faults: u64,
    /// The simulated time for which the faults have paused.
    #[serde(default)]
    paused_ms: u64,
}

/// Finds the meetings of one run in its tallies.
#[derive(Debug, Default)]
pub(crate) struct Tracker {
    /// The operations that have ended since a tenant last used a feature.
    since_use: BTreeMap<(TenantId, Feature), BTreeSet<Operation>>,
    pub(crate) meetings: Meetings,
}

impl Tracker {
    pub(crate) fn observe(&mut self, tally: Tally) {
        match tally {
            Tally::Used(tenant, feature) => {
                let operations = std::mem::take(self.since_use.entry((tenant, feature)).or_default());
                self.meetings.pairs.extend(operations.into_iter().map(|it| (pair_name(feature, it), 1)));
            }
            Tally::Operated(operation, only) => {
                for ((tenant, _), operations) in &mut self.since_use {
                    if only.is_none_or(|only| only == *tenant) {
                        operations.insert(operation);
                    }
                }
            }
            Tally::Audited(operation) => {
                *self.meetings.audits.entry(operation.name().into()).or_default() += 1;
            }
            Tally::Judged { replies, during_faults } => {
                self.meetings.replies += u64::from(replies);
                if during_faults {
                    self.meetings.replies_during_faults += u64::from(replies);
                }
            }
            Tally::Paused { ms } => self.meetings.paused_ms += ms,
            Tally::Excused(name) => crate::exceptions::note(name),
        }
    }
}

fn feature_name(feature: Feature) -> String {
    snake(&format!("{feature:?}"))
}

fn pair_name(feature: Feature, operation: Operation) -> String {
    format!("{}+{}", feature_name(feature), operation.name())
}

fn all_pairs() -> impl Iterator<Item = String> {
    Feature::ALL.into_iter().flat_map(|feature| Operation::ALL.map(|operation| pair_name(feature, operation)))
}

impl Meetings {
    pub(crate) fn merge(&mut self, other: &Self) {
        for (pair, runs) in &other.pairs {
            *self.pairs.entry(pair.clone()).or_default() += runs;
        }
        for (operation, audits) in &other.audits {
            *self.audits.entry(operation.clone()).or_default() += audits;
        }
        self.replies += other.replies;
        self.replies_during_faults += other.replies_during_faults;
        self.paused_ms += other.paused_ms;
    }

    /// One sentence for each gap that a swarm of `seeds` seeds must not have.
    pub(crate) fn missing(&self, seeds: usize) -> Vec<String> {
        let mut missing = Vec::new();
        if seeds >= JUDGED_FROM && 2 * self.replies_during_faults < self.replies.max(1) {
            missing.push(format!("{}; expected at least half", self.replies_summary()));
        }
        if seeds >= PAIRS_JUDGED_FROM {
            let unmet = all_pairs().filter(|pair| !self.pairs.contains_key(pair));
            missing.extend(unmet.map(|pair| format!("a feature never met an operation: {pair}")));

            let unaudited = Operation::ALL.into_iter().filter(|it| !self.audits.contains_key(it.name()));
            missing.extend(unaudited.map(|it| format!("an operation was never audited: {}", it.name())));
        }
        missing
    }

    fn replies_summary(&self) -> String {
        format!(
            "{} of the model's {} judged replies came during faults",
            self.replies_during_faults, self.replies
        )
    }

    /// The meetings of a swarm without a gap.
    #[cfg(test)]
    pub(crate) fn complete() -> Self {
        Self {
            pairs: all_pairs().map(|pair| (pair, 1)).collect(),
            audits: Operation::ALL.map(|it| (it.name().to_owned(), 1)).into(),
            replies: 2,
            replies_during_faults: 1,
            paused_ms: 0,
        }
    }
}

impl fmt::Display for Meetings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.paused_ms > 0 {
            writeln!(f, "the faults paused for {} simulated seconds", self.paused_ms / 1_000)?;
        }
        write!(f, "{:<24}", "runs in which they met")?;
        Operation::ALL.iter().try_for_each(|operation| write!(f, "{:>11}", operation.name()))?;
        writeln!(f)?;

        for feature in Feature::ALL {
            write!(f, "{:<24}", feature_name(feature))?;
            for operation in Operation::ALL {
                match self.pairs.get(&pair_name(feature, operation)) {
                    Some(runs) => write!(f, "{runs:>11}")?,
                    None => write!(f, "{:>11}", "-")?,
                }
            }
            writeln!(f)?;
        }

        write!(f, "{:<24}", "completed audits")?;
        for operation in Operation::ALL {
            write!(f, "{:>11}", self.audits.get(operation.name()).unwrap_or(&0))?;
        }
        writeln!(f, "\n\n{}", self.replies_summary())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feature_meets_only_an_operation_of_its_tenant_between_two_uses() {
        let used = Tally::Used(TenantId(4), Feature::Erasure);
        let mut tracker = Tracker::default();
        for tally in [
            Tally::Operated(Operation::Upgrade, None),
            used,
            Tally::Operated(Operation::Split, Some(TenantId(5))),
            Tally::Operated(Operation::Recovery, None),
            used,
            Tally::Operated(Operation::Restore, None),
        ] {
            tracker.observe(tally);
        }
        assert_eq!(Vec::from_iter(tracker.meetings.pairs.keys()), ["erasure+recovery"]);
    }

    #[test]
    fn a_large_swarm_fails_without_a_pair() {
        let mut meetings = Meetings::complete();
        meetings.pairs.remove("bridge+split");
        assert_eq!(meetings.missing(PAIRS_JUDGED_FROM), ["a feature never met an operation: bridge+split"]);
        assert!(meetings.missing(PAIRS_JUDGED_FROM - 1).is_empty());
    }

    #[test]
    fn a_large_swarm_fails_until_each_operation_is_audited() {
        let mut meetings = Meetings::complete();
        meetings.audits.remove("split");
        assert_eq!(meetings.missing(PAIRS_JUDGED_FROM), ["an operation was never audited: split"]);

        let mut tracker = Tracker::default();
        tracker.observe(Tally::Audited(Operation::Split));
        meetings.merge(&tracker.meetings);
        assert!(meetings.missing(PAIRS_JUDGED_FROM).is_empty());
    }

    #[test]
    fn a_swarm_fails_if_most_replies_came_after_the_faults() {
        let meetings = Meetings { replies: 3, ..Meetings::complete() };
        let expected = "1 of the model's 3 judged replies came during faults; expected at least half";
        assert_eq!(meetings.missing(JUDGED_FROM), [expected]);
    }
}
