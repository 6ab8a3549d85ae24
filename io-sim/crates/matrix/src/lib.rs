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
mod scenario;

use io_sim::observe::history::clients::ClientObserver;
use io_sim::{Recipe, RunReport};

/// Runs a seed of the plan `matrix`. The last event has the checkers' verdict.
pub fn run(recipe: &Recipe, observer: Option<&mut ClientObserver<'_>>) -> RunReport {
    io_sim::application::run(recipe, |seed, _| Box::new(scenario::Scenario::new(seed)), observer)
}
