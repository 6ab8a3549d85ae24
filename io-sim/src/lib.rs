//! The deterministic simulator of TigerChat.
//!
//! It runs the production [`tigerchat_core::node::Node`] unchanged: replicas and edges are processes, each with
//! its own buffer pool. Only sockets, disks, clocks, randomness and threads are replaced. Everything that
//! happens is an event in one queue, ordered by virtual time and then by the order of scheduling.
//!
//! A run has a fault phase, after which a quorum of replicas is *healed* and all outstanding work must finish.
//! [`faults`] configures the faults and [`nemesis`] injects them. [`workload`] and [`operator`] drive the
//! cluster, and [`observe`] records what the checkers of `vopr` read. A [`Simulation`] describes a run, with one
//! shard or with many and a directory.
//!
//! Invariant: a run is a function of its plan and its seed, bit for bit. It uses no real clock, thread, memory
//! address or randomly ordered table, and every random number comes from a stream named by seed and purpose.
#![forbid(unsafe_code)]

pub mod application;
pub mod cluster;
pub mod disk;
pub mod drills;
pub mod faults;
pub mod nemesis;
pub mod observe;
pub mod operator;
pub mod report;
mod run;
pub mod scenario;
pub mod workload;
pub mod world;

// Paths that release 0.1.0 published.
#[doc(hidden)]
pub use self::faults::recipe;
#[doc(hidden)]
pub use self::nemesis::{
    crash_points as aim, edge_partition as apart, fault_atlas as damage, rare_branches as branches,
};
#[doc(hidden)]
pub use self::observe::{history, observer, trace as spectator};
#[doc(hidden)]
pub use self::operator::upgrade as releases;
#[doc(hidden)]
pub use self::workload::{calls, erasures as erasing, users};
#[doc(hidden)]
pub use self::world::{cipher as seal, clock, connections, network, process, random};

use std::ops::ControlFlow;

use tigerchat_core::types::TenantId;

pub use faults::Plan;
pub use faults::recipe::Recipe;
pub use faults::simulation::Simulation;
pub use report::{Fate, Findings, FrameCounts, RunReport};
pub use run::{examine, run, run_recipe};

/// The first tenant of a simulation run, and in most runs the only one.
pub const TENANT: TenantId = TenantId(1);

/// Receives each observation as it is made. Returning `Break` stops the run.
pub type Observer<'a> = dyn FnMut(&history::Observation) -> ControlFlow<()> + 'a;
