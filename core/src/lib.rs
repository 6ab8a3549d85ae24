//! All logic of TigerChat, without IO.
//!
//! [`vsr::replica::Replica`] and [`edge::Edge`] are state machines that turn events into effects. A
//! [`node::Node`] drives them through the traits in [`io`], the same way in production (`io-real`)
//! and in simulation (`io-sim`).
//!
//! Invariant: the same events in the same order produce the same effects, on every machine and in
//! every build profile. This crate has no clock, socket, thread or unseeded randomness. It never
//! iterates over a hash table, bases a decision on a float, or puts a `usize` on the wire or on
//! disk.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

pub mod chat;
#[doc(hidden)]
pub mod checksum;
pub mod clock;
pub mod directory;
pub mod edge;
pub mod fork;
pub mod io;
pub mod link;
pub mod machine;
pub mod metrics;
pub mod node;
pub mod offline;
#[doc(hidden)]
pub mod order;
pub mod pool;
mod prefetch;
mod replay;
pub mod restore;
pub mod shard;
pub mod store;
pub mod types;
pub mod vsr;
pub mod wire;

#[doc(inline)]
pub use tigerchat_protocol::{client, errors, sha256};
