//! The `release` checker (I26, H60). All replicas execute an op under the release in its entry, and releases
//! never decrease along the log.

use std::collections::BTreeMap;

use io_sim::observe::history::{Observation, Violation, What};
use tigerchat_core::types::ReplicaId;

use crate::checkers::{Checker, violated};

const NAME: &str = "release";

#[derive(Debug, Default)]
pub struct Release {
    /// The release in each op's entry.
    entries: BTreeMap<u64, u32>,
}

impl Checker for Release {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        match seen.what {
            What::Executed { replica, op, release, .. } => self.entry(replica, op, release),
            What::Release { replica, op, release } => self.executed(replica, op, release),
            _ => Ok(()),
        }
    }
}

impl Release {
    fn entry(&mut self, replica: ReplicaId, op: u64, release: u32) -> Result<(), Violation> {
        let first = *self.entries.entry(op).or_insert(release);
        if first != release {
            let id = replica.0;
            return violated(
                NAME,
                format!("op {op} has release {release} at replica {id}, and {first} elsewhere"),
            );
        }
        let below = self.entries.range(..op).next_back();
        let above = self.entries.range(op + 1..).next();
        let goes_back = below.is_some_and(|(_, below)| *below > release)
            || above.is_some_and(|(_, above)| *above < release);
        if goes_back {
            return violated(
                NAME,
                format!(
                    "op {op} has release {release}, between {below:?} and {above:?}: releases must not decrease"
                ),
            );
        }
        Ok(())
    }

    /// Checks that the state machine runs under the release of the entry that it last executed.
    fn executed(&self, replica: ReplicaId, op: u64, release: u32) -> Result<(), Violation> {
        match self.entries.get(&op) {
            Some(entry) if *entry != release => {
                let id = replica.0;
                violated(
                    NAME,
                    format!(
                        "replica {id} executed op {op} under release {release}, but its entry has release {entry}"
                    ),
                )
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::testing::Case;

    fn raise(case: &mut Case, from: u64) {
        case.change(|what| {
            if let What::Executed { op, release, .. } = what
                && *op >= from
            {
                *release = 2;
            }
        });
    }

    #[test]
    fn a_log_with_one_upgrade_passes() {
        let mut case = Case::valid();
        raise(&mut case, 3);
        case.push(What::Release { replica: ReplicaId(1), op: 2, release: 1 });
        case.push(What::Release { replica: ReplicaId(1), op: 3, release: 2 });
        assert_eq!(case.verdict::<Release>(), Ok(()));
    }

    #[test]
    fn h60_an_op_executed_under_the_release_of_the_binary_is_found() {
        let mut case = Case::valid();
        case.push(What::Release { replica: ReplicaId(1), op: 2, release: 2 });
        case.violates::<Release>("replica 1 executed op 2 under release 2, but its entry has release 1");
    }

    #[test]
    fn h60_one_op_under_two_releases_is_found() {
        let mut case = Case::valid();
        case.change(|what| {
            if let What::Executed { replica: ReplicaId(2), op: 4, release, .. } = what {
                *release = 2;
            }
        });
        case.violates::<Release>("op 4 has release 2 at replica 2, and 1 elsewhere");
    }

    #[test]
    fn h60_a_release_that_goes_back_is_found() {
        let mut case = Case::valid();
        case.change(|what| {
            if let What::Executed { op: 2, release, .. } = what {
                *release = 2;
            }
        });
        case.violates::<Release>("releases must not decrease");
    }
}
