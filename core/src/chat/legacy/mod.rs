//! The tables that only releases 1 and 2 add to, with their limits and sweeps.
//!
//! Invariant: old logs replay to the same bytes, so nothing here may change or be removed.
//!
//! Later releases keep the same data in [rows](super::rows), whose accessors choose between a table and a row.

mod annotations;
mod members;
mod threads;

pub(super) use self::annotations::Annotations;
pub(super) use self::members::Members;
pub(super) use self::threads::{Threads, hand, put_hand, reply_position};
use crate::shard::limits::Limits;
use crate::store::forest::Forest;

/// The in-memory indexes of the legacy tables.
pub(super) struct Legacy {
    pub(super) members: Members,
    pub(super) annotations: Annotations,
    pub(super) threads: Threads,
}

impl Legacy {
    pub(super) fn new(forest: &Forest, limits: &Limits, seed: u64) -> Self {
        Self {
            members: Members::new(forest, seed),
            annotations: Annotations::new(forest, seed),
            threads: Threads::new(limits, seed),
        }
    }
}
