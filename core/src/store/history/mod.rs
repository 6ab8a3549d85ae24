//! Message history: an LSM tree of every retained message, sorted by room and sequence. See
//! `docs/internals/storage/lsm.md`.
//!
//! Invariant: runs are immutable, and their indexes alone determine which run holds a message. A
//! room's sequences increase with time, so runs of different ages hold disjoint ranges of them, and
//! a page of history is read from one run after another.
//!
//! ```text
//!  messages of this interval    memtable       append, look up
//!  of the previous interval     memtable       becomes a run during this interval
//!  older                        level 0        a run for each interval
//!                               level 1        a run for each `fan_out` runs of level 0
//!                               level 2 ...    a compaction job spans many intervals
//! ```

mod arena;
pub(crate) mod extent;
pub mod job;
pub(crate) mod landmarks;
pub mod memtable;
pub mod reader;
pub mod record;
pub mod rest;
mod room_lists;
pub mod run;
pub mod tree;

/// The sort key of a message: its room, then its sequence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    pub room: u32,
    pub seq: u64,
}

impl Key {
    /// Less than every valid key.
    pub const MIN: Self = Self { room: 0, seq: 0 };
    /// Greater than every valid key.
    pub const END: Self = Self { room: u32::MAX, seq: u64::MAX };

    /// The key as one integer with the same ordering, for fast comparison.
    fn number(self) -> u128 {
        u128::from(self.room) << u64::BITS | u128::from(self.seq)
    }
}
