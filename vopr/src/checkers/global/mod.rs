//! The checkers of global rooms.
//!
//! Invariant: they compare copies by the ids of entries alone, and know nothing of version vectors or positions.

mod access;
mod bans;
mod convergence;
mod copies;
mod durability;
mod erasure;
mod identity;
mod immutable;
mod lag;
mod order;
mod retention;
#[cfg(test)]
mod tests;
mod withholding;

use io_sim::observe::global::{GlobalEvent, REGIONS};
use io_sim::observe::history::{Observation, Violation};
use tigerchat_core::types::Instant;

use self::copies::Run;
use super::Checker;
use super::cluster::require;
use super::replication::{self, agreement, bounds};
use super::storage::checkpoint;

/// Checks a region's next event, which the run has not taken in yet. The error describes the violation.
type Check = fn(&Run, usize, &GlobalEvent) -> Result<(), String>;

const CHECKS: [(&str, Check); 10] = [
    ("global-identity", identity::check),
    ("global-order", order::check),
    ("global-access", access::check),
    ("global-bans", bans::check),
    ("global-immutable", immutable::check),
    ("global-erasure", erasure::check),
    ("global-retention", retention::check),
    ("global-lag", lag::check),
    ("global-durability", durability::check),
    ("global-convergence", convergence::check),
];

/// Counts a use of an exception if it applies, and returns whether it does.
fn excuse(exception: &'static str, applies: bool) -> bool {
    if applies {
        crate::exceptions::note(exception);
    }
    applies
}

#[derive(Debug, Default)]
pub(super) struct Suite {
    run: Run,
    withholding: withholding::Withholding,
    /// For each peer's current cluster, the checkers of its replica.
    replicas: [Option<[Box<dyn Checker>; 4]>; REGIONS.len()],
}

impl Suite {
    pub(super) fn check(&mut self, region: usize, event: &GlobalEvent) -> Result<(), Violation> {
        match event {
            GlobalEvent::Replica(what) => {
                let seen = Observation { at: Instant(0), what: what.clone() };
                return self.replicas(region).try_for_each(|it| it.observe(&seen));
            }
            GlobalEvent::ReplicasEnded(end) => {
                return self.replicas(region).try_for_each(|it| it.finish(end));
            }
            GlobalEvent::Restored { .. } => self.replicas[region] = None,
            GlobalEvent::Abandoned { room, history, event } => {
                self.run.swap_history(region, room, *history);
                let verdict = self.check_copies(region, event);
                self.run.swap_history(region, room, *history);
                verdict?;
            }
            _ => {}
        }

        self.check_copies(region, event)?;
        self.withholding
            .observe(&self.run, region, event)
            .map_err(|what| Violation { checker: "global-withholding", what })
    }

    fn check_copies(&mut self, region: usize, event: &GlobalEvent) -> Result<(), Violation> {
        for (checker, check) in CHECKS {
            check(&self.run, region, event).map_err(|what| Violation { checker, what })?;
        }
        self.run.apply(region, event);
        Ok(())
    }

    fn replicas(&mut self, region: usize) -> impl Iterator<Item = &mut Box<dyn Checker>> {
        let new = || -> [Box<dyn Checker>; 4] {
            [
                Box::new(agreement::Agreement::default()),
                Box::new(checkpoint::Checkpoint::default()),
                Box::new(replication::convergence::Convergence),
                Box::new(bounds::Bounds),
            ]
        };
        self.replicas[region].get_or_insert_with(new).iter_mut()
    }
}
