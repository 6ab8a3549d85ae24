//! Random scenarios for the Matrix bridge, and their checkers. See `docs/internals/testing/matrix-runs.md`.
//!
//! Invariant: the bridge is the production [`tigerchat_matrix_core::Bridge`], and the cluster is the simulator's.

#![forbid(unsafe_code)]

mod actions;
mod backend;
mod checkers;
mod homeserver;
mod host;
mod ledger;
mod obstacles;
mod older;
mod rest;
mod scenario;
#[cfg(test)]
mod scripted;
mod writes;

use io_sim::application::Application;
use io_sim::faults::mix::Workload;
use io_sim::observe::history::clients::ClientObserver;
use io_sim::{Recipe, RunReport, Simulation};

/// Runs a seed of the plan `matrix`. The application's last event has the checkers' verdict.
pub fn run(recipe: &Recipe, observer: Option<&mut ClientObserver<'_>>) -> RunReport {
    io_sim::application::run(recipe, |seed, _| Box::new(scenario::Scenario::new(seed, &[].into())), observer)
}

/// The bridge of a run, if it has that workload. The simulator cannot make it, because this crate is built on it.
#[doc(hidden)]
#[must_use]
pub fn workload(run: &Simulation) -> Option<(Workload, Box<dyn Application>)> {
    if !run.has_workload(Workload::Bridge) {
        return None;
    }

    let [seed, _] = io_sim::application::seeds(&run.recipe);
    Some((Workload::Bridge, Box::new(scenario::Scenario::new(seed, &run.older))))
}
