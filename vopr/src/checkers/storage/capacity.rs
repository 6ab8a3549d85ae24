//! Who is refused because the shard's storage is full is refused with reason (H35): the grid has no room for what an
//! interval may bring, or a disk takes no writes; now, or a moment ago. Of several disks it takes as many as a quorum can't do
//! without; but who is away has no room to give either, and who was away for whom is not known here.
//!
//! That what was refused has no effect, that nothing else is lost by it, and that service comes back, is the business of the
//! checkers of keys, of durability and of liveness: a call that was put off is answered in the end.

use std::collections::BTreeSet;
use std::time::Duration;

use io_sim::observe::history::{Final, Observation, Violation, What};
use tigerchat_core::types::{Instant, ReplicaId};

use crate::checkers::{Checker, Setup, violated};

const NAME: &str = "room";

/// How long a refusal may be on its way to its user.
const TOLD_WITHIN: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub struct Room {
    setup: Setup,
    /// Replicas that find the grid full, and when the last one ceased to.
    full: BTreeSet<ReplicaId>,
    freed: Option<Instant>,
}

impl Room {
    #[must_use]
    pub fn new(setup: Setup) -> Self {
        Self { setup, full: BTreeSet::new(), freed: None }
    }

    fn was_full(&self, now: Instant) -> bool {
        !self.full.is_empty() || self.freed.is_some_and(|at| now.since(at) <= TOLD_WITHIN)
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
                    format!("replica {} finds a grid full that no world can fill", replica.0),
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
                        "user {} has call {} refused for want of room, and no disk was full",
                        user.0, call.0
                    ),
                );
            }
            _ => {}
        }
        Ok(())
    }

    fn finish(&mut self, _: &Final) -> Result<(), Violation> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use io_sim::observe::history::{CallId, UserId};

    use super::*;
    use crate::checkers::testing::Story;

    fn refused(full_disks: usize) -> What {
        What::NoRoom { user: UserId(1), call: CallId(7), full_disks }
    }

    #[test]
    fn who_is_refused_without_need_is_found() {
        let mut story = Story::good();
        story.push(refused(1));
        assert_eq!(story.judge::<Room>(), Ok(()));
        story.push(refused(0));
        story.violates::<Room>("user 1 has call 7 refused for want of room, and no disk was full");
    }

    #[test]
    fn a_full_grid_is_a_reason_while_it_is_full_and_a_moment_longer() {
        let (mut story, replica) = (Story::good(), ReplicaId(1));
        story.push(What::GridFull { replica, full: true });
        story.push(refused(0));
        story.push(What::GridFull { replica, full: false });
        story.push(refused(0));
        assert_eq!(story.judge::<Room>(), Ok(()));
    }
}
