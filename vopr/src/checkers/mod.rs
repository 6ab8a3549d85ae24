//! The checkers, one for each guarantee.
//!
//! Invariant: a checker is independent of the implementation. It reads observations and the final state,
//! imports only types from the code under test, and describes a violation in one sentence.

pub mod client;
pub mod ledger;
pub mod replication;
pub mod storage;
#[cfg(test)]
mod testing;

// Paths that release 0.1.0 published.
#[doc(hidden)]
pub use self::client::{delivery, exactly_once, linearizability, pages, presence};
#[doc(hidden)]
pub use self::replication::{
    agreement, bounds, chain, claims, convergence, liveness, membership, release, service, storms, time,
    view, view_change,
};
#[doc(hidden)]
pub use self::storage::{capacity as room, checkpoint, durability, erasing, retention};

use std::fmt;

use io_sim::observe::history::{Final, Observation, Violation};
use tigerchat_core::types::TenantId;

/// Checks one guarantee over one run.
pub trait Checker: fmt::Debug {
    /// The name in reports, also in each [`Violation`].
    fn name(&self) -> &'static str;

    /// Checks the next observation.
    fn observe(&mut self, seen: &Observation) -> Result<(), Violation>;

    /// Checks the final state of the healed replicas, after the run became quiescent or was abandoned.
    fn finish(&mut self, end: &Final) -> Result<(), Violation>;
}

/// The run's parameters that checkers need in advance.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// The tenant of all rooms. It is an input to every chain value.
    pub tenant: TenantId,
    /// The number of messages retained per room. Zero means no limit.
    pub room_messages: u32,
    /// The maximum age of a message, in seconds. Zero means no limit.
    pub room_age_s: u32,
    /// Whether an operator changes the retention rules.
    pub rules_change: bool,
    /// Whether the grid is small enough to fill up.
    pub small_grid: bool,
}

/// All checkers, fed together. The first violation ends the run.
#[derive(Debug)]
pub struct Suite {
    checkers: Vec<Box<dyn Checker>>,
}

impl Suite {
    #[must_use]
    pub fn new(setup: Setup) -> Self {
        Self {
            checkers: vec![
                Box::new(liveness::Liveness::default()),
                Box::new(service::Service::default()),
                Box::new(agreement::Agreement::default()),
                Box::new(chain::Chain::new(setup)),
                Box::new(view::View::default()),
                Box::new(claims::Claims),
                Box::new(view_change::ViewChange::default()),
                Box::new(membership::Membership::default()),
                Box::new(release::Release::default()),
                Box::new(time::Time::default()),
                Box::new(checkpoint::Checkpoint::default()),
                Box::new(durability::Durability::default()),
                Box::new(exactly_once::ExactlyOnce::default()),
                Box::new(delivery::Delivery::default()),
                Box::new(linearizability::Linearizability::default()),
                Box::new(pages::Pages::default()),
                Box::new(erasing::Erasing::default()),
                Box::new(retention::Retention::new(setup)),
                Box::new(room::Room::new(setup)),
                Box::new(convergence::Convergence),
                Box::new(presence::Presence),
                Box::new(bounds::Bounds),
                Box::new(storms::Storms::default()),
                Box::new(storage::Storage::default()),
            ],
        }
    }

    pub fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        self.checkers.iter_mut().try_for_each(|checker| checker.observe(seen))
    }

    /// Runs the final checks. `end` is `None` if the run never became quiescent, which `liveness` reports.
    pub fn finish(&mut self, end: Option<&Final>) -> Result<(), Violation> {
        let nothing = Final::default();
        let end = end.unwrap_or(&nothing);
        self.checkers.iter_mut().try_for_each(|checker| checker.finish(end))
    }

    /// The names of all checkers, in the order in which they run.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.checkers.iter().map(|checker| checker.name())
    }
}

/// Shorthand for returning a violation.
fn violated(checker: &'static str, what: impl Into<String>) -> Result<(), Violation> {
    Err(Violation { checker, what: what.into() })
}
