//! The interface of a workload that has its own clients, faults and checkers.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

pub use tigerchat_e2ee_scenarios::{Arrival, Link, Network, Pace, Violation, number};

pub use crate::faults::applications::OlderStore;
use crate::faults::mix::Workload;
use crate::observe::history::clients::{ClientEvent, ClientObserver};
use crate::world::random::Random;
use crate::{Plan, Recipe, RunReport, Simulation};

/// Clients of the cluster, with their own faults and checkers.
pub trait Application {
    /// Returns whether it has ended. `now` is in milliseconds.
    ///
    /// # Errors
    /// What one of its checkers has found.
    fn tick(&mut self, cluster: &mut dyn Network, now: u64) -> Result<bool, Violation>;

    /// The share of its actions that it has taken, in percent.
    fn progress(&self) -> u32;

    /// The cluster has a new id after a restore or another fork, and may have lost anything. All connections have ended.
    fn on_restore(&mut self);

    /// The count `drafts` is the run's number of operations.
    fn counts(&self) -> &BTreeMap<&'static str, u64>;

    /// What has happened outside the cluster since the last call.
    fn take_notes(&mut self) -> Vec<String> {
        Vec::new()
    }

    /// When it needs its next tick, unless a frame arrives before then.
    fn deadline(&self) -> u64 {
        0
    }

    /// Is called before each tick.
    fn set_pace(&mut self, _pace: Pace) {}

    /// The number of messages that it has delivered so far.
    fn deliveries(&self) -> u64 {
        0
    }

    /// The name of an exception for each result that its checkers have excused since the last call.
    fn take_exceptions(&mut self) -> Vec<&'static str> {
        Vec::new()
    }
}

/// The random numbers from which a run's application is made.
#[doc(hidden)]
#[must_use]
pub fn seeds(recipe: &Recipe) -> [u64; 2] {
    let mut random = Random::new(recipe.dice, "application", 0);
    [random.u64(), random.u64()]
}

/// Runs a recipe with another application in place of its plan's. `new` makes it from two random numbers.
pub fn run(
    recipe: &Recipe,
    new: fn(u64, u64) -> Box<dyn Application>,
    mut observer: Option<&mut ClientObserver<'_>>,
) -> RunReport {
    let workload = if recipe.plan == Plan::ENCRYPTED { Workload::Devices } else { Workload::Bridge };
    let [first, second] = seeds(recipe);
    let supplied = Some((workload, new(first, second)));

    let mut clients = |at, event: &ClientEvent| match (&mut observer, event) {
        (Some(observer), ClientEvent::Application(_)) => observer(at, event),
        _ => ControlFlow::Continue(()),
    };
    let run = Simulation::from(recipe.clone());
    run.run_with(supplied, &mut |_| ControlFlow::Continue(()), Some(&mut clients), None).0
}
