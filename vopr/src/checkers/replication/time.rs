//! The `time` checker (I50; H60). No entry's timestamp is further ahead than a quorum of clocks allows, so
//! one bad clock cannot poison the log.
//!
//! A timestamp comes from the interval that a quorum of clocks agrees on, or continues from the previous
//! timestamp. With a quorum of q it is therefore never much ahead of the q-th most advanced clock (the second
//! of three). Each clock's largest offset so far counts, because peers may still use an old sample.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use io_sim::observe::history::{Observation, Violation, What};
use io_sim::world::clock::wall;
use tigerchat_core::shard::membership::Members;
use tigerchat_core::types::{Instant, ReplicaId};

use crate::checkers::{Checker, violated};

const NAME: &str = "time";

/// The tolerance beyond that clock. It covers the offset at which clocks still agree, the round trip of a
/// sample over slow links, and drift since the sample.
const ALLOWED: Duration = Duration::from_secs(6);

#[derive(Debug, Default)]
pub struct Time {
    /// The largest offset of each replica's clock from true time, in nanoseconds.
    ahead: BTreeMap<ReplicaId, i128>,
    voters: BTreeSet<ReplicaId>,
    /// The smallest clock quorum of any configuration so far.
    fewest: Option<usize>,
    /// The highest op executed anywhere. Each op is checked once.
    executed: u64,
}

impl Checker for Time {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        match &seen.what {
            What::Clock { replica, ahead } => {
                let most = self.ahead.entry(*replica).or_insert(i128::MIN);
                *most = i128::from(*ahead).max(*most);
                Ok(())
            }
            What::Members { members, .. } => {
                self.members(members);
                Ok(())
            }
            What::Executed { op, time, .. } if *op > self.executed => {
                self.executed = *op;
                self.dated(*op, *time, seen.at)
            }
            _ => Ok(()),
        }
    }
}

impl Time {
    fn members(&mut self, members: &Members) {
        let quorums = members.quorums();
        let clocks = usize::from(quorums.replication.min(quorums.replicas / 2 + 1));
        self.fewest = Some(self.fewest.map_or(clocks, |fewest| fewest.min(clocks)));
        self.voters.extend(members.voters());
    }

    fn dated(&self, op: u64, time: u64, at: Instant) -> Result<(), Violation> {
        let mut ahead: Vec<i128> =
            self.ahead.iter().filter(|(id, _)| self.voters.contains(id)).map(|(_, ahead)| *ahead).collect();
        ahead.sort_unstable_by(|one, other| other.cmp(one));
        let Some(bound) = self.fewest.and_then(|fewest| ahead.get(fewest.checked_sub(1)?)) else {
            return Ok(());
        };
        let early = i128::from(time) - i128::from(wall(at).0);
        if early <= bound + i128::try_from(ALLOWED.as_nanos()).expect("seconds") {
            return Ok(());
        }
        let ms = |nanos: i128| nanos / 1_000_000;
        violated(
            NAME,
            format!(
                "the timestamp of op {op} is {} ms ahead, but the clock quorum was at most {} ms ahead",
                ms(early),
                ms(*bound)
            ),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::testing::Case;

    const MINUTE: u64 = 60_000_000_000;

    fn ahead(replicas: &[u16]) -> Case {
        let mut case = Case::valid();
        case.change(|what| {
            if let What::Clock { replica, ahead } = what
                && replicas.contains(&replica.0)
            {
                *ahead = MINUTE.cast_signed();
            }
            if let What::Executed { op, time, .. } = what
                && *op >= 3
            {
                *time += MINUTE;
            }
        });
        case
    }

    #[test]
    fn timestamps_that_follow_the_clocks_pass() {
        assert_eq!(Case::valid().verdict::<Time>(), Ok(()));
        assert_eq!(ahead(&[0, 2]).verdict::<Time>(), Ok(()), "two of three clocks agree");
    }

    #[test]
    fn h60_a_log_dated_by_one_bad_clock_is_found() {
        ahead(&[1]).violates::<Time>("but the clock quorum was at most 0 ms ahead");
    }
}
