//! The simulated world: one seed, one history, bit for bit.
//!
//! It runs the production [`tigerchat_core::node::Node`] unchanged: replicas and edges, each a process with a pool
//! of its own. Only sockets, disks, clocks, randomness and threads are replaced. Everything that happens is an
//! event in one queue, ordered by virtual time and then by the order in which it was caused.
//!
//! The one law: **what a run does is a function of its plan and its seed.** No clock, no thread, no address, no
//! table in random order; every random number comes from a stream that the seed and a purpose name.
#![forbid(unsafe_code)]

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
pub use report::{Fate, FrameCounts, RunReport};
pub use run::{run, run_recipe};

/// The tenant of all rooms of simulated worlds.
pub const TENANT: TenantId = TenantId(1);

/// Hears each observation as it is made; says when it has had enough.
pub type Observer<'a> = dyn FnMut(&history::Observation) -> ControlFlow<()> + 'a;
