//! The `room` checker (I39; H35). A call is rejected for lack of space only if, now or a moment ago, the
//! grid could not hold another checkpoint interval or a disk refused writes.
//!
//! Strictly, enough disks must be full to block a quorum. But an unreachable replica offers no space either,
//! and this checker does not know reachability, so it accepts one full disk.
//!
//! The `exactly-once`, `durability` and `liveness` checkers verify that a rejected call has no effect, that
//! nothing else is lost, and that service resumes.

use std::collections::BTreeSet;
use std::time::Duration;

use io_sim::observe::history::{Observation, Violation, What};
use tigerchat_core::types::{Instant, ReplicaId};

use crate::checkers::{Checker, Setup, violated};

const NAME: &str = "room";

/// The maximum time for a rejection to reach its user.
const REPORTED_WITHIN: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub struct Room {
    setup: Setup,
    /// The replicas that currently consider the grid full.
    full: BTreeSet<ReplicaId>,
    /// When a replica last left that set.
    freed: Option<Instant>,
}

impl Room {
    #[must_use]
    pub fn new(setup: Setup) -> Self {
        Self { setup, full: BTreeSet::new(), freed: None }
    }

    fn was_full(&self, now: Instant) -> bool {
        !self.full.is_empty() || self.freed.is_some_and(|at| now.since(at) <= REPORTED_WITHIN)
    }
}

impl Checker for Room {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        match seen.what {
            What::GridFull { replica, full: true } if !self.setup.small_grid => {
                return violated(
                    NAME,
                    format!("replica {} reports a full grid, but this run cannot fill it", replica.0),
                );
            }
            What::GridFull { replica, full: true } => {
                self.full.insert(replica);
            }
            What::GridFull { replica, full: false } | What::Crashed { replica, .. } => {
                let freed = self.full.remove(&replica).then_some(seen.at);
                self.freed = freed.or(self.freed);
            }
            What::NoRoom { user, call, full_disks } if !self.was_full(seen.at) && full_disks == 0 => {
                return violated(
                    NAME,
                    format!(
                        "user {}: call {} was rejected for lack of space, but no disk was full",
                        user.0, call.0
                    ),
                );
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use io_sim::observe::history::{CallId, UserId};

    use super::*;
    use crate::checkers::testing::Case;

    fn refused(full_disks: usize) -> What {
        What::NoRoom { user: UserId(1), call: CallId(7), full_disks }
    }

    #[test]
    fn a_rejection_without_a_full_disk_is_found() {
        let mut case = Case::valid();
        case.push(refused(1));
        assert_eq!(case.verdict::<Room>(), Ok(()));
        case.push(refused(0));
        case.violates::<Room>("user 1: call 7 was rejected for lack of space, but no disk was full");
    }

    #[test]
    fn a_full_grid_justifies_rejections_until_shortly_after_it_has_space() {
        let (mut case, replica) = (Case::valid(), ReplicaId(1));
        case.push(What::GridFull { replica, full: true });
        case.push(refused(0));
        case.push(What::GridFull { replica, full: false });
        case.push(refused(0));
        assert_eq!(case.verdict::<Room>(), Ok(()));
    }
}
