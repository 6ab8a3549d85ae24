//! The numbering and pacing of recurring faults.
//!
//! Invariant: a fault that a recipe leaves out still takes its number.

use std::collections::BTreeSet;

use tigerchat_core::types::Instant;

#[derive(Debug, Default)]
pub(crate) struct FaultScheduler {
    /// Recurring faults that have come due, including those that were left out.
    count: u32,
    /// The numbers of the faults to inject; `None` means all.
    only: Option<BTreeSet<u32>>,
    /// A paced fault waits until more ops than this are executed, or until `deadline`.
    executed: usize,
    deadline: Instant,
}

impl FaultScheduler {
    pub(crate) fn restrict_to(&mut self, only: Option<BTreeSet<u32>>) {
        self.only = only;
    }

    pub(crate) fn count(&self) -> u32 {
        self.count
    }

    /// Numbers the next fault. Returns `None` if the recipe leaves it out.
    pub(super) fn admit(&mut self) -> Option<u32> {
        let number = self.count;
        self.count += 1;
        self.only.as_ref().is_none_or(|only| only.contains(&number)).then_some(number)
    }

    /// Whether a paced fault may be injected now.
    pub(super) fn is_ready(&self, executed: usize, now: Instant) -> bool {
        executed > self.executed || now >= self.deadline
    }

    /// Holds back the next paced fault until more than `executed` ops are executed, or until `deadline`.
    pub(super) fn hold(&mut self, executed: usize, deadline: Instant) {
        (self.executed, self.deadline) = (executed, deadline);
    }
}
