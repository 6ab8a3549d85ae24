//! Simulated operators: membership changes, erasure, retention, leader transfers, upgrades and key rotation.

pub(crate) mod backup;
pub(crate) mod console;
#[doc(hidden)]
pub mod edge_limit;
pub(crate) mod erase;
mod fleet;
pub(crate) mod key_rotation;
pub(crate) mod leader_transfer;
pub(crate) mod membership;
pub(crate) mod placement;
mod purge;
pub(crate) mod reconcile;
pub(crate) mod recover;
pub(crate) mod retention;
mod rivals;
mod rolling;
mod roster;
pub(crate) mod session;
mod splits;
pub(crate) mod tenant_rules;
pub mod upgrade;
pub(crate) mod witnesses;
