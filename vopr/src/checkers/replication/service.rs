//! The `service` checker (I19, I20). After healing, while a publish is waiting, something commits within
//! [`BOUND`].
//!
//! Quiescence comes much later, so the `liveness` checker alone would miss a replica that delays the others.

use std::collections::BTreeSet;
use std::time::Duration;

use io_sim::observe::history::{CallId, Observation, Violation, What};
use tigerchat_core::types::Instant;

use crate::checkers::{Checker, violated};

const NAME: &str = "service";

/// The maximum virtual time without a commit after healing. It allows two view change attempts at the longest
/// timeout, 4.8 s, which replicas reach after repeated failures.
pub const BOUND: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub struct Service {
    back: Back,
}

/// Measures how long waiting publishes go without a commit after healing.
#[derive(Debug, Default)]
pub struct Back {
    healed: bool,
    waiting: BTreeSet<CallId>,
    /// The highest op that was executed anywhere.
    executed: u64,
    /// The start of the current wait for a commit.
    since: Option<Instant>,
    /// The length of the first wait.
    pub took: Option<Duration>,
    /// The length of the longest wait.
    longest: Duration,
}

impl Back {
    pub fn observe(&mut self, seen: &Observation) {
        match &seen.what {
            What::Published { call, .. } => {
                self.waiting.insert(*call);
            }
            What::Acknowledged { call, .. } | What::Refused { call, .. } => {
                self.waiting.remove(call);
            }
            What::Healed { .. } => self.healed = true,
            // Calls still unanswered at this point were abandoned when their connection broke.
            What::Quiet => (self.healed, self.since) = (false, None),
            What::Executed { op, .. } if *op > self.executed => {
                self.executed = *op;
                if let Some(since) = self.since.take() {
                    let took = seen.at.since(since);
                    self.took.get_or_insert(took);
                    self.longest = self.longest.max(took);
                }
            }
            _ => return,
        }
        if self.waiting.is_empty() {
            // No publish is waiting, so no new op is needed.
            self.since = None;
        } else if self.healed {
            self.since.get_or_insert(seen.at);
        }
    }
}

impl Checker for Service {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        self.back.observe(seen);
        let waits = self.back.since.map_or(Duration::ZERO, |since| seen.at.since(since));
        if self.back.longest.max(waits) <= BOUND {
            return Ok(());
        }
        let (waiting, bound) = (self.back.waiting.len(), BOUND.as_secs());
        violated(
            NAME,
            format!("a healed quorum committed nothing for {bound} s while {waiting} publishes waited"),
        )
    }
}

#[cfg(test)]
mod tests {
    use io_sim::observe::history::UserId;
    use tigerchat_core::types::ReplicaId;
    use tigerchat_core::wire::chat::Key;

    use super::*;
    use crate::checkers::testing::Case;

    /// A valid history with one more publish after healing, which executes after the delay `later`.
    fn case_with(later: Duration) -> Case {
        let mut case = Case::valid();
        let healed = case.at(|what| matches!(what, What::Healed { .. }));
        case.remove(|what| matches!(what, What::Quiet));
        case.publish(UserId(0), CallId(9), "general", "alice", Key([9; 16]), b"late");
        let mut executed = case.copy(|what| matches!(what, What::Executed { op: 6, .. }));
        if let What::Executed { op, .. } = &mut executed {
            *op = 7;
        }
        case.push(executed);
        let began = case.at(|what| matches!(what, What::Published { call: CallId(9), .. }));
        assert!(began > healed);
        case.delay(|what| matches!(what, What::Executed { op: 7, .. }), began.after(later));
        case
    }

    #[test]
    fn h20_a_healed_quorum_that_commits_nothing_for_too_long_is_found() {
        assert_eq!(case_with(BOUND).verdict::<Service>(), Ok(()));
        let late = case_with(BOUND + Duration::from_nanos(1)).verdict::<Service>().unwrap_err();
        assert_eq!(late.what, "a healed quorum committed nothing for 10 s while 1 publishes waited");
    }

    #[test]
    fn a_stall_after_the_first_commit_is_found() {
        let mut case = case_with(Duration::from_secs(1));
        case.publish(UserId(0), CallId(10), "general", "alice", Key([10; 16]), b"later");
        assert_eq!(case.verdict::<Service>(), Ok(()));
        let first = case.at(|what| matches!(what, What::Executed { op: 7, .. }));
        let mut executed = case.copy(|what| matches!(what, What::Executed { op: 7, .. }));
        if let What::Executed { op, .. } = &mut executed {
            *op = 8;
        }
        case.push(executed);
        case.delay(|what| matches!(what, What::Executed { op: 8, .. }), first.after(BOUND * 2));
        assert!(case.verdict::<Service>().is_err());
    }

    #[test]
    fn a_stall_is_found_during_other_activity_but_not_after_quiescence() {
        let instead = |what: What| {
            let mut case = case_with(BOUND * 2);
            case.change(|seen| {
                if matches!(seen, What::Executed { op: 7, .. }) {
                    *seen = what.clone();
                }
            });
            case.verdict::<Service>()
        };
        assert!(instead(What::Crashed { replica: ReplicaId(2), power: true }).is_err());
        assert_eq!(instead(What::Quiet), Ok(()));
    }

    #[test]
    fn no_commit_is_required_without_waiting_calls() {
        let mut case = case_with(BOUND * 2);
        case.remove(|what| matches!(what, What::Published { call: CallId(9), .. }));
        assert_eq!(case.verdict::<Service>(), Ok(()));
    }
}
