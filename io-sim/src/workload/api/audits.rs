//! The audits that the model owes for the operations that have ended.
//!
//! Invariant: each such operation is counted, either as audited or under an exception.

use std::time::Duration;

use crate::observe::tally::Tally;
use crate::run::operations::LOOK;
use crate::world::World;

/// How long the next operation waits for an audit before the faults pause, and in all.
const STARVED_AFTER: Duration = Duration::from_millis(1_500);
const WAIT_MAX: Duration = Duration::from_secs(20);

impl World<'_> {
    /// Lets the model finish its audits before the next operation.
    pub(crate) fn await_audits(&mut self) {
        let began = self.now;
        while !self.stopped && self.has_running_audit() && self.now.since(began) < WAIT_MAX {
            if self.now.since(began) >= STARVED_AFTER {
                self.suspend_faults(2 * LOOK, "the model's audit");
            }
            self.run_for(LOOK);
        }

        for index in 0..self.model_count() {
            self.follow_audit(index);
            let is_deleting = self.api().workloads[index].is_deleting();
            self.excuse_audit(index, if is_deleting { "audit-in-next-scene" } else { "audit-overtaken" });
        }
    }

    fn has_running_audit(&self) -> bool {
        let Some(api) = self.users.api.as_ref().filter(|api| api.has_rules) else { return false };
        let mut all = api.workloads.iter().zip(&api.followers);
        // A user's deletion is meant to meet the next operation.
        all.any(|(workload, follower)| !follower.unaudited.is_empty() && !workload.is_deleting())
    }

    /// Counts a completed audit for each operation that it has followed.
    pub(super) fn tally_audit(&mut self, index: usize) {
        for operation in std::mem::take(&mut self.api().followers[index].unaudited) {
            self.tally(Tally::Audited(operation));
        }
    }

    /// Handles an audit that the model cannot complete.
    pub(super) fn follow_audit(&mut self, index: usize) {
        if self.api().followers[index].unaudited.is_empty() {
            return;
        }

        if !self.api().has_rules {
            self.excuse_audit(index, "audit-before-upgrade");
        } else if !self.api().workloads[index].is_auditing() {
            self.excuse_audit(index, "audit-in-next-scene");
            // A running operation orders an audit when it ends.
            if self.operation().is_none() {
                self.api().workloads[index].audit();
            }
        }
    }

    fn excuse_audit(&mut self, index: usize, exception: &'static str) {
        for _ in std::mem::take(&mut self.api().followers[index].unaudited) {
            self.tally(Tally::Excused(exception));
        }
    }
}
