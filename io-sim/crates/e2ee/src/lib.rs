//! Random scenarios for an encrypted room, and their checkers. See `docs/internals/testing/encrypted-runs.md`.
//!
//! Invariant: it does no IO, and works with any cryptography. The simulator runs it with [`ModelCrypto`] against a simulated
//! cluster, and the tests of `tigerchat-e2ee` with OpenMLS against a real server.

#![forbid(unsafe_code)]

mod absences;
mod actions;
mod backend;
#[doc(hidden)]
pub mod bed;
mod checkers;
mod departure;
mod history;
mod host;
mod hostile;
mod impostor;
mod link;
mod members;
mod model;
mod pace;
mod retries;
mod scenario;
#[cfg(test)]
mod tests;
mod thief;

pub use self::checkers::Violation;
pub use self::link::{Arrival, Link, Network, number};
pub use self::model::ModelCrypto;
pub use self::pace::Pace;
pub use self::scenario::{Scenario, Suite};
