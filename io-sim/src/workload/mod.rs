//! Simulated clients and the calls that they make.

pub(crate) mod api;
pub(crate) mod applications;
mod audience;
pub mod calls;
pub(crate) mod client_codec;
pub(crate) mod crowd;
pub(crate) mod edge_options;
pub mod erasures;
pub(crate) mod greed;
pub(crate) mod inspection;
pub(crate) mod keys;
mod lost_keys;
#[doc(hidden)]
pub mod notices;
pub(crate) mod presence;
pub(crate) mod reads;
pub(crate) mod relays;
pub(crate) mod residents;
pub(crate) mod restrictions;
pub(crate) mod scripted;
pub(crate) mod sessions;
pub mod tenants;
pub mod users;
pub(crate) mod views;
pub mod webhooks;

// A released path, which had no public items.
#[doc(hidden)]
pub mod teams {}
