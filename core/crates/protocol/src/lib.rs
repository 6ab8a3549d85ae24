//! What TigerChat's server and its clients must agree on, and the client session. No IO.
//!
//! Invariant: this crate is as pure and deterministic as `tigerchat-core`, which re-exports it. Replicas execute its
//! rules for names, keys and the chain, so those change only with a shard release.
//!
//! Functions that the server calls for each message are `#[inline]`, so that they get the optimization level of the
//! calling crate.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

#[doc(hidden)]
pub mod chain;
#[cfg(feature = "client")]
pub mod client;
pub mod errors;
#[doc(hidden)]
pub mod hex;
pub mod key;
#[doc(hidden)]
pub mod methods;
pub mod names;
pub mod sha256;
pub mod types;
