//! The logic of `tigerchat-relay`, without IO. The methods that it calls are in `docs/reference/relay-api.md`.
//!
//! Invariant: all that matters is stored in the clusters. A [`Link`] can be dropped at any time, and several can carry the
//! same rooms.

#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod frames;
mod link;
mod output;
mod room;
#[cfg(test)]
mod tests;

pub use self::frames::Failure;
pub use self::link::{FIRST_ID, Link};
pub use self::output::{Output, Report, Side, Stats};
