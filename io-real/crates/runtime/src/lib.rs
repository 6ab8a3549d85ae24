//! Disks, links between nodes, keys and the clock.
//!
//! Internal to the `tigerchat` binary: any release may change this API.

#![allow(missing_debug_implementations, reason = "an internal API, and some types hold secrets")]
#![allow(rustdoc::private_intra_doc_links, reason = "documented only with its private items")]

pub mod channel;
pub mod clock;
pub mod crypto;
pub mod disk;
pub mod error;
pub mod input;
pub mod json;
pub mod net;
#[cfg(test)]
mod own_process;
pub mod shard;
pub mod stdout;
pub mod thread;
pub mod work;
