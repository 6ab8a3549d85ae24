//! Checkers of what clients see.

pub mod delivery;
pub mod exactly_once;
pub(super) mod fairness;
pub(super) mod involved;
pub mod key_reuse;
pub mod linearizability;
pub mod order;
pub mod pages;
pub mod presence;
pub mod presence_view;
pub mod rate_limit;
pub(super) mod slices;
pub mod slow_consumer;
pub mod tenants;
pub mod webhooks;
