//! The logic of `tigerchat-matrix`, without IO. Internal, without a stable API. See `docs/internals/matrix.md`.
//!
//! Invariant: each side's log is the queue for the other side. The [`Store`] has only positions and identifiers, and any
//! task can be dropped at any point and started again from it.

#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod bridge;
mod chat;
mod failure;
mod inbound;
mod keys;
mod links;
mod matrix;
mod media;
mod outbound;
mod output;
mod owed;
mod recovery;
mod remote;
mod scheduler;
mod shared;
mod store;
mod text;
mod watch;

pub use self::bridge::Bridge;
pub use self::failure::{Code, Failure};
pub use self::matrix::names::Names;
pub use self::matrix::{Change, Request};
pub use self::media::MEDIA_MAX;
pub use self::output::{Direction, LinkStatus, Output, Report, Totals};
pub use self::owed::Owed;
pub use self::scheduler::FIRST_ID;
pub use self::shared::{Login, Timing};
pub use self::store::Store;
