//! Checkers of what is on disk: durability, checkpoints, erasure, retention and capacity.

pub(super) mod authors;
pub mod capacity;
pub mod checkpoint;
pub mod disk;
pub mod durability;
pub mod erasing;
pub(super) mod remains;
pub mod retention;

// A path that release 0.1.0 published.
#[doc(hidden)]
pub use self::disk::Storage;
