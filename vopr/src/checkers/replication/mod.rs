//! Checkers of the replication protocol: safety, liveness and resource bounds.

pub mod agreement;
pub mod bounds;
pub mod chain;
pub mod claims;
pub mod convergence;
pub(crate) mod edge_limit;
pub(crate) mod idle;
pub(super) mod lineage;
pub mod liveness;
pub mod membership;
pub mod release;
pub mod service;
pub mod storms;
pub mod time;
pub mod view;
pub mod view_change;
