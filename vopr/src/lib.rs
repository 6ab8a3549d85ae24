//! The simulator's driver: runs many seeds (a swarm) and checks every guarantee in each run.
//!
//! Invariant: the result for a seed depends only on the seed and the build, never on the number of threads,
//! their scheduling or the clock.
#![forbid(unsafe_code)]

/// The commit and source digest of this build (see `build.rs`). Seeds are valid only for the same digest.
pub const BUILD: &str = env!("VOPR_BUILD");

pub mod args;
mod attacks;
pub mod boundaries;
pub mod checkers;
pub mod cluster;
pub mod coverage;
pub mod distribution;
pub mod encrypted;
mod exceptions;
pub mod global;
pub mod junit;
mod loss;
pub mod marks;
pub mod matrix;
mod model_coverage;
pub mod progress;
pub mod report;
pub mod run;
pub mod shrink;
mod situations;
pub mod stats;
pub mod stories;
pub mod swarm;
pub mod tell;
mod totals;
pub mod trace;
